//! `kafka-metadata-quorum.sh`: its command line, and the changes of voters.

use std::path::Path;

use clap::Command;
use uuid::Uuid;

use super::{quorum_description, required_number};
use kavka_client::Address;
use kavka_cluster_client::{ClusterError, Properties};
use kavka_concepts::ids::{parse_directory_id, uuid_text};
use kavka_concepts::meta_properties::{META_PROPERTIES_NAME, MetaProperties};
use kavka_config::listeners::{SecurityProtocol, parse_endpoints};
use kavka_protocol::ErrorCode;
use kavka_shell::connection::{broker_flags, controller_flag};
use kavka_shell::files::read_text;
use kavka_shell::flags::{switch, value};
use kavka_shell::java_style::joined;
use kavka_shell::{Call, Syntax, Tool, ToolError, ToolResult, fail, misuse, say};

pub(super) const TOOL: Tool = Tool {
    name: "metadata-quorum",
    classes: &[
        "org.apache.kafka.tools.MetadataQuorumCommand",
        "kafka.admin.MetadataQuorumCommand",
    ],
    summary: "describes the quorum of controllers, and adds and removes voters",
    syntax: Syntax::Argparse,
    old_spellings: &[],
    has_json: true,
    flags,
    main: |call| Box::pin(run(call)),
};

const WRONG_FILE_HINT: &str = "Is this a valid controller configuration file?";

fn flags(command: Command) -> Command {
    let dry_run = switch("dry-run", "Only prints what would be done.");
    command
        .args(broker_flags())
        .arg(controller_flag())
        .subcommand_required(true)
        .subcommands([
            Command::new("describe").about("Describes the quorum.").args([
                switch("status", "Prints a summary."),
                switch(
                    "replication",
                    "Prints the log end offset and the lag of each voter and observer.",
                ),
                switch(
                    "human-readable",
                    "With --replication, prints ages in place of timestamps.",
                ),
            ]),
            Command::new("add-controller")
                .about(
                    "Adds a running controller to the voters. Give its properties file as --command-config.",
                )
                .arg(&dry_run),
            Command::new("remove-controller")
                .about("Removes a controller from the voters.")
                .args([
                    value("controller-id", "ID", "The node id of the controller.")
                        .short('i')
                        .required(true),
                    value(
                        "controller-directory-id",
                        "ID",
                        "Its directory id, as describe prints it.",
                    )
                    .short('d')
                    .allow_hyphen_values(true)
                    .required(true),
                    switch("unregister", "Also removes its registration."),
                    dry_run,
                ]),
        ])
}

async fn run(call: &Call) -> ToolResult {
    match call.flags.subcommand().unwrap_or_default() {
        "describe" => quorum_description::describe(call).await,
        "add-controller" => add_controller(call).await,
        _ => remove_controller(call).await,
    }
}

async fn add_controller(call: &Call) -> ToolResult {
    let properties = call.client_properties()?;
    if !call.flags.has("command-config") {
        misuse!(
            "You must supply the configuration file of the controller you are adding when using \
             add-controller."
        );
    }
    let cluster = call.cluster_with(&properties)?;
    let (id, directory_id) = (controller_id(&properties)?, metadata_directory_id(&properties)?);
    let listeners = controller_listeners(&properties)?;
    let is_dry_run = call.flags.has("dry-run");
    if !is_dry_run {
        cluster.add_voter(id, directory_id, &listeners).await?;
        // This waits until the nodes have applied the change.
        cluster.settle().await;
    }
    let verb = if is_dry_run { "DRY RUN of adding" } else { "Added" };
    let endpoints = joined(
        listeners
            .iter()
            .map(|(name, address)| format!("{name}://{address}")),
        ", ",
    );
    let directory_id = uuid_text(directory_id);
    say!(
        call,
        "{verb} controller {id} with directory id {directory_id} and endpoints: {endpoints}"
    );
    Ok(())
}

fn controller_id(properties: &Properties) -> ToolResult<i32> {
    let roles = properties.text("process.roles").unwrap_or_default();
    match properties.number("node.id")? {
        None => fail!("node.id not found in configuration file. {WRONG_FILE_HINT}"),
        Some(..0) => fail!("node.id was negative in configuration file. {WRONG_FILE_HINT}"),
        Some(id) if roles.contains("controller") => Ok(id),
        Some(_) => {
            fail!("process.roles did not contain 'controller' in configuration file. {WRONG_FILE_HINT}")
        }
    }
}

