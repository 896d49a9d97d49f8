//! The store of tiered storage, which all brokers share. It can be slow, stall, fail and lie.
//!
//! It also reads what it holds without the node's code, so that the invariants know which batches are there.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, TryStreamExt};
use parking_lot::Mutex;
use uuid::Uuid;

use super::log_files::StoredBatch;
use crate::isolation::now_ms;
use crate::kinds::{kinds, note_struck};
use kavka_buckets::{Bucket, StoreError, StoreResult, Upload};
use kavka_concepts::TopicPartition;
use kavka_concepts::ids::uuid_text;

const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
/// The length of a topic id in a key, with the dash before it.
const TOPIC_ID_CHARS: usize = 23;

kinds! {
    /// What a request can meet in a bad `Mood`, apart from latency.
    pub enum StoreFault {
        Stall,
        Failure,
        Lie,
        RefusedDeletion,
    }
}

impl StoreFault {
    /// A mood with only this fault, so that no other keeps a request from meeting it.
    pub fn mood(self) -> Mood {
        let mut mood = Mood::default();
        match self {
            Self::Stall => mood.stalls_until_ms = now_ms() + 1000,
            Self::Failure => mood.failure_percent = 50,
            Self::Lie => mood.lie_percent = 40,
            Self::RefusedDeletion => mood.refuses_deletions = true,
        }
        mood
    }
}

/// How the store misbehaves at present. The default is a healthy store.
#[derive(Debug, Clone, Copy, Default)]
pub struct Mood {
    pub latency_ms_max: u64,
    pub stalls_until_ms: i64,
    /// A request can fail at two points: before and after it takes effect. Each point fails with half of this
    /// percentage, so it takes 200 to fail every request.
    pub failure_percent: u8,
    /// The chance that a read gets a flipped bit, too few bytes, or the answer that the object is missing.
    pub lie_percent: u8,
    pub refuses_deletions: bool,
}

#[derive(Default)]
struct State {
    mood: Mood,
    objects: BTreeMap<String, Bytes>,
    /// The keys of the objects that `remove_objects` hides from brokers.
    lost: Vec<String>,
    /// The batches of each `.log` object, by its key without the suffix.
    batches: BTreeMap<String, (TopicPartition, Vec<StoredBatch>)>,
}

#[derive(Clone, Default)]
pub struct SimBucket(Arc<Mutex<State>>);

impl SimBucket {
    pub fn set_mood(&self, mood: Mood) {
        self.0.lock().mood = mood;
    }

    pub fn keys(&self) -> Vec<String> {
        self.0.lock().objects.keys().cloned().collect()
    }

    /// Brokers no longer find the objects whose keys contain `part`, but the invariants still do.
    pub fn remove_objects(&self, part: &str) {
        let state = &mut *self.0.lock();
        state
            .lost
            .extend(state.objects.keys().filter(|key| key.contains(part)).cloned());
    }

    /// The batches within `offsets` of the segments that have all their objects, by offset and leader epoch.
    pub fn batches(
        &self,
        name: &TopicPartition,
        topic_id: Uuid,
        offsets: Range<i64>,
    ) -> BTreeMap<(i64, i32), StoredBatch> {
        let topic_id = uuid_text(topic_id);
        let state = self.0.lock();
        let is_within = |batch: &&StoredBatch| {
            batch.header.next_offset() > offsets.start && batch.header.base_offset < offsets.end
        };
        let is_complete = |key: &String| {
            let mut suffixes = ["log", "indexes", "rsm-manifest"].into_iter();
            suffixes.all(|suffix| state.objects.contains_key(&format!("{key}.{suffix}")))
        };
        let segments = state.batches.iter().filter(|(key, (partition, batches))| {
            let is_of_partition = partition == name && key.contains(&topic_id);
            is_of_partition && batches.iter().any(|batch| is_within(&batch)) && is_complete(key)
        });
        let batches = segments.flat_map(|(_, (_, batches))| batches).filter(is_within);
        batches.map(|batch| (batch.id(), batch.clone())).collect()
    }

    async fn request<T>(&self, effect: impl FnOnce(&mut State) -> StoreResult<T>) -> StoreResult<T> {
        let mood = self.0.lock().mood;
        mood.request(|| effect(&mut self.0.lock())).await
    }
}

impl Mood {
    /// Runs `effect` as one request, with a delay and a chance of failure both before and after it.
    pub async fn request<T>(self, effect: impl FnOnce() -> StoreResult<T>) -> StoreResult<T> {
        let delay = |more_ms: i64| {
            let latency_ms = fastrand::u64(..=self.latency_ms_max / 2);
            tokio::time::sleep(Duration::from_millis(latency_ms + more_ms.max(0) as u64))
        };
        let maybe_fail = || match fastrand::u8(..200) < self.failure_percent {
            true => {
                note_struck(StoreFault::Failure);
                Err(StoreError::Unavailable("the simulated store fails".to_owned()))
            }
            false => Ok(()),
        };
        if self.stalls_until_ms > now_ms() {
            note_struck(StoreFault::Stall);
        }
        delay(self.stalls_until_ms - now_ms()).await;
        maybe_fail()?;
        let result = effect();
        delay(0).await;
        maybe_fail()?;
        result
    }
}

