//! Writes a response to a socket. File ranges go by sendfile, so fetched records are not copied.
//!
//! All pieces but the last are sent with MSG_MORE; otherwise TCP_NODELAY would give a header its own packet.
//! One call sends at most a megabyte, so that the worker can serve others in between. A file that does not
//! support sendfile, or on which a worker might wait, is copied. So are the files of a TLS connection, unless
//! the kernel encrypts it.
//!
//! A range's `guard` fails once its log has been truncated, because the file may then hold other records.

use std::cell::Cell;
use std::io::{self, IoSlice, IoSliceMut};
use std::sync::atomic::{AtomicU64, Ordering};

use smallvec::SmallVec;
use tokio::io::Interest;
use tokio::net::TcpStream;

use super::cold_read::{Copier, file_too_short, join_parts, load_into_page_cache};
use kavka_api::{ResponseFrame, ResponsePart};
use kavka_io::disk::FileSlice;
use kavka_io::platform;
use kavka_security::Socket;
use kavka_security::tls::RecordWriter;

/// The most buffers in one sendmsg call.
const PIECES_MAX: usize = 64;
/// The most bytes in one call, for a file that lies in memory.
const MEMORY_PIECE: usize = 1024 * 1024;
/// Up to this size, copying an answer and sending it by one call is cheaper than sendfile.
const GATHERED_MAX: usize = 8 * 1024;
/// The kernel is asked to encrypt only once a connection sends a file range of this size. Other connections,
/// such as a producer's, would gain nothing but a risk: an older kernel cannot replace the TLS key, so the
/// connection would end when its key is due.
const KERNEL_TLS_FROM: usize = 64 * 1024;

thread_local! {
    /// The buffer into which `gathered` copies a small answer. It is not cleared, so it still holds earlier
    /// answers, which may be other clients'. Only the part that was just overwritten may be sent.
    static GATHERING: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// A socket that counts the bytes sent, so that a slow reader is not taken for idle.
#[derive(Clone, Copy)]
struct CountingSocket<'a> {
    stream: &'a TcpStream,
    bytes_moved: &'a AtomicU64,
}

impl CountingSocket<'_> {
    /// Waits until the socket is writable, and makes the call.
    async fn send(self, call: impl FnMut() -> io::Result<usize>) -> io::Result<usize> {
        let sent = self.stream.async_io(Interest::WRITABLE, call).await?;
        self.bytes_moved.fetch_add(sent as u64, Ordering::Relaxed);
        Ok(sent)
    }
}

/// Writes all of `frame`; adds to `bytes_moved` what the socket has taken.
pub async fn write_frame(
    socket: &Socket,
    mut frame: ResponseFrame,
    bytes_moved: &AtomicU64,
) -> io::Result<()> {
    let stream = socket.tcp();
    let Some(session) = socket.session() else {
        return write_plaintext(stream, &frame, bytes_moved).await;
    };
    // This replaces the TLS key first if that is due.
    session.begin_message(stream, frame.len()).await?;
    let is_large_file =
        |part: &ResponsePart| matches!(part, ResponsePart::File(slice) if slice.length >= KERNEL_TLS_FROM);
    if frame.parts.iter().any(is_large_file) {
        session.offer_to_kernel(stream);
    }
    if session.is_encrypted_by_kernel() {
        // Empty parts are never sent. If only such parts followed, the last real one would go with MSG_MORE,
        // and the kernel would hold its TLS record back for ever.
        frame.parts.retain(|part| !part.is_empty());
        write_plaintext(stream, &frame, bytes_moved).await?;
    } else {
        write_records(RecordWriter::new(stream, session, Some(bytes_moved)), &frame).await?;
    }
    session.end_message();
    Ok(())
}

/// True if a file cannot tell whether a read would wait for its disk. A `Copier` then reads the answer on the
/// blocking pool.
fn must_be_copied(parts: &[ResponsePart]) -> bool {
    let may_wait =
        |part: &ResponsePart| matches!(part, ResponsePart::File(slice) if !slice.file.foretells_waits());
    parts.iter().any(may_wait)
}

