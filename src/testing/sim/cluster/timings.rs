//! Draws timeouts and intervals for each node apart, so that no node can get by with assuming another's.

use std::collections::BTreeMap;

use super::setup::Setup;

/// For each node, the values that replace the usual ones in its file.
pub type Timings = BTreeMap<i32, BTreeMap<&'static str, i64>>;

pub const SESSION: &str = "broker.session.timeout.ms";
const REPLICA_LAG: &str = "replica.lag.time.max.ms";

/// Each key with its lowest and its highest value. The highest ones let a cluster recover within the time
/// that the simulation waits for it.
const RANGES: &[(&str, i64, i64)] = &[
    (SESSION, 800, 12_000),
    (REPLICA_LAG, 400, 8000),
    ("controller.quorum.election.backoff.max.ms", 100, 1500),
    ("controller.quorum.election.timeout.ms", 150, 1500),
    ("controller.quorum.fetch.timeout.ms", 800, 4000),
    ("controller.quorum.request.timeout.ms", 700, 3000),
    ("controller.quorum.retry.backoff.ms", 20, 200),
    ("metadata.max.idle.interval.ms", 500, 10_000),
    ("leader.imbalance.check.interval.seconds", 1, 6),
    ("unclean.leader.election.interval.ms", 500, 6000),
    ("socket.connection.setup.timeout.ms", 200, 1000),
    ("socket.connection.setup.timeout.max.ms", 1000, 4000),
    ("request.timeout.ms", 700, 6000),
    ("offsets.commit.timeout.ms", 300, 5000),
    ("share.coordinator.write.timeout.ms", 300, 5000),
    ("group.initial.rebalance.delay.ms", 10, 400),
    ("group.consumer.session.timeout.ms", 1000, 4000),
    ("group.consumer.assignment.interval.ms", 20, 1000),
    (
        "transaction.abort.timed.out.transaction.cleanup.interval.ms",
        200,
        5000,
    ),
    ("replica.fetch.backoff.ms", 50, 2000),
    ("replica.high.watermark.checkpoint.interval.ms", 300, 20_000),
    ("log.initial.task.delay.ms", 10, 2000),
    ("log.retention.check.interval.ms", 200, 4000),
    ("log.segment.delete.delay.ms", 10, 5000),
    ("log.flush.offset.checkpoint.interval.ms", 500, 10_000),
    ("log.flush.start.offset.checkpoint.interval.ms", 500, 20_000),
    ("log.cleaner.backoff.ms", 200, 4000),
    ("kavka.log.scrub.interval.ms", 1500, 8000),
    ("remote.log.manager.task.interval.ms", 100, 1500),
];

/// A node keeps about half of the usual values, which are short enough for much to happen in a run.
pub fn draw(setup: &Setup) -> Timings {
    let mut timings = Timings::new();
    for id in setup.nodes() {
        let mut own = BTreeMap::from([(SESSION, setup.session_ms), (REPLICA_LAG, setup.replica_lag_ms)]);
        let drawn = RANGES.iter().filter(|_| fastrand::bool());
        own.extend(drawn.map(|&(key, lowest, highest)| (key, between(lowest, highest))));
        // A node refuses to start if its fetches wait for longer than its own lag time or socket timeout.
        let wait_ms = between(150, own[REPLICA_LAG].min(3000));
        own.insert("replica.fetch.wait.max.ms", wait_ms);
        own.insert("replica.socket.timeout.ms", wait_ms + between(300, 4000));
        timings.insert(id, own);
    }
    // This is the only agreement between the files: heartbeats come often enough for every controller.
    let session_ms = setup.voters.iter().map(|id| timings[id][SESSION]).min().unwrap();
    for own in timings.values_mut() {
        own.insert("broker.heartbeat.interval.ms", between(200, session_ms / 2));
    }
    timings
}

/// Each order of magnitude is equally likely.
fn between(lowest: i64, highest: i64) -> i64 {
    let ratio = highest as f64 / lowest as f64;
    (lowest as f64 * ratio.powf(fastrand::f64())).round() as i64
}
