//! Judges a copy once the faults are over: that it catches up, and what consumers and producers find there.

use std::collections::BTreeMap;

use kavka_history::history::Isolation;

use super::super::workloads::client::pause;
use super::super::workloads::producers::COMPACTED;
use super::super::workloads::transactions::INPUT;
use super::applications::{GROUPS, produce_plainly};
use super::judge::NO_POSITION;
use super::ledger::Entry;
use super::output::Output;
use super::sites::{Link, SiteId, Sites};
use kavka_cluster_client::mirror_state::Phase;
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;

pub const HAS_NO_COPY: &str = "has no copy";
pub const HANGS: &str = "a transaction hangs";

/// The offset of the value of each key. `entries` go backwards.
pub fn table<'a>(entries: &[&'a Entry]) -> BTreeMap<&'a [u8], i64> {
    let last = BTreeMap::from_iter(
        entries
            .iter()
            .rev()
            .map(|it| (it.record.key.as_deref().unwrap(), *it)),
    );
    let values = last.into_iter().filter(|(_, it)| it.record.value.is_some());
    values.map(|(key, it)| (key, it.offset())).collect()
}

impl Sites {
    /// A loss of records can take a marker with it, in Apache Kafka too.
    pub fn has_open_transaction(&self, site: SiteId) -> bool {
        let is_open = |name| {
            self.outline(site, name).is_ok_and(|it| {
                it.stable_end < it.committed_end
                    || self
                        .stable_ends_after_cut(site, name)
                        .iter()
                        .any(|end| *end < it.committed_end)
            })
        };
        self.partitions(site).iter().any(is_open)
    }

    /// True if the copy shows a record that the source does not have, and has not deleted either.
    pub fn has_diverged(&self, link: Link, name: &TopicPartition) -> bool {
        let (copy, source) = (
            self.judge.ledger(link.to, name),
            self.judge.source_ledger(link.to, name),
        );
        let last = copy
            .newest()
            .next()
            .filter(|it| it.offset() >= copy.deleted_below.max(source.deleted_below));
        last.is_some_and(|last| !source.newest().any(|it| it.is_like(last)))
    }

    fn check_caught_up(&self, link: Link) -> Result<(), String> {
        let (judge, image) = (&self.judge, self.worlds[link.from].metadata());
        for name in self
            .partitions(link.from)
            .iter()
            .filter(|it| !judge.is_stopped(link.to, &it.topic))
        {
            if self.topic_id(link.to, &name.topic).is_none() {
                return Err(format!("{name} of {link:?} {HAS_NO_COPY}"));
            }
            let (source, copy) = (self.outline(link.from, name)?, self.outline(link.to, name)?);
            if judge.phase(link.to, &name.topic) != Some(&Phase::Copying)
                || judge.source_id(link.to, &name.topic) != image.topics.by_name(&name.topic).map(|it| it.id)
                || copy.committed_end != source.end
                || copy.start < source.start
                || self.has_diverged(link, name)
            {
                return Err(format!(
                    "{name} of {link:?} is not stopped, and has {copy:?} of {source:?}"
                ));
            }
            // A transaction that hangs at the source too holds each log's stable end at that log's own start.
            if copy.stable_end.max(source.start) < source.stable_end
                && !self
                    .stable_ends_after_cut(link.from, name)
                    .contains(&copy.stable_end)
            {
                return Err(format!(
                    "{HANGS} in {name} of {link:?}, with {copy:?} of {source:?}"
                ));
            }
        }
        if judge.is_stopped(link.to, INPUT.name) || self.has_open_transaction(link.from) {
            return Ok(());
        }
        let end = self.outline(link.from, &INPUT.partition(0))?.end;
        for group in GROUPS {
            let [source, copy] =
                [link.from, link.to].map(|it| judge.positions(it, group).first().map(|it| it.0.min(end)));
            if source > Some(NO_POSITION) && source != copy {
                return Err(format!("{group} of {link:?} stays at {copy:?}, not {source:?}"));
            }
        }
        Ok(())
    }

