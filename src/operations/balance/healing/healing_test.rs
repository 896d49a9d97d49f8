use std::collections::BTreeSet;

use super::*;
use crate::differences::{Settings, compare_settings};
use crate::executor::Refusals;
use crate::executor::journal::Journal;
use crate::layout::{Broker, Retention};
use crate::planner::{Bounds, Change, Scope, plan_within};
use crate::test_support::{GIB, applied, broker, partition};
use kavka_concepts::node_report::{NodeReport, NodeTrouble, Partition, TroubleKind};
use kavka_concepts::self_healing::HealingStage;

const ROUND: Duration = Duration::from_secs(30);

/// A cluster in which each move has ended by the next round.
struct Model {
    survey: Survey,
    decider: Decider,
    journal: Journal,
    moved: Vec<Change>,
    stages: Vec<(Task, HealingStage)>,
}

impl Model {
    /// The brokers take turns in `racks` racks. The first `used` of them have 24 partitions of 1 GiB.
    fn new(count: i32, used: i32, racks: Option<i32>) -> Self {
        let brokers = (0..count).map(|id| broker(id, racks.map(|racks| id % racks), &[100 * GIB]));
        let replicas = |index: i32| [index % used, (index + 1) % used, (index + 2) % used];
        let partitions = (0..24).map(|index| partition("t", index, GIB, &replicas(index)));
        let layout = Layout::new(brokers.collect(), partitions.collect());
        let orders = HealingOrders {
            mode: HealingMode::On,
            delay: ROUND * 60,
            deletion_delay: ROUND * 2,
            running: layout.live_brokers(),
            ..HealingOrders::default()
        };
        let registered = layout.brokers.iter().map(|it| (it.id, it.rack.clone())).collect();
        Self {
            survey: Survey {
                layout,
                registered,
                orders,
                ..Survey::default()
            },
            decider: Decider::default(),
            journal: Journal::default(),
            moved: Vec::new(),
            stages: Vec::new(),
        }
    }

    fn set_running(&mut self, id: i32, is_running: bool) {
        let Survey {
            layout,
            orders,
            registered,
            ..
        } = &mut self.survey;
        layout.brokers.retain(|it| it.id != id);
        orders.running.remove(&id);
        if is_running {
            let rack = registered[&id].clone();
            layout.brokers.push(Broker {
                rack,
                ..broker(id, None, &[100 * GIB])
            });
            orders.running.insert(id);
        }
    }

    /// Brings the sums and the states of the replicas in line with the brokers and the assignments.
    fn refresh(&mut self) {
        let layout = &mut self.survey.layout;
        layout.brokers.retain(|it| it.is_live);
        let live = layout.live_brokers();
        for partition in &mut layout.partitions {
            for replica in &mut partition.replicas {
                replica.is_offline = !live.contains(&replica.broker);
                replica.disk = (!replica.is_offline).then_some(0);
            }
            partition.isr = Vec::from_iter(partition.brokers().into_iter().filter(|id| live.contains(id)));
            partition.leader = partition.isr.first().copied();
        }
        for broker in &mut layout.brokers {
            let count = layout
                .partitions
                .iter()
                .filter(|it| it.brokers().contains(&broker.id))
                .count();
            (broker.disks[0].replica_count, broker.disks[0].replica_bytes) = (count, count as u64 * GIB);
        }
        layout.brokers = Layout::new(layout.brokers.clone(), layout.partitions.clone()).brokers;
    }

    /// Returns how many replicas have moved.
    fn run_minutes(&mut self, minutes: u32) -> usize {
        let before = self.moved.len();
        for _ in 0..minutes * 2 {
            self.refresh();
            let decision = self
                .decider
                .decide(&self.survey, ROUND, &mut self.journal, Refusals::new());
            let tasks = decision
                .needs
                .into_iter()
                .map(|it| (it.task, it.into_task(0).stage));
            let starting = decision.starting;
            self.stages = tasks.collect();
            self.journal.started = starting
                .iter()
                .map(|it| (it.partition.clone(), it.after.clone()))
                .collect();
            self.survey.layout = applied(&self.survey.layout, &starting);
            self.moved.extend(starting);
        }
        self.moved[before..].iter().map(|it| it.moves.len()).sum()
    }

