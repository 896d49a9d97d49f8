//! Puts the changes of schemas into the audit trail.

use std::net::IpAddr;

use super::api::ApiResponse;
use kavka_concepts::activity::changes::{Actor, Change, ChangeOutcome, Deed};
use kavka_security::Principal;

/// The trail calls the registry's port by this name.
pub(crate) const PORT_NAME: &str = "registry";

/// Hands an event to the trail of the node, or of the registry that runs alone.
pub(crate) type Auditor = Box<dyn Fn(Change) + Send + Sync>;

/// Where a request comes from.
#[derive(Clone)]
pub(crate) struct RequestOrigin {
    /// It is `None` if the client has not logged in.
    pub user: Option<Principal>,
    pub address: IpAddr,
    pub listener: &'static str,
}

/// It is recorded when it is dropped, so a change whose client has gone is in the trail too.
pub(crate) struct AuditedCall<'a> {
    pub auditor: &'a Auditor,
    pub origin: RequestOrigin,
    pub is_forwarded: bool,
    /// It is `None` for a call that changes nothing.
    pub deed: Option<Deed>,
    pub response: Option<ApiResponse>,
}

impl Drop for AuditedCall<'_> {
    fn drop(&mut self) {
        let Some(mut deed) = self.deed.take() else { return };
        let error = self
            .response
            .as_ref()
            .and_then(|response| response.complete(&mut deed));
        let outcome = match self.response.as_ref().map(|response| response.status) {
            Some(..300) => ChangeOutcome::Done,
            Some(401 | 403) => ChangeOutcome::Denied,
            Some(300..500) => ChangeOutcome::Failed,
            _ => ChangeOutcome::Unknown,
        };
        (self.auditor)(Change {
            actor: Actor {
                user: self
                    .origin
                    .user
                    .take()
                    .unwrap_or_else(Principal::anonymous)
                    .to_string(),
                host: self.origin.address.to_canonical().to_string(),
                client_id: String::new(),
                listener: self.origin.listener.to_owned(),
                is_forwarded: self.is_forwarded,
            },
            deed,
            outcome,
            error: error.map(|code| code.to_string()),
            ..Change::default()
        });
    }
}
