//! Decides whether compaction explains the records that a copy lacks. Pure.
//!
//! A cleaner removes a record if a later one has its key, if its transaction was aborted, or if it has no
//! key. It also removes an old tombstone, and a marker whose transaction has no records left. So a lacking
//! record stays in doubt until the walk over the log meets its key again, or its abort marker. An old
//! tombstone goes only after the records that it deletes, so a second walk looks for those in the copy.
//!
//! Where both logs have offsets, only the source's records explain anything. One that only the copy has may
//! be of another history.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};

use kavka_copying::reading::records::Content;
use kavka_record::control_record::ControlRecordType;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Lack {
    Record,
    /// A cleaner may have removed it.
    OldTombstone,
    /// It is old too, but the copy still has a value for its key.
    NeededTombstone,
}

/// The offsets that the copy lacks, and that compaction does not explain.
pub(super) struct Unexplained {
    /// They ascend.
    pub records: Vec<i64>,
    /// Tombstones and markers whose records the copy still has. No later cleaning excuses them.
    pub needed: Vec<i64>,
}

pub(super) struct Doubts {
    capacity: usize,
    /// A tombstone from before this time may have expired.
    tombstone_horizon_ms: i64,
    hasher: RandomState,
    /// The hash of the key and the offset of each record in doubt.
    offsets: BTreeMap<(u64, i64), Lack>,
    /// The same for the records in each producer's open transaction that are in doubt, or that would settle a
    /// doubt if they were committed, and their number.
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
            offsets: BTreeMap::new(),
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
            let (hash, offset) = (self.hasher.hash_one(key), content.record.offset);
            if !content.is_transactional {
                self.replace_earlier(hash, offset);
            } else if self
                .offsets
                .range((hash, i64::MIN)..=(hash, offset))
                .next()
                .is_some()
            {
                self.undecided
                    .entry(content.producer.0)
                    .or_default()
                    .push((hash, offset));
                self.undecided_count += 1;
            }
            return;
        }
        self.need_marker.remove(&content.producer.0);
        let decided = self.undecided.remove(&content.producer.0).unwrap_or_default();
        self.undecided_count -= decided.len();
        for (hash, offset) in decided {
            match ControlRecordType::parse_key(key) {
                Ok(ControlRecordType::Abort) => drop(self.offsets.remove(&(hash, offset))),
                _ => self.replace_earlier(hash, offset),
            }
        }
    }

    fn replace_earlier(&mut self, hash: u64, offset: i64) {
        while let Some((&earlier, _)) = self.offsets.range((hash, i64::MIN)..(hash, offset)).next() {
            self.offsets.remove(&earlier);
        }
    }

    pub fn both_have(&mut self, content: &Content) {
        self.pass(content);
        self.copy_has(content);
    }

    /// Follows the copy's transactions, and settles no doubt.
    pub fn copy_has(&mut self, content: &Content) {
        if content.is_marker {
            self.need_marker.remove(&content.producer.0);
        } else if content.is_transactional {
            self.need_marker.insert(content.producer.0);
        }
    }

    pub fn copy_lacks(&mut self, content: &Content) {
        let (record, producer) = (&content.record, content.producer.0);
        if content.is_marker && self.need_marker.contains(&producer) {
            self.lost_markers.push(record.offset);
        }
        let has_expired = record.value.is_none() && record.timestamp <= self.tombstone_horizon_ms;
        if let Some(key) = record.key.as_ref().filter(|_| !content.is_marker) {
            let lack = if has_expired {
                Lack::OldTombstone
            } else {
                Lack::Record
            };
            self.offsets
                .insert((self.hasher.hash_one(key), record.offset), lack);
        }
        self.pass(content);
    }

    /// The second walk, if one is needed, ends at this offset.
    pub fn last_old_tombstone(&self) -> Option<i64> {
        let old = self
            .offsets
            .iter()
            .filter(|(_, lack)| **lack == Lack::OldTombstone);
        old.map(|((_, offset), _)| *offset).max()
    }

    /// Takes a record of the second walk.
    pub fn copy_still_has(&mut self, content: &Content) {
        let record = &content.record;
        let Some(key) = record.key.as_ref().filter(|_| !content.is_marker) else {
            return;
        };
        let hash = self.hasher.hash_one(key);
        let next = self
            .offsets
            .range_mut((hash, record.offset)..=(hash, i64::MAX))
            .next();
        if let Some((_, lack)) = next
            && *lack != Lack::Record
        {
            *lack = match record.value {
                Some(_) => Lack::NeededTombstone,
                None => Lack::OldTombstone,
            };
        }
    }

    pub fn unexplained(self) -> Unexplained {
        let (mut records, mut needed) = (Vec::new(), self.lost_markers);
        for ((_, offset), lack) in self.offsets {
            match lack {
                Lack::Record => records.push(offset),
                Lack::NeededTombstone => needed.push(offset),
                Lack::OldTombstone => {}
            }
        }
        records.sort_unstable();
        Unexplained { records, needed }
    }
}