    fn count(&self, id: i32) -> usize {
        let partitions = self.survey.layout.partitions.iter();
        partitions.filter(|it| it.brokers().contains(&id)).count()
    }

    #[track_caller]
    fn assert_waits(&self, text: &str) {
        let says = |(_, stage): &(Task, HealingStage)| matches!(stage, HealingStage::Waiting { reason } if reason.contains(text));
        assert!(self.stages.iter().any(says), "{:?}", self.stages);
    }
}

fn with_dead(count: i32, racks: Option<i32>, dead: &[i32]) -> Model {
    let mut model = Model::new(count, count, racks);
    dead.iter().for_each(|id| model.set_running(*id, false));
    model
}

#[test]
fn dead_broker_is_rebuilt_in_its_rack_after_the_delay_and_not_before() {
    let mut model = with_dead(6, Some(3), &[0]);
    assert_eq!(model.run_minutes(30), 0);
    assert_eq!(
        model.stages,
        [(
            (HealingPurpose::RebuildBroker, 0),
            HealingStage::Due { at_ms: 30_000 }
        )]
    );
    assert_eq!(model.run_minutes(600), 12);
    assert_eq!((model.count(0), model.count(3), model.stages.len()), (0, 24, 0));
}

#[test]
fn return_of_a_broker_or_a_frozen_healer_does_not_shorten_the_delay() {
    let mut model = with_dead(4, None, &[0]);
    model.run_minutes(29);
    model.set_running(0, true);
    model.run_minutes(1);
    model.set_running(0, false);
    model.run_minutes(1);
    model
        .decider
        .decide(&model.survey, ROUND * 600, &mut model.journal, Refusals::new());
    assert_eq!(model.run_minutes(25), 0);
}

#[test]
fn it_waits_and_says_why() {
    let mut in_maintenance = with_dead(4, None, &[0]);
    in_maintenance.survey.orders.in_maintenance.insert(0);
    let mut without_room = with_dead(4, None, &[0]);
    for broker in &mut without_room.survey.layout.brokers {
        broker.disks[0].total_bytes = Some(22 * GIB);
    }
    let mut forgetful = with_dead(5, None, &[0]);
    let retention = |ms| Retention {
        ms,
        bytes: u64::MAX,
        is_compacted: false,
        lacks_tiers: false,
    };
    forgetful.survey.layout.partitions.truncate(1);
    let retentions = [
        (1, retention(9)),
        (2, retention(9)),
        (3, retention(8)),
        (4, retention(1)),
    ];
    forgetful
        .survey
        .layout
        .retentions
        .insert("t".into(), retentions.into());
    let mut busy = with_dead(4, None, &[0]);
    busy.survey.layout.partitions[1].adding.push(3);
    for (mut model, text) in [
        (with_dead(3, None, &[0]), "nowhere to move"),
        (with_dead(6, Some(3), &[0, 3]), "whole rack rack0"),
        (with_dead(4, Some(3), &[2]), "whole rack rack2"),
        (with_dead(6, None, &[0, 2, 4]), "3 of 6 brokers"),
        (in_maintenance, "maintenance"),
        (without_room, "beyond 80 %"),
        (forgetful, "for less time"),
        (busy, "Somebody else is moving 1 partition, such as t-1"),
    ] {
        assert_eq!(model.run_minutes(100), 0, "{text}");
        model.assert_waits(text);
    }
}

