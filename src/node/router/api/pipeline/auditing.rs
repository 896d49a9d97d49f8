//! Puts the requests that the router table calls changes into the audit trail.
//!
//! It reads the request and the response from their bytes. So no handler has to report anything, and it makes
//! no difference whether this node, another kavka or Apache Kafka has decided.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use uuid::Uuid;

use crate::ListenerScope;
use crate::context::{Broker, IN_PROCESS_CONNECTION_ID, RequestContext};
use crate::reply::{Answer, ResponseFrame};
use crate::request::decode;
use crate::row::Handling;
use kavka_activity::bounds::cut_name;
use kavka_activity::trail::bounded_values;
use kavka_concepts::activity::changes::{Actor, Change, ChangeOutcome, Deed, ResourceKind};
use kavka_concepts::ids::uuid_text;
use kavka_metadata::MetadataImage;
use kavka_protocol::{ApiKey, ErrorCode, Request};

/// Anybody may name a million resources in one request. Beyond these numbers, those with errors are only
/// counted. What was done is always named, so that nobody can hide it among refusals.
const REFUSED_MAX: usize = 1000;
const UNKNOWN_MAX: usize = 10_000;

/// A request that changes something. `changes/` has the implementations.
pub(crate) trait Audited: Request<Response: Default> {
    /// False if this body is certainly no change. It spares frequent requests the second decoding.
    fn may_change(_version: i16, _body: &Bytes) -> bool {
        true
    }

    /// Adds a deed for each resource. If no response has come, `response` is empty.
    fn report(&self, response: &Self::Response, deeds: &mut Deeds);
}

/// Runs `begin` and records what it has done. The handler is passed only for the type of its request.
pub(crate) fn audited<'a, R: Audited, Handled>(
    context: &'a RequestContext,
    body: Bytes,
    _: impl FnOnce(&'a RequestContext, R) -> Handled,
    begin: impl FnOnce(Bytes) -> Handling<'a>,
) -> Handling<'a> {
    let is_recorded_by_own_broker = context.is_forwarded && context.connection.id == IN_PROCESS_CONNECTION_ID;
    if is_recorded_by_own_broker || !R::may_change(context.api_version, &body) {
        return begin(body);
    }
    // A connection uses its context again.
    context.was_resent.store(false, Ordering::Relaxed);
    let attempt = RunningChange {
        api_version: context.api_version,
        correlation_id: context.correlation_id,
        was_resent: context.was_resent.clone(),
        body: body.clone(),
        response: None,
        deeds: Deeds::new(context, context.api_key),
        report: report::<R>,
    };
    attempt.around(begin(body))
}

/// It is recorded when it is dropped, so a request that is cut off is in the trail too.
struct RunningChange {
    api_version: i16,
    correlation_id: i32,
    was_resent: Arc<AtomicBool>,
    body: Bytes,
    response: Option<ResponseFrame>,
    deeds: Deeds,
    report: fn(&mut RunningChange),
}

