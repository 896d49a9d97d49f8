//! The page of one record, and the download of its exact bytes.

use maud::{Markup, html};

use super::payload::{Format, Payload, shown};
use super::reading::{fetch, off_thread};
use super::row::{Cut, Row};
use super::search::{INFLATED_BATCH_MAX, unread_batch};
use crate::cluster_client::admin::offsets::IsolationLevel;
use crate::cluster_client::consumer::ConsumerRecord;
use crate::console::link::Link;
use crate::console::pages::topics::subject::Subject;
use crate::console::reply::{ConsoleResult, Problem, Reply};
use crate::console::view::{text, widgets};
use crate::console::visit::Visit;
use crate::protocol::ErrorCode;
use crate::record::TimestampType;

/// Returns what `keep` takes of the record that the page's URL names.
async fn read<T: Send + 'static>(
    visit: &Visit,
    subject: &Subject<'_>,
    keep: impl Fn(&ConsumerRecord<'_>) -> T + Send + 'static,
) -> ConsoleResult<T> {
    let place = visit
        .query
        .number::<i32>("partition")?
        .zip(visit.query.number::<i64>("offset")?);
    let place = place.filter(|(_, offset)| (0..i64::MAX).contains(offset));
    let (index, offset) =
        place.ok_or_else(|| Problem::invalid("The address must name a partition and an offset."))?;
    let partition = subject.id_of(subject.partition(index)?);
    let missing = Problem::not_found(format!(
        "Partition {index} has no record at offset {}. Retention or compaction may have removed it, or the \
         offset may be that of a transaction's marker.",
        text::number(offset)
    ));
    let _turn = visit.turn_at_heavy_work().await?;
    // A fetch of one byte brings just the batch that holds the offset.
    let slice = match fetch(visit, subject, index, offset, 1, IsolationLevel::ReadUncommitted).await {
        Err(error) if error.code() == ErrorCode::OffsetOutOfRange => return Err(missing),
        Ok(slice) if slice.bytes.is_empty() => {
            return Err(Problem::not_found(
                "The leader has sent nothing. The partition ends here, or a quota holds the record back.",
            ));
        }
        slice => slice?,
    };
    off_thread(move || {
        let mut kept = None;
        let reading = slice.read(partition.clone(), offset..offset + 1, INFLATED_BATCH_MAX, |it| {
            kept = Some(keep(it))
        })?;
        // `unread` lists the batches that could not be decoded.
        match reading.unread.first() {
            Some((offsets, error)) => Err(Problem::invalid(unread_batch(&partition, offsets, error))),
            None => kept.ok_or(missing),
        }
    })
    .await?
}

pub(super) async fn show(visit: &Visit) -> ConsoleResult {
    let subject = Subject::of(visit, "topic").await?;
    let row = read(visit, &subject, |record| Row::of(record, Cut::FOR_A_PAGE)).await?;
    let format = Format::named(visit.query.text("format"));
    let tabs = Format::OPTIONS.map(|(name, label)| (visit.here.clone().with("format", name), label));
    let current = Format::OPTIONS
        .into_iter()
        .find(|(name, _)| Format::named(Some(name)) == format);
    let download = row.link("record-download", subject.name);
    let part = |title, name, payload: Option<&Payload>| {
        let content = html! {
            .padded {
                pre { (shown(payload, format)) }
                @if payload.is_some_and(Payload::is_cut) {
                    p.muted { "This is its beginning. The download has all of it." }
                }
            }
        };
        widgets::card_with(
            title,
            download_link(payload, download.clone().with("part", name)),
            content,
        )
    };
    let headers = html! {
        @for (index, (key, value)) in row.headers.iter().enumerate() {
            tr {
                td { (shown(Some(key), Format::Text)) }
                td { (shown(value.as_ref(), format)) }
                @let link = download.clone().with("part", format!("header-{index}"));
                td.number { (download_link(value.as_ref(), link)) }
            }
        }
        @if row.headers_left_out > 0 {
            tr { td.muted colspan="3" { "There are " (text::number(row.headers_left_out)) " more." } }
        }
    };
    let headers = html! { .record-headers { (widgets::table(&["Key", "Value", "#"], headers)) } };
    let body = html! {
        (widgets::tabs(&tabs, current.map_or("", |(_, label)| label)))
        (part("Key", "key", row.key.as_ref()))
        (part("Value", "value", row.value.as_ref()))
        @if !row.headers.is_empty() { (widgets::card("Headers", headers)) }
    };
    let event = if row.timestamp_type == TimestampType::LogAppendTime {
        "Appended"
    } else {
        "Created"
    };
    let subtitle = html! {
        @if row.timestamp < 0 { "It has no timestamp." }
        @else { (event) " at " (text::time(row.timestamp)) " UTC (" (row.timestamp) ")" }
    };
    let onward = Link::records(subject.name)
        .with("partition", row.partition)
        .with("from", "offset")
        .with("at", row.offset);
    let title = format!("Partition {}, offset {}", row.partition, text::number(row.offset));
    let page = subject
        .page_below(&title, body)
        .under(Link::records(subject.name), "Records");
    Ok(page
        .with_subtitle(subtitle)
        .with_actions(html! { a.button href=(onward) { "Read on from here" } })
        .into())
}

fn download_link(payload: Option<&Payload>, link: Link) -> Markup {
    html! { @if let Some(it) = payload { a href=(link) { "Download " (text::bytes(it.size as u64)) } } }
}

pub(super) async fn download(visit: &Visit) -> ConsoleResult {
    let subject = Subject::of(visit, "topic").await?;
    let part = visit.query.text("part").unwrap_or("value").to_owned();
    let keep = move |record: &ConsumerRecord<'_>| {
        let bytes = match part.as_str() {
            "key" => record.fields.key?,
            "value" => record.fields.value?,
            _ => {
                record
                    .fields
                    .headers()
                    .nth(part.strip_prefix("header-")?.parse().ok()?)?
                    .1?
            }
        };
        Some((
            format!("{}-{}-{part}.bin", record.partition, record.offset),
            bytes.to_vec(),
        ))
    };
    let missing = || Problem::not_found("This part of the record is null, or does not exist.");
    let (name, bytes) = read(visit, &subject, keep).await?.ok_or_else(missing)?;
    let name = name.replace(|it: char| !it.is_ascii_alphanumeric() && !"._-".contains(it), "_");
    Ok(Reply::Download(name, bytes))
}
