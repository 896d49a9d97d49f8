//! The proxy that Java's system properties name for http and for https. Pure.

/// Returns the URL of the proxy for URLs with this scheme. It may be invalid.
pub fn url(scheme: &str, property: &dyn Fn(&str) -> Option<String>) -> Option<String> {
    let host = property(&format!("{scheme}.proxyHost")).filter(|host| !host.is_empty())?;
    let port = property(&format!("{scheme}.proxyPort"));
    let default_port = if scheme == "https" { "443" } else { "80" };
    Some(format!(
        "http://{host}:{}",
        port.as_deref().unwrap_or(default_port)
    ))
}

/// True if Java asks this host directly, whatever the scheme is. `http.nonProxyHosts` is a list such as
/// `*.example.com|10.*`, and the loopback addresses are always exempt.
pub fn is_exempt(host: &str, property: &dyn Fn(&str) -> Option<String>) -> bool {
    let host = host.to_lowercase();
    let exempt = property("http.nonProxyHosts").unwrap_or_default().to_lowercase() + "|localhost|127.*|[::1]";
    exempt.split('|').any(|pattern| match pattern.split_once('*') {
        Some((start, end)) => host.starts_with(start) && host.ends_with(end),
        None => host == pattern,
    })
}
