//! A bucket in memory that can be slow, fail and lie, and segments to put into it.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::BufMut;
use futures_util::stream::{self, BoxStream};
use parking_lot::Mutex;
use uuid::Uuid;

use super::*;
use crate::SegmentState;
use kavka_buckets::{StoreError, Upload};
use kavka_concepts::TopicPartition;
use kavka_log::checkpoint::format_epochs;
use kavka_log::producer_state::snapshot::encode_snapshot;
use kavka_record::{BatchBuilder, BatchOptions};

pub(super) type Stored = Arc<Mutex<BTreeMap<String, Bytes>>>;

#[derive(Default)]
pub(super) struct MemoryBucket {
    pub(super) objects: Stored,
    pub(super) delay: Duration,
    pub(super) is_down: AtomicBool,
    pub(super) gets: AtomicUsize,
}

struct MemoryUpload {
    objects: Stored,
    key: String,
    written: Vec<u8>,
}

impl MemoryBucket {
    /// Changes the one object with this suffix, and returns what it was.
    pub(super) fn edit(&self, suffix: &str, edit: impl FnOnce(&mut Vec<u8>)) -> Bytes {
        let mut objects = self.objects.lock();
        let (_, object) = objects.iter_mut().find(|(key, _)| key.ends_with(suffix)).unwrap();
        let mut bytes = object.to_vec();
        edit(&mut bytes);
        std::mem::replace(object, bytes.into())
    }
}

impl Bucket for MemoryBucket {
    fn create<'a>(&'a self, key: &'a str, _: u64) -> BoxFuture<'a, StoreResult<Box<dyn Upload>>> {
        Box::pin(async {
            let upload = MemoryUpload {
                objects: self.objects.clone(),
                key: key.to_owned(),
                written: Vec::new(),
            };
            Ok(Box::new(upload) as Box<dyn Upload>)
        })
    }

    fn create_new<'a>(&'a self, key: &'a str, bytes: Bytes) -> BoxFuture<'a, StoreResult<bool>> {
        let mut objects = self.objects.lock();
        let is_new = !objects.contains_key(key);
        objects.entry(key.to_owned()).or_insert(bytes);
        Box::pin(async move { Ok(is_new) })
    }

    fn list<'a>(&'a self, folder: &'a str) -> BoxStream<'a, StoreResult<String>> {
        let mut keys = Vec::from_iter(self.objects.lock().keys().cloned());
        keys.retain(|key| key.starts_with(folder));
        Box::pin(stream::iter(keys.into_iter().map(Ok)))
    }

    fn get<'a>(
        &'a self,
        key: &'a str,
        range: Option<Range<u64>>,
        _: usize,
    ) -> BoxFuture<'a, StoreResult<Bytes>> {
        Box::pin(async move {
            self.gets.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(self.delay).await;
            if self.is_down.load(Ordering::Relaxed) {
                return Err(StoreError::Unavailable("down".to_owned()));
            }
            let object = self
                .objects
                .lock()
                .get(key)
                .cloned()
                .ok_or(StoreError::Missing(key.to_owned()))?;
            let range = range.unwrap_or(0..u64::MAX);
            let within = |at: u64| (at as usize).min(object.len());
            Ok(object.slice(within(range.start)..within(range.end)))
        })
    }

    fn delete<'a>(&'a self, keys: &'a [String]) -> BoxFuture<'a, StoreResult<()>> {
        self.objects.lock().retain(|key, _| !keys.contains(key));
        Box::pin(async { Ok(()) })
    }
}

impl Upload for MemoryUpload {
    fn write(&mut self, bytes: Bytes) -> BoxFuture<'_, StoreResult<()>> {
        self.written.extend_from_slice(&bytes);
        Box::pin(async { Ok(()) })
    }

    fn finish(self: Box<Self>) -> BoxFuture<'static, StoreResult<()>> {
        self.objects.lock().insert(self.key, self.written.into());
        Box::pin(async { Ok(()) })
    }
}

/// A segment for tests. Each batch has one record, whose time is ten times its offset.
#[derive(Clone)]
pub(super) struct Sample {
    pub(super) segment: Arc<RemoteSegment>,
    pub(super) batches: Vec<Bytes>,
    pub(super) indexes: SegmentIndexes,
    /// How often an upload has asked for the next batch.
    taken: usize,
}

