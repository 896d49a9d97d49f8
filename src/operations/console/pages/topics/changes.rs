//! Adds partitions to a topic, and deletes a topic.
//!
//! Each form carries the topic's id in a hidden field, so that a topic that was created again since is not
//! changed. After a change, `settle` waits until the brokers know of it, so that the next page shows it.

use std::collections::BTreeMap;

use maud::{Markup, html};

use super::groups::{Readers, SEARCH_TIME_MAX};
use super::measures::Measures;
use super::subject::NamedTopic;
use crate::link::Link;
use crate::pages::activity::clients;
use crate::pages::refusal::{self, ExplainDenial, Need};
use crate::reply::{ConsoleResult, Problem, Reply};
use crate::view::{Page, Tone, forms, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::admin::topics::NewPartitions;
use kavka_security::acl::AclOperation::{Alter, Delete};

const NAMED_GROUPS_MAX: usize = 10;

pub(super) async fn growth_form(visit: &Visit) -> ConsoleResult {
    Ok(growth_page(visit, &NamedTopic::of(visit, "name").await?).into())
}

fn growth_page(visit: &Visit, topic: &NamedTopic<'_>) -> Page {
    let count = topic.metadata.partitions.len();
    let hint = format!("The topic has {} now.", text::counted(count, "partition"));
    let fields = html! {
        (topic.id_field())
        (forms::field("Partitions afterwards", Some(&hint), html! {
            input type="number" name="partitions" min=(count + 1) value=[visit.form.exact("partitions")]
                required autofocus;
        }))
        (widgets::notice(Tone::Warn, html! {
            strong { "Keys move." }
            " New records of a key may go to another partition than its earlier ones, "
            "so consumers may see them out of order. Partitions cannot be removed again."
        }))
        (forms::submit("Add partitions", &Link::topic(topic.name)))
    };
    topic.form_page(
        "Add partitions",
        forms::post(visit, &topic.link("topic-grow"), fields),
    )
}

pub(super) async fn grow(visit: &Visit) -> ConsoleResult {
    let topic = NamedTopic::of(visit, "name").await?;
    topic.check_id_field(visit)?;
    add_partitions(visit, &topic)
        .await
        .or_else(|problem| Ok(growth_page(visit, &topic).failed(problem).into()))
}

async fn add_partitions(visit: &Visit, topic: &NamedTopic<'_>) -> ConsoleResult {
    let count = visit.form.number("partitions")?;
    let count = count.ok_or_else(|| Problem::invalid("Say how many partitions the topic shall have."))?;
    let partitions = NewPartitions {
        count,
        assignment: None,
    };
    let wanted = BTreeMap::from([(topic.name, partitions)]);
    let results = visit.cluster.create_partitions(&wanted).await?;
    for result in results.into_values() {
        result.explain_denial(&[Need::Topic(Alter, topic.name)])?;
    }
    visit.cluster.settle().await;
    let done = format!("The topic now has {}.", text::counted(count, "partition"));
    Ok(Reply::Done(Link::topic(topic.name), done))
}

pub(super) async fn deletion_preview(visit: &Visit) -> ConsoleResult {
    Ok(deletion_page(visit, &NamedTopic::of(visit, "name").await?)
        .await
        .into())
}

async fn deletion_page(visit: &Visit, topic: &NamedTopic<'_>) -> Page {
    let all = topic.partitions();
    // The readers are the groups that have committed on the topic. They are searched by ascending id.
    let lowest_group_id = "";
    let (measures, readers, further_losses, users) = tokio::join!(
        Measures::of(visit, &topic.brokers, &all),
        Readers::of(visit, topic, lowest_group_id, SEARCH_TIME_MAX),
        topic.further_losses(visit),
        clients::facts_of_topic(visit, topic.name)
    );
    let mut facts = vec![
        ("Topic", text::name(topic.name)),
        ("Partitions", html! { (text::number(all.len())) }),
        (
            "Records",
            html! { (measures.offsets(&all).number()) span.muted { " (counted by offsets)" } },
        ),
        ("Size on disk", measures.size(&all).bytes()),
        (
            "Groups",
            readers.map_or_else(|_| text::unknown(), |readers| names(&readers)),
        ),
    ];
    facts.extend(users);
    let fields = html! {
        (topic.id_field())
        (widgets::facts(&facts))
        (widgets::notice(Tone::Warn, html! {
            strong { "This cannot be undone." }
            " All records are deleted, with the topic's configs and the offsets that groups have committed \
             on it."
            (further_losses)
        }))
        (forms::field("Type the name of the topic to confirm", None, html! {
            input name="confirm" value=[visit.form.exact("confirm")] autocomplete="off" spellcheck="false"
                required autofocus;
        }))
        (forms::confirm("Delete the topic", &Link::topic(topic.name)))
    };
    topic.form_page(
        "Delete the topic",
        forms::post(visit, &topic.link("topic-delete"), fields),
    )
}

fn names(readers: &Readers) -> Markup {
    html! {
        @for (index, reader) in readers.found.iter().take(NAMED_GROUPS_MAX).enumerate() {
            @if index > 0 { ", " }
            a href=(Link::group(&reader.id)) { (text::name(&reader.id)) }
        }
        @if readers.found.len() > NAMED_GROUPS_MAX {
            " and " (text::number(readers.found.len() - NAMED_GROUPS_MAX)) " more"
        }
        @if readers.found.is_empty() { "none that you may see" }
        @if !readers.is_whole() { span.muted { " (only some of the groups were looked at)" } }
    }
}

pub(super) async fn delete(visit: &Visit) -> ConsoleResult {
    let topic = NamedTopic::of(visit, "name").await?;
    topic.check_id_field(visit)?;
    if visit.form.text("confirm") != Some(topic.name) {
        let problem = Problem::invalid("That is not the name of the topic. Nothing was deleted.");
        return Ok(deletion_page(visit, &topic).await.failed(problem).into());
    }
    if let Err(error) = visit.cluster.delete_topic_by_id(topic.metadata.id).await {
        let problem = refusal::problem(&error, &[Need::Topic(Delete, topic.name)]);
        return Ok(deletion_page(visit, &topic).await.failed(problem).into());
    }
    visit.cluster.settle().await;
    Ok(Reply::Done(
        Link::to("topics"),
        format!("The topic {} was deleted.", topic.name),
    ))
}
