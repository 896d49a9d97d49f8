use std::path::Path;

use super::*;
use kavka_io::sim_disk::{SimDisk, SimOperation};
use kavka_log::meta_properties;

fn config(overrides: &[(&str, &str)]) -> KafkaConfig {
    KafkaConfig::development_with(&[&[("log.dirs", "/a,/b")], overrides].concat()).unwrap()
}

fn new_disk() -> Arc<dyn Disk> {
    Arc::new(SimDisk::new())
}

fn decision(overrides: &[(&str, &str)]) -> Result<InitialControllers, &'static str> {
    sole_voter(&config(overrides))
}

fn start(disk: &Arc<dyn Disk>, overrides: &[(&str, &str)], launch: Launch) -> Result<(), String> {
    let config = config(overrides);
    prepare_log_dirs(disk, &config, launch).map_err(|error| error.0)?;
    let opened = meta_properties::open(&**disk, &config.log_dirs, &config.metadata_log_dir, 1, || 0);
    opened.map(drop).map_err(|error| error.to_string())
}

fn image(ignore_formatted: bool) -> Launch {
    Launch::Image(FormatOptions {
        cluster_id: "c".to_owned(),
        initial_controllers: InitialControllers::Standalone,
        ignore_formatted,
        ..FormatOptions::default()
    })
}

const OWN_VOTER: (&str, &str) = ("controller.quorum.voters", "1@localhost:9093");
const NO_SERVERS: (&str, &str) = ("controller.quorum.bootstrap.servers", "");

#[test]
fn node_that_is_the_whole_quorum_is_formatted() {
    assert_eq!(decision(&[]), Ok(InitialControllers::Standalone));
    assert_eq!(
        decision(&[OWN_VOTER, NO_SERVERS]),
        Ok(InitialControllers::NotGiven)
    );
    let every_interface = ("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093");
    assert_eq!(decision(&[every_interface]), Ok(InitialControllers::Standalone));
    let two_dirs = ("log.dirs", "/a,/b");
    assert_eq!(decision(&[two_dirs]), Ok(InitialControllers::Standalone));
}

#[test]
fn node_that_may_be_one_of_several_is_not_formatted() {
    for (overrides, part) in [
        (
            vec![
                ("controller.quorum.voters", "1@localhost:9093,2@b:9093"),
                NO_SERVERS,
            ],
            "controller.quorum.voters names other nodes",
        ),
        (
            vec![("controller.quorum.bootstrap.servers", "localhost:9093,b:9093")],
            "names more than",
        ),
        (
            vec![("controller.quorum.bootstrap.servers", "b:9093")],
            "names more than",
        ),
        (
            vec![("controller.quorum.bootstrap.servers", "localhost:9094")],
            "names more than",
        ),
        (vec![("controller.quorum.auto.join.enable", "true")], "auto.join"),
        (
            vec![
                ("process.roles", "controller"),
                ("listeners", "CONTROLLER://localhost:9093"),
            ],
            "both roles",
        ),
        (
            vec![
                ("process.roles", "broker"),
                ("node.id", "2"),
                ("listeners", "PLAINTEXT://localhost:9092"),
            ],
            "both roles",
        ),
    ] {
        let reason = start(&new_disk(), &overrides, Launch::WithoutFile).unwrap_err();
        assert!(
            reason.contains(part) && reason.contains("kavka format"),
            "{overrides:?}: {reason}"
        );
    }
}

#[test]
fn directory_with_files_but_no_meta_properties_is_never_formatted() {
    for found in ["/b/t-0", "/b/__cluster_metadata-0/00000000000000000000.log"] {
        let disk = new_disk();
        disk.create_dir_all(Path::new(found)).unwrap();
        assert!(
            start(&disk, &[], Launch::WithoutFile)
                .unwrap_err()
                .contains("/b is not empty")
        );
    }
}

#[test]
fn directory_beside_a_used_one_is_formatted_only_on_request() {
    let disk = new_disk();
    start(&disk, &[], Launch::WithoutFile).unwrap();
    disk.write_atomically(Path::new("/a/.lock"), b"").unwrap();
    disk.remove_dir_all(Path::new("/b")).unwrap();
    for launch in [Launch::WithFile, Launch::WithoutFile, image(false)] {
        let message = start(&disk, &[], launch).unwrap_err();
        assert!(
            message.starts_with("No `meta.properties` found in /b"),
            "{message}"
        );
    }
    start(&disk, &[], image(true)).unwrap();
}

#[test]
fn setting_decides_over_the_way_of_starting() {
    let key = "kavka.auto.format.enable";
    assert!(
        start(&new_disk(), &[], Launch::WithFile)
            .unwrap_err()
            .contains("/a, /b")
    );
    start(&new_disk(), &[(key, "true")], Launch::WithFile).unwrap();
    for launch in [Launch::WithoutFile, image(false)] {
        assert!(
            start(&new_disk(), &[(key, "false")], launch)
                .unwrap_err()
                .contains(key)
        );
    }
}

#[test]
fn first_start_that_is_interrupted_at_any_step_is_finished_by_the_next() {
    let launches: [fn() -> Launch; 2] = [|| Launch::WithoutFile, || image(false)];
    for (launch, loses_power) in launches
        .into_iter()
        .flat_map(|launch| [(launch, false), (launch, true)])
    {
        for step in 1.. {
            let simulated = Arc::new(SimDisk::new());
            let disk: Arc<dyn Disk> = simulated.clone();
            simulated.fail_from(SimOperation::AnyChange, step, std::io::ErrorKind::StorageFull);
            if start(&disk, &[], launch()).is_ok() {
                assert!(step > 4, "formatting has only {step} steps");
                break;
            }
            if loses_power {
                simulated.lose_power(step);
            }
            simulated.heal();
            assert_eq!(start(&disk, &[], launch()), Ok(()), "step {step}");
            let records = kavka_raft::files::storage::read_bootstrap_records(&*disk, Path::new("/a"));
            assert!(records.unwrap().is_some(), "step {step}");
        }
    }
}

#[test]
fn image_does_not_format_its_default_folder_while_the_official_images_has_data() {
    let default = [("log.dirs", "/var/lib/kafka/data")];
    start(&new_disk(), &default, image(false)).unwrap();
    for folder in ["/tmp/kafka-logs", "/tmp/kraft-combined-logs"] {
        let disk = new_disk();
        start(&disk, &[("log.dirs", folder)], image(false)).unwrap();
        for ignore_formatted in [false, true] {
            let message = start(&disk, &default, image(ignore_formatted)).unwrap_err();
            assert!(message.contains(folder), "{message}");
        }
        assert!(!disk.exists(Path::new(default[0].1)));
        start(&disk, &[("log.dirs", folder)], image(false)).unwrap();
        start(&disk, &[("log.dirs", "/named")], image(false)).unwrap();
    }
}
