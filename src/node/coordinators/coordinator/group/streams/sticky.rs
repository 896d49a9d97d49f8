//! The assignor `sticky`. Pure.
//!
//! Every task is active at one member, and the members' numbers of active tasks differ by at most one. Within
//! that limit, a task goes to the first of these that has room:
//!
//! 1. the member at which it is active now;
//! 2. a member with its standby, or with its state on disk, the most advanced first;
//! 3. another member in the process of one of those, because a process shares its state, but only up to that
//!    process's share of the tasks;
//! 4. the least loaded member of the least loaded process.
//!
//! A stateful task also gets standbys, each in another process, with the same preferences. The results need
//! not equal Kafka's. Like Kafka 4.4's assignor, this one ignores racks and client tags.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use super::tasks::{TaskEpochs, TaskId, TaskOffsets, TaskRole, Tasks};
use crate::group::membership::assignor_slot::AssignorInput;
use kavka_protocol::StrBytes;

pub(crate) const ASSIGNOR_NAME: &str = "sticky";

#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct AssigneeSpec {
    pub process_id: StrBytes,
    /// The tasks that the member has now, each with its role.
    pub assigned: Arc<TaskEpochs>,
    /// For each task whose state the member has, how far that state is restored.
    pub offsets: Arc<TaskOffsets>,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct AssignedSubtopology {
    pub id: StrBytes,
    pub task_count: i32,
    pub is_stateful: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct TaskSpec {
    pub members: Vec<AssigneeSpec>,
    pub subtopologies: Vec<AssignedSubtopology>,
    pub standby_replicas: usize,
}

impl AssignorInput for TaskSpec {
    /// The target of each member, in the order of `members`.
    type Output = Vec<Tasks>;

    fn size(&self) -> usize {
        let subtopologies = self.subtopologies.iter();
        let tasks: usize = subtopologies
            .map(|subtopology| subtopology.task_count.max(0) as usize)
            .sum();
        let offsets: usize = self.members.iter().map(|member| member.offsets.len()).sum();
        self.members.len() + tasks + offsets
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

/// A member that has a task's state. The best one sorts first: by role (active first), then by restored
/// offset (highest first), then by member.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct StateRank {
    role: TaskRole,
    offset: Reverse<i64>,
    member: usize,
}

fn state_ranks(members: &[AssigneeSpec]) -> HashMap<&TaskId, Vec<StateRank>> {
    let mut ranks: HashMap<&TaskId, Vec<StateRank>> = HashMap::new();
    for (member, spec) in members.iter().enumerate() {
        let assigned = spec.assigned.keys().map(|(role, id)| (*role, id));
        // State that only lies on a disk ranks like a warm-up task: after the standbys.
        let on_disk = spec.offsets.keys().map(|id| (TaskRole::Warmup, id));
        for (role, id) in assigned.chain(on_disk) {
            let offset = Reverse(spec.offsets.get(id).copied().unwrap_or(0));
            ranks
                .entry(id)
                .or_default()
                .push(StateRank { role, offset, member });
        }
    }
    ranks
}

/// Returns the tasks, none of them placed yet. They are sorted by partition, which mixes the subtopologies.
/// So a member that has room for only some of its tasks keeps some of each subtopology.
fn placements(spec: &TaskSpec) -> Vec<TaskPlacement> {
    let ranks = state_ranks(&spec.members);
    let mut tasks = Vec::new();
    for subtopology in &spec.subtopologies {
        for partition in 0..subtopology.task_count {
            let id = TaskId {
                subtopology: subtopology.id.clone(),
                partition,
            };
            let mut ranked = ranks.get(&id).cloned().unwrap_or_default();
            ranked.sort_unstable();
            let owner = ranked.first().filter(|best| best.role == TaskRole::Active);
            tasks.push(TaskPlacement {
                id,
                is_stateful: subtopology.is_stateful,
                owner: owner.map(|rank| rank.member),
                candidates: ranked.iter().map(|rank| rank.member).collect(),
                members: Vec::new(),
            });
        }
    }
    tasks.sort_by_key(|task| task.id.partition);
    tasks
}

struct ProcessLoad {
    tasks: usize,
    /// The load and the index of each member of the process, least loaded first.
    members: BTreeSet<(usize, usize)>,
}

/// How many tasks each member and each process has been given. Processes too are named by an index.
struct Loads {
    of_member: Vec<usize>,
    /// The process of each member.
    process_of: Vec<usize>,
    processes: Vec<ProcessLoad>,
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
            for (_, member) in members {
                process_of[*member] = process;
            }
        }
        Self {
            of_member: vec![0; members.len()],
            process_of,
            order: (0..by_id.len()).map(|process| (0, process)).collect(),
            processes: by_id
                .into_values()
                .map(|members| ProcessLoad { tasks: 0, members })
                .collect(),
        }
    }

    /// The entry of a process in `order`.
    fn place_in_order(&self, process: usize) -> (usize, usize) {
        // The quotient is scaled up, so that whole numbers keep its fraction.
        const PRECISION: usize = 1 << 20;
        let ProcessLoad { tasks, members } = &self.processes[process];
        (tasks * PRECISION / members.len(), process)
    }

    fn least_loaded_in(&self, process: usize) -> Option<usize> {
        self.processes[process].members.first().map(|(_, member)| *member)
    }

    /// The least loaded member of each process, beginning with the least loaded process.
    fn least_loaded(&self) -> impl Iterator<Item = usize> {
        self.order
            .iter()
            .filter_map(|(_, process)| self.least_loaded_in(*process))
    }

    /// The least loaded member in the process of each candidate, unless that has its share of `total` tasks.
    fn neighbours(&self, candidates: &[usize], total: usize) -> impl Iterator<Item = usize> {
        let has_room = move |process: &usize| {
            let ProcessLoad { tasks, members } = &self.processes[*process];
            tasks * self.of_member.len() < total * members.len()
        };
        let processes = candidates.iter().map(|member| self.process_of[*member]);
        processes
            .filter(has_room)
            .filter_map(|process| self.least_loaded_in(process))
    }

    fn give(&mut self, task: &mut TaskPlacement, member: usize) {
        let process = self.process_of[member];
        // The sets are sorted by load, so the entries are taken out and put back with the new loads.
        self.order.remove(&self.place_in_order(process));
        let ProcessLoad { tasks, members } = &mut self.processes[process];
        members.remove(&(self.of_member[member], member));
        self.of_member[member] += 1;
        members.insert((self.of_member[member], member));
        *tasks += 1;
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
    /// Returns the first member that this preference proposes and that `accepts` allows. `total` is the
    /// number of tasks that the members will have together.
    fn choose(
        self,
        task: &TaskPlacement,
        loads: &Loads,
        total: usize,
        accepts: impl Fn(&usize) -> bool,
    ) -> Option<usize> {
        match self {
            Self::Owner => task.owner.filter(accepts),
            Self::Candidate => task.candidates.iter().copied().find(accepts),
            Self::Neighbour => loads.neighbours(&task.candidates, total).find(accepts),
            Self::LeastLoaded => loads.least_loaded().find(accepts),
        }
    }
}

fn assign_active(tasks: &mut [TaskPlacement], loads: &mut Loads) {
    // Each member gets `share` tasks, and `larger_shares` of the members get one more.
    let task_count = tasks.len();
    let share = tasks.len() / loads.of_member.len();
    let mut larger_shares = tasks.len() % loads.of_member.len();
    for preference in [
        Preference::Owner,
        Preference::Candidate,
        Preference::Neighbour,
        Preference::LeastLoaded,
    ] {
        if let Preference::LeastLoaded = preference {
            // The remaining tasks go out one subtopology after another, which spreads each over the members.
            tasks.sort_by(|one, other| one.id.cmp(&other.id));
        }
        for task in tasks.iter_mut().filter(|task| task.members.is_empty()) {
            let limit = if larger_shares > 0 { share + 1 } else { share };
            let accepts = |member: &usize| loads.of_member[*member] < limit;
            if let Some(member) = preference.choose(task, loads, task_count, accepts) {
                // A member that has its share already now uses up one of the larger shares.
                if loads.of_member[member] == share {
                    larger_shares -= 1;
                }
                loads.give(task, member);
            }
        }
    }
}

fn assign_standbys(tasks: &mut [TaskPlacement], loads: &mut Loads, wanted: usize) {
    // No standby may be in the process of the active task, or in that of another standby.
    let standbys = wanted.min(loads.processes.len() - 1);
    let stateful = tasks.iter().filter(|task| task.is_stateful).count();
    // This share counts a member's active tasks and its standbys together.
    let total = tasks.len() + stateful * standbys;
    let share = total / loads.of_member.len();
    let above_share = loads.of_member.iter().filter(|load| **load > share).count();
    let mut larger_shares = (total % loads.of_member.len()).saturating_sub(above_share);
    for preference in [
        Preference::Candidate,
        Preference::Neighbour,
        Preference::LeastLoaded,
    ] {
        for task in tasks.iter_mut().filter(|task| task.is_stateful) {
            // The 1 is the member with the active task.
            while task.members.len() < 1 + standbys {
                let limit = match preference {
                    // The processes that may take a standby can all be full.
                    Preference::LeastLoaded => usize::MAX,
                    _ => share + usize::from(larger_shares > 0),
                };
                let accepts = |member: &usize| {
                    let is_apart = |holder: &usize| loads.process_of[*holder] != loads.process_of[*member];
                    loads.of_member[*member] < limit && task.members.iter().all(is_apart)
                };
                let Some(member) = preference.choose(task, loads, total, accepts) else {
                    break;
                };
                if loads.of_member[member] == share {
                    larger_shares = larger_shares.saturating_sub(1);
                }
                loads.give(task, member);
            }
        }
    }
}

#[cfg(test)]
#[path = "sticky_test.rs"]
mod sticky_test;
