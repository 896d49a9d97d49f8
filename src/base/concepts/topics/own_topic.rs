//! Says which topics hold the state of the cluster itself, and not the records of an application. Pure.

use crate::copy_append::MIRROR_STATE_TOPIC;
use kavka_protocol::internal_topics::{
    GROUP_METADATA_TOPIC, REMOTE_LOG_METADATA_TOPIC, SHARE_GROUP_STATE_TOPIC, TRANSACTION_STATE_TOPIC,
};

/// One of the cluster's own topics. Kafka calls only those of the coordinators internal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OwnTopic {
    Schemas,
    Mirrors,
    Groups,
    Transactions,
    ShareGroups,
    RemoteSegments,
}

impl OwnTopic {
    pub const ALL: [Self; 6] = [
        Self::Schemas,
        Self::Mirrors,
        Self::Groups,
        Self::Transactions,
        Self::ShareGroups,
        Self::RemoteSegments,
    ];

    /// `registry_topics` are the names that the nodes' files give the topic of the schema registry. Only
    /// whole names count, so that no user can choose a name that is exempt from the rules for topics.
    pub fn of<'a>(topic: &str, registry_topics: impl IntoIterator<Item = &'a String>) -> Option<Self> {
        let is_of_registry = || registry_topics.into_iter().any(|name| name == topic);
        let by_usual_name = Self::ALL.into_iter().find(|own| own.usual_name() == topic);
        by_usual_name.or_else(|| is_of_registry().then_some(Self::Schemas))
    }

    pub const fn usual_name(self) -> &'static str {
        match self {
            Self::Schemas => "_schemas",
            Self::Mirrors => MIRROR_STATE_TOPIC,
            Self::Groups => GROUP_METADATA_TOPIC,
            Self::Transactions => TRANSACTION_STATE_TOPIC,
            Self::ShareGroups => SHARE_GROUP_STATE_TOPIC,
            Self::RemoteSegments => REMOTE_LOG_METADATA_TOPIC,
        }
    }

    pub fn contents(self) -> &'static str {
        match self {
            Self::Schemas => "the schemas of the registry",
            Self::Mirrors => "the states of mirrors, backups and restores",
            Self::Groups => "the committed offsets of groups",
            Self::Transactions => "the states of transactions",
            Self::ShareGroups => "the offsets and acknowledgements of share groups",
            Self::RemoteSegments => "the list of the segments in tiered storage",
        }
    }

    /// True if a record is needed until one with the same key replaces it, however old it is.
    pub fn is_keyed(self) -> bool {
        self != Self::RemoteSegments
    }

    /// What to tell a user who is about to delete `topic`, which is of this kind, or its records.
    pub fn deletion_warning(self, topic: &str) -> String {
        let effect = match self {
            Self::Schemas => {
                "Records that use them can then not be decoded, and their ids may go to other schemas."
            }
            Self::Mirrors => "The topics of a mirror then stay read-only, and cannot be promoted.",
            Self::Transactions => "Open transactions may then hang.",
            Self::Groups | Self::ShareGroups => "Groups may then skip records, or read them again.",
            Self::RemoteSegments => {
                return format!(
                    "{topic} says which segments are in tiered storage. So other topics, the tiered ones, may \
                     lose the records that only tiered storage has."
                );
            }
        };
        let contents = self.contents();
        format!("{topic} holds {contents}, which are lost with its records. {effect}")
    }
}
