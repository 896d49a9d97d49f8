//! The table of a group's partitions, each with its lag and a link to the record at which the group stands.

use std::cell::Cell;
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

use maud::{Html, html};

use super::group::Group;
use super::reading::span_in;
use super::topic_link;
use crate::link::Link;
use crate::pages::lag::{self, Outside};
use crate::pages::measuring::{MeasuredTable, SMALL_BATCH};
use crate::pages::refusal::{self, Need};
use crate::reply::Problem;
use crate::view::table::{TableColumn, sort_keys};
use crate::view::{Tone, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::admin::group_members::GroupMember;
use kavka_cluster_client::admin::lag::{GroupLag, Position};
use kavka_cluster_client::{ByPartition, ClusterResult};
use kavka_concepts::TopicPartition;
use kavka_health::groups::held_back::HeldBack;
use kavka_security::acl::AclOperation::Read;
use kavka_tools::groups::Kind;
use kavka_tools::groups::logs::Logs;

const OWNERS_SHOWN_MAX: usize = 3;

struct Row<'a> {
    partition: &'a TopicPartition,
    /// The group's offset, which is `Ok(None)` if it has none yet.
    offset: ClusterResult<Option<i64>>,
    /// The offsets from the log's start to its end.
    span: Option<Range<i64>>,
    lag: Option<i64>,
    /// The members of a share group may read the same partition.
    owners: Vec<&'a GroupMember>,
    /// The unread offsets that lie behind an open transaction.
    held_back: Option<&'a HeldBack>,
}

impl Row<'_> {
    fn offset(&self) -> Option<i64> {
        *self.offset.as_ref().ok()?
    }

    fn unread(&self) -> Option<Range<i64>> {
        Some(Position::new(self.partition, self.offset()?, self.span.as_ref()?).unread())
    }
}

/// What is known of the first record that the group has yet to read.
enum NextRecord {
    /// The group stands at the end, or only markers follow.
    None,
    At {
        time_ms: i64,
    },
    Refused(Problem),
    Unknown,
}

impl NextRecord {
    fn age_ms(&self, now_ms: i64) -> Option<i64> {
        match self {
            Self::None => Some(0),
            Self::At { time_ms } => Some(now_ms.saturating_sub(*time_ms).max(0)),
            Self::Refused(_) | Self::Unknown => None,
        }
    }
}

/// Fetches the first unread record of each row that lags. The fetching has limits on its time and its bytes.
/// If it stops at one, the remaining rows get `Unknown`, and `is_cut` is set.
async fn next_records(
    visit: &Visit,
    logs: &ClusterResult<Logs>,
    rows: &[Row<'_>],
    is_cut: &Cell<bool>,
) -> Vec<NextRecord> {
    let lagging = rows.iter().filter(|row| row.lag != Some(0));
    let unread = BTreeMap::from_iter(lagging.filter_map(|row| Some((row.partition.clone(), row.unread()?))));
    let times = match logs {
        Ok(logs) => visit.cluster.first_record_times(&logs.metadata, &unread).await,
        Err(_) => ByPartition::new(),
    };
    if times.len() < unread.len() {
        is_cut.set(true);
    }
    let next = |row: &Row<'_>| {
        if row.lag == Some(0) {
            return NextRecord::None;
        }
        match times.get(row.partition) {
            Some(Ok(Some(time_ms))) if *time_ms >= 0 => NextRecord::At { time_ms: *time_ms },
            // A negative timestamp tells no time.
            Some(Ok(Some(_))) | None => NextRecord::Unknown,
            Some(Ok(None)) => NextRecord::None,
            Some(Err(error)) => NextRecord::Refused(refusal::problem(
                error,
                &[Need::Topic(Read, &row.partition.topic)],
            )),
        }
    };
    rows.iter().map(next).collect()
}

fn rows_of<'a>(
    group: &'a Group,
    lag: &GroupLag,
    partitions: &'a [TopicPartition],
    logs: &ClusterResult<Logs>,
    held_back: &'a BTreeMap<TopicPartition, HeldBack>,
) -> Vec<Row<'a>> {
    let mut owners = HashMap::<&TopicPartition, Vec<&GroupMember>>::new();
    for member in group.members() {
        for partition in &member.assignment {
            owners.entry(partition).or_default().push(member);
        }
    }
    let mut rows = Vec::new();
    let lags = HashMap::<_, _>::from_iter(lag.positions.iter().map(|it| (&it.partition, it.lag())));
    for partition in partitions {
        let span = span_in(logs, partition);
        // Without an offset, the lag is known only if the log is empty.
        let if_empty = span.as_ref().and_then(|it| it.is_empty().then_some(0));
        rows.push(Row {
            partition,
            offset: group.position(partition).map(|position| position.offset),
            lag: lags.get(partition).copied().or(if_empty),
            span,
            owners: owners.remove(partition).unwrap_or_default(),
            held_back: held_back.get(partition),
        });
    }
    rows.sort_unstable_by_key(|row| row.partition);
    rows
}

