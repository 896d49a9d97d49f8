//! The quotas of users, client ids and IP addresses.
//!
//! A page's URL and its form name each part of an entity as in `user=NAME`, or its default as in
//! `user-default=on`.

use futures_util::future::try_join_all;
use maud::{Markup, html};

use super::{QUOTAS, form_page, list_page};
use crate::fields::Fields;
use crate::link::Link;
use crate::pages::confirmation;
use crate::pages::refusal::{ExplainDenial, Need};
use crate::reply::{ConsoleResult, Problem, Reply};
use crate::view::lists::Listing;
use crate::view::table::{Key, TableColumn, sort_keys};
use crate::view::{Page, Tone, forms, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::admin::quotas::{EntityQuotas, QuotaMatch};
use kavka_collections::stable_sort::StableSort;
use kavka_concepts::client_quotas::{
    CLIENT_ID, CONNECTION_CREATION_RATE, CONSUMER_BYTE_RATE, CONTROLLER_MUTATION_RATE, ClientQuotaEntity, IP,
    PRODUCER_BYTE_RATE, REQUEST_PERCENTAGE, USER,
};
use kavka_security::acl::AclOperation::{AlterConfigs, DescribeConfigs};
use kavka_shell::units::parse_bytes;

/// Each part with its label.
const PARTS: [(&str, &str); 3] = [(USER, "User"), (CLIENT_ID, "Client id"), (IP, "IP address")];
/// The combinations of parts that an entity can have.
const ENTITY_TYPES: [&[&str]; 4] = [&[USER], &[USER, CLIENT_ID], &[CLIENT_ID], &[IP]];
/// The key of each quota, with its unit.
const UNITS: [(&str, &str); 5] = [
    (PRODUCER_BYTE_RATE, "bytes/s"),
    (CONSUMER_BYTE_RATE, "bytes/s"),
    (REQUEST_PERCENTAGE, "% of a thread"),
    (CONTROLLER_MUTATION_RATE, "partitions/s"),
    (CONNECTION_CREATION_RATE, "connections/s"),
];

fn default_field(part: &str) -> String {
    format!("{part}-default")
}

fn link(path: &'static str, entity: &ClientQuotaEntity) -> Link {
    let mut link = Link::to(path);
    for (part, name) in entity {
        link = match name {
            Some(name) => link.with(part, name),
            None => link.with(&default_field(part), "on"),
        };
    }
    link
}

/// `name_of` reads a name: unchanged from a URL, and trimmed from a form.
fn entity_of(
    fields: &Fields,
    name_of: for<'a> fn(&'a Fields, &str) -> Option<&'a str>,
) -> ConsoleResult<ClientQuotaEntity> {
    let mut entity = ClientQuotaEntity::new();
    for (part, _) in PARTS {
        let name = name_of(fields, part);
        let is_default = fields.exact(&default_field(part)).is_some();
        if name.is_some() && is_default {
            return Err(Problem::invalid(format!(
                "Name a {part} or its default, not both."
            )));
        }
        if name.is_some() || is_default {
            // In an entity, the name `None` stands for the default.
            entity.insert(part.to_owned(), name.map(str::to_owned));
        }
    }
    if entity.is_empty() {
        return Err(Problem::invalid(
            "Name a user, a client id or an IP address, or choose a default.",
        ));
    }
    if entity.len() > 1 && entity.contains_key(IP) {
        return Err(Problem::invalid(
            "An IP address cannot be combined with a user or a client id.",
        ));
    }
    Ok(entity)
}

/// The label and the name of each part that the entity has.
fn labelled_parts(entity: &ClientQuotaEntity) -> Vec<(&'static str, Option<&str>)> {
    let mut parts = Vec::new();
    for (part, label) in PARTS {
        if let Some(name) = entity.get(part) {
            parts.push((label, name.as_deref()));
        }
    }
    parts
}

fn subject(entity: &ClientQuotaEntity) -> Markup {
    html! {
        @for (label, name) in labelled_parts(entity) {
            div {
                span.muted { (label) } " "
                @match name {
                    Some(name) => (text::name(name)), None => (widgets::badge(Tone::Plain, "default")),
                }
            }
        }
    }
}

fn limit(key: &str, value: f64) -> Markup {
    let unit = UNITS
        .iter()
        .find(|(each, _)| *each == key)
        .map_or("", |(_, unit)| unit);
    let is_whole = value.is_finite() && value.fract() == 0.0;
    html! { @if is_whole { (text::number(value)) } @else { (value) } " " span.muted { (unit) } }
}