    /// The applications must have ended.
    pub fn await_whole_copy(&mut self, link: Link) {
        self.wait(|sites| sites.check_caught_up(link));
        for name in self.partitions(link.to) {
            // A topic that could not be taken back has records of its own.
            let is_whole = !self.judge.is_stopped(link.to, &name.topic);
            if is_whole || !link.goes_back() {
                self.check_reading(link, &name, is_whole);
            }
        }
    }

    /// A replica that is truncated after a loss does not get back what it has removed because of the lost
    /// records. So it may end in a gap, or know nothing of a transaction that is open in another replica.
    fn was_cut_after_cleaning(&self, site: SiteId, name: &TopicPartition) -> bool {
        name.topic.ends_with(COMPACTED.name) && self.judge.ledger(site, name).lost_ms.is_some()
    }

    /// The last stable offsets of the replicas of such a partition, which may differ for good. They also do
    /// if retention, in place of the cleaner, has removed the records of the open transaction.
    fn stable_ends_after_cut(&self, site: SiteId, name: &TopicPartition) -> Vec<i64> {
        let ledger = self.judge.ledger(site, name);
        let was_cut_after_retention = ledger.lost_ms.is_some() && ledger.deleted_below > 0;
        if !self.was_cut_after_cleaning(site, name) && !was_cut_after_retention {
            return Vec::new();
        }
        let world = &self.worlds[site];
        let log_at = |id: &i32| world.invariants.borrow().partitions[name].log(*id);
        let replicas = world.setup.brokers.iter().filter_map(log_at);
        let caught_up = replicas.filter(|it| {
            self.outline(site, name)
                .is_ok_and(|leader| it.high_watermark() == leader.committed_end)
        });
        caught_up.map(|it| it.last_stable_offset()).collect()
    }

    pub fn check_decided(&self, site: SiteId, name: &TopicPartition) -> Result<(), String> {
        let log = self.outline(site, name)?;
        let is_hidden = self.was_cut_after_cleaning(site, name)
            && self.stable_ends_after_cut(site, name).contains(&log.end);
        match log.stable_end == log.end || is_hidden {
            true => Ok(()),
            false => Err(format!("{HANGS} in the opened {name}: {log:?}")),
        }
    }

    /// Returns the offsets that a consumer with `read_committed` gets, and up to where it has read.
    pub fn read(&mut self, site: SiteId, name: &TopicPartition) -> (Vec<i64>, i64) {
        let (mut offsets, mut next) = (Vec::new(), 0);
        let may_end_in_gap = self.was_cut_after_cleaning(site, name);
        for _ in 0..200 {
            let log = self.outline(site, name).unwrap();
            next = log.start.max(next);
            // Only a gap may be left before an open transaction, and no fetch brings anything there.
            let ledger = self.judge.ledger(site, name);
            if !ledger
                .newest()
                .any(|it| (next..log.stable_end).contains(&it.offset()))
            {
                return (offsets, next.max(log.stable_end));
            }
            let name = name.clone();
            let fetched = self.complete(site, "a copy is read", async move |mut client| {
                client.fetch(&name, next, Isolation::ReadCommitted).await
            });
            if let Ok(fetched) = fetched {
                offsets.extend(fetched.records.iter().map(|(offset, _)| offset));
                next = if may_end_in_gap && fetched.next_offset == next {
                    log.stable_end
                } else {
                    fetched.next_offset
                };
            }
        }
        panic!("{name} at site {site} cannot be read at offset {next}");
    }

