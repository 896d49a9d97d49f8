//! Tries all short sequences of promotions, failures and an operator's steps, and judges the offsets of one
//! group by what the manual promises. `backup/sequences.rs` does the same for restores.
//!
//! The group reads `orders` and `refunds`, and writes `invoices`. A sequence has two runs, each under any
//! conditions, and then those that bring the group to its last offsets. The seed is the number of the
//! sequence, and also chooses the moment of a kill.

use super::super::setup::pick;
use super::super::workloads::admin::Topic;
use super::super::workloads::offsets::OFFSETS;
use super::super::workloads::transactions::INPUT;
use super::FORTH;
use super::applications::{create, delete, produce_plainly};
use super::faults::Fault;
use super::output::Output;
use super::rights::lift_denials;
use super::sites::{SiteId, Sites, one_node};
use crate::isolation::{Isolated, note};
use kavka_cluster_client::mirror_state::{Phase, STATE_TOPIC};
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_test_support::seeds::run_seeds;

const fn topic(name: &'static str) -> Topic {
    Topic { name, ..INPUT }
}

pub const ORDERS: Topic = topic("orders");
pub const REFUNDS: Topic = topic("refunds");
pub const INVOICES: Topic = topic("invoices");
const DRILLED: Topic = topic("drilled");
const BILLING: &str = "billing";
/// The application commits this on `orders` when it starts. It commits nothing on `refunds`.
pub const OWN: i64 = 4;

