//! Two leaders get the same random events. On one, clients fetch in sessions with idle partitions. On the
//! other, each fetch reads all partitions without a session, in the order in which Kafka would read them.
//!
//! After each fetch the client must know all that the full fetch has found. The responses must be Kafka's
//! selection from the full ones and come at the same time, and both leaders must think the same of their
//! followers.

use std::collections::BTreeMap;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use fastrand::Rng;
use kavka_io::clock::MonotonicMs;

use crate::sessions::fetch_session::{
    FetchKind, FetchSessionShard, SessionPartition, SessionRequest, SessionResponse,
};
use crate::sessions::test_session::{TestSession, read_all};
use crate::test_brokers::partition_data;
use crate::test_support::marker_batch;
use crate::test_support::*;
use crate::{FetchParams, FetchPartition, ReplicaManager, TopicIdPartition};
use kavka_log::FetchIsolation;
use kavka_record::control_record::ControlRecordType;
use kavka_record::{BatchOptions, Batches};
use kavka_test_support::seeds::run_seeds;

const TOPICS: [&str; 5] = ["a", "b", "c", "d", "e"];
const ALL: &[i32] = &[1, 2, 3];
const MAX_WAIT_MS: u64 = 100;

/// Applies the event that `seed` stands for.
fn apply_event(fixture: &Fixture, seed: u64) {
    let (mut random, manager) = (Rng::with_seed(seed), &fixture.manager);
    let name = TOPICS[random.usize(..TOPICS.len())];
    let Ok(partition) = manager.get_partition(&topic_partition(name)) else {
        return fixture.publish(&topic(name, id(seed.into()), ALL, ALL));
    };
    let (topic_id, log) = (partition.id().topic_id, partition.log());
    match random.u8(..40) {
        0..12 => drop(fixture.append(name, 1, batch(b"value"))),
        12..14 => {
            let options = BatchOptions {
                producer_id: random.i64(0..i64::MAX),
                producer_epoch: 0,
                base_sequence: 0,
                is_transactional: true,
                ..Default::default()
            };
            fixture.append(name, 1, batch_of(options, b"value"));
        }
        14..17 => {
            let mut producers = Vec::from_iter(log.active_producers().iter().map(|it| it.producer_id));
            producers.sort();
            for producer_id in producers {
                let end = match random.bool() {
                    true => ControlRecordType::Commit,
                    false => ControlRecordType::Abort,
                };
                let marker = marker_batch(producer_id, end);
                at_once(manager.append_markers(0, 0, vec![(partition.id().clone(), marker)]));
            }
        }
        17 | 18 => drop(log.maybe_increment_log_start_offset(log.high_watermark())),
        19 => drop(partition.delete_records_on_leader(-1)),
        20 => drop(log.roll()),
        21..24 => fixture.publish(&[change(topic_id, Some(1), None)]),
        24 => fixture.publish(&[change(topic_id, Some(2), Some(ALL))]),
        25..28 => {
            let isr = [&[1, 2][..], ALL][random.usize(..2)];
            fixture.publish(&[change(topic_id, None, Some(isr))]);
        }
        28 => fixture.publish(&[removed(topic_id)]),
        29 => fixture.publish(&[broker(3, broker_epoch(manager, 3) + 1)]),
        30 => drop(poll(pin!(partition.confirm_leadership()))),
        // A fetch from a connection that the follower has given up.
        31 => {
            let params = FetchParams {
                replica_epoch: broker_epoch(manager, 2),
                ..follower(2, 0)
            };
            at_once(manager.fetch_messages(&params, &[fetch_from(name, log.log_start_offset())]));
        }
        _ => fixture.clock.advance(random.i64(0..20_000)),
    }
}

fn broker_epoch(manager: &ReplicaManager, broker_id: i32) -> i64 {
    manager
        .metadata
        .load()
        .cluster
        .broker_epoch(broker_id)
        .unwrap_or(-1)
}

fn poll<F: Future>(future: std::pin::Pin<&mut F>) -> Poll<F::Output> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

/// What decides the ISR, the high watermark and a handover.
fn view_of_followers(fixture: &Fixture) -> Vec<String> {
    let now_ms = fixture.manager.context.now_ms();
    let view = |name: &str| {
        let partition = fixture.manager.get_partition(&topic_partition(name)).ok()?;
        let (mut state, log) = (partition.state().clone(), partition.log());
        let silences = [0, 5_000, 30_000].map(|ms| state.has_silent_successor(now_ms - ms));
        let shrinks = [0, 15_000, 30_000].map(|ms| state.clone().propose_shrink(i64::MAX, now_ms + ms));
        let is_confirmed = state.is_confirmed(state.confirmation_round(), 1);
        let lagging = state.propose_shrink(log.log_end_offset(), now_ms);
        let committed = (log.high_watermark(), partition.state().maximal_isr_size());
        Some((committed, silences, shrinks, is_confirmed, lagging))
    };
    TOPICS.map(|name| format!("{name}: {:?}", view(name))).into()
}

