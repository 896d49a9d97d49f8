use std::cell::{Cell, RefCell};

use futures_util::FutureExt;

use super::*;
use crate::layout::{Drain, Replica};
use crate::planner::{Wishes, plan};
use crate::test_support::{GIB, partition, roomy_brokers};
use kavka_shell::ToolError;

const THROTTLED: Pace = Pace {
    moves_per_broker: 2,
    bytes_per_second: Some(1000),
    ..Pace::DEFAULT
};
const ADAPTIVE: Pace = Pace {
    bytes_per_second: None,
    ..THROTTLED
};
const FOLLOWERS: &str = "follower.replication.throttled.replicas";

/// A cluster that copies a gigabyte of each move in each pause, and a tool that dies after some steps.
#[derive(Default)]
struct Model {
    layout: RefCell<Layout>,
    configs: RefCell<BTreeMap<Key, String>>,
    /// If set, reading shows the configs from before the last change.
    stale_configs: RefCell<Option<BTreeMap<Key, String>>>,
    file: RefCell<Option<String>>,
    steps_left: Cell<Option<usize>>,
    stop: Cell<Option<Stop>>,
    pauses: Cell<u64>,
    /// The user presses Ctrl-C in this pause.
    interrupt: Cell<Option<(u64, Stop)>>,
    must_throttle: Cell<bool>,
    is_stuck: Cell<bool>,
    is_blind: Cell<bool>,
    /// What the cluster turns into while the next look waits for a broker.
    next_layout: RefCell<Option<Layout>>,
    /// Its configs cannot be changed.
    locked: RefCell<Option<Owner>>,
    lines: RefCell<Vec<String>>,
}

impl Model {
    /// Broker 3 is new, and somebody has throttles of their own.
    fn new() -> Self {
        let new = |index| {
            partition(
                ["a", "b"][index as usize / 6],
                index % 6,
                2 * GIB,
                &[index % 3, (index + 1) % 3],
            )
        };
        let configs = [
            (
                (Owner::Broker(1), "leader.replication.throttled.rate".to_owned()),
                "77".to_owned(),
            ),
            ((Owner::Topic("a".into()), FOLLOWERS.to_owned()), "5:2".to_owned()),
        ];
        Self {
            layout: Layout::new(roomy_brokers(4), (0..12).map(new).collect()).into(),
            configs: BTreeMap::from(configs).into(),
            ..Self::default()
        }
    }

    fn step(&self) -> ToolResult {
        match self.steps_left.get() {
            Some(0) => return Err(ToolError::Exit(9)),
            left => self.steps_left.set(left.map(|left| left - 1)),
        }
        Ok(())
    }

    fn executor(&self) -> Executor<'_, Self> {
        let read = |text: &String| Journal::from_json(&text.parse().unwrap()).unwrap();
        Executor::new(self, self.file.borrow().as_ref().map(read).unwrap_or_default())
    }

    fn changes(&self) -> Vec<Change> {
        plan(
            &self.layout.borrow(),
            &Wishes {
                min_difference_bytes: 10 * GIB,
                ..Wishes::default()
            },
        )
        .changes
    }

    fn execute(&self, changes: &[Change], pace: Pace) -> ToolResult {
        self.must_throttle.set(pace.bytes_per_second.is_some());
        let (mut executor, drain) = (self.executor(), Drain::default());
        let ran = executor.run(changes, &drain, pace).now_or_never().unwrap();
        executor.restore().now_or_never().unwrap().and(ran)
    }

    fn cancel(&self) -> ToolResult<Tally> {
        let mut executor = self.executor();
        executor.cancel().now_or_never().unwrap()?;
        executor.restore().now_or_never().unwrap()?;
        Ok(executor.tally)
    }

    fn edit(&self, name: &TopicPartition, edit: impl FnOnce(&mut PartitionLayout)) {
        edit(
            self.layout
                .borrow_mut()
                .partitions
                .iter_mut()
                .find(|it| it.name == *name)
                .unwrap(),
        );
    }

    fn moving(&self) -> Vec<PartitionLayout> {
        self.layout
            .borrow()
            .partitions
            .iter()
            .filter(|it| it.is_moving())
            .cloned()
            .collect()
    }

    fn assert_clean(&self) {
        assert_eq!(self.configs, Self::new().configs);
        assert_eq!((self.file.borrow().as_deref(), self.moving()), (None, Vec::new()));
    }
}

