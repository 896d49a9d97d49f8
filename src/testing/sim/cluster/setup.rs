//! The shape of a simulated cluster: its nodes, their settings, and what formatting writes on their disks.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use uuid::Uuid;

use super::timings::Timings;
use crate::kinds::kinds;
use kavka_concepts::meta_properties::{META_PROPERTIES_NAME, MetaProperties};
use kavka_concepts::metadata_version::MetadataVersion;
use kavka_config::KafkaConfig;
use kavka_controller::test_support::feature_level;
use kavka_io::disk::Disk;
use kavka_io::sim_disk::SimDisk;
use kavka_io::sim_network::SimHost;
use kavka_log::meta_properties;
use kavka_raft::RaftEndpoint;
use kavka_raft::files::storage::{BootstrapCheckpoint, BootstrapVoter, write_bootstrap_checkpoint};

pub const DATA_DIR: &str = "/data";
/// A cluster uses the first few of these.
pub const DATA_DIRS: [&str; 3] = [DATA_DIR, "/data-2", "/data-3"];
pub const METADATA_DIR: &str = "/metadata";
pub const BROKER_PORT: u16 = 1;
/// As the value of an override, this gives the setting its default.
pub const DEFAULT: &str = "(default)";
const CONTROLLER_PORT: u16 = 2;
const CLIENT_PORT: u16 = 3;
const CLOSED_PORT: u16 = 4;
const CLUSTER_ID: &str = "c2ltdWxhdGVkLWNsdXN0ZQ";
/// The `metadata.version` of Apache Kafka 3.9, which has neither ELR nor the new transaction protocol. It is
/// the first with a dynamic quorum.
const OLD_METADATA_VERSION: i16 = 21;

/// Timeouts are short and files are small, so that a run of seconds sees many timeouts and many files.
const SETTINGS: &[(&str, &str)] = &[
    ("metadata.log.dir", METADATA_DIR),
    ("controller.listener.names", "CONTROLLER"),
    ("auto.create.topics.enable", "false"),
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("share.coordinator.write.timeout.ms", "1500"),
    ("group.share.initialize.retry.interval.ms", "2000"),
    ("group.share.min.record.lock.duration.ms", "1000"),
    ("group.share.record.lock.duration.ms", "1000"),
    ("group.share.partition.max.record.locks", "100"),
    ("group.min.session.timeout.ms", "1000"),
    ("group.initial.rebalance.delay.ms", "100"),
    ("group.consumer.min.session.timeout.ms", "1000"),
    ("group.consumer.session.timeout.ms", "1500"),
    ("group.consumer.min.heartbeat.interval.ms", "100"),
    ("group.consumer.heartbeat.interval.ms", "200"),
    ("group.consumer.assignment.interval.ms", "200"),
    ("controller.quorum.election.backoff.max.ms", "300"),
    ("controller.quorum.election.timeout.ms", "300"),
    ("controller.quorum.fetch.timeout.ms", "1200"),
    ("controller.quorum.request.timeout.ms", "800"),
    ("controller.quorum.retry.backoff.ms", "50"),
    ("metadata.max.idle.interval.ms", "2000"),
    // Little of the metadata log is kept, so nodes often need a snapshot.
    ("metadata.log.max.record.bytes.between.snapshots", "3000"),
    ("metadata.log.segment.ms", "2000"),
    ("metadata.max.retention.bytes", "1"),
    ("internal.metadata.delete.delay.millis", "1000"),
    ("kavka.metadata.log.reserve.bytes", "8192"),
    ("broker.heartbeat.interval.ms", "400"),
    ("leader.imbalance.check.interval.seconds", "3"),
    ("unclean.leader.election.interval.ms", "2000"),
    ("socket.connection.setup.timeout.ms", "1000"),
    ("socket.connection.setup.timeout.max.ms", "1000"),
    ("request.timeout.ms", "2000"),
    ("offsets.commit.timeout.ms", "1500"),
    (
        "transaction.abort.timed.out.transaction.cleanup.interval.ms",
        "1000",
    ),
    ("replica.socket.timeout.ms", "1500"),
    ("replica.fetch.wait.max.ms", "400"),
    ("replica.fetch.backoff.ms", "200"),
    ("replica.fetch.max.bytes", "700"),
    ("replica.high.watermark.checkpoint.interval.ms", "1500"),
    ("log.initial.task.delay.ms", "100"),
    ("log.retention.ms", "-1"),
    ("log.retention.check.interval.ms", "2000"),
    ("log.segment.delete.delay.ms", "1000"),
    ("log.flush.offset.checkpoint.interval.ms", "2500"),
    ("log.flush.start.offset.checkpoint.interval.ms", "2500"),
    ("log.cleaner.backoff.ms", "700"),
    ("log.cleaner.dedupe.buffer.size", "4194304"),
    ("log.cleaner.min.cleanable.ratio", "0.1"),
    ("kavka.log.scrub.interval.ms", "3000"),
    // This rate is never reached, because a throttled scrub would wait in real time.
    ("kavka.log.scrub.io.max.bytes.per.second", "9000000000000000000"),
];

