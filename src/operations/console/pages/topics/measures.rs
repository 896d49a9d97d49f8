//! The offsets, sizes and health of partitions, as far as they can be read.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use futures_util::future::join_all;
use maud::{Html, html};

use crate::view::table::Key;
use crate::view::{Tone, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::admin::offsets::IsolationLevel;
use kavka_cluster_client::{ClusterError, Node, Partition};
use kavka_concepts::TopicPartition;
use kavka_protocol::special_timestamps::{EARLIEST, LATEST};

/// Partitions, each with its metadata.
type Partitions<'a> = [(TopicPartition, &'a Partition)];

/// A partition without a leader, or whose leader does not tell, is left out.
pub(in crate::pages) async fn offsets_at(
    visit: &Visit,
    partitions: &Partitions<'_>,
    timestamp: i64,
    isolation_level: IsolationLevel,
) -> BTreeMap<TopicPartition, i64> {
    let led = partitions
        .iter()
        .filter(|(_, partition)| partition.leader.is_some())
        .map(|(id, _)| id.clone());
    let offsets = visit
        .cluster_with_short_timeouts()
        .list_offsets(led, timestamp, isolation_level)
        .await;
    let Ok(offsets) = offsets else {
        return BTreeMap::new();
    };
    offsets
        .into_iter()
        .filter_map(|(id, offset)| Some((id, offset.ok()?)))
        .collect()
}

/// The offsets from the first record to the end, for the partitions of which both are known.
pub(in crate::pages) async fn spans(
    visit: &Visit,
    partitions: &Partitions<'_>,
    isolation_level: IsolationLevel,
) -> BTreeMap<TopicPartition, Range<i64>> {
    let at = |timestamp| offsets_at(visit, partitions, timestamp, isolation_level);
    let (starts, ends) = tokio::join!(at(EARLIEST), at(LATEST));
    let mut spans = BTreeMap::new();
    for (id, end) in ends {
        if let Some(&start) = starts.get(&id)
            && start >= 0
            && end >= 0
        {
            spans.insert(id, start..end.max(start));
        }
    }
    spans
}

/// A sum of which some terms may be unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Total {
    pub(super) sum: i64,
    known: usize,
    unknown: usize,
}

impl FromIterator<Option<i64>> for Total {
    fn from_iter<I: IntoIterator<Item = Option<i64>>>(terms: I) -> Self {
        let mut total = Self::default();
        for term in terms {
            match term {
                Some(term) => {
                    total.sum = total.sum.saturating_add(term.max(0));
                    total.known += 1;
                }
                None => total.unknown += 1,
            }
        }
        total
    }
}

impl From<Total> for Key {
    fn from(total: Total) -> Self {
        let is_all_unknown = total.known == 0 && total.unknown > 0;
        if is_all_unknown {
            Self::Unknown
        } else {
            Self::from(total.sum)
        }
    }
}

impl Total {
    pub(super) fn number(self) -> Html {
        self.shown_as(text::number(self.sum))
    }

    pub(super) fn bytes(self) -> Html {
        self.shown_as(text::bytes(self.sum.unsigned_abs()))
    }

    fn shown_as(self, sum: String) -> Html {
        match (self.known, self.unknown) {
            (_, 0) => html! { (sum) },
            (0, _) => text::unknown(),
            _ => html! { span title="A part could not be read." { "≥ " (sum) } },
        }
    }
}

/// The worst state of some partitions, and how many are in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Health {
    Offline(usize),
    NotAnswering(usize),
    UnderReplicated(usize),
    InSync,
}

impl Health {
    pub(super) fn badge(self) -> Html {
        let (tone, count, state) = match self {
            Self::Offline(count) => (Tone::Bad, count, "offline"),
            Self::NotAnswering(count) => (Tone::Warn, count, "not answering"),
            Self::UnderReplicated(count) => (Tone::Warn, count, "under-replicated"),
            Self::InSync => return widgets::badge(Tone::Good, "in sync"),
        };
        widgets::badge(tone, format!("{} {state}", text::number(count)))
    }
}

/// The worst state sorts first. Within a state the highest count does, which is why the count is negated.
impl From<Health> for Key {
    fn from(health: Health) -> Self {
        let (rank, count) = match health {
            Health::Offline(count) => (0, count),
            Health::NotAnswering(count) => (1, count),
            Health::UnderReplicated(count) => (2, count),
            Health::InSync => (3, 0),
        };
        Self::Numbers(vec![rank, -i32::try_from(count).unwrap_or(i32::MAX)])
    }
}

pub(super) struct Measures {
    /// The offsets from the first record to the end, for the partitions that could be read.
    pub(super) spans: BTreeMap<TopicPartition, Range<i64>>,
    /// The size of each replica, by its broker.
    sizes: BTreeMap<(i32, TopicPartition), i64>,
    /// The brokers that have not answered. The metadata shows them as alive until a controller fences them.
    silent: Vec<i32>,
}

