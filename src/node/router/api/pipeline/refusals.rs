//! Counts the errors and throttles that clients get, for the node's report.
//!
//! Errors are found in the encoded response, so no handler has to report them. Produce and Fetch come here
//! only when they know of an error.

use crate::context::ListenerView;
use crate::{RequestContext, ResponseFrame};
use kavka_concepts::ids::uuid_text;
use kavka_concepts::node_report::PROBE_ENDING;
use kavka_concepts::refusals::{Example, Refusal, RefusalKind, Subject, bounded};
use kavka_protocol::layout::{self, Failure, Named};
use kavka_protocol::{ApiKey, ErrorCode};
use kavka_quota::Throttle;

/// Of one response, at most this many different errors and names are counted.
const FAILURES_MAX: usize = 16;

impl RequestContext {
    /// `request` is the body of the request that `response` answers.
    pub(crate) fn count_errors(&self, request: &[u8], response: &ResponseFrame) {
        let (key, version) = (self.api_key, self.api_version);
        if response.successes.is_some() || (only_looks(key) && self.broker.authorizer.is_none()) {
            return;
        }
        let mut has_error = false;
        layout::visit_error_codes(key, version, response.walkable(), |code| has_error |= code != 0);
        if has_error {
            self.listener_view().count_errors(key, version, request, response);
        }
    }

    pub(super) fn count_throttle(&self, throttle: Throttle) {
        let view = self.listener_view();
        let quota = throttle.cause.key().to_owned();
        let subject = Subject::ClientId(view.sender.example.client_id.clone());
        // A correction can end a longer pause at any time. A client that is still held back tries again.
        let time_ms = throttle
            .time_ms
            .min(self.broker.quotas.announced_ms_max)
            .unsigned_abs();
        view.count(RefusalKind::Throttle { quota }, Some(subject), None, time_ms);
    }
}

impl ListenerView {
    pub(crate) fn count_errors(&self, key: ApiKey, version: i16, request: &[u8], response: &ResponseFrame) {
        let mut failures = Vec::new();
        layout::visit_failures(key, version, response.walkable(), |failure| {
            if !is_normal_answer(key, failure.error) && !is_normal_for_mirror(key, &failure) {
                keep_if_new(&mut failures, failure);
            }
        });
        self.count_failures(key, version, request, failures);
    }

    pub(crate) fn count_failures(
        &self,
        key: ApiKey,
        version: i16,
        request: &[u8],
        failures: Vec<Failure<'_>>,
    ) {
        let in_request = |field| layout::request(key.code())?.text_of(field, version, request);
        let mut counted = Vec::new();
        for Failure {
            error,
            named,
            message,
        } in failures
        {
            let subject = self.subject_of(error, named, &in_request);
            let is_probe = matches!(&subject, Some(Subject::Topic(name)) if name.ends_with(PROBE_ENDING));
            if is_probe || counted.contains(&(error, subject.clone())) {
                continue;
            }
            counted.push((error, subject.clone()));
            let kind = RefusalKind::Error {
                request: key.name().to_owned(),
                code: error.code(),
                is_transient: self.sender.is_node || is_transient(error),
            };
            // Messages about anything else may quote a secret config, or a user who is unknown.
            let message = message.filter(|_| subject.is_some()).map(text);
            self.count(kind, subject, message, 0);
        }
    }

