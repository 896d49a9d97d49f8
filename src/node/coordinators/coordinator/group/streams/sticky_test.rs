//! Properties of the assignor `sticky` on random groups.

use super::super::fixture_test::{tasks, text};
use super::*;
use kavka_test_support::seeds::run_seeds;

fn member(process: usize) -> AssigneeSpec {
    AssigneeSpec {
        process_id: text(&process.to_string()),
        ..AssigneeSpec::default()
    }
}

fn random_spec(random: &mut fastrand::Rng) -> TaskSpec {
    let subtopologies = (0..random.usize(0..4)).map(|id| AssignedSubtopology {
        id: text(&id.to_string()),
        task_count: random.i32(1..12),
        is_stateful: random.bool(),
    });
    let subtopologies = subtopologies.collect();
    let processes = random.usize(1..6);
    TaskSpec {
        subtopologies,
        members: (0..random.usize(1..10))
            .map(|_| member(random.usize(..processes)))
            .collect(),
        standby_replicas: random.usize(..3),
    }
}

fn active(target: &Tasks) -> Tasks {
    target
        .iter()
        .filter(|(role, _)| *role == TaskRole::Active)
        .cloned()
        .collect()
}

/// Assigns, checks what must hold of any result, and gives the members their targets.
fn assign_and_check(spec: &mut TaskSpec) -> Vec<Tasks> {
    let targets = spec.assign();
    let processes = BTreeSet::from_iter(spec.members.iter().map(|member| &member.process_id)).len();
    let mut holders: BTreeMap<&TaskId, Vec<(TaskRole, &StrBytes)>> = BTreeMap::new();
    for (member, target) in spec.members.iter().zip(&targets) {
        for (role, task) in target {
            holders.entry(task).or_default().push((*role, &member.process_id));
        }
    }
    let mut total = 0;
    for subtopology in &spec.subtopologies {
        let standbys = spec.standby_replicas.min(processes - 1) * usize::from(subtopology.is_stateful);
        for partition in 0..subtopology.task_count {
            let subtopology = subtopology.id.clone();
            let found = &holders[&TaskId {
                subtopology,
                partition,
            }];
            assert_eq!(
                found.iter().filter(|(role, _)| *role == TaskRole::Active).count(),
                1
            );
            assert_eq!(found.len(), 1 + standbys);
            assert_eq!(
                BTreeSet::from_iter(found.iter().map(|(_, process)| process)).len(),
                found.len()
            );
            total += 1;
        }
    }
    assert_eq!(holders.len(), total);
    let share = total / targets.len();
    assert!(
        targets
            .iter()
            .all(|target| (share..=share + 1).contains(&active(target).len()))
    );
    for (member, target) in spec.members.iter_mut().zip(&targets) {
        member.assigned = Arc::new(target.iter().map(|task| (task.clone(), 0)).collect());
    }
    targets
}

#[test]
fn active_tasks_move_only_as_far_as_the_balance_needs() {
    run_seeds(300, |seed| {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut spec = random_spec(&mut random);
        let first: Vec<Tasks> = assign_and_check(&mut spec).iter().map(active).collect();
        assert_eq!(
            Vec::from_iter(assign_and_check(&mut spec).iter().map(active)),
            first
        );
        spec.members.push(member(random.usize(..7)));
        let joined: Vec<Tasks> = assign_and_check(&mut spec).iter().map(active).collect();
        assert!(
            first
                .iter()
                .zip(&joined)
                .all(|(before, after)| after.is_subset(before))
        );
        spec.members.remove(0);
        let left = assign_and_check(&mut spec);
        assert!(
            joined[1..]
                .iter()
                .zip(&left)
                .all(|(before, after)| before.is_subset(after))
        );
    });
}

#[test]
fn any_previous_state_gives_a_valid_assignment() {
    run_seeds(300, |seed| {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut spec = random_spec(&mut random);
        for member in &mut spec.members {
            // These include tasks that do not exist, and tasks that are active twice.
            for _ in 0..random.usize(..20) {
                let role = ["", "s", "w"][random.usize(..3)];
                let task = tasks(&format!("{role}{}_{}", random.u8(..5), random.i32(-1..14)))
                    .pop_first()
                    .unwrap();
                match random.bool() {
                    true => Arc::make_mut(&mut member.offsets)
                        .insert(task.1, random.i64(..))
                        .map(drop),
                    false => Arc::make_mut(&mut member.assigned).insert(task, 0).map(drop),
                };
            }
        }
        assign_and_check(&mut spec);
    });
}

fn stateful(task_count: i32, processes: &[usize], standby_replicas: usize) -> TaskSpec {
    let subtopology = AssignedSubtopology {
        id: text("0"),
        task_count,
        is_stateful: true,
    };
    TaskSpec {
        members: processes.iter().copied().map(member).collect(),
        subtopologies: vec![subtopology],
        standby_replicas,
    }
}

#[test]
fn task_of_a_lost_member_goes_to_its_standby() {
    let mut spec = stateful(4, &[0, 1, 2, 3], 1);
    let before = assign_and_check(&mut spec);
    spec.members.remove(0);
    let (_, lost) = active(&before[0]).pop_first().unwrap();
    let place = |targets: &[Tasks], role| {
        targets
            .iter()
            .position(|target| target.contains(&(role, lost.clone())))
    };
    assert_eq!(
        place(&assign_and_check(&mut spec), TaskRole::Active),
        place(&before[1..], TaskRole::Standby)
    );
}

#[test]
fn few_tasks_are_spread_over_processes_and_many_take_little_time() {
    let targets = assign_and_check(&mut stateful(2, &[0, 0, 1, 1], 0));
    assert_eq!(Vec::from_iter(targets.iter().map(Tasks::len)), [1, 0, 1, 0]);
    let processes: Vec<usize> = (0..2000).map(|member| member / 4).collect();
    assign_and_check(&mut stateful(10_000, &processes, 2));
}

#[test]
fn threads_beside_the_first_member_leave_tasks_for_other_processes() {
    let mut spec = stateful(4, &[0], 0);
    assign_and_check(&mut spec);
    spec.members.extend([0, 0, 0, 1, 1, 1, 1].map(member));
    assert_eq!(assign_and_check(&mut spec)[4..].iter().flatten().count(), 2);
}

#[test]
fn standbys_move_to_new_instances_that_have_no_active_task() {
    let mut spec = stateful(10, &Vec::from_iter(0..10), 1);
    assign_and_check(&mut spec);
    spec.members.extend((10..19).map(member));
    let targets = assign_and_check(&mut spec);
    assert!(targets.iter().all(|target| !target.is_empty()));
    assert_eq!(assign_and_check(&mut spec), targets);
}
