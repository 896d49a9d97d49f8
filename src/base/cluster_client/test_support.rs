//! A node on the loopback interface that answers as a test tells it to.

#![allow(clippy::unwrap_used)] // Only tests run this.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use kavka_client::Address;
use kavka_protocol::messages::api_versions_response::ApiVersion;
use kavka_protocol::messages::{ApiVersionsResponse, RequestHeader};
use kavka_protocol::{ApiKey, Decodable, Encodable, ErrorCode, HeaderVersion};

/// The highest version that the fake node serves of any request.
#[cfg(test)]
const VERSION: i16 = 8;

/// A request that waits for its response.
pub struct Asked {
    pub key: ApiKey,
    pub request: Vec<u8>,
    /// The port of the fake node.
    pub port: u16,
    /// How many requests came before it on its connection, apart from ApiVersions.
    pub number: usize,
    version: i16,
}

impl Asked {
    pub fn decode<R: Decodable + HeaderVersion>(&self) -> R {
        let mut bytes = Bytes::from(self.request.clone());
        RequestHeader::decode(&mut bytes, R::header_version(self.version)).unwrap();
        R::decode(&mut bytes, self.version).unwrap()
    }

    pub fn answer<R: Encodable + HeaderVersion>(&self, response: R) -> Option<BytesMut> {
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
#[cfg(test)]
pub(crate) async fn fake_node<R>(answer: fn(usize) -> Option<R>) -> Address
where
    R: Encodable + HeaderVersion + Send + 'static,
{
    fake_node_of_many_apis(move |asked| asked.answer(answer(asked.number)?)).await
}

/// Like [`fake_node`], for a test that needs responses of several types.
#[cfg(test)]
pub(crate) async fn fake_node_of_many_apis(
    answer: impl Fn(&Asked) -> Option<BytesMut> + Clone + Send + 'static,
) -> Address {
    fake_node_serving(SERVED.map(|key| (key, VERSION)).to_vec(), answer).await
}

/// `served` has the requests that the node knows, each with its highest version.
pub async fn fake_node_serving(
    served: Vec<(ApiKey, i16)>,
    answer: impl Fn(&Asked) -> Option<BytesMut> + Clone + Send + 'static,
) -> Address {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = Address::new("127.0.0.1", listener.local_addr().unwrap().port());
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream, served.clone(), answer.clone()));
        }
    });
    address
}

/// Answers requests until the connection ends. It always returns `None`: the `Option` only lets `?` close the
/// connection after an I/O error, a request that is not in `served`, or an `answer` of `None`.
async fn serve(
    mut stream: TcpStream,
    served: Vec<(ApiKey, i16)>,
    answer: impl Fn(&Asked) -> Option<BytesMut>,
) -> Option<()> {
    let (port, mut number) = (stream.local_addr().ok()?.port(), 0);
    loop {
        let mut request = vec![0; stream.read_u32().await.ok()? as usize];
        stream.read_exact(&mut request).await.ok()?;
        let mut header = &request[..];
        let (code, version, correlation_id) = (header.get_i16(), header.get_i16(), header.get_i32());
        let (key, max_version) = *served.iter().find(|(key, _)| key.code() == code)?;
        let asked = Asked {
            key,
            request,
            port,
            number,
            version,
        };
        let body = if version > max_version {
            let refusal =
                ApiVersionsResponse::default().with_error_code(ErrorCode::UnsupportedVersion.code());
            Asked { version: 0, ..asked }.answer(refusal)?
        } else if key == ApiKey::ApiVersions {
            asked.answer(api_versions(&served))?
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

#[cfg(test)]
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

fn api_versions(served: &[(ApiKey, i16)]) -> ApiVersionsResponse {
    let mut response = ApiVersionsResponse::default();
    for (key, max_version) in served {
        let mut api = ApiVersion::default();
        (api.api_key, api.max_version) = (key.code(), *max_version);
        response.api_keys.push(api);
    }
    response
}
