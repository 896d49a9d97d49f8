//! The list of records, and the piece of it that the script asks for while it follows a topic.
//!
//! A search goes towards older or newer records, until it has `ROWS` matches or has read all.

use std::ops::Range;

use maud::{Html, html};

use super::choice::{AFTER, BEFORE, Choice, Cursor, Origin, PARTITIONS_MAX, block_name};
use super::controls::controls;
use super::found::{Found, starts};
use super::progress::{SO_FAR, SoFar};
use super::reading::{self, Bounds};
use super::row::{COLUMN_COUNT, titles};
use super::search::{Direction, Search};
use crate::link::Link;
use crate::pages::topics::subject::{NamedTopic, TOPIC_ID};
use crate::reply::{ConsoleResult, Problem, Reply};
use crate::view::{Tone, text, widgets};
use crate::visit::Visit;

const ROWS: usize = 50;

pub(super) async fn show(visit: &Visit) -> ConsoleResult {
    let topic = NamedTopic::of(visit, "topic").await?;
    let controls = controls(visit, &topic);
    let page = match search_one_step(visit, &topic).await {
        Ok((choice, found)) => {
            let list = list(visit, &topic, &choice, &found);
            topic.tab(visit, "Records", html! { (controls) (list) })
        }
        Err(problem) => topic.tab(visit, "Records", controls).failed(problem),
    };
    Ok(page.into())
}

/// Returns what the URL asks for, and what was found of it within the bounds of one request.
async fn search_one_step(visit: &Visit, topic: &NamedTopic<'_>) -> ConsoleResult<(Choice, Found)> {
    let choice = Choice::of(&visit.query, topic.metadata.partitions.len())?;
    let (starts, decoder) = tokio::join!(starts(visit, topic, &choice), reading::decoder(visit));
    let ranges = starts
        .iter()
        .map(|start| (start.partition.clone(), start.towards(choice.direction)));
    // The query notes which of the sought JSON fields have occurred, to point out a mistyped one. It goes on
    // with the notes of the earlier steps.
    choice.query.seen_fields.set(choice.so_far.seen_fields);
    // The earlier steps have filled some rows. Their count comes from the URL, and so may be any number.
    let free_rows = ROWS.saturating_sub(choice.so_far.matches as usize).max(1);
    let search = Search::new(
        ranges.collect(),
        choice.direction,
        choice.query.clone(),
        decoder,
        free_rows,
    );
    let (search, was_stopped) =
        reading::run(visit, topic, search, choice.isolation_level, &Bounds::OF_A_PAGE).await?;
    let found = Found {
        starts,
        search,
        was_stopped,
    };
    Ok((choice, found))
}

/// The first page of the search that `page` belongs to, at another route.
fn first_page_at(path: &'static str, page: &Link) -> Link {
    let link = Link::to(path).with_all(page.query().iter().cloned());
    link.without(BEFORE)
        .without(AFTER)
        .without(SO_FAR)
        .without("follow")
}

/// True if the search runs back towards the origin, as for the page "Newer" of a list with the newest first.
/// It then finds the rows from the bottom of the page upwards.
fn goes_up(choice: &Choice) -> bool {
    match choice.origin {
        Origin::Newest => choice.direction == Direction::Newer,
        Origin::Beginning | Origin::Offset(_) | Origin::Time(_) => choice.direction == Direction::Older,
    }
}

