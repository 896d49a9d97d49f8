//! Chooses the `min.insync.replicas` of a copy, and names the topics whose copies have fewer replicas or a
//! lower minimum than their source.

use std::collections::BTreeMap;

use crate::configs::{Values, number};
use crate::destination::Destination;
use crate::sentences::some_of;
use crate::{At, CopyResult};
use kavka_cluster_client::{Metadata, Node};
use kavka_concepts::{ConfigResource, ConfigResourceType};

pub const MIN_ISR: &str = "min.insync.replicas";

/// A topic's replication factor and `min.insync.replicas`. `None` means unknown, and never counts as a drop.
#[derive(Debug, Clone, Copy, Default)]
pub struct Durability {
    pub replicas: Option<i64>,
    pub min_isr: Option<i64>,
}

/// The `min.insync.replicas` that the destination gives a new topic by itself. `None` means unknown.
#[derive(Debug, Clone, Copy, Default)]
pub struct DefaultMinIsr {
    of_brokers: Option<i64>,
    with_three_replicas: Option<i64>,
}

impl DefaultMinIsr {
    pub fn with(self, replicas: Option<i64>) -> Option<i64> {
        let raised = self.with_three_replicas.filter(|_| replicas >= Some(3));
        raised.or(self.of_brokers)
    }
}

impl Durability {
    /// A leader never demands more replicas than its partition has.
    fn effective_min_isr(self) -> Option<i64> {
        Some(self.min_isr?.min(self.replicas.unwrap_or(i64::MAX)))
    }

    /// The source's effective `min.insync.replicas`, for a copy with that many `replicas`. Returns `None` if
    /// the minimum is unknown or 1. It also does if the copy has fewer replicas than the source and could not
    /// spare one under that minimum, because each restart of a broker would then stop its producers.
    pub fn min_isr_for(self, replicas: Option<i64>) -> Option<i64> {
        let fits = |min: i64| replicas.is_none_or(|count| count > min || Some(count) >= self.replicas);
        self.effective_min_isr().filter(|min| *min > 1 && fits(*min))
    }

    /// Like `min_isr_for`, but only if the destination's `default` is lower. With a minimum above the brokers
    /// that run, the copy would take no records.
    pub fn min_isr_to_set(
        self,
        replicas: Option<i64>,
        default: DefaultMinIsr,
        running: &[Node],
    ) -> Option<i64> {
        self.min_isr_for(replicas)
            .filter(|min| Some(*min) > default.with(replicas) && *min <= running.len() as i64)
    }
}

/// Takes each topic with its durability at the source and in the copy, and says what becomes weaker without
/// the user having `chosen` it.
pub fn weaker_durability(
    topics: impl IntoIterator<Item = (String, Durability, Durability)>,
    chosen: Durability,
) -> Vec<String> {
    let mut drops = BTreeMap::<_, Vec<_>>::new();
    for (name, source, copy) in topics {
        if chosen.replicas.is_some() && copy.replicas < source.replicas {
            continue;
        }
        let min_isr = source.effective_min_isr().filter(|_| chosen.min_isr.is_none());
        for (key, before, after) in [
            ("The replication factor", source.replicas, copy.replicas),
            (MIN_ISR, min_isr, copy.effective_min_isr()),
        ] {
            if let Some((before, after)) = before.zip(after).filter(|(before, after)| after < before) {
                drops.entry((key, before, after)).or_default().push(name.clone());
            }
        }
    }
    let sentences = drops.into_iter().map(|((key, before, after), names)| {
        let names = some_of(names);
        format!("{key} drops from {before} to {after}, so acks=all promises less for {names}.")
    });
    sentences.collect()
}

impl Destination {
    /// A broker that is down just now counts too.
    pub async fn broker_count(&self) -> CopyResult<i16> {
        let registered = self.registrations_with_fenced().await.at_destination()?;
        Ok(registered.nodes.len() as i16)
    }

    /// The brokers' configs do not show kavka's default for three replicas. So this tries the creation of one
    /// of the topics `names` that is not `here` yet.
    pub async fn default_min_isr(&self, names: &[&str], here: &Metadata) -> DefaultMinIsr {
        let (of_brokers, mut with_three_replicas) = (self.min_isr_of_brokers().await, None);
        if of_brokers == Some(1)
            && let Some(name) = names.iter().find(|name| here.topic(name).is_err())
            // With fewer brokers the trial is refused, which `kavka status` would report.
            && self.broker_count().await.is_ok_and(|count| count >= 3)
            && let Ok(configs) = self.configs_if_created(name, 1, 3, &Values::new()).await
        {
            with_three_replicas = number(&configs, MIN_ISR);
        }
        DefaultMinIsr {
            of_brokers,
            with_three_replicas,
        }
    }

    async fn min_isr_of_brokers(&self) -> Option<i64> {
        let id = self.nodes().await.ok()?.first()?.id.to_string();
        let broker = [ConfigResource::new(ConfigResourceType::Broker, id.as_str())];
        let described = self.describe_configs(&broker, Some(&[MIN_ISR])).await.ok()?;
        let mut entries = described.into_values().flatten().flatten();
        entries
            .find(|it| it.name.as_str() == MIN_ISR)?
            .value?
            .parse()
            .ok()
    }
}

#[cfg(test)]
mod durability_test {
    use super::*;

    fn with(replicas: i64, min_isr: Option<i64>) -> Durability {
        Durability {
            replicas: Some(replicas),
            min_isr,
        }
    }

    #[test]
    fn minimum_is_copied_unless_it_would_leave_no_replica_to_spare() {
        let for_copies = |source: Durability| [2, 3, 4].map(|count| source.min_isr_for(Some(count)));
        assert_eq!(for_copies(with(5, Some(3))), [None, None, Some(3)]);
        assert_eq!(for_copies(with(2, Some(3))), [Some(2); 3]);
        assert_eq!(for_copies(with(1, Some(2))), [None; 3]);
    }

    #[test]
    fn only_a_known_drop_of_durability_that_was_not_chosen_is_named() {
        let topics = [
            ("lower", with(3, Some(2)), with(3, Some(1))),
            ("single", with(3, Some(2)), with(1, Some(2))),
            ("stronger", with(1, Some(2)), with(3, Some(1))),
            ("unknown", with(3, Some(2)), with(3, None)),
        ];
        let topics = topics.map(|(name, source, copy)| (name.to_owned(), source, copy));
        assert!(weaker_durability(topics.clone(), with(1, Some(1))).is_empty());
        assert_eq!(
            weaker_durability(topics, Durability::default()),
            [
                "The replication factor drops from 3 to 1, so acks=all promises less for single.",
                "min.insync.replicas drops from 2 to 1, so acks=all promises less for lower, single."
            ]
        );
    }
}
