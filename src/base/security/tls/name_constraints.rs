//! Checks the names of a certificate against the name constraints of an authority above it (RFC 5280).

use std::mem::discriminant;
use std::net::{IpAddr, Ipv6Addr};

use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, GeneralSubtree, NameConstraints};

use super::distinguished_name::{canonical, common_name, email_addresses, may_be_within};
use super::host_name::{alternative_names, common_name_for_host, is_for_host};

/// The length of `255.255.255.255`.
const IPV4_TEXT_BYTES_MAX: usize = 15;

/// True if the constraints allow every name of the certificate. `host` is the host that it is about to be
/// accepted for.
pub(super) fn allow(
    constraints: &NameConstraints<'_>,
    certificate: &X509Certificate<'_>,
    host: Option<&str>,
) -> bool {
    // The host itself is checked first. If `a.example.com` is excluded, the name `*.example.com` lies outside
    // of that subtree, but it still matches that host.
    if let Some(host) = host
        && host.parse::<IpAddr>().is_err()
        && is_for_host(certificate, host)
    {
        let host = GeneralName::DNSName(host.trim_end_matches('.'));
        if compare(&host, constraints.excluded_subtrees.as_deref(), is_within).contains(&Some(true)) {
            return false;
        }
    }
    // Next, the names to check are gathered: the alternative names, and those that the subject holds.
    let (subject, alternatives) = (certificate.subject(), alternative_names(certificate));
    let common_name = common_name(subject).unwrap_or_default();
    let address = address_literal(&common_name);
    let emails = email_addresses(subject);
    let has_address = alternatives
        .iter()
        .any(|name| matches!(name, GeneralName::IPAddress(_)));
    let has_dns_name = alternatives
        .iter()
        .any(|name| matches!(name, GeneralName::DNSName(_)));
    // Java does not hold a common name with a wildcard to the constraints, but takes it for any host that it
    // matches. Here, a common name that names the host is always checked.
    let names_host = host.is_some_and(|host| common_name_for_host(certificate, host).is_some());
    let is_dns_name = address.is_none() && is_dns_name(&common_name);

    // The common name stands in for the type of alternative name that it looks like, if there is none.
    let mut names = alternatives.to_vec();
    if let Some(AddressLiteral::Octets(octets)) = &address
        && !has_address
    {
        names.push(GeneralName::IPAddress(octets));
    }
    if (is_dns_name && !has_dns_name) || names_host {
        names.push(GeneralName::DNSName(&common_name));
    }
    if alternatives.is_empty() {
        names.extend(emails.iter().map(|email| GeneralName::RFC822Name(email)));
    }
    if subject.iter().next().is_some() {
        names.push(GeneralName::DirectoryName(subject.clone()));
    }
    names.iter().all(|name| allows_name(constraints, name))
}

/// A name must lie in a permitted subtree, if there is any of its type, and certainly in no excluded one.
fn allows_name(constraints: &NameConstraints<'_>, name: &GeneralName<'_>) -> bool {
    let in_permitted = compare(name, constraints.permitted_subtrees.as_deref(), is_within);
    let in_excluded = compare(name, constraints.excluded_subtrees.as_deref(), is_excluded_by);
    let is_permitted = in_permitted.is_empty() || in_permitted.contains(&Some(true));
    let may_be_excluded = in_excluded
        .iter()
        .any(|answer| matches!(answer, Some(true) | None));
    let is_readable = !matches!(name, GeneralName::Invalid(..));
    is_readable && is_permitted && !may_be_excluded
}

/// A text that Java takes for an IP address.
enum AddressLiteral {
    Octets(Vec<u8>),
    /// A number without dots. It is checked neither as an address nor, unless it names the host, as a name.
    SingleNumber,
}

