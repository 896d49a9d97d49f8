//! Reads stdin on a thread of its own, and hands it on in pieces of whole lines.
//!
//! As for Java, a line ends with LF, CR or both, and bytes that are not UTF-8 become U+FFFD. Unlike there,
//! a byte-order mark at the start is dropped, and after that of UTF-16 the text is converted.

use std::io::{self, Read};

use tokio::sync::mpsc;

use kavka_protocol::java_text;
use kavka_shell::encoding::Decoder;

const READ_BYTES: usize = 256 << 10;
const PIECES_AHEAD_MAX: usize = 4;

pub(super) struct Piece {
    /// Each line ends with LF.
    pub(super) text: String,
    /// Each doubt comes with the index of its line in `text`. A kind of doubt is raised only once for stdin.
    pub(super) doubts: Vec<(usize, Doubt)>,
}

/// Why a record may not hold the text that its line was meant to have. Each message is printed after
/// words such as "Line 7 of stdin".
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Doubt {
    #[error(
        "has bytes that are not UTF-8, and would reach consumers as U+FFFD. Convert the text first, as with \
         `iconv -f WINDOWS-1252 -t UTF-8`."
    )]
    Replaced,
    #[error("begins with a byte-order mark, as after files were joined. The mark is part of the record.")]
    InnerMark,
    #[error("looks like UTF-16 without a byte-order mark. It is sent as it is, with its zero bytes.")]
    UnmarkedUtf16,
}

/// To bound the memory, a line that is longer than `line_bytes_max` may lose bytes. It still comes out longer
/// than that limit, so the caller refuses it.
pub(super) fn read_stdin(line_bytes_max: usize) -> io::Result<mpsc::Receiver<io::Result<Piece>>> {
    let (sender, pieces) = mpsc::channel(PIECES_AHEAD_MAX);
    let read = move || forward_stdin(&sender, line_bytes_max);
    std::thread::Builder::new().name("stdin".to_owned()).spawn(read)?;
    Ok(pieces)
}

/// Returns when stdin ends or fails, or when the receiver is closed.
fn forward_stdin(sender: &mpsc::Sender<io::Result<Piece>>, line_bytes_max: usize) {
    let (mut cutter, mut buffer) = (Cutter::new(line_bytes_max), vec![0; READ_BYTES]);
    let mut decoder = Decoder::default();
    loop {
        let piece = match io::stdin().read(&mut buffer) {
            Ok(0) => break,
            Ok(count) => cutter.push(&decoder.push(&buffer[..count])),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => None,
            Err(error) => {
                let _ = sender.blocking_send(Err(error));
                return;
            }
        };
        let Some(piece) = piece else { continue };
        if sender.blocking_send(Ok(piece)).is_err() {
            return;
        }
    }
    // An empty slice tells the decoder that the stream has ended.
    if let Some(last) = cutter.finish(&decoder.push(&[])) {
        let _ = sender.blocking_send(Ok(last));
    }
}

/// Cuts a stream of bytes at the ends of lines.
struct Cutter {
    unfinished: Vec<u8>,
    line_bytes_max: usize,
    follows_cr: bool,
    raised: Vec<Doubt>,
}

impl Cutter {
    fn new(line_bytes_max: usize) -> Self {
        Self {
            unfinished: Vec::new(),
            line_bytes_max,
            follows_cr: false,
            raised: Vec::new(),
        }
    }

    /// Returns the lines that `bytes` completes.
    fn push(&mut self, mut bytes: &[u8]) -> Option<Piece> {
        // The decoder gives nothing for half a character, and that must not end `follows_cr`.
        if bytes.is_empty() {
            return None;
        }
        // If a read has ended between CR and LF, the CR has already ended the line.
        let follows_cr = self.follows_cr;
        self.follows_cr = bytes.ends_with(b"\r");
        if follows_cr {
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
        let (text, replaced_at) = match String::from_utf8(piece) {
            Ok(text) => (text, None),
            Err(error) => (
                java_text::decode(error.as_bytes()),
                Some(error.utf8_error().valid_up_to()),
            ),
        };
        let doubts = self.raise_doubts(&text, replaced_at);
        let text = if text.contains('\r') {
            with_line_feeds(&text)
        } else {
            text
        };
        Some(Piece { text, doubts })
    }

    /// `replaced_at` is the position in `text` at which bytes were first replaced.
    fn raise_doubts(&mut self, text: &str, replaced_at: Option<usize>) -> Vec<(usize, Doubt)> {
        let begins_line = |position: &usize| *position == 0 || text[..*position].ends_with(['\n', '\r']);
        let mut marks = text.match_indices('\u{feff}').map(|(position, _)| position);
        // In UTF-16, each ASCII character has a zero byte after or before it.
        let is_utf_16 = matches!(
            text.as_bytes(),
            [b' '..=b'~', 0, b' '..=b'~', 0, ..] | [0, b' '..=b'~', 0, b' '..=b'~', ..]
        );
        let mut doubts = Vec::new();
        for (position, doubt) in [
            (replaced_at, Doubt::Replaced),
            (marks.find(begins_line), Doubt::InnerMark),
            (is_utf_16.then_some(0), Doubt::UnmarkedUtf16),
        ] {
            if let Some(position) = position
                && !self.raised.contains(&doubt)
            {
                self.raised.push(doubt);
                let line_index = with_line_feeds(&text[..position]).matches('\n').count();
                doubts.push((line_index, doubt));
            }
        }
        doubts
    }

    /// `rest` is what the decoder has held back, which is never the end of a line.
    fn finish(mut self, rest: &[u8]) -> Option<Piece> {
        match self.unfinished.is_empty() && rest.is_empty() {
            true => None,
            false => self.push(&[rest, b"\n"].concat()),
        }
    }
}

fn with_line_feeds(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

#[cfg(test)]
mod input_test {
    use proptest::prelude::*;

    use super::*;

    fn cut(bytes: &[u8], read_bytes: usize, line_bytes_max: usize) -> String {
        let mut cutter = Cutter::new(line_bytes_max);
        let text: String = bytes
            .chunks(read_bytes)
            .filter_map(|read| Some(cutter.push(read)?.text))
            .collect();
        text + &cutter.finish(&[]).map(|piece| piece.text).unwrap_or_default()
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
