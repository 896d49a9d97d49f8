//! The file `quorum-state`: one line of JSON with the epoch, its leader and this node's vote.
//!
//! With kraft.version 0 it has data_version 0 and lists the voters. With kraft.version 1 it has data_version
//! 1 and names the directory that got the vote. It is replaced atomically, and only if its content changes.
//!
//! kavka adds a last field with a checksum. Other software ignores it and writes the file without it, so the
//! checksum can be missing, but is never out of date.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;
use uuid::Uuid;

use crate::RaftError;
use crate::machine::roles::ElectionState;
use crate::machine::voters::ReplicaKey;
use kavka_concepts::ids::uuid_text;
use kavka_io::disk::Disk;

pub const QUORUM_STATE_FILE_NAME: &str = "quorum-state";
/// The digit is the version of the field.
const CHECKSUM_FIELD: &str = "kavkaChecksum0";

#[derive(Debug)]
pub(crate) struct QuorumStateFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    /// What the file holds, if it has been read or written.
    content: Option<Vec<u8>>,
}

impl QuorumStateFile {
    /// `partition_dir` is `__cluster_metadata-0` in the metadata log dir.
    pub fn new(disk: Arc<dyn Disk>, partition_dir: &Path) -> Self {
        Self {
            disk,
            path: partition_dir.join(QUORUM_STATE_FILE_NAME),
            content: None,
        }
    }

    /// Returns `None` if there is no file yet.
    pub fn read(&mut self) -> Result<Option<ElectionState>, RaftError> {
        if !self.disk.exists(&self.path) {
            return Ok(None);
        }
        let content = self
            .disk
            .read(&self.path)
            .map_err(|error| RaftError::io("reading", &self.path, error))?;
        let state = decode(&content).map_err(|reason| RaftError::corrupt(&self.path, reason))?;
        self.content = Some(content);
        Ok(Some(state))
    }

    /// True if Apache Kafka or an older kavka has written the file last.
    pub(super) fn is_of_other_software(&mut self) -> bool {
        let has_checksum = |content: &Vec<u8>| String::from_utf8_lossy(content).contains(CHECKSUM_FIELD);
        self.read().is_ok()
            && self
                .content
                .as_ref()
                .is_some_and(|content| !has_checksum(content))
    }

    /// `voter_ids` is written with kraft.version 0 only.
    pub fn write(
        &mut self,
        state: &ElectionState,
        kraft_version: i16,
        voter_ids: &[i32],
    ) -> Result<(), RaftError> {
        let content = with_checksum(&encode(state, kraft_version, voter_ids));
        if self.content.as_ref() == Some(&content) {
            return Ok(());
        }
        // After a failed write the content is unknown.
        self.content = None;
        self.disk
            .write_atomically(&self.path, &content)
            .map_err(|error| RaftError::io("writing", &self.path, error))?;
        self.content = Some(content);
        Ok(())
    }
}

fn encode(state: &ElectionState, kraft_version: i16, voter_ids: &[i32]) -> Vec<u8> {
    let leader_id = state.leader_id.unwrap_or(-1);
    let epoch = state.epoch;
    let voted_id = state.voted.map_or(-1, |voted| voted.id);
    // The fields are in Kafka's order.
    let line = if kraft_version >= 1 {
        let directory = state
            .voted
            .map_or(Uuid::nil(), |voted| voted.directory_id_or_nil());
        let directory = uuid_text(directory);
        format!(
            "{{\"leaderId\":{leader_id},\"leaderEpoch\":{epoch},\"votedId\":{voted_id},\
             \"votedDirectoryId\":\"{directory}\",\"data_version\":1}}"
        )
    } else {
        let voters: Vec<String> = voter_ids
            .iter()
            .map(|id| format!("{{\"voterId\":{id}}}"))
            .collect();
        format!(
            "{{\"clusterId\":\"\",\"leaderId\":{leader_id},\"leaderEpoch\":{epoch},\"votedId\":{voted_id},\
             \"appliedOffset\":0,\"currentVoters\":[{}],\"data_version\":0}}",
            voters.join(",")
        )
    };
    line.into_bytes()
}

/// The checksum covers the fields before it.
fn with_checksum(line: &[u8]) -> Vec<u8> {
    let fields = line.strip_suffix(b"}").unwrap_or(line);
    let last = format!(",\"{CHECKSUM_FIELD}\":\"{:08x}\"}}", crc32c::crc32c(fields));
    [fields, last.as_bytes()].concat()
}

fn decode(content: &[u8]) -> Result<ElectionState, String> {
    let json: Value = serde_json::from_slice(content).map_err(|error| error.to_string())?;
    if json.get(CHECKSUM_FIELD).is_some() {
        let fields_end = content.iter().rposition(|byte| *byte == b',').unwrap_or(0);
        if with_checksum(&content[..fields_end]) != content.trim_ascii_end() {
            return Err("it fails its checksum".to_owned());
        }
    }
    let integer = |field: &str| {
        json.get(field)
            .and_then(Value::as_i64)
            .and_then(|number| i32::try_from(number).ok())
            .ok_or_else(|| format!("{field} is missing or not a number"))
    };
    let version = integer("data_version")?;
    let known = |id: i32| (id >= 0).then_some(id);
    let epoch = integer("leaderEpoch")?;
    let leader_id = known(integer("leaderId")?);
    let voted_id = known(integer("votedId")?);
    let directory = match version {
        0 => Uuid::nil(),
        1 => match json.get("votedDirectoryId").and_then(Value::as_str) {
            Some(text) => decode_uuid(text)?,
            None => Uuid::nil(),
        },
        other => return Err(format!("data_version {other} is not known")),
    };
    if epoch < 0 {
        return Err(format!("leaderEpoch is {epoch}"));
    }
    if epoch == i32::MAX {
        return Err(format!("leaderEpoch is {epoch}: no election can follow it"));
    }
    Ok(ElectionState {
        epoch,
        leader_id,
        voted: voted_id.map(|id| ReplicaKey::new(id, directory)),
    })
}

fn decode_uuid(text: &str) -> Result<Uuid, String> {
    URL_SAFE_NO_PAD
        .decode(text)
        .ok()
        .and_then(|bytes| Uuid::from_slice(&bytes).ok())
        .ok_or_else(|| format!("{text} is not a uuid"))
}

#[cfg(test)]
#[path = "quorum_state_file_test.rs"]
mod quorum_state_file_test;
