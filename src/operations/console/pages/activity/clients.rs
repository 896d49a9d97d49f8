//! The applications that use the cluster or one topic, and the topics that none was seen to use.

use maud::{Html, html};

use super::{
    chosen_filters, filter_value, hidden_topics, missing_nodes, narrowing, reason, since_field, unanswered,
};
use crate::link::Link;
use crate::reply::ConsoleResult;
use crate::view::lists::Listing;
use crate::view::table::{TableColumn, sort_keys};
use crate::view::{Page, forms, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::activity::Direction::{self, Reads, Writes};
use kavka_cluster_client::activity::library_of;
use kavka_concepts::activity::clients::{Application, ClientsQuestion, Traffic};
use kavka_tools::activity::filter::{ClientFilter, FILTERS, principal_to_close};

const NAMES_SHOWN_MAX: usize = 3;
const USERS_SHOWN_MAX: usize = 5;
/// The filters that have a field in the form. Links set the others.
const IN_FORM: [&str; 3] = ["tls", "connected", "since"];

fn filter_of(visit: &Visit) -> ConsoleResult<ClientFilter> {
    Ok(ClientFilter::read(
        |name| Ok(filter_value(visit, name)),
        visit.now_ms,
    )?)
}

fn page(tab: &str, body: Html) -> Page {
    let tabs = [
        (Link::to("clients"), "Applications"),
        (Link::to("idle-topics"), "Idle topics"),
    ];
    Page::new("Clients", html! { (widgets::tabs(&tabs, tab)) (body) })
}

pub(super) async fn list(visit: &Visit) -> ConsoleResult {
    let (filter, listing) = (filter_of(visit)?, Listing::of(&visit.here, &visit.query));
    let _permit = visit.turn_at_heavy_work().await?;
    let mut usage = match visit.cluster.usage(ClientsQuestion::default()).await {
        Ok(usage) => usage,
        Err(error) => return unanswered("Clients", &error),
    };
    filter.apply(&mut usage.applications);
    usage.coverage.complete_since_ms = usage.coverage.complete_since_ms.max(filter.since_ms);
    usage.applications.retain(
        |Application {
             id, topics, groups, ..
         }| {
            let names = [
                &id.user,
                &id.client_id,
                &id.host,
                &id.library,
                &id.version,
                &id.listener,
            ];
            let used = topics.iter().map(|it| &it.topic).chain(groups);
            names.into_iter().chain(used).any(|name| listing.matches(name))
        },
    );
    let choice = |name| {
        forms::select(
            name,
            &[("", "Any"), ("yes", "Yes"), ("no", "No")],
            visit.query.text(name),
        )
    };
    let fields = html! {
        label.check { "TLS" (choice("tls")) }
        label.check { "Connected" (choice("connected")) }
        (since_field(visit))
        (chosen_filters(visit, FILTERS.iter().map(|(name, ..)| *name).filter(|it| !IN_FORM.contains(it))))
    };
    let body = html! {
        (listing.search_form("Search clients", &IN_FORM, fields))
        (hidden_topics(visit).await)
        (widgets::live("clients", html! {
            (missing_nodes(&usage.coverage))
            .card {
                @if usage.applications.is_empty() {
                    (widgets::empty("No such application was seen", html! {
                        a href=(Link::to("clients")) { "Show all applications" }
                    }))
                } @else {
                    (table(visit, usage.applications, usage.now_ms))
                }
            }
            p.muted {
                (usage.coverage.limits()) " The rates are those of the last minute. "
                "Click a value to filter by it."
                @if visit.may_change() { " Once you have chosen one user, you can close its connections." }
            }
        }))
    };
    let actions = html! {
        @if let Some(user) = filter_value(visit, "user").filter(|user| visit.may_change() && principal_to_close(user).is_ok()) {
            a.button.danger href=(Link::to("clients-close").with("user", user)) { "Close this user's connections" }
        }
    };
    Ok(page("Applications", body)
        .with_actions(actions)
        .refreshed_every(15)
        .into())
}

fn table(visit: &Visit, applications: Vec<Application>, now_ms: i64) -> Html {
    let columns = [
        TableColumn::text("Client"),
        TableColumn::text("User"),
        TableColumn::text("Listener"),
        TableColumn::text("Writes"),
        TableColumn::text("Reads"),
        TableColumn::number("In"),
        TableColumn::number("Out"),
        TableColumn::number("Requests"),
        TableColumn::number("Connections"),
        TableColumn::number("Last seen"),
    ];
    let keys = |it: &Application| {
        sort_keys![
            &it.id.client_id,
            &it.id.user,
            &it.id.listener,
            Writes.names(&it.topics).first().copied(),
            Reads.names(&it.topics).first().copied(),
            Writes.sum(&it.topics).per_second,
            Reads.sum(&it.topics).per_second,
            it.requests.per_second,
            it.connections,
            it.requests.last_ms,
        ]
    };
    visit
        .table(columns)
        .paged(applications, keys, |it| row(visit, it, now_ms))
}

fn row(visit: &Visit, application: &Application, now_ms: i64) -> Html {
    let Application {
        id,
        topics,
        groups,
        requests,
        ..
    } = application;
    let topic = |name: &str| html! { a href=(Link::topic(name)) { (text::name(name)) } };
    let group = |id: &str| html! { small { "group " a href=(Link::group(id)) { (text::name(id)) } } };
    html! {
        tr {
            td.wide {
                div { (narrowing(visit, "client-id", &id.client_id)) }
                @if !id.library.is_empty() {
                    small { (narrowing(visit, "library", &id.library)) " " (narrowing(visit, "library-version", &id.version)) }
                }
            }
            td.wide { div { (narrowing(visit, "user", &id.user)) } small { (narrowing(visit, "host", &id.host)) } }
            td {
                div { (narrowing(visit, "listener", &id.listener)) }
                small { @if id.uses_tls { "TLS" } @else { "no TLS" } }
            }
            td.names { (folded(&Writes.names(topics), topic)) }
            td.names {
                (folded(&Reads.names(topics), topic))
                (folded(&Vec::from_iter(groups.iter().map(String::as_str)), group))
            }
            @for traffic in [Writes.sum(topics), Reads.sum(topics)] {
                td.number {
                    @if traffic.total == 0 { (text::unknown()) } @else {
                        div { (text::bytes(traffic.per_second.ceil() as u64)) "/s" }
                        small { (text::bytes(traffic.total)) " in all" }
                    }
                }
            }
            td.number { (text::amount(requests.per_second)) "/s" }
            td.number { (text::number(application.connections)) }
            td.number { (text::ago(requests.last_ms, now_ms)) }
        }
    }
}

/// Shows the first names, and the others after a click.
fn folded(names: &[&str], show: impl Fn(&str) -> Html) -> Html {
    let (first, rest) = names.split_at(names.len().min(NAMES_SHOWN_MAX));
    html! {
        @for name in first { div { (show(name)) } }
        @if !rest.is_empty() {
            details { summary.muted { (text::number(rest.len())) " more" } @for name in rest { div { (show(name)) } } }
        }
    }
}

/// The writers and the readers of a topic, for [`widgets::facts`].
pub(in crate::pages) async fn facts_of_topic(visit: &Visit, topic: &str) -> Vec<(&'static str, Html)> {
    let usage = match visit.cluster_with_short_timeouts().usage_of(&[topic]).await {
        Ok(usage) => usage,
        Err(error) => {
            return vec![(
                "Clients",
                html! { span.muted { "They are not known. " (text::name(&reason(&error))) } },
            )];
        }
    };
    let users = |direction: Direction, filter: &str| {
        let (users, all) = (
            usage.users_of(topic, direction),
            Link::to("clients").with(filter, topic),
        );
        let unnamed_ms = usage.last_unnamed_use(topic, direction);
        html! {
            @if let Some(last_ms) = unnamed_ms {
                div { "An application that is no longer listed" span.muted { ", " (text::ago(last_ms, usage.now_ms)) } }
            }
            @for (id, last_ms) in users.iter().take(USERS_SHOWN_MAX) {
                div title=(text::printable(&library_of(id))) {
                    a href=(all.clone().with("client-id", &id.client_id)) { (text::name(&id.client_id)) }
                    " of " (text::name(&id.user)) " on " (text::name(&id.host))
                    span.muted { ", " (text::ago(*last_ms, usage.now_ms)) }
                }
            }
            @if users.len() > USERS_SHOWN_MAX {
                a href=(all) { "and " (text::number(users.len() - USERS_SHOWN_MAX)) " more" }
            }
            @if users.is_empty() && unnamed_ms.is_none() {
                span.muted { "Nobody was seen " (usage.coverage.extent()) "." }
            }
        }
    };
    let mut facts = vec![
        ("Written by", users(Writes, "writes")),
        ("Read by", users(Reads, "reads")),
    ];
    facts.extend(
        usage
            .coverage
            .warnings()
            .map(|it| ("Incomplete", text::name(&it))),
    );
    facts
}

pub(super) async fn idle_topics(visit: &Visit) -> ConsoleResult {
    let (filter, listing) = (filter_of(visit)?, Listing::of(&visit.here, &visit.query));
    let metadata = visit.cluster.metadata(None).await?;
    let mut usage = match visit.cluster.usage(ClientsQuestion::default()).await {
        Ok(usage) => usage,
        Err(error) => return unanswered("Clients", &error),
    };
    visit.cluster.add_groups_to(&mut usage).await;
    let registry_topics = visit.cluster.registry_topics().await?;
    let (mut topics, coverage) = usage.idle_topics(&metadata, &registry_topics, filter.since_ms);
    topics.retain(|it| listing.matches(&it.topic));
    let columns = [
        TableColumn::text("Topic"),
        TableColumn::number("Last written"),
        TableColumn::number("Last read"),
    ];
    let last = |traffic: Option<Traffic>| match traffic {
        Some(it) => text::ago(it.last_ms, usage.now_ms),
        None => html! { span.muted { "not seen" } },
    };
    let body = html! {
        (listing.search_form("Search topics", &["since"], since_field(visit)))
        (missing_nodes(&coverage))
        p.muted { "Only the topics that you may describe are listed." }
        @if topics.is_empty() {
            .card { (widgets::empty("No such topic is known to be idle", html! {})) }
        } @else {
            p {
                "Nobody was seen to write or read these topics " strong { (coverage.extent()) } ". "
                "A broker forgets earlier use when it restarts."
            }
            .card {
                (visit.table(columns).already_sorted_by("Topic").paged(
                    topics,
                    |it| sort_keys![&it.topic, it.written.map(|it| it.last_ms), it.read.map(|it| it.last_ms)],
                    |it| html! {
                        tr {
                            td.wide { a href=(Link::topic(&it.topic)) { (text::name(&it.topic)) } }
                            td.number { (last(it.written)) }
                            td.number { (last(it.read)) }
                        }
                    },
                ))
            }
        }
    };
    Ok(page("Idle topics", body).into())
}
