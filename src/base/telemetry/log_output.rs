//! Writes log lines to stdout on a thread of its own, so that a reader that stands still never holds up the
//! node. When the queue is full, new lines are dropped and counted.

use std::io::{self, Write};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

const QUEUED_BYTES_MAX: usize = 4 << 20;
/// How long the end of the process waits for the reader.
const FINISH_TIMEOUT: Duration = Duration::from_secs(2);

static QUEUE: Mutex<LineQueue> = Mutex::new(LineQueue::EMPTY);
static CHANGED: Condvar = Condvar::new();

struct LineQueue {
    bytes: Vec<u8>,
    dropped_lines: u64,
    has_writer: bool,
    has_write_failed: bool,
    is_closed: bool,
    /// Goes to stderr after the last log line.
    final_error: Option<String>,
}

impl LineQueue {
    const EMPTY: Self = Self {
        bytes: Vec::new(),
        dropped_lines: 0,
        has_writer: false,
        has_write_failed: false,
        is_closed: false,
        final_error: None,
    };

    fn push(&mut self, line: &[u8]) {
        match self.bytes.len() < QUEUED_BYTES_MAX {
            true => self.bytes.extend_from_slice(line),
            false => self.dropped_lines += 1,
        }
    }

    fn take(&mut self) -> Vec<u8> {
        let count = std::mem::take(&mut self.dropped_lines);
        if count > 0 {
            let _ = writeln!(
                self.bytes,
                "WARN {count} log lines were dropped: stdout is read too slowly"
            );
        }
        std::mem::take(&mut self.bytes)
    }
}

/// Each call of `write` must bring whole lines, as tracing's formatter does.
pub(super) struct LogOutput;

impl Write for LogOutput {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut queue = QUEUE.lock();
        queue.push(line);
        if !queue.has_writer && !queue.is_closed {
            let thread = std::thread::Builder::new().name("kavka-stdout".to_owned());
            queue.has_writer = thread.spawn(write_until_closed).is_ok();
        }
        CHANGED.notify_all();
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// False if a line would now be dropped, or if the last write has failed.
pub fn takes_lines() -> bool {
    let queue = QUEUE.lock();
    queue.bytes.len() < QUEUED_BYTES_MAX && !queue.has_write_failed
}

fn write_until_closed() {
    loop {
        let mut queue = QUEUE.lock();
        CHANGED.wait_while(&mut queue, |queue| queue.bytes.is_empty() && !queue.is_closed);
        let (lines, is_closed, error) = (queue.take(), queue.is_closed, queue.final_error.take());
        drop(queue);
        // The node goes on when the reader is gone or its disk is full.
        let written = io::stdout().write_all(&lines);
        QUEUE.lock().has_write_failed = written.is_err();
        if let Some(error) = error {
            kavka_io::print_error(&error);
        }
        if is_closed {
            break;
        }
    }
    QUEUE.lock().has_writer = false;
    CHANGED.notify_all();
}

/// Writes the queued lines and then `error`. The wait is limited for both, because stderr is often the same
/// pipe as stdout.
pub fn finish(error: Option<String>) {
    let mut queue = QUEUE.lock();
    queue.is_closed = true;
    if queue.has_writer {
        queue.final_error = error;
        CHANGED.notify_all();
        CHANGED.wait_while_for(&mut queue, |queue| queue.has_writer, FINISH_TIMEOUT);
    } else if let Some(error) = error {
        kavka_io::print_error(&error);
    }
}

#[cfg(test)]
mod log_output_test {
    use super::*;

    #[test]
    fn full_queue_drops_lines_and_reports_their_number_once() {
        let mut queue = LineQueue::EMPTY;
        for _ in 0..7 {
            queue.push(&vec![b'\n'; QUEUED_BYTES_MAX / 4]);
        }
        assert!(queue.take()[QUEUED_BYTES_MAX..].starts_with(b"WARN 3 log lines were dropped"));
        queue.push(b"next\n");
        assert_eq!(queue.take(), b"next\n");
    }
}
