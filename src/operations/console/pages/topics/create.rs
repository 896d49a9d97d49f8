//! The form for a new topic.

use std::collections::BTreeMap;

use maud::html;

use crate::fields::Fields;
use crate::link::Link;
use crate::pages::refusal::{ExplainDenial, Need};
use crate::reply::{ConsoleResult, Problem, Reply};
use crate::view::{Page, forms};
use crate::visit::Visit;
use kavka_cluster_client::admin::topics::NewTopic;
use kavka_security::acl::AclOperation::Create;

const COMMON_CONFIGS: [&str; 3] = ["cleanup.policy", "retention.ms", "min.insync.replicas"];
const POLICIES: [(&str, &str); 4] = [
    ("", "Default"),
    ("delete", "Delete old records"),
    ("compact", "Compact by key"),
    ("compact,delete", "Compact and delete"),
];
const RETENTIONS: [(&str, &str); 6] = [
    ("", "Default"),
    ("3600000", "1 hour"),
    ("86400000", "1 day"),
    ("604800000", "7 days"),
    ("2592000000", "30 days"),
    ("-1", "Forever"),
];

pub(super) async fn form(visit: &Visit) -> ConsoleResult {
    Ok(page(visit).into())
}

fn page(visit: &Visit) -> Page {
    let sent = |name: &str| visit.form.exact(name);
    let number = |label, hint, name: &str| {
        let input = html! { input name=(name) value=[sent(name)] inputmode="numeric" placeholder="Default"; };
        forms::field(label, hint, input)
    };
    let choice = |label, name: &str, options: &[(&str, &str)]| {
        forms::field(label, Some(name), forms::select(name, options, sent(name)))
    };
    // A browser drops a line end at the start of a text area, so the area begins with a spare one.
    let fields = html! {
        (forms::field("Name", Some("Letters, digits, dots, underscores and hyphens."), html! {
            input name="name" value=[sent("name")] maxlength="249" autocomplete="off" spellcheck="false"
                required autofocus;
        }))
        .row {
            (number("Partitions", Some("More can be added later, but none removed."), "partitions"))
            (number("Replication factor", Some("At most the number of brokers."), "replication-factor"))
        }
        .row {
            (choice("Cleanup", "cleanup.policy", &POLICIES))
            (choice("Retention", "retention.ms", &RETENTIONS))
            (number("Minimum in-sync replicas", Some("min.insync.replicas"), "min.insync.replicas"))
        }
        (forms::field("Further configs", Some("One key=value on each line."), html! {
            textarea name="configs" rows="3" spellcheck="false" { "\n" (sent("configs").unwrap_or_default()) }
        }))
        (forms::submit("Create the topic", &Link::to("topics")))
    };
    let form = forms::post(visit, &Link::to("topic-create"), fields);
    Page::new("Create a topic", html! { .card.narrow { .padded { (form) } } })
        .under(Link::to("topics"), "Topics")
}

pub(super) async fn create(visit: &Visit) -> ConsoleResult {
    let attempt = async {
        let topic = new_topic(&visit.form)?;
        visit
            .cluster
            .create_topic(&topic)
            .await
            .explain_denial(&[Need::Topic(Create, &topic.name)])?;
        visit.cluster.settle().await;
        Ok(Reply::Done(
            Link::topic(&topic.name),
            format!("The topic {} was created.", topic.name),
        ))
    };
    attempt
        .await
        .or_else(|problem| Ok(page(visit).failed(problem).into()))
}

fn new_topic(form: &Fields) -> ConsoleResult<NewTopic> {
    let name = form
        .text("name")
        .ok_or_else(|| Problem::invalid("The topic needs a name."))?;
    let partitions = form.number::<i32>("partitions")?;
    let replication_factor = form.number::<i16>("replication-factor")?;
    if partitions.is_some_and(|count| count < 1) || replication_factor.is_some_and(|factor| factor < 1) {
        return Err(Problem::invalid(
            "A topic needs at least one partition and one replica.",
        ));
    }
    Ok(NewTopic {
        name: name.to_owned(),
        partitions,
        replication_factor,
        assignment: Vec::new(),
        configs: configs_of(form)?,
    })
}

/// The configs that have fields of their own, and those on the lines of the text area.
fn configs_of(form: &Fields) -> ConsoleResult<BTreeMap<String, String>> {
    let mut configs = BTreeMap::new();
    for key in COMMON_CONFIGS {
        if let Some(value) = form.text(key) {
            configs.insert(key.to_owned(), value.to_owned());
        }
    }
    let lines = form.text("configs").unwrap_or_default().lines().map(str::trim);
    for line in lines.filter(|line| !line.is_empty()) {
        let malformed = || Problem::invalid(format!("The line \"{line}\" is not of the form key=value."));
        let pair = line.split_once('=').filter(|(key, _)| !key.is_empty());
        let (key, value) = pair.ok_or_else(malformed)?;
        let key = key.trim();
        let earlier = configs.insert(key.to_owned(), value.trim().to_owned());
        if earlier.is_some() {
            return Err(Problem::invalid(format!("The config {key} is given twice.")));
        }
    }
    Ok(configs)
}

#[cfg(test)]
mod create_test {
    use super::*;

    #[test]
    fn configs_come_from_the_fields_and_the_lines_but_only_once() {
        let read = |form: &str| new_topic(&Fields::parse(form.as_bytes()));
        let topic = read("name=a&partitions=&retention.ms=-1&configs=x+%3D+y%3Dz%0D%0A%0D%0A").unwrap();
        assert_eq!(
            format!("{:?} {:?}", topic.partitions, topic.configs),
            r#"None {"retention.ms": "-1", "x": "y=z"}"#
        );
        for form in [
            "name=",
            "name=a&partitions=-1",
            "name=a&configs=x",
            "name=a&retention.ms=1&configs=retention.ms=2",
        ] {
            assert!(read(form).is_err(), "{form}");
        }
    }
}
