//! Runs `list`, `verify` and `restore`, damages objects, and judges what the commands say.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::super::applications::{GROUPS, TOPICS};
use super::super::output::Output;
use super::super::sites::{Link, PATIENCE_MS, SiteId, Sites};
use super::recorders::selection;
use super::store::garble;
use super::times::{PREFIX, Spans, Time};
use crate::cluster::setup::pick;
use crate::cluster::workloads::transactions::INPUT;
use crate::isolation::{note, now_ms};
use crate::kinds::{Kind, kinds, note_struck, pick_kind};
use kavka_backup::{Backup, Restoration, RestoredAcls};
use kavka_buckets::StoreError;
use kavka_cluster_client::Cluster;
use kavka_concepts::TopicPartition;
use kavka_copying::completeness::OnLoss;
use kavka_copying::outcomes::Outcome;
use kavka_copying::{CopyError, CopyResult};
use kavka_io::sim_network::HostId;

kinds! {
    pub enum Damage {
        RemovedObject,
        GarbledObject,
    }
}

/// What the operator wants restored.
#[derive(Clone)]
pub struct Wish {
    pub time: Arc<Time>,
    pub site: SiteId,
    /// The new name of each topic.
    pub names: BTreeMap<String, String>,
    /// The topic and the offsets of a damaged object that is to be skipped.
    pub skipped: Option<(String, Spans)>,
    pub has_groups: bool,
}

impl Wish {
    pub fn new(time: Arc<Time>, site: SiteId, prefix: &str, is_wanted: impl Fn(&str) -> bool) -> Self {
        let names = time.topics.keys().filter(|it| is_wanted(it));
        let names = names.map(|it| (it.clone(), format!("{prefix}{it}"))).collect();
        Self {
            time,
            site,
            names,
            skipped: None,
            has_groups: true,
        }
    }
}

/// The topic may have been restored under a prefix.
pub fn is_lost_end(outcome: &Outcome, partition: &TopicPartition) -> bool {
    matches!(outcome, Outcome::RestoredOffsetsLost { name, .. }
        if name.topic.ends_with(&*partition.topic) && name.partition == partition.partition)
}

impl Sites {
    fn run_on_backup(
        &mut self,
        site: SiteId,
        run: impl AsyncFnOnce(&Backup, Cluster) -> CopyResult + 'static,
    ) -> Output {
        let host = Link { from: 0, to: site }.command_host();
        self.start_on_backup(host, site, run);
        self.await_command(host)
    }

    fn has_expired(&self, time: &Time) -> bool {
        time.number < self.kept_times()[0].number
    }

    /// Lists all times, and verifies one or all. Only an outage of the store or an expiry may hinder that.
    pub fn inspect_backup(&mut self, verifies_all: bool) {
        let (before, store) = (self.kept_times(), self.recorders().store.clone());
        let chosen = if verifies_all {
            before.last()
        } else {
            fastrand::choice(&before)
        };
        let Some(time) = chosen.cloned() else { return };
        let at_ms = (!verifies_all).then(|| time.wall_ms());
        let output = self.run_on_backup(0, async move |backup, _| {
            let listed = backup.list(None, usize::MAX).await?;
            let listed = Vec::from_iter(listed.iter().map(|it| (it.number as usize, it.at_ms)));
            let all = store.0.lock().times.clone();
            let is_genuine = |(number, at_ms): &(usize, i64)| {
                *number >= before[0].number && all[number - 1].wall_ms() == *at_ms
            };
            let mut kept = before.iter().filter(|it| it.number >= all.last().unwrap().oldest);
            assert!(
                listed.iter().all(is_genuine) && kept.all(|it| listed.contains(&(it.number, it.wall_ms()))),
                "the list is wrong: {listed:?}"
            );
            backup.verify(at_ms, OnLoss::Fail).await
        });
        // Without a time, it judges the one that is the newest when it looks.
        let mut judged = self.recorders().store.0.lock().times[time.number - 1..].to_vec();
        judged.truncate(if verifies_all { usize::MAX } else { 1 });
        let has_groups = true;
        match &output.result {
            None | Some(Err(CopyError::Store(StoreError::Unavailable(_)))) => {}
            Some(Ok(())) => self.check_whole_time(
                judged.iter().find(|it| it.complete_ms.is_some()).unwrap_or(&time),
                has_groups,
                &output,
            ),
            Some(Err(_))
                if output.asks_to_accept_loss() && judged.iter().any(|it| self.may_lack_something(it)) => {}
            Some(Err(error)) => assert!(
                self.has_expired(&time) && !output.ends_with(|it| matches!(it, Outcome::Faults { .. })),
                "time {} is not verified: {error}",
                time.number
            ),
        }
    }

