//! Finds the tasks that the cluster needs, and says when each may begin or why it may not. Pure.

use std::collections::BTreeSet;
use std::time::Duration;

use super::watch::{self, Condition, Times, Watch};
use super::{Survey, Task};
use crate::MIN_DIFFERENCE_BYTES;
use crate::layout::{Drain, Layout, PartitionLayout};
use crate::planner::Wishes;
use kavka_concepts::placement::could_be_in_more_racks;
use kavka_concepts::self_healing::{HealingPurpose, HealingStage, HealingTask, NO_BROKER, Unmovable};

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Need {
    pub(super) task: Task,
    pub(super) standing: Standing,
    pub(super) unmovable: Option<Unmovable>,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Standing {
    /// It may begin after this time, which is zero if it may begin now.
    DueIn(Duration),
    Known(HealingStage),
}

impl Standing {
    pub(super) const READY: Self = Self::DueIn(Duration::ZERO);

    pub(super) fn waiting(reason: impl Into<String>) -> Self {
        let reason = reason.into();
        Self::Known(HealingStage::Waiting { reason })
    }
}

impl Need {
    pub(super) fn into_task(self, now_ms: i64) -> HealingTask {
        let (purpose, broker) = self.task;
        let stage = match self.standing {
            Standing::Known(stage) => stage,
            Standing::DueIn(time) => HealingStage::Due {
                at_ms: now_ms.saturating_add(i64::try_from(time.as_millis()).unwrap_or(i64::MAX)),
            },
        };
        HealingTask {
            purpose,
            broker,
            stage,
            unmovable: self.unmovable,
        }
    }
}

pub(super) fn wishes(drain: Drain) -> Wishes {
    Wishes {
        drain,
        min_difference_bytes: MIN_DIFFERENCE_BYTES,
    }
}

pub(super) fn find(survey: &Survey, watch: &Watch, to_fill: &BTreeSet<i32>) -> Vec<Need> {
    let (layout, times) = (&survey.layout, Times::of(&survey.orders));
    let mut found = Vec::new();
    let mut add = |purpose, id, time_left: Result<Duration, String>| {
        let standing = match (&watch.obstacle, time_left) {
            _ if survey.orders.in_maintenance.contains(&id) => Standing::waiting("It is in maintenance."),
            (Some(obstacle), _) => Standing::waiting(obstacle),
            (None, Err(reason)) => Standing::waiting(reason),
            (None, Ok(time)) => Standing::DueIn(time.max(watch.time_left(&Condition::Calm, times.settling))),
        };
        found.push(Need {
            task: (purpose, id),
            standing,
            unmovable: None,
        });
    };
    for id in watch::down_brokers(survey) {
        let time_left = watch.time_left(&Condition::Dead(id), times.delay);
        add(HealingPurpose::RebuildBroker, id, Ok(time_left));
    }
    for id in watch::with_failed_disks(layout) {
        let time_left = watch.time_left(&Condition::DiskFailed(id), times.settling);
        add(HealingPurpose::RebuildDisk, id, Ok(time_left));
    }
    for broker in layout
        .brokers
        .iter()
        .filter(|it| it.disks.iter().any(watch::is_full))
    {
        // Replicas that have left a disk take their space until they are deleted, so until then it may only
        // seem full.
        let time = times.settling.saturating_add(survey.orders.deletion_delay);
        let time_left = watch.time_left(&Condition::DiskFull(broker.id), time);
        if time_left <= times.settling / 2 {
            add(HealingPurpose::RelieveDisk, broker.id, Ok(time_left));
        }
    }
    for &id in to_fill {
        let time_left = time_until_steady(survey, watch).map(|time| time.max(watch.rest_left(id, times)));
        add(HealingPurpose::Fill, id, time_left);
    }
    if lacks_spread_over_racks(layout) {
        add(
            HealingPurpose::SpreadOverRacks,
            NO_BROKER,
            time_until_steady(survey, watch),
        );
    }
    found
}

/// While a broker with replicas has no rack, as amid the roll that gives them racks, the spread is unknown.
fn lacks_spread_over_racks(layout: &Layout) -> bool {
    let open = layout.brokers.iter().filter(|it| it.is_open());
    let open_racks = BTreeSet::from_iter(open.filter_map(|it| it.rack.as_ref()));
    let could_spread = |partition: &PartitionLayout| {
        let racks = partition
            .replicas
            .iter()
            .map(|it| layout.broker(it.broker)?.rack.as_ref());
        could_be_in_more_racks(racks, &open_racks)
    };
    let is_known = layout
        .brokers
        .iter()
        .all(|it| it.rack.is_some() || it.replica_count() == 0);
    open_racks.len() > 1 && is_known && layout.partitions.iter().any(could_spread)
}

/// For what is not urgent, since a plan that is made during a rolling restart would come out uneven. It does
/// not wait for a broker that is in maintenance or past its delay, because that could take for ever.
fn time_until_steady(survey: &Survey, watch: &Watch) -> Result<Duration, String> {
    let (times, mut longest) = (Times::of(&survey.orders), Duration::ZERO);
    let brokers = survey.layout.brokers.iter();
    for broker in brokers.filter(|it| !survey.orders.in_maintenance.contains(&it.id)) {
        if broker.is_live {
            longest = longest.max(watch.time_left(&Condition::Up(broker.id), times.settling));
        } else if !watch
            .time_left(&Condition::Dead(broker.id), times.delay)
            .is_zero()
        {
            return Err(format!("Broker {} is down or does not answer.", broker.id));
        }
    }
    Ok(longest)
}