fn failure(sentence: &str, is_denied: bool) -> Failure {
    let sentence = sentence.to_owned();
    Failure { sentence, is_denied }
}

fn retarget(partition: &mut PartitionLayout, target: Option<&Vec<i32>>) {
    let old: Vec<Replica> = partition
        .all_replicas()
        .filter(|it| !partition.adding.contains(&it.broker))
        .cloned()
        .collect();
    let old_ids = Vec::from_iter(old.iter().map(|it| it.broker));
    let target = target.unwrap_or(&old_ids);
    let new = |id: i32| Replica {
        broker: id,
        disk: Some(0),
        ..Replica::default()
    };
    partition.replicas = target
        .iter()
        .map(|id| {
            old.iter()
                .find(|it| it.broker == *id)
                .cloned()
                .unwrap_or(new(*id))
        })
        .collect();
    partition.adding = target
        .iter()
        .copied()
        .filter(|id| !old_ids.contains(id))
        .collect();
    partition.removing = old
        .into_iter()
        .filter(|it| !target.contains(&it.broker))
        .collect();
}

impl Site for Model {
    fn rate_owners(&self, layout: &Layout) -> Vec<Owner> {
        layout.live_brokers().into_iter().map(Owner::Broker).collect()
    }

    async fn in_sync(&self, _: &[TopicPartition]) -> ToolResult<BTreeMap<TopicPartition, Vec<i32>>> {
        self.step()?;
        Ok(self.moving().into_iter().map(|it| (it.name, it.isr)).collect())
    }

    async fn read_configs(&self, keys: &[Key]) -> (Configs, Failures) {
        if self.step().is_err() {
            let failures = keys.iter().map(|key| (key.0.clone(), failure("killed", false)));
            return (Configs::new(), failures.collect());
        }
        let configs = self.stale_configs.borrow().clone();
        let configs = configs.unwrap_or_else(|| self.configs.borrow().clone());
        let read = keys.iter().map(|key| (key.clone(), configs.get(key).cloned()));
        (read.collect(), Failures::new())
    }

    async fn write_configs(&self, configs: &Configs) -> Failures {
        let mut failures = Failures::new();
        if self.stale_configs.borrow().is_some() {
            self.stale_configs.replace(Some(self.configs.borrow().clone()));
        }
        for (key, value) in configs {
            assert!(!matches!(key.0, Owner::Broker(id) if !self.layout.borrow().is_live(id)));
            if self.step().is_err() || self.locked.borrow().as_ref() == Some(&key.0) {
                failures.insert(key.0.clone(), failure("refused", true));
                continue;
            }
            match value {
                Some(value) => self.configs.borrow_mut().insert(key.clone(), value.clone()),
                None => self.configs.borrow_mut().remove(key),
            };
        }
        failures
    }

    async fn reassign(&self, targets: &BTreeMap<TopicPartition, Retarget>) -> ToolResult<Refusals> {
        self.step()?;
        for (name, Retarget { from, to: target }) in targets {
            self.edit(name, |it| {
                assert!(it.leader.is_some() && it.is_moving() == target.is_none());
                assert_eq!(it.brokers(), *from);
                retarget(it, target.as_ref());
            });
        }
        self.step().map(|()| Refusals::new())
    }

    async fn choose_log_dirs(&self, _: i32, _: &BTreeMap<TopicPartition, String>) -> ToolResult<Refusals> {
        panic!("each broker has one disk");
    }

