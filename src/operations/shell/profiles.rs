//! A profile is a client's properties file with the address of its cluster, stored under a name.

use std::env;
use std::path::PathBuf;

use super::connection::{BROKERS, has_address};
use super::{Manner, ToolResult, files};
use kavka_cluster_client::Properties;

/// The path of the profile that leads to the cluster of `kavka dev`.
pub const DEV_PROFILE_VARIABLE: &str = "KAVKA_DEV_PROFILE";

/// A property by which the cluster takes a tool for an application.
pub struct Identity {
    pub(super) key: &'static str,
    /// The flag that sets it too.
    pub(super) flag: Option<&'static str>,
    pub(super) effect: &'static str,
}

pub const GROUP_ID: Identity = Identity {
    key: "group.id",
    flag: Some("group"),
    effect: "reads as that group, whose other readers may then miss these records",
};
pub const GROUP_INSTANCE_ID: Identity = Identity {
    key: "group.instance.id",
    flag: None,
    effect: "competes with any member of its group that has this id",
};
pub const TRANSACTIONAL_ID: Identity = Identity {
    key: "transactional.id",
    flag: Some("transactional-id"),
    effect: "fences any producer that has this id",
};

/// The properties of the profile that `--profile` has `named`, or else `kavka dev`, or else `KAVKA_PROFILE`.
/// Otherwise the profile `default` applies, but not to a tool that was called by Kafka's name for it.
pub(super) fn read(named: Option<&str>, manner: Manner) -> ToolResult<Properties> {
    // It is a variable of its own, because a shell under `kavka dev` may set KAVKA_PROFILE from its rc file.
    let of_dev = env::var_os(DEV_PROFILE_VARIABLE).filter(|path| !path.is_empty());
    let variable = env::var("KAVKA_PROFILE").ok().filter(|name| !name.is_empty());
    let path = match (named, of_dev, variable.as_deref(), manner) {
        (Some(name), ..) | (None, None, Some(name), _) => Some(existing_path(name)?),
        (None, Some(path), ..) => Some(PathBuf::from(path)),
        (None, None, None, Manner::Kavka) => path_of("default").filter(|path| path.exists()),
        (None, None, None, Manner::Stock) => None,
    };
    let Some(path) = path else {
        return Ok(Properties::default());
    };
    let properties = Properties(files::read_properties(&path)?);
    // Without this check, a typo in the key of the address would send changes to the default address.
    if !has_address(&properties) {
        fail!(
            "The profile {} has no address. Set {BROKERS} in it.",
            path.display()
        );
    }
    Ok(properties)
}

fn existing_path(name: &str) -> ToolResult<PathBuf> {
    if name.is_empty() || name.contains('/') {
        misuse!("`{name}` is not the name of a profile. --command-config takes the path of a file.");
    }
    match path_of(name) {
        Some(path) if path.exists() => Ok(path),
        Some(path) => fail!("There is no profile {name}: {} does not exist.", path.display()),
        None => fail!("There is no profile {name}: neither XDG_CONFIG_HOME nor HOME is set."),
    }
}

fn path_of(name: &str) -> Option<PathBuf> {
    let configured = env::var_os("XDG_CONFIG_HOME").map(PathBuf::from);
    let folder = configured.filter(|folder| folder.is_absolute());
    let folder = folder.or_else(|| Some(env::home_dir()?.join(".config")))?;
    Some(folder.join("kavka").join(format!("{name}.properties")))
}
