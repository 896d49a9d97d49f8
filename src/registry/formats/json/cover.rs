//! Proves that a JSON Schema accepts all documents of another, through its combinations. Pure.
//!
//! To know less about a document is always safe, so a writer's condition that is of no use is left out.

use std::collections::{HashMap, HashSet};
use std::mem::replace;

use super::super::value::Value;
use super::super::walk::Walk;
use super::super::{Budget, Outcome, invalid};
use super::{ALL_TYPES, ANYTHING, FRACTION, INTEGER, Json, NUMBER, Node, OBJECT, Rules, type_of};

/// How many properties and branches deep the search for a contradiction goes.
const CONTRADICTION_DEPTH: usize = 4;

pub(in super::super) fn compare(
    reader: &Json,
    writer: &Json,
    reader_is_new: bool,
    budget: &mut Budget,
) -> Outcome<Vec<String>> {
    budget.spend(reader.nodes.len().min(writer.nodes.len()))?;
    if reader.root == writer.root && reader.nodes == writer.nodes {
        return Ok(Vec::new());
    }
    let walk = Walk::new("#", reader_is_new, budget);
    let mut prover = Prover {
        reader,
        writer,
        walk,
        patterns: HashMap::new(),
        next_branch: 0,
    };
    let given = prover.given(false, &[writer.root])?;
    let fits = prover.covers(reader.root, &given)?;
    Ok(prover.walk.finish(fits))
}

/// What is known about a value.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Given {
    /// Below a negation the roles change, and the nodes here are the reader's.
    pub is_swapped: bool,
    /// The nodes that the value fulfils, with each `All` replaced by its parts.
    pub nodes: Vec<usize>,
    /// Each `One` whose branch is known, with the place of that branch. The value fulfils no other.
    chosen: Vec<(usize, usize)>,
    pub types: u8,
    /// The node of an enum and the place in it, if the value itself is known.
    value: Option<(usize, usize)>,
}

pub(super) struct Prover<'a> {
    reader: &'a Json,
    writer: &'a Json,
    pub walk: Walk<'a, (usize, Given)>,
    pub patterns: HashMap<&'a str, Option<regex::bytes::Regex>>,
    /// Branches mostly keep their order, so the search begins after the last one that fitted.
    next_branch: usize,
}

