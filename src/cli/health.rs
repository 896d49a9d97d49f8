//! `kavka health`: asks a node as a client would, and tells by the exit code whether it serves.

use std::ffi::OsString;
use std::time::Duration;

use clap::Command;

use super::basic_command::BasicCommand;
use super::{CliError, command_config, docker, running_nodes};
use kavka_client::{Address, ClientError, Connector, api_versions_request};
use kavka_cluster_client::{ClientSettings, Cluster, ClusterError, ClusterResult, Route};
use kavka_concepts::HealthQuestion;
use kavka_config::listeners::SecurityProtocol;
use kavka_config::{KafkaConfig, ProcessRole};
use kavka_protocol::{ApiKey, ErrorCode};
use kavka_server::security::own_connector;
use kavka_shell::Flags;
use kavka_shell::connection::cluster_of_profile;
use kavka_shell::flags::{switch, value};

const CLIENT_ID: &str = "kavka-health";
const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) const COMMAND: BasicCommand = BasicCommand {
    name: "health",
    summary: "checks that a node serves",
    flags,
    main: run,
};

fn flags(command: Command) -> Command {
    let ready = "The node must also follow the quorum and be in sync for all its partitions that have a \
         leader. With several addresses, all must be ready. Wait for this between the nodes of a rolling \
         restart.";
    let local = "Asks the node that runs among this user's processes, however it was started. This is the image's \
                 health check, so it passes if no node runs and no variable describes one.";
    let profile = "Takes the addresses and the login from ~/.config/kavka/NAME.properties. --bootstrap-server \
                   can choose among these addresses.";
    let without_flags = "Without an address, it checks all roles of the node that the KAFKA_* variables describe, or \
                         else localhost:9092. Without --command-config, it asks that node with the node's own credentials.";
    command.after_help(without_flags).args([
        value(
            "bootstrap-server",
            "HOST:PORT,...",
            "Exits with 0 if one of these brokers is registered and unfenced.",
        ),
        value(
            "bootstrap-controller",
            "HOST:PORT,...",
            "Exits with 0 if one of these controllers has a quorum.",
        ),
        switch("ready", ready),
        switch("local", local),
        command_config::flag(),
        value("profile", "NAME", profile).conflicts_with_all(["command-config", "local"]),
    ])
}

fn run(flags: &Flags, arguments: &[OsString]) -> Result<(), CliError> {
    let nodes = named_nodes(flags)?;
    let (is_local, client_settings) = (flags.has("local"), flags.last_path("command-config"));
    let mut question = HealthQuestion::default();
    question.must_be_ready = flags.has("ready");
    // A probe must ask its own node, so neither `KAVKA_PROFILE` nor the default profile applies.
    if let Some(name) = flags.text("profile")? {
        return check_profile(name, nodes, question);
    }
    let connector = Connector::new(CLIENT_ID, TIMEOUT);
    let mut connector = command_config::apply(client_settings.as_deref(), connector)?;
    if !nodes.is_empty() {
        return check_nodes(nodes, &connector, question);
    }
    let config = match is_local {
        true => local_node(arguments)?,
        false => node_of_variables(&super::environment().collect())?,
    };
    let node = match config {
        Some(config) => {
            let (role, listener_name, address) = own_listener(&config)?;
            if client_settings.is_none() {
                connector = own_connector(&config, listener_name, connector)?;
            }
            // Only one listener is asked, so its answer must speak for the node's other role too.
            question.covers_all_roles = true;
            (role, address)
        }
        None if is_local && question.must_be_ready => refuse!("no node runs here"),
        // A container that runs only tools has the image's health check too. That must pass, because `docker
        // compose up --wait` waits for it.
        None if is_local => return super::print("No node runs here, and no variable describes one.\n"),
        None => (ProcessRole::Broker, Address::new("localhost", 9092)),
    };
    check_nodes(vec![node], &connector, question)
}

fn check_profile(
    name: &str,
    chosen: Vec<(ProcessRole, Address)>,
    question: HealthQuestion,
) -> Result<(), CliError> {
    let cluster = cluster_of_profile(name, CLIENT_ID)?;
    let settings = cluster.settings();
    let role = match settings.uses_controllers {
        true => ProcessRole::Controller,
        false => ProcessRole::Broker,
    };
    let all = Vec::from_iter(settings.bootstrap.iter().map(|address| (role, address.clone())));
    // The credentials of a profile must never go to another cluster.
    if let Some((_, address)) = chosen
        .iter()
        .find(|(_, address)| !settings.bootstrap.contains(address))
    {
        refuse!("{address} is not an address of the profile {name}; use --command-config for another node");
    }
    let nodes = if chosen.is_empty() { all } else { chosen };
    check_nodes(nodes, &settings.connector, question)
}

