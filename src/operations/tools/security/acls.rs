//! `acls` adds, removes and lists ACLs.
//!
//! Kafka's tool prints resources and ACLs in an order that depends on the JVM. Here they are sorted.
//! `misuse!` and `fail!` return from the function with an error.

use std::collections::{BTreeSet, HashSet};

use clap::{Arg, Command};
use futures_util::TryStreamExt;
use serde_json::json;

use super::acl_selection::{self, Pattern};
use super::acl_text::{entry_lines, entry_of, pattern_of, to_json};
use super::principals;
use kavka_cluster_client::admin::acls::ALL_ACLS;
use kavka_cluster_client::{Cluster, ClusterResult, overlapped};
use kavka_config::java::java_order::{DEFAULT_CAPACITY, java_hash, sort_by_hash};
use kavka_security::Principal;
use kavka_security::acl::{AccessControlEntry, AclFilter, codes};
use kavka_shell::acl_names::pattern_type_name;
use kavka_shell::connection::{broker_flags, controller_flag};
use kavka_shell::flags::{optional_value, switch, value};
use kavka_shell::java_style::distinct;
use kavka_shell::{Call, Flags, Syntax, Tool, ToolResult, fail, misuse, say};

/// The controller refuses a request that makes too many records.
const ACLS_PER_REQUEST: usize = 1000;

pub(super) const TOOL: Tool = Tool {
    name: "acls",
    classes: &["org.apache.kafka.tools.AclCommand", "kafka.admin.AclCommand"],
    summary: "adds, removes and lists ACLs",
    syntax: Syntax::Jopt,
    old_spellings: &[],
    has_json: true,
    flags,
    main: |call| Box::pin(run(call)),
};

fn entry_flags() -> [Arg; 8] {
    [
        value(
            "allow-principal",
            "TYPE:NAME",
            "Who is allowed, such as User:alice or 'User:*'.",
        ),
        value("allow-host", "ADDRESS", "From where. Default: everywhere."),
        value(
            "deny-principal",
            "TYPE:NAME",
            "Who is denied, even if another ACL allows it.",
        ),
        value("deny-host", "ADDRESS", "From where. Default: everywhere."),
        value(
            "operation",
            "NAME",
            "Read, Write, Create, Delete, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, \
             IdempotentWrite, CreateTokens, DescribeTokens, TwoPhaseCommit or All (the default).",
        ),
        switch(
            "producer",
            "Write, Describe and Create on topics; Write and Describe on transactional ids.",
        ),
        switch(
            "idempotent",
            "With --producer, also IdempotentWrite on the cluster.",
        ),
        switch("consumer", "Read and Describe on topics; Read on groups."),
    ]
}

fn flags(command: Command) -> Command {
    let actions = [
        switch("add", "Adds ACLs to the resources."),
        switch(
            "remove",
            "Removes ACLs from the resources. Without a principal, it removes those of all principals.",
        ),
        switch("list", "Lists the ACLs of the resources, or all."),
    ];
    let resources = [
        value(
            "topic",
            "NAME",
            "A topic. The name '*' stands for all resources of a type.",
        ),
        value("group", "ID", "A group."),
        switch("cluster", "The cluster itself."),
        value("transactional-id", "ID", "A transactional id."),
        value("delegation-token", "ID", "A delegation token."),
        value(
            "user-principal",
            "TYPE:NAME",
            "A user, for the operations CreateTokens and DescribeTokens.",
        ),
        value(
            "resource-pattern-type",
            "TYPE",
            "literal (the default) or prefixed. To list or remove, also any for both, or match for all ACLs \
             that apply to the name.",
        ),
    ];
    command
        .arg(optional_value(
            "principal",
            "TYPE:NAME",
            "Lists only the ACLs of this principal.",
        ))
        .arg(switch("force", "Removes without asking."))
        .arg(switch(
            "dry-run",
            "Only lists the ACLs that would be added or removed.",
        ))
        .args(actions.map(|flag| flag.help_heading("Actions")))
        .args(resources.map(|flag| flag.help_heading("Resources (names may be repeated)")))
        .args(entry_flags().map(|flag| flag.help_heading("ACLs (values may be repeated)")))
        .args(broker_flags())
        .arg(controller_flag())
}

async fn run(call: &Call) -> ToolResult {
    let action = action(&call.flags)?;
    let result = act(call, action).await;
    result.map_err(|error| {
        call.out
            .last_problem_as_java("Error while executing ACL command: ", error)
    })
}

