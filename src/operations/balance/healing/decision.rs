//! Decides in each round which moves start, and which are cancelled. Pure.
//!
//! A plan is kept until it is carried out, because its steps are sound only together: after half of a swap, a
//! new plan might move the same replica back. It is dropped as soon as its tasks may not go on.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::filling::Filling;
use super::needs::{self, Need, Standing};
use super::planning::{self, Kind, amount, held};
use super::watch::{Condition, Times, Watch};
use super::{Survey, Task};
use crate::executor::journal::Journal;
use crate::executor::schedule::Schedule;
use crate::executor::{Pace, Refusals};
use crate::layout::{FULL_PERCENT, Layout, PartitionLayout};
use crate::planner::{Change, Plan};
use crate::survey::damage;
use kavka_concepts::TopicPartition;
use kavka_concepts::self_healing::{HealingMode, HealingPurpose, HealingStage, Unmovable};

/// A config holds 32,767 characters. The journal must fit with the moves that have just ended and those that
/// begin, so each of these gets under half.
const JOURNAL_CHARS_FOR_MOVES: usize = 14_000;
/// The journal names a move's topic up to three times, and has about this much besides.
const CHARS_OF_MOVE: usize = 330;

/// What a plan rests on. While this stays, a new plan would be much like the last.
#[derive(Debug, Clone, PartialEq)]
struct Shape {
    /// For each broker and each of its disks, the number of replicas and whether it takes more.
    disks: Vec<(i32, Vec<(usize, bool)>)>,
    in_maintenance: BTreeSet<i32>,
    tasks: BTreeSet<Task>,
    mode: HealingMode,
}

/// The last plan of a kind.
#[derive(Debug)]
struct Attempt {
    shape: Shape,
    at: Duration,
    /// What is said of each task while no move for it runs.
    outcomes: BTreeMap<Task, Standing>,
    unmovable: BTreeMap<Task, Unmovable>,
}

/// The plan that is being carried out.
#[derive(Debug)]
struct Course {
    kind: Kind,
    tasks: BTreeSet<Task>,
    waiting: Vec<Change>,
}

#[derive(Debug, Default)]
pub(super) struct Decider {
    watch: Watch,
    course: Option<Course>,
    attempts: BTreeMap<Kind, Attempt>,
    /// The same for the tasks that are not due yet.
    forecasts: BTreeMap<Kind, Attempt>,
    /// The tasks that have moves, whether these run or wait.
    active: BTreeSet<Task>,
    filling: Filling,
    /// Our copies between the disks of a broker that is down, with that broker. It resumes them by itself.
    interrupted: BTreeMap<TopicPartition, i32>,
    /// The partitions that were ours to change after the last round.
    ours: BTreeSet<TopicPartition>,
}

#[derive(Debug)]
pub(super) struct Decision<'a> {
    pub(super) starting: Vec<Change>,
    pub(super) cancelling: Vec<&'a PartitionLayout>,
    pub(super) needs: Vec<Need>,
}

impl Shape {
    fn of(survey: &Survey, tasks: BTreeSet<Task>) -> Self {
        let disks = survey.layout.brokers.iter().map(|broker| {
            let disks = broker.disks.iter().map(|it| (it.replica_count, it.is_open()));
            (broker.id, disks.collect())
        });
        Self {
            disks: disks.collect(),
            in_maintenance: survey.orders.in_maintenance.clone(),
            tasks,
            mode: survey.orders.mode,
        }
    }
}

impl Decider {
    pub(super) fn now(&self) -> Duration {
        self.watch.now
    }

    pub(super) fn tasks(&self) -> &BTreeSet<Task> {
        &self.active
    }

    /// Takes up the tasks of the stored journal.
    pub(super) fn resume(&mut self, tasks: &BTreeSet<Task>) {
        for task @ (purpose, id) in &(tasks - &self.active) {
            match purpose {
                HealingPurpose::RebuildBroker => self.watch.count_as_old(Condition::Dead(*id)),
                HealingPurpose::Fill => self.filling.count_plan(*id),
                HealingPurpose::RebuildDisk
                | HealingPurpose::RelieveDisk
                | HealingPurpose::SpreadOverRacks => {}
            }
            self.active.insert(*task);
        }
    }

