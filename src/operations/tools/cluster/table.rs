//! The table of `metadata-quorum` and `transactions`: each cell is padded and followed by a tab. Pure.

use kavka_shell::table::in_columns;

pub(super) fn table<const COLUMNS: usize>(
    headers: [&str; COLUMNS],
    rows: impl IntoIterator<Item = [String; COLUMNS]>,
) -> String {
    let rows: Vec<_> = [headers.map(str::to_owned)].into_iter().chain(rows).collect();
    let line = |cells: &Vec<String>| format!("{}\t\n", cells.join("\t"));
    in_columns(&rows).iter().map(line).collect()
}
