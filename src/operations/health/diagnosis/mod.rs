//! Says what is wrong with a cluster, and what helps. `kavka status` and the console show the same findings.
//! Pure.
//!
//! ```text
//! finding        what a finding consists of, and the order of its kinds
//! wording        names and lists in sentences
//! nodes, routes, clocks, disks, damage, store, security, partitions, topics, internal_topics, transactions,
//! groups/, protection, topic_rules, schema_checks, mirrors, backups, healing, moves, lopsided
//!                one subject each
//! clients        applications that leak, or have mistyped a topic
//! refusals, complaints
//!                what nodes refuse and log, whatever the cause
//! gaps           what could not be read or seen
//! ```

mod backups;
mod clients;
mod clocks;
mod complaints;
mod damage;
#[cfg(test)]
mod diagnosis_test;
mod disks;
mod finding;
mod gaps;
mod groups;
mod healing;
mod internal_topics;
mod lopsided;
mod mirrors;
mod moves;
mod nodes;
mod partitions;
mod protection;
mod refusals;
mod routes;
mod schema_checks;
mod security;
mod store;
mod topic_rules;
mod topics;
mod transactions;
mod wording;

pub use disks::DISK_SHARE_MAX;
pub use finding::{Finding, Level};

use std::ops::Range;

use self::finding::Kind;
use super::overview::Overview;
use kavka_concepts::TopicPartition;
use kavka_concepts::node_report::TroubleKind;
use kavka_shell::quoting::shell_word;

/// The default of [`Circumstances::patience_ms`].
pub const PATIENCE_MS: i64 = 300_000;
pub const FINDINGS_OF_A_KIND_SHOWN_MAX: usize = 5;

pub struct Circumstances {
    /// The flags that lead a tool to this cluster, as a shell takes them.
    pub connection: Vec<String>,
    /// How long a transaction, a move or a copy to the store may take before it is a finding.
    pub patience_ms: i64,
}

/// All findings, in the order of their kinds, in which a cause comes before what may follow from it.
pub fn of(overview: &Overview, circumstances: &Circumstances) -> Vec<Finding> {
    let case = Case {
        overview,
        circumstances,
    };
    let subjects: [fn(&Case<'_>) -> Vec<Finding>; 22] = [
        nodes::findings,
        routes::findings,
        clocks::findings,
        topics::findings,
        disks::findings,
        store::findings,
        damage::findings,
        security::findings,
        partitions::findings,
        internal_topics::findings,
        transactions::findings,
        groups::findings,
        protection::findings,
        topic_rules::findings,
        schema_checks::findings,
        mirrors::findings,
        backups::findings,
        healing::findings,
        moves::findings,
        lopsided::findings,
        clients::findings,
        gaps::findings,
    ];
    let mut findings = Vec::from_iter(subjects.iter().flat_map(|subject| subject(&case)));
    findings.extend(refusals::findings(&case, &findings));
    findings.extend(complaints::findings(&case, &findings));
    for finding in &mut findings {
        finding.advice.sort_by_key(|step| step.loses_records);
    }
    findings.sort_by_key(|finding| (finding.kind, finding.level));
    findings
}

pub(crate) fn worst_level(findings: &[Finding]) -> Option<Level> {
    // The worst level sorts first.
    findings.iter().map(|finding| finding.level).min()
}

/// What applications suffer now, for a headline. It is no trouble, because one bad client can cause it.
fn plight_of_clients(findings: &[Finding]) -> Option<&'static str> {
    findings.iter().find_map(|finding| match finding.kind {
        Kind::FailedConnections | Kind::RefusedRequests => Some("clients keep failing"),
        Kind::GroupStandsStill | Kind::StuckPartition | Kind::StreamsGroupUnready => {
            Some("a group stands still")
        }
        _ => None,
    })
}

/// The verdict on a cluster in a few words, for `kavka status` and the console.
pub struct Headline<'a> {
    /// That of the worst finding, or `Note` if there is none.
    pub level: Level,
    /// The first trouble, or else the finding that says what applications suffer.
    pub cause: Option<&'a Finding>,
    plight: Option<&'static str>,
}