impl<'a> Prover<'a> {
    fn node(&self, is_readers: bool, index: usize) -> Outcome<&'a Node> {
        let schema = if is_readers { self.reader } else { self.writer };
        schema
            .nodes
            .get(index)
            .ok_or_else(|| invalid("A schema is not defined"))
    }

    fn nodes(&self, given: &Given) -> Vec<(usize, &'a Node)> {
        let found = |index: &usize| Some((*index, self.node(given.is_swapped, *index).ok()?));
        given.nodes.iter().filter_map(found).collect()
    }

    pub(super) fn rules(&self, given: &Given) -> Vec<&'a Rules> {
        let rules = |(_, node): (_, &'a Node)| {
            if let Node::Rules(rules) = node {
                Some(&**rules)
            } else {
                None
            }
        };
        self.nodes(given).into_iter().filter_map(rules).collect()
    }

    /// The values that are possible, with their texts, if an enum lists them.
    pub(super) fn values(&mut self, given: &Given) -> Outcome<Option<Vec<(&'a String, &'a Value)>>> {
        if let Some((index, place)) = given.value
            && let Node::Rules(rules) = self.node(given.is_swapped, index)?
        {
            let value = rules.values.as_ref().and_then(|values| values.get_index(place));
            self.walk
                .budget
                .spend(value.map_or(0, |(text, _)| text.len() / 16))?;
            return Ok(value.map(|value| vec![value]));
        }
        let lists = self
            .rules(given)
            .into_iter()
            .filter_map(|rules| rules.values.as_ref());
        let Some(values) = lists.min_by_key(|values| values.len()) else {
            return Ok(None);
        };
        self.walk
            .budget
            .spend(values.keys().map(|text| 2 + text.len() / 16).sum())?;
        Ok(Some(
            values
                .iter()
                .filter(|(_, value)| type_of(value) & given.types != 0)
                .collect(),
        ))
    }

    pub(super) fn given(&mut self, is_swapped: bool, nodes: &[usize]) -> Outcome<Given> {
        let nothing = Given {
            is_swapped,
            nodes: Vec::new(),
            chosen: Vec::new(),
            types: ALL_TYPES,
            value: None,
        };
        self.and(nothing, nodes)
    }

    pub(super) fn and(&mut self, mut given: Given, more: &[usize]) -> Outcome<Given> {
        self.walk
            .budget
            .spend(2 + given.nodes.len() + given.chosen.len())?;
        let (mut waiting, mut seen) = (more.to_vec(), HashSet::new());
        while let Some(index) = waiting.pop() {
            self.walk.budget.spend(2)?;
            match self.node(given.is_swapped, index)? {
                _ if !seen.insert(index) => continue,
                Node::All(parts) => {
                    waiting.extend(parts);
                    continue;
                }
                Node::Any(branches) | Node::One(branches) if branches.is_empty() => given.types = 0,
                Node::Not(ANYTHING) => given.types = 0,
                Node::Rules(rules) => given.types &= !rules.forbidden_types,
                _ => {}
            }
            given.nodes.push(index);
        }
        given.nodes.sort_unstable();
        given.nodes.dedup();
        if let Some(values) = self.values(&given)? {
            given.types &= values.iter().fold(0, |types, (_, value)| types | type_of(value));
        }
        Ok(given)
    }

    /// Divides the values by the branches of a combination, or else by the values of an enum or by type.
    fn cases(&mut self, given: &Given, only_branches: bool) -> Outcome<Vec<Given>> {
        let (nodes, mut cases) = (self.nodes(given), Vec::new());
        for (index, node) in &nodes {
            let (Node::Any(branches) | Node::One(branches)) = node else {
                continue;
            };
            for (place, branch) in branches.iter().enumerate() {
                let mut case = given.clone();
                case.nodes.retain(|other| other != index);
                case.chosen
                    .extend(matches!(node, Node::One(_)).then_some((*index, place)));
                cases.push(self.and(case, &[*branch])?);
            }
            return Ok(cases);
        }
        if only_branches || given.value.is_some() {
            return Ok(cases);
        }
        for (index, node) in nodes {
            let Node::Rules(rules) = node else { continue };
            let Some(values) = &rules.values else { continue };
            for place in 0..values.len() {
                cases.push(self.and(
                    Given {
                        value: Some((index, place)),
                        ..given.clone()
                    },
                    &[],
                )?);
            }
            return Ok(cases);
        }
        if given.types.count_ones() > 1 {
            self.walk.budget.spend(given.nodes.len() + given.chosen.len())?;
            let types = (0..7)
                .map(|bit| given.types & (1 << bit))
                .filter(|types| *types != 0);
            cases.extend(types.map(|types| Given {
                types,
                ..given.clone()
            }));
        }
        Ok(cases)
    }

    pub(super) fn trial(&mut self, attempt: impl FnOnce(&mut Self) -> Outcome<bool>) -> Outcome<bool> {
        let was_trial = replace(&mut self.walk.is_trial, true);
        let fits = attempt(self);
        self.walk.is_trial = was_trial;
        fits
    }

    /// True if each value of which `given` holds fulfils the node `wanted` of the other schema.
    pub(super) fn covers(&mut self, wanted: usize, given: &Given) -> Outcome<bool> {
        self.walk
            .budget
            .spend(1 + given.nodes.len() + given.chosen.len())?;
        if wanted == ANYTHING || given.types == 0 {
            return Ok(true);
        }
        let pair = (wanted, given.clone());
        if let Some(known) = self.walk.begin(&pair)? {
            return Ok(known);
        }
        let node = self.node(!given.is_swapped, wanted)?;
        let is_divisible = |(_, node): &(_, &Node)| match node {
            Node::Rules(rules) => rules.values.is_some() && given.value.is_none(),
            node => matches!(node, Node::Any(_) | Node::One(_)),
        };
        let may_divide = match node {
            Node::All(_) => false,
            Node::Rules(_) => self.nodes(given).iter().any(is_divisible),
            _ => true,
        };
        let fits = match may_divide {
            true => self.trial(|own| own.covers_whole(node, given))? || self.covers_cases(wanted, given)?,
            false => self.covers_whole(node, given)?,
        };
        Ok(self.walk.end(pair, fits))
    }

    fn covers_cases(&mut self, wanted: usize, given: &Given) -> Outcome<bool> {
        let cases = self.cases(given, false)?;
        if cases.is_empty() {
            // The trial has failed, and is repeated only for its messages.
            let node = self.node(!given.is_swapped, wanted)?;
            return Ok(!self.walk.is_trial && self.covers_whole(node, given)?);
        }
        for case in &cases {
            if !self.covers(wanted, case)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(super) fn covers_node(&mut self, wanted: usize, is_swapped: bool, node: usize) -> Outcome<bool> {
        let given = self.given(is_swapped, &[node])?;
        self.covers(wanted, &given)
    }

    fn covers_whole(&mut self, node: &'a Node, given: &Given) -> Outcome<bool> {
        Ok(match node {
            Node::Rules(rules) => self.keywords(rules, given)?,
            Node::All(parts) => {
                let mut fits = true;
                for part in parts {
                    fits &= self.covers(*part, given)?;
                }
                fits
            }
            Node::Any(branches) => self.branches(branches, false, given)?,
            Node::One(branches) => self.branches(branches, true, given)?,
            Node::Not(inner) => {
                self.trial(|own| own.excludes(*inner, given, 0))?
                    || self
                        .walk
                        .fail("NOT_TYPE_EXTENDED", "READER forbids more than WRITER", "not")
            }
            Node::If(parts) => {
                self.trial(|own| own.condition(*parts, given))?
                    || self.walk.fail(
                        "CONDITION_CHANGED",
                        "READER has a condition that WRITER may break",
                        "if",
                    )
            }
            Node::Opaque(what) => {
                let why = "READER has a keyword that passes only if the schema does not change";
                self.walk.fail("UNDECIDABLE_KEYWORD", why, what)
            }
        })
    }

    fn branches(&mut self, branches: &[usize], is_exclusive: bool, given: &Given) -> Outcome<bool> {
        let rivals = if is_exclusive { branches } else { &[] };
        let places = branches.iter().enumerate().cycle();
        for (place, branch) in places
            .skip(self.next_branch % branches.len().max(1))
            .take(branches.len())
        {
            if !self.trial(|own| own.covers(*branch, given))? {
                continue;
            }
            for (other, branch) in rivals.iter().enumerate() {
                if other != place && !self.trial(|own| own.excludes(*branch, given, other))? {
                    let what = "a value of WRITER may match several branches of a oneOf in READER";
                    return Ok(self.walk.fail("COMBINED_TYPE_SUBSCHEMAS_CHANGED", what, "oneOf"));
                }
            }
            self.next_branch = place + 1;
            return Ok(true);
        }
        if branches.is_empty() {
            return Ok(self
                .walk
                .fail("TYPE_NARROWED", "READER allows no value, but WRITER does", ""));
        }
        let what = "no branch in READER accepts all values of a type in WRITER";
        self.walk.fail("COMBINED_TYPE_SUBSCHEMAS_CHANGED", what, "");
        // If only one branch has the right type, the user wants to know what is wrong with it.
        let mut similar = Vec::new();
        for branch in if self.walk.is_trial { &[] } else { branches } {
            if self.given(!given.is_swapped, &[*branch])?.types & given.types != 0 {
                similar.push(*branch);
            }
        }
        if let [only] = similar.as_slice() {
            self.covers(*only, given)?;
        }
        Ok(false)
    }

    fn condition(&mut self, [test, then, otherwise]: [usize; 3], given: &Given) -> Outcome<bool> {
        let side = given.is_swapped;
        for (_, node) in self.nodes(given) {
            let Node::If([own_test, own_then, own_otherwise]) = *node else {
                continue;
            };
            if self.covers_node(test, side, own_test)? && self.covers_node(own_test, !side, test)? {
                let passed = self.and(given.clone(), &[own_test, own_then])?;
                let failed = self.and(given.clone(), &[own_otherwise])?;
                if self.covers(then, &passed)? && self.covers(otherwise, &failed)? {
                    return Ok(true);
                }
            }
        }
        Ok((self.covers(then, given)? || self.excludes(test, given, 0)?)
            && (self.covers(otherwise, given)? || self.covers(test, given)?))
    }

    /// True if no value of which `given` holds fulfils `unwanted`, which is at the place `hint` of a list.
    fn excludes(&mut self, unwanted: usize, given: &Given, hint: usize) -> Outcome<bool> {
        let other = self.given(!given.is_swapped, &[unwanted])?;
        if self.contradict(given, &other, CONTRADICTION_DEPTH)? {
            return Ok(true);
        }
        for (_, node) in self.nodes(given) {
            if let Node::Not(failed) = node
                && self.covers(*failed, &other)?
            {
                return Ok(true);
            }
        }
        for (index, chosen) in &given.chosen {
            let Node::One(branches) = self.node(given.is_swapped, *index)? else {
                continue;
            };
            let places = branches
                .iter()
                .enumerate()
                .cycle()
                .skip(hint % branches.len().max(1));
            for (place, failed) in places.take(branches.len()) {
                if place != *chosen && self.covers(*failed, &other)? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// True if no value fulfils both.
    fn contradict(&mut self, one: &Given, two: &Given, depth: usize) -> Outcome<bool> {
        self.walk.budget.spend(2 + one.nodes.len() + two.nodes.len())?;
        let types = one.types & two.types;
        if types == 0 || depth == 0 {
            return Ok(types == 0);
        }
        // Only the numbers whose type is certain have one text for all their spellings.
        let is_certain = |(_, value): &(_, &Value)| matches!(type_of(value) & NUMBER, 0 | INTEGER | FRACTION);
        if let (Some(own), Some(others)) = (self.values(one)?, self.values(two)?) {
            let texts = HashSet::<_>::from_iter(own.iter().map(|(text, _)| text));
            if own.iter().all(is_certain) && !others.iter().any(|(text, _)| texts.contains(text)) {
                return Ok(true);
            }
        }
        let rules = [self.rules(one), self.rules(two)].concat();
        for name in rules
            .iter()
            .flat_map(|rules| &rules.required)
            .filter(|_| types == OBJECT)
        {
            let (own, other) = (self.property(one, name)?, self.property(two, name)?);
            if self.contradict(&own, &other, depth - 1)? {
                return Ok(true);
            }
        }
        for (divided, whole) in [(one, two), (two, one)] {
            let cases = self.cases(divided, true)?;
            let mut all = !cases.is_empty();
            for case in &cases {
                all = all && self.contradict(case, whole, depth - 1)?;
            }
            if all {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
