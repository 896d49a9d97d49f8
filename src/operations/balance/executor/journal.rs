//! The journal, and its form as JSON. Pure.
//!
//! An entry is saved before its change is sent, so it names what we may have done.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::{Value, json};

use crate::layout::{Layout, PartitionLayout};
use kavka_concepts::TopicPartition;

const VERSION: u64 = 1;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Owner {
    /// The defaults of all brokers.
    Cluster,
    Broker(i32),
    Topic(Arc<str>),
}

/// A config's owner and name.
pub(crate) type Key = (Owner, String);
/// `None` stands for a config that its owner does not set.
pub(crate) type Configs = BTreeMap<Key, Option<String>>;

/// Our part in a config that others may change too.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Stake {
    /// The value that it would have without us.
    pub(crate) earlier: Option<String>,
    /// The rates that we may have set, or the entries that we may have added to a list.
    pub(super) ours: BTreeSet<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Journal {
    /// The configs that we may have changed.
    pub(crate) throttles: BTreeMap<Key, Stake>,
    /// The directories of each broker that we may have cordoned, spelt as in its `log.dirs`.
    pub(crate) cordons: BTreeMap<i32, BTreeSet<String>>,
    /// The targets of the moves that we may have started.
    pub(crate) started: BTreeMap<TopicPartition, Vec<i32>>,
}

impl Journal {
    pub(crate) fn is_empty(&self) -> bool {
        self.throttles.is_empty() && self.cordons.is_empty() && self.started.is_empty()
    }

    /// Forgets the moves that have ended. A move that somebody has given another target is no longer ours,
    /// and is forgotten too.
    pub(crate) fn forget_finished(&mut self, layout: &Layout) {
        self.started.retain(|name, target| {
            layout
                .partition(name)
                .is_some_and(|it| it.is_moving() && it.brokers() == *target)
        });
    }

    /// The partitions that are still being moved, of those that `layout` has.
    pub(crate) fn running<'a>(&self, layout: &'a Layout) -> Vec<&'a PartitionLayout> {
        let started = self.started.keys().filter_map(|name| layout.partition(name));
        started.filter(|it| it.is_moving()).collect()
    }

    pub(crate) fn to_json(&self) -> Value {
        let throttle = |((owner, name), stake): (&Key, &Stake)| {
            let mut entry = json!({"name": name, "earlier": stake.earlier, "ours": stake.ours});
            match owner {
                Owner::Cluster => entry["cluster"] = json!(true),
                Owner::Broker(id) => entry["broker"] = json!(id),
                Owner::Topic(topic) => entry["topic"] = json!(&**topic),
            }
            entry
        };
        let cordon = |(id, paths): (&i32, &BTreeSet<String>)| json!({"broker": id, "log_dirs": paths});
        let started = |(name, target): (&TopicPartition, &Vec<i32>)| json!({"topic": &*name.topic, "partition": name.partition, "replicas": target});
        json!({
            "version": VERSION,
            "throttles": Vec::from_iter(self.throttles.iter().map(throttle)),
            "cordons": Vec::from_iter(self.cordons.iter().map(cordon)),
            "started": Vec::from_iter(self.started.iter().map(started)),
        })
    }

    pub(crate) fn from_json(document: &Value) -> Option<Self> {
        let number = |value: &Value| i32::try_from(value.as_i64()?).ok();
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let throttle = |it: &Value| {
            let owner = match it.get("topic") {
                Some(topic) => Owner::Topic(topic.as_str()?.into()),
                None if it.get("cluster").is_some() => Owner::Cluster,
                None => Owner::Broker(number(it.get("broker")?)?),
            };
            let earlier = match it.get("earlier")? {
                Value::Null => None,
                value => Some(text(value)?),
            };
            let ours = list(it, "ours", text)?;
            Some(((owner, text(it.get("name")?)?), Stake { earlier, ours }))
        };
        let cordon = |it: &Value| Some((number(it.get("broker")?)?, list(it, "log_dirs", text)?));
        let started = |it: &Value| {
            let name = TopicPartition::new(it.get("topic")?.as_str()?, number(it.get("partition")?)?);
            Some((name, list(it, "replicas", number)?))
        };
        if *document.get("version")? != VERSION {
            return None;
        }
        Some(Self {
            throttles: list(document, "throttles", throttle)?,
            cordons: list(document, "cordons", cordon)?,
            started: list(document, "started", started)?,
        })
    }
}

/// Reads each item of the array `object[key]`. Returns `None` if the array is missing or an item is invalid.
fn list<T, C: FromIterator<T>>(object: &Value, key: &str, read: impl Fn(&Value) -> Option<T>) -> Option<C> {
    object.get(key)?.as_array()?.iter().map(read).collect()
}
