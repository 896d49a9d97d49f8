//! The interface of the components that act on a new image.
//!
//! Publishers are called on the loader's thread, in the order of installation. One that blocks delays the
//! others, but not raft.

use std::sync::Arc;

use super::delta::{LocalReplicaChanges, MetadataDelta};
use super::image::MetadataImage;

pub trait MetadataPublisher: Send + Sync + 'static {
    /// The name appears in log lines.
    fn name(&self) -> &'static str;

    /// `image` is `delta` applied to `delta.previous()`. The first delta starts from the empty image.
    fn on_metadata_update(&self, delta: &MetadataDelta, image: &Arc<MetadataImage>);

    /// The leader of the metadata quorum or its epoch has changed. The id is -1 if no leader is known.
    fn on_controller_change(&self, _leader_id: i32, _leader_epoch: i32) {}

    /// Other brokers say that the `followers` of `outdated` are in a later leader epoch than the image has.
    /// This is called on the `control` runtime, and must not block.
    fn on_hearsay(&self, _outdated: &LocalReplicaChanges) {}
}
