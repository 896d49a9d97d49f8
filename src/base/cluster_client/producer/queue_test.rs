//! Single cases, and random runs against a model of a broker that loses requests and responses.

use std::collections::BTreeMap;

use fastrand::Rng;

use super::super::{Headers, NewRecord};
use super::*;
use kavka_record::{BatchHeader, crc_is_valid, records_of};

/// A queue whose records are the numbers from 0 on.
struct Client {
    queue: Queue,
    settings: ProducerSettings,
    now_ms: MonotonicMs,
    appended: u32,
    outcomes: Vec<Outcome>,
}

impl Client {
    fn new(properties: &str, epoch: i16) -> Self {
        let settings = ProducerSettings::of(properties).unwrap();
        let mut queue = Queue::new(0, &settings);
        queue.set_leader(Some(1), 0);
        queue.set_identity(settings.is_idempotent.then_some(Identity { id: 0, epoch }));
        Self {
            queue,
            settings,
            now_ms: MonotonicMs::at(0),
            appended: 0,
            outcomes: Vec::new(),
        }
    }

    /// Its first record is acknowledged, and the next three are in flight in a batch each.
    fn with_three_in_flight(properties: &str) -> Self {
        let mut client = Self::new(&format!("batch.size=0 retry.backoff.ms=0 {properties}"), 0);
        client.append(4);
        assert_eq!(
            client.send_numbers(),
            [(0, 0)],
            "the broker does not know the producer yet"
        );
        client.answer(ErrorCode::None);
        assert_eq!(client.send_numbers(), [(0, 1), (0, 2), (0, 3)]);
        client
    }

    fn append(&mut self, count: u32) {
        for number in self.appended..self.appended + count {
            let record = NewRecord {
                timestamp_ms: 0,
                key: None,
                value: Some(&number.to_be_bytes()),
                headers: &Headers::default(),
            };
            self.queue.append(&record.sized(), &self.settings, || self.now_ms);
        }
        self.appended += count;
    }

    fn send(&mut self) -> Option<Bytes> {
        let (due_ms, _) = self.queue.next(&self.settings, self.now_ms, true)?;
        (due_ms <= self.now_ms).then(|| self.queue.take().unwrap())
    }

    /// Sends all that is due, and returns the epochs and base sequences.
    fn send_numbers(&mut self) -> Vec<(i16, i32)> {
        let headers = std::iter::from_fn(|| self.send()).map(|it| BatchHeader::parse(&it).unwrap());
        headers.map(|it| (it.producer_epoch, it.base_sequence)).collect()
    }

    fn answer(&mut self, code: ErrorCode) {
        let result = crate::check(code.code(), None);
        self.queue.answer(result, &self.settings, self.now_ms);
        self.pass(0);
    }

    fn pass(&mut self, milliseconds: i64) {
        self.now_ms += milliseconds;
        self.queue.settle(&self.settings, self.now_ms, &mut self.outcomes);
    }

    /// For each record with an outcome, whether it was acknowledged.
    fn acknowledged(&self) -> Vec<bool> {
        let outcomes = self.outcomes.iter();
        outcomes
            .flat_map(|it| std::iter::repeat_n(it.result.is_ok(), it.count))
            .collect()
    }
}

#[test]
fn a_batch_lingers_and_a_retry_backs_off() {
    let mut client = Client::new("linger.ms=7", 0);
    client.append(2);
    for wait_ms in [7, 100, 200, 400, 800, 1000] {
        client.pass(wait_ms - 1);
        assert_eq!(client.send_numbers(), []);
        client.pass(1);
        assert_eq!(client.send_numbers(), [(0, 0)]);
        client.answer(ErrorCode::NotEnoughReplicas);
    }
    client.queue.set_leader(Some(2), 1);
    client.queue.set_leader(Some(1), 0);
    assert_eq!(
        (client.send_numbers(), client.queue.leader()),
        (vec![(0, 0)], Some(2))
    );
    client.answer(ErrorCode::NotEnoughReplicas);
    client.pass(120_000);
    let failure = client.outcomes[0].result.clone().unwrap_err().to_string();
    assert!(failure.contains("fewer in-sync replicas"), "{failure}");
}

#[test]
fn a_refused_batch_makes_the_next_ones_begin_a_new_epoch() {
    let mut client = Client::with_three_in_flight("");
    client.answer(ErrorCode::InvalidRecord);
    client.answer(ErrorCode::OutOfOrderSequenceNumber);
    assert_eq!(client.send_numbers(), []);
    client.answer(ErrorCode::OutOfOrderSequenceNumber);
    assert_eq!(client.send_numbers(), [(1, 0)]);
    assert_eq!(client.acknowledged(), [true, false]);
}

