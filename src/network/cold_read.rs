//! Loads file ranges into the page cache on the blocking pool before they are sent, so that a stalled disk
//! does not hold the workers.
//!
//! Only the last byte of each piece is probed, because logs are written and read from front to back. If pages
//! are evicted between the probe and the send, that send waits for the disk.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::io::disk::FileSlice;

/// One device may hold this many threads of the pool. Readers of other devices do not wait for it.
const READERS_MAX: usize = 16;
/// This much is probed, loaded and sent at a time.
const PIECE_BYTES: usize = 1024 * 1024;
const READ_BYTES: usize = 64 * 1024;

/// The permits to read, by device.
static READERS: Mutex<BTreeMap<u64, Arc<Semaphore>>> = Mutex::new(BTreeMap::new());

fn readers_of(device: u64) -> Arc<Semaphore> {
    let mut readers = READERS.lock();
    let semaphore = readers.entry(device);
    Arc::clone(semaphore.or_insert_with(|| Arc::new(Semaphore::new(READERS_MAX))))
}

/// Loads the next piece of the `left` bytes at `position`. Returns the position at which that piece ends.
pub(super) async fn load_into_page_cache(slice: &FileSlice, position: u64, left: usize) -> io::Result<u64> {
    let length = left.min(PIECE_BYTES);
    let end = position + length as u64;
    if length == 0 || slice.file.is_cached_at(end - 1) {
        return Ok(end);
    }
    let readers = readers_of(slice.file.device());
    let permit = readers.acquire_owned().await.map_err(io::Error::other)?;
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
        drop(permit);
        Ok(end)
    };
    tokio::task::spawn_blocking(read)
        .await
        .map_err(io::Error::other)?
}
