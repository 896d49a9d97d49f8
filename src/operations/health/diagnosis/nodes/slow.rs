//! Findings about the broker or the link that slows the others, although no request fails. Pure.
//!
//! The latency of Produce would blame the wrong brokers, because it is the healthy leaders that wait.

use std::collections::BTreeMap;

use super::maintenance;
use crate::diagnosis::Case;
use crate::diagnosis::finding::{Finding, Kind, Level};
use crate::diagnosis::wording::named;
use crate::overview::BrokerState;
use kavka_concepts::node_report::{Delays, REPLICA_LATE_MS, TIMER_LATE_MS, TroubleKind};

/// A broker pauses or lacks processor time if this share of its probes begin late or fall into a pause.
const LATE_TIMERS_PERCENT_MIN: u32 = 25;
/// A sound disk is often late under a heavy load, so this is higher.
const LATE_SYNCS_PERCENT_MIN: u32 = 50;
/// A slow broker is late this many times as often as the median of the others.
const FACTOR_MIN: u32 = 4;

const LOOK_AT_DISK: &str = "Look at the device with `iostat -x`, at its limits, and at what else uses it. If the \
                            broker gets more records than the others, `kavka balance` may spread them.";
const LOOK_AT_LINK: &str = "Look for lost packets, delay or a full link, as `ping` and `ss -ti` show them.";

pub(super) fn findings(case: &Case<'_>) -> Vec<Finding> {
    let mut findings = cut_links(case);
    findings.extend(case.overview.slow_broker().map(relieved_broker));
    // For each slow follower, the leaders that wait for it, and how often.
    let mut awaited = BTreeMap::<i32, BTreeMap<i32, u32>>::new();
    for reported in case.reported() {
        if let TroubleKind::SlowFollower { broker, late_percent } = *reported.kind
            && case.overview.is_running(broker)
            && !is_cut(case, [broker, reported.node])
            && !case.has_bad_disk(broker)
        {
            awaited
                .entry(broker)
                .or_default()
                .insert(reported.node, late_percent);
        }
    }
    let starved = outliers(case, |it| it.timers_percent, LATE_TIMERS_PERCENT_MIN);
    let mut slow = Vec::from_iter(starved.iter().map(|(id, percent)| starved_broker(*id, *percent)));
    let syncing = outliers(case, |it| it.syncs_percent, LATE_SYNCS_PERCENT_MIN);
    for (id, percent) in &syncing {
        if !starved.contains_key(id) && !case.has_bad_disk(*id) && case.overview.slow_broker() != Some(*id) {
            slow.push(slow_disk(*id, *percent));
        }
    }
    awaited.retain(|id, _| !starved.contains_key(id) && !syncing.contains_key(id));
    let only_leader = |id: i32| Some(*awaited.get(&id).filter(|it| it.len() == 1)?.keys().next()?);
    for (id, leaders) in &awaited {
        // If two brokers wait only for each other, neither is to blame.
        match only_leader(*id).filter(|leader| only_leader(*leader) == Some(*id)) {
            Some(other) => findings.extend((*id < other).then(|| slow_link([*id, other]))),
            None => slow.push(slow_follower(case, *id, leaders)),
        }
    }
    let is_alone = slow.len() == 1;
    findings.extend(slow.into_iter().map(|it| it.finding(case, is_alone)));
    findings
}

/// The brokers that are far more often late than the others, each with its percentage.
fn outliers(case: &Case<'_>, measure: fn(&Delays) -> Option<u32>, percent_min: u32) -> BTreeMap<i32, u32> {
    let brokers = case.overview.brokers.iter();
    let running = brokers.filter(|(_, it)| it.state == BrokerState::Running);
    let all =
        Vec::from_iter(running.filter_map(|(id, it)| Some((*id, measure(&it.report.as_ref()?.delays)?))));
    let stands_out = |(id, percent): &&(i32, u32)| {
        let mut others = Vec::from_iter(all.iter().filter(|it| it.0 != *id).map(|it| it.1));
        others.sort_unstable();
        let median = others.get(others.len() / 2);
        median.is_some_and(|median| *percent >= median.saturating_mul(FACTOR_MIN))
    };
    let late = all.iter().filter(|(_, percent)| *percent >= percent_min);
    late.filter(stands_out).copied().collect()
}

struct SlowBroker {
    id: i32,
    title: String,
    evidence: String,
    remedy: String,
    /// True if it may be sound, and only far from the leaders that wait for it.
    may_be_distant: bool,
}

impl SlowBroker {
    fn new(id: i32, title: String, evidence: String, remedy: &str) -> Self {
        Self {
            id,
            title,
            evidence,
            remedy: remedy.to_owned(),
            may_be_distant: false,
        }
    }

    /// Maintenance is advised only if it `is_alone`. Several slow brokers point to the load, which the others
    /// could not bear either.
    fn finding(self, case: &Case<'_>, is_alone: bool) -> Finding {
        let Self { id, evidence, .. } = self;
        let effect =
            format!("{evidence} Producers with acks=all wait for it, and consumers get records later.");
        let mut finding = Finding::new(Kind::SlowBroker, Level::Advice, self.title, effect).step(self.remedy);
        if self.may_be_distant {
            finding = finding.step(format!(
                "If a round trip to it takes about {REPLICA_LATE_MS} ms or more because it is far away, it is \
                 sound. Leave it running, because this is the price of a distant copy."
            ));
        } else if is_alone && maintenance::would_relieve(case, id) {
            finding = finding
                .step("If clients suffer meanwhile, take its leaderships away. That moves no data, and it stays in the ISR:")
                .command(case.command("maintenance", &format!("--node {id}")));
        }
        finding
            .step("If a repair takes long, stop it, so that the others go on without it. Check first that it can stop:")
            .command(case.command("restart-check", &format!("--node {id}")))
    }
}

