//! Keeps this instance in the group of its registry, and knows whom that has elected.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::election::{self, Identity, Writer};
use crate::cluster_client::{Cluster, ClusterError, ClusterResult, CoordinatorKind, Route, check, text};
use crate::protocol::messages::join_group_request::JoinGroupRequestProtocol;
use crate::protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use crate::protocol::messages::{
    GroupId, HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    SyncGroupRequest, SyncGroupResponse,
};
use crate::protocol::{ErrorCode, StrBytes};

const PROTOCOL_TYPE: &str = "sr";
const PROTOCOL: &str = "v0";
/// Later versions of LeaveGroup take a list of members.
const LAST_LEAVE_VERSION_WITH_ONE_MEMBER: i16 = 2;
const HEARTBEATS_IN_SESSION: u32 = 6;

/// The result of one election.
#[derive(Debug, Clone)]
pub(in crate::registry) struct Term {
    /// It counts the elections that this instance has seen.
    pub(in crate::registry) number: u64,
    pub(in crate::registry) writer: Writer,
}

pub(in crate::registry) struct Member {
    cluster: Cluster,
    group: String,
    identity: Identity,
    session: Duration,
    id: Mutex<StrBytes>,
    /// It is `None` during an election.
    term: watch::Sender<Option<Term>>,
    /// Why the last attempt to join has failed.
    trouble: Mutex<Option<String>>,
}

impl Member {
    pub(in crate::registry) fn new(
        cluster: Cluster,
        group: String,
        identity: Identity,
        session: Duration,
    ) -> Self {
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
    pub(in crate::registry) async fn term(&self) -> Term {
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
    pub(in crate::registry) fn lack_of_writer(&self) -> Option<String> {
        let usual = || {
            format!(
                "The group {} is still electing the instance that writes.",
                self.group
            )
        };
        self.term
            .borrow()
            .is_none()
            .then(|| self.trouble.lock().clone().unwrap_or_else(usual))
    }

    pub(in crate::registry) async fn take_part(&self) -> Infallible {
        let (mut number, mut last_writer) = (0, None);
        loop {
            let error = match self.join().await {
                Ok((generation, writer)) => {
                    number += 1;
                    if last_writer.replace(writer.clone()).as_ref() != Some(&writer) {
                        log_writer(&writer);
                    }
                    self.trouble.lock().take();
                    self.term.send_replace(Some(Term { number, writer }));
                    self.send_heartbeats(generation).await
                }
                Err(error) => error,
            };
            self.term.send_replace(None);
            match error.code() {
                ErrorCode::MemberIdRequired
                | ErrorCode::RebalanceInProgress
                | ErrorCode::IllegalGeneration => {}
                ErrorCode::UnknownMemberId => *self.id.lock() = StrBytes::default(),
                _ => {
                    let reason = format!(
                        "The schema registry cannot take part in its group {}: {error}",
                        self.group
                    );
                    if self.trouble.lock().replace(reason.clone()).as_ref() != Some(&reason) {
                        tracing::warn!("{reason}");
                    }
                    sleep(self.session / HEARTBEATS_IN_SESSION).await;
                }
            }
        }
    }

    /// Returns the generation and its writer.
    async fn join(&self) -> ClusterResult<(i32, Writer)> {
        let session_ms = i32::try_from(self.session.as_millis()).unwrap_or(i32::MAX);
        // The coordinator answers only when the others have joined, or their time for that is up.
        let patient = self.cluster.with_timeouts(3 * self.session, 3 * self.session);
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
            if !response.member_id.is_empty() {
                *self.id.lock() = response.member_id.clone();
            }
            check(response.error_code, None).map(|()| response)
        };
        let joined = patient.call(self.route(), |_| request.clone(), read).await?;
        // Only the group's leader is told the members.
        let members = Vec::from_iter(
            joined
                .members
                .iter()
                .map(|it| (it.member_id.as_str(), &it.metadata[..])),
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
        let assigned = patient.call(self.route(), |_| request.clone(), read).await?;
        Ok((
            joined.generation_id,
            election::writer_in(&assigned, &joined.member_id),
        ))
    }

    /// Returns why the generation has ended. It does so before the coordinator would elect without us.
    async fn send_heartbeats(&self, generation: i32) -> ClusterError {
        let request = HeartbeatRequest::default()
            .with_group_id(self.group_id())
            .with_generation_id(generation)
            .with_member_id(self.id.lock().clone());
        let hasty = self.cluster.with_timeouts(self.session * 2 / 3, self.session / 3);
        loop {
            sleep(self.session / HEARTBEATS_IN_SESSION).await;
            let read = |response: HeartbeatResponse| check(response.error_code, None);
            if let Err(error) = hasty.call(self.route(), |_| request.clone(), read).await {
                return error;
            }
        }
    }

    /// Spares the others the wait for the end of the session.
    pub(in crate::registry) async fn leave(&self) {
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
    match writer {
        Writer::This => tracing::info!("This instance of the schema registry is its writer."),
        Writer::Other { url, .. } => tracing::info!("The writer of the schema registry is {url}."),
        Writer::Nobody(reason) => tracing::warn!("The schema registry only reads, because {reason}."),
    }
}
