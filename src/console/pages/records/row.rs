//! A record, cut to what is shown, and its row in a list. Pure.

use maud::{Markup, html};

use super::payload::{Format, Payload, shown};
use crate::cluster_client::consumer::ConsumerRecord;
use crate::console::link::Link;
use crate::console::view::text;
use crate::record::TimestampType;

/// A `#` marks a column of numbers.
pub(super) const COLUMNS: [&str; 5] = ["#Offset", "#Partition", "Time (UTC)", "Key", "Value and headers"];

/// How many bytes of each part are kept, and how many headers.
#[derive(Debug, Clone, Copy)]
pub(super) struct Cut {
    key: usize,
    value: usize,
    header: usize,
    headers: usize,
}

impl Cut {
    pub(super) const FOR_A_LIST: Self = Self {
        key: 100,
        value: 400,
        header: 60,
        headers: 6,
    };
    pub(super) const FOR_A_PAGE: Self = Self {
        key: 64 << 10,
        value: 256 << 10,
        header: 1 << 10,
        headers: 200,
    };
}

#[derive(Debug, Clone)]
pub(super) struct Row {
    pub(super) partition: i32,
    pub(super) offset: i64,
    pub(super) timestamp: i64,
    pub(super) timestamp_type: TimestampType,
    pub(super) key: Option<Payload>,
    pub(super) value: Option<Payload>,
    pub(super) headers: Vec<(Payload, Option<Payload>)>,
    pub(super) headers_left_out: usize,
}

impl Row {
    pub(super) fn of(record: &ConsumerRecord<'_>, cut: Cut) -> Self {
        let header = |bytes| Payload::cut(bytes, cut.header);
        let headers = record.fields.headers().take(cut.headers);
        Self {
            partition: record.partition.partition,
            offset: record.offset,
            timestamp: record.timestamp,
            timestamp_type: record.timestamp_type,
            key: record.fields.key.map(|bytes| Payload::cut(bytes, cut.key)),
            value: record.fields.value.map(|bytes| Payload::cut(bytes, cut.value)),
            headers: headers
                .map(|(key, value)| (header(key), value.map(header)))
                .collect(),
            headers_left_out: usize::try_from(record.fields.header_count)
                .unwrap_or(0)
                .saturating_sub(cut.headers),
        }
    }

    pub(super) fn link(&self, path: &'static str, topic: &str) -> Link {
        Link::to(path)
            .with("topic", topic)
            .with("partition", self.partition)
            .with("offset", self.offset)
    }

    pub(super) fn in_table(&self, topic: &str, format: Format) -> Markup {
        let link = self.link("record", topic);
        // Both choose the form that suits the bytes, but `Compact` does not indent JSON, so that rows stay
        // low.
        let format = if format == Format::Fitting {
            Format::Compact
        } else {
            format
        };
        html! {
            tr.indented[format == Format::Json] {
                td.number { a href=(link) { (text::number(self.offset)) } }
                td.number { (self.partition) }
                td.nowrap.muted { (text::time(self.timestamp)) }
                td.key { (shown(self.key.as_ref(), format)) }
                td.value {
                    (shown(self.value.as_ref(), format))
                    @if let Some(value) = self.value.as_ref().filter(|it| it.is_cut()) {
                        " " a.nowrap href=(link) { (text::bytes(value.size as u64)) " in all" }
                    }
                    @if !self.headers.is_empty() {
                        ul.headers aria-label="Headers" {
                            @for (key, value) in &self.headers {
                                li {
                                    span.muted { (shown(Some(key), Format::Text)) ": " }
                                    (shown(value.as_ref(), format))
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
