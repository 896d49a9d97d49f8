//! Fetches from each leader by itself, so that a broker that hangs holds up only its own partitions.
//!
//! After any error or a change of its leader, a partition's last batch is matched with the source again.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep};

use super::Recorder;
use super::ledger::{Cause, Claim, Stage};
use crate::backup::runs::Run;
use crate::error::{At, refuse};
use crate::matching::{LastCopied, Tail, match_tails};
use crate::reading::records::RecordWalk;
use crate::reading::session::{Fetched, Session, fetch_alone};
use crate::reading::{answer_for, some_offsets};
use crate::{MirrorError, MirrorResult};
use kavka_concepts::TopicPartition;
use kavka_protocol::special_timestamps::EARLIEST;

type Claims = BTreeMap<TopicPartition, Claim>;

impl Recorder<'_> {
    pub(super) async fn keep_fetching(&self) -> MirrorError {
        let (mut started, mut running, mut version) = (BTreeSet::new(), FuturesUnordered::new(), None);
        loop {
            if self.has_changed(&mut version) {
                let leaders = BTreeSet::from_iter(
                    self.ledger
                        .borrow()
                        .cursors()
                        .filter_map(|(_, it, _)| Some(it.place.as_ref()?.leader)),
                );
                self.pace.session_count.set(leaders.len().max(1));
                for leader in leaders.into_iter().filter(|it| started.insert(*it)) {
                    running.push(join(
                        Box::pin(self.keep_admitting(leader)),
                        Box::pin(self.fetch_from(leader)),
                    ));
                }
            }
            tokio::select! {
                biased;
                () = self.pause() => {}
                Some(_) = running.next() => {}
            }
        }
    }

    fn has_changed(&self, seen: &mut Option<u64>) -> bool {
        let version = self.ledger.borrow().version;
        seen.replace(version) != Some(version)
    }

    async fn keep_admitting(&self, leader: i32) -> Infallible {
        let (mut version, mut last_search, mut stalled) = (None, Instant::now(), Claims::new());
        loop {
            let claims = self
                .has_changed(&mut version)
                .then(|| self.ledger.borrow().claims(leader, &[Stage::Waiting]));
            if let Some(claims) = claims.filter(|it| !it.is_empty()) {
                if let Err(error) = self.admit(&claims).await {
                    claims.values().for_each(|claim| self.fail(claim, error.clone()));
                }
                sleep(self.backup.second).await;
            }
            if last_search.elapsed() > self.backup.seconds(30) {
                self.pass_final_gaps(leader, &mut stalled).await;
                last_search = Instant::now();
            }
            self.pause().await;
        }
    }

    async fn admit(&self, claims: &Claims) -> MirrorResult {
        let starts = some_offsets(&self.brief, &Vec::from_iter(claims.keys().cloned()), EARLIEST)
            .await
            .at_source()?;
        let tails = Vec::from_iter(claims.values().filter_map(|claim| {
            let mut ledger = self.ledger.borrow_mut();
            let topic = ledger.topic_of(claim)?;
            let last_batch = topic.manifest.partitions[claim.index()].last_batch;
            Some(Tail {
                source: claim.place.clone(),
                copy: LastCopied::Batch(last_batch),
                end: claim.offset,
                // An error may mean that the log has changed although its epoch has not.
                is_own: topic.cursors[claim.index()].obstacle.is_none(),
                source_epoch: last_batch.map(|it| it.epoch).filter(|epoch| *epoch >= 0),
                skipped_to: 0,
                is_compacted: topic.tombstones_ms().is_some(),
            })
        }));
        for (name, verdict) in match_tails(&self.brief, &tails).await {
            let (claim, mut start) = (
                &claims[&name],
                verdict.and_then(|()| answer_for(&starts, &name).at_source()),
            );
            if let Ok(offset) = start
                && (1..offset).contains(&claim.offset)
            {
                // The start must be of this very topic, and only a fetch names that by its id.
                start = fetch_alone(&self.brief, &claim.place, offset, 1, Duration::ZERO)
                    .await
                    .at_source()
                    .and(start);
            }
            match start {
                Ok(start) => self
                    .ledger
                    .borrow_mut()
                    .admit(claim, start, self.now_ms())
                    .into_iter()
                    .for_each(|loss| self.backup.say(loss)),
                Err(error) => self.fail(claim, error),
            }
        }
        Ok(())
    }

    fn fail(&self, claim: &Claim, error: MirrorError) {
        let mut ledger = self.ledger.borrow_mut();
        self.needs_survey.set(true);
        match error {
            MirrorError::Stop(reason) if ledger.topic_of(claim).is_some() => {
                ledger.end(&claim.place.name.topic, Cause::Diverged, reason)
            }
            error => ledger.set_aside(claim, error.to_string()),
        }
    }

    /// An old broker's compaction can remove the last batches of a log. `stalled` has the partitions that
    /// lagged the last time.
    async fn pass_final_gaps(&self, leader: i32, stalled: &mut Claims) {
        let (before, claims) = (
            std::mem::take(stalled),
            self.ledger.borrow().claims(leader, &[Stage::Fetched]),
        );
        // Under load, a partition may just be waiting for its turn, so only a few are asked each time.
        let mut questions = 0..4;
        for (name, mut claim) in claims {
            let end = self
                .ledger
                .borrow_mut()
                .topic_of(&claim)
                .and_then(|it| it.tombstones_ms().and(Some(it.cursors[claim.index()].source_end)));
            let Some(end) = end.filter(|end| *end > claim.offset) else {
                continue;
            };
            if before.get(&name) == Some(&claim)
                && questions.next().is_some()
                && RecordWalk::new(&self.brief, &claim.place, claim.offset..end, true)
                    .next()
                    .await
                    == Ok(None)
            {
                let mut ledger = self.ledger.borrow_mut();
                ledger.append(&mut claim, &Run::of_gap(end), self.now_ms());
                ledger.version += 1;
            }
            stalled.insert(name, claim);
        }
    }

    fn update_session(&self, leader: i32, claims: &mut Claims, session: &mut Session) {
        let ledger = self.ledger.borrow();
        let wanted = ledger.claims(leader, &[Stage::Admitted, Stage::Fetched]);
        // Only a new session is sure to answer for a partition without news.
        if wanted != *claims || !ledger.claims(leader, &[Stage::Admitted]).is_empty() {
            claims.keys().for_each(|name| session.forget(name));
            wanted
                .values()
                .for_each(|claim| session.want(&claim.place, claim.offset));
            *claims = wanted;
        }
    }

    async fn fetch_from(&self, leader: i32) -> Infallible {
        let (mut claims, mut session, mut version) = (Claims::new(), Session::default(), None);
        let (mut last_response, mut noted_at) = (None, Instant::now());
        loop {
            while self.ledger.borrow().is_full() {
                self.has_room.notified().await;
            }
            if self.has_changed(&mut version) {
                self.update_session(leader, &mut claims, &mut session);
            }
            if claims.is_empty() {
                last_response = None;
                self.pause().await;
                continue;
            }
            let (asked_ms, mut has_news) = (self.now_ms(), false);
            let response = match self.pace.fetch(&mut session, &mut last_response).await {
                Ok(response) => response,
                Err(error) => {
                    claims.values().for_each(|claim| self.fail(claim, error.clone()));
                    continue;
                }
            };
            for (name, fetched) in response.partitions {
                let Some(claim) = claims.get_mut(&name) else {
                    continue;
                };
                match fetched
                    .at_source()
                    .and_then(|fetched| self.take(claim, &fetched, asked_ms))
                {
                    Ok(has_records) => has_news |= has_records,
                    Err(error) => self.fail(claim, error),
                }
                session.want(&claim.place, claim.offset);
            }
            if response.has_all_news && noted_at.elapsed() > self.backup.second {
                noted_at = Instant::now();
                for claim in claims.values() {
                    self.ledger
                        .borrow_mut()
                        .topic_of(claim)
                        .into_iter()
                        .for_each(|it| it.note_time(claim.index(), asked_ms));
                }
            }
            if !self.ledger.borrow().ready.is_empty() {
                self.has_drafts.notify_one();
            }
            if !has_news {
                // A leader may answer at once with nothing of use.
                sleep(self.backup.second / 50).await;
            }
        }
    }

    /// Returns true if it has got records.
    fn take(&self, claim: &mut Claim, fetched: &Fetched, asked_ms: i64) -> MirrorResult<bool> {
        let (name, offset, index) = (&claim.place.name, claim.offset, claim.index());
        if fetched.log_start > offset {
            refuse!("The source has deleted offset {offset} of {name}.");
        }
        let run = Run::of(&fetched.batches, offset).or_else(|error| {
            refuse!("The batch at offset {offset} of {name} cannot be backed up: {error}")
        })?;
        let mut ledger = self.ledger.borrow_mut();
        ledger.append(claim, &run, self.now_ms());
        if let Some(topic) = ledger.topic_of(claim) {
            let is_compacted_here = run.has_gap && topic.tombstones_ms().is_some();
            let (cursor, partition) = (&mut topic.cursors[index], &mut topic.manifest.partitions[index]);
            if is_compacted_here || partition.needed_end > fetched.high_watermark {
                partition.needed_end = fetched.high_watermark;
            }
            if offset
                < run
                    .end
                    .min(*cursor.first_source_end.get_or_insert(fetched.high_watermark))
            {
                self.last_progress.set(Instant::now());
            }
            (cursor.stage, cursor.obstacle) = (Stage::Fetched, None);
            (cursor.source_start, cursor.source_end) = (fetched.log_start, fetched.high_watermark);
            topic.note_time(index, asked_ms);
        }
        Ok(run.end > offset)
    }
}
