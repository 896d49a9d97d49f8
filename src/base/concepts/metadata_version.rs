//! `metadata.version` and what each level allows (KIP-584, KIP-778): record versions and gates.
//!
//! Pure. The one place that maps a level to record versions; nobody else compares level numbers.

// The levels that brought a change, under Kafka's names for them.
const IBP_3_4_IV0: i16 = 8;
const IBP_3_5_IV2: i16 = 11;
const IBP_3_6_IV0: i16 = 12;
const IBP_3_6_IV1: i16 = 13;
const IBP_3_6_IV2: i16 = 14;
const IBP_3_7_IV0: i16 = 15;
const IBP_3_7_IV2: i16 = 17;
const IBP_4_0_IV1: i16 = 23;
const IBP_4_3_IV0: i16 = 30;
const IBP_4_4_IV1: i16 = 32;
const IBP_4_4_IV2: i16 = 33;

/// A finalized `metadata.version`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MetadataVersion(pub i16);

/// Apache Kafka 3.9 still runs a cluster that was formatted before 3.3 and never raised its level.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "The cluster's metadata.version is below 3.3-IV3. While all nodes run Apache Kafka 3.9, raise it with \
     `kafka-features.sh --bootstrap-server BROKER upgrade --metadata 3.9`."
)]
pub struct MetadataVersionTooOld;

impl MetadataVersion {
    pub const FEATURE_NAME: &'static str = "metadata.version";
    /// 3.3-IV3, the lowest that Kafka 4.x serves.
    pub const MINIMUM: Self = Self(7);
    /// 4.4-IV2.
    pub const LATEST_PRODUCTION: Self = Self(33);

    pub const fn level(self) -> i16 {
        self.0
    }

    pub fn check_minimum(self) -> Result<(), MetadataVersionTooOld> {
        if self < Self::MINIMUM {
            return Err(MetadataVersionTooOld);
        }
        Ok(())
    }

    /// True if a level in `low + 1..=high` added records or fields, which rules out a downgrade.
    pub fn has_changed_metadata_between(low: i16, high: i16) -> bool {
        const CHANGED: [i16; 10] = [
            IBP_3_4_IV0,
            IBP_3_5_IV2,
            IBP_3_6_IV1,
            IBP_3_6_IV2,
            IBP_3_7_IV0,
            IBP_3_7_IV2,
            IBP_4_0_IV1,
            IBP_4_3_IV0,
            IBP_4_4_IV1,
            IBP_4_4_IV2,
        ];
        CHANGED.iter().any(|level| low < *level && *level <= high)
    }

    pub fn is_scram_supported(self) -> bool {
        self.0 >= IBP_3_5_IV2
    }

    /// Below it, every ISR shrink bumps the leader epoch.
    pub fn is_leader_epoch_bump_on_isr_shrink_needed(self) -> bool {
        self.0 < IBP_3_6_IV0
    }

    pub fn is_metadata_transaction_supported(self) -> bool {
        self.0 >= IBP_3_6_IV1
    }

    pub fn is_delegation_token_supported(self) -> bool {
        self.0 >= IBP_3_6_IV2
    }

    pub fn is_controller_registration_supported(self) -> bool {
        self.0 >= IBP_3_7_IV0
    }

    pub fn is_directory_assignment_supported(self) -> bool {
        self.0 >= IBP_3_7_IV2
    }

    /// The first level with eligible leader replicas.
    pub const ELR_MINIMUM: Self = Self(IBP_4_0_IV1);

    pub fn is_elr_supported(self) -> bool {
        self >= Self::ELR_MINIMUM
    }

    pub fn is_cordoned_log_dirs_supported(self) -> bool {
        self.0 >= IBP_4_3_IV0
    }

    pub fn is_cidr_acl_supported(self) -> bool {
        self.0 >= IBP_4_4_IV1
    }

    pub fn is_controller_unregistration_supported(self) -> bool {
        self.0 >= IBP_4_4_IV2
    }

    pub fn register_broker_record_version(self) -> i16 {
        match self.0 {
            IBP_4_3_IV0.. => 4,
            IBP_3_7_IV2..IBP_4_3_IV0 => 3,
            IBP_3_4_IV0..IBP_3_7_IV2 => 2,
            _ => 1,
        }
    }

    /// PartitionRecord and PartitionChangeRecord have the same version.
    pub fn partition_record_version(self) -> i16 {
        match self.0 {
            IBP_4_0_IV1.. => 2,
            IBP_3_7_IV2..IBP_4_0_IV1 => 1,
            _ => 0,
        }
    }
}

/// Name of the feature of KIP-966.
pub const ELIGIBLE_LEADER_REPLICAS_VERSION: &str = "eligible.leader.replicas.version";
/// Name of the feature of consumer groups (KIP-848).
pub const GROUP_VERSION: &str = "group.version";
/// Name of the feature that lives in control records only (KIP-853).
pub const KRAFT_VERSION: &str = "kraft.version";
/// Name of the feature that says what producers' transactions are like (KIP-890).
pub(crate) const TRANSACTION_VERSION: &str = "transaction.version";
