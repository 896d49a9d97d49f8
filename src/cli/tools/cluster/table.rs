//! The table of `metadata-quorum` and `transactions`: each cell is padded and followed by a tab. Pure.

pub(super) fn table<const COLUMNS: usize>(
    headers: [&str; COLUMNS],
    rows: impl IntoIterator<Item = [String; COLUMNS]>,
) -> String {
    let rows: Vec<_> = [headers.map(str::to_owned)].into_iter().chain(rows).collect();
    let java_length = |cell: &str| cell.encode_utf16().count();
    let mut widths = [0; COLUMNS];
    for row in &rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = java_length(cell).max(*width);
        }
    }
    let mut text = String::new();
    for row in &rows {
        for (width, cell) in widths.iter().zip(row) {
            text.push_str(cell);
            text.extend(std::iter::repeat_n(' ', width - java_length(cell)));
            text.push('\t');
        }
        text.push('\n');
    }
    text
}
