//! Chooses the replicas and the minimum ISR of new copies, and compares those of both sides.

use std::collections::BTreeMap;

use crate::Mirror;
use kavka_cluster_client::{Cluster, ClusterResult, Metadata};
use kavka_copying::configs::{describe, number};
use kavka_copying::durability::{DefaultMinIsr, Durability, MIN_ISR, weaker_durability};
use kavka_copying::{At, CopyResult};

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
    ) -> CopyResult<BTreeMap<String, [Durability; 2]>> {
        let originals = durabilities(&self.source, source, names).await.at_source()?;
        let (chosen, least) = (self.chosen_durability(), self.replicas_of_new_copies(copy));
        let (mut most, mut default_min_isr) = (least, DefaultMinIsr::default());
        if chosen.replicas.is_none() && originals.values().any(|it| it.replicas > Some(least.into())) {
            most = least.max(self.destination.broker_count().await?);
        }
        if originals.values().any(|it| it.min_isr_for(None).is_some()) {
            default_min_isr = self.destination.default_min_isr(names, copy).await;
        }
        let plans = originals.into_iter().map(|(name, original)| {
            let count = original.replicas.unwrap_or(0).clamp(least.into(), most.into());
            let replicas = (count > 0).then_some(count);
            let needed = original.min_isr_to_set(replicas, default_min_isr, &copy.brokers);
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
    ) -> CopyResult<Vec<String>> {
        let plans = self.plan_durability(names, sides).await?;
        let copies = durabilities(&self.destination, sides[1], names)
            .await
            .at_destination()?;
        let default_min_isr = self.destination.default_min_isr(names, sides[1]).await;
        let topics = plans.into_iter().map(|(name, [original, mut new])| {
            new.min_isr = new.min_isr.or(default_min_isr.with(new.replicas));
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
