//! The tool `client-metrics`: the subscriptions that ask clients to push their metrics.
//!
//! After a change, `settle` waits briefly until all nodes know of it.

use std::collections::BTreeMap;

use clap::Command;
use serde_json::{Value, json};

use super::changes::entries;
use kavka_cluster_client::Cluster;
use kavka_cluster_client::admin::configs::{ConfigChange, ConfigEntry};
use kavka_concepts::ids::random_uuid;
use kavka_concepts::{ConfigResource, ConfigResourceType};
use kavka_config::java::java_order::sort_as_java_hash_map;
use kavka_shell::connection::broker_flags;
use kavka_shell::flags::{switch, value};
use kavka_shell::java_style::joined;
use kavka_shell::{Call, Flags, Syntax, Tool, ToolResult, misuse, say};

pub(super) const TOOL: Tool = Tool {
    name: "client-metrics",
    classes: &["org.apache.kafka.tools.ClientMetricsCommand"],
    summary: "lists, describes, changes and deletes subscriptions to the metrics of clients",
    syntax: Syntax::Jopt,
    old_spellings: &[],
    has_json: true,
    flags,
    main: |call| Box::pin(run(call)),
};

const KIND: ConfigResourceType = ConfigResourceType::ClientMetrics;

fn flags(command: Command) -> Command {
    let actions = [
        switch("list", "Prints the names of the subscriptions."),
        switch("describe", "Prints the configs of one subscription, or of all."),
        switch("alter", "Creates or changes a subscription."),
        switch("delete", "Deletes a subscription."),
        value("name", "NAME", "The subscription."),
    ];
    let configs = [
        switch("generate-name", "Generates a name."),
        value(
            "metrics",
            "PREFIX,...",
            "The metrics whose names have these prefixes, or * for all.",
        ),
        value("interval", "MS", "The time between two pushes."),
        value(
            "match",
            "KEY=PATTERN,...",
            "Only these clients. The keys are client_id, client_instance_id, client_software_name, \
             client_software_version, client_source_address and client_source_port.",
        ),
    ];
    command
        .args(actions.map(|flag| flag.help_heading("Actions")))
        .args(configs.map(|flag| flag.help_heading("For --alter, where an empty value restores the default")))
        .args(broker_flags())
}

async fn run(call: &Call) -> ToolResult {
    let action = call.flags.exactly_one(&["list", "describe", "alter", "delete"])?;
    check_flags(&call.flags, action)?;
    let cluster = call.cluster()?;
    let result = match action {
        "list" => list(call, &cluster).await,
        "describe" => describe(call, &cluster).await,
        "alter" => alter(call, &cluster).await,
        _ => delete(call, &cluster).await,
    };
    result.map_err(|error| {
        call.out
            .last_problem("Error while executing client metrics command : ", &error)
    })
}

fn check_flags(flags: &Flags, action: &str) -> ToolResult {
    if action == "alter" {
        flags.exactly_one(&["name", "generate-name"])?;
        if flags
            .text("interval")?
            .is_some_and(|text| !text.is_empty() && flags.milliseconds::<i32>("interval").is_err())
        {
            misuse!("Invalid interval value. Enter an integer, or leave empty to reset.");
        }
        return Ok(());
    }
    if action == "delete" && !flags.has("name") {
        misuse!("A client metrics resource name must be specified with --delete.");
    }
    // `exclude` fails if its first flag is used together with one of the others.
    flags.exclude("list", &["name"])?;
    flags.exclude(action, &["generate-name", "interval", "match", "metrics"])
}

async fn list(call: &Call, cluster: &Cluster) -> ToolResult {
    let mut names = cluster.list_config_resources(KIND).await?;
    if call.out.is_json() {
        names.sort();
        let subscriptions = Vec::from_iter(names.iter().map(|name| json!({ "name": name })));
        call.out.json(&json!({ "subscriptions": subscriptions }));
    } else {
        call.out.line(&names.join("\n"));
    }
    Ok(())
}

async fn describe(call: &Call, cluster: &Cluster) -> ToolResult {
    let wanted = call.flags.text("name")?;
    let mut names = cluster.list_config_resources(KIND).await?;
    names.retain(|name| wanted.is_none_or(|wanted| wanted == name));
    if let Some(name) = wanted
        && names.is_empty()
    {
        let text =
            format!("The client metric resource {name} doesn't exist and doesn't have dynamic config.");
        call.out.problem(&text);
    }
    let resources = Vec::from_iter(names.iter().map(|name| ConfigResource::new(KIND, name)));
    let mut described = cluster.describe_configs(&resources, None).await?;
    if call.out.is_json() {
        let mut subscriptions = Vec::new();
        for (resource, configs) in described {
            subscriptions.push(subscription_json(&resource.name, &configs?));
        }
        call.out.json(&json!({ "subscriptions": subscriptions }));
        return Ok(());
    }
    for resource in &resources {
        say!(call, "Client metrics configs for {} are:", resource.name);
        let mut configs = described.remove(resource).transpose()?.unwrap_or_default();
        sort_as_java_hash_map(&mut configs, |config| config.name.as_str());
        for config in configs {
            say!(
                call,
                "  {}={}",
                config.name,
                config.value.as_deref().unwrap_or("null")
            );
        }
    }
    Ok(())
}

fn subscription_json(name: &str, configs: &[ConfigEntry]) -> Value {
    let values = BTreeMap::from_iter(
        configs
            .iter()
            .map(|config| (config.name.as_str(), config.value.as_deref())),
    );
    let text = |key: &str| values.get(key).copied().flatten();
    let list = |key| Vec::from_iter(text(key).unwrap_or_default().split_terminator(','));
    json!({
        "name": name,
        "metrics": list("metrics"),
        "interval_ms": text("interval.ms").and_then(|ms| ms.parse::<i32>().ok()),
        "match": list("match"),
    })
}

async fn alter(call: &Call, cluster: &Cluster) -> ToolResult {
    let name = call.flags.text("name")?.map_or_else(random_uuid, str::to_owned);
    // An empty interval is no duration, and deletes the config.
    let interval_ms = call.flags.milliseconds::<i32>("interval").ok().flatten();
    let value_of = |flag| match interval_ms {
        Some(interval_ms) if flag == "interval" => interval_ms.to_string(),
        _ => joined(entries(call.flags.texts(flag)), ","),
    };
    let flags_and_keys = [
        ("interval", "interval.ms"),
        ("metrics", "metrics"),
        ("match", "match"),
    ];
    let changes = flags_and_keys
        .into_iter()
        .filter(|(flag, _)| call.flags.has(flag))
        .map(|(flag, key)| match value_of(flag) {
            value if value.is_empty() => ConfigChange::Delete(key.to_owned()),
            value => ConfigChange::Set(key.to_owned(), value),
        });
    cluster
        .alter_configs_of(&ConfigResource::new(KIND, &name), changes.collect())
        .await?;
    cluster.settle().await;
    say!(call, "Altered client metrics config for {name}.");
    Ok(())
}

async fn delete(call: &Call, cluster: &Cluster) -> ToolResult {
    let resource = ConfigResource::new(KIND, call.flags.required("name")?);
    let configs = cluster.configs_of(&resource).await?;
    let changes = configs
        .iter()
        .map(|config| ConfigChange::Delete(config.name.to_string()));
    cluster.alter_configs_of(&resource, changes.collect()).await?;
    cluster.settle().await;
    say!(call, "Deleted client metrics config for {}.", resource.name);
    Ok(())
}
