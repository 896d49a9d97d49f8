//! The list of records, and the piece of it that the script asks for while it follows a topic.
//!
//! A page is one search: from a *start* in each partition, towards older or newer records, until it has
//! `ROWS` matches or has read all. A *cursor* in the address holds the starts of a later page. A long search
//! takes several requests, its *steps*, whose rows the script puts together. The search has one *lane* for
//! each partition, whose `left` are the offsets that it has not dealt with.

use std::ops::Range;

use maud::{Markup, html};

use super::choice::{AFTER, BEFORE, Choice, Cursor, Origin, PARTITIONS_MAX, block_name};
use super::controls::controls;
use super::found::{Found, starts};
use super::progress::{SO_FAR, SoFar};
use super::reading::{self, Bounds};
use super::row::{COLUMN_COUNT, titles};
use super::search::{Direction, Search};
use crate::console::link::Link;
use crate::console::pages::topics::subject::Subject;
use crate::console::reply::{ConsoleResult, Reply};
use crate::console::view::{Tone, text, widgets};
use crate::console::visit::Visit;

const ROWS: usize = 50;

pub(super) async fn show(visit: &Visit) -> ConsoleResult {
    let subject = Subject::of(visit, "topic").await?;
    let list = async {
        let choice = Choice::of(&visit.query, subject.topic.partitions.len())?;
        let (starts, decoder) = tokio::join!(starts(visit, &subject, &choice), reading::decoder(visit));
        let ranges = starts
            .iter()
            .map(|it| (it.partition.clone(), it.towards(choice.direction)));
        choice.query.seen_fields.set(choice.so_far.seen_fields);
        let room = ROWS.saturating_sub(choice.so_far.matches as usize).max(1);
        let search = Search::new(
            ranges.collect(),
            choice.direction,
            choice.query.clone(),
            decoder,
            room,
        );
        let (search, was_stopped) = reading::run(
            visit,
            &subject,
            search,
            choice.isolation_level,
            &Bounds::OF_A_PAGE,
        )
        .await?;
        ConsoleResult::Ok(list(
            visit,
            &subject,
            &choice,
            &Found {
                starts,
                search,
                was_stopped,
            },
        ))
    };
    let controls = controls(visit, &subject);
    Ok(match list.await {
        Ok(list) => subject.tab(visit, "Records", html! { (controls) (list) }),
        Err(problem) => subject.tab(visit, "Records", controls).failed(problem),
    }
    .into())
}

/// The first page of the search that `page` belongs to, at another route.
fn first_page_at(path: &'static str, page: &Link) -> Link {
    let link = Link::to(path).with_all(page.query().iter().cloned());
    [BEFORE, AFTER, SO_FAR, "follow"]
        .into_iter()
        .fold(link, Link::without)
}

fn list(visit: &Visit, subject: &Subject<'_>, choice: &Choice, found: &Found) -> Markup {
    // The start decides the order of the rows on all pages, but the search for this page may have gone either
    // way.
    let is_newest_first = choice.origin == Origin::Newest;
    let goes_up = is_newest_first != (choice.direction == Direction::Older);
    let mut rows = Vec::from_iter(found.search.rows());
    if goes_up {
        rows.reverse();
    }
    let (first_page, count) = (
        first_page_at("records", &visit.here),
        subject.topic.partitions.len(),
    );
    let reversed = match choice.origin {
        Origin::Newest => Some(first_page.clone().with("from", "beginning")),
        Origin::Beginning => Some(first_page.clone().with("from", "newest")),
        Origin::Offset(_) | Origin::Time(_) => None,
    };
    let (next_step, total) = (found.next_step(choice, &first_page, count), found.so_far(choice));
    let elsewhere = other_partitions(subject, choice, &first_page);
    // A search of all partitions has been through the earlier blocks too.
    let mut read = choice.partitions.clone();
    if total.has(SoFar::IS_FOR_ALL) {
        read.start = 0;
    }
    let elsewhere = elsewhere.filter(|_| read.len() < count && next_step.is_none());
    let content = html! {
        .records.goes-up[goes_up] hidden[rows.is_empty()] {
            (widgets::table_below(titles(is_newest_first, reversed), html! {
                @for row in &rows { (row.in_table(subject.name, &visit.query)) }
            }))
        }
        #nothing {
            @if total.matches == 0 { (nothing(choice, found, &read, count, elsewhere.as_ref())) }
        }
        (pager(choice, found, &first_page, goes_up, next_step.is_some()))
    };
    html! {
        .live #gaps {
            @if count > PARTITIONS_MAX && choice.partitions.len() > 1 && elsewhere.is_some() {
                p.muted { "This page has read only " (named(&read)) ". " (text::or_unknown(elsewhere)) }
            }
            (found.gaps(choice))
        }
        .live #gaps-since {}
        .live #progress { @if let Some(link) = next_step { (progress(choice, found, count, &link)) } }
        (widgets::card_with(if is_newest_first { "Newest first" } else { "Oldest first" }, aside(visit, choice, found), content))
    }
}

fn aside(visit: &Visit, choice: &Choice, found: &Found) -> Markup {
    let is_newest_first = choice.origin == Origin::Newest;
    let export = |kind| first_page_at("records-export", &visit.here).with("as", kind);
    html! {
        span { "Export " a href=(export("json")) { "JSON lines" } " · " a href=(export("csv")) { "CSV" } }
        @if is_newest_first && choice.cursor.is_none() {
            @let live = first_page_at("records-live", &visit.here).with(AFTER, found.began());
            span #follow-state role="status" {}
            button #follow type="button" data-next=(live) hidden { "Follow live" }
        } @else if is_newest_first {
            a href=(first_page_at("records", &visit.here)) { "Back to the newest" }
        }
    }
}

