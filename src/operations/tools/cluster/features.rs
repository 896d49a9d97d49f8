//! `kafka-features.sh`: describes the levels of features, and changes them.

use std::collections::BTreeMap;

use clap::Command;
use serde_json::{Value, json};

use super::feature_levels::{self, parse_feature, parse_release};
use super::present;
use kavka_cluster_client::Route;
use kavka_cluster_client::admin::features::UpgradeType;
use kavka_concepts::feature_table::{FEATURES, Feature};
use kavka_concepts::metadata_version::MetadataVersion;
use kavka_shell::connection::{broker_flags, controller_flag};
use kavka_shell::flags::{switch, value};
use kavka_shell::{Call, Flags, Syntax, Tool, ToolResult, fail, misuse, say};

pub(super) const TOOL: Tool = Tool {
    name: "features",
    classes: &[
        "org.apache.kafka.tools.FeatureCommand",
        "kafka.admin.FeatureCommand",
    ],
    summary: "describes, upgrades and downgrades the features of the cluster",
    syntax: Syntax::Argparse,
    old_spellings: &[],
    has_json: true,
    flags,
    main: |call| Box::pin(run(call)),
};

const METADATA_VERSION: &str = MetadataVersion::FEATURE_NAME;

fn flags(command: Command) -> Command {
    let feature = value(
        "feature",
        "NAME=LEVEL",
        "A feature and its level. It may be repeated.",
    );
    let release = value(
        "release-version",
        "VERSION",
        "The levels of a release, such as 4.1 or 4.1-IV1.",
    );
    let dry_run = switch("dry-run", "Only asks whether the change is possible.");
    let is_unsafe = switch("unsafe", "Continues even if metadata would be lost.");
    let metadata = value(
        "metadata",
        "VERSION",
        "Sets only metadata.version. It is deprecated.",
    );
    let change = [feature.clone(), release.clone(), metadata, dry_run.clone()];
    command
        .args(broker_flags())
        .arg(controller_flag())
        .subcommand_required(true)
        .subcommands([
            Command::new("describe")
                .about("Lists the features with their supported and finalized levels.")
                .arg(value("node-id", "ID", "Asks this node, in place of any.")),
            Command::new("upgrade")
                .about("Raises the levels of features.")
                .args(&change),
            Command::new("downgrade")
                .about("Lowers the levels of features.")
                .args(change)
                .arg(&is_unsafe),
            Command::new("disable")
                .about("Lowers the levels of features to 0.")
                .args([
                    value("feature", "NAME", "A feature. It may be repeated."),
                    is_unsafe,
                    dry_run,
                ]),
            Command::new("version-mapping")
                .about("Lists the levels of a release, by default of the latest. It needs no cluster.")
                .arg(release),
            Command::new("feature-dependencies")
                .about("Lists what the level of a feature requires. It needs no cluster.")
                .arg(feature.required(true)),
        ])
}

async fn run(call: &Call) -> ToolResult {
    match call.flags.subcommand().unwrap_or_default() {
        "describe" => describe(call).await,
        "version-mapping" => version_mapping(call),
        "feature-dependencies" => feature_dependencies(call),
        operation => update(call, operation).await,
    }
}

async fn describe(call: &Call) -> ToolResult {
    let route = match call.flags.number::<i32>("node-id")? {
        Some(id @ ..0) => misuse!("Invalid node id {id}: must be non-negative."),
        node => node.map_or(Route::Any, Route::Node),
    };
    let mut versions = call.cluster()?.api_versions(route).await?;
    versions
        .supported_features
        .sort_by(|one, other| one.name.cmp(&other.name));
    // A negative epoch means that there is none.
    let epoch = present(versions.finalized_features_epoch);
    let features = versions.supported_features.iter().map(|supported| {
        let finalized = versions
            .finalized_features
            .iter()
            .find(|finalized| finalized.name == supported.name);
        let level = finalized.map_or(0, |finalized| finalized.max_version_level);
        (
            supported.name.as_str(),
            [supported.min_version, supported.max_version, level],
        )
    });
    if call.out.is_json() {
        let features = features.map(|(name, [min, max, level])| {
            let release = match name {
                METADATA_VERSION => MetadataVersion(level).release_name(),
                _ => None,
            };
            json!({
                "name": name, "supported_min_version": min, "supported_max_version": max,
                "finalized_level": level, "finalized_release": release,
            })
        });
        call.out
            .json(&json!({ "epoch": epoch, "features": Value::from_iter(features) }));
        return Ok(());
    }
    let epoch = epoch.map_or("-".to_owned(), |epoch| epoch.to_string());
    for (name, levels) in features {
        let [min, max, level] = levels.map(|level| level_text(name, level));
        say!(
            call,
            "Feature: {name:40}  SupportedMinVersion: {min:15}  SupportedMaxVersion: {max:15}  \
             FinalizedVersionLevel: {level:15}  Epoch: {epoch}"
        );
    }
    Ok(())
}

