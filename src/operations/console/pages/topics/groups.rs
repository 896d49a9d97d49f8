//! The groups that read a topic. Kafka has no request that lists them, so the offsets and the members of all
//! groups are fetched, a batch at a time and for a limited time.

use std::time::Duration;

use maud::{Html, html};
use tokio::time::Instant;

use super::subject::NamedTopic;
use crate::link::Link;
use crate::pages::behind::state_badge;
use crate::pages::groups::reading::{self, Measured};
use crate::pages::lag::{self, Outside};
use crate::pages::measuring;
use crate::reply::ConsoleResult;
use crate::view::table::{Table, TableColumn, sort_keys};
use crate::view::{Tone, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::admin::lag::GroupLag;
use kavka_health::groups::Progress;

const GROUPS_AT_ONCE: usize = 500;
const GROUPS_MAX: usize = 20_000;
/// The usual time for the search. If the user sorts the table, the search gets the longer
/// `measuring::TIME_MAX` instead, so as to cover all groups.
pub(super) const SEARCH_TIME_MAX: Duration = Duration::from_millis(700);

/// A group that has an offset in the topic, or a member that holds one of its partitions.
pub(super) struct Reader {
    pub(super) id: String,
    state: String,
    /// Both are about this topic alone.
    lag: GroupLag,
    progress: Progress,
}

#[derive(Default)]
pub(super) struct Readers {
    /// Those with the most lag come first.
    pub(super) found: Vec<Reader>,
    listed: usize,
    looked_at: usize,
    /// The first group that was not looked at.
    next: Option<String>,
    has_failures: bool,
}

impl Readers {
    /// Looks at the groups in the order of their ids, from `first` on. It asks no more after `time_max`.
    pub(super) async fn of(
        visit: &Visit,
        topic: &NamedTopic<'_>,
        first: &str,
        time_max: Duration,
    ) -> ConsoleResult<Self> {
        let _permit = visit.turn_at_heavy_work().await?;
        let cluster = visit.cluster_with_short_timeouts();
        let (mut groups, failures, lacks_coordinator) = reading::listed(&cluster).await?;
        let mut readers = Self {
            listed: groups.len(),
            has_failures: lacks_coordinator || !failures.is_empty(),
            ..Self::default()
        };
        groups.retain(|group| group.group_id.as_str() >= first);
        groups.sort_unstable_by(|a, b| a.group_id.cmp(&b.group_id));
        let began = Instant::now();
        for batch in groups.chunks(GROUPS_AT_ONCE) {
            if began.elapsed() >= time_max || readers.looked_at >= GROUPS_MAX {
                readers.next = batch.first().map(|group| group.group_id.clone());
                break;
            }
            readers.looked_at += batch.len();
            let (measured, has_failures) = Measured::of_listed(&cluster, batch, Some(topic.name)).await;
            readers.has_failures |= has_failures;
            let progress = measured.progress(visit).await;
            for (lag, progress) in measured.lags.into_iter().zip(progress) {
                // A group cannot be described if its members read a topic that the user may not see.
                let listed = batch.iter().find(|it| it.group_id == lag.group_id);
                let state = listed.map_or(&lag.state, |it| &it.state).clone();
                readers.found.push(Reader {
                    id: lag.group_id.clone(),
                    state,
                    lag,
                    progress,
                });
            }
        }
        readers
            .found
            .sort_by_key(|it| (std::cmp::Reverse(it.lag.lag), it.id.clone()));
        Ok(readers)
    }

    pub(super) fn is_whole(&self) -> bool {
        !self.has_failures && self.looked_at == self.listed
    }
}

pub(super) async fn show(visit: &Visit) -> ConsoleResult {
    let topic = NamedTopic::of(visit, "name").await?;
    let columns = [
        TableColumn::text("Group"),
        TableColumn::text("State"),
        TableColumn::number("Partitions"),
        TableColumn::number("Lag"),
    ];
    let table = visit.table(columns).already_sorted_descending_by("Lag");
    let time_max = if table.is_sorted() {
        measuring::TIME_MAX
    } else {
        SEARCH_TIME_MAX
    };
    let first = visit.query.exact("from").unwrap_or_default();
    let body = match Readers::of(visit, &topic, first, time_max).await {
        Ok(readers) => list(visit, &table, &topic, &readers),
        Err(problem) => html! { .card { (widgets::unread(problem)) } },
    };
    Ok(topic.tab(visit, "Groups", body).into())
}

fn list(visit: &Visit, table: &Table<4>, topic: &NamedTopic<'_>, readers: &Readers) -> Html {
    let keys = |reader: &&Reader| {
        sort_keys![
            &reader.id,
            &reader.state,
            reader.lag.partitions,
            lag::records(&reader.lag)
        ]
    };
    let row = |reader: &&Reader| {
        html! {
            tr {
                td.wide { a href=(Link::group(&reader.id)) { (text::name(&reader.id)) } }
                td { (state_badge(&reader.state, reader.progress)) }
                td.number {
                    (text::number(reader.lag.partitions)) " of " (text::number(topic.metadata.partitions.len()))
                }
                td.number { (Outside::of(&reader.lag.positions).badge()) (lag::shown(&reader.lag)) }
            }
        }
    };
    html! {
        @if readers.has_failures {
            (widgets::notice(Tone::Warn, html! { "Some groups could not be read, and may be missing." }))
        }
        @if readers.looked_at < readers.listed {
            (widgets::notice(Tone::Plain, html! {
                "This page has looked at " (text::number(readers.looked_at)) " of "
                (text::counted(readers.listed, "group")) ". "
                @if let Some(next) = &readers.next {
                    a href=(visit.here.clone().without("page").with("from", next)) { "Look at the next ones" }
                }
            }))
        }
        .card {
            @if readers.found.is_empty() {
                (widgets::empty("No group was found that reads this topic", html! {
                    p { "A group that you may describe appears here once it has a member or an offset in it." }
                }))
            } @else {
                (table.paged(Vec::from_iter(&readers.found), keys, row))
            }
        }
    }
}