fn named_nodes(flags: &Flags) -> Result<Vec<(ProcessRole, Address)>, CliError> {
    let mut nodes = Vec::new();
    for address in super::addresses(flags, "bootstrap-server")? {
        nodes.push((ProcessRole::Broker, address));
    }
    for address in super::addresses(flags, "bootstrap-controller")? {
        nodes.push((ProcessRole::Controller, address));
    }
    Ok(nodes)
}

/// The node that the KAFKA_* variables describe, or `None` without variables. The image's default node, which
/// has both roles, is not assumed then, because any other node may listen at the default port.
fn node_of_variables(variables: &docker::Settings) -> Result<Option<KafkaConfig>, CliError> {
    let described = docker::described_node(variables)?.filter(|node| !node.is_default);
    Ok(described.map(|node| node.config))
}

/// The node among this user's processes, or else the one that the variables say will start. This process
/// takes on a running node's environment and working directory, so that it finds the node's credentials.
fn local_node(arguments: &[OsString]) -> Result<Option<KafkaConfig>, CliError> {
    let own: docker::Settings = super::environment().collect();
    let Some(mut node) = running_nodes::find()?.into_iter().next() else {
        return node_of_variables(&own);
    };
    // If the node has variables that differ from this process's, such as those of a start script, the command
    // starts anew with them. `restart_with` replaces the process, and returns only if that fails.
    node.environment
        .retain(|name, value| !name.is_empty() && own.get(name) != Some(&*value));
    if !node.environment.is_empty() {
        return Err(docker::restart_with(&node.environment, "health", arguments));
    }
    if let Some(folder) = &node.working_directory {
        std::env::set_current_dir(folder)?;
    }
    Ok(Some(KafkaConfig::from_properties(node.properties?)?))
}

/// Passes if one of the nodes does. With `--ready` all must, because a rolling restart must not go on just
/// because another node is ready.
fn check_nodes(
    nodes: Vec<(ProcessRole, Address)>,
    connector: &Connector,
    question: HealthQuestion,
) -> Result<(), CliError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let mut failures = Vec::new();
    for (role, address) in nodes {
        let mut settings = ClientSettings::without_bootstrap(connector.clone(), TIMEOUT);
        settings.uses_controllers = role == ProcessRole::Controller;
        let node = Cluster::new(settings)
            .only_at(address.clone())
            .with_wording(no_response);
        let checked = match role {
            ProcessRole::Broker => runtime.block_on(check_broker(&node)),
            ProcessRole::Controller => runtime.block_on(check_controller(&node)),
        };
        let checked = checked.and_then(|()| runtime.block_on(check_node_itself(&node, question)));
        match checked {
            Ok(()) if question.must_be_ready => {}
            Ok(()) => return Ok(()),
            Err(CliError(reason)) => failures.push(format!("{address}: {reason}")),
        }
    }
    if failures.is_empty() {
        return Ok(());
    }
    Err(CliError(failures.join("; ")))
}

/// Chooses a broker listener without security, or else the listener for which the node itself has
/// credentials: the inter-broker listener of a broker, or the controller listener of any other node. Returns
/// the role that answers there, the listener's name, and its address.
pub(super) fn own_listener(config: &KafkaConfig) -> Result<(ProcessRole, &str, Address), CliError> {
    let (role, name, advertised) = match config.is_broker() {
        true => (
            ProcessRole::Broker,
            &*config.inter_broker_listener_name,
            &config.advertised_broker_listeners,
        ),
        false => (
            ProcessRole::Controller,
            config.controller_listener_name(),
            &config.advertised_controller_listeners,
        ),
    };
    let plain = config
        .broker_listeners()
        .find(|each| each.security_protocol == SecurityProtocol::Plaintext);
    let Some(listener) = plain.or(config.listeners.iter().find(|each| each.listener_name == name)) else {
        refuse!("the node has no listener {name}");
    };
    // A secured listener is asked by its advertised host, because certificates and Kerberos principals are
    // made out to that.
    let is_secured = listener.security_protocol != SecurityProtocol::Plaintext;
    let endpoint = match advertised.iter().find(|each| each.listener_name == name) {
        Some(advertised) if is_secured => advertised,
        _ => listener,
    };
    let host = match endpoint.host.as_str() {
        "" | "0.0.0.0" | "::" => "localhost",
        host => host,
    };
    Ok((role, &listener.listener_name, Address::new(host, listener.port)))
}

