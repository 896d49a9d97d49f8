//! The seeded twin of tests/fuzz/backup.rs.

use super::test_support::read_edited;
use kavka_test_support::seeds::run_seeds;

fn edits(seed: u64) -> Vec<u8> {
    let (mut random, mut input) = (fastrand::Rng::with_seed(seed), Vec::new());
    for _ in 0..random.u8(1..5) {
        let length = random.u8(1..5);
        input.extend(random.u32(..).to_be_bytes());
        input.push(length);
        input.extend((0..length).map(|_| [0, 1, 127, 255, random.u8(..)][random.usize(..5)]));
    }
    input
}

#[test]
fn edited_backup_is_read_without_a_panic_and_within_its_folder() {
    run_seeds(300, |seed| drop(read_edited(&edits(seed))));
}

#[test]
fn edits_reach_the_checks_behind_the_hashes() {
    let said = read_edited(&[]);
    assert!(said.ends_with("None\n[Ok(()), Ok(())]"), "{said}");
    let mut unseen = vec![
        "no backup has such a key",
        "not a valid manifest",
        "agree with its spans",
        "no object has the offsets",
    ];
    let has_seen_all = (0..2000).any(|seed| {
        let said = read_edited(&edits(seed));
        unseen.retain(|phrase| !said.contains(phrase));
        unseen.is_empty()
    });
    assert!(has_seen_all, "{unseen:?}");
}
