//! Defines the reply that a handler returns and the encoded response that the network writes.

use std::fmt;
use std::future::Future;
use std::pin::Pin;

use bytes::{BufMut, Bytes, BytesMut};

use super::context::RequestContext;
use super::request_error::EncodeError;
use kavka_io::disk::FileSlice;
use kavka_protocol::by_hand::MessageWriter;
use kavka_protocol::{ApiError, Encodable};

/// Only requests up to this size may wait in great numbers on one connection. Followers have to copy all that
/// waits, and a commit stays in memory.
pub(crate) const SMALL_REQUEST_BYTES_MAX: usize = 32 * 1024;

pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

pub enum Reply<T> {
    Value(T),
    /// The records are appended or queued, so the next request of the connection may start while this one
    /// waits.
    TwoStage(BoxFuture<T>),
    /// A body that the handler encoded itself, with file ranges in it (fetch).
    Encoded(Vec<ResponsePart>),
    /// A whole response that the handler encoded itself (Metadata).
    Frame(Result<ResponseFrame, EncodeError>),
    /// The client expects no answer (produce with acks=0).
    Nothing,
    /// Reports an error by closing the connection: for a produce with acks=0, which gets no response, or for
    /// a request that Kafka cannot parse.
    CloseConnection,
}

impl<T> From<T> for Reply<T> {
    fn from(value: T) -> Self {
        Self::Value(value)
    }
}

impl<T> fmt::Debug for Reply<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Value(_) => "Value",
            Self::TwoStage(_) => "TwoStage",
            Self::Encoded(_) => "Encoded",
            Self::Frame(_) => "Frame",
            Self::Nothing => "Nothing",
            Self::CloseConnection => "CloseConnection",
        })
    }
}

#[derive(Debug, Clone)]
pub enum ResponsePart {
    Bytes(Bytes),
    /// The range is sent from the page cache by sendfile.
    File(FileSlice),
}

impl ResponsePart {
    pub fn len(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::File(slice) => slice.length,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// A whole response as it goes over the wire, size prefix included.
#[derive(Debug, Clone, Default)]
pub struct ResponseFrame {
    pub parts: Vec<ResponsePart>,
    /// The number of its error codes, if its encoder knows that all are NONE. That spares a search for them.
    pub successes: Option<u64>,
}

impl ResponseFrame {
    pub fn from_parts(parts: Vec<ResponsePart>) -> Self {
        Self {
            parts,
            successes: None,
        }
    }

    pub fn from_bytes(bytes: Bytes) -> Self {
        Self::from_parts(vec![ResponsePart::Bytes(bytes)])
    }

    pub fn len(&self) -> usize {
        self.parts.iter().map(ResponsePart::len).sum()
    }

    /// Each part by its bytes and its length. Records in a file have no bytes.
    pub fn walkable(&self) -> impl Iterator<Item = (&[u8], usize)> {
        self.parts.iter().map(|part| match part {
            ResponsePart::Bytes(bytes) => (&bytes[..], bytes.len()),
            ResponsePart::File(slice) => (&[][..], slice.length),
        })
    }

    /// Returns header and body of a frame that was encoded into one buffer.
    pub(super) fn without_size_prefix(&self) -> Option<Bytes> {
        match self.parts.as_slice() {
            [ResponsePart::Bytes(bytes)] => Some(bytes.slice(ResponseHead::SIZE_PREFIX..)),
            _ => None,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// A [`Reply`] after encoding.
pub enum Answer {
    Ready(ResponseFrame),
    /// The next request may start, but responses keep their order. An error closes the connection.
    Later(BoxFuture<Result<ResponseFrame, EncodeError>>),
    Nothing,
}

/// Builds the response for an error of the whole request (`AbstractRequest.getErrorResponse`).
pub(crate) trait ErrorResponse<Request>: Sized {
    fn error_response(context: &RequestContext, request: &Request, error: &ApiError) -> Self;
}

/// The parts of a request's header that its response needs.
#[derive(Debug, Clone, Copy)]
pub struct ResponseHead {
    pub api: &'static str,
    pub api_version: i16,
    pub correlation_id: i32,
    /// Version 1 adds tagged fields, which are always empty.
    pub header_version: i16,
}

impl ResponseHead {
    const SIZE_PREFIX: usize = 4;

    pub fn of(context: &RequestContext) -> Self {
        Self {
            api: context.api_key.name(),
            api_version: context.api_version,
            correlation_id: context.correlation_id,
            header_version: context.api_key.response_header_version(context.api_version),
        }
    }

    fn put_header(&self, buffer: &mut impl BufMut) {
        buffer.put_i32(self.correlation_id);
        if self.header_version >= 1 {
            buffer.put_u8(0);
        }
    }

    fn failed(&self, reason: impl fmt::Display) -> EncodeError {
        EncodeError {
            api: self.api,
            version: self.api_version,
            reason: reason.to_string(),
        }
    }

    /// Encodes size prefix, header and body into one buffer.
    pub fn encode<T: Encodable>(&self, response: &T) -> Result<ResponseFrame, EncodeError> {
        let mut buffer = BytesMut::with_capacity(128);
        // The size is filled in below.
        buffer.put_i32(0);
        self.put_header(&mut buffer);
        response
            .encode(&mut buffer, self.api_version)
            .map_err(|error| self.failed(error))?;
        self.set_size(&mut buffer)?;
        Ok(ResponseFrame::from_bytes(buffer.freeze()))
    }

    /// Begins a response that is encoded by hand. The body follows, and then [`Self::set_size`].
    pub(super) fn begin(&self, writer: &mut MessageWriter) {
        writer.bytes.put_i32(0);
        self.put_header(&mut writer.bytes);
    }

    /// Fills in the size prefix that `bytes` begin with.
    pub(super) fn set_size(&self, bytes: &mut [u8]) -> Result<(), EncodeError> {
        self.set_size_with_files(bytes, 0)
    }

    /// [`Self::set_size`] for a response with `file_bytes` more, which are sent straight from files.
    pub(super) fn set_size_with_files(&self, bytes: &mut [u8], file_bytes: usize) -> Result<(), EncodeError> {
        let size = bytes.len() - Self::SIZE_PREFIX + file_bytes;
        let size = i32::try_from(size).map_err(|error| self.failed(error))?;
        bytes[..Self::SIZE_PREFIX].copy_from_slice(&size.to_be_bytes());
        Ok(())
    }

    /// Puts size prefix and header in front of an encoded body.
    pub fn frame(&self, mut body: Vec<ResponsePart>) -> Result<ResponseFrame, EncodeError> {
        let body_size: usize = body.iter().map(ResponsePart::len).sum();
        // The header is the correlation id, and from version 1 on one byte for the empty tagged fields.
        let header_size = size_of::<i32>() + usize::from(self.header_version >= 1);
        let size = i32::try_from(header_size + body_size).map_err(|error| self.failed(error))?;
        // A buffer without spare room is frozen without a second allocation.
        let mut buffer = BytesMut::with_capacity(Self::SIZE_PREFIX + header_size);
        buffer.put_i32(size);
        self.put_header(&mut buffer);
        body.retain(|part| !part.is_empty());
        body.insert(0, ResponsePart::Bytes(buffer.freeze()));
        Ok(ResponseFrame::from_parts(body))
    }
}
