//! Tells `kavka health` how this node itself stands in the cluster.
//!
//! Kafka's requests do not say which node answers them, and ACLs hide topics and the quorum from a probe. So
//! the question and the answer are a tagged field of ApiVersions, which Apache Kafka ignores. The answer is
//! empty if all is well, or else a reason in UTF-8 that names no topic.

use bytes::Bytes;

use crate::api::{ListenerScope, RequestContext};
use crate::metadata::MetadataImage;
use crate::protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use crate::protocol::private_tags::HEALTH_TAG;
use crate::raft::QuorumContact;

const READY: u8 = 1;
const ALL_ROLES: u8 = 2;

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct HealthQuestion {
    /// The node must also have caught up, so that a rolling restart may stop the next one.
    pub(crate) must_be_ready: bool,
    /// Otherwise only the role of the listener counts.
    pub(crate) covers_all_roles: bool,
}

impl HealthQuestion {
    pub(crate) fn add_to(self, mut request: ApiVersionsRequest) -> ApiVersionsRequest {
        let flags = u8::from(self.must_be_ready) * READY + u8::from(self.covers_all_roles) * ALL_ROLES;
        request
            .unknown_tagged_fields
            .insert(HEALTH_TAG, vec![flags].into());
        request
    }

    /// Returns `None` if the node does not know the question.
    pub(crate) fn answer_in(response: &ApiVersionsResponse) -> Option<Result<(), String>> {
        Some(match &**response.unknown_tagged_fields.get(&HEALTH_TAG)? {
            [] => Ok(()),
            reason => Err(String::from_utf8_lossy(reason).into_owned()),
        })
    }
}

/// A request without the question gets exactly Kafka's response.
pub(in crate::api) fn answer(
    context: &RequestContext,
    request: &ApiVersionsRequest,
    response: &mut ApiVersionsResponse,
) {
    let Some(flags) = request
        .unknown_tagged_fields
        .get(&HEALTH_TAG)
        .and_then(|value| value.first())
    else {
        return;
    };
    let question = HealthQuestion {
        must_be_ready: flags & READY != 0,
        covers_all_roles: flags & ALL_ROLES != 0,
    };
    let reason = check(context, question).err().unwrap_or_default();
    response
        .unknown_tagged_fields
        .insert(HEALTH_TAG, Bytes::from(reason));
}

fn check(context: &RequestContext, question: HealthQuestion) -> Result<(), String> {
    let broker = &context.broker;
    let is_judged = |scope| question.must_be_ready || question.covers_all_roles || context.scope() == scope;
    // A broker serves its clients without a quorum. But it is not ready, because its metadata may be old.
    if question.must_be_ready || (broker.config.is_controller() && is_judged(ListenerScope::Controller)) {
        match broker.raft.quorum_contact() {
            QuorumContact::None => return Err("the node is in contact with no active controller".to_owned()),
            QuorumContact::CatchingUp if question.must_be_ready => {
                return Err("the node is still copying the metadata log".to_owned());
            }
            QuorumContact::CatchingUp | QuorumContact::CaughtUp => {}
        }
    }
    if question.must_be_ready && broker.config.is_controller() && !broker.raft.is_voter() {
        return Err(format!("controller {} has no vote in the quorum", broker.node_id));
    }
    if broker.config.is_broker() && is_judged(ListenerScope::Broker) {
        // Until then, the metadata may describe the previous process.
        if !broker.replica_manager.has_started() {
            return Err(format!("broker {} is still starting", broker.node_id));
        }
        check_broker(&broker.metadata.load(), broker.node_id, question.must_be_ready)?;
    }
    Ok(())
}

fn check_broker(image: &MetadataImage, id: i32, must_be_ready: bool) -> Result<(), String> {
    match image.cluster.broker(id) {
        None => return Err(format!("broker {id} is not registered")),
        Some(own) if own.fenced => return Err(format!("broker {id} is fenced")),
        Some(_) if !must_be_ready => return Ok(()),
        Some(own) if own.in_controlled_shutdown => return Err(format!("broker {id} is shutting down")),
        Some(_) => {}
    }
    let behind = image.topics.partitions().filter(|(_, _, partition)| {
        partition.has_leader() && partition.replicas.contains(&id) && !partition.isr.contains(&id)
    });
    match behind.count() {
        0 => Ok(()),
        count => Err(format!("broker {id} is not in sync for {count} partition(s)")),
    }
}
