//! Transactions, and readers with `read_committed`. The checker of `tests/history` judges what they saw.
//!
//! ```text
//! a producer -> input -> a processor, which commits its offsets in its transactions -> output -> readers
//!                        a writer, which also writes keys to the compacted topic ------^
//! ```
//!
//! A transactional client commits, aborts or simply vanishes. After any error a new one takes its id.
//!
//! `client.send(partition, version, request, error_of)` sends one request, in that version, to the leader of
//! the partition. The leader of `STATE` is the transaction coordinator. Version 5 of TxnOffsetCommit and of
//! EndTxn selects version 2 of transactions (KIP-890).

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use kavka_history::checker;
use kavka_history::history::{
    Body, FinalRead, GroupOffset, History, Isolation, Key, Operation, Outcome, Poll, Read, Send, Step,
    Transaction,
};

use super::super::invariants::Invariants;
use super::super::world::World;
use super::admin::Topic;
use super::client::{Client, NO_RESPONSE, pause, text, topic_of};
use super::offsets::OFFSETS;
use super::producers::{COMPACTED, NewRecord, Sequence, keyed_record, new_value};
use super::{Activities, Activity, Workload};
use crate::isolation::note;
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_protocol::internal_topics::TRANSACTION_STATE_TOPIC;
use kavka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kavka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kavka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, EndTxnRequest, GroupId,
    InitProducerIdRequest, ProducerId, TransactionalId, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};

pub const INPUT: Topic = Topic {
    name: "input",
    partitions: 1,
    is_compacted: false,
};
pub const OUTPUT: Topic = Topic {
    name: "output",
    partitions: 2,
    is_compacted: false,
};
pub const STATE: Topic = Topic {
    name: TRANSACTION_STATE_TOPIC,
    partitions: 1,
    is_compacted: true,
};
/// The place of a topic here is its number in the history.
const TOPICS: [Topic; 5] = [INPUT, OUTPUT, COMPACTED, OFFSETS, STATE];
pub const PROCESSOR: &str = "processor";
const WRITER: &str = "writer";
const TRANSACTION_TIMEOUT_MS: i32 = 3000;
const ATTEMPTS_MAX: usize = 10;

#[derive(Default)]
pub struct Transactions(Rc<Recorder>);

#[derive(Default)]
struct Recorder {
    history: RefCell<History>,
    last_number: Cell<u32>,
}

impl Recorder {
    /// Each call returns a higher number. The numbers serve as the ids of clients and as times.
    fn next_number(&self) -> u32 {
        self.last_number.replace(self.last_number.get() + 1)
    }

    fn now(&self) -> u64 {
        self.next_number().into()
    }

    fn add(&self, client: u32, invoked: u64, outcome: Outcome, body: Body) {
        let operation = Operation {
            client,
            invoked,
            completed: Some(self.now()),
            outcome,
            body,
        };
        self.history.borrow_mut().operations.push(operation);
    }

    fn begin_send(&self, partition: &TopicPartition) -> Send {
        Send {
            key: key_of(partition),
            value: new_value(),
            invoked: self.now(),
            acknowledged: None,
            offset: None,
        }
    }

    fn poll(&self, consumer: u32, partition: &TopicPartition, records: &[(i64, u64)]) -> Poll {
        Poll {
            consumer,
            isolation: Isolation::ReadCommitted,
            completed: self.now(),
            reads: reads_of(partition, records),
        }
    }
}

fn key_of(partition: &TopicPartition) -> Key {
    Key {
        topic: TOPICS
            .iter()
            .position(|topic| *topic.name == *partition.topic)
            .unwrap() as u16,
        partition: partition.partition as u16,
    }
}

fn reads_of(partition: &TopicPartition, records: &[(i64, u64)]) -> Vec<Read> {
    let key = key_of(partition);
    Vec::from_iter(records.iter().map(|&(offset, value)| Read { key, offset, value }))
}

impl Workload for Transactions {
    fn topics(&self) -> Vec<Topic> {
        TOPICS.to_vec()
    }

    fn start(&self, world: &World, activities: &mut Activities) {
        let recorder = self.0.clone();
        activities.spawn(world, "the producer of input", async move |client, activity| {
            produce_input(client, activity, &recorder).await;
        });
        for id in [PROCESSOR, WRITER] {
            let recorder = self.0.clone();
            activities.spawn(world, id, async move |mut client, activity| {
                while activity.goes_on() {
                    let _ = Instance::live(&mut client, id, activity, &recorder).await;
                }
            });
        }
        let recorder = self.0.clone();
        activities.spawn(world, "the reader of output", async move |client, activity| {
            read_output(client, activity, &recorder).await;
        });
    }

