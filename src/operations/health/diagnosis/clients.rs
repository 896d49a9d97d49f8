//! Findings about applications that get no error: those that keep opening producers or connections, and those
//! whose typo has created a topic. Pure.
//!
//! An application that starts fifty instances must stay below each limit here.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::Case;
use super::finding::{Finding, Kind, Level};
use super::wording::{flag, name};
use kavka_cluster_client::activity::Direction::{self, Reads, Writes};
use kavka_cluster_client::activity::{Usage, one_line};
use kavka_concepts::activity::clients::{Growth, Streak};
use kavka_concepts::node_report::CONSOLE_CLIENT_ID;

/// What has lasted less than this, and less than the patience, may be a start.
const START_MS: i64 = 45_000;
/// An application leaks if this many of its producers have written only for a moment and were then closed or
/// fell silent, or if its new producer ids exceed its open connections by this many.
const SPENT_PRODUCERS_MIN: u32 = 60;
/// These two are at one broker, where each instance may have several connections. This many silent ones are a
/// leak if they are three quarters of the growth.
const UNUSED_CONNECTIONS_MIN: u32 = 120;
/// A growth by this many is a leak even if they are in use, once it has lasted twice as long as a start.
const CONNECTIONS_MIN: u32 = 400;
/// Unless it resembles another, a topic is named only at this age, and while it is in use.
const YOUNG_MS: i64 = 3_600_000;
const IN_USE_MS: i64 = 60_000;
/// Each of these topics is compared with all others.
const COMPARED_TOPICS_MAX: usize = 50;

pub(super) fn findings(case: &Case<'_>) -> Vec<Finding> {
    let start_ms = case.circumstances.patience_ms.min(START_MS);
    let mut origins = BTreeMap::<_, Vec<&Growth>>::new();
    for growth in case.overview.reports().flat_map(|it| &it.growth) {
        origins
            .entry((&growth.user, &growth.host))
            .or_default()
            .push(growth);
    }
    let mut findings = Vec::from_iter(origins.into_iter().filter_map(|((user, host), brokers)| {
        let who = format!("An application of {} at {}", name(user), name(host));
        let finding =
            producers(&who, &brokers, start_ms).or_else(|| connections(&who, &brokers, start_ms))?;
        let filter = format!("{} {}", flag("user", user), flag("host", host));
        Some(
            finding
                .step("It is among these clients:")
                .command(case.command("clients", &filter)),
        )
    }));
    if let Some(usage) = &case.overview.use_of_new_topics {
        findings.extend(one_sided_topics(case, usage, start_ms));
    }
    findings
}

fn length_ms(streak: &Streak) -> i64 {
    streak.last_ms.saturating_sub(streak.first_ms)
}

fn producers(who: &str, brokers: &[&Growth], start_ms: i64) -> Option<Finding> {
    let sum = |count: fn(&Growth) -> u32| brokers.iter().map(|it| count(it)).fold(0, u32::saturating_add);
    let longest =
        |streak: fn(&Growth) -> &Streak| brokers.iter().map(|it| streak(it)).max_by_key(|it| length_ms(it));
    let ids = sum(|it| it.producer_ids.count);
    // One producer may have written to each broker, so only its id proves that it is another one.
    let at_one_broker = brokers.iter().map(|it| it.unused_writers).max()?;
    let left_open = sum(|it| it.unused_writers).min(ids).max(at_one_broker);
    let signs = [
        (
            left_open,
            longest(|it| &it.connections)?,
            "were left open after a moment's writing",
        ),
        (
            sum(|it| it.closed_writers.count),
            longest(|it| &it.closed_writers)?,
            "were closed after a moment's writing",
        ),
        // Each producer that is still in use has a connection.
        (
            ids.saturating_sub(sum(|it| it.open)),
            longest(|it| &it.producer_ids)?,
            "took an id and are gone",
        ),
    ];
    let (count, streak, fate) = signs
        .into_iter()
        .find(|(count, streak, _)| *count >= SPENT_PRODUCERS_MIN && length_ms(streak) >= start_ms)?;
    let title = format!("{who} keeps opening new producers, perhaps one for each message.");
    let effect = format!(
        "About {count} {fate}, such as the client {}. Each costs connections, and the brokers remember each \
         producer id for a day, so their memory and their open files may run out.",
        name(&streak.client_id)
    );
    let finding =
        Finding::new(Kind::ProducersGrow, Level::Advice, title, effect).since(Some(length_ms(streak)));
    Some(finding.step("Let it create one producer when it starts, and use that for all its messages."))
}

