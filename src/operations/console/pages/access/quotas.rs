//! The quotas of users, client ids and IP addresses.
//!
//! A page's URL and its form name each part of an entity as in `user=NAME`, or its default as in
//! `user-default=on`.

use futures_util::future::try_join_all;
use maud::{Html, html};

use super::{QUOTAS, form_page, list_page, matches_user, user_name};
use crate::fields::{self, Fields};
use crate::link::Link;
use crate::pages::confirmation;
use crate::pages::refusal::{ExplainDenial, Need};
use crate::reply::{ConsoleResult, Problem, Reply};
use crate::view::lists::Listing;
use crate::view::table::{Key, TableColumn, sort_keys};
use crate::view::{Tone, forms, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::admin::quotas::{EntityQuotas, QuotaMatch};
use kavka_concepts::client_quotas::{
    CLIENT_ID, CONNECTION_CREATION_RATE, CONSUMER_BYTE_RATE, CONTROLLER_MUTATION_RATE, ClientQuotaEntity, IP,
    PRODUCER_BYTE_RATE, REQUEST_PERCENTAGE, USER,
};
use kavka_security::acl::AclOperation::{AlterConfigs, DescribeConfigs};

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

/// The entity that a URL names, with its names unchanged. In an entity, the name `None` is the default.
fn entity_in_url(query: &Fields) -> ClientQuotaEntity {
    let name_of = |part: &str| match query.exact(part) {
        Some(name) => Some(Some(name.to_owned())),
        None => query.exact(&default_field(part)).map(|_| None),
    };
    ClientQuotaEntity::from_iter(
        PARTS
            .iter()
            .filter_map(|(part, _)| Some(((*part).to_owned(), name_of(part)?))),
    )
}

/// The entity that was typed. The brokers take any name literally, and would limit nobody for one that is
/// spelled as in an ACL.
fn entity_in_form(form: &Fields) -> ConsoleResult<ClientQuotaEntity> {
    let mut entity = ClientQuotaEntity::new();
    for (part, _) in PARTS {
        let typed = form
            .text(part)
            .map(|name| if part == USER { user_name(name) } else { name });
        let refuse = |reason: &str| Err(Problem::invalid(reason).at(part));
        let name = match (typed, form.exact(&default_field(part)).is_some()) {
            (None, false) => continue,
            (None, true) | (Some("*" | "<default>"), _) => None,
            (Some(_), true) => return refuse("Give a name or choose the default, not both."),
            (Some(name), false) if name.is_empty() || name.ends_with('*') => {
                return refuse("A quota takes one whole name. The default applies to all without a quota.");
            }
            (Some(name), false) => Some(name.to_owned()),
        };
        entity.insert(part.to_owned(), name);
    }
    if entity.is_empty() {
        return Err(
            Problem::invalid("Name a user, a client id or an IP address, or choose a default.").at(USER),
        );
    }
    if entity.len() > 1 && entity.contains_key(IP) {
        return Err(Problem::invalid("An IP address cannot be combined with a user or a client id.").at(IP));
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

fn subject(entity: &ClientQuotaEntity) -> Html {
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

/// As in "the user app and the default client-id".
fn in_words(entity: &ClientQuotaEntity) -> String {
    let parts = PARTS.iter().filter_map(|(part, _)| {
        Some(match entity.get(*part)? {
            Some(name) => format!("the {part} {name}"),
            None => format!("the default {part}"),
        })
    });
    Vec::from_iter(parts).join(" and ")
}

fn unit_of(key: &str) -> &'static str {
    let found = UNITS.iter().find(|(each, _)| *each == key);
    found.map_or("", |(_, unit)| unit)
}

fn limit(key: &str, value: f64) -> Html {
    html! { (digits(value)) " " span.muted { (unit_of(key)) } }
}

fn digits(value: f64) -> String {
    let is_whole = value.is_finite() && value.fract() == 0.0;
    if is_whole {
        text::number(value)
    } else {
        value.to_string()
    }
}

pub(super) async fn list(visit: &Visit) -> ConsoleResult {
    let ask = async |parts: &[&str]| {
        let filter = Vec::from_iter(parts.iter().map(|part| (*part, QuotaMatch::Any)));
        visit.cluster.describe_quotas(&filter).await
    };
    let list = try_join_all(ENTITY_TYPES.map(ask)).await.map(|mut lists| {
        for list in &mut lists {
            list.sort_by(|a, b| a.entity.cmp(&b.entity));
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

fn table(visit: &Visit, mut all: Vec<EntityQuotas>) -> Html {
    let listing = Listing::of(&visit.here, &visit.query);
    all.retain(|quotas| {
        quotas.entity.iter().any(|(part, name)| match name {
            Some(name) if part == USER => matches_user(&listing, name),
            _ => listing.matches(name.as_deref().unwrap_or("default")),
        })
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
        .card.wrapping {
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

/// If the URL names an entity, the form sets a quota of that one. Otherwise it asks for the entity too.
pub(super) async fn form(visit: &Visit) -> ConsoleResult {
    let typed = |name: &str| visit.typed(name);
    let entity = entity_in_url(&visit.query);
    // The key in the URL names the quota that may be replaced.
    let key = visit
        .query
        .exact("key")
        .map(|key| ("key".to_owned(), key.to_owned()));
    let options = UNITS.map(|(key, _)| (key, key));
    let hint = "For each broker and second. Bytes may be written like 10MB.";
    let form = forms::post(
        visit,
        &link("quota-set", &entity).with_all(key),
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
    Ok(form_page(QUOTAS, "Set a quota", form).into())
}

/// Reads a limit, which must be above 0. It may have the unit with which the list shows it, or the sign of
/// that unit. A rate of bytes may also be a size, as in `10MB`.
fn value_of(key: &str, typed: &str) -> Option<f64> {
    let sign = if key == REQUEST_PERCENTAGE { "%" } else { "/s" };
    let amount = typed.strip_suffix(unit_of(key)).or(typed.strip_suffix(sign));
    let amount = amount.unwrap_or(typed).trim_end();
    let value = match fields::number::<f64>(amount) {
        Some(number) => number,
        None if key.ends_with("byte_rate") => fields::bytes(amount)? as f64,
        None => return None,
    };
    (value.is_finite() && value > 0.0).then_some(value)
}

pub(super) async fn set(visit: &Visit) -> ConsoleResult {
    // The form has fields for the entity only if the URL names none.
    let mut entity = entity_in_url(&visit.query);
    let replaceable_key = visit.query.exact("key").filter(|_| !entity.is_empty());
    if entity.is_empty() {
        entity = entity_in_form(&visit.form)?;
    }
    let key = visit.form.required("key")?;
    if entity.contains_key(IP) != (key == CONNECTION_CREATION_RATE) {
        let reason = match entity.contains_key(IP) {
            true => format!("Choose {CONNECTION_CREATION_RATE}, the only quota that an IP address takes."),
            false => format!("Choose another quota, because {key} is only for IP addresses."),
        };
        return Err(Problem::invalid(reason).at("key"));
    }
    let (unit, whose) = (unit_of(key), in_words(&entity));
    let advice = format!("Give a number above 0, in {unit}.");
    let value = visit
        .form
        .parsed("value", &advice, |typed| value_of(key, typed))?;
    let value = value.ok_or_else(|| Problem::invalid(advice).at("value"))?;
    let present = quotas_of(visit, &entity).await?;
    if let Some((_, present)) = present.iter().find(|(each, _)| each == key)
        && replaceable_key != Some(key)
    {
        let reason = format!(
            "{key} of {whose} is {} {unit} already. \"Change\" in the list of quotas replaces it.",
            digits(*present)
        );
        return Err(Problem::invalid(reason).at("key"));
    }
    visit
        .cluster
        .alter_quotas(&entity, &[(key, Some(value))])
        .await
        .explain_denial(&[Need::Cluster(AlterConfigs)])?;
    // This waits briefly for all nodes to apply the change, so that the next page shows it.
    visit.cluster.settle().await;
    let done = format!("{key} of {whose} was set to {} {unit}.", digits(value));
    Ok(Reply::Done(Link::to(QUOTAS.path), done))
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
    let (entity, key) = (entity_in_url(&visit.query), visit.query.required("key")?);
    let missing = || Problem::not_found("There is no such quota.");
    if entity.is_empty() {
        return Err(missing());
    }
    let found = quotas_of(visit, &entity)
        .await?
        .into_iter()
        .find(|(each, _)| each == key);
    let (key, value) = found.ok_or_else(missing)?;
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
            assert_eq!(entity_in_url(&query), entity);
        }
    }

    #[test]
    fn a_limit_is_a_positive_number() {
        assert_eq!(value_of(PRODUCER_BYTE_RATE, "1MiB"), Some(1_048_576.0));
        for (key, unit) in UNITS {
            assert_eq!(value_of(key, &format!("{} {unit}", digits(2e5))), Some(2e5));
        }
        assert_eq!(
            ["1MiB", "0", "NaN", "inf"].map(|typed| value_of(REQUEST_PERCENTAGE, typed)),
            [None; 4]
        );
    }
}
