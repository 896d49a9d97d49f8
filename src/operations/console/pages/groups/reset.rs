//! Resets the offsets of a group, with the planner of the command-line tools.
//!
//! `form` asks for a target, `preview` shows the new offsets, and `commit` commits exactly those. It refuses
//! if the group's offsets have changed since the preview.

use maud::{Html, html};

use super::group::Group;
use super::reset_plan::{self, ResetPlan, Row};
use super::{outsiders, page_under, reading, topic_link};
use crate::link::Link;
use crate::pages::confirmation;
use crate::pages::refusal::{ExplainDenial, Need};
use crate::reply::{ConsoleResult, Problem, Reply};
use crate::view::table::{TableColumn, sort_keys};
use crate::view::{Page, Tone, forms, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::admin::group_members::is_consumer_protocol;
use kavka_security::acl::AclOperation::Read;
use kavka_tools::groups::Kind;

/// The options of the form's field `to`, each with its label.
const TARGETS: [(&str, &str); 5] = [
    ("earliest", "The earliest offset"),
    ("latest", "The latest offset"),
    ("time", "A time"),
    ("offset", "An offset"),
    ("shift", "A shift by some records"),
];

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

pub(super) async fn preview(visit: &Visit) -> ConsoleResult {
    let group = reading::named(visit).await?;
    let planning = async {
        require_resettable(&group)?;
        reset_plan::of(visit, &group).await
    };
    let plan = match planning.await {
        Ok(plan) => plan,
        Err(problem) => return Ok(form_page(visit, &group, None).failed(problem).into()),
    };
    let rows = &plan.rows;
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
    // The confirmation goes to this address too, so a refused one shows the form with what was typed.
    let back = Link::to("group-reset").with_all(visit.query.pairs().to_vec());
    let body = html! {
        (in_words(&plan))
        (outsiders::warning(&group))
        (totals(rows))
        .card { (table.paged(Vec::from_iter(rows), keys, |each| row(each))) }
        @match group.kind {
            Kind::Share => p.muted { "The group also forgets which later records it has acknowledged." },
            Kind::Streams => p.muted {
                "The application's internal topics and local state stay as they are."
            },
            Kind::Consumer => p.muted {
                "The reset takes a few seconds, in which the console checks that no consumer overwrites it."
            },
        }
        (forms::post(visit, &back, html! {
            // These hidden fields carry the fingerprint and the new offsets to `commit`.
            (confirmation::seen(plan.seen))
            @for row in rows { (confirmation::entry(&row.partition, row.step.offset)) }
            (forms::confirm(&format!("Reset {}", text::counted(rows.len(), "offset")), &back))
        }))
    };
    Ok(page_under(&group.id, "Reset these offsets?", body).into())
}

fn in_words(plan: &ResetPlan) -> Html {
    let topics = confirmation::topics_of(plan.rows.iter().map(|row| &row.partition));
    html! {
        p {
            "The offsets of "
            @match topics[..] {
                [topic] => (text::name(topic)),
                _ => (text::counted(topics.len(), "topic")),
            }
            " move " strong { (plan.target) } "."
        }
        @if !plan.left_out.is_empty() {
            (widgets::notice(Tone::Warn, html! {
                strong { "The shift leaves out " (text::counted(plan.left_out.len(), "partition")) " without an offset: " }
                (text::name(&text::first_few(&plan.left_out)))
                ". A consumer begins there where " code { "auto.offset.reset" } " says."
            }))
        }
    }
}

fn totals(rows: &[Row]) -> Html {
    let (mut skipped, mut read_again) = (0_i128, 0_i128);
    for distance in rows.iter().map(Row::distance) {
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

fn row(row: &Row) -> Html {
    html! {
        tr {
            td.wide { (topic_link(&row.partition.topic)) }
            td.number { (row.partition.partition) }
            td.number { (text::or_unknown(row.old.map(text::number))) }
            td.number { strong { (text::number(row.step.offset)) } }
            td.wide {
                @match row.distance() {
                    0 => "No record is skipped or read again.",
                    count @ 1.. => { "Skips " (text::counted(count, "record")) "." },
                    count => { "Reads " (text::counted(count.unsigned_abs(), "record")) " again." },
                }
                @if row.old.is_none() {
                    " It has no offset so far, and "
                    (text::counted(row.log.end.saturating_sub(row.step.offset), "record")) " to read afterwards."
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
    outsiders::require_unchanged(visit, reset_plan::fingerprint(&group, &topics, &metadata))?;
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
    let link = Link::group(&group.id);
    Ok(match outsiders::watch(visit, &group, &offsets).await {
        Some(warning) => Reply::DoneWithWarning(link, format!("{done} {warning}")),
        None => Reply::Done(link, done),
    })
}
