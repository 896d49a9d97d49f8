//! Tests which reports of a backup are findings. `tests/it/backup/status.rs` has real nodes, and restores.

use super::*;
use crate::diagnosis::{Circumstances, PATIENCE_MS, of};
use crate::overview::Overview;
use kavka_cluster_client::mirror_state::Loss;

fn diagnosis(report: &BackupReport, now_ms: i64) -> Vec<Finding> {
    let mut overview = Overview::default();
    overview.mirrors.now_ms = now_ms;
    overview.mirrors.state.backups = [("/a $(b)".into(), report.clone())].into();
    let circumstances = Circumstances {
        connection: Vec::new(),
        patience_ms: PATIENCE_MS,
    };
    of(&overview, &circumstances)
}

#[test]
fn age_counts_from_the_complete_time_or_else_from_the_first_report() {
    for (complete_ms, now_ms, findings) in [
        (Some(500), 600, 0),
        (Some(500), 601, 1),
        (None, 300, 0),
        (None, 301, 1),
        (Some(i64::MIN), 300, 1),
    ] {
        let report = BackupReport {
            at_ms: now_ms,
            first_ms: 200,
            max_age_ms: 100,
            complete_ms,
            ..BackupReport::default()
        };
        assert_eq!(diagnosis(&report, now_ms).len(), findings, "{report:?}");
    }
}

#[test]
fn old_backup_takes_in_its_failures_and_a_loss_is_a_note_for_a_day() {
    let report = BackupReport {
        holdup: Some("a-0 waits.".into()),
        failures: [("writing".into(), "No\nspace".into())].into(),
        loss: Some(Loss {
            at_ms: 0,
            text: "Deleted.".into(),
        }),
        ..BackupReport::default()
    };
    assert_eq!(
        Vec::from_iter(diagnosis(&report, 0).iter().map(|it| (it.kind, it.level))),
        [
            (Kind::BackupFails, Level::Advice),
            (Kind::BackupLoss, Level::Note)
        ]
    );
    let [old] = &diagnosis(&report, LOSS_SHOWN_MS)[..] else {
        panic!()
    };
    assert_eq!((old.kind, old.level), (Kind::BackupTooOld, Level::Trouble));
    assert!(old.effect.ends_with("a-0 waits. It failed in writing. No space."));
    assert_eq!(old.advice[2].commands, ["kavka backup forget --to '/a $(b)'"]);
}

#[test]
fn notes_are_shown_but_are_no_trouble() {
    let report = BackupReport {
        notes: vec!["Groups may be hidden.".into()],
        ..BackupReport::default()
    };
    let [note] = &diagnosis(&report, 0)[..] else {
        panic!()
    };
    assert_eq!((note.kind, note.level), (Kind::BackupNote, Level::Note));
    assert_eq!(note.effect, "Groups may be hidden.");
}
