//! One connection with several requests in flight, as a producer needs it.
//!
//! The caller sets the time limits. After any error, or a cancelled write, it must drop the pipeline.

use std::marker::PhantomData;

use super::connection::Connection;
use super::{ClientError, codec};
use kavka_protocol::Request;

#[derive(Debug)]
pub struct Pipeline {
    connection: Connection,
}

/// A request that was written. A node responds in the order of the requests.
#[derive(Debug)]
pub struct InFlight<R> {
    version: i16,
    correlation_id: i32,
    request: PhantomData<fn() -> R>,
}

impl Pipeline {
    pub(super) fn new(connection: Connection) -> Self {
        Self { connection }
    }

    /// Writes the request that `build` makes for the highest version, up to `max_version`, that both know.
    pub async fn write<R: Request>(
        &mut self,
        max_version: i16,
        build: impl FnOnce(i16) -> R,
    ) -> Result<InFlight<R>, ClientError> {
        let request = self.connection.encode(max_version, build)?;
        self.connection.write_frame(request.frame).await?;
        Ok(InFlight {
            version: request.version,
            correlation_id: request.correlation_id,
            request: PhantomData,
        })
    }

    /// Reads the response to the oldest request in flight. A cancelled call can be repeated.
    pub async fn read<R: Request>(&mut self, oldest: &InFlight<R>) -> Result<R::Response, ClientError> {
        let frame = self.connection.read_frame().await?;
        codec::decode_response::<R>(frame, oldest.version, oldest.correlation_id)
    }

    /// True if the SASL session is about to end, so that further requests need a new connection.
    pub fn needs_renewal(&self) -> bool {
        self.connection.needs_renewal()
    }

    /// False if the node has closed the connection. Only ask while no request is in flight.
    pub fn is_usable(&self) -> bool {
        self.connection.is_usable()
    }
}
