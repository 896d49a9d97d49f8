//! Checks the names of a certificate against the name constraints of an authority above it (RFC 5280).

use std::mem::discriminant;
use std::net::Ipv4Addr;

use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, GeneralSubtree, NameConstraints};

use super::distinguished_name::canonical;
use super::host_name::{alternative_names, common_name_as_host};

pub(super) fn allow(constraints: &NameConstraints<'_>, certificate: &X509Certificate<'_>) -> bool {
    let subject = certificate.subject();
    let is_host = |name: &&str| {
        name.bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-._*".contains(&byte))
    };
    let host = common_name_as_host(certificate).filter(is_host);
    let address = host
        .and_then(|host| host.parse::<Ipv4Addr>().ok())
        .map(|address| address.octets());
    let mut names = alternative_names(certificate).to_vec();
    match &address {
        Some(octets) => names.push(GeneralName::IPAddress(octets)),
        None => names.extend(host.map(GeneralName::DNSName)),
    }
    names.extend(
        subject
            .iter_email()
            .filter_map(|mail| mail.as_str().ok())
            .map(GeneralName::RFC822Name),
    );
    if subject.iter().next().is_some() {
        names.push(GeneralName::DirectoryName(subject.clone()));
    }
    names.iter().all(|name| {
        let permitted = compare(name, constraints.permitted_subtrees.as_deref());
        let excluded = compare(name, constraints.excluded_subtrees.as_deref());
        !matches!(name, GeneralName::Invalid(..))
            && (permitted.is_empty() || permitted.contains(&Some(true)))
            && excluded.iter().all(|is_within| *is_within == Some(false))
    })
}

/// Compares a name with the subtrees of its own type.
fn compare<'a>(name: &GeneralName<'a>, subtrees: Option<&[GeneralSubtree<'a>]>) -> Vec<Option<bool>> {
    let bases = subtrees.unwrap_or_default().iter().map(|subtree| &subtree.base);
    bases
        .filter(|base| discriminant(*base) == discriminant(name))
        .map(|base| is_within(name, base))
        .collect()
}

/// Returns `None` if it cannot tell, which refuses the certificate.
fn is_within(name: &GeneralName<'_>, base: &GeneralName<'_>) -> Option<bool> {
    use GeneralName::{DNSName, DirectoryName, IPAddress, RFC822Name, URI};
    Some(match (name, base) {
        (DNSName(name), DNSName(base)) => {
            base.is_empty() || is_at(name, base) || is_at(name, &format!(".{base}"))
        }
        (DirectoryName(name), DirectoryName(base)) => canonical(name).starts_with(&canonical(base)),
        (RFC822Name(name), RFC822Name(base)) => {
            name.eq_ignore_ascii_case(base) || is_at(name.rsplit_once('@')?.1, base)
        }
        (URI(name), URI(base)) => {
            let authority = name.split_once("://")?.1.split(['/', '?', '#']).next()?;
            is_at(authority.rsplit('@').next()?.split(':').next()?, base)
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
