//! Joining, handing over, leaving and committing, heartbeat by heartbeat.

use super::super::description::DESCRIPTION_BYTES_MAX;
use super::super::fixture_test::*;
use crate::group::config::GroupConfig;
use crate::group::fixture_test::join;
use crate::runtime::CoordinatorShard;
use kavka_protocol::ErrorCode::{self, StaleMemberEpoch};
use kavka_protocol::messages::streams_group_heartbeat_request::{Endpoint, TaskOffset};
use kavka_protocol::messages::streams_group_topology_description_update_request::TopologyDescriptionSubtopology;
use kavka_protocol::messages::{
    GroupId, StreamsGroupHeartbeatRequest, StreamsGroupTopologyDescriptionUpdateRequest,
};

const ALL: &str = "0_0 0_1 1_0 1_1";

fn has(epoch: i32, names: &str) -> (i32, Option<super::Tasks>) {
    (epoch, Some(tasks(names)))
}

fn refusal(fixture: &mut Fixture, request: &StreamsGroupHeartbeatRequest) -> ErrorCode {
    let written = fixture.log.len();
    let error = fixture.try_streams_beat(request).unwrap_err();
    assert_eq!(fixture.log.len(), written);
    error.code
}

#[test]
fn new_group_waits_for_its_topics_and_for_the_initial_delay() {
    let mut fixture = Fixture::new();
    let delayed = (
        5,
        "Assignment delayed due to the configured initial rebalance delay.",
    );
    let response = fixture.streams_beat(&joining("a"));
    assert_eq!(
        statuses(&response),
        [delayed, (1, "Source topics lines are missing.")]
    );
    assert_eq!((response.member_epoch, response.heartbeat_interval_ms), (1, 5000));
    fixture.topic("lines", 1, 2);
    fixture.sleep(1000);
    // The delay does not go by the wall clock.
    fixture.jumped_ms = 3_600_000;
    let result = fixture.try_streams_beat(&request("a", 1)).unwrap();
    let missing = result.missing_topics.iter();
    let missing: Vec<_> = missing
        .map(|topic| {
            (
                topic.name.as_str(),
                topic.num_partitions,
                topic.replication_factor,
            )
        })
        .collect();
    assert!(
        missing.len() == 2 && missing.contains(&("words", 2, -1)) && missing.contains(&("counts", 2, -1))
    );
    assert_eq!(
        (
            result.response.heartbeat_interval_ms,
            fixture.streams_group().state()
        ),
        (2000, "NotReady")
    );
    fixture.word_count_topics(2);
    assert_eq!(statuses(&fixture.streams_beat(&request("a", 1))), [delayed]);
    assert_eq!(fixture.streams_group().state(), "Assigning");
    fixture.sleep(2000);
    let response = fixture.streams_beat(&request("a", 1));
    assert_eq!((response.member_epoch, assigned(&response)), has(4, ALL));
    assert_eq!(
        (statuses(&response), response.heartbeat_interval_ms),
        (vec![], 5000)
    );
    assert_eq!(fixture.streams_group().state(), "Stable");
}

#[test]
fn task_moves_only_after_its_owner_has_revoked_it() {
    let mut fixture = Fixture::for_streams(2, "0");
    assert_eq!(fixture.step(&joining("a")), has(2, ALL));
    let waiting = fixture.streams_beat(&joining("b"));
    assert_eq!(
        (
            (waiting.member_epoch, assigned(&waiting)),
            waiting.heartbeat_interval_ms
        ),
        (has(3, ""), 250)
    );
    assert_eq!(fixture.step(&request("a", 2)), has(2, "0_0 1_0"));
    assert_eq!(fixture.step(&owning("a", 2, &tasks(ALL))), (2, None));
    assert_eq!(fixture.step(&request("b", 3)), (3, None));
    assert_eq!(fixture.step(&owning("a", 2, &tasks("0_0 1_0"))), (3, None));
    assert_eq!(fixture.step(&request("b", 3)), has(3, "0_1 1_1"));
    assert_eq!(fixture.streams_group().state(), "Stable");
}

