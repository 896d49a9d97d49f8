//! Transactions that hang, are very old, or only look old.

use kavka_protocol::messages::{EndTxnRequest, InitProducerIdRequest, ProducerId, TransactionalId};
use kavka_record::{BatchBuilder, BatchOptions};

use super::{Operator, kinds};
use crate::coordinators::groups::{OFFSET_COMMIT, commit_request, find_coordinator, join_alone, text};
use crate::support::client::Client;
use crate::support::cluster::Cluster;
use crate::support::node::{Node, wait_until};
use crate::support::topic;

/// From this version on, Produce adds its partition to the transaction.
const PRODUCE_THAT_ADDS: i16 = 12;

/// A node with the topic "topic", at whose start a member of the group "readers" stands.
fn node_with_reader() -> (Node, Client) {
    let node = Node::start(&[
        ("transaction.partition.verification.enable", "false"),
        ("transaction.state.log.num.partitions", "2"),
        (
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        ),
        ("allow.everyone.if.no.acl.found", "true"),
    ]);
    let mut client = Client::connect(node.address());
    topic::create(&mut client, "topic", 1, &[]);
    find_coordinator(&mut client, "readers");
    let member = join_alone(&mut client, "readers");
    client.call(OFFSET_COMMIT, &commit_request("readers", &member, 0));
    (node, client)
}

/// Writes a record whose timestamp is 50 minutes old.
fn write_old_record(client: &mut Client, version: i16, (producer_id, producer_epoch): (i64, i16)) {
    let options = BatchOptions {
        producer_id,
        producer_epoch,
        base_sequence: 0,
        is_transactional: true,
        ..Default::default()
    };
    let mut batch = BatchBuilder::new(options);
    batch.append(topic::now_ms() - 3_000_000, None, Some(b"late"), &[]);
    let request = topic::produce_request("topic", 0, -1, batch.build().unwrap())
        .with_transactional_id(Some(TransactionalId(text("pay"))));
    wait_until("the record is written", || {
        client.call(version, &request).responses[0].partition_responses[0].error_code == 0
    });
}

/// Returns the id and the epoch of a producer with the transactional id "pay".
fn new_producer(client: &mut Client) -> (i64, i16) {
    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(TransactionalId(text("pay"))))
        .with_transaction_timeout_ms(600_000);
    let producer = client.call(4, &request);
    assert_eq!(producer.error_code, 0);
    (producer.producer_id.0, producer.producer_epoch)
}

fn begin_transaction(operator: &Operator, client: &mut Client) {
    // This makes the coordinator's topic.
    operator.run("transactions", "forceTerminateTransaction --transactionalId pay");
    let producer = new_producer(client);
    write_old_record(client, PRODUCE_THAT_ADDS, producer);
}

#[test]
fn hanging_transaction_is_trouble_and_names_the_groups_that_it_blocks() {
    let (node, mut client) = node_with_reader();
    write_old_record(&mut client, topic::PRODUCE, (777, 0));
    let operator = Operator::at(&node);
    let finding = operator.sees("hanging_transaction", "blocks the group readers");
    assert!(
        finding.exit_code == 2 && finding.json["since_ms_ago"].as_i64() >= Some(3_000_000),
        "{finding:?}"
    );
    operator.follows(&finding, "It may have been committed");
    operator.sees_it_go("hanging_transaction");
}

/// Writes a transaction and ends it by version 2. The node then loses its marker, as in a power loss.
fn lose_marker(node: &mut Node, (producer_id, epoch): (i64, i16), commits: bool) {
    let (mut client, operator) = (Client::connect(node.address()), Operator::at(node));
    write_old_record(&mut client, PRODUCE_THAT_ADDS, (producer_id, epoch));
    let segment = node.data().join("topic-0/00000000000000000000.log");
    let segment = std::fs::File::options().write(true).open(segment).unwrap();
    let size = segment.metadata().unwrap().len();
    let end = EndTxnRequest::default()
        .with_transactional_id(TransactionalId(text("pay")))
        .with_producer_id(ProducerId(producer_id))
        .with_producer_epoch(epoch)
        .with_committed(commits);
    wait_until("the transaction ends", || client.call(5, &end).error_code == 0);
    wait_until("it is complete", || {
        operator.run("transactions", "list").contains("Complete")
    });
    node.kill();
    segment.set_len(size).unwrap();
    node.start_again();
}

