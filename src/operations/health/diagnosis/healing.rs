//! Findings about self-healing, and the advice for what it may handle. Pure.

use std::collections::{BTreeMap, BTreeSet};

use super::Case;
use super::finding::{Finding, Kind, Level};
use super::wording::{listed, named};
use crate::healing::Healing;
use crate::overview::Part;
use kavka_concepts::TopicPartition;
use kavka_concepts::self_healing::{HealingMode, HealingPurpose, HealingStage, HealingTask, SELF_HEALING};
use kavka_shell::units::{bytes, counted, duration};

const NOT_HEALED: &str = "Nothing rebuilds the replicas of a dead broker or a failed disk.";

pub(super) fn findings(case: &Case<'_>) -> Vec<Finding> {
    let Some(healing) = case.overview.healing() else {
        return Vec::from_iter(case.overview.has_ignored_healing.then(|| ignored(case)));
    };
    let tasks = healing.report.all_tasks();
    let mut findings = Vec::from_iter(tasks.map(|task| of_task(case, healing, task)));
    findings.extend(failure(case, healing).or_else(|| not_elected(case, healing)));
    findings.extend(differing_modes(case));
    findings
}

fn set_mode(case: &Case<'_>, mode: &str) -> String {
    case.command(
        "configs",
        &format!("--alter --broker-defaults --add-config {SELF_HEALING}={mode}"),
    )
}

/// One sentence that says what self-healing does about the task, and when.
fn course(healing: Healing<'_>, task: &HealingTask) -> String {
    let aim = match (&task.unmovable, &task.stage) {
        (None, _) | (_, HealingStage::Waiting { .. }) => task.aim(),
        (Some(_), _) => format!("{} only in part", task.aim()),
    };
    let is_on = healing.report.mode == HealingMode::On;
    let will = if is_on { "will" } else { "would" };
    match task.stage {
        HealingStage::Due { at_ms } => match at_ms.saturating_sub(healing.now_ms) {
            left_ms @ 1000.. => format!("Self-healing {will} {aim} in {}.", duration(left_ms)),
            _ => format!("Self-healing {will} {aim} in a moment."),
        },
        HealingStage::Waiting { .. } if is_on => format!("Self-healing waits to {aim}."),
        HealingStage::Waiting { .. } => format!("Self-healing would wait to {aim}."),
        HealingStage::Running { .. } => format!("Self-healing is moving replicas to {aim}."),
        HealingStage::Proposed { .. } => format!("Self-healing would now {aim}."),
    }
}

fn of_task(case: &Case<'_>, healing: Healing<'_>, task: &HealingTask) -> Finding {
    let amount = |partitions, size| format!("{} in {}", bytes(size), counted(partitions, "partition"));
    let mut level = task.unmovable.as_ref().map_or(Level::Note, |_| Level::Advice);
    let mut effect = match &task.stage {
        HealingStage::Due { .. } => "It moves nothing if the need ends before then.".to_owned(),
        HealingStage::Waiting { reason } => {
            // An empty broker puts no record at risk.
            if task.purpose != HealingPurpose::Fill {
                level = Level::Advice;
            }
            reason.clone()
        }
        HealingStage::Running {
            partitions,
            bytes: size,
        } => {
            let rate = healing.report.bytes_per_second;
            let throttle =
                rate.map(|rate| format!(" Its throttle is now {}/s for each broker.", bytes(rate)));
            let lower = healing
                .report
                .lower_rate
                .map(|(rate, id)| format!(" Broker {id} has a lower rate of its own, {}/s.", bytes(rate)));
            format!(
                "It has {} left.{}{}",
                amount(*partitions, *size),
                throttle.unwrap_or_default(),
                lower.unwrap_or_default()
            )
        }
        HealingStage::Proposed {
            partitions,
            bytes: size,
        } => {
            format!("That would move {}.", amount(*partitions, *size))
        }
    };
    // The reason for waiting names them already.
    if let Some(unmovable) = &task.unmovable
        && !matches!(task.stage, HealingStage::Waiting { .. })
    {
        effect += &format!(" {unmovable}");
    }
    let finding = Finding::new(Kind::SelfHealing, level, course(healing, task), effect);
    match (healing.report.mode, &task.stage) {
        (HealingMode::DryRun, _) => finding
            .step("If it should act, end the dry run:")
            .command(set_mode(case, "on")),
        (HealingMode::On, HealingStage::Waiting { .. }) => {
            finding.step("It begins by itself once that has changed.")
        }
        (HealingMode::On, _) => finding
            .step("If it should not, switch it off, which also cancels its moves where that is safe:")
            .command(set_mode(case, "off")),
        (HealingMode::Off, _) => {
            finding.step("Wait. It is off, and only ends the moves that it cannot cancel.")
        }
    }
}

