//! The quotas of users, client ids and IP addresses.
//!
//! The *parts* of an entity are its user, client id or IP address. A page's URL and its form name a part as
//! `user=NAME`, or its default as `user-default=on`.

use futures_util::future::try_join_all;
use maud::{Markup, html};

use super::{QUOTAS, form_page, list_page};
use crate::cluster_client::admin::quotas::{EntityQuotas, QuotaMatch};
use crate::common::client_quotas::{
    CLIENT_ID, CONNECTION_CREATION_RATE, CONSUMER_BYTE_RATE, CONTROLLER_MUTATION_RATE, ClientQuotaEntity, IP,
    PRODUCER_BYTE_RATE, REQUEST_PERCENTAGE, USER,
};
use crate::console::fields::Fields;
use crate::console::link::Link;
use crate::console::pages::confirmation;
use crate::console::pages::refusal::{Need, Needing};
use crate::console::reply::{ConsoleResult, Problem, Reply};
use crate::console::view::lists::Listing;
use crate::console::view::table::{Key, keys};
use crate::console::view::{Page, Tone, forms, text, widgets};
use crate::console::visit::Visit;
use crate::security::acl::AclOperation::{AlterConfigs, DescribeConfigs};
use crate::stable_sort::StableSort;
use crate::tools::shell::units::parse_bytes;

const PARTS: [(&str, &str); 3] = [(USER, "User"), (CLIENT_ID, "Client id"), (IP, "IP address")];
const ENTITY_TYPES: [&[&str]; 4] = [&[USER], &[USER, CLIENT_ID], &[CLIENT_ID], &[IP]];
/// Each quota with its unit.
const KEYS: [(&str, &str); 5] = [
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
    entity
        .iter()
        .fold(Link::to(path), |link, (part, name)| match name {
            Some(name) => link.with(part, name),
            None => link.with(&default_field(part), "on"),
        })
}

/// `name_of` reads a name: unchanged from a URL, and trimmed from a form.
fn entity_of(
    fields: &Fields,
    name_of: for<'a> fn(&'a Fields, &str) -> Option<&'a str>,
) -> ConsoleResult<ClientQuotaEntity> {
    let mut entity = ClientQuotaEntity::new();
    for (part, _) in PARTS {
        match (name_of(fields, part), fields.exact(&default_field(part))) {
            (None, None) => {}
            (Some(_), Some(_)) => {
                return Err(Problem::invalid(format!(
                    "Name a {part} or its default, not both."
                )));
            }
            (name, _) => drop(entity.insert(part.to_owned(), name.map(str::to_owned))),
        }
    }
    match entity.len() {
        0 => Err(Problem::invalid(
            "Name a user, a client id or an IP address, or choose a default.",
        )),
        2.. if entity.contains_key(IP) => {
            Err(Problem::invalid("An IP address goes with no user or client id."))
        }
        _ => Ok(entity),
    }
}

fn subject(entity: &ClientQuotaEntity) -> Markup {
    html! {
        @for (label, name) in PARTS.iter().filter_map(|(part, label)| Some((label, entity.get(*part)?))) {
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
    let unit = KEYS
        .iter()
        .find(|(it, _)| *it == key)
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
        lists
            .iter_mut()
            .for_each(|list| list.stable_sort_by(|a, b| a.entity.cmp(&b.entity)));
        table(visit, lists.concat())
    });
    list_page(
        visit,
        QUOTAS,
        Some(("quota-set", "Set a quota")),
        list.needing(&[Need::Cluster(DescribeConfigs)]),
    )
}

