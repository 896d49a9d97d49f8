//! Finds a node's data folder when no setting names one.
//!
//! Each image has a default of its own, and users mount their volume there. The node must never pass over a
//! folder with data, and a new node's data must land on the volume.

use std::path::Path;

use super::description::{Container, Description, Source};
use super::files::Files;
use crate::cli::CliError;
use crate::log::meta_properties::{CLUSTER_METADATA_DIR_NAME, META_PROPERTIES_NAME};

/// The default of this image and of cp-kafka. Both declare a volume here.
pub(in crate::cli) const DATA_DIR: &str = "/var/lib/kafka/data";
/// The official image keeps its data in the first if some variables are set, and in the second if none is.
pub(in crate::cli) const OFFICIAL_IMAGE_DIRS: [&str; 2] = ["/tmp/kafka-logs", "/tmp/kraft-combined-logs"];
const BITNAMI_DIR: &str = "/bitnami/kafka/data";

/// Sets `log.dirs` unless it is set.
pub(super) fn choose(container: &Container, node: &mut Description) -> Result<(), CliError> {
    if node.properties.contains_key("log.dirs") {
        return Ok(());
    }
    let files = container.files;
    let [with_variables, without] = OFFICIAL_IMAGE_DIRS;
    // Among new volumes the first wins. DATA_DIR is last, because it is a volume even if nobody mounts one.
    let folders = match node.source {
        Source::SingleNode => [without, with_variables, BITNAMI_DIR, DATA_DIR],
        Source::Official => [with_variables, without, BITNAMI_DIR, DATA_DIR],
        Source::Bitnami => [BITNAMI_DIR, with_variables, without, DATA_DIR],
    };
    let mounts = files.text(Path::new("/proc/self/mounts")).unwrap_or_default();
    let mut volumes = folders
        .into_iter()
        .filter(|folder| is_on_a_volume(folder, &mounts));
    let own = if container.is_bitnami_image() {
        BITNAMI_DIR
    } else {
        DATA_DIR
    };
    let folder = match folder_with_data(files, folders)? {
        Some(folder) => folder,
        None => volumes
            .clone()
            .find(|folder| *folder == own || can_create_in(files, folder))
            .unwrap_or(own),
    };
    if let Some(unused) = volumes
        .find(|volume| *volume != DATA_DIR)
        .filter(|volume| *volume != folder)
    {
        node.warnings.push(format!(
            "The data is in {folder}, so the volume of {unused} stays empty. A new node uses that volume if its \
             user may write to it."
        ));
    }
    node.properties.insert("log.dirs".to_owned(), folder.to_owned());
    if node.source == Source::SingleNode && has_static_quorum(files, folder) {
        node.properties.remove("controller.quorum.bootstrap.servers");
        node.properties.insert(
            "controller.quorum.voters".to_owned(),
            "1@localhost:9093".to_owned(),
        );
    }
    Ok(())
}

