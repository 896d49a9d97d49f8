//! The counts of internal topics. `compat-tests/raw-requests/groups-and-transactions` compares the messages
//! with Apache Kafka's.

use super::super::fixture_test::*;
use super::super::topology::record_value_of;
use super::*;
use kavka_protocol::messages::streams_group_heartbeat_request as request;

fn configure(subtopologies: Vec<request::Subtopology>) -> Result<ConfiguredTopology, ErrorCode> {
    let mut fixture = Fixture::new();
    fixture.topic("two", 1, 2);
    fixture.topic("five", 2, 5);
    let value = record_value_of(&request::Topology::default().with_subtopologies(subtopologies));
    let configured = ConfiguredTopology::new(&StreamsTopology::from_record(&value), &fixture.shard.image, 0);
    configured.map_err(|error| error.code)
}

fn joined(subtopology: request::Subtopology, sources: &[i16], repartitioned: &[i16]) -> request::Subtopology {
    let group = request::CopartitionGroup::default()
        .with_source_topics(sources.to_vec())
        .with_repartition_source_topics(repartitioned.to_vec());
    subtopology.with_copartition_groups(vec![group])
}

fn task_counts(subtopologies: Vec<request::Subtopology>) -> Vec<i32> {
    configure(subtopologies)
        .unwrap()
        .task_counts
        .into_values()
        .collect()
}

#[test]
fn repartition_topic_follows_the_largest_input_of_its_writer_unless_it_is_fixed_or_joined() {
    let writer = subtopology("0", &["two", "five"], &[], &["r"]);
    let reader = subtopology("1", &["two"], &["r"], &[]);
    let fixed = reader
        .clone()
        .with_repartition_source_topics(vec![internal("r", 7)]);
    assert_eq!(task_counts(vec![writer.clone(), reader.clone()]), [5, 5]);
    assert_eq!(task_counts(vec![writer.clone(), fixed.clone()]), [5, 7]);
    assert_eq!(
        task_counts(vec![writer.clone(), joined(reader, &[0], &[0])]),
        [5, 2]
    );
    let obstacle = configure(vec![writer, joined(fixed, &[0], &[0])])
        .unwrap()
        .obstacle;
    assert_eq!(obstacle.unwrap().0, StreamsStatus::IncorrectlyPartitionedTopics);
}

#[test]
fn counts_pass_through_a_long_chain_in_any_order() {
    const LENGTH: i32 = 3000;
    let topic = |index: i32| format!("r{index}");
    let mut chain = vec![subtopology("first", &["five"], &[], &[&topic(LENGTH)])];
    chain.extend(
        (1..=LENGTH)
            .map(|index| subtopology(&index.to_string(), &[], &[&topic(index)], &[&topic(index - 1)])),
    );
    assert_eq!(task_counts(chain), [5; LENGTH as usize + 1]);
}

#[test]
fn topology_that_no_topics_could_fit_is_an_error() {
    let invalid = Err(ErrorCode::StreamsInvalidTopology);
    assert_eq!(configure(vec![subtopology("0", &[], &["r"], &["r"])]), invalid);
    assert_eq!(configure(vec![subtopology("0", &["two"], &["r"], &[])]), invalid);
    assert_eq!(configure(vec![subtopology("0", &[], &[], &[])]), invalid);
    for index in [-1, 1] {
        let out_of_range = joined(subtopology("0", &["two"], &[], &[]), &[index], &[]);
        assert_eq!(configure(vec![out_of_range]), Err(ErrorCode::UnknownServerError));
    }
}
