//! With `kavka.quorum.auto.found.enable`, the first controller asks the others before it formats a new disk.
//!
//! The first controller is the one that `controller.quorum.bootstrap.servers` names first. A blank controller
//! has never been part of a quorum. By the answers, the first controller (`raft/founding.rs`):
//!
//! - joins the existing quorum, if any other controller is not blank;
//! - founds a quorum with all controllers as voters, if all others are blank;
//! - otherwise waits for the silent ones, and opens no port meanwhile.

use std::time::{Duration, Instant};

use futures_util::future::join_all;

use super::{CliError, scram};
use kavka_api::cluster::founding::{add_question, answer_in};
use kavka_client::{Address, Connector, api_versions_request};
use kavka_cluster_client::{ClientSettings, Cluster, ClusterResult, Route};
use kavka_concepts::ids::generate_directory_id;
use kavka_config::KafkaConfig;
use kavka_io::signals::StopSignals;
use kavka_protocol::messages::ApiVersionsResponse;
use kavka_raft::ReplicaKey;
use kavka_raft::founding::{Founding, QuorumPast};
use kavka_server::formatting::{DynamicVoter, FormatOptions, InitialControllers};
use kavka_server::sasl::scram_login_to_controllers;
use kavka_server::security::own_connector;
use kavka_telemetry::{info, warn};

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
    add_own_scram_user(config, options)?;
    let would_join = options.initial_controllers == InitialControllers::None;
    if would_join && is_first_controller(config)? {
        let own = ReplicaKey::new(config.node_id, generate_directory_id(&mut kavka_io::random));
        options.initial_controllers = initial_controllers(config, &options.cluster_id, own)?;
    }
    Ok(())
}

/// The SCRAM user with which this node logs in to controllers goes into the first records. Nobody can make it
/// before there is a quorum, and `--add-scram` would show its password to `ps`.
fn add_own_scram_user(config: &KafkaConfig, options: &mut FormatOptions) -> Result<(), CliError> {
    let Some((mechanism, name, password)) = scram_login_to_controllers(config)? else {
        return Ok(());
    };
    let own = scram::with_password(mechanism, &name, &password, kavka_io::random)?;
    let users = &mut options.scram_users;
    let is_given = users
        .iter()
        .any(|user| user.name == own.name && user.mechanism == own.mechanism);
    if !is_given {
        users.push(own);
    }
    Ok(())
}

pub(super) fn initial_controllers(
    config: &KafkaConfig,
    cluster_id: &str,
    own: ReplicaKey,
) -> Result<InitialControllers, CliError> {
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
        // The node takes this listener over, so that no signal is lost until it has started.
        stop.keep_for_the_node();
        others
    })?;
    let Some(others) = others else {
        info!("another controller has been part of a quorum, so this one joins that quorum");
        return Ok(InitialControllers::None);
    };
    let voters = voters(config, [own].into_iter().chain(others))?;
    info!("no other controller has been part of a quorum, so this one founds it");
    Ok(InitialControllers::Voters(voters))
}

/// True if the first bootstrap server is this node's advertised controller listener. The hosts are compared
/// as text, because a DNS look-up could make two nodes take themselves for the first.
///
/// Fails if no server is this node. That mistake must be found now: once its disk is formatted, the first
/// controller would not ask the others again.
pub(super) fn is_first_controller(config: &KafkaConfig) -> Result<bool, CliError> {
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
    // The first server is this node.
    let others = config.controller_quorum_bootstrap_servers.iter().skip(1);
    let others: Vec<Address> = others.map(|(host, port)| Address::new(host, *port)).collect();
    let connector = Connector::new(config.node_id.to_string(), TIMEOUT);
    let connector = own_connector(config, config.controller_listener_name(), connector)?;
    info!("this disk is new; the first controller asks the others whether there is a quorum");
    let (mut last_silence, mut next_warning) = (Instant::now(), Instant::now() + WARNING_INTERVAL);
    loop {
        let responses = join_all(others.iter().map(|address| ask(address, &connector))).await;
        let mut answers = Vec::new();
        for (address, response) in others.iter().zip(&responses) {
            match response {
                Ok(response) => answers.push(Some(past_in(response, address, cluster_id)?)),
                Err(_) => answers.push(None),
            }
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
                warn!("no quorum is founded until every controller has answered: {error}");
            }
        }
    }
}

/// Reads from a controller's response whether it is blank. Fails if it belongs to another cluster.
fn past_in(
    response: &ApiVersionsResponse,
    address: &Address,
    cluster_id: &str,
) -> Result<QuorumPast, CliError> {
    // Apache Kafka does not know the question, and counts as a member of a quorum.
    let Some((past, id)) = answer_in(response) else {
        return Ok(QuorumPast::Member);
    };
    if id != cluster_id {
        refuse!("The controller at {address} has the cluster id {id:?}, but this one has {cluster_id}.");
    }
    Ok(past)
}

/// The question travels as a tagged field of kavka's in ApiVersions.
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
    let mut voters: Vec<DynamicVoter> = Vec::new();
    for (key, (host, port)) in keys.zip(&config.controller_quorum_bootstrap_servers) {
        let has_valid_unique_id = key.id >= 0 && voters.iter().all(|voter| voter.id != key.id);
        let directory_id = match key.directory_id {
            Some(directory_id) if has_valid_unique_id => directory_id,
            _ => refuse!(
                "Each entry of controller.quorum.bootstrap.servers must lead to a controller of its own, but \
                 {host}:{port} leads to node {} again.",
                key.id
            ),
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
