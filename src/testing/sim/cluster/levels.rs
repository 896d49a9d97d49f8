//! Raises the feature levels of a cluster that has begun at an old one, by UpdateFeatures requests.
//!
//! `kraft.version` stays as it was formatted.

use super::setup::pick;
use super::workloads::Workload;
use super::workloads::client::{Client, pause, text};
use super::world::World;
use crate::isolation::note;
use kavka_concepts::feature_table::SUPPORTED_FEATURES;
use kavka_concepts::metadata_version::{ELIGIBLE_LEADER_REPLICAS_VERSION, KRAFT_VERSION, MetadataVersion};
use kavka_metadata::MetadataImage;
use kavka_protocol::messages::UpdateFeaturesRequest;
use kavka_protocol::messages::update_features_request::FeatureUpdateKey;

const UPGRADE: i8 = 1;
/// From `metadata.version` 3.5-IV1 on, a follower's fetch names its broker epoch (KIP-903).
const FIRST_LEVEL_WITH_EPOCHS_IN_FETCHES: i16 = 10;

/// A feature, and a level of it.
type Level = (&'static str, i16);

/// Without these epochs, a late AlterPartition can add a replica to the ISR that has lost its records since
/// its last fetch. That loses records in Apache Kafka too, so no fault may destroy data at such a level.
pub fn has_epochs_in_fetches(world: &World) -> bool {
    world.metadata().features.level(MetadataVersion::FEATURE_NAME) >= FIRST_LEVEL_WITH_EPOCHS_IN_FETCHES
}

/// Switches on the features that the workloads need, and waits until each broker knows.
pub fn prepare(world: &mut World, workloads: &[Box<dyn Workload>]) {
    if world.setup.first_level.is_none() {
        return;
    }
    for name in workloads.iter().filter_map(|workload| workload.needed_feature()) {
        raise_to_newest(world, move |feature| feature == name);
        world.run_until("each broker knows the feature", |world| {
            world.setup.brokers.iter().all(|id| {
                let services = world.machines[id].node.as_ref().and_then(|node| node.services());
                services.is_some_and(|services| services.metadata.image().features.level(name) > 0)
            })
        });
    }
}

/// Makes one attempt to raise some features, each by one level, by several, or to its newest. Returns
/// true if they rise.
pub async fn raise_some(mut admin: Client) -> bool {
    let image = admin.invariants.borrow().metadata.clone();
    let allows_elr = image.features.metadata_version_or_minimum().is_elr_supported();
    let mut levels = newest_levels_not_reached(&image);
    levels.retain(|(name, _)| match *name {
        MetadataVersion::FEATURE_NAME => true,
        ELIGIBLE_LEADER_REPLICAS_VERSION => allows_elr,
        _ => fastrand::u8(..3) == 0,
    });
    for (name, level) in &mut levels {
        let next = image.features.level(name) + 1;
        *level = pick(&[next, fastrand::i16(next..=*level), *level]);
    }
    !levels.is_empty() && request(&mut admin, &levels).await
}

/// Returns when the committed metadata has the newest level of each feature.
pub fn raise_all(world: &mut World) {
    raise_to_newest(world, |_| true);
}

fn raise_to_newest(world: &mut World, is_wanted: impl Fn(&str) -> bool + 'static) {
    world.complete("the feature levels are raised", async move |mut admin| {
        loop {
            let mut levels = newest_levels_not_reached(&admin.invariants.borrow().metadata);
            levels.retain(|(name, _)| is_wanted(name));
            if levels.is_empty() {
                break;
            }
            request(&mut admin, &levels).await;
            pause(20..100).await;
        }
    });
}

fn newest_levels_not_reached(image: &MetadataImage) -> Vec<Level> {
    let newest = SUPPORTED_FEATURES.iter().map(|(name, range)| (*name, range.max));
    Vec::from_iter(
        newest.filter(|(name, level)| *name != KRAFT_VERSION && image.features.level(name) < *level),
    )
}

/// A refusal is no failure: a controller may be yet to register, or another request may have gone further.
async fn request(admin: &mut Client, levels: &[Level]) -> bool {
    note(format_args!("the features are to rise to {levels:?}"));
    let updates = levels.iter().map(|(name, level)| {
        FeatureUpdateKey::default()
            .with_feature(text(name))
            .with_max_version_level(*level)
            .with_upgrade_type(UPGRADE)
    });
    let request = UpdateFeaturesRequest::default().with_feature_updates(updates.collect());
    let id = pick(&admin.setup.brokers);
    let Ok(response) = admin.send_to(id, 1, request).await else {
        return false;
    };
    if response.error_code != 0 {
        note(format_args!(
            "the features do not rise: {:?}",
            response.error_message
        ));
    }
    response.error_code == 0
}
