//! Judges where the group of `simulation_test` begins a partition on which it has not committed.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use super::fixture_test::text;
use super::offsets::starts::LogStarts;
use super::simulation_test::Simulation;

/// Partitions by the number of their topic.
type Partitions = BTreeSet<(u128, i32)>;

#[derive(Default)]
pub(crate) struct ExpectedStarts {
    pub has_committed: bool,
    /// The metadata offsets of the topics that have come since the group began.
    pub created_at: BTreeMap<Uuid, i64>,
    with_records: Partitions,
    /// These had records when the group began, and so must have no start.
    old: Partitions,
    /// For each topic, the partitions that had records when the group subscribed. All others need a start.
    subscribed: BTreeMap<&'static str, Partitions>,
}

impl Simulation {
    pub(crate) fn produce(&mut self) {
        if let Some((number, count)) = self.random.choice(self.topics.values()) {
            self.starts
                .with_records
                .insert((*number, self.random.i32(0..*count)));
        }
    }

    /// Notes what the group has subscribed to, and runs its review.
    pub(crate) fn follow_starts(&mut self) {
        let starts = &mut self.starts;
        let group = self.fixture.shard.groups.get("group".as_bytes());
        let group = group.filter(|it| it.member_count() > 0);
        // A leave that fails may still count as the end of the group.
        if !starts.has_committed && (group.is_none() || self.fixture.fail.is_some()) {
            starts.subscribed.clear();
        }
        if !starts.has_committed && group.is_none() {
            starts.old = starts.with_records.clone();
            starts.created_at.clear();
        }
        for name in super::simulation_test::TOPICS {
            if group.is_some_and(|it| it.topics().contains(&text(name))) {
                (starts.subscribed.entry(name)).or_insert_with(|| starts.with_records.clone());
            }
        }
        // A write that has failed is repeated.
        let fail = self.fixture.fail;
        for fail in [fail, None] {
            self.fixture.fail = fail;
            self.fixture.review(
                |it| {
                    !starts
                        .with_records
                        .contains(&(self.topics[&*it.topic].0, it.partition))
                },
                |id| starts.created_at.get(&id).copied(),
            );
        }
        self.fixture.fail = fail;
    }

    pub(crate) fn check_starts(&self) {
        for (name, (number, count)) in &self.topics {
            let offsets = self
                .fixture
                .offsets_with_starts(name, Some(*count), &LogStarts::new());
            for (partition, offset) in (0..).zip(offsets) {
                let (key, seed) = ((*number, partition), self.seed);
                let is_new = self
                    .starts
                    .subscribed
                    .get(name)
                    .is_some_and(|old| !old.contains(&key));
                assert!(
                    offset >= 0 || !is_new,
                    "seed {seed}: {name}-{partition} has no start"
                );
                // No commit is of the offset 0.
                let is_old = self.starts.old.contains(&key);
                assert!(
                    offset != 0 || !is_old,
                    "seed {seed}: {name}-{partition} has a start"
                );
            }
        }
    }
}
