//! Leads a request that comes from the console's own site through the login to its page.
//!
//! Only a few pages are made at a time, and only a few large forms are read. Each needs a semaphore's permit.

use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use axum::body::HttpBody;
use axum::extract::Request;
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use maud::{Html, html};
use tokio::task::spawn_local;
use tokio::time::{Instant, timeout, timeout_at};

use super::fields::Fields;
use super::gate::entrance::{self, LoginPage};
use super::gate::{Browser, Entrance, Session, addresses, recheck, sign_on};
use super::link::Link;
use super::pages::{self, Effect, Route};
use super::reply::{ConsoleResult, Problem, ProblemKind, Reply};
use super::responses;
use super::server::Console;
use super::view::{Frame, Notice, Page, Section, Tone, layout, text, widgets};
use super::visit::Visit;
use kavka_io::clock::Clock;
use kavka_security::sasl::secrets_are_equal;
use kavka_telemetry::{info, log_limiter::LogLimiter};

/// The time for a page, with the wait for its permits. The HTTP server gives a response more time than this.
const PAGE_TIMEOUT: Duration = Duration::from_secs(30);
pub(super) const QUERY_FIELDS_MAX: usize = 128;
/// For logins and logouts. Anybody can send a login, so its limits are tight.
const SMALL_FORM: FormLimits = FormLimits {
    bytes: 8 << 10,
    fields: 16,
    time: Duration::from_secs(5),
};
/// For the forms that change something. A record of Kafka's default size fits, although a form spells a byte
/// with up to three. So does a form that has a field for each of 10,000 partitions.
const LARGE_FORM: FormLimits = FormLimits {
    bytes: 4 << 20,
    fields: 10_100,
    time: Duration::from_secs(15),
};
const LOGGED_CHARS_MAX: usize = 300;
/// A hidden field with a secret of the session, which a form on another site cannot know.
pub(super) const FORM_TOKEN: &str = "form-token";
/// The field of a query with the number of a notice: a sentence that a change has left for the next page.
const NOTICE: &str = "notice";
const SESSION_HAD_ENDED: &str = "Your session had ended, so nothing was changed.";
const OVERVIEW_PATH: &str = "";
/// Limits the log lines about changes to 100 in 10 seconds.
static CHANGES: LogLimiter = LogLimiter::new(100, 10_000);

struct FormLimits {
    bytes: usize,
    fields: usize,
    time: Duration,
}

/// Takes the notice that the query names out of the session, so that it is shown only once.
fn take_notice(query: &Fields, session: &Session) -> Option<Notice> {
    let number = query.number(NOTICE).ok().flatten()?;
    session.take_notice(number)
}

/// The browser's own word on the site whose page has caused the request. No page can forge it.
fn fetch_site(headers: &HeaderMap) -> Option<&str> {
    headers.get("sec-fetch-site")?.to_str().ok()
}

/// Leads from a topic or a group that was not found to the changes, which tell who has deleted it.
fn link_to_changes(section: Section, missing: &Link) -> Option<Html> {
    let (kind, keys): (_, &[_]) = match section {
        Section::Topics => ("topic", &["name", "topic"]),
        Section::Groups => ("group", &["id", "group"]),
        _ => return None,
    };
    let (_, name) = missing
        .query()
        .iter()
        .find(|(key, _)| keys.contains(&key.as_str()))?;
    Some(html! { a.button href=(Link::to("changes").with(kind, name)) { "Who changed this " (kind) "?" } })
}