/// Tries to commit or abort the transaction at offset 0, which must fail. Returns stderr.
fn refusal_of(operator: &Operator, verb: &str) -> String {
    let place = "--topic topic --partition 0 --start-offset 0";
    let (code, _, stderr) = operator.shell(&format!(
        "kavka transactions {} {verb} {place}",
        operator.connection
    ));
    assert_eq!(code, 1, "{stderr}");
    stderr
}

fn node_with_producer() -> (Node, (i64, i16)) {
    let node = Node::start(&[("transaction.state.log.num.partitions", "1")]);
    let mut client = Client::connect(node.address());
    topic::create(&mut client, "topic", 1, &[]);
    Operator::at(&node).run("transactions", "forceTerminateTransaction --transactionalId pay");
    let producer = new_producer(&mut client);
    (node, producer)
}

#[test]
fn transaction_that_has_lost_its_commit_marker_is_committed() {
    let (mut node, producer) = node_with_producer();
    lose_marker(&mut node, producer, true);
    let operator = Operator::at(&node);
    let finding = operator.sees("hanging_transaction", "may have been lost with the marker");
    assert!(!finding.json.to_string().contains("abort"), "{finding:?}");
    assert!(refusal_of(&operator, "abort").contains("pay was committed"));
    operator.follows(&finding, "write the marker again");
    operator.sees_it_go("hanging_transaction");
    let read = "--topic topic --partition 0 --offset earliest --isolation-level read_committed --exit-at-end";
    assert_eq!(operator.run("console-consumer", read), "late\n");
}

#[test]
fn abort_refuses_if_acls_hide_the_proof_of_a_commit() {
    let (mut node, mut client) = node_with_reader();
    Operator::at(&node).run("transactions", "forceTerminateTransaction --transactionalId pay");
    lose_marker(&mut node, new_producer(&mut client), true);
    let operator = Operator::at(&node);
    operator.sees("hanging_transaction", "may have been lost with the marker");
    let deny = "--add --deny-principal User:ANONYMOUS --operation Describe --transactional-id pay";
    operator.run("acls", deny);
    wait_until("the ACL applies", || {
        !operator.run("transactions", "list").contains("pay")
    });
    let cause = "may not describe all transactional ids";
    for verb in ["abort", "commit"] {
        assert!(refusal_of(&operator, verb).contains(cause), "{verb}");
    }
    let find = format!(
        "kavka transactions {} find-hanging --topic topic",
        operator.connection
    );
    let (code, _, stderr) = operator.shell(&find);
    assert!(code == 1 && stderr.contains(cause), "{stderr}");

    // This user may still write markers, but no broker tells it whether ids are hidden.
    let (cluster, user) = ("--add --cluster", "User:ANONYMOUS");
    operator.run(
        "acls",
        &format!("{cluster} --allow-principal {user} --operation All"),
    );
    operator.run(
        "acls",
        &format!("{cluster} --deny-principal {user} --operation Describe"),
    );
    wait_until("the ACL applies", || {
        refusal_of(&operator, "abort").contains("may not describe the cluster")
    });
}