    fn judge(&self, world: &mut World) {
        // A lost marker, state or offset breaks the promises of transactions, in Apache Kafka too.
        if has_lost(&world.invariants.borrow()) {
            return;
        }
        let recorder = self.0.clone();
        world.complete("all transactions have ended and are read", async move |client| {
            read_everything(client, &recorder).await;
        });
        let report = checker::check(&self.0.history.borrow());
        note(format_args!("{:?}", report.counts));
        assert!(report.anomalies.is_empty(), "{report}");
    }
}

/// True if a fault has destroyed committed records of these topics, in a way that the invariants allow.
fn has_lost(invariants: &Invariants) -> bool {
    TOPICS.iter().any(|topic| invariants.has_lost(topic.name))
}

async fn produce_input(mut client: Client, activity: &Activity, recorder: &Recorder) {
    let (id, partition) = (recorder.next_number(), INPUT.partition(0));
    let mut sequence = client.new_producer().await;
    while activity.goes_on() {
        let mut send = recorder.begin_send(&partition);
        let records = [(None, Some(send.value))];
        send.offset = Some(
            client
                .produce_until_acknowledged(&partition, &mut sequence, &records)
                .await,
        );
        send.acknowledged = Some(recorder.now());
        recorder.add(id, send.invoked, Outcome::Ok, Body::Send(send));
        activity.count_success();
        pause(50..400).await;
    }
}

async fn read_output(mut client: Client, activity: &Activity, recorder: &Recorder) {
    let (id, mut positions) = (recorder.next_number(), [0; OUTPUT.partitions as usize]);
    while activity.goes_on() {
        let index = fastrand::usize(..positions.len());
        let (partition, invoked) = (OUTPUT.partition(index as i32), recorder.now());
        if let Ok(fetched) = client
            .fetch(&partition, positions[index], Isolation::ReadCommitted)
            .await
        {
            positions[index] = fetched.next_offset;
            recorder.add(
                id,
                invoked,
                Outcome::Ok,
                Body::Poll(recorder.poll(id, &partition, &fetched.records)),
            );
            activity.count_success();
        } else if has_lost(&client.invariants.borrow()) {
            // The position may now be beyond the end of the log.
            positions[index] = 0;
        }
        pause(20..200).await;
    }
}

/// Adds the final contents of the partitions and the processor's final offset to the history. Nobody ends the
/// transactions that were left open, so this returns only if the coordinator does that by itself.
async fn read_everything(mut client: Client, recorder: &Recorder) {
    let (id, input) = (recorder.next_number(), INPUT.partition(0));
    for partition in [input.clone(), OUTPUT.partition(0), OUTPUT.partition(1)] {
        for isolation in [Isolation::ReadCommitted, Isolation::ReadUncommitted] {
            let read = read_to_end(&mut client, &partition, isolation).await;
            recorder.add(id, recorder.now(), Outcome::Ok, Body::FinalRead(read));
        }
    }
    loop {
        if let Ok(offset) = client.fetch_stable_offset(PROCESSOR, &input).await {
            let offset = GroupOffset {
                group: PROCESSOR.to_owned(),
                key: key_of(&input),
                offset: Some(offset.max(0)),
            };
            return recorder.add(id, recorder.now(), Outcome::Ok, Body::GroupOffset(offset));
        }
    }
}

async fn read_to_end(client: &mut Client, partition: &TopicPartition, isolation: Isolation) -> FinalRead {
    let committed_end = client
        .invariants
        .borrow_mut()
        .partition(partition)
        .committed
        .end_offset;
    let mut read = FinalRead {
        key: key_of(partition),
        isolation,
        reads: Vec::new(),
        position: 0,
        end: committed_end,
    };
    while read.position < read.end {
        if let Ok(fetched) = client.fetch(partition, read.position, isolation).await {
            read.reads.extend(reads_of(partition, &fetched.records));
            read.position = fetched.next_offset;
            read.end = fetched.high_watermark.max(committed_end);
        }
    }
    read
}

/// One life of a transactional client.
pub struct Instance<'a> {
    client: &'a mut Client,
    id: &'a str,
    producer_id: i64,
    epoch: i16,
    sequences: BTreeMap<TopicPartition, i32>,
}

