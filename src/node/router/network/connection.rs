//! Serves one connection: it reads requests and writes their answers in the same order.
//!
//! Requests are handled one after the other, as in Kafka. But a produce or a commit has two stages,
//! append and replication, and the next request may start after the first. The answers that are not written
//! yet wait in a queue, `pending`, which also limits how far the connection works ahead. Small answers are
//! held back while requests that have already arrived are handled, and then leave by one write.
//!
//! Connections take turns by time. A turn is one poll of the connection's task, and no request begins once it
//! has lasted [`TURN_MAX`]. tokio's budget is not enough, because it counts operations and not their cost.
//!
//! A client that does not read its answers is not read from either. An idle connection holds no buffer.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::RequestHandler;
use super::connection_metrics::CountedConnection;
use super::connection_quota::{RequestBytes, Usage};
use super::frame::{Frame, FrameError, FrameReader};
use super::login::{ExpiringSession, ListenerLogin};
use super::peer_watch::PeerWatch;
use super::pending::{Handled, InFlightLimits, PendingAnswers, api_key_of};
use super::request_metrics::{RequestMetrics, TimedRequest};
use super::sendfile::write_frame;
use kavka_activity::clients::{OpenTally, Tally};
use kavka_activity::trail;
use kavka_api::{Answer, ConnectionContext, EncodeError, LastContext, RequestError, ResponseFrame};
use kavka_io::seldom::Seldom;
use kavka_quota::Mute;
use kavka_security::Socket;
use kavka_security::tls::{HandshakeError, ListenerTls};
use kavka_telemetry::debug;

/// How often a connection in a long pause looks whether its quota was corrected.
const LONG_PAUSE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The most answers that a connection owes, and the highest value of
/// `kavka.max.in.flight.requests.per.connection`.
pub(crate) const PENDING_ANSWERS_MAX: usize = 128;

/// Small answers are held back for at most this many bytes of further requests.
const REQUEST_BYTES_TOGETHER_MAX: usize = 512 * 1024;

/// This is enough for the small produces that a client has in flight, and long beside the cost of a yield.
const TURN_MAX: Duration = Duration::from_micros(200);

#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectionEnd {
    #[error("closed by the peer")]
    PeerClosed,
    #[error("idle for longer than connections.max.idle.ms")]
    Idle,
    #[error("evicted, because its place or its memory was needed")]
    Evicted,
    #[error("the SASL login failed: {0}")]
    Login(String),
    #[error("its SASL session has expired, and the client did not log in again")]
    SessionExpired,
    #[error("its password or delegation token was revoked")]
    Revoked,
    #[error("the node shuts down")]
    Shutdown,
    #[error("the TLS handshake failed: {0}")]
    Handshake(Box<HandshakeError>),
    #[error(transparent)]
    Frame(FrameError),
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Encode(#[from] EncodeError),
    /// This is a bug in kavka. The panic hook has printed where.
    #[error("handling a request panicked")]
    Panicked,
    #[error("writing failed: {0}")]
    Write(io::Error),
}

impl ConnectionEnd {
    /// True if an operator should see this end in the log.
    pub fn is_misbehaviour(&self) -> bool {
        match self {
            Self::Frame(FrameError::NegativeSize(_) | FrameError::TooLarge { .. }) => true,
            Self::Login(_) | Self::SessionExpired => true,
            Self::Request(_) | Self::Encode(_) | Self::Evicted | Self::Panicked => true,
            Self::PeerClosed | Self::Idle | Self::Revoked | Self::Shutdown | Self::Write(_) => false,
            // This kind stands for a bad TLS record.
            Self::Frame(FrameError::Io(error)) => error.kind() == io::ErrorKind::InvalidData,
            Self::Handshake(error) => !matches!(**error, HandshakeError::Io(_)),
        }
    }

    /// How the node's report words a misbehaviour. It is `None` if the request's error is counted instead.
    pub(super) fn reason_to_report(&self) -> Option<String> {
        let mut reason = self.to_string();
        match self {
            Self::Request(RequestError::Unanswered(_)) => return None,
            // A name that the client has merely claimed stands in quotes or brackets, and may be a password.
            Self::Login(_) => {
                reason.truncate(reason.find(['(', '"']).unwrap_or(reason.len()));
            }
            _ => {}
        }
        Some(reason)
    }

