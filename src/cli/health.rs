//! `kavka health`: asks a node as a client would, and tells by the exit code whether it serves.

use std::ffi::OsString;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use crate::client::{decode_response, encode_request};
use crate::config::listeners::parse_host_port;
use crate::protocol::messages::{ApiVersionsRequest, DescribeClusterRequest, MetadataRequest};
use crate::protocol::{ApiKey, ErrorCode, Request};

use super::docker::HealthTarget;
use super::{CliError, docker, flag_value};

const TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_SIZE_MAX: usize = 16 * 1024 * 1024;
const CONTROLLER_ENDPOINT_TYPE: i8 = 2;

pub(super) fn run(arguments: Vec<OsString>) -> Result<(), CliError> {
    let mut nodes = Vec::new();
    let mut parser = lexopt::Parser::from_args(arguments);
    while let Some(argument) = parser.next()? {
        let role = match argument {
            lexopt::Arg::Long("bootstrap-server") => HealthTarget::Broker,
            lexopt::Arg::Long("bootstrap-controller") => HealthTarget::Controller,
            other => refuse!("kavka health: {}", other.unexpected()),
        };
        for text in flag_value(&mut parser)?.split(',') {
            let Some(address) = parse_host_port(text) else {
                refuse!("{text}: expected HOST:PORT");
            };
            nodes.push(role(address));
        }
    }
    if nodes.is_empty() {
        nodes.push(docker::health_address(super::environment())?);
    }
    let mut failures = Vec::new();
    for node in &nodes {
        let (checked, (host, port)) = match node {
            HealthTarget::Broker(address) => (check_broker(address), address),
            HealthTarget::Controller(address) => (check_controller(address), address),
        };
        let Err(error) = checked else { return Ok(()) };
        failures.push(format!("{host}:{port}: {}", error.0));
    }
    Err(CliError(failures.join("; ")))
}

fn check_broker(address: &(String, u16)) -> Result<(), CliError> {
    let mut stream = connect(address)?;
    if is_controller_listener(&mut stream)? {
        refuse!("this is a controller's port; give a broker's port, or use --bootstrap-controller");
    }
    // An empty list of topics asks for the brokers only.
    let request = MetadataRequest::default().with_topics(Some(Vec::new()));
    if call(&mut stream, 1, &request)?.brokers.is_empty() {
        refuse!("no broker is registered and unfenced");
    }
    Ok(())
}

fn check_controller(address: &(String, u16)) -> Result<(), CliError> {
    let mut stream = connect(address)?;
    if !is_controller_listener(&mut stream)? {
        refuse!("this is a broker's port; give a controller's port, or use --bootstrap-server");
    }
    let request = DescribeClusterRequest::default().with_endpoint_type(CONTROLLER_ENDPOINT_TYPE);
    let cluster = call(&mut stream, 1, &request)?;
    // Controllers describe the cluster only from metadata.version 3.7 on. Before that, finalized features
    // show that a quorum has formed.
    let has_quorum = match cluster.error_code == ErrorCode::UnsupportedVersion.code() {
        true => {
            let mut request = ApiVersionsRequest::default();
            request.client_software_name = "kavka".into();
            request.client_software_version = env!("CARGO_PKG_VERSION").into();
            call(&mut stream, 3, &request)?.finalized_features_epoch > 0
        }
        false => cluster.controller_id.0 >= 0,
    };
    if !has_quorum {
        refuse!("the controller answers, but knows no active controller");
    }
    Ok(())
}

fn is_controller_listener(stream: &mut TcpStream) -> Result<bool, CliError> {
    let versions = call(stream, 0, &ApiVersionsRequest::default())?;
    if versions.error_code != 0 {
        refuse!("ApiVersions answered error {}", versions.error_code);
    }
    let mut apis = versions.api_keys.iter();
    Ok(apis.any(|api| api.api_key == ApiKey::Vote.code()))
}

fn connect(address: &(String, u16)) -> Result<TcpStream, CliError> {
    let mut failure = CliError::new("the name has no address");
    for address in address.to_socket_addrs()? {
        match TcpStream::connect_timeout(&address, TIMEOUT) {
            Ok(stream) => {
                stream.set_read_timeout(Some(TIMEOUT))?;
                return Ok(stream);
            }
            Err(error) => failure = explain(error),
        }
    }
    Err(failure)
}

