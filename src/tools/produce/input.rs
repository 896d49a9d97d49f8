//! Reads stdin on a thread of its own, and hands it on in pieces of whole lines.
//!
//! As for Java, a line ends with LF, CR or both, and bytes that are not UTF-8 become U+FFFD.

use std::io::{self, Read};

use tokio::sync::mpsc;

use crate::protocol::java_text;

const READ_BYTES: usize = 256 << 10;
const PIECES_AHEAD_MAX: usize = 4;

/// Each line of a piece ends with LF. A line is cut off soon after `line_bytes_max`.
pub(super) fn read_stdin(line_bytes_max: usize) -> io::Result<mpsc::Receiver<io::Result<String>>> {
    let (sender, pieces) = mpsc::channel(PIECES_AHEAD_MAX);
    let read = move || {
        let (mut cutter, mut buffer) = (Cutter::new(line_bytes_max), vec![0; READ_BYTES]);
        let last = loop {
            let piece = match io::stdin().read(&mut buffer) {
                Ok(0) => break cutter.finish().map(Ok),
                Ok(count) => cutter.push(&buffer[..count]),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => None,
                Err(error) => break Some(Err(error)),
            };
            if piece.is_some_and(|piece| sender.blocking_send(Ok(piece)).is_err()) {
                return;
            }
        };
        if let Some(last) = last {
            let _ = sender.blocking_send(last);
        }
    };
    std::thread::Builder::new().name("stdin".to_owned()).spawn(read)?;
    Ok(pieces)
}

struct Cutter {
    unfinished: Vec<u8>,
    line_bytes_max: usize,
    follows_cr: bool,
}

impl Cutter {
    fn new(line_bytes_max: usize) -> Self {
        Self {
            unfinished: Vec::new(),
            line_bytes_max,
            follows_cr: false,
        }
    }

    /// Returns the lines that `bytes` completes.
    fn push(&mut self, mut bytes: &[u8]) -> Option<String> {
        // If a read has ended between CR and LF, the CR has already ended the line.
        if std::mem::replace(&mut self.follows_cr, bytes.ends_with(b"\r")) {
            bytes = bytes.strip_prefix(b"\n").unwrap_or(bytes);
        }
        let Some(last_end) = bytes.iter().rposition(|byte| matches!(byte, b'\n' | b'\r')) else {
            if self.unfinished.len() <= self.line_bytes_max {
                self.unfinished.extend_from_slice(bytes);
            }
            return None;
        };
        let (lines, rest) = bytes.split_at(last_end + 1);
        let mut piece = std::mem::replace(&mut self.unfinished, rest.to_vec());
        piece.extend_from_slice(lines);
        let text = String::from_utf8(piece).unwrap_or_else(|error| java_text::decode(error.as_bytes()));
        match text.contains('\r') {
            true => Some(text.replace("\r\n", "\n").replace('\r', "\n")),
            false => Some(text),
        }
    }

    fn finish(mut self) -> Option<String> {
        match self.unfinished.is_empty() {
            true => None,
            false => self.push(b"\n"),
        }
    }
}

#[cfg(test)]
mod input_test {
    use proptest::prelude::*;

    use super::*;

    fn cut(bytes: &[u8], read_bytes: usize, line_bytes_max: usize) -> String {
        let mut cutter = Cutter::new(line_bytes_max);
        let text: String = bytes
            .chunks(read_bytes)
            .filter_map(|it| cutter.push(it))
            .collect();
        text + &cutter.finish().unwrap_or_default()
    }

    #[test]
    fn lines_end_as_in_java_and_an_endless_one_is_cut_off() {
        assert_eq!(cut(b"a\r\nb\rc\n\n\xffd", 100, 100), "a\nb\nc\n\n\u{fffd}d\n");
        assert_eq!(cut(b"abcdefgh\ni", 1, 2), "abc\ni\n");
    }

    proptest! {
        #[test]
        fn the_sizes_of_reads_change_nothing(text in "[aä€\r\n]{0,30}", read_bytes in 1..9usize) {
            prop_assert_eq!(cut(text.as_bytes(), read_bytes, 100), cut(text.as_bytes(), 100, 100));
        }
    }
}