pub fn headline(findings: &[Finding]) -> Headline<'_> {
    let trouble = findings.iter().find(|finding| finding.level == Level::Trouble);
    let is_plight = |finding: &&Finding| plight_of_clients(std::slice::from_ref(*finding)).is_some();
    Headline {
        level: worst_level(findings).unwrap_or(Level::Note),
        cause: trouble.or_else(|| findings.iter().find(is_plight)),
        plight: plight_of_clients(findings),
    }
}

impl std::fmt::Display for Headline<'_> {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match (self.level, self.plight) {
            (Level::Trouble, Some(plight)) => write!(to, "there is trouble, and {plight}"),
            (Level::Unread, Some(plight)) => write!(to, "{plight}, and not everything could be read"),
            (_, Some(plight)) => to.write_str(plight),
            (Level::Trouble, None) => to.write_str("there is trouble"),
            (Level::Unread, None) => to.write_str("no trouble was seen, but not everything could be read"),
            (Level::Advice, None) => to.write_str("no trouble was seen, but there is advice"),
            // No request has failed, but this cluster has no way to report some kinds of trouble.
            (Level::Unseen, None) => to.write_str("no trouble was seen"),
            (Level::Note, None) => to.write_str("all is well"),
        }
    }
}

impl serde::Serialize for Headline<'_> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// For each kind, the findings to show and the number of those that are left out. `findings` must be sorted
/// by kind, as [`of`] returns them.
pub fn by_kind(findings: &[Finding], shown_max: usize) -> impl Iterator<Item = (&[Finding], usize)> {
    findings
        .chunk_by(|one, next| one.kind == next.kind)
        .map(move |all| {
            let (shown, left_out) = all.split_at(shown_max.min(all.len()));
            (shown, left_out.len())
        })
}

/// What each subject of the diagnosis is given.
struct Case<'a> {
    overview: &'a Overview,
    circumstances: &'a Circumstances,
}

/// One trouble of a node's report.
struct Reported<'a> {
    node: i32,
    /// The node's clock.
    now_ms: i64,
    age_ms: Option<i64>,
    kind: &'a TroubleKind,
}

impl<'a> Case<'a> {
    /// The troubles of all brokers and of the active controller.
    fn reported(&self) -> impl Iterator<Item = Reported<'a>> + use<'a> {
        self.overview.reports().flat_map(|report| {
            report.troubles.iter().map(move |trouble| Reported {
                node: report.node_id,
                now_ms: report.now_ms,
                age_ms: trouble
                    .since_ms
                    .map(|since_ms| report.now_ms.saturating_sub(since_ms)),
                kind: &trouble.kind,
            })
        })
    }

    fn is_overdue(&self, age_ms: Option<i64>) -> bool {
        age_ms.is_some_and(|age_ms| age_ms >= self.circumstances.patience_ms)
    }

    /// A command line for this cluster. The caller must have quoted each name in `arguments` for a shell.
    fn command(&self, tool: &str, arguments: &str) -> String {
        let connection = self.circumstances.connection.iter().map(String::as_str);
        Vec::from_iter(["kavka", tool].into_iter().chain(connection).chain([arguments])).join(" ")
    }

    /// Adds the last resort for records that cannot be read: to delete them, with all that precede them.
    fn with_deletion(
        &self,
        finding: Finding,
        opening: &str,
        partition: &TopicPartition,
        unreadable: Range<i64>,
    ) -> Finding {
        let (topic, index, Range { start, end }) = (&*partition.topic, partition.partition, unreadable);
        // Brokers refuse it for their own topics, which describe other data.
        if self.overview.own_topic(topic).is_some() {
            return finding;
        }
        let cut = serde_json::json!({ "topic": topic, "partition": index, "offset": end });
        finding
            .losing_step(format!(
                "{opening} give up ALL records of {partition} below offset {end}. That also deletes any \
                 below offset {start}, which may be intact, from all replicas and from tiered storage:"
            ))
            .command(self.command_with_partitions("delete-records", "--offset-json-file", vec![cut]))
    }

    /// Like [`Self::command`], for a tool that takes partitions in a JSON file. The command line pipes that
    /// file in, so `arguments` must end with the file's flag.
    fn command_with_partitions(
        &self,
        tool: &str,
        arguments: &str,
        partitions: Vec<serde_json::Value>,
    ) -> String {
        let file = serde_json::json!({ "version": 1, "partitions": partitions }).to_string();
        format!(
            "echo {} | {} /dev/stdin",
            shell_word(&file),
            self.command(tool, arguments)
        )
    }
}
