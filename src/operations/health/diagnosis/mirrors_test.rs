//! Tests which states of a mirror are findings. `tests/it/mirror/status.rs` has real nodes.

use super::*;
use crate::diagnosis::{Circumstances, PATIENCE_MS, of};
use crate::overview::Overview;
use kavka_cluster_client::mirror_state::{Loss, MirrorEntry, TopicEntry, TopicReport};

const TOPIC: &str = "eu.orders";
const MIRROR: &str = "old\n$(site)";
const PROMOTED: Phase = Phase::Promoted { at_ms: 0 };

/// One mirror with one topic. All has happened at the time 0.
fn mirrors(phase: Phase, is_marked: bool, now_ms: i64) -> Mirrors {
    let mut all = Mirrors {
        marks: [(TOPIC.into(), is_marked)].into(),
        sealed_ms: Some(0),
        now_ms,
        ..Mirrors::default()
    };
    let mirror = MirrorEntry {
        owner: 1,
        source_cluster_id: "source".into(),
        is_reversed: true,
        safe_ms: None,
        confirmed_ms: None,
    };
    let topic = TopicEntry {
        mirror: MIRROR.into(),
        source_id: None,
        id: Some("id".into()),
        max_message_bytes: "1000".into(),
        reversals: 0,
        phase,
        loss: None,
        had_caught_up: false,
    };
    all.state.mirrors.insert(MIRROR.into(), mirror);
    all.state.reports.insert(MIRROR.into(), Report::default());
    all.state.topics.insert(TOPIC.into(), topic);
    all
}

fn diagnosis(mirrors: Mirrors) -> Vec<Finding> {
    let circumstances = Circumstances {
        connection: Vec::new(),
        patience_ms: PATIENCE_MS,
    };
    of(
        &Overview {
            mirrors,
            ..Overview::default()
        },
        &circumstances,
    )
}

fn kinds(mirrors: Mirrors) -> Vec<Kind> {
    diagnosis(mirrors).iter().map(|it| it.kind).collect()
}

#[test]
fn phase_decides_whether_silence_and_the_mark_are_right() {
    let unfinished = [Kind::MirrorSilent, Kind::PromotionUnfinished];
    for (phase, is_marked, now_ms, expected) in [
        (Phase::Copying, true, 59_999, &[][..]),
        (Phase::Copying, true, 60_000, &[Kind::MirrorSilent]),
        (Phase::Copying, false, 0, &[Kind::MarkMissing]),
        (Phase::Returning, false, 0, &[]),
        (Phase::Sealing, true, 59_999, &[]),
        (Phase::Sealing, true, 60_000, &unfinished),
        (Phase::Opening { at_ms: 0 }, false, 59_999, &[]),
        (
            Phase::Opening { at_ms: i64::MIN },
            false,
            0,
            &[Kind::PromotionUnfinished],
        ),
        (PROMOTED, false, 60_000, &[]),
        (PROMOTED, true, 0, &[Kind::MarkWithoutOwner]),
    ] {
        assert_eq!(
            kinds(mirrors(phase.clone(), is_marked, now_ms)),
            expected,
            "{phase:?} at {now_ms}"
        );
    }
}

#[test]
fn deleted_copy_is_a_finding_before_the_copier_has_noticed() {
    for (expected_copies, expected) in [(0, &[][..]), (1, &[]), (2, &[Kind::MirrorTopicWaits])] {
        let mut all = mirrors(Phase::Copying, true, 0);
        all.state.reports.get_mut(MIRROR).unwrap().expected_copies = expected_copies;
        assert_eq!(kinds(all), expected);
    }
}

#[test]
fn deleted_copy_is_named_before_a_report_has_counted_it() {
    for (phase, is_found) in [(Phase::Copying, true), (PROMOTED, false)] {
        let mut all = mirrors(Phase::Copying, true, 0);
        let entry = all.state.topics[TOPIC].clone();
        all.deleted_copies
            .insert("pay".into(), TopicEntry { phase, ..entry });
        let is_named = |it: &Finding| it.effect.starts_with("The copy of pay is gone.");
        assert_eq!(diagnosis(all).iter().any(is_named), is_found);
    }
}

#[test]
fn deleted_copy_is_a_finding_without_a_copier_until_all_is_promoted() {
    for (phase, is_found) in [(Phase::Copying, true), (PROMOTED, false)] {
        let mut all = mirrors(phase, true, 60_000);
        all.state.reports.get_mut(MIRROR).unwrap().expected_copies = 2;
        assert_eq!(kinds(all).contains(&Kind::MirrorTopicWaits), is_found);
    }
}

