//! Stream threads join, restart and die while responses are lost, appends fail, topics grow and the
//! coordinator moves. No task is ever run twice, the group comes to rest, and its log can be compacted at any
//! point.

use std::collections::{BTreeMap, HashSet};

use super::fixture_test::*;
use super::tasks::{TaskRole, Tasks};
use kavka_protocol::ErrorCode;
use kavka_test_support::seeds::run_seeds;

const PROCESSES: [&str; 3] = ["a", "b", "c"];

#[derive(Default)]
struct StreamThread {
    member_id: String,
    instance_id: Option<String>,
    epoch: i32,
    /// The thread starts a task at once, but takes its time to revoke one.
    running: Tasks,
    assigned: Tasks,
}

struct StreamsSimulation {
    fixture: Fixture,
    random: fastrand::Rng,
    threads: Vec<StreamThread>,
    partitions: i32,
    starts: usize,
}

impl StreamsSimulation {
    fn new(seed: u64) -> Self {
        let mut fixture = Fixture::for_streams(2, &(seed % 3).to_string());
        fixture.group_config(
            "group",
            "streams.assignment.interval.ms",
            ["0", "1000"][seed as usize % 2],
        );
        // This makes a classic group first, as the offsets of a compacted log do.
        fixture
            .commit_offsets(&commit("group", "lines", 0, 1), true)
            .unwrap();
        let mut simulation = Self {
            fixture,
            random: fastrand::Rng::with_seed(seed),
            threads: (0..6).map(|_| StreamThread::default()).collect(),
            partitions: 2,
            starts: 0,
        };
        (0..6).for_each(|index| simulation.restart(index));
        simulation
    }

    fn restart(&mut self, index: usize) {
        self.starts += 1;
        self.threads[index] = StreamThread {
            member_id: format!("{}{}", PROCESSES[index % 3], self.starts),
            instance_id: (index < 2).then(|| format!("instance{index}")),
            ..StreamThread::default()
        };
    }

    fn beat(&mut self, index: usize, is_lost: bool) {
        let thread = &mut self.threads[index];
        let request = match thread.epoch {
            0 => joining(&thread.member_id),
            epoch => owning(&thread.member_id, epoch, &thread.running),
        };
        let request = request.with_instance_id(thread.instance_id.as_deref().map(text));
        match self.fixture.try_streams_beat(&request) {
            _ if self.fixture.fail.is_some() => {}
            Ok(result) if !is_lost => {
                // A response has the tasks only when they change, and an earlier one may have been lost.
                let member = self.fixture.streams_group().member(&request.member_id).unwrap();
                thread.assigned = member.assigned.keys().cloned().collect();
                assert!(assigned(&result.response).is_none_or(|sent| sent == thread.assigned));
                thread.running.extend(thread.assigned.clone());
                // A copy changes its role in place.
                let assigned = &thread.assigned;
                let is_promoted = |(role, id): &(TaskRole, _)| {
                    *role != TaskRole::Active && assigned.contains(&(TaskRole::Active, Clone::clone(id)))
                };
                thread.running.retain(|task| !is_promoted(task));
                thread.epoch = result.response.member_epoch;
            }
            Ok(_) => {}
            Err(error) => {
                use ErrorCode::{FencedMemberEpoch, UnknownMemberId, UnreleasedInstanceId};
                assert!(
                    [FencedMemberEpoch, UnknownMemberId, UnreleasedInstanceId].contains(&error.code),
                    "{error}"
                );
                (thread.epoch, thread.running, thread.assigned) = Default::default();
            }
        }
    }

