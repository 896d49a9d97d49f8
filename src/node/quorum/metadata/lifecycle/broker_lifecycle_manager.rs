//! The task that sends the requests which [`BrokerLifecycle`] decides on. It ends when the broker may stop.

use std::future::Future;
use std::ops::ControlFlow;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use uuid::Uuid;

use super::broker_lifecycle::{Action, BrokerLifecycle, BrokerLifecycleConfig, BrokerState};
use super::log_report_board::LogReportBoard;
use crate::{MetadataDelta, MetadataImage, MetadataPublisher};
use kavka_client::warn_if_denied;
use kavka_io::clock::{Clock, MonotonicMs};
use kavka_io::recent_syncs::RecentSyncs;
use kavka_protocol::messages::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest, BrokerRegistrationResponse,
};
use kavka_protocol::private_tags::{LOG_REPORTS_TAG, RECENT_SYNCS_TAG};
use kavka_protocol::{ApiError, ApiKey, ErrorCode};
use kavka_telemetry::complaints::Cause;
use kavka_telemetry::{debug, warn};

const ORDERS_MAX: usize = 64;
/// The registration and the controlled shutdown have deadlines, which are checked while a request is in
/// flight.
const DEADLINE_CHECK_INTERVAL_MS: i64 = 250;

pub type ChannelFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The way to the active controller, in this process or elsewhere.
pub trait LifecycleChannel: Send + Sync + 'static {
    fn register(
        &self,
        request: BrokerRegistrationRequest,
    ) -> ChannelFuture<'_, Result<BrokerRegistrationResponse, ApiError>>;
    fn heartbeat(
        &self,
        request: BrokerHeartbeatRequest,
    ) -> ChannelFuture<'_, Result<BrokerHeartbeatResponse, ApiError>>;
    /// Waits until the connection ends or another controller becomes active.
    fn interrupted(&self) -> ChannelFuture<'_, ()> {
        Box::pin(std::future::pending())
    }
}

type SyncsSource = Box<dyn Fn() -> RecentSyncs + Send>;

enum Order {
    RegisterAsUnclean,
    ReportLogs(Arc<LogReportBoard>),
    ReportSyncs(SyncsSource),
    ReadyToUnfence,
    Image(Arc<MetadataImage>),
    OfflineLogDir(Uuid),
    /// Only wakes the task, which then reads the shared `cordoned_log_dirs`.
    CordonsChanged,
    ControlledShutdown,
    Shutdown,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BrokerLifecycleStatus {
    pub state: BrokerState,
    /// The epoch is -1 until the broker is registered.
    pub broker_epoch: i64,
    /// The first registration took too long: the node has to end.
    pub has_given_up: bool,
    /// The number of failed log directories that the controller has heard of.
    pub reported_offline_dirs: usize,
}

/// A handle to the task.
#[derive(Clone)]
pub struct BrokerLifecycleManager {
    orders: mpsc::Sender<Order>,
    status: watch::Receiver<BrokerLifecycleStatus>,
    cordoned_log_dirs: Arc<Mutex<Vec<Uuid>>>,
    is_shutdown_granted: Arc<AtomicBool>,
}

impl BrokerLifecycleManager {
    /// Starts to register. `published_offset` comes from the metadata loader.
    pub fn start(
        config: BrokerLifecycleConfig,
        channel: Arc<dyn LifecycleChannel>,
        published_offset: watch::Receiver<i64>,
        clock: Arc<dyn Clock>,
        runtime: &tokio::runtime::Handle,
    ) -> Self {
        let (orders, order_queue) = mpsc::channel(ORDERS_MAX);
        let lifecycle = BrokerLifecycle::new(config, clock.monotonic_ms());
        let has_given_up = false;
        let (status_sender, status) = watch::channel(status_of(&lifecycle, has_given_up));
        let cordoned_log_dirs = Arc::<Mutex<Vec<Uuid>>>::default();
        let is_shutdown_granted = Arc::<AtomicBool>::default();
        let task = Task {
            is_shutdown_granted: is_shutdown_granted.clone(),
            cordoned_log_dirs: cordoned_log_dirs.clone(),
            lifecycle,
            channel,
            published_offset,
            clock,
            status: status_sender,
            log_reports: Arc::default(),
            recent_syncs: Box::new(RecentSyncs::default),
            has_given_up,
            unheard: Cause::new(),
        };
        runtime.spawn(task.run(order_queue));
        Self {
            orders,
            status,
            cordoned_log_dirs,
            is_shutdown_granted,
        }
    }

