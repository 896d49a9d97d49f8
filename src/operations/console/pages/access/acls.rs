//! The list of ACLs, and the deletion of exactly one.

use maud::{Html, html};

use super::{ACLS, form_page, list_page};
use crate::link::Link;
use crate::pages::refusal::{ExplainDenial, Need};
use crate::reply::{ConsoleResult, Problem, Reply};
use crate::view::lists::Listing;
use crate::view::table::{Key, TableColumn, sort_keys};
use crate::view::{Tone, forms, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::admin::acls::ALL_ACLS;
use kavka_protocol::ErrorCode;
use kavka_security::acl::AclOperation::{Alter, Describe};
use kavka_security::acl::{AccessControlEntry, AclFilter, codes};
use kavka_shell::acl_names::{operation_name, permission_type_name, resource_type_name};

/// Writes `DESCRIBE_CONFIGS` as "describe configs".
pub(super) fn in_words(name: &str) -> String {
    name.to_lowercase().replace('_', " ")
}

pub(super) async fn list(visit: &Visit) -> ConsoleResult {
    let list = match visit.cluster.describe_acls(ALL_ACLS).await {
        Err(error) if error.code() == ErrorCode::SecurityDisabled => {
            let advice = html! {
                p { "So everyone who can connect may do everything. To use ACLs, restart each node with:" }
                pre {
                    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n"
                    "super.users=User:admin"
                }
                p {
                    "The super users must include you and the users as which the nodes connect to each other."
                }
            };
            let body = html! { .card { (widgets::empty("This cluster has no authorizer", advice)) } };
            return list_page(visit, ACLS, None, Ok(body));
        }
        acls => acls.map(|acls| table(visit, Vec::from_iter(acls))),
    };
    list_page(
        visit,
        ACLS,
        Some(("acl-add", "Add ACLs")),
        list.explain_denial(&[Need::Cluster(Describe)]),
    )
}

fn table(visit: &Visit, mut acls: Vec<AccessControlEntry>) -> Html {
    let listing = Listing::of(&visit.here, &visit.query);
    acls.retain(|acl| {
        [&acl.principal, &acl.resource_name, &acl.host]
            .iter()
            .any(|field| listing.matches(field))
    });
    acls.sort_by(|a, b| a.principal.cmp(&b.principal));
    let columns = [
        TableColumn::text("Principal"),
        TableColumn::text("Permission"),
        TableColumn::text("Operation"),
        TableColumn::text("Resource"),
        TableColumn::text("Host"),
        TableColumn::actions(),
    ];
    let keys = |acl: &AccessControlEntry| {
        sort_keys![
            &*acl.principal,
            permission_type_name(acl.permission_type),
            operation_name(acl.operation),
            format!("{} {}", resource_type_name(acl.resource_type), acl.resource_name),
            &*acl.host,
            Key::NOT_SORTABLE,
        ]
    };
    let row = |acl: &AccessControlEntry| {
        html! {
            tr {
                td.wide { (text::name(&acl.principal)) }
                td { (permission(acl)) }
                td.nowrap { (in_words(operation_name(acl.operation))) }
                td.wide { (resource(acl)) }
                td { (text::name(&acl.host)) }
                td.number { @if visit.may_change() { a.danger href=(deletion_link(acl)) { "Delete" } } }
            }
        }
    };
    html! {
        (listing.search_form("Search principals, names and hosts", &[], html! {}))
        .card.wrapping {
            @if !acls.is_empty() {
                (visit.table(columns).already_sorted_by("Principal").paged(acls, keys, row))
            } @else if listing.is_searching() {
                (widgets::empty("No ACL matches", html! {}))
            } @else {
                (widgets::empty("No ACLs yet", html! {
                    p {
                        "Only super users have access, unless " code { "allow.everyone.if.no.acl.found" }
                        " is set."
                    }
                }))
            }
        }
    }
}

fn permission(acl: &AccessControlEntry) -> Html {
    let tone = if acl.permission_type == codes::ALLOW {
        Tone::Good
    } else {
        Tone::Bad
    };
    widgets::badge(tone, in_words(permission_type_name(acl.permission_type)))
}

fn resource(acl: &AccessControlEntry) -> Html {
    html! {
        span.muted { (in_words(resource_type_name(acl.resource_type))) } " " (text::name(&acl.resource_name))
        @if acl.pattern_type == codes::PREFIXED { " " (widgets::badge(Tone::Plain, "prefix")) }
    }
}

fn deletion_link(acl: &AccessControlEntry) -> Link {
    Link::to("acl-delete")
        .with("type", acl.resource_type)
        .with("name", &acl.resource_name)
        .with("pattern", acl.pattern_type)
        .with("principal", &acl.principal)
        .with("host", &acl.host)
        .with("operation", acl.operation)
        .with("permission", acl.permission_type)
}

fn filter_of(acl: &AccessControlEntry) -> AclFilter<'_> {
    AclFilter {
        resource_type: acl.resource_type,
        resource_name: Some(&acl.resource_name),
        pattern_type: acl.pattern_type,
        principal: Some(&acl.principal),
        host: Some(&acl.host),
        operation: acl.operation,
        permission_type: acl.permission_type,
    }
}