    fn step(&mut self) {
        let index = self.random.usize(..self.threads.len());
        match self.random.u8(..40) {
            0 => self.restart(index),
            1 | 2 => {
                let thread = &self.threads[index];
                let leave = request(
                    &thread.member_id,
                    if thread.instance_id.is_some() { -2 } else { -1 },
                );
                let _ = self
                    .fixture
                    .try_streams_beat(&leave.with_instance_id(thread.instance_id.as_deref().map(text)));
                self.restart(index);
            }
            3 => self.fixture = self.fixture.reloaded(),
            4 if self.partitions < 6 => {
                self.partitions += 1;
                self.fixture.word_count_topics(self.partitions);
            }
            5 | 6 => {
                self.fixture.fail = Some(ErrorCode::NotEnoughReplicas);
                self.beat(index, true);
                self.fixture.fail = None;
            }
            7..=9 => self.beat(index, true),
            10..=13 => self.fixture.sleep(self.random.i64(0..4000)),
            14..=22 => self.threads[index].running = self.threads[index].assigned.clone(),
            _ => self.beat(index, false),
        }
    }

    /// A thread that the group has removed may still run tasks, but it cannot commit.
    fn check_that_no_task_runs_twice(&self) {
        let Some(group) = self.fixture.logged_streams_group() else {
            return;
        };
        let (mut active, mut present) = (HashSet::new(), BTreeMap::new());
        for thread in self
            .threads
            .iter()
            .filter(|thread| group.member(&text(&thread.member_id)).is_some())
        {
            for (role, task) in &thread.running {
                assert!(
                    *role != TaskRole::Active || active.insert(task),
                    "{task:?} is active twice"
                );
                let holder = present
                    .entry((&thread.member_id[..1], task))
                    .or_insert(&thread.member_id);
                assert_eq!(*holder, &thread.member_id, "{task:?} is twice in a process");
            }
        }
    }

    /// This lasts longer than a session, so that the members of threads that died are removed.
    fn come_to_rest(&mut self) {
        for _ in 0..16 {
            for index in 0..self.threads.len() {
                self.beat(index, false);
                self.check_that_no_task_runs_twice();
                self.threads[index].running = self.threads[index].assigned.clone();
            }
            self.fixture.sleep(5000);
        }
        let running = self.threads.iter().flat_map(|thread| &thread.running);
        let active = running.filter(|(role, _)| *role == TaskRole::Active).count();
        assert_eq!(
            (self.fixture.streams_group().state(), active),
            ("Stable", 2 * self.partitions as usize)
        );
    }

    /// Loads the log with only the last record of each key among its first `end` records.
    fn check_compaction(&self, end: usize, keeps_tombstones: bool) {
        let (log, mut seen) = (&self.fixture.log, HashSet::new());
        let cleaned = log[..end]
            .iter()
            .rev()
            .filter(|record| seen.insert(record.key.encode().unwrap()));
        let mut cleaned: Vec<_> = cleaned
            .filter(|record| keeps_tombstones || record.value.is_some())
            .cloned()
            .collect();
        cleaned.reverse();
        let mut compacted = Fixture::new();
        compacted.shard.image = self.fixture.shard.image.clone();
        (compacted.log, compacted.now_ms) = ([&cleaned[..], &log[end..]].concat(), self.fixture.now_ms);
        let mut loaded = compacted.reloaded();
        assert_eq!(
            loaded.logged_streams_group(),
            self.fixture.logged_streams_group(),
            "up to {end}"
        );
        for thread in &self.threads {
            assert_eq!(
                loaded.step(&owning(&thread.member_id, thread.epoch, &thread.running)),
                (thread.epoch, None)
            );
        }
        assert_eq!(loaded.log.len(), compacted.log.len());
    }
}

fn run(seed: u64, steps: usize) -> StreamsSimulation {
    let mut simulation = StreamsSimulation::new(seed);
    for _ in 0..steps {
        simulation.step();
        simulation.check_that_no_task_runs_twice();
    }
    simulation.come_to_rest();
    simulation
}

#[test]
fn task_is_active_once_in_the_group_and_present_once_in_a_process() {
    run_seeds(40, |seed| {
        let fixture = run(seed, 400).fixture;
        assert_eq!(
            fixture.reloaded().logged_streams_group(),
            fixture.logged_streams_group()
        );
    });
}

#[test]
fn stable_group_keeps_its_epoch_and_tasks_wherever_its_log_is_compacted() {
    run_seeds(4, |seed| {
        let simulation = run(seed, 120);
        for end in 0..=simulation.fixture.log.len() {
            simulation.check_compaction(end, end % 2 == 0);
        }
    });
}