#[test]
fn abort_says_so_if_it_cannot_read_the_proof_of_a_commit() {
    let (mut node, producer) = node_with_producer();
    lose_marker(&mut node, producer, true);
    let operator = Operator::at(&node);
    // The start must have loaded the log, or it would cut the damage off.
    operator.sees("hanging_transaction", "");
    let segment = node.data().join("topic-0/00000000000000000000.log");
    let mut bytes = std::fs::read(&segment).unwrap();
    bytes[8..17].fill(0xff);
    std::fs::write(&segment, bytes).unwrap();
    let abort = "abort --topic topic --partition 0 --start-offset 0";
    let (code, _, stderr) = operator.shell(&format!("kavka transactions {} {abort}", operator.connection));
    assert!(
        code == 0 && stderr.contains("may have been committed"),
        "{stderr}"
    );
}

#[test]
fn commit_does_not_cover_an_earlier_transaction_that_has_lost_its_marker_too() {
    let (mut node, (producer_id, epoch)) = node_with_producer();
    lose_marker(&mut node, (producer_id, epoch), false);
    lose_marker(&mut node, (producer_id, epoch + 1), true);
    let operator = Operator::at(&node);
    operator.sees("hanging_transaction", "pay is in the state CompleteCommit");
    assert!(refusal_of(&operator, "commit").contains("no coordinator proves"));
}

#[test]
fn transaction_is_as_old_as_its_coordinator_says_whatever_its_timestamps() {
    let (node, mut client) = node_with_reader();
    let operator = Operator::at(&node);
    begin_transaction(&operator, &mut client);
    let (code, stdout, _) = operator.status("--output json");
    assert!(
        code == 0
            && !kinds(&serde_json::from_str(&stdout).unwrap())
                .concat()
                .contains("transaction"),
        "{stdout}"
    );

    let operator = operator.with_flags("--patience 0");
    let finding = operator.sees("old_transaction", "blocks the group readers");
    assert_eq!(finding.exit_code, 0);
    operator.follows(&finding, "abort it now");
    operator.sees_it_go("old_transaction");
}

#[test]
fn transaction_that_a_user_cannot_see_whole_is_not_taken_for_hanging() {
    let (node, mut client) = node_with_reader();
    let operator = Operator::at(&node);
    begin_transaction(&operator, &mut client);
    for resource in ["--topic topic", "--transactional-id pay"] {
        operator.run(
            "acls",
            &format!("--add --deny-principal User:ANONYMOUS --operation Describe {resource}"),
        );
        let (_, stdout, _) = operator.status("--output json");
        assert!(
            !kinds(&serde_json::from_str(&stdout).unwrap()).contains(&"hanging_transaction"),
            "{stdout}"
        );
    }
    operator.sees("old_transaction", "cannot be told");
}

#[test]
fn transaction_whose_coordinator_is_down_is_not_taken_for_hanging() {
    let mut cluster = Cluster::with_own_controller(2, &[]);
    cluster.create_topic("__transaction_state", &[&[2]], &[]);
    cluster.create_topic("topic", &[&[1]], &[]);
    let operator = Operator::at(cluster.node(1));
    operator.run("transactions", "forceTerminateTransaction --transactionalId pay");
    let producer = new_producer(&mut cluster.client(2));
    write_old_record(&mut cluster.client(1), PRODUCE_THAT_ADDS, producer);
    cluster.node(2).terminate();
    operator.sees("old_transaction", "coordinator is down");
    // A new replica would be empty.
    let add = format!(
        "kavka add-replicas {} --topic __transaction_state --replication-factor 2",
        operator.connection
    );
    assert!(operator.shell(&add).2.contains("no leader to copy from"));
}

#[test]
fn aborted_records_wait_for_nobody() {
    let (node, mut client) = node_with_reader();
    let operator = Operator::at(&node).with_flags("--patience 1");
    begin_transaction(&operator, &mut client);
    operator.sees("group_stands_still", "readers");
    operator.run("transactions", "forceTerminateTransaction --transactionalId pay");
    operator.waits_for("a lag without an age", |_, document| {
        let group = &document["groups"][0];
        (group["lag"] == 2 && group["lag_seconds"] == 0).then_some(())
    });
}