impl Console {
    /// Finds the session, or answers with a login. With a session, the route makes the reply.
    pub(super) async fn respond(
        self: Rc<Self>,
        browser: Browser,
        peer: IpAddr,
        request: Request,
    ) -> Response {
        let name = self.site.page_of(request.uri().path()).to_owned();
        let query = request.uri().query().unwrap_or_default();
        let query = match Fields::read(query.as_bytes(), QUERY_FIELDS_MAX) {
            Ok(query) => query,
            Err(refusal) => return (refusal.status(), refusal.message).into_response(),
        };
        let is_post = match *request.method() {
            Method::POST => true,
            Method::GET | Method::HEAD => false,
            _ => return StatusCode::METHOD_NOT_ALLOWED.into_response(),
        };
        if is_post && name == "login" {
            return self.log_in(browser, &query, request).await;
        }
        if !is_post && let Some(response) = self.sign_on(&name, browser, &query, request.headers()).await {
            return response;
        }
        self.respond_in_session(&name, query, browser, peer, request)
            .await
    }

    /// Answers a request that is no step of a login with a password or of single sign-on.
    async fn respond_in_session(
        self: Rc<Self>,
        name: &str,
        query: Fields,
        browser: Browser,
        peer: IpAddr,
        request: Request,
    ) -> Response {
        let is_post = request.method() == Method::POST;
        let route = pages::find(name, is_post);
        let path = route.map_or(OVERVIEW_PATH, |route| route.path);
        // Links are built from `here`, and must repeat neither a notice nor the secret token of a login.
        let here = link_without(path, &query, &[NOTICE, "token"]);
        // The browser goes to `wanted` after a login. A POST cannot be repeated, so it leads to the overview.
        let wanted = match name {
            _ if is_post => Link::overview(),
            "login" => page_after_login(&query),
            _ => here.clone(),
        };
        if matches!(self.entrance, Entrance::Token(_))
            && let Some(token) = query.exact("token")
        {
            return self.log_in_with_token(token, browser, request.headers(), &wanted);
        }
        let Some(session) = entrance::session_of(&self, request.headers(), browser) else {
            if is_post && name != "logout" {
                let problem = Problem::new(ProblemKind::LoggedOut, SESSION_HAD_ENDED);
                return self.login_page_after(&problem, &wanted, &Fields::default());
            }
            return self.first_login_page(&wanted, fetch_site(request.headers()) == Some("cross-site"));
        };
        match name {
            "logout" if is_post => return self.log_out(&session, request).await,
            "login" => return responses::redirect(&wanted.to_string(), None),
            _ => {}
        }
        if let Err(mut problem) = sign_on::renew_or_end(&self, &session).await {
            problem.message.extend(is_post.then_some(" Nothing was changed."));
            return self.login_page_after(&problem, &wanted, &Fields::default());
        }
        let notice = take_notice(&query, &session);
        let visit = Visit {
            cluster: self.sessions.cluster_of(&session, self.monotonic_ms()),
            console: self.clone(),
            session: session.clone(),
            browser,
            peer,
            pulse: request.extensions().get().cloned(),
            here,
            query,
            form: Fields::default(),
            now_ms: self.clock.now_ms(),
        };
        let outcome = match route {
            Some(route) => self.run_route(route, visit, request).await,
            None => Err(Problem::not_found("The console has no page at this address.")),
        };
        let section = route.map_or(Section::None, |route| route.section);
        self.response_of(outcome, section, is_post, &session, notice, &wanted)
    }

    /// A page, and also a problem, is shown in the frame with the navigation, in which `section` is marked.
    /// `wanted` is the page that was asked for, or the overview after a POST.
    fn response_of(
        &self,
        outcome: ConsoleResult,
        section: Section,
        is_post: bool,
        session: &Rc<Session>,
        notice: Option<Notice>,
        wanted: &Link,
    ) -> Response {
        let lead_on = |link: Link, notice: Notice| {
            // A change of one's own password ends the session, and with it the next page.
            if self.shared_session.is_none() && !self.sessions.holds(session) {
                return self.login_page_below(&notice, &link);
            }
            responses::redirect(&link.with(NOTICE, session.leave_notice(notice)).to_string(), None)
        };
        let page = match outcome {
            Ok(Reply::Page(page)) => page,
            Ok(Reply::Fragment(markup)) => return responses::html(StatusCode::OK, markup),
            Ok(Reply::Download(name, bytes)) => return responses::download(&name, bytes.into()),
            Ok(Reply::Stream(name, body)) => return responses::download(&name, body),
            Ok(Reply::Done(link, text)) => return lead_on(link, (Tone::Good, text)),
            Ok(Reply::DoneWithWarning(link, text)) => return lead_on(link, (Tone::Warn, text)),
            Err(problem) if problem.kind == ProblemKind::LoggedOut && session.user.is_some() => {
                self.sessions.end(session);
                let problem = Problem::new(problem.kind, "The brokers no longer accept your login.");
                return self.login_page_after(&problem, wanted, &Fields::default());
            }
            Err(problem) => {
                let changes =
                    link_to_changes(section, wanted).filter(|_| problem.kind == ProblemKind::NotFound);
                let page = Page::of_problem(problem, section, is_post);
                changes.into_iter().fold(page, Page::with_actions)
            }
        };
        self.framed(page, section, session, notice)
    }

