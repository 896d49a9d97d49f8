//! The one table of features: the levels that Apache Kafka 4.4 defines, and which of them kavka serves. Pure.
//!
//! ApiVersions, registrations, UpdateFeatures and `kavka format` all follow from it.

use std::sync::LazyLock;

use super::metadata_version::{
    ELIGIBLE_LEADER_REPLICAS_VERSION, GROUP_VERSION, KRAFT_VERSION, MetadataVersion, TRANSACTION_VERSION,
};

/// The levels of a feature that a node can serve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VersionRange {
    pub min: i16,
    pub max: i16,
}

impl VersionRange {
    pub fn contains(self, level: i16) -> bool {
        self.min <= level && level <= self.max
    }
}

/// The names of the stable levels of `metadata.version`, from [`MetadataVersion::MINIMUM`] on.
pub const METADATA_VERSION_NAMES: &[&str] = &[
    "3.3-IV3", "3.4-IV0", "3.5-IV0", "3.5-IV1", "3.5-IV2", "3.6-IV0", "3.6-IV1", "3.6-IV2", "3.7-IV0",
    "3.7-IV1", "3.7-IV2", "3.7-IV3", "3.7-IV4", "3.8-IV0", "3.9-IV0", "4.0-IV0", "4.0-IV1", "4.0-IV2",
    "4.0-IV3", "4.1-IV0", "4.1-IV1", "4.2-IV0", "4.2-IV1", "4.3-IV0", "4.4-IV0", "4.4-IV1", "4.4-IV2",
];

/// A feature other than `metadata.version`.
#[derive(Debug)]
pub struct Feature {
    pub name: &'static str,
    pub is_served: bool,
    /// For levels 1, 2 and so on: the first `metadata.version` at which a new cluster gets that level.
    default_since: &'static [i16],
}

/// The features in Kafka's order, each with its name, `is_served` and `default_since`. With `[28, 31]`, a new
/// cluster gets level 1 from `metadata.version` 28 (4.2-IV0) on, and level 2 from 31 (4.4-IV0) on. With
/// `[24, 24]`, it goes from level 0 straight to 2.
pub const FEATURES: &[Feature] = &[
    Feature::new(KRAFT_VERSION, true, &[21]),
    Feature::new(TRANSACTION_VERSION, true, &[24, 24]),
    Feature::new(GROUP_VERSION, true, &[22]),
    Feature::new(ELIGIBLE_LEADER_REPLICAS_VERSION, true, &[26]),
    Feature::new("share.version", true, &[28, 31]),
    Feature::new("streams.version", true, &[29]),
];

/// The levels that this build serves, sorted by name. A feature without a served level above 0 is absent.
pub static SUPPORTED_FEATURES: LazyLock<Vec<(&str, VersionRange)>> = LazyLock::new(|| {
    let (min, max) = (MetadataVersion::MINIMUM.0, MetadataVersion::LATEST_PRODUCTION.0);
    let mut supported = vec![(MetadataVersion::FEATURE_NAME, VersionRange { min, max })];
    for feature in FEATURES.iter().filter(|feature| feature.is_served) {
        let max = feature.default_since.len() as i16;
        supported.push((feature.name, VersionRange { min: 0, max }));
    }
    supported.sort_by_key(|(name, _)| *name);
    supported
});

impl Feature {
    const fn new(name: &'static str, is_served: bool, default_since: &'static [i16]) -> Self {
        Self {
            name,
            is_served,
            default_since,
        }
    }

    pub fn find(name: &str) -> Option<&'static Feature> {
        FEATURES.iter().find(|feature| feature.name == name)
    }

    /// The level that Apache Kafka finalizes for a new cluster of this `metadata.version`.
    pub fn default_level(&self, version: MetadataVersion) -> i16 {
        self.default_since.partition_point(|since| *since <= version.0) as i16
    }

    pub fn has_level(&self, level: i16) -> bool {
        (0..=self.default_since.len() as i16).contains(&level)
    }

    /// The lowest `metadata.version` that allows `level`, if there is such a dependency.
    pub fn dependency(&self, level: i16) -> Option<MetadataVersion> {
        (self.name == ELIGIBLE_LEADER_REPLICAS_VERSION && level > 0).then_some(MetadataVersion::ELR_MINIMUM)
    }
}

impl MetadataVersion {
    /// Parses `3.9-IV0`, `3.9` or `3.9.1`. A release without `-IV` stands for its last level.
    pub fn from_name(text: &str) -> Option<Self> {
        let major_and_minor = text.split('.').take(2).collect::<Vec<_>>().join(".");
        let prefix = format!("{major_and_minor}-IV");
        let names_only_release = !text.contains("-IV");
        let matches = |name: &&str| *name == text || (names_only_release && name.starts_with(&prefix));
        let index = METADATA_VERSION_NAMES.iter().rposition(matches)?;
        Some(Self(Self::MINIMUM.0 + index as i16))
    }

    /// The name, such as `4.4-IV2`, if this is a stable level.
    pub fn release_name(self) -> Option<&'static str> {
        let index = usize::try_from(self.0.checked_sub(Self::MINIMUM.0)?).ok()?;
        METADATA_VERSION_NAMES.get(index).copied()
    }
}

#[cfg(test)]
mod feature_table_test {
    use super::*;

    #[test]
    fn release_names_parsed_to_their_last_level() {
        for (text, level) in [
            ("4.4-IV2", Some(33)),
            ("4.4", Some(33)),
            ("4.0", Some(25)),
            ("3.9.1", Some(21)),
            ("3.9-IV0", Some(21)),
            ("9.9", None),
            ("4.5-IV0", None),
            ("4", None),
            ("", None),
        ] {
            assert_eq!(
                MetadataVersion::from_name(text).map(MetadataVersion::level),
                level,
                "{text}"
            );
        }
    }

    /// `kafka-storage.sh version-mapping` of 4.4 for these releases.
    #[test]
    fn defaults_of_kafka_are_those_of_its_version_mapping() {
        let levels = |metadata_version| {
            FEATURES
                .iter()
                .map(|feature| feature.default_level(MetadataVersion(metadata_version)))
                .collect::<Vec<_>>()
        };
        assert_eq!(levels(33), [1, 2, 1, 1, 2, 1]);
        assert_eq!(levels(21), [1, 0, 0, 0, 0, 0]);
        assert_eq!(levels(25), [1, 2, 1, 0, 0, 0]);
    }
}
