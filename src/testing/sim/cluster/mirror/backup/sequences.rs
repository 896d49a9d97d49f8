//! Tries all short sequences of restores, failures and an operator's steps, as `mirror/sequences.rs` does
//! for promotions. The invoices lack records while their last object is missing from the store.

use std::rc::Rc;

use super::super::sequences::{INVOICES, Invoices, ORDERS, OWN, Offsets, REFUNDS, Round, Run, sequence};
use super::super::sites::Sites;
use super::operator::Wish;
use super::store::Store;
use super::{HOME, Recorders};
use crate::isolation::{Isolated, note};
use kavka_cluster_client::mirror_state::{RestorePhase, STATE_TOPIC, State};
use kavka_concepts::TopicPartition;
use kavka_test_support::seeds::run_seeds;

/// The group's offsets before and after it has written the last invoice.
const EARLIER: Offsets = [Some(2), Some(1)];
const LAST: Offsets = [Some(3), Some(2)];

impl Sites {
    fn back_up_billing(&mut self) {
        let mut recorders = Recorders::random();
        (recorders.store, recorders.has_own_faults) = (Store::new(None), false);
        recorders.single_percent.set(100);
        recorders.are_wanted.set(false);
        (self.links, self.recorders) = (vec![HOME], Some(Rc::new(recorders)));
        for offsets in [EARLIER, LAST] {
            if offsets == LAST {
                self.add_record(INVOICES);
            }
            self.commit_billing(0, offsets);
            self.recorders().are_wanted.set(true);
            self.start_recorder();
            self.recorders().are_wanted.set(false);
            self.run_until("the backup is taken", |sites| {
                HOME.copier_hosts().iter().all(|it| sites.has_ended(*it))
            });
        }
    }

    fn is_restored_and_open(&self, topic: &str) -> bool {
        let mut state = State::default();
        let log = self.judge.ledger(1, &TopicPartition::new(STATE_TOPIC, 0));
        for record in log.committed_from(0).map(|it| &it.record) {
            let key = record.key.as_ref().unwrap();
            state.apply(record.offset, key, record.value.as_deref()).unwrap();
        }
        let entry = state.restores.get(topic);
        entry.is_some_and(|it| it.phase > RestorePhase::Copying)
    }
}

fn restore_in_sequence(seed: u64) {
    let runs = [Run::Usual, Run::Killed, Run::WithoutInvoices, Run::WithoutGroups];
    let [first, second] = sequence(seed, &runs, |it| !it[0].has_started);
    let third = Round {
        is_denied: false,
        invoices: Invoices::Whole,
        run: Run::Usual,
        ..second
    };
    let mut sites = Sites::with_billing();
    sites.back_up_billing();
    let (time, store) = (sites.kept_times().pop().unwrap(), sites.recorders().store.clone());
    let key = time.topics[INVOICES.name].pieces.last().unwrap().0.clone();
    let object = store.0.lock().objects[&key].clone();
    let (mut has_started, mut knows_of_lack) = (false, false);
    for round in [first, second, third] {
        match round.invoices {
            Invoices::Whole => store.0.lock().objects.insert(key.clone(), object.clone()),
            _ => store.0.lock().objects.remove(&key),
        };
        let was_open = sites.is_restored_and_open(ORDERS.name);
        if round.has_started && was_open && !std::mem::replace(&mut has_started, true) {
            sites.commit_billing(1, [Some(OWN), None]);
        }
        sites.prepare(&round);
        sites.accepts_loss = round.invoices == Invoices::Waived;
        let has_invoices = round.run != Run::WithoutInvoices;
        let mut wish = Wish::new(time.clone(), 1, "", |name| {
            [ORDERS.name, REFUNDS.name].contains(&name) || (name == INVOICES.name && has_invoices)
        });
        wish.has_groups = round.run != Run::WithoutGroups;
        let before = sites.offsets_of_billing();
        sites.start_restore(&wish);
        let is_success = sites.finish_run(&round).is_success();
        let after = sites.offsets_of_billing();
        note(format_args!("the offsets were {before:?}, and are {after:?}"));
        let are_invoices_whole = sites.judge.ledger(1, &INVOICES.partition(0)).decided_to >= 2;
        let lacks_invoices = has_invoices && !are_invoices_whole;
        let is_lacking = !sites.accepts_loss && (lacks_invoices || (!has_invoices && knows_of_lack));
        let target = if is_lacking { EARLIER } else { LAST };
        assert!(
            !has_started || after[0] == Some(OWN),
            "an offset of the group's own is replaced"
        );
        for index in usize::from(has_started)..2 {
            assert!(
                after[index] <= before[index].max(target[index]),
                "an offset is raised beyond its output"
            );
            assert!(
                !was_open || after[index] >= before[index],
                "an offset on a writable topic is set back"
            );
            if is_success && wish.has_groups && !(round.is_denied && sites.accepts_loss) {
                let lowest = if is_lacking || !has_invoices {
                    Some(0)
                } else {
                    LAST[index]
                };
                assert!(after[index] >= lowest, "a success leaves the group behind");
            }
        }
        assert!(
            is_success || round.is_denied || round.run == Run::Killed || lacks_invoices,
            "a restore fails without a cause"
        );
        let has_opened = !was_open && sites.is_restored_and_open(ORDERS.name);
        knows_of_lack |= is_lacking && (has_opened || after != before);
    }
}

/// There are 1,152 sequences.
#[test]
fn group_has_the_right_offsets_after_any_restores() {
    let simulation = Isolated::new(restore_in_sequence);
    run_seeds(100, |seed| simulation.expect_success(seed));
}
