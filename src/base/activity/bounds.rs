//! Bounds the names that clients choose, and decides what a full table forgets. Pure.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::hash::Hash;

const NAME_BYTES_MAX: usize = 256;
/// A text that was cut ends with this.
pub const CUT_MARK: &str = "…";

pub fn cut_name(name: &str) -> Cow<'_, str> {
    cut(name, NAME_BYTES_MAX)
}

pub(crate) fn cut(text: &str, bytes_max: usize) -> Cow<'_, str> {
    if text.len() <= bytes_max {
        return text.into();
    }
    let kept = (0..=bytes_max).rev().find_map(|end| text.get(..end));
    // Unlike `format!`, this leaves no spare room, which the tables would not count.
    [kept.unwrap_or_default(), CUT_MARK].concat().into()
}

/// Whom memory and bytes are charged to. Clients without a login differ only by their addresses.
pub(crate) fn payer<'a>(user: &'a str, host: &'a str) -> &'a str {
    if user == "User:ANONYMOUS" { host } else { user }
}

pub(crate) struct Remembered<Key, Payer> {
    pub key: Key,
    pub payer: Payer,
    pub last_ms: i64,
    pub bytes: usize,
}

/// Returns the oldest entries of those who hold the most, so that a flood displaces only its own sender. It
/// frees an eighth of `bytes_max`, so that the sorting is rare.
pub(crate) fn to_forget<Key, Payer: Hash + Eq>(
    entries: impl Iterator<Item = Remembered<Key, Payer>>,
    bytes_max: usize,
) -> Vec<Key> {
    let mut entries = Vec::from_iter(entries);
    entries.sort_by_key(|entry| Reverse(entry.last_ms));
    let mut held = HashMap::<Payer, usize>::new();
    // The rank of an entry is what its payer holds with it and with all newer ones.
    let mut ranked = Vec::from_iter(entries.into_iter().map(|entry| {
        let rank = held.entry(entry.payer).or_default();
        *rank += entry.bytes;
        (*rank, entry.bytes, entry.key)
    }));
    ranked.sort_by_key(|(rank, ..)| *rank);
    let mut kept_bytes = 0;
    let forgotten = ranked.into_iter().skip_while(|(_, bytes, _)| {
        kept_bytes += bytes;
        kept_bytes <= bytes_max / 8 * 7
    });
    forgotten.map(|(.., key)| key).collect()
}

#[cfg(test)]
mod bounds_test {
    use super::*;

    #[test]
    fn text_is_cut_between_characters() {
        assert_eq!([1, 2, 3].map(|bytes| cut("aé", bytes)), ["a…", "a…", "aé"]);
    }

    #[test]
    fn flood_displaces_only_its_own_oldest_entries() {
        let entries = (0..10).map(|key| Remembered {
            key,
            payer: key < 2,
            last_ms: key,
            bytes: 1,
        });
        assert_eq!(to_forget(entries, 8), [4, 3, 2]);
    }
}
