//! Says where the console is served, and whether a request comes from its own pages. Pure.
//!
//! Any web page can make a browser send requests to loopback, and can point a name of its own there (DNS
//! rebinding). So a request must name a known host, and one that changes something must name our origin.

use core::fmt;
use core::net::{IpAddr, Ipv6Addr, SocketAddr};

use axum::http::{HeaderMap, HeaderName, Method, Uri, header};

use crate::reply::{ConsoleResult, Problem};
use kavka_http::ConnectionEnds;
use kavka_security::web_port::ListenAddress;

const PROXY_HEADERS: [&str; 5] = [
    "forwarded",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-real-ip",
    "via",
];

#[derive(Debug, Clone)]
pub(crate) struct SiteSettings {
    pub(crate) address: ListenAddress,
    /// The names of this machine that need no setting.
    pub(crate) own_names: Vec<String>,
    /// The further host names that the operator has allowed.
    pub(crate) more_names: Vec<String>,
    pub(crate) proxy_url: Option<String>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SiteError {
    #[error("expected an address such as https://example.com/kafka/")]
    ProxyUrl,
    #[error("other machines could use the console, but it has no login")]
    NoLogin,
    #[error("other machines could use the console, but not all of the way to it is encrypted")]
    NoTls,
}

#[derive(Debug, Clone)]
struct Proxy {
    host: String,
    origin: String,
    /// The path begins and ends with a slash.
    path: String,
}

impl Proxy {
    fn parse(text: &str) -> Option<Self> {
        let url: Uri = text.trim().parse().ok()?;
        let (scheme, host) = (
            url.scheme_str()?.to_ascii_lowercase(),
            url.host()?.to_ascii_lowercase(),
        );
        let default_port = match scheme.as_str() {
            "http" => 80,
            "https" => 443,
            _ => return None,
        };
        // A browser leaves the default port out of an origin.
        let port = match url.port_u16() {
            Some(port) if port != default_port => format!(":{port}"),
            _ => String::new(),
        };
        let path = format!("{}/", url.path().trim_end_matches('/'));
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/-._~%".contains(&byte);
        let is_sound = path.bytes().all(is_plain) && !path.contains("//") && url.query().is_none();
        is_sound.then(|| Self {
            origin: format!("{scheme}://{host}{port}"),
            host,
            path,
        })
    }
}

/// Where a request has come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Browser {
    /// The browser runs on the console's machine. Its user could reach the brokers from the console's address
    /// with a tool too, so the checks of the browser's address let it pass.
    OnThisMachine,
    At(IpAddr),
    BehindProxy,
}

impl fmt::Display for Browser {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OnThisMachine => formatter.write_str("local"),
            Self::At(address) => write!(formatter, "{address}"),
            Self::BehindProxy => formatter.write_str("unknown"),
        }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Site {
    settings: SiteSettings,
    /// The address of the listening socket.
    bound: SocketAddr,
    proxy: Option<Proxy>,
    /// The path of the pages below that of the proxy, with a slash at each end.
    own_path: String,
}

impl Site {
    pub(crate) fn new(mut settings: SiteSettings, bound: SocketAddr) -> Result<Self, SiteError> {
        for name in settings.own_names.iter_mut().chain(&mut settings.more_names) {
            *name = bare_host(name);
        }
        let proxy = match &settings.proxy_url {
            Some(url) => Some(Proxy::parse(url).ok_or(SiteError::ProxyUrl)?),
            None => None,
        };
        Ok(Self {
            proxy,
            settings,
            bound,
            own_path: "/".to_owned(),
        })
    }

    /// Moves the pages to a secret path. A browser gives a cookie to each port of a host, but only below the
    /// cookie's path. So another program on this machine, which does not know that path, cannot get the
    /// cookie.
    pub(crate) fn hide_pages_below(&mut self, secret: &str) {
        self.own_path = format!("/{secret}/");
    }

    /// True if only this machine can use the console. Nobody needs a further host name to reach loopback, so
    /// such a name is taken as the sign of a proxy, even if none is configured.
    pub(crate) fn is_local(&self) -> bool {
        self.is_on_loopback() && self.proxy.is_none() && self.settings.more_names.is_empty()
    }

    fn is_on_loopback(&self) -> bool {
        self.bound.ip().to_canonical().is_loopback()
    }

