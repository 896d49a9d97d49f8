//! What a promotion copies itself, once the copier has let go of its topics.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};

use super::positions::Basis;
use super::promotion::Logs;
use super::rest::Standstill;
use crate::comparison::{Comparisons, Extent};
use crate::copier::places;
use crate::survey::Survey;
use crate::{Mirror, history};
use kavka_cluster_client::mirror_state::Phase;
use kavka_cluster_client::{Cluster, ClusterResult, Metadata};
use kavka_concepts::TopicPartition;
use kavka_concepts::copy_append::CopyAppend;
use kavka_copying::completeness::{Cure, Judgement, Part};
use kavka_copying::configs::{TOPICS_AT_ONCE, TopicConfigs, describe};
use kavka_copying::matching::{LastCopied, Tail, end_of, match_tails};
use kavka_copying::opening::takes_no_copies;
use kavka_copying::outcomes::Outcome;
use kavka_copying::positions::TopicIds;
use kavka_copying::reading::{Place, about, offsets, partitions_of};
use kavka_copying::retention::remembered;
use kavka_copying::{At, CopyResult, SIDE_BY_SIDE, refuse};
use kavka_protocol::special_timestamps::EARLIEST;

const UNCLEAN_ELECTIONS: &str = "unclean.leader.election.enable";

async fn allowing_unclean_elections(cluster: &Cluster, names: &[&str]) -> ClusterResult<BTreeSet<String>> {
    let mut topics = BTreeSet::new();
    for names in names.chunks(TOPICS_AT_ONCE) {
        for (name, values) in describe(cluster, names, &[UNCLEAN_ELECTIONS]).await? {
            let is_unclean = values?.values().any(|it| it.trim().eq_ignore_ascii_case("true"));
            topics.extend(is_unclean.then_some(name));
        }
    }
    Ok(topics)
}

impl Mirror {
    /// Checks that the sealed logs are the source's, and copies all that goes with them.
    pub(super) async fn copy_the_rest(
        &self,
        topics: &TopicIds,
        standstill: &Standstill,
        logs: &Logs,
    ) -> CopyResult<Judgement> {
        let (survey, mut judgement) = (self.survey().await?, Judgement::default());
        let names = Vec::from_iter(topics.keys().map(String::as_str));
        let readings = stream::iter(names.chunks(TOPICS_AT_ONCE))
            .map(|names| self.source_configs(names, &survey.upstream));
        let described: Vec<_> = readings.buffered(SIDE_BY_SIDE).try_collect().await?;
        let configs = described.into_iter().flatten().map(|(name, it)| Ok((name, it?)));
        let configs = configs.collect::<CopyResult<BTreeMap<_, _>>>()?;
        Box::pin(self.match_sealed(&survey, &configs, standstill, logs)).await?;
        let from_other_replicas = self.read_from_other_replicas(&survey.source, &configs).await?;
        let changes = stream::iter(configs)
            .chunks(TOPICS_AT_ONCE)
            .map(|some| self.apply_configs(some.into_iter().collect(), &Phase::Sealing));
        for refusals in changes.buffered(SIDE_BY_SIDE).collect::<Vec<_>>().await {
            judgement.merge(refusals?);
        }
        judgement.merge(Box::pin(self.judge_sealed(&survey, topics, &from_other_replicas)).await?);
        // The next step would move the groups past records that are missing.
        self.fail_at_loss(&judgement)?;
        judgement.merge(Box::pin(self.settle_leftovers(topics, &standstill.positions)).await);
        judgement.merge(Box::pin(self.hand_over(topics, Basis::Source(&standstill.positions, logs))).await?);
        self.raise_starts(&survey.copy, standstill).await?;
        Box::pin(self.copy_last_acls(topics, &mut judgement)).await?;
        Box::pin(self.copy_last_schemas(topics, &mut judgement)).await?;
        standstill.check_unchanged(&self.standstill(topics).await?)?;
        Ok(judgement)
    }

