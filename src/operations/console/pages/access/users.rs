//! SCRAM credentials. A password comes only in a form, and no page shows it again.

use std::collections::HashSet;

use maud::{Markup, html};

use super::{USERS, form_page, list_page};
use crate::fields::Fields;
use crate::gate::Entrance;
use crate::link::Link;
use crate::pages::refusal::{ExplainDenial, Need};
use crate::reply::{ConsoleResult, Problem, Reply};
use crate::view::lists::Listing;
use crate::view::table::{Key, TableColumn, sort_keys};
use crate::view::{Page, Tone, forms, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::ClusterError;
use kavka_cluster_client::admin::quotas::{EntityQuotas, QuotaMatch};
use kavka_cluster_client::admin::scram::{NewCredential, ScramUser};
use kavka_collections::stable_sort::StableSort;
use kavka_concepts::ConfigResource;
use kavka_security::acl::AclOperation::{self, Alter, Describe, DescribeConfigs};
use kavka_security::sasl::scram::{MAX_ITERATIONS, MIN_ITERATIONS, ScramMechanism};
use kavka_security::web_port::PASSWORD_MECHANISMS;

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

fn link(path: &'static str, user: &str, mechanism: ScramMechanism) -> Link {
    Link::to(path)
        .with("user", user)
        .with("mechanism", mechanism.name())
}

/// A user's name, and one credential: its mechanism (`None` if kavka does not know it) and its iterations. A
/// user whose credentials could not be read has one row, with the error.
type Row<'a> = (&'a str, Result<(Option<ScramMechanism>, i32), &'a ClusterError>);

fn row(visit: &Visit, &(name, credential): &Row<'_>, has_quotas: bool) -> Markup {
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

fn actions(user: &str, mechanism: Option<ScramMechanism>, iterations: i32) -> Markup {
    let Some(mechanism) = mechanism else {
        return html! {};
    };
    html! {
        a href=(link("user-password", user, mechanism).with("iterations", iterations)) { "Set password" }
        " · " a.danger href=(link("user-delete", user, mechanism)) { "Delete" }
    }
}

fn table(visit: &Visit, mut users: Vec<ScramUser>, quotas: &[EntityQuotas]) -> Markup {
    let names = quotas
        .iter()
        .flat_map(|quota| quota.entity.values().filter_map(Option::as_deref));
    let with_quotas = HashSet::<&str>::from_iter(names);
    let listing = Listing::of(&visit.here, &visit.query);
    users.retain(|user| listing.matches(&user.name));
    users.stable_sort_by(|a, b| a.name.cmp(&b.name));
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

fn mechanism_of(fields: &Fields) -> ConsoleResult<ScramMechanism> {
    let mechanism = ScramMechanism::from_name(fields.required("mechanism")?);
    mechanism.ok_or_else(|| Problem::invalid("The mechanism must be SCRAM-SHA-256 or SCRAM-SHA-512."))
}

/// All values of `sasl.enabled.mechanisms` on one broker, with and without a listener's prefix, joined by
/// commas. They serve only for a hint, so they are asked for with a short timeout, and a failure is `None`.
async fn mechanisms_in_configs(visit: &Visit) -> Option<String> {
    let cluster = visit.cluster_with_short_timeouts();
    let broker = ConfigResource::broker(cluster.nodes().await.ok()?.first()?.id);
    let entries = cluster.configs_of(&broker).await.ok()?;
    let lists = entries
        .iter()
        .filter(|entry| entry.name.ends_with("sasl.enabled.mechanisms"));
    Some(Vec::from_iter(lists.filter_map(|entry| entry.value.as_deref())).join(","))
}

/// The SCRAM mechanisms that a listener is known to offer. Those of the console's own login come first, and
/// are known even to a user who may not describe configs. `None` if nothing is known.
async fn offered_mechanisms(visit: &Visit) -> Option<Vec<&'static str>> {
    let in_configs = mechanisms_in_configs(visit).await;
    let mut offered = match &visit.console.entrance {
        Entrance::Password(mechanisms) => mechanisms.clone(),
        Entrance::Open | Entrance::Token(_) | Entrance::SignOn(_) if in_configs.is_none() => return None,
        Entrance::Open | Entrance::Token(_) | Entrance::SignOn(_) => Vec::new(),
    };
    let in_configs = in_configs.unwrap_or_default();
    for name in PASSWORD_MECHANISMS {
        let is_enabled = in_configs.split(',').any(|each| each.trim() == name);
        if is_enabled && !offered.contains(&name) {
            offered.push(name);
        }
    }
    // Both the console's login and the configs may have added PLAIN.
    offered.retain(|name| ScramMechanism::from_name(name).is_some());
    Some(offered)
}

pub(super) async fn form(visit: &Visit) -> ConsoleResult {
    Ok(page(visit, offered_mechanisms(visit).await.as_deref()).into())
}

fn page(visit: &Visit, offered: Option<&[&str]>) -> Page {
    // After a failed attempt the form keeps what was typed. Before that, the address may fill in a field.
    let typed = |name| visit.form.exact(name).or(visit.query.exact(name));
    // With a user in the address, the form sets that user's password. Otherwise it adds a user.
    let user = visit.query.exact("user");
    let (title, action) = match user {
        Some(user) => ("Set a password", Link::to("user-password").with("user", user)),
        None => ("Add a user", Link::to("user-password")),
    };
    let mechanisms = ScramMechanism::ALL.map(|mechanism| (mechanism.name(), mechanism.name()));
    let mechanism = typed("mechanism").or(offered.and_then(|names| names.first().copied()));
    let offer = offered.map(|names| match names {
        [] => "No listener is known to offer SCRAM.".to_owned(),
        names => format!("The listeners offer {}.", names.join(" and ")),
    });
    let hint = user.map(|_| {
        "It replaces the password for this mechanism, and ends its sessions in the console. Applications keep \
         their open connections."
    });
    let form = forms::post(
        visit,
        &action,
        html! {
            @match user {
                Some(user) => (widgets::facts(&[("User", text::name(user))])),
                None => (forms::field("User", None, html! {
                    input name="user" value=[typed("user")] autocomplete="off" spellcheck="false" required;
                })),
            }
            (forms::field("Password", hint, html! {
                input type="password" name="password" autocomplete="new-password" required;
            }))
            .row {
                (forms::field("Mechanism", offer.as_deref(), forms::select("mechanism", &mechanisms, mechanism)))
                (forms::field("Iterations", None, html! {
                    input type="number" name="iterations"
                        value=[typed("iterations")] placeholder=(MIN_ITERATIONS)
                        min=(MIN_ITERATIONS) max=(MAX_ITERATIONS);
                }))
            }
            (forms::submit("Set the password", &Link::to(USERS.path)))
        },
    );
    form_page(USERS, title, form)
}

pub(super) async fn set(visit: &Visit) -> ConsoleResult {
    let offered = offered_mechanisms(visit).await;
    match set_password(visit, offered.as_deref()).await {
        Ok(reply) => Ok(reply),
        Err(problem) => Ok(page(visit, offered.as_deref()).failed(problem).into()),
    }
}

async fn set_password(visit: &Visit, offered: Option<&[&str]>) -> ConsoleResult {
    let user = visit.query.exact("user").or(visit.form.text("user"));
    let user = user.ok_or_else(|| Problem::invalid("Name the user."))?;
    let mechanism = mechanism_of(&visit.form)?;
    // Whoever adds a user does not mean to lock out another of that name.
    if visit.query.exact("user").is_none()
        && mechanisms_of_user(visit, user, Alter)
            .await?
            .contains(&Some(mechanism))
    {
        return Err(Problem::invalid(format!(
            "{user} has a password for {} already. \"Set password\" in the list of users replaces it.",
            mechanism.name()
        )));
    }
    let credential = NewCredential {
        mechanism,
        iterations: visit.form.number("iterations")?.unwrap_or(MIN_ITERATIONS),
        password: visit.form.required("password")?,
    };
    // The first list has the credentials to set, and the second the mechanisms to delete.
    visit
        .cluster
        .alter_scram_user(user, &[credential], &[])
        .await
        .explain_denial(&[Need::Cluster(Alter)])?;
    // This waits briefly for all nodes to apply the change, so that the next page shows it.
    visit.cluster.settle().await;
    let mut done = format!("The {} password of {user} was set.", mechanism.name());
    if offered.is_some_and(|names| !names.contains(&mechanism.name())) {
        done += " But no listener is known to offer this mechanism, and a login with it needs one.";
    }
    Ok(Reply::Done(Link::to(USERS.path), done))
}

/// `needed` is the permission on the cluster that a denial names.
async fn mechanisms_of_user(
    visit: &Visit,
    user: &str,
    needed: AclOperation,
) -> ConsoleResult<Vec<Option<ScramMechanism>>> {
    let found = visit.cluster.describe_scram_users(Some(user)).await;
    let Some(found) = found.explain_denial(&[Need::Cluster(needed)])?.pop() else {
        return Ok(Vec::new());
    };
    Ok(found
        .credentials?
        .into_iter()
        .map(|(mechanism, _)| mechanism)
        .collect())
}

/// Asks whether a password is really to be deleted, and says what follows from that.
pub(super) async fn preview(visit: &Visit) -> ConsoleResult {
    let (user, mechanism) = (visit.query.required("user")?, mechanism_of(&visit.query)?);
    let mechanisms = mechanisms_of_user(visit, user, Describe).await?;
    if !mechanisms.contains(&Some(mechanism)) {
        return Err(Problem::not_found(format!(
            "{user} has no password for {}.",
            mechanism.name()
        )));
    }
    let form = forms::post(
        visit,
        &link("user-delete", user, mechanism),
        html! {
            (widgets::facts(&[("User", text::name(user)), ("Mechanism", html! { (mechanism.name()) })]))
            (widgets::notice(Tone::Warn, html! {
                @if mechanisms.len() > 1 { "The user can still log in with the other mechanism." }
                @else { "The user can no longer log in with SCRAM, and loses its delegation tokens." }
                " The connections that have logged in with this password end. ACLs and quotas stay."
                @if visit.console.node.is_none() { " Brokers of Apache Kafka keep open connections and tokens." }
                @if visit.session.user.as_deref() == Some(user) { " " strong { "This is your own user." } }
            }))
            (forms::confirm("Delete the password", &Link::to(USERS.path)))
        },
    );
    Ok(form_page(USERS, "Delete this password?", form).into())
}

pub(super) async fn delete(visit: &Visit) -> ConsoleResult {
    let (user, mechanism) = (visit.query.required("user")?, mechanism_of(&visit.query)?);
    visit
        .cluster
        .alter_scram_user(user, &[], &[mechanism])
        .await
        .explain_denial(&[Need::Cluster(Alter)])?;
    visit.cluster.settle().await;
    Ok(Reply::Done(
        Link::to(USERS.path),
        format!("The {} password of {user} was deleted.", mechanism.name()),
    ))
}
