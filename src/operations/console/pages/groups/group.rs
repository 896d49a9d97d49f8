//! What is known of one group, whatever its type, and its lag. Pure.

use std::collections::BTreeSet;
use std::ops::Range;

use maud::{Markup, html};

use crate::pages::confirmation;
use crate::pages::lag::Outside;
use crate::pages::refusal::{ExplainDenial, Need};
use crate::reply::{ConsoleResult, Problem};
use crate::view::text;
use kavka_cluster_client::admin::group_members::{GroupDescription, GroupMember};
use kavka_cluster_client::admin::lag;
use kavka_cluster_client::{ByPartition, ClusterResult};
use kavka_collections::stable_sort::CollectByInsert;
use kavka_concepts::TopicPartition;
use kavka_security::acl::AclOperation::Describe;
use kavka_tools::groups::{Kind, is_inactive};

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Position {
    /// The committed offset, or the start offset of a share group.
    pub(super) offset: Option<i64>,
    /// A share group's lag, as its coordinator reports it. It does not follow from the offsets, since records
    /// are acknowledged one by one.
    pub(super) share_lag: Option<i64>,
}

pub(super) struct Group {
    pub(super) id: String,
    pub(super) kind: Kind,
    pub(super) description: ClusterResult<GroupDescription>,
    /// This is empty unless the group is a streams group.
    pub(super) input_topics: BTreeSet<String>,
    pub(super) positions: ClusterResult<ByPartition<Position>>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Lag {
    /// The sum over the partitions whose lag is known. It is `None` if there are none.
    pub(super) records: Option<i64>,
    /// The number of partitions whose offset or end could not be read.
    pub(super) unknown: usize,
    /// The number of partitions that have records, but no offset yet.
    pub(super) unstarted: usize,
    /// Counts the offsets that lie before the start or beyond the end of their logs.
    pub(super) outside: Outside,
}

impl Group {
    /// The description, or a problem that names the permission that the user lacks. That may be one on a
    /// topic, because the coordinator describes no group whose members read a topic that the user may not
    /// see.
    pub(super) fn described(&self) -> ConsoleResult<&GroupDescription> {
        let needs = [
            Need::SomeTopic(Describe, "the group reads"),
            Need::Group(Describe, &self.id),
        ];
        self.description.as_ref().explain_denial(&needs)
    }

    pub(super) fn members(&self) -> &[GroupMember] {
        self.description
            .as_ref()
            .map_or(&[], |description| &description.members)
    }

    /// The partitions that have an offset or a member.
    pub(super) fn partitions(&self) -> BTreeSet<&TopicPartition> {
        let assigned = self.members().iter().flat_map(|member| &member.assignment);
        let with_offset = self.read_positions().map(|(partition, _)| partition);
        with_offset.chain(assigned).collect_by_insert()
    }

    /// There are none if the request for the positions has failed.
    fn read_positions(&self) -> impl Iterator<Item = (&TopicPartition, &ClusterResult<Position>)> {
        self.positions.iter().flatten()
    }

    pub(super) fn topics(&self) -> Vec<&str> {
        confirmation::topics_of(self.partitions())
    }

    pub(super) fn position(&self, partition: &TopicPartition) -> ClusterResult<Position> {
        let positions = self.positions.as_ref().map_err(Clone::clone)?;
        positions
            .get(partition)
            .cloned()
            .unwrap_or(Ok(Position::default()))
    }

    pub(super) fn offset(&self, partition: &TopicPartition) -> Option<i64> {
        self.position(partition).ok()?.offset
    }

    /// `span` holds the offsets of the partition's log, if they are known.
    pub(super) fn lag_of(&self, partition: &TopicPartition, span: Option<&Range<i64>>) -> Option<i64> {
        let position = self.position(partition).ok()?;
        let Some(offset) = position.offset else {
            // Without an offset, the lag is known only if the log is empty.
            return span?.is_empty().then_some(0);
        };
        let unread = span.map(|span| lag::Position::new(partition, offset, span).lag());
        match (self.kind, position.share_lag) {
            // The coordinator's lag also counts deleted records, so it is cut to what the log still has.
            (Kind::Share, Some(lag)) => Some(lag.min(unread.unwrap_or(lag))),
            // Without the coordinator's number, the lag is known only if nothing is left to read.
            (Kind::Share, None) => unread.filter(|unread| *unread == 0),
            _ => unread,
        }
    }