/// Encrypts the frame in this process, and sends it as TLS records.
async fn write_records(mut writer: RecordWriter<'_>, frame: &ResponseFrame) -> io::Result<()> {
    if must_be_copied(&frame.parts) {
        let mut copier = Copier::new(&frame.parts);
        while copier.has_more() {
            writer.write(&copier.next_piece().await?).await?;
        }
        return writer.finish().await;
    }
    for part in &frame.parts {
        match part {
            ResponsePart::Bytes(bytes) => writer.write(bytes).await?,
            ResponsePart::File(slice) => encrypt_slice(&mut writer, slice).await?,
        }
    }
    writer.finish().await
}

/// Reads a file range straight into the free places of the writer's TLS records.
async fn encrypt_slice(writer: &mut RecordWriter<'_>, slice: &FileSlice) -> io::Result<()> {
    let (mut position, end) = (slice.position, slice.position + slice.length as u64);
    let mut cached_until = position;
    while position < end {
        if position >= cached_until {
            cached_until = load_into_page_cache(slice, position, (end - position) as usize).await?;
        }
        let read = |places: &mut [IoSliceMut<'_>]| match slice.file.as_file() {
            Some(file) => Ok(rustix::io::preadv(file, places, position)?),
            None => slice.file.read_at(&mut places[0], position),
        };
        let count = writer.fill((cached_until - position) as usize, read).await?;
        slice.guard.check()?;
        if count == 0 {
            return Err(file_too_short(slice));
        }
        position += count as u64;
    }
    Ok(())
}

async fn write_plaintext(
    stream: &TcpStream,
    frame: &ResponseFrame,
    bytes_moved: &AtomicU64,
) -> io::Result<()> {
    let socket = CountingSocket { stream, bytes_moved };
    // Nothing follows what is sent in one go.
    let has_more = false;
    if let [ResponsePart::Bytes(bytes)] = &frame.parts[..] {
        return send_all(socket, bytes, has_more).await;
    }
    if must_be_copied(&frame.parts) {
        return send_copy(socket, &frame.parts, has_more).await;
    }
    if let Some((buffer, length)) = gathered(&frame.parts) {
        let sent = send_all(socket, &buffer[..length], has_more).await;
        GATHERING.set(buffer);
        return sent;
    }
    send_parts(socket, &frame.parts).await
}

/// Sends each file range by itself, and neighbouring parts in memory together.
async fn send_parts(socket: CountingSocket<'_>, parts: &[ResponsePart]) -> io::Result<()> {
    let mut rest = parts;
    while let Some((first, behind)) = rest.split_first() {
        if let ResponsePart::File(slice) = first {
            rest = behind;
            send_slice(socket, slice, !rest.is_empty()).await?;
            continue;
        }
        let pieces: SmallVec<&[u8], 4> = rest.iter().map_while(bytes_of).take(PIECES_MAX).collect();
        rest = &rest[pieces.len()..];
        match pieces[..] {
            [bytes] => send_all(socket, bytes, !rest.is_empty()).await?,
            _ => send_pieces(socket, &pieces, !rest.is_empty()).await?,
        }
    }
    Ok(())
}

/// Copies a small answer to the front of a buffer, if it has file ranges and they are all in the page cache.
/// Returns the buffer and the length of the answer. The buffer is taken out of `GATHERING`, and the caller
/// puts it back after sending.
fn gathered(parts: &[ResponsePart]) -> Option<(Vec<u8>, usize)> {
    let length: usize = parts.iter().map(ResponsePart::len).sum();
    let has_file = |part: &ResponsePart| matches!(part, ResponsePart::File(_));
    if length > GATHERED_MAX || !parts.iter().any(has_file) {
        return None;
    }
    let read = |slice: &FileSlice, place: &mut [u8]| {
        let is_read = slice.file.read_cached(place, slice.position) && slice.guard.check().is_ok();
        if is_read { Ok(()) } else { Err(()) }
    };
    let mut buffer = GATHERING.take();
    buffer.resize(length.max(buffer.len()), 0);
    join_parts(parts, &mut buffer[..length], read).ok()?;
    Some((buffer, length))
}

