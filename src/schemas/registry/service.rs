//! One instance of the registry, without its port. It answers a request from its own state, or forwards it to
//! the elected writer, or writes it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::http::Method;
use futures_util::future::BoxFuture;
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use super::api::{ApiRequest, ApiResponse, Call, Caller, Decider, Defaults, Outcome};
use super::auditing::{AuditedCall, Auditor, RequestOrigin};
use super::cluster::{Appended, Identity, Member, Store, TopicSettings, Writer};
use super::error::{Code, RegistryResult};
use super::state::State;
use kavka_cluster_client::{ClientSettings, Cluster};
use kavka_concepts::OwnTopic;
use kavka_concepts::activity::changes::Deed;
use kavka_concepts::node_report::REGISTRY_CLIENT_ID;
use kavka_io::clock::Clock;
use kavka_io::threads;
use kavka_metrics::lower_priority;

/// This many requests parse, compare or list at a time, each on a thread of low priority.
const SLOW_REQUESTS_MAX: usize = 2;
/// How long a request waits for the topic's end, if it can be answered without that.
const LOOK_UP_PATIENCE: Duration = Duration::from_secs(1);
/// All instances write as one idempotent producer, so that the broker refuses a batch that rests on an old
/// state. But a broker forgets a sequence number after a day without a batch. So the writer sends one
/// this often.
const REFRESH_INTERVAL: Duration = Duration::from_secs(3600);

/// Why no answer came from the writer.
pub struct ForwardFailure {
    pub reason: String,
    /// False only if the request cannot have reached it.
    pub may_have_arrived: bool,
}

/// Sends a request to the instance at a URL.
pub type Forwarder =
    Box<dyn Fn(String, ApiRequest) -> BoxFuture<'static, Result<ApiResponse, ForwardFailure>> + Send + Sync>;

pub struct RegistrySettings {
    pub(crate) topic: TopicSettings,
    pub(crate) group: String,
    pub(crate) identity: Identity,
    pub(crate) defaults: Defaults,
    pub(crate) auditor: Auditor,
    /// The other instances notice the end of this one after this time.
    pub session_timeout: Duration,
    /// The limit for one request to a broker. A call with its retries has twice as long.
    pub request_timeout: Duration,
}

impl RegistrySettings {
    pub fn new(identity: Identity) -> Self {
        Self {
            topic: TopicSettings {
                name: OwnTopic::Schemas.usual_name().to_owned(),
                replication_factor: 3,
                may_have_fewer_replicas: true,
                may_be_created: true,
            },
            group: "schema-registry".to_owned(),
            identity,
            defaults: Defaults::default(),
            auditor: Box::new(drop),
            // This is the shortest that brokers allow by default.
            session_timeout: Duration::from_secs(6),
            request_timeout: Duration::from_secs(5),
        }
    }
}

/// An outcome, with the state from which it was decided.
struct Decided {
    state: Arc<State>,
    outcome: Outcome,
}

pub struct Registry {
    store: Store,
    member: Member,
    group: String,
    defaults: Defaults,
    clock: Arc<dyn Clock>,
    forwarder: Forwarder,
    auditor: Auditor,
    /// `leader.eligibility`: this instance may be elected as the writer.
    is_eligible: bool,
    /// The limit for a whole change, including the wait for an election.
    write_timeout: Duration,
    slow_requests: Arc<Semaphore>,
    /// One write runs at a time. Of several that rest on the same state, the broker would accept only one.
    write_lock: Semaphore,
    /// The number of the last term in which this instance has written.
    written_term: AtomicU64,
}

