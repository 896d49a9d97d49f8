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
use crate::console::reply::{ConsoleResult, Problem, Reply};
use crate::console::view::lists::Listing;
use crate::console::view::{Tone, forms, text, widgets};
use crate::console::visit::Visit;
use crate::tools::groups::Kind;

fn partitions_with_offsets(group: &Group, topic: Option<&str>) -> Vec<TopicPartition> {
    let partitions = group.positions.iter().flatten().map(|(it, _)| it);
    partitions
        .filter(|it| topic.is_none_or(|topic| *it.topic == *topic))
        .cloned()
        .collect()
}

fn losses(visit: &Visit, group: &Group, partitions: &[TopicPartition]) -> Markup {
    let listing = Listing::of(&visit.here, &visit.query);
    let setting = if group.kind == Kind::Share {
        "share.auto.offset.reset"
    } else {
        "auto.offset.reset"
    };
    let rows = html! {
        @for it in listing.shown(partitions) {
            tr {
                td.wide { (topic_link(&it.topic)) }
                td.number { (it.partition) }
                td.number {
                    (text::or_unknown(group.position(it).ok().and_then(|it| it.offset).map(text::number)))
                }
            }
        }
    };
    html! {
        (widgets::notice(Tone::Warn, html! {
            strong { "The group loses its place in " (text::counted(partitions.len(), "partition")) "." }
            " A consumer then begins where " code { (setting) }
            " says, and may skip records or read them again."
        }))
        .card {
            (widgets::table(&["Topic", "#Partition", "#Offset"], rows)) (listing.pager(partitions.len()))
        }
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
    )?;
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
    if group.kind == Kind::Share {
        let topics = [topic.to_owned()];
        let results = visit.cluster.delete_share_offsets(&group.id, &topics).await?;
        completed(results, topics)
            .into_values()
            .collect::<Result<(), _>>()?;
    } else {
        let results = visit
            .cluster
            .delete_committed_offsets(&group.id, &partitions)
            .await?;
        confirmation::require_all(&completed(results, partitions))?;
    }
    Ok(Reply::Done(
        Link::group(&group.id),
        format!("The offsets of {topic} were deleted."),
    ))
}
