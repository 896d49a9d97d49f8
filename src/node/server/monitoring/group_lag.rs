//! The lag of the groups that this broker coordinates. Kafka has no MBean for it.
//!
//! The lag of a partition is its high watermark less the group's committed offset. Other leaders are asked
//! for their high watermarks while the page is made, so a group's lag is whole on its coordinator's page.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use futures_util::future::join_all;
use kavka_io::clock::MonotonicMs;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};

use super::end_history::EndHistory;
use kavka_api::Broker;
use kavka_concepts::TopicPartition;
use kavka_coordinator::group::OffsetKey;
use kavka_metrics::Page;

/// The most committed offsets that are read for one page.
const OFFSETS_MAX: usize = 100_000;
/// The most pairs of a group and a topic on one page.
const SERIES_MAX: usize = 10_000;
/// A group with a longer id is left out.
const GROUP_ID_BYTES_MAX: usize = 255;
/// The requests of clients share the queue to a leader, so only this many partitions are in it at a time.
const PARTITIONS_AT_ONCE: usize = 256;
/// A leader that hangs must not hold up the page.
const LEADERS_TIMEOUT: Duration = Duration::from_secs(2);

/// The high watermarks by topic and partition.
type Ends<'a> = HashMap<(&'a str, i32), i64>;

pub(super) type EndHistories = Mutex<HashMap<TopicPartition, EndHistory>>;

/// The lags of one group in the partitions of one topic.
#[derive(Debug, Default, PartialEq)]
struct TopicLag {
    sum: f64,
    largest: f64,
    seconds: f64,
}

/// This blocks while the requests to other leaders run on `runtime`.
pub(super) fn collect_metrics(broker: &Broker, runtime: &Handle, histories: &EndHistories, page: &mut Page) {
    let (commits, unread) = broker.group_coordinator.committed_offsets(OFFSETS_MAX);
    let ends = runtime.block_on(high_watermarks(broker, &commits));
    let (mut lags, omitted) = topic_lags(&commits, &ends);
    let (mut histories, now_ms) = (histories.lock(), broker.clock.monotonic_ms());
    note_ends(&mut histories, &commits, &ends, now_ms);
    for (key, committed) in commits.iter().filter(|(_, committed)| *committed >= 0) {
        if let Some(lag) = lags
            .get_mut(&(key.group.as_str(), key.topic.as_str()))
            .filter(|lag| lag.sum > 0.0)
            && let Some(history) = histories.get(&TopicPartition::new(key.topic.as_str(), key.partition))
        {
            lag.seconds = lag
                .seconds
                .max((history.waited_ms(*committed, now_ms) / 1000) as f64);
        }
    }
    let rows = lags
        .into_iter()
        .map(|((group, topic), lag)| ([("group", group), ("topic", topic)], lag));
    let rows = Vec::from_iter(rows);
    let mbean = |name| ("kavka.group", "Lag", name);
    let sums = rows.iter().map(|(labels, lag)| (&labels[..], lag.sum));
    page.gauge(mbean("Records"), sums);
    let largest = rows.iter().map(|(labels, lag)| (&labels[..], lag.largest));
    page.gauge(mbean("Largest"), largest);
    let seconds = rows.iter().map(|(labels, lag)| (&labels[..], lag.seconds));
    page.gauge(mbean("Seconds"), seconds);
    page.value(mbean("OmittedOffsets"), (unread + omitted) as f64);
}

/// A partition whose leader has not answered keeps its history, and one without commits loses it.
fn note_ends(
    histories: &mut HashMap<TopicPartition, EndHistory>,
    commits: &[(OffsetKey, i64)],
    ends: &Ends<'_>,
    now_ms: MonotonicMs,
) {
    let mut lowest_offsets = HashMap::new();
    for (key, committed) in commits.iter().filter(|(_, committed)| *committed >= 0) {
        let lowest = lowest_offsets
            .entry((key.topic.as_str(), key.partition))
            .or_insert(i64::MAX);
        *lowest = (*committed).min(*lowest);
    }
    let mut former = std::mem::take(histories);
    for ((topic, index), lowest) in lowest_offsets {
        let name = TopicPartition::new(topic, index);
        let mut history = former.remove(&name).unwrap_or_default();
        if let Some(end) = ends.get(&(topic, index)) {
            history.note(*end, lowest, now_ms);
        }
        histories.insert(name, history);
    }
}

