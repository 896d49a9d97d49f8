//! Logins with a password or a token, and their pages. A `Browser` tells where a request has come from.

use std::rc::Rc;
use std::sync::Arc;

use axum::http::{HeaderMap, header};
use maud::{Html, html};

use super::sessions::LIFETIME_MS;
use super::sign_on::{BEGIN_PAGE, IdentityProvider};
use super::{Browser, Session, Site};
use crate::fields::Fields;
use crate::link::Link;
use crate::reply::{ConsoleResult, Problem, ProblemKind};
use crate::server::Console;
use crate::view::{Tone, forms, widgets};
use kavka_client::{LoginFailure, api_versions_request};
use kavka_cluster_client::{ClientSettings, Cluster, ClusterError, ClusterResult, Route};
use kavka_protocol::private_tags::PRINCIPAL_TAG;
use kavka_security::sasl::scram::ScramMechanism;
use kavka_security::sasl::{SaslClient, secrets_are_equal};
use kavka_telemetry::{info, log_limiter::LogLimiter};

/// At most this many cookies with the console's name are tried. A browser has more than one only if another
/// program on the host has set them.
const COOKIES_MAX: usize = 4;
/// Limits the log lines about refused logins to 10 in 10 seconds.
pub(crate) static REFUSALS: LogLimiter = LogLimiter::new(10, 10_000);

/// How a browser gets a session. "The client" is the console's own Kafka client.
pub(crate) enum Entrance {
    /// The client has no login. All who reach the console share one session.
    Open,
    /// The client has the login of the person who started the console, and who was told this token.
    Token(String),
    /// Each user logs in to the brokers with one of these mechanisms.
    Password(Vec<&'static str>),
    /// Each user logs in at this provider, and then to the brokers with the token from there.
    SignOn(Arc<IdentityProvider>),
}

pub(crate) fn session_of(console: &Console, headers: &HeaderMap, browser: Browser) -> Option<Rc<Session>> {
    if let Some(shared) = &console.shared_session {
        return Some(shared.clone());
    }
    cookies_named(headers, console.site.cookie_name())
        .find_map(|value| console.sessions.find(value, browser, console.monotonic_ms()))
}

pub(super) fn cookies_named(headers: &HeaderMap, name: String) -> impl Iterator<Item = &str> {
    let name = name + "=";
    let lines = headers.get_all(header::COOKIE).into_iter();
    // The cookie of another program on this host need not be text.
    let cookies = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    let values = cookies.filter_map(move |cookie| str::from_utf8(cookie).ok()?.trim().strip_prefix(&name));
    values.take(COOKIES_MAX)
}

/// Returns the cookie of the new session.
pub(crate) fn log_in_with_token(console: &Console, given: &str, browser: Browser) -> ConsoleResult<String> {
    match &console.entrance {
        Entrance::Token(token) if secrets_are_equal(token.as_bytes(), given.as_bytes()) => {
            let session = new_session(console, None, browser, console.client.clone())?;
            Ok(add_session(console, session))
        }
        _ => Err(Problem::new(
            ProblemKind::LoggedOut,
            "This token is not the one of this console.",
        )),
    }
}

/// Asks a broker for the name of this client's principal. Apache Kafka does not tell, which gives `None`.
pub(crate) async fn name_at_brokers(cluster: &Cluster) -> ClusterResult<Option<String>> {
    let question = |_| {
        let mut request = api_versions_request();
        request
            .unknown_tagged_fields
            .insert(PRINCIPAL_TAG, Default::default());
        request
    };
    let answer = cluster.call(Route::Any, question, Ok).await?;
    let name = answer.unknown_tagged_fields.get(&PRINCIPAL_TAG);
    Ok(name.map(|name| String::from_utf8_lossy(name).into_owned()))
}

/// Returns the cookie of the new session, once a broker has accepted the password.
pub(crate) async fn log_in_with_password(
    console: &Console,
    form: &Fields,
    browser: Browser,
) -> ConsoleResult<String> {
    let Entrance::Password(offered) = &console.entrance else {
        return Err(Problem::not_found("This console takes no passwords."));
    };
    let (user, password) = (form.required("user")?.trim(), form.required("password")?);
    // PLAIN separates its fields with NUL, so a broker could read another name than the console has noted.
    let is_plain_text = |text: &str| !text.is_empty() && !text.contains('\0');
    if !is_plain_text(user) || !is_plain_text(password) {
        return Err(Problem::invalid("Give your user name and your password."));
    }
    let mechanism = form.text("mechanism").or(offered.first().copied());
    let login = mechanism
        .filter(|name| offered.contains(name))
        .and_then(|name| SaslClient::with_password(name, user, password))
        .ok_or_else(|| Problem::invalid("The console does not offer this mechanism."))?;
    let mut settings = console.client.clone();
    settings.connector = settings.connector.with_sasl(Some(login));
    let mut session = new_session(console, Some(user.to_owned()), browser, settings)?;
    session.scram_mechanism = mechanism.and_then(ScramMechanism::from_name);
    // Only a few logins are tried at the brokers at a time.
    let _permit = console.logins.acquire().await;
    let cluster = console.sessions.cluster_of(&session, console.monotonic_ms());
    match cluster.make_first_contact().await {
        Ok(()) => Ok(add_session(console, session)),
        Err(ClusterError::Login(_, LoginFailure::Refused)) => {
            // The broker logs the refusal too, but with the console's address. This line has the browser's.
            if REFUSALS.admits_now() {
                info!(%browser, "the brokers refused a login to the console");
            }
            let message = match offered.len() {
                1 => "The brokers refused this name or password.",
                _ => "The brokers refused this name or password. Your user may have another mechanism.",
            };
            Err(Problem::new(ProblemKind::LoggedOut, message))
        }
        Err(error) => Err(Problem::unavailable(format!(
            "The console cannot log in to the brokers: {error}"
        ))),
    }
}

pub(super) fn new_session(
    console: &Console,
    user: Option<String>,
    browser: Browser,
    settings: ClientSettings,
) -> ConsoleResult<Session> {
    Session::new(user, Some(browser), settings, console.monotonic_ms())
        .map_err(|error| Problem::unavailable(error.to_string()))
}

/// Returns the cookie by which the session is found from now on.
pub(super) fn add_session(console: &Console, session: Session) -> String {
    let cookie = console.site.cookie(&session.cookie, LIFETIME_MS / 1000);
    console.sessions.add(Rc::new(session));
    cookie
}

/// What a browser without a session sees in place of the page at `wanted`.
pub(crate) struct LoginPage<'a> {
    pub(crate) wanted: &'a Link,
    /// The form of an attempt that has failed, so that the user need not type the name again.
    pub(crate) sent: &'a Fields,
    pub(crate) failure: Option<&'a Problem>,
    /// True if a link on another site has led here. A browser then sends no cookie, so the user may be logged
    /// in all the same, and the page offers a link with which the cookie is sent.
    pub(crate) comes_from_elsewhere: bool,
}

