use super::*;

fn error(is_transient: bool) -> RefusalKind {
    RefusalKind::Error {
        request: "Produce".to_owned(),
        code: 10,
        is_transient,
    }
}

fn add(counts: &mut RefusalCounts, kind: &RefusalKind, topic: &str, throttle_ms: u32, now_ms: i64) {
    let refusal = Refusal {
        kind: kind.clone(),
        user: None,
        subject: Some(Subject::Topic(topic.to_owned())),
    };
    counts.add(refusal, Example::default(), throttle_ms, MonotonicMs::at(now_ms));
}

/// The topics that are shown. A refusal of any subject is "*".
fn shown(counts: &RefusalCounts, now_ms: i64) -> Vec<&str> {
    let topics = counts
        .repeated(MonotonicMs::at(now_ms))
        .map(|(refusal, ..)| match &refusal.subject {
            Some(Subject::Topic(topic)) => topic,
            _ => "*",
        });
    topics.collect()
}

fn is_shown(kind: RefusalKind, throttle_ms: u32, times_ms: impl Iterator<Item = i64>, now_ms: i64) -> bool {
    let mut counts = RefusalCounts::default();
    times_ms.for_each(|time_ms| add(&mut counts, &kind, "t", throttle_ms, time_ms));
    shown(&counts, now_ms) == ["t"]
}

#[test]
fn error_is_shown_from_its_third_time_on_and_goes_after_two_minutes() {
    assert!(!is_shown(error(false), 0, 0..2, 2));
    assert!(is_shown(error(false), 0, 0..3, 120_000));
    assert!(!is_shown(error(false), 0, 0..3, 121_000));
    let rarely = (0..10).map(|time| time * 1_200_000);
    assert!(!is_shown(error(false), 0, rarely, 10_800_000));
}

#[test]
fn failure_that_returns_every_few_minutes_is_shown_until_it_misses_a_time() {
    let runs = |count: i64, seconds: i64| {
        (0..count).flat_map(move |run| (0..seconds).map(move |second| run * 300_000 + second * 1000))
    };
    assert!(!is_shown(error(false), 0, runs(2, 1), 300_000));
    assert!(is_shown(error(false), 0, runs(3, 1), 899_000));
    assert!(!is_shown(error(false), 0, runs(3, 1), 1_050_000));
    assert!(is_shown(error(true), 0, runs(3, 12), 899_000));
    assert!(!is_shown(error(true), 0, runs(3, 5), 605_000));
    assert!(
        !is_shown(error(false), 0, runs(1, 900), 1_020_000),
        "a steady failure has been mended"
    );
}

#[test]
fn transient_error_is_shown_only_while_it_lasts() {
    assert!(!is_shown(error(true), 0, 0..9000, 9000));
    assert!(is_shown(error(true), 0, 0..10_000, 10_000));
    assert!(!is_shown(error(true), 0, 0..10_000, 30_000));
    let at_each_step_of_a_roll = (0..20).map(|step| step * 7000);
    assert!(!is_shown(error(true), 0, at_each_step_of_a_roll, 133_000));
}

#[test]
fn one_request_that_fails_for_many_subjects_is_not_shown() {
    let mut counts = RefusalCounts::default();
    (0..16).for_each(|topic| add(&mut counts, &error(false), &topic.to_string(), 0, 0));
    assert_eq!(shown(&counts, 0), [""; 0]);
}

#[test]
fn throttles_count_by_their_length() {
    let throttle = || RefusalKind::Throttle { quota: String::new() };
    assert!(!is_shown(throttle(), 10, 0..100, 100));
    assert!(is_shown(throttle(), 600_000, 0..1, 600_000));
}

#[test]
fn flood_of_names_takes_bounded_memory_and_hides_no_repeated_refusal() {
    let mut counts = RefusalCounts::default();
    for (kind, expected) in [(error(true), &[][..]), (error(false), &["*"])] {
        (0..20_000).for_each(|time_ms| add(&mut counts, &kind, &time_ms.to_string(), 0, time_ms));
        assert!(counts.0.len() <= COUNTS_MAX);
        assert_eq!(shown(&counts, 20_000), expected);
    }
    for name in 0..20_000 {
        let topic = if name < 3 { "real" } else { &name.to_string() };
        add(&mut counts, &error(false), topic, 0, 20_000);
    }
    assert_eq!(shown(&counts, 20_000), ["real"]);
}

#[test]
fn failure_has_returned_only_if_its_pauses_are_similar() {
    for (minutes, expected) in [
        (&[0, 1, 15][..], false),
        (&[0, 14, 15], false),
        (&[0, 5, 15], true),
        (&[7, 8, 14, 15], true),
    ] {
        let times = minutes.iter().map(|minute| minute * 60_000);
        assert_eq!(is_shown(error(false), 0, times, 960_000), expected, "{minutes:?}");
    }
}
