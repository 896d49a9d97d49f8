//! The list of records, and the piece of it that the script asks for while it follows a topic.
//!
//! A page is one search: from a *start* in each partition, towards older or newer records, until it has
//! `ROWS` matches or reaches a *bound* on time or bytes. A *cursor* in the address holds the starts of a
//! later page. The search has one *lane* for each partition, whose `left` are the offsets that it has not
//! dealt with.

use std::ops::Range;

use maud::{Markup, html};

use super::choice::{AFTER, BEFORE, Choice, Cursor, Origin, PARTITIONS_MAX};
use super::found::{Found, starts};
use super::payload::Format;
use super::reading::{self, Bounds};
use super::row::COLUMNS;
use super::search::{Direction, Search};
use crate::console::link::Link;
use crate::console::pages::topics::subject::Subject;
use crate::console::reply::{ConsoleResult, Reply};
use crate::console::view::{Tone, forms, text, widgets};
use crate::console::visit::Visit;

const ROWS: usize = 50;
const ORIGINS: [(&str, &str); 4] = [
    ("newest", "Newest"),
    ("beginning", "Beginning"),
    ("offset", "An offset"),
    ("time", "A time"),
];
const ISOLATIONS: [(&str, &str); 2] = [("all", "All records"), ("committed", "Committed only")];

