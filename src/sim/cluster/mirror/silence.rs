//! Lets a source answer fetches with no error and no records, as a broker does whose object store is slow.

use bytes::Bytes;

use super::super::faults::{has_key, rewrite_response};
use super::super::workloads::admin::Topic;
use super::sites::{Link, Sites};
use crate::isolation::{note, now_ms};
use kavka_protocol::ApiKey;
use kavka_protocol::messages::{FetchRequest, FetchResponse};

/// What a silent source tells of the ends of its log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ends {
    True,
    Unknown,
}

impl Sites {
    /// Only the programs of `link` meet the silence. It replaces an earlier one.
    pub fn silence(&mut self, link: Link, topic: Topic, ends: Ends, duration_ms: i64) {
        note(format_args!(
            "for {duration_ms} ms, {link:?} gets no records of {}, and its ends are {ends:?}",
            topic.name
        ));
        let (id, end_ms) = (self.topic_id(link.from, topic.name), self.disturb(duration_ms));
        let withhold = move |response: &mut FetchResponse| {
            let topics = response.responses.iter_mut().filter(|it| Some(it.topic_id) == id);
            for it in topics.flat_map(|it| &mut it.partitions) {
                let records = it.records.replace(Bytes::new()).unwrap_or_default();
                if ends == Ends::Unknown && !records.is_empty() {
                    (it.log_start_offset, it.last_stable_offset, it.high_watermark) = (-1, -1, -1);
                }
            }
        };
        self.network
            .set_response_filter(Some(Box::new(move |client, request, response| {
                let is_program = link.copier_hosts().contains(&client) || client == link.command_host();
                Some(
                    match is_program && now_ms() < end_ms && has_key(request, ApiKey::Fetch) {
                        true => rewrite_response::<FetchRequest>(request, &response, withhold),
                        false => response,
                    },
                )
            })));
    }
}
