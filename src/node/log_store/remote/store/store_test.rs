use std::collections::BTreeMap;
use std::future::poll_fn;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use futures_util::future::join_all;
use rsa::pkcs8::{DecodePrivateKey, EncodePublicKey};
use serde_json::Value;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::format::keys::{Object, ObjectKeys};
use super::format::manifest::Manifest;
use super::test_support::*;
use super::*;
use crate::SegmentState;
use kavka_buckets::StoreError;
use kavka_concepts::TopicPartition;
use kavka_config::store_settings::CustomFields;
use kavka_record::{Batches, records_of};

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../../tests/golden/tiered");
const SMALL_CACHE: (&str, &str) = ("kavka.remote.cache.bytes", "16777216");

fn golden_lines(name: &str) -> Vec<Value> {
    let text = std::fs::read_to_string(format!("{GOLDEN}/expected/{name}.jsonl")).unwrap();
    text.lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

fn golden_segments() -> Vec<Arc<RemoteSegment>> {
    let mut segments = BTreeMap::new();
    for line in golden_lines("remote-log-metadata") {
        let id = |name: &str| {
            Uuid::from_slice(&URL_SAFE_NO_PAD.decode(line[name].as_str().unwrap()).unwrap()).unwrap()
        };
        let number = |name: &str| line[name].as_i64().unwrap();
        let epoch_of = |pair: &Value| EpochEntry {
            epoch: pair[0].as_i64().unwrap() as i32,
            start_offset: pair[1].as_i64().unwrap(),
        };
        let segment = segments.entry(id("segment_id")).or_insert_with(|| RemoteSegment {
            id: id("segment_id"),
            topic_id: id("topic_id"),
            partition: TopicPartition::new(line["topic"].as_str().unwrap(), number("partition") as i32),
            offsets: number("start_offset")..number("end_offset") + 1,
            epochs: line["leader_epochs"]
                .as_array()
                .unwrap()
                .iter()
                .map(epoch_of)
                .collect(),
            max_timestamp_ms: number("max_timestamp"),
            size_bytes: number("size") as u64,
            may_have_aborts: line["txn_index_empty"] != true,
            custom_metadata: None,
            broker_id: 1,
            began_ms: number("event_timestamp"),
            state: SegmentState::CopyStarted,
        });
        segment.state = if number("state") == 1 {
            SegmentState::CopyFinished
        } else {
            SegmentState::CopyStarted
        };
        segment.custom_metadata = line["custom_metadata_hex"].as_str().map(|hex| {
            (0..hex.len() / 2)
                .map(|at| u8::from_str_radix(&hex[2 * at..2 * at + 2], 16).unwrap())
                .collect()
        });
    }
    let finished = segments
        .into_values()
        .filter(|segment| segment.state == SegmentState::CopyFinished);
    finished.map(Arc::new).collect()
}

#[tokio::test]
async fn golden_segments_give_their_records_from_every_offset() {
    let config = config_with(&[
        ("kavka.remote.storage.url", &format!("{GOLDEN}/bucket")),
        ("key.prefix", "kafka/"),
    ]);
    let store = SegmentStore::new(&config, None, Handle::current()).unwrap();
    let (segments, mut aborts) = (golden_segments(), 0);
    assert_eq!(segments.len(), 32);
    for segment in &segments {
        let mut lines = golden_lines(&segment.partition.to_string());
        lines.retain(|line| segment.offsets.contains(&line["offset"].as_i64().unwrap()));
        for line in lines.iter().rev() {
            let (offset, time) = (
                line["offset"].as_i64().unwrap(),
                line["timestamp"].as_i64().unwrap(),
            );
            let (batch, _) = read(&store, &request(segment, offset, 1)).await.unwrap().unwrap();
            let record = records_of(&batch)
                .unwrap()
                .map(Result::unwrap)
                .find(|it| it.offset == offset)
                .unwrap();
            let mut crc = flate2::Crc::new();
            crc.update(&record.value.unwrap_or_default());
            assert_eq!(
                (record.timestamp, Some(crc.sum().into())),
                (time, line["value_crc32"].as_u64())
            );
            let found = store
                .search(segment, offset..segment.offsets.end, time)
                .await
                .unwrap();
            assert_eq!(found.map(|found| found.offset), Some(offset));
        }
        let (all, end) = read_from(&store, segment, segment.offsets.start).await;
        assert_eq!((all.len() as u64, end), (segment.size_bytes, Ok(())));
        store.state_at_end(segment).await.unwrap();
        aborts += poll_fn(|cx| store.poll_aborted(segment, cx.waker()))
            .await
            .unwrap()
            .len();
    }
    assert!(aborts > 0);
}

#[test]
fn manifests_and_custom_metadata_are_written_as_the_plug_in_wrote_them() {
    for segment in golden_segments() {
        let keys = ObjectKeys::of(&segment, "kafka/").unwrap();
        let object = |object| std::fs::read(format!("{GOLDEN}/bucket/{}", keys.key(object))).unwrap();
        let manifest = String::from_utf8(object(Object::Manifest)).unwrap();
        assert_eq!(
            Manifest::parse(manifest.as_bytes(), &segment)
                .unwrap()
                .to_json(&segment)
                .unwrap(),
            manifest
        );
        if segment.custom_metadata.is_some() {
            let size: usize = [Object::Log, Object::Indexes, Object::Manifest]
                .map(|it| object(it).len())
                .iter()
                .sum();
            let fields = CustomFields {
                size: true,
                prefix: true,
                key: true,
            };
            assert_eq!(
                keys.custom_metadata(fields, size as u64, 128).unwrap(),
                segment.custom_metadata
            );
            assert_eq!(ObjectKeys::of(&segment, "changed/").unwrap(), keys);
        }
    }
}

fn key_pair(folder: &Path, id: &str) -> [(String, String); 2] {
    use aws_lc_rs::encoding::AsDer;
    let private = aws_lc_rs::rsa::KeyPair::generate(aws_lc_rs::rsa::KeySize::Rsa2048)
        .unwrap()
        .as_der()
        .unwrap();
    let public = rsa::PrivateKey::from_pkcs8_der(private.as_ref())
        .unwrap()
        .to_public_key()
        .to_public_key_der()
        .unwrap();
    [("public", public.as_bytes()), ("private", private.as_ref())].map(|(kind, der)| {
        let path = folder.join(format!("{id}.{kind}"));
        std::fs::write(
            &path,
            format!(
                "-----BEGIN KEY-----\n{}\n-----END KEY-----\n",
                STANDARD.encode(der)
            ),
        )
        .unwrap();
        (
            format!("encryption.key.pairs.{id}.{kind}.key.file"),
            path.display().to_string(),
        )
    })
}

#[tokio::test]
async fn each_mix_is_read_by_its_manifest_and_deleted() {
    let (folder, root) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let files = [key_pair(folder.path(), "old"), key_pair(folder.path(), "new")].concat();
    let open = |keys: &[(&str, &str)]| {
        let mut all = vec![
            ("kavka.remote.storage.url", root.path().to_str().unwrap()),
            ("encryption.key.pairs", "old,new"),
        ];
        all.extend(
            files
                .iter()
                .map(|(key, path)| (&**key, &**path))
                .chain(keys.iter().copied()),
        );
        SegmentStore::new(&config_with(&all), None, Handle::current()).unwrap()
    };
    let (reader, mut start) = (
        open(&[("encryption.enabled", "true"), ("encryption.key.pair.id", "new")]),
        0,
    );
    for mix in 0..8 {
        let flag = |bit: i32| if mix & bit == 0 { "false" } else { "true" };
        let writer = open(&[
            ("compression.enabled", flag(1)),
            ("encryption.enabled", flag(2)),
            ("encryption.key.pair.id", "old"),
            ("chunk.size", if mix & 4 == 0 { "3000" } else { "1500000" }),
        ]);
        for (count, value_bytes) in [(0, 0), (9, 300_000)] {
            start += 10;
            let sample = Sample::new(start..start + 9, start..start + count, value_bytes);
            assert_eq!(sample.upload(&writer).await, None);
            assert!(read_from(&reader, &sample.segment, start).await == (sample.batches.concat(), Ok(())));
            let found = reader
                .search(&sample.segment, start..start + 9, start * 10 + 55)
                .await
                .unwrap();
            assert_eq!(found.map(|found| found.offset), (count > 0).then_some(start + 6));
            assert_eq!(
                reader.state_at_end(&sample.segment).await.unwrap().1,
                sample.indexes.producer_snapshot
            );
            for _ in 0..2 {
                reader.delete(&sample.segment).await.unwrap();
            }
            assert_eq!(root.path().read_dir().unwrap().count(), 0);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn compacted_segment_is_read_from_every_offset() {
    let (bucket, present) = (Arc::default(), [2, 3, 7, 8, 9, 15, 20, 21, 30]);
    let (store, sample) = (
        store_on(&bucket, &[]),
        Sample::new(0..33, present.into_iter(), 10),
    );
    sample.upload(&store).await;
    for offset in 0..34 {
        let skipped = present.partition_point(|it| *it < offset);
        assert_eq!(
            read_from(&store, &sample.segment, offset).await,
            (sample.batches[skipped..].concat(), Ok(()))
        );
    }
    let bounded = ReadRequest {
        offsets: 4..9,
        ..request(&sample.segment, 0, 1000)
    };
    assert_eq!(read(&store, &bounded).await.unwrap().unwrap().1, 9);
    let small = ReadRequest {
        min_one_batch: false,
        ..request(&sample.segment, 4, 20)
    };
    assert!(matches!(
        store.poll_read(&small, Waker::noop()),
        Poll::Ready(Ok(RemoteRead::TooLarge))
    ));
}

#[tokio::test(start_paused = true)]
async fn no_changed_byte_makes_a_reader_skip() {
    let (bucket, sample) = (Arc::<MemoryBucket>::default(), Sample::new(100..109, 100..109, 1));
    let store = store_on(&bucket, &[]);
    sample.upload(&store).await;
    for (suffix, length) in [(".log", sample.segment.size_bytes as usize), (".indexes", 16)] {
        for (at, bit) in (0..length).flat_map(|at| [(at, 1), (at, 4)]) {
            let original = bucket.edit(suffix, |bytes| bytes[at] ^= bit);
            for offset in [100, 104, 108] {
                let (bytes, end) = read_from(&store, &sample.segment, offset).await;
                let served =
                    Vec::from_iter(Batches::of_bytes(&bytes.into()).map(|it| it.unwrap().0.base_offset));
                assert!(
                    served.iter().copied().eq(offset..offset + served.len() as i64),
                    "{suffix} {at}"
                );
                assert_eq!(end.is_ok(), served.last() == Some(&108), "{suffix} {at}");
            }
            bucket.edit(suffix, |bytes| *bytes = original.to_vec());
            sleep(Duration::from_secs(70)).await;
            assert_eq!(store.cached_bytes(), 0);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn failure_is_shared_for_a_while_and_then_forgotten() {
    let (bucket, sample) = (Arc::<MemoryBucket>::default(), Sample::new(0..9, 0..9, 1));
    let store = store_on(&bucket, &[]);
    sample.upload(&store).await;
    bucket.is_down.store(true, Ordering::Relaxed);
    for _ in 0..50 {
        assert!(matches!(
            read_from(&store, &sample.segment, 0).await.1,
            Err(StoreError::Unavailable(_))
        ));
    }
    assert_eq!(bucket.gets.load(Ordering::Relaxed), 1);
    bucket.is_down.store(false, Ordering::Relaxed);
    let original = bucket.edit(".log", |bytes| bytes.truncate(100));
    sleep(Duration::from_secs(1)).await;
    assert!(matches!(
        read_from(&store, &sample.segment, 0).await.1,
        Err(StoreError::Damaged(_))
    ));
    bucket.edit(".log", |bytes| *bytes = original.to_vec());
    sleep(Duration::from_secs(1)).await;
    bucket.gets.store(0, Ordering::Relaxed);
    for result in join_all((0..20).map(|_| read_from(&store, &sample.segment, 0))).await {
        assert_eq!(result, (original.to_vec(), Ok(())));
    }
    assert_eq!(bucket.gets.load(Ordering::Relaxed), 2);
}

/// Stores the sample once, and gives each of these partitions the same objects.
async fn copies(bucket: &Arc<MemoryBucket>, sample: &Sample, count: i32) -> Vec<Arc<RemoteSegment>> {
    sample.upload(&store_on(bucket, &[])).await;
    let mut objects = bucket.objects.lock();
    let originals = objects.clone();
    let copy = |partition| {
        objects.extend(
            originals
                .iter()
                .map(|(key, bytes)| (key.replace("/0/", &format!("/{partition}/")), bytes.clone())),
        );
        Arc::new(RemoteSegment {
            partition: TopicPartition::new("t", partition),
            ..RemoteSegment::clone(&sample.segment)
        })
    };
    (0..count).map(copy).collect()
}

#[tokio::test(start_paused = true)]
async fn many_readers_progress_within_a_small_cache() {
    let bucket = Arc::new(MemoryBucket {
        delay: Duration::from_millis(50),
        ..MemoryBucket::default()
    });
    let segments = copies(&bucket, &Sample::new(0..6, 0..6, 400_000), 200).await;
    let store = Arc::new(store_on(&bucket, &[SMALL_CACHE]));
    let readers = segments.into_iter().map(|segment| {
        let store = store.clone();
        tokio::spawn(async move {
            let mut offset = i64::from(segment.partition.partition % 2) * 4;
            while offset < 6 {
                match store.poll_read(&request(&segment, offset, 1), Waker::noop()) {
                    Poll::Ready(Ok(RemoteRead::Records { next_offset, .. })) => offset = next_offset,
                    Poll::Ready(other) => panic!("{:?}", other.err()),
                    // Some come back so late that what was loaded for them is gone.
                    Poll::Pending => {
                        sleep(Duration::from_millis(20 << (segment.partition.partition % 8))).await
                    }
                }
                assert!(store.cached_bytes() <= 16 << 20);
            }
        })
    });
    let ended = tokio::time::timeout(Duration::from_secs(600), join_all(readers))
        .await
        .unwrap();
    assert!(ended.iter().all(Result::is_ok));
}

#[tokio::test(start_paused = true)]
async fn sequential_reader_seldom_waits_for_the_store() {
    let bucket = Arc::new(MemoryBucket {
        delay: Duration::from_millis(50),
        ..MemoryBucket::default()
    });
    let store = store_on(&bucket, &[]);
    let samples = [0, 64, 128].map(|start| Sample::new(start..start + 64, start..start + 64, 500_000));
    join_all(samples.iter().map(|sample| sample.upload(&store))).await;
    let (began, mut offset) = (Instant::now(), 0);
    while let Some(sample) = samples.get(offset as usize / 64) {
        let next = samples.get(offset as usize / 64 + 1).map(|next| &next.segment);
        offset = read(
            &store,
            &ReadRequest {
                next,
                ..request(&sample.segment, offset, 1 << 20)
            },
        )
        .await
        .unwrap()
        .unwrap()
        .1;
    }
    // The clock is simulated, so this counts the round trips in a row. There are 93 blocks and 3 manifests.
    assert!(began.elapsed() < 9 * bucket.delay, "{:?}", began.elapsed());
    assert_eq!(bucket.gets.load(Ordering::Relaxed), 96);
}

#[tokio::test(start_paused = true)]
async fn response_counts_until_it_is_dropped_even_if_its_batch_exceeds_the_cache() {
    let (bucket, sample) = (Arc::default(), Sample::new(0..1, 0..1, 20 << 20));
    let store = store_on(&bucket, &[SMALL_CACHE]);
    sample.upload(&store).await;
    let response = poll_fn(|cx| store.poll_read(&request(&sample.segment, 0, 1), cx.waker()))
        .await
        .unwrap();
    sleep(Duration::from_secs(70)).await;
    assert!(store.cached_bytes() > 20 << 20);
    drop(response);
    sleep(Duration::from_secs(10)).await;
    assert_eq!(store.cached_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn upload_keeps_its_rate_and_refuses_a_source_of_another_size() {
    let (bucket, mut sample) = (Arc::<MemoryBucket>::default(), Sample::new(0..3, 0..3, 1 << 20));
    let (store, began) = (
        store_on(&bucket, &[("upload.rate.limit.bytes.per.second", "1048576")]),
        Instant::now(),
    );
    sample.upload(&store).await;
    assert_eq!(began.elapsed().as_secs(), 3);
    sample.batches.pop();
    assert!(matches!(
        store.upload(&sample.segment.clone(), &mut sample).await,
        Err(StoreError::Source(_))
    ));
}

#[test]
fn default_cache_takes_at_most_a_quarter_of_the_memory() {
    let mebibytes = [32, 128, 4096].map(|usable| super::cache_bytes_within(usable << 20, 256 << 20) >> 20);
    assert_eq!(mebibytes, [16, 32, 256]);
}
