//! The tasks of a streams group, and the roles in which a member runs them. Pure.

use std::collections::{BTreeMap, BTreeSet};

use crate::group::owned;
use kavka_protocol::StrBytes;

/// A task processes one partition number of all topics that its subtopology reads.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TaskId {
    pub subtopology: StrBytes,
    pub partition: i32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TaskRole {
    Active,
    /// The member keeps a copy of the task's state.
    Standby,
    /// The member restores the state before the task moves to it. As in Kafka 4.4, no target assignment
    /// uses this role, but records and requests have a place for it.
    Warmup,
}

impl TaskRole {
    pub const ALL: [TaskRole; 3] = [TaskRole::Active, TaskRole::Standby, TaskRole::Warmup];
}

pub type Task = (TaskRole, TaskId);
pub type Tasks = BTreeSet<Task>;
/// An active task has the epoch in which its member got it. The others have 0.
pub type TaskEpochs = BTreeMap<Task, i32>;
/// For each task, the sum of the offsets of its changelogs.
pub(crate) type TaskOffsets = BTreeMap<TaskId, i64>;

/// The tasks in one entry of a request or a record.
pub(crate) fn tasks_of<'a>(
    role: TaskRole,
    subtopology: &StrBytes,
    partitions: &'a [i32],
) -> impl Iterator<Item = Task> + use<'a> {
    // The id is copied, so that a stored task does not keep the request's buffer alive.
    let subtopology = owned(subtopology);
    partitions.iter().map(move |&partition| {
        let subtopology = subtopology.clone();
        (
            role,
            TaskId {
                subtopology,
                partition,
            },
        )
    })
}

/// Makes an entry for each subtopology that has tasks in this role. `tasks` must be sorted.
pub(crate) fn by_subtopology<'a, T>(
    tasks: impl IntoIterator<Item = &'a Task>,
    role: TaskRole,
    entry: impl Fn(StrBytes, Vec<i32>) -> T,
) -> Vec<T> {
    let mut grouped: Vec<(&StrBytes, Vec<i32>)> = Vec::new();
    for (_, task) in tasks.into_iter().filter(|(found, _)| *found == role) {
        match grouped.last_mut() {
            Some((last, partitions)) if **last == task.subtopology => partitions.push(task.partition),
            _ => grouped.push((&task.subtopology, vec![task.partition])),
        }
    }
    grouped
        .into_iter()
        .map(|(id, partitions)| entry(id.clone(), partitions))
        .collect()
}
