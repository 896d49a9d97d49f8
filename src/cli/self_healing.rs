//! Runs the healer beside a broker, on a thread of its own, since a plan can take seconds.

use std::io;
use std::sync::Arc;

use tokio::sync::oneshot;

use kavka_activity::node_view::{NodeView, Observer};
use kavka_balance::healing;
use kavka_concepts::activity::changes::Change;
use kavka_io::clock::SystemClock;
use kavka_io::threads;

/// The node calls the returned observer once its broker serves.
pub(super) fn start() -> io::Result<Observer> {
    let (sender, observed) = oneshot::channel::<Arc<dyn NodeView>>();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    threads::spawn("kavka-healer", move || {
        let Ok(node) = observed.blocking_recv() else {
            return;
        };
        // A node does not start unless it advertises this listener.
        let Some((address, connector)) = node.way_to_brokers() else {
            return;
        };
        let link = node.healing_link();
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