#[test]
fn active_task_becomes_a_standby_in_place_and_back() {
    let mut fixture = Fixture::for_streams(2, "1");
    fixture.step(&joining("a"));
    assert_eq!(fixture.step(&joining("b")), has(3, "s1_0"));
    assert_eq!(fixture.step(&request("a", 2)), has(2, "0_0 1_0 s1_1"));
    fixture.step(&owning("a", 2, &tasks("0_0 1_0 s1_1")));
    assert_eq!(fixture.step(&request("b", 3)), has(3, "0_1 1_1 s1_0"));
    fixture.step(&request("a", -1));
    assert_eq!(fixture.step(&request("b", 3)), has(4, ALL));
}

#[test]
fn commit_with_an_older_epoch_is_good_only_for_tasks_held_since() {
    let mut fixture = Fixture::for_streams(2, "1");
    fixture.step(&joining("a"));
    fixture.step(&joining("b"));
    fixture.step(&request("a", 2));
    // The member commits what it is about to revoke.
    assert_eq!(fixture.commit_task("a", 2, "words", 1), Ok(()));
    fixture.step(&owning("a", 2, &tasks("0_0 1_0 s1_1")));
    for (epoch, topic, partition, expected) in [
        (2, "words", 0, Ok(())),
        (2, "lines", 0, Ok(())),
        (1, "words", 0, Err(StaleMemberEpoch)),
        (2, "words", 1, Err(StaleMemberEpoch)),
        (2, "counts", 0, Err(StaleMemberEpoch)),
        (4, "words", 0, Err(StaleMemberEpoch)),
        (3, "other", 7, Ok(())),
    ] {
        assert_eq!(
            fixture.commit_task("a", epoch, topic, partition),
            expected,
            "{epoch} {topic}"
        );
        assert_eq!(
            fixture.reloaded().commit_task("a", epoch, topic, partition),
            expected
        );
    }
    // The task comes back, but another member may have had it in between.
    fixture.step(&request("b", -1));
    assert_eq!(fixture.step(&request("a", 3)), has(4, ALL));
    assert_eq!(fixture.commit_task("a", 2, "words", 1), Err(StaleMemberEpoch));
    assert_eq!(fixture.commit_task("a", 2, "words", 0), Ok(()));
    assert_eq!(
        fixture.commit_task("b", 3, "words", 1),
        Err(ErrorCode::UnknownMemberId)
    );
}

#[test]
fn member_that_does_not_revoke_or_goes_silent_is_removed() {
    let mut fixture = Fixture::for_streams(2, "0");
    fixture.step(&joining("a"));
    fixture.step(&joining("b"));
    fixture.step(&request("a", 2));
    fixture.sleep(30_000);
    assert_eq!(
        refusal(&mut fixture, &request("a", 2)),
        ErrorCode::UnknownMemberId
    );
    assert_eq!(fixture.step(&request("b", 3)), has(4, ALL));
    let mut loaded = fixture.reloaded();
    loaded.sleep(44_999);
    assert_eq!(loaded.streams_group().state(), "Stable");
    loaded.sleep(1);
    assert_eq!(loaded.streams_group().state(), "Empty");
}

#[test]
fn static_member_returns_to_its_tasks_without_a_new_epoch() {
    let mut fixture = Fixture::for_streams(2, "0");
    let of_instance = |request: StreamsGroupHeartbeatRequest| request.with_instance_id(Some(text("i")));
    fixture.step(&of_instance(joining("a1")));
    assert_eq!(
        refusal(&mut fixture, &of_instance(joining("a2"))),
        ErrorCode::UnreleasedInstanceId
    );
    assert_eq!(fixture.step(&of_instance(request("a1", -2))), (-2, None));
    assert_eq!(fixture.step(&of_instance(joining("a2"))), has(2, ALL));
    assert_eq!(
        refusal(&mut fixture, &of_instance(request("a1", 2))),
        ErrorCode::FencedInstanceId
    );
    assert_eq!(
        fixture.logged_streams_group(),
        fixture.reloaded().logged_streams_group()
    );
}