const TIER_SETTINGS: &[(&str, &str)] = &[
    // The simulation hands in its own bucket.
    ("kavka.remote.storage.url", "s3://simulated"),
    ("remote.log.manager.task.interval.ms", "300"),
    ("remote.fetch.max.wait.ms", "300"),
    ("rlmm.config.remote.log.metadata.topic.num.partitions", "2"),
    ("rsm.config.chunk.size", "1024"),
    ("log.retention.check.interval.ms", "400"),
];
pub const TIERED_RETENTION_BYTES: usize = 4000;

/// The settings of tiered storage. In a cluster that has them, each topic that is not compacted is tiered.
#[derive(Debug, Clone, Copy)]
pub struct Tiers {
    pub local_retention_bytes: i64,
    /// True if the topic of the plain producers also has a limit on its whole size.
    pub has_retention: bool,
    /// An empty follower then begins after the tiered records (`follower.fetch.last.tiered.offset.enable`).
    pub followers_skip_tiered: bool,
}

/// Each broker of a cluster that has these runs a healer.
#[derive(Debug, Clone, Copy)]
pub struct Healing {
    pub delay_ms: i64,
    /// With 0, no broker names a rack.
    pub racks: i32,
    /// The brokers have a second listener, which only the healer tries.
    pub has_client_listener: bool,
    /// This broker advertises a wrong port for that listener, or else takes smaller records than the others.
    pub unfit: Option<i32>,
}

impl Healing {
    pub fn rack_of(&self, id: i32) -> Option<i32> {
        id.checked_rem(self.racks)
    }

    fn configure(&self, id: i32, host: i32, listeners: &str, set: &mut dyn FnMut(&str, &str)) {
        set("kavka.self.healing.delay.ms", &self.delay_ms.to_string());
        if let Some(rack) = self.rack_of(id) {
            set("broker.rack", &rack.to_string());
        }
        let (is_broker, is_unfit) = (listeners.starts_with("PLAINTEXT"), self.unfit == Some(id));
        if is_broker && self.has_client_listener {
            let with_port = |port| format!("{listeners},CLIENT://{}:{port}", SimHost::ip_of(host));
            let port = if is_unfit { CLOSED_PORT } else { CLIENT_PORT };
            set("listeners", &with_port(CLIENT_PORT));
            set("advertised.listeners", &with_port(port));
            let protocols = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,CLIENT:PLAINTEXT";
            set("listener.security.protocol.map", protocols);
        } else if is_unfit {
            set("message.max.bytes", "1000000");
        }
    }
}

pub enum Formatting {
    NewCluster,
    Replacement,
}

