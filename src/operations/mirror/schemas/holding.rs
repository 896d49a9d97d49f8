//! Decides which subjects stay in the mode IMPORT, and when the id floor must rise. Pure.

use kavka_cluster_client::mirror_state::{Phase, State};
use kavka_copying::schemas::rules::{ID_GAP, may_be_shared, topic_of};

/// True if any topic may use the subject.
pub(super) fn is_shared(state: &State, subject: &str) -> bool {
    may_be_shared(subject) && !state.topics.contains_key(topic_of(subject))
}

pub(super) fn is_open(phase: &Phase) -> bool {
    matches!(phase, Phase::Opening { .. } | Phase::Promoted { .. })
}

/// True if the subject is to stay in the mode IMPORT.
pub(super) fn is_held(state: &State, subject: &str) -> bool {
    state
        .topics
        .get(topic_of(subject))
        .is_some_and(|it| it.id.is_some() && !is_open(&it.phase))
}

/// The floor that the destination needs before it imports `id`, unless `floor` will do. The source's highest
/// id may be far above it, or else two mirrors in opposite directions would raise each other for ever.
pub(super) fn raised_floor(floor: u32, id: u32, source_highest: u32) -> Option<u32> {
    let is_clear = floor.saturating_sub(id) >= ID_GAP / 2 && floor.abs_diff(source_highest) >= ID_GAP / 2;
    (!is_clear).then(|| floor.max(id).max(source_highest).saturating_add(ID_GAP))
}

#[cfg(test)]
mod holding_test {
    use super::*;

    #[test]
    fn subjects_are_told_apart_by_their_names() {
        for (subject, topic, shared) in [
            ("eu-orders-value", "eu-orders", false),
            (":.a-b:orders-key", "orders", false),
            ("unknown-com.shop.Order", "unknown", true),
            (":.a-b:com.shop.Order", "", true),
            (":.eu:_kavka_mirrors", "", false),
        ] {
            assert_eq!(
                (topic_of(subject), is_shared(&State::default(), subject)),
                (topic, shared)
            );
        }
    }

    #[test]
    fn floor_stays_clear_of_the_sources_next_ids() {
        assert_eq!(raised_floor(0, 0, 0), Some(ID_GAP));
        assert_eq!(raised_floor(ID_GAP, 7, 9), None);
        assert_eq!(raised_floor(ID_GAP, 7, ID_GAP + 9), Some(2 * ID_GAP + 9));
        assert_eq!(raised_floor(ID_GAP, 7, 2 * ID_GAP), None);
        assert_eq!(raised_floor(ID_GAP, 2 * ID_GAP, 0), Some(3 * ID_GAP));
        assert_eq!(raised_floor(0, u32::MAX, 0), Some(u32::MAX));
    }
}
