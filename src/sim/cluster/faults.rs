//! Injects overlapping faults. Each one is a task that repairs its own fault after a while.

use std::collections::BTreeMap;
use std::rc::Rc;

use tokio::task::JoinHandle;

use super::invariants::progress::is_fully_replicated;
use super::network::LinkFaults;
use super::process::Process;
use super::world::{BROKERS, CrashModel, World, sleep_ms};
use crate::metadata::BrokerState;
use crate::protocol::messages::AlterPartitionRequest;

const FAULT_PHASE_MS: i64 = 20_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ProcessFault {
    Kill,
    PowerLoss,
    ControlledShutdown,
    Pause,
    FullDisk,
}

/// Returns when all faults are over and all nodes run.
pub async fn inject(world: &Rc<World>) {
    let mut by_node: BTreeMap<i32, JoinHandle<()>> = BTreeMap::new();
    let mut cuts = Vec::new();
    // The broker that crashed last, and the end of the metadata log at that time.
    let mut last_crash: Option<(i32, i64)> = None;
    let pause_max_ms = world.roll(300..1500);
    while world.now_ms() < FAULT_PHASE_MS {
        sleep_ms(world.roll(1..pause_max_ms)).await;
        by_node.retain(|_, fault| !fault.is_finished());
        let ids = world.shuffled(world.machines.keys().copied());
        let (id, duration_ms) = (ids[0], world.roll(5..100) << world.roll(2..7));
        let Some(process) = world.process(id) else {
            continue;
        };
        match world.roll(0..20) {
            0..9 if !by_node.contains_key(&id) => {
                let fault = choose_fault(world, id, &mut last_crash);
                world.note(format!("node {id}: {fault:?} for {duration_ms} ms"));
                by_node.insert(id, world.spawn(disturb(process, fault, duration_ms)));
            }
            0..13 => cuts.push(world.spawn(cut(world.clone(), ids, duration_ms))),
            13..15 => stall_loader(&process, duration_ms),
            15..17 => process.spawn(Process::reassign),
            17 => process.spawn(Process::delete_records),
            _ => {
                process.close_heartbeat_connection();
                let mut links = world.links.borrow_mut();
                links.loss_percent = world.roll(-3..6);
                links.late_percent = world.roll(-3..10);
                links.isr_response_loss_percent = world.roll(0..100);
            }
        }
    }
    for fault in by_node.into_values().chain(cuts) {
        fault.await.unwrap();
    }
    world.links.replace(LinkFaults::default());
    world.note("the faults are over");
}

fn choose_fault(world: &World, id: i32, last_crash: &mut Option<(i32, i64)>) -> ProcessFault {
    use ProcessFault::{ControlledShutdown, FullDisk, Kill, Pause, PowerLoss};
    let fault = [Kill, PowerLoss, PowerLoss, ControlledShutdown, Pause, FullDisk][world.roll(0..6) as usize];
    if !BROKERS.contains(&id) || !matches!(fault, Kill | PowerLoss) {
        return fault;
    }
    match world.crash_model {
        CrashModel::Kills => Kill,
        CrashModel::Unclean => fault,
        CrashModel::OnePowerLoss => {
            let image = world.metadata.borrow();
            let is_back =
                |(id, offset)| image.cluster.broker_epoch(id) > Some(offset) && is_fully_replicated(world);
            if !last_crash.is_none_or(is_back) {
                return Pause;
            }
            *last_crash = Some((id, image.offset()));
            PowerLoss
        }
    }
}

async fn disturb(process: Rc<Process>, fault: ProcessFault, duration_ms: i64) {
    let (world, id) = (process.world.clone(), process.id);
    match (fault, &process.broker) {
        (ProcessFault::Pause, _) => {
            process.pause();
            sleep_ms(duration_ms).await;
            return process.resume();
        }
        (ProcessFault::FullDisk, _) => {
            let disk = &world.machines[&id].data_disk;
            disk.set_capacity(Some(disk.used() + world.roll(0..200).unsigned_abs()));
            sleep_ms(duration_ms).await;
            return disk.set_capacity(None);
        }
        // Before it runs, a broker cannot prove a clean shutdown, and stopping it would be one more crash.
        (ProcessFault::ControlledShutdown, Some(broker)) if broker.state() != BrokerState::Running => return,
        (ProcessFault::ControlledShutdown, Some(broker)) => {
            let deadline_ms = world.now_ms() + 60_000;
            broker
                .lifecycle
                .borrow_mut()
                .begin_controlled_shutdown(world.now_ms());
            while broker.state() != BrokerState::ShuttingDown {
                assert!(world.now_ms() < deadline_ms, "the shutdown of broker {id} hangs");
                sleep_ms(20).await;
            }
            broker.replicas.shutdown();
            broker.replicas.log_manager().shutdown(broker.epoch()).unwrap();
        }
        _ => {}
    }
    // After a clean shutdown, losing power must not matter.
    process.kill(fault != ProcessFault::Kill).await;
    sleep_ms(duration_ms).await;
    Process::start(&world, id);
}

/// Returns true if the response is to be lost. Sometimes the leader then also gets no metadata and no fetch
/// from the newest ISR member for a while. Random faults would rarely hit that short moment.
pub fn disturb_isr_change(leader: &Process, request: &AlterPartitionRequest) -> bool {
    let world = &leader.world;
    let is_response_lost = world.roll(0..100) < world.links.borrow().isr_response_loss_percent;
    if is_response_lost && world.roll(0..4) == 0 {
        let member = request.topics[0].partitions[0]
            .new_isr_with_epochs
            .last()
            .unwrap();
        stall_loader(leader, 1500);
        world.spawn(cut(world.clone(), vec![member.broker_id.0, leader.id], 1500));
    }
    is_response_lost
}

fn stall_loader(process: &Process, duration_ms: i64) {
    let (world, id) = (&process.world, process.id);
    world.note(format!("node {id}: the loader stalls for {duration_ms} ms"));
    process
        .control
        .loader_stalls_until_ms
        .set(world.now_ms() + duration_ms);
}

/// Cuts the first node off from some of the others, in one direction or in both.
async fn cut(world: Rc<World>, ids: Vec<i32>, duration_ms: i64) {
    let others = &ids[1..=world.roll(1..ids.len() as i64) as usize];
    let directions = world.roll(0..3);
    let outgoing = others
        .iter()
        .map(|other| (ids[0], *other))
        .filter(|_| directions != 0);
    let incoming = others
        .iter()
        .map(|other| (*other, ids[0]))
        .filter(|_| directions != 1);
    let links = Vec::from_iter(outgoing.chain(incoming));
    world.note(format!("links {links:?} are cut for {duration_ms} ms"));
    world.links.borrow_mut().cuts.extend(&links);
    sleep_ms(duration_ms).await;
    world.links.borrow_mut().cuts.retain(|link| !links.contains(link));
}
