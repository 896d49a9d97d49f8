//! Runs the healer beside a broker, on a thread of its own, since a plan can take seconds.

use std::io;
use std::sync::Arc;

use tokio::sync::oneshot;

use kavka_activity::node_view::{NodeView, Observer};
use kavka_balance::healing;
use kavka_client::{Address, Connector};
use kavka_concepts::activity::changes::Change;
use kavka_config::KafkaConfig;
use kavka_io::clock::SystemClock;
use kavka_io::threads;
use kavka_server::security::own_connector;
use kavka_telemetry::warn;

/// The node calls the returned observer once its broker serves. `connector` has no credentials yet.
pub(super) fn start(config: KafkaConfig, connector: Connector) -> io::Result<Observer> {
    let (sender, observed) = oneshot::channel::<Arc<dyn NodeView>>();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    threads::spawn("kavka-healer", move || {
        let Ok(node) = observed.blocking_recv() else {
            return;
        };
        // The node may run with a stored key store in place of the file's, so a failure must not stop it.
        let listener = config.inter_broker_listener_name.as_str();
        let connector = match own_connector(&config, listener, connector) {
            Ok(connector) => connector,
            Err(error) => return warn!("This broker cannot heal the cluster: {error}"),
        };
        // A node does not start unless it advertises this listener.
        let Some(own) = node.advertised().iter().find(|it| it.listener_name == listener) else {
            return;
        };
        let (address, link) = (Address::new(&own.host, own.port), node.healing_link());
        let audit = Box::new(move |mut change: Change| {
            change.actor.user = format!("Node:{}", node.node_id());
            node.audit(change);
        });
        runtime.block_on(healing::run(
            link,
            address,
            connector,
            Arc::new(SystemClock::new()),
            audit,
        ));
    })?;
    Ok(Box::new(move |node| drop(sender.send(node))))
}
