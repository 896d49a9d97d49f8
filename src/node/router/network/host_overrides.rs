//! The limits of `max.connections.per.ip.overrides`, in which a host name stands for all its addresses.
//!
//! A name may have no address for a while, as that of a pod which is down. It then keeps the addresses that
//! it had, and is looked up again until it has some.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, ToSocketAddrs};

use super::NetworkError;

pub(super) type LookUp = fn(&str) -> io::Result<Vec<IpAddr>>;

pub(super) fn ask_system(host: &str) -> io::Result<Vec<IpAddr>> {
    let found = (host, 0u16).to_socket_addrs()?;
    Ok(found.map(|address| address.ip().to_canonical()).collect())
}

#[derive(Debug, Clone, Default)]
pub(super) struct HostOverrides {
    pub text: String,
    pub limits: HashMap<IpAddr, usize>,
    pub has_unresolved_name: bool,
    addresses: HashMap<String, Vec<IpAddr>>,
}

impl HostOverrides {
    /// `text` has the form `host:count,...`. The second result names the first entry that could not be used.
    pub fn replaced_by(&self, text: &str, look_up: LookUp) -> (Self, Result<(), NetworkError>) {
        let mut new = Self {
            text: text.to_owned(),
            ..Self::default()
        };
        let mut outcome = Ok(());
        for entry in text.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
            let added = new.add(entry, self, look_up);
            outcome = outcome.and(added.map_err(|reason| NetworkError::PerIpOverride {
                entry: entry.to_owned(),
                reason,
            }));
        }
        (new, outcome)
    }

    /// As in Kafka, a negative count shuts the host out.
    fn add(&mut self, entry: &str, former: &Self, look_up: LookUp) -> Result<(), String> {
        let (host, count) = entry.rsplit_once(':').ok_or("expected host:count")?;
        let count: i64 = count.trim().parse().map_err(|_| "the count is not a number")?;
        let count = usize::try_from(count).unwrap_or(0);
        let host = host.trim().trim_start_matches('[').trim_end_matches(']');
        let found = look_up(host);
        self.has_unresolved_name |= found.is_err();
        if let Some(addresses) = found.as_ref().ok().or(former.addresses.get(host)) {
            for address in addresses {
                // A former address may now be that of another host, whose own entry counts.
                if found.is_ok() || !self.limits.contains_key(address) {
                    self.limits.insert(*address, count);
                }
            }
            self.addresses.insert(host.to_owned(), addresses.clone());
        }
        found.map(drop).map_err(|error| error.to_string())
    }
}
