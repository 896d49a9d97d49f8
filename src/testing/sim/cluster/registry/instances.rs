//! Runs each instance of the registry on a machine of its own. In the place of HTTP, a request and its
//! response are the two frames of one connection, so that they meet the faults of the network too.

use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use axum::http::Method;
use bytes::Bytes;
use tokio::task::spawn_local;
use tokio::time::timeout;

use super::super::process::Process;
use super::super::setup::BROKER_PORT;
use super::super::workloads::client::pause;
use super::super::world::World;
use crate::isolation::note;
use kavka_api::Broker;
use kavka_client::{Address, Connector};
use kavka_cluster_client::ClientSettings;
use kavka_io::clock::{Clock, MonotonicMs};
use kavka_io::sim_network::{HostId, SimHost, SimStream};
use kavka_registry::{
    ApiRequest, ApiResponse, ForwardFailure, Forwarder, Identity, Permissions, Registry, RegistrySettings,
    serve_from_topic,
};
use kavka_security::acl::AclOperation;

const PORT: u16 = 8081;
const SESSION_TIMEOUT: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_millis(400);
const FORWARD_TIMEOUT: Duration = Duration::from_millis(300);
const NOBODY: HostId = -1;

pub struct Instances {
    /// With logins nothing is forwarded, so all instances write and overtake each other.
    has_logins: bool,
    last_decider: Arc<AtomicI32>,
}

impl Instances {
    pub fn random() -> Self {
        let has_logins = fastrand::u8(..4) == 0;
        note(format_args!("the users have logins: {has_logins}"));
        Self {
            has_logins,
            last_decider: Arc::new(AtomicI32::new(NOBODY)),
        }
    }

    /// Starts an instance on `host`, unless one runs there.
    pub fn start(&self, world: &mut World, host: HostId) {
        let guest = world.guests.entry(host).or_default();
        if guest.process.is_some() {
            return;
        }
        note(format_args!("instance {host} starts"));
        let process = Process::new(host, &world.network);
        let clock = Arc::new(TelltaleClock {
            clock: process.clock(Arc::default()),
            host,
            last_decider: self.last_decider.clone(),
        });
        process.spawn(run(host, world.setup.brokers.clone(), clock, self.has_logins));
        guest.process = Some(process);
        guest.paused_until_ms = 0;
    }

    /// The last instance that has decided on a batch since the previous call.
    pub fn take_decider(&self) -> Option<HostId> {
        let host = self.last_decider.swap(NOBODY, Ordering::Relaxed);
        (host != NOBODY).then_some(host)
    }
}

/// A clock that tells the faults which instance is about to write. A registry reads its clock only to stamp a
/// batch that it has decided on, and sends that after one round trip for the metadata.
struct TelltaleClock {
    clock: Arc<dyn Clock>,
    host: HostId,
    last_decider: Arc<AtomicI32>,
}

impl Clock for TelltaleClock {
    fn now_ms(&self) -> i64 {
        self.last_decider.store(self.host, Ordering::Relaxed);
        self.clock.now_ms()
    }

    fn monotonic_ms(&self) -> MonotonicMs {
        self.clock.monotonic_ms()
    }
}

/// A user who may do everything, or only what concerns one topic.
struct Login {
    only_topic: Option<String>,
}

impl Permissions for Login {
    fn allow(&self, _: AclOperation, topic: Option<&str>) -> bool {
        self.only_topic.is_none() || self.only_topic.as_deref() == topic
    }
}

async fn run(host: HostId, brokers: Vec<HostId>, clock: Arc<TelltaleClock>, has_logins: bool) {
    let mut settings = RegistrySettings::new(Identity {
        host: SimHost::ip_of(host).to_string(),
        port: PORT,
        is_eligible: true,
        scheme: "http".to_owned(),
    });
    settings.session_timeout = SESSION_TIMEOUT;
    settings.request_timeout = REQUEST_TIMEOUT;
    let connector = Connector::new("registry", REQUEST_TIMEOUT);
    let mut client = ClientSettings::without_bootstrap(connector, REQUEST_TIMEOUT);
    let address = |id: HostId| Address::new(SimHost::ip_of(id).to_string(), BROKER_PORT);
    client.bootstrap.extend(brokers.into_iter().map(address));
    let forwarder: Forwarder = Box::new(|url, request| Box::pin(forward(url, request)));
    let registry = Registry::new(settings, client, clock, forwarder);
    let running = registry.clone();
    spawn_local(async move { Box::pin(running.run()).await });
    let listener = SimHost::current().unwrap().bind(PORT);
    listener.listen();
    loop {
        let stream = listener.accept().await;
        spawn_local(serve(registry.clone(), stream, has_logins));
    }
}

