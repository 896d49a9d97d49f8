//! The parts of the trail that need hours or floods. `tests/it/security/audit_trail.rs` has real requests.

use std::fs;

use kavka_io::clock::MonotonicMs;

use super::budget::{AuditBudget, Overdrawn};
use super::recent::RecentEvents;
use super::*;

const DAY_MS: i64 = 86_400_000;

fn event(user: &str, action: &str, value: i64, at_ms: i64) -> Change {
    let mut event = login("", "", String::new(), Ok(user.to_owned()));
    (event.first_ms, event.last_ms, event.times) = (at_ms, at_ms, 1);
    event.deed.action = action.to_owned();
    event.deed.values.push(("key".to_owned(), value.to_string()));
    event
}

fn times<'a>(events: impl IntoIterator<Item = &'a Change>) -> Vec<u64> {
    events.into_iter().map(|event| event.times).collect()
}

#[test]
fn day_of_purges_takes_few_lines_whose_counts_add_up() {
    let (mut recent, mut written) = (RecentEvents::default(), Vec::new());
    for now_ms in (0..DAY_MS).step_by(30_000) {
        written.extend(recent.add(event("app", DELETE_RECORDS, now_ms, now_ms), 10_000));
        written.extend(recent.take_sums(now_ms));
    }
    let later_ms = DAY_MS + 600_000;
    written.extend(recent.take_sums(later_ms));
    assert!((24..36).contains(&written.len()), "{}", written.len());
    assert_eq!(times(&written).iter().sum::<u64>(), 2880);
    assert_eq!(written.last().unwrap().deed.values[0].1, "86370000");
    assert_eq!(
        times(&recent.add(event("app", DELETE_RECORDS, later_ms, later_ms), 10_000)),
        [1]
    );
    assert_eq!(times(recent.events().map(|it| &**it)), [1, 1, 1, 2877, 1]);
}

#[test]
fn sum_is_written_when_the_clock_is_set_back() {
    let (mut recent, mut written) = (RecentEvents::default(), Vec::new());
    for now_ms in (0..10).chain(-DAY_MS..10 - DAY_MS) {
        written.extend(recent.add(event("app", DELETE_RECORDS, 0, 3 * DAY_MS + now_ms), 10_000));
    }
    assert!(written.iter().all(|sum| sum.first_ms <= sum.last_ms));
    written.extend(recent.take_sums(DAY_MS));
    assert_eq!(times(&written).iter().sum::<u64>(), 20);
}

#[test]
fn flood_loses_no_sum_and_displaces_no_other_user() {
    let mut recent = RecentEvents::default();
    let mut written = recent.add(event("admin", "delete topic", 0, 0), 50_000);
    for number in 0..1000 {
        written.extend(recent.add(event("app", "alter configs", number / 5, number), 50_000));
    }
    written.extend(recent.take_sums(i64::MAX));
    assert_eq!((written.len(), times(&written).iter().sum::<u64>()), (801, 1001));
    let kept = Vec::from_iter(recent.events());
    assert!(kept.len() < 60 && kept[0].actor.user == "admin");
    assert_eq!(recent.complete_since_ms + 1, kept[1].first_ms);
}

#[test]
fn budgets_leave_room_for_changes_and_for_quiet_users_and_come_back() {
    let mut budget = AuditBudget::new(3200, 12_800);
    let mut flood = |user: &str, eighths, now_ms| {
        (0..)
            .find_map(|count| Some((count, budget.spend(user, 1, eighths, now_ms).err()?)))
            .unwrap()
    };
    assert_eq!(flood("a", 4, MonotonicMs::at(0)), (1600, Overdrawn::User));
    assert_eq!(flood("a", 8, MonotonicMs::at(0)), (1600, Overdrawn::User));
    assert_eq!(
        [
            flood("b", 8, MonotonicMs::at(0)).0,
            flood("c", 8, MonotonicMs::at(0)).0
        ],
        [3200; 2]
    );
    assert_eq!(flood("quiet", 4, MonotonicMs::at(0)), (100, Overdrawn::Node));
    let by_many: i32 = (0..100)
        .map(|user| flood(&user.to_string(), 8, MonotonicMs::at(0)).0)
        .sum();
    assert_eq!(by_many, 3100);
    assert_eq!(
        flood("a", 8, MonotonicMs::at(DAY_MS / 2)),
        (1600, Overdrawn::User)
    );
}