    fn framed(&self, page: Page, section: Section, session: &Session, notice: Option<Notice>) -> Response {
        // The frame needs the token for its form to log out. A console without a login has no such form.
        let has_login = self.shared_session.is_none();
        let frame = Frame {
            section,
            user: session.user.as_deref(),
            form_token: has_login.then_some(&session.form_token),
            is_read_only: self.is_read_only,
            has_schemas: self.schemas.is_some(),
            notice,
        };
        responses::html(page.status(), layout::page(&frame, page))
    }

    /// Reads the form and runs the route, within the limits on pages and on large forms at a time.
    async fn run_route(&self, route: &'static Route, mut visit: Visit, request: Request) -> ConsoleResult {
        if route.effect != Effect::Shows && self.is_read_only {
            return Err(Problem::denied("This console is read-only."));
        }
        let deadline = Instant::now() + PAGE_TIMEOUT;
        let late = || Problem::unavailable("The console is busy, or the cluster is slow. Try again.");
        let mut form_permit = None;
        if route.effect == Effect::Changes {
            let announced_bytes = request.body().size_hint().upper();
            let may_be_large = announced_bytes.is_none_or(|bytes| bytes > SMALL_FORM.bytes as u64);
            if may_be_large {
                let permit = timeout_at(deadline, self.large_forms.clone().acquire_owned()).await;
                form_permit = Some(permit.map_err(|_| late())?);
            }
            visit.form = form_of_session(request, &visit.session, &LARGE_FORM).await?;
        }
        let page_permit = timeout_at(deadline, self.pages.clone().acquire_owned()).await;
        let permits = (page_permit.map_err(|_| late())?, form_permit);
        // This future is dropped if the browser leaves, but the brokers go on with what they were asked. So
        // the route runs in a task of its own, which keeps the permits until it ends.
        let task = spawn_local(async move {
            let outcome = timeout_at(deadline, show(route, &visit)).await;
            if route.effect == Effect::Changes && CHANGES.admits_now() {
                log_change(&visit, outcome.as_ref().ok());
            }
            visit.cluster.close_spare_connections();
            drop(permits);
            outcome
        });
        match task.await {
            Ok(Ok(outcome)) => outcome,
            // In the other cases, the deadline has passed or the task has panicked.
            _ if route.effect == Effect::Changes => Err(Problem::unconfirmed("No answer came in time.")),
            _ => Err(late()),
        }
    }

    async fn log_in(&self, browser: Browser, query: &Fields, request: Request) -> Response {
        let wanted = page_after_login(query);
        let headers = request.headers().clone();
        let form = form_of(request, &SMALL_FORM).await.unwrap_or_default();
        match entrance::log_in_with_password(self, &form, browser).await {
            Ok(cookie) => {
                self.end_replaced_session(&headers, browser);
                responses::redirect(&wanted.to_string(), Some(&cookie))
            }
            Err(problem) => self.login_page_after(&problem, &wanted, &form),
        }
    }

