//! Shows the findings of the diagnosis, as `kavka status` does. Pure.
//!
//! The level `Unread` means that a request has failed, so there may be trouble. `Unseen` means that this
//! cluster cannot report some kinds of trouble.

use maud::{Html, html};

use crate::link::Link;
use crate::view::{Tone, text, widgets};
use kavka_health::diagnosis::{self, FINDINGS_OF_A_KIND_SHOWN_MAX, Finding, Level};

/// `is_all_seen` is false if the user's rights or the size of the cluster hide something from the diagnosis.
pub(super) fn of(findings: &[Finding], is_all_seen: bool) -> Html {
    html! {
        (banner(findings, is_all_seen))
        @if !findings.is_empty() {
            section.card.findings aria-label="Findings" {
                @for (shown, left_out) in diagnosis::by_kind(findings, FINDINGS_OF_A_KIND_SHOWN_MAX) {
                    @for finding in shown { (one(finding)) }
                    @if left_out > 0 {
                        div.plain { p { "There are " (text::number(left_out)) " more like this. " code { "kavka status --all" } " lists them." } }
                    }
                }
            }
        }
    }
}

fn banner(findings: &[Finding], is_all_seen: bool) -> Html {
    let mut headline = diagnosis::headline(findings);
    if !is_all_seen {
        headline.level = headline.level.min(Level::Unseen);
    }
    let (tone, meaning) = match (headline.level, headline.cause) {
        (Level::Trouble, Some(cause)) => (Tone::Bad, &*cause.title),
        (_, Some(cause)) => (Tone::Warn, &*cause.title),
        (Level::Note, None) => (
            Tone::Good,
            "Each broker runs, each partition has a leader and all its replicas in sync, and no client keeps \
             being refused.",
        ),
        (Level::Unseen, None) => (Tone::Plain, "Not everything can be checked."),
        (_, None) => (Tone::Warn, ""),
    };
    let mut words = headline.to_string();
    if let Some(initial) = words.get_mut(..1) {
        initial.make_ascii_uppercase();
    }
    widgets::notice(tone, html! { strong { (words) ". " } (text::printable(meaning)) })
}

fn one(finding: &Finding) -> Html {
    let tone = match finding.level {
        Level::Trouble => Tone::Bad,
        Level::Unread | Level::Advice => Tone::Warn,
        Level::Unseen | Level::Note => Tone::Plain,
    };
    html! {
        div class=(tone.class()) {
            (widgets::badge(tone, finding.level.label()))
            h2 { (text::printable(&finding.title)) }
            p { (text::printable(&finding.explanation())) }
            ul {
                @for step in &finding.advice {
                    li { (text::printable(&step.text)) @for command in &step.commands { pre { (command) } } }
                }
            }
            @if finding.is_about_disk_space() {
                p { a href=(Link::to("topics").with("sort", "-size-on-disk")) { "Show the largest topics" } }
            }
        }
    }
}
