//! The groups that have committed on a topic. No request names them, so the groups are asked one by one.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use maud::{Markup, html};
use tokio::time::Instant;

use super::measures::{Total, impatient, spans};
use super::subject::Subject;
use crate::cluster_client::admin::offsets::IsolationLevel;
use crate::common::TopicPartition;
use crate::console::link::Link;
use crate::console::pages::lag::{self, Outside};
use crate::console::pages::measuring;
use crate::console::reply::ConsoleResult;
use crate::console::view::table::{Table, keys};
use crate::console::view::{Tone, text, widgets};
use crate::console::visit::Visit;
use crate::protocol::ErrorCode;
use crate::protocol::internal_topics::GROUP_METADATA_TOPIC;
use crate::stable_sort::StableSort;

const GROUPS_AT_ONCE: usize = 500;
const GROUPS_MAX: usize = 20_000;
/// The time for the search, unless the user has chosen an order, which ought to cover all groups.
pub(super) const SEARCH_TIME_MAX: Duration = Duration::from_millis(700);

/// A group that has committed on the topic.
pub(super) struct Reader {
    pub(super) id: String,
    state: String,
    /// An offset is `None` if it could not be read.
    offsets: Vec<(TopicPartition, Option<i64>)>,
    lag: Total,
    outside: Outside,
}

impl Reader {
    fn measure(&mut self, spans: &BTreeMap<TopicPartition, Range<i64>>) {
        let lags = self.offsets.iter().map(|(id, offset)| {
            let (offset, span) = offset.zip(spans.get(id))?;
            self.outside.add(offset, span);
            Some(lag::length(&lag::unread(offset, span)))
        });
        self.lag = lags.collect();
    }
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
        subject: &Subject<'_>,
        first: &str,
        time_max: Duration,
    ) -> ConsoleResult<Self> {
        let _turn = visit.turn_at_heavy_work().await?;
        // An `impatient` client has short timeouts, so that a dead broker does not hold up the page.
        let (cluster, partitions) = (impatient(visit), subject.partitions());
        let (listed, coordinators) = tokio::join!(
            cluster.list_reachable_groups(),
            cluster.metadata(Some(&[GROUP_METADATA_TOPIC])),
        );
        let (mut groups, failures) = listed?;
        groups.retain(|it| !it.group_type.eq_ignore_ascii_case("share"));
        // No broker lists the groups of a partition that has no leader.
        let mut offsets_partitions = coordinators
            .iter()
            .flat_map(|it| it.known_topics())
            .flat_map(|(_, it)| &it.partitions);
        let has_failures = !failures.is_empty() || offsets_partitions.any(|it| it.leader.is_none());
        let mut readers = Self {
            listed: groups.len(),
            has_failures,
            ..Self::default()
        };
        groups.retain(|it| it.group_id.as_str() >= first);
        groups.sort_unstable_by(|a, b| a.group_id.cmp(&b.group_id));
        let began = Instant::now();
        for some in groups.chunks(GROUPS_AT_ONCE) {
            if began.elapsed() >= time_max || readers.looked_at >= GROUPS_MAX {
                readers.next = some.first().map(|it| it.group_id.clone());
                break;
            }
            readers.looked_at += some.len();
            let ids = Vec::from_iter(some.iter().map(|it| it.group_id.clone()));
            let mut answers = cluster.offsets_of_groups(&ids).await;
            for group in some {
                let mut commits = match answers.remove(&group.group_id) {
                    Some(Ok(commits)) => commits,
                    Some(Err(error)) if error.code() == ErrorCode::GroupIdNotFound => continue,
                    _ => {
                        readers.has_failures = true;
                        continue;
                    }
                };
                commits.retain(|(id, _)| *id.topic == *subject.name);
                let offsets = commits
                    .into_iter()
                    .map(|(id, commit)| (id, commit.ok().map(|commit| commit.offset)));
                let offsets = Vec::from_iter(offsets);
                readers.found.extend((!offsets.is_empty()).then(|| Reader {
                    id: group.group_id.clone(),
                    state: group.state.clone(),
                    offsets,
                    lag: Total::default(),
                    outside: Outside::default(),
                }));
            }
        }
        let spans = spans(visit, &partitions, IsolationLevel::ReadUncommitted).await;
        readers.found.iter_mut().for_each(|reader| reader.measure(&spans));
        readers
            .found
            .stable_sort_by_key(|it| std::cmp::Reverse(it.lag.sum));
        Ok(readers)
    }

    pub(super) fn is_whole(&self) -> bool {
        !self.has_failures && self.looked_at == self.listed
    }
}

pub(super) async fn show(visit: &Visit) -> ConsoleResult {
    let subject = Subject::of(visit, "name").await?;
    let table = visit
        .table(["Group", "State", "#Partitions", "#Lag"])
        .given_by("-lag");
    let time_max = if table.is_sorted() {
        measuring::TIME_MAX
    } else {
        SEARCH_TIME_MAX
    };
    let first = visit.query.exact("from").unwrap_or_default();
    let body = match Readers::of(visit, &subject, first, time_max).await {
        Ok(readers) => list(visit, &table, &subject, &readers),
        Err(problem) => html! { .card { (widgets::unread(problem)) } },
    };
    Ok(subject.tab(visit, "Groups", body).into())
}

fn list(visit: &Visit, table: &Table<4>, subject: &Subject<'_>, readers: &Readers) -> Markup {
    let keys = |it: &&Reader| keys![&it.id, &it.state, it.offsets.len(), it.lag];
    let row = |reader: &&Reader| {
        html! {
            tr {
                td.wide { a href=(Link::group(&reader.id)) { (text::name(&reader.id)) } }
                td {
                    @let tone = if reader.state == "Stable" { Tone::Good } else { Tone::Plain };
                    (widgets::badge(tone, text::name(&reader.state)))
                }
                td.number {
                    (text::number(reader.offsets.len())) " of " (text::number(subject.topic.partitions.len()))
                }
                td.number { (reader.outside.badge()) (reader.lag.number()) }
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
                (widgets::empty("No group was found that has committed on this topic", html! {
                    p { "A group that you may describe appears here after its first commit." }
                }))
            } @else {
                (table.paged(Vec::from_iter(&readers.found), keys, row))
            }
        }
    }
}
