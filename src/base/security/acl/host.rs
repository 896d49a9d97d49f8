//! The host of an ACL: every address, one address, or a range in CIDR notation. Pure.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::entry::WILDCARD;

#[derive(Debug, Clone, Copy)]
pub(super) enum HostPattern {
    Any,
    Address(IpAddr),
    Range(AddressRange),
    /// Kafka stores any text, such as a host name, but never resolves it.
    Nobody,
}

impl HostPattern {
    pub fn of(host: &str) -> Self {
        if host == WILDCARD {
            return Self::Any;
        }
        if host.contains('/') {
            return AddressRange::parse(host).map_or(Self::Nobody, Self::Range);
        }
        let host = without_zone(host);
        match host.parse() {
            // Kafka compares the host as text with the client's address, so a short form such as `::1`
            // matches nobody.
            Ok(IpAddr::V6(address)) if as_java_prints(address) != host => Self::Nobody,
            Ok(address) => Self::Address(address),
            Err(_) => Self::Nobody,
        }
    }

    pub fn matches(self, address: IpAddr) -> bool {
        // A socket that is bound for both families reports an IPv4 client as an IPv6 address.
        let address = address.to_canonical();
        match self {
            Self::Any => true,
            Self::Address(own) => own == address,
            Self::Range(range) => range.contains(address),
            Self::Nobody => false,
        }
    }
}

/// Java prints all eight groups of an IPv6 address.
pub(super) fn as_java_prints(address: Ipv6Addr) -> String {
    address.segments().map(|group| format!("{group:x}")).join(":")
}

/// Java adds the zone to a link-local address, as in `fe80:0:0:0:0:0:0:1%2`.
fn without_zone(host: &str) -> &str {
    match host.split_once('%') {
        Some((address, _)) if address.contains(':') => address,
        _ => host,
    }
}

#[derive(Debug, Clone, Copy)]
pub struct AddressRange {
    network: IpAddr,
    prefix_length: u32,
}

impl AddressRange {
    /// The error is the text that Kafka's clients get.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (address, length) = text.split_once('/').unwrap_or((text, ""));
        if text.contains(':') {
            return Self::ipv6(text, address, length);
        }
        Self::ipv4(text, address, length)
    }

    fn ipv4(text: &str, address: &str, length: &str) -> Result<Self, String> {
        let number = |digits: &str, digits_max: usize| {
            let is_number = digits.len() <= digits_max && digits.bytes().all(|byte| byte.is_ascii_digit());
            if is_number {
                digits.parse::<u32>().ok()
            } else {
                None
            }
        };
        let octets: Option<Vec<u32>> = address.split('.').map(|octet| number(octet, 3)).collect();
        let (Some(&[first, second, third, fourth]), Some(length)) = (octets.as_deref(), number(length, 2))
        else {
            return Err(format!("Could not parse [{text}]"));
        };
        let at_most = |value: u32, max: u32| match value <= max {
            true => Ok(value),
            false => Err(format!("Value [{value}] not in range [0,{max}]")),
        };
        let mut bits = 0;
        for octet in [first, second, third, fourth] {
            bits = (bits << 8) | at_most(octet, 255)?;
        }
        Ok(Self {
            network: Ipv4Addr::from_bits(bits).into(),
            prefix_length: at_most(length, 32)?,
        })
    }

    fn ipv6(text: &str, address: &str, length: &str) -> Result<Self, String> {
        let prefix_length = match length.parse::<i32>() {
            Ok(length @ 0..=128) => length.unsigned_abs(),
            Ok(_) => {
                return Err(format!(
                    "Could not parse [{text}] - prefix length must be between 0 and 128"
                ));
            }
            Err(_) => return Err(format!("Could not parse [{text}] - invalid prefix length")),
        };
        let unbracketed = address.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        match without_zone(unbracketed.unwrap_or(address)).parse::<IpAddr>() {
            Ok(network) if network.to_canonical().is_ipv6() => Ok(Self {
                network,
                prefix_length,
            }),
            Ok(_) => Err(format!("Could not parse [{address}] - not an IPv6 address")),
            Err(_) => Err(format!("Could not parse [{address}]")),
        }
    }

    fn contains(self, address: IpAddr) -> bool {
        let equal_bits = match (self.network, address) {
            (IpAddr::V4(own), IpAddr::V4(other)) => (own.to_bits() ^ other.to_bits()).leading_zeros(),
            (IpAddr::V6(own), IpAddr::V6(other)) => (own.to_bits() ^ other.to_bits()).leading_zeros(),
            _ => return false,
        };
        equal_bits >= self.prefix_length
    }
}

#[cfg(test)]
mod host_test {
    use super::*;

    #[test]
    fn host_matches_the_addresses_that_it_matches_in_kafka() {
        for (host, address, matches) in [
            ("*", "::1", true),
            ("10.0.0.1", "::ffff:10.0.0.1", true),
            ("10.0.0.1", "10.0.0.2", false),
            ("localhost", "127.0.0.1", false),
            ("0:0:0:0:0:0:0:1", "::1", true),
            ("::1", "::1", false),
            ("fe80:0:0:0:0:0:0:1%2", "fe80::1", true),
            ("10.0.0.77/24", "10.0.0.255", true),
            ("10.0.0.77/24", "10.0.1.0", false),
            ("10.0.0.0/33", "10.0.0.0", false),
            ("0.0.0.0/0", "::ffff:203.0.113.1", true),
            ("0.0.0.0/0", "::1", false),
            ("::/0", "::ffff:10.0.0.1", false),
            ("::1/128", "::1", true),
            ("2001:db8::/32", "2001:db8:ffff::1", true),
            ("2001:db8::/32", "2001:db9::", false),
        ] {
            assert_eq!(
                HostPattern::of(host).matches(address.parse().unwrap()),
                matches,
                "{host} {address}"
            );
        }
    }
}
