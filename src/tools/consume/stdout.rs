//! Writes records to stdout on another thread, because a reader may block a write for any time.
//!
//! The caller formats records into a buffer, the *piece*, and has it written as a whole. Only then do its
//! records count as printed, so that they may be committed.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, poll};

use crate::io::threads::spawn_blocking;

/// A fast reader gets large pieces, which are cheaper. A slow one gets small ones, so that a rebalance does
/// not wait long and an interruption repeats little.
const PIECE_BYTES_MIN: usize = 4 << 10;
const PIECE_BYTES_MAX: usize = 256 << 10;
const SLOW_WRITE: Duration = Duration::from_millis(50);

pub(super) struct Stdout {
    /// The standard library's stdout would split each write at its last line feed.
    file: Arc<File>,
    pub(super) piece: Vec<u8>,
    /// The size at which a piece is full. It adapts to the speed of the reader.
    piece_bytes: usize,
}

impl Stdout {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self {
            file: Arc::new(io::stdout().as_fd().try_clone_to_owned()?.into()),
            piece: Vec::new(),
            piece_bytes: PIECE_BYTES_MIN,
        })
    }

    pub(super) fn is_piece_full(&self) -> bool {
        self.piece.len() >= self.piece_bytes
    }

    pub(super) async fn write_piece(&mut self) -> io::Result<()> {
        if self.piece.is_empty() {
            return Ok(());
        }
        let (was_full, began) = (self.is_piece_full(), Instant::now());
        let (file, piece) = (self.file.clone(), std::mem::take(&mut self.piece));
        // The thread hands the buffer back, so that its memory is used again.
        self.piece = spawn_blocking(move || (&*file).write_all(&piece).map(|()| piece)).await??;
        self.piece.clear();
        if began.elapsed() >= SLOW_WRITE {
            self.piece_bytes = PIECE_BYTES_MIN;
        } else if was_full {
            self.piece_bytes = PIECE_BYTES_MAX.min(self.piece_bytes * 2);
        }
        Ok(())
    }
}

/// Waits until the reader of a pipe has left. For a file it waits for ever.
pub(super) async fn closed() {
    let watch = || {
        let stdout = io::stdout();
        // `poll` reports errors and hang-ups even if no event is asked for.
        let mut watched = [PollFd::new(&stdout, PollFlags::empty())];
        let polled = rustix::io::retry_on_intr(|| poll(&mut watched, None));
        polled.is_ok() && watched[0].revents().intersects(PollFlags::ERR | PollFlags::HUP)
    };
    if !matches!(spawn_blocking(watch).await, Ok(true)) {
        std::future::pending().await
    }
}
