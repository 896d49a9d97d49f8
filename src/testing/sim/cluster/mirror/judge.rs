//! Judges each record, position and stop of a topic at the moment when a destination writes it.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::{Arc, Weak};

use bytes::Buf;
use uuid::Uuid;

use super::super::workloads::admin::Topic;
use super::super::workloads::offsets::OFFSETS;
use super::super::workloads::producers::COMPACTED;
use super::super::workloads::transactions::INPUT;
use super::super::world::World;
use super::applications::OUTPUT;
use super::ledger::{Entry, Kind, Ledger, News};
use super::output::reason_in;
use super::rights::denied_in;
use super::sites::{Link, SiteId};
use crate::isolation::{note, now_ms};
use kavka_cluster_client::mirror_state::{Phase, STATE_TOPIC, State};
use kavka_concepts::TopicPartition;
use kavka_concepts::ids::uuid_text;
use kavka_copying::outcomes::Outcome;
use kavka_io::sim_network::HostId;
use kavka_log::UnifiedLog;

pub const TWO_BRANCHES: &str = "mixes two branches of its source";
pub const LIVES_ON: &str = "a deleted key lives on";
pub const LAST_VALUE: &str = "it is the last value of its key";
pub const AHEAD_OF_OUTPUT: &str = "runs ahead of its output";
/// The deletion of a topic leaves this in the place of its positions.
pub const NO_POSITION: i64 = -1;
/// For so long after a fault has ended, a copy may still be behind because of it.
const AFTERMATH_MS: i64 = 2000;

/// What is known of one site.
#[derive(Default)]
pub struct SiteFacts {
    /// The replay of the committed records of `_kavka_mirrors`.
    pub state: State,
    /// The site from which it copies.
    pub source: Option<SiteId>,
    /// When each topic was last sealed.
    pub sealed_ms: BTreeMap<String, i64>,
    /// When each topic was last created.
    pub created_ms: BTreeMap<String, i64>,
    /// The last leader of the compacted topic, and when it took over from another broker.
    compacted_leader: Option<(HostId, Option<i64>)>,
    /// The newest id of each topic.
    topic_ids: BTreeMap<String, Uuid>,
    /// Deleted partitions stay here, because a broker serves them until it learns of that.
    names: Rc<BTreeSet<TopicPartition>>,
    metadata_offset: i64,
    ever_stopped: BTreeSet<String>,
    /// True if a drill has promoted the output without the input.
    pub was_output_drilled: bool,
    /// The copies from which the operator has deleted records, or which the operator has given a retention.
    pub trimmed: BTreeSet<&'static str>,
    /// Until when each topic or group has had a DENY.
    pub denied_until_ms: BTreeMap<String, i64>,
}

#[derive(Default)]
pub struct Judge {
    pub sites: [SiteFacts; 3],
    ledgers: BTreeMap<(Uuid, i32), Ledger>,
    /// For the id of each copy, that of its source as the state has it.
    sources: BTreeMap<String, String>,
    no_ledger: Ledger,
    /// The copies that have once had all that their source had committed.
    caught_up: BTreeSet<Uuid>,
    last_logs: BTreeMap<(HostId, TopicPartition), (Uuid, Weak<UnifiedLog>)>,
    pub disturbed_until_ms: i64,
    pub has_rate_limit: bool,
    /// True if a promotion has left records behind, so that there may be no exact way back.
    pub has_left_records: bool,
}

/// The group and the offset of a commit on a topic that has only one partition.
fn position_in(entry: &Entry, topic: Topic) -> Option<(String, i64)> {
    let mut key = entry.record.key.clone()?;
    let length = (!entry.is_marker() && key.get_i16() == 1).then(|| usize::from(key.get_u16()))?;
    key[length + 2..].starts_with(topic.name.as_bytes()).then(|| {
        let offset = entry
            .record
            .value
            .as_ref()
            .map_or(NO_POSITION, |value| value.slice(2..).get_i64());
        (String::from_utf8_lossy(&key[..length]).into_owned(), offset)
    })
}

impl Judge {
    pub fn ledger(&self, site: SiteId, name: &TopicPartition) -> &Ledger {
        self.ledger_by_id(
            self.sites[site].topic_ids.get(&*name.topic).copied(),
            name.partition,
        )
    }

    pub fn ledger_by_id(&self, id: Option<Uuid>, index: i32) -> &Ledger {
        id.and_then(|id| self.ledgers.get(&(id, index)))
            .unwrap_or(&self.no_ledger)
    }