async fn check_broker(node: &Cluster) -> Result<(), CliError> {
    // An empty list asks for the brokers only, so nothing is created. The request allows creation only
    // because the oldest versions of Metadata cannot forbid it.
    let Some(metadata) = if_served(node.metadata_creating(&[]).await)? else {
        refuse!("this is a controller's port; give a broker's port, or use --bootstrap-controller");
    };
    if metadata.brokers.is_empty() {
        refuse!("no broker is registered and unfenced");
    }
    Ok(())
}

async fn check_controller(node: &Cluster) -> Result<(), CliError> {
    // This sends DescribeCluster. A refusal is judged further down, once it is known that this is a
    // controller's port.
    let described = match node.registrations().await {
        Ok(registrations) => Ok(registrations),
        Err(ClusterError::Api(refusal)) => Err(refusal.code),
        Err(ClusterError::Unsupported { .. }) => refuse!("the node does not serve DescribeCluster"),
        Err(error) => return Err(error.into()),
    };
    let versions = node.handshake(Route::Any).await?;
    let is_controller = versions
        .api_keys
        .iter()
        .any(|api| api.api_key == ApiKey::Vote.code());
    if !is_controller {
        refuse!("this is a broker's port; give a controller's port, or use --bootstrap-server");
    }
    let has_quorum = match described {
        // Controllers describe the cluster only from metadata.version 3.7 on, and only to a client that may
        // alter it. Otherwise finalized features show that a quorum has formed.
        Err(ErrorCode::UnsupportedVersion | ErrorCode::ClusterAuthorizationFailed) => {
            versions.finalized_features_epoch > 0
        }
        Err(_) => false,
        Ok(registrations) => registrations.controller_id.is_some(),
    };
    if !has_quorum {
        refuse!("the controller answers, but knows no active controller");
    }
    Ok(())
}

/// Asks the node for its own verdict, by a tagged field of kavka's in ApiVersions. Apache Kafka does not
/// answer that, so for it the other checks must do.
async fn check_node_itself(node: &Cluster, question: HealthQuestion) -> Result<(), CliError> {
    let request = |_| question.add_to(api_versions_request());
    let response = if_served(node.call(Route::Any, request, Ok).await)?;
    match response.as_ref().and_then(HealthQuestion::answer_in) {
        None if question.must_be_ready => refuse!(
            "the node does not say whether it is ready; for Apache Kafka, use `kavka check --wait-in-sync`"
        ),
        None => Ok(()),
        Some(verdict) => verdict.map_err(CliError),
    }
}

/// Returns `None` if the listener does not serve the request.
fn if_served<T>(result: ClusterResult<T>) -> ClusterResult<Option<T>> {
    match result {
        Err(ClusterError::Unsupported { .. }) => Ok(None),
        result => result.map(Some),
    }
}

/// Words a request that got no response. It leaves the address out, because `check_nodes` puts that in front.
fn no_response(_: &Address, error: &ClientError) -> String {
    let ended = |source: &dyn std::fmt::Display| {
        format!(
            "the connection ended ({source}); a secured listener needs --command-config with its security.protocol, or --profile"
        )
    };
    match error {
        ClientError::Connect { source, .. } => source.to_string(),
        ClientError::HandshakeFailed { reason, .. } => format!("the TLS handshake failed: {reason}"),
        ClientError::TimedOut => format!("no answer within {TIMEOUT:?}"),
        ClientError::Disconnected { source, .. } => ended(source),
        ClientError::OtherProtocol { protocol, .. } => ended(protocol),
        _ => error.to_string(),
    }
}

#[cfg(test)]
mod health_test {
    use std::io::{Read, Write};
    use std::net::TcpListener;

    use bytes::BytesMut;

    use super::*;
    use kavka_protocol::Encodable;
    use kavka_protocol::messages::api_versions_response::ApiVersion;
    use kavka_protocol::messages::metadata_response::MetadataResponseBroker;
    use kavka_protocol::messages::{
        ApiVersionsResponse, BrokerId, DescribeClusterResponse, MetadataResponse,
    };

