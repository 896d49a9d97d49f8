//! `kafka-broker-api-versions.sh`, and the list of versions that `kafka-cluster.sh api-versions` shares.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use serde_json::{Value, json};

use kavka_cluster_client::{Cluster, ClusterError, ClusterResult, Node, Route};
use kavka_config::java::java_order::{DEFAULT_CAPACITY, java_hash, sort_by_hash};
use kavka_protocol::ApiKey;
use kavka_protocol::messages::ApiVersionsResponse;
use kavka_protocol::messages::api_versions_response::ApiVersion;
use kavka_shell::connection::broker_flags;
use kavka_shell::java_style::joined;
use kavka_shell::{Call, Syntax, Tool, ToolResult};

pub(super) const TOOL: Tool = Tool {
    name: "broker-api-versions",
    classes: &[
        "org.apache.kafka.tools.BrokerApiVersionsCommand",
        "kafka.admin.BrokerApiVersionsCommand",
    ],
    summary: "lists the versions of requests that each broker serves",
    syntax: Syntax::Jopt,
    old_spellings: &[],
    has_json: true,
    flags: |command| command.args(broker_flags()),
    main: |call| Box::pin(run(call)),
};

/// Java's `Boolean.hashCode(false)`, which stands for `isFenced` in the hash of a node.
const HASH_OF_FALSE: u32 = 1237;

type Answer = (Node, ClusterResult<ApiVersionsResponse>);

async fn run(call: &Call) -> ToolResult {
    let mut properties = call.client_properties()?;
    // Health checks run this tool, and Kafka's gives up at its first failure instead of trying for a minute.
    // So the search for the brokers gets 2 seconds, and the one request to each broker 5.
    properties.set_if_absent("request.timeout.ms", 5000);
    properties.set_if_absent("default.api.timeout.ms", 2000);
    let cluster = call.cluster_with(&properties)?;
    print_as_broker_tool(call, ask_each(&cluster, cluster.nodes().await?).await);
    Ok(())
}

/// Asks each node once.
pub(super) async fn ask_each(cluster: &Cluster, nodes: Vec<Node>) -> Vec<Answer> {
    let ask = async |node: &Node| {
        cluster
            .only_at(node.address.clone())
            .api_versions(Route::Any)
            .await
    };
    let answers = join_all(nodes.iter().map(ask)).await;
    nodes.into_iter().zip(answers).collect()
}

fn print_as_broker_tool(call: &Call, mut answers: Vec<Answer>) {
    sort_by_hash(&mut answers, DEFAULT_CAPACITY, |(node, _)| node_hash(node));
    print(call, answers, |error| match error {
        ClusterError::Unanswered(_) => "org.apache.kafka.common.errors.DisconnectException".to_owned(),
        _ => error.java_text(),
    });
}

/// A node that has not answered gets a line with `error_text`.
pub(super) fn print(call: &Call, answers: Vec<Answer>, error_text: fn(&ClusterError) -> String) {
    let mut documents = Vec::new();
    for (node, answer) in answers {
        if let Err(error) = &answer {
            call.out
                .problem_on_stderr(&format!("Cannot ask node {}: {error}", node.id));
        }
        if call.out.is_json() {
            documents.push(node_json(&node, &answer));
            continue;
        }
        let versions = match &answer {
            Ok(response) => versions_text(&response.api_keys),
            Err(error) => format!("ERROR: {}", error_text(error)),
        };
        let Node { id, address, rack } = &node;
        let (host, port, rack) = (&address.host, address.port, rack.as_deref().unwrap_or("null"));
        call.out.line(&format!(
            "{host}:{port} (id: {id} rack: {rack} isFenced: false) -> {versions}"
        ));
    }
    if call.out.is_json() {
        documents.sort_by_key(|node| node["id"].as_i64());
        call.out.json(&json!({ "nodes": documents }));
    }
}

fn node_json(node: &Node, answer: &ClusterResult<ApiVersionsResponse>) -> Value {
    let (apis, error) = match answer {
        Ok(response) => (
            Some(Value::from_iter(response.api_keys.iter().map(api_json))),
            None,
        ),
        Err(error) => (None, Some(error.to_string())),
    };
    json!({
        "id": node.id, "host": node.address.host, "port": node.address.port, "rack": node.rack,
        "apis": apis, "error": error,
    })
}

/// Java's `Node.hashCode`, which decides the order in which Kafka's tool prints the nodes.
fn node_hash(node: &Node) -> u32 {
    let fields = [
        java_hash(&node.address.host),
        node.id.cast_unsigned(),
        node.address.port.into(),
        node.rack.as_deref().map_or(0, java_hash),
        HASH_OF_FALSE,
    ];
    fields
        .into_iter()
        .fold(1, |hash, field| hash.wrapping_mul(31).wrapping_add(field))
}

fn api_json(api: &ApiVersion) -> Value {
    let name = ApiKey::from_code(api.api_key).map(ApiKey::name);
    json!({
        "key": api.api_key, "name": name, "min_version": api.min_version,
        "max_version": api.max_version,
    })
}

fn versions_text(offered: &[ApiVersion]) -> String {
    // Each API of a broker begins as unsupported, and the offered ones then replace their lines.
    let of_clients = ApiKey::all().filter(|key| key.info().on_broker);
    let unsupported = |key: ApiKey| (key.code(), format!("{}({}): UNSUPPORTED", key.name(), key.code()));
    let mut lines: BTreeMap<i16, String> = of_clients.map(unsupported).collect();
    lines.extend(offered.iter().map(|api| (api.api_key, api_text(api))));
    format!("(\n\t{}\n)", joined(lines.values(), ",\n\t"))
}

fn api_text(api: &ApiVersion) -> String {
    let (code, min, max) = (api.api_key, api.min_version, api.max_version);
    let range = if min == max {
        min.to_string()
    } else {
        format!("{min} to {max}")
    };
    let Some(known) = ApiKey::from_code(code).map(ApiKey::info) else {
        return format!("UNKNOWN({code}): {range}");
    };
    let verdict = if known.max_version < min {
        "unusable: node too new".to_owned()
    } else if max < known.min_version {
        "unusable: node too old".to_owned()
    } else {
        format!("usable: {}", max.min(known.max_version))
    };
    format!("{}({code}): {range} [{verdict}]", known.name)
}

#[cfg(test)]
mod api_versions_test {
    use super::*;

    #[test]
    fn versions_of_other_releases_are_judged() {
        for (key, min, max, expected) in [
            (0, 0, 2, "Produce(0): 0 to 2 [unusable: node too old]"),
            (64, 0, 9, "UnregisterBroker(64): 0 to 9 [usable: 0]"),
            (64, 1, 1, "UnregisterBroker(64): 1 [unusable: node too new]"),
            (999, 0, 1, "UNKNOWN(999): 0 to 1"),
        ] {
            let api = ApiVersion::default().with_api_key(key).with_min_version(min);
            assert_eq!(api_text(&api.with_max_version(max)), expected);
        }
    }
}
