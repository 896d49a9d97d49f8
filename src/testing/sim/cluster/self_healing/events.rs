//! What self-healing is for, or must heed. These strike among the other faults, but most do not end by
//! themselves.

use std::rc::Rc;

use bytes::Bytes;

use super::super::machine::NEVER;
use super::super::setup::pick;
use super::super::workloads::admin::UNSET;
use super::super::workloads::client::pause;
use super::super::world::World;
use super::sized_disk::SizedDisk;
use super::{BROKERS_MAX, note_cause, settings};
use crate::isolation::{note, now_ms};
use crate::kinds::{is_required, kinds, note_struck};
use kavka_cluster_client::admin::configs::{
    FOLLOWER_RATE, FOLLOWER_REPLICAS, LEADER_RATE, LEADER_REPLICAS, LOG_DIR_RATE,
};
use kavka_concepts::maintenance::MAINTENANCE_BROKERS;
use kavka_concepts::self_healing::SELF_HEALING;
use kavka_concepts::{ConfigResource, TopicPartition};
use kavka_io::sim_network::HostId;
use kavka_metadata::MetadataImage;
use kavka_protocol::messages::{BrokerId, UnregisterBrokerRequest};
use kavka_protocol::private_tags::{ADMIT_TAG, RETIRE_TAG};

pub const CORDONED: &str = "cordoned.log.dirs";

kinds! {
    pub enum Event {
        /// A broker is destroyed with its disks.
        Destruction,
        /// A broker stays away for about the delay, or much longer, and returns with its data.
        Absence,
        AbsentRack,
        Join,
        /// A broker joins on which the topics would behave differently.
        UnfitJoin,
        FailedDisk,
        /// A log directory is nearly full from now on, or all of the broker have room again.
        SmallDisk,
        Switch,
        Maintenance,
        Cordon,
        Throttle,
    }
}

/// Each event with its weight.
pub const EVENTS: [(Event, usize); 11] = [
    (Event::Destruction, 4),
    (Event::Absence, 4),
    (Event::AbsentRack, 2),
    (Event::Join, 3),
    (Event::UnfitJoin, 5),
    (Event::FailedDisk, 3),
    (Event::SmallDisk, 3),
    (Event::Switch, 6),
    (Event::Maintenance, 3),
    (Event::Cordon, 3),
    (Event::Throttle, 5),
];

impl Event {
    pub fn strike(self, world: &mut World, id: HostId, partition: TopicPartition) {
        let (setup, cluster) = (world.setup.clone(), ConfigResource::broker_default());
        let healing = setup.healing.unwrap();
        if !setup.brokers.contains(&id) {
            return;
        }
        note_cause(world);
        let gone = world.machines.values().filter(|it| it.away_until_ms == NEVER);
        // Self-healing needs the quorum, and with many brokers gone it would only wait.
        let may_go = !setup.voters.contains(&id) && gone.count() < pick(&[1, 1, 1, 2]);
        let until_ms = now_ms() + healing.delay_ms * pick(&[1, 2, 3, 4, 6]) / 2 + fastrand::i64(0..1500);
        match self {
            Self::Destruction if may_go => {
                note_struck(self);
                world.replace_disk(id);
                send_away(world, id, NEVER);
            }
            Self::Destruction | Self::Absence => {
                note_struck(Self::Absence);
                let is_for_good = may_go && fastrand::u8(..3) == 0;
                send_away(world, id, if is_for_good { NEVER } else { until_ms });
            }
            Self::AbsentRack if healing.racks > 0 => {
                note_struck(self);
                let rack =
                    || (setup.brokers.iter()).filter(|it| healing.rack_of(**it) == healing.rack_of(id));
                let may_go = may_go && rack().all(|it| !setup.voters.contains(it)) && fastrand::u8(..3) == 0;
                rack().for_each(|it| send_away(world, *it, if may_go { NEVER } else { until_ms }));
            }
            // One id is left for an unfit broker.
            Self::Join if setup.brokers.len() < BROKERS_MAX - 1 || is_required(self) => {
                note_struck(self);
                join(world);
            }
            Self::UnfitJoin if setup.brokers.len() < BROKERS_MAX && healing.unfit.is_none() => {
                note_struck(self);
                let id = setup.brokers.len() as i32 + 1;
                note(format_args!("node {id} is unfit"));
                set_unfit(world, Some(id));
                join(world);
            }
            Self::FailedDisk if setup.log_dir_count > 1 && world.machines[&id].broken_dirs.is_empty() => {
                note_struck(self);
                let (machine, dir) = (world.machine(id), pick(setup.log_dirs()));
                note(format_args!("node {id}: {dir} fails for good"));
                machine.broken_dirs.insert(dir.into(), fastrand::bool());
                machine.may_fail = true;
            }
            Self::SmallDisk if fastrand::u8(..4) == 0 => give_room(world, id),
            Self::SmallDisk => {
                note_struck(self);
                shrink(world, id, pick(setup.log_dirs()));
            }
            Self::Switch => self.ask(world, cluster, SELF_HEALING, pick(&settings(3))),
            Self::Maintenance => {
                let id = id.to_string();
                self.ask(world, cluster, MAINTENANCE_BROKERS, pick(&[&id, UNSET]));
            }
            Self::Cordon => {
                let dirs = pick(&["*", pick(setup.log_dirs()), UNSET]);
                self.ask(world, ConfigResource::broker(id), CORDONED, dirs);
            }
            Self::Throttle => self.throttle(world, id, &partition),
            Self::AbsentRack | Self::Join | Self::UnfitJoin | Self::FailedDisk => {}
        }
    }

