//! Runs the commands of `kavka mirror` as its manual says, and repeats a promotion until it has succeeded.

use super::super::setup::pick;
use super::super::workloads::producers::COMPACTED;
use super::applications::TOPICS;
use super::sites::{Link, PATIENCE_MS, SECOND, SiteId, Sites};
use crate::isolation::{note, now_ms};
use kavka_cluster_client::mirror_state::Phase;
use kavka_mirror::{Patterns, Promotion};

fn all_topics() -> Patterns {
    Patterns::new("topics", ".*").unwrap()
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
            self.verify(link);
        }
        // A topic that could not be taken back is no copy, so nothing can be demanded of its promotion.
        while self.has_stopped_topic(link) && (link.goes_back() || fastrand::bool()) {
            let output = self.command(link, "recopy", async |mirror| {
                mirror.recopy(&all_topics(), true).await
            });
            assert_eq!(output.result, Some(Ok(())), "recopy fails");
            self.await_whole_copy(link);
        }
    }

    fn verify(&mut self, link: Link) {
        self.run_until("no topic is reported as left out", |sites| {
            sites.judge.sites[link.to]
                .state
                .reports
                .values()
                .all(|it| it.left_out.is_empty())
        });
        let was_stopped = self.has_stopped_topic(link);
        let output = self.command(link, "verify", async |mirror| mirror.verify(&all_topics()).await);
        let has_failed = output.result != Some(Ok(()));
        assert!(
            [was_stopped, self.has_stopped_topic(link)].contains(&has_failed),
            "verify disagrees: {output:?}"
        );
        for name in self.partitions(link.to) {
            let is_right = match output.lines.contains(&format!("{name}: the ")) {
                true => self.judge.is_stopped(link.to, &name.topic),
                // To `verify`, a record that only one side has may have been compacted.
                false => *name.topic == *COMPACTED.name || !self.has_diverged(link, &name),
            };
            assert!(is_right, "verify disagrees on {name}: {output:?}");
        }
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
        let mut strikes_left = pick(&[0, 0, 1, 2]);
        loop {
            assert!(
                now_ms() < began_ms + PATIENCE_MS,
                "no progress: the promotion keeps failing"
            );
            if strikes_left > 0 {
                strikes_left -= 1;
                // This aims at the steps after the waits for the source's rest and for the copier's commits.
                let waits_ms = SECOND.as_millis() as i64 * if is_forced { 3 } else { 14 };
                self.strike_command_after(
                    link,
                    waits_ms + fastrand::i64(0..if is_forced { 90 } else { 250 }),
                );
            }
            let promotion = Promotion {
                topics: all_topics(),
                is_forced,
                patience: SECOND * 15,
            };
            let what = if is_forced {
                "a forced promotion"
            } else {
                "a planned promotion"
            };
            let output = self.command(link, what, async move |mirror| mirror.promote(&promotion).await);
            let says =
                |words| matches!(&output.result, Some(Err(error)) if error.to_string().contains(words));
            let is_promoted =
                |topic| matches!(self.judge.phase(link.to, topic), Some(Phase::Promoted { .. }));
            if TOPICS.iter().all(|it| is_promoted(it.name))
                && (output.result == Some(Ok(())) || says("NOT copied"))
            {
                break;
            }
            let has_lost = |name| self.judge.ledger(link.from, name).lost_ms.is_some();
            // After a loss, a transaction can hang in just that replica of the source from which it was
            // copied.
            let hangs_in_copy = says("does not end where") && self.has_open_transaction(link.to);
            let hangs = (hangs_in_copy || self.has_open_transaction(link.from))
                && self.partitions(link.from).iter().any(has_lost);
            is_forced |= hangs || self.has_stopped_topic(link);
            self.run_for(fastrand::i64(1..200));
        }
        self.applications.stop();
        self.heal();
        self.stop_applications();
        let state = &self.judge.sites[link.to].state;
        let has_moved = self.partitions(link.from).iter().any(|name| {
            let end = state
                .partition(name)
                .and_then(|it| it.copy_end)
                .map(|it| it.offset);
            end != self.outline(link.from, name).ok().map(|it| it.end)
        });
        self.judge.has_left_records |= is_forced || has_moved;
        self.check_promoted(link, (!is_forced).then_some(began_ms));
        note(format_args!("{link:?} is promoted, by force: {is_forced}"));
    }
}
