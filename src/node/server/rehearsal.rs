//! Tries whether this running node would start and rejoin with what is now in its files.
//!
//! It reads the properties file, the key stores and the logins anew, and connects with them to the
//! controllers and to a broker. Nothing of that is put in force.

use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join3;
use tokio::sync::Mutex;

use super::{NodeEnvironment, cluster_safeguards, security};
use kavka_api::{Broker, Rehearse};
use kavka_client::{Address, Connector};
use kavka_concepts::meta_properties::META_PROPERTIES_NAME;
use kavka_concepts::rehearsal;
use kavka_config::warnings::safeguards;
use kavka_config::{ConfigError, KafkaConfig, dynamic_config};
use kavka_io::threads;
use kavka_protocol::messages::DescribeClusterRequest;
use kavka_telemetry::complaints;

/// `kavka restart-check` waits four seconds by default.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const RELAY_TIMEOUT: Duration = Duration::from_secs(3);

/// Reads the node's properties as its next start would.
pub type Reread = Arc<dyn Fn() -> Result<KafkaConfig, ConfigError> + Send + Sync>;

pub(super) fn of(node: &NodeEnvironment) -> Rehearse {
    let (reread, to_controllers) = (node.reread.clone(), node.security.to_controllers.clone());
    // Key stores take long to open, so one rehearsal runs at a time.
    let turn = Arc::new(Mutex::new(()));
    Box::new(move |broker, node_id| {
        let (reread, to_controllers, turn) = (reread.clone(), to_controllers.clone(), turn.clone());
        Box::pin(async move {
            if node_id != broker.node_id {
                return ask_controller(&broker, &to_controllers, node_id).await;
            }
            // The rehearsal before this one may hang on a stalled disk.
            let turn = tokio::time::timeout(CONNECT_TIMEOUT, turn.lock_owned())
                .await
                .ok()?;
            let own = broker.clone();
            let read =
                threads::spawn_blocking(move || (complaints::ignoring(|| read_files(&own, reread)), turn));
            let (read, _turn) = read.await.ok()?;
            Some(match read {
                Ok(next) => rejoin(&broker, next).await,
                Err(error) => vec![format!("It would not start: {error}")],
            })
        })
    })
}

async fn ask_controller(broker: &Broker, connector: &Connector, node_id: i32) -> Option<Vec<String>> {
    let voters = broker.raft.voters();
    let mut endpoints = voters
        .nodes()
        .find(|voter| voter.key.id == node_id)?
        .endpoints
        .iter();
    let endpoint = endpoints.find(|it| *it.name == *broker.config.controller_listener_name())?;
    let mut peer = connector.peer(Address::new(&*endpoint.host, endpoint.port));
    let request =
        |_| DescribeClusterRequest::default().with_unknown_tagged_fields(rehearsal::question(node_id));
    let response = peer.send(RELAY_TIMEOUT, request).await.ok()?;
    rehearsal::obstacles_in(&response.unknown_tagged_fields)
}

/// What the next start would make of the files.
struct NextStart {
    config: KafkaConfig,
    to_controllers: Connector,
    to_brokers: Connector,
    obstacles: Vec<String>,
}

fn read_files(broker: &Broker, reread: Option<Reread>) -> Result<NextStart, ConfigError> {
    let file = reread.map_or_else(|| broker.config.without_dynamic(), |reread| reread())?;
    safeguards::check(&file)?;
    cluster_safeguards::check_stored_acls(&file, &broker.metadata.image())?;
    if file.is_broker() {
        cluster_safeguards::check_stored_classes(&file, &broker.metadata.image())?;
    }
    let running = broker.current_config.load();
    let config = dynamic_config::effective(&file, running.dynamic_default(), running.dynamic_broker()).config;
    let may_have_more_configs = false;
    security::check(&config, may_have_more_configs)?;
    let connector = |listener| {
        let connector = Connector::new(config.node_id.to_string(), CONNECT_TIMEOUT / 2);
        security::own_connector(&config, listener, connector.in_cluster(&broker.cluster_id))
    };
    Ok(NextStart {
        to_controllers: connector(config.controller_listener_name())?,
        to_brokers: match config.is_broker() {
            true => connector(&config.inter_broker_listener_name)?,
            false => connector(config.controller_listener_name())?,
        },
        obstacles: changes_in_the_way(broker, &running, &config),
        config,
    })
}