    pub fn status(&self) -> watch::Receiver<BrokerLifecycleStatus> {
        self.status.clone()
    }

    pub fn state(&self) -> BrokerState {
        self.status.borrow().state
    }

    pub fn broker_epoch(&self) -> i64 {
        self.status.borrow().broker_epoch
    }

    /// Waits for `state` or a later one. Returns false if the broker gave up or shut down instead.
    async fn wait_for(&self, state: BrokerState) -> bool {
        let mut status = self.status.clone();
        let is_wait_over = |status: &BrokerLifecycleStatus| status.has_given_up || status.state >= state;
        let Ok(reached) = status.wait_for(is_wait_over).await.map(|status| *status) else {
            return false;
        };
        // `ShuttingDown` is later than every other state, so it also ends the wait for any of them.
        let has_shut_down_instead = reached.state == BrokerState::ShuttingDown && reached.state != state;
        !reached.has_given_up && !has_shut_down_instead
    }

    /// Waits until this broker has read the metadata up to its own registration.
    pub async fn caught_up(&self) -> bool {
        self.wait_for(BrokerState::Recovery).await
    }

    /// Waits until the controller lets the broker serve.
    pub async fn unfenced(&self) -> bool {
        self.wait_for(BrokerState::Running).await
    }

    /// Registers again without the claim of a clean shutdown, because records have turned out to be missing.
    /// The broker must still be fenced. It then waits like [`Self::caught_up`].
    pub async fn register_as_unclean(&self) -> bool {
        let (mut status, old_epoch) = (self.status(), self.broker_epoch());
        let _ = self.orders.send(Order::RegisterAsUnclean).await;
        let is_registered = status
            .wait_for(|status| status.broker_epoch > old_epoch)
            .await
            .is_ok();
        is_registered && self.caught_up().await
    }

    /// From now on, heartbeats carry the reports of this board. Each describes the log of a partition without
    /// a leader, so that the controller can choose one.
    pub async fn report_logs(&self, board: Arc<LogReportBoard>) {
        let _ = self.orders.send(Order::ReportLogs(board)).await;
    }

    /// From now on, heartbeats tell the controller whether this broker's disk is slow. `source` must not
    /// block.
    pub async fn report_syncs(&self, source: impl Fn() -> RecentSyncs + Send + 'static) {
        let _ = self.orders.send(Order::ReportSyncs(Box::new(source))).await;
    }

    pub async fn set_ready_to_unfence(&self) {
        let _ = self.orders.send(Order::ReadyToUnfence).await;
    }

    pub async fn add_offline_log_dir(&self, directory: Uuid) {
        let _ = self.orders.send(Order::OfflineLogDir(directory)).await;
    }

    /// Sets the directories that heartbeats name as cordoned. It never waits.
    pub fn set_cordoned_log_dirs(&self, directories: Vec<Uuid>) {
        let before = std::mem::replace(&mut *self.cordoned_log_dirs.lock(), directories.clone());
        if before != directories {
            // If the queue is full, another order wakes the task.
            let _ = self.orders.try_send(Order::CordonsChanged);
        }
    }

    /// Asks the controller to move the leaderships away, and waits until it lets the broker stop.
    pub async fn controlled_shutdown(&self) {
        if self.orders.send(Order::ControlledShutdown).await.is_ok() {
            self.wait_for(BrokerState::ShuttingDown).await;
        }
    }

    /// False if the controlled shutdown has ended without the controller's consent.
    pub fn is_shutdown_granted(&self) -> bool {
        self.is_shutdown_granted.load(Ordering::Acquire)
    }

    /// Stops the heartbeats without telling the controller.
    pub async fn shutdown(&self) {
        let _ = self.orders.send(Order::Shutdown).await;
    }
}

impl MetadataPublisher for BrokerLifecycleManager {
    fn name(&self) -> &'static str {
        "BrokerLifecycleManager"
    }

