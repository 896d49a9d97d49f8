//! The assignor `sticky`. Pure.
//!
//! Every task is active at one member, and the members' numbers of active tasks differ by at most one. Within
//! that share a task goes to the first of these that has room:
//!
//! 1. the member at which it is active now;
//! 2. a member with its standby, or with its state on disk, the most advanced first;
//! 3. another member in the process of one of those, because a process shares its state;
//! 4. the least loaded member of the least loaded process.
//!
//! A stateful task also gets standbys, each in another process, with the same preferences. The results need
//! not equal Kafka's. Like Kafka 4.4's assignor, this one ignores racks and client tags.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use super::tasks::{TaskEpochs, TaskId, TaskOffsets, TaskRole, Tasks};
use crate::coordinator::group::membership::assignor_slot::AssignorInput;
use crate::protocol::StrBytes;
use crate::stable_sort::StableSort;

pub const ASSIGNOR_NAME: &str = "sticky";

#[derive(Debug, Clone, PartialEq, Default)]
pub struct AssigneeSpec {
    pub process_id: StrBytes,
    /// The tasks that the member has now, each with its role.
    pub assigned: Arc<TaskEpochs>,
    /// For each task whose state the member has, how far that state is restored.
    pub offsets: Arc<TaskOffsets>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct AssignedSubtopology {
    pub id: StrBytes,
    pub task_count: i32,
    pub is_stateful: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub struct TaskSpec {
    pub members: Vec<AssigneeSpec>,
    pub subtopologies: Vec<AssignedSubtopology>,
    pub standby_replicas: usize,
}

impl AssignorInput for TaskSpec {
    /// The target of each member, in the order of `members`.
    type Output = Vec<Tasks>;

    fn size(&self) -> usize {
        let tasks = self
            .subtopologies
            .iter()
            .map(|subtopology| subtopology.task_count.max(0) as usize);
        tasks
            .chain(self.members.iter().map(|member| 1 + member.offsets.len()))
            .sum()
    }

    fn assign(&self) -> Vec<Tasks> {
        if self.members.is_empty() {
            return Vec::new();
        }
        let (mut tasks, mut loads) = (placements(self), Loads::new(&self.members));
        assign_active(&mut tasks, &mut loads);
        assign_standbys(&mut tasks, &mut loads, self.standby_replicas);
        let mut targets = vec![Tasks::new(); self.members.len()];
        for task in tasks {
            for (index, member) in task.members.into_iter().enumerate() {
                let role = if index == 0 {
                    TaskRole::Active
                } else {
                    TaskRole::Standby
                };
                targets[member].insert((role, task.id.clone()));
            }
        }
        targets
    }
}

/// One task. Members are named by their index.
struct TaskPlacement {
    id: TaskId,
    is_stateful: bool,
    /// The member at which the task is active now.
    owner: Option<usize>,
    /// The members that have the task's state, the best first.
    candidates: Vec<usize>,
    /// Where the task goes: first the active one, then its standbys.
    members: Vec<usize>,
}

/// Returns the tasks by partition, so that a member that must give some up keeps some of each subtopology.
fn placements(spec: &TaskSpec) -> Vec<TaskPlacement> {
    let mut known: HashMap<&TaskId, Vec<_>> = HashMap::new();
    for (index, member) in spec.members.iter().enumerate() {
        let offset_of = |id: &TaskId| Reverse(member.offsets.get(id).copied().unwrap_or(0));
        let assigned = member.assigned.keys().map(|(role, id)| (*role, id));
        // State that only lies on a disk ranks like a warm-up task: after the standbys.
        for (role, id) in assigned.chain(member.offsets.keys().map(|id| (TaskRole::Warmup, id))) {
            known.entry(id).or_default().push((role, offset_of(id), index));
        }
    }
    let mut tasks = Vec::new();
    for subtopology in &spec.subtopologies {
        for partition in 0..subtopology.task_count {
            let id = TaskId {
                subtopology: subtopology.id.clone(),
                partition,
            };
            let mut ranked = known.get(&id).cloned().unwrap_or_default();
            // The order is by role (active first), then by restored offset (highest first), then by member.
            ranked.sort_unstable();
            let owner = ranked.first().filter(|(role, ..)| *role == TaskRole::Active);
            tasks.push(TaskPlacement {
                id,
                is_stateful: subtopology.is_stateful,
                owner: owner.map(|(.., member)| *member),
                candidates: ranked.iter().map(|(.., member)| *member).collect(),
                members: Vec::new(),
            });
        }
    }
    tasks.stable_sort_by_key(|task| task.id.partition);
    tasks
}

/// How many tasks each member and each process has been given.
struct Loads {
    of_member: Vec<usize>,
    process_of: Vec<usize>,
    /// For each process: its load, and the load and the index of each of its members, least loaded first.
    processes: Vec<(usize, BTreeSet<(usize, usize)>)>,
    /// The load per member and the index of each process, least loaded first.
    order: BTreeSet<(usize, usize)>,
}

impl Loads {
    fn new(members: &[AssigneeSpec]) -> Self {
        let mut by_id: BTreeMap<&StrBytes, BTreeSet<(usize, usize)>> = BTreeMap::new();
        for (index, member) in members.iter().enumerate() {
            by_id.entry(&member.process_id).or_default().insert((0, index));
        }
        let mut process_of = vec![0; members.len()];
        for (process, members) in by_id.values().enumerate() {
            members
                .iter()
                .for_each(|(_, member)| process_of[*member] = process);
        }
        Self {
            of_member: vec![0; members.len()],
            process_of,
            order: (0..by_id.len()).map(|process| (0, process)).collect(),
            processes: by_id.into_values().map(|members| (0, members)).collect(),
        }
    }

    fn place_in_order(&self, process: usize) -> (usize, usize) {
        // The quotient is scaled up, so that whole numbers keep its fraction.
        const PRECISION: usize = 1 << 20;
        let (load, members) = &self.processes[process];
        (load * PRECISION / members.len(), process)
    }

    fn least_loaded_in(&self, process: usize) -> Option<usize> {
        self.processes[process].1.first().map(|(_, member)| *member)
    }

    /// The least loaded member of each process, beginning with the least loaded process.
    fn least_loaded(&self) -> impl Iterator<Item = usize> {
        self.order
            .iter()
            .filter_map(|(_, process)| self.least_loaded_in(*process))
    }

    /// The least loaded member in the process of each candidate.
    fn neighbours(&self, candidates: &[usize]) -> impl Iterator<Item = usize> {
        candidates
            .iter()
            .filter_map(|member| self.least_loaded_in(self.process_of[*member]))
    }

    fn give(&mut self, task: &mut TaskPlacement, member: usize) {
        let process = self.process_of[member];
        self.order.remove(&self.place_in_order(process));
        let (load, members) = &mut self.processes[process];
        members.remove(&(self.of_member[member], member));
        self.of_member[member] += 1;
        members.insert((self.of_member[member], member));
        *load += 1;
        self.order.insert(self.place_in_order(process));
        task.members.push(member);
    }
}

/// The four choices of the header, in their order.
#[derive(Clone, Copy)]
enum Preference {
    Owner,
    Candidate,
    Neighbour,
    LeastLoaded,
}

impl Preference {
    /// Returns the first member that this preference proposes and that `accepts` allows.
    fn choose(self, task: &TaskPlacement, loads: &Loads, accepts: impl Fn(&usize) -> bool) -> Option<usize> {
        match self {
            Self::Owner => task.owner.filter(accepts),
            Self::Candidate => task.candidates.iter().copied().find(accepts),
            Self::Neighbour => loads.neighbours(&task.candidates).find(accepts),
            Self::LeastLoaded => loads.least_loaded().find(accepts),
        }
    }
}

fn assign_active(tasks: &mut [TaskPlacement], loads: &mut Loads) {
    let share = tasks.len() / loads.of_member.len();
    // So many members get one task more than the share.
    let mut larger_shares = tasks.len() % loads.of_member.len();
    for preference in [
        Preference::Owner,
        Preference::Candidate,
        Preference::Neighbour,
        Preference::LeastLoaded,
    ] {
        if let Preference::LeastLoaded = preference {
            // Handing them out in this order spreads each subtopology over the members.
            tasks.stable_sort_by(|one, other| one.id.cmp(&other.id));
        }
        for task in tasks.iter_mut().filter(|task| task.members.is_empty()) {
            let limit = share + usize::from(larger_shares > 0);
            if let Some(member) = preference.choose(task, loads, |member| loads.of_member[*member] < limit) {
                // A member that has its share already now uses up one of the larger shares.
                larger_shares -= usize::from(loads.of_member[member] == share);
                loads.give(task, member);
            }
        }
    }
}

fn assign_standbys(tasks: &mut [TaskPlacement], loads: &mut Loads, wanted: usize) {
    let standbys = wanted.min(loads.processes.len() - 1);
    let stateful = tasks.iter().filter(|task| task.is_stateful).count();
    let share = (tasks.len() + stateful * standbys).div_ceil(loads.of_member.len());
    // The last preference has no limit, because the processes that may take a standby can all be full.
    let limits = [
        (Preference::Candidate, share),
        (Preference::Neighbour, share),
        (Preference::LeastLoaded, usize::MAX),
    ];
    for (preference, limit) in limits {
        for task in tasks.iter_mut().filter(|task| task.is_stateful) {
            while task.members.len() <= standbys {
                let accepts = |member: &usize| {
                    let is_apart = |holder: &usize| loads.process_of[*holder] != loads.process_of[*member];
                    loads.of_member[*member] < limit && task.members.iter().all(is_apart)
                };
                let Some(member) = preference.choose(task, loads, accepts) else {
                    break;
                };
                loads.give(task, member);
            }
        }
    }
}

#[cfg(test)]
#[path = "sticky_test.rs"]
mod sticky_test;