    /// A commit names a group and topics. If it is denied a topic, that is the subject, and else the group.
    fn subject_of<'a>(
        &self,
        error: ErrorCode,
        named: Option<Named<'a>>,
        in_request: &dyn Fn(&'static str) -> Option<&'a [u8]>,
    ) -> Option<Subject> {
        use ErrorCode::*;
        let group = || in_request("GroupId").map(|id| Subject::Group(text(id)));
        let transaction = || in_request("TransactionalId").map(|id| Subject::TransactionalId(text(id)));
        let in_response = named
            .or_else(|| in_request("Key").map(Named::Key))
            .map(|named| match named {
                Named::Topic(name) => Subject::Topic(text(name)),
                Named::TopicId(id) => {
                    let name = self.metadata.load().topics.name_of(id);
                    Subject::Topic(name.map_or_else(|| uuid_text(id), |name| name.to_string()))
                }
                Named::Key(id) if error == TransactionalIdAuthorizationFailed => {
                    Subject::TransactionalId(text(id))
                }
                Named::Group(id) | Named::Key(id) => Subject::Group(text(id)),
            });
        match error {
            TopicAuthorizationFailed | UnknownTopicOrPartition | UnknownTopicId => in_response.or_else(group),
            TransactionalIdAuthorizationFailed | ProducerFenced => transaction().or(in_response),
            // A broker may wait for its old session at each restart, and the waits of a roll must not add up.
            DuplicateBrokerRegistration => Some(Subject::ClientId(self.sender.example.client_id.clone())),
            // FindCoordinator does not say whether its key is a group.
            CoordinatorNotAvailable if matches!(named, Option::None | Some(Named::Key(_))) => group(),
            _ => group().or_else(transaction).or(in_response),
        }
    }

    fn count(&self, kind: RefusalKind, subject: Option<Subject>, message: Option<String>, throttle_ms: u32) {
        if self.sender.is_counted {
            let user = Some(self.sender.user.clone());
            let example = Example {
                message,
                ..self.sender.example.clone()
            };
            self.refusals
                .add(Refusal { kind, user, subject }, example, throttle_ms);
        }
    }
}

pub(crate) fn keep_if_new<'a>(failures: &mut Vec<Failure<'a>>, failure: Failure<'a>) {
    let is_same = |known: &Failure<'_>| (known.error, known.named) == (failure.error, failure.named);
    if failures.len() < FAILURES_MAX && !failures.iter().any(is_same) {
        failures.push(failure);
    }
}

fn text(bytes: &[u8]) -> String {
    bounded(&String::from_utf8_lossy(bytes))
}

/// True for the requests with which tools look at a cluster.
fn only_looks(key: ApiKey) -> bool {
    let name = key.name();
    name.contains("Describe") || (name.starts_with("List") && key != ApiKey::ListOffsets)
}

/// True for an error that sound clients get all day, and go on with.
fn is_normal_answer(key: ApiKey, error: ErrorCode) -> bool {
    use ErrorCode::*;
    match error {
        MemberIdRequired | ConcurrentTransactions | DuplicateSequenceNumber | UnstableOffsetCommit => true,
        TopicAlreadyExists | ElectionNotNeeded | NoReassignmentInProgress | OperationNotAttempted => true,
        UnknownSubscriptionId => true,
        ControllerIdNotRegistered if key == ApiKey::UnregisterController => true,
        UnsupportedVersion if key == ApiKey::ApiVersions => true,
        UnknownMemberId if key == ApiKey::LeaveGroup => true,
        GroupIdNotFound if key == ApiKey::OffsetFetch => true,
        _ => only_looks(key) && !error.name().ends_with("AUTHORIZATION_FAILED"),
    }
}

/// A mirror tries its appends to learn of a log's end and mark. No producer gets these codes with a message.
fn is_normal_for_mirror(key: ApiKey, failure: &Failure<'_>) -> bool {
    key == ApiKey::Produce
        && matches!(
            failure.error,
            ErrorCode::OffsetOutOfRange | ErrorCode::InvalidTopicException
        )
        && failure.message.is_some_and(|message| !message.is_empty())
}

/// True for an error that a moved leader or a rebalance causes for a moment.
fn is_transient(error: ErrorCode) -> bool {
    use ErrorCode::*;
    match error {
        // Clients repeat these too, but a timeout has lasted already, and a bad batch stays bad.
        RequestTimedOut | CorruptMessage => false,
        RebalanceInProgress | IllegalGeneration | StaleMemberEpoch | FencedStateEpoch => true,
        OutOfOrderSequenceNumber | UnknownProducerId | TransactionCoordinatorFenced => true,
        BrokerNotAvailable | InvalidRecordState | InvalidUpdateVersion => true,
        _ => error.is_retriable(),
    }
}
