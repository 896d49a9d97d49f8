//! `kafka-metadata-quorum.sh describe`.
//!
//! The protocol has -1 for a number that is missing, and `present` turns that into `None`.

use serde_json::{Value, json};

use super::table::table;
use super::{now_ms, present};
use kavka_client::Address;
use kavka_cluster_client::NO_QUORUM_ADVICE;
use kavka_cluster_client::admin::quorum::Quorum;
use kavka_concepts::ids::uuid_text;
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::describe_quorum_response::ReplicaState;
use kavka_shell::java_style::list;
use kavka_shell::{Call, ToolResult, fail, misuse, say};

pub(super) async fn describe(call: &Call) -> ToolResult {
    let (is_status, shows_ages) = (call.flags.has("status"), call.flags.has("human-readable"));
    match (is_status, call.flags.has("replication")) {
        (true, true) => {
            misuse!("Only one of --status or --replication should be specified with describe sub-command")
        }
        (false, false) => {
            misuse!("One of --status or --replication must be specified with describe sub-command")
        }
        (true, false) if shows_ages => {
            misuse!("The option --human-readable is only supported along with --replication")
        }
        _ => {}
    }
    let cluster = call.cluster()?;
    cluster.make_first_contact().await?;
    let quorum = match cluster.describe_quorum().await {
        Err(error) if error.code() == ErrorCode::RequestTimedOut => {
            fail!("{error}\n{NO_QUORUM_ADVICE}")
        }
        described => described?,
    };
    let leader = quorum.leader()?;
    // The JSON document is the same for `--status` and `--replication`.
    if is_status || call.out.is_json() {
        let cluster_id = cluster.registrations().await?.cluster_id;
        print_status(call, cluster_id, &quorum, leader);
    } else {
        call.out
            .print(&replication_text(&quorum, leader, shows_ages.then(now_ms)));
    }
    Ok(())
}

fn print_status(call: &Call, cluster_id: String, quorum: &Quorum, leader: &ReplicaState) {
    let partition = &quorum.partition;
    let (lag, lag_time_ms) = max_follower_lag(quorum, leader);
    if call.out.is_json() {
        let replicas = |replicas: &[ReplicaState]| {
            Value::from_iter(
                replicas
                    .iter()
                    .map(|replica| replica_json(quorum, leader, replica)),
            )
        };
        call.out.json(&json!({
            "cluster_id": cluster_id, "leader_id": partition.leader_id.0,
            "leader_epoch": partition.leader_epoch,
            "high_watermark": partition.high_watermark, "max_follower_lag": lag,
            "max_follower_lag_time_ms": lag_time_ms,
            "voters": replicas(&partition.current_voters), "observers": replicas(&partition.observers),
        }));
        return;
    }
    let replicas =
        |replicas: &[ReplicaState]| list(replicas.iter().map(|replica| replica_text(quorum, replica)));
    for (label, value) in [
        ("ClusterId:", cluster_id),
        ("LeaderId:", partition.leader_id.0.to_string()),
        ("LeaderEpoch:", partition.leader_epoch.to_string()),
        ("HighWatermark:", partition.high_watermark.to_string()),
        ("MaxFollowerLag:", lag.to_string()),
        ("MaxFollowerLagTimeMs:", lag_time_ms.unwrap_or(-1).to_string()),
        ("CurrentVoters:", replicas(&partition.current_voters)),
        ("CurrentObservers:", replicas(&partition.observers)),
    ] {
        say!(call, "{label:24}{value}");
    }
}

fn lag(leader: &ReplicaState, replica: &ReplicaState) -> i64 {
    leader.log_end_offset.saturating_sub(replica.log_end_offset)
}

/// How many records and how many milliseconds the slowest voter is behind.
fn max_follower_lag(quorum: &Quorum, leader: &ReplicaState) -> (i64, Option<i64>) {
    let voters = &quorum.partition.current_voters;
    match voters.iter().min_by_key(|voter| voter.log_end_offset) {
        Some(slowest) if slowest != leader => {
            let caught_up_ms = |replica: &ReplicaState| present(replica.last_caught_up_timestamp);
            let lag_time_ms = match (caught_up_ms(leader), caught_up_ms(slowest)) {
                (Some(leader_ms), Some(slowest_ms)) => Some(leader_ms - slowest_ms),
                _ => None,
            };
            (lag(leader, slowest), lag_time_ms)
        }
        _ => (0, Some(0)),
    }
}

