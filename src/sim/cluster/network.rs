//! Requests between processes. A request or its response can be delayed, lost, or cut off in one direction.
//!
//! A request travels on after its sender has given up or died, so it can arrive after its own retry.

use std::collections::BTreeSet;
use std::rc::Rc;

use tokio::sync::oneshot;

use super::process::Process;
use super::world::{World, sleep_ms, within_ms};
use crate::raft::rpc::SendFailure;

/// The sender id of producers and administrators.
pub const CLIENT: i32 = 0;

#[derive(Default)]
pub struct LinkFaults {
    /// Nothing gets from the first node of a pair to the second.
    pub cuts: BTreeSet<(i32, i32)>,
    pub loss_percent: i64,
    pub late_percent: i64,
    /// The share of AlterPartition responses that are lost in addition. Few are sent, and much depends on
    /// them.
    pub isr_response_loss_percent: i64,
}

impl World {
    pub fn is_cut(&self, from: i32, to: i32) -> bool {
        self.links.borrow().cuts.contains(&(from, to))
    }

    /// Waits for one message to cross the network, and returns false if it is lost.
    async fn travel(&self, from: i32, to: i32) -> bool {
        let is_late = from != to && self.roll(0..100) < self.links.borrow().late_percent;
        sleep_ms(self.roll(if is_late { 50..2500 } else { 1..8 })).await;
        from == to || !self.is_cut(from, to) && self.roll(0..100) >= self.links.borrow().loss_percent
    }

    /// Runs `serve` in the process that is node `to` now. If it returns `None`, the connection is closed.
    pub async fn call<T: 'static>(
        self: &Rc<Self>,
        (from, to): (i32, i32),
        timeout_ms: i64,
        serve: impl AsyncFnOnce(Rc<Process>) -> Option<T> + 'static,
    ) -> Result<T, SendFailure> {
        let (deliver, delivered) = oneshot::channel();
        let (world, server) = (self.clone(), self.process(to).as_ref().map(Rc::downgrade));
        self.spawn(async move {
            if !world.travel(from, to).await {
                return;
            }
            let (respond, response) = oneshot::channel();
            match server.and_then(|server| server.upgrade()) {
                Some(server) => server.spawn(async |server| drop(respond.send(serve(server).await))),
                None => drop(respond),
            }
            let response = response.await.ok().flatten();
            if world.travel(to, from).await {
                let _ = deliver.send(response.ok_or(SendFailure::PeerGone));
            }
        });
        let response = async {
            match delivered.await {
                Ok(response) => response,
                Err(_) => std::future::pending().await,
            }
        };
        within_ms(timeout_ms, response)
            .await
            .unwrap_or(Err(SendFailure::NoAnswer))
    }
}
