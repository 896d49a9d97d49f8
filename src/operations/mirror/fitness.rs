//! Keeps a copy as safely as its source, and finds out beforehand whether the destination has room for it.

use std::collections::BTreeMap;

use futures_util::future::join_all;

use crate::check::some_of;
use crate::configs::{describe, number};
use crate::destination::Destination;
use crate::error::At;
use crate::{Mirror, MirrorResult};
use kavka_cluster_client::admin::log_dirs::LogDir;
use kavka_cluster_client::{Cluster, ClusterResult, Metadata, Node};
use kavka_concepts::{ConfigResource, ConfigResourceType, TopicPartition};
use kavka_shell::units::bytes;

pub(crate) const MIN_ISR: &str = "min.insync.replicas";

/// What is not known is not compared.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Durability {
    pub replicas: Option<i64>,
    pub min_isr: Option<i64>,
}

impl Durability {
    /// A leader never demands more replicas than its partition has.
    fn effective_min_isr(self) -> Option<i64> {
        Some(self.min_isr?.min(self.replicas.unwrap_or(i64::MAX)))
    }

    /// The `min.insync.replicas` that a copy of this topic needs, unless 1 will do. A copy with fewer
    /// `replicas` must still be able to spare one, or each restart would stop its producers.
    pub fn min_isr_for(self, replicas: Option<i64>) -> Option<i64> {
        let fits = |min: i64| replicas.is_none_or(|count| count > min || Some(count) >= self.replicas);
        self.effective_min_isr().filter(|min| *min > 1 && fits(*min))
    }
}

