//! The store of a backup. It has the moods of the tiered one, and can also carry out a request long after it
//! has failed. It judges each write and deletion at once.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, TryStreamExt};
use parking_lot::Mutex;

use super::times::{Objects, PREFIX, Time, number_in};
use crate::cluster::bucket::{Mood, StoreFault};
use crate::isolation::{note, now_ms};
use crate::kinds::note_struck;
use kavka_buckets::{Bucket, StoreError, StoreResult, Upload};

pub const REPLACED: &str = "is replaced with other bytes";
const FOREIGN: &[u8] = b"foreign";

enum Change {
    Put(Bytes),
    PutIfNew(Bytes),
    Delete,
}

#[derive(Default)]
pub struct State {
    /// The store is healthy from that time on. One that lies also carries out changes late.
    pub mood: (Mood, i64),
    pub objects: Objects,
    /// Each checkpoint that was once the newest. The first has the number 1.
    pub times: Vec<Arc<Time>>,
    pub keep_ms: Option<i64>,
    late: Vec<(i64, String, Change)>,
    /// An object is garbled only once, because nobody can tell more than that from damage.
    garbled: BTreeSet<String>,
}

#[derive(Clone)]
pub struct Store(pub Arc<Mutex<State>>);

pub fn garble(bytes: &[u8]) -> Bytes {
    let (mut bytes, index) = (bytes.to_vec(), fastrand::usize(..bytes.len()));
    match fastrand::bool() {
        true => bytes[index] ^= 1 << fastrand::u8(..8),
        false => bytes.truncate(index),
    }
    bytes.into()
}

fn failure<T>() -> StoreResult<T> {
    Err(StoreError::Unavailable("the simulated store refuses".to_owned()))
}

impl State {
    fn mood(&self) -> Mood {
        if now_ms() < self.mood.1 {
            self.mood.0
        } else {
            Mood::default()
        }
    }

    /// The times that have not expired.
    pub fn kept(&self) -> &[Arc<Time>] {
        &self.times[self.times.last().map_or(0, |it| it.oldest - 1)..]
    }

    pub fn apply_late_changes(&mut self) {
        for (_, key, change) in Vec::from_iter(self.late.extract_if(.., |it| it.0 <= now_ms())) {
            note(format_args!("the store carries out a late request for {key}"));
            self.apply(&key, change);
        }
    }

    pub fn has_late_changes(&self) -> bool {
        !self.late.is_empty()
    }

    /// Returns true if the key was free.
    fn apply(&mut self, key: &str, change: Change) -> bool {
        let old = self.objects.get(key).cloned();
        assert!(
            key.starts_with(PREFIX) && old.as_deref() != Some(FOREIGN),
            "the foreign object {key} is changed"
        );
        match (change, &old) {
            (Change::Delete, _) => {
                let needing = self.kept().iter().find(|it| it.keys.contains(key));
                assert_eq!(
                    needing.map(|it| it.number),
                    None,
                    "a kept time needs the deleted {key}"
                );
                self.objects.remove(key);
            }
            (Change::PutIfNew(_), Some(_)) => {}
            (Change::Put(bytes), Some(old)) => assert!(bytes == old, "{key} {REPLACED}"),
            (Change::Put(bytes) | Change::PutIfNew(bytes), None) => {
                self.objects.insert(key.to_owned(), bytes);
                if key.contains("/checkpoints/") {
                    self.add_time(key);
                }
            }
        }
        old.is_none()
    }

    fn add_time(&mut self, key: &str) {
        if number_in(key) <= self.times.len() {
            return note(format_args!("the expired {key} is written again"));
        }
        let time = Time::read(&self.objects, key);
        note(format_args!("  {time}"));
        assert_eq!(time.number, self.times.len() + 1, "a number is left out");
        assert!(
            self.times
                .last()
                .is_none_or(|it| it.oldest <= time.oldest && it.at_ms < time.at_ms),
            "a checkpoint goes back"
        );
        assert!(
            time.oldest == 1
                || Some(time.at_ms - self.times[time.oldest - 1].at_ms) >= self.keep_ms.or(Some(i64::MAX)),
            "a time expires too early"
        );
        self.times.push(Arc::new(time));
    }

    /// Fails while it has anything that had expired at `at_ms`.
    pub fn check_tidy(&self, at_ms: i64) -> Result<(), String> {
        let (Some(keep_ms), [oldest, later @ ..]) = (self.keep_ms, self.kept()) else {
            return Ok(());
        };
        // `keep` counts back from the time as of which the backup is complete.
        let at_ms = at_ms.min(later.last().and_then(|it| it.complete_ms).unwrap_or(0));
        if later.first().is_some_and(|it| it.at_ms < at_ms - keep_ms) {
            return Err(format!("time {} does not expire", oldest.number));
        }
        let mut rest = self
            .objects
            .iter()
            .filter(|(key, bytes)| *bytes != FOREIGN && !oldest.keys.contains(*key));
        match rest.find(|(key, _)| number_in(key) <= oldest.number) {
            Some((key, _)) => Err(format!("{key} is not deleted")),
            None => Ok(()),
        }
    }
}

