//! One run of the tool for consumer, share or streams groups: its client, its groups, and how it ends.

use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};

use super::failure::{Failure, Outcome, Stage, failed_at};
use super::names::spelled_as;
use super::table::{Column, coordinator_json, table};
use super::{syntax, target};
use kavka_cluster_client::admin::group_members::{GroupDescription, is_consumer_protocol};
use kavka_cluster_client::admin::groups::{GroupOffsets, ListedGroup};
use kavka_cluster_client::{Cluster, ClusterError, ClusterResult};
use kavka_concepts::TopicPartition;
use kavka_config::java::java_order::sort_as_java_hash_map;
use kavka_shell::{Call, ToolError, ToolResult};

const DEFAULT_TIMEOUT_MS: i64 = 30_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Classic groups of consumers count as well.
    Consumer,
    Share,
    Streams,
}

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Consumer => "consumer",
            Self::Share => "share",
            Self::Streams => "streams",
        }
    }

    /// The flags for one topic and for all.
    pub(super) fn topic_flags(self) -> (&'static str, &'static str) {
        match self {
            Self::Streams => ("input-topic", "all-input-topics"),
            _ => ("topic", "all-topics"),
        }
    }

    pub fn states(self) -> &'static [&'static str] {
        match self {
            Self::Consumer => &[
                "Stable",
                "Empty",
                "Dead",
                "Assigning",
                "Reconciling",
                "PreparingRebalance",
                "CompletingRebalance",
            ],
            Self::Share => &["Stable", "Empty", "Dead"],
            Self::Streams => &["Stable", "Empty", "Dead", "Assigning", "Reconciling", "NotReady"],
        }
    }

    /// The entry of [`Self::states`] that `text` spells in upper or lower case, or else `Unknown`.
    pub(super) fn state(self, text: &str) -> &'static str {
        spelled_as(self.states(), text)
    }

    fn includes(self, group: &ListedGroup) -> bool {
        match self {
            Self::Consumer => is_consumer_protocol(&group.protocol_type),
            _ => group.group_type.eq_ignore_ascii_case(self.name()),
        }
    }
}

pub(super) struct Session<'a> {
    pub(super) call: &'a Call,
    pub(super) cluster: Cluster,
    pub(super) kind: Kind,
}