#[test]
fn a_batch_that_may_be_stored_keeps_its_sequence_until_the_broker_denies_it() {
    let mut client = Client::with_three_in_flight("");
    client.answer(ErrorCode::InvalidRecord);
    client.answer(ErrorCode::NetworkException);
    client.answer(ErrorCode::NetworkException);
    assert_eq!(client.send_numbers(), [(0, 2)]);
    client.answer(ErrorCode::OutOfOrderSequenceNumber);
    assert_eq!(client.send_numbers(), [(1, 0)]);
}

#[test]
fn batches_that_the_broker_may_still_read_behind_a_failed_one_get_no_new_epoch() {
    let mut client = Client::with_three_in_flight("retries=2");
    (0..3).for_each(|_| client.answer(ErrorCode::NetworkException));
    for _ in 0..2 {
        assert_eq!(client.send_numbers(), [(0, 1)]);
        client.answer(ErrorCode::NetworkException);
    }
    client.append(1);
    for sequence in [2, 3] {
        assert_eq!(client.send_numbers(), [(0, sequence)]);
        client.answer(ErrorCode::OutOfOrderSequenceNumber);
    }
    assert_eq!(client.acknowledged(), [true, false, false, false]);
    assert_eq!(client.send_numbers(), [(1, 0)]);
}

#[test]
fn a_transaction_never_changes_its_epoch_by_itself() {
    let mut client = Client::with_three_in_flight("transactional.id=a");
    (0..3).for_each(|_| client.answer(ErrorCode::OutOfOrderSequenceNumber));
    assert_eq!(client.acknowledged(), [true, false]);
    assert_eq!(client.send_numbers(), [(0, 2)]);
}

#[test]
fn without_retries_no_batch_is_sent_twice() {
    let mut client = Client::new("batch.size=0 retries=0", 0);
    client.append(3);
    assert_eq!(client.send_numbers(), [(-1, -1); 3]);
    for code in [
        ErrorCode::NetworkException,
        ErrorCode::None,
        ErrorCode::NetworkException,
    ] {
        client.answer(code);
    }
    assert_eq!(
        (client.acknowledged(), client.queue.bytes()),
        (vec![false, true, false], 0)
    );
}

/// One partition, with Kafka's checks of a producer's epoch and sequence.
#[derive(Default)]
struct Broker {
    log: Vec<u32>,
    /// What a producer id has stored after its successor. Nothing fences it, so these have no order.
    late: Vec<u32>,
    /// The last five batches of each producer id.
    recent: BTreeMap<i64, VecDeque<BatchHeader>>,
    batch_size_max: usize,
    /// A batch with this record is invalid.
    poison: Option<u32>,
}

impl Broker {
    fn produce(&mut self, batch: &Bytes) -> ErrorCode {
        assert!(crc_is_valid(batch));
        let header = BatchHeader::parse(batch).unwrap();
        let number = |value: Option<Bytes>| u32::from_be_bytes(value.unwrap()[..].try_into().unwrap());
        let numbers: Vec<u32> = records_of(batch)
            .unwrap()
            .map(|it| number(it.unwrap().value))
            .collect();
        if batch.len() > self.batch_size_max {
            return ErrorCode::MessageTooLarge;
        }
        if self.poison.is_some_and(|poison| numbers.contains(&poison)) {
            return ErrorCode::InvalidRecord;
        }
        let range = |it: &BatchHeader| {
            (
                it.producer_id,
                it.producer_epoch,
                it.base_sequence,
                it.records_count,
            )
        };
        let mut successors = self.recent.range(header.producer_id + 1..);
        let is_late = successors.any(|(_, batches)| !batches.is_empty());
        let recent = self.recent.entry(header.producer_id).or_default();
        if recent.iter().any(|it| range(it) == range(&header)) {
            return ErrorCode::None;
        }
        match recent.back() {
            None => {}
            Some(last) if header.producer_epoch < last.producer_epoch => {
                return ErrorCode::InvalidProducerEpoch;
            }
            Some(last) if header.producer_epoch > last.producer_epoch && header.base_sequence == 0 => {
                recent.clear();
            }
            Some(last) if header.producer_epoch > last.producer_epoch => {
                return ErrorCode::OutOfOrderSequenceNumber;
            }
            Some(last) if header.base_sequence == last.last_sequence() + 1 => {}
            Some(_) => return ErrorCode::OutOfOrderSequenceNumber,
        }
        recent.push_back(header);
        recent.drain(..recent.len().saturating_sub(5));
        match is_late {
            true => self.late.extend(numbers),
            false => self.log.extend(numbers),
        }
        ErrorCode::None
    }
}

