//! Says in words what is wrong with a cluster, and what to do about it. Pure.

use maud::{Markup, html};

use crate::console::link::Link;
use crate::console::view::{Tone, text};
use crate::stable_sort::StableSort;
use crate::tools::health::overview::{Broker, BrokerState, Overview, Trouble};

/// The balancer keeps disks below the same share.
pub(super) const DISK_SHARE_MAX: f64 = 0.85;
const UNREAD_MAX: usize = 5;

pub(super) struct Finding {
    pub(super) tone: Tone,
    pub(super) title: String,
    pub(super) advice: Markup,
}

/// The worst come first, and a cause before what follows from it.
pub(super) fn of(overview: &Overview) -> Vec<Finding> {
    let brokers = overview.brokers.iter();
    let mut findings = Vec::from_iter(brokers.flat_map(|(id, broker)| of_broker(*id, broker)));
    findings.extend(of_quorum(overview));
    findings.extend(of_partitions(overview));
    if !overview.unread.is_empty() {
        findings.push(Finding {
            tone: Tone::Warn,
            title: "Not everything could be read.".to_owned(),
            advice: html! {
                ul {
                    @for (_, reason) in overview.unread.iter().take(UNREAD_MAX) { li { (text::name(reason)) } }
                    @if overview.unread.len() > UNREAD_MAX { li { code { "kavka status --all" } " lists the rest." } }
                }
            },
        });
    }
    findings.stable_sort_by_key(|finding| finding.tone);
    findings
}

fn of_broker(id: i32, broker: &Broker) -> Vec<Finding> {
    let finding = |tone, title, advice| Finding { tone, title, advice };
    let mut findings = Vec::from_iter(match broker.state {
        BrokerState::Running => None,
        BrokerState::Silent => Some(finding(
            Tone::Bad,
            format!("Broker {id} does not answer."),
            html! {
                p { "The cluster still counts it as running. See whether its process runs, and whether the console can \
                     reach its address." }
            },
        )),
        BrokerState::Fenced | BrokerState::Missing => Some(finding(
            Tone::Bad,
            format!("Broker {id} is down."),
            html! {
                p {
                    "Start it again, and it catches up by itself. If it is gone for good, "
                    code { "kavka drain --broker " (id) } " moves its replicas to the other brokers."
                }
            },
        )),
    });
    for directory in broker.log_dirs.iter().flatten() {
        let path = text::printable(&directory.path);
        if directory.error.is_some() {
            findings.push(finding(Tone::Bad, format!("The disk {path} of broker {id} has failed."), html! {
                p { "Its replicas are offline. The broker's log names the cause. Mend or replace the disk, and restart \
                     the broker." }
            }));
        } else if let Some(share) = directory.used_share().filter(|share| *share >= DISK_SHARE_MAX) {
            let title = format!(
                "The disk {path} of broker {id} is {:.0} % full.",
                (share * 100.0).floor()
            );
            findings.push(finding(Tone::Warn, title, html! {
                p {
                    "Add space, shorten the retention of large " a href=(Link::to("topics")) { "topics" } ", or "
                    a href=(Link::to("moves")) { "move replicas" } " to other brokers."
                }
            }));
        }
    }
    findings
}

fn of_quorum(overview: &Overview) -> Option<Finding> {
    let voters = overview.voters.as_ref()?;
    let silent = Vec::from_iter(
        voters
            .iter()
            .filter(|it| it.is_silent())
            .map(|it| it.id.to_string()),
    );
    // The voters that follow, beyond the majority that the quorum needs.
    let to_spare = (voters.len() - silent.len()).saturating_sub(voters.len() / 2 + 1);
    let subject = match silent.as_slice() {
        [] => return None,
        [id] => format!("Controller {id} does not"),
        ids => format!("Controllers {} do not", ids.join(", ")),
    };
    Some(Finding {
        tone: Tone::Warn,
        title: format!("{subject} follow the quorum."),
        advice: html! {
            p {
                @if to_spare == 0 {
                    "If one more controller stops, no leader can be elected and no topic be changed. "
                } @else {
                    "The quorum can do without " (text::counted(to_spare, "more controller")) ". "
                }
                "Start what has stopped before you restart any other node."
            }
        },
    })
}

fn of_partitions(overview: &Overview) -> impl Iterator<Item = Finding> {
    let kinds = [
        (
            Trouble::Offline,
            Tone::Bad,
            "offline",
            "Nobody can read or write an offline partition. It returns with a broker that has its records, so start \
             the brokers that hold its replicas.",
        ),
        (
            Trouble::UnderMinIsr,
            Tone::Bad,
            "below min.insync.replicas",
            "Such a partition refuses producers with acks=all until more replicas are in sync. Start the brokers that hold the \
             missing replicas.",
        ),
        (
            Trouble::UnderReplicated,
            Tone::Warn,
            "under-replicated",
            "Such a partition works, but with fewer copies. If all brokers run and this does not pass, look at the \
             disk and the network of the broker that is behind.",
        ),
        (
            Trouble::Reassigning,
            Tone::Plain,
            "being moved",
            "The page Moves shows the progress.",
        ),
    ];
    kinds.into_iter().filter_map(|(trouble, tone, state, advice)| {
        let in_trouble = overview.partitions.iter().flat_map(|it| &it.in_trouble);
        let count = in_trouble.filter(|(worst, _)| *worst == trouble).count();
        let verb = if count == 1 { "is" } else { "are" };
        (count > 0).then(|| Finding {
            tone,
            title: format!("{} {verb} {state}.", text::counted(count, "partition")),
            advice: html! { p { (advice) } },
        })
    })
}

#[cfg(test)]
mod findings_test {
    use super::*;
    use crate::cluster_client::admin::log_dirs::LogDir;
    use crate::tools::health::overview::Partitions;
    use crate::tools::health::overview::Voter;

    #[test]
    fn cause_comes_before_what_follows_from_it() {
        let disk = |usable_bytes| LogDir {
            path: "/data".to_owned(),
            error: None,
            total_bytes: Some(100),
            usable_bytes: Some(usable_bytes),
            is_cordoned: false,
            replicas: Vec::new(),
        };
        let running = |usable| Broker {
            state: BrokerState::Running,
            log_dirs: Some(vec![disk(usable)]),
            ..Broker::default()
        };
        let voter = |id| Voter {
            id,
            is_leader: id == 1,
            lag: None,
            last_fetch_ms_ago: (id != 3).then_some(0),
        };
        let in_trouble = [
            Trouble::Offline,
            Trouble::UnderReplicated,
            Trouble::UnderReplicated,
        ];
        let overview = Overview {
            brokers: [(1, running(50)), (2, running(10)), (3, Broker::default())].into(),
            voters: Some([1, 2, 3].map(voter).into()),
            partitions: Some(Partitions {
                in_trouble: in_trouble.map(|it| (it, Default::default())).into(),
                ..Partitions::default()
            }),
            ..Overview::default()
        };
        assert_eq!(
            Vec::from_iter(of(&overview).into_iter().map(|it| it.title)),
            [
                "Broker 3 is down.",
                "1 partition is offline.",
                "The disk /data of broker 2 is 90 % full.",
                "Controller 3 does not follow the quorum.",
                "2 partitions are under-replicated.",
            ]
        );
    }
}
