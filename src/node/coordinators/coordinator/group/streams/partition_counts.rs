//! Fits a topology to the topics that exist: decides the partition counts of its internal topics and the
//! number of its tasks. Pure.
//!
//! 1. A repartition topic without a fixed count gets the largest count among the inputs of its writer.
//! 2. The repartition topics of a copartition group get the count of the group's other topics.
//! 3. A subtopology has a task, and its changelogs a partition, for each partition of its largest input.
//!
//! The counts must equal Kafka's, or the topics that one coordinator has created would not fit the next. They
//! can depend on the order of the subtopologies, so that is the order of Kafka's hash map.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use indexmap::IndexMap;

use super::response::StreamsStatus;
use super::topology::{InternalTopic, StreamsTopology, Subtopology};
use kavka_config::java::java_order::sort_as_java_hash_map;
use kavka_metadata::MetadataImage;
use kavka_protocol::{ApiError, ErrorCode, StrBytes};

/// The target assignment of more tasks would not fit into a batch of the default size.
pub(crate) const TASKS_MAX: usize = 250_000;
/// A status names at most this many topics.
const TOPICS_SHOWN: usize = 3;
/// An internal topic with these `partitions` leaves its count to be decided. Any other has a fixed count.
const UNDECIDED: i32 = 0;

#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct ConfiguredTopology {
    /// The hash of the topics that this was worked out from.
    pub metadata_hash: i64,
    /// The number of tasks of each subtopology.
    pub task_counts: BTreeMap<StrBytes, i32>,
    /// The partition count of each internal topic.
    pub partition_counts: HashMap<StrBytes, i32>,
    pub missing_topics: Vec<InternalTopic>,
    /// Why no task can be assigned yet, with the details for the members.
    pub obstacle: Option<(StreamsStatus, String)>,
}

impl ConfiguredTopology {
    /// Fails for a topology that no topics could fit.
    pub fn new(
        topology: &StreamsTopology,
        image: &MetadataImage,
        metadata_hash: i64,
    ) -> Result<Self, ApiError> {
        let mut subtopologies: Vec<_> = topology.subtopologies.iter().collect();
        sort_as_java_hash_map(&mut subtopologies, |(id, _)| id.as_str());
        let mut counts = PartitionCounts {
            subtopologies,
            image,
            decided: HashMap::new(),
        };
        let configured = match counts.configure(topology) {
            Ok(configured) => configured,
            Err(Unfit::Topology(error)) => return Err(error),
            Err(Unfit::Topics(status, detail)) => Self {
                obstacle: Some((status, detail)),
                ..Self::default()
            },
        };
        Ok(Self {
            metadata_hash,
            ..configured
        })
    }

    pub fn is_ready(&self) -> bool {
        self.obstacle.is_none()
    }
}

/// Why the topics do not fit the topology.
enum Unfit {
    /// Other topics would help, so the members get a status and wait.
    Topics(StreamsStatus, String),
    /// The topology itself is at fault, so the request fails.
    Topology(ApiError),
}

fn invalid(message: impl Into<String>) -> Unfit {
    Unfit::Topology(ApiError::new(ErrorCode::StreamsInvalidTopology, message))
}

/// Kafka throws an exception at an index out of range, or at a name that is given twice.
fn malformed() -> Unfit {
    Unfit::Topology(ErrorCode::UnknownServerError.into())
}

fn mispartitioned(detail: String) -> Unfit {
    Unfit::Topics(StreamsStatus::IncorrectlyPartitionedTopics, detail)
}

/// Topics with their partition counts.
type Counted<'a> = BTreeMap<&'a StrBytes, i32>;

struct PartitionCounts<'a> {
    subtopologies: Vec<(&'a StrBytes, &'a Subtopology)>,
    image: &'a MetadataImage,
    /// The counts of the internal topics so far, whether they are fixed or were decided here.
    decided: HashMap<&'a StrBytes, i32>,
}

