//! Finds out whether the source has come to rest on some topics, and whether the copy has all of it.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join;
use tokio::time::{Instant, sleep_until};

use crate::copier::places;
use crate::{Mirror, positions};
use kavka_cluster_client::activity::{Direction, one_line};
use kavka_cluster_client::admin::groups::ListedGroup;
use kavka_cluster_client::admin::offsets::IsolationLevel;
use kavka_concepts::TopicPartition;
use kavka_copying::positions::{Group, Positions, TopicIds, may_have_members};
use kavka_copying::reading::confirmation::confirmed_metadata;
use kavka_copying::reading::{Offsets, about, answer_for, offsets, partitions_of};
use kavka_copying::{At, CopyError, CopyResult, refuse};
use kavka_protocol::ErrorCode;
use kavka_protocol::special_timestamps::LATEST;

const REST_SECONDS: u32 = 10;
const WRITERS_NAMED_MAX: usize = 20;

/// The source at one time, with no open transaction and no active group.
pub(super) struct Standstill {
    pub ends: Offsets,
    pub positions: Positions,
}

impl Standstill {
    pub fn check_unchanged(&self, later: &Self) -> CopyResult {
        if let Some((name, _)) = later
            .ends
            .iter()
            .find(|(name, end)| self.ends.get(name) != Some(end))
        {
            refuse!("Producers still write to {name} at the source.");
        }
        let mut groups = self.positions.keys().chain(later.positions.keys());
        if let Some(group) = groups.find(|it| self.positions.get(it) != later.positions.get(it)) {
            refuse!("The group {} still commits at the source.", group.id);
        }
        Ok(())
    }
}

impl Mirror {
    /// It gives up at the first obstacle after `patience`.
    pub(super) async fn await_rest(&self, topics: &TopicIds, patience: Duration) -> CopyResult<Standstill> {
        self.say(format!(
            "Waiting until the source has been idle for {REST_SECONDS} seconds, and all is copied."
        ));
        let (began, mut last, mut told) = (Instant::now(), None::<(Standstill, Instant)>, BTreeSet::new());
        let mut named_writers = BTreeSet::new();
        loop {
            let looked_at = Instant::now();
            let obstacle = match (Box::pin(self.standstill(topics)).await, last.take()) {
                (Ok(now), Some((before, since))) if before.check_unchanged(&now).is_ok() => {
                    let mut obstacle = None;
                    if looked_at >= since + self.seconds(REST_SECONDS) {
                        match self.check_all_copied(&now.ends).await {
                            Ok(()) => return Ok(now),
                            Err(error) => obstacle = Some(error),
                        }
                    }
                    last = Some((now, since));
                    obstacle
                }
                (Ok(now), before) => {
                    if before.as_ref().is_some_and(|(before, _)| before.ends != now.ends) {
                        Box::pin(self.name_writers(topics, began, &mut named_writers)).await;
                    }
                    let obstacle = before.and_then(|(before, _)| before.check_unchanged(&now).err());
                    last = Some((now, Instant::now()));
                    obstacle
                }
                (Err(error @ CopyError::Source(_)), _) => Some(error),
                // An open transaction or an active group ends the look before it can see who else writes.
                (Err(error), _) => {
                    Box::pin(self.name_writers(topics, began, &mut named_writers)).await;
                    Some(error)
                }
            };
            match obstacle {
                Some(error @ CopyError::Source(_)) if began.elapsed() >= patience => {
                    refuse!(error =>
                        "{error}\nNothing was promoted. If the source is lost, --force promotes what was copied."
                    )
                }
                Some(error) if began.elapsed() >= patience => {
                    refuse!(error => "{error}\nNothing was promoted.")
                }
                Some(error) if told.len() < 20 && told.insert(error.to_string()) => self.say(error),
                _ => {}
            }
            // A look at a far source takes seconds, so none may begin just before the rest is long enough.
            let next = Instant::now() + self.seconds(1);
            let rested = last
                .as_ref()
                .map(|(_, since)| *since + self.seconds(REST_SECONDS));
            let is_near = |at: &Instant| (Instant::now()..next + looked_at.elapsed()).contains(at);
            sleep_until(rested.filter(is_near).unwrap_or(next)).await;
        }
    }

    /// Names each application that has written since the wait `began`, unless it is among the `named` ones.
    /// Only a kavka source tells, and only to a user who may see its clients.
    async fn name_writers(&self, topics: &TopicIds, began: Instant, named: &mut BTreeSet<String>) {
        let source = self.source.with_timeouts(self.seconds(2), self.seconds(2));
        let names = Vec::from_iter(topics.keys().map(String::as_str));
        let Ok(usage) = source.usage_of(&names).await else {
            return;
        };
        let since_ms = usage
            .now_ms
            .saturating_sub((began.elapsed() + self.seconds(1)).as_millis() as i64);
        for topic in names {
            for (id, last_ms) in usage.users_of(topic, Direction::Writes) {
                let line = format!("{topic} is still written by {}.", one_line(id));
                if last_ms >= since_ms && named.len() < WRITERS_NAMED_MAX && named.insert(line.clone()) {
                    self.remark(line);
                }
            }
        }
    }

