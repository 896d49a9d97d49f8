//! The groups that have committed on a topic. Kafka has no request that lists them, so the offsets of all
//! groups are fetched, a batch at a time and for a limited time.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use maud::{Markup, html};
use tokio::time::Instant;

use super::measures::{Total, spans};
use super::subject::NamedTopic;
use crate::link::Link;
use crate::pages::behind::{RecentOffsets, state_badge};
use crate::pages::lag::Outside;
use crate::pages::measuring;
use crate::reply::ConsoleResult;
use crate::view::table::{Table, TableColumn, sort_keys};
use crate::view::{Tone, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::Cluster;
use kavka_cluster_client::admin::groups::ListedGroup;
use kavka_cluster_client::admin::lag::Position;
use kavka_cluster_client::admin::offsets::IsolationLevel;
use kavka_collections::stable_sort::StableSort;
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_protocol::internal_topics::GROUP_METADATA_TOPIC;

const GROUPS_AT_ONCE: usize = 500;
const GROUPS_MAX: usize = 20_000;
/// The usual time for the search. If the user sorts the table, the search gets the longer
/// `measuring::TIME_MAX` instead, so as to cover all groups.
pub(super) const SEARCH_TIME_MAX: Duration = Duration::from_millis(700);

/// A group that has committed on the topic.
pub(super) struct Reader {
    pub(super) id: String,
    state: String,
    /// An offset is `None` if it could not be read.
    offsets: Vec<(TopicPartition, Option<i64>)>,
    lag: Total,
    /// Counts its offsets that lie before the start or beyond the end of their logs.
    outside: Outside,
    positions: Vec<Position>,
}

impl Reader {
    /// Sets `outside`, `positions` and `lag`, which is a sum that also counts its unknown terms.
    fn measure(&mut self, spans: &BTreeMap<TopicPartition, Range<i64>>) {
        let lags = self.offsets.iter().map(|(id, offset)| {
            let position = Position::new(id, (*offset)?, spans.get(id)?);
            self.outside.add(&position);
            self.positions.push(position.clone());
            Some(position.lag())
        });
        self.lag = lags.collect();
    }
}

/// Lists all groups except share groups, whose offsets `offsets_of_groups` does not fetch. The flag is true
/// if some groups may be missing from the list.
async fn list_groups(cluster: &Cluster) -> ConsoleResult<(Vec<ListedGroup>, bool)> {
    let (listed, offsets_topic) = tokio::join!(
        cluster.list_reachable_groups(),
        cluster.metadata(Some(&[GROUP_METADATA_TOPIC])),
    );
    let (mut groups, failures) = listed?;
    groups.retain(|group| !group.group_type.eq_ignore_ascii_case("share"));
    // No broker lists the groups of a partition of `__consumer_offsets` that has no leader.
    let lacks_coordinator = offsets_topic.is_ok_and(|metadata| {
        let mut partitions = metadata.known_topics().flat_map(|(_, topic)| &topic.partitions);
        partitions.any(|partition| partition.leader.is_none())
    });
    Ok((groups, !failures.is_empty() || lacks_coordinator))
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
        let (cluster, partitions) = (visit.cluster_with_short_timeouts(), topic.partitions());
        let (mut groups, has_failures) = list_groups(&cluster).await?;
        let mut readers = Self {
            listed: groups.len(),
            has_failures,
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
            readers.add_readers_among(batch, &cluster, topic.name).await;
        }
        let spans = spans(visit, &partitions, IsolationLevel::ReadUncommitted).await;
        for reader in &mut readers.found {
            reader.measure(&spans);
        }
        readers
            .found
            .stable_sort_by_key(|reader| std::cmp::Reverse(reader.lag.sum));
        Ok(readers)
    }

    /// Fetches the offsets of these groups, and adds those that have any on the topic.
    async fn add_readers_among(&mut self, groups: &[ListedGroup], cluster: &Cluster, topic: &str) {
        self.looked_at += groups.len();
        let ids = Vec::from_iter(groups.iter().map(|group| group.group_id.clone()));
        let mut answers = cluster.offsets_of_groups(&ids).await;
        for group in groups {
            let mut commits = match answers.remove(&group.group_id) {
                Some(Ok(commits)) => commits,
                // A group that has gone since it was listed has no offsets to miss.
                Some(Err(error)) if error.code() == ErrorCode::GroupIdNotFound => continue,
                _ => {
                    self.has_failures = true;
                    continue;
                }
            };
            commits.retain(|(id, _)| *id.topic == *topic);
            if commits.is_empty() {
                continue;
            }
            let offsets = commits
                .into_iter()
                .map(|(id, commit)| (id, commit.ok().map(|commit| commit.offset)));
            self.found.push(Reader {
                id: group.group_id.clone(),
                state: group.state.clone(),
                offsets: offsets.collect(),
                lag: Total::default(),
                outside: Outside::default(),
                positions: Vec::new(),
            });
        }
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
        Ok(readers) => list(visit, &table, &topic, &readers).await,
        Err(problem) => html! { .card { (widgets::unread(problem)) } },
    };
    Ok(topic.tab(visit, "Groups", body).into())
}

async fn list(visit: &Visit, table: &Table<4>, topic: &NamedTopic<'_>, readers: &Readers) -> Markup {
    let recent = RecentOffsets::ask(visit, readers.found.iter().flat_map(|it| &it.positions)).await;
    let keys = |reader: &&Reader| sort_keys![&reader.id, &reader.state, reader.offsets.len(), reader.lag];
    let row = |reader: &&Reader| {
        html! {
            tr {
                td.wide { a href=(Link::group(&reader.id)) { (text::name(&reader.id)) } }
                td { (state_badge(&reader.state, recent.is_behind(&reader.positions))) }
                td.number {
                    (text::number(reader.offsets.len())) " of " (text::number(topic.metadata.partitions.len()))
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
