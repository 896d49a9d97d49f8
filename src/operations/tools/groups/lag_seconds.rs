//! `--lag-seconds` adds the age of the first unread record to the rows of a group's offsets.

use std::collections::BTreeSet;

use serde_json::Value;

use super::logs::{Logs, Wanted};
use super::session::Session;
use super::table::{Column, fixed};
use kavka_cluster_client::ClusterResult;
use kavka_cluster_client::admin::lag::Position;
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;

pub(super) const FLAG: &str = "lag-seconds";
const KEY: &str = "lag_seconds";

pub(super) fn column(session: &Session<'_>) -> Option<Column> {
    session.has(FLAG).then_some(fixed("LAG-SECONDS", KEY, 12))
}

/// Does nothing without the flag. A row has the group's offset under `offset_key`.
pub(super) async fn add(
    session: &Session<'_>,
    rows: impl IntoIterator<Item = &mut Value>,
    offset_key: &str,
) -> ClusterResult<()> {
    if !session.has(FLAG) {
        return Ok(());
    }
    let placed = Vec::from_iter(rows.into_iter().filter_map(|row| {
        row[KEY] = Value::Null;
        let index = i32::try_from(row["partition"].as_i64()?).ok()?;
        let partition = TopicPartition::new(row["topic"].as_str()?, index);
        Some((partition, row[offset_key].as_i64()?, row))
    }));
    let cluster = &session.cluster;
    let logs = Logs::read(
        cluster,
        placed.iter().map(|(partition, ..)| partition),
        Wanted::RANGES,
    )
    .await?;
    let (positions, rows): (Vec<_>, Vec<_>) = placed
        .into_iter()
        .filter_map(|(partition, offset, row)| {
            let log = logs.range(&partition).ok()?;
            Some((Position::new(&partition, offset, &(log.start..log.end)), row))
        })
        .unzip();
    let (now_ms, time_max) = (
        jiff::Timestamp::now().as_millisecond(),
        cluster.settings().call_timeout,
    );
    let ages = cluster
        .unread_ages(&logs.metadata, &Vec::from_iter(&positions), now_ms, time_max)
        .await;
    let mut causes = BTreeSet::new();
    for ((row, position), age) in rows.into_iter().zip(&positions).zip(ages) {
        let cause = match age {
            Some(Ok(age_ms)) => {
                row[KEY] = (age_ms / 1000).into();
                continue;
            }
            Some(Err(error)) if error.code() == ErrorCode::TopicAuthorizationFailed => {
                "It needs Read on the topic.".to_owned()
            }
            Some(Err(error)) => error.to_string(),
            None => "A record has no timestamp, or the search needs a longer --timeout.".to_owned(),
        };
        causes.insert((&position.partition.topic, cause));
    }
    for (topic, cause) in causes {
        session
            .call
            .out
            .problem_on_stderr(&format!("The lag in seconds is not known for {topic}. {cause}"));
    }
    Ok(())
}