fn call<R: Request>(stream: &mut TcpStream, version: i16, request: &R) -> Result<R::Response, CliError> {
    let request = encode_request(request, version, 1, Some("kavka-health".into()))?;
    stream.write_all(&[&(request.len() as u32).to_be_bytes(), &request[..]].concat())?;
    let mut size = [0; 4];
    stream.read_exact(&mut size).map_err(explain)?;
    let size = u32::from_be_bytes(size) as usize;
    if size > RESPONSE_SIZE_MAX {
        refuse!("the answer is not in Kafka's protocol; is this a port for TLS or HTTP?");
    }
    let mut response = vec![0; size];
    stream.read_exact(&mut response).map_err(explain)?;
    Ok(decode_response::<R>(response.into(), version, 1)?)
}

fn explain(error: io::Error) -> CliError {
    match error.kind() {
        ErrorKind::WouldBlock | ErrorKind::TimedOut => CliError(format!("no answer within {TIMEOUT:?}")),
        ErrorKind::UnexpectedEof => CliError::new("the connection was closed without an answer"),
        _ => error.into(),
    }
}

#[cfg(test)]
mod health_test {
    use std::net::TcpListener;

    use bytes::BytesMut;

    use super::*;
    use crate::protocol::Encodable;
    use crate::protocol::messages::metadata_response::MetadataResponseBroker;
    use crate::protocol::messages::{
        ApiVersionsResponse, BrokerId, DescribeClusterResponse, MetadataResponse,
    };

    /// A listener that answers each connection's requests with the given bodies.
    fn server(bodies: Vec<Vec<u8>>) -> (String, u16) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = ("127.0.0.1".to_owned(), listener.local_addr().unwrap().port());
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            for body in bodies {
                let mut size = [0; 4];
                stream.read_exact(&mut size).unwrap();
                let mut request = vec![0; u32::from_be_bytes(size) as usize];
                stream.read_exact(&mut request).unwrap();
                let mut frame = ((body.len() + 4) as u32).to_be_bytes().to_vec();
                frame.extend_from_slice(&request[4..8]);
                frame.extend_from_slice(&body);
                stream.write_all(&frame).unwrap();
            }
        });
        address
    }

    fn encoded(message: &impl Encodable, version: i16) -> Vec<u8> {
        let mut buffer = BytesMut::new();
        message.encode(&mut buffer, version).unwrap();
        buffer.to_vec()
    }

    #[test]
    fn node_with_a_broker_is_healthy() {
        let broker = MetadataResponseBroker::default().with_node_id(BrokerId(1));
        let metadata = MetadataResponse::default().with_brokers(vec![broker]);
        let versions = encoded(&ApiVersionsResponse::default(), 0);
        check_broker(&server(vec![versions, encoded(&metadata, 1)])).unwrap();
    }

    #[test]
    fn controller_is_healthy_if_it_knows_the_active_one() {
        let mut versions = ApiVersionsResponse::default();
        versions.api_keys.push(Default::default());
        versions.api_keys[0].api_key = ApiKey::Vote.code();
        for (active, is_healthy) in [(2, true), (-1, false)] {
            let cluster = DescribeClusterResponse::default().with_controller_id(BrokerId(active));
            // The header of a flexible response ends with a count of tagged fields.
            let bodies = vec![encoded(&versions, 0), [vec![0], encoded(&cluster, 1)].concat()];
            assert_eq!(check_controller(&server(bodies)).is_ok(), is_healthy);
        }
    }

    #[test]
    fn node_without_brokers_or_with_nonsense_is_not() {
        let versions = encoded(&ApiVersionsResponse::default(), 0);
        let message = |bodies| check_broker(&server(bodies)).unwrap_err().0;
        let metadata = encoded(&MetadataResponse::default(), 1);
        assert_eq!(
            message(vec![versions, metadata]),
            "no broker is registered and unfenced"
        );
        assert!(!message(vec![vec![1]]).is_empty());
        assert!(run(vec!["--bootstrap-server".into(), "127.0.0.1".into()]).is_err());
    }

    #[test]
    fn nobody_listening_is_not_healthy() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = ("127.0.0.1".to_owned(), listener.local_addr().unwrap().port());
        drop(listener);
        assert!(check_broker(&address).is_err());
    }
}
