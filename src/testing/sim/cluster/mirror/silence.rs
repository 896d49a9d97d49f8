//! Lets a source answer fetches with no error and no records, as a broker does whose object store is slow.
//! The operator tells that from a true gap at the end of a log, and accepts only the gap.

use bytes::Bytes;

use super::super::faults::{has_key, rewrite_response};
use super::super::workloads::admin::Topic;
use super::super::workloads::producers::COMPACTED;
use super::faults::Fault;
use super::sites::{Link, Sites};
use crate::isolation::{note, now_ms};
use kavka_copying::selection::Patterns;
use kavka_log::FetchIsolation;
use kavka_protocol::ApiKey;
use kavka_protocol::messages::{FetchRequest, FetchResponse};

/// What a silent source tells of the ends of its log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ends {
    True,
    Unknown,
}

impl Sites {
    pub fn accepted_gaps(&self) -> Patterns {
        match self.accepts_gaps {
            true => Patterns::new("topics", COMPACTED.name).unwrap(),
            false => Patterns::default(),
        }
    }

    /// A replica that is truncated after its compaction can end in a gap, which no later batch proves once
    /// the applications have ended. The programs then start anew with the flag.
    pub fn accept_true_gap(&mut self) {
        let ends_in_gap = |site| {
            let name = COMPACTED.partition(0);
            self.judge.ledger(site, &name).lost_ms.is_some()
                && self.leader_log(site, &name).is_ok_and(|log| {
                    let (last, min_one_batch) = (log.log_end_offset() - 1, true);
                    log.read_bytes(last, 8192, FetchIsolation::LogEnd, min_one_batch)
                        .is_ok_and(|it| it.is_empty())
                })
        };
        if !self.accepts_gaps && self.applications.have_ended() && (0..self.worlds.len()).any(ends_in_gap) {
            note("the operator accepts a gap");
            self.accepts_gaps = true;
            self.faults.kinds.retain(|it| *it != Fault::Silence);
            self.network.set_response_filter(None);
            self.disturb(0);
            for host in self.links.clone().into_iter().flat_map(Link::copier_hosts) {
                self.end_program(host);
            }
        }
    }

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
