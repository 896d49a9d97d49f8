//! Finds a node's data folder when no setting names one, and any data that a container may have.
//!
//! Each image that this one can replace (the official apache/kafka, Confluent's cp-kafka and Bitnami's) has a
//! default of its own, and users mount their volume there. The node must never pass over a folder with data,
//! and a new node's data must land on the volume.

use std::path::{Path, PathBuf};

use super::Settings;
use super::description::{Container, Description, Source};
use super::files::Files;
use crate::CliError;
use kavka_concepts::meta_properties::META_PROPERTIES_NAME;
use kavka_config::value::split_list;
use kavka_log::meta_properties::CLUSTER_METADATA_DIR_NAME;
use kavka_raft::QUORUM_STATE_FILE_NAME;

/// The default of this image and of cp-kafka. Both declare a volume here.
pub(crate) const DATA_DIR: &str = "/var/lib/kafka/data";
/// The official image's data folders: first for a node that variables configure, then for one without any.
pub(crate) const OFFICIAL_IMAGE_DIRS: [&str; 2] = ["/tmp/kafka-logs", "/tmp/kraft-combined-logs"];
const BITNAMI_DIR: &str = "/bitnami/kafka/data";
/// For a volume at /var/lib/kafka, whose folder `data` is hidden by the volume that the image declares.
const BESIDE_DATA_DIR: &str = "/var/lib/kafka/kavka";
const MOUNTS: &str = "/proc/self/mountinfo";
/// A volume is searched for data down to this many levels of folders.
const SEARCH_DEPTH: usize = 3;

/// Sets `log.dirs` unless it is set: to the folder that holds data, or else to the one that is best for a new
/// node. A single node whose data has a static quorum also gets the settings of that quorum.
pub(super) fn choose(container: &Container, node: &mut Description) -> Result<(), CliError> {
    if node.properties.contains_key("log.dirs") {
        return Ok(());
    }
    let files = container.files;
    let [with_variables, without] = OFFICIAL_IMAGE_DIRS;
    // The folders are in the order in which a new node prefers them. The first is that of the image whose
    // rules the settings follow. DATA_DIR is late, because it is a volume even if nobody mounts one.
    let folders = match node.source {
        Source::SingleNode => [without, with_variables, BITNAMI_DIR, DATA_DIR, BESIDE_DATA_DIR],
        Source::Official => [with_variables, without, BITNAMI_DIR, DATA_DIR, BESIDE_DATA_DIR],
        Source::Bitnami => [BITNAMI_DIR, with_variables, without, DATA_DIR, BESIDE_DATA_DIR],
    };
    let mounts = Mount::all(files);
    let on_volumes = folders_on_volumes(folders, &mounts);
    let folder = match folder_with_data(files, &mounts, folders)? {
        Some(folder) => folder,
        None => {
            let folder = folder_for_new_node(container, node.source, &on_volumes);
            let is_lasting = |folder: &str| volume_of(folder, &mounts) == Some(Volume::Lasting);
            if let Some(skipped) = on_volumes.iter().find(|path| is_lasting(path))
                && !is_lasting(folder)
            {
                refuse!(
                    "The container's user may not write to the volume of {skipped}, and data in {folder} would be \
                     lost with the container. Give the volume to that user with chown; the image's own is 1000, or \
                     1001 in the target bitnami."
                );
            }
            folder
        }
    };
    // An unused volume at DATA_DIR gets no warning, because the user may not have asked for it.
    if let Some(unused) = on_volumes
        .iter()
        .find(|path| ![DATA_DIR, BESIDE_DATA_DIR].contains(path))
        && *unused != folder
    {
        node.warnings.push(format!(
            "The data is in {folder}, so the volume of {unused} is not used. A new node uses that volume if its \
             user may write to it."
        ));
    }
    node.properties.insert("log.dirs".to_owned(), folder.to_owned());
    // The official image's single node has a static quorum. If its data is found, that quorum is kept.
    if node.source == Source::SingleNode && has_static_quorum(files, folder)? {
        node.properties.remove("controller.quorum.bootstrap.servers");
        node.properties.insert(
            "controller.quorum.voters".to_owned(),
            "1@localhost:9093".to_owned(),
        );
    }
    Ok(())
}