    fn save(&self, journal: &Journal) -> ToolResult {
        self.step()?;
        *self.file.borrow_mut() = (!journal.is_empty()).then(|| journal.to_json().to_string());
        self.step()
    }
}

impl AttendedSite for Model {
    async fn look(&self) -> ToolResult<Layout> {
        self.step()?;
        if self.is_blind.get() {
            return Err(ToolError::Exit(8));
        }
        let layout = self.layout.borrow().clone();
        if let Some(next) = self.next_layout.take() {
            self.layout.replace(next);
        }
        Ok(layout)
    }

    async fn live_brokers(&self) -> ToolResult<BTreeSet<i32>> {
        self.step().map(|()| self.layout.borrow().live_brokers())
    }

    async fn elect(&self, partitions: &[TopicPartition]) -> ToolResult<usize> {
        self.step().map(|()| partitions.len())
    }

    async fn reports(&self) -> Reports {
        Reports::new()
    }

    fn note(&self, text: &str) {
        self.lines.borrow_mut().push(text.to_owned());
    }

    async fn pause(&self, progress: &Progress) {
        self.lines
            .borrow_mut()
            .extend(progress.stalls.iter().cloned().chain([progress.to_string()]));
        self.pauses.set(self.pauses.get() + 1);
        if let Some((_, stop)) = self
            .interrupt
            .get()
            .filter(|(pause, _)| *pause == self.pauses.get())
        {
            self.stop.set(Some(stop));
        }
        assert!(self.moving().len() <= THROTTLED.moves_per_broker);
        for moving in self.moving().iter().filter(|_| !self.is_stuck.get()) {
            if self.must_throttle.get() {
                let list = self.configs.borrow()
                    [&(Owner::Topic(moving.name.topic.clone()), FOLLOWERS.to_owned())]
                    .clone();
                assert!(list.contains(&format!("{}:3", moving.name.partition)));
                assert!(&*moving.name.topic != "a" || list.contains("5:2"));
            }
            self.edit(&moving.name, |it| {
                it.replicas
                    .iter_mut()
                    .for_each(|replica| replica.bytes = moving.bytes.min(replica.bytes + GIB));
                if it.replicas.iter().all(|replica| replica.bytes == moving.bytes) {
                    (it.adding, it.removing, it.isr) = (Vec::new(), Vec::new(), it.brokers());
                    it.leader = it.isr.first().copied();
                }
            });
        }
    }

    fn stop(&self) -> Option<Stop> {
        self.stop.get()
    }

    fn elapsed(&self) -> Duration {
        Duration::from_secs(self.pauses.get())
    }
}

/// Returns `None` if the run needs fewer steps.
fn killed_after(steps: usize) -> Option<Model> {
    let model = Model::new();
    model.steps_left.set(Some(steps));
    model.execute(&model.changes(), THROTTLED).err()?;
    model.steps_left.set(None);
    Some(model)
}

fn interrupted(stop: Stop) -> Model {
    let model = Model::new();
    model.interrupt.set(Some((1, stop)));
    model.execute(&model.changes(), THROTTLED).unwrap();
    model.stop.set(None);
    model
}

#[test]
fn kill_at_any_step_leaves_nothing_behind_after_the_next_run() {
    let steps = (0..).take_while(|steps| killed_after(*steps).is_some()).count();
    assert!(steps > 50);
    for step in 0..steps {
        for pace in [
            ADAPTIVE,
            Pace {
                bytes_per_second: Some(5),
                ..THROTTLED
            },
        ] {
            let model = killed_after(step).unwrap();
            // The second run is killed too.
            model.steps_left.set(Some(step * 7 % 40));
            let _ = model.execute(&model.changes(), pace);
            model.steps_left.set(None);
            model.execute(&model.changes(), pace).unwrap();
            model.assert_clean();
            assert!(model.changes().iter().all(|it| it.moves.is_empty()));
        }
        let model = killed_after(step).unwrap();
        model.execute(&[], ADAPTIVE).unwrap();
        model.assert_clean();
        let model = killed_after(step).unwrap();
        model.cancel().unwrap();
        model.assert_clean();
    }
}

