//! Tells the user what to do after a drain, or before one that cannot end.

use super::layout::{Drain, Layout};
use super::{cordon, emptiness};
use kavka_cluster_client::Cluster;
use kavka_shell::units::listed;
use kavka_shell::{Call, ToolResult, say};

const DISK_ADVICE: &str = "Its space is free after file.delete.delay.ms, a minute by default. To remove the disk, \
                           stop the broker, take the disk out of log.dirs, and start the broker again";

pub(super) fn too_few_brokers(refusal: &str) -> String {
    format!("{refusal}. Add a broker first, or lower the replication factor.")
}

pub(super) fn drained(drain: &Drain, broker: i32) -> String {
    match drain.paths.is_empty() {
        true => format!("Broker {broker}"),
        false => format!("{} of broker {broker}", listed(&drain.paths)),
    }
}

/// Says how to remove what was drained.
pub(super) async fn tell_what_comes_next(
    call: &Call,
    cluster: &Cluster,
    drain: &Drain,
    layout: &Layout,
) -> ToolResult {
    let connection = String::from_iter(call.connection_flags().iter().map(|flag| format!(" {flag}")));
    for &id in &drain.brokers {
        let next = if drain.paths.is_empty() {
            format!("`kavka retire --node {id} --execute{connection}` takes it out of the cluster for good")
        } else if let Some(command) = cordon::command_to_drop(cluster, id, drain).await? {
            // Dropping the cordon before the restart would let new replicas land on the disk.
            format!(
                "{DISK_ADVICE}. Then run `{command}{connection}`, because a cordon of a missing disk \
                 blocks all changes of the broker's configs"
            )
        } else {
            DISK_ADVICE.to_owned()
        };
        // Only a running broker with its disks online can show that it has no replicas of hidden topics.
        let state = match emptiness::is_confirmed(layout, drain, id) {
            true => "is empty",
            false => "has no replica left of the topics you may describe",
        };
        say!(call, "{} {state}. {next}.", drained(drain, id));
    }
    Ok(())
}