impl<'a> PartitionCounts<'a> {
    fn all(&self) -> impl Iterator<Item = &'a Subtopology> + use<'a, '_> {
        self.subtopologies.iter().map(|(_, subtopology)| *subtopology)
    }

    /// The partition count of the topic in the cluster, if it exists.
    fn existing(&self, topic: &StrBytes) -> Option<i32> {
        Some(self.image.topics.by_name(topic)?.partitions.len() as i32)
    }

    /// Once the repartition topics are decided, every input has a count.
    fn count(&self, topic: &StrBytes) -> i32 {
        let decided = || self.decided.get(topic).copied();
        self.existing(topic).or_else(decided).unwrap_or(0)
    }

    /// Takes the three steps of this file's header, and then compares the result with the topics that exist.
    fn configure(&mut self, topology: &StreamsTopology) -> Result<ConfiguredTopology, Unfit> {
        let groups = self.copartition_groups().ok_or_else(malformed)?;
        self.check_source_topics_exist()?;
        self.decide_repartition_topics();
        self.check_repartition_topics_decided()?;
        self.copartition(groups)?;
        let task_counts = self.decide_tasks_and_changelogs()?;
        let internal = self.checked_internal_topics(topology)?;
        let partition_counts = internal
            .iter()
            .map(|topic| (topic.name.clone(), topic.partitions))
            .collect();
        let mut missing_topics = internal;
        missing_topics.retain(|topic| self.existing(&topic.name).is_none());
        let obstacle = if missing_topics.is_empty() {
            None
        } else {
            let names = summary(missing_topics.iter().map(|topic| &topic.name));
            let detail = format!("Internal topics are missing: {names}");
            Some((StreamsStatus::MissingInternalTopics, detail))
        };
        Ok(ConfiguredTopology {
            // The caller sets the hash.
            metadata_hash: 0,
            task_counts,
            partition_counts,
            missing_topics,
            obstacle,
        })
    }

    fn check_source_topics_exist(&self) -> Result<(), Unfit> {
        let sources = self.all().flat_map(|subtopology| &subtopology.source_topics);
        let missing: BTreeSet<_> = sources.filter(|topic| self.existing(topic).is_none()).collect();
        if !missing.is_empty() {
            let detail = format!("Source topics {} are missing.", summary(missing.into_iter()));
            return Err(Unfit::Topics(StreamsStatus::MissingSourceTopics, detail));
        }
        Ok(())
    }

    /// Step 3. Returns the number of tasks of each subtopology.
    fn decide_tasks_and_changelogs(&mut self) -> Result<BTreeMap<StrBytes, i32>, Unfit> {
        let mut task_counts = BTreeMap::new();
        let mut changelogs = Vec::new();
        for &(id, subtopology) in &self.subtopologies {
            let Some(tasks) = subtopology.inputs().map(|topic| self.count(topic)).max() else {
                return Err(invalid(format!("No source topics found for subtopology {id}")));
            };
            changelogs.extend(subtopology.changelogs.iter().map(|topic| (&topic.name, tasks)));
            task_counts.insert(id.clone(), tasks);
        }
        self.decided.extend(changelogs);
        let tasks: usize = task_counts
            .values()
            .map(|tasks: &i32| (*tasks).max(0) as usize)
            .sum();
        if tasks > TASKS_MAX {
            return Err(invalid(format!(
                "The topology has {tasks} tasks, but at most {TASKS_MAX} are allowed."
            )));
        }
        Ok(task_counts)
    }

    /// A subtopology gives each copartition group as indexes into its source topics and into its repartition
    /// sources. This returns the names of each group's topics, or `None` if an index is out of range.
    fn copartition_groups(&self) -> Option<Vec<BTreeSet<&'a StrBytes>>> {
        let mut groups = Vec::new();
        for subtopology in self.all() {
            for (sources, repartitioned) in &subtopology.copartition_groups {
                let source = |index: &i16| subtopology.source_topics.get(usize::try_from(*index).ok()?);
                let internal = |index: &i16| {
                    let topic = subtopology.repartition_sources.get(usize::try_from(*index).ok()?);
                    topic.map(|topic| &topic.name)
                };
                let topics = sources
                    .iter()
                    .map(source)
                    .chain(repartitioned.iter().map(internal));
                groups.push(topics.collect::<Option<_>>()?);
            }
        }
        Some(groups)
    }

    /// Step 1. Kafka goes over all subtopologies in rounds, and a subtopology decides its sinks as soon as
    /// the count of any of its inputs is known. The queue gives the same order without the visits that decide
    /// nothing.
    fn decide_repartition_topics(&mut self) {
        // For each repartition topic, the indexes of the subtopologies that read it.
        let mut readers: HashMap<&StrBytes, Vec<usize>> = HashMap::new();
        for (index, &(_, subtopology)) in self.subtopologies.iter().enumerate() {
            for topic in &subtopology.repartition_sources {
                readers.entry(&topic.name).or_default().push(index);
                if topic.partitions != UNDECIDED {
                    self.decided.insert(&topic.name, topic.partitions);
                }
            }
        }
        // The queue has the round and the index of each subtopology to visit. When a sink is decided, its
        // readers are queued: later ones for this round, earlier ones for the next.
        let mut queue: BTreeSet<(usize, usize)> =
            (0..self.subtopologies.len()).map(|index| (0, index)).collect();
        let mut is_done = vec![false; self.subtopologies.len()];
        while let Some((round, index)) = queue.pop_first() {
            if is_done[index] {
                continue;
            }
            let (_, subtopology) = self.subtopologies[index];
            let Some(count) = self.largest_known_input(subtopology) else {
                continue;
            };
            is_done[index] = true;
            for sink in &subtopology.repartition_sinks {
                self.decided.entry(sink).or_insert(count);
                for reader in readers.remove(sink).unwrap_or_default() {
                    let reader_round = if reader < index { round + 1 } else { round };
                    queue.insert((reader_round, reader));
                }
            }
        }
    }

    fn largest_known_input(&self, subtopology: &Subtopology) -> Option<i32> {
        let sources = subtopology.source_topics.iter();
        let sources = sources.filter_map(|topic| self.existing(topic));
        let repartitioned = subtopology.repartition_sources.iter();
        let repartitioned = repartitioned.filter_map(|topic| self.decided.get(&topic.name).copied());
        sources.chain(repartitioned).max()
    }

    fn check_repartition_topics_decided(&self) -> Result<(), Unfit> {
        let failed = "Failed to compute number of partitions for all repartition topics";
        let mut sinks = self.all().flat_map(|subtopology| &subtopology.repartition_sinks);
        if sinks.any(|topic| !self.decided.contains_key(topic)) {
            return Err(invalid(format!(
                "{failed}. There may be loops in the topology that cannot be resolved."
            )));
        }
        let mut sources = self
            .all()
            .flat_map(|subtopology| &subtopology.repartition_sources);
        if sources.any(|topic| !self.decided.contains_key(&topic.name)) {
            return Err(invalid(format!(
                "{failed}, because a repartition source topic is never used as a sink topic."
            )));
        }
        Ok(())
    }

    /// Step 2. Gives the repartition (`internal`) topics of each group one count: that of the group's source
    /// (`external`) topics, or else that of the fixed topics, or else the largest count that one of them has.
    fn copartition(&mut self, groups: Vec<BTreeSet<&'a StrBytes>>) -> Result<(), Unfit> {
        let topics = || {
            self.all()
                .flat_map(|subtopology| &subtopology.repartition_sources)
        };
        let repartitioned: HashSet<&StrBytes> = topics().map(|topic| &topic.name).collect();
        let fixed = topics().filter(|topic| topic.partitions != UNDECIDED);
        let fixed: Counted = fixed
            .map(|topic| (&topic.name, self.count(&topic.name)))
            .collect();
        let count_of_fixed = common_count(&fixed);
        for group in groups.into_iter().filter(|group| !group.is_empty()) {
            let counted = group.into_iter().map(|topic| (topic, self.count(topic)));
            let (internal, external): (Counted, Counted) =
                counted.partition(|(topic, _)| repartitioned.contains(*topic));
            let count = if !external.is_empty() {
                common_count(&external).ok_or_else(|| unequal(&external))?
            } else if !fixed.is_empty() {
                // As in Kafka these are the fixed topics of the whole topology, not only those of this group.
                // If their counts differ, the status lists the topics of this group all the same.
                count_of_fixed.ok_or_else(|| unequal(&internal))?
            } else {
                internal.values().copied().max().unwrap_or(0)
            };
            let mut internal = Vec::from_iter(internal);
            sort_as_java_hash_map(&mut internal, |(topic, _)| topic.as_str());
            for (topic, own) in internal {
                if own != count && fixed.contains_key(topic) {
                    return Err(mispartitioned(format!(
                        "Number of partitions [{own}] of repartition topic [{topic}] doesn't match number of \
                         partitions [{count}] of the source topic."
                    )));
                }
                self.decided.insert(topic, count);
            }
        }
        Ok(())
    }

    /// Returns the internal topics with their decided counts. Fails if a topic is malformed, or exists with
    /// another count.
    fn checked_internal_topics(&self, topology: &StreamsTopology) -> Result<Vec<InternalTopic>, Unfit> {
        let mut by_name: IndexMap<StrBytes, InternalTopic> = IndexMap::new();
        for subtopology in topology.subtopologies.values() {
            if has_malformed_internal_topics(subtopology) {
                return Err(malformed());
            }
            for topic in subtopology.internal_topics() {
                let mut topic = topic.clone();
                if topic.partitions == UNDECIDED {
                    topic.partitions = self.decided.get(&topic.name).copied().unwrap_or(UNDECIDED);
                }
                by_name.insert(topic.name.clone(), topic);
            }
        }
        // If several topics have the wrong count, this order decides which one the status names.
        let mut names: Vec<&StrBytes> = topology.topics.keys().collect();
        sort_as_java_hash_map(&mut names, |name| name.as_str());
        for topic in names.into_iter().filter_map(|name| by_name.get(name)) {
            if let Some(found) = self.existing(&topic.name)
                && found != topic.partitions
            {
                return Err(mispartitioned(format!(
                    "Existing topic {} has different number of partitions: expected {}, found {found}",
                    topic.name, topic.partitions
                )));
            }
        }
        let mut topics: Vec<InternalTopic> = by_name.into_values().collect();
        sort_as_java_hash_map(&mut topics, |topic| topic.name.as_str());
        Ok(topics)
    }
}

