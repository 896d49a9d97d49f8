//! The list of SCRAM credentials.

use std::collections::HashSet;

use maud::{Html, html};

use super::passwords::{closing_link, link};
use super::{USERS, list_page, matches_user};
use crate::link::Link;
use crate::pages::refusal::{ExplainDenial, Need};
use crate::reply::ConsoleResult;
use crate::view::lists::Listing;
use crate::view::table::{Key, TableColumn, sort_keys};
use crate::view::{text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::ClusterError;
use kavka_cluster_client::admin::quotas::{EntityQuotas, QuotaMatch};
use kavka_cluster_client::admin::scram::ScramUser;
use kavka_security::acl::AclOperation::{Describe, DescribeConfigs};
use kavka_security::sasl::scram::ScramMechanism;

pub(super) async fn list(visit: &Visit) -> ConsoleResult {
    // `kavka configs --describe` asks for the same two things about users, so it needs the same permissions.
    let (users, quotas) = tokio::join!(
        visit.cluster.describe_scram_users(None),
        visit.cluster.describe_quotas(&[("user", QuotaMatch::Any)]),
    );
    let list = users
        .explain_denial(&[Need::Cluster(Describe)])
        .and_then(|users| {
            let quotas = quotas.explain_denial(&[Need::Cluster(DescribeConfigs)])?;
            Ok(table(visit, users, &quotas))
        });
    list_page(visit, USERS, Some(("user-password", "Add a user")), list)
}

/// A user's name, and one credential: its mechanism (`None` if kavka does not know it) and its iterations. A
/// user whose credentials could not be read has one row, with the error.
type Row<'a> = (&'a str, Result<(Option<ScramMechanism>, i32), &'a ClusterError>);

fn row(visit: &Visit, &(name, credential): &Row<'_>, has_quotas: bool) -> Html {
    html! {
        tr {
            td.wide {
                (text::name(name))
                @if has_quotas { " · " a href=(Link::to("quotas").with("q", name)) { "has quotas" } }
            }
            @match credential {
                Ok((mechanism, iterations)) => {
                    td.nowrap { (text::or_unknown(mechanism.map(ScramMechanism::name))) }
                    td.number { (text::number(iterations)) }
                    td.number { @if visit.may_change() { (actions(name, mechanism, iterations)) } }
                },
                Err(error) => td colspan="3" { (widgets::unread(error)) },
            }
        }
    }
}

fn actions(user: &str, mechanism: Option<ScramMechanism>, iterations: i32) -> Html {
    let Some(mechanism) = mechanism else {
        return html! {};
    };
    html! {
        a href=(link("user-password", user, mechanism).with("iterations", iterations)) { "Set password" }
        " · " a href=(closing_link(user)) { "Close connections" }
        " · " a.danger href=(link("user-delete", user, mechanism)) { "Delete" }
    }
}

fn table(visit: &Visit, mut users: Vec<ScramUser>, quotas: &[EntityQuotas]) -> Html {
    let names = quotas
        .iter()
        .flat_map(|quota| quota.entity.values().filter_map(Option::as_deref));
    let with_quotas = HashSet::<&str>::from_iter(names);
    let listing = Listing::of(&visit.here, &visit.query);
    users.retain(|user| matches_user(&listing, &user.name));
    users.sort_by(|a, b| a.name.cmp(&b.name));
    let mut rows = Vec::new();
    for user in &users {
        match &user.credentials {
            Ok(all) => rows.extend(all.iter().map(|credential| (user.name.as_str(), Ok(*credential)))),
            Err(error) => rows.push((user.name.as_str(), Err(error))),
        }
    }
    let keys = |&(name, credential): &Row<'_>| match credential {
        Ok((mechanism, iterations)) => sort_keys![
            name,
            mechanism.map(ScramMechanism::name),
            iterations,
            Key::NOT_SORTABLE
        ],
        Err(_) => sort_keys![name, Key::Unknown, Key::Unknown, Key::NOT_SORTABLE],
    };
    let render = |&(name, credential): &Row<'_>| row(visit, &(name, credential), with_quotas.contains(name));
    let columns = [
        TableColumn::text("User"),
        TableColumn::text("Mechanism"),
        TableColumn::number("Iterations"),
        TableColumn::actions(),
    ];
    html! {
        (listing.search_form("Search users", &[], html! {}))
        .card {
            @if !users.is_empty() {
                (visit.table(columns).already_sorted_by("User").paged(rows, keys, render))
            } @else if listing.is_searching() {
                (widgets::empty("No user matches", html! {}))
            } @else {
                (widgets::empty("No SCRAM users yet", html! {
                    p {
                        "Such a user logs in with a password at a listener that has SCRAM among its SASL "
                        "mechanisms."
                    }
                }))
            }
        }
    }
}
