//! Share sessions: one for each member of a group that fetches from this broker.
//!
//! Epoch 0 opens a session, each ShareFetch and ShareAcknowledge counts one up, and -1 closes it. A session
//! also ends with the connection that opened it. A member that opens a session again keeps its records, and
//! the end of its old connection no longer matters.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use parking_lot::Mutex;

use super::window::Holder;
use kavka_protocol::{ErrorCode, StrBytes};
use kavka_replica::PartitionKey;

pub const INITIAL_EPOCH: i32 = 0;
pub const FINAL_EPOCH: i32 = -1;

/// A session keeps this many partitions that the metadata does not know. They may appear a moment later.
const UNKNOWN_PARTITIONS_MAX: usize = 1000;

/// The connection that opened a session, and the session's own number. The order groups them by connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct SessionOrigin {
    connection_id: u64,
    number: u64,
}

#[derive(Debug)]
pub struct Session {
    pub(super) group_id: StrBytes,
    member_id: StrBytes,
    /// Stands for the member in the locks on its records. A session that is opened again takes it over.
    pub(super) holder: Holder,
    origin: SessionOrigin,
    is_over: AtomicBool,
    fetches: AtomicUsize,
    next_epoch: Mutex<i32>,
    /// The session's partitions. The value is true if the next response must list one even without news.
    partitions: Mutex<BTreeMap<PartitionKey, bool>>,
}

impl Session {
    pub(super) fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Acquire)
    }

    /// Counts the fetches, so that each can begin with another partition.
    pub(super) fn next_turn(&self) -> usize {
        self.fetches.fetch_add(1, Ordering::Relaxed)
    }

    /// Checks a request's epoch, and expects the next one from then on. After the highest comes 1.
    fn count_epoch(&self, epoch: i32) -> Result<(), ErrorCode> {
        let mut next_epoch = self.next_epoch.lock();
        if *next_epoch != epoch {
            return Err(ErrorCode::InvalidShareSessionEpoch);
        }
        *next_epoch = epoch.checked_add(1).unwrap_or(1);
        Ok(())
    }

    /// Adds and forgets partitions as a request asks. Returns the partitions that its fetch reads, sorted.
    pub fn change_partitions(
        &self,
        added: impl Iterator<Item = PartitionKey>,
        forgotten: impl Iterator<Item = PartitionKey>,
        exists: impl Fn(PartitionKey) -> bool,
    ) -> Vec<PartitionKey> {
        let mut partitions = self.partitions.lock();
        for key in added {
            partitions.entry(key).or_insert(true);
        }
        for key in forgotten {
            partitions.remove(&key);
        }
        let all = Vec::from_iter(partitions.keys().copied());
        // Unknown partitions beyond the limit are answered this once, because they are in `all`, but the
        // session does not keep them.
        if all.len() > UNKNOWN_PARTITIONS_MAX {
            let unknown = all.iter().filter(|key| !exists(**key));
            for key in unknown.skip(UNKNOWN_PARTITIONS_MAX) {
                partitions.remove(key);
            }
        }
        all
    }

    /// A partition without news is listed when it is new in the session, and once after an error. The call
    /// notes `has_error` for the next response.
    pub fn must_list(&self, key: PartitionKey, has_error: bool) -> bool {
        let mut partitions = self.partitions.lock();
        // A partition that the session has not kept is answered this once.
        let Some(must_list_next) = partitions.get_mut(&key) else {
            return true;
        };
        let must_list_now = *must_list_next || has_error;
        *must_list_next = has_error;
        must_list_now
    }
}

#[derive(Debug, Default)]
pub(super) struct Sessions {
    /// The key is the group id and the member id.
    by_member: BTreeMap<(StrBytes, StrBytes), Arc<Session>>,
    by_origin: BTreeMap<SessionOrigin, Arc<Session>>,
    /// Counts the sessions that were ever opened, which gives each its number.
    opened: u64,
}

impl Sessions {
    pub(super) fn open(
        &mut self,
        (group_id, member_id): (&str, &str),
        connection_id: u64,
        sessions_max: usize,
    ) -> Result<Arc<Session>, ErrorCode> {
        // The ids are copied, because they must not keep the request's frame in memory.
        let copy = |text: &str| StrBytes::from_string(text.to_owned());
        let key = (copy(group_id), copy(member_id));
        let (group_id, member_id) = &key;
        let replaced = self.by_member.get(&key).cloned();
        if let Some(replaced) = &replaced {
            self.remove(replaced);
        } else if self.by_member.len() >= sessions_max {
            return Err(ErrorCode::ShareSessionLimitReached);
        }
        self.opened += 1;
        let session = Arc::new(Session {
            group_id: group_id.clone(),
            member_id: member_id.clone(),
            holder: replaced.map_or(Holder(self.opened), |replaced| replaced.holder),
            origin: SessionOrigin {
                connection_id,
                number: self.opened,
            },
            is_over: AtomicBool::new(false),
            fetches: AtomicUsize::new(0),
            next_epoch: Mutex::new(INITIAL_EPOCH + 1),
            partitions: Mutex::default(),
        });
        self.by_origin.insert(session.origin, session.clone());
        self.by_member.insert(key, session.clone());
        assert_eq!(
            self.by_member.len(),
            self.by_origin.len(),
            "a share session is half open"
        );
        Ok(session)
    }

    /// Finds the session of a request that does not open one, and counts that request.
    pub(super) fn resume(&self, key: &(StrBytes, StrBytes), epoch: i32) -> Result<Arc<Session>, ErrorCode> {
        let session = self.by_member.get(key).ok_or(ErrorCode::ShareSessionNotFound)?;
        if epoch != FINAL_EPOCH {
            session.count_epoch(epoch)?;
        }
        Ok(session.clone())
    }

    /// Returns false if the session has ended or was replaced before.
    pub(super) fn remove(&mut self, session: &Session) -> bool {
        session.is_over.store(true, Ordering::Release);
        let key = (session.group_id.clone(), session.member_id.clone());
        self.by_origin.remove(&session.origin).is_some() && self.by_member.remove(&key).is_some()
    }

    pub(super) fn of_connection(&self, connection_id: u64) -> Vec<Arc<Session>> {
        let origin = |number| SessionOrigin {
            connection_id,
            number,
        };
        let opened_by_it = self.by_origin.range(origin(0)..=origin(u64::MAX));
        opened_by_it.map(|(_, session)| session.clone()).collect()
    }

    pub(super) fn all(&self) -> Vec<Arc<Session>> {
        self.by_origin.values().cloned().collect()
    }

    pub(super) fn has_group(&self, group_id: &StrBytes) -> bool {
        let mut from_group = self.by_member.range((group_id.clone(), StrBytes::default())..);
        from_group.next().is_some_and(|((found, _), _)| found == group_id)
    }

    /// The member id behind each holder of this group.
    pub(super) fn members_of(&self, group_id: &StrBytes) -> impl Iterator<Item = (Holder, StrBytes)> {
        let from_group = self.by_member.range((group_id.clone(), StrBytes::default())..);
        let of_group = from_group.take_while(move |((found, _), _)| found == group_id);
        of_group.map(|(_, session)| (session.holder, session.member_id.clone()))
    }

    /// The number of sessions, and the sum of their partitions.
    pub(super) fn size(&self) -> (usize, usize) {
        let partitions = self
            .by_origin
            .values()
            .map(|session| session.partitions.lock().len());
        (self.by_origin.len(), partitions.sum())
    }
}