fn endpoints(quorum: &Quorum, replica: &ReplicaState) -> Vec<String> {
    let nodes = quorum
        .nodes
        .iter()
        .filter(|node| node.node_id == replica.replica_id);
    let listeners = nodes.flat_map(|node| &node.listeners);
    let texts = listeners.map(|listener| {
        let address = Address::new(listener.host.as_str(), listener.port);
        format!("{}://{address}", listener.name)
    });
    texts.collect()
}

/// A static quorum has no directory ids.
fn directory_id(replica: &ReplicaState) -> Option<String> {
    Some(replica.replica_directory_id)
        .filter(|id| !id.is_nil())
        .map(uuid_text)
}

fn replica_text(quorum: &Quorum, replica: &ReplicaState) -> String {
    let mut fields = vec![format!("\"id\": {}", replica.replica_id.0)];
    fields.extend(directory_id(replica).map(|id| format!("\"directoryId\": \"{id}\"")));
    let endpoints = endpoints(quorum, replica);
    if !endpoints.is_empty() {
        fields.push(format!("\"endpoints\": [\"{}\"]", endpoints.join("\", \"")));
    }
    format!("{{{}}}", fields.join(", "))
}

fn replica_json(quorum: &Quorum, leader: &ReplicaState, replica: &ReplicaState) -> Value {
    json!({
        "id": replica.replica_id.0, "directory_id": directory_id(replica),
        "endpoints": endpoints(quorum, replica),
        "log_end_offset": present(replica.log_end_offset), "lag": lag(leader, replica),
        "last_fetch_timestamp": present(replica.last_fetch_timestamp),
        "last_caught_up_timestamp": present(replica.last_caught_up_timestamp),
    })
}

/// With `now_ms`, times are shown as ages.
fn replication_text(quorum: &Quorum, leader: &ReplicaState, now_ms: Option<i64>) -> String {
    let time = |timestamp: i64| match now_ms {
        // The leader's clock may be a little ahead of ours.
        Some(now_ms) if timestamp >= 0 => format!("{} ms ago", (now_ms - timestamp).max(0)),
        _ => timestamp.to_string(),
    };
    let followers = quorum.partition.current_voters.iter();
    let followers = followers.filter(|voter| voter.replica_id != leader.replica_id);
    let observers = quorum.partition.observers.iter();
    let replicas = [(leader, "Leader")]
        .into_iter()
        .chain(followers.map(|follower| (follower, "Follower")))
        .chain(observers.map(|observer| (observer, "Observer")));
    let rows = replicas.map(|(replica, status)| {
        [
            replica.replica_id.0.to_string(),
            uuid_text(replica.replica_directory_id),
            replica.log_end_offset.to_string(),
            lag(leader, replica).to_string(),
            time(replica.last_fetch_timestamp),
            time(replica.last_caught_up_timestamp),
            status.to_owned(),
        ]
    });
    table(
        [
            "NodeId",
            "DirectoryId",
            "LogEndOffset",
            "Lag",
            "LastFetchTimestamp",
            "LastCaughtUpTimestamp",
            "Status",
        ],
        rows,
    )
}

#[cfg(test)]
mod quorum_description_test {
    use super::*;
    use kavka_protocol::messages::describe_quorum_response::PartitionData;

    fn quorum(voters: [(i32, i64, i64); 2]) -> Quorum {
        let voters = voters.map(|(id, offset, time)| {
            ReplicaState::default()
                .with_replica_id(id.into())
                .with_log_end_offset(offset)
                .with_last_caught_up_timestamp(time)
        });
        let partition = PartitionData::default()
            .with_leader_id(1.into())
            .with_current_voters(voters.into());
        Quorum {
            partition,
            nodes: Vec::new(),
        }
    }

    #[test]
    fn slowest_voter_gives_the_lag() {
        for (follower, expected) in [
            ((2, 10, 700), (0, Some(0))),
            ((2, 4, 700), (6, Some(300))),
            ((2, -1, -1), (11, None)),
        ] {
            let quorum = quorum([(1, 10, 1000), follower]);
            assert_eq!(max_follower_lag(&quorum, quorum.leader().unwrap()), expected);
        }
    }

    #[test]
    fn time_from_a_clock_that_is_ahead_has_the_age_zero() {
        let quorum = quorum([(2, 4, 700), (1, 10, 1000)]);
        let text = replication_text(&quorum, quorum.leader().unwrap(), Some(900));
        let ages: Vec<_> = text
            .lines()
            .map(|line| line.split('\t').nth(5).unwrap().trim())
            .collect();
        assert_eq!(ages, ["LastCaughtUpTimestamp", "0 ms ago", "200 ms ago"]);
    }
}
