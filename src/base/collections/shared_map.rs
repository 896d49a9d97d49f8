//! A sorted map that is cheap to clone, and cheap to change after a clone. Pure.
//!
//! Clones share the nodes of a tree, and a change copies only the path to its key.

use std::borrow::Borrow;
use std::fmt;
use std::hash::Hash;
use std::ops::RangeBounds;

use imbl::OrdMap;
use imbl::ordmap::{DiffItem, Iter};
use imbl::shared_ptr::DefaultSharedPtr;

type Entries<'a, K, V> = Iter<'a, K, V, DefaultSharedPtr>;

pub struct SharedMap<K, V> {
    tree: OrdMap<K, V>,
    /// This is always `OrdMap::iter`, which needs `K: Ord`. Through the pointer, `PartialEq` and `Debug` can
    /// walk the entries without that bound.
    entries_of: for<'a> fn(&'a OrdMap<K, V>) -> Entries<'a, K, V>,
}

impl<K, V> SharedMap<K, V>
where
    K: Ord + Hash + Clone,
    V: Clone,
{
    pub fn new() -> Self {
        Self {
            tree: OrdMap::new(),
            entries_of: OrdMap::iter,
        }
    }

    pub fn len(&self) -> usize {
        self.tree.len()
    }

    pub fn is_empty(&self) -> bool {
        self.tree.is_empty()
    }

    pub fn get<Q>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
        Q: Ord + Hash + ?Sized,
    {
        self.tree.get(key)
    }

    pub fn contains_key<Q>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
        Q: Ord + Hash + ?Sized,
    {
        self.get(key).is_some()
    }

    /// This copies the shared path to the key even if the caller changes nothing.
    pub fn get_mut<Q>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
        Q: Ord + Hash + ?Sized,
    {
        // The tree would copy the path to an absent key too.
        self.get(key)?;
        self.tree.get_mut(key)
    }

    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        self.tree.insert(key, value)
    }

    pub fn remove<Q>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
        Q: Ord + Hash + ?Sized,
    {
        // As in `get_mut`, an absent key must copy nothing.
        self.get(key)?;
        self.tree.remove(key)
    }

    /// The entries in the order of their keys.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.tree.iter()
    }

    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    pub fn range<R: RangeBounds<K>>(&self, keys: R) -> imbl::ordmap::RangedIter<'_, K, V, DefaultSharedPtr> {
        self.tree.range::<R, K>(keys)
    }

    /// Each key whose value differs from that in `before`, with its old and its new value. The nodes that the
    /// two maps share are not visited.
    pub fn changes_since<'a>(
        &'a self,
        before: &'a Self,
    ) -> impl Iterator<Item = (&'a K, Option<&'a V>, Option<&'a V>)>
    where
        V: PartialEq,
    {
        before.tree.diff(&self.tree).map(|change| match change {
            DiffItem::Add(key, new) => (key, None, Some(new)),
            DiffItem::Update {
                old: (_, old),
                new: (key, new),
            } => (key, Some(old), Some(new)),
            DiffItem::Remove(key, old) => (key, Some(old), None),
        })
    }
}

impl<K, V> Clone for SharedMap<K, V> {
    fn clone(&self) -> Self {
        Self {
            tree: self.tree.clone(),
            entries_of: self.entries_of,
        }
    }
}

impl<K: Ord + Hash + Clone, V: Clone> Default for SharedMap<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: Ord + Hash + Clone, V: Clone> FromIterator<(K, V)> for SharedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::new();
        for (key, value) in entries {
            map.insert(key, value);
        }
        map
    }
}

impl<K, V> SharedMap<K, V> {
    /// True if one is an unchanged clone of the other. This takes no time, unlike `==`.
    pub fn is_clone_of(&self, other: &Self) -> bool {
        self.tree.ptr_eq(&other.tree)
    }
}

/// An unchanged clone and a map of another length are told at once. Others are compared entry by entry.
impl<K: PartialEq, V: PartialEq> PartialEq for SharedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        let (own, other) = (&self.tree, &other.tree);
        let entries_of = self.entries_of;
        own.ptr_eq(other) || (own.len() == other.len() && entries_of(own).eq(entries_of(other)))
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SharedMap<K, V> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_map()
            .entries((self.entries_of)(&self.tree))
            .finish()
    }
}

#[cfg(test)]
#[path = "shared_map_test.rs"]
mod shared_map_test;
