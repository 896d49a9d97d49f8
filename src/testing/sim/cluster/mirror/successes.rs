//! Judges whether a success of `verify` or `promote` was true.
//!
//! The clusters change while a command runs, so it must find those lacks that exist both before and after it.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use super::super::workloads::producers::COMPACTED;
use super::super::workloads::transactions::INPUT;
use super::applications::{GROUPS, TOPICS, TRIMMED};
use super::ledger::Entry;
use super::output::{Output, quote};
use super::rehearsals::EARLY;
use super::sites::{Link, SiteId, Sites};
use super::verdicts::table;
use crate::isolation::now_ms;
use kavka_concepts::TopicPartition;
use kavka_copying::outcomes::Outcome;

pub const FALSE_SUCCESS: &str = "a success is false";

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Lack {
    /// It has the id at the source, because a topic that is recreated during a command is another one.
    Topic(Option<Uuid>),
    Record {
        partition: i32,
        offset: i64,
    },
    /// The copy ends with a record that the source does not have.
    CommonHistory {
        partition: i32,
    },
    Position,
}

/// What the judge sees of a link at one time.
#[derive(Default)]
pub struct Inventory {
    at_ms: i64,
    /// Each has the name of its topic or group.
    lacks: BTreeSet<(String, Lack)>,
    source_retention: Option<String>,
}

impl Sites {
    fn retention(&self, site: SiteId) -> Option<String> {
        let configs = self.worlds[site].metadata().configs.topic_overrides(TRIMMED.name);
        configs.get("retention.bytes").cloned()
    }

    pub fn take_inventory(&self, link: Link) -> Inventory {
        let mut lacks = BTreeSet::new();
        for name in self.partitions(link.from) {
            let id = self.topic_id(link.from, &name.topic);
            let has_copy = self.topic_id(link.to, &name.topic).is_some()
                && self.judge.source_id(link.to, &name.topic) == id;
            let found = match has_copy {
                true => self.lacks_in(link, &name).unwrap_or_default(),
                false => vec![Lack::Topic(id)],
            };
            lacks.extend(found.into_iter().map(|it| (name.topic.to_string(), it)));
        }
        for group in GROUPS.into_iter().chain([EARLY]) {
            let [source, copy] = [link.from, link.to].map(|site| self.judge.commits(site, group, INPUT));
            if source
                .first()
                .is_some_and(|(offset, it)| *offset >= 0 && it.committed_ms.is_some())
                && copy.first().is_none_or(|(offset, _)| *offset < 0)
            {
                lacks.insert((group.to_owned(), Lack::Position));
            }
        }
        Inventory {
            at_ms: now_ms(),
            lacks,
            source_retention: self.retention(link.from),
        }
    }

    /// Compares what the two leaders hold. It fails if one is down.
    fn lacks_in(&self, link: Link, name: &TopicPartition) -> Result<Vec<Lack>, String> {
        let (source, copy) = (self.leader_log(link.from, name)?, self.leader_log(link.to, name)?);
        let (ledger, partition) = (self.judge.ledger(link.from, name), name.partition);
        let copies = BTreeMap::from_iter(Entry::all_held(&copy).into_iter().map(|it| (it.offset(), it)));
        let is_compacted = *name.topic == *COMPACTED.name;
        let last_values = is_compacted.then(|| table(&Vec::from_iter(ledger.visible())));
        let is_needed = |offset| {
            last_values
                .as_ref()
                .is_none_or(|it| it.values().any(|it| *it == offset))
        };
        let (mut lacks, passed) = (Vec::new(), ledger.deleted_below..copy.high_watermark());
        for original in Entry::all_held(&source) {
            let offset = original.offset();
            if passed.contains(&offset)
                && copies
                    .get(&offset)
                    .map_or(is_needed(offset), |it| !it.is_like(&original))
            {
                lacks.push(Lack::Record { partition, offset });
            }
        }
        if copies.range(source.log_end_offset()..).next().is_some() && self.has_diverged(link, name) {
            lacks.push(Lack::CommonHistory { partition });
        }
        Ok(lacks)
    }

