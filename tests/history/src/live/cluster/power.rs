//! The schedule of real power cuts. Any set of nodes loses all that has not reached its disk.
//!
//! No cut excuses a loss, because a record that was acknowledged is on its leader's disk.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use fastrand::Rng;
use rustix::process::Signal;

use super::{Cluster, NodeId, RECOVERY_TIMEOUT};
use crate::live::recorder::Recorder;
use crate::live::{Settings, await_commit, retry};

/// Short timeouts let a cluster recover within a second or two.
pub const PROPERTIES: &str = "\
broker.heartbeat.interval.ms=200
broker.session.timeout.ms=1500
controller.quorum.election.timeout.ms=400
controller.quorum.election.backoff.max.ms=200
controller.quorum.fetch.timeout.ms=1000
replica.fetch.backoff.ms=100
group.min.session.timeout.ms=1000
";

const DOWNTIME_MS_MAX: u64 = 200;
/// This is about the time of a start, so a cut within it may hit the recovery from the previous one.
const START_MS_MAX: u64 = 800;
const LOAD_MS_MAX: u64 = 2000;

pub fn inject(cluster: &mut Cluster, recorder: &Recorder, settings: &Settings) -> Result<()> {
    let mut rng = Rng::with_seed(settings.seed);
    let began = Instant::now();
    for number in 1..=settings.power_cuts {
        if number > 1 && rng.u8(..6) == 0 {
            thread::sleep(Duration::from_millis(rng.u64(..START_MS_MAX)));
        } else {
            await_load(cluster, recorder, &mut rng).with_context(|| format!("before cut {number}"))?;
        }
        let mut victims = cluster.layout.nodes().to_vec();
        rng.shuffle(&mut victims);
        if rng.bool() {
            victims.truncate(rng.usize(1..=victims.len()));
        }
        cut(cluster, &victims)?;
        recorder.event(format!("cut {number}: the nodes {victims:?} lost power"));
        for victim in victims {
            thread::sleep(Duration::from_millis(rng.u64(..DOWNTIME_MS_MAX)));
            let node = cluster.node(victim);
            node.disk.reboot()?;
            node.process.start()?;
        }
    }
    cluster.await_full_isr()?;
    println!("{} power cuts in {:.0?}", settings.power_cuts, began.elapsed());
    Ok(())
}

/// Waits until the cluster has recovered and the clients work again. Every other time it returns amid a commit.
fn await_load(cluster: &mut Cluster, recorder: &Recorder, rng: &mut Rng) -> Result<()> {
    cluster.await_full_isr()?;
    let before = recorder.commits();
    let has_commit = || {
        (recorder.commits() > before)
            .then_some(())
            .context("no client commits")
    };
    retry(RECOVERY_TIMEOUT, has_commit)?;
    thread::sleep(Duration::from_millis(rng.u64(..LOAD_MS_MAX)));
    if rng.bool() {
        await_commit(recorder, rng);
    }
    Ok(())
}

/// A process that has been sent SIGKILL acknowledges nothing more. Its disk stops without waiting for its end,
/// because that would let each sync that is under way finish.
fn cut(cluster: &mut Cluster, victims: &[NodeId]) -> Result<()> {
    cluster.expect_running()?;
    // The victims are paused first, so that none sees another one die.
    for signal in [Signal::STOP, Signal::KILL] {
        (victims.iter()).try_for_each(|victim| cluster.node(*victim).process.signal(signal))?;
    }
    (victims.iter()).try_for_each(|victim| cluster.node(*victim).disk.stop_writing())?;
    (victims.iter()).try_for_each(|victim| cluster.node(*victim).process.kill())
}