    /// The topic from which this one is copied, even if that was deleted since.
    pub fn source_id(&self, site: SiteId, topic: &str) -> Option<Uuid> {
        let text = self
            .sources
            .get(&uuid_text(*self.sites[site].topic_ids.get(topic)?))?;
        self.id_of(text)
    }

    pub fn id_of(&self, text: &str) -> Option<Uuid> {
        self.ledgers
            .keys()
            .map(|(id, _)| *id)
            .find(|id| uuid_text(*id) == *text)
    }

    pub fn source_ledger(&self, site: SiteId, name: &TopicPartition) -> &Ledger {
        self.ledger_by_id(self.source_id(site, &name.topic), name.partition)
    }

    pub fn phase(&self, site: SiteId, topic: &str) -> Option<&Phase> {
        Some(&self.sites[site].state.topics.get(topic)?.phase)
    }

    pub fn is_stopped(&self, site: SiteId, topic: &str) -> bool {
        matches!(self.phase(site, topic), Some(Phase::Stopped { .. }))
    }

    pub fn was_trimmed(&self, site: SiteId, topic: &str) -> bool {
        self.sites[site].trimmed.contains(topic)
    }

    /// A broker may learn late that a denial has ended.
    pub fn was_denied(&self, site: SiteId, name: &str, since_ms: i64) -> bool {
        self.sites[site]
            .denied_until_ms
            .get(name)
            .is_some_and(|it| *it > since_ms - AFTERMATH_MS)
    }

    /// The positions that a group has had on a topic, backwards, each with its commit.
    pub fn commits(&self, site: SiteId, group: &str, topic: Topic) -> Vec<(i64, &Entry)> {
        let all = self.ledger(site, &OFFSETS.partition(0)).visible();
        all.filter_map(|entry| Some((position_in(entry, topic).filter(|it| it.0 == group)?.1, entry)))
            .collect()
    }

    /// The same for the input, with the time of each commit.
    pub fn positions(&self, site: SiteId, group: &str) -> Vec<(i64, i64)> {
        self.commits(site, group, INPUT)
            .iter()
            .map(|(offset, it)| (*offset, it.written_ms))
            .collect()
    }

    /// When a group has first got that far in the input, even if a rollback has undone it.
    pub fn reached_ms(&self, site: SiteId, group: &str, position: i64) -> Option<i64> {
        let ledger = self.ledger(site, &OFFSETS.partition(0));
        let reaches =
            |entry: &&Entry| position_in(entry, INPUT).is_some_and(|it| it.0 == group && it.1 >= position);
        ledger
            .visible()
            .chain(ledger.formerly_visible())
            .filter(reaches)
            .map(|it| it.written_ms)
            .min()
    }

    pub fn roll_back(&mut self, site: SiteId, to_ms: i64) {
        for ((id, _), ledger) in &mut self.ledgers {
            if self.sites[site].topic_ids.values().any(|it| it == id) {
                ledger.roll_back(to_ms);
            }
        }
    }

    /// This follows each turn of a node, before anything that it has sent arrives.
    pub fn observe(&mut self, worlds: &[World], site: SiteId, broker: HostId) {
        let Some(node) = &worlds[site].machines[&broker].node else {
            return;
        };
        let Some(services) = node.services() else { return };
        self.note_metadata(site, &worlds[site]);
        for name in &*self.sites[site].names.clone() {
            // A broker can serve new records and delete their topic in one turn.
            let last = self.last_logs.entry((broker, name.clone())).or_default();
            let (topic_id, log) = match services.replica_manager.get_partition(name) {
                Ok(replica) => {
                    *last = (replica.id().topic_id, Arc::downgrade(&replica.log()));
                    last.clone()
                }
                Err(_) => std::mem::take(last),
            };
            let Some(log) = log.upgrade() else { continue };
            let ledger = self.ledgers.entry((topic_id, name.partition)).or_default();
            let news = node.process.inspect(|| ledger.observe(broker, &log));
            let news = news.filter(|_| self.sites[site].topic_ids[&*name.topic] == topic_id);
            let (Some(news), Some(from)) = (news, self.sites[site].source) else {
                continue;
            };
            let link = Link { from, to: site };
            if *name.topic == *STATE_TOPIC {
                self.follow_state(link, name, &worlds[from]);
            } else if *name.topic == *OFFSETS.name {
                self.check_published(link, &news);
            } else if news.is_marked {
                self.check_copies(link, name, &news, &worlds[from]);
                let is_last = |it: &Entry| {
                    self.source_ledger(site, name)
                        .committed_from(it.offset() + 1)
                        .next()
                        .is_none()
                };
                if news.entries.last().is_some_and(is_last) {
                    self.caught_up.insert(topic_id);
                }
            }
        }
    }