impl Registry {
    /// It answers nothing until [`Self::run`] is polled.
    pub fn new(
        settings: RegistrySettings,
        mut client: ClientSettings,
        clock: Arc<dyn Clock>,
        forwarder: Forwarder,
    ) -> Arc<Self> {
        client.connector = client.connector.with_client_id(REGISTRY_CLIENT_ID);
        let cluster =
            Cluster::new(client).with_timeouts(2 * settings.request_timeout, settings.request_timeout);
        Arc::new(Self {
            is_eligible: settings.identity.is_eligible,
            store: Store::new(cluster.clone(), settings.topic),
            group: settings.group.clone(),
            member: Member::new(
                cluster,
                settings.group,
                settings.identity,
                settings.session_timeout,
            ),
            defaults: settings.defaults,
            auditor: settings.auditor,
            clock,
            forwarder,
            write_timeout: 2 * settings.session_timeout + 2 * settings.request_timeout,
            slow_requests: Arc::new(Semaphore::new(SLOW_REQUESTS_MAX)),
            write_lock: Semaphore::new(1),
            written_term: AtomicU64::new(0),
        })
    }

    /// Follows the topic and takes part in the election, for as long as it is polled.
    pub async fn run(&self) -> ! {
        // An instance that cannot read the topic must not be elected. `loaded` waits for the first
        // state and fails after a timeout, so the loop does not spin.
        let take_part = async {
            while self.store.loaded().await.is_err() {}
            self.member.take_part().await
        };
        tokio::select! {
            biased;
            never = self.store.follow() => never,
            never = take_part => never,
            never = self.keep_sequence_alive() => never,
        }
    }

    /// Like [`Self::run`], for an instance that only reads.
    pub(crate) async fn follow(&self) -> ! {
        self.store.follow().await
    }

    pub(crate) async fn catch_up(&self) -> RegistryResult<()> {
        self.store.caught_up().await.map(drop)
    }

    pub(crate) async fn leave(&self) {
        self.member.leave().await;
    }

    /// Writes a marker every `REFRESH_INTERVAL` while this instance is the writer. After a failure, or if
    /// this instance is not the writer, the loop looks again after the shorter `write_timeout`.
    async fn keep_sequence_alive(&self) -> ! {
        loop {
            let term = self.member.term().await;
            let refresh = async {
                let _lock = self.write_lock.acquire().await;
                self.write_marker(term.number).await
            };
            let mut pause = self.write_timeout;
            if term.writer == Writer::This
                && let Ok(Ok(_)) = timeout(self.write_timeout, refresh).await
            {
                pause = REFRESH_INTERVAL;
            }
            sleep(pause).await;
        }
    }

    /// Answers a request, and records it in the audit trail if it is a change.
    pub(crate) async fn handle_from(
        self: &Arc<Self>,
        origin: RequestOrigin,
        request: ApiRequest,
        caller: Caller,
    ) -> ApiResponse {
        let mut audited = AuditedCall {
            auditor: &self.auditor,
            origin,
            is_forwarded: request.is_forwarded,
            deed: None,
            response: None,
        };
        let answer = self.answer(request, caller, &mut audited.deed).await;
        audited
            .response
            .insert(answer.unwrap_or_else(ApiResponse::from))
            .clone()
    }

    /// Answers a request that the port does not let in, and records it if it is a change.
    pub(crate) fn deny(
        &self,
        origin: RequestOrigin,
        request: &ApiRequest,
        response: ApiResponse,
    ) -> ApiResponse {
        // If the login could not be checked, nothing was denied, and the client tries again.
        let call = Call::new(request, None).ok().filter(|_| response.status < 500);
        drop(AuditedCall {
            auditor: &self.auditor,
            origin,
            is_forwarded: false,
            deed: call.and_then(|call| call.deed()),
            response: Some(response.clone()),
        });
        response
    }

    #[cfg(any(test, feature = "testing"))]
    pub async fn handle(self: &Arc<Self>, request: ApiRequest, caller: Caller) -> ApiResponse {
        self.answer(request, caller, &mut None)
            .await
            .unwrap_or_else(ApiResponse::from)
    }