#[test]
fn partition_stays_while_it_is_damaged_or_has_no_leader() {
    let mut model = with_dead(6, None, &[0]);
    model.survey.layout.partitions[4].replicas.drain(..2);
    let kind = TroubleKind::DamagedRange {
        partition: Partition("t".to_owned(), 0),
        first_offset: 0,
        end_offset: 1,
        is_gap: false,
        is_in_store: Some(false),
    };
    let troubles = vec![NodeTrouble { since_ms: None, kind }];
    model.survey.reports.insert(
        1,
        NodeReport {
            troubles,
            ..NodeReport::default()
        },
    );
    assert_eq!((model.run_minutes(100), model.count(0)), (10, 2));
    model.assert_waits("t-0 has damaged records");
}

#[test]
fn broker_in_maintenance_gets_nothing_and_stalls_nothing() {
    let mut model = Model::new(7, 5, None);
    model.survey.orders.in_maintenance.insert(6);
    model.set_running(0, false);
    model.run_minutes(100);
    assert_eq!((model.count(0), model.count(6)), (0, 0));
    assert!(model.count(5) >= 14);
}

#[test]
fn new_broker_is_filled_by_moves_to_it_alone() {
    let mut model = Model::new(6, 5, None);
    assert_eq!((model.run_minutes(2), model.run_minutes(600)), (0, 12));
    assert_eq!(BTreeSet::from_iter((0..6).map(|id| model.count(id))), [12].into());
}

#[test]
fn next_healer_goes_on_without_waiting_for_the_delay_again() {
    for (mut model, minutes, id, wanted) in [
        (with_dead(4, None, &[0]), 31, 0, 0),
        (Model::new(4, 3, None), 4, 3, 18),
    ] {
        model.run_minutes(minutes);
        assert_ne!(model.count(id), wanted);
        let stored = Stored::read(Some("7 {}"));
        let stored = Stored {
            tasks: model.decider.tasks().clone(),
            ..stored
        };
        model.decider = Decider::default();
        model.decider.resume(&Stored::read(Some(&stored.text(0))).tasks);
        model.run_minutes(10);
        assert_eq!(model.count(id), wanted);
    }
}

#[test]
fn broker_that_keeps_dying_is_filled_ever_more_rarely() {
    let (mut model, mut fills) = (Model::new(4, 4, None), 0);
    for _ in 0..12 {
        model.set_running(0, false);
        model.run_minutes(60);
        model.set_running(0, true);
        fills += usize::from(model.run_minutes(60) > 0);
    }
    assert_eq!(fills, 1);
    model.run_minutes(24 * 60);
    assert_eq!(model.count(0), 18);
}

#[test]
fn broker_that_a_person_has_emptied_stays_empty_for_a_day() {
    let mut model = Model::new(4, 4, None);
    model.run_minutes(5);
    model.survey.layout = Model::new(4, 3, None).survey.layout;
    assert_eq!((model.run_minutes(23 * 60), model.run_minutes(2 * 60)), (0, 18));
}

#[test]
fn full_disk_is_relieved_once_and_not_filled_again() {
    let mut model = Model::new(4, 4, None);
    let disk = &mut model.survey.layout.brokers[0].disks[0];
    (disk.other_bytes, disk.is_alone) = (72 * GIB, true);
    assert_eq!((model.run_minutes(3), model.run_minutes(3000)), (0, 10));
}

#[test]
fn broker_is_not_filled_for_the_sake_of_a_little_room() {
    for (other_gib, moves) in [(75, 0), (65, 15)] {
        let mut model = Model::new(4, 3, None);
        let disk = &mut model.survey.layout.brokers[3].disks[0];
        (disk.other_bytes, disk.is_alone) = (other_gib * GIB, true);
        assert_eq!(model.run_minutes(600), moves);
    }
}