pub(super) async fn table(
    visit: &Visit,
    group: &Group,
    lag: &GroupLag,
    partitions: &[TopicPartition],
    logs: &ClusterResult<Logs>,
    held_back: &BTreeMap<TopicPartition, HeldBack>,
) -> Html {
    let offset_column = match group.kind {
        Kind::Share => TableColumn::number("Start offset"),
        _ => TableColumn::number("Committed"),
    };
    let columns = [
        TableColumn::text("Topic"),
        TableColumn::number("Partition"),
        TableColumn::number("Lag"),
        TableColumn::number("Lag in time").measured_on_demand(),
        offset_column,
        TableColumn::number("First"),
        TableColumn::number("End"),
        TableColumn::text("Member"),
    ];
    let is_cut = Cell::new(false);
    let table = MeasuredTable {
        table: visit.table(columns).already_sorted_by("Topic"),
        rows: rows_of(group, lag, partitions, logs, held_back),
        batch_size: SMALL_BATCH,
        measure: async |some| next_records(visit, logs, some, &is_cut).await,
        sort_keys: |row, next| {
            sort_keys![
                &*row.partition.topic,
                row.partition.partition,
                row.lag,
                next.and_then(|next| next.age_ms(visit.now_ms)),
                row.offset(),
                row.span.as_ref().map(|span| span.start),
                row.span.as_ref().map(|span| span.end),
                row.owners.first().map(|member| &member.client_id),
            ]
        },
        render_row: |each, next| row(each, next, visit.now_ms),
    }
    .paged()
    .await;
    html! {
        (table)
        @if is_cut.get() {
            p.unread {
                "The search for the first unread records stopped at its limit, so some partitions got no lag in time."
            }
        }
    }
}

fn row(row: &Row<'_>, next: &NextRecord, now_ms: i64) -> Html {
    let span = row.span.as_ref();
    html! {
        tr {
            td { (topic_link(&row.partition.topic)) }
            td.number { (row.partition.partition) }
            td.number {
                @if let Some(held) = row.held_back { (transaction_badge(held)) }
                (text::or_unknown(row.lag.map(text::number)))
            }
            td.number { (age(next, now_ms)) }
            td.number {
                @match &row.offset {
                    Ok(Some(offset)) => { (outside_badge(row, *offset)) (linked_offset(row, *offset, next)) },
                    Ok(None) => span.muted { "none" },
                    Err(error) => (unknown_because(error)),
                }
            }
            td.number { (text::or_unknown(span.map(|span| text::number(span.start)))) }
            td.number { (text::or_unknown(span.map(|span| text::number(span.end)))) }
            td.wide { (owners(&row.owners)) }
        }
    }
}

/// The offset as a link to the record that the group reads next, or to the newest records if none is left to
/// read. If the log is empty or not known, the offset is no link.
fn linked_offset(row: &Row<'_>, offset: i64, next: &NextRecord) -> Html {
    let (topic, index) = (&*row.partition.topic, row.partition.partition);
    let has_records = row.span.as_ref().is_some_and(|span| !span.is_empty());
    let unread = if has_records { row.unread() } else { None };
    let number = text::number(offset);
    html! {
        @match (unread, next) {
            (None, _) => (number),
            (Some(_), NextRecord::None) => a href=(Link::records(topic).with("partition", index))
                title="Nothing is left to read. Show the newest records." { (number) },
            (Some(unread), _) => a href=(Link::records_from(topic, index, unread.start))
                title="Show the record that the group reads next." { (number) },
        }
    }
}

fn transaction_badge(held: &HeldBack) -> Html {
    let count = text::number(lag::length(&held.offsets));
    html! { (widgets::badge(Tone::Plain, format!("{count} behind an open transaction"))) " " }
}

/// A warning if the offset lies before the log's start or beyond its end, and else nothing.
fn outside_badge(row: &Row<'_>, offset: i64) -> Html {
    let position = row
        .span
        .as_ref()
        .map(|span| Position::new(row.partition, offset, span));
    Outside::of(position.as_slice()).badge()
}

fn unknown_because(problem: impl Into<Problem>) -> Html {
    html! { span.muted title=(text::printable(&problem.into().message)) { "unknown" } }
}

fn age(next: &NextRecord, now_ms: i64) -> Html {
    html! {
        @match next {
            NextRecord::None => "0 s",
            NextRecord::At { time_ms } => {
                span title={ "The first unread record is from " (text::time(*time_ms)) " UTC." } {
                    (text::or_unknown(next.age_ms(now_ms).map(text::duration)))
                }
            },
            NextRecord::Refused(problem) => (unknown_because(problem.clone())),
            NextRecord::Unknown => (text::unknown()),
        }
    }
}

fn owners(owners: &[&GroupMember]) -> Html {
    html! {
        @for member in owners.iter().take(OWNERS_SHOWN_MAX) {
            div title=(text::printable(&member.member_id)) {
                (text::name(&member.client_id)) " " span.muted { (host(member)) }
            }
        }
        @if owners.len() > OWNERS_SHOWN_MAX {
            span.muted { "and " (owners.len() - OWNERS_SHOWN_MAX) " more" }
        }
        @if owners.is_empty() { (text::unknown()) }
    }
}

/// A broker reports a member's host with a slash in front.
pub(super) fn host(member: &GroupMember) -> Html {
    text::name(member.host.trim_start_matches('/'))
}
