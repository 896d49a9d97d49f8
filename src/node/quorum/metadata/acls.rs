//! Access control entries, by id and in the index that the authorizer reads. Pure.

use std::sync::Arc;

use uuid::Uuid;

use super::image::ReplayError;
use kavka_collections::shared_map::SharedMap;
use kavka_protocol::records::metadata::{AccessControlEntryRecord, RemoveAccessControlEntryRecord};
use kavka_security::acl::{AccessControlEntry, AclIndex};

#[derive(Debug, Clone, Default)]
pub struct AclsImage {
    pub by_id: SharedMap<Uuid, Arc<AccessControlEntry>>,
    pub index: AclIndex,
}

/// The index follows from the entries.
impl PartialEq for AclsImage {
    fn eq(&self, other: &Self) -> bool {
        self.by_id.changes_since(&other.by_id).next().is_none()
    }
}

pub fn entry_of(record: &AccessControlEntryRecord) -> AccessControlEntry {
    AccessControlEntry {
        resource_type: record.resource_type,
        resource_name: Arc::from(record.resource_name.as_str()),
        pattern_type: record.pattern_type,
        principal: Arc::from(record.principal.as_str()),
        host: Arc::from(record.host.as_str()),
        operation: record.operation,
        permission_type: record.permission_type,
    }
}

impl AclsImage {
    pub(super) fn replay_access_control_entry(&mut self, record: &AccessControlEntryRecord) {
        let entry = Arc::new(entry_of(record));
        if let Some(replaced) = self.by_id.insert(record.id, entry.clone()) {
            self.index.remove(record.id, &replaced);
        }
        self.index.insert(record.id, entry);
    }

    pub(super) fn replay_remove_access_control_entry(
        &mut self,
        record: &RemoveAccessControlEntryRecord,
    ) -> Result<(), ReplayError> {
        let entry = self
            .by_id
            .remove(&record.id)
            .ok_or(ReplayError::UnknownAcl(record.id))?;
        self.index.remove(record.id, &entry);
        Ok(())
    }
}