/// The error, the high watermark and the log start offset.
type Knowledge = (i16, i64, i64);

fn knowledge(answer: &SessionResponse) -> Knowledge {
    let data = partition_data(&answer.data);
    (data.error_code, data.high_watermark, data.log_start_offset)
}

fn on_the_wire(answers: &[SessionResponse]) -> Vec<String> {
    let describe = |answer: &SessionResponse| {
        let (data, topic) = (&answer.data, &answer.partition.topic);
        let rest = (
            data.last_stable_offset,
            data.diverging_epoch,
            &data.aborted_transactions,
        );
        format!(
            "{topic:?}: {:?} {} {rest:?}",
            knowledge(answer),
            data.records_size()
        )
    };
    answers.iter().map(describe).collect()
}

struct ModelClient {
    session: TestSession,
    /// A session in which nothing is idle. It gives the order of the full fetch, and selects from it.
    kafka: FetchSessionShard,
    kafka_id: i32,
    known: BTreeMap<String, Knowledge>,
}

impl ModelClient {
    fn new(params: FetchParams) -> Self {
        let mut session = TestSession::new(params);
        TOPICS
            .iter()
            .for_each(|name| session.request(fetch_from(name, 0)));
        Self {
            session,
            kafka: FetchSessionShard::new(0, 80),
            kafka_id: 0,
            known: BTreeMap::new(),
        }
    }

    /// Returns the full result and the response.
    async fn fetch_all(
        kafka: &mut FetchSessionShard,
        kafka_id: &mut i32,
        mut request: TestSession,
        manager: &ReplicaManager,
    ) -> (Vec<SessionResponse>, Vec<SessionResponse>) {
        request.metadata.session_id = *kafka_id;
        let (metadata, params) = (request.metadata, request.params);
        let session_request = SessionRequest {
            metadata,
            uses_topic_ids: false,
            requested: &request.requested,
            forgotten: &request.forgotten,
            now_ms: MonotonicMs::at(0),
        };
        let mut partitions = Vec::new();
        match kafka.apply(session_request, &mut |_| {}).unwrap() {
            FetchKind::Sessionless => panic!("the fetch has no session"),
            FetchKind::Full => partitions = request.requested,
            FetchKind::Incremental { .. } => {
                let session = kafka.partitions_mut(*kafka_id).unwrap();
                session.for_each_active(&|_| None, |it| {
                    partitions.push((it.partition.clone(), it.request))
                });
            }
        }
        let full = read_all(manager, &params, partitions).await;
        let mut response = full.clone();
        if metadata.is_full() {
            *kafka_id = kafka.maybe_create(false, false, &full, &mut || 7, MonotonicMs::at(0));
        } else if request.is_throttled {
            return (Vec::new(), Vec::new());
        } else {
            let session = kafka
                .partitions_at(*kafka_id, metadata.epoch + 1)
                .unwrap()
                .unwrap();
            response.retain(|answer| {
                let number = session.number_if_active(&answer.partition).unwrap();
                session.tell(number, &answer.data)
            });
        }
        (full, response)
    }

    async fn fetch(&mut self, leaders: &[Fixture; 2], random: &mut Rng) -> Vec<SessionResponse> {
        let request = self.session.clone();
        let mut full = pin!(Self::fetch_all(
            &mut self.kafka,
            &mut self.kafka_id,
            request,
            &leaders[1].manager
        ));
        let mut incremental = pin!(self.session.fetch(&leaders[0].manager));
        let (answers, (full, expected)) = loop {
            match (poll(incremental.as_mut()), poll(full.as_mut())) {
                (Poll::Ready(answers), Poll::Ready(full)) => break (answers.unwrap(), full),
                (Poll::Pending, Poll::Pending) if random.u8(..3) > 0 => {
                    tokio::time::sleep(Duration::from_millis(2 * MAX_WAIT_MS)).await;
                }
                (Poll::Pending, Poll::Pending) => {
                    let seed = random.u64(..);
                    leaders.iter().for_each(|leader| apply_event(leader, seed));
                }
                (answers, _) => panic!("only one of the fetches waits; the incremental one is {answers:?}"),
            }
        };
        assert_eq!(on_the_wire(&answers), on_the_wire(&expected));
        let name = |answer: &SessionResponse| answer.partition.topic.as_deref().unwrap().to_owned();
        self.known
            .extend(answers.iter().map(|answer| (name(answer), knowledge(answer))));
        for answer in &full {
            assert_eq!(self.known.get(&name(answer)), Some(&knowledge(answer)));
        }
        answers
    }