#[test]
fn rotation_keeps_the_newest_lines_whole_and_in_eight_files() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("audit").display().to_string();
    let read = |ending: &str| fs::read_to_string(path.clone() + ending).unwrap();
    for number in 10..40 {
        file::append(&path, &format!("{number}\n"), 7).unwrap();
    }
    assert_eq!(fs::read_dir(&folder).unwrap().count(), 8);
    assert_eq!([".7", ".1", ""].map(read), ["24\n25\n", "36\n37\n", "38\n39\n"]);
    fs::write(&path, "4").unwrap();
    file::append(&path, "41\n", 7).unwrap();
    assert_eq!(read(""), "4\n41\n");
}

#[test]
fn sums_hide_no_partition_no_deletion_of_all_and_no_step_back() {
    let mut recent = RecentEvents::default();
    let mut delete = |partition: i32, value: &str| {
        let mut event = event("app", DELETE_RECORDS, 0, 0);
        event.deed.values = vec![(partition.to_string(), value.to_owned())];
        recent.add(event, 100_000)
    };
    for partition in 0..12 {
        assert_eq!(times(&delete(partition, "before 1")), [1]);
    }
    let at_once = (24..120).flat_map(|step| delete(step % 12, &format!("before {step}")));
    assert_eq!(at_once.count(), 2);
    let written = delete(0, "before 0");
    assert_eq!((times(&written), written[0].deed.values.len()), (vec![94, 1], 12));
    (0..9).for_each(|_| drop(delete(0, "before 0")));
    assert_eq!(times(&delete(0, "all")), [7, 1]);
    (0..9).for_each(|_| drop(delete(0, "all")));
    assert_eq!(times(&delete(0, "before 0")), [7, 1]);
}

#[test]
fn changes_that_may_change_nothing_displace_no_deletion() {
    let (mut recent, mut budget) = (RecentEvents::default(), AuditBudget::new(100, 1000));
    let deletion = event("app", "delete topic", 0, 0);
    recent.add(deletion.clone(), 50_000);
    for number in 1..200 {
        let idle = event("app", "alter configs", number, number);
        let _ = budget.spend("app", 1, eighths_for(&idle), MonotonicMs::at(0));
        recent.add(idle, 50_000);
    }
    assert_eq!(**recent.events().next().unwrap(), deletion);
    assert_eq!(
        budget.spend("app", 1, eighths_for(&deletion), MonotonicMs::at(0)),
        Ok(())
    );
}

#[test]
fn values_that_are_left_out_are_not_built() {
    let mut built = 0;
    let kept = bounded_values(&mut (0..1000).map(|_| {
        built += 1;
        Default::default()
    }));
    assert_eq!((built, &*kept[200].1), (200, "800"));
}

#[test]
fn refusals_of_many_users_displace_no_real_change() {
    let mut recent = RecentEvents::default();
    for number in 0..80 {
        recent.add(event("admin", "alter configs", number, number), 100_000);
    }
    for number in 0..1000 {
        let mut denied = event(&number.to_string(), "delete topic", 0, 100 + number);
        denied.outcome = ChangeOutcome::Denied;
        recent.add(denied, 100_000);
    }
    let (real, refused): (Vec<_>, Vec<_>) = recent.events().partition(|it| it.actor.user == "admin");
    assert!(real.len() == 80 && (10..30).contains(&refused.len()));
}

#[test]
fn adaptive_throttle_is_summed_up_but_hides_no_other_change() {
    const RATE: &str = "leader.replication.throttled.rate";
    let change = |connection, values: &[(&str, &str)]| {
        let mut event = event("admin", "alter configs", 0, 0);
        (event.connection, event.deed.request) = (connection, "IncrementalAlterConfigs".to_owned());
        event.deed.values = Vec::from_iter(values.iter().map(|it| (it.0.to_owned(), it.1.to_owned())));
        event
    };
    let mut recent = RecentEvents::default();
    for rate in (5000..6000).chain([1, 5500]) {
        recent.add(change(1, &[(RATE, &rate.to_string())]), 100_000);
    }
    assert_eq!(times(recent.events().map(|it| &**it)), [1, 1, 1, 999]);
    let sum = recent.events().last().unwrap();
    assert_eq!(sum.deed.values[0].1, "5500 (between 1 and 5999)");
    assert_eq!(times(&recent.add(change(2, &[(RATE, "7")]), 100_000)), [1]);
    for hours in 0..10 {
        let disguised = change(1, &[(RATE, "5500"), ("log.retention.ms", &hours.to_string())]);
        assert_eq!(times(&recent.add(disguised, 100_000)), [1]);
    }
    let all = change(1, &[("leader.replication.throttled.replicas", "*")]);
    assert_eq!(times(&recent.add(all, 100_000)), [1]);
    for connection in 3..1000 {
        recent.add(change(connection, &[(RATE, "7")]), 100_000);
    }
    let others = recent.events().filter(|it| !it.deed.only_adjusts_moves());
    assert_eq!(others.count(), 11);
}
