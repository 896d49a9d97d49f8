//! A node on the loopback interface that answers as a test tells it to.

use bytes::{Buf, BufMut, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use kavka_client::Address;
use kavka_protocol::messages::ApiVersionsResponse;
use kavka_protocol::messages::api_versions_response::ApiVersion;
use kavka_protocol::{ApiKey, Encodable, HeaderVersion};

/// The highest version that the fake node serves of any request.
const VERSION: i16 = 8;

/// A request that waits for its response.
pub(super) struct Asked {
    pub(super) key: ApiKey,
    pub(super) request: Vec<u8>,
    /// The port of the fake node.
    pub(super) port: u16,
    /// How many requests came before it on its connection, apart from ApiVersions.
    number: usize,
    version: i16,
}

impl Asked {
    pub(super) fn answer<R: Encodable + HeaderVersion>(&self, response: R) -> Option<BytesMut> {
        let mut bytes = BytesMut::new();
        if R::header_version(self.version) > 0 {
            // The header has no tagged fields.
            bytes.put_u8(0);
        }
        response.encode(&mut bytes, self.version).unwrap();
        Some(bytes)
    }
}

/// Starts a node that answers ApiVersions by itself. For each other request, `answer` gets the request's
/// number on its connection, and returns the response, or `None` to close the connection.
pub(super) async fn fake_node<R>(answer: fn(usize) -> Option<R>) -> Address
where
    R: Encodable + HeaderVersion + Send + 'static,
{
    fake_node_of_many_apis(move |asked| asked.answer(answer(asked.number)?)).await
}

/// Like [`fake_node`], for a test that needs responses of several types.
pub(super) async fn fake_node_of_many_apis(
    answer: impl Fn(&Asked) -> Option<BytesMut> + Clone + Send + 'static,
) -> Address {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = Address::new("127.0.0.1", listener.local_addr().unwrap().port());
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream, answer.clone()));
        }
    });
    address
}

/// Answers requests until the connection ends. It always returns `None`: the `Option` only lets `?` close the
/// connection after an I/O error, a request that is not in `SERVED`, or an `answer` of `None`.
async fn serve(mut stream: TcpStream, answer: impl Fn(&Asked) -> Option<BytesMut>) -> Option<()> {
    let (port, mut number) = (stream.local_addr().ok()?.port(), 0);
    loop {
        let mut request = vec![0; stream.read_u32().await.ok()? as usize];
        stream.read_exact(&mut request).await.ok()?;
        let mut header = &request[..];
        let (code, version, correlation_id) = (header.get_i16(), header.get_i16(), header.get_i32());
        let key = SERVED.into_iter().find(|key| key.code() == code)?;
        let asked = Asked {
            key,
            request,
            port,
            number,
            version,
        };
        let body = if key == ApiKey::ApiVersions {
            asked.answer(api_versions())?
        } else {
            number += 1;
            answer(&asked)?
        };
        let mut response = BytesMut::new();
        response.put_u32((size_of_val(&correlation_id) + body.len()) as u32);
        response.put_i32(correlation_id);
        response.put(body);
        stream.write_all(&response).await.ok()?;
    }
}

const SERVED: [ApiKey; 16] = [
    ApiKey::Produce,
    ApiKey::Metadata,
    ApiKey::ApiVersions,
    ApiKey::AlterPartitionReassignments,
    ApiKey::AlterUserScramCredentials,
    ApiKey::CreateAcls,
    ApiKey::DeleteRecords,
    ApiKey::DeleteTopics,
    ApiKey::DescribeQuorum,
    ApiKey::ElectLeaders,
    ApiKey::FindCoordinator,
    ApiKey::IncrementalAlterConfigs,
    ApiKey::ListGroups,
    ApiKey::ListOffsets,
    ApiKey::OffsetFetch,
    ApiKey::WriteTxnMarkers,
];

fn api_versions() -> ApiVersionsResponse {
    let mut response = ApiVersionsResponse::default();
    for key in SERVED {
        let mut api = ApiVersion::default();
        (api.api_key, api.max_version) = (key.code(), VERSION);
        response.api_keys.push(api);
    }
    response
}