    fn log_in_with_token(
        &self,
        token: &str,
        browser: Browser,
        headers: &HeaderMap,
        wanted: &Link,
    ) -> Response {
        match entrance::log_in_with_token(self, token, browser) {
            Ok(cookie) => {
                self.end_replaced_session(headers, browser);
                responses::redirect(&wanted.below(&self.site.path()), Some(&cookie))
            }
            Err(problem) => self.login_page_after(&problem, wanted, &Fields::default()),
        }
    }

    /// A login makes the browser forget its old cookie, so nobody could log out of that session any more.
    fn end_replaced_session(&self, headers: &HeaderMap, browser: Browser) {
        if let Some(session) = entrance::session_of(self, headers, browser) {
            self.sessions.end(&session);
        }
    }

    /// Returns `None` unless `name` is a step of single sign-on.
    async fn sign_on(
        &self,
        name: &str,
        browser: Browser,
        query: &Fields,
        headers: &HeaderMap,
    ) -> Option<Response> {
        let Entrance::SignOn(provider) = &self.entrance else {
            return None;
        };
        let site = fetch_site(headers);
        let (wanted, outcome) = match name {
            // A provider may answer without asking its user. Another site could then have any page loaded
            // in that user's name, so the user must click here first.
            sign_on::BEGIN_PAGE if site.is_some_and(|site| site != "same-origin" && site != "none") => {
                return Some(self.first_login_page(&page_after_login(query), false));
            }
            sign_on::BEGIN_PAGE => {
                // The browser returns from the provider's site without its cookie, so this cannot wait.
                self.end_replaced_session(headers, browser);
                (
                    page_after_login(query),
                    sign_on::begin(self, provider, browser, query).await,
                )
            }
            sign_on::RETURN_PAGE => (
                Link::overview(),
                sign_on::finish(self, provider, browser, query, headers).await,
            ),
            _ => return None,
        };
        Some(outcome.unwrap_or_else(|problem| {
            if entrance::REFUSALS.admits_now() {
                info!(%browser, reason = problem.message.as_str(), "a single sign-on to the console has failed");
            }
            self.login_page_after(&problem, &wanted, &Fields::default())
        }))
    }

    async fn log_out(&self, session: &Rc<Session>, request: Request) -> Response {
        // A tab from before the last login has the token of an earlier session, and must still log out.
        let is_from_own_page = fetch_site(request.headers()) == Some("same-origin");
        if let Err(refusal) = form_of_session(request, session, &SMALL_FORM).await
            && !is_from_own_page
        {
            let page = Page::of_problem(refusal, Section::None, true);
            return self.framed(page, Section::None, session, None);
        }
        self.sessions.end(session);
        let expired_cookie = self.site.cookie("", 0);
        responses::redirect("./", Some(&expired_cookie))
    }

    fn first_login_page(&self, wanted: &Link, comes_from_elsewhere: bool) -> Response {
        self.login_page(&LoginPage {
            wanted,
            sent: &Fields::default(),
            failure: None,
            comes_from_elsewhere,
        })
    }

    /// Tells the outcome of a change to a user who has no session any more.
    fn login_page_below(&self, (tone, outcome): &Notice, wanted: &Link) -> Response {
        let login = LoginPage {
            wanted,
            sent: &Fields::default(),
            failure: None,
            comes_from_elsewhere: false,
        };
        let content = html! {
            (widgets::notice(*tone, text::name(outcome))) (login.of(&self.entrance, &self.site))
        };
        responses::html(StatusCode::OK, layout::login_page(content))
    }

    /// `sent` is the form of the attempt that has failed.
    fn login_page_after(&self, failure: &Problem, wanted: &Link, sent: &Fields) -> Response {
        self.login_page(&LoginPage {
            wanted,
            sent,
            failure: Some(failure),
            comes_from_elsewhere: false,
        })
    }

    fn login_page(&self, page: &LoginPage<'_>) -> Response {
        let status = page.failure.map_or(StatusCode::UNAUTHORIZED, Problem::status);
        responses::html(status, layout::login_page(page.of(&self.entrance, &self.site)))
    }
}