impl Store {
    /// It begins with foreign objects, whose keys are nearly those of the backup.
    pub fn new(keep_ms: Option<i64>) -> Self {
        let name = format!("{:012}-{:064}", 1, 0);
        let keys = [
            format!("cluster/{name}.json"),
            format!("{PREFIX}inner/cluster/{name}.json"),
            format!("{PREFIX}cluster/{name}.json.old"),
            format!("{PREFIX}topics/orders/{name}.records"),
            format!("{PREFIX}checkpoints/1.json"),
            format!("{PREFIX}checkpoints/old/{:012}.json", 1),
        ];
        let objects = keys.map(|key| (key, Bytes::from(FOREIGN)));
        Self(Arc::new(Mutex::new(State {
            objects: BTreeMap::from(objects),
            keep_ms,
            ..State::default()
        })))
    }

    async fn request<T>(&self, effect: impl FnOnce(&mut State) -> StoreResult<T>) -> StoreResult<T> {
        let mood = self.0.lock().mood();
        mood.request(|| effect(&mut self.0.lock())).await
    }

    async fn change(&self, key: &str, change: Change) -> StoreResult<bool> {
        // A late checkpoint can do the most harm.
        let chances = if key.contains("/checkpoints/") { 20 } else { 100 };
        let effect = |state: &mut State| match state.mood() {
            mood if mood.refuses_deletions && matches!(change, Change::Delete) => {
                note_struck(StoreFault::RefusedDeletion);
                failure()
            }
            mood if fastrand::u8(..chances) < mood.lie_percent => {
                note_struck(StoreFault::Lie);
                state
                    .late
                    .push((now_ms() + fastrand::i64(1..3000), key.to_owned(), change));
                failure()
            }
            _ => Ok(state.apply(key, change)),
        };
        self.request(effect).await
    }
}

impl Bucket for Store {
    fn create<'a>(&'a self, key: &'a str, _: u64) -> BoxFuture<'a, StoreResult<Box<dyn Upload>>> {
        Box::pin(async {
            Ok(Box::new(Unfinished(self.clone(), key.to_owned(), Vec::new())) as Box<dyn Upload>)
        })
    }

    fn create_new<'a>(&'a self, key: &'a str, bytes: Bytes) -> BoxFuture<'a, StoreResult<bool>> {
        Box::pin(self.change(key, Change::PutIfNew(bytes)))
    }

    /// It takes two pages, so it shows no single moment.
    fn list<'a>(&'a self, folder: &'a str) -> BoxStream<'a, StoreResult<String>> {
        let page = move |state: &mut State| {
            Ok(Vec::from_iter(
                state.objects.keys().filter(|it| it.starts_with(folder)).cloned(),
            ))
        };
        let listed = async move {
            let mut keys = self.request(page).await?;
            keys.truncate(fastrand::usize(..=keys.len()));
            let mut rest = self.request(page).await?;
            rest.retain(|key| Some(key) > keys.last());
            keys.extend(rest);
            fastrand::shuffle(&mut keys);
            StoreResult::Ok(stream::iter(keys.into_iter().map(Ok)))
        };
        Box::pin(stream::once(listed).try_flatten())
    }

    fn get<'a>(
        &'a self,
        key: &'a str,
        range: Option<Range<u64>>,
        bytes_max: usize,
    ) -> BoxFuture<'a, StoreResult<Bytes>> {
        Box::pin(self.request(move |state| {
            let bytes = state
                .objects
                .get(key)
                .ok_or_else(|| StoreError::Missing(key.to_owned()))?;
            assert!(
                range.is_none() && bytes.len() <= bytes_max,
                "{key} is not read whole"
            );
            if fastrand::u8(..100) < state.mood().lie_percent && state.garbled.insert(key.to_owned()) {
                note_struck(StoreFault::Lie);
                note(format_args!("the store garbles {key}"));
                return Ok(garble(bytes));
            }
            Ok(bytes.clone())
        }))
    }

    fn delete<'a>(&'a self, keys: &'a [String]) -> BoxFuture<'a, StoreResult<()>> {
        Box::pin(async move {
            for key in keys {
                self.change(key, Change::Delete).await?;
            }
            Ok(())
        })
    }
}

struct Unfinished(Store, String, Vec<u8>);

impl Upload for Unfinished {
    fn write(&mut self, bytes: Bytes) -> BoxFuture<'_, StoreResult<()>> {
        self.2.extend(bytes);
        Box::pin(async { Ok(()) })
    }

    fn finish(self: Box<Self>) -> BoxFuture<'static, StoreResult<()>> {
        let Self(store, key, bytes) = *self;
        Box::pin(async move { store.change(&key, Change::Put(bytes.into())).await.map(drop) })
    }
}