impl RunningChange {
    fn around(self, handling: Handling<'_>) -> Handling<'_> {
        Box::pin(async move {
            let answer = match handling.await? {
                Answer::Later(later) => {
                    return Ok(Answer::Later(Box::pin(async move {
                        let frame = later.await?;
                        self.end_with(&frame);
                        Ok(frame)
                    })));
                }
                answer => answer,
            };
            if let Answer::Ready(frame) = &answer {
                self.end_with(frame);
            }
            Ok(answer)
        })
    }

    fn end_with(mut self, response: &ResponseFrame) {
        self.response = Some(response.clone());
    }
}

impl Drop for RunningChange {
    fn drop(&mut self) {
        // What has made the handler panic might do so again, and a second panic ends the process.
        if !std::thread::panicking() {
            (self.report)(self);
        }
    }
}

fn report<R: Audited>(change: &mut RunningChange) {
    let Ok(request) = decode::<R>(change.deeds.request, change.api_version, change.body.clone()) else {
        return;
    };
    let response = change.response.take().and_then(|frame| {
        let bytes = Bytes::from(Vec::from_iter(frame.walkable().map(|(bytes, _)| bytes)).concat());
        let without_size = bytes.slice(size_of::<i32>()..);
        kavka_client::decode_response::<R>(without_size, change.api_version, change.correlation_id).ok()
    });
    change
        .deeds
        .record(&request, response.as_ref(), &change.was_resent);
}

/// What a deed is done to: a resource, and for the offsets of a group also their topic.
#[derive(Clone, Copy)]
pub(crate) struct DeedTarget<'a>(pub ResourceKind, pub &'a str, pub Option<&'a str>);

/// What a deed replaces. The fields become those of its [`Deed`].
#[derive(Default)]
pub(crate) struct Former {
    pub before: Vec<(String, String)>,
    pub dropped: Vec<(String, String)>,
}

impl Former {
    /// For a deed that leaves the other keys alone.
    pub fn only(before: Vec<(String, String)>) -> Self {
        let dropped = Vec::new();
        Self { before, dropped }
    }
}

/// The error code of each partition in a response, by its topic and index.
pub(crate) type PartitionCodes<'a> = HashMap<&'a str, HashMap<i32, i16>>;

/// Records the deeds of one request.
pub(crate) struct Deeds {
    pub broker: Arc<Broker>,
    /// It is from before the request, so it still has what the request deletes.
    pub image: Arc<MetadataImage>,
    /// The error code of the whole response. Unless it is 0, it holds for every deed.
    pub overall_code: i16,
    pub actor: Actor,
    connection: u64,
    request: ApiKey,
    has_response: bool,
    was_resent: bool,
    /// The targets of the recorded deeds that are not done, and how often one of them was recorded again.
    named: HashSet<(ChangeOutcome, ResourceKind, String, Option<String>)>,
    repeats: usize,
    /// How many deeds were only counted, and the error that stands for them all.
    left_out: usize,
    left_out_error: Option<ErrorCode>,
}

impl Deeds {
    pub fn new(context: &RequestContext, request: ApiKey) -> Self {
        let broker = context.broker.clone();
        Self {
            actor: Actor {
                user: match context.connection.id {
                    IN_PROCESS_CONNECTION_ID => format!("Node:{}", broker.node_id),
                    _ => context.principal.to_string(),
                },
                host: context.client_address.to_canonical().to_string(),
                client_id: cut_name(context.client_id_or_empty()).into(),
                listener: context.listener_name().to_owned(),
                // A broker passes the closing of connections on without an Envelope.
                is_forwarded: context.is_forwarded
                    || (request == ApiKey::DescribeCluster && context.scope() == ListenerScope::Controller),
            },
            image: broker.metadata.image(),
            broker,
            overall_code: 0,
            connection: context.connection.id,
            request,
            has_response: false,
            was_resent: false,
            named: HashSet::new(),
            repeats: 0,
            left_out: 0,
            left_out_error: None,
        }
    }

    pub fn record<R: Audited>(
        &mut self,
        request: &R,
        response: Option<&R::Response>,
        was_resent: &AtomicBool,
    ) {
        self.was_resent = was_resent.load(Ordering::Relaxed);
        self.has_response = response.is_some();
        request.report(response.unwrap_or(&R::Response::default()), self);
        if self.left_out > 0 {
            self.named.clear();
            let values = [("resources".to_owned(), self.left_out.to_string())];
            let (target, code) = (
                DeedTarget(ResourceKind::Other, "", None),
                self.left_out_error.map(ErrorCode::code),
            );
            self.add("change further resources", target, values, code.as_ref());
        }
    }

    /// For the versions of a request that may name a topic by its id.
    pub fn topic_name(&self, name: &str, id: Uuid) -> Arc<str> {
        match id.is_nil() {
            true => name.into(),
            false => self
                .image
                .topics
                .name_of(id)
                .unwrap_or_else(|| uuid_text(id).into()),
        }
    }

    /// `code` is `None` if the response says nothing of this resource.
    pub fn add(
        &mut self,
        action: &str,
        target: DeedTarget<'_>,
        values: impl IntoIterator<Item = (String, String)>,
        code: Option<&i16>,
    ) {
        self.add_with_former(action, target, Former::default(), values, code);
    }

    pub fn add_with_former(
        &mut self,
        action: &str,
        target: DeedTarget<'_>,
        former: Former,
        values: impl IntoIterator<Item = (String, String)>,
        code: Option<&i16>,
    ) {
        self.add_event(action, target, former, &mut values.into_iter(), code.copied());
    }