    pub(super) async fn standstill(&self, topics: &TopicIds) -> CopyResult<Standstill> {
        let source = confirmed_metadata(&self.source, &self.settings.selection);
        let (source, copy) = Box::pin(join(source, self.destination.metadata(None))).await;
        let (source, copy, mut names) = (source.at_source()?, copy.at_destination()?, Vec::new());
        for (topic, entry) in self
            .state()
            .topics
            .iter()
            .filter(|(name, _)| topics.contains_key(*name))
        {
            for name in partitions_of(
                topic,
                source
                    .topic(topic)
                    .map_err(|error| about(topic, &error))
                    .at_source()?,
            ) {
                places(entry, &name, &source, &copy)?;
                names.push(name);
            }
        }
        let (listed, unlisted) = self
            .settings
            .selection
            .list_groups(&self.source)
            .await
            .at_source()?;
        if let Some(error) = unlisted {
            refuse!("The source's groups are not known. {error}");
        }
        // A list can lack the groups whose coordinator is moving.
        let mut groups = BTreeSet::from_iter(positions::stored(&self.state(), topics).into_keys());
        groups.retain(|group| self.settings.has_group(&group.id));
        groups.extend(listed.iter().map(Group::from));
        let read = kavka_copying::positions::read_stable(&self.source, &Vec::from_iter(groups), topics).await;
        self.check_no_members(&listed, &read.positions, topics).await?;
        // This is no failure of the source, for which the user would be told of --force.
        if read
            .failed
            .values()
            .any(|error| error.code() == ErrorCode::UnstableOffsetCommit)
        {
            refuse!("A transaction still commits offsets at the source.");
        }
        let positions = read.whole().at_source()?;
        let ends = offsets(&self.source, &names, LATEST).await.at_source()?;
        let stable = self
            .source
            .list_offsets(names, LATEST, IsolationLevel::ReadCommitted)
            .await
            .at_source()?;
        for (name, end) in &ends {
            if answer_for(&stable, name).at_source()? < *end {
                refuse!("A transaction is open in {name} at the source.");
            }
        }
        Ok(Standstill { ends, positions })
    }

    async fn check_no_members(
        &self,
        listed: &[ListedGroup],
        positions: &Positions,
        topics: &TopicIds,
    ) -> CopyResult {
        let active = || listed.iter().filter(|it| may_have_members(it));
        let ids = |kinds: &[&str]| {
            Vec::from_iter(
                active()
                    .filter(|it| kinds.contains(&it.protocol_type.as_str()))
                    .map(|it| it.group_id.clone()),
            )
        };
        let mut described = self
            .source
            .describe_consumer_groups(&ids(&["consumer", ""]))
            .await;
        described.extend(self.source.describe_share_groups(&ids(&["share"])).await);
        for group in active() {
            let has_positions = positions.contains_key(&group.into());
            let reads_them = match described.remove(&group.group_id) {
                Some(Ok(it)) => {
                    let mut assigned = it.members.iter().flat_map(|member| &member.assignment);
                    let is_rebalancing = !it.members.is_empty() && it.state != "Stable";
                    assigned.any(|name| topics.contains_key(&*name.topic))
                        || (has_positions && is_rebalancing)
                }
                Some(Err(error)) if error.code() == ErrorCode::GroupIdNotFound || !has_positions => false,
                Some(Err(error)) => return Err(about(&group.group_id, &error)).at_source(),
                None => has_positions && !group.state.is_empty(),
            };
            if reads_them {
                refuse!("The group {} still has members at the source.", group.group_id);
            }
        }
        Ok(())
    }

    async fn check_all_copied(&self, ends: &Offsets) -> CopyResult {
        let names: Vec<TopicPartition> = ends.keys().cloned().collect();
        let copied = offsets(&self.destination, &names, LATEST)
            .await
            .at_destination()?;
        for name in &names {
            if copied[name] > ends[name] {
                refuse!(
                    "The destination has more records of {name} than the source. {} lists them.",
                    self.settings.command("verify")
                );
            }
            if copied[name] < ends[name] {
                self.store.refresh().await?;
                let state = self.state();
                let report = state.reports.get(&self.settings.name);
                if let Some(obstacle) = report.and_then(|it| it.topics.get(&*name.topic)?.obstacle.as_ref()) {
                    refuse!("{name} is not copied to its end yet. The copier has last reported: {obstacle}");
                }
                refuse!(
                    "{name} is not copied to its end yet. {} must be running.",
                    self.settings.command("run")
                );
            }
        }
        Ok(())
    }
}
