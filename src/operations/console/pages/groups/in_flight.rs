//! The records that a share group has in flight: delivered, but not yet accepted or given up for good. Only
//! the leaders of their partitions know them.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use maud::{Html, html};

use super::group::Group;
use super::{detail, link, reading, topic_link};
use crate::link::Link;
use crate::reply::{ConsoleResult, Problem};
use crate::view::table::{TableColumn, sort_keys};
use crate::view::{Tone, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::Node;
use kavka_cluster_client::admin::group_members::GroupMember;
use kavka_concepts::in_flight::{FlightState, RangeInFlight, member_digest};
use kavka_shell::units::listed;
use kavka_tools::groups::Kind;

/// What all brokers have answered.
#[derive(Default)]
pub(super) struct Flights {
    ranges: Vec<RangeInFlight>,
    /// The number of all records in flight. `ranges` may list only some of them.
    records: u64,
    has_answers: bool,
    /// The brokers that cannot tell their records in flight, because they run Apache Kafka.
    unsupported: Vec<i32>,
    failures: Vec<(i32, Problem)>,
}

impl Flights {
    pub(super) async fn of(visit: &Visit, group: &Group) -> ConsoleResult<Self> {
        // A broker that is gone must not hold up the page, so this client has a short timeout.
        let cluster = visit.cluster_with_short_timeouts();
        let brokers = cluster.nodes().await?;
        let ask = async |broker: &Node| cluster.only_at(broker.address.clone()).in_flight(&group.id).await;
        let mut flights = Self::default();
        let answers = join_all(brokers.iter().map(ask)).await;
        for (broker, answer) in brokers.iter().zip(answers) {
            match answer {
                Ok(Some(answer)) => {
                    flights.has_answers = true;
                    flights.records = flights.records.saturating_add(answer.records);
                    flights.ranges.extend(answer.ranges);
                }
                Ok(None) => flights.unsupported.push(broker.id),
                Err(error) => flights.failures.push((broker.id, error.into())),
            }
        }
        Ok(flights)
    }

    fn is_whole(&self) -> bool {
        self.unsupported.is_empty() && self.failures.is_empty()
    }

    /// The number of records, as a link to their list.
    pub(super) fn figure(&self, group: &Group) -> Html {
        // A leader forgets the records of a group without members, though some may wait for their redelivery.
        // So a count of 0 can be trusted only while the group has members.
        let is_known = self.has_answers && (self.records > 0 || !group.members().is_empty());
        if !is_known {
            return text::unknown();
        }
        html! {
            a href=(link("group-in-flight", &group.id)) {
                @if !self.is_whole() { "≥ " } (text::number(self.records))
            }
        }
    }
}

pub(super) async fn show(visit: &Visit) -> ConsoleResult {
    let group = reading::named(visit).await?;
    if group.kind != Kind::Share {
        return Err(Problem::invalid("Only a share group has records in flight."));
    }
    let mut flights = Flights::of(visit, &group).await?;
    let ranges = &mut flights.ranges;
    ranges.sort_by(|a, b| {
        (&a.topic, a.partition, a.first_offset).cmp(&(&b.topic, b.partition, b.first_offset))
    });
    let shown = ranges
        .iter()
        .fold(0, |sum: u64, range| sum.saturating_add(range.records));
    let content = html! {
        @if !flights.unsupported.is_empty() {
            (widgets::notice(Tone::Plain, html! {
                strong { "The records in flight cannot be known for broker " (listed(&flights.unsupported)) "." }
                " Apache Kafka does not report them. The group's lag includes them."
            }))
        }
        @for (id, problem) in &flights.failures {
            (widgets::notice(Tone::Warn, html! {
                strong { "The records of broker " (id) " are missing." } " " (text::name(&problem.message))
            }))
        }
        @if shown < flights.records {
            (widgets::notice(Tone::Plain, html! {
                "The brokers have listed " (text::number(shown)) " of " (text::counted(flights.records, "record")) "."
            }))
        }
        @if !flights.ranges.is_empty() {
            .card { (table(visit, &group, &flights.ranges)) }
        } @else if flights.is_whole() {
            .card { (widgets::empty("No record is in flight", html! {
                p {
                    "A record is listed from its delivery until it is accepted or given up, while the group has "
                    "members and if your user may describe its topic."
                }
            })) }
        }
    };
    Ok(detail::live_tab(visit, &group, "In flight", content))
}

fn state_of(range: &RangeInFlight) -> (Tone, &'static str) {
    match range.state {
        FlightState::Acquired { .. } => (Tone::Good, "acquired"),
        FlightState::Available => (Tone::Warn, "awaits redelivery"),
        FlightState::Archiving => (Tone::Bad, "awaits its dead letter"),
    }
}

fn lock_ms_left(range: &RangeInFlight) -> Option<i64> {
    match range.state {
        FlightState::Acquired { lock_ms_left, .. } => Some(lock_ms_left),
        _ => None,
    }
}

/// The member that has acquired a range.
enum RangeHolder<'a> {
    Member(&'a GroupMember),
    /// A member that has left the group may still hold records, and the ACLs may hide the members.
    Unlisted,
    /// The range is not acquired, or the broker does not say by whom.
    Unknown,
}

fn table(visit: &Visit, group: &Group, ranges: &[RangeInFlight]) -> Html {
    let columns = [
        TableColumn::text("Topic"),
        TableColumn::number("Partition"),
        TableColumn::number("From offset"),
        TableColumn::number("Records"),
        TableColumn::text("State"),
        TableColumn::number("Deliveries"),
        TableColumn::number("Lock ends in"),
        TableColumn::text("Member"),
    ];
    // A broker names a member only by a digest of its id.
    let members = BTreeMap::from_iter(
        group
            .members()
            .iter()
            .map(|member| (member_digest(&member.member_id), member)),
    );
    let holder = |range: &RangeInFlight| match range.state {
        FlightState::Acquired {
            member: Some(digest), ..
        } => match members.get(&digest).copied() {
            Some(member) => RangeHolder::Member(member),
            None => RangeHolder::Unlisted,
        },
        _ => RangeHolder::Unknown,
    };
    visit.table(columns).already_sorted_by("Topic").paged(
        Vec::from_iter(ranges),
        |range| {
            let (_, state) = state_of(range);
            let client_id = match holder(range) {
                RangeHolder::Member(member) => Some(&member.client_id),
                RangeHolder::Unlisted | RangeHolder::Unknown => None,
            };
            sort_keys![
                &range.topic,
                range.partition,
                range.first_offset,
                range.records,
                state,
                range.delivery_count,
                lock_ms_left(range),
                client_id,
            ]
        },
        |range| {
            let (tone, state) = state_of(range);
            let records = Link::records_from(&range.topic, range.partition, range.first_offset);
            html! {
                tr {
                    td { (topic_link(&range.topic)) }
                    td.number { (range.partition) }
                    td.number { a href=(records) { (text::number(range.first_offset)) } }
                    td.number { (text::number(range.records)) }
                    td { (widgets::badge(tone, state)) }
                    td.number { (range.delivery_count) }
                    td.number { (text::or_unknown(lock_ms_left(range).map(text::duration))) }
                    @match holder(range) {
                        RangeHolder::Member(member) => td.wide title=(text::printable(&member.member_id)) { (text::name(&member.client_id)) },
                        RangeHolder::Unlisted => td.wide.muted { "one that is not listed" },
                        RangeHolder::Unknown => td.wide { (text::unknown()) },
                    }
                }
            }
        },
    )
}
