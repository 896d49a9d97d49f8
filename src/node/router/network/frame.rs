//! Reads frames from a socket. A frame is a size of four bytes and a request, and ends up in one buffer.
//!
//! Small reads go through the stack, so an idle connection holds no buffer. After a large frame, the next one
//! is read straight into a buffer of the same size, so that one call usually gets all of it. That is done
//! only for a request that may begin at once. One that has to wait stays in the socket.

use std::io;
use std::mem::MaybeUninit;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::ReadBuf;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::buffer_pool::{BufferPool, POOLED_FROM, SLACK};
use super::connection_quota::RequestBytes;
use kavka_security::Socket;

/// The size of a read through the stack.
const SMALL_READ: usize = 4096;
/// The first buffer of a frame has at most this size, so that a size prefix alone cannot take much memory.
/// The buffer grows to the whole frame once it is full.
const FIRST_BUFFER_MAX: usize = 1024 * 1024;
const SIZE_PREFIX: usize = 4;

#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    #[error("the size {0} of a request is negative")]
    NegativeSize(i32),
    #[error("a request of {size} bytes is larger than socket.request.max.bytes ({max}){}", other_protocol(*size))]
    TooLarge { size: i32, max: usize },
    #[error("reading failed: {0}")]
    Io(#[from] io::Error),
}

/// Names the protocol whose first four bytes were read as this size, so that nobody raises the limit for it.
fn other_protocol(size: i32) -> &'static str {
    match &size.to_be_bytes() {
        [0x16, 0x03, ..] => "; the client speaks TLS, but this listener does not",
        b"GET " | b"HEAD" | b"POST" | b"PUT " | b"OPTI" | b"DELE" | b"PRI " => {
            "; the client speaks HTTP, but this is a Kafka listener"
        }
        b"PROX" | b"\r\n\r\n" => "; a load balancer sends the PROXY protocol, which Kafka does not accept",
        _ => "",
    }
}

fn first_buffer(frame_size: usize) -> usize {
    frame_size.min(FIRST_BUFFER_MAX)
}

/// Memory for requests over all connections (`queued.max.request.bytes`).
#[derive(Debug, Clone)]
pub(crate) struct RequestMemory {
    total: usize,
    /// One permit for each free byte, or `None` if there is no limit.
    free: Option<Arc<Semaphore>>,
    buffers: BufferPool,
}

impl RequestMemory {
    /// A value of zero or less means no limit.
    pub fn new(queued_max_request_bytes: i64) -> Self {
        let total = usize::try_from(queued_max_request_bytes).unwrap_or(0);
        Self {
            total,
            free: (total > 0 && total < Semaphore::MAX_PERMITS).then(|| Arc::new(Semaphore::new(total))),
            buffers: BufferPool::default(),
        }
    }

    /// Returns `None` if there is no limit.
    #[cfg(test)]
    pub fn free_bytes(&self) -> Option<usize> {
        self.free.as_ref().map(|free| free.available_permits())
    }

    fn is_limited(&self) -> bool {
        self.free.is_some()
    }

    /// A request that is larger than the limit reserves the whole limit.
    async fn reserve(&self, size: usize) -> Option<OwnedSemaphorePermit> {
        let free = self.free.as_ref()?;
        let wanted = u32::try_from(size.min(self.total)).unwrap_or(u32::MAX);
        free.clone().acquire_many_owned(wanted).await.ok()
    }
}

/// A request, and the memory that is reserved for it until it is handled.
#[derive(Debug)]
pub struct Frame {
    pub bytes: Bytes,
    pub(crate) memory: Option<OwnedSemaphorePermit>,
}

#[derive(Debug)]
struct PartialFrame {
    size: usize,
    buffer: BytesMut,
    memory: Option<OwnedSemaphorePermit>,
}

