//! Finds the leaders of a topic's partitions.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};

use anyhow::{Context, Result};

use crate::wire::{self, Answer, Request};

/// A broker and the partitions that it leads.
pub struct Leader {
    pub address: SocketAddr,
    pub partitions: Vec<i32>,
}

/// Partitions without a leader, and brokers that lead nothing, are left out.
pub fn leaders(stream: &mut TcpStream, topic: &str) -> Result<Vec<Leader>> {
    let mut request = Request::new(wire::METADATA, 4);
    request.i32(1).string(topic.as_bytes()).i8(0);
    let answer = wire::call(stream, &request.frame(0))?;
    let mut answer = Answer::new(&answer);
    answer.i32()?; // throttle
    let mut brokers = BTreeMap::new();
    for _ in 0..answer.i32()? {
        let id = answer.i32()?;
        let endpoint = (str::from_utf8(answer.string()?)?, u16::try_from(answer.i32()?)?);
        answer.string()?; // rack
        let address = endpoint
            .to_socket_addrs()?
            .next()
            .context("a broker has no address")?;
        brokers.insert(
            id,
            Leader {
                address,
                partitions: Vec::new(),
            },
        );
    }
    answer.string()?; // cluster id
    answer.i32()?; // controller id
    for _ in 0..answer.i32()? {
        answer.i16()?; // error
        answer.string()?; // name
        answer.i8()?; // is internal
        for _ in 0..answer.i32()? {
            let (error, partition, leader) = (answer.i16()?, answer.i32()?, answer.i32()?);
            for _replicas_and_isr in 0..2 {
                let nodes = answer.i32()?;
                answer.take(4 * nodes.max(0) as usize)?;
            }
            if let (0, Some(leader)) = (error, brokers.get_mut(&leader)) {
                leader.partitions.push(partition);
            }
        }
    }
    Ok(brokers
        .into_values()
        .filter(|leader| !leader.partitions.is_empty())
        .collect())
}

pub fn partition_count(leaders: &[Leader]) -> usize {
    leaders.iter().map(|leader| leader.partitions.len()).sum()
}
