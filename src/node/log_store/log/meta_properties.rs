//! Reads and writes the `meta.properties` of all log directories of a node.
//!
//! All directories of a node must agree with each other and with its configuration. The file is always
//! replaced atomically. `cli/first_start.rs` decides whether an empty directory may be formatted.
//!
//! kavka writes a comment with a checksum as the first line. Other software drops it when it writes the file.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use uuid::Uuid;

use kavka_concepts::ids::{generate_directory_id, is_reserved_directory_id, uuid_text};
use kavka_concepts::meta_properties::{META_PROPERTIES_NAME, MetaProperties};
use kavka_io::disk::Disk;

/// The folder of the metadata log.
pub const CLUSTER_METADATA_DIR_NAME: &str = "__cluster_metadata-0";

/// The digit is the version of the line. The length and the checksum of all later lines follow.
const CHECKSUM_LINE: &str = "#kavka-checksum-0 ";
const REMEDY: &str = "Restore meta.properties from a copy. Without one, empty the directory and format it as a new \
    disk if other nodes have its data, or see \"Damaged files\" in docs/reference/broker/quorum.md.";

/// Why the log directories cannot be used. Each is one line that names the file.
#[derive(Debug, thiserror::Error)]
pub enum MetaPropertiesError {
    #[error("Cannot {operation} {}: {source}", path.display())]
    Io {
        operation: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error("{}: {reason} {REMEDY}", path.display())]
    Malformed { path: PathBuf, reason: String },
    #[error("No readable meta.properties files found.")]
    NothingFormatted,
    #[error(
        "No `meta.properties` found in {}. If it had data, check that its disk is mounted. If it is a new \
         disk, add it with `kavka format --ignore-formatted -t {cluster_id} -c <file>`.", path.display()
    )]
    NotFormatted { path: PathBuf, cluster_id: String },
    #[error("Invalid cluster.id in: {}. Expected {expected}, but read {found}", path.display())]
    OtherCluster {
        path: PathBuf,
        expected: String,
        found: String,
    },
    #[error(
        "Stored node id {found} doesn't match previous node id {expected} in {}. If you moved your data, make sure \
         your configured node id matches. If you intend to create a new node, you should remove all data in your \
         data directories.", path.display()
    )]
    OtherNode {
        path: PathBuf,
        expected: i32,
        found: i32,
    },
    #[error("Invalid reserved directory ID {} found in {}", uuid_text(*id), path.display())]
    ReservedDirectoryId { path: PathBuf, id: Uuid },
    #[error(
        "Duplicate directory ID {} found. It was the ID of {}, but also of {}",
        uuid_text(*id), first.display(), second.display()
    )]
    DuplicateDirectoryId {
        id: Uuid,
        first: PathBuf,
        second: PathBuf,
    },
    #[error("Encountered I/O error in metadata log directory {}: {reason} Cannot continue. {REMEDY}", path.display())]
    MetadataLogDir { path: PathBuf, reason: String },
    #[error("The metadata log directory {} is not formatted, but {} is.", path.display(), formatted.display())]
    MetadataLogDirEmpty { path: PathBuf, formatted: PathBuf },
    #[error(
        "Found unexpected metadata location in data directory `{}` (the configured metadata directory is {}).",
        found.display(), configured.display()
    )]
    UnexpectedMetadataLocation { found: PathBuf, configured: PathBuf },
}

fn with_checksum(text: &str) -> String {
    let checksum = crc32c::crc32c(text.as_bytes());
    format!("{CHECKSUM_LINE}{} {checksum:08x}\n{text}", text.len())
}

/// Operators edit this file too. So a wrong checksum counts only if the length is the same, which damage
/// leaves as it is, or if the last line is cut off.
fn parse_checked(content: &str) -> Result<MetaProperties, String> {
    if content.trim_matches('\0').is_empty() {
        return Err("The file is empty.".to_owned());
    }
    if let Some((line, text)) = content.split_once('\n')
        && let Some(stored) = line.strip_prefix(CHECKSUM_LINE)
        && with_checksum(text) != content
        && (stored.starts_with(&format!("{} ", text.chars().count())) || !text.ends_with('\n'))
    {
        return Err("The file fails its checksum. If you have edited it, remove its first line.".to_owned());
    }
    MetaProperties::parse(content)
}