#[test]
fn replica_that_waits_for_its_deletion_calls_for_no_further_relief() {
    let mut model = Model::new(4, 4, None);
    model.refresh();
    let (survey, mut watch) = (&mut model.survey, watch::Watch::default());
    let mut is_full = |survey: &Survey| {
        watch.observe(survey, ROUND, &Journal::default(), &BTreeSet::new());
        watch.holds(&watch::Condition::DiskFull(0))
    };
    let disk = &mut survey.layout.brokers[0].disks[0];
    (disk.other_bytes, disk.is_alone) = (72 * GIB, true);
    survey.layout.partitions[0].replicas[0].bytes = GIB;
    assert!(is_full(survey));
    // The metadata is older than the broker's answer, and still names the replica.
    let disk = &mut survey.layout.brokers[0].disks[0];
    (disk.other_bytes, disk.replica_bytes) = (73 * GIB, 17 * GIB);
    survey.layout.partitions[0].replicas[0].disk = None;
    assert!(!is_full(survey));
}

#[test]
fn disk_that_refuses_appends_gives_away_replicas_that_have_withdrawn() {
    let Survey { mut layout, .. } = Model::new(4, 4, None).survey;
    let (id, path) = (layout.brokers[0].id, layout.brokers[0].disks[0].path.clone());
    layout.brokers[0].disks[0].is_alone = true;
    for partition in &mut layout.partitions {
        partition.isr.retain(|it| *it != id);
        partition.leader = partition.isr.first().copied();
        for replica in &mut partition.replicas {
            replica.is_offline = replica.broker == id;
        }
    }
    let kind = TroubleKind::DiskFull {
        path,
        shortage: Default::default(),
    };
    let troubles = vec![NodeTrouble { kind, since_ms: None }];
    let report = NodeReport {
        troubles,
        ..NodeReport::default()
    };
    survey::heed_full_disks(&mut layout, &[(id, report)].into());
    let bounds = Bounds {
        scope: Scope::FullDisks([id].into()),
        ..Bounds::default()
    };
    let plan = plan_within(&layout, &Default::default(), &bounds);
    assert!(!plan.changes.is_empty());
    assert!(plan.changes.iter().all(|it| !it.after.contains(&id)));
}

#[test]
fn dry_run_only_says_what_it_would_do() {
    let mut model = with_dead(4, None, &[0]);
    model.survey.orders.mode = HealingMode::DryRun;
    assert_eq!(model.run_minutes(100), 0);
    let stage = HealingStage::Proposed {
        partitions: 18,
        bytes: 18 * GIB,
    };
    assert_eq!(model.stages, [((HealingPurpose::RebuildBroker, 0), stage)]);
    model.survey.orders.mode = HealingMode::On;
    assert!(model.run_minutes(1) > 0);
}

#[test]
fn own_move_is_cancelled_if_it_is_off_or_the_target_is_dead_unless_that_costs_a_copy() {
    let cancels = |mode, isr: &[i32], is_target_dead: bool| {
        let mut model = Model::new(5, 3, None);
        model.refresh();
        model.survey.orders.mode = mode;
        let moving = &mut model.survey.layout.partitions[0];
        moving.removing = partition("t", 0, GIB, &[1, 2]).replicas;
        moving.replicas = partition("t", 0, GIB, &[0, 3, 4]).replicas;
        (moving.adding, moving.isr, moving.replicas[2].is_offline) =
            (vec![3, 4], isr.to_vec(), is_target_dead);
        model
            .journal
            .started
            .insert(moving.name.clone(), moving.brokers());
        let mut round = || {
            model
                .decider
                .decide(&model.survey, ROUND, &mut model.journal, Refusals::new())
                .cancelling
                .len()
        };
        [(); 5].map(|()| round())
    };
    assert_eq!(cancels(HealingMode::On, &[0, 1, 2], false), [0; 5]);
    assert_eq!(cancels(HealingMode::On, &[0, 1, 2], true), [0, 0, 0, 0, 1]);
    assert_eq!(cancels(HealingMode::Off, &[0], false), [1; 5]);
    assert_eq!(cancels(HealingMode::Off, &[0, 3], false), [0; 5]);
}

