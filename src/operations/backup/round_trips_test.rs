//! Counts how often the commands wait for the store, and how much they ask of it at once.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::{self, BoxStream};

use super::Backup;
use super::budgets::Budget;
use super::format::*;
use super::objects::objects_test::backup_in;
use super::runs::{Draft, Run};
use super::walk::Walk;
use kavka_buckets::{Bucket, StoreError, StoreResult, Upload};
use kavka_copying::completeness::OnLoss;

const TIMES: usize = 300;

#[derive(Default)]
struct Content {
    objects: BTreeMap<String, Bytes>,
    /// The length of the longest chain of reads, of which each began after the one before had ended.
    round_trips: usize,
    reads: usize,
    listings_of_topics: usize,
}

#[derive(Clone, Default)]
struct Store(Arc<Mutex<Content>>);

impl Bucket for Store {
    fn list<'a>(&'a self, folder: &'a str) -> BoxStream<'a, StoreResult<String>> {
        let mut content = self.0.lock().unwrap();
        content.listings_of_topics += usize::from(folder == TOPICS);
        let keys = content.objects.keys().filter(|it| it.starts_with(folder));
        Box::pin(stream::iter(Vec::from_iter(keys.cloned().map(Ok))))
    }

    fn get<'a>(&'a self, key: &'a str, _: Option<Range<u64>>, _: usize) -> BoxFuture<'a, StoreResult<Bytes>> {
        Box::pin(async move {
            let before = self.0.lock().unwrap().round_trips;
            tokio::time::sleep(Duration::from_millis(50)).await;
            let mut content = self.0.lock().unwrap();
            (content.round_trips, content.reads) = (content.round_trips.max(before + 1), content.reads + 1);
            content
                .objects
                .get(key)
                .cloned()
                .ok_or(StoreError::Missing(key.to_owned()))
        })
    }

    fn create<'a>(&'a self, _: &'a str, _: u64) -> BoxFuture<'a, StoreResult<Box<dyn Upload>>> {
        unreachable!()
    }

    fn create_new<'a>(&'a self, _: &'a str, _: Bytes) -> BoxFuture<'a, StoreResult<bool>> {
        unreachable!()
    }

    fn delete<'a>(&'a self, keys: &'a [String]) -> BoxFuture<'a, StoreResult<()>> {
        keys.iter().for_each(|key| self.remove(key));
        Box::pin(async { Ok(()) })
    }
}

impl Store {
    fn put(&self, folder: &str, number: u64, ending: &str, bytes: impl Into<Bytes>) -> Object {
        let bytes = bytes.into();
        let object = Object {
            key: format!("{folder}{number:012}-{}.{ending}", sha256(&bytes)),
            bytes: bytes.len(),
        };
        self.0.lock().unwrap().objects.insert(object.key.clone(), bytes);
        object
    }

    fn remove(&self, key: &str) {
        self.0.lock().unwrap().objects.remove(key).unwrap();
    }

    #[track_caller]
    fn expect_overlap(&self) {
        let content = &mut *self.0.lock().unwrap();
        let [round_trips, reads] = [&mut content.round_trips, &mut content.reads].map(std::mem::take);
        assert!(
            reads < 5 * TIMES && round_trips <= reads / 20,
            "{reads} reads took {round_trips} round trips"
        );
    }
}

/// Each checkpoint adds one offset to one topic. It also returns the last manifest and the records' keys.
fn long_backup() -> (Store, Backup, Manifest, Vec<String>) {
    let (store, folder, mut keys) = (Store::default(), generation_folder(1), Vec::new());
    let mut manifest = Manifest {
        topic: "a".to_owned(),
        folder: folder.clone(),
        ..Manifest::default()
    };
    for number in 1..=TIMES as u64 {
        let (mut draft, end, pieces) = (Draft::default(), number as i64, &mut manifest.pieces);
        draft.push(0, end - 1, &Run::of_gap(end));
        let object = store.put(&folder, number, "records", draft.bytes);
        keys.push(object.key.clone());
        pieces.push(Piece {
            object,
            level: 0,
            spans: draft.spans.into_values().collect(),
        });
        for level in (1..3).filter(|level| number % 8_u64.pow(*level) == 0) {
            let list = pieces.split_off(pieces.len() - PIECES_IN_A_LIST);
            let object = store.put(&folder, number, "json", encode(&list).unwrap());
            pieces.push(Piece {
                object,
                level: level as u8,
                spans: joined(list.iter().flat_map(|it| &it.spans)),
            });
        }
        manifest.partitions = vec![Partition {
            end,
            has_caught_up: true,
            ..Partition::default()
        }];
        let entry = CatalogEntry {
            manifest: store.put(&folder, number, "json", encode(&manifest).unwrap()),
            previous: None,
        };
        let catalog = Catalog {
            topics: [("a".to_owned(), entry)].into(),
            ..Catalog::default()
        };
        let catalog = store.put(CLUSTER, number, "json", encode(&catalog).unwrap());
        let checkpoint = Checkpoint {
            number,
            complete_ms: Some(0),
            oldest: 1,
            catalog,
            ..Checkpoint::default()
        };
        store
            .0
            .lock()
            .unwrap()
            .objects
            .insert(checkpoint_key(number), wrap(&checkpoint).unwrap().into());
    }
    (store.clone(), backup_in(store), manifest, keys)
}

/// The end of each step, and whether it has records.
async fn steps(backup: &Backup, manifest: &Manifest) -> Vec<(i64, bool)> {
    let (mut walk, mut steps) = (Walk::new(backup, manifest, vec![0], &|_| true), Vec::new());
    while let Some(step) = walk.next().await.unwrap() {
        assert_eq!(step.spans[0].start, steps.last().map_or(0, |(end, _)| *end));
        steps.push((step.spans[0].end, step.copies.is_ok()));
    }
    steps
}

#[tokio::test(start_paused = true)]
async fn no_command_reads_small_objects_in_turn() {
    let (store, backup, manifest, _) = long_backup();
    assert!(matches!(
        steps(&backup, &manifest).await[..],
        [(_, true), (300, true)]
    ));
    store.expect_overlap();
    backup.verify(None, OnLoss::Fail).await.unwrap();
    store.expect_overlap();
    assert_eq!(backup.list(None, usize::MAX).await.unwrap().len(), TIMES);
    store.expect_overlap();
}

#[tokio::test(start_paused = true)]
async fn damage_keeps_its_place_and_is_found_behind_a_lost_checkpoint() {
    let (store, mut backup, manifest, keys) = long_backup();
    backup.budgets.record_bytes = Budget::new(1);
    store.remove(&keys[99]);
    for steps in join_all([(); 3].map(|()| steps(&backup, &manifest))).await {
        assert_eq!(steps, [(99, true), (100, false), (300, true)]);
    }
    store
        .0
        .lock()
        .unwrap()
        .objects
        .insert(checkpoint_key(100), "torn".into());
    let error = backup.verify(None, OnLoss::Fail).await.unwrap_err();
    assert_eq!(error.to_string(), "The backup has 2 faults.");
}

#[tokio::test(start_paused = true)]
async fn expiry_lists_the_objects_once() {
    let (store, backup, ..) = long_backup();
    let needed = store.0.lock().unwrap().objects.len();
    for index in 0..3000 {
        store.put(&generation_folder(2), 1, "records", index.to_string());
    }
    backup.delete_expired().await.unwrap();
    let content = store.0.lock().unwrap();
    assert_eq!((content.objects.len(), content.listings_of_topics), (needed, 1));
}
