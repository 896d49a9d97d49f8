//! Reads the barrier for a reading of positions, while topics may be created and deleted.
//!
//! The ends are read after the positions, so they cover all that a group wrote before it committed. A backup
//! does not follow transactions itself. So it waits until the source has none open below the barrier, and
//! then reads the ends again, which now lie beyond the markers.
//!
//! The survey learns of a new or deleted topic seconds later. A barrier waits for that and does not start
//! over, because a busy cluster has changed another topic by then.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::{Instant, sleep};

use super::Recorder;
use super::completion::{LOOK_AGAIN_SECONDS, Reading};
use kavka_cluster_client::admin::offsets::IsolationLevel;
use kavka_cluster_client::{Metadata, Topic};
use kavka_concepts::TopicPartition;
use kavka_concepts::copy_append::MARK_KEY;
use kavka_copying::positions::{Barrier, LogEnd};
use kavka_copying::reading::confirmation::newest_epoch;
use kavka_copying::reading::trust::Agreement;
use kavka_copying::reading::{answer_for, is_still_shown, may_be, partitions_of, some_offsets};
use kavka_copying::sentences::some_of;
use kavka_copying::{At, CopyResult, configs, refuse};
use kavka_protocol::special_timestamps::LATEST;

/// By default, brokers allow no longer transaction.
const TRANSACTION_SECONDS_MAX: u32 = 900;
/// A barrier waits so long for the survey to begin the new topics, and to end the deleted ones.
const SURVEY_SECONDS: u32 = 15;

/// The topics that a barrier must cover, as the source has listed them after the positions were read.
type Listing<'m> = BTreeMap<&'m str, &'m Topic>;

/// Whether the ledger has the topics that a barrier has.
enum LedgerMatch {
    Whole,
    /// A generation has ended, and stays in the ledger until the next checkpoint.
    AfterCheckpoint,
}