/// Runs `work`, which returns the exit code, and reports its failure as Kafka's tool does. After a failure
/// that is printed to stdout, only Kafka's script for streams groups exits with 1.
pub(super) async fn run_session(
    call: &Call,
    kind: Kind,
    work: impl AsyncFnOnce(&Session<'_>) -> Outcome<u8>,
) -> ToolResult {
    let is_change = ["execute", "delete", "delete-offsets"]
        .iter()
        .any(|flag| call.flags.has(flag));
    for ignored in syntax::ignored_flags(&call.flags) {
        match is_change {
            true => call.out.object(&ignored)?,
            false => call.out.warn(&ignored),
        }
    }
    let outcome = match call.cluster() {
        Ok(cluster) => match Session::new(call, &cluster, kind) {
            Ok(session) => work(&session).await,
            Err(failure) => Err(failure),
        },
        Err(error @ ToolError::Usage(_)) => return Err(error),
        Err(error) => match call.flags.texts("command-config").first() {
            // Kafka's tools print a missing `--command-config` file to stdout, like a failure of the action.
            Some(path) if !Path::new(path).exists() => Err(Failure::NoConfigFile(path.clone())),
            _ => return Err(error),
        },
    };
    let code = match outcome {
        Ok(code) => code,
        Err(failure) => {
            // Kafka's tool catches its exceptions and prints them to stdout. Other failures go to stderr.
            let Some(exception) = failure.exception(kind) else {
                return Err(failure.into());
            };
            let name = kind.name();
            call.out.problem(&format!(
                "\nError: Executing {name} group command failed due to {exception}"
            ));
            if kind == Kind::Streams { 1 } else { 0 }
        }
    };
    match code {
        0 => Ok(()),
        code => Err(ToolError::Exit(code)),
    }
}

impl<'a> Session<'a> {
    fn new(call: &'a Call, cluster: &Cluster, kind: Kind) -> Outcome<Self> {
        target::check_numbers(&call.flags)?;
        let timeout_ms = call.flags.milliseconds("timeout").map_err(Failure::of_flag)?;
        let timeout_ms = timeout_ms.unwrap_or(DEFAULT_TIMEOUT_MS).clamp(0, i32::MAX.into());
        let timeout = Duration::from_millis(timeout_ms.unsigned_abs());
        let cluster = cluster.with_timeouts(timeout, cluster.settings().request_timeout.min(timeout));
        Ok(Self { call, cluster, kind })
    }

    pub(super) fn has(&self, flag: &str) -> bool {
        self.call.flags.has(flag)
    }

    pub(super) fn error(&self, message: &str) {
        self.call.out.problem(&format!("\nError: {message}"));
    }

    /// Kafka's tools silently skip a partition whose offset cannot be read. This report goes to stderr, so
    /// that stdout stays the same as theirs.
    pub(super) fn report_unreadable(&self, group: &str, partition: &TopicPartition, error: &ClusterError) {
        self.call.out.problem_on_stderr(&format!(
            "The offset of the group '{group}' for {partition} cannot be read: {error}"
        ));
    }

    /// Reports the partitions that have an error, and returns the others.
    pub(super) fn readable<T>(&self, group: &str, offsets: GroupOffsets<T>) -> Vec<(TopicPartition, T)> {
        let mut readable = Vec::new();
        for (partition, offset) in offsets {
            match offset {
                Ok(offset) => readable.push((partition, offset)),
                Err(error) => self.report_unreadable(group, &partition, &error),
            }
        }
        readable
    }

    /// The groups of this kind that `is_wanted` accepts, in the order of the responses.
    pub(super) async fn listed(
        &self,
        is_wanted: impl Fn(&ListedGroup) -> bool,
    ) -> ClusterResult<Vec<ListedGroup>> {
        let mut groups = self.cluster.list_groups().await?;
        groups.retain(|group| self.kind.includes(group) && is_wanted(group));
        Ok(groups)
    }

    pub(super) async fn all_groups(&self) -> Outcome<Vec<ListedGroup>> {
        self.listed(|_| true).await.map_err(failed_at(Stage::ListAll))
    }

    /// The groups that `--group` or `--all-groups` name.
    pub(super) async fn chosen_groups(&self) -> Outcome<Vec<String>> {
        if !self.has("all-groups") {
            return Ok(self.call.flags.texts("group").to_vec());
        }
        let mut groups = self.all_groups().await?;
        // Java's order decides in which order an action takes the groups, and so where a failure ends it.
        // That is the order of the `HashMap` in which Kafka's tool keeps them.
        sort_as_java_hash_map(&mut groups, |group| &group.group_id);
        Ok(groups.into_iter().map(|group| group.group_id).collect())
    }

    /// The group of an action that takes only one.
    pub(super) fn only_group(&self) -> Outcome<&str> {
        self.call.flags.required("group").map_err(Failure::of_flag)
    }

    /// Prints a table after an empty line, unless the output is JSON.
    pub(super) fn print_table(&self, columns: &[Column], rows: &[Value]) {
        if !self.call.out.is_json() {
            self.call.out.print(&format!("\n{}", table(columns, rows)));
        }
    }

    pub(super) fn print_json(&self, key: &str, entries: Vec<Value>) {
        if self.call.out.is_json() {
            self.call.out.json(&Value::from_iter([(key, entries)]));
        }
    }

    /// The row of `--describe --state`. In JSON it also holds the rows of the other views.
    pub(super) fn summary(&self, name: &str, group: &GroupDescription) -> Value {
        json!({
            "group": name,
            "coordinator": coordinator_json(&group.coordinator),
            "assignor": Some(&group.assignor).filter(|assignor| !assignor.is_empty()),
            "state": self.kind.state(&group.state),
            "group_epoch": group.group_epoch,
            "assignment_epoch": group.assignment_epoch,
            "member_count": group.members.len(),
        })
    }
}