    fn throttle(self, world: &World, id: HostId, partition: &TopicPartition) {
        if fastrand::bool() {
            let (cluster, key) = (
                ConfigResource::broker_default(),
                pick(&[LEADER_RATE, FOLLOWER_RATE, LOG_DIR_RATE]),
            );
            let resource = pick(&[&cluster, &cluster, &ConfigResource::broker(id)]).clone();
            self.ask(world, resource, key, pick(&["20000", "50000", UNSET]));
        } else {
            // The healer could not tell an entry that names a real broker from its own.
            let list = pick(&["*", "0:99", UNSET]);
            let key = pick(&[LEADER_REPLICAS, FOLLOWER_REPLICAS]);
            self.ask(world, ConfigResource::topic(&partition.topic), key, list);
        }
    }

    /// The administrator makes one attempt.
    fn ask(self, world: &World, resource: ConfigResource, key: &'static str, value: &str) {
        let value = value.to_owned();
        world.spawn(async move |mut admin| {
            if admin.alter_configs(&resource, &[(key, &value)]).await.is_ok() && value != UNSET {
                note_struck(self);
            }
        });
    }
}

pub fn sized_disk(world: &World, id: HostId) -> &SizedDisk {
    world.machines[&id].sized_disk.as_ref().unwrap()
}

pub fn give_room(world: &mut World, id: HostId) {
    let sizes = std::mem::take(&mut *sized_disk(world, id).sizes.lock());
    if !sizes.is_empty() {
        world.machine(id).was_small_ms = Some(now_ms());
    }
}

/// Returns the directory's new size.
pub fn shrink(world: &World, id: HostId, dir: &str) -> u64 {
    let size = sized_disk(world, id).shrink(dir);
    note(format_args!("node {id}: {dir} has room for {size} bytes"));
    size
}

pub fn join(world: &mut World) {
    world.add_broker(world.setup.brokers.len() as i32 + 1);
}

pub fn set_unfit(world: &mut World, id: Option<HostId>) {
    Rc::make_mut(&mut world.setup).healing.as_mut().unwrap().unfit = id;
    world.invariants.borrow_mut().healer.as_mut().unwrap().unfit = id;
}

/// A broker joins and is retired, but its machine keeps starting it.
pub fn retire_newcomer(world: &mut World) {
    join(world);
    let id = *world.setup.brokers.last().unwrap();
    world.run_until("the newcomer is unfenced", |it| {
        it.metadata().cluster.is_active(id)
    });
    world.stop(id);
    world.run_until("the newcomer has stopped", |it| it.machines[&id].node.is_none());
    // An internal topic may have been created meanwhile.
    if !world
        .metadata()
        .topics
        .partitions()
        .any(|(_, _, it)| it.replicas.contains(&id))
    {
        note(format_args!("node {id} is retired"));
        let machine = world.machine(id);
        (machine.is_retired, machine.may_fail) = (true, true);
        world.invariants.borrow_mut().healer.as_mut().unwrap().retired = Some(id);
        let request = UnregisterBrokerRequest::default().with_broker_id(BrokerId(id));
        unregister(
            world,
            request.with_unknown_tagged_field(RETIRE_TAG, Bytes::new()),
            move |image| image.cluster.broker(id).is_none(),
        );
    }
    world.restart_after(id, 0);
}

pub fn admit(world: &mut World, id: HostId) {
    note(format_args!("node {id} is admitted"));
    world.machine(id).is_retired = false;
    let request = UnregisterBrokerRequest::default().with_broker_id(BrokerId(-1));
    let request = request.with_unknown_tagged_field(ADMIT_TAG, id.to_be_bytes().to_vec().into());
    unregister(world, request, move |image| image.cluster.broker(id).is_some());
}

fn unregister(
    world: &mut World,
    request: UnregisterBrokerRequest,
    is_done: impl Fn(&MetadataImage) -> bool + 'static,
) {
    world.complete("a node is retired or admitted", async move |mut admin| {
        while !is_done(&admin.invariants.borrow().metadata.clone()) {
            let _ = admin
                .send_to(pick(&admin.setup.brokers), 0, request.clone())
                .await;
            pause(100..300).await;
        }
    });
}

fn send_away(world: &mut World, id: HostId, until_ms: i64) {
    match until_ms {
        NEVER => note(format_args!("node {id} is gone for good")),
        _ => note(format_args!("node {id} is away until {until_ms} ms")),
    }
    if fastrand::bool() {
        world.network.power_off(id);
    }
    world.kill(id);
    world.restart_after(id, 0);
    let machine = world.machine(id);
    machine.away_until_ms = machine.away_until_ms.max(until_ms);
}