#[derive(Debug, Clone)]
pub struct Setup {
    pub brokers: Vec<i32>,
    pub voters: Vec<i32>,
    pub has_static_voters: bool,
    pub replicas: usize,
    pub min_isr: usize,
    pub has_elr: bool,
    /// With the new protocol (KIP-890), each transaction has its own epoch.
    pub has_transactions_v2: bool,
    pub has_fast_failover: bool,
    /// With unclean elections any record may be lost, but the replicas must still converge.
    pub has_unclean_elections: bool,
    pub session_ms: i64,
    pub replica_lag_ms: i64,
    pub timings: Timings,
    pub segment_bytes: i32,
    /// A leader then syncs while its followers copy.
    pub syncs_appends: bool,
    /// Without this, a power loss may take a record that was acknowledged with `acks=all`.
    pub has_durable_acks: bool,
    pub log_dir_count: usize,
    pub tiers: Option<Tiers>,
    /// The cluster is formatted at this old `metadata.version`, with all other features off. `levels` raises
    /// them later. The clients keep to the old transaction protocol.
    pub first_level: Option<i16>,
    pub hazard: Option<Hazard>,
    pub healing: Option<Healing>,
    /// Each broker then reads the topic of the schemas, as soon as it must check a record.
    pub looks_up_schemas: bool,
}

kinds! {
    /// A fault from which a cluster does not recover by itself, so that only runs with an operator have it.
    pub enum Hazard {
        /// All replicas lose the marker of a transaction, and keep its records.
        LostMarker,
        /// A bit flips in the only replica. If the topic is tiered, the store has that segment.
        DamagedOnlyCopy,
    }
}

impl Setup {
    /// A choice that is listed twice is twice as likely. The ids 5 and 6 are controllers that are no brokers.
    pub fn random() -> Self {
        let replicas = pick(&[1, 2, 2, 3, 3, 3, 3]);
        let brokers = Vec::from_iter(1..=pick(&[3, 3, 4]));
        Self {
            voters: pick(&[&[1, 2, 3][..], &[1, 2, 3], &[3, 5, 6], &[5], &[5], &[1]]).to_vec(),
            brokers,
            has_static_voters: fastrand::bool(),
            replicas,
            min_isr: pick(&[1, 2, 2]).min(replicas),
            has_elr: fastrand::u8(..3) > 0,
            has_transactions_v2: fastrand::u8(..3) > 0,
            has_fast_failover: fastrand::u8(..4) > 0,
            has_unclean_elections: fastrand::u8(..10) == 0,
            session_ms: pick(&[1500, 1500, 3000]),
            replica_lag_ms: pick(&[800, 800, 3000]),
            timings: Timings::new(),
            segment_bytes: pick(&[1000, 2500, 100_000]),
            syncs_appends: fastrand::u8(..6) == 0,
            has_durable_acks: true,
            log_dir_count: pick(&[1, 1, 1, 1, 2, 3]),
            tiers: None,
            first_level: None,
            hazard: None,
            healing: None,
            looks_up_schemas: false,
        }
    }

    /// One in six begins at an old level: that of Apache Kafka 3.3, 3.5, 3.6, 3.7-IV1, 3.7, 3.9 or 4.0.
    pub fn random_at_any_level() -> Self {
        match fastrand::u8(..6) {
            0 => Self::random_at_level(pick(&[7, 7, 11, 14, 14, 16, 19, 21, 25])),
            _ => Self::random(),
        }
    }

    pub fn random_at_level(level: i16) -> Self {
        let setup = Self::random();
        // Apache Kafka allows several log directories only where the metadata can name them.
        let names_directories = MetadataVersion(level).is_directory_assignment_supported();
        Self {
            has_static_voters: setup.has_static_voters || level < OLD_METADATA_VERSION,
            has_elr: false,
            has_transactions_v2: false,
            log_dir_count: if names_directories { setup.log_dir_count } else { 1 },
            first_level: Some(level),
            ..setup
        }
    }