/// Asks a broker for the sizes of its replicas of these partitions.
async fn sizes_on(
    visit: &Visit,
    broker: &Node,
    partitions: &Partitions<'_>,
) -> Result<Vec<(TopicPartition, i64)>, ClusterError> {
    let held = partitions
        .iter()
        .filter(|(_, partition)| partition.replicas.contains(&broker.id));
    let held = Vec::from_iter(held.map(|(id, _)| id));
    if held.is_empty() {
        return Ok(Vec::new());
    }
    let cluster = visit
        .cluster_with_short_timeouts()
        .only_at(broker.address.clone());
    let log_dirs = cluster.describe_log_dirs_with(broker.id, &held).await?;
    let replicas = log_dirs.into_iter().flat_map(|log_dir| log_dir.replicas);
    let current = replicas.filter(|replica| !replica.is_future);
    Ok(current
        .map(|replica| (replica.partition, replica.size_bytes))
        .collect())
}

impl Measures {
    pub(super) async fn of(visit: &Visit, brokers: &[Node], partitions: &Partitions<'_>) -> Self {
        let (spans, answers) = tokio::join!(
            spans(visit, partitions, IsolationLevel::ReadUncommitted),
            join_all(brokers.iter().map(|broker| sizes_on(visit, broker, partitions)))
        );
        let (mut sizes, mut silent) = (BTreeMap::new(), Vec::new());
        for (broker, answer) in brokers.iter().zip(answers) {
            match answer {
                Ok(replicas) => sizes.extend(replicas.into_iter().map(|(id, size)| ((broker.id, id), size))),
                Err(ClusterError::TimedOut(_) | ClusterError::Unanswered(_)) => silent.push(broker.id),
                // The broker is not silent, but its sizes stay unknown.
                Err(_) => {}
            }
        }
        Self { spans, sizes, silent }
    }

    /// True if this partition has no leader, or one that has answered nothing.
    pub(super) fn is_offline(&self, id: &TopicPartition, partition: &Partition) -> bool {
        let is_silent = |leader| self.silent.contains(&leader) && !self.spans.contains_key(id);
        partition.leader.is_none_or(is_silent)
    }

    /// The replicas that are in sync and answer.
    pub(super) fn in_sync(&self, partition: &Partition) -> Vec<i32> {
        let answering = partition
            .isr
            .iter()
            .filter(|broker| !self.silent.contains(broker));
        answering.copied().collect()
    }

    pub(super) fn health(&self, partitions: &Partitions<'_>) -> Health {
        let (mut offline, mut unread, mut behind) = (0, 0, 0);
        for (id, partition) in partitions {
            offline += usize::from(self.is_offline(id, partition));
            unread += usize::from(!self.spans.contains_key(id));
            behind += usize::from(self.in_sync(partition).len() < partition.replicas.len());
        }
        if offline > 0 {
            Health::Offline(offline)
        } else if unread > 0 {
            Health::NotAnswering(unread)
        } else if behind > 0 {
            Health::UnderReplicated(behind)
        } else {
            Health::InSync
        }
    }

    /// The number of offsets. Compaction and transaction markers make it larger than that of the records.
    pub(super) fn offsets(&self, partitions: &Partitions<'_>) -> Total {
        partitions
            .iter()
            .map(|(id, _)| self.spans.get(id).map(|span| span.end - span.start))
            .collect()
    }

    /// The bytes of all replicas.
    pub(super) fn size(&self, partitions: &Partitions<'_>) -> Total {
        let replicas = partitions
            .iter()
            .flat_map(|(id, partition)| partition.replicas.iter().map(move |broker| (*broker, id.clone())));
        replicas
            .map(|replica| self.sizes.get(&replica).copied())
            .collect()
    }
}

/// During a move, partitions differ in their number of replicas.
pub(super) fn replication_factor(partitions: &[Partition]) -> Html {
    let counts = BTreeSet::from_iter(partitions.iter().map(|partition| partition.replicas.len()));
    match (counts.first(), counts.last()) {
        (Some(least), Some(most)) => html! { (least) @if most != least { "–" (most) } },
        _ => text::unknown(),
    }
}

#[cfg(test)]
mod measures_test {
    use super::*;

    #[test]
    fn sum_with_an_unknown_term_is_not_shown_as_whole() {
        let shown = |terms: &[Option<i64>]| Total::from_iter(terms.iter().copied()).number().into_string();
        assert_eq!(shown(&[Some(1000), Some(1)]), "1,001");
        assert!(shown(&[Some(7), None]).contains("≥ 7"));
        assert_eq!(shown(&[None]), text::unknown().into_string());
    }
}
