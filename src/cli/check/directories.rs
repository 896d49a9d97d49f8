//! Checks the log directories without locking or writing them. Files may vanish meanwhile, because Apache
//! Kafka is running on them.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::fs::Access;

use super::report::{Report, Subject, some_of};
use kavka_concepts::meta_properties::META_PROPERTIES_NAME;
use kavka_config::KafkaConfig;
use kavka_io::disk::{Disk, SystemDisk};
use kavka_log::meta_properties::MetaPropertiesEnsemble;
use kavka_log::{Folder, FolderKind};

/// Every message format has its magic byte at this position of a batch.
const MAGIC_POSITION: usize = 16;

/// Returns the id of the cluster that the directories belong to.
pub(super) fn check(config: &KafkaConfig, report: &mut Report) -> Option<String> {
    let disk = SystemDisk::new();
    let ensemble = MetaPropertiesEnsemble::load(&disk, &config.log_dirs, &config.metadata_log_dir);
    if let Err(error) = ensemble.check_for_start(&disk, config.node_id) {
        let advice = "Run the check on the node's machine, as its user and in its working directory.";
        report.obstacle(Subject::Directories, error, advice);
    }
    for (dir, reason) in &ensemble.failed {
        let fact = format!(
            "{} cannot be read ({reason}), so it would be offline.",
            dir.display()
        );
        // A failed disk is offline for Apache Kafka too. Missing rights would make it so only for kavka.
        match is_forbidden(&dir.join(META_PROPERTIES_NAME)) {
            true => report.obstacle(
                Subject::Directories,
                fact,
                "Give this user access, or remove it from log.dirs.",
            ),
            false => report.note(Subject::Directories, fact),
        }
    }
    for dir in ensemble.formatted.keys() {
        if let Err(error) = check_directory(&disk, dir, config, report) {
            let fact = format!("{} cannot be examined: {error}.", dir.display());
            report.obstacle(
                Subject::Directories,
                fact,
                "Repair it, or remove it from log.dirs.",
            );
        }
    }
    ensemble.cluster_id().map(str::to_owned)
}

fn check_directory(
    disk: &SystemDisk,
    dir: &Path,
    config: &KafkaConfig,
    report: &mut Report,
) -> io::Result<()> {
    check_owner_and_room(dir, config, report)?;
    report_logs(dir, &examine_logs(disk, dir)?, report);
    Ok(())
}

fn check_owner_and_room(dir: &Path, config: &KafkaConfig, report: &mut Report) -> io::Result<()> {
    let name = dir.display();
    let owner = dir.join(META_PROPERTIES_NAME).metadata()?.uid();
    if owner != rustix::process::geteuid().as_raw() {
        let fact = format!(
            "The files in {name} belong to user {owner}. Run kavka as that user, or Apache Kafka may be \
             unable to write to new files on the way back."
        );
        report.note(Subject::Directories, fact);
    }
    let space = rustix::fs::statvfs(dir)?;
    let free = space.f_bavail.saturating_mul(space.f_frsize);
    // Without a setting, the reserve grows into whatever room there is, and this is the least that is of use.
    let reserve = config.kavka_metadata_log_reserve_bytes.unwrap_or(1 << 20);
    let needed = config
        .kavka_log_min_free_bytes
        .saturating_add(reserve)
        .unsigned_abs();
    if free < needed {
        let fact = format!("{name} has {free} bytes free, but kavka keeps {needed} in reserve.");
        report.obstacle(Subject::Directories, fact, "Make room on this disk.");
    }
    Ok(())
}

/// What one log directory holds.
struct LogFindings {
    /// The paths that this user cannot write.
    forbidden: Vec<PathBuf>,
    folders: Vec<Folder>,
    /// The names of the logs that begin with an old message format.
    old_formats: Vec<String>,
}

fn examine_logs(disk: &SystemDisk, dir: &Path) -> io::Result<LogFindings> {
    let (mut forbidden, mut folders, mut old_formats) = (Vec::new(), Vec::new(), Vec::new());
    if is_forbidden(dir) {
        forbidden.push(dir.to_owned());
    }
    for path in entries(disk, dir)?.into_iter().filter(|path| path.is_dir()) {
        let Some(folder) = path.file_name().and_then(|name| Folder::parse(name.to_str()?)) else {
            continue;
        };
        if is_forbidden(&path) {
            forbidden.push(path);
            continue;
        }
        let files = entries(disk, &path)?;
        let segments = files
            .iter()
            .filter(|file| file.extension().is_some_and(|suffix| suffix == "log"));
        if folder.kind == FolderKind::Current
            && let Some(oldest) = segments.min()
            && begins_with_old_format(oldest)
        {
            old_formats.push(folder.name.clone());
        }
        forbidden.extend(files.into_iter().filter(|file| is_forbidden(file)));
        folders.push(folder);
    }
    Ok(LogFindings {
        forbidden,
        folders,
        old_formats,
    })
}

fn report_logs(dir: &Path, found: &LogFindings, report: &mut Report) {
    let of_kind = |kind: FolderKind| {
        let matching = found.folders.iter().filter(move |folder| folder.kind == kind);
        matching.map(|folder| &folder.topic_partition)
    };
    // `some_of` lists the first few, and returns `None` if there are none.
    if let Some(paths) = some_of(found.forbidden.iter().map(|path| path.display())) {
        let fact = format!("This user cannot write to {paths}.");
        report.obstacle(
            Subject::Directories,
            fact,
            "Run kavka and this check as Apache Kafka's user.",
        );
    } else {
        let count = of_kind(FolderKind::Current).count();
        report.ok(
            Subject::Directories,
            format!("{} holds {count} log(s).", dir.display()),
        );
    }
    for (names, fact) in [
        (
            some_of(of_kind(FolderKind::Future)),
            "kavka will continue the moves between directories of",
        ),
        (
            some_of(of_kind(FolderKind::Stray)),
            "kavka will keep but not serve the stray logs of",
        ),
        (
            some_of(&found.old_formats),
            "kavka will serve the old message formats in",
        ),
    ] {
        if let Some(names) = names {
            report.note(Subject::Directories, format!("{fact} {names}."));
        }
    }
}

fn entries(disk: &SystemDisk, dir: &Path) -> io::Result<Vec<PathBuf>> {
    match disk.list(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        listing => Ok(listing?.into_iter().map(|(name, _)| dir.join(name)).collect()),
    }
}

/// True if this user lacks the access that a node needs. A path that is gone is not forbidden.
fn is_forbidden(path: &Path) -> bool {
    use rustix::io::Errno;
    // Both programs make the snapshots of the metadata log read-only.
    let name = path.to_string_lossy();
    let is_snapshot = [".checkpoint", ".checkpoint.part", ".checkpoint.deleted"]
        .iter()
        .any(|suffix| name.ends_with(suffix));
    let needed = if is_snapshot {
        Access::READ_OK
    } else {
        Access::READ_OK | Access::WRITE_OK
    };
    let result = rustix::fs::access(path, needed);
    matches!(result, Err(Errno::ACCESS | Errno::PERM | Errno::ROFS))
}

/// True if the first batch has the magic 0 or 1.
fn begins_with_old_format(segment: &Path) -> bool {
    let mut header = [0; MAGIC_POSITION + 1];
    let is_read = File::open(segment)
        .and_then(|file| file.read_exact_at(&mut header, 0))
        .is_ok();
    // A preallocated segment begins with zeros, which must not be taken for the magic 0.
    let is_blank = header.iter().all(|byte| *byte == 0);
    is_read && !is_blank && matches!(header[MAGIC_POSITION], 0 | 1)
}