/// The rows that this step has found, below the warnings about what was not read and the search's progress.
/// `#gaps-since` starts empty: the script fills it with the warnings of `follow`.
fn list(visit: &Visit, topic: &NamedTopic<'_>, choice: &Choice, found: &Found) -> Html {
    let first_page = first_page_at("records", &visit.here);
    let partition_count = topic.metadata.partitions.len();
    let next_step = found.next_step(choice, &first_page, partition_count);
    let total = found.so_far(choice);
    let mut read_partitions = choice.partitions.clone();
    // A search of all partitions has been through the earlier blocks too.
    if total.has(SoFar::IS_FOR_ALL) {
        read_partitions.start = 0;
    }
    // Once the search has ended, a link leads to the partitions that it has not read.
    let elsewhere = if read_partitions.len() < partition_count && next_step.is_none() {
        other_partitions(topic, choice, &first_page)
    } else {
        None
    };
    let is_one_of_several_blocks = partition_count > PARTITIONS_MAX && choice.partitions.len() > 1;
    let title = if choice.origin == Origin::Newest {
        "Newest first"
    } else {
        "Oldest first"
    };
    let content = html! {
        (table(visit, topic, choice, found, &first_page))
        #nothing {
            @if total.matches == 0 {
                (nothing(visit, choice, found, &read_partitions, partition_count, elsewhere.as_ref()))
            }
        }
        (pager(choice, found, &first_page, next_step.is_some()))
    };
    html! {
        .live #gaps {
            @if is_one_of_several_blocks && elsewhere.is_some() {
                p.muted {
                    "This page has read only " (named(&read_partitions)) ". " (text::or_unknown(elsewhere))
                }
            }
            (found.gaps(choice))
        }
        .live #gaps-since {}
        .live #progress {
            @if let Some(link) = next_step { (progress(choice, found, partition_count, &link)) }
        }
        (widgets::card_with(title, aside(visit, topic, choice, found), content))
    }
}

fn table(visit: &Visit, topic: &NamedTopic<'_>, choice: &Choice, found: &Found, first_page: &Link) -> Html {
    let is_upwards = goes_up(choice);
    let mut rows = Vec::from_iter(found.search.rows());
    if is_upwards {
        rows.reverse();
    }
    let in_reverse_order = match choice.origin {
        Origin::Newest => Some(first_page.clone().with("from", "beginning")),
        Origin::Beginning => Some(first_page.clone().with("from", "newest")),
        Origin::Offset(_) | Origin::Time(_) => None,
    };
    html! {
        .records.goes-up[is_upwards] hidden[rows.is_empty()] {
            (widgets::table_below(titles(choice.origin == Origin::Newest, in_reverse_order), html! {
                @for row in &rows { (row.in_table(topic.name, &visit.query)) }
            }))
        }
    }
}

/// The links and the button beside the list's title. Following goes on from where this page's search `began`,
/// which are the ends of the logs.
fn aside(visit: &Visit, topic: &NamedTopic<'_>, choice: &Choice, found: &Found) -> Html {
    let is_newest_first = choice.origin == Origin::Newest;
    let export = |kind| first_page_at("records-export", &visit.here).with("as", kind);
    html! {
        span { "Export " a href=(export("json")) { "JSON lines" } " · " a href=(export("csv")) { "CSV" } }
        @if is_newest_first && choice.cursor.is_none() {
            @let live = first_page_at("records-live", &visit.here).with(AFTER, found.began());
            @let live = live.with(TOPIC_ID, topic.metadata.id);
            span #follow-state role="status" {}
            button #follow type="button" data-next=(live) hidden { "Follow live" }
        } @else if is_newest_first {
            a href=(first_page_at("records", &visit.here)) { "Back to the newest" }
        }
    }
}

/// The link onward continues in the direction of the search, and the link backward leads the other way.
fn pager(choice: &Choice, found: &Found, first_page: &Link, has_next_step: bool) -> Html {
    let total = found.so_far(choice);
    let (backward_label, onward_label) = match choice.direction {
        Direction::Older => ("Newer", "Older"),
        Direction::Newer => ("Older", "Newer"),
    };
    let backward = found.backward(choice, first_page);
    // Where the next page begins is known only after the last step of this one.
    let onward = if has_next_step {
        None
    } else {
        found.onward(choice, first_page)
    };
    let is_hidden = total.offsets == 0 && backward.is_none() && onward.is_none();
    let mut links = [
        ("backward", backward_label, backward),
        ("onward", onward_label, onward),
    ];
    if goes_up(choice) {
        links.reverse();
    }
    html! {
        nav.pager aria-label="Pages" hidden[is_hidden] {
            span.muted {
                (text::counted(total.matches, "record"))
                @if !choice.query.is_empty() { " in " (text::counted(total.offsets, "offset")) }
            }
            @for ((way, label, link), relation) in links.into_iter().zip(["prev", "next"]) {
                span.(way) { @if let Some(link) = link { a.button rel=(relation) href=(link) { (label) } } }
            }
        }
    }
}