#[test]
fn new_copy_is_a_finding_until_it_has_the_old_records() {
    for (covered, is_found) in [(None, true), (Some("deleted"), true), (Some("id"), false)] {
        let mut all = mirrors(Phase::Copying, true, 0);
        let outputs = all.state.outputs.entry(MIRROR.into()).or_default();
        outputs.copies.insert(TOPIC.into(), covered.map(String::from));
        assert_eq!(kinds(all).contains(&Kind::MirrorTopicWaits), is_found);
    }
}

#[test]
fn report_counts_while_it_is_fresh_and_a_loss_for_a_day() {
    use Kind::*;
    let kinds_at = |now_ms| {
        let mut all = mirrors(Phase::Copying, true, now_ms);
        let report = all.state.reports.get_mut(MIRROR).unwrap();
        let waiting = TopicReport {
            is_near_retention: true,
            obstacle: Some("No leader.".into()),
            ..TopicReport::default()
        };
        report.topics = [(TOPIC.into(), waiting.clone()), ("deleted".into(), waiting)].into();
        report
            .failures
            .insert("copying the ACLs".into(), "Denied.".into());
        report.notes.push("Groups may be hidden.".into());
        report.left_out.insert("pay".into(), "It exists.".into());
        all.state.topics.get_mut(TOPIC).unwrap().loss = Some(Loss {
            at_ms: 0,
            text: "Deleted.".into(),
        });
        kinds(all)
    };
    assert_eq!(
        kinds_at(0),
        [
            MirrorFails,
            MirrorTopicWaits,
            MirrorTopicLeftOut,
            MirrorNearRetention,
            MirrorLoss,
            MirrorNote
        ]
    );
    assert_eq!(kinds_at(60_000), [MirrorSilent, MirrorLoss]);
    assert_eq!(kinds_at(86_400_000), [MirrorSilent]);
}

#[test]
fn incomplete_copy_is_trouble_until_its_report_is_outdated() {
    let with_loss = |mut all: Mirrors| {
        let report = all.state.reports.get_mut(MIRROR).unwrap();
        report
            .failures
            .insert(KEEPING_THE_COPY_COMPLETE.into(), "It lacks records.".into());
        report.cures.push("Copy it anew.".into());
        all
    };
    let [finding] = &diagnosis(with_loss(mirrors(Phase::Copying, true, 0)))[..] else {
        panic!()
    };
    assert_eq!(finding.level, Level::Trouble);
    assert_eq!(finding.advice[0].text, "Copy it anew.");
    assert_eq!(
        kinds(with_loss(mirrors(Phase::Copying, true, 60_000))),
        [Kind::MirrorSilent, Kind::MirrorIncomplete]
    );
    for (promoted_ms, now_ms, is_shown) in [
        (-1, 0, true),
        (-1, 60_000, true),
        (-1, LOSS_SHOWN_MS, false),
        (0, 0, false),
    ] {
        let all = mirrors(Phase::Promoted { at_ms: promoted_ms }, false, now_ms);
        assert_eq!(
            kinds(with_loss(all)),
            Vec::from_iter(is_shown.then_some(Kind::MirrorIncomplete))
        );
    }
}

#[test]
fn stopped_topic_gets_harmless_cures_first_and_commands_for_itself_alone() {
    let phase = Phase::Stopped {
        reason: "Gone.\n  echo".into(),
        is_source_gone: true,
    };
    let [finding] = &diagnosis(mirrors(phase, true, 0))[..] else {
        panic!()
    };
    assert!(!finding.title.contains('\n') && finding.effect.starts_with("Gone.   echo"));
    let steps = finding
        .advice
        .iter()
        .map(|it| (it.loses_records, it.commands.concat()));
    assert_eq!(
        Vec::from_iter(steps),
        [
            (false, String::new()),
            (
                false,
                r"kavka mirror recopy FILE --topics 'eu\.orders' --reverse".into()
            ),
            (
                true,
                r"kavka mirror promote FILE --topics 'eu\.orders' --reverse --force".into()
            ),
        ]
    );
}

#[test]
fn group_whose_offsets_cannot_be_read_is_not_said_to_lack_them_for_sure() {
    let mut all = mirrors(PROMOTED, false, 0);
    all.unplaced_groups
        .insert(TOPIC.into(), ["one".into(), "two".into()].into());
    all.unread_groups.insert("two".into());
    let effect = &diagnosis(all)[0].effect;
    assert!(
        effect.contains("one and two. The offsets of two could not be read"),
        "{effect}"
    );
}
