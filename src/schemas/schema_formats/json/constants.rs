//! Joins the constants among the branches of a long `oneOf` or `anyOf` into one enum. Pure.
//!
//! Such branches are the usual way to give titles to codes. As an enum they are looked up, and not tried
//! against each other. The joined branches share no value, so a value matches as many branches as before.

use indexmap::IndexMap;

use super::super::value::Value;
use super::super::{Budget, Outcome};
use super::{ARRAY, FEW_BRANCHES, NUMBER, Node, OBJECT, Rules, type_of};

/// How many nodes one branch may consist of. This also ends a circle of references.
const PARTS_MAX: usize = 8;

pub(super) fn join_constants(nodes: &mut Vec<Node>) {
    // References let many branches share a long value. What the budget does not allow to copy stays apart.
    let mut budget = Budget::default();
    for index in 0..nodes.len() {
        let Some(Node::Any(branches) | Node::One(branches)) = nodes.get(index) else {
            continue;
        };
        if branches.len() <= FEW_BRANCHES {
            continue;
        }
        let Ok((values, mut others)) = divide(nodes, branches, &mut budget) else {
            return;
        };
        if values.is_empty() {
            continue;
        }
        others.insert(0, nodes.len());
        nodes.push(Node::Rules(Box::new(Rules {
            values: Some(values),
            ..Rules::default()
        })));
        if let Some(Node::Any(branches) | Node::One(branches)) = nodes.get_mut(index) {
            *branches = others;
        }
    }
}

/// Returns the values of the branches that can be joined, and the other branches.
fn divide(
    nodes: &[Node],
    branches: &[usize],
    budget: &mut Budget,
) -> Outcome<(IndexMap<String, Value>, Vec<usize>)> {
    let (mut joined, mut others) = (IndexMap::new(), Vec::new());
    for &branch in branches {
        let Some((values, forbidden_types)) = constants(nodes, branch) else {
            others.push(branch);
            continue;
        };
        budget.spend(values.keys().map(|text| 8 + text.len() / 8).sum())?;
        // A number that is too long to be exact has several texts, and an array or an object may hold one.
        let can_join = |(text, value): (&String, &Value)| {
            let types = type_of(value);
            types != NUMBER && types & (forbidden_types | ARRAY | OBJECT) == 0 && !joined.contains_key(text)
        };
        if values.iter().all(can_join) {
            joined.extend(values.iter().map(|(text, value)| (text.clone(), value.clone())));
        } else {
            others.push(branch);
        }
    }
    Ok((joined, others))
}

/// The values that a branch lists and the types that it forbids, if it says nothing else.
fn constants(nodes: &[Node], branch: usize) -> Option<(&IndexMap<String, Value>, u8)> {
    let (mut waiting, mut values, mut forbidden_types) = (vec![branch], None, 0);
    for _ in 0..PARTS_MAX {
        match nodes.get(waiting.pop()?)? {
            Node::All(parts) if parts.len() <= PARTS_MAX => waiting.extend(parts),
            Node::Rules(rules)
                if rules.is_only_type_and_values && (values.is_none() || rules.values.is_none()) =>
            {
                values = values.or(rules.values.as_ref());
                forbidden_types |= rules.forbidden_types;
            }
            _ => return None,
        }
        if waiting.is_empty() {
            return Some((values?, forbidden_types));
        }
    }
    None
}
