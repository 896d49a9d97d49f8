//! Idempotent producers that write with the id of a schema as soon as they have it, and sometimes write a bad
//! record. They judge each answer, and at the end what the partition has committed.

use std::collections::VecDeque;

use super::super::process::WALL_CLOCK_START_MS;
use super::super::setup::pick;
use super::super::workloads::admin::Topic;
use super::super::workloads::client::{Client, OpenConnection, pause};
use super::super::workloads::producers::{BATCH_RECORDS_MAX, Sequence, new_value, request_with_batch};
use super::judge::records_in;
use crate::isolation::{note, now_ms};
use kavka_io::sim_network::HostId;
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::ProduceRequest;
use kavka_protocol::messages::produce_response::PartitionProduceResponse;
use kavka_record::varint::put_varlong;
use kavka_record::{BatchBuilder, BatchOptions};

pub const FORBIDDEN_RECORD: &str = "has committed a forbidden record";
/// A broker recognizes the retries of only so many batches.
const IN_FLIGHT_MAX: usize = 5;
const PRODUCE_VERSION: i16 = 11;
/// No run registers so many schemas.
const FIRST_MADE_UP_ID: i32 = 1_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Count,
    Id,
    Full,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Flaw {
    NoId,
    MadeUpId,
    IdOfOtherSubject,
    CutPayload,
}

const FLAWS: [Flaw; 4] = [
    Flaw::NoId,
    Flaw::MadeUpId,
    Flaw::IdOfOtherSubject,
    Flaw::CutPayload,
];

impl Mode {
    pub const ALL: [Self; 3] = [Self::Count, Self::Id, Self::Full];

    /// Each mode has one topic, which is named like its list.
    pub fn topic(self) -> Topic {
        Topic {
            name: ["count", "id", "full"][self as usize],
            partitions: 1,
            is_compacted: false,
        }
    }

    pub fn subject(self) -> String {
        format!("{}-value", self.topic().name)
    }

    fn forbids(self, flaw: Flaw) -> bool {
        self == Self::Full || (self == Self::Id && flaw != Flaw::CutPayload)
    }
}

struct Batch {
    request: ProduceRequest,
    /// Each is unique, and ends with the flaw of its value, if that has one.
    keys: Vec<String>,
    schema_id: i32,
    is_forbidden: bool,
}

pub struct Writer {
    client: Client,
    mode: Mode,
    /// It is registered, but under no subject of a topic.
    foreign_id: i32,
    sequence: Sequence,
    /// The keys of the acknowledged records.
    acknowledged: Vec<String>,
}

impl Writer {
    pub async fn new(mut client: Client, mode: Mode, foreign_id: i32) -> Self {
        Self {
            sequence: client.new_producer().await,
            client,
            mode,
            foreign_id,
            acknowledged: Vec::new(),
        }
    }

    pub fn has_written(&self) -> bool {
        !self.acknowledged.is_empty()
    }

    /// Writes several batches with these ids, and returns when each is acknowledged or rightly refused.
    pub async fn write(&mut self, ids: &[i32]) {
        // A broker accepts any sequence number from a producer that it does not know yet, so a later batch
        // could overtake a failed first one.
        let count_max = if self.has_written() { IN_FLIGHT_MAX } else { 1 };
        let mut batches = VecDeque::new();
        for _ in 0..fastrand::usize(1..=count_max) {
            let flaw = (fastrand::u8(..6) == 0).then(|| pick(&FLAWS));
            batches.push_back(self.batch(pick(ids), flaw));
            // A refusal leaves a gap in the sequence, so no batch could follow it.
            if flaw.is_some_and(|flaw| self.mode.forbids(flaw)) {
                break;
            }
        }
        while !batches.is_empty() {
            let broker = self.client.guess_leader(&self.mode.topic().partition(0));
            self.attempt(broker, &mut batches).await;
            if !batches.is_empty() {
                pause(20..200).await;
            }
        }
    }

    /// Makes one attempt with a batch of good records.
    pub async fn try_once_at(&mut self, broker: HostId, id: i32) {
        let mut batches = VecDeque::from([self.batch(id, None)]);
        self.attempt(broker, &mut batches).await;
    }