fn progress(choice: &Choice, found: &Found, partition_count: usize, next_step: &Link) -> Html {
    let total = found.so_far(choice);
    let mut left = found.search.offsets_left() as f64;
    // The blocks that are still to come are taken to be as large as those so far.
    if total.has(SoFar::IS_FOR_ALL) {
        let partitions_so_far = choice.partitions.end;
        let partitions_to_come = partition_count - partitions_so_far;
        let offsets_in_blocks_so_far = total.offsets as f64 + left;
        left += offsets_in_blocks_so_far * (partitions_to_come as f64 / partitions_so_far as f64);
    }
    widgets::notice(
        Tone::Plain,
        html! {
            .searching {
                progress aria-label="Searched" value=(total.offsets) max=((total.offsets as f64 + left).max(1.0)) {}
                span {
                    strong #search-state { "The search is not complete." }
                    span #searched { " It has read " (text::counted(total.offsets, "offset")) "." }
                }
                a.button #search-on href=(next_step) { "Continue the search" }
            }
        },
    )
}

fn named(partitions: &Range<usize>) -> String {
    match partitions.len() {
        1 => format!("partition {}", partitions.start),
        _ => format!("partitions {} to {}", partitions.start, partitions.end - 1),
    }
}

/// A link to the same search in further partitions, unless this page has all.
fn other_partitions(topic: &NamedTopic<'_>, choice: &Choice, first_page: &Link) -> Option<Html> {
    let next = choice.other_partitions(topic.metadata.partitions.len())?;
    let link = match next.start {
        0 => first_page.clone().without("partition"),
        _ => first_page.clone().with("partition", block_name(&next)),
    };
    Some(html! { a href=(link) { "Look in " (named(&next)) } })
}

/// Tells how the filters that were given have been applied, since that may be why nothing was found.
fn filters_as_understood(visit: &Visit, choice: &Choice) -> Html {
    html! {
        @if let Origin::Time(since_ms) = choice.origin {
            " Only records from " (text::time(since_ms)) " UTC on count."
        }
        @if let Some(until_ms) = choice.until_ms { " Only records before " (text::time(until_ms)) " UTC count." }
        @for name in ["key", "header", "field"] {
            @if visit.query.all(name).any(|text| !text.is_empty()) {
                " The " (name) " must match as a whole, and its case counts."
            }
        }
    }
}