#[cfg(test)]
mod compaction_test {
    use bytes::Bytes;

    use super::super::{Cleaning, Comparison};
    use super::*;
    use kavka_record::Record;

    const CLEANING: Cleaning = Cleaning {
        is_at_source: true,
        horizon_here_ms: Some(1),
        may_leave_no_trace: false,
    };

    /// Each word is a record, whose time is its offset. The copy lacks those with a minus, and the source
    /// those with a plus. `a=` is a tombstone, and the value `t` is part of a transaction.
    fn after(log: &str) -> Doubts {
        let (mut doubts, mut copy) = (Doubts::new(3, 1), Vec::new());
        for (offset, word) in (0..).zip(log.split(' ')) {
            let (key, value) = match word.trim_start_matches(['-', '+']) {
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
            let sides = ['+', '-'].map(|lack| (!word.starts_with(lack)).then_some(&content));
            Comparison::default().count(offset, sides, CLEANING, &mut doubts);
            copy.extend((!word.starts_with('-')).then_some(content));
        }
        copy.iter().for_each(|it| doubts.copy_still_has(it));
        doubts
    }

    #[test]
    fn only_what_a_cleaner_removes_is_excused() {
        for (log, expected) in [
            ("-a=1 -a=2 a=3", vec![]),
            ("a=1 -a=2 -b=1 c=1", vec![1, 2]),
            ("-a=1 -a=", vec![]),
            ("a=1 -a=", vec![1]),
            ("a= -a=", vec![]),
            ("b=1 -a=", vec![]),
            ("a=1 -a= a=2", vec![]),
            ("a=1 b=1 -a=", vec![2]),
            ("-a=t -abort", vec![]),
            ("-a=t -a=1 abort", vec![1]),
            ("-a=t commit -b=t abort", vec![0]),
            ("-a=t -commit a=1", vec![]),
            ("-a=1 a=t abort", vec![0]),
            ("-a=1 -a=t -abort", vec![0]),
            ("-a=1 a=t commit", vec![]),
            ("a=t -abort", vec![1]),
            ("-a=1 +a=2", vec![0]),
            ("-a=1 +a=2 a=3", vec![]),
            ("-a=t +abort commit", vec![0]),
            ("+a=t -commit", vec![1]),
            ("+a=t +commit -abort", vec![]),
        ] {
            let Unexplained { records, needed } = after(log).unexplained();
            assert_eq!([records, needed].concat(), expected, "{log}");
        }
    }

    #[test]
    fn only_open_doubts_take_memory() {
        assert!(!after("-a=1 -a=2 -a=t commit -a=4 -b=1").is_full());
        assert!(after("-a=1 -b=1 -c=1").is_full());
        assert!(after("-a=t -a=t").is_full());
    }
}