/// The ACL that the URL names, which must exist exactly so. ACLs are deleted by a filter, so a URL with the
/// code for "any" in a field could otherwise delete many.
async fn acl_in_url(visit: &Visit) -> ConsoleResult<AccessControlEntry> {
    let missing = || Problem::not_found("There is no such ACL.");
    let code = |name| visit.query.number::<i8>(name)?.ok_or_else(missing);
    let acl = AccessControlEntry {
        resource_type: code("type")?,
        resource_name: visit.query.required("name")?.into(),
        pattern_type: code("pattern")?,
        principal: visit.query.required("principal")?.into(),
        host: visit.query.required("host")?.into(),
        operation: code("operation")?,
        permission_type: code("permission")?,
    };
    let found = visit
        .cluster
        .describe_acls(filter_of(&acl))
        .await
        .explain_denial(&[Need::Cluster(Describe)])?;
    if found.len() == 1 && found.contains(&acl) {
        Ok(acl)
    } else {
        Err(missing())
    }
}

pub(super) async fn preview(visit: &Visit) -> ConsoleResult {
    let acl = acl_in_url(visit).await?;
    let form = forms::post(
        visit,
        &deletion_link(&acl),
        html! {
            (widgets::facts(&[
                ("Principal", text::name(&acl.principal)),
                ("Permission", permission(&acl)),
                ("Operation", html! { (in_words(operation_name(acl.operation))) }),
                ("Resource", resource(&acl)),
                ("Host", text::name(&acl.host)),
            ]))
            (widgets::notice(Tone::Warn, html! {
                @if acl.permission_type == codes::ALLOW {
                    "The principal loses this permission, unless another ACL gives it."
                }
                @else { "The principal gains this permission if another ACL allows it." }
                " With " code { "allow.everyone.if.no.acl.found" } ", a resource without ACLs is open to all."
            }))
            (forms::confirm("Delete the ACL", &Link::to(ACLS.path)))
        },
    );
    Ok(form_page(ACLS, "Delete this ACL?", form).into())
}

pub(super) async fn delete(visit: &Visit) -> ConsoleResult {
    let acl = acl_in_url(visit).await?;
    visit
        .cluster
        .delete_acls(&[filter_of(&acl)])
        .await
        .explain_denial(&[Need::Cluster(Alter)])?;
    // This waits briefly for all nodes to apply the change, so that the next page shows it.
    visit.cluster.settle().await;
    Ok(Reply::Done(
        Link::to(ACLS.path),
        format!("The ACL of {} was deleted.", acl.principal),
    ))
}
