//! What clients do during a run. A workload brings its own topics, clients and verdict.
//!
//! Every partition, whoever writes it, is also judged by `invariants`.

pub mod admin;
pub mod changing_tiers;
pub mod changing_topic;
pub mod client;
pub mod cold_reads;
mod fetch_sessions;
mod group_lives;
pub mod group_members;
mod group_protocols;
mod growing_topic;
pub mod log_dirs;
mod maintenance;
pub mod offsets;
pub mod operator;
pub mod producers;
mod protected_topic;
mod quotas;
pub mod reading;
pub mod recreated_topic;
mod share_groups;
pub mod transactions;
pub mod transfers;
mod workers;

use std::cell::Cell;
use std::rc::Rc;

use super::setup::{Hazard, Setup};
use super::world::World;
use crate::kinds::{Kind, is_required, kinds, note_struck};
use admin::Topic;

pub trait Workload {
    /// Several workloads may name the same topic.
    fn topics(&self) -> Vec<Topic>;
    /// A feature without which the clients are refused.
    fn needed_feature(&self) -> Option<&'static str> {
        None
    }
    /// Runs before any client starts.
    fn prepare(&self, _world: &mut World) {}
    /// Starts the clients.
    fn start(&self, world: &World, activities: &mut Activities);
    /// Judges what the clients saw, after they have ended and the cluster has recovered.
    fn judge(&self, _world: &mut World) {}
    /// Runs after the replicas have been compared, so it may make records go.
    fn conclude(&self, _world: &mut World) {}
}

kinds! {
    /// The workloads from which a run without tiered storage draws.
    pub enum WorkloadKind {
        Plain,
        MixedAcks,
        Compacted,
        ChangingTopic,
        OffsetCommits,
        GroupMembers,
        ShareGroup,
        Transactions,
    }
}

impl WorkloadKind {
    fn create(self) -> Box<dyn Workload> {
        note_struck(self);
        match self {
            Self::Plain => Box::new(producers::Plain),
            Self::MixedAcks => Box::new(producers::MixedAcks),
            Self::Compacted => Box::new(producers::Compacted),
            Self::ChangingTopic => Box::new(changing_topic::ChangingTopic),
            Self::OffsetCommits => Box::new(offsets::OffsetCommits),
            Self::GroupMembers => Box::new(group_members::GroupMembers),
            Self::ShareGroup => Box::new(share_groups::ShareGroup::default()),
            Self::Transactions => Box::new(transactions::Transactions::default()),
        }
    }
}

/// Each run has only some of the workloads, which keeps it cheap. A run with tiered storage
/// always has `ColdReads`, whose consumers read the old records of the tiered topic.
pub fn choose(setup: &Setup) -> Vec<Box<dyn Workload>> {
    let mut chosen = choose_with_lasting_topics(setup.tiers.is_some());
    if fastrand::u8(..4) == 0 {
        chosen.push(Box::new(recreated_topic::RecreatedTopic));
    }
    chosen
}

/// Each run with this choice has changing settings, a topic that is deleted while it is in use, one that is
/// protected, one that grows under a group, brokers in maintenance, and changing quotas.
pub fn choose_with_administrator(_: &Setup) -> Vec<Box<dyn Workload>> {
    vec![
        Box::new(changing_topic::ChangingTopic),
        Box::new(recreated_topic::RecreatedTopic),
        Box::new(protected_topic::ProtectedTopic),
        Box::new(growing_topic::GrowingTopic),
        Box::new(maintenance::Maintenance),
        Box::new(quotas::Quotas),
    ]
}

/// Each run with this choice has consumers with fetch sessions.
pub fn choose_fetch_sessions(_: &Setup) -> Vec<Box<dyn Workload>> {
    vec![
        Box::new(fetch_sessions::FetchSessions),
        Box::new(transactions::Transactions::default()),
    ]
}

/// An operator, and the clients that the run's hazard strikes, or else the usual ones.
pub fn choose_with_operator(setup: &Setup) -> Vec<Box<dyn Workload>> {
    let operator = operator::Operator::default();
    let mut chosen: Vec<Box<dyn Workload>> = match setup.hazard {
        Some(Hazard::LostMarker) => vec![Box::new(transfers::Transfers::new(operator.commands()))],
        Some(Hazard::DamagedOnlyCopy) => vec![Box::new(operator::OnlyCopies)],
        None => choose_with_lasting_topics(setup.tiers.is_some()),
    };
    chosen.insert(0, Box::new(operator));
    chosen
}

fn choose_with_lasting_topics(has_tiers: bool) -> Vec<Box<dyn Workload>> {
    if has_tiers {
        let mut some: Vec<Box<dyn Workload>> = vec![Box::new(cold_reads::ColdReads)];
        match fastrand::u8(..4) {
            0 => some.push(Box::new(share_groups::ShareGroup::default())),
            1 | 2 => some.push(Box::new(transactions::Transactions::default())),
            _ => {}
        }
        return some;
    }
    let mut kinds = WorkloadKind::ALL.to_vec();
    kinds.retain(|kind| is_required(*kind));
    if kinds.is_empty() {
        kinds = WorkloadKind::ALL.to_vec();
        fastrand::shuffle(&mut kinds);
        kinds.truncate(fastrand::usize(1..=3));
    }
    kinds.into_iter().map(WorkloadKind::create).collect()
}

/// Tells one client when to end, and counts its successes.
pub struct Activity {
    name: &'static str,
    successes: Cell<u64>,
    must_end: Cell<bool>,
    has_ended: Cell<bool>,
}

impl Activity {
    pub fn goes_on(&self) -> bool {
        !self.must_end.get()
    }

    pub fn count_success(&self) {
        self.successes.set(self.successes.get() + 1);
    }
}

#[derive(Default)]
pub struct Activities(Vec<Rc<Activity>>);

impl Activities {
    pub fn spawn(
        &mut self,
        world: &World,
        name: &'static str,
        run: impl AsyncFnOnce(client::Client, &Activity) + 'static,
    ) {
        let activity = Rc::new(Activity {
            name,
            successes: Cell::new(0),
            must_end: Cell::new(false),
            has_ended: Cell::new(false),
        });
        self.0.push(activity.clone());
        world.spawn(async move |client| {
            run(client, &activity).await;
            activity.has_ended.set(true);
        });
    }

    /// Tells these clients to end before the others.
    pub fn dismiss(&self, names: &[&str]) {
        let named = self.0.iter().filter(|activity| names.contains(&activity.name));
        named.for_each(|activity| activity.must_end.set(true));
    }

    /// Demands one more success of each client that goes on.
    pub fn await_successes(&self, world: &mut World) {
        let before = Vec::from_iter(self.0.iter().map(|activity| activity.successes.get()));
        for (activity, before) in self.0.iter().zip(before) {
            world.run_until(&format!("{} succeeds", activity.name), |_| {
                activity.successes.get() > before || !activity.goes_on()
            });
        }
    }

    /// Ends the clients, after one more success of each.
    pub fn finish(self, world: &mut World) {
        self.await_successes(world);
        self.0.iter().for_each(|activity| activity.must_end.set(true));
        for activity in &self.0 {
            world.run_until(&format!("{} has ended", activity.name), |_| {
                activity.has_ended.get()
            });
            crate::isolation::note(format_args!(
                "{}: {} successes",
                activity.name,
                activity.successes.get()
            ));
        }
    }
}