fn starved_broker(id: i32, percent: u32) -> SlowBroker {
    let title = format!("Broker {id} pauses or is short of CPU time, and slows the others.");
    let evidence = format!(
        "For {percent} % of the last half minute, its timers ran over {TIMER_LATE_MS} ms late, far more than \
         on the other brokers."
    );
    let remedy = "Look on its machine for other busy processes, a CPU limit of its container, stolen time \
                  and swapping.";
    SlowBroker::new(id, title, evidence, remedy)
}

fn slow_disk(id: i32, percent: u32) -> SlowBroker {
    let title = format!("Broker {id} has a slow disk.");
    let evidence = format!(
        "For {percent} % of the last half minute, records waited over {REPLICA_LATE_MS} ms for its syncs, far \
         more than on the other brokers."
    );
    SlowBroker::new(id, title, evidence, LOOK_AT_DISK)
}

fn relieved_broker(id: i32) -> Finding {
    let title = format!("Broker {id} has given up its leaderships, because its disk was slow.");
    let effect = "Other replicas lead where one is in sync, and it stays in the ISR. It leads again after a \
                  pause, once its syncs are fast.";
    Finding::new(Kind::SlowBroker, Level::Advice, title, effect).step(LOOK_AT_DISK)
}

fn slow_follower(case: &Case<'_>, id: i32, leaders: &BTreeMap<i32, u32>) -> SlowBroker {
    let title = format!("Broker {id} copies records slowly, and slows the others.");
    let evidence = format!(
        "For up to {} % of the last half minute, it was over {REPLICA_LATE_MS} ms behind {}, far more than \
         the other followers.",
        leaders.values().max().unwrap_or(&0),
        named("broker", leaders.keys())
    );
    let remedy =
        format!("{LOOK_AT_LINK} If its network is sound, look at the load of its CPU and its disks.");
    let rack_of = |id: &i32| case.overview.brokers.get(id)?.rack();
    SlowBroker {
        // Only a leader in its own rack is known to be near.
        may_be_distant: rack_of(&id).is_none()
            || leaders.keys().all(|leader| rack_of(leader) != rack_of(&id)),
        ..SlowBroker::new(id, title, evidence, &remedy)
    }
}

fn slow_link(ids: [i32; 2]) -> Finding {
    let title = format!("The link between {} is slow.", named("broker", ids));
    let effect = "Each copies the other's records far later than the other followers do. Producers with \
                  acks=all wait for that.";
    Finding::new(Kind::SlowLink, Level::Advice, title, effect).step(LOOK_AT_LINK)
}

/// Each follower that gets no answer from a leader, with that leader and the age. A leader that is dead, or
/// hangs on its disk, has a finding of its own.
fn unanswered<'a>(case: &'a Case<'_>) -> impl Iterator<Item = (i32, i32, Option<i64>)> + 'a {
    case.overview.reports().flat_map(move |report| {
        report.troubles.iter().filter_map(move |trouble| {
            let TroubleKind::LeaderOutOfReach { broker } = trouble.kind else {
                return None;
            };
            let overview = case.overview;
            let lives = overview.is_running(broker) || overview.is_in_touch(broker);
            let age_ms = trouble.since_ms.map(|ms| report.now_ms.saturating_sub(ms));
            (lives && overview.is_running(report.node_id) && !case.has_bad_disk(broker)).then_some((
                report.node_id,
                broker,
                age_ms,
            ))
        })
    })
}

/// True if one of the two brokers follows the other, and gets no answer.
pub(in crate::diagnosis) fn is_cut(case: &Case<'_>, ids: [i32; 2]) -> bool {
    unanswered(case).any(|(follower, leader, _)| [[follower, leader], [leader, follower]].contains(&ids))
}

fn cut_links(case: &Case<'_>) -> Vec<Finding> {
    let mut links = BTreeMap::<[i32; 2], (String, Option<i64>)>::new();
    for (follower, leader, age_ms) in unanswered(case) {
        let (facts, oldest_ms) = links
            .entry([follower.min(leader), follower.max(leader)])
            .or_default();
        facts.push_str(&format!(
            "Broker {follower} gets no answer to its fetches from broker {leader}. "
        ));
        *oldest_ms = age_ms.max(*oldest_ms);
    }
    let findings = links.into_iter().map(|(ids, (facts, age_ms))| {
        let title = format!("The link between {} is cut.", named("broker", ids));
        let effect = format!("{facts}Producers with acks=all wait until the follower has left the ISR.");
        Finding::new(Kind::LinkCut, Level::Trouble, title, effect)
            .since(age_ms)
            .step(
                "Open the network between their machines, to the addresses that they advertise for \
                 inter.broker.listener.name. If small packets pass, compare the MTUs on the way.",
            )
            .step("If the network is sound, the follower's log has the error, such as a refused certificate.")
    });
    findings.collect()
}