    /// True if the answers to earlier requests can still be sent.
    fn allows_earlier_answers(&self) -> bool {
        match self {
            Self::Frame(FrameError::NegativeSize(_) | FrameError::TooLarge { .. }) => true,
            Self::Request(_) | Self::Panicked | Self::PeerClosed | Self::Revoked | Self::Shutdown => true,
            Self::Login(_) | Self::SessionExpired => true,
            // No answer may follow a lost one, and a broken socket takes none.
            Self::Encode(_) | Self::Write(_) | Self::Frame(FrameError::Io(_)) => false,
            Self::Idle | Self::Evicted | Self::Handshake(_) => false,
        }
    }
}

pub(crate) struct ServedConnection {
    pub context: Arc<ConnectionContext>,
    pub stream: Socket,
    pub tls: Option<Arc<ListenerTls>>,
    pub reader: FrameReader,
    /// Counts the bytes read and written, for the idle timeout.
    pub bytes_moved: Arc<AtomicU64>,
    /// This connection's share of the memory for requests, which decides whom a full node evicts.
    pub request_bytes: RequestBytes,
    pub handler: Arc<dyn RequestHandler>,
    pub metrics: Option<Arc<RequestMetrics>>,
    /// With `metrics`, one entry for each pending answer.
    pub(super) unanswered: VecDeque<TimedRequest>,
    /// With `metrics`, its entry in the metrics of connections.
    pub(super) counted: Option<CountedConnection>,
    /// With `None`, the connection may be idle for ever.
    pub max_idle: Option<Duration>,
    pub sasl: Option<Arc<ListenerLogin>>,
    /// Set if the SASL login expires, so that the client has to authenticate again.
    pub(super) session: Option<Box<ExpiringSession>>,
    /// Tells the quota of connections when this one was last used, and signals its eviction.
    pub usage: Arc<Usage>,
    /// Turns true when the node shuts down.
    pub shutdown: watch::Receiver<bool>,
    pub(super) in_flight: InFlightLimits,
    /// True once a request has got no answer, because the peer had closed. The peer's later requests are
    /// still handled, but their answers are not written, because no answer may follow a lost one.
    pub(super) has_lost_answer: bool,
    /// What it has done, for `kavka clients`. A connection to a node has one while it runs.
    pub(super) tally: Option<Arc<Tally>>,
}

/// What a running request borrows. It is kept apart from `ServedConnection`, which must stay free to write
/// earlier answers while the request runs.
struct Dispatcher<'a> {
    handler: &'a dyn RequestHandler,
    /// The context of the last request, which the next one reuses.
    last_context: LastContext,
}

impl ServedConnection {
    /// Serves until the connection ends. Pending answers are still sent, so that the client does not repeat
    /// requests that have taken effect.
    pub async fn run(mut self) -> ConnectionEnd {
        let usage = self.usage.clone();
        let evicted = usage.evicted();
        let router = self.handler.router();
        let open = router.map(|router| OpenTally::new(&router.broker().clients, self.context.id));
        self.tally = open.as_ref().map(|OpenTally(tally)| tally.clone());
        // Eviction and the idle timeout interrupt every wait, even a write to a peer that does not read.
        let max_idle = self.max_idle;
        let activity = Activity::new(self.bytes_moved.clone(), usage.clone());
        let mut pending = PendingAnswers::new(self.in_flight);
        pending.wait_meter = router.map(|router| router.broker().replica_manager.wait_meter().clone());
        let closed = async {
            match &open {
                Some(OpenTally(tally)) => tally.closed_by_administrator().await,
                None => std::future::pending().await,
            }
        };
        // A client that floods uses up tokio's budget in each poll, and must be interrupted all the same.
        let interrupted = pin!(tokio::task::unconstrained(async {
            tokio::select! {
                biased;
                () = evicted => ConnectionEnd::Evicted,
                () = closed => ConnectionEnd::Write(io::Error::other("an administrator has closed the connection")),
                () = activity.idle_for(max_idle) => ConnectionEnd::Idle,
            }
        }));
        let end = tokio::select! {
            biased;
            never = activity.note_turns() => never,
            end = self.serve_and_finish(&activity, &mut pending) => end,
            // `Seldom` polls its future only when that one was woken, and not at each wake-up of this task.
            end = Seldom::new(interrupted) => end,
        };
        if let Some(router) = self.handler.router() {
            router.on_connection_closed(&self.context);
            let is_silent_end = matches!(end, ConnectionEnd::PeerClosed | ConnectionEnd::Idle);
            if is_silent_end && self.reader.is_amid_frame() {
                let reason =
                    "they end in the middle of a request, as if a proxy or the network lost large packets";
                let (listener, address) = (&self.context.listener_name, self.context.peer.ip());
                router.refusals().count_connection(listener, address, reason);
            }
        }
        let failed_login = match end {
            ConnectionEnd::Login(_) => Some("SASL"),
            ConnectionEnd::Handshake(_) if end.is_misbehaviour() => Some("TLS"),
            _ => None,
        };
        if let Some(mechanism) = failed_login {
            self.audit_login(mechanism, Err(end.reason_to_report().unwrap_or_default()));
        }
        end
    }

