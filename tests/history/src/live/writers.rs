//! Workers that write: in transactions, with sends and polls in any order, or one record at a time.

use std::collections::HashMap;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use anyhow::{Result, bail};
use fastrand::Rng;

use super::consumer::Reader;
use super::producer::{CallResult, Deliveries, TRANSACTION_TIMEOUT, Writer};
use super::{INPUT, MIXED, OUTPUT, Workload, keys_of};
use crate::history::{Body, ClientId, Isolation, Key, Outcome, Send, Step, Time, Transaction, Value};

/// Sends one record to each partition, which waits until all of them have leaders.
pub fn write_first_records(workload: &Arc<Workload>) -> Result<()> {
    let writer = Writer::idempotent(workload)?;
    let mut pending = Pending::default();
    for key in keys_of(&[INPUT, MIXED, OUTPUT]) {
        pending.add(writer.send(key));
    }
    let flushed = (0..3).any(|_| writer.flush());
    pending.settle(workload, &writer);
    match flushed && pending.sends.is_empty() {
        true => Ok(()),
        false => bail!("the first records were not acknowledged"),
    }
}

/// Returns a time that is shorter than most commits take.
pub fn commit_timeout(rng: &mut Rng) -> Duration {
    Duration::from_millis(rng.u64(1..8))
}

pub fn pause(rng: &mut Rng, longest_ms: u64) {
    thread::sleep(Duration::from_millis(rng.u64(0..=longest_ms)));
}

/// A transaction that a worker has begun.
pub struct OpenTransaction {
    client: ClientId,
    invoked: Time,
    pub transaction: Transaction,
}

impl OpenTransaction {
    pub fn new(workload: &Workload, client: ClientId, transactional_id: &str, group: Option<&str>) -> Self {
        Self {
            client,
            invoked: workload.recorder.now(),
            transaction: Transaction {
                transactional_id: transactional_id.to_owned(),
                steps: Vec::new(),
                group: group.map(str::to_owned),
                commit_invoked: None,
            },
        }
    }

    pub fn send(&mut self, writer: &Writer, key: Key) -> bool {
        let sent = writer.send(key);
        let was_sent = sent.is_some();
        self.transaction.steps.extend(sent.map(Step::Send));
        was_sent
    }

    /// Copies the delivery reports into the transaction's sends.
    fn settle(&mut self, deliveries: &Deliveries) {
        let mut deliveries = deliveries.take();
        for step in &mut self.transaction.steps {
            if let Step::Send(send) = step
                && let Some(delivery) = deliveries.remove(&send.value)
                && delivery.acknowledged
            {
                send.acknowledged = Some(delivery.at);
                send.offset = delivery.offset;
            }
        }
    }

    pub fn is_acknowledged(&self) -> bool {
        self.transaction.sends().all(|send| send.acknowledged.is_some())
    }

    /// Commits if all sends were acknowledged, and aborts otherwise. `MustAbort` means here that the
    /// transaction was aborted and the client can go on.
    pub fn commit(mut self, workload: &Workload, writer: &Writer) -> CallResult {
        writer.flush();
        self.settle(&writer.deliveries);
        if !self.is_acknowledged() {
            return self.abort(workload, writer);
        }
        self.transaction.commit_invoked = Some(workload.recorder.commit_begins());
        let (outcome, called) = match writer.commit() {
            CallResult::Ok => (Outcome::Ok, CallResult::Ok),
            // A failed commit may have happened. Only a successful abort proves that it did not, because
            // aborting a committed transaction fails with INVALID_TXN_STATE.
            CallResult::MustAbort if writer.abort() == CallResult::Ok => {
                (Outcome::Fail, CallResult::MustAbort)
            }
            // Even a fenced client may have committed, and lost the answer before it was fenced.
            CallResult::MustAbort | CallResult::Broken => (Outcome::Unknown, CallResult::Broken),
        };
        self.record(workload, outcome);
        called
    }

    /// Asks for a commit and dies soon after: the node may or may not have it, and nobody asks a second time.
    pub fn commit_and_die(mut self, workload: &Workload, writer: Writer, timeout: Duration) {
        writer.flush();
        self.settle(&writer.deliveries);
        if !self.is_acknowledged() {
            return self.abandon(workload, writer);
        }
        self.transaction.commit_invoked = Some(workload.recorder.commit_begins());
        let outcome = match writer.commit_within(timeout) {
            true => Outcome::Ok,
            false => Outcome::Unknown,
        };
        drop(writer);
        self.record(workload, outcome);
    }

    /// Nobody asked for a commit, so it is not committed, whatever the node says.
    ///
    /// An abort drops the records that wait for a retry, and librdkafka gives their sequence numbers to the
    /// next ones, in the same epoch. A broker that has the first copy must take those for duplicates. So the
    /// sends get time to finish, and a client with one that failed is replaced.
    pub fn abort(mut self, workload: &Workload, writer: &Writer) -> CallResult {
        writer.flush();
        let called = writer.abort();
        self.settle(&writer.deliveries);
        let can_go_on = called == CallResult::Ok && self.is_acknowledged();
        self.record(workload, Outcome::Fail);
        match can_go_on {
            true => CallResult::MustAbort,
            false => CallResult::Broken,
        }
    }

    /// Drops the client with the transaction open.
    pub fn abandon(mut self, workload: &Workload, writer: Writer) {
        let deliveries = writer.deliveries.clone();
        drop(writer);
        self.settle(&deliveries);
        self.record(workload, Outcome::Fail);
    }

