//! The recent changes that all nodes have recorded, with the newest first.

use maud::{Html, html};

use super::{chosen_filters, filter_value, hidden_topics, missing_nodes, narrowing, since_field, unanswered};
use crate::link::Link;
use crate::reply::ConsoleResult;
use crate::view::lists::Listing;
use crate::view::table::{TableColumn, sort_keys};
use crate::view::{Page, Tone, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::activity::RecentChanges;
use kavka_concepts::activity::changes::{Change, ChangeOutcome, ChangesQuestion, ResourceKind};
use kavka_tools::activity::filter::{parse_since, principal};
use kavka_tools::activity::{ChangedValue, outcome_of, values_of};

/// A text up to this length stays in one line, so that no long name in another row tears a number apart.
const UNBROKEN_BYTES_MAX: usize = 40;

pub(super) async fn list(visit: &Visit) -> ConsoleResult {
    let question = ChangesQuestion {
        since_ms: visit
            .query
            .text("since")
            .map(|text| parse_since(text, visit.now_ms))
            .transpose()?,
        user: filter_value(visit, "user").map(principal),
        topic: filter_value(visit, "topic").map(str::to_owned),
        group: filter_value(visit, "group").map(str::to_owned),
    };
    let _permit = visit.turn_at_heavy_work().await?;
    let RecentChanges {
        mut changes,
        coverage,
        ..
    } = match visit.cluster.recent_changes(question).await {
        Ok(recent) => recent,
        Err(error) => return unanswered("Changes", &error),
    };
    let listing = Listing::of(&visit.here, &visit.query);
    changes.retain(|it @ Change { actor, deed, .. }| {
        let texts = [
            &actor.user,
            &actor.host,
            &actor.client_id,
            &deed.action,
            &deed.name,
            &outcome_of(it),
        ];
        texts
            .into_iter()
            .chain(&texts_of_values(it))
            .any(|text| listing.matches(text))
    });
    changes.reverse();
    let fields = html! { (since_field(visit)) (chosen_filters(visit, ["topic", "group", "user"])) };
    let body = html! {
        (listing.search_form("Search changes", &["since"], fields))
        (missing_nodes(&coverage))
        (hidden_topics(visit).await)
        .card.wrapping {
            @if changes.is_empty() {
                (widgets::empty("No such change was seen", html! { a href=(Link::to("changes")) { "Show all changes" } }))
            } @else {
                (table(visit, changes))
            }
        }
    };
    let subtitle = html! { (coverage.limits()) " Before that time it may have gaps, which only the nodes' logs can fill." };
    Ok(Page::new("Changes", body).with_subtitle(subtitle).into())
}

fn table(visit: &Visit, changes: Vec<Change>) -> Html {
    let columns = ["Time", "User", "Change", "Resource", "Outcome", "Values"].map(TableColumn::text);
    let keys = |it: &Change| {
        sort_keys![
            it.last_ms,
            &it.actor.user,
            &it.deed.action,
            &it.deed.name,
            it.outcome.name(),
            texts_of_values(it).concat()
        ]
    };
    let row = |change: &Change| {
        let Change { actor, deed, .. } = change;
        let tone = match change.outcome {
            ChangeOutcome::Done => Tone::Good,
            ChangeOutcome::Denied => Tone::Bad,
            ChangeOutcome::Failed | ChangeOutcome::Unknown => Tone::Warn,
        };
        html! {
            tr {
                td.nowrap { (text::time(change.last_ms)) }
                td.wide.actor {
                    div { (narrowing(visit, "user", &actor.user)) }
                    small { (text::name(&actor.client_id)) " on " (unbroken(&actor.host)) }
                }
                td.nowrap { (text::name(&deed.action)) }
                td.wide {
                    span.muted { (deed.kind.name().replace('_', " ")) } " "
                    @match deed.kind {
                        _ if deed.name.is_empty() => {},
                        ResourceKind::Topic | ResourceKind::Group => (narrowing(visit, deed.kind.name(), &deed.name)),
                        _ => (text::name(&deed.name)),
                    }
                }
                td { (widgets::badge(tone, outcome_of(change))) }
                td.wide { @for value in values_of(change) { (value_with_remark(&value)) } }
            }
        }
    };
    visit
        .table(columns)
        .already_sorted_descending_by("Time")
        .paged(changes, keys, row)
}

fn texts_of_values(change: &Change) -> Vec<String> {
    values_of(change).iter().map(ChangedValue::to_string).collect()
}

fn unbroken(words: &str) -> Html {
    html! { span.nowrap[words.len() <= UNBROKEN_BYTES_MAX] { (text::name(words)) } }
}

fn value_with_remark(changed @ ChangedValue { key, value, .. }: &ChangedValue<'_>) -> Html {
    let pair = html! {
        code.pair { span { (unbroken(&format!("{key}="))) wbr; @if !value.is_empty() { (unbroken(value)) } } } " "
    };
    match changed.remark() {
        Some(remark) => html! { div { (pair) span.muted { (unbroken(&remark)) } } },
        None => pair,
    }
}
