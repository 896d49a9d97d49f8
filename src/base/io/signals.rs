//! The signals that end a node or a tool cleanly, and those that a node ignores.

use std::future::poll_fn;
use std::io;
use std::task::Poll;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// A listener that an earlier step of the start has made. The next `listen` takes it over, together with the
/// signals that it has received meanwhile.
static KEPT: Mutex<Option<StopSignals>> = Mutex::new(None);

/// A closing terminal and the program `timeout` send their signal twice, which must not cost the last work.
const GRACE: Duration = Duration::from_secs(2);

/// Each has its number, which is the same on every Unix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopSignal {
    Hangup = 1,
    Interrupt = 2,
    Terminate = 15,
}

impl StopSignal {
    /// What a shell reports for a process that this signal has ended.
    pub fn exit_code(self) -> u8 {
        128 + self as u8
    }
}

/// From the first listener on, these signals no longer end the process. Each listener receives all of them.
pub struct StopSignals(Vec<(StopSignal, Signal)>);

impl StopSignals {
    /// For a node or another server.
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
        Self::listen_in_tool()
    }

    /// Leaves all other signals alone, so SIGQUIT still ends a tool at once.
    pub fn listen_in_tool() -> io::Result<Self> {
        let listen =
            |stop: StopSignal| signal(SignalKind::from_raw(stop as i32)).map(|signal| (stop, signal));
        let mut signals = vec![listen(StopSignal::Interrupt)?, listen(StopSignal::Terminate)?];
        // Under `nohup`, SIGHUP stays ignored, so that the process outlives its terminal.
        if !super::platform::is_hangup_ignored() {
            signals.push(listen(StopSignal::Hangup)?);
        }
        Ok(Self(signals))
    }

    /// Hands this listener to the next [`Self::listen`]. If it were dropped instead, tokio's handlers would
    /// stay installed and swallow a signal that arrives before that call.
    pub fn keep_for_the_node(self) {
        *KEPT.lock() = Some(self);
    }

    pub async fn received(&mut self) {
        self.next().await;
    }

    /// For a tool that is ending already: returns the next signal, but only after a short grace period.
    pub async fn next_after_grace(&mut self) -> StopSignal {
        let signal = self.next().await;
        tokio::time::sleep(GRACE).await;
        signal
    }

    pub async fn next(&mut self) -> StopSignal {
        poll_fn(|context| {
            for (stop, signal) in &mut self.0 {
                if signal.poll_recv(context).is_ready() {
                    return Poll::Ready(*stop);
                }
            }
            Poll::Pending
        })
        .await
    }
}