impl State {
    fn put(&mut self, key: String, bytes: Bytes) {
        if let Some(segment) = key.strip_suffix(".log") {
            // A key begins with `<topic>-<topic id>/<partition>/`.
            let parts = Vec::from_iter(segment.split('/'));
            let topic = &parts[0][..parts[0].len() - TOPIC_ID_CHARS];
            let plain = match bytes.starts_with(&ZSTD_MAGIC) {
                true => zstd::decode_all(&bytes[..]).unwrap().into(),
                false => bytes.clone(),
            };
            let batches = Vec::from_iter(StoredBatch::all_in(&plain));
            assert!(
                batches.iter().all(StoredBatch::is_intact),
                "{key} was uploaded with damage"
            );
            let name = TopicPartition::new(topic, parts[1].parse().unwrap());
            self.batches.insert(segment.to_owned(), (name, batches));
        }
        assert!(
            self.objects.insert(key, bytes).is_none(),
            "an object is written twice"
        );
    }

    fn get(&self, key: &str, range: Option<Range<u64>>) -> StoreResult<Bytes> {
        let missing = || StoreError::Missing(key.to_owned());
        if self.lost.iter().any(|lost| lost == key) {
            return Err(missing());
        }
        let object = self.objects.get(key).ok_or_else(missing)?;
        let range = range.map_or(0..object.len(), |range| range.start as usize..range.end as usize);
        let mut bytes = object[range.clone()].to_vec();
        if fastrand::u8(..100) < self.mood.lie_percent {
            note_struck(StoreFault::Lie);
            // A bit is flipped only where a checksum covers it: in the last byte of an uncompressed segment.
            let can_flip =
                key.ends_with(".log") && range.end == object.len() && !object.starts_with(&ZSTD_MAGIC);
            match bytes.last_mut() {
                Some(last) if can_flip && fastrand::bool() => *last ^= 1,
                Some(_) if fastrand::bool() => bytes.truncate(fastrand::usize(..bytes.len())),
                _ => return Err(missing()),
            }
        }
        Ok(bytes.into())
    }
}

impl Bucket for SimBucket {
    fn create<'a>(&'a self, key: &'a str, _: u64) -> BoxFuture<'a, StoreResult<Box<dyn Upload>>> {
        let upload = SimUpload {
            bucket: self.clone(),
            key: key.to_owned(),
            bytes: Vec::new(),
        };
        Box::pin(async { Ok(Box::new(upload) as Box<dyn Upload>) })
    }

    fn create_new<'a>(&'a self, key: &'a str, bytes: Bytes) -> BoxFuture<'a, StoreResult<bool>> {
        Box::pin(self.request(move |state| {
            let is_new = !state.objects.contains_key(key);
            if is_new {
                state.put(key.to_owned(), bytes);
            }
            Ok(is_new)
        }))
    }

    fn list<'a>(&'a self, folder: &'a str) -> BoxStream<'a, StoreResult<String>> {
        let listed = self.request(move |state| {
            let is_listed = |key: &&String| key.starts_with(folder) && !state.lost.contains(key);
            let keys = state.objects.keys().filter(is_listed).cloned();
            Ok(stream::iter(Vec::from_iter(keys.map(Ok))))
        });
        Box::pin(stream::once(listed).try_flatten())
    }

    fn get<'a>(
        &'a self,
        key: &'a str,
        range: Option<Range<u64>>,
        _: usize,
    ) -> BoxFuture<'a, StoreResult<Bytes>> {
        Box::pin(self.request(|state| state.get(key, range)))
    }

    fn delete<'a>(&'a self, keys: &'a [String]) -> BoxFuture<'a, StoreResult<()>> {
        Box::pin(async move {
            if self.0.lock().mood.refuses_deletions {
                note_struck(StoreFault::RefusedDeletion);
                return Err(StoreError::Unavailable(
                    "the simulated store deletes nothing".to_owned(),
                ));
            }
            for key in keys {
                let remove = |state: &mut State| {
                    if let Some(segment) = key.strip_suffix(".log") {
                        state.batches.remove(segment);
                    }
                    Ok(state.objects.remove(key))
                };
                self.request(remove).await?;
            }
            Ok(())
        })
    }
}

struct SimUpload {
    bucket: SimBucket,
    key: String,
    bytes: Vec<u8>,
}

impl Upload for SimUpload {
    fn write(&mut self, bytes: Bytes) -> BoxFuture<'_, StoreResult<()>> {
        self.bytes.extend(bytes);
        Box::pin(async { Ok(()) })
    }

    fn finish(self: Box<Self>) -> BoxFuture<'static, StoreResult<()>> {
        let Self { bucket, key, bytes } = *self;
        let put = |state: &mut State| {
            state.put(key, bytes.into());
            Ok(())
        };
        Box::pin(async move { bucket.request(put).await })
    }
}
