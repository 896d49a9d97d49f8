//! What a promotion copies itself, once the copier has let go of its topics.

use std::collections::BTreeMap;

use super::promotion::{Logs, takes_no_copies};
use super::rest::Standstill;
use crate::comparison::Extent;
use crate::completeness::Judgement;
use crate::configs::TOPICS_AT_ONCE;
use crate::copier::places;
use crate::error::{At, refuse};
use crate::matching::{LastCopied, Tail, end_of, match_tails};
use crate::positions::TopicIds;
use crate::reading::{Place, about, offsets};
use crate::retention::remembered;
use crate::survey::Survey;
use crate::{Mirror, MirrorResult, history};
use kavka_cluster_client::Metadata;
use kavka_cluster_client::mirror_state::Phase;
use kavka_concepts::copy_append::CopyAppend;
use kavka_protocol::special_timestamps::EARLIEST;

impl Mirror {
    /// Checks that the sealed logs are the source's, and copies all that goes with them.
    pub(super) async fn copy_the_rest(
        &self,
        topics: &TopicIds,
        standstill: &Standstill,
        logs: &Logs,
    ) -> MirrorResult<Judgement> {
        let (survey, mut judgement) = (self.survey().await?, Judgement::default());
        let Survey {
            source,
            copy,
            upstream,
        } = &survey;
        for names in Vec::from_iter(topics.keys().map(String::as_str)).chunks(TOPICS_AT_ONCE) {
            let described = self.source_configs(names, upstream).await?.into_iter();
            let configs = described
                .map(|(name, it)| Ok((name, it?)))
                .collect::<MirrorResult<BTreeMap<_, _>>>()?;
            let mut tails = Vec::new();
            for (name, log) in logs {
                let state = self.state();
                let (Some(configs), Some(entry)) =
                    (configs.get(&*name.topic), state.topics.get(&*name.topic))
                else {
                    continue;
                };
                if log.log_end != standstill.ends.get(name).copied().unwrap_or(0)
                    || log.decided_end < log.log_end
                {
                    refuse!(
                        "The copy of {name} does not end where the source does, or has a transaction open, which \
                         --force would abort."
                    );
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
            match_tails(&self.source, &tails)
                .await
                .into_values()
                .collect::<MirrorResult>()?;
            judgement.merge(self.apply_configs(configs, &Phase::Sealing).await?);
        }
        judgement.merge(Box::pin(self.judge_sealed(&survey, topics)).await?);
        // The next step would move the groups past records that are missing.
        self.fail_at_loss(&judgement)?;
        judgement.merge(self.settle_positions(topics, &standstill.positions, logs).await?);
        self.raise_starts(copy, standstill).await?;
        Box::pin(self.copy_last_acls(topics, &mut judgement)).await?;
        Box::pin(self.copy_last_schemas(topics, &mut judgement)).await?;
        standstill.check_unchanged(&self.standstill(topics).await?)?;
        Ok(judgement)
    }

    /// The ends of a log do not show what a stale `cleanup.policy` has removed, so this reads such a topic.
    async fn judge_sealed(&self, survey: &Survey, topics: &TopicIds) -> MirrorResult<Judgement> {
        let mut judgement = self.judge_logs(survey, &|name| topics.contains_key(name)).await?;
        for name in topics
            .keys()
            .filter(|name| remembered(&self.state(), name).had_stale_policy)
        {
            let Some(entry) = self.state().topics.get(name).cloned() else {
                continue;
            };
            self.remark(format!(
                "{name} was compacted here for longer than at the source, so its records are compared."
            ));
            for (partition, it) in self.compare_topic(name, &entry, Extent::WholeLog).await? {
                it.judge(&partition, &mut judgement);
            }
        }
        Ok(judgement)
    }

    async fn raise_starts(&self, copy: &Metadata, standstill: &Standstill) -> MirrorResult {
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