    fn note_metadata(&mut self, site: SiteId, world: &World) {
        let (facts, image) = (&mut self.sites[site], world.metadata());
        if std::mem::replace(&mut facts.metadata_offset, image.offset()) != image.offset() {
            facts
                .denied_until_ms
                .values_mut()
                .for_each(|it| *it = now_ms().min(*it));
            facts
                .denied_until_ms
                .extend(denied_in(&image).into_iter().map(|it| (it, i64::MAX)));
            for (topic, index, now) in image.topics.partitions() {
                if facts.topic_ids.insert(topic.name.to_string(), topic.id) != Some(topic.id) {
                    facts.created_ms.insert(topic.name.to_string(), now_ms());
                }
                if *topic.name == *COMPACTED.name
                    && now.has_leader()
                    && facts.compacted_leader.is_none_or(|it| it.0 != now.leader)
                {
                    facts.compacted_leader = Some((now.leader, facts.compacted_leader.map(|_| now_ms())));
                }
                Rc::make_mut(&mut facts.names).insert(TopicPartition::new(topic.name.clone(), index));
                self.ledgers.entry((topic.id, index)).or_default();
            }
        }
    }

    fn follow_state(&mut self, link: Link, name: &TopicPartition, source: &World) {
        let new = self
            .ledger(link.to, name)
            .committed_from(self.sites[link.to].state.next_offset);
        for record in Vec::from_iter(new.map(|it| it.record.clone())) {
            let (key, site) = (record.key.unwrap(), &mut self.sites[link.to]);
            let topic = str::from_utf8(&key)
                .unwrap()
                .strip_prefix("topic/")
                .unwrap_or_default();
            let before = site.state.topics.get(topic).map(|it| it.phase.clone());
            site.state
                .apply(record.offset, &key, record.value.as_deref())
                .unwrap();
            let Some(entry) = site.state.topics.get(topic).cloned() else {
                continue;
            };
            if let Some((id, source_id)) = entry.id.zip(entry.source_id) {
                // Only a reversal gives a topic another source.
                if entry.phase == Phase::Returning || !self.sources.contains_key(&id) {
                    self.sources.insert(id, source_id);
                }
            }
            if before.as_ref() == Some(&entry.phase) {
                continue;
            }
            note(format_args!("  site {}: {topic} is {:?}", link.to, entry.phase));
            match entry.phase {
                Phase::Sealing => drop(site.sealed_ms.insert(topic.to_owned(), now_ms())),
                Phase::Stopped { reason, .. } => {
                    site.ever_stopped.insert(topic.to_owned());
                    let has_cause = self.has_cause(link, topic, &reason, source);
                    assert!(has_cause, "{topic} is stopped without a cause: {reason}");
                }
                _ => {}
            }
        }
    }

    fn has_cause(&self, link: Link, topic: &str, reason: &str, source: &World) -> bool {
        let source_id = self.source_id(link.to, topic);
        let ledgers = |id| {
            self.ledgers
                .iter()
                .filter(move |(key, _)| Some(key.0) == id)
                .map(|(_, it)| it)
        };
        let has_lost = |id| ledgers(id).any(|it| it.lost_ms.is_some());
        if source_id.is_none_or(|id| source.metadata().topics.by_id(id).is_none()) {
            return true;
        }
        let own_id = self.sites[link.to].topic_ids.get(topic).copied();
        match reason_in(reason, topic) {
            Some(Outcome::DeletedOrHidden) => self.was_denied(link.from, topic, now_ms()),
            Some(
                Outcome::SourceLostOffsets { .. }
                | Outcome::SourceLacksRecord { .. }
                | Outcome::OtherClusterLost { .. },
            ) => has_lost(source_id),
            Some(Outcome::CompactedBeforeCopy { retention_ms, .. }) => {
                topic == COMPACTED.name
                    && (self.has_rate_limit
                        || self.has_first_copy_from_two_leaders(link)
                        || (retention_ms == 800 && self.has_first_copy_worked_for(link, 400))
                        || now_ms() < self.disturbed_until_ms + AFTERMATH_MS)
            }
            Some(Outcome::AllCopiedIsDeleted { .. }) => {
                ledgers(own_id).zip(ledgers(source_id)).any(|(copy, source)| {
                    copy.newest()
                        .next()
                        .is_some_and(|last| source.starts.contains(&(last.offset() + 1)))
                })
            }
            Some(Outcome::MarkersMayBeDeleted { .. }) => ledgers(source_id).any(|it| it.deleted_below > 0),
            Some(
                Outcome::MarkerLostSinceReversal { .. }
                | Outcome::EndsElsewhere { .. }
                | Outcome::WrittenSincePromotion { .. }
                | Outcome::AbortedByOtherCluster { .. }
                | Outcome::OtherRecordsHere { .. },
            ) => self.has_left_records || has_lost(own_id) || has_lost(source_id),
            _ => false,
        }
    }

