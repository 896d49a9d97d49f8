//! `kafka-cluster.sh`: the id of the cluster, and the nodes that are registered in it.

use clap::Command;
use serde_json::{Value, json};

use super::{api_versions, required_number};
use kavka_cluster_client::admin::registrations::Registration;
use kavka_cluster_client::{Cluster, ClusterError, Node};
use kavka_config::java::java_order::{DEFAULT_CAPACITY, sort_by_hash};
use kavka_protocol::ErrorCode;
use kavka_shell::connection::{broker_flags, controller_flag};
use kavka_shell::flags::{switch, value};
use kavka_shell::table::padded;
use kavka_shell::{Call, Syntax, Tool, ToolResult, misuse, say};

pub(super) const TOOL: Tool = Tool {
    name: "cluster",
    classes: &["org.apache.kafka.tools.ClusterTool", "kafka.tools.ClusterTool"],
    summary: "shows the cluster's id and nodes, and unregisters nodes",
    syntax: Syntax::Argparse,
    old_spellings: &[("config", "command-config")],
    has_json: true,
    flags,
    main: |call| Box::pin(run(call)),
};

fn flags(command: Command) -> Command {
    let id = value("id", "ID", "The id of the node.").short('i').required(true);
    command
        .args(broker_flags())
        .arg(controller_flag().short('C'))
        .mut_arg("bootstrap-server", |flag| flag.short('b'))
        .mut_arg("command-config", |flag| flag.short('c'))
        .subcommand_required(true)
        .subcommands([
            Command::new("cluster-id").about("Prints the id of the cluster."),
            Command::new("unregister")
                .about("Removes the registration of a broker that is gone for good.")
                .arg(&id),
            Command::new("unregister-controller")
                .about("Removes the registration of a controller that is not a voter.")
                .arg(id),
            Command::new("list-endpoints")
                .about("Lists the brokers, or with --bootstrap-controller the controllers.")
                .arg(switch(
                    "include-fenced-brokers",
                    "Also lists brokers that are fenced.",
                )),
            Command::new("api-versions").about("Lists the versions of requests that each node serves."),
        ])
}

async fn run(call: &Call) -> ToolResult {
    let cluster = call.cluster()?;
    match call.flags.subcommand().unwrap_or_default() {
        "cluster-id" => {
            let id = cluster.registrations().await?.cluster_id;
            match call.out.is_json() {
                true => call.out.json(&json!({ "cluster_id": id })),
                false => say!(call, "Cluster ID: {id}"),
            }
            Ok(())
        }
        "list-endpoints" => list_endpoints(call, &cluster).await,
        "api-versions" => {
            let registrations = cluster.registrations().await?.nodes;
            let mut nodes: Vec<Node> = registrations
                .into_iter()
                .map(|registration| registration.node)
                .collect();
            nodes.sort_by_key(|node| node.id);
            let answers = api_versions::ask_each(&cluster, nodes).await;
            api_versions::print(call, answers, ClusterError::java_text);
            Ok(())
        }
        // What is left is `unregister`, for a broker, and `unregister-controller`.
        subcommand => unregister(call, &cluster, subcommand == "unregister").await,
    }
}

async fn unregister(call: &Call, cluster: &Cluster, is_broker: bool) -> ToolResult {
    let id = required_number(call, "id")?;
    cluster.make_first_contact().await?;
    let is_running = is_broker && is_listed_as_running(cluster, id).await;
    let (role, result) = match is_broker {
        true => ("Broker", cluster.unregister_broker(id).await),
        false => ("Controller", cluster.unregister_controller(id).await),
    };
    match result {
        Ok(()) => {
            say!(call, "{role} {id} is no longer registered.");
            if is_running {
                call.out.note(&format!(
                    "Warning: broker {id} is running, or was a moment ago. It must be restarted to register \
                     again."
                ));
            }
            // This waits until the nodes have applied the change.
            cluster.settle().await;
        }
        Err(error) if error.code() == ErrorCode::UnsupportedVersion => {
            let role = role.to_lowercase();
            call.out.problem(&format!(
                "The target cluster does not support the {role} unregistration API."
            ));
        }
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

/// A client of the controllers cannot tell whether a broker runs, because they list no brokers.
async fn is_listed_as_running(cluster: &Cluster, broker_id: i32) -> bool {
    if cluster.settings().uses_controllers {
        return false;
    }
    let nodes = cluster.nodes().await;
    nodes.is_ok_and(|nodes| nodes.iter().any(|node| node.id == broker_id))
}

async fn list_endpoints(call: &Call, cluster: &Cluster) -> ToolResult {
    let wants_fenced = call.flags.has("include-fenced-brokers");
    let of_controllers = cluster.settings().uses_controllers;
    if wants_fenced && of_controllers {
        misuse!("The option --include-fenced-brokers is only supported with --bootstrap-server option");
    }
    let registrations = match wants_fenced {
        true => cluster.registrations_with_fenced().await?,
        false => cluster.registrations().await?,
    };
    // A broker that is too old to list fenced brokers has answered without them. The first message is
    // Kafka's.
    if wants_fenced && !registrations.includes_fenced {
        call.out
            .problem("Attempted to write a non-default includeFencedBrokers at version 1");
        call.out
            .note("Brokers list the fenced ones only from Apache Kafka 4.0 on.");
        return Ok(());
    }
    let nodes = registrations.nodes;
    let endpoint_type = if of_controllers { "controller" } else { "broker" };
    if call.out.is_json() {
        let endpoints = nodes.iter().map(|Registration { node, is_fenced }| {
            json!({
                "id": node.id, "host": node.address.host, "port": node.address.port, "rack": node.rack,
                "is_fenced": is_fenced, "endpoint_type": endpoint_type,
            })
        });
        call.out
            .json(&json!({ "endpoints": Value::from_iter(endpoints) }));
    } else {
        print_endpoints(call, nodes, endpoint_type, of_controllers);
    }
    Ok(())
}

/// The order and the widths are those of Kafka's tool, which prints a hash map by id. Controllers get no
/// column for the state.
fn print_endpoints(call: &Call, mut nodes: Vec<Registration>, endpoint_type: &str, of_controllers: bool) {
    sort_by_hash(&mut nodes, DEFAULT_CAPACITY, |entry| {
        entry.node.id.cast_unsigned()
    });
    let hosts = nodes.iter().map(|entry| entry.node.address.host.chars().count());
    let racks = nodes
        .iter()
        .filter_map(|entry| Some(entry.node.rack.as_ref()?.chars().count()));
    let (host_width, rack_width) = (hosts.max().unwrap_or(100), racks.max().unwrap_or(10));
    let print = |[id, host, port, rack, state, endpoint_type]: [&str; 6]| {
        let state = if of_controllers {
            String::new()
        } else {
            format!("{state:10} ")
        };
        let (host, rack) = (padded(host, host_width), padded(rack, rack_width));
        say!(call, "{id:10} {host} {port:10} {rack} {state}{endpoint_type:15}");
    };
    print(["ID", "HOST", "PORT", "RACK", "STATE", "ENDPOINT_TYPE"]);
    for Registration { node, is_fenced } in &nodes {
        let (id, port) = (node.id.to_string(), node.address.port.to_string());
        let state = if *is_fenced { "fenced" } else { "unfenced" };
        print([
            &id,
            &node.address.host,
            &port,
            node.rack.as_deref().unwrap_or("null"),
            state,
            endpoint_type,
        ]);
    }
}