    /// In a compacted topic, a record that only the copy has may also have been compacted at the source.
    pub fn shows_other_history(&self, link: Link, name: &TopicPartition) -> bool {
        self.has_diverged(link, name)
            && (*name.topic != *COMPACTED.name || self.lacks_in(link, name).is_ok_and(|it| !it.is_empty()))
    }

    /// After a loss, the source's leader may have a value that the replica which was copied had removed. On
    /// the way back, it may be the leader of the former source that had removed it.
    pub fn lacks_value_of_other_replica(&self, link: Link) -> bool {
        let name = COMPACTED.partition(0);
        let has_lost = |site| self.judge.ledger(site, &name).lost_ms.is_some();
        (has_lost(link.from) || (link.goes_back() && has_lost(link.to)))
            && self.lacks_in(link, &name).is_ok_and(|it| !it.is_empty())
    }

    /// True if the source shows offsets below the start of a copy. A killed broker can forget its log start.
    pub fn begins_too_late(&self, link: Link) -> bool {
        self.partitions(link.from).iter().any(|name| {
            matches!((self.outline(link.from, name), self.outline(link.to, name)),
                (Ok(source), Ok(copy)) if source.start < copy.start)
        })
    }

    /// A lack needs `--accept-loss`, and must be named. Of a hidden group, only a warning can be demanded.
    pub fn check_success(&self, link: Link, before: &Inventory, output: &Output) {
        for (name, lack) in before.lacks.intersection(&self.take_inventory(link).lacks) {
            let is_accepted = self.accepts_loss && output.warns_of(name);
            let is_hidden =
                *lack == Lack::Position && self.is_said_to_be_hidden(link, name, before.at_ms, output);
            assert!(
                is_accepted || is_hidden,
                "{FALSE_SUCCESS}: {name} of {link:?} lacks its {lack:?}: {output:?}"
            );
        }
    }

    pub fn is_said_to_be_hidden(&self, link: Link, group: &str, since_ms: i64, output: &Output) -> bool {
        self.judge.was_denied(link.from, group, since_ms)
            && quote(&output.remarks, &Outcome::GroupsMayBeHidden)
    }

    /// Even a forced promotion must name each topic of the mirror that it leaves closed or absent.
    pub fn check_none_passed_over(&self, link: Link, known: &[&str], output: &Output) {
        for topic in known.iter().filter(|it| !self.is_promoted(link.to, it)) {
            assert!(
                output.warns_of(topic) && !output.calls_promoted(topic),
                "{FALSE_SUCCESS}: {topic} of {link:?} is not promoted: {output:?}"
            );
        }
    }

    /// The topics of which the mirror has made a copy, even if that was deleted since.
    pub fn known_topics(&self, link: Link) -> Vec<&'static str> {
        let topics = &self.judge.sites[link.to].state.topics;
        let names = TOPICS.iter().map(|it| it.name);
        names
            .filter(|name| topics.get(*name).is_some_and(|it| it.id.is_some()))
            .collect()
    }

    /// A forced promotion leaves off a retention that would delete at once.
    pub fn check_nothing_expired(&self, link: Link) {
        let [source, copy] =
            [link.from, link.to].map(|it| self.judge.ledger(it, &TRIMMED.partition(0)).deleted_below);
        assert!(
            copy <= source || link.goes_back() || self.judge.was_trimmed(link.to, TRIMMED.name),
            "the retention after a forced promotion has deleted the offsets {source} to {copy}"
        );
    }

    /// A planned promotion gives the copy the retention that its source has then.
    pub fn check_fresh_retention(&self, link: Link, before: &Inventory) {
        if before.source_retention == self.retention(link.from)
            && !self.judge.was_trimmed(link.to, TRIMMED.name)
        {
            assert_eq!(
                self.retention(link.to),
                before.source_retention,
                "the promoted retention is stale"
            );
        }
    }
}