#[test]
fn changed_topics_and_settings_give_a_new_assignment() {
    let mut fixture = Fixture::for_streams(1, "0");
    fixture.step(&joining("a"));
    fixture.topic("lines", 1, 2);
    let response = fixture.streams_beat(&request("a", 2));
    assert_eq!(
        (statuses(&response)[0].0, assigned(&response)),
        (2, Some(tasks("")))
    );
    fixture.word_count_topics(2);
    assert_eq!(fixture.step(&owning("a", 2, &tasks(""))), has(4, ALL));
    fixture.group_config("group", "streams.rack.aware.assignment.tags", "zone, cell");
    let response = fixture.streams_beat(&request("a", 4));
    assert_eq!((response.member_epoch, statuses(&response)[0].0), (5, 6));
    assert_eq!(fixture.step(&request("a", 5)), (5, None));
}

#[test]
fn only_an_empty_classic_group_becomes_a_streams_group_and_keeps_its_offsets() {
    let mut busy = Fixture::for_streams(2, "0");
    busy.stable_group(1);
    assert_eq!(refusal(&mut busy, &joining("a")), ErrorCode::GroupIdNotFound);

    let mut fixture = Fixture::for_streams(2, "0");
    fixture
        .commit_offsets(&commit("group", "lines", 0, 7), true)
        .unwrap();
    fixture.fail = Some(ErrorCode::NotEnoughReplicas);
    fixture.step(&joining("a"));
    assert!(fixture.shard.classic_group("group").is_some());
    fixture.fail = None;
    assert_eq!(fixture.step(&joining("a")), has(2, ALL));
    assert_eq!(fixture.reloaded().fetch("group", "lines", 0), 7);
    fixture.step(&request("a", -1));
    fixture.join(join("group"));
    assert!(fixture.reloaded().shard.classic_group("group").is_some());
    assert_eq!(fixture.fetch("group", "lines", 0), 7);
}

#[test]
fn retention_of_offsets_starts_when_the_group_becomes_empty() {
    let mut fixture = Fixture::for_streams(2, "0");
    let retention_ms = fixture.shard.config.offsets_retention_ms;
    let (epoch, _) = fixture.step(&joining("a"));
    fixture.commit_task("a", epoch, "lines", 0).unwrap();
    fixture.now_ms += retention_ms;
    fixture.shard.set_time(fixture.now_ms);
    fixture.step(&request("a", -1));
    assert_eq!(fixture.shard.expire(fixture.now_ms + retention_ms - 1), []);
    assert_ne!(fixture.shard.expire(fixture.now_ms + retention_ms), []);
}

#[test]
fn request_to_shut_down_lasts_until_the_group_is_empty() {
    let mut fixture = Fixture::for_streams(2, "0");
    fixture.step(&joining("a"));
    fixture.step(&joining("b"));
    fixture.step(&request("a", -1).with_shutdown_application(true));
    assert_eq!(statuses(&fixture.streams_beat(&request("b", 3)))[0].0, 4);
    fixture.step(&request("b", -1));
    assert_eq!(statuses(&fixture.streams_beat(&joining("c"))), []);
}

