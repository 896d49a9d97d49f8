//! Group members that consume, transform and produce. Each input yields one output, in the transaction that
//! commits its offset.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use fastrand::Rng;
use rdkafka::TopicPartitionList;

use super::consumer::Reader;
use super::producer::{CallResult, Writer};
use super::writers::{OpenTransaction, commit_timeout, pause};
use super::{INPUT, OUTPUT, PARTITIONS, Workload};
use crate::history::{Isolation, Key, Poll, Read, Step};

pub const GROUP: &str = "processors";

pub fn process(workload: &Arc<Workload>, transactional_id: &str, mut rng: Rng) {
    while !workload.recorder.is_stopping() {
        let Ok(reader) = Reader::member(workload, Isolation::ReadCommitted, GROUP, false) else {
            continue;
        };
        if reader.subscribe(&[INPUT]).is_err() {
            continue;
        }
        member(workload, transactional_id, &reader, &mut rng);
        pause(&mut rng, 200);
    }
}

/// Runs one member until it fails, is killed or the run ends.
fn member(workload: &Arc<Workload>, transactional_id: &str, reader: &Reader, rng: &mut Rng) {
    let mut writer = None;
    while !workload.recorder.is_stopping() {
        let current = match writer.take() {
            Some(writer) => writer,
            // The successor ends what its predecessor left open; only then are the committed offsets final.
            None => match Writer::transactional(workload, transactional_id) {
                Ok(writer) if reader.rewind().is_ok() => writer,
                _ => return,
            },
        };
        let Some(inputs) = inputs(reader, rng) else {
            if reader.has_lost_position() {
                return;
            }
            writer = Some(current);
            continue;
        };
        let Some(metadata) = reader.group_metadata() else {
            return;
        };
        let group = Some(GROUP);
        let mut ongoing = OpenTransaction::new(workload, current.client, transactional_id, group);
        if current.begin() != CallResult::Ok {
            return;
        }
        let Ok(offsets) = offsets_behind(workload, &inputs.reads) else {
            return;
        };
        let outputs = inputs.reads.len();
        ongoing.transaction.steps.push(Step::Poll(inputs));
        let is_sent = (0..outputs).all(|_| {
            let partition = rng.u16(..PARTITIONS);
            let key = Key {
                topic: OUTPUT,
                partition,
            };
            ongoing.send(&current, key)
        });
        let told = match is_sent {
            true => current.send_offsets(offsets, metadata),
            false => CallResult::MustAbort,
        };
        let called = match (told, rng.u8(..100)) {
            (CallResult::Ok, 0..85) => ongoing.commit(workload, &current),
            (CallResult::Ok, 85..94) | (CallResult::MustAbort, _) => ongoing.abort(workload, &current),
            (CallResult::Ok, 94..97) => {
                ongoing.commit_and_die(workload, current, commit_timeout(rng));
                continue;
            }
            (CallResult::Ok, _) | (CallResult::Broken, _) => {
                ongoing.abandon(workload, current);
                match rng.bool() {
                    true => return,
                    false => continue,
                }
            }
        };
        match called {
            CallResult::Ok => writer = Some(current),
            CallResult::MustAbort if reader.rewind().is_ok() => writer = Some(current),
            CallResult::MustAbort => return,
            CallResult::Broken => {}
        }
        workload.rest(rng, 60);
    }
}

/// Polls, and discards the records of earlier assignments.
fn inputs(reader: &Reader, rng: &mut Rng) -> Option<Poll> {
    let mut polls = reader.poll(rng.usize(1..10), Duration::from_millis(100));
    polls.pop().filter(|poll| !poll.reads.is_empty())
}

fn offsets_behind(workload: &Workload, reads: &[Read]) -> Result<TopicPartitionList> {
    let mut behind: BTreeMap<Key, i64> = BTreeMap::new();
    for read in reads {
        behind.insert(read.key, read.offset + 1);
    }
    workload.offsets(&Vec::from_iter(behind))
}
