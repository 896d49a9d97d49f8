//! Runs the commands of `kavka mirror` as its manual says, and repeats a promotion until it has succeeded.

use super::super::setup::pick;
use super::super::workloads::producers::COMPACTED;
use super::applications::{TOPICS, TRIMMED};
use super::output::{Output, outcomes};
use super::rehearsals::EARLY;
use super::sites::{Link, PATIENCE_MS, SECOND, SiteId, Sites, add_client_settings};
use super::successes::Inventory;
use crate::isolation::{note, now_ms};
use kavka_cluster_client::Properties;
use kavka_cluster_client::admin::transactions::AbortMarker;
use kavka_cluster_client::mirror_state::Phase;
use kavka_cluster_client::{ClientSettings, Cluster};
use kavka_concepts::copy_append::PRODUCER_ID_SHIFT;
use kavka_copying::outcomes::Outcome;
use kavka_copying::selection::Patterns;
use kavka_mirror::Promotion;

pub fn all_topics() -> Patterns {
    Patterns::new("topics", ".*").unwrap()
}

/// The group that has moved early has no members, so the mirror must take it for a trial read.
fn fails_for_moved_group(output: &Output) -> bool {
    output.asks_to_accept_loss()
        && output.tells(|it| matches!(it, Outcome::OwnOffset { group, .. } if group.id == EARLY))
}

impl Sites {
    pub fn start_applications(&mut self, site: SiteId) {
        note(format_args!("the applications start at site {site}"));
        self.active = site;
        self.applications.start(&self.worlds[site]);
    }

    pub fn stop_applications(&mut self) {
        self.applications.stop();
        self.run_until("the applications have ended", |sites| {
            sites.applications.have_ended()
        });
        note("the applications have ended");
    }

    pub fn has_stopped_topic(&self, link: Link) -> bool {
        TOPICS.iter().any(|it| self.judge.is_stopped(link.to, it.name))
    }

    /// Ends the faults and the applications. Each topic must then be stopped, or be copied in full.
    pub fn settle(&mut self, link: Link) {
        self.heal();
        self.stop_applications();
        self.await_whole_copy(link);
        if fastrand::bool() {
            self.verify_at_rest(link);
        }
        // A topic that could not be taken back is no copy, so nothing can be demanded of its promotion.
        while self.has_stopped_topic(link) && (link.goes_back() || fastrand::bool()) {
            let mut hidden = Vec::from_iter(TOPICS.iter().map(|it| it.name));
            hidden.retain(|name| {
                matches!(
                    self.judge.phase(link.to, name),
                    Some(Phase::Stopped {
                        is_source_gone: true,
                        ..
                    })
                )
            });
            let output = self.command(link, "recopy", async |mirror| {
                mirror.recopy(&all_topics(), true).await
            });
            // A topic that was merely hidden goes on by itself, before the command or during it.
            let was_needless =
                output.ends_with(|it| *it == Outcome::NothingToRecopy) && !self.has_stopped_topic(link);
            let has_resumed = hidden.iter().any(|name| {
                output.ends_with(|it| matches!(it, Outcome::ChangedMeanwhile { topic } if topic == name))
                    && !self.judge.is_stopped(link.to, name)
            });
            assert!(
                output.is_success() || was_needless || has_resumed,
                "recopy fails: {output:?}"
            );
            self.await_whole_copy(link);
        }
    }

    /// It may run amid faults, so only its success is judged.
    pub fn verify(&mut self, link: Link) -> Output {
        let before = self.take_inventory(link);
        let output = self.command(link, "verify", async |mirror| mirror.verify(&all_topics()).await);
        if output.is_success() {
            self.check_success(link, &before, &output);
        }
        output
    }

    /// Once the copy has caught up, a failure needs a cause too.
    fn verify_at_rest(&mut self, link: Link) {
        self.run_until("no topic is reported as left out", |sites| {
            sites.judge.sites[link.to]
                .state
                .reports
                .values()
                .all(|it| it.left_out.is_empty())
        });
        let (was_stopped, began_too_late) = (self.has_stopped_topic(link), self.begins_too_late(link));
        let output = self.verify(link);
        let (is_stopped, is_short) = (
            self.has_stopped_topic(link),
            began_too_late
                || self.begins_too_late(link)
                || (link.goes_back() && self.lacks_value_of_other_replica(link)),
        );
        let is_right = match output.is_success() {
            true => !was_stopped || !is_stopped,
            false => was_stopped || is_stopped || is_short || fails_for_moved_group(&output),
        };
        assert!(is_right, "verify disagrees: {output:?}");
        for name in self.partitions(link.to) {
            let differs = outcomes(&output.lines).any(|it| match it {
                Outcome::CopyDiffers { name: of, .. } | Outcome::CopyLacks { name: of, .. } => *of == name,
                _ => false,
            });
            let is_right = match differs {
                true => is_short || self.judge.is_stopped(link.to, &name.topic),
                false => !self.shows_other_history(link, &name),
            };
            assert!(is_right, "verify disagrees on {name}: {output:?}");
        }
    }

    pub fn attempt_promotion(&mut self, link: Link, topics: &str, is_forced: bool) -> Output {
        self.start_promotion(link, topics, is_forced);
        self.await_command(link.command_host())
    }

    pub fn start_promotion(&mut self, link: Link, topics: &str, is_forced: bool) {
        let host = link.command_host();
        note(format_args!(
            "program {host} promotes {topics}, by force: {is_forced}, {:?} at a loss",
            self.on_loss()
        ));
        let promotion = Promotion {
            topics: Patterns::new("topics", topics).unwrap(),
            is_forced,
            patience: SECOND * 15,
        };
        self.launch(link, host, async move |mirror| mirror.promote(&promotion).await);
    }

