//! With `kavka.quorum.auto.found.enable`, the first controller asks the others before it formats a new disk.
//!
//! The first is the one that `controller.quorum.bootstrap.servers` names first. If another has been part of
//! a quorum, it joins that. If all others are *blank*, which means that they never were, it founds a quorum
//! with them as voters. While one is silent, it waits (`raft/founding.rs`), and opens no port.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures_util::future::join_all;

use super::{CliError, scram};
use crate::api::cluster::founding::{add_question, answer_in};
use crate::client::{Address, Connector, api_versions_request};
use crate::cluster_client::{ClientSettings, Cluster, ClusterResult, Route};
use crate::config::KafkaConfig;
use crate::io::signals::StopSignals;
use crate::log::meta_properties;
use crate::protocol::messages::ApiVersionsResponse;
use crate::raft::ReplicaKey;
use crate::raft::founding::{Founding, QuorumPast};
use crate::server::formatting::{DynamicVoter, FormatOptions, InitialControllers};
use crate::server::sasl::scram_login_to_controllers;
use crate::server::security::own_connector;

const TIMEOUT: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(200);
/// All others must have been blank for this long. So brokers that remember an earlier quorum have time to
/// reach the new controllers, which then no longer count as blank.
const BLANK_TIME_MIN: Duration = Duration::from_secs(2);
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Completes the options of a new controller for `kavka.quorum.auto.found.enable`.
pub(super) fn complete(config: &KafkaConfig, options: &mut FormatOptions) -> Result<(), CliError> {
    if !config.auto_founds_quorum() {
        return Ok(());
    }
    // The SCRAM user with which this node logs in to controllers goes into the first records. Nobody can make
    // it before there is a quorum, and `--add-scram` would show its password to `ps`.
    if let Some((mechanism, name, password)) = scram_login_to_controllers(config)? {
        let own = scram::with_password(mechanism, &name, &password, crate::io::random)?;
        let users = &mut options.scram_users;
        if !users
            .iter()
            .any(|user| user.name == own.name && user.mechanism == own.mechanism)
        {
            users.push(own);
        }
    }
    let would_join = options.initial_controllers == InitialControllers::None;
    if would_join && is_first_controller(config)? {
        options.initial_controllers = initial_controllers(config, &options.cluster_id)?;
    }
    Ok(())
}

fn initial_controllers(config: &KafkaConfig, cluster_id: &str) -> Result<InitialControllers, CliError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let others = runtime.block_on(async {
        // Process 1 of a container ignores SIGTERM and SIGINT unless it listens for them.
        let mut stop = StopSignals::listen()?;
        let others = tokio::select! {
            others = ask_until_decided(config, cluster_id) => others,
            () = stop.received() => refuse!("The node was stopped while it waited for the other controllers."),
        };
        stop.keep_for_the_node();
        others
    })?;
    let Some(others) = others else {
        tracing::info!("another controller has been part of a quorum, so this one joins that quorum");
        return Ok(InitialControllers::None);
    };
    let own = ReplicaKey::new(
        config.node_id,
        meta_properties::generate_directory_id(&mut crate::io::random),
    );
    let voters = voters(config, [own].into_iter().chain(others))?;
    tracing::info!("no other controller has been part of a quorum, so this one founds it");
    Ok(InitialControllers::Voters(voters))
}

/// The names must be spelled alike, because a look-up could make two nodes take themselves for the first. A
/// mistake is refused before the disk is formatted, after which the first controller would not ask again.
fn is_first_controller(config: &KafkaConfig) -> Result<bool, CliError> {
    let own = config.advertised_controller_listeners.first();
    let (own_host, own_port) = own.map_or(("", 0), |own| (own.host.as_str(), own.port));
    let mut servers = config.controller_quorum_bootstrap_servers.iter();
    match servers.position(|(host, port)| host.eq_ignore_ascii_case(own_host) && *port == own_port) {
        Some(position) => Ok(position == 0),
        None => refuse!(
            "With kavka.quorum.auto.found.enable, controller.quorum.bootstrap.servers must name each controller \
             as it advertises its controller listener, but it lacks {own_host}:{own_port}."
        ),
    }
}

/// Returns the other voters of a new quorum, or `None` if there is a quorum to join.
async fn ask_until_decided(
    config: &KafkaConfig,
    cluster_id: &str,
) -> Result<Option<Vec<ReplicaKey>>, CliError> {
    let others = config.controller_quorum_bootstrap_servers.iter().skip(1);
    let others: Vec<Address> = others.map(|(host, port)| Address::new(host, *port)).collect();
    let connector = Connector::new(config.node_id.to_string(), TIMEOUT);
    let connector = own_connector(config, config.controller_listener_name(), connector)?;
    tracing::info!("this disk is new; the first controller asks the others whether there is a quorum");
    let (mut last_silence, mut next_warning) = (Instant::now(), Instant::now() + WARNING_INTERVAL);
    loop {
        let responses = join_all(others.iter().map(|address| ask(address, &connector))).await;
        let mut answers = Vec::new();
        for (address, response) in others.iter().zip(&responses) {
            answers.push(match response.as_ref().map(answer_in) {
                Err(_) => None,
                // Apache Kafka and earlier releases do not know the question, and count as members.
                Ok(None) => Some(QuorumPast::Member),
                Ok(Some((past, id))) if id == cluster_id => Some(past),
                Ok(Some((_, id))) => {
                    refuse!("The controller at {address} has the cluster id {id:?}, but this one has {cluster_id}.")
                }
            });
        }
        match Founding::decide(&answers) {
            Founding::Join => return Ok(None),
            Founding::Found(voters) if last_silence.elapsed() >= BLANK_TIME_MIN => return Ok(Some(voters)),
            Founding::Found(_) => {}
            Founding::Wait => last_silence = Instant::now(),
        }
        tokio::time::sleep(PAUSE).await;
        if Instant::now() >= next_warning {
            next_warning += WARNING_INTERVAL;
            for error in responses.iter().filter_map(|response| response.as_ref().err()) {
                tracing::warn!("no quorum is founded until every controller has answered: {error}");
            }
        }
    }
}

async fn ask(address: &Address, connector: &Connector) -> ClusterResult<ApiVersionsResponse> {
    let mut settings = ClientSettings::without_bootstrap(connector.clone(), TIMEOUT);
    settings.uses_controllers = true;
    let node = Cluster::new(settings).only_at(address.clone());
    node.call(Route::Any, |_| add_question(api_versions_request()), Ok)
        .await
}

/// `keys` are in the order of the bootstrap servers.
fn voters(
    config: &KafkaConfig,
    keys: impl Iterator<Item = ReplicaKey>,
) -> Result<Vec<DynamicVoter>, CliError> {
    let (mut voters, mut ids) = (Vec::new(), BTreeSet::new());
    for (key, (host, port)) in keys.zip(&config.controller_quorum_bootstrap_servers) {
        let Some(directory_id) = key.directory_id.filter(|_| key.id >= 0 && ids.insert(key.id)) else {
            refuse!(
                "Each entry of controller.quorum.bootstrap.servers must lead to a controller of its own, but \
                 {host}:{port} leads to node {} again.",
                key.id
            );
        };
        voters.push(DynamicVoter {
            id: key.id,
            host: host.clone(),
            port: *port,
            directory_id,
        });
    }
    Ok(voters)
}
