//! The records that a share group has in flight. Only the leaders of their partitions know them.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use maud::{Markup, html};

use super::group::Group;
use super::{detail, link, reading, topic_link};
use crate::cluster_client::Node;
use crate::common::in_flight::{FlightState, RangeInFlight, member_digest};
use crate::console::link::Link;
use crate::console::pages::topics::measures::impatient;
use crate::console::reply::{ConsoleResult, Problem};
use crate::console::view::table::keys;
use crate::console::view::{Tone, text, widgets};
use crate::console::visit::Visit;
use crate::stable_sort::StableSort;
use crate::tools::groups::Kind;
use crate::tools::shell::units::listed;

/// What all brokers have answered.
#[derive(Default)]
pub(super) struct Flights {
    ranges: Vec<RangeInFlight>,
    records: u64,
    has_answers: bool,
    /// The brokers that do not know the question.
    untelling: Vec<i32>,
    failures: Vec<(i32, Problem)>,
}

impl Flights {
    pub(super) async fn of(visit: &Visit, group: &Group) -> ConsoleResult<Self> {
        let cluster = impatient(visit);
        let brokers = cluster.nodes().await?;
        let ask = async |broker: &Node| cluster.only_at(broker.address.clone()).in_flight(&group.id).await;
        let mut flights = Self::default();
        for (broker, answer) in brokers.iter().zip(join_all(brokers.iter().map(ask)).await) {
            match answer {
                Ok(Some(answer)) => {
                    flights.has_answers = true;
                    flights.records = flights.records.saturating_add(answer.records);
                    flights.ranges.extend(answer.ranges);
                }
                Ok(None) => flights.untelling.push(broker.id),
                Err(error) => flights.failures.push((broker.id, error.into())),
            }
        }
        Ok(flights)
    }

    fn is_whole(&self) -> bool {
        self.untelling.is_empty() && self.failures.is_empty()
    }

    /// The number of records, as a link to their list.
    pub(super) fn figure(&self, group: &Group) -> Markup {
        // A leader forgets the records of a group without members, though some may wait for their redelivery.
        let is_known = self.has_answers && (self.records > 0 || !group.members().is_empty());
        text::or_unknown(is_known.then(|| {
            html! {
                a href=(link("group-in-flight", &group.id)) {
                    @if !self.is_whole() { "≥ " } (text::number(self.records))
                }
            }
        }))
    }
}

pub(super) async fn show(visit: &Visit) -> ConsoleResult {
    let group = reading::named(visit).await?;
    if group.kind != Kind::Share {
        return Err(Problem::invalid("Only a share group has records in flight."));
    }
    let mut flights = Flights::of(visit, &group).await?;
    let ranges = &mut flights.ranges;
    ranges.stable_sort_by(|a, b| {
        (&a.topic, a.partition, a.first_offset).cmp(&(&b.topic, b.partition, b.first_offset))
    });
    let shown = ranges
        .iter()
        .fold(0, |sum: u64, range| sum.saturating_add(range.records));
    let content = html! {
        @if !flights.untelling.is_empty() {
            (widgets::notice(Tone::Plain, html! {
                strong { "The records in flight cannot be known for broker " (listed(&flights.untelling)) "." }
                " Apache Kafka and older versions of kavka do not tell them. The group's lag includes them."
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

fn table(visit: &Visit, group: &Group, ranges: &[RangeInFlight]) -> Markup {
    let columns = [
        "Topic",
        "#Partition",
        "#From offset",
        "#Records",
        "State",
        "#Deliveries",
        "#Lock ends in",
        "Member",
    ];
    let members = BTreeMap::from_iter(
        group
            .members()
            .iter()
            .map(|it| (member_digest(&it.member_id), it)),
    );
    // A member that has left the group may still hold records, and the ACLs may hide the members.
    let holder = |range: &RangeInFlight| match range.state {
        FlightState::Acquired { member, .. } => Some(members.get(&member?).copied()),
        _ => None,
    };
    visit.table(columns).given_by("topic").paged(
        Vec::from_iter(ranges),
        |it| {
            keys![
                &it.topic,
                it.partition,
                it.first_offset,
                it.records,
                state_of(it).1,
                it.delivery_count,
                lock_ms_left(it),
                holder(it).flatten().map(|member| &member.client_id),
            ]
        },
        |it| {
            let (tone, state) = state_of(it);
            let records = Link::records_from(&it.topic, it.partition, it.first_offset);
            html! {
                tr {
                    td { (topic_link(&it.topic)) }
                    td.number { (it.partition) }
                    td.number { a href=(records) { (text::number(it.first_offset)) } }
                    td.number { (text::number(it.records)) }
                    td { (widgets::badge(tone, state)) }
                    td.number { (it.delivery_count) }
                    td.number { (text::or_unknown(lock_ms_left(it).map(text::duration))) }
                    @match holder(it) {
                        Some(Some(member)) => td.wide title=(text::printable(&member.member_id)) { (text::name(&member.client_id)) },
                        Some(None) => td.wide.muted { "one that is not listed" },
                        None => td.wide { (text::unknown()) },
                    }
                }
            }
        },
    )
}