    fn needs_force(&self, link: Link, output: &Output) -> bool {
        let has_lost = |name| self.judge.ledger(link.from, name).lost_ms.is_some();
        // After a loss, a transaction can hang in just that replica of the source from which it was copied.
        let hangs_in_copy = output.ends_with(|it| matches!(it, Outcome::EndsDiffer { .. }))
            && self.has_open_transaction(link.to);
        let hangs = (hangs_in_copy || self.has_open_transaction(link.from))
            && self.partitions(link.from).iter().any(has_lost);
        hangs || self.has_stopped_topic(link)
    }

    /// A site's own transaction hangs if its log has lost the marker. The copied ones are left to `promote`.
    fn end_hanging_transactions(&mut self, site: SiteId, output: &Output) {
        let mut names = self.partitions(site);
        names.retain(|name| {
            output.quotes(&Outcome::StillOpen { name: name.clone() })
                && self.judge.ledger(site, name).lost_ms.is_some()
        });
        if names.is_empty() {
            return;
        }
        let mut properties = Properties(Default::default());
        add_client_settings(&mut properties, "", &self.worlds[site].setup);
        self.complete(site, "hanging transactions are ended", async move |_| {
            let cluster = Cluster::new(ClientSettings::new(&properties).unwrap());
            for (name, producers) in cluster.describe_producers(&names, None).await.unwrap_or_default() {
                for it in producers.unwrap_or_default() {
                    if it.producer_id.0 < PRODUCER_ID_SHIFT && it.current_txn_start_offset >= 0 {
                        let marker = AbortMarker {
                            producer_id: it.producer_id.0,
                            producer_epoch: it.producer_epoch as i16,
                            coordinator_epoch: it.coordinator_epoch.max(0),
                        };
                        let _ = cluster.write_abort_marker(&name, marker).await;
                    }
                }
            }
        });
    }

    /// A planned promotion becomes a forced one only if the faults have left no other way.
    pub fn promote(&mut self, link: Link, mut is_forced: bool) {
        if !is_forced {
            self.stop_applications();
        }
        let began_ms = now_ms();
        self.faults.end_ms = began_ms + pick(&[0, 500, 1500]);
        if fastrand::u8(..3) == 0 {
            self.strike_command_while_opening(link);
        }
        let (mut strikes, mut output) = (0..pick(&[0, 0, 1, 2]), Output::default());
        let (mut before, mut is_sealed_by_force) = (Inventory::default(), is_forced);
        loop {
            assert!(
                now_ms() < began_ms + PATIENCE_MS,
                "no progress: the promotion keeps failing: {:?}",
                output.result
            );
            if strikes.next().is_some() {
                // This aims at the steps after the waits for the source's rest and for the copier's commits.
                let waits_ms = SECOND.as_millis() as i64 * if is_forced { 3 } else { 14 };
                let steps_ms = fastrand::i64(0..if is_forced { 90 } else { 250 });
                self.strike_command_after(link, waits_ms + steps_ms);
            }
            // A topic that has been opened deletes by its own retention.
            if !matches!(
                self.judge.phase(link.to, TRIMMED.name),
                Some(Phase::Opening { .. } | Phase::Promoted { .. })
            ) {
                (before, is_sealed_by_force) = (self.take_inventory(link), is_forced);
            }
            let known = self.known_topics(link);
            output = self.attempt_promotion(link, ".*", is_forced).after(output);
            if output.is_success() {
                self.check_none_passed_over(link, &known, &output);
                if !is_forced {
                    self.check_success(link, &before, &output);
                }
            }
            if TOPICS.iter().all(|it| self.is_promoted(link.to, it.name))
                && (output.is_success() || output.ends_with(|it| *it == Outcome::LateRecords))
            {
                break;
            }
            self.accepts_loss |= output.asks_to_accept_loss() && self.begins_too_late(link);
            self.accepts_loss |= fails_for_moved_group(&output);
            if output.asks_to_accept_loss() && self.lacks_value_of_other_replica(link) {
                let topic = Patterns::new("topics", COMPACTED.name).unwrap();
                self.command(link, "recopy", async move |mirror| {
                    mirror.recopy(&topic, true).await
                });
            }
            is_forced |= self.needs_force(link, &output);
            self.end_hanging_transactions(link.to, &output);
            if now_ms() > began_ms + PATIENCE_MS / 2 {
                self.lift_late_denials();
            }
            self.run_for(fastrand::i64(1..200));
        }
        self.applications.stop();
        self.heal();
        self.stop_applications();
        self.judge.has_left_records |= is_forced || self.has_source_moved(link);
        self.check_promoted(link, (!is_forced).then_some(began_ms), &output);
        match is_sealed_by_force {
            true => self.check_nothing_expired(link),
            false => self.check_fresh_retention(link, &before),
        }
        self.check_writable(link.to, self.partitions(link.to));
        self.accepts_loss = false;
        note(format_args!("{link:?} is promoted, by force: {is_forced}"));
    }

    fn has_source_moved(&self, link: Link) -> bool {
        let state = &self.judge.sites[link.to].state;
        self.partitions(link.from).iter().any(|name| {
            let end = state
                .partition(name)
                .and_then(|it| it.copy_end)
                .map(|it| it.offset);
            end != self.outline(link.from, name).ok().map(|it| it.end)
        })
    }
}