    /// `result` has the user, or else why the login has failed.
    pub(super) fn audit_login(&self, mechanism: &str, result: Result<String, String>) {
        if let Some(router) = self.handler.router() {
            let event = trail::login(mechanism, &self.context.listener_name, self.host(), result);
            router.broker().audit.record(event);
        }
    }

    fn host(&self) -> String {
        self.context.peer.ip().to_canonical().to_string()
    }

    async fn serve_and_finish(&mut self, activity: &Activity, pending: &mut PendingAnswers) -> ConnectionEnd {
        let end = match self.serve(activity, pending).await {
            Ok(()) => ConnectionEnd::PeerClosed,
            Err(end) => end,
        };
        if end.allows_earlier_answers()
            && let Err(failed) = self.finish(pending).await
        {
            debug!("the last answers of a connection were not sent: {failed}");
        }
        end
    }

    /// Returns `Ok` when the peer closes the connection.
    async fn serve(
        &mut self,
        activity: &Activity,
        pending: &mut PendingAnswers,
    ) -> Result<(), ConnectionEnd> {
        let uses_tls = self.tls.is_some();
        if let Some(tls) = self.tls.take() {
            Box::pin(self.handshake(&tls)).await?;
        }
        // This is the first SASL login, if the listener asks for one.
        self.log_in(None).await?;
        self.usage.finish_login();
        if let Some(tally) = &self.tally {
            let user = self.context.principal.to_string();
            tally.set_login(&user, self.host(), &self.context.listener_name, uses_tls);
        }
        // All connections share the channel of this signal. So the wait begins once, not for each request.
        let mut shutdown = self.shutdown.clone();
        let stopped = pin!(super::wait_for_signal(&mut shutdown));
        let mut stopped = Seldom::new(stopped);
        let handler = self.handler.clone();
        let mut dispatcher = Dispatcher {
            handler: &*handler,
            last_context: LastContext::counting_in(self.tally.clone()),
        };
        loop {
            self.handle_arrived_requests(&mut dispatcher, pending, activity)
                .await?;
            self.write_ready(pending).await?;
            if activity.is_turn_over() && self.has_unread_bytes() {
                tokio::task::yield_now().await;
            }
            // No further request begins while the queue is full, or once its oldest answer has waited
            // unusually long. An answer can become late during the wait below, so `is_timely` is a function,
            // which the reader calls when the next request arrives.
            let may_read = pending.has_room();
            let is_timely = pending.timeliness();
            tokio::select! {
                biased;
                _ = &mut stopped => return Err(ConnectionEnd::Shutdown),
                ready = pending.front_ready() => {
                    ready?;
                    activity.touch();
                    self.write_ready(pending).await?;
                }
                frame = self.reader.next_if(is_timely, &self.stream, &mut self.request_bytes), if may_read => {
                    let Some(frame) = frame.map_err(ConnectionEnd::Frame)? else {
                        return Ok(());
                    };
                    activity.touch();
                    self.handle(&mut dispatcher, frame, pending, activity).await?;
                }
            }
        }
    }

