//! Decides when positions that were read may be published. Pure.
//!
//! The positions are read first, and then the ends of all logs. Once the copy has passed those ends and has
//! the marker of each transaction that was open there, it has whatever an application wrote before it
//! committed. Nobody knows which topics an application writes to, so every group waits for all of them.

use std::collections::BTreeMap;

use super::Positions;
use crate::outcomes::{Message, Outcome};
use kavka_cluster_client::mirror_state::{Phase, TopicEntry};
use kavka_concepts::TopicPartition;
use kavka_io::switches::{Rule, is_off};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogEnd {
    pub offset: i64,
    /// A leader epoch that the source had after the offset was read.
    pub epoch: i32,
}

impl LogEnd {
    /// The end of a topic that is stopped, hidden, made anew, or promoted without its last records.
    pub const UNREACHABLE: Self = Self {
        offset: i64::MAX,
        epoch: -1,
    };
}

/// How far the copy of one partition is. The default is that of a partition which is not begun.
#[derive(Debug, Clone, Default)]
pub struct Reached {
    pub copied_end: i64,
    /// All transactions that begin below this offset have their markers in the copy.
    pub decided_end: i64,
    /// While it is being copied, the source's leader epoch under which the copy was found to be a prefix.
    pub matched_epoch: Option<i32>,
    pub obstacle: Option<String>,
}

/// Why a partition has not passed its end. The later ones are less likely to end by themselves.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wait {
    Lag,
    OpenTransaction { first_offset: i64 },
    Unmatched,
    Obstacle(String),
    Unreachable,
}

/// The partition with the gravest cause, and the offsets that all partitions lack together.
#[derive(Debug, PartialEq, Eq)]
pub struct Holdup {
    pub name: TopicPartition,
    pub wait: Wait,
    pub offsets_left: i64,
}

#[derive(Debug, Default)]
pub struct Barrier {
    pub ends: BTreeMap<TopicPartition, LogEnd>,
}

impl Holdup {
    /// Says what the positions wait for, unless that is mere lag.
    pub fn cause(&self) -> Option<Message> {
        let name = &self.name;
        let cause = match &self.wait {
            Wait::Lag => return None,
            Wait::OpenTransaction { first_offset } => {
                return Some(
                    format!(
                        "They wait for the transaction that is open in {name} since offset {first_offset}."
                    )
                    .into(),
                );
            }
            Wait::Obstacle(obstacle) => obstacle.as_str(),
            Wait::Unmatched | Wait::Unreachable => "It is not being copied.",
        };
        let advice = format!("{cause} If you can do without that topic, name it in topics.exclude.");
        Some(Message::from(Outcome::PositionsWait { name: name.clone() }).and(" ", advice))
    }
}

impl Reached {
    pub fn has_passed(&self, end: LogEnd) -> bool {
        self.decided_end >= end.offset && self.matched_epoch >= Some(end.epoch)
    }

    fn wait_for(self, end: LogEnd) -> Option<Wait> {
        if self.has_passed(end) {
            return None;
        }
        Some(match self.obstacle {
            _ if end == LogEnd::UNREACHABLE => Wait::Unreachable,
            Some(obstacle) => Wait::Obstacle(obstacle),
            None if self.matched_epoch.is_none() => Wait::Unmatched,
            None if self.decided_end < end.offset && end.offset <= self.copied_end => Wait::OpenTransaction {
                first_offset: self.decided_end,
            },
            None => Wait::Lag,
        })
    }
}

impl Barrier {
    /// `reached` returns `None` for a partition that nothing waits for.
    pub fn holdup(&self, mut reached: impl FnMut(&TopicPartition) -> Option<Reached>) -> Option<Holdup> {
        let (mut gravest, mut offsets_left) = (None::<(&TopicPartition, Wait)>, 0i64);
        for (name, end) in &self.ends {
            let Some(reached) = reached(name) else { continue };
            offsets_left = offsets_left.saturating_add(end.offset.saturating_sub(reached.copied_end).max(0));
            if let Some(wait) = reached.wait_for(*end)
                && gravest.as_ref().is_none_or(|it| it.1 < wait)
            {
                gravest = Some((name, wait));
            }
        }
        let (name, wait) = gravest.filter(|_| !is_off(Rule::AwaitCheckpoint))?;
        Some(Holdup {
            name: name.clone(),
            wait,
            offsets_left,
        })
    }

    /// A log that has lost records may never reach its old end again. No end rises, or a copy that always
    /// lags would never publish. An unreachable end stays, because it stands for all partitions of its topic.
    pub fn lower_to(&mut self, later: &Self) {
        for (name, end) in self
            .ends
            .iter_mut()
            .filter(|(_, end)| **end != LogEnd::UNREACHABLE)
        {
            if let Some(new) = later.ends.get(name).filter(|it| **it != LogEnd::UNREACHABLE) {
                *end = LogEnd {
                    offset: end.offset.min(new.offset),
                    epoch: new.epoch,
                };
            }
        }
    }

    /// A `later` barrier would do for the same positions, so they need not wait for what it leaves out. That
    /// is a deleted topic, or a partition that its recreated topic lacks.
    pub fn forget_vanished(&mut self, later: &Self) {
        self.ends
            .retain(|name, _| later.ends.contains_key(name) || later.is_unreachable(&name.topic));
    }

    /// A position beyond its log's end would skip the records that are written there later.
    pub fn limit(&self, positions: &mut Positions) {
        for positions in positions.values_mut() {
            positions.retain(|name, (offset, _)| match self.ends.get(name) {
                Some(end) => {
                    *offset = end.offset.min(*offset);
                    true
                }
                None => false,
            });
        }
    }

    pub fn has_topic(&self, topic: &str) -> bool {
        self.ends.contains_key(&TopicPartition::new(topic, 0))
    }

    pub fn is_unreachable(&self, topic: &str) -> bool {
        self.ends.get(&TopicPartition::new(topic, 0)) == Some(&LogEnd::UNREACHABLE)
    }

    pub fn has_records_of(&self, topic: &str) -> bool {
        let names = TopicPartition::new(topic, 0)..TopicPartition::new(topic, i32::MAX);
        self.ends.range(names).any(|(_, end)| end.offset > 0)
    }

    /// True if a mirror has not waited for this topic, although it may hold output that the copy lacks.
    pub fn has_bypassed(&self, topic: &str, entry: &TopicEntry) -> bool {
        match entry.phase {
            Phase::Copying if entry.id.is_some() => false,
            _ => self.has_topic(topic),
        }
    }
}
