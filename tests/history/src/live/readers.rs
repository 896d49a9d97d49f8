//! Workers that only read, and the final reads that the checker takes as the truth.

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use fastrand::Rng;

use super::consumer::Reader;
use super::processors::GROUP;
use super::writers::pause;
use super::{INPUT, MIXED, OUTPUT, Workload, keys_of, retry};
use crate::history::{Body, FinalRead, GroupOffset, Isolation, Key, Outcome};

pub const ALL: [u16; 3] = [INPUT, MIXED, OUTPUT];
/// Within this time coordinators must load, open transactions time out and their markers be written.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

fn isolation_of(name: &str) -> Isolation {
    match name {
        "committed" => Isolation::ReadCommitted,
        _ => Isolation::ReadUncommitted,
    }
}

fn poll_and_record(workload: &Workload, reader: &Reader, timeout: Duration) {
    let recorder = &workload.recorder;
    let invoked = recorder.now();
    let polls = reader.poll(200, timeout);
    // Records from before the last rebalance are not committed, because their next owner reads them again.
    let last = polls.last().map(|poll| poll.reads.clone()).unwrap_or_default();
    for poll in polls {
        if !poll.reads.is_empty() {
            recorder.record(reader.client, invoked, Outcome::Ok, Body::Poll(poll));
        }
    }
    reader.store(&last);
}

/// Commits offset 0 before the first member joins. The header of `consumer` says why.
pub fn begin_group(workload: &Arc<Workload>, group: &str, topics: &[u16]) -> Result<()> {
    let reader = Reader::new(workload, Isolation::ReadCommitted, group)?;
    retry(SETTLE_TIMEOUT, || reader.commit_beginnings(&keys_of(topics)))
}

/// Reads all partitions from the beginning, and now and then starts again near their ends.
pub fn assigned(workload: &Arc<Workload>, name: &str, mut rng: Rng) {
    let keys = keys_of(&ALL);
    let beginnings: Vec<(Key, i64)> = keys.iter().map(|key| (*key, 0)).collect();
    let mut distance = None;
    while !workload.recorder.is_stopping() {
        let reader = Reader::new(workload, isolation_of(name), "assigned");
        let assign = |reader: &Reader| match distance {
            None => reader.assign(&beginnings),
            Some(distance) => reader.assign_near_ends(&keys, distance),
        };
        let Some(reader) = reader.ok().filter(|reader| assign(reader).is_ok()) else {
            pause(&mut rng, 200);
            continue;
        };
        while !workload.recorder.is_stopping() && rng.u16(..600) > 0 {
            poll_and_record(workload, &reader, workload.poll_timeout(50));
        }
        distance = Some(rng.i64(0..500));
    }
}

/// The groups that only read. Each is named after its isolation level.
pub const GROUPS: [&str; 2] = ["committed", "uncommitted"];

/// Reads as a group member, and dies now and then so that the group rebalances.
pub fn subscribed(workload: &Arc<Workload>, name: &str, mut rng: Rng) {
    while !workload.recorder.is_stopping() {
        let reader = Reader::member(workload, isolation_of(name), name, true);
        let Some(reader) = reader.ok().filter(|reader| reader.subscribe(&ALL).is_ok()) else {
            pause(&mut rng, 200);
            continue;
        };
        reader.joins(name);
        while !workload.recorder.is_stopping() && !reader.has_lost_position() && rng.u16(..400) > 0 {
            poll_and_record(workload, &reader, workload.poll_timeout(50));
        }
    }
}

/// Reads every partition whole, at both isolation levels.
pub fn read_to_the_end(workload: &Arc<Workload>) -> Result<()> {
    let committed = Reader::new(workload, Isolation::ReadCommitted, "end")?;
    let uncommitted = Reader::new(workload, Isolation::ReadUncommitted, "end")?;
    let deadline = Instant::now() + SETTLE_TIMEOUT;
    for key in keys_of(&ALL) {
        let (mut stable, mut end) = ends(&committed, &uncommitted, key)?;
        while stable < end && Instant::now() < deadline {
            thread::sleep(Duration::from_millis(100));
            (stable, end) = ends(&committed, &uncommitted, key)?;
        }
        read_partition(workload, &committed, Isolation::ReadCommitted, key, stable, end)?;
        read_partition(workload, &uncommitted, Isolation::ReadUncommitted, key, end, end)?;
    }
    Ok(())
}

/// Records the groups' final offsets.
pub fn ask_for_offsets(workload: &Arc<Workload>) -> Result<()> {
    let groups = GROUPS.map(|group| (group, &ALL[..]));
    for (group, topics) in groups.into_iter().chain([(GROUP, &[INPUT][..])]) {
        let reader = Reader::new(workload, Isolation::ReadCommitted, group)?;
        let invoked = workload.recorder.now();
        let offsets = retry(SETTLE_TIMEOUT, || reader.committed(&keys_of(topics)))?;
        for (key, offset) in offsets {
            let end = GroupOffset {
                group: group.to_owned(),
                key,
                offset,
            };
            let body = Body::GroupOffset(end);
            workload
                .recorder
                .record(reader.client, invoked, Outcome::Ok, body);
        }
    }
    Ok(())
}

/// Returns the last stable offset and the high watermark.
fn ends(committed: &Reader, uncommitted: &Reader, key: Key) -> Result<(i64, i64)> {
    retry(SETTLE_TIMEOUT, || {
        Ok((committed.end(key)?, uncommitted.end(key)?))
    })
}

fn read_partition(
    workload: &Workload,
    reader: &Reader,
    isolation: Isolation,
    key: Key,
    reachable: i64,
    end: i64,
) -> Result<()> {
    let invoked = workload.recorder.now();
    reader.assign(&[(key, 0)])?;
    let mut reads = Vec::new();
    let mut position = 0;
    let mut deadline = Instant::now() + SETTLE_TIMEOUT;
    while Instant::now() < deadline {
        match reader.next(Duration::from_millis(100)) {
            Some(Ok(read)) => {
                position = read.offset + 1;
                reads.push(read);
                deadline = Instant::now() + SETTLE_TIMEOUT;
            }
            Some(Err(_)) => {
                position = reachable;
                break;
            }
            None => {}
        }
    }
    let read = FinalRead {
        key,
        isolation,
        reads,
        position,
        end,
    };
    let body = Body::FinalRead(read);
    workload
        .recorder
        .record(reader.client, invoked, Outcome::Ok, body);
    Ok(())
}