    /// A consumer must get no aborted record. If the copy `is_whole`, it must get all others.
    fn check_reading(&mut self, link: Link, name: &TopicPartition, is_whole: bool) {
        let (offsets, end) = self.read(link.to, name);
        let (copy, source) = (
            self.judge.ledger(link.to, name),
            self.judge.source_ledger(link.to, name),
        );
        if !is_whole && source.lost_ms.is_some() {
            return;
        }
        let unseen = copy.newest().take_while(|it| {
            self.judge
                .is_from_last_turn(link, name, it, &self.worlds[link.from])
        });
        let end = unseen.map(Entry::offset).fold(end, i64::min);
        let range = copy.deleted_below.max(source.deleted_below)..end;
        let expected = Vec::from_iter(source.visible().filter(|it| range.contains(&it.offset())));
        let found = Vec::from_iter(
            offsets
                .iter()
                .rev()
                .filter(|it| range.contains(it))
                .map(|offset| {
                    let entry = expected.iter().find(|it| it.offset() == *offset);
                    *entry.unwrap_or_else(|| panic!("{name} of {link:?} shows the aborted offset {offset}"))
                }),
        );
        if is_whole && *name.topic == *COMPACTED.name {
            let (found, mut expected) = (table(&found), table(&expected));
            // The source may have removed a value for a newer one, which it has then lost.
            // On the way back, the destination has been that source.
            let has_lost = source.lost_ms.is_some() || (link.goes_back() && copy.lost_ms.is_some());
            expected.retain(|key, _| !has_lost || found.contains_key(key));
            assert_eq!(found, expected, "{name} of {link:?} has wrong last values");
        } else if is_whole {
            assert_eq!(
                found.len(),
                expected.len(),
                "{name} of {link:?} hides records: {offsets:?}"
            );
        }
    }

    /// If the promotion was a planned one, `rest_ms` is when the applications had ended.
    pub fn check_promoted(&mut self, link: Link, rest_ms: Option<i64>, output: &Output) {
        for name in self.partitions(link.to) {
            let (copy, source) = (
                self.judge.ledger(link.to, &name),
                self.judge.source_ledger(link.to, &name),
            );
            let is_intact = copy.lost_ms < Some(self.judge.sites[link.to].sealed_ms[&*name.topic]);
            let is_whole = is_intact && source.lost_ms < rest_ms;
            let is_acknowledged = |it: &&Entry| it.committed_ms.is_some() && it.committed_ms <= rest_ms;
            let last = source.newest().find(is_acknowledged).map_or(-1, Entry::offset);
            assert!(
                !is_whole
                    || (self.outline(link.to, &name).unwrap().end > last && !self.has_diverged(link, &name)),
                "the planned promotion has lost offset {last} of {name}"
            );
            if is_intact {
                self.wait(|sites| sites.check_decided(link.to, &name));
            }
            self.check_reading(link, &name, is_whole);
        }
        for group in GROUPS {
            let is_hidden = rest_ms.is_some_and(|ms| self.is_said_to_be_hidden(link, group, ms, output));
            let is_given_up = (rest_ms.is_none() || self.accepts_loss) && output.warns_of(group);
            self.check_promoted_position(link, group, rest_ms.filter(|_| !is_hidden && !is_given_up));
        }
    }

    pub fn check_writable(&mut self, site: SiteId, names: Vec<TopicPartition>) {
        self.complete(site, "the opened topics are written", async move |mut client| {
            for name in names {
                loop {
                    match produce_plainly(&mut client, &name).await {
                        ErrorCode::None => break,
                        error => assert!(error.is_retriable(), "the opened {name} answers {error}"),
                    }
                    pause(20..50).await;
                }
            }
        });
    }

    fn check_promoted_position(&self, link: Link, group: &str, rest_ms: Option<i64>) {
        let (judge, input) = (&self.judge, INPUT.partition(0));
        let found = judge.positions(link.to, group).first().map(|it| it.0);
        judge.check_position(link, group, found.unwrap_or(0), true);
        // A commit that its client has given up can still arrive after the rest has begun.
        let commits = judge.positions(link.from, group);
        if let Some(last) = commits.iter().position(|(_, at_ms)| Some(*at_ms) <= rest_ms) {
            let end = judge.sites[link.to]
                .state
                .partition(&input)
                .unwrap()
                .copy_end
                .unwrap()
                .offset;
            let bounded = |offset: i64| offset.max(judge.ledger(link.to, &input).deleted_below).min(end);
            assert!(
                commits[..=last]
                    .iter()
                    .any(|(offset, _)| Some(bounded(*offset)) == found.map(bounded)),
                "{group} is promoted at {found:?}, but has committed {commits:?}"
            );
        }
    }
}