    pub(super) fn lag(&self, span_of: impl Fn(&TopicPartition) -> Option<Range<i64>>) -> Lag {
        let mut lag = Lag::default();
        for partition in self.partitions() {
            let span = span_of(partition);
            if let (Some(offset), Some(span)) = (self.offset(partition), &span) {
                lag.outside.add(&lag::Position::new(partition, offset, span));
            }
            match self.lag_of(partition, span.as_ref()) {
                Some(records) => lag.records = Some(lag.records.unwrap_or(0).saturating_add(records)),
                None if self
                    .position(partition)
                    .is_ok_and(|position| position.offset.is_none()) =>
                {
                    lag.unstarted += 1
                }
                None => lag.unknown += 1,
            }
        }
        lag
    }

    /// A hash by which a confirmed change tells whether the group is still as its preview has shown it. It
    /// changes with the group's type, and with each offset of the topics that `counts` accepts.
    pub(super) fn fingerprint(&self, counts: impl Fn(&str) -> bool) -> u64 {
        let mut offsets = Vec::new();
        for (partition, position) in self.read_positions() {
            if counts(&partition.topic) {
                offsets.push((partition, position.as_ref().ok().map(|position| position.offset)));
            }
        }
        confirmation::fingerprint((self.kind.name(), self.positions.is_ok(), offsets))
    }

    /// `change` completes the sentence "Only a group without members can ...".
    pub(super) fn require_inactive(&self, change: &str) -> ConsoleResult<()> {
        let description = self.described()?;
        if is_inactive(&description.state) {
            return Ok(());
        }
        let (state, members) = (
            &description.state,
            text::counted(description.members.len(), "member"),
        );
        Err(Problem::invalid(format!(
            "Only a group without members can {change}, but this one is {state} and has {members}. Stop \
             them first."
        )))
    }
}

impl Lag {
    /// A sum that lacks partitions is marked as a lower bound.
    pub(super) fn shown(&self) -> Markup {
        let missing = self.unknown + self.unstarted;
        html! {
            @match self.records {
                None => (text::unknown()),
                Some(records) if missing == 0 => (text::number(records)),
                Some(records) => span title={ "This lacks " (text::counted(missing, "partition")) "." } {
                    "≥ " (text::number(records))
                },
            }
        }
    }
}

#[cfg(test)]
mod group_test {
    use super::*;
    use kavka_protocol::ErrorCode;

    fn group(kind: Kind, offsets: &[Option<i64>]) -> Group {
        let position = |offset| {
            Ok(Position {
                offset,
                share_lag: Some(1),
            })
        };
        let positions = (0..)
            .zip(offsets)
            .map(|(index, offset)| (TopicPartition::new("t", index), position(*offset)));
        Group {
            id: "g".to_owned(),
            kind,
            description: Err(ErrorCode::TopicAuthorizationFailed.into()),
            input_topics: BTreeSet::new(),
            positions: Ok(positions.collect()),
        }
    }

    #[test]
    fn a_lag_that_lacks_partitions_says_so() {
        let offsets = [Some(3), Some(12), None, Some(0)];
        let span_of = |each: &TopicPartition| (each.partition < 3).then_some(0..10);
        let lag = group(Kind::Consumer, &offsets).lag(span_of);
        assert_eq!((lag.records, lag.unknown, lag.unstarted), (Some(7), 1, 1));
        assert!(lag.shown().into_string().contains("≥ 7"));
        assert_eq!(group(Kind::Share, &offsets).lag(span_of).records, Some(2));
    }

    #[test]
    fn lag_counts_only_what_the_log_still_has() {
        let offsets = [Some(10), Some(90), Some(100), Some(5000)];
        let lag = group(Kind::Consumer, &offsets).lag(|_| Some(90..100));
        let outside = Outside {
            before_start: 1,
            deleted_records: 80,
            beyond_end: 1,
        };
        assert_eq!((lag.records, lag.outside), (Some(20), outside));
        assert_eq!(
            group(Kind::Share, &[Some(10)]).lag(|_| Some(90..90)).records,
            Some(0)
        );
    }

    #[test]
    fn a_commit_changes_the_fingerprint_of_its_topic_alone() {
        let [before, after] = [1, 2].map(|offset| group(Kind::Consumer, &[Some(offset)]));
        assert_ne!(
            before.fingerprint(|topic| topic == "t"),
            after.fingerprint(|topic| topic == "t")
        );
        assert_eq!(
            before.fingerprint(|topic| topic == "u"),
            after.fingerprint(|topic| topic == "u")
        );
    }
}
