//! Keeps track of the copies on which the safe positions rest. Pure.
//!
//! A position is safe because the copies had all earlier output when it was published. That no longer holds
//! once such a copy is deleted, as by `recopy` or after a drill, or once a topic with older records is
//! chosen. Such a topic is uncovered until its new copy has passed a barrier.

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

    pub fn note_expected(&mut self, topic: &str) {
        self.note_uncovered(topic);
        self.entry.expected.insert(topic.to_owned());
    }

    /// Notes that the copies `passed` have passed `barrier`. The topics `gone` were noted here before the
    /// barrier was read, and the source did not have them at its time.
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
                // The positions go on without it, which matters if it is chosen again.
                _ if !is_chosen(name) => None,
                Some(id) if barrier.has_records_of(name) => Some(id.clone()),
                Some(_) if barrier.has_topic(name) => {
                    copies.remove(name);
                    continue;
                }
                // The barrier has a promoted topic only if the source has more of it than the copy.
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
