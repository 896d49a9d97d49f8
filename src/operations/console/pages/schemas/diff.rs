//! The lines that differ between two texts, by Myers' algorithm with bounds on its time and memory. Pure.

use std::iter::repeat_n;

/// Bounds the memory. An edit removes or adds one line, and n edits need about n * n / 2 numbers.
const EDITS_MAX: usize = 1000;
/// Bounds the time. Comparing two lines counts as one step, and as one more for each `BYTES_PER_STEP`.
const STEPS_MAX: usize = 5_000_000;
const BYTES_PER_STEP: usize = 64;
/// So many kept lines are shown before and after a change.
const CONTEXT_LINES: usize = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LineFate {
    Kept,
    Removed,
    Added,
    /// It stands for a run of kept lines that are far from any change.
    Skipped,
}

/// The lines to show, each with its fate: the changes, the kept lines near them, and one `Skipped` for each
/// run of the other lines. Returns `None` if the texts differ too much.
pub(super) fn lines<'a>(old: &'a str, new: &'a str) -> Option<Vec<(LineFate, &'a str)>> {
    let fates = fewest_edits(&Vec::from_iter(old.lines()), &Vec::from_iter(new.lines()))?;
    let (mut old, mut new) = (old.lines(), new.lines());
    let mut shown: Vec<(LineFate, &str)> = Vec::new();
    for (index, fate) in fates.iter().copied().enumerate() {
        let line = match fate {
            LineFate::Removed => old.next()?,
            LineFate::Added => new.next()?,
            LineFate::Kept | LineFate::Skipped => {
                old.next()?;
                new.next()?
            }
        };
        let first_near = index.saturating_sub(CONTEXT_LINES);
        let last_near = (index + CONTEXT_LINES).min(fates.len() - 1);
        let near = fates.get(first_near..=last_near)?;
        let is_near_a_change = near.iter().any(|other| *other != LineFate::Kept);
        if is_near_a_change {
            shown.push((fate, line));
        } else if shown.last().is_none_or(|(last, _)| *last != LineFate::Skipped) {
            shown.push((LineFate::Skipped, ""));
        }
    }
    Some(shown)
}

/// Tries 0 edits, then 1, and so on, until they lead to the end of both texts.
///
/// `rounds[edits][removed]` is the most lines that can be kept with that many edits, if `removed` of them are
/// removals and the others additions. Such a path has come to line `kept + removed` of the old text, and to
/// line `kept + added` of the new one.
fn fewest_edits(old: &[&str], new: &[&str]) -> Option<Vec<LineFate>> {
    let mut rounds: Vec<Vec<usize>> = Vec::new();
    let mut steps: usize = 0;
    for edits in 0..=EDITS_MAX {
        let mut round = Vec::with_capacity(edits + 1);
        for removed in 0..=edits {
            let added = edits - removed;
            let mut kept = 0;
            if let Some(previous) = rounds.last() {
                (kept, _) = best_edit(previous, removed);
            }
            // After its last edit, the path keeps lines for as long as they are equal.
            while let Some((left, right)) = old.get(kept + removed).zip(new.get(kept + added)) {
                steps += 1 + left.len().min(right.len()) / BYTES_PER_STEP;
                if left != right {
                    break;
                }
                kept += 1;
            }
            if kept + removed >= old.len() && kept + added >= new.len() {
                return Some(way_back(&rounds, removed, kept));
            }
            if steps > STEPS_MAX {
                return None;
            }
            round.push(kept);
        }
        rounds.push(round);
    }
    None
}

/// A path with `removed` removals extends one of the previous `round`: either one with a removal fewer by a
/// removal, or one with as many by an addition. Returns the kept lines of the better one, and that edit.
fn best_edit(round: &[usize], removed: usize) -> (usize, LineFate) {
    let by_removal = removed.checked_sub(1).and_then(|fewer| round.get(fewer)).copied();
    let by_addition = round.get(removed).copied();
    // `None` means that there is no such path, and is less than any number.
    match by_removal > by_addition {
        true => (by_removal.unwrap_or(0), LineFate::Removed),
        false => (by_addition.unwrap_or(0), LineFate::Added),
    }
}

/// Follows the path that has reached the end back through the rounds, and returns the fates of its lines.
fn way_back(rounds: &[Vec<usize>], mut removed: usize, mut kept: usize) -> Vec<LineFate> {
    let mut fates = Vec::new();
    for round in rounds.iter().rev() {
        let (kept_before, edit) = best_edit(round, removed);
        fates.extend(repeat_n(LineFate::Kept, kept - kept_before));
        fates.push(edit);
        if edit == LineFate::Removed {
            removed -= 1;
        }
        kept = kept_before;
    }
    fates.extend(repeat_n(LineFate::Kept, kept));
    fates.reverse();
    fates
}

#[cfg(test)]
mod diff_test {
    use super::LineFate::{Added, Kept, Removed, Skipped};
    use super::*;

    #[test]
    fn change_is_shown_with_its_neighbours() {
        let old = String::from_iter((0..20).map(|number| number.to_string() + "\n"));
        let new = old.replace("19\n", "x\n");
        let shown = lines(&old, &new).unwrap();
        assert_eq!(shown[..2], [(Skipped, ""), (Kept, "14")]);
        assert_eq!(shown[6..], [(Removed, "19"), (Added, "x")]);
        assert_eq!(lines(&old, &old).unwrap(), [(Skipped, "")]);
        assert_eq!(lines(&"a\n".repeat(600), &"b\n".repeat(600)), None);
    }

    proptest::proptest! {
        #[test]
        fn edits_turn_the_old_lines_into_the_new(old in "([ab]\n){0,12}", new in "([abc]\n){0,12}") {
            let (old, new) = (Vec::from_iter(old.lines()), Vec::from_iter(new.lines()));
            let fates = fewest_edits(&old, &new).unwrap();
            let kept_of = |side: &[&str], foreign: LineFate| {
                let own = Vec::from_iter(fates.iter().filter(|fate| **fate != foreign));
                assert_eq!(own.len(), side.len());
                let kept = own.into_iter().zip(side).filter(|(fate, _)| **fate == Kept);
                Vec::from_iter(kept.map(|(_, line)| (*line).to_owned()))
            };
            assert_eq!(kept_of(&old, Added), kept_of(&new, Removed));
        }
    }
}
