//! What a node keeps and what it deletes when the metadata differs from what it had when it stopped.

use std::path::PathBuf;
use std::process::Command;

use kavka_protocol::messages::{DeleteTopicsRequest, MetadataRequest};

use crate::monitoring::metrics;
use crate::support::cluster::{CLUSTER_ID, CONTROLLER_ID, Cluster};
use crate::support::node::{Node, copy_dir, program, wait_until};
use crate::support::ports::Port;
use crate::support::topic;

fn metadata_log(node: &Node) -> Vec<u8> {
    std::fs::read(node.data().join("__cluster_metadata-0/00000000000000000000.log")).unwrap_or_default()
}

fn has_in_its_metadata_log(node: &Node, text: &str) -> bool {
    String::from_utf8_lossy(&metadata_log(node)).contains(text)
}

fn folders(node: &Node, suffix: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(node.data()).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    paths
        .filter(|path| path.to_string_lossy().ends_with(suffix))
        .collect()
}

#[test]
fn last_copies_of_the_metadata_survive_two_voters_with_new_disks() {
    let roles = [
        (1, "controller"),
        (2, "controller"),
        (3, "controller"),
        (4, "broker"),
    ];
    let mut cluster = Cluster::formatted(&roles, &[]).started();
    cluster.create_topic("orders", &[&[4]], &[]);
    cluster.produce("orders", 0, "kept");
    // A broker with a longer log than the voter's would refuse the voter's copy too.
    cluster.node(4).kill();
    let broker_bytes = metadata_log(cluster.node(4)).len();
    wait_until("the voter has all that the broker has", || {
        metadata_log(cluster.node(3)).len() >= broker_bytes
    });
    cluster.node(3).terminate();
    let old_epoch = cluster.node(3).quorum_state("leaderEpoch");
    for id in [1, 2] {
        cluster.node(id).kill();
    }
    let old_epoch = old_epoch.max(cluster.node(4).quorum_state("leaderEpoch"));
    for id in [1, 2] {
        cluster.exchange_disk(id);
        cluster.node(id).start_again();
    }
    // The others follow only a leader whose epoch is above theirs.
    loop {
        wait_until("the new voters have a leader", || {
            cluster.node(1).health(&[]).is_ok()
        });
        if cluster.node(1).quorum_state("leaderEpoch") > old_epoch {
            break;
        }
        for id in [1, 2] {
            cluster.node(id).kill();
            cluster.node(id).start_again();
        }
    }
    for id in [3, 4, 3, 4] {
        cluster.node(id).launch();
        cluster.node(id).wait_for_failure("may be the last copy");
        assert!(has_in_its_metadata_log(cluster.node(id), "orders"));
    }

    // In a static quorum, one empty voter takes the copy from the voter that has it.
    for id in [1, 2] {
        cluster.node(id).kill();
        cluster.exchange_disk(id);
    }
    // The voter goes on from its saved copy, as if a later start had spoiled the log. The broker keeps both.
    let [saved] = folders(cluster.node(3), "-stray").try_into().unwrap();
    let log = cluster.node(3).data().join("__cluster_metadata-0");
    std::fs::remove_dir_all(&log).unwrap();
    copy_dir(&saved, &log);
    for id in [3, 1] {
        cluster.node(id).start_again();
    }
    wait_until("the copy has spread", || {
        has_in_its_metadata_log(cluster.node(1), "orders")
    });
    for id in [2, 4] {
        cluster.node(id).start_again();
    }
    assert_eq!(cluster.values("orders", 0), ["kept"]);
    assert_eq!(folders(cluster.node(4), "-stray").len(), 1);
}