fn bytes_of(part: &ResponsePart) -> Option<&[u8]> {
    match part {
        ResponsePart::Bytes(bytes) => Some(bytes),
        ResponsePart::File(_) => None,
    }
}

async fn send_pieces(socket: CountingSocket<'_>, pieces: &[&[u8]], has_more: bool) -> io::Result<()> {
    let mut slices: SmallVec<IoSlice<'_>, 4> = pieces.iter().map(|piece| IoSlice::new(piece)).collect();
    let mut left = &mut slices[..];
    // This skips empty pieces at the front.
    IoSlice::advance_slices(&mut left, 0);
    while !left.is_empty() {
        let sent = socket
            .send(|| platform::send_vectored(socket.stream, left, has_more))
            .await?;
        IoSlice::advance_slices(&mut left, sent);
    }
    Ok(())
}

async fn send_all(socket: CountingSocket<'_>, bytes: &[u8], has_more: bool) -> io::Result<()> {
    let mut left = bytes;
    while !left.is_empty() {
        let sent = socket
            .send(|| platform::send(socket.stream, left, has_more))
            .await?;
        left = &left[sent..];
    }
    Ok(())
}

/// Sends the range in up to three ways, each of which goes on where the one before has stopped: straight from
/// memory if the file lies there, then by sendfile if the file supports that, and last as a copy.
async fn send_slice(socket: CountingSocket<'_>, slice: &FileSlice, has_more: bool) -> io::Result<()> {
    let sent = send_from_memory(socket, slice, has_more).await?;
    let sent = send_by_sendfile(socket, slice, sent).await?;
    if sent == slice.length {
        return Ok(());
    }
    let rest = FileSlice {
        position: slice.position + sent as u64,
        length: slice.length - sent,
        ..slice.clone()
    };
    send_copy(socket, &[ResponsePart::File(rest)], has_more).await
}

/// Sends the start of the range as far as the file lies in memory. Returns the number of bytes sent.
async fn send_from_memory(
    socket: CountingSocket<'_>,
    slice: &FileSlice,
    has_more: bool,
) -> io::Result<usize> {
    let mut sent: usize = 0;
    while let Some(bytes) = slice.file.memory_at(slice.position + sent as u64) {
        let length = bytes.len().min(slice.length - sent).min(MEMORY_PIECE);
        if length == 0 {
            break;
        }
        sent += length;
        send_all(socket, &bytes[..length], has_more || sent < slice.length).await?;
    }
    Ok(sent)
}

/// Goes on after the first `sent` bytes of the range, and returns how many are sent in all. That is less than
/// the whole range if the file does not support sendfile. `load_into_page_cache` prepares one piece at a time
/// and returns its end, which bounds each call.
async fn send_by_sendfile(
    socket: CountingSocket<'_>,
    slice: &FileSlice,
    mut sent: usize,
) -> io::Result<usize> {
    let mut cached_until = slice.position;
    while sent < slice.length {
        let Some(file) = slice.file.as_file() else { break };
        let (position, left) = (slice.position + sent as u64, slice.length - sent);
        if position >= cached_until {
            cached_until = load_into_page_cache(slice, position, left).await?;
        }
        let piece = left.min((cached_until - position) as usize);
        let outcome = socket
            .send(|| {
                slice.guard.check()?;
                platform::send_file(socket.stream, file, position, piece)
            })
            .await;
        match outcome {
            Ok(0) => return Err(file_too_short(slice)),
            Ok(count) => sent += count,
            Err(error) if is_unsupported(&error) => break,
            Err(error) => return Err(error),
        }
    }
    Ok(sent)
}

fn is_unsupported(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported
    )
}

async fn send_copy(socket: CountingSocket<'_>, parts: &[ResponsePart], has_more: bool) -> io::Result<()> {
    let mut copier = Copier::new(parts);
    while copier.has_more() {
        let piece = copier.next_piece().await?;
        send_all(socket, &piece, has_more || copier.has_more()).await?;
    }
    Ok(())
}

#[cfg(test)]
#[path = "sendfile_test.rs"]
mod sendfile_test;
