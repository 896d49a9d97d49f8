//! Compares restored topics with their time once the faults are over: their logs, what a consumer gets, and
//! the positions.

use super::super::applications::GROUPS;
use super::super::judge::NO_POSITION;
use super::super::ledger::{Entry, Kind};
use super::super::output::{outcomes, quote};
use super::super::sites::{SiteId, Sites};
use super::super::verdicts::table;
use super::operator::{Wish, is_lost_end};
use super::times::StoredLog;
use crate::cluster::workloads::producers::COMPACTED;
use crate::cluster::workloads::transactions::INPUT;
use crate::isolation::note;
use kavka_concepts::TopicPartition;
use kavka_copying::outcomes::Outcome;

struct Restored<'a> {
    site: SiteId,
    name: TopicPartition,
    stored: &'a StoredLog,
    skipped: std::ops::Range<i64>,
}

impl Restored<'_> {
    /// It goes backwards.
    fn expected(&self) -> impl Iterator<Item = &Entry> {
        self.stored
            .entries
            .iter()
            .rev()
            .filter(|it| !self.skipped.contains(&it.offset()))
    }
}

impl Sites {
    pub fn check_restored(&mut self, wish: &Wish) {
        let (site, mut all) = (wish.site, Vec::new());
        for (old, new) in &wish.names {
            let skipped = wish.skipped.as_ref().filter(|it| it.0 == *old);
            all.extend(
                wish.time.topics[old]
                    .logs
                    .iter()
                    .enumerate()
                    .map(|(index, stored)| Restored {
                        site,
                        name: TopicPartition::new(new.as_str(), index as i32),
                        stored,
                        skipped: skipped
                            .and_then(|it| it.1.get(&index).cloned())
                            .unwrap_or_default(),
                    }),
            );
        }
        let filled_ms = all.iter().filter_map(|it| self.filled_ms(it)).max().unwrap_or(0);
        for it in &all {
            // What the cluster loses after it has acknowledged all records is lost as any producer's is.
            let is_intact = self.judge.ledger(site, &it.name).lost_ms < Some(filled_ms)
                && !outcomes(&self.recorders().accepted_losses.borrow())
                    .any(|outcome| is_lost_end(outcome, &it.name));
            if self.judge.ledger(site, &it.name).lost_ms.is_some() {
                note(format_args!(
                    "{} has lost records, before it was filled: {is_intact}",
                    it.name
                ));
            }
            self.check_restored_log(it, is_intact);
            self.check_restored_reading(it, is_intact && it.skipped.is_empty());
        }
        if let Some(new) = wish.names.get(INPUT.name) {
            for group in GROUPS {
                let name = TopicPartition::new(new.as_str(), 0);
                let found = self.complete(site, "a position is read", async move |mut client| {
                    loop {
                        if let Ok(found) = client.fetch_stable_offset(group, &name).await {
                            return found;
                        }
                    }
                });
                let stored = wish.time.topics[INPUT.name].positions.get(group);
                let stored = *stored.unwrap_or(&NO_POSITION);
                // What is skipped may be the group's output, so the restore sets the group back.
                let may_be_set_back = wish.skipped.as_ref().is_some_and(|it| it.0 != INPUT.name);
                let is_given_up = found == NO_POSITION
                    && self.judge.was_denied(site, group, 0)
                    && quote(
                        &self.recorders().accepted_losses.borrow(),
                        &Outcome::GroupFails { id: group.to_owned() },
                    );
                assert!(
                    found == stored || is_given_up || (may_be_set_back && (0..stored).contains(&found)),
                    "{group} has the position {found} on {new}, not {stored}"
                );
            }
        }
        self.check_writable(site, all.into_iter().map(|it| it.name).collect());
        note(format_args!(
            "time {} was rightly restored at site {site}",
            wish.time.number
        ));
    }

    /// When its last record was first committed.
    fn filled_ms(&self, it: &Restored<'_>) -> Option<i64> {
        let copies = self
            .judge
            .ledger(it.site, &it.name)
            .committed_from(it.expected().next()?.offset());
        let first_ms = copies.filter_map(|it| it.committed_ms).min();
        assert!(first_ms.is_some(), "{} has never had its last record", it.name);
        first_ms
    }

    fn check_restored_log(&mut self, it: &Restored<'_>, is_intact: bool) {
        let (name, offsets) = (&it.name, &it.stored.offsets);
        let mut copied = Vec::new();
        for entry in self.judge.ledger(it.site, name).newest() {
            let offset = entry.offset();
            let is_copy = |it: &Entry| it.is_like(entry) && it.copied_producer_id() == entry.producer_id;
            let may_be_own = offset >= offsets.end || it.skipped.contains(&offset) || !is_intact;
            if !(may_be_own && entry.kind == Kind::Abort) {
                assert!(
                    it.stored.at(offset).is_some_and(is_copy),
                    "{name} has what the backup lacks: {entry:?}"
                );
                copied.push(offset);
            }
        }
        if is_intact {
            // A broker that is killed can forget a log start, which uncovers no record here.
            let start = self.judge.ledger(it.site, name).deleted_below;
            let end = self.outline(it.site, name).unwrap().end;
            assert_eq!(
                copied,
                Vec::from_iter(it.expected().map(Entry::offset)),
                "{name} lacks records"
            );
            assert!(
                start == offsets.start && end >= offsets.end,
                "{name} has {start}..{end}, not {offsets:?}"
            );
            self.wait(|sites| sites.check_decided(it.site, name));
        }
    }

    /// A consumer must get no aborted record. If the log `is_whole`, it must get all others.
    fn check_restored_reading(&mut self, it: &Restored<'_>, is_whole: bool) {
        let (name, expected) = (&it.name, it.stored.visible());
        let found = Vec::from_iter(self.read(it.site, name).0.into_iter().rev().map(|offset| {
            let entry = expected.iter().find(|it| it.offset() == offset);
            *entry.unwrap_or_else(|| panic!("the restored {name} shows the aborted offset {offset}"))
        }));
        if is_whole && name.topic.ends_with(COMPACTED.name) {
            assert_eq!(
                table(&found),
                table(&expected),
                "the restored {name} has wrong last values"
            );
        } else if is_whole {
            assert_eq!(found.len(), expected.len(), "the restored {name} hides records");
        }
    }
}
