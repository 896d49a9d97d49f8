//! Adds partitions to a topic, and deletes a topic.
//!
//! Each form carries the topic's id in a hidden field, so that a topic that was created again since is not
//! changed. After a change, `settle` waits until the brokers know of it, so that the next page shows it.

use std::collections::BTreeMap;

use maud::{Html, html};

use super::groups::{Readers, SEARCH_TIME_MAX};
use super::measures::Measures;
use super::subject::NamedTopic;
use crate::link::Link;
use crate::pages::activity::clients;
use crate::pages::refusal::{ExplainDenial, Need};
use crate::reply::{ConsoleResult, Problem, Reply};
use crate::view::{Tone, forms, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::admin::topics::NewPartitions;
use kavka_security::acl::AclOperation::{Alter, Delete};

const NAMED_GROUPS_MAX: usize = 10;

async fn require_growable(visit: &Visit, topic: &NamedTopic<'_>) -> ConsoleResult<()> {
    let registry_topics = visit.cluster.registry_topics().await?;
    if topic.may_grow(&registry_topics) {
        return Ok(());
    }
    Err(Problem::invalid(format!(
        "{} holds state of the cluster, which would no longer be found if it had more partitions.",
        topic.name
    )))
}

pub(super) async fn growth_form(visit: &Visit) -> ConsoleResult {
    let topic = NamedTopic::of(visit, "name").await?;
    if let Err(problem) = require_growable(visit, &topic).await {
        return Ok(topic.refusal_page("Add partitions", problem).into());
    }
    let count = topic.metadata.partitions.len();
    let hint = format!("The topic has {} now.", text::counted(count, "partition"));
    let fields = html! {
        (topic.id_field())
        (forms::field("Partitions afterwards", Some(&hint), html! {
            input name="partitions" value=[visit.typed("partitions")] inputmode="numeric" required autofocus;
        }))
        (widgets::notice(Tone::Warn, html! {
            strong { "Keys move." }
            " New records of a key may go to another partition than its earlier ones, "
            "so consumers may see them out of order. Partitions cannot be removed again."
        }))
        (forms::submit("Add partitions", &Link::topic(topic.name)))
    };
    let form = forms::post(visit, &topic.link("topic-grow"), fields);
    Ok(topic.form_page("Add partitions", form).into())
}

pub(super) async fn grow(visit: &Visit) -> ConsoleResult {
    let topic = NamedTopic::of(visit, "name").await?;
    require_growable(visit, &topic).await?;
    topic.check_id_field(visit)?;
    let too_few = || Problem::invalid("Give a number above that of the present partitions.").at("partitions");
    let count = visit.form.number::<i32>("partitions")?;
    let is_more = |count: &i32| usize::try_from(*count).is_ok_and(|it| it > topic.metadata.partitions.len());
    let count = count.filter(is_more).ok_or_else(too_few)?;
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
    let topic = NamedTopic::of(visit, "name").await?;
    if let Some(lists) = topic.protection(visit).await {
        let problem = Problem::invalid(lists.refusal(topic.name, "be deleted"));
        return Ok(topic.refusal_page("Delete the topic", problem).into());
    }
    let all = topic.partitions();
    // The readers are the groups that have committed on the topic. They are searched by ascending id.
    let lowest_group_id = "";
    let (measures, readers, further_losses, users) = tokio::join!(
        Measures::of(visit, &topic.brokers, &all),
        Readers::of(visit, &topic, lowest_group_id, SEARCH_TIME_MAX),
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
    // The right name is not filled in again, because it may have been typed for an earlier topic.
    let mistyped = visit.form.text("confirm").filter(|typed| *typed != topic.name);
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
            input name="confirm" value=[mistyped] autocomplete="off" spellcheck="false"
                required autofocus;
        }))
        (forms::confirm("Delete the topic", &Link::topic(topic.name)))
    };
    let form = forms::post(visit, &topic.link("topic-delete"), fields);
    Ok(topic.form_page("Delete the topic", form).into())
}

fn names(readers: &Readers) -> Html {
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
        return Err(
            Problem::invalid("That is not the name of the topic. Nothing was deleted.").at("confirm"),
        );
    }
    let outcome = visit.cluster.delete_topic_by_id(topic.metadata.id).await;
    outcome.explain_denial(&[Need::Topic(Delete, topic.name)])?;
    visit.cluster.settle().await;
    Ok(Reply::Done(
        Link::to("topics"),
        format!("The topic {} was deleted.", topic.name),
    ))
}