    pub fn random_with_tiers() -> Self {
        let tiers = Tiers {
            local_retention_bytes: pick(&[0, 1, 1, 1500]),
            has_retention: fastrand::u8(..3) == 0,
            followers_skip_tiered: fastrand::bool(),
        };
        Self {
            has_unclean_elections: fastrand::u8(..5) == 0,
            segment_bytes: pick(&[500, 1000, 2500]),
            tiers: Some(tiers),
            ..Self::random()
        }
    }

    pub fn random_with_hazard(hazard: Hazard) -> Self {
        let mut setup = Self {
            hazard: Some(hazard),
            has_unclean_elections: false,
            ..Self::random()
        };
        match hazard {
            Hazard::LostMarker => {
                setup.has_transactions_v2 |= fastrand::bool();
                (setup.syncs_appends, setup.has_durable_acks) = (false, false);
            }
            Hazard::DamagedOnlyCopy => {
                (setup.replicas, setup.min_isr, setup.segment_bytes) = (1, 1, pick(&[500, 1000, 2500]));
                // A segment must stay on the disk until the scrub comes by.
                setup.tiers = (fastrand::u8(..3) > 0).then(|| Tiers {
                    local_retention_bytes: pick(&[10_000, 1_000_000]),
                    has_retention: false,
                    followers_skip_tiered: fastrand::bool(),
                });
            }
        }
        setup
    }

    pub fn nodes(&self) -> Vec<i32> {
        let controllers = self.voters.iter().filter(|id| !self.brokers.contains(id));
        self.brokers.iter().chain(controllers).copied().collect()
    }

