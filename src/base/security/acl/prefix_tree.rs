//! A map from bytes to values that finds all prefixes of a key in one pass over the key (a radix tree). Pure.
//!
//! Clones share their nodes, and a change copies only the path to its key. Nothing here recurses, because
//! clients choose the keys and with them the depth of the tree.

use std::iter;
use std::mem::take;
use std::sync::Arc;

#[derive(Debug, Clone, Default)]
pub(super) struct PrefixTree<V> {
    /// The bytes between the parent and this node. Only the root has none.
    label: Box<[u8]>,
    value: Option<V>,
    /// Each child comes with the first byte of its label, by which they are sorted.
    children: Vec<(u8, Arc<Self>)>,
}

impl<V: Clone + Default> PrefixTree<V> {
    pub fn is_empty(&self) -> bool {
        self.value.is_none() && self.children.is_empty()
    }

    fn position(&self, byte: u8) -> Result<usize, usize> {
        self.children.binary_search_by_key(&byte, |(first, _)| *first)
    }

    /// Returns the value of each prefix of `key`, and whether that prefix is the whole key.
    pub fn prefixes(&self, key: impl Iterator<Item = u8>) -> impl Iterator<Item = (&V, bool)> {
        let (mut key, mut next) = (key.peekable(), Some(self));
        iter::from_fn(move || {
            loop {
                let node = next.take()?;
                if !node.label.iter().all(|byte| key.next() == Some(*byte)) {
                    return None;
                }
                let position = key.peek().and_then(|byte| node.position(*byte).ok());
                next = position.map(|position| &*node.children[position].1);
                if let Some(value) = &node.value {
                    return Some((value, key.peek().is_none()));
                }
            }
        })
    }

    pub fn get(&self, mut key: impl Iterator<Item = u8>) -> Option<&V> {
        let mut node = self;
        while let Some(first) = key.next() {
            node = &node.children[node.position(first).ok()?].1;
            // The first byte of the label has been compared in choosing the child.
            if !node.label.iter().skip(1).all(|byte| key.next() == Some(*byte)) {
                return None;
            }
        }
        node.value.as_ref()
    }

    /// Returns the values in the order of their keys.
    pub fn values(&self) -> impl Iterator<Item = &V> {
        let mut pending = vec![self];
        let nodes = iter::from_fn(move || {
            let node = pending.pop()?;
            pending.extend(node.children.iter().rev().map(|(_, child)| &**child));
            Some(node)
        });
        nodes.filter_map(|node| node.value.as_ref())
    }

    pub fn get_or_insert_default(&mut self, mut key: &[u8]) -> &mut V {
        let mut node = self;
        while let Some(&first) = key.first() {
            let position = match node.position(first) {
                Ok(position) => position,
                Err(position) => {
                    let leaf = Self {
                        label: key.into(),
                        value: None,
                        children: Vec::new(),
                    };
                    node.children.insert(position, (first, Arc::new(leaf)));
                    position
                }
            };
            node = Arc::make_mut(&mut node.children[position].1);
            let shared = node
                .label
                .iter()
                .zip(key)
                .take_while(|(own, other)| own == other)
                .count();
            if shared < node.label.len() {
                node.split_at(shared);
            }
            key = &key[shared..];
        }
        node.value.get_or_insert_default()
    }

    /// Keeps `length` bytes of the label. A new only child gets the rest, with the value and the children.
    fn split_at(&mut self, length: usize) {
        let lower = Self {
            label: self.label[length..].into(),
            value: self.value.take(),
            children: take(&mut self.children),
        };
        self.children = vec![(lower.label[0], Arc::new(lower))];
        self.label = self.label[..length].into();
    }

    pub fn remove(&mut self, mut key: &[u8]) {
        let mut node = self;
        while let Some(&first) = key.first() {
            let Ok(position) = node.position(first) else {
                return;
            };
            let child = &node.children[position].1;
            let Some(rest) = key.strip_prefix(&*child.label) else {
                return;
            };
            if rest.is_empty() && child.children.is_empty() {
                node.children.remove(position);
                return node.merge_with_only_child();
            }
            node = Arc::make_mut(&mut node.children[position].1);
            key = rest;
        }
        node.value = None;
        node.merge_with_only_child();
    }

    /// Keeps the rule that each node below the root has a value or several children.
    fn merge_with_only_child(&mut self) {
        if !self.label.is_empty() && self.value.is_none() && self.children.len() == 1 {
            let mut child = Arc::unwrap_or_clone(self.children.remove(0).1);
            child.label = [&*self.label, &*child.label].concat().into();
            *self = child;
        }
    }
}

/// Frees the nodes in a loop, because the compiler's own drop would recurse. A shared node is left alone.
impl<V> Drop for PrefixTree<V> {
    fn drop(&mut self) {
        while let Some((_, child)) = self.children.pop() {
            if let Some(mut child) = Arc::into_inner(child) {
                self.children.append(&mut child.children);
            }
        }
    }
}