fn changes_in_the_way(broker: &Broker, running: &KafkaConfig, next: &KafkaConfig) -> Vec<String> {
    let mut obstacles = Vec::new();
    if next.node_id != running.node_id {
        obstacles.push(format!(
            "Its file now has node.id={}, which its disks do not.",
            next.node_id
        ));
    }
    // Nothing is lost with a directory that has failed, or that was drained.
    let logs = broker.replica_manager.log_manager();
    let dropped = logs
        .log_dirs()
        .iter()
        .enumerate()
        .filter(|(_, dir)| !next.log_dirs.contains(dir));
    let has_logs = |index: usize| {
        let content = logs.describe_log_dirs(None).swap_remove(index).content;
        content.is_some_and(|content| !content.replicas.is_empty())
    };
    for (_, dir) in dropped.filter(|(index, _)| has_logs(*index)) {
        obstacles.push(format!(
            "log.dirs no longer names {}, so it would lack the logs there.",
            dir.display()
        ));
    }
    let others = next.log_dirs.iter().filter(|dir| **dir != next.metadata_log_dir);
    for dir in others.chain([&next.metadata_log_dir]) {
        // A node starts without a directory that it cannot read, but not with one that is unformatted.
        if matches!(dir.join(META_PROPERTIES_NAME).try_exists(), Ok(false)) {
            obstacles.push(format!(
                "{} has no {META_PROPERTIES_NAME}, so it is not formatted.",
                dir.display()
            ));
        }
    }
    for endpoint in &next.listeners {
        let host = if endpoint.host.is_empty() {
            "0.0.0.0"
        } else {
            &endpoint.host
        };
        // A port that this node has now would be free by then.
        let is_own = running.listeners.iter().any(|own| own.port == endpoint.port);
        if let Err(error) = TcpListener::bind((host, if is_own { 0 } else { endpoint.port })) {
            obstacles.push(format!("It could not listen on {endpoint}: {error}."));
        }
    }
    if next.is_controller() && next.controller_quorum_voters.is_empty() && broker.raft.kraft_version() == 0 {
        obstacles.push(super::cluster_checks::NO_VOTERS.to_owned());
    }
    obstacles
}

/// Connects to the controllers, and to three running brokers, which may include this one.
async fn rejoin(broker: &Broker, next: NextStart) -> Vec<String> {
    let (image, listener) = (broker.metadata.image(), &next.config.inter_broker_listener_name);
    let others = image
        .cluster
        .brokers
        .values()
        .filter(|it| !it.fenced && next.config.is_broker());
    let endpoints = others.filter_map(|other| other.listener(listener)).take(3);
    let brokers = Vec::from_iter(endpoints.map(|it| Address::new(&*it.host, it.port)));
    // A controller that is the only voter needs no other.
    let mut controllers = security::controller_addresses(&next.config);
    let is_only_voter = next.config.is_controller() && broker.raft.voters().len() == 1;
    if is_only_voter {
        controllers.clear();
    }
    let missing_authorizer = async {
        match is_only_voter {
            true => Ok(None),
            false => cluster_safeguards::missing_authorizer(&next.config, &broker.controller_channel).await,
        }
    };
    let (missing_authorizer, of_controllers, of_brokers) = join3(
        missing_authorizer,
        security::failures_to_connect(&next.to_controllers, &controllers, CONNECT_TIMEOUT),
        security::failures_to_connect(&next.to_brokers, &brokers, CONNECT_TIMEOUT),
    )
    .await;
    let mut obstacles = next.obstacles;
    obstacles.extend(missing_authorizer.ok().flatten());
    for (whom, failures) in [("controllers", of_controllers), ("brokers", of_brokers)] {
        obstacles.extend(
            failures
                .first()
                .map(|failure| format!("It could not connect to the {whom}: {failure}.")),
        );
    }
    obstacles
}
