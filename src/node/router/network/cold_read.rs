//! Reads files on the blocking pool before they are sent, so that a stalled disk does not hold the workers.
//!
//! If the file system tells what is cached, a range is loaded into the page cache, and then sent from there.
//! Only the last byte of each piece is probed, because logs are written and read from front to back. If pages
//! are evicted between the probe and the send, that send waits for the disk.
//!
//! If it does not tell, as with FUSE or on macOS, no worker touches the file: a [`Copier`] reads it.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Semaphore;

use kavka_api::ResponsePart;
use kavka_io::disk::FileSlice;

/// One device may hold this many threads of the pool. Readers of other devices do not wait for it.
const READERS_MAX: usize = 16;
/// This much is probed, loaded and sent at a time.
const PIECE_BYTES: usize = 1024 * 1024;
/// A piece is loaded by reads of this size, whose bytes are thrown away.
const READ_BYTES: usize = 64 * 1024;
/// A connection holds this much of a copied answer at a time.
pub(super) const COPY_BYTES: usize = 128 * 1024;

/// The permits to read, by device.
static READERS: Mutex<BTreeMap<u64, Arc<Semaphore>>> = Mutex::new(BTreeMap::new());

fn readers_of(device: u64) -> Arc<Semaphore> {
    let mut readers = READERS.lock();
    let semaphore = readers.entry(device);
    Arc::clone(semaphore.or_insert_with(|| Arc::new(Semaphore::new(READERS_MAX))))
}

async fn read_on_pool<T: Send + 'static>(
    device: u64,
    read: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let permit = readers_of(device)
        .acquire_owned()
        .await
        .map_err(io::Error::other)?;
    let reading = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        read()
    });
    reading.await.map_err(io::Error::other)?
}

/// Loads the next piece of the `left` bytes at `position`. Returns the position at which that piece ends.
pub(super) async fn load_into_page_cache(slice: &FileSlice, position: u64, left: usize) -> io::Result<u64> {
    let length = left.min(PIECE_BYTES);
    let end = position + length as u64;
    if length == 0 || slice.file.is_cached_at(end - 1) {
        return Ok(end);
    }
    let file = Arc::clone(&slice.file);
    let read = move || {
        let mut buffer = vec![0; READ_BYTES.min(length)];
        let mut from = position;
        while from < end {
            let wanted = buffer.len().min((end - from) as usize);
            let read = file.read_at(&mut buffer[..wanted], from)?;
            if read == 0 {
                // The file is too short. The send will report that.
                break;
            }
            from += read as u64;
        }
        Ok(end)
    };
    read_on_pool(slice.file.device(), read).await
}

pub(super) fn file_too_short(slice: &FileSlice) -> io::Error {
    io::Error::new(
        io::ErrorKind::UnexpectedEof,
        format!(
            "{:?} ends before {} + {}",
            slice.file, slice.position, slice.length
        ),
    )
}

/// Turns an answer into pieces of memory. One job on the pool reads the small ranges of many partitions.
pub(super) struct Copier(VecDeque<ResponsePart>);

impl Copier {
    pub(super) fn new(parts: &[ResponsePart]) -> Self {
        Self(parts.iter().filter(|part| !part.is_empty()).cloned().collect())
    }

    pub(super) fn has_more(&self) -> bool {
        !self.0.is_empty()
    }

    pub(super) async fn next_piece(&mut self) -> io::Result<Vec<u8>> {
        let (parts, device) = self.take_parts();
        match device {
            Some(device) => read_on_pool(device, move || copy(&parts)).await,
            None => copy(&parts),
        }
    }

    /// Takes up to `COPY_BYTES` from the front, but stops before a file on a second device. Returns the parts
    /// with the device of their files, or with `None` if all are in memory.
    fn take_parts(&mut self) -> (Vec<ResponsePart>, Option<u64>) {
        let (mut taken, mut device, mut room) = (Vec::new(), None, COPY_BYTES);
        while room > 0
            && let Some(part) = self.0.front_mut()
        {
            if let ResponsePart::File(slice) = part {
                let its_device = slice.file.device();
                if device.is_some_and(|first: u64| first != its_device) {
                    break;
                }
                device = Some(its_device);
            }
            let length = part.len().min(room);
            taken.push(split_front(part, length));
            room -= length;
            if part.is_empty() {
                self.0.pop_front();
            }
        }
        (taken, device)
    }
}

/// Cuts the first `length` bytes off `part`, and returns them.
fn split_front(part: &mut ResponsePart, length: usize) -> ResponsePart {
    match part {
        ResponsePart::Bytes(bytes) => ResponsePart::Bytes(bytes.split_to(length)),
        ResponsePart::File(slice) => {
            let front = FileSlice {
                length,
                ..slice.clone()
            };
            slice.position += length as u64;
            slice.length -= length;
            ResponsePart::File(front)
        }
    }
}

fn copy(parts: &[ResponsePart]) -> io::Result<Vec<u8>> {
    let mut all = vec![0; parts.iter().map(ResponsePart::len).sum()];
    join_parts(parts, &mut all, |slice, place| {
        let count = slice.file.read_at(place, slice.position)?;
        // The guard fails if the log was truncated meanwhile, so that the bytes may be of other records.
        slice.guard.check()?;
        match count == place.len() {
            true => Ok(()),
            false => Err(file_too_short(slice)),
        }
    })?;
    Ok(all)
}

/// Puts the parts into a buffer of their length. `read` fills the place of each file range.
pub(super) fn join_parts<E>(
    parts: &[ResponsePart],
    buffer: &mut [u8],
    read: impl Fn(&FileSlice, &mut [u8]) -> Result<(), E>,
) -> Result<(), E> {
    let mut left = buffer;
    for part in parts {
        let (place, behind) = left.split_at_mut(part.len());
        left = behind;
        match part {
            ResponsePart::Bytes(bytes) => place.copy_from_slice(bytes),
            ResponsePart::File(slice) => read(slice, place)?,
        }
    }
    Ok(())
}