#[test]
fn first_interrupt_lets_the_running_moves_end_and_the_second_does_not() {
    let model = interrupted(Stop::AfterRunningMoves);
    model.assert_clean();
    assert_eq!(model.changes().iter().flat_map(|it| &it.moves).count(), 4);
    let model = interrupted(Stop::Now);
    assert_eq!((&model.configs, model.moving().len()), (&Model::new().configs, 2));
    assert_eq!(model.cancel().unwrap().reverted, 2);
    model.assert_clean();
}

#[test]
fn cancel_spares_the_moves_of_others_and_the_only_replica_in_sync() {
    let model = interrupted(Stop::Now);
    let moving = model.moving();
    model.edit(&moving[0].name, |it| (it.leader, it.isr) = (Some(3), vec![3]));
    model.edit(&moving[1].name, |it| it.replicas.reverse());
    let tally = model.cancel().unwrap();
    assert_eq!(
        (tally.reverted, Vec::from_iter(tally.refusals.keys())),
        (0, vec![&moving[0].name])
    );
    assert_eq!(model.moving().len(), 2);
}

#[test]
fn cancel_needs_an_old_replica_that_is_online_and_in_sync_just_before() {
    let model = interrupted(Stop::Now);
    let moving = model.moving();
    model.edit(&moving[0].name, |it| {
        let all = it.replicas.iter_mut().chain(&mut it.removing);
        all.for_each(|replica| replica.is_offline = replica.broker != 3);
        it.leader = Some(3);
        it.isr.push(3);
    });
    let seen = model.layout.borrow().clone();
    model.edit(&moving[1].name, |it| (it.leader, it.isr) = (Some(3), vec![3]));
    model.next_layout.replace(Some(model.layout.replace(seen)));
    let tally = model.cancel().unwrap();
    assert_eq!(
        (tally.reverted, tally.refusals.len(), model.moving().len()),
        (0, 2, 2)
    );
}

/// A run that was killed while its throttles were set and its first moves ran.
fn killed_while_moving() -> Model {
    let mut models = (0..).map_while(killed_after);
    models.find(|model| model.moving().len() == 2).unwrap()
}

#[test]
fn throttles_are_removed_although_no_look_succeeds() {
    let model = killed_while_moving();
    model.is_blind.set(true);
    assert!(model.execute(&[], ADAPTIVE).is_err());
    assert_eq!(model.configs, Model::new().configs);
}

#[test]
fn what_others_have_changed_meanwhile_is_neither_destroyed_nor_revived() {
    let model = killed_while_moving();
    let rate = |id| (Owner::Broker(id), "leader.replication.throttled.rate".to_owned());
    let list = (Owner::Topic("a".into()), FOLLOWERS.to_owned());
    let mut configs = model.configs.take();
    configs.remove(&rate(1));
    configs.insert(rate(2), "88".to_owned());
    assert_ne!(configs[&list], "5:2");
    configs.insert(list.clone(), configs[&list].replace("5:2", "4:0"));
    model.configs.replace(configs);
    model.cancel().unwrap();
    let theirs = [(rate(2), "88".to_owned()), (list, "4:0".to_owned())];
    assert_eq!(model.configs.take(), BTreeMap::from(theirs));
}

#[test]
fn broker_that_lags_does_not_make_our_throttles_look_like_those_of_others() {
    let model = Model::new();
    model.stale_configs.replace(Some(Model::new().configs.take()));
    model.execute(&model.changes(), THROTTLED).unwrap();
    model.assert_clean();
}