/// Cuts bytes into frames. Tests and fuzzers feed it without a socket.
#[derive(Debug)]
pub struct FrameBuffer {
    max_size: usize,
    /// Bytes that were read but belong to no frame yet.
    ahead: BytesMut,
    /// How much the last read of a guessed size has put into `ahead`. All of it stays in memory until `ahead`
    /// is empty.
    guessed_bytes: usize,
    partial: Option<PartialFrame>,
    /// The size of the last frame that has begun.
    last_size: usize,
    buffers: Arc<BufferPool>,
    /// True once this connection has sent a large frame. The pool keeps buffers only while such a connection
    /// is open, so it counts them with `join` and `leave`.
    has_joined_pool: bool,
}

impl FrameBuffer {
    pub fn new(max_size: usize) -> Self {
        Self::with_buffers(max_size, BufferPool::default())
    }

    fn with_buffers(max_size: usize, buffers: BufferPool) -> Self {
        Self {
            max_size,
            ahead: BytesMut::new(),
            guessed_bytes: 0,
            partial: None,
            last_size: 0,
            buffers: Arc::new(buffers),
            has_joined_pool: false,
        }
    }

    /// The validated size of the next frame, if its prefix has arrived and no frame is in progress.
    pub fn next_size(&self) -> Result<Option<usize>, FrameError> {
        let (None, Some(prefix)) = (&self.partial, self.ahead.first_chunk::<SIZE_PREFIX>()) else {
            return Ok(None);
        };
        let size = i32::from_be_bytes(*prefix);
        match usize::try_from(size) {
            Err(_) => Err(FrameError::NegativeSize(size)),
            Ok(bytes) if bytes > self.max_size => Err(FrameError::TooLarge {
                size,
                max: self.max_size,
            }),
            Ok(bytes) => Ok(Some(bytes)),
        }
    }

    /// Like [`Self::next_size`], but a large frame must have sent more than its size. A half-open connection
    /// then takes no memory from others.
    fn size_to_begin(&self) -> Result<Option<usize>, FrameError> {
        let has_start = |size: &usize| *size < RequestBytes::LARGE || self.ahead.len() >= SMALL_READ;
        Ok(self.next_size()?.filter(has_start))
    }

    /// Begins the frame whose size [`Self::next_size`] has returned.
    pub fn begin(&mut self, size: usize, memory: Option<OwnedSemaphorePermit>) {
        self.ahead.advance(SIZE_PREFIX);
        self.last_size = size;
        if size >= POOLED_FROM && !self.has_joined_pool {
            self.has_joined_pool = true;
            self.buffers.join();
        }
        let buffer = self.take_start_of_frame(size);
        if self.ahead.is_empty() {
            self.release_read_ahead();
        }
        self.partial = Some(PartialFrame { size, buffer, memory });
    }

    /// Takes what has arrived of a frame of `size` bytes out of `ahead`, in the buffer for the whole frame.
    ///
    /// The bytes stay in the buffer that they were read into, if the frame uses at least half of it. A much
    /// larger buffer would waste memory for as long as the request lives, so then they are copied.
    fn take_start_of_frame(&mut self, size: usize) -> BytesMut {
        let arrived = self.ahead.len().min(size);
        let capacity = self.ahead.capacity();
        let is_only_frame = arrived == self.ahead.len();
        let uses_half_now = arrived > SMALL_READ && arrived >= capacity / 2;
        let will_use_half = size >= capacity / 2;
        let is_large_enough = capacity >= size.min(FIRST_BUFFER_MAX);
        let suits_frame = uses_half_now || (will_use_half && is_large_enough);
        if is_only_frame && suits_frame {
            return std::mem::take(&mut self.ahead);
        }
        if uses_half_now {
            // The bytes of the next frame stay in `ahead`.
            return self.ahead.split_to(arrived);
        }
        // The pool adds `SLACK` bytes to the size that it is asked for.
        let mut buffer = self.buffers.take(size.min(FIRST_BUFFER_MAX - SLACK));
        buffer.extend_from_slice(&self.ahead[..arrived]);
        self.ahead.advance(arrived);
        buffer
    }

    fn release_read_ahead(&mut self) {
        self.guessed_bytes = 0;
        self.buffers.give_back(std::mem::take(&mut self.ahead));
    }

