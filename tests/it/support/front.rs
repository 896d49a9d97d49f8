//! A proxy before a node, which changes its answers to fetches into those of another vendor's broker.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;

use bytes::{Buf, Bytes};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{FetchRequest, FetchResponse, RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request};

use super::node::Node;

type Change = dyn Fn(&FetchRequest, &mut PartitionData) + Send + Sync;

/// The node advertises the proxy. `change` sees each partition that has records.
pub fn node_behind(change: impl Fn(&FetchRequest, &mut PartitionData) + Send + Sync + 'static) -> Node {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let advertised = format!("PLAINTEXT://{}", listener.local_addr().unwrap());
    let node = Node::start(&[("advertised.listeners", &advertised)]);
    let (address, change) = (node.address(), Arc::new(change));
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let change = change.clone();
            std::thread::spawn(move || relay(client, address, &*change));
        }
    });
    node
}

fn relay(mut client: TcpStream, node: SocketAddr, change: &Change) -> io::Result<()> {
    let mut node = TcpStream::connect(node)?;
    loop {
        let request = read_frame(&mut client)?;
        write_frame(&mut node, &request)?;
        write_frame(&mut client, &changed(request, read_frame(&mut node)?, change))?;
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

fn changed(mut request: Bytes, mut response: Bytes, change: &Change) -> Bytes {
    let (key, version) = (request.clone().get_i16(), request.slice(2..).get_i16());
    if key != FetchRequest::KEY {
        return response;
    }
    RequestHeader::decode(&mut request, FetchRequest::header_version(version)).unwrap();
    let request = FetchRequest::decode(&mut request, version).unwrap();
    let (header_version, mut frame) = (FetchResponse::header_version(version), Vec::new());
    let header = ResponseHeader::decode(&mut response, header_version).unwrap();
    let mut response = FetchResponse::decode(&mut response, version).unwrap();
    for partition in response.responses.iter_mut().flat_map(|it| &mut it.partitions) {
        if partition.records.as_ref().is_some_and(|it| !it.is_empty()) {
            change(&request, partition);
        }
    }
    header.encode(&mut frame, header_version).unwrap();
    response.encode(&mut frame, version).unwrap();
    frame.into()
}
