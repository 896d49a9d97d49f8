//! Keeps this instance in the classic group that all instances of its registry form. Each rebalance of that
//! group is an election: its assignment names the writer.

use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::election::{self, Identity, Writer};
use kavka_cluster_client::{Cluster, ClusterError, ClusterResult, CoordinatorKind, Route, check, text};
use kavka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kavka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kavka_protocol::messages::{
    GroupId, HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    SyncGroupRequest, SyncGroupResponse,
};
use kavka_protocol::{ErrorCode, StrBytes};
use kavka_telemetry::complaints::Cause;
use kavka_telemetry::{info, warn};

/// The group's protocol has the same type and name as in Confluent's registry.
const PROTOCOL_TYPE: &str = "sr";
const PROTOCOL: &str = "v0";
/// Later versions of LeaveGroup take a list of members.
const LAST_LEAVE_VERSION_WITH_ONE_MEMBER: i16 = 2;
const HEARTBEATS_IN_SESSION: u32 = 6;

/// The result of one election.
#[derive(Debug, Clone)]
pub(crate) struct Term {
    /// How many elections this instance has seen.
    pub(crate) number: u64,
    pub(crate) writer: Writer,
}

pub(crate) struct Member {
    cluster: Cluster,
    group: String,
    identity: Identity,
    session: Duration,
    id: Mutex<StrBytes>,
    /// This is `None` during an election.
    term: watch::Sender<Option<Term>>,
    /// Why the last attempt to join has failed.
    trouble: Mutex<Option<String>>,
}

impl Member {
    pub(crate) fn new(cluster: Cluster, group: String, identity: Identity, session: Duration) -> Self {
        Self {
            cluster,
            group,
            identity,
            session,
            id: Mutex::default(),
            term: watch::Sender::new(None),
            trouble: Mutex::default(),
        }
    }

    /// Waits until an election is over.
    pub(crate) async fn term(&self) -> Term {
        let mut terms = self.term.subscribe();
        loop {
            if let Some(term) = terms.borrow_and_update().clone() {
                return term;
            }
            // This cannot fail, because the sender is a part of `self`.
            let _ = terms.changed().await;
        }
    }

    /// Says why no writer is known, if none is.
    pub(crate) fn lack_of_writer(&self) -> Option<String> {
        let term = self.term.borrow();
        if term.is_some() {
            return None;
        }
        let still_electing = || {
            format!(
                "The group {} is still electing the instance that writes.",
                self.group
            )
        };
        Some(self.trouble.lock().clone().unwrap_or_else(still_electing))
    }

    pub(crate) async fn take_part(&self) -> ! {
        let mut number = 0;
        let mut last_writer: Option<Writer> = None;
        loop {
            let error = match self.join().await {
                Ok((generation, writer)) => {
                    number += 1;
                    if last_writer.as_ref() != Some(&writer) {
                        log_writer(&writer);
                        last_writer = Some(writer.clone());
                    }
                    *self.trouble.lock() = None;
                    self.term.send_replace(Some(Term { number, writer }));
                    self.send_heartbeats(generation).await
                }
                Err(error) => error,
            };
            self.term.send_replace(None);
            match error.code() {
                // These are ordinary steps of a rebalance, so the instance joins again at once.
                ErrorCode::MemberIdRequired
                | ErrorCode::RebalanceInProgress
                | ErrorCode::IllegalGeneration => {}
                ErrorCode::UnknownMemberId => *self.id.lock() = StrBytes::default(),
                _ => {
                    self.note_trouble(&error);
                    sleep(self.session / HEARTBEATS_IN_SESSION).await;
                }
            }
        }
    }

    /// Logs the error, unless it is the same as the last one.
    fn note_trouble(&self, error: &ClusterError) {
        let reason = format!(
            "The schema registry cannot take part in its group {}: {error}",
            self.group
        );
        let former = self.trouble.lock().replace(reason.clone());
        if former.as_ref() != Some(&reason) {
            warn!("{reason}");
        }
    }

    /// Returns the generation and its writer.
    async fn join(&self) -> ClusterResult<(i32, Writer)> {
        // The coordinator answers only when the others have joined, or their time for that is up.
        let patient = self.cluster.with_timeouts(3 * self.session, 3 * self.session);
        let joined = self.join_group(&patient).await?;
        let assigned = self.sync_group(&patient, &joined).await?;
        Ok((
            joined.generation_id,
            election::writer_in(&assigned, &joined.member_id),
        ))
    }