pub(super) async fn list(visit: &Visit) -> ConsoleResult {
    let ask = async |parts: &[&str]| {
        let filter = Vec::from_iter(parts.iter().map(|part| (*part, QuotaMatch::Any)));
        visit.cluster.describe_quotas(&filter).await
    };
    let list = try_join_all(ENTITY_TYPES.map(ask)).await.map(|mut lists| {
        for list in &mut lists {
            list.stable_sort_by(|a, b| a.entity.cmp(&b.entity));
        }
        table(visit, lists.concat())
    });
    list_page(
        visit,
        QUOTAS,
        Some(("quota-set", "Set a quota")),
        list.explain_denial(&[Need::Cluster(DescribeConfigs)]),
    )
}

/// Each quota of an entity has a row of its own.
struct QuotaRow<'a> {
    entity: &'a ClientQuotaEntity,
    key: &'a String,
    value: f64,
}

fn table(visit: &Visit, mut all: Vec<EntityQuotas>) -> Markup {
    let listing = Listing::of(&visit.here, &visit.query);
    all.retain(|quotas| {
        let mut names = quotas.entity.values();
        names.any(|name| listing.matches(name.as_deref().unwrap_or("default")))
    });
    let mut rows = Vec::new();
    for quotas in &all {
        for (key, value) in &quotas.values {
            rows.push(QuotaRow {
                entity: &quotas.entity,
                key,
                value: *value,
            });
        }
    }
    let keys = |&QuotaRow { entity, key, value }: &QuotaRow<'_>| {
        let parts = labelled_parts(entity).into_iter();
        let words = parts.flat_map(|(label, name)| [label, name.unwrap_or_default()]);
        sort_keys![Vec::from_iter(words).join(" "), key, value, Key::NOT_SORTABLE]
    };
    let row = |&QuotaRow { entity, key, value }: &QuotaRow<'_>| {
        html! {
            tr {
                td.wide { (subject(entity)) }
                td { (text::name(key)) }
                td.number { (limit(key, value)) }
                td.number {
                    @if visit.may_change() {
                        a href=(link("quota-set", entity).with("key", key).with("value", value)) {
                            "Change"
                        }
                        " · "
                        a.danger href=(link("quota-delete", entity).with("key", key)) { "Delete" }
                    }
                }
            }
        }
    };
    let columns = [
        TableColumn::text("For"),
        TableColumn::text("Quota"),
        TableColumn::number("Limit on each broker"),
        TableColumn::actions(),
    ];
    html! {
        (listing.search_form("Search users, client ids and IPs", &[], html! {}))
        .card {
            @if !all.is_empty() {
                (visit.table(columns).paged(rows, keys, row))
            } @else if listing.is_searching() {
                (widgets::empty("No quota matches", html! {}))
            } @else {
                (widgets::empty("No quotas yet", html! {
                    p { "A quota slows down a client that takes more than its share of a broker." }
                }))
            }
        }
    }
}

pub(super) async fn form(visit: &Visit) -> ConsoleResult {
    Ok(page(visit).into())
}

/// If the URL names an entity, the form sets a quota of that one. Otherwise it asks for the entity too.
fn page(visit: &Visit) -> Page {
    let typed = |name: &str| visit.form.exact(name).or(visit.query.exact(name));
    let entity = entity_of(&visit.query, Fields::exact).unwrap_or_default();
    let options = UNITS.map(|(key, _)| (key, key));
    let hint = "For each broker and second. Bytes may be written like 10MB.";
    let form = forms::post(
        visit,
        &link("quota-set", &entity),
        html! {
            @if entity.is_empty() {
                .row {
                    @for (part, label) in PARTS {
                        @let default = default_field(part);
                        .field {
                            (forms::field(label, None, html! {
                                input name=(part) value=[typed(part)] spellcheck="false";
                            }))
                            label.check {
                                input type="checkbox" name=(default)
                                    checked[typed(&default).is_some()];
                                "the default"
                            }
                        }
                    }
                }
                p.muted {
                    "Give a user, a client id, both, or an IP address. A default applies to all without a "
                    "quota."
                }
            } @else { div { (subject(&entity)) } }
            .row {
                (forms::field("Quota", Some("An IP address takes only connection_creation_rate."),
                    forms::select("key", &options, typed("key"))))
                (forms::field("Limit", Some(hint), html! {
                    input name="value" value=[typed("value")] required;
                }))
            }
            (forms::submit("Set the quota", &Link::to(QUOTAS.path)))
        },
    );
    form_page(QUOTAS, "Set a quota", form)
}

/// Reads a limit, which must be above 0. A rate of bytes may also have a unit, as in `10MB`.
fn value_of(key: &str, typed: &str) -> Option<f64> {
    let value = match typed.parse::<f64>() {
        Ok(number) => number,
        Err(_) if key.ends_with("byte_rate") => parse_bytes(typed)? as f64,
        Err(_) => return None,
    };
    (value.is_finite() && value > 0.0).then_some(value)
}

