//! Looks for ACLs in a node's copy of the metadata log, because a cluster without an authorizer lists none.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use crate::dump_log::LogFile;
use kavka_protocol::records::metadata::MetadataRecord;
use kavka_raft::files::storage::metadata_partition_dir;
use kavka_record::reader::RecordReader;

/// What cannot be read is left out. Apache Kafka is running on these files, and may delete some meanwhile.
pub(super) fn has_any(metadata_log_dir: &Path) -> bool {
    let entries = std::fs::read_dir(metadata_partition_dir(metadata_log_dir));
    let paths = BTreeSet::from_iter(entries.into_iter().flatten().flatten().map(|entry| entry.path()));
    let ending_in = |suffix| {
        paths
            .iter()
            .filter(move |path| path.extension() == Some(OsStr::new(suffix)))
    };
    let is_numbered = |path: &&PathBuf| !path.ends_with("bootstrap.checkpoint");
    let mut ids = BTreeSet::new();
    // The segments may repeat what the newest snapshot has, which leads to the same end.
    for path in ending_in("checkpoint")
        .rfind(is_numbered)
        .into_iter()
        .chain(ending_in("log"))
    {
        replay(path, &mut ids);
    }
    !ids.is_empty()
}

fn replay(path: &Path, ids: &mut BTreeSet<u128>) -> Option<()> {
    let mut file = LogFile::open(path).ok()?;
    while let Some((header, batch)) = file.next_batch().ok()? {
        let mut reader = RecordReader::new(&batch).ok()?;
        while let Some(record) = reader.next_record().ok()?.filter(|_| !header.is_control()) {
            let value = record.keep(batch.len()).ok()?.record.value;
            match value.map(MetadataRecord::decode_framed) {
                Some(Ok((MetadataRecord::AccessControlEntry(acl), _))) => _ = ids.insert(acl.id.as_u128()),
                Some(Ok((MetadataRecord::RemoveAccessControlEntry(acl), _))) => {
                    _ = ids.remove(&acl.id.as_u128())
                }
                _ => {}
            }
        }
    }
    Some(())
}