#[test]
fn refused_throttle_starts_no_move_and_leaves_nothing_behind() {
    let model = Model::new();
    model.locked.replace(Some(Owner::Broker(2)));
    assert!(model.execute(&model.changes(), THROTTLED).is_err());
    model.assert_clean();
}

#[test]
fn config_that_cannot_be_restored_holds_back_neither_the_others_nor_the_moves() {
    let model = killed_while_moving();
    model.locked.replace(Some(Owner::Broker(0)));
    assert!(model.execute(&model.changes(), ADAPTIVE).is_err());
    assert_eq!(model.moving(), []);
    let mut configs = model.configs.borrow().clone();
    configs.retain(|(owner, _), _| *owner != Owner::Broker(0));
    assert_eq!(configs, Model::new().configs.take());
    model.locked.take();
    model.cancel().unwrap();
    model.assert_clean();
}

#[test]
fn partition_that_has_changed_since_the_plan_is_left_alone() {
    let model = Model::new();
    let changes = Vec::from_iter(
        model
            .changes()
            .into_iter()
            .filter(|it| !it.moves.is_empty())
            .take(3),
    );
    model.edit(&changes[0].partition, |it| it.leader = None);
    model.edit(&changes[1].partition, |it| it.replicas.reverse());
    model.edit(&changes[2].partition, |it| {
        it.adding = vec![it.replicas[1].broker]
    });
    let before = model.layout.borrow().clone();
    model.execute(&changes, THROTTLED).unwrap();
    assert_eq!(*model.layout.borrow(), before);
}

#[test]
fn no_move_starts_towards_a_broker_that_is_down_or_brimful() {
    for is_down in [true, false] {
        let model = Model::new();
        let changes = Vec::from_iter(model.changes().into_iter().filter(|it| !it.moves.is_empty()));
        model.layout.borrow_mut().brokers[3].is_live = !is_down;
        model.layout.borrow_mut().brokers[3].disks[0].total_bytes = (!is_down).then_some(2 * GIB);
        model.execute(&changes, THROTTLED).unwrap();
        assert_eq!(model.pauses.get(), 0);
    }
}

#[test]
fn throttle_of_a_broker_that_is_down_is_restored_after_its_return() {
    let model = killed_after(30).unwrap();
    model.layout.borrow_mut().brokers[1].is_live = false;
    model.cancel().unwrap();
    assert!(model.file.borrow().as_ref().unwrap().contains("\"77\""));
    model.layout.borrow_mut().brokers[1].is_live = true;
    model.execute(&[], ADAPTIVE).unwrap();
    model.assert_clean();
}

#[test]
fn progress_has_rate_and_time_left_and_names_a_stall_once() {
    // The model copies as fast with a throttle as without, like the first fetches of a broker.
    for (pace, outlook) in [
        (ADAPTIVE, "2.0 GiB/s, 5 s left"),
        (THROTTLED, "1000 B/s, 124 days left"),
    ] {
        let model = Model::new();
        model.execute(&model.changes(), pace).unwrap();
        let expected = format!("2.0 GiB of 12.0 GiB, 6 to go, {outlook}");
        assert_eq!(model.lines.borrow()[1], expected);
    }
    let model = Model::new();
    model.is_stuck.set(true);
    model.interrupt.set(Some((200, Stop::Now)));
    model.execute(&model.changes(), THROTTLED).unwrap();
    assert_eq!(
        model
            .lines
            .borrow()
            .iter()
            .filter(|line| line.contains("no progress"))
            .count(),
        2
    );
}

proptest::proptest! {
    #[test]
    fn damaged_journal_never_panics(position in 0..2000_usize, text in "\\PC{0,6}") {
        let mut file = killed_after(30).unwrap().file.take().unwrap();
        let position = position % file.len();
        file.replace_range(position..=position, &text);
        if let Some(journal) = file.parse().ok().as_ref().and_then(Journal::from_json) {
            assert_eq!(Journal::from_json(&journal.to_json()), Some(journal));
        }
    }
}