    /// Without any, the turn ends by itself, which saves the system call of a yield. The next wait for the
    /// socket replaces the waker that this leaves there.
    fn has_unread_bytes(&self) -> bool {
        let context = &mut Context::from_waker(Waker::noop());
        self.reader.is_amid_frame() || pin!(self.stream.readable_for_one_task()).poll(context).is_ready()
    }

    /// Handles a request up to the end of its first stage, and queues its answer. The last activity is the
    /// request's arrival, and afterwards that of a request which has come with it.
    async fn handle(
        &mut self,
        dispatcher: &mut Dispatcher<'_>,
        frame: Frame,
        pending: &mut PendingAnswers,
        activity: &Activity,
    ) -> Result<(), ConnectionEnd> {
        if self.tally.as_ref().is_some_and(|tally| tally.is_revoked()) {
            return Err(ConnectionEnd::Revoked);
        }
        let Frame { bytes, memory } = frame;
        // A re-authentication takes over the socket, so all earlier answers are written first.
        if let Some(session) = &self.session
            && session.is_renewed_by(&bytes)?
        {
            drop(memory);
            self.finish(pending).await?;
            // The kept context has the old principal, and would keep the login from storing the new one.
            dispatcher.last_context = LastContext::counting_in(self.tally.clone());
            return self.log_in(Some(bytes)).await.map(|()| _ = activity.touch());
        }
        self.request_bytes
            .set_complete(bytes.len() + self.reader.held_bytes());
        let arrived = activity.last();
        let (api_key, request_bytes) = (api_key_of(&bytes), bytes.len());
        if pending.must_finish_before(api_key) {
            self.finish(pending).await?;
        }
        let mut timed = self.metrics.is_some().then(|| TimedRequest::new(&bytes, arrived));
        // The watch ends a waiting fetch, join or sync without an answer if the peer closes the connection.
        let watch = PeerWatch::of(&self.context, &bytes);
        let answer = self
            .run_first_stage(dispatcher, &watch, bytes, timed.as_mut(), pending)
            .await?;
        let handled = Handled {
            api_key,
            request_bytes,
            at: activity.touch(),
            arrived,
        };
        // An answer that still waits keeps at most a small request. What was read behind it stays counted.
        drop(memory);
        self.request_bytes.release();
        self.reader.count_partial(&mut self.request_bytes);
        // If the client is above a quota, the handler has left a mute: the time for which nothing is read.
        let mute = self.context.mute.lock().take();
        let Some(answer) = answer else {
            self.finish(pending).await?;
            self.has_lost_answer = true;
            return Ok(());
        };
        // The records of a share fetch count as delivered only once they are written to an open connection.
        // So its answer does not wait in the queue: the earlier ones are written first, and then it is.
        let has_deliveries = watch.has_deliveries();
        if has_deliveries {
            self.finish(pending).await?;
            if self.stream.is_closed() {
                self.has_lost_answer = true;
                return Ok(());
            }
        }
        if let Some(mut timed) = timed {
            timed.throttle = mute.as_ref().map(|mute| mute.duration).unwrap_or_default();
            self.note_handled(timed, &answer);
        }
        pending.push(answer, handled, dispatcher.last_context.take_only_partition());
        if has_deliveries {
            self.write_ready(pending).await?;
            // Without this, dropping the watch would make the records available again.
            watch.confirm();
        }
        if let Some(mute) = mute {
            Box::pin(self.stay_muted(mute, pending)).await?;
            activity.touch();
        }
        Ok(())
    }

    /// Runs the handler, and meanwhile writes earlier answers as they become ready. Returns `None` if `watch`
    /// has ended the request, because the peer has closed the connection.
    async fn run_first_stage(
        &mut self,
        dispatcher: &mut Dispatcher<'_>,
        watch: &PeerWatch,
        request: Bytes,
        timed: Option<&mut TimedRequest>,
        pending: &mut PendingAnswers,
    ) -> Result<Option<Answer>, ConnectionEnd> {
        let context = self.context.clone();
        let contexts = (&context, &mut dispatcher.last_context);
        let handling = pin!(watch.handle(dispatcher.handler, contexts, request));
        let mut handling = pin!(run_handler(handling, timed));
        loop {
            tokio::select! {
                biased;
                answer = watch.unless_closed(handling.as_mut(), self.stream.closed()) => {
                    return answer.transpose();
                }
                ready = pending.front_ready() => {
                    ready?;
                    self.write_ready(pending).await?;
                }
            }
        }
    }

