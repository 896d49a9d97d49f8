//! Reads releases and levels of features, and explains them without asking a cluster.

use std::io::Write;

use kavka_concepts::feature_table::{FEATURES, Feature, METADATA_VERSION_NAMES};
use kavka_concepts::metadata_version::MetadataVersion;
use kavka_shell::{ToolError, ToolResult, fail};

pub fn parse_feature(text: &str) -> ToolResult<(String, i16)> {
    let Some((name, level)) = text.split_once('=') else {
        fail!("Can't parse feature=level string {text}: equals sign not found.");
    };
    let Ok(level) = level.trim().parse() else {
        fail!("Can't parse feature=level string {text}: unable to parse {level} as a short.");
    };
    Ok((name.trim().to_owned(), level))
}

pub fn parse_release(text: &str) -> ToolResult<MetadataVersion> {
    let Some(version) = MetadataVersion::from_name(text) else {
        let names = METADATA_VERSION_NAMES.join(", ");
        fail!("Unknown metadata.version '{text}'. Supported metadata.version are: {names}");
    };
    Ok(version)
}

/// Prints the levels that a new cluster gets.
pub fn version_mapping(release_version: Option<&str>, out: &mut dyn Write) -> ToolResult {
    let latest = MetadataVersion::LATEST_PRODUCTION.release_name();
    let text = release_version.or(latest).unwrap_or_default();
    let version = parse_release(text)?;
    writeln!(out, "metadata.version={} ({text})", version.0)?;
    for feature in FEATURES {
        writeln!(out, "{}={}", feature.name, feature.default_level(version))?;
    }
    Ok(())
}

pub fn feature_dependencies(wanted: &[(String, i16)], out: &mut dyn Write) -> ToolResult {
    if wanted.is_empty() {
        fail!("argument --feature/-f is required");
    }
    for (name, level) in wanted.iter().cloned() {
        if name == MetadataVersion::FEATURE_NAME {
            let Some(version) = MetadataVersion(level).release_name() else {
                fail!("Unknown metadata.version {level}");
            };
            writeln!(out, "{name}={level} ({version}) has no dependencies.")?;
            continue;
        }
        let feature =
            Feature::find(&name).ok_or_else(|| ToolError::Failed(format!("Unknown feature: {name}")))?;
        if !feature.has_level(level) {
            fail!("Feature level {level} is not supported for feature {name}");
        }
        match feature.dependency(level) {
            Some(needed) => {
                writeln!(out, "{name}={level} requires:")?;
                let version = needed.release_name().unwrap_or_default();
                writeln!(out, "    metadata.version={} ({version})", needed.0)?;
            }
            None => writeln!(out, "{name}={level} has no dependencies.")?,
        }
    }
    Ok(())
}
