//! Reuses the buffers of large requests.
//!
//! The allocator returns a large buffer's pages to the system, which clears new ones for the next buffer.
//! That can be half the cost of a produce. So a buffer comes back here when the last slice of it is dropped.
//!
//! The pool holds only empty, unshared buffers, and at most [`POOLED_BYTES_MAX`]. It holds none unless a
//! connection that has sent a large request is open.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;

/// The allocator reuses the pages of smaller buffers by itself.
pub(crate) const POOLED_FROM: usize = 64 * 1024;
const POOLED_BYTES_MAX: usize = 8 * 1024 * 1024;
/// A new buffer gets this much spare room, so that it fits requests of slightly different sizes.
pub(crate) const SLACK: usize = 4096;

#[derive(Debug, Default)]
struct FreeBuffers {
    /// The oldest is first.
    buffers: Vec<Vec<u8>>,
    bytes: usize,
    /// The number of open connections that have sent a large request.
    users: usize,
}

impl FreeBuffers {
    fn remove(&mut self, index: usize) -> Vec<u8> {
        let buffer = self.buffers.remove(index);
        self.bytes -= buffer.capacity();
        buffer
    }
}

/// All connections of one role share a pool.
#[derive(Debug, Clone, Default)]
pub(crate) struct BufferPool {
    free: Arc<Mutex<FreeBuffers>>,
}

impl BufferPool {
    /// An empty buffer of at least this capacity.
    pub fn take(&self, capacity: usize) -> BytesMut {
        if capacity < POOLED_FROM {
            return BytesMut::with_capacity(capacity);
        }
        // A much larger buffer would waste memory for as long as any slice of it lives.
        let capacity_max = capacity / 2 * 3 + SLACK;
        let fitting = |buffer: &Vec<u8>| (capacity..=capacity_max).contains(&buffer.capacity());
        let mut free = self.free.lock();
        // The newest buffer is the most likely to be in a processor's cache.
        let Some(index) = free.buffers.iter().rposition(fitting) else {
            drop(free);
            return BytesMut::with_capacity(capacity + SLACK);
        };
        let buffer = free.remove(index);
        drop(free);
        // This conversion does not copy. It cannot fail, because the buffer is not shared.
        Bytes::from(buffer)
            .try_into_mut()
            .unwrap_or_else(|_| BytesMut::with_capacity(capacity + SLACK))
    }

    /// Freezes a request. If it is large, its buffer returns to the pool when the last slice is dropped.
    ///
    /// Each connection wraps its clone of the pool in an `Arc` of its own. A request clones only that `Arc`,
    /// so connections do not contend for one reference count.
    pub fn lend(self: &Arc<Self>, request: BytesMut) -> Bytes {
        if request.capacity() < POOLED_FROM {
            return request.freeze();
        }
        Bytes::from_owner(LentBuffer {
            request,
            pool: self.clone(),
        })
    }

    /// Keeps the buffer, unless a part of it is still in use elsewhere.
    pub fn give_back(&self, mut buffer: BytesMut) {
        buffer.clear();
        // This recovers the whole allocation. For a shared buffer it gives a new, empty vector.
        let buffer = Vec::from(buffer);
        if !(POOLED_FROM..=POOLED_BYTES_MAX).contains(&buffer.capacity()) {
            return;
        }
        // The buffers that go are freed only after the lock is released.
        let mut freed = Vec::new();
        let mut free = self.free.lock();
        if free.users == 0 {
            return;
        }
        free.bytes += buffer.capacity();
        free.buffers.push(buffer);
        // The oldest buffers go first, because nobody has asked for their size lately.
        while free.bytes > POOLED_BYTES_MAX {
            freed.push(free.remove(0));
        }
        drop(free);
    }

    #[cfg(test)]
    pub fn waiting_bytes(&self) -> usize {
        self.free.lock().bytes
    }

    /// Counts a connection that has begun its first large request.
    pub fn join(&self) {
        self.free.lock().users += 1;
    }

    /// Undoes [`Self::join`]. The pool is emptied when its last user leaves.
    pub fn leave(&self) {
        let mut free = self.free.lock();
        free.users = free.users.saturating_sub(1);
        if free.users > 0 {
            return;
        }
        let freed = std::mem::take(&mut *free);
        drop(free);
        drop(freed);
    }
}

struct LentBuffer {
    request: BytesMut,
    pool: Arc<BufferPool>,
}

impl AsRef<[u8]> for LentBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.request
    }
}

impl Drop for LentBuffer {
    fn drop(&mut self) {
        self.pool.give_back(std::mem::take(&mut self.request));
    }
}

#[cfg(test)]
#[path = "buffer_pool_test.rs"]
mod buffer_pool_test;
