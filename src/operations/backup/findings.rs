//! Tells the judgement of completeness what one checkpoint lacks. Pure.

use super::format::{Catalog, Checkpoint, Manifest};
use kavka_copying::completeness::{Judgement, Kind, Part, Stage, TopicFate};
use kavka_copying::sentences::some_of;
use kavka_shell::time::iso;

/// What the user wants of a checkpoint.
pub(crate) struct Wanted<'a> {
    pub topics: &'a dyn Fn(&str) -> bool,
    pub groups: Option<&'a dyn Fn(&str) -> bool>,
    /// True if the user has named all groups, and the checkpoint has each of them.
    pub knows_groups: bool,
    pub has_schemas: bool,
}

impl Wanted<'_> {
    pub const ALL: Wanted<'static> = Wanted {
        topics: &|_| true,
        groups: Some(&|_| true),
        knows_groups: false,
        has_schemas: true,
    };
}

pub(crate) fn judge_checkpoint(checkpoint: &Checkpoint, catalog: &Catalog, wanted: &Wanted<'_>) -> Judgement {
    let (mut judgement, lacks) = (Judgement::default(), &catalog.lacks);
    let holdup = checkpoint.holdup.as_deref().unwrap_or_default();
    match checkpoint.complete_ms {
        None => {
            let text = format!(
                "Up to {}, the backup was never complete. {holdup}",
                iso(checkpoint.at_ms)
            );
            // The cause may lie in a topic that is not wanted. Then the manifests decide.
            let count = catalog.topics.keys().filter(|name| (wanted.topics)(name)).count();
            let wants_all =
                count >= checkpoint.topic_count && lacks.topics.keys().all(|name| (wanted.topics)(name));
            let kind = if wants_all { Kind::Missing } else { Kind::Lag };
            judgement.add(kind, Part::Records, text.trim_end());
            if wanted.groups.is_some() && !lacks.knows_groups {
                let text = "The backup had not read all groups yet, so some may get no committed offsets.";
                judgement.add(Kind::Unseen, Part::Groups, text);
            }
        }
        Some(at_ms) if !holdup.is_empty() => {
            let text = format!("What was written after {} may be missing. {holdup}", iso(at_ms));
            judgement.add(Kind::Lag, Part::Records, text);
        }
        Some(_) => {}
    }
    for (name, reason) in lacks.topics.iter().filter(|(name, _)| (wanted.topics)(name)) {
        judgement.topic(name, &TopicFate::LeftOut(reason.clone()), Stage::Final);
    }
    for name in lacks.expected_topics.keys().filter(|name| (wanted.topics)(name)) {
        if !catalog.topics.contains_key(name) && !lacks.topics.contains_key(name) {
            judgement.topic(name, &TopicFate::NotBegun, Stage::Growing);
        }
    }
    let lacks_group = wanted
        .groups
        .is_some_and(|is_wanted| lacks.unread_groups.iter().any(|id| is_wanted(id)));
    for (kind, part, text, is_wanted) in [
        (Kind::DeletedAtSource, Part::Records, &lacks.records, true),
        (Kind::Unseen, Part::Groups, &lacks.groups, lacks_group),
        (
            Kind::Unseen,
            Part::Groups,
            &lacks.hidden_groups,
            wanted.groups.is_some() && !wanted.knows_groups,
        ),
        (Kind::Unseen, Part::Schemas, &lacks.schemas, wanted.has_schemas),
        (Kind::Lag, Part::Schemas, &lacks.newer_schemas, true),
        (Kind::Lag, Part::Acls, &lacks.newer_acls, true),
    ] {
        if let Some(text) = text.as_ref().filter(|_| is_wanted) {
            judgement.add(kind, part, text);
        }
    }
    for (name, peak) in catalog.peaks.iter().filter(|(name, _)| (wanted.topics)(name)) {
        let text = format!(
            "Retention or a deletion has removed most records of {name} at once. `kavka restore --topics \
             {name} --at {}` brings back the {} offsets that it had.",
            iso(peak.at_ms),
            peak.offsets
        );
        judgement.add(Kind::DeletedAtSource, Part::Records, text);
    }
    judgement
}