fn address_literal(text: &str) -> Option<AddressLiteral> {
    // A zone may follow an IPv6 address, as in `fe80::1%eth0`.
    if let Ok(address) = text.split('%').next()?.parse::<Ipv6Addr>() {
        return Some(AddressLiteral::Octets(match address.to_canonical() {
            IpAddr::V4(mapped) => mapped.octets().to_vec(),
            IpAddr::V6(address) => address.octets().to_vec(),
        }));
    }
    if text.len() > IPV4_TEXT_BYTES_MAX || !text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
        return None;
    }
    let Some((front, last)) = text.rsplit_once('.') else {
        return text.parse::<u32>().ok().map(|_| AddressLiteral::SingleNumber);
    };
    // The last number fills all octets that are left, so 10.1 is 10.0.0.1.
    let front: Vec<u8> = front
        .split('.')
        .map(|part| part.parse().ok())
        .collect::<Option<_>>()?;
    let last = last.parse::<u32>().ok()?.to_be_bytes();
    let (overflow, rest) = last.split_at_checked(front.len())?;
    let last_fits = !rest.is_empty() && overflow.iter().all(|octet| *octet == 0);
    last_fits.then(|| AddressLiteral::Octets([&front[..], rest].concat()))
}

fn is_dns_name(text: &str) -> bool {
    text.split('.').all(|label| {
        label.starts_with(|letter: char| letter.is_ascii_alphanumeric())
            && label
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    })
}

/// Returns the answer of `judge` for each subtree of the name's own type. `None` means that it cannot tell.
fn compare<'a>(
    name: &GeneralName<'a>,
    subtrees: Option<&[GeneralSubtree<'a>]>,
    judge: fn(&GeneralName<'_>, &GeneralName<'_>) -> Option<bool>,
) -> Vec<Option<bool>> {
    let bases = subtrees.unwrap_or_default().iter().map(|subtree| &subtree.base);
    bases
        .filter(|base| discriminant(*base) == discriminant(name))
        .map(|base| judge(name, base))
        .collect()
}

/// Like `is_within`, but a subject matches whichever ASN.1 string types hold its values, such as UTF8String
/// or BMPString. Java compares some types by their bytes, so a certificate could otherwise get an excluded
/// principal by choosing another type.
fn is_excluded_by(name: &GeneralName<'_>, base: &GeneralName<'_>) -> Option<bool> {
    match (name, base) {
        (GeneralName::DirectoryName(name), GeneralName::DirectoryName(base)) => {
            Some(may_be_within(name, base))
        }
        _ => is_within(name, base),
    }
}

/// Returns `None` if it cannot tell. `allows_name` counts that as excluded, and as not permitted.
fn is_within(name: &GeneralName<'_>, base: &GeneralName<'_>) -> Option<bool> {
    use GeneralName::{DNSName, DirectoryName, IPAddress, RFC822Name, URI};
    Some(match (name, base) {
        (DNSName(name), DNSName(base)) => {
            base.is_empty() || is_at(name, base) || is_at(name, &format!(".{base}"))
        }
        (DirectoryName(name), DirectoryName(base)) => canonical(name).starts_with(&canonical(base)),
        (RFC822Name(name), RFC822Name(base)) => {
            if name.eq_ignore_ascii_case(base) {
                return Some(true);
            }
            let (_mailbox, host) = name.rsplit_once('@')?;
            is_at(host, base)
        }
        (URI(name), URI(base)) => {
            let (_scheme, rest) = name.split_once("://")?;
            let authority = rest.split(['/', '?', '#']).next()?;
            let host_and_port = authority.rsplit('@').next()?;
            is_at(host_and_port.split(':').next()?, base)
        }
        (IPAddress(address), IPAddress(range)) => {
            let (network, mask) = range.split_at(range.len() / 2);
            network.len() == address.len()
                && (0..address.len()).all(|at| (address[at] ^ network[at]) & mask[at] == 0)
        }
        _ => return None,
    })
}

/// A base that begins with a dot stands for the hosts below it.
fn is_at(host: &str, base: &str) -> bool {
    let (host, base) = (host.to_ascii_lowercase(), base.to_ascii_lowercase());
    host == base || (base.starts_with('.') && host.ends_with(&base))
}