/// Takes each topic with its durability at the source and in the copy, and says what becomes weaker without
/// the user having `chosen` it.
pub(crate) fn weaker_durability(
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

/// A broker that does not answer at once has `None`.
async fn log_dirs(cluster: &Cluster, brokers: &[Node]) -> Vec<Option<Vec<LogDir>>> {
    let ask = async |broker: &Node| {
        let only_there = cluster.only_at(broker.address.clone());
        only_there.describe_log_dirs(broker.id).await.ok()
    };
    join_all(brokers.iter().map(ask)).await
}

/// The bytes of each partition's largest replica, as far as the brokers tell. Tiered records do not count.
pub(crate) async fn sizes_on_disk(cluster: &Cluster, brokers: &[Node]) -> BTreeMap<TopicPartition, u64> {
    let mut sizes = BTreeMap::<_, u64>::new();
    let dirs = log_dirs(cluster, brokers).await.into_iter().flatten().flatten();
    for replica in dirs.flat_map(|it| it.replicas) {
        let size = sizes.entry(replica.partition).or_default();
        *size = (*size).max(replica.size_bytes.max(0) as u64);
    }
    sizes
}

/// Says so if the disks are known to have less than `needed` bytes free.
fn lack_of_room(needed: u64, dirs: &[LogDir]) -> Option<String> {
    let mut usable = dirs.iter().filter(|it| it.error.is_none() && !it.is_cordoned);
    let free = usable.try_fold(0, |sum: u64, it| Some(sum.saturating_add(it.usable_bytes?)))?;
    (needed > free && !dirs.is_empty()).then(|| {
        format!(
            "The copy does not fit: it needs about {} with all replicas, and the destination's disks have {} \
             free. A full disk stops the other topics on it too.",
            bytes(needed),
            bytes(free)
        )
    })
}

impl Destination {
    /// `needed` counts the bytes of all replicas.
    pub async fn lack_of_room(&self, needed: u64) -> Option<String> {
        let mut dirs = Vec::new();
        for of_broker in log_dirs(self, &self.nodes().await.ok()?).await {
            dirs.extend(of_broker?);
        }
        lack_of_room(needed, &dirs)
    }

    /// A broker that is down just now counts too.
    pub async fn broker_count(&self) -> MirrorResult<i16> {
        let registered = self.registrations_with_fenced().await.at_destination()?;
        Ok(registered.nodes.len() as i16)
    }

    pub async fn default_min_isr(&self) -> Option<i64> {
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

/// That of each of these topics that the cluster has.
async fn durabilities(
    cluster: &Cluster,
    metadata: &Metadata,
    names: &[&str],
) -> ClusterResult<BTreeMap<String, Durability>> {
    let existing = Vec::from_iter(names.iter().copied().filter(|it| metadata.topic(it).is_ok()));
    let described = describe(cluster, &existing, &[MIN_ISR]).await?;
    let topics = described.into_iter().map(|(name, values)| {
        let first = metadata.topic(&name).ok().and_then(|it| it.partitions.first());
        let replicas = first.map(|it| it.replicas.len() as i64);
        let min_isr = values.ok().and_then(|it| number(&it, MIN_ISR));
        (name, Durability { replicas, min_isr })
    });
    Ok(topics.collect())
}

impl Mirror {
    /// A copy gets more if its source has more, unless the file sets this number.
    pub(crate) fn replicas_of_new_copies(&self, copy: &Metadata) -> i16 {
        let chosen = self
            .settings
            .replication_factor
            .or(self.store.replication_factor());
        chosen.unwrap_or(copy.brokers.len().min(3) as i16)
    }

    fn chosen_durability(&self) -> Durability {
        Durability {
            replicas: self.settings.replication_factor.map(i64::from),
            min_isr: number(&self.settings.topic_configs, MIN_ISR),
        }
    }

    /// For each topic, the durability of its source, and what a new copy is created with. What is `None`
    /// there is left to the destination.
    pub(crate) async fn plan_durability(
        &self,
        names: &[&str],
        [source, copy]: [&Metadata; 2],
    ) -> MirrorResult<BTreeMap<String, [Durability; 2]>> {
        let originals = durabilities(&self.source, source, names).await.at_source()?;
        let (chosen, least) = (self.chosen_durability(), self.replicas_of_new_copies(copy));
        let (mut most, mut default_min_isr) = (least, None);
        if chosen.replicas.is_none() && originals.values().any(|it| it.replicas > Some(least.into())) {
            most = least.max(self.destination.broker_count().await?);
        }
        if originals.values().any(|it| it.min_isr_for(None).is_some()) {
            default_min_isr = self.destination.default_min_isr().await;
        }
        let plans = originals.into_iter().map(|(name, original)| {
            let count = original.replicas.unwrap_or(0).clamp(least.into(), most.into());
            let replicas = (count > 0).then_some(count);
            // With a minimum above the brokers that run, the copy would take no records.
            let needed = original
                .min_isr_for(replicas)
                .filter(|min| Some(*min) > default_min_isr && *min <= copy.brokers.len() as i64);
            let min_isr = chosen.min_isr.or(needed);
            (name, [original, Durability { replicas, min_isr }])
        });
        Ok(plans.collect())
    }

    /// Names the topics whose copy is, or would be, kept less safely than the source.
    pub(crate) async fn weaker_copies(
        &self,
        names: &[&str],
        sides: [&Metadata; 2],
    ) -> MirrorResult<Vec<String>> {
        let plans = self.plan_durability(names, sides).await?;
        let copies = durabilities(&self.destination, sides[1], names)
            .await
            .at_destination()?;
        let default_min_isr = self.destination.default_min_isr().await;
        let topics = plans.into_iter().map(|(name, [original, mut new])| {
            new.min_isr = new.min_isr.or(default_min_isr);
            let copy = copies.get(&name).copied().unwrap_or(new);
            (name, original, copy)
        });
        let advise = |text| {
            format!(
                "{text} If that is meant, set replication.factor or topic.config.{MIN_ISR} in the mirror's file."
            )
        };
        Ok(weaker_durability(topics, self.chosen_durability())
            .into_iter()
            .map(advise)
            .collect())
    }
}

#[cfg(test)]
mod fitness_test {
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

    #[test]
    fn copy_must_fit_the_disks_that_take_new_replicas() {
        let dir = |usable_bytes| LogDir {
            path: String::new(),
            error: None,
            total_bytes: None,
            usable_bytes,
            is_cordoned: false,
            replicas: Vec::new(),
        };
        let dirs = [
            dir(Some(40)),
            dir(Some(40)),
            LogDir {
                is_cordoned: true,
                ..dir(Some(40))
            },
        ];
        assert_eq!(lack_of_room(80, &dirs), None);
        assert!(lack_of_room(81, &dirs).unwrap().contains("does not fit"));
        assert_eq!(lack_of_room(81, &[dir(None)]), None);
    }
}