/// The instance inside a broker, which only reads, and answers the questions of that broker's checks.
pub async fn serve_schemas(host: HostId, broker: Arc<Broker>) -> ! {
    let mut settings = RegistrySettings::new(Identity::default());
    settings.request_timeout = REQUEST_TIMEOUT;
    let address = Address::new(SimHost::ip_of(host).to_string(), BROKER_PORT);
    let (link, connector) = (
        &broker.replica_manager.schema_link,
        Connector::new("registry", REQUEST_TIMEOUT),
    );
    Box::pin(serve_from_topic(link, settings, address, connector)).await
}

async fn serve(registry: Arc<Registry>, stream: SimStream, has_login: bool) {
    let Some(frame) = stream.receive().await else {
        return;
    };
    let text = String::from_utf8_lossy(&frame);
    // `exchange` has joined these four parts with spaces.
    let parts = Vec::from_iter(text.splitn(4, ' '));
    // A target that ends with `#orders` comes from a user who has only the topic `orders`.
    let (target, only_topic) = match parts[1].split_once('#') {
        Some((target, topic)) => (target, Some(topic.to_owned())),
        None => (parts[1], None),
    };
    let request = ApiRequest {
        method: Method::from_bytes(parts[0].as_bytes()).unwrap(),
        target: target.to_owned(),
        is_forwarded: parts[2] == "true",
        body: Bytes::copy_from_slice(parts[3].as_bytes()),
    };
    let caller =
        (has_login || only_topic.is_some()).then(|| Arc::new(Login { only_topic }) as Arc<dyn Permissions>);
    // A server drops a request whose client has gone, but only if it notices.
    let notices_end = fastrand::bool();
    tokio::select! {
        biased;
        response = Box::pin(registry.handle(request, caller)) => {
            let frame = [&response.status.to_be_bytes()[..], &response.body[..]].concat();
            stream.send(Bytes::from(frame));
        }
        () = stream.closed(), if notices_end => {}
    }
}

/// Passes a request on to another instance. This is sometimes slow, and sometimes loses the answer.
async fn forward(url: String, request: ApiRequest) -> Result<ApiResponse, ForwardFailure> {
    if fastrand::u8(..20) == 0 {
        pause(1..300).await;
    }
    let (ip, _) = url.trim_start_matches("http://").split_once(':').unwrap();
    let response = exchange(ip, request, FORWARD_TIMEOUT).await?;
    match fastrand::u8(..20) {
        0 => Err(failure_after_sending()),
        _ => Ok(response),
    }
}

fn failure_before_sending() -> ForwardFailure {
    ForwardFailure {
        reason: "no answer came".to_owned(),
        may_have_arrived: false,
    }
}

fn failure_after_sending() -> ForwardFailure {
    ForwardFailure {
        may_have_arrived: true,
        ..failure_before_sending()
    }
}

/// Sends a request to the instance at `ip`. It waits up to `patience` to connect, and as long for the answer.
pub async fn exchange(
    ip: &str,
    request: ApiRequest,
    patience: Duration,
) -> Result<ApiResponse, ForwardFailure> {
    let frame = format!(
        "{} {} {} {}",
        request.method,
        request.target,
        request.is_forwarded,
        String::from_utf8_lossy(&request.body)
    );
    let host = SimHost::current().unwrap();
    let Ok(Ok(stream)) = timeout(patience, host.connect(ip, PORT)).await else {
        return Err(failure_before_sending());
    };
    stream.send(Bytes::from(frame));
    let Ok(Some(answer)) = timeout(patience, stream.receive()).await else {
        return Err(failure_after_sending());
    };
    Ok(ApiResponse {
        status: u16::from_be_bytes([answer[0], answer[1]]),
        body: answer.slice(2..),
    })
}