    /// Takes the current frame if it is complete. A large buffer returns to the pool when its bytes are
    /// dropped.
    pub fn finished(&mut self) -> Option<Frame> {
        let is_whole = |partial: &mut PartialFrame| partial.buffer.len() == partial.size;
        let partial = self.partial.take_if(is_whole)?;
        Some(Frame {
            bytes: self.buffers.lend(partial.buffer),
            memory: partial.memory,
        })
    }

    /// A first buffer counts in full, because the allocator and the pool reuse pages that are resident.
    fn held_bytes(&self) -> usize {
        let of_partial = |partial: &PartialFrame| partial.buffer.len().max(first_buffer(partial.size));
        self.partial.as_ref().map_or(0, of_partial) + self.guessed_bytes
    }

    /// Adds bytes that were read elsewhere.
    pub fn fill(&mut self, mut bytes: &[u8]) {
        if let Some(partial) = &mut self.partial {
            let (taken, rest) = bytes.split_at(bytes.len().min(partial.size - partial.buffer.len()));
            partial.buffer.extend_from_slice(taken);
            bytes = rest;
        }
        self.ahead.extend_from_slice(bytes);
    }

    /// Reads once without waiting. If `may_guess` allows the last frame's size, a buffer of that size is used
    /// before the size of the next is known.
    fn read(&mut self, stream: &Socket, may_guess: impl FnOnce(usize) -> bool) -> io::Result<usize> {
        let Some(partial) = &mut self.partial else {
            let guess = SIZE_PREFIX + first_buffer(self.last_size);
            if guess > SMALL_READ && self.ahead.is_empty() && may_guess(guess) {
                return self.read_into_new_buffer(stream, guess);
            }
            return self.read_through_stack(stream);
        };
        let missing = partial.size - partial.buffer.len();
        if partial.buffer.len() == partial.buffer.capacity() {
            partial.buffer.reserve(missing);
        }
        // The buffer may have spare room, but the bytes after this frame must stay in the socket.
        stream.try_read_buf(&mut partial.buffer, missing)
    }

    fn read_into_new_buffer(&mut self, stream: &Socket, size: usize) -> io::Result<usize> {
        self.ahead = self.buffers.take(size);
        let result = stream.try_read_buf(&mut self.ahead, size);
        self.guessed_bytes = self.ahead.len();
        if self.ahead.is_empty() {
            self.release_read_ahead();
        }
        result
    }

    fn read_through_stack(&mut self, stream: &Socket) -> io::Result<usize> {
        let mut room = [MaybeUninit::uninit(); SMALL_READ];
        let mut small = ReadBuf::uninit(&mut room);
        let count = stream.try_read_uncleared(&mut small)?;
        self.ahead.extend_from_slice(small.filled());
        Ok(count)
    }
}

#[derive(Debug)]
pub(crate) struct FrameReader {
    buffer: FrameBuffer,
    memory: RequestMemory,
    bytes_moved: Arc<AtomicU64>,
}

impl FrameReader {
    pub fn new(max_size: usize, memory: RequestMemory) -> Self {
        Self {
            buffer: FrameBuffer::with_buffers(max_size, memory.buffers.clone()),
            memory,
            bytes_moved: Arc::default(),
        }
    }

    /// The counter of bytes read. The connection adds the bytes that it writes.
    pub fn bytes_moved(&self) -> Arc<AtomicU64> {
        self.bytes_moved.clone()
    }

    /// Returns the next frame, or `None` when the peer has closed, even within a frame. The bytes of a
    /// partial frame are counted in `held`, this connection's share of the memory for requests. Cancel-safe.
    pub async fn next(
        &mut self,
        stream: &Socket,
        held: &mut RequestBytes,
    ) -> Result<Option<Frame>, FrameError> {
        self.next_if(|| true, stream, held).await
    }

