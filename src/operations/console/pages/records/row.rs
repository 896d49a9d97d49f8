//! A record, cut to what is shown, and its row in a list. Pure.

use maud::{Html, html};

use super::choice::search_of;
use super::payload::{Payload, shown};
use crate::fields::Fields;
use crate::link::Link;
use crate::view::{Tone, text, widgets};
use kavka_cluster_client::consumer::{ConsumerRecord, TransactionDoubt};
use kavka_record::TimestampType;
use kavka_tools::records::{Decoded, Decoder, Format, Part, Query};

pub(super) const COLUMN_COUNT: usize = 5;

/// How many bytes of each part are kept, and how many headers.
#[derive(Debug, Clone, Copy)]
pub(super) struct Cut {
    /// For the key, and for the value.
    part_bytes: [usize; 2],
    header_bytes: usize,
    header_count: usize,
    /// True for the page of one record, and false for a row of the list.
    is_for_page: bool,
}

impl Cut {
    pub(super) const FOR_A_LIST: Self = Self {
        part_bytes: [100, 400],
        header_bytes: 60,
        header_count: 6,
        is_for_page: false,
    };
    pub(super) const FOR_A_PAGE: Self = Self {
        part_bytes: [64 << 10, 256 << 10],
        header_bytes: 1 << 10,
        header_count: 200,
        is_for_page: true,
    };
}

#[derive(Debug, Clone)]
pub(super) struct RowHeader {
    pub(super) name: Payload,
    pub(super) value: Option<Payload>,
    /// True if the search asks for this header.
    pub(super) is_wanted: bool,
}

#[derive(Debug, Clone)]
pub(super) struct Row {
    pub(super) partition: i32,
    pub(super) offset: i64,
    pub(super) timestamp: i64,
    pub(super) timestamp_type: TimestampType,
    /// Set if the record's transaction was aborted, or may still be.
    pub(super) doubt: Option<TransactionDoubt>,
    /// The key and the value.
    pub(super) parts: [Option<Payload>; 2],
    pub(super) headers: Vec<RowHeader>,
    pub(super) headers_left_out: usize,
}

impl Row {
    pub(super) fn of(record: &ConsumerRecord<'_>, cut: Cut, query: &Query, decoder: &mut Decoder) -> Self {
        // The user chooses no format for headers. They follow that of the value, if it suits any bytes.
        let format_of_headers = match decoder.formats[Part::Value as usize] {
            format @ (Format::Text | Format::Hex) => format,
            _ => Format::Auto,
        };
        let header_payload = |bytes, format| {
            // A header is shown as in a list, also on the page of one record.
            let (part, is_for_page) = (None, false);
            Payload::of(
                &Decoded::plain(bytes, format),
                part,
                query,
                cut.header_bytes,
                is_for_page,
            )
        };
        let header = |(name, value): (_, Option<_>)| RowHeader {
            name: header_payload(name, Format::Text),
            value: value.map(|bytes| header_payload(bytes, format_of_headers)),
            is_wanted: query.wants_header((name, value)),
        };
        Self {
            partition: record.partition.partition,
            offset: record.offset,
            timestamp: record.timestamp,
            timestamp_type: record.timestamp_type,
            doubt: record.doubt,
            parts: Part::BOTH.map(|part| {
                let decoded = decoder.decode(record, part)?;
                Some(Payload::of(
                    &decoded,
                    Some(part),
                    query,
                    cut.part_bytes[part as usize],
                    cut.is_for_page,
                ))
            }),
            headers: record
                .fields
                .headers()
                .take(cut.header_count)
                .map(header)
                .collect(),
            headers_left_out: usize::try_from(record.fields.header_count)
                .unwrap_or(0)
                .saturating_sub(cut.header_count),
        }
    }

    /// A link to the route `path` for this record. It keeps the formats and the search of the URL's `query`.
    pub(super) fn link(&self, path: &'static str, topic: &str, query: &Fields) -> Link {
        Link::to(path)
            .with("topic", topic)
            .with("partition", self.partition)
            .with("offset", self.offset)
            .with_all(search_of(query))
    }

    pub(super) fn in_table(&self, topic: &str, query: &Fields) -> Html {
        let (link, [key, value]) = (self.link("record", topic, query), &self.parts);
        html! {
            tr.indented[value.as_ref().is_some_and(Payload::is_indented)].doubtful[self.doubt.is_some()] {
                td.number { a href=(link) { (text::number(self.offset)) } }
                td.number { (self.partition) }
                td.nowrap.muted {
                    (text::time(self.timestamp))
                    @if let Some(doubt) = self.doubt { " " (widgets::badge(tone_of(doubt), doubt.name())) }
                }
                td.key { (shown(key.as_ref())) (remark(key.as_ref())) }
                td.value {
                    (shown(value.as_ref()))
                    @if let Some(value) = value.as_ref().filter(|it| it.is_cut) {
                        " " a.nowrap href=(link) { (text::bytes(value.size as u64)) " in all" }
                    }
                    (remark(value.as_ref()))
                    @if !self.headers.is_empty() {
                        ul.headers aria-label="Headers" {
                            @for header in &self.headers {
                                li.wanted[header.is_wanted] {
                                    // A search and the form for a record take a header as it stands here.
                                    span.muted { (shown(Some(&header.name))) (if header.value.is_some() { "=" } else { " " }) }
                                    (shown(header.value.as_ref())) (remark(header.value.as_ref()))
                                }
                            }
                            @if self.headers_left_out > 0 {
                                li { a href=(link) { (text::number(self.headers_left_out)) " more" } }
                            }
                        }
                    }
                }
            }
        }
    }
}

/// The head of the table. A log can be read only forwards or backwards, so only the title of the time is a
/// link that changes the order. `reversed` is that link.
pub(super) fn titles(is_newest_first: bool, reversed: Option<Link>) -> Html {
    html! {
        th.number scope="col" { "Offset" }
        th.number scope="col" { "Partition" }
        th scope="col" aria-sort=(if is_newest_first { "descending" } else { "ascending" }) {
            a href=[reversed] { "Time (UTC)" }
        }
        th scope="col" { "Key" }
        th scope="col" { "Value and headers" }
    }
}

pub(super) fn tone_of(doubt: TransactionDoubt) -> Tone {
    match doubt {
        TransactionDoubt::Aborted => Tone::Bad,
        TransactionDoubt::Pending => Tone::Warn,
    }
}

/// Says how a payload was decoded, or why it could not be.
pub(super) fn remark(payload: Option<&Payload>) -> Html {
    html! {
        @if let Some(label) = payload.and_then(|it| it.label.as_ref()) { " " small.form { (text::name(label)) } }
        @if let Some(problem) = payload.and_then(|it| it.problem.as_ref()) { small.problem { (text::name(problem)) } }
    }
}
