//! An administrator keeps beginning and ending the maintenance of any brokers, even of all.
//!
//! The invariants and the other clients judge that this costs neither a record nor a leader.

use super::super::setup::shuffled;
use super::super::world::World;
use super::admin::{Topic, UNSET};
use super::client::pause;
use super::{Activities, Workload};
use kavka_concepts::ConfigResource;
use kavka_concepts::maintenance::MAINTENANCE_BROKERS;
use kavka_metadata::notes;

pub struct Maintenance;

impl Workload for Maintenance {
    fn topics(&self) -> Vec<Topic> {
        Vec::new()
    }

    fn start(&self, world: &World, activities: &mut Activities) {
        activities.spawn(world, "a maintainer", async |mut admin, activity| {
            while activity.goes_on() {
                let brokers = shuffled(&admin.setup.brokers);
                let count = fastrand::usize(..=brokers.len()).min(fastrand::usize(1..=brokers.len()));
                let list = Vec::from_iter(brokers[..count].iter().map(i32::to_string)).join(",");
                let (cluster, list) = (ConfigResource::broker_default(), [(MAINTENANCE_BROKERS, &*list)]);
                if admin.alter_configs(&cluster, &list).await.is_ok() {
                    activity.count_success();
                }
                pause(200..3000).await;
            }
        });
    }

    fn judge(&self, world: &mut World) {
        let step_ms = 100;
        world.run_until_none("no broker in maintenance leads needlessly", step_ms, |world| {
            let image = world.metadata();
            let in_maintenance = image.configs.in_maintenance();
            let mut partitions = image.topics.partitions();
            let (topic, index, _) = partitions.find(|(_, _, it)| {
                in_maintenance.contains(&it.leader) && it.isr.iter().any(|id| !in_maintenance.contains(id))
            })?;
            Some(format!("one of {in_maintenance:?} leads {}-{index}", topic.name))
        });
        world.complete("all maintenance ends", async |mut admin| {
            let none = [(MAINTENANCE_BROKERS, UNSET)];
            admin
                .alter_configs_until_set(&ConfigResource::broker_default(), &none)
                .await;
        });
        world.run_until_none("all have their leaderships back", step_ms, |world| {
            let image = world.metadata();
            let mut keys = notes::all(&image).keys();
            keys.find(|key| key.starts_with("kavka.awaits.leaderships."))
                .cloned()
        });
    }
}