impl Sample {
    /// The segment spans `offsets`, and has a batch at each offset of `present`. Every fourth batch is
    /// indexed.
    pub(super) fn new(offsets: Range<i64>, present: impl Iterator<Item = i64>, value_bytes: usize) -> Self {
        let epochs = vec![EpochEntry {
            epoch: 3,
            start_offset: offsets.start,
        }];
        let mut indexes = SegmentIndexes {
            leader_epochs: format_epochs(&epochs).into_bytes(),
            producer_snapshot: encode_snapshot(std::iter::empty()),
            ..SegmentIndexes::default()
        };
        let (mut batches, mut size_bytes) = (Vec::new(), 0);
        for base_offset in present {
            let mut builder = BatchBuilder::new(BatchOptions {
                base_offset,
                ..BatchOptions::default()
            });
            builder.append(
                base_offset * 10,
                None,
                Some(&vec![base_offset as u8; value_bytes]),
                &[],
            );
            if batches.len() % 4 == 3 {
                // The offset index maps a relative offset to a position, and the time index maps a time to a
                // relative offset.
                indexes.offsets.put_u32((base_offset - offsets.start) as u32);
                indexes.offsets.put_u32(size_bytes as u32);
                indexes.times.put_i64(base_offset * 10);
                indexes.times.put_u32((base_offset - offsets.start) as u32);
            }
            let batch = builder.build().unwrap();
            size_bytes += batch.len() as u64;
            batches.push(batch);
        }
        let segment = Arc::new(RemoteSegment {
            id: Uuid::from_u128(offsets.start as u128),
            topic_id: Uuid::from_u128(7),
            partition: TopicPartition::new("t", 0),
            max_timestamp_ms: (offsets.end - 1) * 10,
            offsets,
            epochs,
            size_bytes,
            may_have_aborts: false,
            custom_metadata: None,
            broker_id: 1,
            began_ms: 5,
            state: SegmentState::CopyFinished,
        });
        Self {
            segment,
            batches,
            indexes,
            taken: 0,
        }
    }

    pub(super) async fn upload(&self, store: &SegmentStore) -> Option<Bytes> {
        store.upload(&self.segment, &mut self.clone()).await.unwrap()
    }
}

impl SegmentSource for Sample {
    fn next_piece(&mut self) -> BoxFuture<'_, StoreResult<Option<Bytes>>> {
        self.taken += 1;
        Box::pin(async { Ok(self.batches.get(self.taken - 1).cloned()) })
    }

    fn take_indexes(&mut self) -> SegmentIndexes {
        self.indexes.clone()
    }
}

/// A key that does not begin with `kavka.` is one of Aiven's plug-in, and gets the prefix of those.
pub(super) fn config_with(keys: &[(&str, &str)]) -> KafkaConfig {
    let full = |key: &str| {
        if key.starts_with("kavka.") {
            key.to_owned()
        } else {
            format!("rsm.config.{key}")
        }
    };
    let keys: Vec<_> = keys.iter().map(|(key, text)| (full(key), *text)).collect();
    KafkaConfig::development_with(&Vec::from_iter(keys.iter().map(|(key, text)| (&**key, *text)))).unwrap()
}

pub(super) fn store_on(bucket: &Arc<MemoryBucket>, keys: &[(&str, &str)]) -> SegmentStore {
    SegmentStore::new(&config_with(keys), Some(bucket.clone()), Handle::current()).unwrap()
}

pub(super) fn request(segment: &Arc<RemoteSegment>, offset: i64, max_bytes: usize) -> ReadRequest<'_> {
    ReadRequest {
        segment,
        offsets: offset..i64::MAX,
        max_bytes,
        min_one_batch: true,
        next: None,
    }
}

/// Returns the batches and the next offset, or `None` if there are none.
pub(super) async fn read(
    store: &SegmentStore,
    request: &ReadRequest<'_>,
) -> StoreResult<Option<(Bytes, i64)>> {
    let RemoteRead::Records {
        slice, next_offset, ..
    } = poll_fn(|cx| store.poll_read(request, cx.waker())).await?
    else {
        return Ok(None);
    };
    let mut bytes = vec![0; slice.length];
    assert_eq!(
        slice.file.read_at(&mut bytes, slice.position).unwrap(),
        slice.length
    );
    Ok(Some((bytes.into(), next_offset)))
}

/// Reads up to the end, or up to an error.
pub(super) async fn read_from(
    store: &SegmentStore,
    segment: &Arc<RemoteSegment>,
    mut offset: i64,
) -> (Vec<u8>, StoreResult<()>) {
    let mut all = Vec::new();
    loop {
        match read(store, &request(segment, offset, 1 << 20)).await {
            Ok(Some((bytes, next_offset))) => {
                all.extend_from_slice(&bytes);
                offset = next_offset;
            }
            end => return (all, end.map(drop)),
        }
    }
}