/// A topic that has once been complete only lags, as when it has just got a new partition. So does one
/// that had no records at the complete time.
pub(crate) fn judge_manifest(
    judgement: &mut Judgement,
    checkpoint: &Checkpoint,
    catalog: &Catalog,
    manifest: &Manifest,
    stage: Stage,
) {
    let mut positions = manifest.groups.values().flat_map(|it| it.positions.values());
    let awaits_positions = manifest.first_bytes.is_none() && positions.all(|it| it.0 == 0);
    if (checkpoint.complete_ms.is_none() || awaits_positions) && !manifest.groups.is_empty() {
        let text = format!(
            "The backup had no committed offsets on {} yet, so these groups begin at its log start: {}.",
            manifest.topic,
            some_of(manifest.groups.keys().cloned())
        );
        judgement.add(
            checkpoint.complete_ms.map_or(Kind::Missing, |_| Kind::Lag),
            Part::Groups,
            text,
        );
    }
    if let Some(text) = &manifest.warning {
        judgement.add(Kind::Unseen, Part::Records, text);
    }
    if !manifest.has_caught_up() {
        let is_new = checkpoint.complete_ms.is_some() && catalog.lacks.young_topics.contains(&manifest.topic);
        let kind = if is_new || manifest.first_bytes.is_some() {
            Kind::Lag
        } else {
            stage.shortfall()
        };
        let text = format!("The backup had only a part of {} by then.", manifest.topic);
        judgement.add(kind, Part::Records, text);
    }
}

#[cfg(test)]
mod findings_test {
    use super::*;
    use crate::format::Partition;

    #[test]
    fn lag_is_no_loss_once_the_backup_has_been_complete() {
        let mut checkpoint = Checkpoint {
            holdup: Some("a-0 waits.".to_owned()),
            ..Checkpoint::default()
        };
        let judge = |it: &Checkpoint| judge_checkpoint(it, &Catalog::default(), &Wanted::ALL);
        assert!(!judge(&checkpoint).is_complete());
        checkpoint.complete_ms = Some(1);
        let mut judgement = judge(&checkpoint);
        assert!(judgement.is_complete() && judgement.notes()[0].contains("a-0 waits."));
        let first_copy = Manifest {
            partitions: vec![Partition::default()],
            ..Manifest::default()
        };
        let mut with_new_topic = Catalog::default();
        with_new_topic.lacks.young_topics.insert(first_copy.topic.clone());
        judge_manifest(
            &mut judgement,
            &checkpoint,
            &with_new_topic,
            &first_copy,
            Stage::Final,
        );
        assert!(judgement.is_complete());
        judge_manifest(
            &mut judgement,
            &checkpoint,
            &Catalog::default(),
            &first_copy,
            Stage::Final,
        );
        assert!(!judgement.is_complete());
    }

    #[test]
    fn groups_that_are_unknown_or_await_their_positions_are_named() {
        let mut checkpoint = Checkpoint {
            topic_count: 2,
            ..Checkpoint::default()
        };
        let (mut catalog, mut manifest) = (Catalog::default(), Manifest::default());
        assert!(!judge_checkpoint(&checkpoint, &catalog, &Wanted::ALL).is_complete());
        catalog.lacks.knows_groups = true;
        let mut judgement = judge_checkpoint(&checkpoint, &catalog, &Wanted::ALL);
        checkpoint.complete_ms = Some(1);
        manifest.groups.entry("billing".to_owned()).or_default();
        judge_manifest(&mut judgement, &checkpoint, &catalog, &manifest, Stage::Final);
        assert!(judgement.is_complete() && judgement.notes().concat().contains("billing"));
    }

    #[test]
    fn copy_that_may_bring_back_deleted_keys_is_a_loss() {
        let manifest = Manifest {
            warning: Some("Deleted keys may come back.".to_owned()),
            ..Manifest::default()
        };
        let mut judgement = Judgement::default();
        judge_manifest(
            &mut judgement,
            &Checkpoint::default(),
            &Catalog::default(),
            &manifest,
            Stage::Final,
        );
        assert_eq!(judgement.losses(), ["Deleted keys may come back."]);
    }

    #[test]
    fn topic_whose_backup_has_not_begun_is_named_as_lag() {
        let checkpoint = Checkpoint {
            complete_ms: Some(1),
            ..Checkpoint::default()
        };
        let mut catalog = Catalog::default();
        catalog.lacks.expected_topics.insert("orders".to_owned(), None);
        let judgement = judge_checkpoint(&checkpoint, &catalog, &Wanted::ALL);
        assert!(judgement.is_complete());
        assert_eq!(judgement.notes(), ["orders is not copied yet."]);
    }

    #[test]
    fn only_what_is_wanted_can_be_missing() {
        let checkpoint = Checkpoint {
            complete_ms: Some(1),
            ..Checkpoint::default()
        };
        let mut catalog = Catalog::default();
        catalog
            .lacks
            .topics
            .insert("a".to_owned(), "It is denied.".to_owned());
        catalog.lacks.groups = Some("A group is denied.".to_owned());
        catalog.lacks.unread_groups.insert("g".to_owned());
        let losses = |wanted: &Wanted<'_>| judge_checkpoint(&checkpoint, &catalog, wanted).losses().len();
        assert_eq!(losses(&Wanted::ALL), 2);
        assert_eq!(
            losses(&Wanted {
                topics: &|name| name == "b",
                groups: Some(&|id| id == "h"),
                knows_groups: false,
                has_schemas: true
            }),
            0
        );
    }
}
