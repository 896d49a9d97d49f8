//! Counts what a request does in the tally of its connection, for `kavka clients`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::ListenerScope;
use crate::context::RequestContext;
use kavka_activity::clients::Access;
use kavka_concepts::activity::clients::{UnfitRecords, node_that_replicates_as};
use kavka_protocol::{ApiError, ApiKey};
use kavka_replica::UnfitInBatch;
use kavka_security::acl::{AclOperation, ResourceType};

impl RequestContext {
    pub(crate) fn count_request(&self) {
        if let Some(tally) = &self.tally {
            tally.count_request(self.now_ms, || self.is_of_node());
        }
    }

    /// A client id proves nothing, so this goes by what only nodes ask, and by their permission. On a
    /// controller's listener, nodes also ask what tools do. A node's trial login sends only ApiVersions 0.
    fn is_of_node(&self) -> bool {
        use ApiKey::*;
        let is_between_nodes = match self.api_key {
            // The handler sets this, so it is false at the first fetch of a connection.
            Fetch if self.connection.is_follower.load(Ordering::Relaxed) => true,
            AddPartitionsToTxn => self.api_version >= 4,
            WriteTxnMarkers | InitializeShareGroupState | ReadShareGroupState | WriteShareGroupState => true,
            DeleteShareGroupState | ReadShareGroupStateSummary => true,
            Vote | BeginQuorumEpoch | EndQuorumEpoch | FetchSnapshot | UpdateRaftVoter | Envelope => true,
            BrokerRegistration | BrokerHeartbeat | ControllerRegistration => true,
            AlterPartition | AllocateProducerIds | AssignReplicasToDirs => true,
            Produce => false,
            key if self.scope() == ListenerScope::Controller
                || (key, self.api_version) == (ApiVersions, 0) =>
            {
                let client_id = self.client_id_or_empty();
                client_id.parse::<i32>().is_ok() || node_that_replicates_as(client_id).is_some()
            }
            _ => false,
        };
        is_between_nodes && self.has_cluster_permission(AclOperation::ClusterAction)
    }

    /// The topic must exist, and the client must be allowed this access.
    pub(crate) fn count_bytes(&self, access: Access, topic: &Arc<str>, bytes: usize) {
        if let Some(tally) = &self.tally {
            tally.count_bytes(access, topic, bytes, self.now_ms);
        }
    }

    #[cold]
    pub(crate) fn count_unfit(&self, topic: &Arc<str>, unfit: &UnfitInBatch, is_stored: bool) {
        let Some(tally) = &self.tally else { return };
        let (stored, refused) = if is_stored {
            (unfit.records, 0)
        } else {
            (0, unfit.records)
        };
        let records = UnfitRecords {
            stored,
            refused,
            last_ms: self.now_ms,
            reason: unfit.reason.clone(),
        };
        tally.count_unfit(topic, records);
    }

    pub(crate) fn count_new_producer(&self) {
        if let Some(tally) = &self.tally {
            tally.note_producer_id(self.now_ms);
        }
    }

    /// Checks that the client may read as this group, and notes that it does.
    pub(crate) fn authorize_use_of_group(&self, group: &str) -> Result<(), ApiError> {
        self.authorize(AclOperation::Read, ResourceType::Group, group)?;
        if let Some(tally) = &self.tally {
            tally.note_group(group);
        }
        Ok(())
    }
}
