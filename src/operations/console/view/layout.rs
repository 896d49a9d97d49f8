//! A page, and the frame around it. Pure.

use axum::http::StatusCode;
use maud::{DOCTYPE, Html, html};

use super::{Tone, text, widgets};
use crate::dispatch::FORM_TOKEN;
use crate::link::Link;
use crate::reply::{Problem, ProblemKind};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Section {
    Overview,
    Brokers,
    Topics,
    Schemas,
    Groups,
    Clients,
    Transactions,
    Moves,
    Access,
    Changes,
    None,
}

/// Each section with its path and its label.
const NAVIGATION: [(Section, &str, &str); 10] = [
    (Section::Overview, "", "Overview"),
    (Section::Brokers, "brokers", "Brokers"),
    (Section::Topics, "topics", "Topics"),
    (Section::Schemas, "schemas", "Schemas"),
    (Section::Groups, "groups", "Groups"),
    (Section::Clients, "clients", "Clients"),
    (Section::Transactions, "transactions", "Transactions"),
    (Section::Moves, "moves", "Moves"),
    (Section::Access, "access", "Access"),
    (Section::Changes, "changes", "Changes"),
];

const RETRY_SECONDS: u32 = 5;

#[derive(Default)]
pub(crate) struct Page {
    title: String,
    /// The pages above this one, from the top.
    trail: Vec<(Link, String)>,
    subtitle: Option<Html>,
    actions: Option<Html>,
    body: Html,
    refresh_seconds: Option<u32>,
    problem: Option<Problem>,
}

impl Page {
    pub(crate) fn new(title: impl Into<String>, body: Html) -> Self {
        Self {
            title: title.into(),
            body,
            ..Self::default()
        }
    }

    pub(crate) fn under(mut self, link: Link, name: impl Into<String>) -> Self {
        self.trail.push((link, name.into()));
        self
    }

    pub(crate) fn with_subtitle(self, subtitle: Html) -> Self {
        Self {
            subtitle: Some(subtitle),
            ..self
        }
    }

    /// Links that look like buttons, beside the title.
    pub(crate) fn with_actions(self, actions: Html) -> Self {
        Self {
            actions: Some(actions),
            ..self
        }
    }

    /// While the page is in view, the script loads it again and replaces each [`widgets::live`] part.
    pub(crate) fn refreshed_every(self, seconds: u32) -> Self {
        Self {
            refresh_seconds: Some(seconds),
            ..self
        }
    }

    /// Says above the page what went wrong, and gives it that HTTP status. The body stays, so a refused form
    /// keeps its input.
    pub(crate) fn failed(self, problem: Problem) -> Self {
        Self {
            problem: Some(problem),
            ..self
        }
    }

    /// A page that shows only the problem. If the cluster was unavailable, it reloads itself, unless the
    /// request was a change.
    pub(crate) fn of_problem(problem: Problem, section: Section, is_of_a_change: bool) -> Self {
        let is_overview = section == Section::Overview;
        let advice = match problem.kind {
            ProblemKind::Unavailable if is_overview => {
                "If no broker answers, check that the nodes run, and read their logs. This page tries again by \
                 itself."
            }
            ProblemKind::Unavailable | ProblemKind::Unconfirmed => {
                "The overview says what is wrong, as long as one broker answers."
            }
            ProblemKind::NotFound => "It may have been deleted, or the address may be mistyped.",
            ProblemKind::NoRegistry => {
                "In a node, kavka.schema.registry.listener starts one, and kavka.console.schema.registry.url \
                 names one that runs elsewhere. The command kavka console takes --schema-registry."
            }
            ProblemKind::Invalid | ProblemKind::LoggedOut | ProblemKind::Denied => "",
        };
        let body = html! {
            p.muted { (advice) }
            .buttons {
                button type="button" data-back { "Go back" }
                @if !is_overview { a.button href=(Link::overview()) { "Overview" } }
            }
        };
        let may_reload = problem.kind == ProblemKind::Unavailable && !is_of_a_change;
        Self {
            refresh_seconds: may_reload.then_some(RETRY_SECONDS),
            ..Self::new(problem.title(), body).failed(problem)
        }
    }

    pub(crate) fn problem(&self) -> Option<&Problem> {
        self.problem.as_ref()
    }

    pub(crate) fn status(&self) -> StatusCode {
        self.problem.as_ref().map_or(StatusCode::OK, Problem::status)
    }
}

/// The sentence that a change leaves for the next page.
pub(crate) type Notice = (Tone, String);

