//! Adds partitions to a topic, and deletes a topic.
//!
//! The `Subject` is the topic in the URL's parameter `name`. Each form carries its id in a hidden field, so
//! that a topic that was created again since is not changed. After a change, `settle` waits until the brokers
//! know of it, so that the next page shows it.

use std::collections::BTreeMap;

use maud::{Markup, html};

use super::groups::{Readers, SEARCH_TIME_MAX};
use super::measures::Measures;
use super::subject::Subject;
use crate::cluster_client::admin::topics::NewPartitions;
use crate::console::link::Link;
use crate::console::pages::refusal::{self, ExplainDenial, Need};
use crate::console::reply::{ConsoleResult, Problem, Reply};
use crate::console::view::{Page, Tone, forms, text, widgets};
use crate::console::visit::Visit;
use crate::security::acl::AclOperation::{Alter, Delete};

const NAMED_GROUPS_MAX: usize = 10;

pub(super) async fn growth_form(visit: &Visit) -> ConsoleResult {
    Ok(growth_page(visit, &Subject::of(visit, "name").await?).into())
}

fn growth_page(visit: &Visit, subject: &Subject<'_>) -> Page {
    let count = subject.topic.partitions.len();
    let hint = format!("The topic has {} now.", text::counted(count, "partition"));
    let fields = html! {
        (subject.id_field())
        (forms::field("Partitions afterwards", Some(&hint), html! {
            input type="number" name="partitions" min=(count + 1) value=[visit.form.exact("partitions")]
                required autofocus;
        }))
        (widgets::notice(Tone::Warn, html! {
            strong { "Keys move." }
            " New records of a key may go to another partition than its earlier ones, "
            "so consumers may see them out of order. Partitions cannot be removed again."
        }))
        (forms::submit("Add partitions", &Link::topic(subject.name)))
    };
    subject.form_page(
        "Add partitions",
        forms::post(visit, &subject.link("topic-grow"), fields),
    )
}

pub(super) async fn grow(visit: &Visit) -> ConsoleResult {
    let subject = Subject::of(visit, "name").await?;
    subject.check_id_field(visit)?;
    add_partitions(visit, &subject)
        .await
        .or_else(|problem| Ok(growth_page(visit, &subject).failed(problem).into()))
}

async fn add_partitions(visit: &Visit, subject: &Subject<'_>) -> ConsoleResult {
    let count = visit.form.number("partitions")?;
    let count = count.ok_or_else(|| Problem::invalid("Say how many partitions the topic shall have."))?;
    let partitions = NewPartitions {
        count,
        assignment: None,
    };
    let wanted = BTreeMap::from([(subject.name, partitions)]);
    let results = visit.cluster.create_partitions(&wanted).await?;
    for result in results.into_values() {
        result.explain_denial(&[Need::Topic(Alter, subject.name)])?;
    }
    visit.cluster.settle().await;
    let done = format!("The topic now has {}.", text::counted(count, "partition"));
    Ok(Reply::Done(Link::topic(subject.name), done))
}

pub(super) async fn deletion_preview(visit: &Visit) -> ConsoleResult {
    Ok(deletion_page(visit, &Subject::of(visit, "name").await?)
        .await
        .into())
}

async fn deletion_page(visit: &Visit, subject: &Subject<'_>) -> Page {
    let all = subject.partitions();
    // The readers are the groups that have committed on the topic. They are searched by ascending id.
    let lowest_group_id = "";
    let (measures, readers) = tokio::join!(
        Measures::of(visit, &subject.brokers, &all),
        Readers::of(visit, subject, lowest_group_id, SEARCH_TIME_MAX)
    );
    let fields = html! {
        (subject.id_field())
        (widgets::facts(&[
            ("Topic", text::name(subject.name)),
            ("Partitions", html! { (text::number(all.len())) }),
            ("Records", html! { (measures.offsets(&all).number()) span.muted { " (counted by offsets)" } }),
            ("Size on disk", measures.size(&all).bytes()),
            ("Groups", readers.map_or_else(|_| text::unknown(), |readers| names(&readers))),
        ]))
        (widgets::notice(Tone::Warn, html! {
            strong { "This cannot be undone." }
            " All records go, with the topic's configs and the offsets that groups have committed on it."
            @if subject.topic.is_internal {
                " This is an internal topic, on which the cluster itself depends."
            }
        }))
        (forms::field("Type the name of the topic to confirm", None, html! {
            input name="confirm" value=[visit.form.exact("confirm")] autocomplete="off" spellcheck="false"
                required autofocus;
        }))
        (forms::confirm("Delete the topic", &Link::topic(subject.name)))
    };
    subject.form_page(
        "Delete the topic",
        forms::post(visit, &subject.link("topic-delete"), fields),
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
    let subject = Subject::of(visit, "name").await?;
    subject.check_id_field(visit)?;
    if visit.form.text("confirm") != Some(subject.name) {
        let problem = Problem::invalid("That is not the name of the topic. Nothing was deleted.");
        return Ok(deletion_page(visit, &subject).await.failed(problem).into());
    }
    if let Err(error) = visit.cluster.delete_topic_by_id(subject.topic.id).await {
        let problem = refusal::problem(&error, &[Need::Topic(Delete, subject.name)]);
        return Ok(deletion_page(visit, &subject).await.failed(problem).into());
    }
    visit.cluster.settle().await;
    Ok(Reply::Done(
        Link::to("topics"),
        format!("The topic {} was deleted.", subject.name),
    ))
}
