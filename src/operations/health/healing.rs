//! What the brokers report of self-healing. Pure.

use std::collections::BTreeSet;

use super::overview::{BrokerState, Overview};
use kavka_concepts::TopicPartition;
use kavka_concepts::node_report::NodeReport;
use kavka_concepts::self_healing::{HealingMode, HealingReport, HealingStage, HealingTask};
use kavka_shell::units::duration;

/// The report of the elected broker, or else of another one that could heal.
#[derive(Debug, Clone, Copy)]
pub struct Healing<'a> {
    pub(crate) broker: i32,
    /// That broker's clock.
    pub(crate) now_ms: i64,
    pub(crate) report: &'a HealingReport,
}

impl<'a> Healing<'a> {
    pub(crate) fn in_report(report: &'a NodeReport) -> Option<Self> {
        Some(Self {
            broker: report.node_id,
            now_ms: report.now_ms,
            report: report.self_healing.as_ref()?,
        })
    }

    pub fn of(reports: impl IntoIterator<Item = &'a NodeReport>) -> Option<Self> {
        let all = reports.into_iter().filter_map(Self::in_report);
        all.min_by_key(|it| (!it.report.is_elected, it.report.mode == HealingMode::Off))
    }

    pub(crate) fn is_at_work(&self) -> bool {
        self.report.mode == HealingMode::On && self.report.is_elected && self.report.failure.is_none()
    }

    /// The tasks that need no person, because they run or will begin.
    pub(crate) fn tasks_in_hand(&self) -> impl Iterator<Item = &'a HealingTask> + use<'a> {
        let is_at_work = self.is_at_work();
        self.report.all_tasks().filter(move |it| {
            is_at_work && matches!(it.stage, HealingStage::Due { .. } | HealingStage::Running { .. })
        })
    }

    pub fn has_task_in_hand(&self) -> bool {
        self.tasks_in_hand().next().is_some()
    }

    /// The partitions whose moves a person should leave alone. A healer that fails looks after none.
    pub fn own_moves(&self) -> BTreeSet<TopicPartition> {
        let moving = self
            .report
            .moving
            .iter()
            .filter(|_| self.report.failure.is_none());
        moving.map(TopicPartition::from).collect()
    }
}

/// As in "on, done by broker 1".
impl std::fmt::Display for Healing<'_> {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.write_str(self.report.mode.name())?;
        if self.report.mode != HealingMode::Off && self.report.is_elected {
            write!(to, ", done by broker {}", self.broker)?;
        }
        match &self.report.last_ended {
            Some((aim, at_ms)) => {
                let age = duration(self.now_ms.saturating_sub(*at_ms));
                write!(to, "; its moves to {aim} ended {age} ago")
            }
            None => Ok(()),
        }
    }
}

impl Overview {
    /// A fenced broker may have old metadata, and think that it is still elected.
    pub(crate) fn reports_of_running(&self) -> impl Iterator<Item = &NodeReport> {
        let running = self
            .brokers
            .values()
            .filter(|it| it.state == BrokerState::Running);
        running.flat_map(|it| &it.report)
    }

    /// It is `None` if no broker can heal, or if this user gets no reports.
    pub fn healing(&self) -> Option<Healing<'_>> {
        Healing::of(self.reports_of_running())
    }
}