/// Repeats a request after temporary errors. Before version 2 of transactions, a request without a response
/// is not repeated, and its error ends the client. The first copy could otherwise arrive late, and join or
/// end the next transaction, as in Apache Kafka.
macro_rules! retry {
    ($instance:expr, $attempt:expr) => {{
        let mut attempts = 0;
        loop {
            attempts += 1;
            match $attempt {
                Err(NO_RESPONSE) if !$instance.client.setup.has_transactions_v2 => break Err(NO_RESPONSE),
                Err(error) if is_temporary(error) && attempts < ATTEMPTS_MAX => {}
                result => break result,
            }
        }
    }};
}

fn is_temporary(error: ErrorCode) -> bool {
    error.is_retriable() || error == ErrorCode::ConcurrentTransactions
}

impl<'a> Instance<'a> {
    /// Gets a producer id and runs transactions, until the first error or the end of the workload.
    async fn live(
        client: &'a mut Client,
        id: &'static str,
        activity: &Activity,
        recorder: &Recorder,
    ) -> Result<(), ErrorCode> {
        // After a loss, partitions may know later producer epochs than the coordinator, and refuse this
        // client for good. It then counts as successful, so that the run does not wait for its progress.
        if has_lost(&client.invariants.borrow()) {
            activity.count_success();
        }
        let mut instance = Self::start(client, id).await?;
        instance.keep_transacting(activity, recorder).await
    }

