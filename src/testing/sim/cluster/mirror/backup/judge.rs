//! Compares each time of a backup with the ledgers of its source, when its checkpoint is written.

use std::collections::BTreeSet;

use super::super::applications::{GROUPS, OUTPUT, PASSING_PREFIX};
use super::super::judge::{AHEAD_OF_OUTPUT, LAST_VALUE, LIVES_ON, TWO_BRANCHES};
use super::super::ledger::{Entry, Kind, Ledger, REPEATED_EPOCHS, visible};
use super::super::output::Output;
use super::super::sites::Sites;
use super::super::successes::FALSE_SUCCESS;
use super::super::verdicts::table;
use super::HOME;
use super::times::{StoredLog, StoredTopic, Time};
use crate::cluster::workloads::offsets::{GROUP, OFFSETS};
use crate::cluster::workloads::producers::COMPACTED;
use crate::cluster::workloads::transactions::INPUT;
use kavka_concepts::TopicPartition;
use kavka_concepts::ids::uuid_text;

impl StoredLog {
    pub fn at(&self, offset: i64) -> Option<&Entry> {
        let index = self.entries.binary_search_by_key(&offset, Entry::offset);
        index.ok().map(|index| &self.entries[index])
    }

    /// `check_prefix` says whether it may be left out.
    fn has_passed(&self, entry: &Entry) -> bool {
        entry.offset() < self.offsets.end && self.at(entry.offset()).is_none_or(|it| it.is_like(entry))
    }

    /// It goes backwards.
    pub fn visible(&self) -> Vec<&Entry> {
        visible(self.entries.iter().rev()).collect()
    }
}

/// Returns the branch of the source that ends with the last of `entries`, backwards down to `start`.
fn branch_of<'a>(source: &'a Ledger, entries: &[Entry], start: i64) -> Result<Vec<&'a Entry>, String> {
    let mut branch = Vec::new();
    for (index, entry) in entries.iter().enumerate().rev() {
        let mut originals = source.committed_from(entry.offset());
        let original = originals.find(|it| it.epoch % REPEATED_EPOCHS == entry.epoch && it.is_like(entry));
        let entry = original.ok_or_else(|| format!("has what its source never committed: {entry:?}"))?;
        branch.push(entry);
        let previous = entries[..index].last();
        let from = previous.map_or(start, |it| it.offset() + 1);
        branch.extend(source.before(entry).take_while(|it| it.offset() >= from));
        // The ledger does not know what a branch continues if all that was deleted when it began.
        let follows = |previous| match source.before(entry).find(|it| it.offset() < from) {
            // Nothing shows a rollback once the source has deleted all that the backup could compare.
            Some(original) if original.epoch >= REPEATED_EPOCHS && from <= source.deleted_below => true,
            // A log that starts just where the backup ends has no record to compare, and says of every older
            // epoch that it ends there. So it answers alike with and without a loss.
            Some(_) if source.starts.contains(&from) => true,
            Some(original) => original.is_like(previous),
            None => from <= source.deleted_below,
        };
        if !previous.is_none_or(follows) {
            return Err(format!("{TWO_BRANCHES} at offset {from}"));
        }
    }
    Ok(branch)
}

/// Compaction must change nothing that a consumer makes of the log, except for keys that have later records.
fn check_compacted(source: &Ledger, log: &StoredLog, branch: &[&Entry]) -> Result<(), String> {
    let (shown, expected) = (log.visible(), Vec::from_iter(visible(branch.iter().copied())));
    let kept = expected.iter().filter_map(|it| log.at(it.offset()));
    if !kept.map(Entry::offset).eq(shown.iter().map(|it| it.offset())) {
        return Err("lacks a marker, so a transaction ends otherwise than at the source".to_owned());
    }
    let (values, mut seen) = (table(&shown), BTreeSet::new());
    for last in expected.iter().filter(|it| seen.insert(&it.record.key)) {
        let (key, offset) = (&last.record.key, last.offset());
        if values.get(key.as_deref().unwrap()) != last.record.value.as_ref().and(Some(&offset))
            && !source.committed_from(offset + 1).any(|it| it.record.key == *key)
        {
            let fault = if last.record.value.is_some() {
                "a last value is gone"
            } else {
                LIVES_ON
            };
            return Err(format!("leaves out offset {offset}, and {fault}"));
        }
    }
    Ok(())
}

/// No compaction removes these, so no warning excuses their lack, and neither does the end of the log.
fn check_last_values(source: &Ledger, log: &StoredLog) -> Result<(), String> {
    let mut values = table(&Vec::from_iter(source.visible())).into_values();
    match values.find(|it| log.offsets.contains(it) && log.at(*it).is_none()) {
        // After a loss, the log may be of another branch.
        Some(offset) if source.lost_ms.is_none() => {
            Err(format!("leaves out offset {offset}, and {LAST_VALUE}"))
        }
        _ => Ok(()),
    }
}

