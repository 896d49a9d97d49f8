//! Resets the offsets of a group, by the same rules as the command-line tools.
//!
//! `form` asks for a target, `preview` shows the new offsets, and `commit` commits exactly those. It refuses
//! if the group's offsets have changed since the preview.

use std::collections::BTreeSet;

use maud::{Markup, html};

use super::group::Group;
use super::{link, page_under, reading, topic_link};
use crate::fields::Fields;
use crate::link::Link;
use crate::pages::confirmation::{self, PARTITIONS_MAX};
use crate::pages::refusal::{ExplainDenial, Need};
use crate::reply::{ConsoleResult, Problem, Reply};
use crate::view::table::{TableColumn, sort_keys};
use crate::view::{Page, Tone, forms, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::Metadata;
use kavka_cluster_client::admin::group_members::is_consumer_protocol;
use kavka_concepts::TopicPartition;
use kavka_security::acl::AclOperation::{Describe, Read};
use kavka_shell::time;
use kavka_tools::groups::Kind;
use kavka_tools::groups::logs::{Logs, Wanted, partitions_of};
use kavka_tools::groups::plan::{LogRange, Step, Target};

/// The options of the form's field `to`, each with its label.
const TARGETS: [(&str, &str); 5] = [
    ("earliest", "The earliest offset"),
    ("latest", "The latest offset"),
    ("time", "A time"),
    ("offset", "An offset"),
    ("shift", "A shift by some records"),
];

struct Row {
    partition: TopicPartition,
    old: Option<i64>,
    /// The new offset, and how it was found.
    step: Step,
    log: LogRange,
}

impl Row {
    /// The records that are skipped, or if negative, read again. Only those in the log count.
    fn distance(&self) -> Option<i64> {
        let old_within_log = self.old?.max(self.log.start).min(self.log.end);
        Some(self.step.offset.saturating_sub(old_within_log))
    }
}

fn require_resettable(group: &Group) -> ConsoleResult<()> {
    let protocol = &group.described()?.protocol_type;
    if group.kind == Kind::Consumer && !is_consumer_protocol(protocol) {
        return Err(Problem::invalid(format!(
            "This is a {protocol} group, and not one of consumers."
        )));
    }
    group.require_inactive("have its offsets reset")
}

pub(super) async fn form(visit: &Visit) -> ConsoleResult {
    let group = reading::named(visit).await?;
    let warning = require_resettable(&group).err();
    Ok(form_page(visit, &group, warning).into())
}

fn form_page(visit: &Visit, group: &Group, warning: Option<Problem>) -> Page {
    let typed = |name| visit.query.exact(name);
    // The tool for share groups has no `--shift-by`, so the console offers them no shift either.
    let targets = TARGETS
        .into_iter()
        .filter(|(target, _)| *target != "shift" || group.kind != Kind::Share);
    let all = if group.kind == Kind::Streams {
        "All its input topics"
    } else {
        "All its topics"
    };
    let hint = "Only for a time (2026-01-31 08:00, in UTC), an offset (1500) or a shift (-100).";
    let body = html! {
        @if let Some(warning) = warning { (widgets::notice(Tone::Warn, text::name(&warning.message))) }
        .card.narrow { .padded { form.stack action=(Link::to("group-reset-preview")) {
            input type="hidden" name="id" value=(group.id);
            .row {
                (forms::field("Topic", None, html! {
                    input name="topic" value=[typed("topic")] placeholder=(all) list="topics"
                        autocomplete="off";
                }))
                (forms::field("Partition", None, html! {
                    input name="partition" value=[typed("partition")] placeholder="All" inputmode="numeric";
                }))
            }
            datalist #topics { @for topic in group.topics() { option value=(topic) {} } }
            .row {
                (forms::field("Reset to", None, forms::select("to", &Vec::from_iter(targets), typed("to"))))
                (forms::field("Value", Some(hint), html! { input name="value" value=[typed("value")]; }))
            }
            (forms::submit("Preview", &Link::group(&group.id)))
        } } }
    };
    page_under(&group.id, "Reset offsets", body)
}

fn target_of(query: &Fields, kind: Kind) -> ConsoleResult<Target> {
    let number = || {
        query
            .number("value")?
            .ok_or_else(|| Problem::invalid("This target needs a value."))
    };
    match query.required("to")? {
        "earliest" => Ok(Target::Earliest),
        "latest" => Ok(Target::Latest),
        "offset" => number().map(Target::Offset),
        "shift" if kind != Kind::Share => number().map(Target::Shift),
        "time" => {
            let target = query.text("value").and_then(time::parse_ms).map(Target::Time);
            target.ok_or_else(|| Problem::invalid(time::ADVICE))
        }
        other => Err(Problem::invalid(format!(
            "A {} group has no target \"{other}\".",
            kind.name()
        ))),
    }
}

/// Puts the topic or partition that a problem concerns in front of its message.
fn about(subject: impl std::fmt::Display, problem: impl Into<Problem>) -> Problem {
    let problem = problem.into();
    Problem::new(problem.kind, format!("{subject}: {}", problem.message))
}

/// The partitions to reset: those that the query names, or else all for which the group has an offset.
async fn scope(visit: &Visit, group: &Group) -> ConsoleResult<Vec<TopicPartition>> {
    let known = group.positions.as_ref()?;
    let partitions = match (visit.query.text("topic"), visit.query.number("partition")?) {
        (Some(topic), Some(index)) => vec![TopicPartition::new(topic, index)],
        (Some(topic), None) => partitions_of(&visit.cluster.metadata(Some(&[topic])).await?, topic)
            .explain_denial(&[Need::Topic(Describe, topic)])
            .map_err(|problem| about(topic, problem))?,
        (None, Some(_)) => return Err(Problem::invalid("Name the topic of this partition.")),
        // Like the tool's `--all-input-topics`, this leaves out the other topics of a streams group.
        (None, None) if group.kind == Kind::Streams => {
            let is_input = |partition: &&TopicPartition| group.input_topics.contains(&*partition.topic);
            known.keys().filter(is_input).cloned().collect()
        }
        (None, None) => known.keys().cloned().collect(),
    };
    // As in the tool, a streams group can be reset only in the partitions for which it has an offset already.
    if group.kind == Kind::Streams
        && let Some(stranger) = partitions.iter().find(|partition| !known.contains_key(partition))
    {
        return Err(Problem::invalid(format!(
            "{stranger} is not part of this streams group."
        )));
    }
    if partitions.is_empty() {
        return Err(Problem::invalid("This group has no offsets. Name a topic."));
    }
    if partitions.len() > PARTITIONS_MAX {
        return Err(Problem::invalid(format!(
            "The console resets at most {} at once. Name a topic, or use the tool.",
            text::counted(PARTITIONS_MAX, "partition")
        )));
    }
    Ok(partitions)
}

/// The rows of the preview, and the fingerprint of the state that they are based on.
async fn plan(visit: &Visit, group: &Group) -> ConsoleResult<(Vec<Row>, u64)> {
    require_resettable(group)?;
    let target = target_of(&visit.query, group.kind)?;
    let partitions = scope(visit, group).await?;
    // This asks for the start and the end of each log, and for its offset at the time if that is the target.
    let wanted = Wanted {
        time_ms: target.time_ms(),
        ..Wanted::RANGES
    };
    let logs = Logs::read(&visit.cluster, &partitions, wanted).await?;
    let seen = fingerprint(group, &confirmation::topics_of(&partitions), &logs.metadata);
    let mut rows = Vec::new();
    for partition in partitions {
        let log = logs
            .range(&partition)
            .explain_denial(&[Need::Topic(Describe, &partition.topic)])?;
        let old = group
            .position(&partition)
            .map_err(|error| about(&partition, error))?
            .offset;
        let step = target.step(old, log);
        let step = step.ok_or_else(|| Problem::invalid(format!("{partition} has no offset to shift.")))?;
        rows.push(Row {
            partition,
            old,
            step,
            log,
        });
    }
    Ok((rows, seen))
}

/// A hash of the group's state for these topics, by which `commit` notices a change since the preview. It
/// includes the topic ids, because the offsets of a preview mean nothing in a topic that was created again.
fn fingerprint(group: &Group, topics: &[&str], metadata: &Metadata) -> u64 {
    let ids = Vec::from_iter(
        topics
            .iter()
            .map(|name| metadata.topic(name).ok().map(|topic| topic.id)),
    );
    let topics = BTreeSet::from_iter(topics.iter().copied());
    confirmation::fingerprint((ids, group.fingerprint(|topic| topics.contains(topic))))
}

pub(super) async fn preview(visit: &Visit) -> ConsoleResult {
    let group = reading::named(visit).await?;
    let (rows, seen) = match plan(visit, &group).await {
        Ok(plan) => plan,
        Err(problem) => return Ok(form_page(visit, &group, None).failed(problem).into()),
    };
    let columns = [
        TableColumn::text("Topic"),
        TableColumn::number("Partition"),
        TableColumn::number("Now"),
        TableColumn::number("Afterwards"),
        TableColumn::text("Effect"),
    ];
    let table = visit.table(columns).already_sorted_by("Topic");
    let keys = |row: &&Row| {
        sort_keys![
            &*row.partition.topic,
            row.partition.partition,
            row.old,
            row.step.offset,
            row.distance()
        ]
    };
    let back = Link::to("group-reset").with_all(visit.query.pairs().to_vec());
    let body = html! {
        (totals(&rows))
        .card { (table.paged(Vec::from_iter(&rows), keys, |each| row(each))) }
        @match group.kind {
            Kind::Share => p.muted { "The group also forgets which later records it has acknowledged." },
            Kind::Streams => p.muted {
                "The application's internal topics and local state stay as they are."
            },
            Kind::Consumer => {},
        }
        (forms::post(visit, &link("group-reset", &group.id), html! {
            // These hidden fields carry the fingerprint and the new offsets to `commit`.
            (confirmation::seen(seen))
            @for row in &rows { (confirmation::entry(&row.partition, row.step.offset)) }
            (forms::confirm(&format!("Reset {}", text::counted(rows.len(), "offset")), &back))
        }))
    };
    Ok(page_under(&group.id, "Reset these offsets?", body).into())
}

fn totals(rows: &[Row]) -> Markup {
    let (mut skipped, mut read_again) = (0_i128, 0_i128);
    for distance in rows.iter().filter_map(Row::distance) {
        if distance > 0 {
            skipped += i128::from(distance);
        } else {
            read_again += i128::from(distance.unsigned_abs());
        }
    }
    let without_offset = rows.iter().filter(|row| row.old.is_none()).count();
    widgets::figures(&[
        (
            "Partitions",
            html! { (text::number(rows.len())) },
            html! {
                @if without_offset > 0 { (text::number(without_offset)) " without an offset so far" }
            },
        ),
        (
            "Skipped",
            html! { (text::number(skipped)) },
            html! { "records that the group will not read" },
        ),
        (
            "Read again",
            html! { (text::number(read_again)) },
            html! { "records that it will read once more" },
        ),
    ])
}

fn row(row: &Row) -> Markup {
    html! {
        tr {
            td.wide { (topic_link(&row.partition.topic)) }
            td.number { (row.partition.partition) }
            td.number { (text::or_unknown(row.old.map(text::number))) }
            td.number { strong { (text::number(row.step.offset)) } }
            td.wide {
                @match row.distance() {
                    Some(0) => "No record is skipped or read again.",
                    Some(count @ 1..) => { "Skips " (text::counted(count, "record")) "." },
                    Some(count) => { "Reads " (text::counted(count.unsigned_abs(), "record")) " again." },
                    None => {
                        "Leaves " (text::counted(row.log.end.saturating_sub(row.step.offset), "record"))
                        " to read."
                    },
                }
                @if let Some(asked) = row.step.asked.filter(|asked| *asked != row.step.offset) {
                    span.muted { " The log has no offset " (text::number(asked)) "." }
                }
                @if row.step.has_no_record { span.muted { " No record is that new." } }
            }
        }
    }
}

pub(super) async fn commit(visit: &Visit) -> ConsoleResult {
    let offsets = Vec::from_iter(confirmation::entries::<i64>(&visit.form)?);
    if offsets.iter().any(|(_, offset)| *offset < 0) {
        return Err(Problem::invalid("An offset cannot be negative."));
    }
    let group = reading::named(visit).await?;
    require_resettable(&group)?;
    let topics = confirmation::topics_of(offsets.iter().map(|(partition, _)| partition));
    let metadata = visit.cluster.metadata(Some(&topics)).await?;
    confirmation::require_unchanged(&visit.form, fingerprint(&group, &topics, &metadata))?;
    let results = match group.kind {
        Kind::Share => visit.cluster.alter_share_offsets(&group.id, &offsets).await,
        _ => visit.cluster.alter_committed_offsets(&group.id, &offsets).await,
    };
    let on_group = Need::Group(Read, &group.id);
    confirmation::require_all(&results.explain_denial(&[on_group])?, Read, on_group)?;
    let done = format!(
        "The group was reset for {}.",
        text::counted(offsets.len(), "partition")
    );
    Ok(Reply::Done(Link::group(&group.id), done))
}

#[cfg(test)]
mod reset_test {
    use super::*;

    #[test]
    fn a_share_group_takes_all_targets_but_a_shift() {
        let target = |query: &str, kind| target_of(&Fields::parse(query.as_bytes()), kind).ok();
        assert_eq!(
            target("to=shift&value=-1,000", Kind::Streams),
            Some(Target::Shift(-1000))
        );
        assert_eq!(
            target("to=time&value=1970-01-02", Kind::Share),
            Some(Target::Time(86_400_000))
        );
        for query in [
            "to=shift&value=1",
            "to=offset",
            "to=time&value=-2",
            // This is a count of seconds, but a time must be given in milliseconds.
            "to=time&value=1767225600",
            "",
        ] {
            assert_eq!(target(query, Kind::Share), None, "{query}");
        }
    }

    #[test]
    fn records_that_retention_has_taken_are_not_skipped() {
        let log = LogRange {
            start: 10,
            end: 20,
            at_time: None,
        };
        let distance = |target: Target, old| {
            let (partition, step) = (TopicPartition::new("t", 0), target.step(old, log).unwrap());
            Row {
                partition,
                old,
                step,
                log,
            }
            .distance()
        };
        assert_eq!(distance(Target::Latest, Some(3)), Some(10));
        assert_eq!(distance(Target::Earliest, Some(15)), Some(-5));
        assert_eq!(distance(Target::Earliest, None), None);
    }
}