    /// Mostly goes on as a client would. Sometimes it ignores an answer, seeks or drops a partition.
    fn prepare_next(&mut self, answers: &[SessionResponse], leader: &ReplicaManager, random: &mut Rng) {
        let session = &mut self.session;
        for answer in answers {
            let records = partition_data(&answer.data).records.unwrap_or_default();
            let last = Batches::of_bytes(&records).map_while(Result::ok).last();
            let id = answer.partition.resolved().unwrap();
            match last {
                _ if random.u8(..8) == 0 => {}
                Some((header, _)) => {
                    let request = FetchPartition {
                        fetch_offset: header.next_offset(),
                        log_start_offset: answer.data.log_start_offset,
                        ..answer.request
                    };
                    session.request((id, request));
                }
                None if answer.data.error.is_some() || answer.data.diverging_epoch.is_some() => {
                    session.request(seek(&answer.partition, leader, random));
                }
                None => {}
            }
        }
        // The first topic is never dropped, because an empty session ends.
        let other = fetch_from(TOPICS[random.usize(1..TOPICS.len())], 0).0;
        session.is_throttled = false;
        match random.u8(..30) {
            0 => session.forget(other),
            1 | 2 => session.request(seek(&SessionPartition::of(other), leader, random)),
            3 => session.is_throttled = true,
            4 => session.params.max_bytes = [1, 200, 1_000_000][random.usize(..3)],
            5 => session.params.min_bytes = [0, 1, 1, 100][random.usize(..4)],
            6 if !session.params.is_from_follower() => session.params.allow_follower ^= true,
            7..15 => session.params.replica_epoch = broker_epoch(leader, session.params.replica_id),
            _ => {}
        }
    }
}

fn seek(
    partition: &SessionPartition,
    leader: &ReplicaManager,
    random: &mut Rng,
) -> (TopicIdPartition, FetchPartition) {
    let (id, mut request) = fetch_from(partition.topic.as_deref().unwrap(), 0);
    if let Ok(partition) = leader.get_partition(&id.topic_partition) {
        let log = partition.log();
        request.fetch_offset = random.i64(log.log_start_offset()..=log.log_end_offset());
        request.current_leader_epoch = random.bool().then_some(partition.leader_epoch());
        request.last_fetched_epoch = log
            .epoch_for_offset(request.fetch_offset - 1)
            .filter(|_| random.bool());
    }
    (id, request)
}

async fn run(seed: u64) {
    let (mut random, leaders) = (Rng::with_seed(seed), [Fixture::new(), Fixture::new()]);
    for leader in &leaders {
        leader.manager.set_transaction_verification(false);
        leader.publish(&[1, 2, 3].map(|id| broker(id, 1)));
        for (number, name) in (0..).zip(TOPICS) {
            leader.publish(&topic(name, id(number), ALL, ALL));
        }
    }
    let read_committed = FetchParams {
        isolation: FetchIsolation::TxnCommitted,
        ..consumer(MAX_WAIT_MS, 1)
    };
    let [second, third] = [2, 3].map(|id| follower(id, MAX_WAIT_MS));
    let mut clients = [second, third, consumer(MAX_WAIT_MS, 1), read_committed].map(ModelClient::new);
    for _ in 0..400 {
        if random.u8(..4) == 0 {
            let seed = random.u64(..);
            leaders.iter().for_each(|leader| apply_event(leader, seed));
        } else {
            let client = &mut clients[random.usize(..4)];
            let answers = client.fetch(&leaders, &mut random).await;
            client.prepare_next(&answers, &leaders[1].manager, &mut random);
        }
        assert_eq!(view_of_followers(&leaders[0]), view_of_followers(&leaders[1]));
    }
    let [parking, full] = leaders.map(|leader| leader.manager.context.counters.fetch_visits.total());
    assert!(parking < full, "no partition was ever parked");
}

#[test]
fn session_that_parks_partitions_tells_all_that_full_fetches_find() {
    run_seeds(20, |seed| {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(true).build().unwrap();
        // The budget of a task would make a fetch seem to wait.
        runtime.block_on(tokio::task::coop::unconstrained(run(seed)));
    });
}
