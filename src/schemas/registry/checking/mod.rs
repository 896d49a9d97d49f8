//! Serves the questions of the broker in this process, which checks records against their schemas.
//!
//! It asks the registry that the settings name, or else that of the node. A node without one reads the topic
//! of the schemas by itself, from its first question on. So any registry works that keeps its topic there.

mod id_search;
mod payloads;

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::{Notify, oneshot, watch};

use super::NodeRegistry;
use super::auditing::RequestOrigin;
use super::client::RegistryClient;
use super::cluster::Identity;
use super::for_console::RunningRegistry;
use super::remote;
use super::service::{Registry, RegistrySettings};
use kavka_activity::node_view::{NodeView, Observer};
use kavka_activity::schema_link::SchemaLink;
use kavka_client::{Address, Connector};
use kavka_cluster_client::{ClientSettings, Properties};
use kavka_config::{ConfigError, KafkaConfig, properties};
use kavka_io::clock::SystemClock;
use kavka_io::threads;

const URL: &str = "kavka.schema.check.registry.url";
const CLIENT_FILE: &str = "kavka.schema.check.registry.config";

pub struct SchemaFetcher(Origin);

enum Origin {
    Outside(RegistryClient),
    OfNode(watch::Receiver<Option<RunningRegistry>>),
    Topic(String),
}

impl SchemaFetcher {
    pub fn open(config: &KafkaConfig, own: Option<&NodeRegistry>) -> Result<Self, ConfigError> {
        let text = |key| config.original(key).map(str::trim).filter(|it| !it.is_empty());
        Ok(Self(match (text(URL), text(CLIENT_FILE), own) {
            (Some(url), file, _) => {
                let file = file.map(|path| properties::read(path.as_ref())).transpose()?;
                let client = RegistryClient::from_properties(url, &Properties(file.unwrap_or_default()));
                let client = client.map_err(|error| ConfigError::rule(format!("{URL}: {error}")))?;
                Origin::Outside(client.impatient())
            }
            (None, Some(_), _) => return Err(ConfigError::rule(format!("{CLIENT_FILE} needs {URL}."))),
            (None, None, Some(own)) => Origin::OfNode(own.running.subscribe()),
            (None, None, None) => Origin::Topic(config.get("kavka.schema.registry.topic")?),
        }))
    }

    /// Starts the thread. The node calls the returned observer once its broker serves.
    pub fn start(self) -> io::Result<Observer> {
        let (sender, observed) = oneshot::channel::<Arc<dyn NodeView>>();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        threads::spawn("kavka-schemas", move || {
            if let Ok(node) = observed.blocking_recv() {
                runtime.block_on(self.serve(node));
            }
        })?;
        Ok(Box::new(move |node| drop(sender.send(node))))
    }

    /// Ends only if the node's registry has not started, which that has reported.
    async fn serve(self, node: Arc<dyn NodeView>) -> Option<!> {
        let link = node.schema_link();
        let client = match self.0 {
            Origin::Outside(client) => client,
            Origin::OfNode(mut running) => {
                let running = running.wait_for(Option::is_some).await.ok()?.clone()?;
                client_of(running.registry, running.runtime)
            }
            Origin::Topic(name) => {
                let mut settings = RegistrySettings::new(Identity::default());
                settings.topic.name = name;
                let (address, connector) = node.way_to_brokers()?;
                serve_from_topic(&link, settings, address, connector).await
            }
        };
        link.serve(async |subject, id| client.answer(subject, id).await)
            .await
    }
}

/// Serves `link` from an instance of the registry that only reads, through the broker at `address`.
pub async fn serve_from_topic(
    link: &SchemaLink,
    mut settings: RegistrySettings,
    address: Address,
    connector: Connector,
) -> ! {
    settings.topic.may_be_created = false;
    let mut brokers = ClientSettings::without_bootstrap(connector, settings.request_timeout);
    brokers.bootstrap.push(address);
    // The clock and the forwarder serve only writes.
    let (clock, forwarder) = (
        Arc::new(SystemClock::new()),
        remote::forwarder(Default::default()),
    );
    let registry = Registry::new(settings, brokers, clock, forwarder);
    let (client, needed) = (client_of(registry.clone(), Handle::current()), Notify::new());
    let serving = link.serve(async |subject, id| {
        needed.notify_one();
        client.answer(subject, id).await
    });
    let following = async {
        needed.notified().await;
        registry.follow().await
    };
    tokio::select! {
        biased;
        never = serving => never,
        never = Box::pin(following) => never,
    }
}

/// The broker may read all subjects. Reads are not audited, so its origin is never shown.
fn client_of(registry: Arc<Registry>, runtime: Handle) -> RegistryClient {
    let origin = RequestOrigin {
        user: None,
        address: Ipv4Addr::LOCALHOST.into(),
        listener: "broker",
    };
    RegistryClient::in_process(registry, runtime, None, origin)
}
