//! A node on the loopback interface that answers as a test tells it to.

use bytes::{Buf, BufMut, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::client::Address;
use crate::protocol::messages::ApiVersionsResponse;
use crate::protocol::messages::api_versions_response::ApiVersion;
use crate::protocol::{ApiKey, Encodable};

/// The only version of Produce and Metadata that it serves. Their headers have no tagged fields yet.
const VERSION: i16 = 8;

/// It answers ApiVersions by itself. `answer` gets the number of each other request on its connection, and
/// closes the connection with `None`.
pub(super) async fn fake_node<R: Encodable + Send + 'static>(answer: fn(usize) -> Option<R>) -> Address {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = Address::new("127.0.0.1", listener.local_addr().unwrap().port());
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream, answer));
        }
    });
    address
}

async fn serve<R: Encodable>(mut stream: TcpStream, answer: fn(usize) -> Option<R>) -> Option<()> {
    let mut requests = 0;
    loop {
        let mut request = vec![0; stream.read_u32().await.ok()? as usize];
        stream.read_exact(&mut request).await.ok()?;
        let (mut header, mut response) = (&request[..], BytesMut::new());
        let (key, version) = (header.get_i16(), header.get_i16());
        response.put_i32(header.get_i32());
        if key == ApiKey::ApiVersions.code() {
            api_versions().encode(&mut response, version).unwrap();
        } else {
            answer(requests)?.encode(&mut response, version).unwrap();
            requests += 1;
        }
        stream.write_u32(response.len() as u32).await.ok()?;
        stream.write_all(&response).await.ok()?;
    }
}

fn api_versions() -> ApiVersionsResponse {
    let mut response = ApiVersionsResponse::default();
    for key in [ApiKey::Produce, ApiKey::Metadata, ApiKey::ApiVersions] {
        let mut api = ApiVersion::default();
        (api.api_key, api.max_version) = (key.code(), VERSION);
        response.api_keys.push(api);
    }
    response
}