fn metadata_directory_id(properties: &Properties) -> ToolResult<Uuid> {
    let Some(directory) = properties
        .text("metadata.log.dir")
        .or(entries(properties, "log.dirs").next())
    else {
        fail!("Neither metadata.log.dir nor log.dirs were found. {WRONG_FILE_HINT}");
    };
    let unreadable = |cause| {
        ToolError::Failed(format!(
            "Unable to read meta.properties from {directory}: {cause}"
        ))
    };
    let path = Path::new(directory).join(META_PROPERTIES_NAME);
    let text = read_text(&path.to_string_lossy()).map_err(|error| unreadable(error.to_string()))?;
    let stored = MetaProperties::parse(&text).map_err(unreadable)?;
    let missing = || ToolError::Failed(format!("No directory id found in {directory}"));
    stored.directory_id.ok_or_else(missing)
}

fn entries<'a>(properties: &'a Properties, key: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let entries = properties.text(key).unwrap_or_default().split(',');
    entries.map(str::trim).filter(|entry| !entry.is_empty())
}

fn controller_listeners(properties: &Properties) -> ToolResult<Vec<(String, Address)>> {
    let mut endpoints = Vec::new();
    // Of two endpoints with the same name, the first is taken below, so an advertised one wins.
    for key in ["advertised.listeners", "listeners"] {
        let texts: Vec<String> = entries(properties, key).map(str::to_owned).collect();
        // The parser wants a security protocol for each listener, but the quorum stores none. So each gets
        // PLAINTEXT, and the file need not name one.
        let names = texts.iter().filter_map(|entry| entry.split_once("://"));
        let protocols = names.map(|(name, _)| (name.to_uppercase(), SecurityProtocol::Plaintext));
        endpoints.extend(parse_endpoints(key, &texts, &protocols.collect())?);
    }
    let mut listeners = Vec::new();
    for name in entries(properties, "controller.listener.names").map(str::to_uppercase) {
        let Some(endpoint) = endpoints.iter().find(|endpoint| endpoint.listener_name == name) else {
            fail!("Cannot find information about controller listener name: {name}");
        };
        let host = if endpoint.host.is_empty() {
            "localhost"
        } else {
            &endpoint.host
        };
        let listener = (name, Address::new(host, endpoint.port));
        if !listeners.contains(&listener) {
            listeners.push(listener);
        }
    }
    if listeners.is_empty() {
        fail!("controller.listener.names was not found. {WRONG_FILE_HINT}");
    }
    Ok(listeners)
}

async fn remove_controller(call: &Call) -> ToolResult {
    let (cluster, id) = (call.cluster()?, required_number::<i32>(call, "controller-id")?);
    if id < 0 {
        misuse!("Invalid negative --controller-id: {id}");
    }
    let typed = call.flags.required("controller-directory-id")?;
    let Some(directory_id) = parse_directory_id(typed) else {
        misuse!(
            "Failed to parse --controller-directory-id: `{typed}` is not an id of 22 characters in base64."
        );
    };
    let controller = format!(
        "KRaft controller {id} with directory id {}",
        uuid_text(directory_id)
    );
    let unregisters = call.flags.has("unregister");
    if call.flags.has("dry-run") {
        say!(call, "DRY RUN of removing {controller}");
        if unregisters {
            say!(call, "DRY RUN of unregistering KRaft controller {id}");
        }
        return Ok(());
    }
    let with_advice = |step: &str, error: ClusterError| {
        ToolError::Failed(format!(
            "Failed to {step} {id}: {error}. To unregister the controller from the cluster, run \
             `kafka-cluster.sh unregister-controller --id {id}`."
        ))
    };
    if let Err(error) = cluster.remove_voter(id, directory_id).await {
        return Err(match error.code() {
            // The voter cannot be removed, but the user can still unregister the controller separately.
            ErrorCode::UnsupportedVersion | ErrorCode::VoterNotFound if unregisters => {
                with_advice("remove KRaft voter", error)
            }
            _ => error.into(),
        });
    }
    say!(call, "Removed {controller}");
    if unregisters {
        let result = cluster.unregister_controller(id).await;
        result.map_err(|error| with_advice("unregister controller", error))?;
        say!(call, "Unregistered KRaft controller {id}");
    }
    cluster.settle().await;
    Ok(())
}
