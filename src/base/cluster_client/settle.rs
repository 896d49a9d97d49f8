//! Waits until the brokers show a change of metadata.
//!
//! A Java tool takes a second to start, so a script never sees a broker that has not yet applied what the
//! previous tool changed. kavka's tools start in milliseconds, so they must wait before they exit.

use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};

use super::{Cluster, ClusterResult, Route};
use kavka_client::api_versions_request;

/// A broker that takes longer is in trouble, and is not worth a script's wait.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// A client that may not describe the quorum gives the quickest broker this time to apply the change.
const BLIND_WAIT: Duration = Duration::from_millis(200);

impl Cluster {
    /// Returns when each running node has applied the metadata that is committed now, or after a short time.
    pub async fn settle(&self) {
        // Apache Kafka's controllers do not show how much metadata they have applied: the epoch of their
        // features moves only when a feature changes. So they get only the short wait.
        let uses_controllers = self.settings().uses_controllers;
        let timeout = if uses_controllers {
            BLIND_WAIT
        } else {
            SETTLE_TIMEOUT
        };
        // The change was made, so the caller is not told if the wait fails.
        let _ = tokio::time::timeout(timeout, self.wait_for_nodes()).await;
    }

    fn wait_for_nodes(&self) -> BoxFuture<'_, ClusterResult<()>> {
        Box::pin(async move {
            let nodes = self.nodes().await?;
            let committed = match self.describe_committed_quorum().await {
                // The high watermark is the offset after the last committed record.
                Ok(quorum) => quorum.partition.high_watermark.saturating_sub(1),
                // Without the high watermark, the offset of the quickest node stands for what is committed.
                Err(_) => {
                    tokio::time::sleep(BLIND_WAIT).await;
                    let offsets = join_all(nodes.iter().map(|node| self.applied_offset(node.id))).await;
                    offsets.into_iter().flatten().max().unwrap_or_default()
                }
            };
            let wait_for = |id: i32| async move {
                while self
                    .applied_offset(id)
                    .await
                    .is_ok_and(|offset| offset < committed)
                {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            };
            join_all(nodes.iter().map(|node| wait_for(node.id))).await;
            Ok(())
        })
    }

    /// Asks a node for the offset of its metadata image, which ApiVersions gives as the epoch of the
    /// features. `i16::MAX` allows any version of that request.
    async fn applied_offset(&self, id: i32) -> ClusterResult<i64> {
        let response = self.send_once(i16::MAX, Route::Node(id), |_| api_versions_request());
        Ok(response.await?.finalized_features_epoch)
    }
}