impl Recorder<'_> {
    /// Adds to `reading` the topics that it lacks, because any of them may hold the output of a group.
    /// `agreement` is from before the reading.
    pub(super) async fn read_barrier(
        &self,
        reading: &mut Reading,
        agreement: Option<Agreement>,
    ) -> CopyResult<Barrier> {
        let mut expected = self.ledger.borrow().expected_topics.clone();
        let metadata = self.trust.confirm().await?;
        expected.extend(self.expect_topics(&metadata));
        self.trust.check(agreement)?;
        let listing = self.listing(&metadata).await?;
        let barrier = Box::pin(self.decided_ends(&listing)).await?;
        Box::pin(self.await_ledger(&listing, &barrier, reading)).await?;
        expected.retain(|name, _| {
            let ledger = &mut *self.ledger.borrow_mut();
            reading.topic_in(ledger, name).is_none() && !ledger.skips_until_restored(name)
        });
        self.forget_deleted(&mut expected).await?;
        if !expected.is_empty() {
            refuse!("The cluster no longer shows {}.", some_of(expected.into_keys()));
        }
        Ok(barrier)
    }

    /// It leaves out a recreated topic, whose ends say nothing about the one that is being copied.
    pub(super) async fn source_ends(&self) -> CopyResult<Barrier> {
        let metadata = self.trust.confirm().await?;
        let mut listing = self.listing(&metadata).await?;
        listing.retain(|name, listed| {
            let ledger = self.ledger.borrow();
            ledger
                .topics
                .get(*name)
                .is_some_and(|it| may_be(listed, &it.manifest.id))
        });
        self.first_ends(&listing).await
    }

    async fn listing<'m>(&self, metadata: &'m Metadata) -> CopyResult<Listing<'m>> {
        let mut listing = Listing::from_iter(self.chosen(metadata));
        listing.retain(|name, _| !self.ledger.borrow().skips_until_restored(name));
        self.check_permitted(&listing)?;
        self.check_still_restored().await?;
        Ok(listing)
    }

    /// No wait makes up for a missing permission, so the user hears of it at once.
    fn check_permitted(&self, listing: &Listing<'_>) -> CopyResult {
        let (ledger, is_listed) = (self.ledger.borrow(), |name: &str| listing.contains_key(name));
        if let Some((name, reason)) = ledger.left_out.iter().find(|(name, _)| is_listed(name)) {
            self.needs_survey.set(true);
            refuse!("The configs of {name} cannot be read. {reason}");
        }
        if let Some((name, _)) = ledger
            .topics
            .iter()
            .find(|(name, it)| it.is_hidden && !is_listed(name))
        {
            refuse!("The cluster no longer shows {name}.");
        }
        Ok(())
    }

    /// Producers can write to a restored topic before the survey sees that its mark is gone.
    async fn check_still_restored(&self) -> CopyResult {
        let names = self.ledger.borrow().being_restored.clone();
        let names = Vec::from_iter(names.iter().map(String::as_str));
        let described = configs::describe(&self.brief, &names, &[MARK_KEY]).await;
        for (name, values) in described.at_source()? {
            if !values.as_ref().is_ok_and(configs::is_marked) {
                self.needs_survey.set(true);
                values.at_source()?;
                refuse!("{name} was restored, and its backup has not begun yet.");
            }
        }
        Ok(())
    }

    async fn first_ends(&self, listing: &Listing<'_>) -> CopyResult<Barrier> {
        let names = Vec::from_iter(listing.iter().flat_map(|(name, it)| partitions_of(name, it)));
        self.with_ends_of(names, listing, Barrier::default()).await
    }

    /// Reads and returns new metadata, and takes the topics that it lacks out of the barrier. `await_ledger`
    /// checks that they were deleted.
    async fn keep_shown_topics(&self, listing: &Listing<'_>, barrier: &mut Barrier) -> CopyResult<Metadata> {
        let now = self.brief.metadata(None).await.at_source()?;
        self.expect_topics(&now);
        barrier
            .ends
            .retain(|name, _| is_still_shown(&now, &name.topic, listing[&*name.topic]));
        Ok(now)
    }

    async fn with_ends_of(
        &self,
        names: Vec<TopicPartition>,
        listing: &Listing<'_>,
        mut barrier: Barrier,
    ) -> CopyResult<Barrier> {
        let ends = some_offsets(&self.brief, &names, LATEST).await.at_source()?;
        let after = self.keep_shown_topics(listing, &mut barrier).await?;
        let is_there = |name: &TopicPartition| is_still_shown(&after, &name.topic, listing[&*name.topic]);
        for name in names.into_iter().filter(is_there) {
            let offset = answer_for(&ends, &name).at_source()?;
            let epoch = newest_epoch(&name, listing[&*name.topic], &after).at_source()?;
            barrier.ends.insert(name, LogEnd { offset, epoch });
        }
        Ok(barrier)
    }

    async fn decided_ends(&self, listing: &Listing<'_>) -> CopyResult<Barrier> {
        let (began, mut barrier) = (Instant::now(), self.first_ends(listing).await?);
        let (mut open, mut last_look) = (Vec::from_iter(barrier.ends.keys().cloned()), began);
        loop {
            let round_began = Instant::now();
            open.retain(|name| !self.ledger.borrow().skips_until_restored(&name.topic));
            let stable = self
                .brief
                .list_offsets(open.clone(), LATEST, IsolationLevel::ReadCommitted)
                .await
                .at_source()?;
            // The cause of an error may be that its topic was deleted.
            if stable.values().any(Result::is_err) {
                self.keep_shown_topics(listing, &mut barrier).await?;
            }
            for name in std::mem::take(&mut open) {
                if let Some(end) = barrier.ends.get(&name)
                    && answer_for(&stable, &name).at_source()? < end.offset
                {
                    open.push(name);
                }
            }
            let Some(name) = open.first() else {
                let written = barrier.ends.iter().filter(|(_, end)| end.offset > 0);
                let names = written.map(|(name, _)| name.clone()).collect();
                return self.with_ends_of(names, listing, barrier).await;
            };
            if last_look.elapsed() > self.backup.seconds(LOOK_AGAIN_SECONDS) {
                self.ledger.borrow_mut().holdup = Some(format!("A transaction is still open in {name}."));
                Box::pin(self.look_again(&mut barrier)).await;
                last_look = Instant::now();
            }
            sleep(self.backup.second / 2).await;
            // This wait does not count against a single backup's time limit. It must not reset that limit
            // either, or a backup whose next step always fails would never end.
            if began.elapsed() < self.backup.seconds(TRANSACTION_SECONDS_MAX) {
                let excused = self.last_progress.get() + round_began.elapsed();
                self.last_progress.set(excused.min(Instant::now()));
            }
        }
    }

    /// Waits until each topic of the listing or of the reading is either being copied or known to be deleted.
    async fn await_ledger(
        &self,
        listing: &Listing<'_>,
        barrier: &Barrier,
        reading: &mut Reading,
    ) -> CopyResult {
        let (mut began, mut deleted) = (Instant::now(), BTreeSet::new());
        loop {
            match self.match_ledger(listing, &deleted, barrier, reading) {
                Ok(LedgerMatch::Whole) => return Ok(()),
                // The checkpoint waits for the store, so no request to the source would hasten it.
                Ok(LedgerMatch::AfterCheckpoint) => began = Instant::now(),
                Err(error) => {
                    self.check_permitted(listing)?;
                    if began.elapsed() > self.backup.seconds(SURVEY_SECONDS) {
                        return Err(error);
                    }
                    self.needs_survey.set(true);
                }
            }
            sleep(self.backup.second).await;
            // Nothing may be awaited between this and the match, or the next topic would be gone by then.
            self.find_deleted(listing, &mut deleted).await;
        }
    }

    /// Only the source can tell whether a listed topic that the ledger lacks is deleted or not yet begun.
    async fn find_deleted<'m>(&self, listing: &Listing<'m>, deleted: &mut BTreeSet<&'m str>) {
        let is_lacking = |name: &&str| {
            let ledger = self.ledger.borrow();
            let topic = ledger.topics.get(*name);
            !deleted.contains(name)
                && !ledger.skips_until_restored(name)
                && topic.is_none_or(|it| !it.course.has_ended() && !may_be(listing[name], &it.manifest.id))
        };
        if listing.keys().any(is_lacking)
            && let Ok(later) = self.trust.confirm().await
        {
            *deleted = listing.keys().copied().collect();
            deleted.retain(|name| !is_still_shown(&later, name, listing[name]));
        }
    }

    /// Adds the listed topics that have begun to `reading`, and fails if the survey has more to do.
    fn match_ledger(
        &self,
        listing: &Listing<'_>,
        deleted: &BTreeSet<&str>,
        barrier: &Barrier,
        reading: &mut Reading,
    ) -> CopyResult<LedgerMatch> {
        let (ledger, mut outcome) = (&mut *self.ledger.borrow_mut(), LedgerMatch::Whole);
        for name in reading.topic_names() {
            let listed = listing.get(name).filter(|_| barrier.has_topic(name));
            if let Some(topic) = reading.topic_in(ledger, name)
                && !listed.is_some_and(|it| may_be(it, &topic.manifest.id))
            {
                if !topic.course.has_ended() {
                    refuse!("The cluster no longer shows {name}.");
                }
                outcome = LedgerMatch::AfterCheckpoint;
            }
        }
        for (name, listed) in listing {
            if reading.topic_in(ledger, name).is_some() || ledger.skips_until_restored(name) {
                continue;
            }
            match ledger.topics.get(*name) {
                Some(topic) if topic.course.has_ended() => outcome = LedgerMatch::AfterCheckpoint,
                Some(topic) if may_be(listed, &topic.manifest.id) => {
                    if topic.cursors.len() < listed.partitions.len() || !barrier.has_topic(name) {
                        refuse!("{name} has changed while its end offsets were read.");
                    }
                    reading.add_late_topic(name, topic.generation);
                }
                _ if deleted.contains(name) => {}
                _ => refuse!("{name} is new, and its backup has not begun yet."),
            }
        }
        Ok(outcome)
    }
}
