//! Lays text out in columns. Hidden characters are spelled out, so that no name can forge a row. Pure.

use super::java_style::joined;
use kavka_io::escapes::with_escapes;

/// Java counts UTF-16 units when it pads a text.
pub fn java_length(text: &str) -> usize {
    text.encode_utf16().count()
}

/// The room that [`padded`] needs for this cell.
pub fn cell_width(cell: &str) -> usize {
    java_length(&with_escapes(cell, &[]))
}

/// Unlike a width in `format!`, this cannot panic when a node has sent a very long text.
pub fn padded(cell: &str, width: usize) -> String {
    let cell = with_escapes(cell, &[]);
    format!("{cell}{}", " ".repeat(width.saturating_sub(java_length(&cell))))
}

/// Pads each cell to the width of its column.
pub fn in_columns(rows: &[impl AsRef<[String]>]) -> Vec<Vec<String>> {
    let mut widths = Vec::new();
    for row in rows.iter().map(AsRef::as_ref) {
        widths.resize(widths.len().max(row.len()), 0);
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = cell_width(cell).max(*width);
        }
    }
    let pad = |row: &[String]| {
        row.iter()
            .zip(&widths)
            .map(|(cell, width)| padded(cell, *width))
            .collect()
    };
    rows.iter().map(AsRef::as_ref).map(pad).collect()
}

/// The lines of a table as kavka's own tools print it.
pub fn aligned(rows: &[impl AsRef<[String]>]) -> Vec<String> {
    let line = |cells| joined(cells, "  ").trim_end().to_owned();
    in_columns(rows).into_iter().map(line).collect()
}

#[cfg(test)]
mod table_test {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_their_longest_cell() {
        let rows = [["a", "bb"], ["ccc", "d"]].map(|row| row.map(str::to_owned));
        assert_eq!(aligned(&rows), ["a    bb", "ccc  d"]);
        assert_eq!(padded("a", 100_000).len(), 100_000);
    }

    #[test]
    fn cell_forges_no_row() {
        let rows = [["a\nb", "\t"], ["c", "d"]].map(|row| row.map(str::to_owned));
        assert_eq!(aligned(&rows), [r"a\nb  \t", "c     d"]);
    }
}