impl LoginPage<'_> {
    pub(crate) fn of(&self, entrance: &Entrance, site: &Site) -> Html {
        html! {
            @if let Some(failure) = self.failure { (widgets::notice(Tone::Bad, html! { (failure.message) })) }
            @if self.comes_from_elsewhere {
                (widgets::notice(Tone::Plain, html! {
                    "Are you logged in already? " a href=(self.wanted) { "Continue to the page" } "."
                }))
            }
            @match entrance {
                Entrance::Password(mechanisms) => (self.form(mechanisms)),
                Entrance::SignOn(_) => div.stack {
                    p.muted { "Use your account at your organization. You can do here what Kafka allows that account." }
                    // The content security policy lets a link lead on to another site, but not a form.
                    a.button.primary href=(self.by_way_of(BEGIN_PAGE).below(&site.sign_on_url())) autofocus {
                        "Log in with single sign-on"
                    }
                },
                Entrance::Token(_) | Entrance::Open => p {
                    "This console acts for the person who started it. Open the address that "
                    code { "kavka console" } " has printed, with its token."
                },
            }
        }
    }

    /// The address of a login that then leads to the wanted page.
    fn by_way_of(&self, login: &'static str) -> Link {
        Link::to(login)
            .with("to", self.wanted.path())
            .with_all(self.wanted.query().to_vec())
    }

    fn form(&self, mechanisms: &[&str]) -> Html {
        let action = self.by_way_of("login");
        let options = Vec::from_iter(mechanisms.iter().map(|name| (*name, *name)));
        html! {
            form.stack method="post" action=(action) {
                p.muted { "Use the name and the password of your Kafka user. You can do here what that user may." }
                (forms::field("User", None, html! {
                    input name="user" value=[self.sent.exact("user")] autocomplete="username"
                        autocapitalize="none" spellcheck="false" required autofocus;
                }))
                (forms::field("Password", None, html! {
                    input type="password" name="password" autocomplete="current-password" required;
                }))
                @if mechanisms.len() > 1 {
                    (forms::field("Mechanism", None, forms::select("mechanism", &options, self.sent.text("mechanism"))))
                }
                button.primary { "Log in" }
            }
        }
    }
}