    async fn match_sealed(
        &self,
        Survey { source, copy, .. }: &Survey,
        configs: &BTreeMap<String, TopicConfigs>,
        standstill: &Standstill,
        logs: &Logs,
    ) -> CopyResult {
        let mut tails = Vec::new();
        for (name, log) in logs {
            let state = self.state();
            let (Some(configs), Some(entry)) = (configs.get(&*name.topic), state.topics.get(&*name.topic))
            else {
                continue;
            };
            if log.log_end != standstill.ends.get(name).copied().unwrap_or(0) || log.decided_end < log.log_end
            {
                refuse!(Outcome::EndsDiffer { name: name.clone() });
            }
            if log.log_end > 0 {
                let (source, copy) = places(entry, name, source, copy)?;
                let source_epoch = state
                    .partition(name)
                    .and_then(|it| history::source_epoch(it, end_of(log)));
                tails.push(Tail {
                    source,
                    copy: LastCopied::At(&self.destination, copy),
                    end: log.log_end,
                    skipped_to: state.partition(name).map_or(0, |it| it.skipped_to),
                    accepts_gap: self.settings.accepted_gaps.matches(&name.topic),
                    source_epoch,
                    is_compacted: configs.retention.tombstones_ms.is_some(),
                });
            }
        }
        match_tails(&self.source, &tails).await.into_values().collect()
    }

    /// The compacted topics that may have been read from a replica which differs from the present leader. Say
    /// that broker 1 removes a value because a newer one follows, and an unclean election then loses the
    /// newer one. Broker 2 keeps the older value for good, but a copy that was read from broker 1 lacks it.
    /// On the way back, the copy is the former source, and so broker 1 itself may lead it.
    async fn read_from_other_replicas(
        &self,
        source: &Metadata,
        configs: &BTreeMap<String, TopicConfigs>,
    ) -> CopyResult<BTreeSet<String>> {
        let has_had_one_leader = |name: &TopicPartition| {
            let began_in = self.state().partition(name).and_then(|it| it.began_in_epoch);
            source
                .partition(name)
                .is_ok_and(|it| Some(it.leader_epoch) == began_in)
        };
        let compacted = configs
            .iter()
            .filter(|(_, it)| it.retention.tombstones_ms.is_some());
        let compacted = compacted.map(|(name, _)| name.as_str());
        let names = compacted.clone().filter(|name| {
            source
                .topic(name)
                .is_ok_and(|it| !partitions_of(name, it).iter().all(has_had_one_leader))
        });
        let reversed =
            compacted.filter(|name| self.state().topics.get(*name).is_some_and(|it| it.reversals > 0));
        let mut topics = allowing_unclean_elections(&self.source, &Vec::from_iter(names))
            .await
            .at_source()?;
        let here = allowing_unclean_elections(&self.destination, &Vec::from_iter(reversed)).await;
        topics.extend(here.at_destination()?);
        Ok(topics)
    }

    /// The ends of a log do not show what compaction has removed, so this reads the topics in doubt.
    async fn judge_sealed(
        &self,
        survey: &Survey,
        topics: &TopicIds,
        from_other_replicas: &BTreeSet<String>,
    ) -> CopyResult<Judgement> {
        let mut judgement = self.judge_logs(survey, &|name| topics.contains_key(name)).await?;
        let mut in_doubt = self.state().topics.clone();
        in_doubt.retain(|name, _| {
            let why = if topics.contains_key(name) && remembered(&self.state(), name).had_stale_policy {
                "was compacted here for longer than at the source"
            } else if from_other_replicas.contains(name) {
                "allows unclean leader elections, and its leader may have changed while it was copied"
            } else {
                return false;
            };
            self.remark(format!("{name} {why}, so its records are compared."));
            true
        });
        if in_doubt.is_empty() {
            return Ok(judgement);
        }
        let mut tell = |name: &str, compared: CopyResult<Comparisons>| {
            for (partition, it) in judgement.seen(Part::Records, name, compared).unwrap_or_default() {
                if !it.judge(&partition, &mut judgement).is_empty() {
                    judgement.advise(Cure::Recopy, name);
                }
            }
        };
        self.compare_topics(&in_doubt, Extent::WholeLog, &mut tell)
            .await?;
        Ok(judgement)
    }

    async fn raise_starts(&self, copy: &Metadata, standstill: &Standstill) -> CopyResult {
        let names = Vec::from_iter(standstill.ends.keys().cloned());
        let starts = offsets(&self.source, &names, EARLIEST).await.at_source()?;
        let raise = |place: &Place| CopyAppend {
            topic_id: place.topic_id,
            expected_end: standstill.ends[&place.name],
            log_start: starts[&place.name]
                .max(self.state().partition(&place.name).map_or(0, |it| it.skipped_to)),
            ..CopyAppend::default()
        };
        for (name, answer) in self.destination.append_to_each(copy, &names, &raise).await? {
            if let Err(error) = answer
                && !takes_no_copies(error.code())
            {
                return Err(about(name, &error)).at_destination();
            }
        }
        Ok(())
    }
}