    /// Even without faults, a long log can take more than half of its `delete.retention.ms`, and the mirror
    /// must stop then. A copy that has stood still has no such excuse.
    fn has_first_copy_worked_for(&self, link: Link, duration_ms: i64) -> bool {
        let copy = &self.sites[link.to];
        let last = self.ledger(link.to, &COMPACTED.partition(0)).newest().next();
        !self.caught_up.contains(&copy.topic_ids[COMPACTED.name])
            && now_ms() - copy.created_ms[COMPACTED.name] >= duration_ms
            && last.is_some_and(|it| now_ms() - it.written_ms < duration_ms / 4)
    }

    /// Each replica cleans by itself, so the second may have dropped the tombstone of a value from the first.
    fn has_first_copy_from_two_leaders(&self, link: Link) -> bool {
        let (source, copy) = (&self.sites[link.from], &self.sites[link.to]);
        !self.caught_up.contains(&copy.topic_ids[COMPACTED.name])
            && source.compacted_leader.and_then(|it| it.1) > Some(copy.created_ms[COMPACTED.name])
    }

    /// A broker can take a record, serve it and drop its deleted log in one turn, so that no ledger has it.
    pub fn is_from_last_turn(
        &self,
        link: Link,
        name: &TopicPartition,
        entry: &Entry,
        source: &World,
    ) -> bool {
        let id = self.source_id(link.to, &name.topic);
        let (old, new) = (self.source_ledger(link.to, name), self.ledger(link.from, name));
        id.is_some_and(|id| source.metadata().topics.by_id(id).is_none())
            && old.committed_from(entry.offset()).next().is_none()
            && !new.committed_from(0).any(|it| it.is_like(entry))
    }

    fn check_copies(&self, link: Link, name: &TopicPartition, news: &News, world: &World) {
        let site = link.to;
        let (copy, source) = (self.ledger(site, name), self.source_ledger(site, name));
        assert!(
            !news.has_deleted
                || self.was_trimmed(site, &name.topic)
                || copy.deleted_below <= source.deleted_below,
            "site {site} has deleted more of {name} than its source"
        );
        for entry in &news.entries {
            // The mirror makes such markers itself.
            if entry.kind == Kind::Abort && entry.offset() < source.deleted_below {
                continue;
            }
            // A source that is itself a copy can have one record in several branches.
            let originals = source.committed_from(entry.offset());
            let originals =
                originals.filter(|it| it.is_like(entry) && it.copied_producer_id() == entry.producer_id);
            let verdicts = originals.map(|it| check_sequel(name, (copy, entry), (source, it)));
            match verdicts.min() {
                Some(Ok(())) => {}
                Some(Err(fault)) => panic!("{name} at site {site} {fault}, before {entry:?}"),
                None if self.is_from_last_turn(link, name, entry, world) => {}
                None => panic!("{name} at site {site} has what its source never committed: {entry:?}"),
            }
        }
    }

    /// True if a denial may be keeping the copy of this topic from being begun, or has until a moment ago.
    fn may_be_left_out(&self, link: Link, topic: &str) -> bool {
        let site = &self.sites[link.to];
        let is_begun = site.state.topics.get(topic).is_some_and(|it| it.id.is_some())
            && site
                .topic_ids
                .get(topic)
                .is_some_and(|id| self.caught_up.contains(id));
        !is_begun
            && [link.from, link.to]
                .iter()
                .any(|it| self.was_denied(*it, topic, now_ms()))
    }

