//! The page of one record, and the download of its exact bytes.

use maud::{Html, html};

use super::choice::{is_format, list_of, query_of};
use super::controls::format_fields;
use super::payload::{Payload, shown};
use super::reading::{decoder, fetch, off_thread, problem_of};
use super::row::{Cut, Row, remark, tone_of};
use crate::fields::Fields;
use crate::link::Link;
use crate::pages::topics::subject::NamedTopic;
use crate::reply::{ConsoleResult, Problem, Reply};
use crate::view::table::{Key, TableColumn, sort_keys};
use crate::view::{text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::admin::offsets::IsolationLevel;
use kavka_cluster_client::consumer::{ConsumerRecord, TransactionDoubt};
use kavka_protocol::ErrorCode;
use kavka_record::TimestampType;
use kavka_tools::records::{INFLATED_BATCH_MAX, Part, unread_batch};

fn partition_and_offset(query: &Fields) -> ConsoleResult<(i32, i64)> {
    match (query.number::<i32>("partition")?, query.number::<i64>("offset")?) {
        // `i64::MAX` is left out, so that `offset + 1` cannot overflow.
        (Some(index), Some(offset)) if (0..i64::MAX).contains(&offset) => Ok((index, offset)),
        _ => Err(Problem::invalid(
            "The address must name a partition and an offset.",
        )),
    }
}

/// Returns what `keep` takes of the record that the page's URL names.
pub(super) async fn read<T: Send + 'static>(
    visit: &Visit,
    topic: &NamedTopic<'_>,
    mut keep: impl FnMut(&ConsumerRecord<'_>) -> T + Send + 'static,
) -> ConsoleResult<T> {
    let (index, offset) = partition_and_offset(&visit.query)?;
    let partition = topic.id_of(topic.partition(index)?);
    let missing = Problem::not_found(format!(
        "Partition {index} has no record at offset {}. Retention or compaction may have removed it, or the \
         offset may be that of a transaction's marker.",
        text::number(offset)
    ));
    let permit = visit.turn_at_heavy_work().await?;
    // A fetch of one byte brings just the batch that holds the offset.
    let slice = match fetch(visit, topic, index, offset, 1, IsolationLevel::ReadUncommitted).await {
        Err(error) if error.code() == ErrorCode::OffsetOutOfRange => return Err(missing),
        Ok(slice) if slice.bytes.is_empty() => {
            return Err(Problem::not_found(
                "The leader has sent nothing. The partition ends here, or a quota holds the record back.",
            ));
        }
        slice => slice.map_err(|error| problem_of(&error, topic))?,
    };
    off_thread(permit.into(), move || {
        let mut kept = None;
        let reading = slice.read(
            partition.clone(),
            offset..offset + 1,
            INFLATED_BATCH_MAX,
            |record| kept = Some(keep(record)),
        )?;
        // `unread` lists the batches that could not be decoded.
        match reading.unread.first() {
            Some((offsets, error)) => Err(Problem::invalid(unread_batch(&partition, offsets, error))),
            None => kept.ok_or(missing),
        }
    })
    .await?
}

pub(super) async fn show(visit: &Visit) -> ConsoleResult {
    let topic = NamedTopic::of(visit, "topic").await?;
    // This is the user's search. Here it only highlights its matches, so it needs no bounds of time.
    let query = query_of(&visit.query, None, None)?;
    let mut decoder = decoder(visit).await;
    let row = read(visit, &topic, move |record| {
        Row::of(record, Cut::FOR_A_PAGE, &query, &mut decoder)
    })
    .await?;
    let download = row.link("record-download", topic.name, &Fields::default());
    let body = html! {
        @if let Some(doubt) = row.doubt { (widgets::notice(tone_of(doubt), html! { (meaning_of(doubt)) })) }
        (format_form(visit))
        @for ((title, part), payload) in ["Key", "Value"].into_iter().zip(Part::BOTH).zip(&row.parts) {
            (card_of(title, payload.as_ref(), download.clone().with("part", part.name())))
        }
        @if !row.headers.is_empty() { (headers_of(visit, &row, &download)) }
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
    let formats = visit.query.pairs().iter().filter(|(name, _)| is_format(name));
    let onward = Link::records_from(topic.name, row.partition, row.offset).with_all(formats.cloned());
    let actions = html! {
        a.button href=(onward) { "Read on from here" }
        @if visit.may_change() && !topic.metadata.is_internal {
            a.button.primary href=(row.link("produce", topic.name, &visit.query)) { "Edit and send again" }
        }
    };
    let title = format!("Partition {}, offset {}", row.partition, text::number(row.offset));
    let page = topic
        .page_below(&title, body)
        .under(list_of(topic.name, &visit.query), "Records");
    Ok(page.with_subtitle(subtitle).with_actions(actions).into())
}

/// Loads this page again with other formats. All other parameters of the URL are kept as hidden fields.
fn format_form(visit: &Visit) -> Html {
    html! {
        form.controls action=(Link::to("record")) {
            @for (name, value) in visit.here.query().iter().filter(|(name, _)| !is_format(name)) {
                input type="hidden" name=(name) value=(value);
            }
            (format_fields(visit))
            button { "Show" }
        }
    }
}

pub(super) fn meaning_of(doubt: TransactionDoubt) -> &'static str {
    match doubt {
        TransactionDoubt::Aborted => {
            "This record's transaction was aborted. Consumers of committed records do not get it."
        }
        TransactionDoubt::Pending => {
            "This record's transaction is open, or lies behind an open one, so it may yet turn out aborted."
        }
    }
}

fn card_of(title: &str, payload: Option<&Payload>, download: Link) -> Html {
    let is_cut = payload.is_some_and(|it| it.is_cut);
    let aside = html! {
        @if let Some(label) = payload.and_then(|it| it.label.as_ref()) { span { (text::name(label)) } }
        (download_link(payload, download))
        @if payload.is_some_and(|it| it.size > 0) && !is_cut { button.copy type="button" hidden { "Copy" } }
    };
    let content = html! {
        .padded {
            @if let Some(problem) = payload.and_then(|it| it.problem.as_ref()) { p.problem { (text::name(problem)) } }
            pre { (shown(payload)) }
            @if is_cut { p.muted { "This is its beginning. The download has all of its bytes." } }
        }
    };
    widgets::card_with(title, aside, content)
}

fn headers_of(visit: &Visit, row: &Row, download: &Link) -> Html {
    let columns = [
        TableColumn::text("Key"),
        TableColumn::text("Value"),
        TableColumn::actions(),
    ];
    let table = visit.table(columns).whole(
        Vec::from_iter(row.headers.iter().enumerate()),
        |(_, header)| {
            sort_keys![
                &header.name.text,
                header.value.as_ref().map(|it| &it.text),
                Key::NOT_SORTABLE
            ]
        },
        |(index, header)| {
            html! {
                tr.wanted[header.is_wanted] {
                    td { (shown(Some(&header.name))) }
                    td { (shown(header.value.as_ref())) (remark(header.value.as_ref())) }
                    @let link = download.clone().with("part", format!("header-{index}"));
                    td.number { (download_link(header.value.as_ref(), link)) }
                }
            }
        },
    );
    widgets::card(
        "Headers",
        html! {
            .record-headers { (table) }
            @if row.headers_left_out > 0 { p.unread { "There are " (text::number(row.headers_left_out)) " more." } }
        },
    )
}

fn download_link(payload: Option<&Payload>, link: Link) -> Html {
    html! { @if let Some(it) = payload { a href=(link) { "Download " (text::bytes(it.size as u64)) } } }
}

pub(super) async fn download(visit: &Visit) -> ConsoleResult {
    let topic = NamedTopic::of(visit, "topic").await?;
    let part = visit.query.text("part").unwrap_or("value").to_owned();
    let keep = move |record: &ConsumerRecord<'_>| {
        let bytes = match part.as_str() {
            "key" => record.fields.key?,
            "value" => record.fields.value?,
            _ => {
                let index = part.strip_prefix("header-")?.parse().ok()?;
                let (_, value) = record.fields.headers().nth(index)?;
                value?
            }
        };
        Some((
            format!("{}-{}-{part}.bin", record.partition, record.offset),
            bytes.to_vec(),
        ))
    };
    let missing = || Problem::not_found("This part of the record is null, or does not exist.");
    let (name, bytes) = read(visit, &topic, keep).await?.ok_or_else(missing)?;
    Ok(Reply::Download(name, bytes))
}