/// The group's offsets on `orders` and `refunds`.
pub type Offsets = [Option<i64>; 2];

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Invoices {
    Whole,
    Lacking,
    /// They are lacking, and the operator has said that they can do without them.
    Waived,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Run {
    /// A forced promotion of the group's input, or a restore of all.
    Usual,
    Killed,
    Planned,
    WithoutInvoices,
    WithoutGroups,
}

#[derive(Debug, Clone, Copy)]
pub struct Round {
    pub is_denied: bool,
    pub invoices: Invoices,
    pub has_started: bool,
    pub run: Run,
}

/// Neighbouring seeds get unlike sequences, so that a few are a fair sample.
pub fn sequence(seed: u64, runs: &[Run], is_possible: fn(&[Round; 2]) -> bool) -> [Round; 2] {
    let mut rounds = Vec::new();
    for invoices in [Invoices::Whole, Invoices::Lacking, Invoices::Waived] {
        for (is_denied, has_started) in [(false, false), (true, false), (false, true), (true, true)] {
            rounds.extend(runs.iter().map(|&run| Round {
                is_denied,
                invoices,
                has_started,
                run,
            }));
        }
    }
    let pairs = rounds
        .iter()
        .flat_map(|first| rounds.iter().map(|second| [*first, *second]));
    let all = Vec::from_iter(pairs.filter(|it| it[0].has_started <= it[1].has_started && is_possible(it)));
    all[seed as usize * 397 % all.len()]
}

impl Sites {
    /// The source has 4 orders, 2 refunds and an invoice.
    pub fn with_billing() -> Self {
        let mut sites = Self::start_with(2, vec![Fault::Denial], one_node);
        for (topic, count) in [(ORDERS, 4), (REFUNDS, 2), (INVOICES, 1), (DRILLED, 0)] {
            sites.complete(0, "a topic is created", async move |mut admin| {
                create(&mut admin, topic).await
            });
            (0..count).for_each(|_| sites.add_record(topic));
        }
        sites
    }

    pub fn add_record(&mut self, topic: Topic) {
        self.complete(0, "a record is written", async move |mut client| {
            while produce_plainly(&mut client, &topic.partition(0)).await != ErrorCode::None {}
        });
    }

    pub fn commit_billing(&mut self, site: SiteId, offsets: Offsets) {
        for (topic, offset) in [ORDERS, REFUNDS].into_iter().zip(offsets) {
            if let Some(offset) = offset {
                self.commit(site, BILLING, topic, offset);
            }
        }
    }

    pub fn offsets_of_billing(&self) -> Offsets {
        [ORDERS, REFUNDS].map(|topic| Some(self.judge.commits(1, BILLING, topic).first()?.0))
    }

    pub fn prepare(&mut self, round: &Round) {
        note(format_args!("{round:?}"));
        match round.is_denied {
            true => self.deny_group(FORTH, BILLING),
            false => self.complete(1, "the denials are lifted", lift_denials),
        }
        self.run_for(30);
    }

    /// Waits for the command, or kills it after some of its writes. A commit may arrive after a kill.
    pub fn finish_run(&mut self, round: &Round) -> Output {
        let host = FORTH.command_host();
        if round.run != Run::Killed {
            return self.await_command(host);
        }
        let written = |sites: &Self| -> i64 {
            let logs = [TopicPartition::new(STATE_TOPIC, 0), OFFSETS.partition(0)];
            logs.iter().map(|it| sites.judge.ledger(1, it).decided_to).sum()
        };
        let (before, count) = (written(self), fastrand::i64(1..pick(&[4, 12, 24])));
        while written(self) < before + count && !self.has_ended(host) {
            self.run_for(1);
        }
        let output = self.end_program(host);
        self.run_for(60);
        output
    }

    /// A drill on another topic lets the copier commit an offset that is not safe.
    fn copy_billing(&mut self, is_ahead: bool) {
        self.commit_billing(0, [Some(2), Some(1)]);
        self.links.push(FORTH);
        self.run_until("the offsets are copied", |sites| {
            let mut outputs = sites.judge.sites[1].state.outputs.values();
            sites.offsets_of_billing() == [Some(2), Some(1)]
                && outputs.all(|it| it.copies.values().all(Option::is_some))
        });
        if is_ahead {
            assert!(self.attempt_promotion(FORTH, DRILLED.name, true).is_success());
            self.add_record(DRILLED);
            self.commit_billing(0, [Some(3), None]);
            self.run_until("the offset is copied", |it| it.offsets_of_billing()[0] == Some(3));
        }
        self.links.clear();
        for host in FORTH.copier_hosts() {
            self.end_program(host);
        }
    }

    fn is_input_open(&self) -> bool {
        let phase = self.judge.phase(1, ORDERS.name);
        matches!(phase, Some(Phase::Opening { .. } | Phase::Promoted { .. }))
    }
}

/// What the manual lets the operator expect, after the runs so far.
#[derive(Default)]
struct Expectation {
    /// The offsets whose output is copied if the invoices are whole.
    last: Offsets,
    /// The target of the run that has opened the topics.
    first_target: Offsets,
    /// True if the last run has told the operator that the group may start.
    may_start: bool,
    /// Whether it was told so, once it has started.
    was_allowed: Option<bool>,
}

impl Expectation {
    fn judge(&self, round: &Round, target: Offsets, [before, after]: [Offsets; 2], is_success: bool) {
        let first_judged = usize::from(round.has_started);
        assert!(
            !round.has_started || after[0] == Some(OWN),
            "an offset of the group's own is replaced"
        );
        assert!(
            self.was_allowed != Some(true) || after[1] >= before[1],
            "a group that has started is set back"
        );
        // A planned promotion sets no group back that an earlier one has placed.
        let is_final = is_success && (round.run != Run::Planned || round.invoices != Invoices::Lacking);
        for index in first_judged..2 {
            let (found, target) = (after[index], target[index]);
            assert!(
                found <= before[index].max(target),
                "an offset is raised beyond its output"
            );
            let allowed = match self.was_allowed {
                Some(true) => target.max(before[index]),
                Some(false) => target.max(self.first_target[index]),
                None => target,
            };
            assert!(!is_final || found <= allowed, "a success leaves the group ahead");
            assert!(
                !is_final || round.is_denied || found >= target,
                "a success leaves the group behind"
            );
        }
    }
}

fn promote_in_sequence(seed: u64) {
    // A deleted copy does not come back.
    let is_possible =
        |it: &[Round; 2]| it[0].invoices == Invoices::Whole || it[1].invoices != Invoices::Whole;
    let [first, second] = sequence(seed, &[Run::Usual, Run::Killed, Run::Planned], is_possible);
    let third = Round {
        is_denied: false,
        run: Run::Usual,
        ..second
    };
    let waiver = Round {
        invoices: Invoices::Waived,
        ..third
    };
    let waiver = (third.invoices == Invoices::Lacking).then_some(waiver);
    let (mut sites, mut expectation) = (Sites::with_billing(), Expectation::default());
    sites.copy_billing(fastrand::bool());
    let at_source = sites.offsets_of_billing();
    for round in [first, second, third].into_iter().chain(waiver) {
        if round.invoices != Invoices::Whole && sites.topic_id(1, INVOICES.name).is_some() {
            sites.complete(1, "a copy is deleted", async |mut admin| {
                delete(&mut admin, INVOICES).await
            });
        }
        if round.has_started && expectation.was_allowed.is_none() {
            expectation.was_allowed = Some(expectation.may_start);
            sites.commit_billing(1, [Some(OWN), None]);
        }
        sites.prepare(&round);
        sites.excluded_topic = (round.invoices == Invoices::Waived).then_some(INVOICES.name);
        let (is_forced, was_open) = (round.run != Run::Planned, sites.is_input_open());
        if !was_open {
            expectation.last = if is_forced { [Some(2), Some(1)] } else { at_source };
        }
        // The source is still there for a planned promotion, so it loses no output.
        let is_lacking = round.invoices == Invoices::Lacking && (is_forced || was_open);
        let target = if is_lacking {
            [Some(0); 2]
        } else {
            expectation.last
        };
        if !was_open {
            expectation.first_target = target;
        }
        let before = sites.offsets_of_billing();
        sites.start_promotion(FORTH, "orders,refunds", is_forced);
        let output = sites.finish_run(&round);
        let offsets = [before, sites.offsets_of_billing()];
        note(format_args!("the offsets were and are {offsets:?}"));
        expectation.judge(&round, target, offsets, output.is_success());
        assert!(
            output.is_success() || round.is_denied || round.run != Run::Usual,
            "a promotion fails without a cause"
        );
        expectation.may_start = output.is_success();
    }
}

/// There are 756 sequences.
#[test]
fn group_has_the_right_offsets_after_any_promotions() {
    let simulation = Isolated::new(promote_in_sequence);
    run_seeds(100, |seed| simulation.expect_success(seed));
}