fn level_text(feature: &str, level: i16) -> String {
    if feature != METADATA_VERSION {
        return level.to_string();
    }
    match MetadataVersion(level).release_name() {
        Some(name) => name.to_owned(),
        None => format!("UNKNOWN {level}"),
    }
}

pub fn version_mapping(call: &Call) -> ToolResult {
    let release = call.flags.text("release-version")?;
    if call.out.is_json() {
        let version = release.map_or(Ok(MetadataVersion::LATEST_PRODUCTION), parse_release)?;
        call.out
            .json(&json!({ "release": version.release_name(), "levels": levels_of(version) }));
    } else {
        let mut text = Vec::new();
        feature_levels::version_mapping(release, &mut text)?;
        call.out.print(&String::from_utf8_lossy(&text));
    }
    Ok(())
}

pub fn feature_dependencies(call: &Call) -> ToolResult {
    let mut features = Vec::new();
    for wanted in call.flags.texts("feature") {
        let (name, level) = parse_feature(wanted)?;
        // JSON does not need the text, but the call also rejects an unknown feature or level.
        let mut text = Vec::new();
        feature_levels::feature_dependencies(&[(name.clone(), level)], &mut text)?;
        if !call.out.is_json() {
            call.out.print(&String::from_utf8_lossy(&text));
        }
        let needed = Feature::find(&name).and_then(|feature| feature.dependency(level));
        let requires = BTreeMap::from_iter(needed.map(|version| (METADATA_VERSION, version.0)));
        features.push(json!({ "name": name, "level": level, "requires": requires }));
    }
    if call.out.is_json() {
        call.out.json(&json!({ "features": features }));
    }
    Ok(())
}

fn levels_of(version: MetadataVersion) -> BTreeMap<String, i16> {
    let others = FEATURES
        .iter()
        .map(|feature| (feature.name.to_owned(), feature.default_level(version)));
    others.chain([(METADATA_VERSION.to_owned(), version.0)]).collect()
}

fn wanted_levels(flags: &Flags, operation: &str) -> ToolResult<BTreeMap<String, i16>> {
    let mut levels = BTreeMap::new();
    if let Some(release) = flags.text("release-version")? {
        if flags.has("metadata") || flags.has("feature") {
            misuse!("Can not specify `release-version` with other feature flags.");
        }
        levels = levels_of(parse_release(release)?);
        // A release may have a feature at level 0, to which nothing can be upgraded.
        if operation == "upgrade" {
            levels.retain(|_, level| *level > 0);
        }
    }
    if let Some(release) = flags.text("metadata")? {
        levels.insert(METADATA_VERSION.to_owned(), parse_release(release)?.0);
    }
    for text in flags.texts("feature") {
        let (name, level) = match operation {
            "disable" => (text.clone(), 0),
            _ => parse_feature(text)?,
        };
        if name.trim().is_empty() {
            misuse!("Provided feature can not be empty.");
        }
        if level < 0 {
            misuse!("Cannot specify a negative version level.");
        }
        if level == 0 && operation == "upgrade" {
            misuse!("Cannot upgrade {name} to 0; use downgrade or disable.");
        }
        if levels.contains_key(&name) {
            misuse!("Feature {name} was specified more than once.");
        }
        levels.insert(name, level);
    }
    if levels.is_empty() {
        misuse!("You must specify at least one feature to {operation}");
    }
    Ok(levels)
}

/// `operation` is `upgrade`, `downgrade` or `disable`. The output adds a `d` to it for the past tense.
async fn update(call: &Call, operation: &str) -> ToolResult {
    if call.flags.has("metadata") {
        call.out
            .note("Warning: --metadata is deprecated. Use --release-version or --feature instead.");
    }
    let (levels, is_dry_run) = (wanted_levels(&call.flags, operation)?, call.flags.has("dry-run"));
    let upgrade_type = match operation {
        "upgrade" => UpgradeType::Upgrade,
        _ if call.flags.has("unsafe") => UpgradeType::UnsafeDowngrade,
        _ => UpgradeType::SafeDowngrade,
    };
    let cluster = call.cluster()?;
    let results = cluster.update_features(&levels, upgrade_type, is_dry_run).await;
    let (success, failure) = if is_dry_run {
        ("can be", "Can not")
    } else {
        ("was", "Could not")
    };
    for ((name, level), result) in levels.iter().zip(results.values()) {
        let target = if operation == "disable" {
            String::new()
        } else {
            format!(" to {level}")
        };
        match result {
            Ok(()) => say!(call, "{name} {success} {operation}d{target}."),
            Err(error) => say!(call, "{failure} {operation} {name}{target}. {error}"),
        }
    }
    let failures = results.values().filter(|result| result.is_err()).count();
    if !is_dry_run && failures < levels.len() {
        // This waits until the nodes have applied the changes.
        cluster.settle().await;
    }
    if failures > 0 {
        fail!("{failures} out of {} operation(s) failed.", levels.len());
    }
    Ok(())
}