    fn record(self, workload: &Workload, outcome: Outcome) {
        let body = Body::Transaction(self.transaction);
        workload.recorder.record(self.client, self.invoked, outcome, body);
    }
}

/// Runs transactions under one transactional id. They mix sends and polls.
pub fn transactional(workload: &Arc<Workload>, transactional_id: &str, mut rng: Rng) {
    let recorder = &workload.recorder;
    let keys = keys_of(&[INPUT, MIXED]);
    while !recorder.is_stopping() {
        let (Ok(writer), Ok(reader)) = (
            Writer::transactional(workload, transactional_id),
            Reader::new(workload, Isolation::ReadCommitted, transactional_id),
        ) else {
            pause(&mut rng, 200);
            continue;
        };
        let mut writer = Some(writer);
        let mut follows = None;
        while let Some(current) = writer.take().filter(|_| !recorder.is_stopping()) {
            if follows.is_none() || rng.u8(..20) == 0 {
                let (first, distance) = (rng.usize(..keys.len()), rng.usize(1..keys.len()));
                let followed = [keys[first], keys[(first + distance) % keys.len()]];
                follows = reader.assign_near_ends(&followed, rng.i64(0..50)).ok();
            }
            writer = one_transaction(workload, current, &reader, transactional_id, &keys, &mut rng);
            workload.rest(&mut rng, 60);
        }
        // The pause lets a rival with the same id make progress.
        pause(&mut rng, 2000);
    }
}

/// Returns the client if it can begin another transaction.
fn one_transaction(
    workload: &Arc<Workload>,
    writer: Writer,
    reader: &Reader,
    transactional_id: &str,
    keys: &[Key],
    rng: &mut Rng,
) -> Option<Writer> {
    let mut ongoing = OpenTransaction::new(workload, writer.client, transactional_id, None);
    if writer.begin() != CallResult::Ok {
        return None;
    }
    for _ in 0..rng.usize(1..8) {
        if rng.u8(..4) == 0 {
            let polls = reader.poll(rng.usize(1..6), Duration::from_millis(5));
            ongoing
                .transaction
                .steps
                .extend(polls.into_iter().map(Step::Poll));
        } else if let Some(key) = rng.choice(keys)
            && !ongoing.send(&writer, *key)
        {
            break;
        }
        pause(rng, 2);
    }
    let called = match rng.u16(..1000) {
        0..760 => ongoing.commit(workload, &writer),
        760..930 => ongoing.abort(workload, &writer),
        930..955 => {
            ongoing.commit_and_die(workload, writer, commit_timeout(rng));
            return None;
        }
        955..998 => {
            // What is on its way when the client dies may or may not arrive.
            if rng.bool() {
                pause(rng, 20);
            }
            ongoing.abandon(workload, writer);
            return None;
        }
        _ => {
            // The transaction times out, so the coordinator aborts it before the commit.
            writer.flush();
            thread::sleep(TRANSACTION_TIMEOUT + Duration::from_millis(rng.u64(0..3000)));
            ongoing.commit(workload, &writer)
        }
    };
    (called != CallResult::Broken).then_some(writer)
}

/// The sends that have no delivery report yet.
#[derive(Default)]
struct Pending {
    sends: HashMap<Value, Send>,
}

impl Pending {
    fn add(&mut self, send: Option<Send>) {
        self.sends.extend(send.map(|send| (send.value, send)));
    }

    /// Records the sends whose reports have arrived.
    fn settle(&mut self, workload: &Workload, writer: &Writer) {
        for (value, delivery) in writer.deliveries.take() {
            let Some(mut send) = self.sends.remove(&value) else {
                continue;
            };
            // A send that failed may be on the log all the same.
            let mut outcome = Outcome::Unknown;
            if delivery.acknowledged {
                outcome = Outcome::Ok;
                (send.acknowledged, send.offset) = (Some(delivery.at), delivery.offset);
            }
            let body = Body::Send(send.clone());
            workload
                .recorder
                .record(writer.client, send.invoked, outcome, body);
        }
    }

    fn give_up(self, workload: &Workload, client: ClientId) {
        for send in self.sends.into_values() {
            let invoked = send.invoked;
            let body = Body::Send(send);
            workload.recorder.record(client, invoked, Outcome::Unknown, body);
        }
    }
}

/// Sends records outside of transactions, with many in flight.
pub fn idempotent(workload: &Arc<Workload>, _name: &str, mut rng: Rng) {
    const IN_FLIGHT_MAX: usize = 2000;
    let recorder = &workload.recorder;
    let keys = keys_of(&[INPUT, MIXED]);
    while !recorder.is_stopping() {
        let Ok(writer) = Writer::idempotent(workload) else {
            pause(&mut rng, 200);
            continue;
        };
        let mut pending = Pending::default();
        // The client dies in the end, now and then with sends on their way.
        while !recorder.is_stopping() && rng.u16(..400) > 0 {
            for _ in 0..rng.usize(1..8) {
                let refused = pending.sends.len() > IN_FLIGHT_MAX;
                let key = rng.choice(&keys).filter(|_| !refused);
                pending.add(key.and_then(|key| writer.send(*key)));
            }
            workload.rest(&mut rng, 80);
            pending.settle(workload, &writer);
            if let Some(error) = writer.fatal_error() {
                println!("the idempotent producer {} has failed: {error}", writer.client);
                break;
            }
        }
        if recorder.is_stopping() {
            while !pending.sends.is_empty() && writer.flush() {
                pending.settle(workload, &writer);
            }
        }
        pending.settle(workload, &writer);
        pending.give_up(workload, writer.client);
    }
}

#[cfg(test)]
#[path = "writers_test.rs"]
mod writers_test;