    /// A listener that answers each connection's requests with the given bodies.
    fn server(bodies: Vec<Vec<u8>>) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            for body in bodies {
                let mut size = [0; 4];
                stream.read_exact(&mut size).unwrap();
                let mut request = vec![0; u32::from_be_bytes(size) as usize];
                stream.read_exact(&mut request).unwrap();
                let mut frame = ((body.len() + 4) as u32).to_be_bytes().to_vec();
                // The response repeats the request's correlation id.
                frame.extend_from_slice(&request[4..8]);
                frame.extend_from_slice(&body);
                stream.write_all(&frame).unwrap();
            }
            // A node leaves it to the client to close the connection.
            let _ = stream.read(&mut [0]);
        });
        address
    }

    fn encoded(message: &impl Encodable, version: i16) -> Vec<u8> {
        let mut buffer = BytesMut::new();
        message.encode(&mut buffer, version).unwrap();
        buffer.to_vec()
    }

    fn versions(keys: &[ApiKey]) -> Vec<u8> {
        let offer = |key: &ApiKey| ApiVersion::default().with_api_key(key.code()).with_max_version(1);
        encoded(
            &ApiVersionsResponse::default().with_api_keys(keys.iter().map(offer).collect()),
            4,
        )
    }

    fn health(flag: &str, address: &str) -> Result<(), CliError> {
        COMMAND.run(&[format!("--bootstrap-{flag}={address}").into()])
    }

    #[test]
    fn node_with_a_broker_is_healthy() {
        let broker = MetadataResponseBroker::default().with_node_id(BrokerId(1));
        let metadata = MetadataResponse::default().with_brokers(vec![broker]);
        health(
            "server",
            &server(vec![versions(&[ApiKey::Metadata]), encoded(&metadata, 1)]),
        )
        .unwrap();
    }

    #[test]
    fn controller_is_healthy_if_it_knows_the_active_one() {
        for (active, is_healthy) in [(2, true), (-1, false)] {
            let cluster = DescribeClusterResponse::default().with_controller_id(BrokerId(active));
            // The header of a flexible response ends with a count of tagged fields.
            let cluster = [vec![0], encoded(&cluster, 1)].concat();
            let bodies = vec![versions(&[ApiKey::Vote, ApiKey::DescribeCluster]), cluster];
            assert_eq!(health("controller", &server(bodies)).is_ok(), is_healthy);
        }
    }

    #[test]
    fn node_without_brokers_or_with_nonsense_is_not() {
        let message = |bodies| health("server", &server(bodies)).unwrap_err().0;
        let metadata = encoded(&MetadataResponse::default(), 1);
        assert!(
            message(vec![versions(&[ApiKey::Metadata]), metadata])
                .ends_with("no broker is registered and unfenced")
        );
        assert!(message(vec![versions(&[ApiKey::Vote])]).contains("a controller's port"));
        assert!(message(vec![vec![1]]).contains("the response is invalid"));
        assert!(health("server", "127.0.0.1").is_err());
    }

    #[test]
    fn node_that_does_not_know_the_question_is_healthy_but_never_ready() {
        let broker = MetadataResponseBroker::default().with_node_id(BrokerId(1));
        let metadata = encoded(&MetadataResponse::default().with_brokers(vec![broker]), 1);
        let offer = |key: ApiKey, max| {
            ApiVersion::default()
                .with_api_key(key.code())
                .with_max_version(max)
        };
        let offers = vec![offer(ApiKey::Metadata, 1), offer(ApiKey::ApiVersions, 4)];
        let versions = encoded(&ApiVersionsResponse::default().with_api_keys(offers), 4);
        let kafka = || server(vec![versions.clone(), metadata.clone(), versions.clone()]);
        health("server", &kafka()).unwrap();
        let refusal = COMMAND.run(&["--ready".into(), format!("--bootstrap-server={}", kafka()).into()]);
        assert!(
            refusal
                .unwrap_err()
                .0
                .contains("does not say whether it is ready")
        );
    }

    #[test]
    fn without_variables_only_the_broker_is_asked() {
        assert!(node_of_variables(&docker::Settings::default()).unwrap().is_none());
    }

    #[test]
    fn nobody_listening_is_not_healthy() {
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        assert!(health("server", &address.to_string()).is_err());
    }
}