    /// A console that other machines can use needs a login, and TLS on each hop between machines.
    pub(crate) fn check_exposure(&self, has_login: bool) -> Result<(), SiteError> {
        if self.is_local() {
            return Ok(());
        }
        if !has_login {
            return Err(SiteError::NoLogin);
        }
        // The browser must use TLS, and so must a proxy, unless it reaches the console on loopback.
        let is_last_hop_safe = self.settings.address.uses_tls || self.is_on_loopback();
        if self.is_encrypted() && is_last_hop_safe {
            Ok(())
        } else {
            Err(SiteError::NoTls)
        }
    }

    /// True if the browser's address begins with `https`.
    fn is_encrypted(&self) -> bool {
        match &self.proxy {
            Some(proxy) => proxy.origin.starts_with("https:"),
            None => self.settings.address.uses_tls,
        }
    }

    fn scheme(&self) -> &'static str {
        if self.settings.address.uses_tls {
            "https"
        } else {
            "http"
        }
    }

    /// The address that a person opens.
    pub(crate) fn url(&self) -> String {
        if let Some(proxy) = &self.proxy {
            return format!("{}{}", proxy.origin, proxy.path);
        }
        let host = if self.bound.ip().is_unspecified() {
            let mut names = self.settings.more_names.iter().chain(&self.settings.own_names);
            names
                .find(|name| !name.is_empty())
                .map_or("localhost", String::as_str)
        } else {
            without_port(&self.settings.address.host_and_port)
        };
        format!("{}://{host}:{}/", self.scheme(), self.bound.port())
    }

    /// The one address at which single sign-on begins and ends. A further host name comes before the listen
    /// address, since that name is what browsers use and what the certificate is made out to.
    pub(crate) fn sign_on_url(&self) -> String {
        match (&self.proxy, self.settings.more_names.first()) {
            (None, Some(host)) => format!("{}://{host}:{}/", self.scheme(), self.bound.port()),
            _ => self.url(),
        }
    }

    /// Browsers share cookies between the ports of a host, so each console needs a name of its own.
    pub(crate) fn cookie_name(&self) -> String {
        let prefix = if self.is_encrypted() { "__Secure-" } else { "" };
        format!("{prefix}kavka-{}", self.bound.port())
    }

    pub(crate) fn cookie(&self, value: &str, seconds: i64) -> String {
        self.cookie_with(&self.cookie_name(), value, seconds, "Strict")
    }

    pub(crate) fn sign_on_cookie_name(&self) -> String {
        format!("{}-login", self.cookie_name())
    }

    /// The browser must send this cookie when it returns from the identity provider, which is another site.
    pub(crate) fn sign_on_cookie(&self, value: &str, seconds: i64) -> String {
        self.cookie_with(&self.sign_on_cookie_name(), value, seconds, "Lax")
    }

    fn cookie_with(&self, name: &str, value: &str, seconds: i64, same_site: &str) -> String {
        let path = self.path();
        let secure = if self.is_encrypted() { "; Secure" } else { "" };
        format!("{name}={value}; Path={path}; Max-Age={seconds}; HttpOnly; SameSite={same_site}{secure}")
    }

    /// The path under which the browser sees the pages, with a slash at each end.
    pub(crate) fn path(&self) -> String {
        format!("{}{}", self.path_of_proxy(), self.own_path)
    }

    fn path_of_proxy(&self) -> &str {
        self.proxy
            .as_ref()
            .map_or("", |proxy| proxy.path.trim_end_matches('/'))
    }

    /// The name of the page, which is the request's path without its folder. A proxy may or may not have
    /// taken its own path away, and the request may lack the secret path of [`Self::hide_pages_below`]. So
    /// the folder is tried with both paths, with each of them alone, and with neither.
    pub(crate) fn page_of<'a>(&self, path: &'a str) -> &'a str {
        let folders = [
            self.path(),
            format!("{}/", self.path_of_proxy()),
            self.own_path.clone(),
            "/".to_owned(),
        ];
        folders
            .iter()
            .find_map(|folder| path.strip_prefix(folder))
            .unwrap_or(path)
    }

    /// Refuses an unknown host name, an unknown proxy, and what another site has made the browser send.
    /// Otherwise it says where the browser is.
    pub(crate) fn admit(
        &self,
        method: &Method,
        headers: &HeaderMap,
        ends: ConnectionEnds,
    ) -> ConsoleResult<Browser> {
        let authority = single_header(headers, header::HOST)
            .unwrap_or_default()
            .to_ascii_lowercase();
        if !self.knows_host(without_port(&authority)) {
            return Err(Problem::denied(
                "The console does not know the host name in this address. Add it to kavka.console.host.names, \
                 or give it to `kavka console` with --host-name.",
            ));
        }
        if self.proxy.is_none() && PROXY_HEADERS.iter().any(|name| headers.contains_key(*name)) {
            return Err(Problem::denied(
                "This request came through a proxy that the console does not know. Name it in \
                 kavka.console.proxy.url, or give it to `kavka console` with --proxy-url.",
            ));
        }
        if !self.allows_sender(method, headers, &authority) {
            return Err(Problem::denied(
                "This request does not come from a page of the console.",
            ));
        }
        Ok(self.browser_at(ends))
    }

    fn knows_host(&self, host: &str) -> bool {
        let is_further_name = self.settings.more_names.iter().any(|name| name == host);
        !host.is_empty() && (self.is_own_name(host) || is_further_name)
    }

    /// Another site may only link to a page. Whatever is not a read must also name our own origin.
    fn allows_sender(&self, method: &Method, headers: &HeaderMap, authority: &str) -> bool {
        let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        // A browser sends `none` if the user has typed the address or opened a bookmark.
        let is_foreign = text("sec-fetch-site").is_some_and(|site| site != "same-origin" && site != "none");
        let follows_a_link = method == Method::GET && text("sec-fetch-dest") == Some("document");
        if is_foreign && !follows_a_link {
            return false;
        }
        let is_own_origin = single_header(headers, header::ORIGIN).is_some_and(|origin| match &self.proxy {
            Some(proxy) => origin == proxy.origin,
            None => origin == format!("{}://{authority}", self.scheme()),
        });
        let only_reads = method == Method::GET || method == Method::HEAD;
        only_reads || is_own_origin
    }

    fn browser_at(&self, ends: ConnectionEnds) -> Browser {
        let (peer, local) = (ends.peer.ip().to_canonical(), ends.local.ip().to_canonical());
        if self.proxy.is_some() {
            Browser::BehindProxy
        } else if peer != local {
            Browser::At(peer)
        } else if self.settings.more_names.is_empty() {
            Browser::OnThisMachine
        } else {
            // A further host name is the sign of a proxy. One on this machine that adds no header cannot be
            // told from a local browser, so each local request is taken for the proxy's.
            Browser::BehindProxy
        }
    }

    /// True for `localhost` and loopback addresses, which nobody can point elsewhere, and for the hosts of
    /// the listen address and of the proxy. Other IP addresses and this machine's names count only if the
    /// console is not on loopback: a request with such a host can reach loopback only by an unknown proxy.
    fn is_own_name(&self, host: &str) -> bool {
        let address = host
            .trim_start_matches('[')
            .trim_end_matches(']')
            .parse::<IpAddr>();
        let is_address = address.is_ok();
        let is_loopback =
            host == "localhost" || address.is_ok_and(|address| address.to_canonical().is_loopback());
        let is_configured = host == without_port(&self.settings.address.host_and_port)
            || self.proxy.as_ref().is_some_and(|proxy| proxy.host == host);
        if is_loopback || is_configured {
            return true;
        }
        let is_name_of_machine = self.settings.own_names.iter().any(|name| name == host);
        !self.is_on_loopback() && (is_address || is_name_of_machine)
    }
}

/// The value of a header, or `None` if the header is missing or repeated.
fn single_header(headers: &HeaderMap, name: HeaderName) -> Option<&str> {
    let mut values = headers.get_all(name).into_iter();
    match (values.next(), values.next()) {
        (Some(value), None) => value.to_str().ok(),
        _ => None,
    }
}

/// People copy a host name from the address bar, so this turns `https://Kafka:9280/` into `kafka`. An IPv6
/// address gets the form that it has in a browser's URL.
fn bare_host(name: &str) -> String {
    let without_scheme = name.trim().rsplit("://").next().unwrap_or_default();
    let authority = without_scheme.trim_end_matches('/');
    let host = without_port(authority);
    // Without brackets, the last group of an address would pass for a port.
    match authority
        .parse::<Ipv6Addr>()
        .or_else(|_| host.trim_matches(['[', ']']).parse())
    {
        Ok(address) => format!("[{address}]"),
        Err(_) => host.to_ascii_lowercase(),
    }
}

fn without_port(authority: &str) -> &str {
    match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
        _ => authority,
    }
}

#[cfg(test)]
#[path = "site_test.rs"]
mod site_test;
