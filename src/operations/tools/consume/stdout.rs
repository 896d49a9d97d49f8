//! Writes records to stdout on another thread, because a reader may block a write for any time.
//!
//! The caller formats records into a buffer, and has it written as a whole. Only then do its records count as
//! printed, so that they may be committed.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, poll};

use kavka_io::threads::spawn_blocking;

/// A fast reader gets large buffers, which are cheaper. A slow one gets small ones, so that a rebalance does
/// not wait long and an interruption repeats little.
const BUFFER_BYTES_MIN: usize = 4 << 10;
const BUFFER_BYTES_MAX: usize = 256 << 10;
const SLOW_WRITE: Duration = Duration::from_millis(50);

pub(super) struct Stdout {
    /// The standard library's stdout would split each write at its last line feed.
    file: Arc<File>,
    pub(super) buffer: Vec<u8>,
    /// The size at which a buffer is full. It adapts to the speed of the reader.
    buffer_bytes: usize,
}

impl Stdout {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self {
            file: Arc::new(io::stdout().as_fd().try_clone_to_owned()?.into()),
            buffer: Vec::new(),
            buffer_bytes: BUFFER_BYTES_MIN,
        })
    }

    pub(super) fn is_buffer_full(&self) -> bool {
        self.buffer.len() >= self.buffer_bytes
    }

    pub(super) async fn write_buffer(&mut self) -> io::Result<()> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let (was_full, began) = (self.is_buffer_full(), Instant::now());
        let (file, buffer) = (self.file.clone(), std::mem::take(&mut self.buffer));
        // The thread hands the buffer back, so that its memory is used again.
        self.buffer = spawn_blocking(move || (&*file).write_all(&buffer).map(|()| buffer)).await??;
        self.buffer.clear();
        if began.elapsed() >= SLOW_WRITE {
            self.buffer_bytes = BUFFER_BYTES_MIN;
        } else if was_full {
            self.buffer_bytes = BUFFER_BYTES_MAX.min(self.buffer_bytes * 2);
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