/// The query of a login is `to=PAGE`, followed by the query of that page.
pub(super) fn page_after_login(query: &Fields) -> Link {
    let route = query.exact("to").and_then(|name| pages::find(name, false));
    let wanted = Link::to(route.map_or(OVERVIEW_PATH, |route| route.path));
    wanted.with_all(query.pairs().iter().skip(1).cloned())
}

fn link_without(path: &'static str, query: &Fields, left_out: &[&str]) -> Link {
    let kept = query
        .pairs()
        .iter()
        .filter(|(key, _)| !left_out.contains(&key.as_str()));
    Link::to(path).with_all(kept.cloned())
}

async fn show(route: &Route, visit: &Visit) -> ConsoleResult {
    let is_change = route.effect == Effect::Changes;
    visit.cluster.make_first_contact().await?;
    addresses::check_acls(&visit.console, &visit.session, &visit.cluster, visit.browser).await?;
    // A page shows a failed request as a missing part, and goes on. So a login that the brokers no longer
    // accept must fail here, right before the page begins.
    let outcome = match recheck::check_login(&visit.console, &visit.session, is_change).await {
        Ok(()) => (route.handle)(visit).await.map_err(|problem| match problem.kind {
            ProblemKind::Unavailable if is_change => Problem::unconfirmed(&problem.message),
            _ => problem,
        }),
        Err(problem) => Err(problem),
    };
    match outcome {
        Err(problem) if is_change && problem.kind != ProblemKind::LoggedOut => {
            form_again(route, visit, problem).await
        }
        outcome => outcome,
    }
}

/// A change that has failed shows the form at its own address again, with what was typed.
async fn form_again(change: &Route, visit: &Visit, problem: Problem) -> ConsoleResult {
    let Some(form) = pages::find(change.path, false) else {
        return Err(problem);
    };
    match (form.handle)(visit).await {
        Ok(Reply::Page(page)) => Ok(page.failed(problem).into()),
        _ => Err(problem),
    }
}

/// `outcome` is `None` if no answer came in time.
fn log_change(visit: &Visit, outcome: Option<&ConsoleResult>) {
    let short = |text: &str| String::from_iter(text.chars().take(LOGGED_CHARS_MAX));
    let outcome = short(match outcome {
        Some(Ok(Reply::Done(_, text) | Reply::DoneWithWarning(_, text))) => text,
        // A form that was refused is shown again, below the reason.
        Some(Ok(Reply::Page(page))) => page
            .problem()
            .map_or("A page was shown.", |problem| &problem.message),
        Some(Ok(Reply::Fragment(_) | Reply::Download(..) | Reply::Stream(..))) => "A page was shown.",
        Some(Err(problem)) => &problem.message,
        None => "No answer came in time.",
    });
    let (user, action) = (visit.session.user.as_deref(), short(&visit.here.below("")));
    let browser = visit.browser;
    info!(user, %browser, action, outcome, "the console was asked for a change");
}

async fn form_of(request: Request, limits: &FormLimits) -> ConsoleResult<Fields> {
    let body = timeout(
        limits.time,
        axum::body::to_bytes(request.into_body(), limits.bytes),
    )
    .await;
    let body = body.map_err(|_| Problem::invalid("The form did not arrive in time."))?;
    let too_large = |_| Problem::invalid(format!("A form may have at most {} KiB.", limits.bytes >> 10));
    Fields::read(&body.map_err(too_large)?, limits.fields)
}

/// Reads a form, which must have the session's [`FORM_TOKEN`].
async fn form_of_session(request: Request, session: &Session, limits: &FormLimits) -> ConsoleResult<Fields> {
    let form = form_of(request, limits).await?;
    let token = form.exact(FORM_TOKEN).unwrap_or_default();
    if !secrets_are_equal(token.as_bytes(), session.form_token.as_bytes()) {
        return Err(Problem::denied(
            "This form is from an earlier session. Load its page again.",
        ));
    }
    Ok(form)
}
