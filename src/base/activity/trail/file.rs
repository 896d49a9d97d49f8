//! Appends lines to the audit file and rotates it. A thread does that, so no request waits for the disk.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};

use super::losses::Losses;
use kavka_io::threads;

/// The file itself, and the rotated ones from `.1` to `.7`.
pub(super) const FILES: u64 = 8;
const QUEUED_BYTES_MAX: usize = 16 << 20;

/// The thread ends when this is dropped.
pub(super) struct AuditFile {
    /// Each line comes with the number of events for which it stands.
    queue: mpsc::Sender<(String, u64)>,
    queued_bytes: Arc<AtomicUsize>,
}

impl AuditFile {
    pub fn start(path: String, bytes_max: u64, losses: Arc<Losses>) -> io::Result<Self> {
        let (queue, lines) = mpsc::channel::<(String, u64)>();
        let queued_bytes = Arc::new(AtomicUsize::new(0));
        let file = Self {
            queue,
            queued_bytes: queued_bytes.clone(),
        };
        threads::spawn("kavka-audit", move || {
            for (line, times) in lines {
                let written = append(&path, &line, bytes_max / FILES).and_then(|file| {
                    let is_last = queued_bytes.load(Ordering::Relaxed) == line.len();
                    if is_last && file.metadata()?.is_file() {
                        file.sync_data()
                    } else {
                        Ok(())
                    }
                });
                if let Err(error) = written {
                    losses.add(times, format!("{path} cannot be written: {error}"));
                }
                queued_bytes.fetch_sub(line.len(), Ordering::Relaxed);
            }
        })?;
        Ok(file)
    }

    /// Returns false if too many lines wait.
    pub fn send(&self, line: String, times: u64) -> bool {
        if self.queued_bytes.load(Ordering::Relaxed) > QUEUED_BYTES_MAX {
            return false;
        }
        self.queued_bytes.fetch_add(line.len(), Ordering::Relaxed);
        self.queue.send((line, times)).is_ok()
    }

    pub fn is_busy(&self) -> bool {
        self.queued_bytes.load(Ordering::Relaxed) > 0
    }
}

/// The file is opened for each line, so it comes back by itself after it was moved, or its disk was mended.
pub(super) fn append(path: &str, line: &str, file_bytes_max: u64) -> io::Result<File> {
    let open = || {
        File::options()
            .read(true)
            .append(true)
            .create(true)
            .mode(0o640)
            .open(path)
    };
    let mut file = open()?;
    let metadata = file.metadata()?;
    let mut length = if metadata.is_file() { metadata.len() } else { 0 };
    if length > 0 && length + line.len() as u64 > file_bytes_max {
        file.sync_data()?;
        rotate(path)?;
        (file, length) = (open()?, 0);
    }
    // A power cut may have left half a line, which must not spoil the next one.
    let mut last_byte = [0];
    if length > 0 && file.read_at(&mut last_byte, length - 1)? == 1 && last_byte != *b"\n" {
        file.write_all(b"\n")?;
    }
    file.write_all(line.as_bytes())
        .inspect_err(|_| drop(file.set_len(length)))?;
    Ok(file)
}

/// Files move up only as far as the first free number. So a rotation that keeps failing deletes no more.
fn rotate(path: &str) -> io::Result<()> {
    let name = |number| format!("{path}.{number}");
    let free = (1..FILES).find(|number| fs::metadata(name(*number)).is_err());
    for number in (1..free.unwrap_or(FILES - 1)).rev() {
        fs::rename(name(number), name(number + 1))?;
    }
    fs::rename(path, name(1))
}
