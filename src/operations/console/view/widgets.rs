//! Cards, tables, figures and notices. Pure.

use maud::{Html, ToHtml, html};

use super::text;
use crate::link::Link;
use crate::reply::Problem;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tone {
    Bad,
    Warn,
    Plain,
    Good,
}

impl Tone {
    pub(crate) fn class(self) -> &'static str {
        match self {
            Self::Bad => "bad",
            Self::Warn => "warn",
            Self::Plain => "plain",
            Self::Good => "good",
        }
    }
}

/// A table, an [`empty`] or an [`unread`] goes straight in. Other content needs a `.padded` around it.
pub(crate) fn card(title: impl ToHtml, content: Html) -> Html {
    card_with(title, html! {}, content)
}

/// With a remark or links at the right of the title.
pub(crate) fn card_with(title: impl ToHtml, aside: Html, content: Html) -> Html {
    html! { section.card { header { h2 { (title) } .aside { (aside) } } (content) } }
}

/// A part that a page with a refresh replaces. The `id` is the same each time.
pub(crate) fn live(id: &str, content: Html) -> Html {
    html! { .live id=(id) { (content) } }
}

pub(crate) fn table_below(head: Html, rows: Html) -> Html {
    html! { .scroll { table { thead { tr { (head) } } tbody { (rows) } } } }
}

/// A row of large figures, each with its name and a remark below it.
pub(crate) fn figures(figures: &[(&str, Html, Html)]) -> Html {
    html! {
        dl.figures {
            @for (name, value, remark) in figures {
                div { dt { (name) } dd.value { (value) } dd.muted { (remark) } }
            }
        }
    }
}

/// Pairs of a name and a value.
pub(crate) fn facts(facts: &[(&str, Html)]) -> Html {
    html! { dl.facts { @for (name, value) in facts { dt { (name) } dd { (value) } } } }
}

pub(crate) fn badge(tone: Tone, label: impl ToHtml) -> Html {
    html! { span class={ "badge " (tone.class()) } { (label) } }
}

pub(crate) fn notice(tone: Tone, content: Html) -> Html {
    let role = if tone == Tone::Bad { "alert" } else { "status" };
    html! { div class={ "notice " (tone.class()) } role=(role) { (content) } }
}

/// Stands in for a list that has no rows, and says how to get some.
pub(crate) fn empty(title: &str, advice: Html) -> Html {
    html! { .empty { h3 { (title) } (advice) } }
}

/// Stands in for a part that could not be read.
pub(crate) fn unread(problem: impl Into<Problem>) -> Html {
    let problem = problem.into();
    html! { p.unread { strong { (problem.title()) ". " } (text::name(&problem.message)) } }
}

/// A bar that is filled to `share`, which lies between 0 and 1.
pub(crate) fn meter(tone: Tone, share: f64, label: impl ToHtml) -> Html {
    let filled = if share.is_nan() {
        0.0
    } else {
        share.clamp(0.0, 1.0)
    };
    let percent = format!("{:.1}", filled * 100.0);
    html! {
        span.meter {
            svg class=(tone.class()) viewBox="0 0 100 1" preserveAspectRatio="none" aria-hidden="true" {
                rect width=(percent) height="1" {}
            }
            span { (label) }
        }
    }
}

/// Links to the other views of the same subject.
pub(crate) fn tabs(tabs: &[(Link, &str)], current: &str) -> Html {
    html! {
        nav.tabs aria-label="Views" {
            @for (link, name) in tabs { a href=(link) aria-current=[(*name == current).then_some("page")] { (name) } }
        }
    }
}

/// Links to brokers. Those for which `is_marked` holds are shown as in trouble.
pub(crate) fn brokers(ids: &[i32], is_marked: impl Fn(i32) -> bool) -> Html {
    html! {
        span.ids {
            @for id in ids { a.marked[is_marked(*id)] href=(Link::broker(*id)) { (id) } " " }
            @if ids.is_empty() { (text::unknown()) }
        }
    }
}
