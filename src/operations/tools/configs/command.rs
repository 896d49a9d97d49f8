//! The tool `configs`: its flags, which of them go together, and the choice of what to do.
//!
//! `resources` handles the entities that have configs or log levels, and `clients` those that have quotas or
//! SCRAM credentials.

use std::net::IpAddr;

use clap::Command;

use super::changes::{self, Changes};
use super::entity::{Entity, EntityType, Kind};
use super::{clients, resources};
use kavka_cluster_client::Cluster;
use kavka_shell::connection::{broker_flags, controller_flag};
use kavka_shell::files::read_properties;
use kavka_shell::flags::{file, switch, value};
use kavka_shell::{Call, Syntax, Tool, ToolResult, fail, misuse, say};

pub(super) const TOOL: Tool = Tool {
    name: "configs",
    classes: &[
        "org.apache.kafka.tools.ConfigCommand",
        "kafka.admin.ConfigCommand",
    ],
    summary: "describes and changes configs, quotas, SCRAM credentials and log levels",
    syntax: Syntax::Jopt,
    old_spellings: &[],
    has_json: true,
    flags,
    main: |call| Box::pin(run(call)),
};

fn flags(command: Command) -> Command {
    let actions = [
        switch(
            "describe",
            "Prints what is set for an entity, or for all of its type.",
        ),
        switch(
            "all",
            "Also prints the configs that come from a file or a default.",
        ),
        switch("alter", "Adds and deletes configs."),
        value(
            "add-config",
            "KEY=VALUE,...",
            "A value with a comma or an equals sign needs brackets: KEY=[a,b].",
        ),
        file(
            "add-config-file",
            "Reads the new configs from this file of KEY=VALUE lines.",
        ),
        value("delete-config", "KEY,...", "The configs to delete."),
    ];
    let entity = [
        value(
            "entity-type",
            "TYPE",
            "topics, brokers, broker-loggers, groups, client-metrics, users, clients or ips. Give both users \
             and clients for the clients of a user.",
        ),
        value("entity-name", "NAME", "One name for each type, in their order."),
        // This takes no value, but unlike a switch it keeps its position, which pairs it with its type.
        value(
            "entity-default",
            "",
            "In place of a name: the default of brokers, users, clients or ips.",
        )
        .value_name(None)
        .num_args(0)
        .allow_negative_numbers(false)
        .default_missing_value(""),
    ];
    let short_forms = [
        value("topic", "NAME", "A topic."),
        value(
            "broker",
            "ID",
            "A broker, or with --bootstrap-controller a controller.",
        ),
        switch("broker-defaults", "All brokers."),
        value("broker-logger", "ID", "The log levels of a node."),
        value("group", "ID", "A group."),
        value(
            "client-metrics",
            "NAME",
            "A subscription to the metrics of clients.",
        ),
        value("user", "NAME", "A user's quotas and SCRAM credentials."),
        switch("user-defaults", "The quotas of users who have none."),
        value("client", "ID", "The quotas of a client id."),
        switch("client-defaults", "The quotas of client ids that have none."),
        value("ip", "ADDRESS", "The rate of new connections from an address."),
        switch("ip-defaults", "That rate for addresses that have none."),
    ];
    command
        .args(actions.map(|flag| flag.help_heading("Actions")))
        .args(entity.map(|flag| flag.help_heading("The entity")))
        .args(short_forms.map(|flag| flag.help_heading("The entity, in short")))
        .args(broker_flags())
        .arg(controller_flag())
}

async fn run(call: &Call) -> ToolResult {
    let action = call.flags.exactly_one(&["describe", "alter"])?;
    call.flags.exclude("describe", &["add-config", "delete-config"])?;
    let entity = Entity::of(&call.flags)?;
    let cluster = call.cluster()?;
    if let (EntityType::IPS, Some(host)) = (entity.first_type, entity.given_name())
        && !is_ip_or_resolvable(host).await
    {
        fail!("The entity name for ips must be a valid IP or resolvable host, but it is: {host}");
    }
    match action {
        "describe" => describe(call, &cluster, &entity).await,
        _ => alter(call, &cluster, &entity).await,
    }
}

async fn is_ip_or_resolvable(host: &str) -> bool {
    host.parse::<IpAddr>().is_ok() || tokio::net::lookup_host(format!("{host}:0")).await.is_ok()
}

async fn describe(call: &Call, cluster: &Cluster, entity: &Entity<'_>) -> ToolResult {
    entity.check_for_describe(&call.flags)?;
    if call.flags.has("add-config-file") {
        call.out.warn("--add-config-file is ignored without --alter.");
    }
    match entity.first_type.kind {
        Kind::Resource(kind) => resources::describe(call, cluster, kind, entity).await,
        Kind::Quota(_) => clients::describe(call, cluster, entity).await,
    }
}

async fn alter(call: &Call, cluster: &Cluster, entity: &Entity<'_>) -> ToolResult {
    entity.check_for_alter()?;
    let changes = read_changes(call)?;
    match entity.first_type.kind {
        Kind::Resource(kind) => resources::alter(call, cluster, kind, entity, changes).await?,
        Kind::Quota(_) => clients::alter(call, cluster, entity, &changes).await?,
    }
    // This waits until the nodes have applied the change.
    cluster.settle().await;
    let entity_type = entity.first_type;
    match entity.given_name() {
        Some(name) => say!(
            call,
            "Completed updating config for {} {name}.",
            entity_type.singular()
        ),
        None => say!(
            call,
            "Completed updating default config for {} in the cluster.",
            entity_type.name
        ),
    }
    Ok(())
}

fn read_changes(call: &Call) -> ToolResult<Changes> {
    let added = match (
        call.flags.text("add-config")?,
        call.flags.text("add-config-file")?,
    ) {
        (Some(_), Some(_)) => misuse!("Only one of --add-config or --add-config-file must be specified"),
        (Some(text), None) => changes::parse_added(text, |warning| call.out.note(warning))?,
        (None, Some(path)) => read_properties(path)?,
        (None, None) if call.flags.has("delete-config") => Default::default(),
        (None, None) => misuse!("--alter needs --add-config, --add-config-file or --delete-config."),
    };
    Changes::new(added, call.flags.texts("delete-config"))
}