/// True if a list has a topic twice, or a topic has a config twice or a negative partition count.
fn has_malformed_internal_topics(subtopology: &Subtopology) -> bool {
    let repeats_topic = |list: &[InternalTopic]| has_repeats(list.iter().map(|topic| &topic.name));
    let is_malformed =
        |topic: &InternalTopic| topic.partitions < 0 || has_repeats(topic.configs.iter().map(|(key, _)| key));
    repeats_topic(&subtopology.repartition_sources)
        || repeats_topic(&subtopology.changelogs)
        || subtopology.internal_topics().any(is_malformed)
}

fn has_repeats<'a>(mut names: impl Iterator<Item = &'a StrBytes>) -> bool {
    let mut seen = HashSet::new();
    names.any(|name| !seen.insert(name))
}

/// The count that all the topics have, or `None` if they differ or there are none.
fn common_count(topics: &Counted) -> Option<i32> {
    let first = topics.values().next().copied();
    first.filter(|first| topics.values().all(|count| count == first))
}

fn unequal(topics: &Counted) -> Unfit {
    let listed: Vec<String> = topics
        .iter()
        .map(|(topic, count)| format!("{topic}={count}"))
        .collect();
    mispartitioned(format!(
        "Following topics do not have the same number of partitions: [{{{}}}]",
        listed.join(", ")
    ))
}

fn summary<'a>(topics: impl ExactSizeIterator<Item = &'a StrBytes>) -> String {
    let others = topics.len().saturating_sub(TOPICS_SHOWN);
    let shown: Vec<&str> = topics.take(TOPICS_SHOWN).map(StrBytes::as_str).collect();
    match others {
        0 => shown.join(", "),
        _ => format!("{} and {others} additional topics", shown.join(", ")),
    }
}

#[cfg(test)]
#[path = "partition_counts_test.rs"]
mod partition_counts_test;