/// The directories of `log.dirs`, and then the metadata log's if it is not among them.
fn all_dirs(log_dirs: &[PathBuf], metadata_log_dir: &Path) -> Vec<PathBuf> {
    let mut dirs = log_dirs.to_vec();
    if !log_dirs.iter().any(|dir| dir == metadata_log_dir) {
        dirs.push(metadata_log_dir.to_owned());
    }
    dirs
}

/// A node's log directories, sorted into formatted, unformatted and unreadable ones.
#[derive(Debug, Default)]
pub struct MetaPropertiesEnsemble {
    pub metadata_log_dir: PathBuf,
    pub formatted: BTreeMap<PathBuf, MetaProperties>,
    /// These have no `meta.properties`, or do not exist.
    pub unformatted: Vec<PathBuf>,
    /// The directories whose file cannot be read or parsed, with the reason.
    pub failed: BTreeMap<PathBuf, String>,
}

impl MetaPropertiesEnsemble {
    pub fn load(disk: &dyn Disk, log_dirs: &[PathBuf], metadata_log_dir: &Path) -> Self {
        let mut ensemble = Self {
            metadata_log_dir: metadata_log_dir.to_owned(),
            ..Self::default()
        };
        for dir in all_dirs(log_dirs, metadata_log_dir) {
            if ensemble.contains(&dir) {
                continue;
            }
            match disk.read(&dir.join(META_PROPERTIES_NAME)) {
                Ok(bytes) => match parse_checked(&String::from_utf8_lossy(&bytes)) {
                    Ok(properties) => drop(ensemble.formatted.insert(dir, properties)),
                    Err(reason) => drop(ensemble.failed.insert(dir, reason)),
                },
                Err(error) if error.kind() == io::ErrorKind::NotFound => ensemble.unformatted.push(dir),
                Err(error) => drop(ensemble.failed.insert(dir, format!("{error}."))),
            }
        }
        ensemble
    }

    fn contains(&self, dir: &PathBuf) -> bool {
        self.formatted.contains_key(dir) || self.unformatted.contains(dir) || self.failed.contains_key(dir)
    }

    /// Checks that the formatted directories agree with each other and with the given ids. Without
    /// `cluster_id`, that of the first directory is expected.
    pub fn verify(&self, cluster_id: Option<&str>, node_id: i32) -> Result<(), MetaPropertiesError> {
        let mut expected_cluster = cluster_id.map(str::to_owned);
        let mut seen: BTreeMap<Uuid, &PathBuf> = BTreeMap::new();
        for (dir, properties) in &self.formatted {
            let path = dir.join(META_PROPERTIES_NAME);
            let expected = expected_cluster.get_or_insert_with(|| properties.cluster_id.clone());
            if *expected != properties.cluster_id {
                let (expected, found) = (expected.clone(), properties.cluster_id.clone());
                return Err(MetaPropertiesError::OtherCluster {
                    path,
                    expected,
                    found,
                });
            }
            if properties.node_id != node_id {
                let found = properties.node_id;
                return Err(MetaPropertiesError::OtherNode {
                    path,
                    expected: node_id,
                    found,
                });
            }
            if let Some(id) = properties.directory_id {
                if is_reserved_directory_id(id) {
                    return Err(MetaPropertiesError::ReservedDirectoryId { path, id });
                }
                if let Some(first) = seen.insert(id, dir) {
                    let (first, second) = (first.clone(), dir.clone());
                    return Err(MetaPropertiesError::DuplicateDirectoryId { id, first, second });
                }
            }
        }
        Ok(())
    }

    /// Returns the cluster's id if a node can start on these directories. It writes nothing.
    pub fn check_for_start(&self, disk: &dyn Disk, node_id: i32) -> Result<String, MetaPropertiesError> {
        let Some(cluster_id) = self.cluster_id().map(str::to_owned) else {
            return Err(match self.failed.first_key_value() {
                Some((path, reason)) => MetaPropertiesError::Malformed {
                    path: path.join(META_PROPERTIES_NAME),
                    reason: reason.clone(),
                },
                None => MetaPropertiesError::NothingFormatted,
            });
        };
        self.verify(None, node_id)?;
        check_metadata_log_dir(disk, self)?;
        // An unformatted directory may be a disk that is not mounted. Its partitions would be created again,
        // empty.
        if let Some(path) = self.unformatted.first().cloned() {
            return Err(MetaPropertiesError::NotFormatted { path, cluster_id });
        }
        Ok(cluster_id)
    }

