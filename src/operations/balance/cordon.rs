//! Cordons what is drained, so that it gets no new replicas, and lifts that again.
//!
//! Only the directories that the journal lists as added to `cordoned.log.dirs` are ever lifted.
//! Several brokers are changed side by side, so they share the executor, which keeps the journal.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

use super::executor::{Executor, Site};
use super::layout::Drain;
use kavka_cluster_client::admin::configs::{ConfigChange, ConfigEntry};
use kavka_cluster_client::{Cluster, ClusterError};
use kavka_concepts::ConfigResource;
use kavka_protocol::ErrorCode;
use kavka_shell::quoting::flag;
use kavka_shell::units::listed;
use kavka_shell::{Call, ToolResult, fail, say};

pub(super) const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";
const ALL: &str = "*";
const HEARTBEAT_INTERVAL_DEFAULT_MS: u64 = 2000;
/// Allows for the time that a heartbeat takes to reach the controller.
const HEARTBEAT_MARGIN: Duration = Duration::from_millis(250);

/// What a broker's configs say about its directories, each spelt as in `log.dirs`.
struct Cordons {
    log_dirs: BTreeSet<String>,
    cordoned: BTreeSet<String>,
    heartbeat_interval: Duration,
}

impl Cordons {
    /// `None` if the broker is too old to know cordons.
    async fn of(cluster: &Cluster, broker: i32) -> ToolResult<Option<Self>> {
        let entries = cluster.configs_of(&ConfigResource::broker(broker)).await?;
        let entry = |name: &str| entries.iter().find(|it| it.name.as_str() == name);
        let text = |name: &str| entry(name).and_then(|it: &ConfigEntry| it.value.as_deref());
        let list = |text: Option<&str>| -> BTreeSet<String> {
            let items = text.unwrap_or("").split(',').map(str::trim);
            items.filter(|it| !it.is_empty()).map(str::to_owned).collect()
        };
        if entry(CORDONED_LOG_DIRS).is_none() {
            return Ok(None);
        }
        let log_dirs = list(text("log.dirs").or(text("log.dir")));
        let mut cordoned = list(text(CORDONED_LOG_DIRS));
        if cordoned.contains(ALL) {
            cordoned.clone_from(&log_dirs);
        }
        let interval = text("broker.heartbeat.interval.ms").and_then(|ms| ms.parse().ok());
        Ok(Some(Self {
            cordoned,
            log_dirs,
            heartbeat_interval: Duration::from_millis(interval.unwrap_or(HEARTBEAT_INTERVAL_DEFAULT_MS)),
        }))
    }

    /// The drained directories as `log.dirs` spells them. A broker describes its directories by their
    /// absolute paths, but `log.dirs` may have relative ones. So a path such as `/srv/data/a` stands for the
    /// longest entry with which it ends, such as `./data/a`.
    fn drained(&self, drain: &Drain) -> BTreeSet<String> {
        let spelling = |path: &String| {
            let matches = |it: &&String| {
                let parts = Path::new(it)
                    .components()
                    .filter(|part| *part != Component::CurDir);
                Path::new(path).ends_with(parts.collect::<PathBuf>())
            };
            self.log_dirs
                .iter()
                .filter(matches)
                .max_by_key(|it| it.len())
                .unwrap_or(path)
                .clone()
        };
        match drain.paths.is_empty() {
            true => self.log_dirs.clone(),
            false => drain.paths.iter().map(spelling).collect(),
        }
    }
}