fn failure(case: &Case<'_>, healing: Healing<'_>) -> Option<Finding> {
    let (broker, cause) = (healing.broker, healing.report.failure.as_ref()?);
    let title = format!("Self-healing fails on broker {broker}.");
    let effect = format!("{NOT_HEALED} The cause is: {cause}");
    let finding = Finding::new(Kind::SelfHealingFails, Level::Advice, title, effect)
        .step("Mend the cause. Self-healing is a client with the broker's own login, and tries again by itself.")
        .step("If the cause is on that broker, restart it, so that another one takes over. Check first that it can stop:");
    Some(finding.command(case.command("restart-check", &format!("--node {broker}"))))
}

fn not_elected(case: &Case<'_>, healing: Healing<'_>) -> Option<Finding> {
    // The elected broker may be one that has not answered, which has a finding of its own.
    let is_certain = case.overview.has_read(Part::Brokers) && case.overview.has_read(Part::Quorum);
    (is_certain && healing.report.mode != HealingMode::Off && !healing.report.is_elected).then(|| {
        let title = format!(
            "{SELF_HEALING} is {}, but no broker is elected to do it.",
            healing.report.mode.name()
        );
        Finding::new(Kind::SelfHealingFails, Level::Advice, title, NOT_HEALED).step(
            "If a broker has just stopped, ask again. Otherwise run kavka on all brokers and controllers.",
        )
    })
}

fn ignored(case: &Case<'_>) -> Finding {
    let title = format!("{SELF_HEALING} is set, but no broker can heal the cluster.");
    let effect = format!(
        "{NOT_HEALED} Apache Kafka, a node under Strimzi and one within another program ignore the setting."
    );
    Finding::new(Kind::SelfHealingFails, Level::Advice, title, effect)
        .step("If that is to stay so, delete the setting from the brokers' files, and from the cluster:")
        .command(case.command(
            "configs",
            &format!("--alter --broker-defaults --delete-config {SELF_HEALING}"),
        ))
}

fn differing_modes(case: &Case<'_>) -> Option<Finding> {
    let mut by_mode = BTreeMap::<&str, Vec<i32>>::new();
    for it in case.overview.reports_of_running().filter_map(Healing::in_report) {
        by_mode.entry(it.report.mode.name()).or_default().push(it.broker);
    }
    (by_mode.len() > 1).then(|| {
        let modes = by_mode
            .iter()
            .map(|(mode, ids)| format!("{mode} for {}", named("broker", ids)));
        let title = format!("{SELF_HEALING} is {}.", listed(modes));
        let effect =
            "Only the value of the elected broker counts, so a restart can switch self-healing on or off.";
        Finding::new(Kind::SelfHealingDiffers, Level::Advice, title, effect)
            .step("If you want it on, override the brokers' files for the whole cluster:")
            .command(set_mode(case, "on"))
            .step("If you want it off:")
            .command(set_mode(case, "off"))
    })
}

impl Case<'_> {
    pub(super) fn moves_of_healer(&self) -> BTreeSet<TopicPartition> {
        self.overview
            .healing()
            .map(|it| it.own_moves())
            .unwrap_or_default()
    }

    /// True if the cluster-wide rates are those of self-healing, which removes them itself.
    pub(super) fn is_throttle_of_healer(&self) -> bool {
        self.overview.healing().is_some_and(|Healing { report, .. }| {
            report.failure.is_none() && (!report.moving.is_empty() || report.bytes_per_second.is_some())
        })
    }

    /// Adds what self-healing does for this purpose and broker, or else the steps of `by_hand`.
    pub(super) fn healed_or(
        &self,
        finding: Finding,
        (purpose, broker): (HealingPurpose, i32),
        by_hand: impl FnOnce(Finding) -> Finding,
    ) -> Finding {
        let Some(healing) = self.overview.healing() else {
            return by_hand(finding);
        };
        let is_wanted = |task: &&HealingTask| (task.purpose, task.broker) == (purpose, broker);
        if let Some(task) = healing.tasks_in_hand().find(is_wanted) {
            return match &task.unmovable {
                None => finding.step(format!("Or do nothing. {}", course(healing, task))),
                Some(unmovable) => by_hand(finding).step(format!("{} {unmovable}", course(healing, task))),
            };
        }
        // The healer hears of a fenced broker at once, but looks at the disks only once in a round.
        let may_be_unnoticed = healing.is_at_work()
            && purpose != HealingPurpose::RebuildBroker
            && !self.overview.in_maintenance.contains(&broker)
            && !healing.report.all_tasks().any(|task| is_wanted(&task));
        match healing.report.mode {
            HealingMode::Off => by_hand(finding).step(format!(
                "With {SELF_HEALING}=on, the cluster moves such replicas by itself."
            )),
            _ if may_be_unnoticed => by_hand(finding.step(
                "Before you move replicas, ask again in a minute. Self-healing may not have seen this yet.",
            )),
            _ => by_hand(finding),
        }
    }
}