fn connections(who: &str, brokers: &[&Growth], start_ms: i64) -> Option<Finding> {
    let leaks = brokers.iter().filter(|it| {
        let (count, length_ms) = (it.connections.count, length_ms(&it.connections));
        let is_mostly_unused = it.unused >= UNUSED_CONNECTIONS_MIN && it.unused >= count / 4 * 3;
        (is_mostly_unused && length_ms >= start_ms) || (count >= CONNECTIONS_MIN && length_ms >= 2 * start_ms)
    });
    let Growth {
        connections, unused, ..
    } = leaks.max_by_key(|it| it.connections.count)?;
    let title = format!("{who} has more and more connections.");
    let effect = format!(
        "At one broker they have grown by {}, of which {unused} are silent, such as those of the client {}. \
         When a limit on connections or open files is reached, other clients may be turned away.",
        connections.count,
        name(&connections.client_id)
    );
    let finding = Finding::new(Kind::ConnectionsGrow, Level::Advice, title, effect);
    let step =
        "Let it use its producers, consumers and admin clients again, and close those that it is done with.";
    Some(finding.since(Some(length_ms(connections))).step(step))
}

/// When an application has last used the topic, and which one if that is known. A look with the console does
/// not count.
fn last_use(usage: &Usage, topic: &str, direction: Direction) -> Option<(i64, Option<String>)> {
    let mut users = usage.users_of(topic, direction).into_iter();
    let named = users.find(|(id, _)| id.client_id != CONSOLE_CLIENT_ID);
    let named = named.map(|(id, last_ms)| (last_ms, Some(one_line(id))));
    named.or_else(|| Some((usage.last_unnamed_use(topic, direction)?, None)))
}

fn one_sided_topics(case: &Case<'_>, usage: &Usage, start_ms: i64) -> Vec<Finding> {
    let mut created = Vec::from_iter(case.overview.reports().flat_map(|it| &it.created_on_first_use));
    // The older topics of one broker must not crowd out a new typo at another.
    created.sort_unstable_by_key(|(_, created_ms)| Reverse(*created_ms));
    let one_sided = created.into_iter().filter_map(|(topic, created_ms)| {
        let age_ms = usage.now_ms.saturating_sub(*created_ms);
        if age_ms < start_ms
            || !usage.covers_topics_since(*created_ms)
            || case.overview.own_topic(topic).is_some()
        {
            return None;
        }
        match [Writes, Reads].map(|direction| last_use(usage, topic, direction)) {
            [Some(last), None] => Some((topic, age_ms, Writes, last)),
            [None, Some(last)] => Some((topic, age_ms, Reads, last)),
            _ => None,
        }
    });
    let one_sided = one_sided.take(COMPARED_TOPICS_MAX);
    Vec::from_iter(
        one_sided.filter_map(|(topic, age_ms, direction, (last_ms, user))| {
            let meant = most_similar(
                topic,
                case.overview.metadata.known_topics().map(|(other, _)| other),
            );
            let is_fresh = age_ms < YOUNG_MS && usage.now_ms.saturating_sub(last_ms) < IN_USE_MS;
            (is_fresh || meant.is_some())
                .then(|| one_sided_topic(case, topic, direction, user, meant).since(Some(age_ms)))
        }),
    )
}

