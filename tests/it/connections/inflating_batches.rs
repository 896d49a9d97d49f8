//! Batches of a few KB that inflate to far more than the node may hold.

use std::io::Write;
use std::path::Path;
use std::thread;

use bytes::Bytes;
use kafka_protocol::messages::ListOffsetsRequest;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kavka_protocol::ErrorCode;
use kavka_record::compression::Compression;
use kavka_record::varint::put_varlong;
use kavka_record::{BatchBuilder, BatchHeader, BatchOptions};

use crate::support::client::Client;
use crate::support::node::{Node, PATIENCE, kavka_command, wait_until};
use crate::support::process::resident_peak_kib;
use crate::support::topic::{self, fetch_request, name, now_ms, produce};

const VALUE_MIB: usize = 200;
const PEAK_KIB_MAX: u64 = 150 * 1024;

/// Two records of one key: a tiny one, and a millisecond later one whose value is all zeros.
fn inflating_batch(timestamp: i64) -> Bytes {
    let numbers = |numbers: &[usize]| {
        let mut bytes = Vec::new();
        numbers
            .iter()
            .for_each(|number| put_varlong(&mut bytes, *number as i64));
        bytes
    };
    let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 1).unwrap();
    for (delta, mib) in [(0, 0), (1, VALUE_MIB)] {
        // The key is empty.
        let head = numbers(&[0, delta, delta, 0, mib << 20]);
        encoder
            .write_all(&numbers(&[head.len() + (mib << 20) + 1]))
            .unwrap();
        encoder.write_all(&head).unwrap();
        let zeros = vec![0; 1 << 20];
        (0..mib).for_each(|_| encoder.write_all(&zeros).unwrap());
        encoder.write_all(&[0]).unwrap();
    }
    let payload = encoder.finish().unwrap();
    let mut builder = BatchBuilder::new(BatchOptions {
        compression: Compression::Zstd,
        ..BatchOptions::default()
    });
    builder.append(timestamp, None, None, &[]);
    builder.append(timestamp + 1, None, None, &[]);
    let mut header = BatchHeader::parse(&builder.build().unwrap()).unwrap();
    header.batch_length = 49 + payload.len() as i32;
    header.crc = crc32c::crc32c_append(crc32c::crc32c(&header.encode()[21..]), &payload);
    [&header.encode()[..], &payload[..]].concat().into()
}

fn offset_at(client: &mut Client, topic: &str, timestamp: i64) -> i64 {
    let partition = ListOffsetsPartition::default().with_timestamp(timestamp);
    let topic = ListOffsetsTopic::default()
        .with_name(name(topic))
        .with_partitions(vec![partition]);
    let request = ListOffsetsRequest::default()
        .with_replica_id((-1).into())
        .with_topics(vec![topic]);
    client.call(7, &request).topics[0].partitions[0].offset
}

#[test]
fn recompression_of_many_at_once_takes_little_memory() {
    let node = Node::start(&[]);
    let mut client = Client::connect(node.address());
    topic::create(&mut client, "plain", 1, &[("compression.type", "uncompressed")]);
    topic::create(&mut client, "lz4", 1, &[("compression.type", "lz4")]);
    let (batch, address) = (inflating_batch(now_ms()), node.address());
    // The last response comes after a gigabyte was inflated, which takes long on a busy machine.
    let send = |topic| {
        let mut client = Client::connect(address);
        client.stream().set_read_timeout(Some(10 * PATIENCE)).unwrap();
        produce(&mut client, topic, 0, batch.clone())
    };
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                let refused = send("plain");
                assert_eq!(refused, Err(ErrorCode::MessageTooLarge.code()));
            });
        }
        assert_eq!(send("lz4"), Ok(0));
    });
    let peak = resident_peak_kib(node.process_id());
    assert!(peak < PEAK_KIB_MAX, "{peak} KiB were resident");
}

#[test]
fn look_up_by_time_and_compaction_take_little_memory_and_keep_the_record() {
    let node = Node::start(&[
        ("log.cleaner.backoff.ms", "50"),
        ("log.initial.task.delay.ms", "50"),
    ]);
    let mut client = Client::connect(node.address());
    topic::create(
        &mut client,
        "t",
        1,
        &[("cleanup.policy", "compact"), ("segment.ms", "1000")],
    );
    let timestamp = now_ms() - 10_000;
    assert_eq!(produce(&mut client, "t", 0, inflating_batch(timestamp)), Ok(0));
    assert_eq!(offset_at(&mut client, "t", timestamp + 1), 1);
    // This record is so much younger that it rolls the segment.
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(now_ms(), Some(b"other"), Some(b"value"), &[]);
    assert_eq!(produce(&mut client, "t", 0, builder.build().unwrap()), Ok(2));
    wait_until("the batch has lost its first record", || {
        let response = client.call(topic::FETCH, &fetch_request("t", 0, 0, 0));
        let records = response.responses[0].partitions[0]
            .records
            .clone()
            .unwrap_or_default();
        BatchHeader::parse(&records).is_ok_and(|header| header.records_count == 1)
    });
    let peak = resident_peak_kib(node.process_id());
    assert!(peak < PEAK_KIB_MAX, "{peak} KiB were resident");

    let segment = node.data().join("t-0/00000000000000000000.log");
    wait_until("the cleaned segment has its name", || segment.exists());
    let arguments = [Path::new("dump-log"), Path::new("--deep-iteration"), &segment];
    let dump = String::from_utf8(kavka_command(&arguments).output().unwrap().stdout).unwrap();
    let line = format!(
        "| offset: 1 CreateTime: {} keySize: 0 valueSize: {}",
        timestamp + 1,
        VALUE_MIB << 20
    );
    assert!(dump.contains(&line), "{dump}");
}
