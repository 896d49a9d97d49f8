//! Tracks whether the copies still hold the output that was written before the safe positions. Pure.
//!
//! A forced promotion puts the groups back to their safe positions. If a copy lacks earlier output, no
//! application would write that output again. This happens when a copy is deleted, by `recopy` or after a
//! drill (a forced promotion for practice), or when a topic with older records is chosen. Such a topic is
//! uncovered until its new copy has passed a barrier.
//!
//! ```text
//! topic in `copies`   meaning
//! absent              It is not known to hold any such output.
//! `None`              It may hold some, and no copy is known to have all of it. So it is uncovered.
//! `Some(id)`          The copy with this id has the output. It is uncovered once that copy is gone.
//! ```

use std::collections::BTreeSet;

use kavka_cluster_client::mirror_state::{Change, OutputEntry, Phase, State, of_topic};
use kavka_copying::positions::{Barrier, TopicIds};

pub(crate) struct Outputs<'a> {
    state: &'a State,
    mirror: &'a str,
    entry: OutputEntry,
}

impl<'a> Outputs<'a> {
    pub fn of(state: &'a State, mirror: &'a str) -> Self {
        // kavka 0.2.0 stores no such entry. Its positions rest on the copies that it was making.
        let entry = state.outputs.get(mirror).cloned().unwrap_or_else(|| {
            let copied = state
                .topics_of(mirror)
                .filter(|(_, it)| it.id.is_some() && !matches!(it.phase, Phase::Promoted { .. }));
            OutputEntry {
                copies: copied.map(|(name, it)| (name.clone(), it.id.clone())).collect(),
                expected: BTreeSet::new(),
            }
        });
        Self { state, mirror, entry }
    }

    /// When the newest safe positions were read, if there are any.
    pub fn safe_ms(&self) -> Option<i64> {
        let (state, mirror) = (self.state, self.mirror);
        let ids = state.topics_of(mirror).filter_map(|(_, it)| it.id.as_ref());
        let mut groups = ids.flat_map(|id| of_topic(&state.positions, id));
        groups.find(|(_, group)| group.partitions.values().any(|it| it.safe.is_some()))?;
        let reported = state
            .reports
            .get(mirror)
            .map(|it| it.checkpoint_ms.unwrap_or(it.at_ms));
        state.mirrors.get(mirror)?.safe_ms.or(reported)
    }

    /// `copy_id` gives the id that a topic has at the destination now.
    pub fn uncovered(&self, copy_id: impl Fn(&str) -> Option<String>) -> Vec<String> {
        let names = self.entry.copies.keys();
        names
            .filter(|name| self.entry.is_uncovered(name, &copy_id(name)))
            .cloned()
            .collect()
    }

    pub fn names(&self) -> BTreeSet<String> {
        self.entry.copies.keys().cloned().collect()
    }

    pub fn note_uncovered(&mut self, topic: &str) {
        self.entry.copies.insert(topic.to_owned(), None);
    }

    /// Notes the topic as uncovered and as `expected`: the source may hide it from its lists, so the copier
    /// asks for it by name.
    pub fn note_expected(&mut self, topic: &str) {
        self.note_uncovered(topic);
        self.entry.expected.insert(topic.to_owned());
    }

    /// Notes that the copies in `passed` have passed `barrier`. `gone` has the topics that were in `copies`
    /// before the barrier was read, and that the source no longer listed then.
    pub fn note_passed(
        &mut self,
        barrier: &Barrier,
        gone: &BTreeSet<String>,
        passed: &TopicIds,
        is_chosen: impl Fn(&str) -> bool,
    ) {
        let copies = &mut self.entry.copies;
        copies.retain(|name, _| !gone.contains(name) || barrier.has_topic(name) || passed.contains_key(name));
        for (name, entry) in self.state.topics_of(self.mirror) {
            let is_promoted = matches!(entry.phase, Phase::Promoted { .. });
            let id = match passed.get(name) {
                // The safe positions advance without waiting for this topic, so its copy may lack output if
                // the topic is chosen again.
                _ if !is_chosen(name) => None,
                // This copy has all the output up to the barrier.
                Some(id) if barrier.has_records_of(name) => Some(id.clone()),
                // The topic has never had a record, so it holds no output.
                Some(_) if barrier.has_topic(name) => {
                    copies.remove(name);
                    continue;
                }
                // A promoted topic is in the barrier only if the source has more of it than the copy. This
                // one is not, so its copy has all the output.
                None if is_promoted && copies.contains_key(name) && !barrier.has_topic(name) => {
                    entry.id.clone()
                }
                _ => continue,
            };
            copies.insert(name.clone(), id);
        }
        self.entry.expected.retain(|name| copies.get(name) == Some(&None));
    }

    pub fn changes(&self) -> Vec<Change> {
        let is_new = self.state.outputs.get(self.mirror) != Some(&self.entry);
        Vec::from_iter(is_new.then(|| Change::put(self.mirror, &self.entry)))
    }
}
