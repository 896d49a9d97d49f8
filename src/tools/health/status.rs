//! `kavka status`: asks all parts of a cluster side by side, so that one that is silent hides no other.

use std::collections::BTreeMap;

use clap::Command;
use futures_util::future::{join, join_all, join5};

use super::overview::{Answers, Overview};
use super::{impatient, screen, timeout_flag};
use crate::cluster_client::{Cluster, ClusterError, ClusterResult, Metadata, Node, Topic};
use crate::tools::shell::connection::broker_flags;
use crate::tools::shell::flags::switch;
use crate::tools::shell::{Call, Syntax, Tool, ToolError, ToolResult};

pub(super) const TOOL: Tool = Tool {
    name: "status",
    classes: &[],
    summary: "shows the brokers, the quorum, partitions in trouble and lagging groups",
    syntax: Syntax::Plain,
    old_spellings: &[],
    has_json: true,
    flags,
    main: |call| Box::pin(run(call)),
};

fn flags(command: Command) -> Command {
    command
        .args([switch("all", "Does not cut long lists."), timeout_flag()])
        .args(broker_flags())
        .after_help("The exit code is 2 if there is trouble, else 1 if a part could not be read, else 0.")
}

async fn run(call: &Call) -> ToolResult {
    // This client has short timeouts, because the tool is run when nodes are gone.
    let cluster = impatient(call, &call.cluster()?)?;
    let overview = Overview::of(
        ask(
            &cluster,
            Depth {
                replicas: true,
                lags: true,
            },
        )
        .await?,
    );
    match call.out.is_json() {
        true => call.out.json(&overview.json()),
        false => call.out.print(&screen::text(&overview, call.flags.has("all"))),
    }
    // `unread` lists the parts that could not be read.
    match (overview.has_trouble(), overview.unread.is_empty()) {
        (true, _) => Err(ToolError::Exit(2)),
        (false, false) => Err(ToolError::Exit(1)),
        (false, true) => Ok(()),
    }
}

/// Whether to ask for the answers that grow with the number of replicas or of groups. Those that are not
/// asked for are empty.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Depth {
    pub(crate) replicas: bool,
    pub(crate) lags: bool,
}

pub(crate) async fn ask(cluster: &Cluster, depth: Depth) -> ClusterResult<Answers> {
    let brokers = cluster.nodes().await?;
    let log_dirs_of = async |broker: &Node| {
        let only_broker = cluster.only_at(broker.address.clone());
        match depth.replicas {
            true => (broker.id, only_broker.describe_log_dirs(broker.id).await),
            false => (
                broker.id,
                only_broker.describe_log_dirs_with(broker.id, &[]).await,
            ),
        }
    };
    // The first round needs only the brokers. The registrations include those of fenced brokers.
    let of_controller = join(cluster.describe_quorum(), cluster.list_reassignments());
    let (registrations, (quorum, reassignments), metadata, log_dirs, commits) = join5(
        cluster.registrations(true),
        of_controller,
        cluster.metadata(None),
        join_all(brokers.iter().map(log_dirs_of)),
        cluster.commits_of_all_groups(if depth.lags { &brokers } else { &[] }),
    )
    .await;
    let log_dirs = BTreeMap::from_iter(log_dirs);
    // The second round needs the metadata. A broker that was silent in the first is not asked for offsets.
    let has_answered = |id| {
        log_dirs
            .get(&id)
            .is_some_and(|it| !matches!(it, Err(ClusterError::Unanswered(_))))
    };
    let (min_isrs, hidden_topics, lags) = match &metadata {
        Ok(metadata) => {
            let all_log_dirs = log_dirs.values().flatten().flatten();
            tokio::join!(
                cluster.min_isrs(topics_with_replicas_behind(metadata)),
                cluster.hidden_topics(metadata, all_log_dirs),
                cluster.lags(&commits, metadata, has_answered),
            )
        }
        Err(error) => (Ok(BTreeMap::new()), Ok(Vec::new()), Err(error.clone())),
    };
    Ok(Answers {
        brokers,
        registrations,
        log_dirs,
        quorum,
        metadata,
        reassignments,
        min_isrs,
        hidden_topics,
        lags,
        coordinator_failures: commits.failures,
    })
}

/// Only these can be under their min ISR, so a healthy cluster is asked for no configs.
fn topics_with_replicas_behind(metadata: &Metadata) -> impl Iterator<Item = &str> {
    let is_behind = |topic: &Topic| topic.partitions.iter().any(|it| it.isr.len() < it.replicas.len());
    metadata
        .known_topics()
        .filter(move |(_, topic)| is_behind(topic))
        .map(|(name, _)| name)
}
