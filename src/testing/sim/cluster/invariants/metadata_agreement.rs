//! Active controllers, standbys and brokers have the same committed metadata at the same offset, whether they
//! wrote it, replayed it or loaded it from a snapshot.

use std::collections::BTreeMap;
use std::sync::Arc;

use kavka_metadata::MetadataImage;

#[derive(Default)]
pub struct MetadataAgreement(BTreeMap<i64, Arc<MetadataImage>>);

impl MetadataAgreement {
    pub fn check(&mut self, image: &Arc<MetadataImage>) {
        let known = self.0.insert(image.offset(), image.clone());
        if let Some(known) = known
            && !Arc::ptr_eq(&known, image)
        {
            // Controllers do not track the epoch and the time of their last record, so those are ignored.
            let image = MetadataImage {
                provenance: known.provenance,
                ..(**image).clone()
            };
            assert_eq!(*known, image, "two nodes disagree about the metadata");
        }
    }
}
