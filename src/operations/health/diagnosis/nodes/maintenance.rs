//! Reminds of the brokers in maintenance, and says when maintenance would help. Pure.

use crate::diagnosis::Case;
use crate::diagnosis::finding::{Finding, Kind, Level};
use kavka_shell::units::counted;

pub(super) fn findings(case: &Case<'_>) -> Vec<Finding> {
    let reminders = case.overview.in_maintenance.iter().map(|id| {
        let mut effect = "The other brokers lead its partitions, also after a restart. Self-healing neither \
                          rebuilds its replicas nor gives it any."
            .to_owned();
        if is_ignored(case) {
            effect = "But the active controller is Apache Kafka, which lets it lead anyway.".to_owned();
        } else if let Some(leaders @ 1..) = case.overview.brokers.get(id).map(|it| it.leaders) {
            let leaders = counted(leaders, "partition");
            effect += &format!(" It still leads {leaders}, which no other replica has taken over.");
        }
        Finding::new(
            Kind::Maintenance,
            Level::Advice,
            format!("Broker {id} is in maintenance."),
            effect,
        )
        .step("If the work on it is done, end the maintenance:")
        .command(case.command("maintenance", &format!("--node {id} --end")))
    });
    reminders.collect()
}

fn is_ignored(case: &Case<'_>) -> bool {
    case.overview.voters.is_some() && case.overview.controller_report.is_none()
}

/// True if another broker could take over a leadership of this one. That is not so while a broker is in
/// maintenance, because a load that is too high would make one broker after the other look slow.
pub(super) fn would_relieve(case: &Case<'_>, id: i32) -> bool {
    let overview = case.overview;
    let mut partitions = overview
        .metadata
        .known_topics()
        .flat_map(|(_, topic)| &topic.partitions);
    let is_successor = |other: &i32| *other != id && overview.is_running(*other);
    !is_ignored(case)
        && overview.in_maintenance.is_empty()
        && partitions.any(|it| it.leader == Some(id) && it.isr.iter().any(is_successor))
}