    fn on_metadata_update(&self, _: &MetadataDelta, image: &Arc<MetadataImage>) {
        // An image that finds the queue full can be dropped, because the next one replaces it.
        let _ = self.orders.try_send(Order::Image(image.clone()));
    }
}

fn status_of(lifecycle: &BrokerLifecycle, has_given_up: bool) -> BrokerLifecycleStatus {
    BrokerLifecycleStatus {
        state: lifecycle.state(),
        broker_epoch: lifecycle.broker_epoch(),
        has_given_up,
        reported_offline_dirs: lifecycle.reported_offline_dirs(),
    }
}

struct Task {
    lifecycle: BrokerLifecycle,
    channel: Arc<dyn LifecycleChannel>,
    published_offset: watch::Receiver<i64>,
    clock: Arc<dyn Clock>,
    status: watch::Sender<BrokerLifecycleStatus>,
    log_reports: Arc<LogReportBoard>,
    recent_syncs: SyncsSource,
    cordoned_log_dirs: Arc<Mutex<Vec<Uuid>>>,
    is_shutdown_granted: Arc<AtomicBool>,
    has_given_up: bool,
    unheard: Cause,
}

enum ControllerResponse {
    /// A successful registration gives the broker epoch.
    Registration(Result<i64, ApiError>),
    Heartbeat(Result<BrokerHeartbeatResponse, ApiError>),
}

impl Task {
    async fn run(mut self, mut orders: mpsc::Receiver<Order>) {
        let channel = self.channel.clone();
        let mut in_flight: Option<ChannelFuture<'_, ControllerResponse>> = None;
        loop {
            let now_ms = self.clock.monotonic_ms();
            self.lifecycle
                .set_cordoned_log_dirs(now_ms, &self.cordoned_log_dirs.lock());
            let published = *self.published_offset.borrow_and_update();
            let wait_ms = match self.lifecycle.next_action(now_ms, published) {
                Action::Register(request) => {
                    in_flight = Some(Box::pin(register(&*channel, *request)));
                    continue;
                }
                Action::Heartbeat(mut request) => {
                    let RecentSyncs(syncs) = (self.recent_syncs)();
                    request
                        .unknown_tagged_fields
                        .insert(RECENT_SYNCS_TAG, vec![syncs].into());
                    self.attach_log_reports(&mut request, now_ms);
                    in_flight = Some(Box::pin(heartbeat(&*channel, *request)));
                    continue;
                }
                Action::WaitUntil(at_ms) => at_ms - now_ms,
                Action::WaitForAnswer => DEADLINE_CHECK_INTERVAL_MS,
                Action::GiveUp => {
                    self.has_given_up = true;
                    self.publish_status();
                    return;
                }
                Action::Stop => {
                    self.publish_status();
                    return;
                }
            };
            self.publish_status();
            let flow = self.handle_next_event(&mut in_flight, &mut orders, wait_ms).await;
            if flow.is_break() {
                return;
            }
        }
    }

    /// A heartbeat carries only one page of the reports on leaderless logs. If more are left, the next
    /// heartbeat follows without a pause.
    fn attach_log_reports(&mut self, request: &mut BrokerHeartbeatRequest, now_ms: MonotonicMs) {
        let Some(page) = self.log_reports.next_page() else {
            return;
        };
        request.unknown_tagged_fields.insert(LOG_REPORTS_TAG, page.field);
        if page.has_more {
            self.lifecycle.send_heartbeat_now(now_ms);
        }
    }