/// Adds what is drained to the broker's cordons. Returns false if the broker or the `metadata.version` is too
/// old for cordons.
pub(super) async fn set(
    cluster: &Cluster,
    executor: &RefCell<&mut Executor<'_, impl Site>>,
    broker: i32,
    drain: &Drain,
) -> ToolResult<bool> {
    let Some(cordons) = Cordons::of(cluster, broker).await? else {
        return Ok(false);
    };
    let wanted = &cordons.cordoned | &cordons.drained(drain);
    if wanted == cordons.cordoned {
        return Ok(true);
    }
    // `ours` are the cordons in the journal that are still in force.
    let ours = &executor.borrow().cordons(broker) & &cordons.cordoned;
    // The journal is written first, so that `--cancel` can lift the cordon even after a kill.
    let added = &wanted - &cordons.cordoned;
    executor.borrow_mut().save_cordons(broker, &ours | &added)?;
    // A drain without paths is a drain of the whole broker.
    let value = if drain.paths.is_empty() {
        ALL.to_owned()
    } else {
        listed(&wanted)
    };
    let change = ConfigChange::Set(CORDONED_LOG_DIRS.to_owned(), value);
    let result = cluster
        .alter_configs_of(&ConfigResource::broker(broker), vec![change])
        .await;
    // Only a refusal takes the new cordons out of the journal. After a timeout they may be set all the same.
    if let Err(error @ ClusterError::Api(_)) = &result
        && error.code() != ErrorCode::RequestTimedOut
    {
        executor.borrow_mut().save_cordons(broker, ours)?;
    }
    match result {
        Err(error) if is_metadata_version_too_old(&error) => return Ok(false),
        Err(error) => fail!("Cannot cordon broker {broker}: {error}"),
        // This waits until the nodes have the change.
        Ok(()) => cluster.settle().await,
    }
    // The controller learns from the broker's next heartbeat that all its directories are cordoned. Until
    // then it goes on placing replicas there.
    if wanted == cordons.log_dirs {
        tokio::time::sleep(cordons.heartbeat_interval.saturating_add(HEARTBEAT_MARGIN)).await;
    }
    Ok(true)
}

/// This cause has no error code of its own, and shows only in the message.
fn is_metadata_version_too_old(error: &ClusterError) -> bool {
    error.code() == ErrorCode::InvalidConfig && error.to_string().contains("metadata.version")
}

/// The command that takes the drained directories out of the broker's cordons and keeps all others. It is
/// `None` if they are not cordoned.
pub(super) async fn command_to_drop(
    cluster: &Cluster,
    broker: i32,
    drain: &Drain,
) -> ToolResult<Option<String>> {
    let Some(cordons) = Cordons::of(cluster, broker).await? else {
        return Ok(None);
    };
    let others = &cordons.cordoned - &cordons.drained(drain);
    let change = match others.is_empty() {
        true => format!("--delete-config {CORDONED_LOG_DIRS}"),
        false => flag(
            "add-config",
            &format!("{CORDONED_LOG_DIRS}=[{}]", listed(&others)),
        ),
    };
    Ok((others != cordons.cordoned).then(|| format!("kavka configs --broker {broker} --alter {change}")))
}

/// Lifts those cordons of the drained directories that are in the journal, and tells the user of any that
/// stay.
pub(super) async fn lift(
    call: &Call,
    cluster: &Cluster,
    executor: &RefCell<&mut Executor<'_, impl Site>>,
    broker: i32,
    drain: &Drain,
) -> ToolResult {
    let Some(cordons) = Cordons::of(cluster, broker).await? else {
        return Ok(());
    };
    let (ours, drained) = (executor.borrow().cordons(broker), cordons.drained(drain));
    let to_lift = &ours & &drained;
    let wanted = &cordons.cordoned - &to_lift;
    let still_ours = &ours & &wanted;
    if !wanted.is_disjoint(&drained) {
        say!(
            call,
            "The cordon on {} of broker {broker} stays, since no drain of this user on this machine has set it. \
             `kavka configs` changes {CORDONED_LOG_DIRS}.",
            listed(&wanted & &drained)
        );
    }
    if wanted == cordons.cordoned {
        return executor.borrow_mut().save_cordons(broker, still_ours);
    }
    let change = match wanted.is_empty() {
        true => ConfigChange::Delete(CORDONED_LOG_DIRS.to_owned()),
        false => ConfigChange::Set(CORDONED_LOG_DIRS.to_owned(), listed(&wanted)),
    };
    cluster
        .alter_configs_of(&ConfigResource::broker(broker), vec![change])
        .await?;
    executor.borrow_mut().save_cordons(broker, still_ours)?;
    cluster.settle().await;
    // Once the dynamic config is deleted, a value in the broker's properties file applies again.
    let now = Cordons::of(cluster, broker).await?;
    match now.is_some_and(|now| now.cordoned != wanted) {
        true => say!(
            call,
            "Broker {broker} still has the {CORDONED_LOG_DIRS} of its own file."
        ),
        false => say!(call, "The drain's cordon on broker {broker} is lifted."),
    }
    Ok(())
}
