//! Deletes a group, or its offsets of one topic. It refuses if an offset has changed since the preview.
//!
//! For that, the preview's form carries a `fingerprint`: a hash of the offsets of the topics that a closure
//! selects.

use maud::{Markup, html};

use super::group::Group;
use super::{link, page_under, reading, topic_link};
use crate::cluster_client::{completed, take_group};
use crate::common::TopicPartition;
use crate::console::link::Link;
use crate::console::pages::confirmation;
use crate::console::pages::refusal::{Need, Needing};
use crate::console::reply::{ConsoleResult, Problem, Reply};
use crate::console::view::table::keys;
use crate::console::view::{Tone, forms, text, widgets};
use crate::console::visit::Visit;
use crate::security::acl::AclOperation::{Delete, Read};
use crate::tools::groups::Kind;

fn partitions_with_offsets(group: &Group, topic: Option<&str>) -> Vec<TopicPartition> {
    let partitions = group.positions.iter().flatten().map(|(it, _)| it);
    partitions
        .filter(|it| topic.is_none_or(|topic| *it.topic == *topic))
        .cloned()
        .collect()
}

fn losses(visit: &Visit, group: &Group, partitions: &[TopicPartition]) -> Markup {
    let setting = if group.kind == Kind::Share {
        "share.auto.offset.reset"
    } else {
        "auto.offset.reset"
    };
    let table = visit
        .table(["Topic", "#Partition", "#Offset"])
        .given_by("topic")
        .paged(
            Vec::from_iter(partitions),
            |it| keys![&*it.topic, it.partition, group.offset(it)],
            |it| {
                html! {
                    tr {
                        td.wide { (topic_link(&it.topic)) }
                        td.number { (it.partition) }
                        td.number { (text::or_unknown(group.offset(it).map(text::number))) }
                    }
                }
            },
        );
    html! {
        (widgets::notice(Tone::Warn, html! {
            strong { "The group loses its place in " (text::counted(partitions.len(), "partition")) "." }
            " A consumer then begins where " code { (setting) }
            " says, and may skip records or read them again."
        }))
        .card { (table) }
    }
}

pub(super) async fn preview_group(visit: &Visit) -> ConsoleResult {
    let group = reading::named(visit).await?;
    group.require_inactive("be deleted")?;
    let partitions = partitions_with_offsets(&group, None);
    let body = html! {
        @if let Err(error) = &group.positions { .card { (widgets::unread(error)) } }
        @else if partitions.is_empty() { p { "The group has no members, and no offsets that you may see." } }
        @else { (losses(visit, &group, &partitions)) }
        p.muted {
            "Its offsets of topics that you may not describe go too. No topic and no record is deleted."
        }
        (forms::post(visit, &link("group-delete", &group.id), html! {
            (confirmation::seen(group.fingerprint(|_| true)))
            (forms::confirm("Delete the group", &Link::group(&group.id)))
        }))
    };
    Ok(page_under(&group.id, "Delete this group?", body).into())
}

pub(super) async fn delete_group(visit: &Visit) -> ConsoleResult {
    let group = reading::named(visit).await?;
    group.require_inactive("be deleted")?;
    confirmation::require_unchanged(&visit.form, group.fingerprint(|_| true))?;
    take_group(
        &mut visit.cluster.delete_groups(std::slice::from_ref(&group.id)).await,
        &group.id,
    )
    .needing(&[Need::Group(Delete, &group.id)])?;
    Ok(Reply::Done(
        Link::to("groups"),
        format!("The group {} was deleted.", group.id),
    ))
}

fn deletable(group: &Group, topic: &str) -> ConsoleResult<Vec<TopicPartition>> {
    // This fails if the offsets could not be read.
    group.positions.as_ref()?;
    if group.kind == Kind::Share {
        group.require_inactive("lose its start offsets")?;
    }
    if group
        .members()
        .iter()
        .flat_map(|it| &it.assignment)
        .any(|it| *it.topic == *topic)
    {
        return Err(Problem::invalid(format!(
            "Members of the group read {topic}. Stop them first."
        )));
    }
    let partitions = Some(partitions_with_offsets(group, Some(topic))).filter(|it| !it.is_empty());
    partitions.ok_or_else(|| Problem::not_found(format!("The group has no offsets of {topic}.")))
}

/// Without a topic, it asks for one.
pub(super) async fn preview_offsets(visit: &Visit) -> ConsoleResult {
    let group = reading::named(visit).await?;
    let Some(topic) = visit.query.text("topic") else {
        let options = Vec::from_iter(group.topics().into_iter().map(|it| (it, it)));
        let body = html! {
            .card.narrow { .padded { form.stack action=(Link::to("group-offsets-delete")) {
                input type="hidden" name="id" value=(group.id);
                (forms::field("Topic", Some("No member may read it."),
                    forms::select("topic", &options, None)))
                (forms::submit("Preview", &Link::group(&group.id)))
            } } }
        };
        return Ok(page_under(&group.id, "Delete offsets", body).into());
    };
    let body = html! {
        (losses(visit, &group, &deletable(&group, topic)?))
        (forms::post(visit, &link("group-offsets-delete", &group.id).with("topic", topic), html! {
            (confirmation::seen(group.fingerprint(|it| it == topic)))
            (forms::confirm("Delete the offsets", &Link::group(&group.id)))
        }))
    };
    Ok(page_under(&group.id, "Delete these offsets?", body).into())
}

pub(super) async fn delete_offsets(visit: &Visit) -> ConsoleResult {
    let (group, topic) = (reading::named(visit).await?, visit.query.required("topic")?);
    let partitions = deletable(&group, topic)?;
    confirmation::require_unchanged(&visit.form, group.fingerprint(|it| it == topic))?;
    let on_group = Need::Group(Delete, &group.id);
    if group.kind == Kind::Share {
        let topics = [topic.to_owned()];
        let results = visit
            .cluster
            .delete_share_offsets(&group.id, &topics)
            .await
            .needing(&[on_group])?;
        completed(results, topics)
            .into_values()
            .collect::<Result<(), _>>()
            .needing(&[Need::Topic(Read, topic)])?;
    } else {
        let results = visit
            .cluster
            .delete_committed_offsets(&group.id, &partitions)
            .await
            .needing(&[on_group])?;
        confirmation::require_all(&completed(results, partitions), Read, on_group)?;
    }
    Ok(Reply::Done(
        Link::group(&group.id),
        format!("The offsets of {topic} were deleted."),
    ))
}
