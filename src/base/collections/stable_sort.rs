//! A stable sort that is compiled only once. Pure.
//!
//! `slice::sort_by` is compiled anew for each call, which adds about 7 kB to the program. These methods sort
//! the indexes instead and then move the items. That takes one allocation, so code that runs for each request
//! keeps the standard sort.
//!
//! `collect_by_insert` avoids the copy of the sort that collecting into a `BTreeMap` or a `BTreeSet` brings.

use std::cmp::Ordering;

pub trait StableSort<T> {
    fn stable_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    fn stable_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.stable_sort_by(|one, other| key(one).cmp(&key(other)));
    }

    fn stable_sort(&mut self)
    where
        T: Ord,
    {
        self.stable_sort_by(T::cmp);
    }
}

impl<T> StableSort<T> for [T] {
    fn stable_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let sources = sorted_indexes(self.len(), &mut |one, other| compare(&self[one], &self[other]));
        rearrange(sources, &mut |one, other| self.swap(one, other));
    }
}

pub trait CollectByInsert: Iterator + Sized {
    /// For a `BTreeMap` or a `BTreeSet`, whose `collect` sorts first and so brings one more copy of the sort.
    /// The bound `FromIterator` only lets the compiler infer the type of the items.
    fn collect_by_insert<C: Default + Extend<Self::Item> + FromIterator<Self::Item>>(self) -> C {
        let mut collection = C::default();
        collection.extend(self);
        collection
    }
}

impl<I: Iterator> CollectByInsert for I {}

#[inline(never)]
fn sorted_indexes(count: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut indexes = Vec::from_iter(0..count);
    indexes.sort_by(|one, other| compare(*one, *other));
    indexes
}

/// Brings the item at `sources[place]` to `place`. A place that has its item is marked as its own source.
#[inline(never)]
fn rearrange(mut sources: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for first in 0..sources.len() {
        // The sources form cycles. Each swap gives `place` its item, and moves the item that began at `first`
        // on along the cycle, until that is at the place whose source is `first`. With the sources
        // `[1, 2, 0]`, `abc` becomes `bac` and then `bca`.
        let mut place = first;
        while sources[place] != first {
            let source = std::mem::replace(&mut sources[place], place);
            swap(place, source);
            place = source;
        }
        sources[place] = place;
    }
}

#[cfg(test)]
mod stable_sort_test {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn order_is_that_of_the_standard_sort(mut items: Vec<(u8, u32)>) {
            let mut expected = items.clone();
            expected.sort_by_key(|item| item.0 % 16);
            items.stable_sort_by_key(|item| item.0 % 16);
            prop_assert_eq!(items, expected);
        }
    }
}