pub(super) async fn show(visit: &Visit) -> ConsoleResult {
    let subject = Subject::of(visit, "topic").await?;
    let list = async {
        let choice = Choice::of(&visit.query, subject.topic.partitions.len())?;
        let starts = starts(visit, &subject, &choice).await;
        let ranges = starts
            .iter()
            .map(|it| (it.partition.clone(), it.towards(choice.direction)));
        let search = Search::new(ranges.collect(), choice.direction, choice.filter.clone(), ROWS);
        let (search, bound) = reading::run(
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
                bound,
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

fn controls(visit: &Visit, subject: &Subject<'_>) -> Markup {
    let select = |label, name: &str, options: &[(&str, &str)]| {
        forms::field(label, None, forms::select(name, options, visit.query.text(name)))
    };
    let (count, chosen) = (subject.topic.partitions.len(), visit.query.text("partition"));
    // A topic with too many partitions for one page offers blocks such as `0-499` in place of "All".
    let blocks = (0..count)
        .step_by(PARTITIONS_MAX)
        .map(|first| format!("{first}-{}", count.min(first + PARTITIONS_MAX) - 1));
    let names = Vec::from_iter(
        blocks
            .filter(|_| count > PARTITIONS_MAX)
            .chain((0..count).map(|it| it.to_string())),
    );
    let all = (count <= PARTITIONS_MAX).then_some(("", "All"));
    // A choice that the address holds and the list lacks is offered too, so that the form keeps it.
    let other = chosen.filter(|chosen| !names.iter().any(|name| name == chosen));
    let partitions = Vec::from_iter(
        all.into_iter()
            .chain(names.iter().map(String::as_str).chain(other).map(|it| (it, it))),
    );
    html! {
        form.controls role="search" action=(Link::to("records")) {
            input type="hidden" name="topic" value=(subject.name);
            (forms::field("Filter", None, html! {
                input type="search" name="q" value=[visit.query.exact("q")] autocomplete="off"
                    spellcheck="false" placeholder="Text in key, value or headers";
            }))
            (select("Partition", "partition", &partitions))
            (select("Start at", "from", &ORIGINS))
            (forms::field("Offset or time (UTC)", None, html! {
                input name="at" value=[visit.query.exact("at")] autocomplete="off" spellcheck="false";
            }))
            (select("Transactions", "isolation", &ISOLATIONS))
            (select("Format", "format", &Format::OPTIONS))
            button { "Show" }
        }
    }
}

fn first_page_of(page: Link) -> Link {
    page.without(BEFORE).without(AFTER).without("follow")
}

fn list(visit: &Visit, subject: &Subject<'_>, choice: &Choice, found: &Found) -> Markup {
    // The start decides the order of the rows on all pages, but the search for this page may have gone either
    // way. `onward` continues in its direction, and `backward` leads the other way.
    let (is_newest_first, goes_back) = (
        choice.origin == Origin::Newest,
        choice.direction == Direction::Older,
    );
    let mut rows = Vec::from_iter(found.search.rows());
    if is_newest_first != goes_back {
        rows.reverse();
    }
    let first_page = first_page_of(visit.here.clone());
    let (start_cursor, left) = (found.began(), found.search.offsets_left());
    let (onward, backward) = (
        found.onward(choice, &first_page),
        found.backward(choice, &first_page),
    );
    let has_passed_some = backward.is_some();
    let (older, newer) = if goes_back {
        (&onward, &backward)
    } else {
        (&backward, &onward)
    };
    let mut page_links = [(older, "Older"), (newer, "Newer")];
    if is_newest_first {
        page_links.reverse();
    }
    let live = Link::to("records-live")
        .with_all(first_page.query().iter().cloned())
        .with(AFTER, &start_cursor);
    let passed = text::counted(found.search.offsets_passed(), "offset");
    let aside = html! {
        @if is_newest_first && choice.cursor.is_none() {
            span #follow-state role="status" {}
            button #follow type="button" data-next=(live) hidden { "Follow live" }
        } @else if is_newest_first {
            a href=(first_page) { "Back to the newest" }
        }
    };
    let elsewhere = other_partitions(subject, choice, &first_page);
    let content = html! {
        .records hidden[rows.is_empty()] {
            (widgets::table(&COLUMNS, html! {
                @for row in &rows { (row.in_table(subject.name, choice.format)) }
            }))
        }
        @if rows.is_empty() { (nothing(choice, found, has_passed_some, elsewhere.as_ref())) }
        nav.pager aria-label="Pages" hidden[rows.is_empty() && older.is_none() && newer.is_none()] {
            span.muted {
                (text::counted(rows.len(), "record"))
                @if choice.filter.is_some() { " in " (passed) }
            }
            @for ((link, label), relation) in page_links.into_iter().zip(["prev", "next"]) {
                @if let Some(link) = link { a.button rel=(relation) href=(link) { (label) } }
            }
        }
    };
    html! {
        @if subject.topic.partitions.len() > PARTITIONS_MAX && choice.partitions.len() > 1 {
            p.muted { "This page reads only " (named(&choice.partitions)) ". " (text::or_unknown(elsewhere)) }
        }
        .live #gaps { (found.gaps()) }
        @if let Some(bound) = found.bound {
            (widgets::notice(Tone::Plain, html! {
                "The search stopped at its limit of " (bound) ", after "
                (passed) " with " (text::number(left)) " to go. "
                @if let Some(onward) = &onward { a href=(onward) { "Search on" } }
            }))
        }
        (widgets::card_with(if is_newest_first { "Newest first" } else { "Oldest first" }, aside, content))
    }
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
        _ => first_page
            .clone()
            .with("partition", format!("{}-{}", next.start, next.end - 1)),
    };
    Some(html! { a href=(link) { "Look in " (named(&next)) } })
}

/// What a page without rows says. It denies a record only if the search has read the whole topic.
/// `has_passed_some` is true if there is a page to go back to, and `elsewhere` leads to other partitions.
fn nothing(choice: &Choice, found: &Found, has_passed_some: bool, elsewhere: Option<&Markup>) -> Markup {
    let in_these = format!("No record was found in {}", named(&choice.partitions));
    let (title, advice) = match choice.filter {
        _ if !found.has_read_all() => ("No record was found so far", "Not all offsets were read."),
        _ if found.held_back().next().is_some() => (
            "No committed record was found so far",
            "The records from an open transaction on were not read.",
        ),
        Some(_) if has_passed_some => (
            "No record was found from here on",
            "Those on the other side of this page's start were not searched. Go back a page, or choose another start.",
        ),
        None if has_passed_some => (
            "There are no further records",
            "Go back a page, or choose another start.",
        ),
        _ if elsewhere.is_some() => (in_these.as_str(), "The topic's other partitions were not read."),
        Some(_) => (
            "No record holds this text",
            "The filter looks at the bytes of keys, values and headers.",
        ),
        None => (
            "There are no records to show",
            "They appear here when a producer sends some.",
        ),
    };
    widgets::empty(
        title,
        html! { p { (advice) @if let Some(link) = elsewhere { " " (link) } } },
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
    let search = Search::new(ranges.collect(), Direction::Older, choice.filter.clone(), ROWS);
    let (search, bound) = reading::run(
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
        bound,
    };
    Ok(Reply::Fragment(html! {
        .live #gaps { (found.gaps()) }
        table #arrived data-next=(visit.here.clone().with(AFTER, Cursor(next))) {
            tbody {
                @for row in found.search.rows() { (row.in_table(subject.name, choice.format)) }
                @if skipped > 0 {
                    tr.skipped { td colspan=(COLUMNS.len()) {
                        "The topic is too fast to show it all. Skipped here: "
                        (text::counted(skipped, "offset")) "."
                    } }
                }
            }
        }
    }))
}
