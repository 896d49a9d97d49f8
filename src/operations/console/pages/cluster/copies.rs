//! One mirror with its topics, and one backup, as they have last reported.

use std::collections::BTreeMap;

use maud::{Html, html};

use crate::link::Link;
use crate::pages::refusal::{ExplainDenial, Need};
use crate::reply::{ConsoleResult, Problem, Reply};
use crate::view::table::{TableColumn, sort_keys};
use crate::view::{Page, Tone, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::mirror_state::{Phase, Report, STATE_TOPIC, State, TopicEntry};
use kavka_security::acl::AclOperation::Read;
use kavka_shell::quoting::flag;

async fn state(visit: &Visit) -> ConsoleResult<State> {
    State::read(&visit.cluster)
        .await
        .explain_denial(&[Need::Topic(Read, STATE_TOPIC)])
}

fn page(title: &str, subtitle: Html, body: Html) -> Reply {
    Page::new(title, widgets::live("copy", body))
        .under(Link::overview(), "Overview")
        .with_subtitle(subtitle)
        .refreshed_every(15)
        .into()
}

fn notices(failures: &BTreeMap<String, String>, notes: &[String]) -> Html {
    html! {
        @for (job, cause) in failures {
            (widgets::notice(Tone::Bad, html! { strong { "It fails in " (text::name(job)) ". " } (text::name(cause)) }))
        }
        @for note in notes { (widgets::notice(Tone::Plain, text::name(note))) }
    }
}

pub(super) async fn mirror(visit: &Visit) -> ConsoleResult {
    let name = visit.query.required("name")?;
    let (state, metadata) = (state(visit).await?, visit.cluster.metadata(None).await?);
    let missing = || Problem::not_found(format!("There is no mirror \"{name}\"."));
    let (entry, last) = (
        state.mirrors.get(name).ok_or_else(missing)?,
        state.reports.get(name),
    );
    let fresh = last.filter(|it| it.is_of_running_copier(visit.now_ms));
    let topics = Vec::from_iter(
        state
            .topics_of(name)
            .filter(|(topic, _)| metadata.topics.contains_key(*topic)),
    );
    let ago = |at_ms: Option<i64>| text::or_unknown(at_ms.map(|at_ms| text::ago(at_ms, visit.now_ms)));
    let body = html! {
        @if fresh.is_none() && topics.iter().any(|(_, it)| it.phase == Phase::Copying) {
            (widgets::notice(Tone::Bad, html! {
                strong { "The mirror is silent. " } "See whether " code { "kavka mirror run" } " is running."
            }))
        }
        @if let Some(report) = last {
            (notices(&report.failures, &report.notes))
            @for (topic, reason) in &report.left_out {
                (widgets::notice(Tone::Warn, html! { strong { (text::name(topic)) " is not copied. " } (text::name(reason)) }))
            }
        }
        (widgets::figures(&[
            ("Lag", text::or_unknown(fresh.map(|it| text::number(it.lag))), html! { "records" }),
            ("Committed offsets", ago(last.and_then(|it| it.checkpoint_ms)),
                html! { "as read at the source" }),
            ("Last report", ago(last.map(|it| it.at_ms)), html! {}),
        ]))
        (widgets::card("Topics", table_of_topics(visit, topics, fresh)))
    };
    let subtitle = html! { "A mirror of the cluster " span.mono { (text::name(&entry.source_cluster_id)) } };
    Ok(page(name, subtitle, body))
}

fn table_of_topics(visit: &Visit, topics: Vec<(&String, &TopicEntry)>, report: Option<&Report>) -> Html {
    // A report names only the topics that lag most.
    let reported = |name: &str| report?.topics.get(name);
    let phase = |name: &str, entry: &TopicEntry| match entry.phase {
        Phase::Copying if reported(name).is_some_and(|it| it.obstacle.is_some()) => (Tone::Warn, "held up"),
        Phase::Copying if report.is_some_and(|it| it.failures.is_empty()) => (Tone::Good, "copying"),
        Phase::Copying if report.is_some() => (Tone::Plain, "copying"),
        Phase::Copying => (Tone::Warn, "waiting"),
        Phase::Returning => (Tone::Plain, "being reversed"),
        Phase::Stopped { .. } => (Tone::Bad, "stopped"),
        Phase::Sealing | Phase::Opening { .. } => (Tone::Warn, "being promoted"),
        Phase::Promoted { .. } => (Tone::Plain, "promoted"),
    };
    let remark = |name: &str, entry: &TopicEntry| match &entry.phase {
        Phase::Stopped { reason, .. } => Some(reason.clone()),
        _ => reported(name)
            .and_then(|it| it.obstacle.clone())
            .or_else(|| Some(entry.recent_loss(visit.now_ms)?.text.clone())),
    };
    let columns = [
        TableColumn::text("Topic"),
        TableColumn::text("State"),
        TableColumn::number("Lag"),
        TableColumn::text("Remark"),
    ];
    visit.table(columns).already_sorted_by("Topic").paged(
        topics,
        |(name, entry)| {
            sort_keys![
                *name,
                phase(name, entry).1,
                reported(name).map(|it| it.lag),
                remark(name, entry)
            ]
        },
        |(name, entry)| {
            let (tone, label) = phase(name, entry);
            html! {
                tr {
                    td.wide { a href=(Link::topic(name)) { (text::name(name)) } }
                    td { (widgets::badge(tone, label)) }
                    td.number { (text::or_unknown(reported(name).map(|it| text::number(it.lag)))) }
                    td.wide { @if let Some(remark) = remark(name, entry) { (text::name(&remark)) } }
                }
            }
        },
    )
}

pub(super) async fn backup(visit: &Visit) -> ConsoleResult {
    let (url, state) = (visit.query.required("url")?, state(visit).await?);
    let missing = || Problem::not_found(format!("No backup to \"{url}\" has reported to this cluster."));
    let report = state.backups.get(url).ok_or_else(missing)?;
    let age_max = text::duration(report.max_age_ms);
    let body = html! {
        @if report.is_too_old(visit.now_ms) {
            (widgets::notice(Tone::Bad, html! { strong { "The backup is older than " (age_max) "." } }))
        }
        @for trouble in report.holdup.iter().chain(report.loss.as_ref().map(|loss| &loss.text)) {
            (widgets::notice(Tone::Warn, text::name(trouble)))
        }
        (notices(&report.failures, &report.notes))
        (widgets::figures(&[
            (
                "Complete as of",
                text::or_unknown(report.complete_ms.map(|at_ms| text::ago(at_ms, visit.now_ms))),
                html! { "it counts as old after " (age_max) },
            ),
            ("Topics", html! { (text::number(report.topics)) }, html! { "in its newest checkpoint" }),
            ("Last report", text::ago(report.at_ms, visit.now_ms), html! {}),
        ]))
        (widgets::card("What can be restored", html! {
            .padded {
                p { "The console does not read the backup's store. This command lists its topics and \
                     checkpoints:" }
                pre { "kavka backup list " (flag("from", url)) }
            }
        }))
    };
    Ok(page(url, html! { "A backup of this cluster" }, body))
}
