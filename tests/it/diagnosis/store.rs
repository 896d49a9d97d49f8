//! A store of tiered storage that fails, lags or has lost an object. It is a directory here.

use std::fs;
use std::path::PathBuf;

use super::Operator;
use super::reports::Gauges;
use crate::support::client::Client;
use crate::support::node::{Node, wait_until};
use crate::support::topic::{self, fetch_request, large_batch, produce};

/// A node with a tiered topic, each of whose records fills a segment.
struct Archive {
    node: Node,
    gauges: Gauges,
    operator: Operator,
    client: Client,
    store: PathBuf,
}

impl Archive {
    fn start(overrides: &[(&str, &str)]) -> Self {
        let mut node = Node::new(Vec::new(), overrides);
        let store = node.data().with_file_name("store");
        fs::create_dir(&store).unwrap();
        node.configure(&[
            ("kavka.remote.storage.url", store.to_str().unwrap()),
            ("rlmm.config.remote.log.metadata.topic.num.partitions", "1"),
            ("remote.log.manager.task.interval.ms", "100"),
            ("log.initial.task.delay.ms", "0"),
            ("log.retention.check.interval.ms", "100"),
        ]);
        let (gauges, mut client) = (Gauges::start(&mut node), Client::connect(node.address()));
        let configs = [
            ("remote.storage.enable", "true"),
            ("segment.bytes", "1048576"),
            ("local.retention.bytes", "700000"),
        ];
        topic::create(&mut client, "archive", 1, &configs);
        Self {
            operator: Operator::at(&node).with_flags("--patience 1"),
            node,
            gauges,
            client,
            store,
        }
    }

    fn produce(&mut self, count: usize) {
        for _ in 0..count {
            produce(&mut self.client, "archive", 0, large_batch(600_000)).unwrap();
        }
    }

    fn wait_until_only_the_store_has(&self, offset: i64) {
        let segment = self.node.data().join(format!("archive-0/{offset:020}.log"));
        wait_until("the segment has left the disk", || !segment.exists());
    }

    /// Fetches until the node serves records, or until it fails.
    fn fetch_until(&mut self, offset: i64, is_served: bool) {
        wait_until("the fetch ends as expected", || {
            let response = self
                .client
                .call(topic::FETCH, &fetch_request("archive", 0, offset, 100));
            let answer = &response.responses[0].partitions[0];
            match is_served {
                true => answer.records.as_ref().is_some_and(|records| !records.is_empty()),
                false => answer.error_code != 0,
            }
        });
    }

    /// Moves the object with the records of a segment out of the store. Returns its old and its new place.
    fn take_object(&self, offset: i64) -> (PathBuf, PathBuf) {
        let find = format!(
            "shopt -s globstar; ls '{}'/**/{offset:020}-*.log",
            self.store.display()
        );
        let object = PathBuf::from(self.operator.must(&find).trim());
        let backup = self.store.with_file_name(format!("backup-{offset}"));
        fs::rename(&object, &backup).unwrap();
        (object, backup)
    }
}

#[test]
fn store_that_is_away_fails_copies_and_reads_until_it_is_back() {
    let mut archive = Archive::start(&[]);
    archive.produce(4);
    archive.wait_until_only_the_store_has(0);
    archive.gauges.count("store_lags", 0);
    let away = archive.store.with_file_name("away");
    fs::rename(&archive.store, &away).unwrap();
    archive.produce(1);
    let finding = archive.operator.sees("store_fails", "cannot copy to");
    assert!(finding.json["title"].to_string().contains("mount"), "{finding:?}");
    assert_eq!(archive.operator.sees("store_lags", "archive-0").exit_code, 0);

    archive.fetch_until(0, false);
    assert_eq!(
        archive.operator.sees("store_fails", "cannot read from").exit_code,
        2
    );
    archive.gauges.count("lost_object", 0);
    assert!(
        archive
            .gauges
            .value("kavka_node_troubles_present{kind=\"store_fails\"}")
            >= Some(2.0)
    );
    assert_eq!(archive.node.health(&["--ready"]), Ok(()));

    // Nobody reads again.
    fs::rename(&away, &archive.store).unwrap();
    archive.operator.sees_it_go("store_fails");
    archive.operator.sees_it_go("store_lags");
    archive.gauges.count("store_fails", 0);
}

#[test]
fn copies_that_a_throttle_holds_up_lag_but_those_that_a_topic_delays_do_not() {
    let mut archive = Archive::start(&[("remote.log.manager.copy.max.bytes.per.second", "1")]);
    archive.produce(4);
    let (operator, gauges) = (&archive.operator, &archive.gauges);
    let finding = operator.sees("store_lags", "archive-0");
    assert_eq!(finding.exit_code, 0);
    gauges.count("store_lags", 1);
    assert!(gauges.value("kavka_node_troubles_oldestseconds{kind=\"store_lags\"}") >= Some(1.0));

    let delay = "remote.copy.lag.ms=3600000,remote.copy.lag.bytes=-1,local.retention.bytes=-2";
    operator.run(
        "configs",
        &format!("--alter --topic archive --add-config {delay}"),
    );
    gauges.count("store_lags", 0);
    operator.run(
        "configs",
        "--alter --topic archive --add-config remote.copy.lag.ms=0",
    );
    gauges.count("store_lags", 1);

    operator.follows(&finding, "throttled");
    gauges.count("store_lags", 0);
    operator.sees_it_go("store_lags");
}

#[test]
fn lost_object_is_restored_or_given_up() {
    let mut archive = Archive::start(&[]);
    archive.produce(6);
    archive.wait_until_only_the_store_has(2);
    let (object, backup) = archive.take_object(2);
    archive.take_object(0);

    archive.fetch_until(2, false);
    let finding = archive
        .operator
        .sees("lost_object", "offsets 2 to 2 of archive-0");
    assert_eq!(finding.exit_code, 2);
    archive.gauges.count("lost_object", 1);
    archive.gauges.count("store_fails", 0);
    fs::rename(backup, object).unwrap();
    archive.operator.follows(&finding, "Restore the objects");
    archive.operator.sees_it_go("lost_object");

    archive.fetch_until(0, false);
    let finding = archive
        .operator
        .sees("lost_object", "offsets 0 to 0 of archive-0");
    archive.operator.follows(&finding, "give up");
    archive.operator.sees_it_go("lost_object");
    archive.fetch_until(1, true);
}