/// What surrounds a page: the navigation, the user, and the `notice` of a change that has succeeded.
pub(crate) struct Frame<'a> {
    pub(crate) section: Section,
    pub(crate) user: Option<&'a str>,
    /// The CSRF token for the "Log out" form. It is `None` if there is no session to end.
    pub(crate) form_token: Option<&'a String>,
    pub(crate) is_read_only: bool,
    pub(crate) has_schemas: bool,
    pub(crate) notice: Option<Notice>,
}

pub(crate) fn page(frame: &Frame<'_>, page: Page) -> Html {
    let body = html! {
        a.skip href="#content" { "Skip to the content" }
        (bar(frame))
        main #content tabindex="-1" data-refresh=[page.refresh_seconds] data-failed[page.problem.is_some()] {
            .heading {
                div {
                    @if !page.trail.is_empty() {
                        nav.trail aria-label="Pages above this one" {
                            @for (link, name) in &page.trail { a href=(link) { (text::name(name)) } }
                        }
                    }
                    h1 { (text::name(&page.title)) }
                    @if let Some(subtitle) = &page.subtitle { p.muted { (subtitle) } }
                }
                @if let Some(actions) = &page.actions { .buttons { (actions) } }
            }
            // The script fills in the age and the reason. A screen reader must not read out each second.
            p.notice.warn #stale role="status" hidden {
                strong { "This page is " span #stale-age aria-live="off" {} " old. " } bdi #stale-reason {}
            }
            @if let Some((tone, notice)) = &frame.notice { #done { (widgets::notice(*tone, text::name(notice))) } }
            @if let Some(problem) = &page.problem { (problem_notice(problem)) }
            (page.body)
        }
    };
    document(&page.title, body)
}

/// The script moves the notice to the field that it is about.
fn problem_notice(problem: &Problem) -> Html {
    let tone = match problem.kind {
        ProblemKind::Unconfirmed => Tone::Warn,
        _ => Tone::Bad,
    };
    html! { #problem data-field=[&problem.field] { (widgets::notice(tone, text::name(&problem.message))) } }
}

pub(crate) fn login_page(content: Html) -> Html {
    porch("Log in", content, false)
}

/// Leads on to `wanted` at once, also without the script.
pub(crate) fn onward_page(wanted: &Link) -> Html {
    let content = html! {
        meta http-equiv="refresh" content={ "0; url=" (wanted) };
        p { a href=(wanted) { "Continue to the page" } "." }
    };
    porch("You are logged in", content, false)
}

pub(crate) fn starting_page() -> Html {
    let text = html! { p { "The node is starting. This page loads once the node serves its clients." } };
    porch("One moment", text, true)
}

/// A page without navigation. If it `waits`, the script asks for it again each second. The page then also has
/// `data-failed`, which makes the script reload the whole page once it gets an answer that is no server
/// error, instead of replacing the live parts.
fn porch(title: &str, content: Html, waits: bool) -> Html {
    let body = html! {
        main.porch data-refresh=[waits.then_some(1)] data-failed[waits] {
            p.brand { (brand()) }
            .card { .padded { h1 { (title) } (content) } }
        }
    };
    document(title, body)
}

fn bar(frame: &Frame<'_>) -> Html {
    let sections = NAVIGATION
        .into_iter()
        .filter(|(section, ..)| *section != Section::Schemas || frame.has_schemas);
    html! {
        header.bar {
            a.brand href=(Link::overview()) { (brand()) }
            nav aria-label="Sections" {
                @for (section, path, name) in sections {
                    a href=(Link::to(path)) aria-current=[(section == frame.section).then_some("page")] { (name) }
                }
            }
            .account {
                @if frame.is_read_only { (widgets::badge(Tone::Plain, "read-only")) }
                @if let Some(user) = frame.user { span.user { (text::name(user)) } }
                @if let Some(token) = frame.form_token {
                    form method="post" action=(Link::to("logout")) {
                        input type="hidden" name=(FORM_TOKEN) value=(token);
                        button.quiet { "Log out" }
                    }
                }
                button.quiet #theme type="button" title="Light or dark" aria-label="Switch between light and dark" {
                    svg viewBox="0 0 16 16" width="16" height="16" aria-hidden="true" {
                        circle cx="8" cy="8" r="6.25" fill="none" stroke="currentColor" stroke-width="1.5" {}
                        path d="M8 2a6 6 0 0 1 0 12z" fill="currentColor" {}
                    }
                }
            }
        }
    }
}

fn brand() -> Html {
    html! { img src="./icon.svg" alt="" width="24" height="24"; "kavka" }
}

fn document(title: &str, body: Html) -> Html {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (text::printable(title)) " · kavka" }
                link rel="icon" href="./icon.svg";
                link rel="stylesheet" href="./console.css";
                script src="./console.js" {}
            }
            body { (body) }
        }
    }
}
