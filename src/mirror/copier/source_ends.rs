//! Stores the ends of the source's compacted logs from time to time. `history` judges later gaps by them.

use super::Copier;
use crate::error::At;
use crate::reading::some_offsets;
use crate::{MirrorResult, history};
use kavka_cluster_client::mirror_state::{Change, SourceEnd, State};
use kavka_protocol::special_timestamps::LATEST;

const HOUR_MS: i64 = 3_600_000;

impl Copier<'_> {
    pub(super) async fn note_source_ends(&self) -> MirrorResult {
        let (mirror, at_ms) = (self.mirror, self.mirror.clock.now_ms());
        let mut due = Vec::new();
        for (name, progress) in self
            .partitions
            .borrow()
            .iter()
            .filter(|(_, it)| it.next_source_end_ms.get() <= at_ms)
        {
            let retention_ms = self
                .tombstones_ms(&name.topic)
                .filter(|_| progress.matched_epoch.get().is_some());
            due.extend(retention_ms.map(|ms| (name.clone(), progress.clone(), ms)));
        }
        let names = Vec::from_iter(due.iter().map(|(name, ..)| name.clone()));
        let ends = some_offsets(&mirror.brief(&mirror.source), &names, LATEST)
            .await
            .at_source()?;
        due.retain(|(name, ..)| ends.get(name).is_some_and(Result::is_ok));
        let add = |state: &State| {
            let changes = due.iter().filter_map(|(name, progress, _)| {
                let (mut entry, offset) = (
                    state.partitions.get(&progress.key)?.clone(),
                    *ends.get(name)?.as_ref().ok()?,
                );
                history::add_source_end(
                    &mut entry,
                    SourceEnd {
                        offset,
                        at_ms,
                        leader: None,
                    },
                    progress.copied_to.get(),
                );
                Some(Change::put(&progress.key, &entry))
            });
            Ok(changes.collect())
        };
        mirror.store.update(&add).await?;
        for (_, progress, retention_ms) in due {
            progress
                .next_source_end_ms
                .set(at_ms + (retention_ms / 16).min(HOUR_MS));
        }
        Ok(())
    }
}