    fn attempt_restore(&mut self, wish: &Wish) -> Output {
        let host = self.start_restore(wish);
        self.await_command(host)
    }

    /// Kills the command as soon as it has created the topics.
    pub fn abandon_restore(&mut self, wish: &Wish) {
        self.note_restore(wish, i64::MAX);
        let host = self.start_restore(wish);
        self.run_until("the restore has begun", |sites| {
            let mut names = wish.names.values();
            names.all(|it| sites.topic_id(wish.site, it).is_some())
        });
        self.end_program(host);
    }

    pub fn start_restore(&mut self, wish: &Wish) -> HostId {
        let Wish {
            time,
            site,
            names,
            skipped,
            has_groups,
        } = wish.clone();
        note(format_args!(
            "time {} is restored at site {site}: {names:?}",
            time.number
        ));
        // Any moment before the next checkpoint means this one.
        let next = self.recorders().store.0.lock().times.get(time.number).cloned();
        let at_ms = next.map_or(time.wall_ms(), |it| pick(&[time.wall_ms(), it.wall_ms() - 1]));
        // A site's invariants go by its own setup, but a topic would bring along that of its source.
        let is_unclean = self.worlds[site].setup.has_unclean_elections.to_string();
        let on_loss = self.on_loss();
        let replication_factor = (self.worlds[site].setup.brokers.len() == 1).then_some(1);
        let host = Link { from: 0, to: site }.command_host();
        self.start_on_backup(host, site, async move |backup, destination| {
            let restoration = Restoration {
                destination,
                registry: None,
                at_ms: Some(at_ms),
                selection: selection(&Vec::from_iter(names.keys().cloned()).join(",")),
                renames: names.into_iter().filter(|(old, new)| old != new).collect(),
                replication_factor,
                configs: [("unclean.leader.election.enable".to_owned(), is_unclean)].into(),
                has_groups,
                // The only DENYs are faults, which shut out the programs of the backup.
                acls: RestoredAcls::None,
                applies_retention: false,
                skips_damaged: skipped.is_some(),
                takes_partial_copies: false,
                on_loss,
                is_dry_run: false,
            };
            let taken = backup.restore(&restoration).await?;
            assert_eq!(taken.at_ms, time.wall_ms(), "another time is restored");
            Ok(())
        });
        host
    }

    fn note_restore(&self, wish: &Wish, end_ms: i64) {
        let names = wish.names.values().filter(|_| wish.site == 0);
        self.recorders()
            .restored_ms
            .borrow_mut()
            .extend(names.map(|it| (it.clone(), end_ms)));
    }

    /// The operator accepts what the backup lacks or the cluster has lost, but not what a fault only delays.
    fn has_lasting_loss(&self, wish: &Wish, output: &Output) -> bool {
        let has_lost_end = self.partitions(wish.site).iter().any(|name| {
            output.tells(|it| is_lost_end(it, name)) && self.judge.ledger(wish.site, name).lost_ms.is_some()
        });
        (has_lost_end || (output.asks_to_accept_loss() && self.may_lack_something(&wish.time)))
            && now_ms() > self.faults.end_ms.max(self.judge.disturbed_until_ms)
    }

    /// Repeats the command, which is struck too, until it has succeeded. Returns false if it never can.
    pub fn restore(&mut self, wish: &Wish) -> bool {
        let (began_ms, mut strikes, mut output) = (now_ms(), 0..pick(&[0, 1, 3]), Output::default());
        self.note_restore(wish, i64::MAX);
        loop {
            if strikes.next().is_some() {
                self.strike_command_after(
                    Link {
                        from: 0,
                        to: wish.site,
                    },
                    fastrand::i64(10..pick(&[150, 400])),
                );
            }
            output = self.attempt_restore(wish).after(output);
            if output.is_success() {
                break;
            } else if self.has_expired(&wish.time)
                || (wish.skipped.is_some() && output.tells(|it| matches!(it, Outcome::TooFewToAbort { .. })))
            {
                note("the restore is given up");
                self.accepts_loss = false;
                return false;
            }
            assert!(
                now_ms() < began_ms + PATIENCE_MS,
                "no progress: the restore ends with {:?}",
                output.result
            );
            self.accepts_loss |= self.has_lasting_loss(wish, &output);
            self.run_for(fastrand::i64(1..200));
        }
        // The wish names its topics, so it is also partial if the backup could not begin one of the others.
        let is_partial = wish.names.len() < wish.time.topics.len()
            || TOPICS
                .iter()
                .any(|it| !wish.names.contains_key(it.name) && self.judge.was_denied(0, it.name, 0));
        if std::mem::take(&mut self.accepts_loss) {
            self.recorders()
                .accepted_losses
                .borrow_mut()
                .extend_from_slice(&output.remarks);
        } else if wish.time.complete_ms.is_none() && is_partial {
            self.check_whole_topics(&wish.time, |it| wish.names.contains_key(it), &output);
        } else {
            self.check_whole_time(&wish.time, wish.names.contains_key(INPUT.name), &output);
        }
        self.note_restore(wish, now_ms());
        let warnings = wish
            .names
            .keys()
            .filter_map(|it| wish.time.topics[it].warning.clone());
        for warning in warnings {
            assert!(output.names(&warning), "the restore does not tell of {warning}");
        }
        if let Some((topic, spans)) = &wish.skipped {
            assert!(
                tells_of_damage(&output, topic, spans),
                "the restore does not tell of {spans:?} of {topic}"
            );
        }
        true
    }

