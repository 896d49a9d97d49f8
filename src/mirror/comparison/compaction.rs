//! Decides whether compaction explains the records that a copy lacks. Pure.
//!
//! A cleaner removes a record if a later one has its key, if its transaction was aborted, or if it has no
//! key. It also removes an old tombstone, and a marker whose transaction has no records left. So a lacking
//! record stays in doubt until the walk over the log meets its key again, or its abort marker.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};

use crate::reading::records::Content;
use kavka_record::control_record::ControlRecordType;

pub(super) struct Doubts {
    capacity: usize,
    /// A tombstone from before this time may have expired.
    tombstone_horizon_ms: i64,
    hasher: RandomState,
    /// The offset of each record in doubt, by the hash of its key.
    offsets: HashMap<u64, i64>,
    /// The hashes and offsets of the lacking records in each producer's open transaction, and their number.
    undecided: HashMap<i64, Vec<(u64, i64)>>,
    undecided_count: usize,
    /// The producers whose open transaction has records in the copy.
    need_marker: HashSet<i64>,
    lost_markers: Vec<i64>,
}

impl Doubts {
    pub fn new(capacity: usize, tombstone_horizon_ms: i64) -> Self {
        Self {
            capacity,
            tombstone_horizon_ms,
            hasher: RandomState::new(),
            offsets: HashMap::new(),
            undecided: HashMap::new(),
            undecided_count: 0,
            need_marker: HashSet::new(),
            lost_markers: Vec::new(),
        }
    }

    /// The caller must then leave further records to another walk, and only `pass` them in this one.
    pub fn is_full(&self) -> bool {
        self.offsets.len() + self.undecided_count + self.need_marker.len() + self.lost_markers.len()
            >= self.capacity
    }

    pub fn is_settled(&self) -> bool {
        self.offsets.is_empty()
    }

    /// Settles the doubts that this later record explains.
    pub fn pass(&mut self, content: &Content) {
        let Some(key) = &content.record.key else { return };
        if !content.is_marker {
            self.offsets.remove(&self.hasher.hash_one(key));
            return;
        }
        self.need_marker.remove(&content.producer.0);
        let decided = self.undecided.remove(&content.producer.0).unwrap_or_default();
        self.undecided_count -= decided.len();
        if matches!(ControlRecordType::parse_key(key), Ok(ControlRecordType::Abort)) {
            for (hash, offset) in decided {
                if self.offsets.get(&hash) == Some(&offset) {
                    self.offsets.remove(&hash);
                }
            }
        }
    }

    pub fn copy_has(&mut self, content: &Content) {
        self.pass(content);
        if content.is_transactional && !content.is_marker {
            self.need_marker.insert(content.producer.0);
        }
    }

    pub fn copy_lacks(&mut self, content: &Content) {
        let (record, producer) = (&content.record, content.producer.0);
        if content.is_marker && self.need_marker.contains(&producer) {
            self.lost_markers.push(record.offset);
        }
        self.pass(content);
        let has_expired = record.value.is_none() && record.timestamp <= self.tombstone_horizon_ms;
        if let Some(key) = record.key.as_ref().filter(|_| !content.is_marker && !has_expired) {
            let hash = self.hasher.hash_one(key);
            self.offsets.insert(hash, record.offset);
            if content.is_transactional {
                self.undecided
                    .entry(producer)
                    .or_default()
                    .push((hash, record.offset));
                self.undecided_count += 1;
            }
        }
    }

    /// The offsets that compaction does not explain, in ascending order.
    pub fn unexplained(self) -> Vec<i64> {
        let mut offsets = Vec::from_iter(self.offsets.into_values().chain(self.lost_markers));
        offsets.sort_unstable();
        offsets
    }
}

#[cfg(test)]
mod compaction_test {
    use bytes::Bytes;

    use super::*;
    use kavka_record::Record;

    /// Each word is a record, whose time is its offset. The copy lacks those with a minus. `a=` is a
    /// tombstone, and the value `t` is part of a transaction.
    fn after(log: &str) -> Doubts {
        let mut doubts = Doubts::new(3, 1);
        for (offset, word) in (0..).zip(log.split(' ')) {
            let (key, value) = match word.trim_start_matches('-') {
                "commit" => (ControlRecordType::Commit.key().to_vec(), "t"),
                "abort" => (ControlRecordType::Abort.key().to_vec(), "t"),
                pair => (pair[..1].into(), &pair[2..]),
            };
            let content = Content {
                record: Record {
                    offset,
                    timestamp: offset,
                    key: Some(key.into()),
                    value: (!value.is_empty()).then(Bytes::new),
                    headers: Vec::new(),
                },
                is_marker: !word.contains('='),
                is_transactional: value == "t",
                producer: (7, 0),
            };
            match word.starts_with('-') {
                true => doubts.copy_lacks(&content),
                false => doubts.copy_has(&content),
            }
        }
        doubts
    }

    #[test]
    fn only_what_a_cleaner_removes_is_excused() {
        for (log, expected) in [
            ("-a=1 -a=2 a=3", vec![]),
            ("a=1 -a=2 -b=1 c=1", vec![1, 2]),
            ("-a=1 -a=", vec![]),
            ("a=1 b=1 -a=", vec![2]),
            ("-a=t -abort", vec![]),
            ("-a=t -a=1 abort", vec![1]),
            ("-a=t commit -b=t abort", vec![0]),
            ("-a=t -commit a=1", vec![]),
            ("a=t -abort", vec![1]),
        ] {
            assert_eq!(after(log).unexplained(), expected, "{log}");
        }
    }

    #[test]
    fn only_open_doubts_take_memory() {
        assert!(!after("-a=1 -a=2 -a=t commit -a=4 -b=1").is_full());
        assert!(after("-a=1 -b=1 -c=1").is_full());
        assert!(after("-a=t -a=t").is_full());
    }
}