/// Returns the lags by group and topic, and the number of offsets that are left out because of a limit or
/// because their high watermark is not known.
fn topic_lags<'a>(
    commits: &'a [(OffsetKey, i64)],
    ends: &Ends<'a>,
) -> (BTreeMap<(&'a str, &'a str), TopicLag>, usize) {
    let (mut lags, mut omitted) = (BTreeMap::<_, TopicLag>::new(), 0);
    // A negative offset says that the group has no position.
    for (key, committed) in commits.iter().filter(|(_, committed)| *committed >= 0) {
        let series = (key.group.as_str(), key.topic.as_str());
        let has_room = lags.len() < SERIES_MAX || lags.contains_key(&series);
        match ends.get(&(key.topic.as_str(), key.partition)) {
            Some(end) if has_room && key.group.len() <= GROUP_ID_BYTES_MAX => {
                let lag = end.saturating_sub(*committed).max(0) as f64;
                let of_topic = lags.entry(series).or_default();
                of_topic.sum += lag;
                of_topic.largest = lag.max(of_topic.largest);
            }
            _ => omitted += 1,
        }
    }
    (lags, omitted)
}

async fn high_watermarks<'a>(broker: &Broker, commits: &'a [(OffsetKey, i64)]) -> Ends<'a> {
    let mut wanted = Vec::from_iter(commits.iter().map(|(key, _)| (key.topic.as_str(), key.partition)));
    // The order stays, so that a slow leader tells of the partitions of live groups first.
    let mut seen = HashSet::new();
    wanted.retain(|partition| seen.insert(*partition));
    let (image, mut ends) = (broker.metadata.image(), Ends::new());
    let mut by_leader = BTreeMap::<i32, Vec<_>>::new();
    for (topic, index) in wanted {
        let name = TopicPartition::new(topic, index);
        let led_here = broker
            .replica_manager
            .get_partition(&name)
            .ok()
            .filter(|partition| partition.is_leader());
        if let Some(partition) = led_here {
            ends.insert((topic, index), partition.log().high_watermark());
        } else if let Some(known) = image
            .topics
            .by_name(topic)
            .and_then(|topic| topic.partitions.get(&index))
            && known.leader != broker.node_id
        {
            by_leader.entry(known.leader).or_default().push((topic, index));
        }
    }
    let deadline = Instant::now() + LEADERS_TIMEOUT;
    let asked = by_leader
        .values()
        .map(|partitions| ask_leader(broker, partitions, deadline));
    ends.extend(join_all(asked).await.into_iter().flatten());
    ends
}

async fn ask_leader<'a>(broker: &Broker, partitions: &[(&'a str, i32)], deadline: Instant) -> Ends<'a> {
    let mut ends = Ends::new();
    for chunk in partitions.chunks(PARTITIONS_AT_ONCE) {
        let names = chunk
            .iter()
            .map(|(topic, index)| TopicPartition::new(*topic, *index));
        let asked = join_all(names.map(|name| broker.latest_offsets.of(name)));
        let Ok(answers) = timeout_at(deadline, asked).await else {
            break;
        };
        ends.extend(
            chunk
                .iter()
                .zip(answers)
                .filter_map(|(key, end)| Some((*key, end.ok()?))),
        );
    }
    ends
}

#[cfg(test)]
mod group_lag_test {
    use super::*;
    use kavka_protocol::StrBytes;

    fn commit(group: &str, partition: i32, offset: i64) -> (OffsetKey, i64) {
        let (group, topic) = (
            StrBytes::from_string(group.to_owned()),
            StrBytes::from_static_str("t"),
        );
        (OffsetKey::new(&group, &topic, partition), offset)
    }

    /// The offsets 7, 5 and 99 lag by 3, 5 and 0, and -1 is no position. Two are omitted: that of partition
    /// 4, whose end is unknown, and that of the group with the overlong id.
    #[test]
    fn lags_are_added_up_and_what_is_left_out_is_counted() {
        let ends = Ends::from([(("t", 0), 10), (("t", 1), 10), (("t", 2), 10), (("t", 3), 10)]);
        let mut commits = Vec::from_iter(
            (0..)
                .zip([7, 5, 99, -1, 0])
                .map(|(index, at)| commit("g", index, at)),
        );
        commits.push(commit(&"x".repeat(256), 0, 0));
        let lag = TopicLag {
            sum: 8.0,
            largest: 5.0,
            seconds: 0.0,
        };
        assert_eq!(topic_lags(&commits, &ends), ([(("g", "t"), lag)].into(), 2));
        let many = Vec::from_iter((0..SERIES_MAX + 3).map(|group| commit(&group.to_string(), 0, 0)));
        let (series, omitted) = topic_lags(&many, &ends);
        assert_eq!((series.len(), omitted), (SERIES_MAX, 3));
    }
}