    fn check_published(&self, link: Link, news: &News) {
        // While the output is not copied, positions are published without it. A promotion takes them back.
        let site = &self.sites[link.to];
        let [input, output] = [INPUT, OUTPUT].map(|it| self.phase(link.to, it.name));
        let is_promoted_first = output != input
            && matches!(
                output,
                Some(Phase::Sealing | Phase::Opening { .. } | Phase::Promoted { .. })
            );
        let needs_output = !is_promoted_first
            && !site.ever_stopped.contains(OUTPUT.name)
            && !site.was_output_drilled
            && !self.may_be_left_out(link, OUTPUT.name);
        if matches!(input, Some(Phase::Copying | Phase::Sealing)) {
            for (group, position) in news.entries.iter().filter_map(|it| position_in(it, INPUT)) {
                note(format_args!(
                    "  site {}: {group} gets the position {position}",
                    link.to
                ));
                self.check_position(link, &group, position, needs_output);
            }
        }
    }

    pub fn check_position(&self, link: Link, group: &str, position: i64, needs_output: bool) {
        // A position skips nothing if the records before it are deleted.
        let starts = [link.from, link.to].map(|site| self.ledger(site, &INPUT.partition(0)).deleted_below);
        if starts.iter().any(|start| position <= *start) {
            return;
        }
        let Some(at_ms) = self.reached_ms(link.from, group, position) else {
            panic!("{group} has never committed {position} at site {}", link.from);
        };
        let [source, copy] = [link.from, link.to].map(|site| self.ledger(site, &OUTPUT.partition(0)));
        let last_output = source
            .newest()
            .find(|it| it.committed_ms.is_some_and(|ms| ms < at_ms));
        if let Some(output) = last_output.filter(|_| needs_output) {
            assert!(
                copy.decided_to > output.offset()
                    && copy.committed_from(output.offset()).any(|it| it.is_like(output)),
                "the position {position} of {group} at site {} {AHEAD_OF_OUTPUT}, {output:?}",
                link.to
            );
        }
    }
}

/// Checks that `entry` follows the same record as its `original`, but for what the source has removed.
fn check_sequel(
    name: &TopicPartition,
    (copy, entry): (&Ledger, &Entry),
    (source, original): (&Ledger, &Entry),
) -> Result<(), String> {
    // What the copy has deleted is no longer part of it, and `check_copies` judges that deletion.
    let previous = copy.before(entry).next();
    let from = previous
        .map_or(0, Entry::offset)
        .max(copy.deleted_below)
        .max(source.deleted_below);
    let mut skipped = Vec::from_iter(source.before(original).take_while(|it| it.offset() >= from));
    if let Some(previous) = previous.filter(|it| it.offset() == from)
        && !skipped.pop().is_some_and(|it| it.is_like(previous))
    {
        return Err(format!("{TWO_BRANCHES} at offset {from}"));
    }
    let is_same_batch =
        |it: &Entry| (it.written_ms, it.producer_id) == (original.written_ms, original.producer_id);
    if previous.is_none_or(|it| it.offset() + 1 < from)
        && entry.offset() == from
        && source.before(original).next().is_some_and(is_same_batch)
    {
        note(format_args!(
            "  a copy of {name} goes on in the middle of a batch"
        ));
    }
    if !skipped.is_empty() {
        note(format_args!(
            "  a copy of {name} passes a gap before {}",
            entry.offset()
        ));
    }
    for gone in skipped {
        let has_key = |it: &&Entry| it.record.key == gone.record.key;
        let later = || source.committed_from(gone.offset() + 1);
        let is_aborted = later().any(|it| it.kind == Kind::Abort && it.producer_id == gone.producer_id);
        let fault = if *name.topic != *COMPACTED.name {
            Some("the source has not deleted it")
        } else if gone.is_marker() {
            let last = copy
                .before(entry)
                .find(|it| it.producer_id == gone.copied_producer_id());
            last.filter(|it| !it.is_marker())
                .map(|_| "a transaction stays open")
        } else if is_aborted || later().any(|it| has_key(&it)) {
            None
        } else if gone.record.value.is_some() {
            Some(LAST_VALUE)
        } else {
            let last = copy.before(entry).find(has_key);
            last.filter(|it| it.kind == Kind::Plain && it.record.value.is_some())
                .map(|_| LIVES_ON)
        };
        if let Some(fault) = fault {
            return Err(format!("leaves out offset {}, and {fault}", gone.offset()));
        }
    }
    Ok(())
}