fn folder_with_data(files: &dyn Files, folders: [&'static str; 4]) -> Result<Option<&'static str>, CliError> {
    let (mut with_data, mut closed) = (Vec::new(), None);
    for folder in folders {
        match files.try_exists(&Path::new(folder).join(META_PROPERTIES_NAME)) {
            Ok(true) => with_data.push(folder),
            Ok(false) => {}
            Err(error) => closed = Some((folder, error)),
        }
    }
    match (with_data.as_slice(), closed) {
        ([], None) => Ok(None),
        ([folder], _) => Ok(Some(*folder)),
        ([], Some((folder, error))) => refuse!(
            "Cannot tell whether {folder} holds the node's data: {error}. Give the folder to the container's user, \
             or name another in KAFKA_LOG_DIRS."
        ),
        _ => refuse!(
            "{} each hold a node's data. Remove the volume that is out of use, or name the right folder in \
             KAFKA_LOG_DIRS.",
            with_data.join(" and ")
        ),
    }
}

/// `mounts` has a line of device, path and type for each mount. One at /tmp is scratch space, as is a tmpfs.
fn is_on_a_volume(folder: &str, mounts: &str) -> bool {
    mounts.lines().any(|line| {
        let mut fields = line.split(' ').skip(1);
        let (path, kind) = (fields.next().unwrap_or_default(), fields.next());
        let covers =
            path == folder || (folder == BITNAMI_DIR && matches!(path, "/bitnami" | "/bitnami/kafka"));
        covers && kind != Some("tmpfs")
    })
}

/// A volume at /bitnami may lack the folders below it.
fn can_create_in(files: &dyn Files, folder: &str) -> bool {
    let folder = Path::new(folder);
    files.is_writable(
        folder
            .ancestors()
            .find(|path| files.exists(path))
            .unwrap_or(folder),
    )
}

/// The official image's single node has a static quorum, whose voter is not on the disk. This image's has a
/// dynamic one, which writes version 1 of this file.
fn has_static_quorum(files: &dyn Files, folder: &str) -> bool {
    let path = Path::new(folder)
        .join(CLUSTER_METADATA_DIR_NAME)
        .join("quorum-state");
    files
        .text(&path)
        .is_ok_and(|text| text.contains("\"data_version\":0"))
}

#[cfg(test)]
mod data_folder_test {
    use super::super::settings;
    use super::*;

    const KEY: (&str, &str) = ("KAFKA_NODE_ID", "1");
    const BITNAMI: (&str, &str) = ("KAVKA_STANDS_IN_FOR", "bitnami");
    const LOGS: &str = "/tmp/kafka-logs";
    const COMBINED: &str = "/tmp/kraft-combined-logs";

    fn node(
        variables: &[(&str, &str)],
        volumes: &[&str],
        files: &[(&str, &str)],
    ) -> Result<Description, CliError> {
        let mounts: Vec<_> = volumes
            .iter()
            .map(|path| format!("/dev/a {path} ext4 rw 0 0"))
            .collect();
        let mut files = settings(files);
        files.insert("/proc/self/mounts".to_owned(), mounts.join("\n"));
        let container = Container {
            variables: &settings(variables),
            files: &files,
        };
        let mut node = container.describe(None)?;
        choose(&container, &mut node).map(|()| node)
    }

    #[test]
    fn new_node_takes_the_volume_that_is_mounted_for_it() {
        for (variables, volumes, folder) in [
            (&[][..], &[][..], DATA_DIR),
            (&[KEY], &[DATA_DIR, "/tmp", "/bitnami/kafka/config"], DATA_DIR),
            (&[KEY], &[DATA_DIR, COMBINED], COMBINED),
            (&[KEY], &[DATA_DIR, COMBINED, LOGS], LOGS),
            (&[], &[DATA_DIR, COMBINED, LOGS], COMBINED),
            (
                &[("KAFKA_CFG_NODE_ID", "1")],
                &[DATA_DIR, "/bitnami"],
                BITNAMI_DIR,
            ),
            (&[("KAFKA_CFG_NODE_ID", "1")], &[DATA_DIR], DATA_DIR),
            (&[BITNAMI], &[], BITNAMI_DIR),
            (&[BITNAMI], &[DATA_DIR], DATA_DIR),
            (&[("KAFKA_LOG_DIRS", "/named")], &[LOGS], "/named"),
        ] {
            let node = node(variables, volumes, &[]).unwrap();
            assert_eq!(node.properties["log.dirs"], folder, "{variables:?} {volumes:?}");
            assert!(
                !node.warnings.concat().contains("stays empty"),
                "{variables:?} {volumes:?}"
            );
        }
        assert!(!is_on_a_volume(LOGS, "tmpfs /tmp/kafka-logs tmpfs rw 0 0"));
    }

    #[test]
    fn data_wins_over_an_empty_volume() {
        for folder in [DATA_DIR, COMBINED, BITNAMI_DIR] {
            let meta = format!("{folder}/meta.properties");
            let node = node(&[KEY], &[LOGS], &[(&meta, "")]).unwrap();
            assert_eq!(node.properties["log.dirs"], folder);
            assert!(node.warnings[0].contains(LOGS));
        }
        let node = node(&[KEY], &[LOGS], &[(LOGS, "read-only")]).unwrap();
        assert_eq!(node.properties["log.dirs"], DATA_DIR);
        assert!(node.warnings[0].contains(LOGS));
    }

    #[test]
    fn doubt_stops_the_start() {
        let refusal = |files: &[(&str, &str)]| node(&[KEY], &[], files).err().unwrap().0;
        let both = refusal(&[
            ("/tmp/kafka-logs/meta.properties", ""),
            ("/var/lib/kafka/data/meta.properties", ""),
        ]);
        assert!(both.contains(LOGS) && both.contains(DATA_DIR), "{both}");
        assert!(refusal(&[(LOGS, "locked")]).contains(LOGS));
    }

    #[test]
    fn single_node_keeps_the_kind_of_its_quorum() {
        for version in [0, 1] {
            let state = format!("{{\"leaderId\":1,\"data_version\":{version}}}");
            let files = [("/var/lib/kafka/data/__cluster_metadata-0/quorum-state", &*state)];
            let node = node(&[], &[], &files).unwrap();
            assert_eq!(
                node.properties.contains_key("controller.quorum.voters"),
                version == 0
            );
        }
    }
}
