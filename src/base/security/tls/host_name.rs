//! Decides whether a certificate is for a host, as Java does for HTTPS (RFC 2818).

use std::net::IpAddr;

use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;

use super::distinguished_name::common_name;

pub(super) fn alternative_names<'a>(certificate: &'a X509Certificate<'a>) -> &'a [GeneralName<'a>] {
    match certificate.subject_alternative_name() {
        Ok(Some(extension)) => &extension.value.general_names,
        _ => &[],
    }
}

pub(super) fn address_of(octets: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(octets).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(octets).map(IpAddr::from))
        .ok()
}

/// Returns the common name if it names the host. It counts only if the certificate has no DNS name.
pub(super) fn common_name_for_host(certificate: &X509Certificate<'_>, host: &str) -> Option<String> {
    let may_be_dns =
        |name: &GeneralName<'_>| matches!(name, GeneralName::DNSName(_) | GeneralName::Invalid(..));
    if certificate.subject_alternative_name().is_err()
        || alternative_names(certificate).iter().any(may_be_dns)
        || host.parse::<IpAddr>().is_ok()
    {
        return None;
    }
    common_name(certificate.subject()).filter(|pattern| is_match(pattern, host))
}

pub(super) fn is_for_host(certificate: &X509Certificate<'_>, host: &str) -> bool {
    let mut names = alternative_names(certificate).iter();
    if let Ok(address) = host.parse::<IpAddr>() {
        return names.any(
            |name| matches!(name, GeneralName::IPAddress(octets) if address_of(octets) == Some(address)),
        );
    }
    names.any(|name| matches!(name, GeneralName::DNSName(pattern) if is_match(pattern, host)))
        || common_name_for_host(certificate, host).is_some()
}

/// A star stands for a part of one label, but not of the last. So `*.a.com` and `b*.a.com` match `b1.a.com`,
/// but `*.com` and `b1.a.*` do not.
fn is_match(pattern: &str, host: &str) -> bool {
    let (pattern, host) = (
        pattern.to_ascii_lowercase(),
        host.trim_end_matches('.').to_ascii_lowercase(),
    );
    let is_label_match = |(pattern, label): (&str, &str)| match pattern.split_once('*') {
        Some((start, end)) => label.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
        None => pattern == label,
    };
    pattern.split('.').count() == host.split('.').count()
        && pattern.rsplit('.').next() == host.rsplit('.').next()
        && pattern.split('.').zip(host.split('.')).all(is_label_match)
}