#[test]
fn request_to_shut_down_ends_when_all_static_members_are_away() {
    let mut fixture = Fixture::for_streams(2, "0");
    let is_told = |fixture: &mut Fixture, request: StreamsGroupHeartbeatRequest| {
        let instance_id = text(&request.member_id[..1]);
        let response = fixture.streams_beat(&request.with_instance_id(Some(instance_id)));
        statuses(&response).iter().any(|(code, _)| *code == 4)
    };
    is_told(&mut fixture, joining("a1"));
    is_told(&mut fixture, joining("b1"));
    is_told(&mut fixture, request("a1", -2).with_shutdown_application(true));
    assert!(is_told(&mut fixture, joining("a2")), "b1 still runs");
    is_told(&mut fixture, request("a2", -2));
    is_told(&mut fixture, request("b1", -2));
    // A request that comes late, from a member that has been replaced, finds nobody to shut down.
    let late = request("a1", -1).with_shutdown_application(true);
    assert!(fixture.try_streams_beat(&late).is_err());
    assert!(!is_told(&mut fixture, joining("a3")));
    assert!(!is_told(&mut fixture, joining("b2")));
}

#[test]
fn endpoints_are_sent_to_members_whose_epoch_of_them_differs() {
    let mut fixture = Fixture::for_streams(2, "0");
    let at = |port| Some(Endpoint::default().with_host(text("host")).with_port(port));
    fixture.step(&joining("a").with_user_endpoint(at(1)));
    assert_eq!(
        fixture.streams_beat(&request("a", 2)).partitions_by_user_endpoint,
        None
    );
    let response = fixture.streams_beat(&joining("b").with_user_endpoint(at(2)));
    let endpoints = response.partitions_by_user_endpoint.unwrap();
    let found: Vec<_> = endpoints
        .iter()
        .map(|one| (one.user_endpoint.port, one.active_partitions.len()))
        .collect();
    assert_eq!(
        (response.endpoint_information_epoch, found),
        (1, vec![(1, 2), (2, 0)])
    );
}

#[test]
fn reported_state_draws_a_task_and_goes_with_its_member() {
    let mut fixture = Fixture::for_streams(2, "0");
    fixture.group_config("group", "streams.initial.rebalance.delay.ms", "1000");
    let state = |partition| {
        let offset = TaskOffset::default()
            .with_subtopology_id(text("1"))
            .with_offset(9);
        Some(vec![offset.with_partition(partition)])
    };
    fixture.step(&joining("a").with_task_offsets(state(1)));
    fixture.step(&joining("b").with_task_offsets(state(0)));
    fixture.sleep(1000);
    assert!(
        fixture
            .step(&request("a", 1))
            .1
            .unwrap()
            .is_superset(&tasks("1_1"))
    );
    fixture.sleep(45_000);
    assert!(fixture.streams_group().memory.borrow().reported.is_empty());
}

#[test]
fn groups_and_topologies_have_bounds() {
    let mut config = GroupConfig::default();
    config.streams.max_size = 1;
    let mut fixture = Fixture::with(config);
    fixture.topic("lines", 1, 100);
    let wide = |count| {
        let subtopologies = (0..count).map(|id: i32| subtopology(&id.to_string(), &["lines"], &[], &[]));
        joining("a").with_topology(Some(word_count().with_subtopologies(subtopologies.collect())))
    };
    // The first has too many tasks, and the second too many entries.
    assert_eq!(
        refusal(&mut fixture, &wide(2501)),
        ErrorCode::StreamsInvalidTopology
    );
    assert_eq!(
        refusal(&mut fixture, &wide(10_001)),
        ErrorCode::StreamsInvalidTopology
    );
    assert!(fixture.shard.groups.is_empty());
    fixture.step(&joining("a"));
    assert_eq!(
        refusal(&mut fixture, &joining("b")),
        ErrorCode::GroupMaxSizeReached
    );
    assert_eq!(refusal(&mut fixture, &wide(1)), ErrorCode::InvalidRequest);
}