fn table(visit: &Visit, mut all: Vec<EntityQuotas>) -> Markup {
    let listing = Listing::of(&visit.here, &visit.query);
    all.retain(|it| {
        it.entity
            .values()
            .any(|name| listing.matches(name.as_deref().unwrap_or("default")))
    });
    let rows = all
        .iter()
        .flat_map(|it| it.values.iter().map(|(key, value)| (&it.entity, key, *value)));
    let keys = |&(entity, key, value): &(&ClientQuotaEntity, &String, f64)| {
        let parts = PARTS
            .iter()
            .filter_map(|(part, label)| Some([*label, entity.get(*part)?.as_deref().unwrap_or("")]));
        keys![
            Vec::from_iter(parts.flatten()).join(" "),
            key,
            value,
            Key::Unknown
        ]
    };
    let row = |&(entity, key, value): &(&ClientQuotaEntity, &String, f64)| {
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
    html! {
        (listing.search_form("Search users, client ids and IPs", &[], html! {}))
        .card {
            @if !all.is_empty() {
                (visit.table(["For", "Quota", "#Limit on each broker", "#"]).paged(rows.collect(), keys, row))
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

fn page(visit: &Visit) -> Page {
    let typed = |name: &str| visit.form.exact(name).or(visit.query.exact(name));
    let entity = entity_of(&visit.query, Fields::exact).unwrap_or_default();
    let keys = KEYS.map(|(key, _)| (key, key));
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
                    "Give a user, a client id, both, or an IP address. A default holds for all without a "
                    "quota."
                }
            } @else { div { (subject(&entity)) } }
            .row {
                (forms::field("Quota", Some("An IP address takes only connection_creation_rate."),
                    forms::select("key", &keys, typed("key"))))
                (forms::field("Limit", Some(hint), html! {
                    input name="value" value=[typed("value")] required;
                }))
            }
            (forms::submit("Set the quota", &Link::to(QUOTAS.0)))
        },
    );
    form_page(QUOTAS, "Set a quota", form)
}

fn value_of(key: &str, typed: &str) -> Option<f64> {
    let bytes = || {
        parse_bytes(typed)
            .filter(|_| key.ends_with("byte_rate"))
            .map(|it| it as f64)
    };
    typed
        .parse()
        .ok()
        .or_else(bytes)
        .filter(|it: &f64| it.is_finite() && *it > 0.0)
}

pub(super) async fn set(visit: &Visit) -> ConsoleResult {
    let setting = async {
        let entity =
            entity_of(&visit.query, Fields::exact).or_else(|_| entity_of(&visit.form, Fields::text))?;
        let key = visit.form.required("key")?;
        let value = visit.form.text("value").and_then(|typed| value_of(key, typed));
        let value = value.ok_or_else(|| Problem::invalid("The limit must be a number above 0."))?;
        // Like `kavka configs`, this changes no quota for a user who may not describe it.
        quotas_of(visit, &entity).await?;
        visit
            .cluster
            .alter_quotas(&entity, &[(key, Some(value))])
            .await
            .needing(&[Need::Cluster(AlterConfigs)])?;
        visit.cluster.settle().await;
        Ok(Reply::Done(Link::to(QUOTAS.0), format!("{key} was set.")))
    };
    setting
        .await
        .or_else(|problem| Ok(page(visit).failed(problem).into()))
}

async fn quotas_of(visit: &Visit, entity: &ClientQuotaEntity) -> ConsoleResult<Vec<(String, f64)>> {
    let parts = entity.iter();
    let filter = parts.map(|(part, name)| {
        (
            &**part,
            name.as_deref().map_or(QuotaMatch::Default, QuotaMatch::Name),
        )
    });
    let found = visit
        .cluster
        .describe_quotas(&Vec::from_iter(filter))
        .await
        .needing(&[Need::Cluster(DescribeConfigs)])?;
    Ok(found.into_iter().flat_map(|it| it.values).collect())
}

/// The quota that the URL names: its entity, its key and its present value.
async fn named(visit: &Visit) -> ConsoleResult<(ClientQuotaEntity, String, f64)> {
    let (entity, key) = (
        entity_of(&visit.query, Fields::exact)?,
        visit.query.required("key")?,
    );
    let found = quotas_of(visit, &entity)
        .await?
        .into_iter()
        .find(|(it, _)| it == key);
    let (key, value) = found.ok_or_else(|| Problem::not_found("There is no such quota."))?;
    Ok((entity, key, value))
}

/// Asks whether to delete a quota. The form carries the value that it shows, and `delete` refuses if that has
/// changed since.
pub(super) async fn preview(visit: &Visit) -> ConsoleResult {
    let (entity, key, value) = named(visit).await?;
    let form = forms::post(
        visit,
        &link("quota-delete", &entity).with("key", &key),
        html! {
            (widgets::facts(&[("For", subject(&entity)), ("Quota", text::name(&key)),
                ("Limit", limit(&key, value))]))
            (widgets::notice(Tone::Warn, html! {
                "The next quota that matches then holds, such as a default. Without one, there is no limit."
            }))
            (confirmation::seen(value.to_bits()))
            (forms::confirm("Delete the quota", &Link::to(QUOTAS.0)))
        },
    );
    Ok(form_page(QUOTAS, "Delete this quota?", form).into())
}

pub(super) async fn delete(visit: &Visit) -> ConsoleResult {
    let (entity, key, value) = named(visit).await?;
    confirmation::require_unchanged(&visit.form, value.to_bits())?;
    visit
        .cluster
        .alter_quotas(&entity, &[(&key, None)])
        .await
        .needing(&[Need::Cluster(AlterConfigs)])?;
    visit.cluster.settle().await;
    Ok(Reply::Done(Link::to(QUOTAS.0), format!("{key} was deleted.")))
}

#[cfg(test)]
mod quotas_test {
    use super::*;

    proptest::proptest! {
        #[test]
        fn an_entity_comes_back_from_its_address(user: Option<String>, client: Option<String>) {
            let entity = ClientQuotaEntity::from([(USER.to_owned(), user), (CLIENT_ID.to_owned(), client)]);
            let address = link("", &entity).to_string();
            let query = Fields::parse(address.trim_start_matches("./?").as_bytes());
            assert_eq!(entity_of(&query, Fields::exact), Ok(entity));
        }
    }

    #[test]
    fn a_limit_is_a_positive_number() {
        assert_eq!(value_of(PRODUCER_BYTE_RATE, "1MiB"), Some(1_048_576.0));
        assert_eq!(
            ["1MiB", "0", "NaN", "inf"].map(|it| value_of(REQUEST_PERCENTAGE, it)),
            [None; 4]
        );
    }
}