impl Sites {
    pub fn judge_time(&self, time: &Time) {
        for (name, topic) in &time.topics {
            for index in 0..topic.logs.len() {
                if let Err(fault) = self.check_prefix(time, name, topic, index) {
                    panic!("{name}-{index} of time {} {fault}", time.number);
                }
            }
        }
        for (group, position) in time.topics.get(INPUT.name).iter().flat_map(|it| &it.positions) {
            // A position at the log's start skips nothing.
            if *position > time.topics[INPUT.name].logs[0].offsets.start {
                self.check_stored_position(time, group, *position);
            }
        }
        for name in self.backed_up_partitions(time.complete_ms.unwrap_or(0)) {
            if let Some(last) = time
                .complete_ms
                .and_then(|ms| self.judge.ledger(0, &name).last_before(ms))
            {
                let has_it = self.stored_log(time, &name).is_some_and(|it| it.has_passed(last));
                assert!(
                    has_it,
                    "time {} is called complete, but lacks {name}: {last:?}",
                    time.number
                );
            }
        }
    }

    /// A command has said that nothing is missing from `time`. `judge_time` has checked that it has all
    /// records up to its complete time.
    pub fn check_whole_time(&self, time: &Time, has_groups: bool, output: &Output) {
        let Some(complete_ms) = time.complete_ms else {
            panic!("{FALSE_SUCCESS}: {time} was never complete: {output:?}");
        };
        self.check_has_group(time, complete_ms, has_groups, output);
    }

    /// A restore of some topics has succeeded, although another kept `time` from being complete. They must
    /// have all that they had when the backup began.
    pub fn check_whole_topics(&self, time: &Time, is_wanted: impl Fn(&str) -> bool, output: &Output) {
        let began_ms = self.recorders().began_ms;
        for name in self.partitions(0).iter().filter(|it| is_wanted(&it.topic)) {
            if let Some(last) = self.judge.ledger(0, name).last_before(began_ms) {
                let has_it = self.stored_log(time, name).is_some_and(|it| it.has_passed(last));
                assert!(
                    has_it,
                    "{FALSE_SUCCESS}: {time} lacks records of {name}: {output:?}"
                );
            }
        }
        self.check_has_group(time, began_ms, is_wanted(INPUT.name), output);
    }

    fn check_has_group(&self, time: &Time, complete_ms: i64, has_groups: bool, output: &Output) {
        // The other group commits in transactions, whose offsets count only later.
        let commits = self.judge.commits(0, GROUP, INPUT);
        let is_due = commits
            .iter()
            .any(|(_, it)| it.committed_ms.is_some_and(|ms| ms < complete_ms));
        assert!(
            !(has_groups && is_due)
                || time.topics[INPUT.name].positions.contains_key(GROUP)
                || self.is_said_to_be_hidden(HOME, GROUP, 0, output),
            "{FALSE_SUCCESS}: {time} lacks {GROUP}: {output:?}"
        );
    }

    /// False if a command has no cause to ask for `--accept-loss`.
    pub fn may_lack_something(&self, time: &Time) -> bool {
        let (facts, restored_ms) = (&self.judge.sites[0], self.recorders().restored_ms.borrow());
        let mut arrivals = facts
            .created_ms
            .iter()
            .chain(restored_ms.iter())
            .filter(|(name, _)| !name.starts_with('_'));
        arrivals.any(|(_, at_ms)| Some(*at_ms) >= time.complete_ms)
            || !facts.denied_until_ms.is_empty()
            || time.topics.values().any(|it| it.warning.is_some())
            || self
                .partitions(0)
                .iter()
                .any(|it| self.judge.ledger(0, it).lost_ms.is_some())
    }

    /// A group that is hidden or cannot be read must keep the position that the backup has.
    pub fn check_no_group_dropped(&self, earlier: &Time, time: &Time) {
        let is_rolled_back = self.judge.ledger(0, &OFFSETS.partition(0)).lost_ms.is_some();
        for group in earlier
            .topics
            .get(INPUT.name)
            .iter()
            .flat_map(|it| it.positions.keys())
        {
            let is_kept = time
                .topics
                .get(INPUT.name)
                .is_some_and(|it| it.positions.contains_key(group));
            assert!(is_kept || is_rolled_back, "{time} has dropped {group}");
        }
    }

    /// A topic is left out until its restore has ended.
    fn backed_up_partitions(&self, at_ms: i64) -> Vec<TopicPartition> {
        let (mut names, restored) = (self.partitions(0), self.recorders().restored_ms.borrow());
        names.retain(|it| restored.get(&*it.topic).is_none_or(|ms| *ms < at_ms));
        names
    }

