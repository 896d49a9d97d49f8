//! The requests that a fetcher sends, and when.

use super::*;
use crate::ReplicationConfig;
use crate::test_support::id;
use kavka_protocol::messages::FetchResponse;
use kavka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};

const SESSION_ID: i32 = 42;
const NOW: i64 = 10_000;
const FIRST_THROTTLED: i32 = 100;

fn partition(index: i32) -> TopicIdPartition {
    TopicIdPartition::new(id(0), "t", index)
}

/// Each log starts at offset 0, and each append adds one offset.
fn next_fetch(fetcher: &mut ReplicaFetcher, now_ms: i64) -> Option<FetchRequest> {
    next_fetch_with_throttle(fetcher, now_ms, false)
}

fn next_fetch_with_throttle(
    fetcher: &mut ReplicaFetcher,
    now_ms: i64,
    is_exceeded: bool,
) -> Option<FetchRequest> {
    loop {
        match fetcher.next_action(MonotonicMs::at(now_ms), 7, is_exceeded) {
            FetcherAction::UpdateLogs(updates) => {
                for update in updates {
                    let fetch_offset = update.fetch_offset.map_or(0, |offset| offset + 1);
                    let position = FollowerPosition {
                        fetch_offset,
                        last_fetched_epoch: None,
                        log_start_offset: 0,
                        is_throttled: update.partition.topic_partition.partition >= FIRST_THROTTLED,
                    };
                    fetcher.on_log_updated(MonotonicMs::at(now_ms), &update, Some(position));
                }
            }
            FetcherAction::Fetch(request) => return Some(*request),
            _ => return None,
        }
    }
}

fn response(partitions: &[(i32, ErrorCode)]) -> FetchResponse {
    let data = |(index, error): &(i32, ErrorCode)| {
        PartitionData::default()
            .with_partition_index(*index)
            .with_error_code(error.code())
    };
    let topic = FetchableTopicResponse::default()
        .with_topic_id(id(0))
        .with_partitions(partitions.iter().map(data).collect());
    FetchResponse::default()
        .with_session_id(SESSION_ID)
        .with_responses(vec![topic])
}

fn offsets(request: &FetchRequest) -> BTreeMap<i32, i64> {
    request
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .map(|asked| (asked.partition, asked.fetch_offset))
        .collect()
}

/// A fetcher of partitions 0 to 2 with an incremental fetch in flight.
fn in_session() -> ReplicaFetcher {
    let mut fetcher = ReplicaFetcher::new(2, ReplicationConfig::default().fetcher);
    (0..3).for_each(|index| fetcher.add(partition(index), 0));
    assert_eq!(offsets(&next_fetch(&mut fetcher, 0).unwrap()).len(), 3);
    fetcher.on_fetch_response(MonotonicMs::at(0), &mut response(&[]).into());
    let request = next_fetch(&mut fetcher, NOW).unwrap();
    assert_eq!(
        (request.session_id, request.session_epoch, request.max_wait_ms),
        (SESSION_ID, 1, 500)
    );
    fetcher
}

#[test]
fn incremental_fetch_names_only_what_changed() {
    let mut fetcher = in_session();
    fetcher.remove(partition(2).key());
    fetcher.on_fetch_response(
        MonotonicMs::at(NOW),
        &mut response(&[(1, ErrorCode::None), (2, ErrorCode::None)]).into(),
    );
    let request = next_fetch(&mut fetcher, NOW).unwrap();
    assert_eq!(offsets(&request), [(1, 1)].into());
    assert_eq!(request.forgotten_topics_data[0].partitions, [2]);
}

#[test]
fn session_error_leads_to_a_full_fetch() {
    for (error, closed_session) in [
        (ErrorCode::FetchSessionIdNotFound, 0),
        (ErrorCode::InvalidFetchSessionEpoch, SESSION_ID),
    ] {
        let mut fetcher = in_session();
        fetcher.on_fetch_response(
            MonotonicMs::at(NOW),
            &mut FetchResponse::default().with_error_code(error.code()).into(),
        );
        assert!(next_fetch(&mut fetcher, NOW).is_none());
        let request = next_fetch(&mut fetcher, NOW + FIRST_BACKOFF_MS).unwrap();
        assert_eq!(
            (request.session_id, request.session_epoch, offsets(&request).len()),
            (closed_session, 0, 3)
        );
    }
}

#[test]
fn response_to_a_fetch_of_the_previous_epoch_is_dropped() {
    let mut fetcher = in_session();
    fetcher.add(partition(1), 1);
    fetcher.on_fetch_response(
        MonotonicMs::at(NOW),
        &mut response(&[(0, ErrorCode::None), (1, ErrorCode::None)]).into(),
    );
    assert_eq!(
        offsets(&next_fetch(&mut fetcher, NOW).unwrap()),
        [(0, 1), (1, 0), (2, 0)].into()
    );
}

#[test]
fn new_partition_ends_a_long_fetch_but_not_the_short_ones_after_it() {
    let mut fetcher = in_session();
    assert!(!fetcher.should_abandon_fetch());
    fetcher.add(partition(3), 0);
    assert!(fetcher.should_abandon_fetch());
    fetcher.on_fetch_abandoned();
    let request = next_fetch(&mut fetcher, NOW).unwrap();
    assert_eq!(
        (offsets(&request).len(), request.max_wait_ms.into()),
        (4, SHORT_WAIT_MS)
    );
    fetcher.add(partition(4), 0);
    assert!(!fetcher.should_abandon_fetch());
}