    /// Waits up to `wait_ms` for one event, and tells the life cycle of it. Breaks if the node is gone.
    async fn handle_next_event(
        &mut self,
        in_flight: &mut Option<ChannelFuture<'_, ControllerResponse>>,
        orders: &mut mpsc::Receiver<Order>,
        wait_ms: i64,
    ) -> ControlFlow<()> {
        let is_waiting_for_metadata = self.lifecycle.is_waiting_for_metadata();
        let is_idle = in_flight.is_none();
        tokio::select! {
            answer = answer_of(in_flight) => {
                *in_flight = None;
                self.take_answer(answer);
            }
            () = self.channel.interrupted(), if is_idle => {
                self.lifecycle.on_channel_interrupted(self.clock.monotonic_ms());
            }
            () = self.log_reports.added() => self.lifecycle.send_heartbeat_now(self.clock.monotonic_ms()),
            order = orders.recv() => match order {
                Some(order) => self.obey(order),
                None => return ControlFlow::Break(()),
            },
            changed = self.published_offset.changed(), if is_waiting_for_metadata => match changed {
                Ok(()) => self.lifecycle.on_published(self.clock.monotonic_ms()),
                // The metadata loader has ended.
                Err(_) => return ControlFlow::Break(()),
            },
            () = tokio::time::sleep(Duration::from_millis(wait_ms.max(0).unsigned_abs())) => {}
        }
        ControlFlow::Continue(())
    }

    fn publish_status(&self) {
        self.is_shutdown_granted
            .store(self.lifecycle.is_shutdown_granted, Ordering::Release);
        let status = status_of(&self.lifecycle, self.has_given_up);
        self.status.send_if_modified(|current| {
            let changed = *current != status;
            if changed {
                debug!(state = ?status.state, epoch = status.broker_epoch, "broker life cycle");
            }
            *current = status;
            changed
        });
    }

    fn take_answer(&mut self, answer: ControllerResponse) {
        let now_ms = self.clock.monotonic_ms();
        match answer {
            ControllerResponse::Registration(answer) => {
                if let Err(error) = &answer {
                    let hint = match error.code {
                        ErrorCode::DuplicateBrokerRegistration => {
                            " After a restart, this ends when the session of the previous process expires."
                        }
                        _ => "",
                    };
                    warn!("the broker could not register and tries again: {error}{hint}");
                }
                self.lifecycle.on_registration_answer(now_ms, answer);
            }
            ControllerResponse::Heartbeat(answer) => {
                match &answer {
                    Ok(_) => self.unheard.end(),
                    Err(error) => self
                        .unheard
                        .log(|| warn!("a heartbeat to the active controller failed: {error}")),
                }
                self.lifecycle.on_heartbeat_answer(now_ms, answer);
            }
        }
    }

    fn obey(&mut self, order: Order) {
        let now_ms = self.clock.monotonic_ms();
        match order {
            Order::RegisterAsUnclean => self.lifecycle.register_as_unclean(),
            Order::ReportLogs(board) => self.log_reports = board,
            Order::ReportSyncs(source) => self.recent_syncs = source,
            Order::ReadyToUnfence => self.lifecycle.set_ready_to_unfence(now_ms),
            Order::Image(image) => self.lifecycle.on_image(now_ms, &image),
            Order::OfflineLogDir(directory) => self.lifecycle.add_offline_log_dir(now_ms, directory),
            Order::CordonsChanged => {}
            Order::ControlledShutdown => self.lifecycle.begin_controlled_shutdown(now_ms),
            Order::Shutdown => self.lifecycle.begin_shutdown(),
        }
    }
}

/// Never returns if no request is in flight.
async fn answer_of(in_flight: &mut Option<ChannelFuture<'_, ControllerResponse>>) -> ControllerResponse {
    match in_flight {
        Some(answer) => answer.await,
        None => std::future::pending().await,
    }
}

async fn register(channel: &dyn LifecycleChannel, request: BrokerRegistrationRequest) -> ControllerResponse {
    let answer = channel.register(request).await;
    ControllerResponse::Registration(answer.and_then(|response| {
        warn_if_denied(ApiKey::BrokerRegistration, response.error_code);
        ApiError::check(response.error_code)?;
        Ok(response.broker_epoch)
    }))
}

async fn heartbeat(channel: &dyn LifecycleChannel, request: BrokerHeartbeatRequest) -> ControllerResponse {
    let answer = channel.heartbeat(request).await;
    ControllerResponse::Heartbeat(answer.and_then(|response| {
        warn_if_denied(ApiKey::BrokerHeartbeat, response.error_code);
        ApiError::check(response.error_code)?;
        Ok(response)
    }))
}