#[test]
fn stored_journal_cannot_name_other_configs() {
    let stake = |name| format!(r#"{{"topic":"t","name":"{name}","earlier":null,"ours":["1"]}}"#);
    let stakes = ["retention.ms", "leader.replication.throttled.replicas"]
        .map(stake)
        .join(",");
    let text = format!(r#"3 {{"version":1,"throttles":[{stakes}],"cordons":[],"started":[]}}"#);
    let stored = Stored::read(Some(&text));
    let names = Vec::from_iter(stored.journal.throttles.keys().map(|(_, name)| name.as_str()));
    assert_eq!(
        (stored.revision, names),
        (3, vec!["leader.replication.throttled.replicas"])
    );
}

/// Its partition 0 is on the dead brokers 1 and 2, and is being rebuilt on 3 and on the dead broker 4.
fn with_stuck_rebuild() -> Model {
    let mut model = Model::new(12, 12, None);
    model.survey.layout.partitions.truncate(1);
    model.survey.layout.partitions[0] = partition("t", 0, GIB, &[0, 3, 4]);
    model.set_running(4, false);
    model.refresh();
    let moving = &mut model.survey.layout.partitions[0];
    moving.removing = partition("t", 0, GIB, &[1, 2]).replicas;
    moving.adding = vec![3, 4];
    model
}

#[test]
fn stuck_move_that_has_made_a_copy_gets_another_target() {
    let mut model = with_stuck_rebuild();
    model
        .journal
        .started
        .insert(model.survey.layout.partitions[0].name.clone(), vec![0, 3, 4]);
    let mut rounds = (0..70).map(|_| {
        model
            .decider
            .decide(&model.survey, ROUND, &mut model.journal, Refusals::new())
    });
    let decision = rounds
        .find(|it| it.starting.len() + it.cancelling.len() > 0)
        .unwrap();
    assert_eq!(
        (&decision.starting[0].before, decision.cancelling.len()),
        (&vec![0, 3, 4], 0)
    );
    assert!(!decision.starting[0].after.contains(&4));
}

#[test]
fn persons_move_to_a_dead_broker_holds_only_its_own_partition() {
    let mut model = with_dead(5, None, &[0]);
    model.survey.layout.partitions[0].adding.push(0);
    model.run_minutes(100);
    assert_eq!(model.count(0), 1);
    model.assert_waits("t-0 is being moved already");
}

#[test]
fn fill_that_has_lost_some_changes_goes_on() {
    let mut model = Model::new(4, 3, None);
    let mut has_lost = false;
    for _ in 0..40 {
        model.refresh();
        let mut starting = model
            .decider
            .decide(&model.survey, ROUND, &mut model.journal, Refusals::new())
            .starting;
        if !has_lost && !starting.is_empty() {
            starting.retain(|it| it.moves.is_empty());
            has_lost = true;
        }
        model.survey.layout = applied(&model.survey.layout, &starting);
    }
    assert_eq!(model.count(3), 18);
}

#[test]
fn own_copy_between_disks_stays_its_own_across_a_restart() {
    let mut model = Model::new(4, 4, None);
    let name = model.survey.layout.partitions[0].name.clone();
    model.journal.started.insert(name.clone(), vec![0, 1, 2]);
    for is_running in [true, false, false, true] {
        model.set_running(0, is_running);
        model.refresh();
        model.survey.layout.partitions[0].replicas[0].future = is_running.then_some((0, 1));
        model
            .decider
            .decide(&model.survey, ROUND, &mut model.journal, Refusals::new());
        assert_eq!(model.journal.started.contains_key(&name), is_running);
    }
}

fn with_other_limit_on(model: &mut Model, id: i32) {
    let limit = |value: &str| Settings::from([("message.max.bytes", value.to_owned())]);
    let others = Vec::from_iter(model.survey.registered.keys().copied().filter(|it| *it != id));
    let kinds = [(limit("5"), others), (limit("1"), vec![id])];
    compare_settings(&mut model.survey.layout, &[("t".to_owned(), kinds.into())].into());
}

#[test]
fn broker_that_differs_is_not_filled_but_takes_lost_replicas_as_a_follower() {
    let mut model = Model::new(4, 3, None);
    with_other_limit_on(&mut model, 3);
    assert_eq!(model.run_minutes(100), 0);
    model.assert_waits("On broker 3, t would have message.max.bytes=1 instead of 5.");

    model.set_running(0, false);
    assert_eq!((model.run_minutes(100), model.count(3)), (24, 24));
    let mut partitions = model.survey.layout.partitions.iter();
    assert!(partitions.all(|it| it.replicas[2].broker == 3));
}

#[test]
fn rebuild_and_relief_prefer_the_brokers_that_do_not_differ() {
    let mut dead = Model::new(5, 3, None);
    dead.survey.layout.partitions.truncate(6);
    dead.set_running(0, false);
    let mut full = Model::new(5, 4, None);
    let disk = &mut full.survey.layout.brokers[0].disks[0];
    (disk.other_bytes, disk.is_alone) = (72 * GIB, true);
    for mut model in [dead, full] {
        with_other_limit_on(&mut model, 4);
        assert!(model.run_minutes(100) > 0);
        assert_eq!(model.count(4), 0);
    }
}

#[test]
fn broker_without_tiered_storage_gets_no_tiered_replica() {
    let mut model = Model::new(4, 3, None);
    let retention = |id| Retention {
        ms: 1,
        bytes: 1,
        is_compacted: false,
        lacks_tiers: id == 3,
    };
    let retentions = (0..4).map(|id| (id, retention(id))).collect();
    model.survey.layout.retentions.insert("t".into(), retentions);
    model.set_running(0, false);
    assert_eq!(model.run_minutes(100), 0);
    model.assert_waits("Broker 3 lacks the tiered storage that t needs.");
}

#[test]
fn partitions_are_spread_once_all_brokers_have_racks() {
    let mut model = Model::new(6, 6, None);
    for id in 0..6 {
        assert_eq!(model.run_minutes(10), 0);
        model.survey.layout.brokers[id].rack = Some(format!("rack{}", id / 2));
    }
    // Three neighbours are in only two racks, so each partition needs one move.
    assert_eq!(model.run_minutes(600), 24);
    for partition in &model.survey.layout.partitions {
        assert_eq!(
            BTreeSet::from_iter(partition.brokers().iter().map(|id| id / 2)).len(),
            3
        );
    }
    assert_eq!(model.stages, []);
}

#[test]
fn forecast_is_that_of_the_plan() {
    let mut model = with_dead(4, None, &[0]);
    model.survey.layout.partitions[0] = partition("t", 0, GIB, &[0, 1, 2, 3]);
    model.survey.layout.partitions[4] = partition("t", 4, GIB, &[0, 1, 2, 3]);
    model.refresh();
    let mut forecast = |survey: &Survey| {
        let mut decision = model
            .decider
            .decide(survey, ROUND, &mut model.journal, Refusals::new());
        decision.needs.remove(0).into_task(0)
    };
    let task = forecast(&model.survey);
    assert!(matches!(task.stage, HealingStage::Due { .. }));
    assert_eq!(task.unmovable.unwrap().partitions, 2);

    model
        .survey
        .layout
        .partitions
        .retain(|it| it.brokers() == [0, 1, 2]);
    (
        model.survey.orders.in_maintenance,
        model.survey.layout.in_maintenance,
    ) = ([3].into(), [3].into());
    let stage = forecast(&model.survey).stage;
    let names_it = |reason: &str| reason.ends_with("Broker 3 could take it, but is in maintenance.");
    assert!(
        matches!(&stage, HealingStage::Waiting { reason } if names_it(reason)),
        "{stage:?}"
    );
}

#[test]
fn fill_ends_when_its_broker_begins_to_differ() {
    let mut model = Model::new(4, 3, None);
    while model.run_minutes(1) == 0 {}
    let count = model.count(3);
    assert!(count < 18);
    with_other_limit_on(&mut model, 3);
    assert_eq!((model.run_minutes(100), model.count(3)), (0, count));
}
