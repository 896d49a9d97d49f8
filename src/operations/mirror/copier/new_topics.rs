//! Creates the copies of new topics.
//!
//! A topic is first claimed in the state, and then created with the mark. The copier may die in between or
//! afterwards, so it accepts a topic that exists already, but only if that topic is both claimed and marked.
//! So it never adopts a topic of somebody else's.

use std::collections::BTreeMap;

use futures_util::{StreamExt, stream};

use super::Copier;
use super::topics::LeftOut;
use crate::{configs, retention};
use kavka_cluster_client::admin::topics::NewTopic;
use kavka_cluster_client::mirror_state::{Phase, State, TopicEntry};
use kavka_cluster_client::{Metadata, Topic};
use kavka_concepts::copy_append::{MARK, MARK_KEY};
use kavka_copying::configs::{Values, describe, is_marked, is_refusal};
use kavka_copying::durability::{Durability, MIN_ISR};
use kavka_copying::outcomes::Level;
use kavka_copying::reading::id_of;
use kavka_copying::sentences::some_of;
use kavka_copying::{At, CopyResult, SIDE_BY_SIDE, refuse};
use kavka_protocol::ErrorCode;

impl Copier<'_> {
    /// Claims the topics, creates their copies, and stores the ids of the copies. A topic that fails is put
    /// into `left_out`, with the reason.
    pub(super) async fn begin(
        &self,
        names: &[&str],
        [source, copy]: [&Metadata; 2],
        upstream: &State,
        left_out: &mut LeftOut,
    ) -> CopyResult {
        let mirror = self.mirror;
        self.trust.check_cluster_id().await?;
        // This returns `names` without the topics that a broker of the source turns out not to know.
        let names = &self.note_older_records(names, source).await?;
        let plans = Box::pin(mirror.plan_durability(names, [source, copy])).await?;
        let (mut wanted, mut claims) = (Vec::new(), Vec::new());
        for (name, configs) in mirror.source_configs(names, upstream).await? {
            match (configs, source.topic(&name).at_source()) {
                (Ok(configs), Ok(original)) => {
                    let claim = TopicEntry {
                        mirror: mirror.settings.name.clone(),
                        source_id: id_of(original),
                        id: None,
                        max_message_bytes: configs.max_message_bytes.clone(),
                        reversals: upstream
                            .topics
                            .get(&name)
                            .map_or(0, |it| it.reversals.saturating_add(1)),
                        phase: Phase::Copying,
                        loss: None,
                        had_caught_up: false,
                    };
                    claims.push((name.clone(), None, claim));
                    wanted.push((name, original, configs));
                }
                // If the topic still exists, the copier's next pass over the source's topics begins it.
                (Err(error), _) if error.is_unknown_topic() => {}
                (Err(error), _) | (_, Err(error)) => drop(left_out.insert(name, error.to_string())),
            }
        }
        mirror.replace_topics(&claims).await?;
        let creations = stream::iter(&wanted).map(async |(name, original, configs)| {
            let durability = plans.get(name).map(|[_, new]| *new).unwrap_or_default();
            (
                name,
                self.create(name, original, durability, configs.values.clone())
                    .await,
            )
        });
        let mut created = BTreeMap::new();
        for (name, result) in creations
            .buffer_unordered(4 * SIDE_BY_SIDE)
            .collect::<Vec<_>>()
            .await
        {
            match result {
                Ok(claim) => drop(created.insert(name.as_str(), claim)),
                Err(error) => drop(left_out.insert(name.clone(), error.to_string())),
            }
        }
        mirror.destination.settle().await;
        let mut begun = Vec::from_iter(created.keys().copied());
        self.confirm(created, left_out).await?;
        begun.retain(|name| !left_out.contains_key(*name));
        if begun.is_empty() {
            return Ok(());
        }
        mirror.remark(format!(
            "The mirror begins to copy {}.",
            some_of(begun.iter().map(|it| it.to_string()))
        ));
        for text in Box::pin(mirror.weaker_copies(&begun, [source, copy])).await? {
            mirror.remark(Level::Warning.of(text));
        }
        Ok(())
    }

    /// Returns the claim under which the topic was created, and the configs that the destination takes.
    async fn create(
        &self,
        name: &str,
        original: &Topic,
        durability: Durability,
        mut values: Values,
    ) -> CopyResult<(TopicEntry, Values)> {
        let mirror = self.mirror;
        let claim = mirror.state().topics.get(name).cloned();
        let Some(claim) = claim.filter(|it| it.mirror == mirror.settings.name && it.id.is_none()) else {
            refuse!("Another mirror has just begun to copy it.");
        };
        let mut own = configs::limits(MARK, &mirror.retention_while_marked());
        own.extend(
            durability
                .min_isr
                .map(|min| (MIN_ISR.to_owned(), min.to_string())),
        );
        let topic = |values: &Values| NewTopic {
            name: name.to_owned(),
            partitions: Some(original.partitions.len() as i32),
            replication_factor: durability.replicas.map(|count| count as i16),
            configs: values.clone().into_iter().chain(own.clone()).collect(),
            ..NewTopic::default()
        };
        let mut created = mirror.destination.create_topic(&topic(&values)).await;
        if created.as_ref().is_err_and(is_refusal) {
            // The next pass over the configs names what is refused.
            mirror.fit_source_configs(name, &mut values).await?;
            created = mirror.destination.create_topic(&topic(&values)).await;
        }
        match created {
            Err(error) if error.code() != ErrorCode::TopicAlreadyExists => Err(error).at_destination(),
            _ => Ok((claim, values)),
        }
    }

    /// Stores the ids of the claimed topics that have the mark.
    async fn confirm(
        &self,
        claims: BTreeMap<&str, (TopicEntry, Values)>,
        left_out: &mut LeftOut,
    ) -> CopyResult {
        let (mirror, names) = (self.mirror, Vec::from_iter(claims.keys().copied()));
        let copy = mirror.destination.metadata(Some(&names)).await.at_destination()?;
        let mut changes = Vec::new();
        for (name, values) in describe(&mirror.destination, &names, &[MARK_KEY])
            .await
            .at_destination()?
        {
            match (values, copy.topic(&name), claims.get(name.as_str())) {
                (Ok(values), Ok(here), Some((claim, _))) if is_marked(&values) => {
                    changes.push((
                        name,
                        Some(claim.clone()),
                        TopicEntry {
                            id: id_of(here),
                            ..claim.clone()
                        },
                    ));
                }
                (Err(error), ..) | (_, Err(error), _) => {
                    drop(left_out.insert(name, format!("At the destination: {error}")))
                }
                _ => drop(left_out.insert(
                    name,
                    "Somebody else has created it at the destination.".to_owned(),
                )),
            }
        }
        let remember = |state: &State| {
            let retentions = changes.iter().filter_map(|(name, _, entry)| {
                let (_, values) = claims.get(name.as_str())?;
                retention::remember(state, entry.id.as_ref()?, &retention::entry_of(values))
            });
            Ok(retentions.collect())
        };
        mirror.store.update(&remember).await?;
        mirror.replace_topics(&changes).await
    }
}
