//! Finalized feature levels in the image.
//!
//! Pure. `metadata.version` has a field of its own. `kraft.version` is not in the image, because the Raft
//! log's control records hold it.

use std::collections::BTreeMap;

use kavka_concepts::metadata_version::{ELIGIBLE_LEADER_REPLICAS_VERSION, KRAFT_VERSION, MetadataVersion};
use kavka_protocol::records::metadata::FeatureLevelRecord;

/// All finalized features.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FeaturesImage {
    /// `None` until the first FeatureLevel record of it.
    pub metadata_version: Option<MetadataVersion>,
    /// The other features; levels are above 0.
    pub finalized: BTreeMap<String, i16>,
}

impl FeaturesImage {
    /// The finalized level, or the lowest supported while none is known.
    pub fn metadata_version_or_minimum(&self) -> MetadataVersion {
        self.metadata_version.unwrap_or(MetadataVersion::MINIMUM)
    }

    /// The finalized level of a feature, 0 if it is off.
    pub fn level(&self, name: &str) -> i16 {
        if name == MetadataVersion::FEATURE_NAME {
            return self.metadata_version.map_or(0, MetadataVersion::level);
        }
        self.finalized.get(name).copied().unwrap_or(0)
    }

    /// KIP-966.
    pub fn is_elr_enabled(&self) -> bool {
        self.level(ELIGIBLE_LEADER_REPLICAS_VERSION) > 0
    }
}

impl FeaturesImage {
    pub(super) fn replay_feature_level(&mut self, record: &FeatureLevelRecord) {
        match record.name.as_str() {
            MetadataVersion::FEATURE_NAME => {
                self.metadata_version = Some(MetadataVersion(record.feature_level))
            }
            // Old tools wrote `kraft.version` as a feature record too. It is ignored.
            KRAFT_VERSION => {}
            name if record.feature_level == 0 => {
                self.finalized.remove(name);
            }
            name => {
                self.finalized.insert(name.to_owned(), record.feature_level);
            }
        }
    }
}