#[test]
fn description_is_asked_for_until_it_is_stored_or_refused() {
    let mut config = GroupConfig::default();
    config.streams.stores_descriptions = true;
    let mut fixture = Fixture::with(config);
    let is_asked = |fixture: &mut Fixture| fixture.streams_beat(&joining("a")).topology_description_required;
    let push = |fixture: &mut Fixture, id: &str| {
        let mut request = StreamsGroupTopologyDescriptionUpdateRequest::default();
        (request.group_id, request.member_id) = (GroupId(text("group")), text("a"));
        let subtopology = TopologyDescriptionSubtopology::default().with_subtopology_id(text(id));
        request.topology_description.subtopologies.push(subtopology);
        let outcome = fixture.shard.update_topology_description(&request).unwrap();
        fixture.apply(outcome).map_err(|error| error.code)
    };
    let status = |fixture: &Fixture| {
        fixture
            .shard
            .describe_streams_group(&text("group"), true)
            .topology_description_status
    };
    assert!(is_asked(&mut fixture) && !is_asked(&mut fixture));
    fixture.sleep(30_000);
    assert!(is_asked(&mut fixture));
    assert_eq!(
        (status(&fixture), push(&mut fixture, "0"), status(&fixture)),
        (1, Ok(()), 3)
    );
    fixture.sleep(100_000);
    assert!(!is_asked(&mut fixture));

    let mut loaded = fixture.reloaded();
    assert!(is_asked(&mut loaded));
    assert_eq!(loaded.streams_group().details().stored_description_epoch, 0);
    let refused = push(&mut loaded, &"x".repeat(DESCRIPTION_BYTES_MAX));
    assert_eq!(refused, Err(ErrorCode::StreamsTopologyDescriptionUpdateFailed));
    assert!(!is_asked(&mut loaded.reloaded()));
}

#[test]
fn member_that_has_missed_a_response_is_sent_its_tasks_again() {
    let mut fixture = Fixture::for_streams(2, "0");
    let (epoch, _) = fixture.step(&joining("a"));
    fixture.word_count_topics(3);
    let beat = owning("a", epoch, &tasks(ALL));
    let lost = fixture.step(&beat);
    assert_eq!(lost, has(epoch + 1, "0_0 0_1 0_2 1_0 1_1 1_2"));
    assert_eq!(fixture.step(&beat), lost);
    // A hand-over grants a task without a new epoch.
    assert_eq!(fixture.step(&owning("a", epoch + 1, &tasks(ALL))), lost);
}

#[test]
fn joins_that_are_never_written_leave_no_reported_offsets_behind() {
    let mut fixture = Fixture::for_streams(2, "0");
    fixture.step(&joining("a"));
    let client = super::StreamsClient {
        client_id: "client".into(),
        client_host: "/127.0.0.1".into(),
        api_version: 1,
    };
    for member_id in ["b", "c", "d"] {
        let (context, request) = (
            fixture.context(),
            joining(member_id).with_task_offsets(Some(Vec::new())),
        );
        assert!(
            fixture
                .shard
                .streams_group_heartbeat(&context, &client, &request)
                .is_ok()
        );
    }
    assert_eq!(fixture.streams_group().memory.borrow().reported.len(), 1);
}

#[test]
fn negative_topology_epochs_and_long_subtopology_ids_are_refused() {
    let long = subtopology(&"0".repeat(256), &["lines"], &[], &[]);
    for (topology, code) in [
        (word_count().with_epoch(-1), ErrorCode::UnknownServerError),
        (
            word_count().with_subtopologies(vec![long]),
            ErrorCode::InvalidRequest,
        ),
    ] {
        let refused = super::super::service::validate_heartbeat(&joining("a").with_topology(Some(topology)));
        assert_eq!(refused.unwrap_err().code, code);
    }
}

#[test]
fn static_member_may_repeat_its_join() {
    let mut fixture = Fixture::for_streams(2, "0");
    for member in ["a1", "a2"] {
        let join = joining(member).with_instance_id(Some(text("i")));
        for _ in 0..2 {
            assert_eq!(fixture.step(&join), has(2, ALL));
        }
        fixture.step(&request(member, -2).with_instance_id(Some(text("i"))));
    }
}
