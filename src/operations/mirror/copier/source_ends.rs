//! Stores the ends of the source's compacted logs from time to time. `history` judges later gaps by them.

use std::collections::BTreeMap;

use super::Copier;
use crate::history;
use kavka_cluster_client::mirror_state::{Change, SourceEnd, State};
use kavka_copying::reading::some_offsets;
use kavka_copying::{At, CopyResult};
use kavka_protocol::special_timestamps::LATEST;

const HOUR_MS: i64 = 3_600_000;

impl Copier<'_> {
    /// `not_due` has the time of each partition's next note, by its name in the state.
    pub(super) async fn note_source_ends(&self, not_due: &mut BTreeMap<String, i64>) -> CopyResult {
        let (mirror, at_ms) = (self.mirror, self.mirror.clock.now_ms());
        // The end of a deposed leader stands still, while the new leader's tombstones expire.
        if !self.trust.is_beyond_doubt(self.trust.agreement()) {
            return Ok(());
        }
        not_due.retain(|_, next_ms| *next_ms > at_ms);
        let mut due = Vec::from_iter(self.following.followers().iter().filter_map(|(name, follower)| {
            let retention_ms = follower.matched_epoch().and(self.tombstones_ms(&name.topic))?;
            let key = format!("{}/{}", follower.copy_id(), name.partition);
            (!not_due.contains_key(&key)).then(|| (name.clone(), key, follower.copied().end, retention_ms))
        }));
        let names = Vec::from_iter(due.iter().map(|(name, ..)| name.clone()));
        let ends = some_offsets(&mirror.brief(&mirror.source), &names, LATEST)
            .await
            .at_source()?;
        due.retain(|(name, ..)| ends.get(name).is_some_and(Result::is_ok));
        let add = |state: &State| {
            let changes = due.iter().filter_map(|(name, key, copied_to, _)| {
                let (mut entry, offset) = (
                    state.partitions.get(key)?.clone(),
                    *ends.get(name)?.as_ref().ok()?,
                );
                history::add_source_end(
                    &mut entry,
                    SourceEnd {
                        offset,
                        at_ms,
                        leader: None,
                    },
                    *copied_to,
                );
                Some(Change::put(key, &entry))
            });
            Ok(changes.collect())
        };
        mirror.store.update(&add).await?;
        for (_, key, _, retention_ms) in due {
            not_due.insert(key, at_ms + (retention_ms / 16).min(HOUR_MS));
        }
        Ok(())
    }
}