/// What a page without rows says. It claims that there is no such record only if the search has read the
/// whole topic. `read` are the partitions that it has looked at, and `elsewhere` leads to the others.
fn nothing(
    visit: &Visit,
    choice: &Choice,
    found: &Found,
    read: &Range<usize>,
    partition_count: usize,
    elsewhere: Option<&Html>,
) -> Html {
    let total = found.so_far(choice);
    let has_unread_offsets = found.was_stopped || total.gaps > 0 || found.search.offsets_left() > 0;
    let began_within = total.has(SoFar::BEGAN_WITHIN);
    let none_in_these = format!("No record was found in {}", named(read));
    let (title, advice) = if has_unread_offsets {
        ("No record was found so far", "Not all offsets were read.")
    } else if total.undecided > 0 {
        ("No record was found so far", "Not all records could be decoded.")
    } else if total.has(SoFar::WAS_HELD_BACK) {
        (
            "No committed record was found so far",
            "The records from an open transaction on were not read.",
        )
    } else if began_within && choice.query.is_empty() {
        (
            "There are no further records",
            "Go back a page, or choose another start.",
        )
    } else if began_within {
        (
            "No record was found from here on",
            "The search began within the log. To search all of it, start at the newest or at the beginning.",
        )
    } else if read.len() < partition_count {
        (
            none_in_these.as_str(),
            "The topic's other partitions were not read.",
        )
    } else if choice.query.is_empty() {
        (
            "There are no records to show",
            "They appear here when a producer sends some.",
        )
    } else if choice.query.is_text_alone() {
        (
            "No record holds this text",
            "All keys, values and headers were searched.",
        )
    } else {
        ("No record matches", "All were searched.")
    };
    let explanation = html! {
        p {
            @if let Some(hint) = found.search.query.unseen_field() { strong { (text::name(&hint)) } " " }
            (advice) (filters_as_understood(visit, choice))
            @if let Some(link) = elsewhere { " " (link) }
        }
    };
    widgets::empty(title, explanation)
}

/// The newest records since the page cursor. What does not fit is skipped, so the page never falls behind.
pub(super) async fn follow(visit: &Visit) -> ConsoleResult {
    let topic = NamedTopic::of(visit, "topic").await?;
    // The offsets of the page cursor mean nothing in a later topic of the same name.
    if visit
        .query
        .text(TOPIC_ID)
        .is_some_and(|id| id != topic.metadata.id.to_string())
    {
        return Err(Problem::invalid(
            "The topic was deleted and created again. Load the page again to follow it.",
        ));
    }
    let choice = Choice::of(&visit.query, topic.metadata.partitions.len())?;
    let starts = starts(visit, &topic, &choice).await;
    let ranges = starts
        .iter()
        .map(|start| (start.partition.clone(), start.towards(Direction::Newer)));
    let decoder = reading::decoder(visit).await;
    // The new offsets are searched from their end backwards, so that the newest records are the ones shown.
    let search = Search::new(
        ranges.collect(),
        Direction::Older,
        choice.query.clone(),
        decoder,
        ROWS,
    );
    let (search, was_stopped) =
        reading::run(visit, &topic, search, choice.isolation_level, &Bounds::OF_A_POLL).await?;
    let found = Found {
        starts,
        search,
        was_stopped,
    };
    let (next, skipped) = cursor_of_next_poll(&found);
    Ok(Reply::Fragment(html! {
        .live #gaps-since { (found.gaps(&choice)) }
        table #arrived data-next=(visit.here.clone().with(AFTER, next)) {
            tbody {
                @for row in found.search.rows() { (row.in_table(topic.name, &visit.query)) }
                @if skipped > 0 {
                    tr.skipped { td colspan=(COLUMN_COUNT) {
                        "The topic is too fast to show it all. Skipped here: "
                        (text::counted(skipped, "offset")) "."
                    } }
                }
            }
        }
    }))
}

/// Also returns the number of offsets that this poll has not got to, and that no later one will show.
fn cursor_of_next_poll(found: &Found) -> (Cursor, i64) {
    let (mut next, mut skipped) = (Vec::new(), 0_i64);
    // The search has a lane for each partition, whose `left` are the offsets that it has not dealt with.
    for (start, lane) in found.starts.iter().zip(&found.search.lanes) {
        let new_offsets = start.towards(Direction::Newer);
        let has_failed_at_once = lane.failure.is_some() && lane.left == new_offsets;
        // A partition of which nothing could be read gets another try at the same offsets. It has no `span`
        // if the offsets of its log are unknown.
        if start.span.is_none() || has_failed_at_once {
            next.push(start.offset);
        } else {
            next.push(Some(new_offsets.end));
            skipped = skipped.saturating_add(lane.left.end - lane.left.start);
        }
    }
    (Cursor(next), skipped)
}