/// The `folders` that are on a volume. Those whose volume outlasts the container come first.
fn folders_on_volumes(folders: [&'static str; 5], mounts: &[Mount]) -> Vec<&'static str> {
    let mut on_volumes = folders.to_vec();
    on_volumes.retain(|folder| volume_of(folder, mounts).is_some());
    on_volumes.sort_by_key(|folder| volume_of(folder, mounts));
    on_volumes
}

/// The first folder on a volume that can be used, or else the image's own folder.
fn folder_for_new_node(container: &Container, source: Source, on_volumes: &[&'static str]) -> &'static str {
    let own = if container.is_bitnami_image() {
        BITNAMI_DIR
    } else {
        DATA_DIR
    };
    // Bitnami's image fails on a volume that it cannot write, and so does the node then.
    let is_taken_even_if_unwritable =
        |folder: &str| folder == own || (folder == BITNAMI_DIR && source == Source::Bitnami);
    let mut candidates = on_volumes.iter().copied();
    candidates
        .find(|folder| is_taken_even_if_unwritable(folder) || can_create_in(container.files, folder))
        .unwrap_or(own)
}

/// Refuses a new node whose data would lie beside the volume. If it has data there already, that only gets a
/// warning, as does a folder that the container's user cannot write.
pub(super) fn check_placement(files: &dyn Files, node: &mut Description) -> Result<(), CliError> {
    let named = node.properties.get("log.dirs").or(node.properties.get("log.dir"));
    let folders = named.map(|text| split_list(text)).unwrap_or_default();
    let mounts = Mount::all(files);
    let is_mounted = folders.iter().any(|folder| is_on_volume(files, folder));
    let mut usual = [DATA_DIR, BITNAMI_DIR].into_iter().chain(OFFICIAL_IMAGE_DIRS);
    if !is_mounted && let Some(unused) = usual.find(|at| volume_of(at, &mounts) == Some(Volume::Lasting)) {
        let is_formatted = |folder: &String| files.exists(&Path::new(folder).join(META_PROPERTIES_NAME));
        if !folders.iter().any(is_formatted) {
            refuse!(
                "The data in {} would be on no volume, and be lost with the container, while the volume of \
                 {unused} is not used. Set log.dirs to {unused}, or mount the volume where log.dirs points.",
                folders.join(", ")
            );
        }
        node.warnings.push(format!(
            "The data in {} is on no volume, and is lost with the container. The volume of {unused} is not used.",
            folders.join(", ")
        ));
    }
    for folder in folders.iter().filter(|folder| !can_create_in(files, folder)) {
        node.warnings.push(format!(
            "The container's user may not write to {folder}. Give the volume to that user with chown; the image's \
             own is 1000, or 1001 in the target bitnami."
        ));
    }
    Ok(())
}

/// Returns a folder that may hold data of this container's broker, whichever image has written it. A folder
/// that cannot be read may hold data too.
pub(super) fn possible_data(container: &Container, node: &Settings) -> Option<PathBuf> {
    let mut folders = usual_and_named_folders(container, node).into_iter();
    match folders.find(|folder| !is_empty(container.files, folder)) {
        Some(folder) => Some(folder.into()),
        None => possible_data_on_volumes(container.files),
    }
}

fn usual_and_named_folders(container: &Container, node: &Settings) -> Vec<String> {
    let usual = [DATA_DIR, BITNAMI_DIR].into_iter().chain(OFFICIAL_IMAGE_DIRS);
    let mut folders = Vec::from_iter(usual.map(str::to_owned));
    // A variable counts in any spelling, even one that this container's rules ignore.
    for (name, text) in node.iter().chain(container.variables) {
        let is_key = matches!(name.as_str(), "log.dirs" | "log.dir" | "metadata.log.dir");
        let is_variable =
            name.starts_with("KAFKA_") && (name.ends_with("_DIRS") || name.ends_with("_LOG_DIR"));
        if is_key || is_variable {
            folders.extend(split_list(text));
        }
    }
    folders
}

/// Another image may have used any volume, so all of them are searched for a log directory.
fn possible_data_on_volumes(files: &dyn Files) -> Option<PathBuf> {
    let mounts = Mount::all(files);
    let mut volumes = mounts.iter().filter(|mount| mount.may_hold_data());
    // If the user's volume is at /var/lib/kafka, the volume that this image declares at DATA_DIR hides its
    // folder `data`. What is hidden cannot be searched, and so may be data.
    let is_above = |mount: &Mount| mount.path != DATA_DIR && Path::new(DATA_DIR).starts_with(&mount.path);
    if mounts.iter().any(|mount| mount.path == DATA_DIR) && volumes.clone().any(is_above) {
        return Some(DATA_DIR.into());
    }
    volumes.find_map(|mount| log_dir_below(files, Path::new(&mount.path), SEARCH_DEPTH))
}

/// Finds a folder that has a `meta.properties` or cannot be read, at most `depth` levels below `folder`.
fn log_dir_below(files: &dyn Files, folder: &Path, depth: usize) -> Option<PathBuf> {
    let Ok(paths) = files.list(folder) else {
        return Some(folder.to_owned());
    };
    if paths.iter().any(|path| path.ends_with(META_PROPERTIES_NAME)) {
        return Some(folder.to_owned());
    }
    let depth = depth.checked_sub(1)?;
    let mut paths = paths.iter().filter(|path| !is_never_data(path));
    paths.find_map(|path| log_dir_below(files, path, depth))
}

fn is_empty(files: &dyn Files, folder: &str) -> bool {
    let paths = files.list(Path::new(folder));
    paths.is_ok_and(|paths| paths.iter().all(|path| is_never_data(path)))
}

/// File systems, Git and macOS put these into folders that are otherwise empty.
fn is_never_data(path: &Path) -> bool {
    let names = ["lost+found", ".DS_Store", ".gitignore", ".gitkeep", ".keep"];
    names.iter().any(|name| path.ends_with(name))
}

pub(super) fn is_empty_volume(files: &dyn Files, folder: &str) -> bool {
    Mount::all(files).iter().any(|mount| mount.path == folder) && is_empty(files, folder)
}

/// True if any mount but the root holds `folder`. Unlike in `volume_of`, a tmpfs or a mount above counts.
pub(super) fn is_on_volume(files: &dyn Files, folder: &str) -> bool {
    let covers = |mount: &Mount| mount.path != "/" && Path::new(folder).starts_with(&mount.path);
    Mount::all(files).iter().any(covers)
}

/// Returns the one of `folders` that is formatted, if any. Fails if it is in doubt which that is.
fn folder_with_data(
    files: &dyn Files,
    mounts: &[Mount],
    folders: [&'static str; 5],
) -> Result<Option<&'static str>, CliError> {
    // `closed` is a folder that cannot be entered, and so may hold data.
    let (mut with_data, mut closed) = (Vec::new(), None);
    for folder in folders {
        match files.try_exists(&Path::new(folder).join(META_PROPERTIES_NAME)) {
            Ok(true) => with_data.push(folder),
            Ok(false) => {}
            Err(error) => closed = Some((folder, error)),
        }
    }
    if with_data.contains(&DATA_DIR) {
        with_data.retain(|folder| *folder == DATA_DIR || !has_moved_to_data_dir(files, mounts, folder));
    }
    match (with_data.as_slice(), closed) {
        ([], None) => Ok(None),
        ([folder], _) => Ok(Some(*folder)),
        ([], Some((folder, error))) => refuse!(
            "Cannot tell whether {folder} holds the node's data: {error}. Give the directory to the \
             container's user, or name another in KAFKA_LOG_DIRS."
        ),
        _ => refuse!(
            "{} each hold a node's data. Remove the volume that is out of use, or name the right directory \
             in KAFKA_LOG_DIRS.",
            with_data.join(" and ")
        ),
    }
}

/// True if `folder` is the volume of DATA_DIR again, or was copied there and has not been used since.
fn has_moved_to_data_dir(files: &dyn Files, mounts: &[Mount], folder: &str) -> bool {
    let device_and_source = |folder: &str| {
        let mount = mounts.iter().find(|mount| mount.path == folder)?;
        Some((&mount.device, &mount.source))
    };
    let identity = |folder: &str| files.text(&Path::new(folder).join(META_PROPERTIES_NAME)).ok();
    let epoch = |folder: &str| quorum_state(files, folder)["leaderEpoch"].as_i64();
    let volume = device_and_source(folder);
    let is_same_volume = volume.is_some() && volume == device_and_source(DATA_DIR);
    // A copy has the same `meta.properties`. The one with the lower epoch of the quorum is out of use.
    is_same_volume || (identity(folder) == identity(DATA_DIR) && epoch(folder) < epoch(DATA_DIR))
}

fn quorum_state(files: &dyn Files, folder: &str) -> serde_json::Value {
    let path = Path::new(folder)
        .join(CLUSTER_METADATA_DIR_NAME)
        .join(QUORUM_STATE_FILE_NAME);
    serde_json::from_str(&files.text(&path).unwrap_or_default()).unwrap_or_default()
}

/// The kinds of volumes, in the order in which a new node prefers them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Volume {
    Lasting,
    /// An anonymous volume or an emptyDir, which goes with its container or pod.
    Passing,
}

struct Mount {
    device: String,
    /// The folder of the device that is mounted.
    source: String,
    path: String,
    file_system: String,
}

impl Mount {
    /// The newest comes first, because it hides older ones at its path.
    fn all(files: &dyn Files) -> Vec<Self> {
        let text = files.text(Path::new(MOUNTS)).unwrap_or_default();
        text.lines().rev().filter_map(Self::parse).collect()
    }

    fn parse(line: &str) -> Option<Self> {
        // A line is like `2 1 8:1 /source /path rw shared:1 - ext4 /dev/a rw`.
        let mut fields = line.split(' ').skip(2).map(str::to_owned);
        Some(Self {
            device: fields.next()?,
            source: fields.next()?,
            // The kernel writes a blank as `\040`.
            path: fields.next()?.replace("\\040", " "),
            file_system: fields.skip_while(|field| field != "-").nth(1)?,
        })
    }

    /// False for the image itself, for memory, and for what the kernel shows.
    fn may_hold_data(&self) -> bool {
        let is_below = |folder: &str| Path::new(&self.path).starts_with(folder);
        self.path != "/"
            && self.file_system != "tmpfs"
            && !["/dev", "/proc", "/sys"].into_iter().any(is_below)
    }
}

/// The kind of volume that is mounted for `folder`. A tmpfs does not count, and neither does a mount above
/// the folder, such as /tmp. Only two folders have their volume further up.
fn volume_of(folder: &str, mounts: &[Mount]) -> Option<Volume> {
    let covers = |path: &str| match folder {
        BITNAMI_DIR => matches!(path, "/bitnami" | "/bitnami/kafka" | BITNAMI_DIR),
        BESIDE_DATA_DIR => path == "/var/lib/kafka",
        _ => path == folder,
    };
    let mount = mounts
        .iter()
        .find(|mount| covers(&mount.path) && mount.file_system != "tmpfs")?;
    // Docker names an anonymous volume with 64 hex digits.
    let is_random = |name: &str| name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
    let mut names = mount.source.split('/');
    if names.any(|name| is_random(name) || name == "kubernetes.io~empty-dir") {
        Some(Volume::Passing)
    } else {
        Some(Volume::Lasting)
    }
}

/// The folder may not exist yet, as in a new volume at /bitnami. Then its nearest existing ancestor decides.
pub(super) fn can_create_in(files: &dyn Files, folder: &str) -> bool {
    let folder = Path::new(folder);
    files.is_writable(
        folder
            .ancestors()
            .find(|path| files.exists(path))
            .unwrap_or(folder),
    )
}

/// A static quorum writes version 0 of `quorum-state`, and a dynamic one writes version 1. Fails if a static
/// quorum has other voters than node 1.
fn has_static_quorum(files: &dyn Files, folder: &str) -> Result<bool, CliError> {
    let state = quorum_state(files, folder);
    let is_static = state["data_version"] == 0;
    if is_static && state["currentVoters"] != serde_json::json!([{"voterId": 1}]) {
        refuse!(
            "{folder} belongs to a quorum with other voters than node 1 alone, so it cannot run as the image's \
             single node. Give the node its variables."
        );
    }
    Ok(is_static)
}

#[cfg(test)]
mod data_folder_test {
    use super::super::settings;
    use super::*;

    const KEY: (&str, &str) = ("KAFKA_NODE_ID", "1");
    const BITNAMI: (&str, &str) = ("KAVKA_STANDS_IN_FOR", "bitnami");
    const LOGS: &str = "/tmp/kafka-logs";
    const COMBINED: &str = "/tmp/kraft-combined-logs";

    /// A volume is `PATH` or `SOURCE:PATH`, and all without a source are the same named volume. `files` has
    /// paths with their texts. No such path is writable, and one with the text `locked` cannot be entered.
    fn node(
        variables: &[(&str, &str)],
        volumes: &[&str],
        files: &[(&str, &str)],
    ) -> Result<Description, CliError> {
        let mounts: Vec<_> = volumes
            .iter()
            .map(|volume| volume.split_once(':').unwrap_or(("/named", volume)))
            .map(|(source, path)| format!("2 1 8:1 {source} {path} rw shared:1 - ext4 /dev/a rw"))
            .collect();
        let mut files = settings(files);
        files.insert(MOUNTS.to_owned(), mounts.join("\n"));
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
                !node.warnings.concat().contains("is not used"),
                "{variables:?} {volumes:?}"
            );
        }
        assert_eq!(
            volume_of(
                LOGS,
                &[Mount::parse("2 1 0:1 / /tmp/kafka-logs rw - tmpfs tmpfs rw").unwrap()]
            ),
            None
        );
    }

    #[test]
    fn lasting_volume_wins_over_one_that_goes_with_the_container() {
        let anonymous = format!("/volumes/{}/_data", "ab".repeat(32));
        for source in [&*anonymous, "/pods/a/volumes/kubernetes.io~empty-dir/scratch"] {
            let node = node(&[KEY], &[DATA_DIR, &format!("{source}:{LOGS}")], &[]).unwrap();
            assert_eq!(node.properties["log.dirs"], DATA_DIR);
        }
        for (source, folder) in [(&*anonymous, BESIDE_DATA_DIR), ("/other", DATA_DIR)] {
            let node = node(&[KEY], &["/var/lib/kafka", &format!("{source}:{DATA_DIR}")], &[]).unwrap();
            assert_eq!(node.properties["log.dirs"], folder);
        }
    }

    #[test]
    fn bitnamis_volume_is_not_passed_over_for_lack_of_permission() {
        let files = [("/bitnami", "read-only")];
        let node = node(&[("KAFKA_CFG_NODE_ID", "1")], &[DATA_DIR, "/bitnami"], &files).unwrap();
        assert_eq!(node.properties["log.dirs"], BITNAMI_DIR);
    }

    #[test]
    fn folder_beside_the_volume_is_refused_unless_it_has_data() {
        let mounts = "2 1 8:1 /named /var/lib/kafka/data rw - ext4 /dev/a rw";
        let warnings = |folder: &str, files: &[(&str, &str)]| {
            let mut node = node(&[("KAFKA_LOG_DIRS", folder)], &[], &[]).unwrap();
            let checked = check_placement(&settings(&[&[(MOUNTS, mounts)], files].concat()), &mut node);
            checked.map(|()| node.warnings.concat()).map_err(|error| error.0)
        };
        assert!(
            warnings(COMBINED, &[])
                .unwrap_err()
                .contains("Set log.dirs to /var/lib/kafka/data")
        );
        let data = [("/tmp/kraft-combined-logs/meta.properties", "")];
        assert!(
            warnings(COMBINED, &data)
                .unwrap()
                .contains("is lost with the container")
        );
        assert_eq!(warnings("/var/lib/kafka/data/a", &[]).unwrap(), "");
        assert!(
            warnings(DATA_DIR, &[(DATA_DIR, "read-only")])
                .unwrap()
                .contains("chown")
        );
    }

    #[test]
    fn data_wins_over_an_empty_volume() {
        for folder in [DATA_DIR, COMBINED, BITNAMI_DIR] {
            let meta = format!("{folder}/meta.properties");
            let node = node(&[KEY], &[LOGS], &[(&meta, "")]).unwrap();
            assert_eq!(node.properties["log.dirs"], folder);
            assert!(node.warnings[0].contains(LOGS));
        }
    }

    #[test]
    fn volume_without_permission_is_passed_over_only_for_another_lasting_one() {
        let files = [(LOGS, "read-only")];
        assert!(node(&[KEY], &[LOGS], &files).err().unwrap().0.contains("chown"));
        let node = node(&[KEY], &[LOGS, DATA_DIR], &files).unwrap();
        assert_eq!(node.properties["log.dirs"], DATA_DIR);
        assert!(node.warnings[0].contains(LOGS));
    }

    #[test]
    fn doubt_stops_the_start() {
        let refusal = |files: &[(&str, &str)]| node(&[KEY], &[], files).err().unwrap().0;
        let both = refusal(&[
            ("/tmp/kafka-logs/meta.properties", "one"),
            ("/var/lib/kafka/data/meta.properties", "another"),
        ]);
        assert!(both.contains(LOGS) && both.contains(DATA_DIR), "{both}");
        assert!(refusal(&[(LOGS, "locked")]).contains(LOGS));
    }

    #[test]
    fn folder_that_has_moved_to_the_data_dir_is_passed_over() {
        let chosen = |volumes: &[&str], old_epoch: i32| {
            let old = format!("{{\"leaderEpoch\":{old_epoch}}}");
            let files = [
                ("/tmp/kafka-logs/meta.properties", "one"),
                ("/tmp/kafka-logs/__cluster_metadata-0/quorum-state", &*old),
                ("/var/lib/kafka/data/meta.properties", "one"),
                (
                    "/var/lib/kafka/data/__cluster_metadata-0/quorum-state",
                    r#"{"leaderEpoch":2}"#,
                ),
            ];
            node(&[KEY], volumes, &files)
                .ok()
                .map(|node| node.properties["log.dirs"].clone())
        };
        let two_volumes = [DATA_DIR, "/other:/tmp/kafka-logs"];
        assert_eq!(chosen(&[DATA_DIR, LOGS], 2).unwrap(), DATA_DIR);
        assert_eq!(chosen(&two_volumes, 1).unwrap(), DATA_DIR);
        assert_eq!(chosen(&two_volumes, 2), None);
    }

    #[test]
    fn single_node_keeps_the_kind_of_its_quorum() {
        for version in [0, 1] {
            let state = format!(r#"{{"currentVoters":[{{"voterId":1}}],"data_version":{version}}}"#);
            let files = [("/var/lib/kafka/data/__cluster_metadata-0/quorum-state", &*state)];
            let node = node(&[], &[], &files).unwrap();
            assert_eq!(
                node.properties.contains_key("controller.quorum.voters"),
                version == 0
            );
        }
        let of_two = r#"{"currentVoters":[{"voterId":1},{"voterId":2}],"data_version":0}"#;
        let files = [("/var/lib/kafka/data/__cluster_metadata-0/quorum-state", of_two)];
        assert!(node(&[], &[], &files).err().unwrap().0.contains("other voters"));
    }
}