    async fn join_group(&self, cluster: &Cluster) -> ClusterResult<JoinGroupResponse> {
        let session_ms = i32::try_from(self.session.as_millis()).unwrap_or(i32::MAX);
        let protocol = JoinGroupRequestProtocol::default()
            .with_name(text(PROTOCOL))
            .with_metadata(self.identity.to_metadata().into());
        let request = JoinGroupRequest::default()
            .with_group_id(self.group_id())
            .with_session_timeout_ms(session_ms)
            .with_rebalance_timeout_ms(session_ms)
            .with_member_id(self.id.lock().clone())
            .with_protocol_type(text(PROTOCOL_TYPE))
            .with_protocols(vec![protocol]);
        let read = |response: JoinGroupResponse| {
            // The id is kept even with an error, because MEMBER_ID_REQUIRED brings the one to join with.
            if !response.member_id.is_empty() {
                *self.id.lock() = response.member_id.clone();
            }
            check(response.error_code, None).map(|()| response)
        };
        cluster.call(self.route(), |_| request.clone(), read).await
    }

    /// Returns the assignment that this member gets.
    async fn sync_group(&self, cluster: &Cluster, joined: &JoinGroupResponse) -> ClusterResult<Bytes> {
        // Only the group's leader is told the members, so all others send no assignments.
        let members = Vec::from_iter(
            joined
                .members
                .iter()
                .map(|member| (member.member_id.as_str(), &member.metadata[..])),
        );
        let assignment = Bytes::from(election::assignment(&members));
        let assignments = joined.members.iter().map(|member| {
            SyncGroupRequestAssignment::default()
                .with_member_id(member.member_id.clone())
                .with_assignment(assignment.clone())
        });
        let request = SyncGroupRequest::default()
            .with_group_id(self.group_id())
            .with_generation_id(joined.generation_id)
            .with_member_id(joined.member_id.clone())
            .with_protocol_type(Some(text(PROTOCOL_TYPE)))
            .with_protocol_name(Some(text(PROTOCOL)))
            .with_assignments(assignments.collect());
        let read =
            |response: SyncGroupResponse| check(response.error_code, None).map(|()| response.assignment);
        cluster.call(self.route(), |_| request.clone(), read).await
    }

    /// Sends heartbeats until one fails, and returns its error.
    async fn send_heartbeats(&self, generation: i32) -> ClusterError {
        let request = HeartbeatRequest::default()
            .with_group_id(self.group_id())
            .with_generation_id(generation)
            .with_member_id(self.id.lock().clone());
        // The pause and all attempts of a heartbeat together are shorter than the session. So this instance
        // ends its term before the coordinator would hold an election without it.
        let (all_attempts, one_attempt) = (self.session * 2 / 3, self.session / 3);
        let hasty = self.cluster.with_timeouts(all_attempts, one_attempt);
        loop {
            sleep(self.session / HEARTBEATS_IN_SESSION).await;
            let read = |response: HeartbeatResponse| check(response.error_code, None);
            if let Err(error) = hasty.call(self.route(), |_| request.clone(), read).await {
                return error;
            }
        }
    }

    /// Spares the others the wait for the end of the session.
    pub(crate) async fn leave(&self) {
        let request = LeaveGroupRequest::default()
            .with_group_id(self.group_id())
            .with_member_id(self.id.lock().clone());
        let leaving = self
            .cluster
            .send_once(LAST_LEAVE_VERSION_WITH_ONE_MEMBER, self.route(), |_| request);
        let _ = timeout(self.session / HEARTBEATS_IN_SESSION, leaving).await;
    }

    fn group_id(&self) -> GroupId {
        GroupId(text(&self.group))
    }

    fn route(&self) -> Route<'_> {
        Route::Coordinator(CoordinatorKind::Group, &self.group)
    }
}

fn log_writer(writer: &Writer) {
    static NO_WRITER: Cause = Cause::new();
    NO_WRITER.end();
    match writer {
        Writer::This => info!("This instance of the schema registry is its writer."),
        Writer::Other { url, .. } => info!("The writer of the schema registry is {url}."),
        Writer::Nobody(reason) => {
            NO_WRITER.log(|| warn!("The schema registry only reads, because {reason}."))
        }
    }
}