    pub fn log_dirs(&self) -> &'static [&'static str] {
        &DATA_DIRS[..self.log_dir_count]
    }

    /// `host` is the machine on which the node runs.
    pub fn config(&self, id: i32, host: i32) -> KafkaConfig {
        self.config_with(id, host, &[])
    }

    /// `overrides` replace the settings that all runs have.
    pub fn config_with(&self, id: i32, host: i32, overrides: &[(&str, &str)]) -> KafkaConfig {
        let (mut roles, mut listeners) = (Vec::new(), Vec::new());
        if self.brokers.contains(&id) {
            roles.push("broker");
            listeners.push(format!("PLAINTEXT://{}:{BROKER_PORT}", SimHost::ip_of(host)));
        }
        if self.voters.contains(&id) {
            roles.push("controller");
            listeners.push(format!("CONTROLLER://{}:{CONTROLLER_PORT}", SimHost::ip_of(host)));
        }
        let voters = self.voters.iter().map(|id| match self.has_static_voters {
            true => format!("{id}@{}:{CONTROLLER_PORT}", SimHost::ip_of(*id)),
            false => format!("{}:{CONTROLLER_PORT}", SimHost::ip_of(*id)),
        });
        let quorum_key = match self.has_static_voters {
            true => "controller.quorum.voters",
            false => "controller.quorum.bootstrap.servers",
        };
        let own = [
            ("node.id", id.to_string()),
            ("log.dirs", self.log_dirs().join(",")),
            ("process.roles", roles.join(",")),
            ("listeners", listeners.join(",")),
            (quorum_key, Vec::from_iter(voters).join(",")),
            ("broker.session.timeout.ms", self.session_ms.to_string()),
            ("replica.lag.time.max.ms", self.replica_lag_ms.to_string()),
            ("kavka.fast.failover.enable", self.has_fast_failover.to_string()),
            ("kavka.durable.acks.enable", self.has_durable_acks.to_string()),
        ];
        // A later setting replaces an earlier one with the same key.
        let mut properties = BTreeMap::new();
        let mut set = |key: &str, value: &str| {
            properties.insert(key.to_owned(), value.to_owned());
        };
        for &(key, value) in SETTINGS.iter().chain(overrides) {
            set(key, value);
        }
        if let Some(tiers) = self.tiers {
            for &(key, value) in TIER_SETTINGS {
                set(key, value);
            }
            set(
                "follower.fetch.last.tiered.offset.enable",
                &tiers.followers_skip_tiered.to_string(),
            );
            // Only every other node compresses, so the bucket gets segments of both kinds.
            set("rsm.config.compression.enabled", &(id % 2 == 0).to_string());
        }
        for (key, value) in own {
            set(key, &value);
        }
        if let Some(healing) = self.healing {
            healing.configure(id, host, &listeners.join(","), &mut set);
        }
        for (key, value) in self.timings.get(&id).into_iter().flatten() {
            set(key, &value.to_string());
        }
        if self.syncs_appends {
            set("log.flush.interval.messages", "1");
        }
        properties.retain(|_, value| value != DEFAULT);
        KafkaConfig::from_properties(properties).unwrap()
    }

    /// Formats the directories of this node that are not formatted.
    pub fn format(&self, id: i32, disk: &SimDisk, formatting: Formatting) {
        for dir in self.log_dirs().iter().chain(&[METADATA_DIR]).map(Path::new) {
            if disk.exists(&dir.join(META_PROPERTIES_NAME)) {
                continue;
            }
            // Kafka reserves the lowest ids.
            let mut directory_id = Uuid::from_u128(fastrand::u128(1000..));
            if dir == Path::new(METADATA_DIR) && self.voters.contains(&id) {
                let mut checkpoint = self.bootstrap_checkpoint();
                // A founding voter has the directory id that all voters know. A disk that is replaced later
                // gets a new one, and learns the voters from the leader.
                match formatting {
                    Formatting::NewCluster => directory_id = voter_directory(id),
                    Formatting::Replacement => checkpoint.voters = None,
                }
                let disk: Arc<dyn Disk> = Arc::new(disk.clone());
                write_bootstrap_checkpoint(&disk, dir, &checkpoint, 0).unwrap();
            }
            let properties = MetaProperties {
                cluster_id: CLUSTER_ID.to_owned(),
                node_id: id,
                directory_id: Some(directory_id),
            };
            meta_properties::write(disk, dir, &properties).unwrap();
            disk.sync_dir(Path::new("/")).unwrap();
        }
    }

    fn bootstrap_checkpoint(&self) -> BootstrapCheckpoint {
        let voter = |id: &i32| BootstrapVoter {
            voter_id: *id,
            voter_directory_id: voter_directory(*id),
            endpoints: vec![RaftEndpoint::new(
                "CONTROLLER",
                &SimHost::ip_of(*id).to_string(),
                CONTROLLER_PORT,
            )],
        };
        let metadata_version = match self.has_elr || self.has_transactions_v2 {
            true => MetadataVersion::LATEST_PRODUCTION.level(),
            false => OLD_METADATA_VERSION,
        };
        let levels = [
            ("metadata.version", self.first_level.unwrap_or(metadata_version)),
            ("eligible.leader.replicas.version", self.has_elr.into()),
            ("group.version", if self.first_level.is_none() { 1 } else { 0 }),
            ("share.version", if self.first_level.is_none() { 2 } else { 0 }),
            (
                "transaction.version",
                if self.has_transactions_v2 { 2 } else { 0 },
            ),
        ];
        let levels = levels.into_iter().filter(|(_, level)| *level > 0);
        BootstrapCheckpoint {
            kraft_version: (!self.has_static_voters).into(),
            voters: (!self.has_static_voters).then(|| self.voters.iter().map(voter).collect()),
            records: levels.map(|(name, level)| feature_level(name, level)).collect(),
        }
    }
}

/// The high bit keeps the id out of those that Kafka reserves.
fn voter_directory(id: i32) -> Uuid {
    Uuid::from_u128((1 << 100) + id as u128)
}

pub fn pick<T: Copy>(choices: &[T]) -> T {
    choices[fastrand::usize(..choices.len())]
}

pub fn shuffled(ids: &[i32]) -> Vec<i32> {
    let mut ids = ids.to_vec();
    fastrand::shuffle(&mut ids);
    ids
}
