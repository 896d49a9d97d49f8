//! Reads the state of a source that is itself the destination of a mirror or a restore.

use futures_util::future::join_all;

use crate::outcomes::Outcome;
use crate::{At, CopyResult, refuse};
use kavka_cluster_client::mirror_state::{STATE_TOPIC, State, read_changes};
use kavka_cluster_client::{Cluster, Metadata};
use kavka_protocol::ErrorCode;

/// Brings up to date the state that the source has as the destination of other mirrors.
pub async fn read_upstream(cluster: &Cluster, source: &Metadata, upstream: &mut State) -> CopyResult {
    if source.topic(STATE_TOPIC).is_err() {
        return Ok(());
    }
    let from = upstream.next_offset;
    if from == 0 {
        // Elsewhere than on kavka, any producer can have written a topic of that name.
        let answers = join_all(source.brokers.iter().map(|it| cluster.takes_copies(it.id))).await;
        if !answers.contains(&Ok(true)) {
            return answers.into_iter().try_for_each(|it| it.map(drop)).at_source();
        }
    }
    let mut apply = |offset, key: &[u8], value: Option<&[u8]>| upstream.apply(offset, key, value);
    match Box::pin(read_changes(cluster, from, &mut apply)).await {
        // Other topics can be copied without the source's state. A topic that is marked at the source is
        // refused later, because only that state has its true `max.message.bytes`.
        Err(error) if error.code() == ErrorCode::TopicAuthorizationFailed => Ok(()),
        Ok(Some((_, end))) if end < from => {
            *upstream = State::default();
            refuse!(Outcome::UpstreamStateLost)
        }
        read => read.map(drop).at_source(),
    }
}
