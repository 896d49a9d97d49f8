//! What is known of one group, whatever its type. Pure.

use std::collections::BTreeSet;

use crate::pages::confirmation;
use crate::pages::refusal::{ExplainDenial, Need};
use crate::reply::{ConsoleResult, Problem};
use crate::view::text;
use kavka_cluster_client::admin::group_members::{GroupDescription, GroupMember};
use kavka_cluster_client::admin::lag::{Commit, GroupLag};
use kavka_cluster_client::{ByPartition, ClusterResult};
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
        with_offset.chain(assigned).collect()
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

    /// All that `kavka status` would know before it looks at the logs, and the group's offsets.
    pub(super) fn unmeasured(&self) -> (GroupLag, Vec<Commit>) {
        let description = self.description.as_ref().ok();
        let group = GroupLag {
            group_id: self.id.clone(),
            state: description.map(|it| it.state.clone()).unwrap_or_default(),
            is_streams_group: self.kind == Kind::Streams,
            is_share_group: self.kind == Kind::Share,
            description: description.cloned(),
            is_partial: description.is_none() || self.positions.is_err(),
            ..GroupLag::default()
        };
        let commits = self.read_positions().map(|(partition, position)| {
            let share_lag = position.as_ref().ok().and_then(|it| it.share_lag);
            Commit::new(partition.clone(), position.clone().map(|it| it.offset), share_lag)
        });
        (group, commits.collect())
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

#[cfg(test)]
mod group_test {
    use std::ops::Range;

    use super::*;
    use crate::pages::lag::{self, Outside};
    use kavka_protocol::ErrorCode;

    fn group(kind: Kind, offsets: &[Option<i64>]) -> Group {
        let position = |offset| {
            Ok(Position {
                offset,
                share_lag: (kind == Kind::Share).then_some(1),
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

    fn lag_of(group: &Group, log_of: impl Fn(&TopicPartition) -> Option<Range<i64>>) -> GroupLag {
        let (lag, commits) = group.unmeasured();
        lag.measured(&commits, log_of)
    }

    #[test]
    fn a_lag_that_lacks_partitions_says_so() {
        let offsets = [Some(3), Some(12), None, Some(0)];
        let span_of = |each: &TopicPartition| (each.partition < 3).then_some(0..10);
        let lag = lag_of(&group(Kind::Consumer, &offsets), span_of);
        assert_eq!(
            (lag.lag, lag.partitions_without_end, lag.uncommitted.len()),
            (7, 1, 1)
        );
        assert!(lag::shown(&lag).into_string().contains("≥ 7"));
        assert_eq!(
            lag::records(&lag_of(&group(Kind::Share, &offsets), span_of)),
            Some(1)
        );
    }

    #[test]
    fn lag_counts_only_what_the_log_still_has() {
        let offsets = [Some(10), Some(90), Some(100), Some(5000)];
        let lag = lag_of(&group(Kind::Consumer, &offsets), |_| Some(90..100));
        let outside = Outside {
            before_start: 1,
            deleted_records: 80,
            beyond_end: 1,
        };
        assert_eq!(
            (lag::records(&lag), Outside::of(&lag.positions)),
            (Some(20), outside)
        );
        let lag = lag_of(&group(Kind::Share, &[Some(10)]), |_| Some(90..90));
        assert_eq!(lag::records(&lag), Some(0));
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