fn action(flags: &Flags) -> ToolResult<&'static str> {
    let action = flags.exactly_one(&["list", "add", "remove"])?;
    flags.exclude(
        "list",
        &[
            "producer",
            "consumer",
            "allow-host",
            "allow-principal",
            "deny-host",
            "deny-principal",
        ],
    )?;
    for role in ["producer", "consumer"] {
        flags.exclude(role, &["operation", "deny-principal", "deny-host"])?;
    }
    if flags.has("principal") && action != "list" {
        misuse!("The --principal option is only available if --list is set");
    }
    if flags.has("producer") && !flags.has("topic") {
        misuse!("With --producer you must specify a --topic");
    }
    if flags.has("idempotent") && !flags.has("producer") {
        misuse!("The --idempotent option is only available if --producer is set");
    }
    let has_topic_and_group = flags.has("topic") && flags.has("group");
    let has_producer_resource = flags.has("cluster") || flags.has("transactional-id");
    let has_stray_resource = has_producer_resource && !flags.has("producer");
    if flags.has("consumer") && (!has_topic_and_group || has_stray_resource) {
        misuse!(
            "With --consumer you must specify a --topic and a --group and no --cluster or --transactional-id \
             option should be specified."
        );
    }
    Ok(action)
}

async fn act(call: &Call, action: &str) -> ToolResult {
    let cluster = call.cluster()?;
    check_ignored_flags(call, action)?;
    match action {
        "add" => add(call, &cluster).await,
        "remove" => remove(call, &cluster).await,
        _ => list(call, &cluster).await,
    }
}

fn check_ignored_flags(call: &Call, action: &str) -> ToolResult {
    let has = |flag: &str| call.flags.has(flag);
    let is_literal = !has("cluster") || acl_selection::pattern_type(&call.flags)? == codes::LITERAL;
    let (allows, denies) = (has("allow-principal"), has("deny-principal"));
    for (flag, is_ignored, reason) in [
        ("cluster", !is_literal, "unless the pattern type is literal"),
        ("operation", action == "list", "with --list"),
        ("deny-host", allows && !denies, "without --deny-principal"),
        ("allow-host", denies && !allows, "without --allow-principal"),
        (
            "group",
            has("producer") && !has("consumer"),
            "with --producer alone",
        ),
    ] {
        if has(flag) && is_ignored {
            let text = format!("--{flag} is ignored {reason}.");
            match action {
                "list" => call.out.warn(&text),
                _ => call.out.object(&text)?,
            }
        }
    }
    Ok(())
}

async fn add(call: &Call, cluster: &Cluster) -> ToolResult {
    let pattern_type = acl_selection::pattern_type(&call.flags)?;
    if !matches!(pattern_type, codes::LITERAL | codes::PREFIXED) {
        let name = pattern_type_name(pattern_type);
        misuse!("A '--resource-pattern-type' value of '{name}' is not valid when adding acls.");
    }
    let selected = acl_selection::acls(&call.flags)?;
    if selected.values().any(BTreeSet::is_empty) {
        misuse!("You must specify one of: --allow-principal, --deny-principal when trying to add ACLs.");
    }
    let mistakes = selected.values().flatten().flat_map(AccessControlEntry::mistakes);
    for mistake in distinct(mistakes.collect()) {
        call.out.object(&mistake)?;
    }
    if call.flags.has("dry-run") {
        print(call, &selected.into_values().flatten().collect());
        return Ok(());
    }
    let existing = acls_of(cluster, selected.keys()).await?;
    let mut added = Vec::new();
    for (pattern, acls) in selected {
        let (old, new): (Vec<_>, Vec<_>) = acls.into_iter().partition(|acl| existing.contains(acl));
        for acl in &old {
            say!(
                call,
                "Acl (pattern={pattern}, entry={}) already exists.",
                entry_of(acl)
            );
        }
        if !new.is_empty() {
            say!(
                call,
                "Adding ACLs for resource `{pattern}`: \n {}\n",
                entry_lines(&new)
            );
            added.extend(new);
        }
    }
    for some in added.chunks(ACLS_PER_REQUEST) {
        cluster.create_acls(some).await?;
    }
    finish(call, cluster, "added", &added).await;
    Ok(())
}

async fn acls_of(
    cluster: &Cluster,
    patterns: impl Iterator<Item = &Pattern>,
) -> ClusterResult<BTreeSet<AccessControlEntry>> {
    overlapped(patterns.map(|pattern| cluster.describe_acls(pattern.filter())))
        .try_concat()
        .await
}