struct Run {
    random: Rng,
    client: Client,
    broker: Broker,
    requests: VecDeque<Bytes>,
    responses: VecDeque<ErrorCode>,
    /// Requests of connections that the client has given up, which the broker may still read.
    stragglers: Vec<Bytes>,
    /// If so, the client gives no record up.
    is_patient: bool,
    producer_ids: i64,
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut random = Rng::with_seed(seed);
        let is_patient = random.bool();
        let limits = match is_patient {
            true => "delivery.timeout.ms=2000000000",
            false => ["retries=1", "request.timeout.ms=1 delivery.timeout.ms=300"][random.usize(..2)],
        };
        let codec = ["none", "snappy"][random.usize(..2)];
        let properties = format!("batch.size=160 retry.backoff.ms=5 compression.type={codec} {limits}");
        Self {
            client: Client::new(&properties, [0, i16::MAX - 1][random.usize(..2)]),
            broker: Broker {
                batch_size_max: random.usize(110..200),
                poison: (!is_patient).then_some(random.u32(..100)),
                ..Broker::default()
            },
            random,
            requests: VecDeque::new(),
            responses: VecDeque::new(),
            stragglers: Vec::new(),
            is_patient,
            producer_ids: 0,
        }
    }

    fn step(&mut self, has_faults: bool) {
        let client = &mut self.client;
        match self.random.u32(..if has_faults { 100 } else { 80 }) {
            0..25 => self.requests.extend(client.send()),
            25..45 => self
                .responses
                .extend(self.requests.pop_front().map(|it| self.broker.produce(&it))),
            45..65 => self
                .responses
                .pop_front()
                .into_iter()
                .for_each(|code| client.answer(code)),
            65..80 => client.pass(self.random.i64(0..20)),
            80..88 => client.append(self.random.u32(1..12)),
            88..94 => {
                // A leader can lose its role before the append or after it.
                if let Some(batch) = self.requests.pop_front() {
                    if self.random.bool() {
                        self.broker.produce(&batch);
                    }
                    self.responses.push_back(ErrorCode::NotLeaderOrFollower);
                }
            }
            94..97 => {
                let lost = self.requests.len() + self.responses.drain(..).count();
                self.stragglers.extend(self.requests.drain(..));
                (0..lost).for_each(|_| client.answer(ErrorCode::NetworkException));
            }
            _ if self.stragglers.is_empty() => {}
            _ => {
                let position = self.random.usize(..self.stragglers.len());
                self.broker.produce(&self.stragglers.swap_remove(position));
            }
        }
        if !client.queue.has_identity() {
            self.producer_ids += 1;
            client.queue.set_identity(Some(Identity {
                id: self.producer_ids,
                epoch: 0,
            }));
        }
    }
}

#[test]
fn no_acknowledged_record_is_lost_stored_twice_or_out_of_order() {
    let (mut failures, mut producer_ids) = (0, 0);
    for seed in 0..400 {
        let mut run = Run::new(seed);
        (0..600).for_each(|_| run.step(true));
        for steps in 0.. {
            assert!(steps < 100_000, "seed {seed}: the queue is stuck");
            if run.client.queue.len() == 0 {
                break;
            }
            run.step(false);
        }
        let (log, acknowledged) = (&run.broker.log, run.client.acknowledged());
        assert!(log.is_sorted_by(|one, next| one < next), "seed {seed}: {log:?}");
        assert_eq!(
            (acknowledged.len(), run.client.queue.bytes()),
            (run.client.appended as usize, 0)
        );
        for number in &run.broker.late {
            let has_failed = !acknowledged[*number as usize];
            assert!(
                has_failed && !log.contains(number),
                "seed {seed}: {number} is late"
            );
        }
        for (number, is_acknowledged) in (0..).zip(acknowledged) {
            match is_acknowledged {
                true => assert!(
                    log.binary_search(&number).is_ok(),
                    "seed {seed}: {number} is lost"
                ),
                false => assert!(!run.is_patient, "seed {seed}: {number} was given up"),
            }
            failures += u32::from(!is_acknowledged);
        }
        producer_ids += run.producer_ids;
    }
    assert!(failures > 0 && producer_ids > 0, "the runs are too tame");
}
