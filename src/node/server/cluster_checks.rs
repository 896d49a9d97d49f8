//! Compares a starting broker with the cluster that it joins, and words what does not fit. Pure.

use kavka_concepts::feature_table::SUPPORTED_FEATURES;
use kavka_config::{KafkaConfig, authorizer_config};
use kavka_metadata::MetadataImage;
use kavka_protocol::internal_topics::{GROUP_METADATA_TOPIC, TRANSACTION_STATE_TOPIC};
use kavka_raft::{ReplicaKey, VoterSet};

pub(super) const UNENFORCED_ALLOWED: &str = "kavka.unenforced.acls.allowed";
pub(super) const NO_VOTERS: &str = "A controller of a quorum with kraft.version=0 needs controller.quorum.voters, \
     because its log names no voters. Put that setting back. To do without it, first run `kavka features upgrade \
     --feature kraft.version=1`.";

/// Describes the finalized features that kavka does not serve and how to switch them off.
///
/// Clients and other brokers take a finalized feature as served by every broker. A feature of a later release
/// of Apache Kafka would stop working as soon as its work moved to this broker.
pub fn unserved_features<'a>(finalized: impl IntoIterator<Item = (&'a String, &'a i16)>) -> Option<String> {
    let (mut levels, mut flags) = (Vec::new(), String::new());
    for (name, level) in finalized {
        let served = SUPPORTED_FEATURES
            .iter()
            .find(|(known, _)| known == name)
            .map_or(0, |(_, range)| range.max);
        if *level > served {
            levels.push(format!("{name}={level}"));
            flags.push_str(&format!(" --feature {name}={served}"));
        }
    }
    (!levels.is_empty()).then(|| {
        format!(
            "The cluster has finalized {}, which kavka does not serve. If no client uses these features, run \
             `kafka-features.sh --bootstrap-server BROKER downgrade{flags}`, or set \
             kavka.unserved.features.allowed=true on this node.",
            levels.join(" and ")
        )
    })
}

/// Returns a warning for each replication factor that keeps topics from being created on first use.
pub(super) fn replication_factor_warnings(
    config: &KafkaConfig,
    image: &MetadataImage,
    voters: &VoterSet,
) -> Vec<String> {
    // In a new cluster of combined nodes, the other voters register as brokers a moment later.
    let expected = if config.is_controller() { voters.len() } else { 0 };
    let brokers = i32::try_from(image.cluster.brokers.len().max(expected)).unwrap_or(i32::MAX);
    // The factor no longer matters once the topic exists, so it then counts as 0.
    let unless_created = |topic, factor: i16| match image.topics.by_name(topic) {
        Some(_) => 0,
        None => i32::from(factor),
    };
    let groups = unless_created(GROUP_METADATA_TOPIC, config.offsets_topic_replication_factor);
    let transactions = unless_created(
        TRANSACTION_STATE_TOPIC,
        config.transaction_state_log_replication_factor,
    );
    [
        ("offsets.topic", groups, "Consumer groups"),
        ("transaction.state.log", transactions, "Transactions"),
        ("default", config.default_replication_factor, "New topics"),
    ]
    .into_iter()
    .filter(|(_, factor, _)| *factor > brokers)
    .map(|(prefix, factor, affected)| {
        format!(
            "{prefix}.replication.factor is {factor}, but the cluster has only {brokers} broker(s) so far. \
             {affected} do not work until more brokers start or the setting is lowered."
        )
    })
    .collect()
}

/// Warns a controller that gives the cluster less protection than its operator probably expects.
pub(super) fn voter_warning(
    config: &KafkaConfig,
    own: &ReplicaKey,
    voters: &VoterSet,
) -> Option<&'static str> {
    if config.controller_quorum_auto_join_enable {
        // Controllers add themselves to the voters, so a missing vote needs no operator.
        None
    } else if !voters.is_voter(own) {
        Some(
            "This controller has no vote. Add it with `kafka-metadata-quorum.sh add-controller`; if its disk \
             is new, remove its old directory id first.",
        )
    } else if voters.len() == 1 && config.controller_quorum_bootstrap_servers.len() > 1 {
        Some(
            "This controller is the only voter, although controller.quorum.bootstrap.servers names several. \
             Each node that was formatted with --standalone is a cluster of its own.",
        )
    } else {
        None
    }
}

/// True if the node has an authorizer, or its file says that it is to run without one.
pub(super) fn is_authorizer_settled(config: &KafkaConfig) -> bool {
    authorizer_config::is_enabled(config) || config.get(UNENFORCED_ALLOWED) == Ok(true)
}

/// Returns the reason why a node with `config` must not start in a cluster that has stored ACLs.
pub fn unenforced_acls(config: &KafkaConfig, has_acls: bool) -> Option<String> {
    (has_acls && !is_authorizer_settled(config)).then(|| {
        format!(
            "The cluster has ACLs, but without an authorizer this node allows every request. It \
             starts only with authorizer.class.name={}, or with {UNENFORCED_ALLOWED}=true.",
            authorizer_config::STANDARD_AUTHORIZER
        )
    })
}

/// Returns the reason with which a broker gives up its start when it has got no metadata from the quorum.
pub(super) fn no_quorum(config: &KafkaConfig) -> String {
    let settings: Vec<String> = ["controller.quorum.bootstrap.servers", "controller.quorum.voters"]
        .into_iter()
        .filter_map(|key| {
            Some(format!(
                "{key}={}",
                config.original(key).filter(|value| !value.is_empty())?
            ))
        })
        .collect();
    format!(
        "no active controller was found within initial.broker.registration.timeout.ms ({} ms). Check that a \
         majority of the controllers runs with this cluster id and can be reached at {}",
        config.initial_broker_registration_timeout_ms,
        settings.join(" or ")
    )
}