async fn remove(call: &Call, cluster: &Cluster) -> ToolResult {
    // Each resource pattern comes with the ACLs to remove. If no principal was named that set is empty, which
    // means all. Kafka's tool then removes all in spite of `--operation` and its like.
    let mut selected = acl_selection::acls(&call.flags)?;
    if selected.values().all(BTreeSet::is_empty) && acl_selection::has_conditions(&call.flags) {
        for (pattern, acls) in &mut selected {
            let existing = cluster.describe_acls(pattern.filter()).await?;
            *acls = acl_selection::meeting_conditions(&call.flags, pattern, existing)?;
        }
        selected.retain(|_, acls| !acls.is_empty());
    }
    let (mut removed, mut forced) = (Vec::new(), Vec::new());
    for (pattern, acls) in &selected {
        let (question, filters) = match acls.is_empty() {
            true => (
                format!("delete all ACLs for resource filter `{pattern}`"),
                vec![pattern.filter()],
            ),
            false => (
                format!(
                    "remove ACLs: \n {}\n from resource filter `{pattern}`",
                    entry_lines(acls)
                ),
                acls.iter().map(|acl| narrowed(pattern.filter(), acl)).collect(),
            ),
        };
        if call.flags.has("dry-run") {
            for filter in filters {
                removed.extend(cluster.describe_acls(filter).await?);
            }
        } else if call.flags.has("force") {
            forced.extend(filters);
        } else if ask_to_confirm(call, &question)? {
            removed.extend(cluster.delete_acls(&filters).await?);
        }
    }
    if call.flags.has("dry-run") {
        print(call, &BTreeSet::from_iter(removed));
        return Ok(());
    }
    for some in forced.chunks(ACLS_PER_REQUEST) {
        removed.extend(cluster.delete_acls(some).await?);
    }
    finish(call, cluster, "removed", &removed).await;
    Ok(())
}

fn narrowed<'a>(filter: AclFilter<'a>, acl: &'a AccessControlEntry) -> AclFilter<'a> {
    AclFilter {
        principal: Some(&acl.principal),
        host: Some(&acl.host),
        operation: acl.operation,
        permission_type: acl.permission_type,
        ..filter
    }
}

/// Reading stdin blocks the async runtime, which is harmless because no request is under way.
fn ask_to_confirm(call: &Call, question: &str) -> ToolResult<bool> {
    call.out
        .line(&format!("Are you sure you want to {question}? (y/n)"));
    let mut answer = String::new();
    if std::io::stdin().read_line(&mut answer)? == 0 {
        fail!("stdin has ended without an answer. Add --force to remove without a question.");
    }
    let is_yes = answer.trim_end_matches(['\r', '\n']).eq_ignore_ascii_case("y");
    if !is_yes {
        call.out.note("These ACLs stay, because the answer is not y.");
    }
    Ok(is_yes)
}

/// Waits until the nodes know of the change. With JSON, it prints the changed ACLs under `key`.
async fn finish(call: &Call, cluster: &Cluster, key: &str, changed: &[AccessControlEntry]) {
    if !changed.is_empty() {
        cluster.settle().await;
    }
    if call.out.is_json() {
        call.out.json(&json!({key: to_json(changed)}));
    }
}

async fn list(call: &Call, cluster: &Cluster) -> ToolResult {
    let patterns = acl_selection::patterns(&call.flags)?;
    let principals = principals(&call.flags, "principal")?;
    let mut acls = match patterns.is_empty() {
        true => cluster.describe_acls(ALL_ACLS).await?,
        false => acls_of(cluster, patterns.iter()).await?,
    };
    if call.out.is_json() {
        let names = Vec::from_iter(principals.iter().map(ToString::to_string));
        acls.retain(|acl| names.is_empty() || names.iter().any(|name| **name == *acl.principal));
    }
    if call.out.is_json() || principals.is_empty() {
        print(call, &acls);
        return Ok(());
    }
    for principal in as_java_set(principals) {
        say!(call, "ACLs for principal `{principal}`");
        print_by_pattern(
            call,
            acls.iter().filter(|acl| *acl.principal == *principal).collect(),
        );
    }
    Ok(())
}

fn print(call: &Call, acls: &BTreeSet<AccessControlEntry>) {
    match call.out.is_json() {
        true => call.out.json(&json!({"acls": to_json(acls)})),
        false => print_by_pattern(call, acls.iter().collect()),
    }
}

/// Each name once, in the order of a `HashSet`. The hash is Java's `KafkaPrincipal.hashCode`.
fn as_java_set(mut principals: Vec<Principal>) -> Vec<String> {
    let mut seen = HashSet::new();
    principals.retain(|principal| seen.insert(principal.to_string()));
    sort_by_hash(&mut principals, DEFAULT_CAPACITY, |principal| {
        java_hash(&principal.principal_type)
            .wrapping_mul(31)
            .wrapping_add(java_hash(&principal.name))
    });
    principals.iter().map(ToString::to_string).collect()
}

fn print_by_pattern(call: &Call, sorted: Vec<&AccessControlEntry>) {
    let share_a_pattern = |one: &&AccessControlEntry, other: &&AccessControlEntry| {
        (one.resource_type, &one.resource_name, one.pattern_type)
            == (other.resource_type, &other.resource_name, other.pattern_type)
    };
    for acls in sorted.chunk_by(share_a_pattern) {
        if let Some(first) = acls.first() {
            let lines = entry_lines(acls.iter().copied());
            say!(
                call,
                "Current ACLs for resource `{}`:\n{lines}\n",
                pattern_of(first)
            );
        }
    }
}