    /// The source must be at rest, and have the topics.
    pub fn restore_over_existing(&mut self, wish: &Wish) {
        let look = |sites: &Self| {
            let ids = Vec::from_iter(sites.worlds[0].metadata().topics.partitions().map(|it| it.0.id));
            let ends = Vec::from_iter(
                sites
                    .partitions(0)
                    .iter()
                    .map(|it| sites.outline(0, it).unwrap().end),
            );
            (ids, ends, GROUPS.map(|group| sites.judge.positions(0, group)))
        };
        let (before, output) = (look(self), self.attempt_restore(wish));
        let names_abandoned_restore = self
            .recorders()
            .restored_ms
            .borrow()
            .iter()
            .any(|(name, end_ms)| {
                *end_ms == i64::MAX
                    && output.tells(|it| matches!(it, Outcome::HalfRestored { topic, .. } if topic == name))
            });
        let names_existing = output.tells(|it| matches!(it, Outcome::TopicsExist { .. }));
        assert!(
            output.has_failed() && (names_existing || names_abandoned_restore),
            "a restore is not refused: {output:?}"
        );
        assert_eq!(before, look(self), "a refused restore has changed something");
    }

    /// Damages or removes an object that `wish` needs. Afterwards it is put back, or the wish is to skip it.
    pub fn damage_object(&mut self, wish: &mut Wish) {
        let name = fastrand::choice(wish.names.keys()).unwrap().clone();
        let (topic, store) = (&wish.time.topics[&name], self.recorders().store.clone());
        let piece = fastrand::choice(&topic.pieces).filter(|_| fastrand::u8(..6) > 0);
        let (key, spans) = piece.map_or((&topic.manifest_key, None), |(key, spans)| (key, Some(spans)));
        note(format_args!(
            "an object is damaged: {key}, with {spans:?} of {name}"
        ));
        let names_object = |output: &Output| output.has_failed() && output.names(&key[PREFIX.len()..]);
        let bytes = store.0.lock().objects.remove(key).unwrap();
        let damage = pick_kind(Damage::ALL);
        match damage {
            Damage::RemovedObject => {}
            Damage::GarbledObject => _ = store.0.lock().objects.insert(key.clone(), garble(&bytes)),
        }
        note_struck(damage);
        let at_ms = Some(wish.time.wall_ms());
        let [of_all, of_one] = [None, at_ms].map(|at_ms| {
            self.run_on_backup(0, async move |backup, _| {
                backup.verify(at_ms, OnLoss::Accept).await
            })
        });
        assert!(names_object(&of_all), "the damage is not found: {of_all:?}");
        for output in [of_one, self.attempt_restore(wish)] {
            let names_offsets = match spans {
                Some(spans) => tells_of_damage(&output, &name, spans),
                None => output.quotes(&Outcome::DamagedTopic { topic: name.clone() }),
            };
            assert!(
                names_object(&output) && names_offsets,
                "the damage is not named: {output:?}"
            );
        }
        wish.skipped = piece.filter(|_| fastrand::bool()).map(|it| (name, it.1.clone()));
        if wish.skipped.is_none() {
            store.0.lock().objects.insert(key.clone(), bytes);
        }
    }
}

fn tells_of_damage(output: &Output, topic: &str, spans: &Spans) -> bool {
    spans.iter().all(|(index, offsets)| {
        let span = (TopicPartition::new(topic, *index as i32), offsets.clone());
        output.tells(|it| matches!(it, Outcome::DamagedOffsets { spans } if spans.contains(&span)))
    })
}