    pub fn cluster_id(&self) -> Option<&str> {
        self.formatted
            .values()
            .next()
            .map(|properties| properties.cluster_id.as_str())
    }
}

/// Writes a directory's `meta.properties`, making the directory if it is not there.
pub fn write(disk: &dyn Disk, dir: &Path, properties: &MetaProperties) -> Result<(), MetaPropertiesError> {
    let fail = |operation: &'static str, path: PathBuf| {
        move |source| MetaPropertiesError::Io {
            operation,
            path,
            source,
        }
    };
    disk.create_dir_all(dir)
        .map_err(fail("create log directory", dir.to_owned()))?;
    let path = dir.join(META_PROPERTIES_NAME);
    disk.write_atomically(&path, with_checksum(&properties.to_text()).as_bytes())
        .map_err(fail("write", path.clone()))
}

/// What a node learns from its log directories at start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogDirIdentities {
    pub cluster_id: String,
    pub metadata_directory_id: Uuid,
    /// The readable directories in the order of `log.dirs`. A separate metadata directory comes last.
    pub directory_ids: Vec<(PathBuf, Uuid)>,
    /// Directories that cannot be read, with the reason; the node starts without them.
    pub failed: Vec<(PathBuf, String)>,
}

/// Verifies the log directories of a node, and gives an id to those that were formatted before Kafka 3.7.
pub fn open(
    disk: &dyn Disk,
    log_dirs: &[PathBuf],
    metadata_log_dir: &Path,
    node_id: i32,
    mut random: impl FnMut() -> u128,
) -> Result<LogDirIdentities, MetaPropertiesError> {
    let ensemble = MetaPropertiesEnsemble::load(disk, log_dirs, metadata_log_dir);
    let cluster_id = ensemble.check_for_start(disk, node_id)?;

    let mut identities = LogDirIdentities {
        cluster_id: cluster_id.clone(),
        // The loop below fills in these two.
        metadata_directory_id: Uuid::nil(),
        directory_ids: Vec::new(),
        failed: ensemble
            .failed
            .iter()
            .map(|(dir, reason)| (dir.clone(), reason.clone()))
            .collect(),
    };
    for dir in all_dirs(log_dirs, metadata_log_dir) {
        if ensemble.failed.contains_key(&dir) {
            continue;
        }
        let stored = ensemble
            .formatted
            .get(&dir)
            .and_then(|properties| properties.directory_id);
        let directory_id = match stored {
            Some(directory_id) => directory_id,
            None => {
                let directory_id = generate_directory_id(&mut random);
                let properties = MetaProperties {
                    cluster_id: cluster_id.clone(),
                    node_id,
                    directory_id: Some(directory_id),
                };
                write(disk, &dir, &properties)?;
                directory_id
            }
        };
        if dir == metadata_log_dir {
            identities.metadata_directory_id = directory_id;
        }
        identities.directory_ids.push((dir, directory_id));
    }
    Ok(identities)
}

fn check_metadata_log_dir(
    disk: &dyn Disk,
    ensemble: &MetaPropertiesEnsemble,
) -> Result<(), MetaPropertiesError> {
    let metadata_log_dir = &ensemble.metadata_log_dir;
    if let Some(reason) = ensemble.failed.get(metadata_log_dir) {
        let (path, reason) = (metadata_log_dir.clone(), reason.clone());
        return Err(MetaPropertiesError::MetadataLogDir { path, reason });
    }
    for dir in ensemble.formatted.keys().filter(|dir| *dir != metadata_log_dir) {
        let found = dir.join(CLUSTER_METADATA_DIR_NAME);
        if disk.exists(&found) {
            let configured = metadata_log_dir.clone();
            return Err(MetaPropertiesError::UnexpectedMetadataLocation { found, configured });
        }
    }
    // Starting with an empty metadata log would lose the cluster's state.
    if let Some(formatted) = ensemble.formatted.keys().next()
        && ensemble.unformatted.contains(metadata_log_dir)
    {
        let (path, formatted) = (metadata_log_dir.clone(), formatted.clone());
        return Err(MetaPropertiesError::MetadataLogDirEmpty { path, formatted });
    }
    Ok(())
}

#[cfg(test)]
#[path = "meta_properties_test.rs"]
mod meta_properties_test;
