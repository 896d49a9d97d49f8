//! Deletes the checkpoints that no longer count, and then the objects that only they have needed.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use futures_util::{StreamExt, TryStreamExt, stream};

use super::Backup;
use super::format::{CLUSTER, Catalog, Checkpoint, Key, Object, Piece, TOPICS, checkpoint_key};
use super::walk::Walk;
use kavka_copying::{CopyResult, refuse};

const TOPICS_AT_ONCE: usize = 32;
const KEYS_IN_MEMORY: usize = 1024;
const DELETIONS_AT_ONCE: usize = 32;

/// What the oldest checkpoint needs.
#[derive(Default)]
struct Needs {
    /// Whole keys would take ten times the memory. If two share a fingerprint, an object is kept too long.
    fingerprints: BTreeSet<u64>,
    /// Damage hides what these folders need, so they keep everything.
    doubted: BTreeSet<String>,
}

fn fingerprint(key: &Key<'_>) -> u64 {
    // A process that died before its checkpoint may have left the same bytes in another folder.
    BuildHasherDefault::<DefaultHasher>::new().hash_one((key.folder, key.number, key.sha256))
}

impl Needs {
    fn add(&mut self, object: &Object) {
        self.fingerprints
            .extend(object.parts().map(|key| fingerprint(&key)));
    }

    fn has(&self, key: &Key<'_>) -> bool {
        self.fingerprints.contains(&fingerprint(key)) || self.doubted.contains(key.folder)
    }
}

impl Backup {
    pub(super) async fn delete_expired(&self) -> CopyResult {
        let (oldest, numbers) = self.oldest_checkpoint().await?;
        let (mut last_number, mut refusal) = (oldest.number, Ok(()));
        // A writer notices by the lack of its last checkpoint that its next has expired too. So they go in
        // order.
        for number in numbers.into_iter().take_while(|number| *number < oldest.number) {
            refusal = self.delete_unless_locked(&[checkpoint_key(number)]).await;
            if refusal.is_err() {
                // A lock that lasts longer than `--keep` has released the objects that are older than this.
                last_number = number.saturating_sub(1);
                break;
            }
        }
        let needs = self.needs_of(&oldest).await?;
        for folder in [TOPICS, CLUSTER] {
            let mut keys = BTreeSet::new();
            self.visit_keys(folder, async |key| {
                if Key::parse(key).is_some_and(|it| it.number <= last_number && !needs.has(&it)) {
                    keys.insert(key.to_owned());
                }
                if keys.len() >= KEYS_IN_MEMORY {
                    self.delete_all(std::mem::take(&mut keys)).await?;
                }
                Ok(())
            })
            .await?;
            self.delete_all(keys).await?;
        }
        match needs.doubted.first() {
            Some(folder) => {
                refuse!("Nothing expires in {folder}, which is damaged. `kavka backup verify` says more.")
            }
            None => refusal,
        }
    }

    /// They are sorted, because a directory syncs once for neighbours.
    async fn delete_all(&self, keys: BTreeSet<String>) -> CopyResult {
        for keys in Vec::from_iter(keys).chunks(DELETIONS_AT_ONCE) {
            self.delete_unless_locked(keys).await?;
        }
        Ok(())
    }

    async fn delete_unless_locked(&self, keys: &[String]) -> CopyResult {
        self.delete(keys).await.or_else(|error| {
            refuse!("If the store locks its objects, make --keep longer than the lock. {error}")
        })
    }

    /// It also returns all numbers. The oldest is genuine if it still counts after it was read.
    async fn oldest_checkpoint(&self) -> CopyResult<(Checkpoint, Vec<u64>)> {
        let oldest = self.read_checkpoint(self.timeline().await?.newest.oldest).await?;
        let numbers = self.checkpoint_numbers().await?;
        match numbers.last() {
            Some(newest) if self.read_checkpoint(*newest).await?.oldest == oldest.number => {
                Ok((oldest, numbers))
            }
            _ => refuse!("The backup has changed meanwhile."),
        }
    }

    async fn needs_of(&self, checkpoint: &Checkpoint) -> CopyResult<Needs> {
        let (mut needs, catalog) = (
            Needs::default(),
            self.read_document::<Catalog>(&checkpoint.catalog).await?,
        );
        checkpoint
            .acls
            .iter()
            .chain(&checkpoint.schemas)
            .chain([&checkpoint.catalog])
            .for_each(|it| needs.add(it));
        let needs = RefCell::new(needs);
        let manifests = catalog
            .topics
            .iter()
            .flat_map(|(topic, entry)| entry.manifests().map(move |it| (topic, it)));
        let walks = stream::iter(manifests).map(|(topic, object)| self.add_needs(topic, object, &needs));
        walks.buffer_unordered(TOPICS_AT_ONCE).try_collect::<()>().await?;
        Ok(needs.take())
    }

    async fn add_needs(&self, topic: &str, object: &Object, needs: &RefCell<Needs>) -> CopyResult {
        needs.borrow_mut().add(object);
        let note = |piece: &Piece| {
            needs.borrow_mut().add(&piece.object);
            piece.level > 0
        };
        // A walk that reads no records stops only at damage.
        let walked = match self.read_manifest(topic, object).await {
            Ok(manifest) => Walk::new(self, &manifest, manifest.starts(), &note)
                .next()
                .await
                .map(|it| it.map(drop)),
            Err(error) => Err(error),
        };
        match walked {
            Ok(None) => {}
            Err(error) if !error.is_loss() => return Err(error),
            _ => drop(
                needs
                    .borrow_mut()
                    .doubted
                    .insert(object.parts()?.folder.to_owned()),
            ),
        }
        Ok(())
    }
}
