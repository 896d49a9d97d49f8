//! Deletes a group, or its offsets of one topic. It refuses if an offset has changed since the preview.
//!
//! To notice a change, the preview's form carries a `fingerprint` in the hidden field `seen`. It is a hash of
//! the offsets that are to go, whose topics a closure selects.

use maud::{Html, html};

use super::group::Group;
use super::{link, outsiders, page_under, reading, topic_link};
use crate::link::Link;
use crate::pages::confirmation;
use crate::pages::refusal::{ExplainDenial, Need};
use crate::reply::{ConsoleResult, Problem, Reply};
use crate::view::table::{TableColumn, sort_keys};
use crate::view::{Page, Tone, forms, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::{completed, take_group};
use kavka_concepts::TopicPartition;
use kavka_security::acl::AclOperation::{Delete, Read};
use kavka_tools::groups::Kind;

/// With a `topic`, only its partitions count. There are none if the offsets could not be read.
fn partitions_with_offsets(group: &Group, topic: Option<&str>) -> Vec<TopicPartition> {
    let Ok(positions) = &group.positions else {
        return Vec::new();
    };
    positions
        .keys()
        .filter(|partition| topic.is_none_or(|topic| *partition.topic == *topic))
        .cloned()
        .collect()
}

/// Warns of what the deletion does, and lists the offsets that go.
fn losses(visit: &Visit, group: &Group, partitions: &[TopicPartition]) -> Html {
    let setting = if group.kind == Kind::Share {
        "share.auto.offset.reset"
    } else {
        "auto.offset.reset"
    };
    let columns = [
        TableColumn::text("Topic"),
        TableColumn::number("Partition"),
        TableColumn::number("Offset"),
    ];
    let table = visit.table(columns).already_sorted_by("Topic").paged(
        Vec::from_iter(partitions),
        |each| sort_keys![&*each.topic, each.partition, group.offset(each)],
        |each| {
            html! {
                tr {
                    td.wide { (topic_link(&each.topic)) }
                    td.number { (each.partition) }
                    td.number { (text::or_unknown(group.offset(each).map(text::number))) }
                }
            }
        },
    );
    html! {
        (widgets::notice(Tone::Warn, html! {
            strong {
                "The group loses its committed offsets in " (text::counted(partitions.len(), "partition")) "."
            }
            " A consumer then begins where " code { (setting) }
            " says, and may skip records or read them again."
        }))
        (outsiders::warning(group))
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
            "Its offsets of topics that you may not describe are deleted too. No topic and no record is \
             deleted."
            @match group.kind {
                Kind::Share => " The group also forgets which later records it has acknowledged.",
                Kind::Streams => " The application's internal topics and local state stay as they are.",
                Kind::Consumer => {},
            }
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
    outsiders::require_unchanged(visit, group.fingerprint(|_| true))?;
    let mut results = visit.cluster.delete_groups(std::slice::from_ref(&group.id)).await;
    take_group(&mut results, &group.id).explain_denial(&[Need::Group(Delete, &group.id)])?;
    Ok(Reply::Done(
        Link::to("groups"),
        format!("The group {} was deleted.", group.id),
    ))
}

/// The partitions of `topic` whose offsets would be deleted. It fails if they cannot be deleted now.
fn deletable(group: &Group, topic: &str) -> ConsoleResult<Vec<TopicPartition>> {
    // This fails if the offsets could not be read.
    group.positions.as_ref()?;
    // The coordinator deletes a share group's offsets only while the group is empty, whatever the topic.
    if group.kind == Kind::Share {
        group.require_inactive("lose its start offsets")?;
    }
    let mut assigned = group.members().iter().flat_map(|member| &member.assignment);
    if assigned.any(|partition| *partition.topic == *topic) {
        return Err(Problem::invalid(format!(
            "Members of the group read {topic}. Stop them first."
        )));
    }
    let partitions = partitions_with_offsets(group, Some(topic));
    if partitions.is_empty() {
        return Err(Problem::not_found(format!(
            "The group has no offsets of {topic}."
        )));
    }
    Ok(partitions)
}

fn choice_of_topic(visit: &Visit, group: &Group) -> Page {
    let options = Vec::from_iter(group.topics().into_iter().map(|topic| (topic, topic)));
    let body = html! {
        .card.narrow { .padded { form.stack action=(Link::to("group-offsets-delete")) {
            input type="hidden" name="id" value=(group.id);
            (forms::field("Topic", Some("No member may read it."),
                forms::select("topic", &options, visit.typed("topic"))))
            (forms::submit("Preview", &Link::group(&group.id)))
        } } }
    };
    page_under(&group.id, "Delete offsets", body)
}

/// If the URL names no topic, this shows a form that asks for one.
pub(super) async fn preview_offsets(visit: &Visit) -> ConsoleResult {
    let group = reading::named(visit).await?;
    // This fails if the offsets could not be read.
    group.positions.as_ref()?;
    let Some(topic) = visit.query.text("topic") else {
        return Ok(choice_of_topic(visit, &group).into());
    };
    let partitions = match deletable(&group, topic) {
        Ok(partitions) => partitions,
        Err(problem) => return Ok(choice_of_topic(visit, &group).failed(problem.at("topic")).into()),
    };
    let body = html! {
        (losses(visit, &group, &partitions))
        (forms::post(visit, &link("group-offsets-delete", &group.id).with("topic", topic), html! {
            (confirmation::seen(group.fingerprint(|each| each == topic)))
            (forms::confirm("Delete the offsets", &Link::group(&group.id)))
        }))
    };
    Ok(page_under(&group.id, "Delete these offsets?", body).into())
}

pub(super) async fn delete_offsets(visit: &Visit) -> ConsoleResult {
    let (group, topic) = (reading::named(visit).await?, visit.query.required("topic")?);
    let partitions = deletable(&group, topic)?;
    outsiders::require_unchanged(visit, group.fingerprint(|each| each == topic))?;
    let on_group = Need::Group(Delete, &group.id);
    // `completed` adds an error for whatever was asked for but is missing from the response.
    if group.kind == Kind::Share {
        let topics = [topic.to_owned()];
        let results = visit
            .cluster
            .delete_share_offsets(&group.id, &topics)
            .await
            .explain_denial(&[on_group])?;
        completed(results, topics)
            .into_values()
            .collect::<Result<(), _>>()
            .explain_denial(&[Need::Topic(Read, topic)])?;
    } else {
        let results = visit
            .cluster
            .delete_committed_offsets(&group.id, &partitions)
            .await
            .explain_denial(&[on_group])?;
        confirmation::require_all(&completed(results, partitions), Read, on_group)?;
    }
    Ok(Reply::Done(
        Link::group(&group.id),
        format!("The offsets of {topic} were deleted."),
    ))
}