fn one_sided_topic(
    case: &Case<'_>,
    topic: &str,
    direction: Direction,
    user: Option<String>,
    meant: Option<&str>,
) -> Finding {
    let (kind, state, role, harm) = match direction {
        Writes => (
            Kind::TopicNeverRead,
            "written but never read",
            "producer",
            "its records reach no consumer",
        ),
        Reads => (
            Kind::TopicNeverWritten,
            "read but never written",
            "consumer",
            "it waits in vain",
        ),
    };
    let likeness = meant.map(|meant| format!(" Its name is close to {}.", name(meant)));
    let title = format!(
        "The topic {} was created on first use, and is {state}.{}",
        name(topic),
        likeness.unwrap_or_default()
    );
    let user = user.map(|user| format!(" That is {user}.")).unwrap_or_default();
    let effect = format!("If its {role} has mistyped the name, {harm}.{user}");
    let finding = Finding::new(kind, Level::Advice, title, effect).step(format!(
        "If the name is wrong, correct it in the {role}. With auto.create.topics.enable=false, a typo gives an \
         error instead of a topic."
    ));
    let finding = match direction {
        Writes => finding.losing_step(
            "Then send its records again to the right topic, and delete this one with ALL its records:",
        ),
        Reads => finding.losing_step("Then delete this topic, with any record that it has got by then:"),
    };
    finding.command(case.command("topics", &format!("--delete {}", flag("topic", topic))))
}

/// The name that a slip of the hand may have turned into `topic`. Names that differ only in their digits
/// belong to a series. Besides case and the kind of separator, one slip in four letters is allowed, and two
/// in all.
fn most_similar<'a>(topic: &str, others: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let plain = |name: &str| name.to_lowercase().replace(['_', '-'], ".");
    let letters = |name: &str| name.replace(|it: char| it.is_ascii_digit(), "");
    let (own, own_letters) = (plain(topic), letters(topic));
    let slips_max = (topic.len() / 4).min(2);
    let near = others
        .filter(|other| other.len().abs_diff(topic.len()) <= slips_max && letters(other) != own_letters);
    let slips = near.map(|other| (strsim::osa_distance(&own, &plain(other)), other));
    slips
        .min()
        .filter(|(slips, _)| *slips <= slips_max)
        .map(|(_, other)| other)
}

#[cfg(test)]
mod clients_test {
    use super::*;

    /// What each of three brokers has seen in a minute: the growth of the connections, the unused ones, the
    /// unused writers, the closed writers and the producer ids.
    fn kind_for([grown, unused, unused_writers, closed, ids]: [u32; 5], length_ms: i64) -> Option<Kind> {
        let streak = |count| Streak {
            count,
            last_ms: length_ms,
            ..Streak::default()
        };
        let growth = Growth {
            open: grown,
            connections: streak(grown),
            unused,
            unused_writers,
            closed_writers: streak(closed),
            producer_ids: streak(ids),
            ..Growth::default()
        };
        let brokers = [&growth; 3];
        let finding = producers("", &brokers, START_MS).or_else(|| connections("", &brokers, START_MS));
        finding.map(|it| it.kind)
    }

    #[test]
    fn leaks_are_named_and_the_start_of_fifty_instances_is_not() {
        for (counts, kind) in [
            ([50, 40, 21, 0, 25], Some(Kind::ProducersGrow)),
            ([70, 60, 60, 0, 0], Some(Kind::ProducersGrow)),
            ([0, 0, 0, 20, 0], Some(Kind::ProducersGrow)),
            ([2, 0, 0, 0, 25], Some(Kind::ProducersGrow)),
            ([150, 125, 0, 0, 0], Some(Kind::ConnectionsGrow)),
            ([400, 0, 0, 0, 0], Some(Kind::ConnectionsGrow)),
            // Each instance writes once to each broker.
            ([67, 67, 50, 0, 17], None),
            // Each has three producers, a consumer, and their connections for the bootstrap.
            ([350, 150, 0, 0, 50], None),
        ] {
            assert_eq!(kind_for(counts, 100_000), kind, "{counts:?}");
            assert_eq!(kind_for(counts, 10_000), None, "{counts:?}");
        }
    }

    #[test]
    fn typo_resembles_its_topic_and_a_series_does_not() {
        let topics = [
            "orders",
            "orders-dlq",
            "payment.events",
            "logs-01",
            "in",
            "ordres",
        ];
        for (topic, meant) in [
            ("ordres", Some("orders")),
            ("order", Some("orders")),
            ("Payment_Events", Some("payment.events")),
            ("logs-02", None),
            ("io", None),
            ("orders-retry", None),
        ] {
            assert_eq!(most_similar(topic, topics.into_iter()), meant, "{topic}");
        }
    }
}
