use super::*;
use crate::group::GroupConfig;
use crate::group::fixture_test::{Fixture, commit, join, text};
use crate::group::share::fixture_test::{request, subscribing};

fn refusal(fixture: &mut Fixture, request: ShareGroupHeartbeatRequest) -> ErrorCode {
    fixture.try_share_beat(request).unwrap_err().code
}

#[test]
fn partitions_are_assigned_as_soon_as_they_have_state_in_spite_of_the_assignment_interval() {
    let mut fixture = Fixture::new();
    fixture.topic("t", 1, 2);
    assert_eq!(
        fixture.share_beat(subscribing("a", 0, &["t"])),
        (2, 100, Some(vec![]))
    );
    let written =
        "MemberMetadata Metadata TargetAssignmentMember TargetAssignmentMetadata CurrentMemberAssignment";
    assert_eq!(fixture.share_records_since(0), written);
    assert!(fixture.try_share_beat(request("a", 2)).unwrap().lacks_state);
    fixture.initialize_state();
    assert_eq!(
        fixture.share_beat(request("a", 2)),
        (3, 5000, Some(vec![(1, 0), (1, 1)]))
    );
    let settled = fixture.log.len();
    assert_eq!(fixture.share_beat(request("a", 3)), (3, 5000, None));
    assert_eq!(fixture.log.len(), settled);
}

#[test]
fn member_that_joins_within_the_assignment_interval_is_called_back_at_its_end() {
    let mut fixture = Fixture::with_share_group();
    fixture.sleep(300);
    assert_eq!(
        fixture.share_beat(subscribing("b", 0, &["t"])),
        (3, 700, Some(vec![]))
    );
    fixture.sleep(700);
    assert_eq!(fixture.share_beat(request("b", 3)), (4, 5000, Some(vec![(1, 1)])));
    assert_eq!(fixture.share_beat(request("a", 3)), (4, 5000, Some(vec![(1, 0)])));
}

#[test]
fn topic_that_is_given_up_goes_at_once_although_the_target_waits() {
    let mut fixture = Fixture::with_share_group();
    assert_eq!(
        fixture.share_beat(subscribing("a", 3, &["other"])),
        (3, 1000, Some(vec![]))
    );
}

#[test]
fn only_the_present_and_the_previous_epoch_are_accepted() {
    let mut fixture = Fixture::with_share_group();
    assert_eq!(fixture.share_beat(request("a", 2)).0, 3);
    assert_eq!(
        refusal(&mut fixture, request("a", 1)),
        ErrorCode::FencedMemberEpoch
    );
    assert_eq!(
        refusal(&mut fixture, request("a", 4)),
        ErrorCode::FencedMemberEpoch
    );
    assert_eq!(refusal(&mut fixture, request("b", 3)), ErrorCode::UnknownMemberId);
    assert_eq!(
        refusal(&mut fixture, request("b", -1)),
        ErrorCode::UnknownMemberId
    );
    assert_eq!(
        fixture.share_beat(subscribing("a", 0, &["t"])),
        (3, 5000, Some(vec![(1, 0), (1, 1)]))
    );
}

#[test]
fn full_group_takes_only_its_members() {
    let mut config = GroupConfig::default();
    config.share.max_size = 1;
    let mut fixture = Fixture::with(config);
    fixture.share_beat(subscribing("a", 0, &["t"]));
    assert_eq!(
        refusal(&mut fixture, subscribing("b", 0, &["t"])),
        ErrorCode::GroupMaxSizeReached
    );
    fixture.share_beat(subscribing("a", 0, &["t"]));
}

#[test]
fn session_and_heartbeat_interval_follow_the_configs_of_the_group_also_after_a_load() {
    let mut fixture = Fixture::with_share_group();
    fixture.group_config("group", "share.session.timeout.ms", "50000");
    fixture.group_config("group", "share.heartbeat.interval.ms", "7000");
    assert_eq!(fixture.share_beat(request("a", 3)).1, 7000);
    for mut fixture in [fixture.reloaded(), fixture] {
        let before = fixture.log.len();
        fixture.sleep(49_999);
        assert_eq!(fixture.log.len(), before);
        fixture.sleep(1);
        let written = "-CurrentMemberAssignment -TargetAssignmentMember -MemberMetadata Metadata TargetAssignmentMetadata";
        assert_eq!(fixture.share_records_since(before), written);
        assert_eq!(
            fixture
                .shard
                .describe_share_group(&text("group"))
                .group_state
                .as_str(),
            "Empty"
        );
    }
}

#[test]
fn name_belongs_to_one_kind_of_group_even_when_that_is_empty() {
    let mut fixture = Fixture::new();
    fixture.commit_offsets(&commit("group", "t", 0, 5), true).unwrap();
    assert_eq!(
        refusal(&mut fixture, subscribing("a", 0, &["t"])),
        ErrorCode::GroupIdNotFound
    );

    let mut fixture = Fixture::with_share_group();
    fixture.share_beat(request("a", -1));
    assert_eq!(
        fixture.commit_offsets(&commit("group", "t", 0, 5), true),
        Err(ErrorCode::GroupIdNotFound)
    );
    assert_eq!(
        fixture.join_now(join("group")).error_code,
        ErrorCode::InconsistentGroupProtocol.code()
    );
    assert_eq!(fixture.shard.expire(i64::MAX / 2), []);
}