/// If the quota cannot be set, the form is shown again, with the reason and with what was typed.
pub(super) async fn set(visit: &Visit) -> ConsoleResult {
    match set_quota(visit).await {
        Ok(reply) => Ok(reply),
        Err(problem) => Ok(page(visit).failed(problem).into()),
    }
}

async fn set_quota(visit: &Visit) -> ConsoleResult {
    // The form has fields for the entity only if the URL names none.
    let entity = entity_of(&visit.query, Fields::exact).or_else(|_| entity_of(&visit.form, Fields::text))?;
    let key = visit.form.required("key")?;
    let value = visit.form.text("value").and_then(|typed| value_of(key, typed));
    let value = value.ok_or_else(|| Problem::invalid("The limit must be a number above 0."))?;
    // Only a failure matters here: like `kavka configs`, this changes no quota that the user may not read.
    quotas_of(visit, &entity).await?;
    visit
        .cluster
        .alter_quotas(&entity, &[(key, Some(value))])
        .await
        .explain_denial(&[Need::Cluster(AlterConfigs)])?;
    // This waits briefly for all nodes to apply the change, so that the next page shows it.
    visit.cluster.settle().await;
    Ok(Reply::Done(Link::to(QUOTAS.path), format!("{key} was set.")))
}

async fn quotas_of(visit: &Visit, entity: &ClientQuotaEntity) -> ConsoleResult<Vec<(String, f64)>> {
    let filter = entity.iter().map(|(part, name)| match name {
        Some(name) => (part.as_str(), QuotaMatch::Name(name.as_str())),
        None => (part.as_str(), QuotaMatch::Default),
    });
    let found = visit
        .cluster
        .describe_quotas(&Vec::from_iter(filter))
        .await
        .explain_denial(&[Need::Cluster(DescribeConfigs)])?;
    Ok(found.into_iter().flat_map(|quotas| quotas.values).collect())
}

/// The quota that the URL names: its entity, its key and its present value.
async fn quota_in_url(visit: &Visit) -> ConsoleResult<(ClientQuotaEntity, String, f64)> {
    let (entity, key) = (
        entity_of(&visit.query, Fields::exact)?,
        visit.query.required("key")?,
    );
    let found = quotas_of(visit, &entity)
        .await?
        .into_iter()
        .find(|(each, _)| each == key);
    let (key, value) = found.ok_or_else(|| Problem::not_found("There is no such quota."))?;
    Ok((entity, key, value))
}

/// Asks whether to delete a quota. The form carries the value that it shows, and `delete` refuses if that has
/// changed since.
pub(super) async fn preview(visit: &Visit) -> ConsoleResult {
    let (entity, key, value) = quota_in_url(visit).await?;
    let form = forms::post(
        visit,
        &link("quota-delete", &entity).with("key", &key),
        html! {
            (widgets::facts(&[("For", subject(&entity)), ("Quota", text::name(&key)),
                ("Limit", limit(&key, value))]))
            (widgets::notice(Tone::Warn, html! {
                "The next quota that matches then applies, such as a default. Without one, there is no limit."
            }))
            (confirmation::seen(value.to_bits()))
            (forms::confirm("Delete the quota", &Link::to(QUOTAS.path)))
        },
    );
    Ok(form_page(QUOTAS, "Delete this quota?", form).into())
}

pub(super) async fn delete(visit: &Visit) -> ConsoleResult {
    let (entity, key, value) = quota_in_url(visit).await?;
    confirmation::require_unchanged(&visit.form, value.to_bits())?;
    visit
        .cluster
        .alter_quotas(&entity, &[(&key, None)])
        .await
        .explain_denial(&[Need::Cluster(AlterConfigs)])?;
    visit.cluster.settle().await;
    Ok(Reply::Done(Link::to(QUOTAS.path), format!("{key} was deleted.")))
}

#[cfg(test)]
mod quotas_test {
    use super::*;

    proptest::proptest! {
        #[test]
        fn an_entity_comes_back_from_its_address(user: Option<String>, client: Option<String>) {
            let entity = ClientQuotaEntity::from([(USER.to_owned(), user), (CLIENT_ID.to_owned(), client)]);
            let address = link("quota-set", &entity).to_string();
            let query = Fields::parse(address.trim_start_matches("./quota-set?").as_bytes());
            assert_eq!(entity_of(&query, Fields::exact), Ok(entity));
        }
    }

    #[test]
    fn a_limit_is_a_positive_number() {
        assert_eq!(value_of(PRODUCER_BYTE_RATE, "1MiB"), Some(1_048_576.0));
        assert_eq!(
            ["1MiB", "0", "NaN", "inf"].map(|typed| value_of(REQUEST_PERCENTAGE, typed)),
            [None; 4]
        );
    }
}