    /// Adds a deed for each outcome that the partitions of one topic have. Each comes with its value,
    /// and the last one counts if it is named twice.
    pub fn add_partitions(
        &mut self,
        action: &str,
        target: DeedTarget<'_>,
        partitions: impl Iterator<Item = (i32, impl ToString)>,
        codes: &PartitionCodes<'_>,
    ) {
        let DeedTarget(_, name, topic) = target;
        let codes = codes.get(topic.unwrap_or(name));
        let mut by_code = BTreeMap::<_, BTreeMap<_, _>>::new();
        for (index, value) in partitions {
            let code = codes.and_then(|codes| codes.get(&index));
            // In this order, no partition that is made up comes before one that exists.
            by_code
                .entry(code)
                .or_default()
                .insert(index.cast_unsigned(), (index, value));
        }
        for (code, partitions) in by_code {
            let values = partitions
                .into_values()
                .map(|(index, value)| (format!("partition {index}"), value.to_string()));
            self.add(action, target, values, code);
        }
    }

    fn add_event(
        &mut self,
        action: &str,
        DeedTarget(kind, name, topic): DeedTarget<'_>,
        mut former: Former,
        values: &mut dyn Iterator<Item = (String, String)>,
        code: Option<i16>,
    ) {
        let code = if self.overall_code == 0 {
            code
        } else {
            Some(self.overall_code)
        };
        let code = code.filter(|_| self.has_response).map(ErrorCode::from_code);
        let outcome = self.outcome_of(code);
        let (name, topic) = (&*cut_name(name), topic.map(cut_name));
        if !self.take_place(outcome, DeedTarget(kind, name, topic.as_deref())) {
            if self.left_out == 0 || outcome == ChangeOutcome::Unknown {
                self.left_out_error = code;
            }
            self.left_out += 1;
            return;
        }
        if matches!(outcome, ChangeOutcome::Denied | ChangeOutcome::Failed) {
            former = Former::default();
        }
        self.broker.audit.record(Change {
            actor: self.actor.clone(),
            deed: Deed {
                request: self.request.name().to_owned(),
                action: action.to_owned(),
                kind,
                name: name.to_owned(),
                topic: topic.map(String::from),
                values: bounded_values(values),
                before: bounded_values(&mut former.before.into_iter()),
                dropped: bounded_values(&mut former.dropped.into_iter()),
            },
            outcome,
            error: code
                .filter(|code| code.is_error())
                .map(|code| code.name().to_owned()),
            connection: self.connection,
            ..Change::default()
        });
    }

    /// Returns false if the deed is only to be counted.
    fn take_place(&mut self, outcome: ChangeOutcome, DeedTarget(kind, name, topic): DeedTarget<'_>) -> bool {
        let named_max = match outcome {
            ChangeOutcome::Done => return true,
            ChangeOutcome::Unknown => UNKNOWN_MAX,
            ChangeOutcome::Denied | ChangeOutcome::Failed => REFUSED_MAX,
        };
        let key = (outcome, kind, name.to_owned(), topic.map(str::to_owned));
        if self.named.contains(&key) {
            self.repeats += 1;
            return self.repeats < named_max;
        }
        // In a request that is cut off, made-up names have an unknown outcome too.
        let may_have_changed_topic = outcome == ChangeOutcome::Unknown
            && kind == ResourceKind::Topic
            && self.image.topics.by_name(name).is_some();
        (may_have_changed_topic || self.named.len() < named_max) && self.named.insert(key)
    }

    fn outcome_of(&self, code: Option<ErrorCode>) -> ChangeOutcome {
        use ErrorCode::*;
        let Some(code) = code else {
            return ChangeOutcome::Unknown;
        };
        match code {
            None => ChangeOutcome::Done,
            // A leader also gives these after it has appended the change, which the next one may commit.
            RequestTimedOut | UnknownServerError | NotController | NotLeaderOrFollower => {
                ChangeOutcome::Unknown
            }
            NotCoordinator | CoordinatorNotAvailable => ChangeOutcome::Unknown,
            _ if code.name().ends_with("AUTHORIZATION_FAILED") => ChangeOutcome::Denied,
            // The second attempt may have failed only because the first one has succeeded.
            _ if self.was_resent => ChangeOutcome::Unknown,
            _ => ChangeOutcome::Failed,
        }
    }
}