    /// Like [`Self::next`], but asks `may_begin` when the frame's size has arrived. If that says no, this
    /// stays pending until another branch of the caller's `select!` cancels it. The frame does not reserve
    /// its memory meanwhile, because the fetches of followers may need that memory.
    pub(super) async fn next_if(
        &mut self,
        may_begin: impl Fn() -> bool,
        stream: &Socket,
        held: &mut RequestBytes,
    ) -> Result<Option<Frame>, FrameError> {
        loop {
            if let Some(size) = self.buffer.size_to_begin()? {
                if !may_begin() {
                    self.count_partial(held);
                    return std::future::pending().await;
                }
                let memory = self.memory.reserve(size).await;
                if !held.try_take_room(first_buffer(size)) {
                    self.count_partial(held);
                    Box::pin(held.wait_for_room(first_buffer(size))).await;
                }
                self.buffer.begin(size, memory);
            }
            if let Some(frame) = self.buffer.finished() {
                return Ok(Some(frame));
            }
            // The wait may be long, so the memory is counted first.
            self.count_partial(held);
            held.wait_for_rest(std::pin::pin!(stream.readable_for_one_task()))
                .await?;
            if self.read(stream, |guess| held.has_room(guess) && may_begin())? == Some(0) {
                return Ok(None);
            }
        }
    }

    pub(super) fn is_amid_frame(&self) -> bool {
        self.buffer.partial.is_some() || !self.buffer.ahead.is_empty()
    }

    /// Waits between two frames for the size of the next. Returns `None` when the peer has closed.
    pub(super) async fn next_size(&mut self, stream: &Socket) -> Result<Option<usize>, FrameError> {
        loop {
            if let Some(size) = self.buffer.next_size()? {
                return Ok(Some(size));
            }
            stream.readable().await?;
            if self.read(stream, |_| false)? == Some(0) {
                return Ok(None);
            }
        }
    }

    /// Begins the frame whose size `next_size` has returned, but does not count it against
    /// `queued.max.request.bytes`. Clients that have not logged in must not use up that memory.
    pub(super) fn begin_unreserved(&mut self, size: usize) {
        self.buffer.begin(size, None);
    }

    /// The memory of what has been read and not returned as a frame.
    pub(super) fn held_bytes(&self) -> usize {
        self.buffer.held_bytes()
    }

    pub(super) fn count_partial(&self, held: &mut RequestBytes) {
        held.set_partial(self.held_bytes());
    }

    /// Like [`Self::next`], but never waits. Errors and the end of the stream are left for `next` to report.
    pub fn next_if_arrived(&mut self, stream: &Socket, held: &mut RequestBytes) -> Option<Frame> {
        let frame = self.take_if_arrived(stream, held);
        if frame.is_none() {
            self.count_partial(held);
        }
        frame
    }

    fn take_if_arrived(&mut self, stream: &Socket, held: &mut RequestBytes) -> Option<Frame> {
        // Under a limit, a frame may have to wait for its memory.
        if self.memory.is_limited() {
            return None;
        }
        loop {
            // `next` reports an invalid size, after the pending answers have been sent.
            let Ok(size) = self.buffer.size_to_begin() else {
                return None;
            };
            if let Some(size) = size {
                if !held.try_take_room(first_buffer(size)) {
                    return None;
                }
                self.buffer.begin(size, None);
            }
            if let Some(frame) = self.buffer.finished() {
                return Some(frame);
            }
            match self.read(stream, |guess| held.has_room(guess)) {
                Ok(Some(1..)) => {}
                Ok(_) | Err(_) => return None,
            }
        }
    }

    /// Returns the number of bytes read. That is 0 if the peer has closed, and `None` if nothing has arrived.
    fn read(
        &mut self,
        stream: &Socket,
        may_guess: impl FnOnce(usize) -> bool,
    ) -> Result<Option<usize>, FrameError> {
        // Under a limit, no large buffer is taken before its memory is reserved.
        let is_limited = self.memory.is_limited();
        match self.buffer.read(stream, |guess| !is_limited && may_guess(guess)) {
            Ok(count) => {
                self.bytes_moved.fetch_add(count as u64, Ordering::Relaxed);
                Ok(Some(count))
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

impl Drop for FrameBuffer {
    fn drop(&mut self) {
        if self.has_joined_pool {
            self.buffers.leave();
        }
    }
}

#[cfg(test)]
#[path = "frame_test.rs"]
mod frame_test;