/// The link onward continues in the direction of the search, and the link backward leads the other way.
fn pager(choice: &Choice, found: &Found, first_page: &Link, goes_up: bool, goes_on: bool) -> Markup {
    let total = found.so_far(choice);
    let labels = match choice.direction {
        Direction::Older => ["Newer", "Older"],
        Direction::Newer => ["Older", "Newer"],
    };
    let mut links = [
        ("backward", labels[0], found.backward(choice, first_page)),
        (
            "onward",
            labels[1],
            found.onward(choice, first_page).filter(|_| !goes_on),
        ),
    ];
    if goes_up {
        links.reverse();
    }
    html! {
        nav.pager aria-label="Pages" hidden[total.offsets == 0 && links.iter().all(|link| link.2.is_none())] {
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

fn progress(choice: &Choice, found: &Found, partition_count: usize, next_step: &Link) -> Markup {
    let total = found.so_far(choice);
    let mut left = found.search.offsets_left() as f64;
    // The blocks that are still to come are taken to be as large as those so far.
    if total.has(SoFar::IS_FOR_ALL) {
        let to_come = (partition_count - choice.partitions.end) as f64 / choice.partitions.end as f64;
        left += (total.offsets as f64 + left) * to_come;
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
                a.button #search-on href=(next_step) { "Search on" }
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
fn other_partitions(subject: &Subject<'_>, choice: &Choice, first_page: &Link) -> Option<Markup> {
    let next = choice.other_partitions(subject.topic.partitions.len())?;
    let link = match next.start {
        0 => first_page.clone().without("partition"),
        _ => first_page.clone().with("partition", block_name(&next)),
    };
    Some(html! { a href=(link) { "Look in " (named(&next)) } })
}

/// What a page without rows says. It denies a record only if the search has read the whole topic.
/// `read` are the partitions that it has looked at, and `elsewhere` leads to the others.
fn nothing(
    choice: &Choice,
    found: &Found,
    read: &Range<usize>,
    partition_count: usize,
    elsewhere: Option<&Markup>,
) -> Markup {
    let (total, in_these) = (
        found.so_far(choice),
        format!("No record was found in {}", named(read)),
    );
    let began_within = total.has(SoFar::BEGAN_WITHIN);
    let (title, advice) = match choice.query.is_empty() {
        _ if found.was_stopped || total.gaps > 0 || found.search.offsets_left() > 0 => {
            ("No record was found so far", "Not all offsets were read.")
        }
        _ if total.undecided > 0 => ("No record was found so far", "Not all records could be decoded."),
        _ if total.has(SoFar::WAS_HELD_BACK) => (
            "No committed record was found so far",
            "The records from an open transaction on were not read.",
        ),
        false if began_within => (
            "No record was found from here on",
            "The search began within the log. To search all of it, start at the newest or at the beginning.",
        ),
        true if began_within => (
            "There are no further records",
            "Go back a page, or choose another start.",
        ),
        _ if read.len() < partition_count => {
            (in_these.as_str(), "The topic's other partitions were not read.")
        }
        true => (
            "There are no records to show",
            "They appear here when a producer sends some.",
        ),
        false if choice.query.is_text_alone() => (
            "No record holds this text",
            "All keys, values and headers were searched.",
        ),
        false => (
            "No record matches",
            "All were searched. A key, a header and a field must match as a whole, and their case counts.",
        ),
    };
    widgets::empty(
        title,
        html! { p { @if let Some(hint) = found.search.query.unseen_field() { strong { (text::name(&hint)) } " " } (advice) @if let Some(link) = elsewhere { " " (link) } } },
    )
}

/// The newest records since the cursor. What does not fit is skipped, so the page never falls behind.
pub(super) async fn follow(visit: &Visit) -> ConsoleResult {
    let subject = Subject::of(visit, "topic").await?;
    let choice = Choice::of(&visit.query, subject.topic.partitions.len())?;
    let starts = starts(visit, &subject, &choice).await;
    let ranges = starts
        .iter()
        .map(|it| (it.partition.clone(), it.towards(Direction::Newer)));
    // The offsets behind the cursor are searched from their end, so that the newest records are kept.
    let decoder = reading::decoder(visit).await;
    let search = Search::new(
        ranges.collect(),
        Direction::Older,
        choice.query.clone(),
        decoder,
        ROWS,
    );
    let (search, was_stopped) = reading::run(
        visit,
        &subject,
        search,
        choice.isolation_level,
        &Bounds::OF_A_POLL,
    )
    .await?;
    // `next` becomes the cursor of the next poll, and `skipped` counts the offsets that no poll will show.
    let (mut next, mut skipped) = (Vec::new(), 0_i64);
    for (start, lane) in starts.iter().zip(&search.lanes) {
        let range = start.towards(Direction::Newer);
        // A partition that has failed outright gets another try at the same offsets.
        if start.span.is_none() || (lane.failure.is_some() && lane.left == range) {
            next.push(start.offset);
        } else {
            next.push(Some(range.end));
            skipped = skipped.saturating_add(lane.left.end - lane.left.start);
        }
    }
    let found = Found {
        starts,
        search,
        was_stopped,
    };
    Ok(Reply::Fragment(html! {
        .live #gaps-since { (found.gaps(&choice)) }
        table #arrived data-next=(visit.here.clone().with(AFTER, Cursor(next))) {
            tbody {
                @for row in found.search.rows() { (row.in_table(subject.name, &visit.query)) }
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
