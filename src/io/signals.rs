//! The signals that shut a node down cleanly, and those that it ignores.

use std::future::poll_fn;
use std::io;
use std::task::Poll;

use parking_lot::Mutex;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// A listener that an earlier step of the start has made. The next `listen` takes it over, together with the
/// signals that it has received meanwhile.
static KEPT: Mutex<Option<StopSignals>> = Mutex::new(None);

pub struct StopSignals(Vec<Signal>);

impl StopSignals {
    pub fn listen() -> io::Result<Self> {
        if let Some(kept) = KEPT.lock().take() {
            return Ok(kept);
        }
        // Scripts send these to get a JVM's thread dump or to rotate logs, and by default they would end the
        // process. Listening installs tokio's handler, which stays after the drop, so they are ignored.
        for harmless in [
            SignalKind::quit(),
            SignalKind::user_defined1(),
            SignalKind::user_defined2(),
        ] {
            drop(signal(harmless)?);
        }
        let mut signals = vec![signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?];
        // Under `nohup`, SIGHUP stays ignored, so that the node outlives its terminal.
        if !super::platform::is_hangup_ignored() {
            signals.push(signal(SignalKind::hangup())?);
        }
        Ok(Self(signals))
    }

    /// Hands this listener to the next [`Self::listen`]. If it were dropped instead, tokio's handlers would
    /// stay installed and swallow a signal that arrives before that call.
    pub fn keep_for_the_node(self) {
        *KEPT.lock() = Some(self);
    }

    pub async fn received(&mut self) {
        poll_fn(|context| {
            match self
                .0
                .iter_mut()
                .any(|signal| signal.poll_recv(context).is_ready())
            {
                true => Poll::Ready(()),
                false => Poll::Pending,
            }
        })
        .await;
    }
}