    /// It leaves in `deed` what the request changes, or would have changed.
    async fn answer(
        self: &Arc<Self>,
        request: ApiRequest,
        caller: Caller,
        deed: &mut Option<Deed>,
    ) -> RegistryResult<ApiResponse> {
        let has_login = caller.is_some();
        let call = Arc::new(Call::new(&request, caller)?);
        if call.asks_for_cluster() {
            let id = self.store.cluster_id().await?;
            let clusters = json!({ "kafka-cluster": id, "schema-registry-cluster": self.group });
            let answer = json!({ "id": "", "scope": { "path": [], "clusters": clusters } });
            return Ok(Outcome::from(answer).response);
        }
        *deed = call.deed();
        let decided = self.decide_on_fresh_state(&request, &call).await?;
        if decided.outcome.records.is_empty() {
            // Each producer registers its schema again when it starts.
            *deed = None;
            return Ok(decided.outcome.response);
        }
        if let Some(deed) = deed {
            let (state, defaults, call) = (&*decided.state, &self.defaults, &*call);
            Decider {
                state,
                defaults,
                call,
            }
            .resolve_alias(deed);
        }
        let change = self.forward_or_write(&request, &call, decided, has_login);
        timeout(self.write_timeout, change)
            .await
            .unwrap_or_else(|_| match self.member.lack_of_writer() {
                Some(reason) => Err(Code::NoWriter.because(reason)),
                None => Err(Code::TimedOut.because("The change has timed out. It may still take effect.")),
            })
    }

    /// Decides from the state in memory. Where a stale answer would do harm, it reads the topic to its end,
    /// and decides again if that has changed the state.
    async fn decide_on_fresh_state(
        self: &Arc<Self>,
        request: &ApiRequest,
        call: &Arc<Call>,
    ) -> RegistryResult<Decided> {
        let mut state = self.store.loaded().await?;
        let mut outcome = self.decide(&state, call).await;
        let try_to_catch_up = || async { timeout(LOOK_UP_PATIENCE, self.store.caught_up()).await.ok()?.ok() };
        let newest = match &outcome {
            // A schema may just have got a subject that the caller may read. Most refusals do not depend on
            // the state, so this one stands if no broker answers.
            Err(error) if error.code == Code::Forbidden => try_to_catch_up().await,
            // Another instance may just have acknowledged what the request misses.
            Err(error) if error.code.depends_on_state() => Some(self.store.caught_up().await?),
            // A POST that writes nothing has, for example, found a schema's id for a producer. That must not
            // be the id of a schema that was just deleted. But if no broker answers, the known id is better
            // than none, so a failure to catch up is ignored.
            Ok(found) if found.records.is_empty() && request.method == Method::POST => {
                try_to_catch_up().await
            }
            _ => None,
        };
        if let Some(newest) = newest.filter(|newest| !Arc::ptr_eq(newest, &state)) {
            (outcome, state) = (self.decide(&newest, call).await, newest);
        }
        outcome.map(|outcome| Decided { state, outcome })
    }

    /// Begins again whenever the term ends before this instance has written.
    async fn forward_or_write(
        self: &Arc<Self>,
        request: &ApiRequest,
        call: &Arc<Call>,
        mut decided: Decided,
        has_login: bool,
    ) -> RegistryResult<ApiResponse> {
        loop {
            let term = self.member.term().await;
            if let Some(response) = self
                .forward_if_due(term.writer, request.clone(), has_login)
                .await?
            {
                return Ok(response);
            }
            if let Some(response) = self.write(term.number, call, &mut decided).await? {
                return Ok(response);
            }
        }
    }

    async fn decide(self: &Arc<Self>, state: &Arc<State>, call: &Arc<Call>) -> RegistryResult<Outcome> {
        if call.is_quick() {
            return Decider {
                state,
                defaults: &self.defaults,
                call,
            }
            .decide();
        }
        // The thread holds the permit, because it goes on when its client has gone.
        let permit = self.slow_requests.clone().acquire_owned().await;
        let (registry, state, call) = (self.clone(), state.clone(), call.clone());
        let decided = threads::spawn_blocking(move || {
            let _permit = permit;
            // The simulation has only one thread.
            if !threads::is_simulated() {
                lower_priority();
            }
            Decider {
                state: &state,
                defaults: &registry.defaults,
                call: &call,
            }
            .decide()
        });
        decided
            .await
            .unwrap_or_else(|error| Err(Code::Store.because(error.to_string())))
    }

