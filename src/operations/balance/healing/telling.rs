//! Gives the broker the healer's report, and writes what is new in it to the log and the audit trail.

use std::collections::BTreeSet;
use std::mem::discriminant;

use super::Task;
use kavka_activity::healing_link::HealingLink;
use kavka_concepts::activity::changes::{Actor, Change, ChangeOutcome, Deed, ResourceKind};
use kavka_concepts::self_healing::{HEALER_CLIENT_ID, HealingMode, HealingReport, HealingStage, HealingTask};
use kavka_shell::units::{bytes, counted, duration};
use kavka_telemetry::{debug, info};

/// A fail-over of the controller makes a round or two fail, which nobody needs to know.
const FAILURES_TOLERATED: usize = 3;

pub(super) struct Teller<'a> {
    link: &'a HealingLink,
    audit: &'a dyn Fn(Change),
    tasks: Vec<HealingTask>,
    last_ended: Option<(String, i64)>,
    failures_in_a_row: usize,
}

impl<'a> Teller<'a> {
    pub(super) fn new(link: &'a HealingLink, audit: &'a dyn Fn(Change)) -> Self {
        Self {
            link,
            audit,
            tasks: Vec::new(),
            last_ended: None,
            failures_in_a_row: 0,
        }
    }

    /// Takes up the tasks of a former healer, so that their end is told even if no move is left.
    pub(super) fn resume(&mut self, tasks: &BTreeSet<Task>) {
        if self.tasks.is_empty() {
            self.tasks
                .extend(tasks.iter().map(|&(purpose, broker)| HealingTask {
                    purpose,
                    broker,
                    stage: HealingStage::Running {
                        partitions: 0,
                        bytes: 0,
                    },
                    unmovable: None,
                }));
        }
    }

    pub(super) fn tell(&mut self, mut report: HealingReport, now_ms: i64) {
        let is_same = |one: &HealingTask, other: &HealingTask| {
            (one.purpose, one.broker) == (other.purpose, other.broker)
        };
        for old in &self.tasks {
            let new = report.all_tasks().find(|it| is_same(it, old));
            match (&old.stage, new) {
                (HealingStage::Running { .. }, None) if report.mode == HealingMode::On => {
                    self.last_ended = Some((old.aim(), now_ms));
                    self.record(old, "has ended".to_owned());
                }
                (_, None) => self.record(old, "is dropped".to_owned()),
                _ => {}
            }
        }
        for new in report.all_tasks() {
            let old = self.tasks.iter().find(|it| is_same(it, new));
            if old.is_none_or(|old| discriminant(&old.stage) != discriminant(&new.stage)) {
                self.record(new, news(&new.stage, now_ms));
            }
        }
        self.tasks = report.all_tasks().cloned().collect();
        report.last_ended.clone_from(&self.last_ended);
        self.failures_in_a_row = 0;
        *self.link.report.lock() = Some(report);
    }

    pub(super) fn tell_failure(&mut self, failure: &str) {
        debug!("A round of self-healing has failed: {failure}");
        self.failures_in_a_row += 1;
        if self.failures_in_a_row == FAILURES_TOLERATED + 1 {
            info!("Self-healing keeps failing: {failure}");
        }
        let mode = self.link.orders.borrow().mode;
        if let Some(report) = &mut *self.link.report.lock() {
            report.mode = mode;
            report.failure = (self.failures_in_a_row > FAILURES_TOLERATED).then(|| failure.to_owned());
        }
    }

    fn record(&self, task: &HealingTask, news: String) {
        (self.audit)(Change {
            actor: Actor {
                client_id: HEALER_CLIENT_ID.to_owned(),
                ..Actor::default()
            },
            deed: Deed {
                action: "self-healing".to_owned(),
                kind: task
                    .broker()
                    .map_or(ResourceKind::Cluster, |_| ResourceKind::Node),
                name: task.broker().map(|id| id.to_string()).unwrap_or_default(),
                values: vec![("task".to_owned(), format!("{}: {news}", task.aim()))],
                ..Deed::default()
            },
            outcome: ChangeOutcome::Done,
            ..Change::default()
        });
    }
}

fn news(stage: &HealingStage, now_ms: i64) -> String {
    let amount = |partitions: &usize, size: &u64| {
        format!("{} with {}", counted(*partitions, "partition"), bytes(*size))
    };
    match stage {
        HealingStage::Due { at_ms } => {
            format!("begins in {}", duration(at_ms.saturating_sub(now_ms).max(1000)))
        }
        HealingStage::Waiting { reason } => format!("waits. {reason}"),
        HealingStage::Running { partitions, bytes } => format!("moves {}", amount(partitions, bytes)),
        HealingStage::Proposed { partitions, bytes } => format!("would move {}", amount(partitions, bytes)),
    }
}
