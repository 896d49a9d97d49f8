//! Answers the question of `kavka health` how this node itself stands in the cluster.

use bytes::Bytes;

use crate::{ListenerScope, RequestContext};
use kavka_concepts::HealthQuestion;
use kavka_metadata::MetadataImage;
use kavka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use kavka_protocol::private_tags::HEALTH_TAG;
use kavka_raft::QuorumContact;

/// The answer is a tagged field with the reason why the node is not healthy, which is empty if it is. A
/// request without the question gets exactly Kafka's response.
pub(crate) fn answer(
    context: &RequestContext,
    request: &ApiVersionsRequest,
    response: &mut ApiVersionsResponse,
) {
    let Some(question) = HealthQuestion::in_request(request) else {
        return;
    };
    let reason = check(context, question).err().unwrap_or_default();
    response
        .unknown_tagged_fields
        .insert(HEALTH_TAG, Bytes::from(reason));
}

fn check(context: &RequestContext, question: HealthQuestion) -> Result<(), String> {
    let broker = &context.broker;
    // `must_be_ready` asks whether the node has also caught up, so that a rolling restart may go on.
    let judges_all_roles = question.must_be_ready || question.covers_all_roles;
    // Without either flag, the question judges only the role of the listener that it came on.
    let judges_role = |scope| judges_all_roles || context.scope() == scope;
    let judges_controller = broker.config.is_controller() && judges_role(ListenerScope::Controller);
    let judges_broker = broker.config.is_broker() && judges_role(ListenerScope::Broker);
    // A broker without a quorum is healthy, because it still serves its clients. But it is not ready, because
    // its metadata may be old.
    if judges_controller || question.must_be_ready {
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
    if judges_broker {
        // Until the start is complete, the metadata may describe the previous process.
        if !broker.replica_manager.has_started() {
            return Err(format!("broker {} is still starting", broker.node_id));
        }
        check_broker(&broker.metadata.load(), broker.node_id, question.must_be_ready)?;
    }
    Ok(())
}

fn check_broker(image: &MetadataImage, id: i32, must_be_ready: bool) -> Result<(), String> {
    let Some(registration) = image.cluster.broker(id) else {
        return Err(format!("broker {id} is not registered"));
    };
    if registration.fenced {
        return Err(format!("broker {id} is fenced"));
    }
    if !must_be_ready {
        return Ok(());
    }
    if registration.in_controlled_shutdown {
        return Err(format!("broker {id} is shutting down"));
    }
    let behind = image.topics.partitions().filter(|(_, _, partition)| {
        partition.has_leader() && partition.replicas.contains(&id) && !partition.isr.contains(&id)
    });
    match behind.count() {
        0 => Ok(()),
        count => Err(format!("broker {id} is not in sync for {count} partition(s)")),
    }
}