    /// Returns the writer's response, or `None` if this instance is to write by itself. Instances of kavka
    /// can safely write side by side, and elect a writer only to avoid conflicts. So if the writer is kavka,
    /// this instance also writes when that one cannot be reached, when the request was forwarded already, or
    /// when the writer would need the caller's password, which is never passed on.
    async fn forward_if_due(
        &self,
        writer: Writer,
        mut request: ApiRequest,
        has_login: bool,
    ) -> RegistryResult<Option<ApiResponse>> {
        let was_forwarded = std::mem::replace(&mut request.is_forwarded, true);
        let (url, is_kavka) = match writer {
            Writer::This => return Ok(None),
            Writer::Nobody(reason) => {
                return Err(Code::NoWriter.because(format!("The registry only reads, because {reason}.")));
            }
            Writer::Other { is_kavka: true, .. } if was_forwarded || has_login => return Ok(None),
            Writer::Other { url, .. } if was_forwarded => {
                return Err(Code::Forwarding.because(format!("The writer is now {url}.")));
            }
            // Whoever may join the group could pose as a former registry, and answer in this one's name.
            Writer::Other { url, .. } if has_login && self.is_eligible => {
                return Err(Code::NoWriter.because(format!(
                    "The group has elected {url}, which is not kavka. A registry with logins forwards to it only with leader.eligibility=false."
                )));
            }
            Writer::Other { url, is_kavka } => (url, is_kavka),
        };
        match (self.forwarder)(url.clone(), request).await {
            Ok(response) => {
                // The client may read its change from this instance next.
                let _ = self.store.caught_up().await;
                Ok(Some(response))
            }
            // A request that may have arrived is not repeated here. A paused writer may still carry it out,
            // and a second deletion could hit a later version.
            Err(failure) if is_kavka && self.is_eligible && !failure.may_have_arrived => Ok(None),
            Err(ForwardFailure { reason, .. }) => {
                Err(Code::Forwarding
                    .because(format!("Error while forwarding the request to {url}: {reason}")))
            }
        }
    }

    /// Appends the records of `decided`, and decides again whenever another batch has come first. Returns
    /// `None` if the term has ended, since the next writer may be a former registry.
    async fn write(
        self: &Arc<Self>,
        term: u64,
        call: &Arc<Call>,
        decided: &mut Decided,
    ) -> RegistryResult<Option<ApiResponse>> {
        let _lock = self.write_lock.acquire().await;
        // Before its first write in a term, this instance must have read all that the last writer wrote.
        let mut newest = match self.written_term.load(Ordering::Relaxed) == term {
            true => self.store.loaded().await?,
            false => self.write_marker(term).await?,
        };
        loop {
            if !Arc::ptr_eq(&decided.state, &newest) {
                decided.outcome = self.decide(&newest, call).await?;
                decided.state = newest.clone();
            }
            let Outcome { records, response } = &decided.outcome;
            if records.is_empty() {
                return Ok(Some(response.clone()));
            }
            if self.member.term().await.number != term {
                return Ok(None);
            }
            match self.store.append(&newest, records, self.clock.now_ms()).await? {
                Appended::Written => return Ok(Some(response.clone())),
                Appended::Overtaken(later) => newest = later,
            }
        }
    }

    /// Appends a batch that has only its marker, and returns the state after it. A former registry's batches
    /// have no sequence numbers, so the broker cannot report a conflict with them. Reading the topic up to
    /// the marker makes sure that this instance has seen them.
    async fn write_marker(&self, term: u64) -> RegistryResult<Arc<State>> {
        let mut state = self.store.loaded().await?;
        while let Appended::Overtaken(later) = self.store.append(&state, &[], self.clock.now_ms()).await? {
            state = later;
        }
        self.written_term.store(term, Ordering::Relaxed);
        self.store.loaded().await
    }
}
