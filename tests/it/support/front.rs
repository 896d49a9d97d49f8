//! A proxy before a node, which holds its answers back or changes them into those of another vendor's broker.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;

use bytes::{Buf, Bytes};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{FetchRequest, RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request};

use super::node::Node;

type Change = dyn Fn(&FetchRequest, &mut PartitionData) + Send + Sync;

/// `change` sees each partition of a fetch that has records.
pub fn node_behind(change: impl Fn(&FetchRequest, &mut PartitionData) + Send + Sync + 'static) -> Node {
    node_behind_proxy(&[], move |request, response| changed(request, response, &change)).0
}

/// The node advertises the proxy, whose address comes with it. `answer` gets each request and the node's
/// response, and returns what the client gets.
pub fn node_behind_proxy(
    overrides: &[(&str, &str)],
    answer: impl Fn(Bytes, Bytes) -> Bytes + Send + Sync + 'static,
) -> (Node, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy = listener.local_addr().unwrap();
    let advertised = format!("PLAINTEXT://{proxy}");
    let node = Node::start(&[overrides, &[("advertised.listeners", &advertised)]].concat());
    serve_proxy(listener, &node, answer);
    (node, proxy)
}

pub fn serve_proxy(
    listener: TcpListener,
    node: &Node,
    answer: impl Fn(Bytes, Bytes) -> Bytes + Send + Sync + 'static,
) {
    let (address, answer) = (node.address(), Arc::new(answer));
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let answer = answer.clone();
            std::thread::spawn(move || relay(client, address, &*answer));
        }
    });
}

fn relay(mut client: TcpStream, node: SocketAddr, answer: &dyn Fn(Bytes, Bytes) -> Bytes) -> io::Result<()> {
    let mut node = TcpStream::connect(node)?;
    loop {
        let request = read_frame(&mut client)?;
        write_frame(&mut node, &request)?;
        write_frame(&mut client, &answer(request, read_frame(&mut node)?))?;
    }
}

fn read_frame(stream: &mut TcpStream) -> io::Result<Bytes> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut frame).map(|()| frame.into())
}

fn write_frame(stream: &mut TcpStream, frame: &[u8]) -> io::Result<()> {
    stream.write_all(&[&(frame.len() as u32).to_be_bytes(), frame].concat())
}

fn changed(request: Bytes, response: Bytes, change: &Change) -> Bytes {
    rewrite::<FetchRequest>(request, response, |request, response| {
        for partition in response.responses.iter_mut().flat_map(|it| &mut it.partitions) {
            if partition.records.as_ref().is_some_and(|it| !it.is_empty()) {
                change(request, partition);
            }
        }
    })
}

/// Changes the response if the request is an `R`.
pub fn rewrite<R: Request>(
    mut request: Bytes,
    mut response: Bytes,
    change: impl FnOnce(&R, &mut R::Response),
) -> Bytes {
    let (key, version) = (request.clone().get_i16(), request.slice(2..).get_i16());
    if key != R::KEY {
        return response;
    }
    RequestHeader::decode(&mut request, R::header_version(version)).unwrap();
    let request = R::decode(&mut request, version).unwrap();
    let (header_version, mut frame) = (R::Response::header_version(version), Vec::new());
    let header = ResponseHeader::decode(&mut response, header_version).unwrap();
    let mut response = R::Response::decode(&mut response, version).unwrap();
    change(&request, &mut response);
    header.encode(&mut frame, header_version).unwrap();
    response.encode(&mut frame, version).unwrap();
    frame.into()
}