    /// Keeps the times of a request until its answer is written. One without an answer is counted at once.
    fn note_handled(&mut self, mut timed: TimedRequest, answer: &Answer) {
        let (Some(metrics), Some(counted)) = (&self.metrics, &mut self.counted) else {
            return;
        };
        counted.note_software(&self.context);
        match answer {
            Answer::Ready(_) => {}
            // The answer still waits for the replicas, so the time at which it is ready is not known yet.
            Answer::Later(_) => timed.ready = None,
            Answer::Nothing => {
                let (is_follower, now) = (false, Instant::now());
                return metrics.record(&timed, is_follower, now, now);
            }
        }
        self.unanswered.push_back(timed);
    }

    /// Sends the pending answers, but reads nothing until the throttle time is over.
    async fn stay_muted(&mut self, mute: Mute, pending: &mut PendingAnswers) -> Result<(), ConnectionEnd> {
        let over = sleep(mute.duration);
        let shortened = async {
            match &mute.long_pause {
                Some(pause) => {
                    while pause.left_ms() > 0 {
                        sleep(LONG_PAUSE_CHECK_INTERVAL).await;
                    }
                }
                None => std::future::pending().await,
            }
        };
        self.finish(pending).await?;
        tokio::select! {
            biased;
            () = over => Ok(()),
            () = shortened => Ok(()),
            () = super::wait_for_signal(&mut self.shutdown) => Err(ConnectionEnd::Shutdown),
        }
    }

    /// Handles requests that have already arrived, so that their answers can join the small ones that are
    /// ready.
    async fn handle_arrived_requests(
        &mut self,
        dispatcher: &mut Dispatcher<'_>,
        pending: &mut PendingAnswers,
        activity: &Activity,
    ) -> Result<(), ConnectionEnd> {
        let mut bytes = 0;
        while bytes < REQUEST_BYTES_TOGETHER_MAX && pending.may_be_held_back() && !activity.is_turn_over() {
            let Some(frame) = self.reader.next_if_arrived(&self.stream, &mut self.request_bytes) else {
                break;
            };
            bytes += frame.bytes.len();
            self.handle(dispatcher, frame, pending, activity).await?;
        }
        Ok(())
    }

    /// Writes the ready answers at the front of the queue together.
    async fn write_ready(&mut self, pending: &mut PendingAnswers) -> Result<(), ConnectionEnd> {
        let (together, count) = self.take_ready(pending);
        if count == 0 {
            return Ok(());
        }
        let writing_since = self.note_writing(count);
        let written = match self.has_lost_answer {
            true => Ok(()),
            false => write_frame(&self.stream, together, &self.bytes_moved).await,
        };
        if let Some(writing_since) = writing_since {
            self.note_written(count, writing_since);
        }
        written.map_err(ConnectionEnd::Write)
    }

    /// Takes the ready answers at the front of the queue, and adds their error codes to the metrics. Returns
    /// them joined, with their number.
    fn take_ready(&self, pending: &mut PendingAnswers) -> (ResponseFrame, usize) {
        let mut together = ResponseFrame::default();
        let mut count = 0;
        while let Some(mut frame) = pending.pop_ready() {
            if let (Some(metrics), Some(request)) = (&self.metrics, self.unanswered.get(count)) {
                metrics.count_errors(request, &frame);
            }
            match count {
                0 => together = frame,
                _ => together.parts.append(&mut frame.parts),
            }
            count += 1;
        }
        (together, count)
    }

    /// Tells the metrics that `count` answers are being written. Returns the time, or `None` without metrics.
    fn note_writing(&mut self, count: usize) -> Option<Instant> {
        self.counted.as_mut()?.set_responses_in_writing(count);
        Some(Instant::now())
    }

    /// Records the times of the `count` oldest requests, whose answers have been written.
    fn note_written(&mut self, count: usize, writing_since: Instant) {
        let (Some(metrics), Some(counted)) = (&self.metrics, &mut self.counted) else {
            return;
        };
        counted.set_responses_in_writing(0);
        let (is_follower, now) = (self.context.is_follower.load(Ordering::Relaxed), Instant::now());
        for request in self.unanswered.drain(..count) {
            metrics.record(&request, is_follower, writing_since, now);
        }
    }