    /// `passed` is the time since the last survey, and `refusals` are those of the moves that were started
    /// then. The moves that have ended since are taken out of `journal`.
    pub(super) fn decide<'a>(
        &mut self,
        survey: &'a Survey,
        passed: Duration,
        journal: &mut Journal,
        refusals: Refusals,
    ) -> Decision<'a> {
        self.update_journal(&survey.layout, journal);
        self.watch.observe(survey, passed, journal, &self.ours);
        self.note_refusals(refusals);
        let running = journal.running(&survey.layout);
        let can_end = |it: &&PartitionLayout| {
            it.leader.is_some() && !self.watch.holds(&Condition::Stuck(it.name.clone()))
        };
        let is_busy = running.iter().any(can_end);
        let (cancelling, survey) = self.give_up_moves(survey, &running);
        let survey = &*survey;
        self.end_tasks(survey, &running);
        if survey.orders.mode != HealingMode::Off {
            self.filling
                .update(survey, &mut self.watch, is_busy || self.course.is_some());
        }
        let mut needs = needs::find(survey, &self.watch, &self.filling.found);
        self.drop_course_unless_sound(survey, &needs);
        if survey.orders.mode == HealingMode::Off {
            needs.clear();
        }
        for kind in Kind::ALL {
            self.consider(kind, survey, &mut needs, is_busy);
            self.foresee(kind, survey, &mut needs, is_busy);
        }
        self.show_progress(&running, &mut needs);
        let starting = self.take_next(survey, &running, is_busy);
        let names = running
            .iter()
            .map(|it| &it.name)
            .chain(starting.iter().map(|it| &it.partition));
        self.ours = names.cloned().collect();
        Decision {
            starting,
            cancelling,
            needs,
        }
    }

    fn update_journal(&mut self, layout: &Layout, journal: &mut Journal) {
        for name in journal.started.keys() {
            let broker = self.watch.broker_of_copy(name).filter(|id| !layout.is_live(*id));
            self.interrupted.extend(broker.map(|id| (name.clone(), id)));
        }
        self.ours
            .extend(journal.started.keys().chain(self.interrupted.keys()).cloned());
        self.interrupted.retain(|name, id| {
            let partition = layout.partition(name).filter(|it| it.brokers().contains(id));
            if let Some(partition) = partition.filter(|it| layout.is_live(*id) && !it.is_reassigning()) {
                journal.started.insert(name.clone(), partition.brokers());
            }
            partition.is_some() && !layout.is_live(*id)
        });
        journal.forget_finished(layout);
    }

    /// Returns the moves to cancel. A move that is stuck but must not be cancelled needs another target. So
    /// this also returns the survey in which it seems to have ended, and a rebuild takes it up from there.
    fn give_up_moves<'a>(
        &self,
        survey: &'a Survey,
        running: &[&'a PartitionLayout],
    ) -> (Vec<&'a PartitionLayout>, Cow<'a, Survey>) {
        let (settling, damage) = (Times::of(&survey.orders).settling, damage(&survey.reports));
        let (mut cancelling, mut seen) = (Vec::new(), Cow::Borrowed(survey));
        for &partition in running {
            let stuck = Condition::Stuck(partition.name.clone());
            let is_stuck = self.watch.time_left(&stuck, settling).is_zero();
            // A new replica cannot fetch past damage, and it would copy a gap.
            let has_damaged_leader = partition
                .leader
                .is_some_and(|id| damage.contains(&(partition.name.clone(), id)));
            let is_unwanted = is_stuck || has_damaged_leader || survey.orders.mode != HealingMode::On;
            if is_unwanted && may_cancel(partition) {
                cancelling.push(partition);
            } else if is_stuck {
                let all = &mut seen.to_mut().layout.partitions;
                if let Some(ended) = all.iter_mut().find(|it| it.name == partition.name) {
                    (ended.adding, ended.removing) = (Vec::new(), Vec::new());
                }
            }
        }
        (cancelling, seen)
    }

    fn note_refusals(&mut self, refusals: Refusals) {
        let Some((name, reason)) = refusals.first_key_value() else {
            return;
        };
        let outcomes = self.attempts.values_mut().flat_map(|it| &mut it.outcomes);
        for (_, outcome) in outcomes.filter(|(task, _)| self.active.contains(task)) {
            *outcome = Standing::waiting(format!("The cluster has refused to move {name}: {reason}"));
        }
    }

    fn waiting(&self) -> &[Change] {
        self.course.as_ref().map_or(&[], |it| &it.waiting)
    }

    fn end_tasks(&mut self, survey: &Survey, running: &[&PartitionLayout]) {
        self.course.take_if(|it| it.waiting.is_empty());
        for task @ (_, id) in self.active.clone() {
            if amount(task, self.waiting(), running).0 == 0 {
                self.active.remove(&task);
                if Kind::of(&task).is_urgent() {
                    self.watch.end_turn(id, Times::of(&survey.orders));
                }
            }
        }
    }

    fn drop_course_unless_sound(&mut self, survey: &Survey, needs: &[Need]) {
        let Some(course) = &self.course else { return };
        let ready = ready_tasks(needs, course.kind);
        let are_tasks_sound = match course.kind {
            // A relief goes on below the mark at which it began.
            Kind::Relief => true,
            Kind::Rebuild => ready == course.tasks,
            Kind::Fill | Kind::Racks => ready.is_superset(&(&course.tasks & &self.active)),
        };
        let mut moves = course.waiting.iter().flat_map(|it| &it.moves);
        let orders = &survey.orders;
        let meets_maintenance = moves.any(|it| {
            [it.from.broker, it.to.broker]
                .iter()
                .any(|id| orders.in_maintenance.contains(id))
        });
        let meets_difference = course.waiting.iter().any(|change| {
            let mut targets = change.moves.iter().filter(|it| it.to.broker != it.from.broker);
            targets.any(|it| {
                survey
                    .layout
                    .differences
                    .of(it.to.broker, &change.partition.topic)
                    .is_some()
            })
        });
        if !are_tasks_sound
            || (meets_difference && !course.kind.is_urgent())
            || meets_maintenance
            || orders.mode != HealingMode::On
            || !self.watch.holds(&Condition::Calm)
        {
            self.drop_course();
        }
    }

    fn drop_course(&mut self) {
        if let Some(course) = self.course.take() {
            self.attempts.remove(&course.kind);
        }
    }

    /// Plans for the tasks of this kind that are ready, and gives them the standing that follows from that.
    fn consider(&mut self, kind: Kind, survey: &Survey, needs: &mut [Need], is_busy: bool) {
        let tasks = ready_tasks(needs, kind);
        if tasks.is_empty() {
            return;
        }
        let must_wait =
            self.course.as_ref().is_some_and(|it| it.kind <= kind) || (!kind.is_urgent() && is_busy);
        let shape = Shape::of(survey, tasks);
        if !must_wait && !self.is_recent(self.attempts.get(&kind), survey, &shape) {
            self.attempt(kind, survey, shape.clone());
        }
        for need in needs.iter_mut().filter(|it| shape.tasks.contains(&it.task)) {
            let outcome = self
                .attempts
                .get(&kind)
                .and_then(|it| it.outcomes.get(&need.task));
            need.standing = match outcome {
                Some(outcome) if !must_wait || *outcome != Standing::READY => outcome.clone(),
                _ => Standing::waiting("Its other moves come first."),
            };
            need.unmovable = self.unmovable(need.task);
        }
    }

    fn is_recent(&self, last: Option<&Attempt>, survey: &Survey, shape: &Shape) -> bool {
        last.is_some_and(|it| it.shape == *shape && self.now() - it.at < Times::of(&survey.orders).settling)
    }

    fn unmovable(&self, task: Task) -> Option<Unmovable> {
        self.attempts.get(&Kind::of(&task))?.unmovable.get(&task).cloned()
    }

    /// Plans for the tasks of this kind that are not due yet, as if they were. While moves run the cluster
    /// changes in each round, so then the last forecast stands.
    fn foresee(&mut self, kind: Kind, survey: &Survey, needs: &mut [Need], is_busy: bool) {
        let is_coming = |it: &Need| {
            Kind::of(&it.task) == kind && matches!(it.standing, Standing::DueIn(time) if !time.is_zero())
        };
        let tasks = BTreeSet::from_iter(needs.iter().filter(|it| is_coming(it)).map(|it| it.task));
        if tasks.is_empty() {
            self.forecasts.remove(&kind);
            return;
        }
        let (shape, last) = (Shape::of(survey, tasks), self.forecasts.get(&kind));
        let stands = is_busy && last.is_some_and(|it| it.shape.tasks == shape.tasks);
        if !stands && !self.is_recent(last, survey, &shape) {
            self.forecasts.insert(kind, self.plan(kind, survey, shape).1);
        }
        let forecast = &self.forecasts[&kind];
        for need in needs.iter_mut().filter(|it| is_coming(it)) {
            need.unmovable = forecast.unmovable.get(&need.task).cloned();
            if let Some(waiting @ Standing::Known(HealingStage::Waiting { .. })) =
                forecast.outcomes.get(&need.task)
            {
                need.standing = waiting.clone();
            }
        }
    }

    fn plan(&self, kind: Kind, survey: &Survey, shape: Shape) -> (Plan, Attempt) {
        let plan = planning::plan(kind, survey, &shape.tasks, &self.watch, &self.filling.found);
        let (mut outcomes, mut unmovable) = (BTreeMap::new(), BTreeMap::new());
        for &task in &shape.tasks {
            unmovable.extend(planning::unmovable(task, &survey.layout, &plan).map(|it| (task, it)));
            let outcome = match amount(task, &plan.changes, &[]) {
                (0, _) => Standing::waiting(planning::lack_of_moves(kind, unmovable.get(&task))),
                (partitions, bytes) if survey.orders.mode == HealingMode::DryRun => {
                    Standing::Known(HealingStage::Proposed { partitions, bytes })
                }
                _ => Standing::READY,
            };
            outcomes.insert(task, outcome);
        }
        let at = self.now();
        (
            plan,
            Attempt {
                shape,
                at,
                outcomes,
                unmovable,
            },
        )
    }

    fn attempt(&mut self, kind: Kind, survey: &Survey, shape: Shape) {
        let (mut plan, attempt) = self.plan(kind, survey, shape);
        let mut tasks = BTreeSet::new();
        for (&task, outcome) in &attempt.outcomes {
            match outcome {
                Standing::DueIn(_) if kind == Kind::Fill => self.filling.count_plan(task.1),
                Standing::Known(HealingStage::Waiting { .. }) if kind == Kind::Fill => {
                    self.filling.count_empty_plan(task.1)
                }
                _ => {}
            }
            tasks.extend((*outcome == Standing::READY).then_some(task));
        }
        if !tasks.is_empty() {
            self.drop_course();
            // The partitions that are nearest to an outage go first.
            let in_sync = |it: &Change| survey.layout.partition(&it.partition).map(|it| it.isr.len());
            plan.changes.sort_by_cached_key(in_sync);
            self.active.extend(tasks);
            let (tasks, waiting) = (attempt.shape.tasks.clone(), plan.changes);
            self.course = Some(Course { kind, tasks, waiting });
        }
        self.attempts.insert(kind, attempt);
    }

    fn show_progress(&self, running: &[&PartitionLayout], needs: &mut Vec<Need>) {
        for &task in &self.active {
            let (partitions, bytes) = amount(task, self.waiting(), running);
            if partitions > 0 {
                needs.retain(|it| it.task != task);
                let standing = Standing::Known(HealingStage::Running { partitions, bytes });
                needs.push(Need {
                    task,
                    standing,
                    unmovable: self.unmovable(task),
                });
            }
        }
        needs.sort_unstable_by_key(|it| it.task);
    }

    fn take_next(&mut self, survey: &Survey, running: &[&PartitionLayout], is_busy: bool) -> Vec<Change> {
        let Some(course) = &mut self.course else {
            return Vec::new();
        };
        let chars = |name: &TopicPartition| CHARS_OF_MOVE + 3 * name.topic.len();
        let taken: usize = running.iter().map(|it| chars(&it.name)).sum();
        let largest = course.waiting.iter().map(|it| chars(&it.partition)).max();
        let pace = Pace {
            starts_max: JOURNAL_CHARS_FOR_MOVES.saturating_sub(taken) / largest.unwrap_or(1),
            fill_percent_max: FULL_PERCENT,
            ..Pace::DEFAULT
        };
        let held = held(survey, course.kind);
        let free = course.waiting.iter().filter(|it| !held.contains(&it.partition));
        let mut schedule = Schedule::new(free.collect(), pace);
        let starting = Vec::from_iter(schedule.take_next(&survey.layout, is_busy).into_iter().cloned());
        course.waiting = schedule.waiting().cloned().collect();
        if starting.is_empty() && !is_busy {
            // What is left has no room any more.
            course.waiting.clear();
        }
        starting
    }
}

/// A cancellation deletes the new replicas, which is not safe if one is in sync and an old one is not. And
/// that of a move which has got another target would raise the replication factor.
fn may_cancel(partition: &PartitionLayout) -> bool {
    let is_in_sync = |id: &i32| partition.isr.contains(id);
    let mut old = partition
        .all_replicas()
        .filter(|it| !partition.adding.contains(&it.broker));
    let keeps_copies = !partition.adding.iter().any(is_in_sync) || old.all(|it| is_in_sync(&it.broker));
    keeps_copies && partition.adding.len() == partition.removing.len()
}

fn ready_tasks(needs: &[Need], kind: Kind) -> BTreeSet<Task> {
    let ready = needs.iter().filter(|it| it.standing == Standing::READY);
    ready
        .map(|it| it.task)
        .filter(|it| Kind::of(it) == kind)
        .collect()
}