/// Runs commands beside the node's `server.properties`, with the variables of the manual.
fn type_at(node: &Node, commands: &str) -> String {
    let mut shell = Command::new("sh");
    shell.args(["-ec", &format!("kavka() {{ \"$0\" \"$@\"; }}\n{commands}")]);
    shell
        .arg(program())
        .env("DIR", node.data())
        .env("CLUSTER_ID", CLUSTER_ID);
    let output = shell.current_dir(node.data().parent().unwrap()).output().unwrap();
    assert!(output.status.success(), "{commands}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Formats the nodes 1 to 3 anew as a dynamic quorum. Returns their directory ids.
fn make_dynamic(cluster: &mut Cluster) -> [String; 3] {
    let directory_ids = [(); 3].map(|()| kavka_concepts::ids::random_uuid());
    let addresses = [1, 2, 3].map(|id| cluster.node(id).controller_address().to_string());
    let voters =
        [0, 1, 2].map(|index| format!("{}@{}:{}", index + 1, addresses[index], directory_ids[index]));
    for id in 1..=3 {
        cluster.node(id).configure(&[
            ("controller.quorum.voters", ""),
            ("controller.quorum.bootstrap.servers", &addresses.join(",")),
        ]);
        let format =
            r#"rm -r "$DIR"; kavka format -c server.properties -t "$CLUSTER_ID" --initial-controllers"#;
        type_at(cluster.node(id), &format!("{format} {}", voters.join(",")));
    }
    directory_ids
}

#[test]
fn steps_of_the_manual_bring_back_a_quorum_that_has_lost_two_disks() {
    let page = include_str!("../../../docs/reference/broker/quorum.md");
    let (_, section) = page
        .split_once("## A majority of the voters has lost its disks")
        .unwrap();
    let blocks = section
        .split("```sh")
        .skip(1)
        .map(|rest| rest.split_once("```").unwrap().0);
    let [find, save, format, put, identify] = Vec::from_iter(blocks.take(5)).try_into().unwrap();
    let (list_ids, set_id) = identify.split_at(identify.find("sed -i").unwrap());
    for is_dynamic in [false, true] {
        let mut cluster = Cluster::formatted(&[1, 2, 3].map(|id| (id, "broker,controller")), &[]);
        let directory_ids = is_dynamic.then(|| make_dynamic(&mut cluster));
        let mut cluster = cluster.started();
        cluster.create_topic("orders", &[&[1, 2, 3]], &[]);
        cluster.produce("orders", 0, "kept");
        (1..=3).for_each(|id| cluster.node(id).pause());
        (1..=3).for_each(|id| cluster.node(id).kill());

        assert!(type_at(cluster.node(3), find).contains("partitionLeaderEpoch"));
        type_at(cluster.node(3), save);
        let saved = cluster.node(3).data().with_file_name("saved");
        for id in [1, 2] {
            let node = cluster.node(id);
            std::fs::remove_dir_all(node.data()).unwrap();
            copy_dir(&saved, &node.data().with_file_name("saved"));
            match is_dynamic {
                true => type_at(node, format),
                false => type_at(node, &format.replace("--no-initial-controllers", "")),
            };
            type_at(node, put);
            if let Some(directory_ids) = &directory_ids {
                let old_id = &directory_ids[id as usize - 1];
                let voter = format!(r#""voterId":{id},"voterDirectoryId":"{old_id}""#);
                assert!(type_at(node, list_ids).contains(&voter));
                type_at(node, &format!("OLD_ID={old_id}\n{set_id}"));
            }
        }
        let cluster = cluster.started();
        cluster.wait_for_isr("orders", 0, &[1, 2, 3]);
        cluster.produce("orders", 0, "new");
        assert_eq!(cluster.values("orders", 0), ["kept", "new"]);
    }
}

#[test]
fn logs_that_were_deleted_or_moved_while_the_broker_was_down_are_deleted() {
    let settings = [
        ("log.segment.delete.delay.ms", "0"),
        ("log.initial.task.delay.ms", "0"),
    ];
    let mut cluster = Cluster::with_own_controller(2, &settings);
    for name in ["deleted", "renewed", "moved"] {
        cluster.create_topic(name, &[&[1, 2]], &[]);
        cluster.produce(name, 0, "old");
    }
    cluster.node(2).terminate();
    let names = ["deleted", "renewed"].map(topic::name).to_vec();
    let deletion = DeleteTopicsRequest::default()
        .with_topic_names(names)
        .with_timeout_ms(30_000);
    let results = cluster.client(1).call(5, &deletion).responses;
    assert!(results.iter().all(|result| result.error_code == 0));
    cluster.reassign("moved", 0, &[1]);
    cluster.create_topic("renewed", &[&[1, 2]], &[]);
    cluster.node(2).start_again();
    cluster.wait_for_isr("renewed", 0, &[1, 2]);
    let node = cluster.node(2);
    assert_eq!(folders(node, "-stray"), [] as [PathBuf; 0]);
    wait_until("the space is free", || folders(node, "-delete").is_empty());
    assert!(!node.data().join("deleted-0").exists() && !node.data().join("moved-0").exists());
    let renewed = std::fs::read(node.data().join("renewed-0/00000000000000000000.log"));
    assert!(renewed.unwrap().is_empty());
}

#[test]
fn log_that_the_metadata_merely_lacks_is_kept_and_measured() {
    let port = Port::free();
    let mut cluster = Cluster::with_own_controller(1, &[("log.segment.delete.delay.ms", "0")]);
    let listener = format!("127.0.0.1:{port}");
    cluster
        .node(1)
        .configure(&[("kavka.metrics.listener", &listener)]);
    cluster.create_topic("orders", &[&[1]], &[]);
    cluster.produce("orders", 0, &"x".repeat(10_000));
    cluster.node(1).terminate();
    cluster.node(CONTROLLER_ID).kill();
    cluster.exchange_disk(CONTROLLER_ID);
    std::fs::remove_dir_all(cluster.node(1).data().join("__cluster_metadata-0")).unwrap();
    cluster.node(CONTROLLER_ID).start_again();
    let stray_bytes = || {
        let page = metrics::page(port.number());
        let line = page
            .lines()
            .find(|line| line.starts_with("kavka_log_stray_bytes{"));
        line.unwrap().rsplit(' ').next().unwrap().parse::<f64>().unwrap()
    };
    // The first start makes the stray, and the second finds it.
    for is_last in [false, true] {
        cluster.node(1).start_again();
        cluster.client(1).call(12, &MetadataRequest::default());
        assert!((10_000.0..12_000.0).contains(&stray_bytes()), "{}", stray_bytes());
        if !is_last {
            cluster.node(1).terminate();
        }
    }
    std::fs::remove_dir_all(&folders(cluster.node(1), "-stray")[0]).unwrap();
    assert_eq!(stray_bytes(), 0.0);
}

#[test]
fn log_is_kept_if_the_metadata_was_restored_from_before_it_came_here() {
    let mut cluster = Cluster::with_own_controller(2, &[("log.segment.delete.delay.ms", "0")]);
    cluster.create_topic("orders", &[&[1]], &[]);
    cluster.produce("orders", 0, "only copy");
    let (data, backup) = (cluster.node(CONTROLLER_ID).data(), tempfile::tempdir().unwrap());
    cluster.node(CONTROLLER_ID).pause();
    copy_dir(&data, backup.path());
    cluster.node(CONTROLLER_ID).resume();
    cluster.reassign("orders", 0, &[2]);
    cluster.wait_for_isr("orders", 0, &[2]);
    for id in [CONTROLLER_ID, 1, 2] {
        cluster.node(id).kill();
    }
    std::fs::remove_dir_all(&data).unwrap();
    copy_dir(backup.path(), &data);
    std::fs::remove_dir_all(cluster.node(2).data().join("__cluster_metadata-0")).unwrap();
    cluster.start_together(&[CONTROLLER_ID, 2]);
    cluster.client(2).call(12, &MetadataRequest::default());
    assert_eq!(folders(cluster.node(2), "-stray").len(), 1);
}

#[test]
fn brokers_follow_a_restored_controller_unless_it_lacks_a_change() {
    let mut cluster = Cluster::with_own_controller(2, &[]);
    cluster.create_topic("orders", &[&[1, 2]], &[]);
    cluster.produce("orders", 0, "kept");
    let data = cluster.node(CONTROLLER_ID).data();
    let copy_controller = |cluster: &mut Cluster| {
        let copy = tempfile::tempdir().unwrap();
        cluster.node(CONTROLLER_ID).pause();
        copy_dir(&data, copy.path());
        let bytes = metadata_log(cluster.node(CONTROLLER_ID)).len();
        cluster.node(CONTROLLER_ID).resume();
        wait_until("the brokers are ahead of the copy", || {
            [1, 2]
                .iter()
                .all(|id| metadata_log(cluster.node(*id)).len() > bytes + 200)
        });
        copy
    };
    let restore = |cluster: &mut Cluster, copy: tempfile::TempDir| {
        cluster.node(CONTROLLER_ID).kill();
        std::fs::remove_dir_all(&data).unwrap();
        copy_dir(copy.path(), &data);
    };
    // By the second copy, the brokers' first heartbeats have changed all that they change.
    copy_controller(&mut cluster);
    let copy = copy_controller(&mut cluster);
    restore(&mut cluster, copy);
    cluster.node(1).kill();
    cluster.node(CONTROLLER_ID).start_again();
    cluster.node(2).wait_for_failure("Start this node again");
    cluster.start_together(&[1, 2]);
    cluster.wait_for_isr("orders", 0, &[1, 2]);
    assert_eq!(cluster.values("orders", 0), ["kept"]);

    let copy = copy_controller(&mut cluster);
    cluster.create_topic("later", &[&[1, 2]], &[]);
    cluster.produce("later", 0, "kept");
    restore(&mut cluster, copy);
    cluster.node(1).kill();
    cluster.node(2).kill();
    cluster.node(CONTROLLER_ID).start_again();
    cluster.node(1).launch();
    cluster.node(1).wait_for_failure("may be the last copy");

    // The manual's remedy is to give the newest copy to the controller.
    cluster.node(CONTROLLER_ID).kill();
    let newest = [1, 2]
        .into_iter()
        .max_by_key(|id| metadata_log(cluster.node(*id)).len());
    let folder = "__cluster_metadata-0";
    std::fs::remove_dir_all(data.join(folder)).unwrap();
    copy_dir(
        &cluster.node(newest.unwrap()).data().join(folder),
        &data.join(folder),
    );
    cluster.start_together(&[CONTROLLER_ID, 1, 2]);
    assert_eq!(cluster.values("later", 0), ["kept"]);
}