    /// Waits for all that is pending and writes it.
    async fn finish(&mut self, pending: &mut PendingAnswers) -> Result<(), ConnectionEnd> {
        while !pending.is_empty() {
            pending.front_ready().await?;
            self.write_ready(pending).await?;
        }
        Ok(())
    }
}

/// Tracks the last traffic for `connections.max.idle.ms`. As in Kafka, a connection is idle even while a
/// request waits or the peer does not read its answer. The same readings of the clock measure the turns.
struct Activity {
    times: Mutex<ActivityTimes>,
    /// True from the start of a turn until its first traffic.
    is_new_turn: AtomicBool,
    bytes_moved: Arc<AtomicU64>,
    usage: Arc<Usage>,
}

struct ActivityTimes {
    first_of_turn: Instant,
    last: Instant,
}

impl Activity {
    /// A longer sleep could overflow the timer.
    const SLEEP_MAX: Duration = Duration::from_secs(30 * 24 * 3600);
    const SLEEP_MIN: Duration = Duration::from_millis(10);

    fn new(bytes_moved: Arc<AtomicU64>, usage: Arc<Usage>) -> Self {
        let now = Instant::now();
        Self {
            times: Mutex::new(ActivityTimes {
                first_of_turn: now,
                last: now,
            }),
            is_new_turn: AtomicBool::new(true),
            bytes_moved,
            usage,
        }
    }

    fn touch(&self) -> Instant {
        let now = Instant::now();
        let mut times = self.times.lock();
        times.last = now;
        if self.is_new_turn.load(Ordering::Relaxed) {
            self.is_new_turn.store(false, Ordering::Relaxed);
            times.first_of_turn = now;
        }
        self.usage.touch(now);
        now
    }

    fn last(&self) -> Instant {
        self.times.lock().last
    }

    /// Never ends. The task must poll this first whenever it runs.
    fn note_turns(&self) -> impl Future<Output = ConnectionEnd> {
        poll_fn(|_| {
            self.is_new_turn.store(true, Ordering::Relaxed);
            Poll::Pending
        })
    }

    fn is_turn_over(&self) -> bool {
        let times = self.times.lock();
        !self.is_new_turn.load(Ordering::Relaxed) && times.last - times.first_of_turn >= TURN_MAX
    }

    fn elapsed(&self) -> Duration {
        self.last().elapsed()
    }

    /// Returns after `max` without traffic. The bytes of a partial frame do not call `touch`, which saves
    /// reading the clock, and only raise `bytes_moved`. So if `max` is over but that counter has risen during
    /// the last sleep, the time starts again.
    async fn idle_for(&self, max: Option<Duration>) {
        let Some(max) = max else {
            return std::future::pending().await;
        };
        let mut seen = self.bytes_moved.load(Ordering::Relaxed);
        loop {
            let left = max
                .saturating_sub(self.elapsed())
                .clamp(Self::SLEEP_MIN, Self::SLEEP_MAX);
            sleep(left).await;
            let moved = self.bytes_moved.load(Ordering::Relaxed);
            if self.elapsed() >= max {
                if moved == seen {
                    return;
                }
                self.touch();
            }
            seen = moved;
        }
    }
}

/// Measures each poll of a handler, and turns its panic into an error so that earlier answers are still sent.
fn run_handler(
    mut handling: Pin<&mut impl Future<Output = Result<Answer, RequestError>>>,
    mut timed: Option<&mut TimedRequest>,
) -> impl Future<Output = Result<Answer, ConnectionEnd>> {
    poll_fn(move |context| {
        let mut poll_once = || catch_unwind(AssertUnwindSafe(|| handling.as_mut().poll(context)));
        let polled = match &mut timed {
            Some(timed) => timed.run(poll_once),
            None => poll_once(),
        };
        match polled {
            Ok(polled) => polled.map_err(ConnectionEnd::Request),
            Err(_) => Poll::Ready(Err(ConnectionEnd::Panicked)),
        }
    })
}