    /// It is that of the very topic that the source has now.
    fn stored_log<'a>(&self, time: &'a Time, name: &TopicPartition) -> Option<&'a StoredLog> {
        let id = self.worlds[0].metadata().topics.by_name(&name.topic)?.id;
        let topic = time
            .topics
            .get(&*name.topic)
            .filter(|it| it.id == uuid_text(id))?;
        topic.logs.get(name.partition as usize)
    }

    fn check_prefix(&self, time: &Time, name: &str, topic: &StoredTopic, index: usize) -> Result<(), String> {
        let (id, log) = (self.judge.id_of(&topic.id).unwrap(), &topic.logs[index]);
        let (source, mut entries) = (self.judge.ledger_by_id(Some(id), index as i32), &log.entries[..]);
        if self.worlds[0].metadata().topics.by_id(id).is_none() {
            // A broker can take a record, serve it and drop its deleted log in one turn, so no ledger has it.
            let new = self.judge.ledger(0, &TopicPartition::new(name, index as i32));
            while let [rest @ .., last] = entries
                && source.committed_from(last.offset()).next().is_none()
                && !new.committed_from(0).any(|it| it.is_like(last))
            {
                entries = rest;
            }
        }
        let branch = branch_of(source, entries, log.offsets.start)?;
        if branch.iter().any(|it| it.written_ms > time.at_ms) {
            Err("has a record from after its time".to_owned())
        } else if log.offsets.start > source.deleted_below {
            Err("starts later than its source ever has".to_owned())
        } else if !name.ends_with(COMPACTED.name) {
            let mut offsets = log.offsets.clone();
            if self.recorders().restored_ms.borrow().contains_key(name) {
                // It never had records below its first log start, which a killed broker can forget.
                let first = source.committed_from(0).map(Entry::offset).min();
                offsets.start = offsets.start.max(first.unwrap_or(source.deleted_below));
            }
            let is_dense = log.entries.iter().map(Entry::offset).eq(offsets);
            is_dense.then_some(()).ok_or_else(|| "has a gap".to_owned())
        } else if topic.warning.is_none() {
            check_last_values(source, log).and(check_compacted(source, log, &branch))
        } else {
            check_last_values(source, log)
        }
    }

    fn check_stored_position(&self, time: &Time, group: &str, position: i64) {
        let (first_ms, number) = (self.judge.reached_ms(0, group, position), time.number);
        let Some(at_ms) = first_ms.filter(|it| *it <= time.at_ms) else {
            panic!("{group} had not committed {position} by time {number}");
        };
        // Nobody knows where a group writes, so a topic that was created just before its commit counts too.
        for name in self
            .partitions(0)
            .iter()
            .filter(|it| it.topic.starts_with(PASSING_PREFIX))
        {
            if let Some(last) = self.judge.ledger(0, name).last_before(at_ms) {
                assert!(
                    self.stored_log(time, name).is_some_and(|it| it.has_passed(last)),
                    "the position {position} of {group} in time {number} {AHEAD_OF_OUTPUT} in {name}"
                );
            }
        }
        let source = self.judge.ledger(0, &OUTPUT.partition(0));
        if let Some(output) = source.last_before(at_ms) {
            let log = &time.topics[OUTPUT.name].logs[0];
            let ends_it = |it: &Entry| {
                it.is_marker() && it.producer_id == output.producer_id && it.offset() > output.offset()
            };
            let marker = source.committed_from(output.offset()).find(|it| ends_it(it));
            let needs_marker =
                output.kind == Kind::Transactional && !marker.is_some_and(|it| source.was_ever_lost(it));
            assert!(
                log.has_passed(output) && (!needs_marker || log.entries.iter().any(ends_it)),
                "the position {position} of {group} in time {number} {AHEAD_OF_OUTPUT}, {output:?}"
            );
        }
    }

    /// The applications and the faults have ended at `rest_ms`.
    pub fn check_backup_caught_up(&self, rest_ms: i64) -> Result<(), String> {
        let time = self.kept_times().pop().ok_or("the backup has no time")?;
        for name in self.backed_up_partitions(rest_ms) {
            let (end, last) = (
                self.outline(0, &name)?.end,
                self.judge.ledger(0, &name).newest().next(),
            );
            let is_whole =
                |log: &StoredLog| log.offsets.end == end && last.is_none_or(|it| log.has_passed(it));
            if !self.stored_log(&time, &name).is_some_and(is_whole) {
                return Err(format!("{name} ends at {end}, but the backup stays at {time}"));
            }
        }
        // No time can be complete while a transaction hangs at the source.
        if self.has_open_transaction(0) {
            return Ok(());
        }
        let input = &time.topics[INPUT.name];
        let offsets = &input.logs[0].offsets;
        let is_current = |group: &&str| {
            let last = self
                .judge
                .positions(0, group)
                .first()
                .map(|it| it.0.clamp(offsets.start, offsets.end));
            last.is_none() || input.positions.get(*group) == last.as_ref()
        };
        match time.complete_ms > Some(rest_ms) && GROUPS.iter().all(is_current) {
            true => Ok(()),
            false => Err(format!("the backup does not become complete: {time}")),
        }
    }
}
