//! What a run must leave to the next one if it is killed, and its form as JSON. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};

use crate::cli::tools::balance::layout::Layout;
use crate::log::TopicPartition;

const VERSION: u64 = 1;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::cli::tools::balance) enum Owner {
    Broker(i32),
    Topic(Arc<str>),
}

/// A config's owner and name.
pub(in crate::cli::tools::balance) type Key = (Owner, String);
/// `None` stands for a config that its owner does not set.
pub(in crate::cli::tools::balance) type Configs = BTreeMap<Key, Option<String>>;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::cli::tools::balance) struct Journal {
    /// The values of the configs that we may have changed, from before we did.
    pub(in crate::cli::tools::balance) earlier: Configs,
    /// The targets of the moves that we may have started.
    pub(in crate::cli::tools::balance) started: BTreeMap<TopicPartition, Vec<i32>>,
}

impl Journal {
    pub(in crate::cli::tools::balance) fn is_empty(&self) -> bool {
        self.earlier.is_empty() && self.started.is_empty()
    }

    /// A move that somebody has given another target is no longer ours.
    pub(super) fn forget_finished(&mut self, layout: &Layout) {
        self.started.retain(|name, target| {
            layout
                .partition(name)
                .is_some_and(|it| it.is_moving() && it.brokers() == *target)
        });
    }

    pub(in crate::cli::tools::balance) fn to_json(&self) -> Value {
        let config = |((owner, name), value): (&Key, &Option<String>)| match owner {
            Owner::Broker(id) => json!({"broker": id, "name": name, "value": value}),
            Owner::Topic(topic) => json!({"topic": &**topic, "name": name, "value": value}),
        };
        let started = |(name, target): (&TopicPartition, &Vec<i32>)| json!({"topic": &*name.topic, "partition": name.partition, "replicas": target});
        json!({
            "version": VERSION,
            "earlier_configs": Vec::from_iter(self.earlier.iter().map(config)),
            "started": Vec::from_iter(self.started.iter().map(started)),
        })
    }

    pub(in crate::cli::tools::balance) fn from_json(document: &Value) -> Option<Self> {
        let number = |value: &Value| i32::try_from(value.as_i64()?).ok();
        let config = |it: &Value| {
            let owner = match it.get("topic") {
                Some(topic) => Owner::Topic(topic.as_str()?.into()),
                None => Owner::Broker(number(it.get("broker")?)?),
            };
            let value = match it.get("value")? {
                Value::Null => None,
                value => Some(value.as_str()?.to_owned()),
            };
            Some(((owner, it.get("name")?.as_str()?.to_owned()), value))
        };
        let started = |it: &Value| {
            let name = TopicPartition::new(it.get("topic")?.as_str()?, number(it.get("partition")?)?);
            let target: Option<Vec<i32>> = it.get("replicas")?.as_array()?.iter().map(number).collect();
            Some((name, target?))
        };
        document.get("version").filter(|version| **version == VERSION)?;
        Some(Self {
            earlier: document
                .get("earlier_configs")?
                .as_array()?
                .iter()
                .map(config)
                .collect::<Option<_>>()?,
            started: document
                .get("started")?
                .as_array()?
                .iter()
                .map(started)
                .collect::<Option<_>>()?,
        })
    }
}