    /// At most one of its records has the flaw.
    fn batch(&mut self, schema_id: i32, flaw: Option<Flaw>) -> Batch {
        let mut builder = BatchBuilder::new(BatchOptions {
            producer_id: self.sequence.producer_id,
            producer_epoch: self.sequence.epoch,
            base_sequence: self.sequence.next,
            ..BatchOptions::default()
        });
        let count = fastrand::u8(1..=BATCH_RECORDS_MAX);
        let (flawed, mut keys) = (fastrand::u8(..count), Vec::new());
        for index in 0..count {
            let (number, flaw) = (new_value(), flaw.filter(|_| index == flawed));
            let key = flaw.map_or(number.to_string(), |flaw| format!("{number} {flaw:?}"));
            let value = self.value(schema_id, number, flaw);
            builder.append(
                WALL_CLOCK_START_MS + now_ms(),
                Some(key.as_bytes()),
                Some(&value),
                &[],
            );
            keys.push(key);
        }
        self.sequence.next += i32::from(count);
        Batch {
            request: request_with_batch(&self.mode.topic().partition(0), builder),
            keys,
            schema_id,
            is_forbidden: flaw.is_some_and(|flaw| self.mode.forbids(flaw)),
        }
    }

    /// Each schema of a run is a record with one int.
    fn value(&self, schema_id: i32, number: u64, flaw: Option<Flaw>) -> Vec<u8> {
        let id = match flaw {
            Some(Flaw::NoId) => return b"<html>".to_vec(),
            Some(Flaw::MadeUpId) => FIRST_MADE_UP_ID + fastrand::i32(0..3),
            Some(Flaw::IdOfOtherSubject) => self.foreign_id,
            Some(Flaw::CutPayload) | None => schema_id,
        };
        let mut value = [&[0][..], &id.to_be_bytes()].concat();
        put_varlong(&mut value, number as i64);
        if flaw == Some(Flaw::CutPayload) {
            value.pop();
        }
        value
    }

    /// Sends all batches on one connection, and removes those at the front that have a final answer.
    async fn attempt(&mut self, broker: HostId, batches: &mut VecDeque<Batch>) {
        let Some(connection) = OpenConnection::to(broker).await else {
            return;
        };
        for (number, batch) in (0..).zip(&*batches) {
            connection.send(PRODUCE_VERSION, number, &batch.request);
        }
        let mut settled = 0;
        for (number, batch) in batches.iter().enumerate() {
            let response = connection.receive::<ProduceRequest>(PRODUCE_VERSION, number as i32);
            let Some(response) = response.await else { break };
            match self.judge_answer(broker, batch, &response.responses[0].partition_responses[0]) {
                _ if settled < number => continue,
                ErrorCode::None => self.acknowledged.extend_from_slice(&batch.keys),
                ErrorCode::InvalidRecord => self.sequence.next -= batch.keys.len() as i32,
                _ => continue,
            }
            settled += 1;
        }
        batches.drain(..settled);
    }

    fn judge_answer(&self, broker: HostId, batch: &Batch, answer: &PartitionProduceResponse) -> ErrorCode {
        let error = ErrorCode::from_code(answer.error_code);
        let reasons = answer
            .record_errors
            .iter()
            .map(|it| &it.batch_index_error_message);
        let reason = reasons
            .chain([&answer.error_message])
            .find_map(|it| it.as_deref());
        let reason = reason.unwrap_or_default();
        let event = format!(
            "broker {broker} answers {error} to {:?} with the id {} in the topic {}: {reason}",
            batch.keys,
            batch.schema_id,
            self.mode.topic().name
        );
        let is_allowed = match error {
            ErrorCode::InvalidRecord => batch.is_forbidden,
            _ if reason.contains("schema") => {
                error == ErrorCode::NotEnoughReplicas && self.mode != Mode::Count
            }
            // This follows a failed batch, or comes from a deposed leader.
            ErrorCode::None | ErrorCode::OutOfOrderSequenceNumber => true,
            _ => error.is_retriable(),
        };
        assert!(is_allowed, "{event}");
        if reason.contains("schema") {
            note(event);
        }
        error
    }

    /// Each of this writer's batches has had a final answer, so the log must have just the acknowledged ones.
    pub fn judge_log(&self) {
        let (invariants, name) = (self.client.invariants.borrow(), self.mode.topic().partition(0));
        let batches = invariants.partitions[&name].committed.batches.values();
        let own = batches.filter(|it| it.batch.header.producer_id == self.sequence.producer_id);
        let records = own.flat_map(|it| records_in(&it.batch));
        let keys = Vec::from_iter(records.map(|it| String::from_utf8(it.key.unwrap().to_vec()).unwrap()));
        for flaw in FLAWS.into_iter().filter(|flaw| self.mode.forbids(*flaw)) {
            let found = keys.iter().find(|key| key.ends_with(&format!(" {flaw:?}")));
            assert!(found.is_none(), "{name} {FORBIDDEN_RECORD}: {found:?}");
        }
        assert_eq!(
            keys, self.acknowledged,
            "{name} has other records than were acknowledged"
        );
    }
}
