//! Remembers the addresses of host names, so that connections can still be made while the name server is slow
//! or silent.
//!
//! A look-up has a thread of its own, because the C library blocks and cannot be cancelled. It outlives the
//! request that started it, and the next attempt gets its answer. A failure never replaces an answer.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// A look-up gets this long before the remembered addresses are used. A healthy name server answers sooner,
/// so a container that has returned with another address is found at the first attempt.
const FRESH_ANSWER_WAIT: Duration = Duration::from_millis(20);
/// Beyond this number, the names that no connection uses are forgotten.
const NAMES_MAX: usize = 4096;

/// Returns the addresses of a host, with port 0.
type LookUp = Arc<dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync>;

/// All connections of a process share what it knows about a name.
static NAMES: LazyLock<Mutex<BTreeMap<String, Arc<HostName>>>> = LazyLock::new(Mutex::default);

/// Starts a look-up whose answer a later connection can fall back on.
pub fn look_up_ahead(host: &str) {
    #[cfg(any(test, feature = "testing"))]
    if kavka_io::sim_network::SimHost::current().is_some() {
        return;
    }
    if host.parse::<IpAddr>().is_err() {
        HostName::of(host).refresh();
    }
}

pub(super) struct HostName {
    host: String,
    look_up: LookUp,
    state: watch::Sender<NameState>,
}

#[derive(Debug, Default)]
struct NameState {
    /// The last answer, in the order in which to try it.
    addresses: Vec<SocketAddr>,
    last_failure: String,
    has_last_look_up_failed: bool,
    /// When the latest look-up began.
    look_up_began: Option<Instant>,
    is_looking_up: bool,
    finished_look_ups: u64,
}

impl NameState {
    /// When to stop waiting for the latest look-up. Without addresses to fall back on, there is no limit.
    fn wait_deadline(&self) -> Option<Instant> {
        if self.addresses.is_empty() {
            return None;
        }
        Some(self.look_up_began? + FRESH_ANSWER_WAIT)
    }
}

impl HostName {
    /// Returns the process-wide entry for this host. A new entry uses the system's resolver.
    pub(super) fn of(host: &str) -> Arc<Self> {
        let mut names = NAMES.lock();
        if let Some(name) = names.get(host) {
            return name.clone();
        }
        if names.len() >= NAMES_MAX {
            names.retain(|_, name| Arc::strong_count(name) > 1);
        }
        let name = Self::new(host, Arc::new(|host| Ok((host, 0).to_socket_addrs()?.collect())));
        names.insert(host.to_owned(), name.clone());
        name
    }

    pub(super) fn new(host: &str, look_up: LookUp) -> Arc<Self> {
        Arc::new(Self {
            host: host.to_owned(),
            look_up,
            state: watch::Sender::default(),
        })
    }

    /// Asks the name server, but waits for it only briefly if an earlier answer is known. Fails if no address
    /// is known then. Otherwise the caller takes the addresses one by one from `first_except`.
    pub(super) async fn resolve(self: &Arc<Self>) -> io::Result<()> {
        let mut state = self.state.subscribe();
        let finished = state.borrow().finished_look_ups;
        self.refresh();
        let deadline = state.borrow().wait_deadline();
        let answered = async { drop(state.wait_for(|state| state.finished_look_ups > finished).await) };
        if let Some(deadline) = deadline {
            let _ = timeout_at(deadline, answered).await;
        } else {
            answered.await;
        }
        let state = self.state.borrow();
        match state.addresses.is_empty() {
            true => Err(io::Error::other(state.last_failure.clone())),
            false => Ok(()),
        }
    }

    fn refresh(self: &Arc<Self>) {
        self.refresh_if_older_than(Duration::ZERO);
    }

    /// Starts a look-up in the background. At most one runs for each name.
    pub(super) fn refresh_if_older_than(self: &Arc<Self>, age: Duration) {
        let is_due = self.state.send_if_modified(|state| {
            let is_old = state.look_up_began.is_none_or(|began| began.elapsed() >= age);
            let is_due = is_old && !state.is_looking_up;
            if is_due {
                state.is_looking_up = true;
                state.look_up_began = Some(Instant::now());
            }
            is_due
        });
        if !is_due {
            return;
        }
        let name = self.clone();
        let spawned = std::thread::Builder::new()
            .name("name-look-up".to_owned())
            .spawn(move || name.finish_look_up((name.look_up)(&name.host)));
        if let Err(error) = spawned {
            self.finish_look_up(Err(error));
        }
    }

    fn finish_look_up(&self, answer: io::Result<Vec<SocketAddr>>) {
        self.state.send_modify(|state| {
            let has_addresses = answer.as_ref().is_ok_and(|found| !found.is_empty());
            state.has_last_look_up_failed = !has_addresses;
            match answer {
                Ok(mut found) if has_addresses => {
                    // Known addresses keep the order that `try_first` and `try_last` gave them. New ones
                    // follow them.
                    let rank =
                        |address: &SocketAddr| state.addresses.iter().position(|known| known == address);
                    found.sort_by_key(|address| rank(address).unwrap_or(usize::MAX));
                    state.addresses = found;
                }
                Ok(_) => state.last_failure = "the name has no address".to_owned(),
                Err(error) => state.last_failure = error.to_string(),
            }
            state.is_looking_up = false;
            state.finished_look_ups += 1;
        });
    }

    /// Fails if the name may have ceased to exist since its addresses were found.
    pub(super) fn check_last_look_up(&self) -> io::Result<()> {
        let state = self.state.borrow();
        match state.has_last_look_up_failed {
            true => Err(io::Error::other(state.last_failure.clone())),
            false => Ok(()),
        }
    }

    pub(super) fn first_except(&self, tried: &[SocketAddr]) -> Option<SocketAddr> {
        let state = self.state.borrow();
        state.addresses.iter().find(|each| !tried.contains(each)).copied()
    }

    /// Moves the address to the front, and keeps the order of the others: `false` sorts before `true`.
    pub(super) fn try_first(&self, address: SocketAddr) {
        self.state
            .send_modify(|state| state.addresses.sort_by_key(|each| *each != address));
    }

    pub(super) fn try_last(&self, address: SocketAddr) {
        self.state
            .send_modify(|state| state.addresses.sort_by_key(|each| *each == address));
    }

    /// True if the name no longer leads to `address`. IPv4 and IPv6 addresses are asked for separately, and
    /// one of the two queries may have failed. So only an answer with an address of the same family counts.
    pub(super) fn has_left(&self, address: SocketAddr) -> bool {
        let addresses = &self.state.borrow().addresses;
        let has_same_family = addresses.iter().any(|each| each.is_ipv4() == address.is_ipv4());
        has_same_family && !addresses.contains(&address)
    }
}

impl std::fmt::Debug for HostName {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.host)
    }
}