#[test]
fn refused_partition_is_retried_soon_and_the_others_do_not_wait_longer() {
    let (mut fetcher, mut now_ms) = (in_session(), NOW);
    for pause_ms in [5, 10, 20, 40] {
        fetcher.on_fetch_response(
            MonotonicMs::at(now_ms),
            &mut response(&[(1, ErrorCode::UnknownLeaderEpoch)]).into(),
        );
        assert_eq!(next_fetch(&mut fetcher, now_ms).unwrap().max_wait_ms, pause_ms);
        now_ms += i64::from(pause_ms);
        fetcher.on_fetch_response(MonotonicMs::at(now_ms), &mut response(&[]).into());
        assert_eq!(
            offsets(&next_fetch(&mut fetcher, now_ms).unwrap()),
            [(1, 0)].into()
        );
    }
}

#[test]
fn fetcher_connects_anew_now_and_then_while_every_partition_is_refused() {
    for (refused, expected) in [(0..3, 4), (0..2, 0)] {
        let (mut fetcher, mut reconnects) = (in_session(), 0);
        let errors = Vec::from_iter(refused.map(|index| (index, ErrorCode::NotLeaderOrFollower)));
        for now_ms in (1..=30).map(|second| NOW + 1_000 * second) {
            next_fetch(&mut fetcher, now_ms).unwrap();
            fetcher.on_fetch_response(MonotonicMs::at(now_ms), &mut response(&errors).into());
            reconnects += i32::from(fetcher.should_reconnect(MonotonicMs::at(now_ms)));
        }
        assert_eq!(reconnects, expected);
    }
}

#[test]
fn throttled_responses_grow_until_the_rate_is_reached() {
    let mut fetcher = ReplicaFetcher::new(1, ReplicationConfig::default().fetcher);
    fetcher.add(partition(FIRST_THROTTLED), 0);
    let (mut now_ms, mut sizes_kib) = (NOW, Vec::new());
    for is_exceeded in [false, false, false, true, true, false] {
        now_ms += 100;
        sizes_kib.push(next_fetch(&mut fetcher, now_ms).unwrap().max_bytes >> 10);
        let mut answer = response(&[(FIRST_THROTTLED, ErrorCode::None)]);
        let data = &mut answer.responses[0].partitions[0];
        (data.records, data.high_watermark) = (Some("records".into()), 1_000);
        fetcher.on_fetch_response(MonotonicMs::at(now_ms), &mut answer.into());
        let next = next_fetch_with_throttle(&mut fetcher, now_ms, is_exceeded);
        assert_eq!(next.is_none(), is_exceeded);
    }
    assert_eq!(sizes_kib, [128, 256, 512, 1024, 512, 256]);
    // A partition in the ISR must not be slowed down.
    fetcher.add(partition(0), 0);
    assert_eq!(next_fetch(&mut fetcher, now_ms).unwrap().max_bytes, 10 << 20);
}

#[test]
fn throttled_partitions_take_turns_with_a_session_and_without() {
    for session_id in [SESSION_ID, INVALID_SESSION_ID] {
        let (mut fetcher, mut served) = (in_session(), BTreeSet::new());
        (0..20).for_each(|index| fetcher.add(partition(FIRST_THROTTLED + index), 0));
        for now_ms in (1..=4).map(|round| NOW + round * 100) {
            fetcher.on_fetch_response(
                MonotonicMs::at(now_ms),
                &mut response(&[]).with_session_id(session_id).into(),
            );
            // The first five partitions with a backlog fill the response, and exceed the throttle.
            let request = next_fetch(&mut fetcher, now_ms).unwrap();
            let asked = request.topics.iter().flat_map(|topic| &topic.partitions);
            let first = asked.filter(|it| it.partition >= FIRST_THROTTLED).take(5);
            let mut answer = response(&Vec::from_iter(first.map(|it| (it.partition, ErrorCode::None))));
            for data in &mut answer.responses[0].partitions {
                (data.records, data.high_watermark) = (Some("records".into()), 1_000);
                served.insert(data.partition_index);
            }
            fetcher.on_fetch_response(
                MonotonicMs::at(now_ms),
                &mut answer.with_session_id(session_id).into(),
            );
            next_fetch_with_throttle(&mut fetcher, now_ms, true).unwrap();
        }
        assert_eq!(served.len(), 20, "{served:?}");
    }
}

#[test]
fn leader_is_out_of_reach_by_the_time_without_an_answer_however_few_requests_fail() {
    let mut fetcher = ReplicaFetcher::new(1, ReplicationConfig::default().fetcher);
    let since = |fetcher: &ReplicaFetcher, ms: i64| fetcher.out_of_reach_since_ms(MonotonicMs::at(NOW + ms));
    fetcher.add(partition(0), 0);
    next_fetch(&mut fetcher, NOW).unwrap();
    fetcher.on_request_failed(MonotonicMs::at(NOW + 5_000));
    next_fetch(&mut fetcher, NOW + 6_000).unwrap();
    assert_eq!(since(&fetcher, 9_000), None);
    assert_eq!(since(&fetcher, 11_000), Some(MonotonicMs::at(NOW)));
    fetcher.on_fetch_response(MonotonicMs::at(NOW + 12_000), &mut LeaderResponse::default());
    assert_eq!(since(&fetcher, 12_000), None);
    next_fetch(&mut fetcher, NOW + 12_000).unwrap();
    fetcher.remove(partition(0).key());
    assert_eq!(since(&fetcher, 30_000), None);
}