    /// Gets a producer id, which fences the former client with this id.
    pub async fn start(client: &'a mut Client, id: &'a str) -> Result<Self, ErrorCode> {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(TransactionalId(text(id))))
            .with_transaction_timeout_ms(TRANSACTION_TIMEOUT_MS);
        let state = STATE.partition(0);
        let response = client
            .send(&state, 4, request, |response| response.error_code)
            .await?;
        Ok(Self {
            client,
            id,
            producer_id: response.producer_id.0,
            epoch: response.producer_epoch,
            sequences: BTreeMap::new(),
        })
    }

    /// Adds each transaction to the history, also the one that fails.
    async fn keep_transacting(&mut self, activity: &Activity, recorder: &Recorder) -> Result<(), ErrorCode> {
        let client_id = recorder.next_number();
        while activity.goes_on() {
            let invoked = recorder.now();
            let mut transaction = Transaction {
                transactional_id: self.id.to_owned(),
                steps: Vec::new(),
                group: (self.id == PROCESSOR).then(|| self.id.to_owned()),
                commit_invoked: None,
            };
            let result = self.transact(&mut transaction, recorder).await;
            let outcome = match (transaction.commit_invoked, result) {
                (None, _) => Outcome::Fail,
                (Some(_), Ok(())) => Outcome::Ok,
                (Some(_), Err(_)) => Outcome::Unknown,
            };
            recorder.add(client_id, invoked, outcome, Body::Transaction(transaction));
            result?;
            if outcome == Outcome::Ok {
                activity.count_success();
            }
            pause(1..300).await;
        }
        Ok(())
    }

    async fn transact(
        &mut self,
        transaction: &mut Transaction,
        recorder: &Recorder,
    ) -> Result<(), ErrorCode> {
        let consumed_to = match self.id {
            PROCESSOR => self.consume(transaction, recorder).await?,
            _ => None,
        };
        // Some transactions write to all partitions of the output, and some only to the last.
        let first = fastrand::i32(0..OUTPUT.partitions);
        for index in first..OUTPUT.partitions {
            let partition = OUTPUT.partition(index);
            let mut send = recorder.begin_send(&partition);
            let result = self.produce(&partition, (None, Some(send.value))).await;
            if let Ok(offset) = result {
                send.offset = Some(offset);
                send.acknowledged = Some(recorder.now());
            }
            transaction.steps.push(Step::Send(send));
            result?;
        }
        if self.id == WRITER {
            self.produce(&COMPACTED.partition(0), keyed_record()).await?;
        }
        if let Some(offset) = consumed_to {
            self.commit_offset(offset).await?;
        }
        // Of twenty transactions, the client vanishes in one, aborts four and commits the rest.
        match fastrand::u8(..20) {
            0 => Err(NO_RESPONSE),
            1..5 => self.end(false).await,
            _ => {
                transaction.commit_invoked = Some(recorder.now());
                self.end(true).await
            }
        }
    }

    /// Reads input from the group's offset on, or from 0 if that is -1 for none, and returns the offset after
    /// the last record, if any came.
    async fn consume(
        &mut self,
        transaction: &mut Transaction,
        recorder: &Recorder,
    ) -> Result<Option<i64>, ErrorCode> {
        let input = INPUT.partition(0);
        let offset = retry!(self, self.client.fetch_stable_offset(PROCESSOR, &input).await)?.max(0);
        let fetched = retry!(
            self,
            self.client.fetch(&input, offset, Isolation::ReadCommitted).await
        )?;
        let poll = recorder.poll(recorder.next_number(), &input, &fetched.records);
        transaction.steps.push(Step::Poll(poll));
        Ok(fetched.records.last().map(|(offset, _)| offset + 1))
    }

    pub async fn produce(&mut self, partition: &TopicPartition, record: NewRecord) -> Result<i64, ErrorCode> {
        if !self.client.setup.has_transactions_v2 {
            let topic = AddPartitionsToTxnTopic::default()
                .with_name(topic_of(partition))
                .with_partitions(vec![partition.partition]);
            let request = AddPartitionsToTxnRequest::default()
                .with_v3_and_below_transactional_id(TransactionalId(text(self.id)))
                .with_v3_and_below_producer_id(ProducerId(self.producer_id))
                .with_v3_and_below_producer_epoch(self.epoch)
                .with_v3_and_below_topics(vec![topic]);
            let error_of = |response: &AddPartitionsToTxnResponse| {
                response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
            };
            retry!(
                self,
                self.client
                    .send(&STATE.partition(0), 3, request.clone(), error_of)
                    .await
            )?;
        }
        let mut sequence = Sequence {
            producer_id: self.producer_id,
            epoch: self.epoch,
            next: self.sequences.get(partition).copied().unwrap_or(0),
        };
        let offset = retry!(
            self,
            self.client
                .produce(partition, Some(self.id), &mut sequence, &[record])
                .await
        )?;
        self.sequences.insert(partition.clone(), sequence.next);
        Ok(offset)
    }

    pub async fn commit_offset(&mut self, offset: i64) -> Result<(), ErrorCode> {
        self.commit_offset_of(PROCESSOR, INPUT, offset).await
    }

    /// The offset is that of the topic's first partition.
    pub async fn commit_offset_of(
        &mut self,
        group: &str,
        topic: Topic,
        offset: i64,
    ) -> Result<(), ErrorCode> {
        let (transactional_id, group) = (TransactionalId(text(self.id)), GroupId(text(group)));
        let is_v2 = self.client.setup.has_transactions_v2;
        if !is_v2 {
            let request = AddOffsetsToTxnRequest::default()
                .with_transactional_id(transactional_id.clone())
                .with_producer_id(ProducerId(self.producer_id))
                .with_producer_epoch(self.epoch)
                .with_group_id(group.clone());
            let state = STATE.partition(0);
            retry!(
                self,
                self.client
                    .send(&state, 3, request.clone(), |response| response.error_code)
                    .await
            )?;
        }
        let committed = TxnOffsetCommitRequestPartition::default().with_committed_offset(offset);
        let topic = TxnOffsetCommitRequestTopic::default()
            .with_name(topic_of(&topic.partition(0)))
            .with_partitions(vec![committed]);
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(transactional_id)
            .with_group_id(group)
            .with_producer_id(ProducerId(self.producer_id))
            .with_producer_epoch(self.epoch)
            .with_topics(vec![topic]);
        let error_of = |response: &TxnOffsetCommitResponse| response.topics[0].partitions[0].error_code;
        let version = if is_v2 { 5 } else { 4 };
        retry!(
            self,
            self.client
                .send(&OFFSETS.partition(0), version, request.clone(), error_of)
                .await
        )
        .map(drop)
    }

    pub async fn end(&mut self, commits: bool) -> Result<(), ErrorCode> {
        let request = EndTxnRequest::default()
            .with_transactional_id(TransactionalId(text(self.id)))
            .with_producer_id(ProducerId(self.producer_id))
            .with_producer_epoch(self.epoch)
            .with_committed(commits);
        let (state, is_v2) = (STATE.partition(0), self.client.setup.has_transactions_v2);
        let version = if is_v2 { 5 } else { 4 };
        let response = retry!(
            self,
            self.client
                .send(&state, version, request.clone(), |response| response.error_code)
                .await
        )?;
        // Under version 2 of transactions, each end brings a new epoch, in which the sequences begin at 0.
        if is_v2 {
            (self.producer_id, self.epoch) = (response.producer_id.0, response.producer_epoch);
            self.sequences.clear();
        }
        Ok(())
    }
}
