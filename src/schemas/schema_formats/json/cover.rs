//! Proves that a JSON Schema accepts all documents of another, through its combinations. Pure.
//!
//! `All`, `Any` and `One` stand for `allOf`, `anyOf` and `oneOf`, and `Rules` holds the plain keywords. A
//! `Given` is what one schema, at first the writer's, guarantees about a value. `covers` is true if all such
//! values fulfil a node of the other schema. Where this cannot be shown for all at once, the `Given` is
//! divided into cases.
//!
//! To know less about a document is always safe, so a writer's condition that is of no use is left out.
//!
//! The `Walk` keeps the messages and the budget of work. Its `fail` notes a message and returns false. In a
//! message, READER and WRITER stand for the names of the two schemas. The numbers given to `spend` are rough
//! counts of steps.

use std::collections::{HashMap, HashSet};
use std::mem::replace;

use super::super::value::Value;
use super::super::walk::Walk;
use super::super::{Budget, Outcome, Strictness, invalid};
use super::{ALL_TYPES, ANYTHING, FEW_BRANCHES, Json, NUMBER, Node, OBJECT, Rules, type_of};

/// How many properties and branches deep the search for a contradiction goes.
const CONTRADICTION_DEPTH: usize = 4;
/// The `hint` of `excludes` for a node that is no branch of a `One`.
const NO_HINT: usize = 0;
/// So many bytes in the text of an enum's value cost one step of the budget.
const VALUE_BYTES_PER_STEP: usize = 16;

/// Returns why `reader` may refuse a document of `writer`, or nothing if it accepts all. `reader_is_new` only
/// decides which schema the messages call the new one.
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
    let is_swapped = false;
    let given = prover.given(is_swapped, &[writer.root])?;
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
    /// The types that the value may have, with one bit for each. If this is 0, no value is possible.
    pub types: u8,
    /// The node of an enum and the place in it, if the value itself is known.
    value: Option<(usize, usize)>,
    /// True for a case of an `Any` that has become a `One`. Even a lenient comparison allows no overlap then.
    was_any: bool,
}

pub(super) struct Prover<'a> {
    reader: &'a Json,
    writer: &'a Json,
    pub walk: Walk<'a, (usize, Given)>,
    /// The regular expressions that `keywords` has compiled.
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

    /// Below a negation, to accept more would be to forbid more, so nothing is excused there.
    pub(super) fn is_lenient(&self, given: &Given) -> bool {
        self.walk.budget.strictness == Strictness::Lenient && !given.is_swapped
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
                .spend(value.map_or(0, |(text, _)| text.len() / VALUE_BYTES_PER_STEP))?;
            return Ok(value.map(|value| vec![value]));
        }
        let lists = self
            .rules(given)
            .into_iter()
            .filter_map(|rules| rules.values.as_ref());
        let Some(values) = lists.min_by_key(|values| values.len()) else {
            return Ok(None);
        };
        let steps = values.keys().map(|text| 2 + text.len() / VALUE_BYTES_PER_STEP);
        self.walk.budget.spend(steps.sum())?;
        Ok(Some(
            values
                .iter()
                .filter(|(_, value)| type_of(value) & given.types != 0)
                .collect(),
        ))
    }

    /// What is known about a value that fulfils `nodes`.
    pub(super) fn given(&mut self, is_swapped: bool, nodes: &[usize]) -> Outcome<Given> {
        let nothing = Given {
            is_swapped,
            nodes: Vec::new(),
            chosen: Vec::new(),
            types: ALL_TYPES,
            value: None,
            was_any: false,
        };
        self.and(nothing, nodes)
    }

    /// Adds to `given` that the value also fulfils the nodes `more`, which are of the same schema.
    pub(super) fn and(&mut self, mut given: Given, more: &[usize]) -> Outcome<Given> {
        self.walk
            .budget
            .spend(2 + given.nodes.len() + given.chosen.len())?;
        let (mut waiting, mut seen) = (more.to_vec(), HashSet::new());
        while let Some(index) = waiting.pop() {
            self.walk.budget.spend(2)?;
            let node = self.node(given.is_swapped, index)?;
            let is_new = seen.insert(index);
            if !is_new {
                continue;
            }
            match node {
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
    /// Returns no cases if they cannot be divided.
    fn cases(&mut self, given: &Given) -> Outcome<Vec<Given>> {
        if let Some(cases) = self.cases_by_branch(given)? {
            return Ok(cases);
        }
        if given.value.is_some() {
            return Ok(Vec::new());
        }
        match self.cases_by_enum(given)? {
            Some(cases) => Ok(cases),
            None => self.cases_by_type(given),
        }
    }

    /// One case for each branch of the first `Any` or `One`, if there is such a node.
    fn cases_by_branch(&mut self, given: &Given) -> Outcome<Option<Vec<Given>>> {
        for &index in &given.nodes {
            let (branches, is_exclusive) = match self.node(given.is_swapped, index) {
                Ok(Node::Any(branches)) => (branches, false),
                Ok(Node::One(branches)) => (branches, true),
                _ => continue,
            };
            let mut cases = Vec::new();
            for (place, branch) in branches.iter().enumerate() {
                let mut case = given.clone();
                case.nodes.retain(|other| *other != index);
                if is_exclusive {
                    case.chosen.push((index, place));
                }
                cases.push(self.and(case, &[*branch])?);
            }
            return Ok(Some(cases));
        }
        Ok(None)
    }

    /// One case for each value of the first enum, if there is one.
    fn cases_by_enum(&mut self, given: &Given) -> Outcome<Option<Vec<Given>>> {
        for (index, node) in self.nodes(given) {
            let Node::Rules(rules) = node else { continue };
            let Some(values) = &rules.values else { continue };
            let mut cases = Vec::new();
            for place in 0..values.len() {
                let mut case = given.clone();
                case.value = Some((index, place));
                // This adds no nodes, but narrows the types to that of the value.
                cases.push(self.and(case, &[])?);
            }
            return Ok(Some(cases));
        }
        Ok(None)
    }

    fn cases_by_type(&mut self, given: &Given) -> Outcome<Vec<Given>> {
        if given.types.count_ones() <= 1 {
            return Ok(Vec::new());
        }
        self.walk.budget.spend(given.nodes.len() + given.chosen.len())?;
        let single_types = (0..ALL_TYPES.count_ones()).map(|bit| 1u8 << bit);
        let possible = single_types.filter(|single| given.types & *single != 0);
        Ok(possible
            .map(|types| Given {
                types,
                ..given.clone()
            })
            .collect())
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
        // A pair that is still being compared is assumed to fit, which ends the recursion of a `$ref`.
        if let Some(known) = self.walk.begin(&pair)? {
            return Ok(known);
        }
        let node = self.node(!given.is_swapped, wanted)?;
        let fits = if let Node::One(branches) = node
            && self.trial(|own| own.is_long_and_unchanged(branches, given))?
        {
            true
        } else if has_many_branches(node)
            && self
                .nodes(given)
                .iter()
                .any(|(_, known)| has_many_branches(known))
        {
            // To try the whole first would divide it anew for each wanted branch.
            self.covers_cases(wanted, given)?
        } else if self.may_need_cases(node, given) {
            self.trial(|prover| prover.covers_whole(node, given))? || self.covers_cases(wanted, given)?
        } else {
            self.covers_whole(node, given)?
        };
        Ok(self.walk.end(pair, fits))
    }

    /// True if `wanted` might cover each case of `given`, even if the proof fails for the whole.
    fn may_need_cases(&self, wanted: &Node, given: &Given) -> bool {
        match wanted {
            // Each of its parts is compared by `covers`, which divides where that part needs it.
            Node::All(_) => false,
            // For plain keywords, `given` is divided only by its branches or its enum, and not by type.
            Node::Rules(wanted) => self.nodes(given).into_iter().any(|(_, node)| match node {
                Node::Rules(rules) => {
                    rules.values.is_some()
                        && given.value.is_none()
                        && given.types & !wanted.forbidden_types != 0
                }
                Node::Any(_) | Node::One(_) => true,
                _ => false,
            }),
            _ => true,
        }
    }

    fn covers_cases(&mut self, wanted: usize, given: &Given) -> Outcome<bool> {
        let cases = self.cases(given)?;
        let node = self.node(!given.is_swapped, wanted)?;
        if cases.is_empty() {
            if self.walk.is_trial {
                return Ok(false);
            }
            // The trial of the whole has failed in `covers`. It is repeated here only for its messages.
            return self.covers_whole(node, given);
        }
        let may_overlap = matches!(node, Node::One(_)) && self.is_lenient(given);
        for mut case in cases {
            // Only the division of an `Any` changes the nodes and chooses no branch.
            case.was_any |= may_overlap && case.nodes != given.nodes && case.chosen == given.chosen;
            if !self.covers(wanted, &case)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Like `covers`, where all that is known is one `node`. That is the reader's if `is_swapped`.
    pub(super) fn covers_node(&mut self, wanted: usize, is_swapped: bool, node: usize) -> Outcome<bool> {
        let given = self.given(is_swapped, &[node])?;
        self.covers(wanted, &given)
    }

    fn covers_whole(&mut self, node: &'a Node, given: &Given) -> Outcome<bool> {
        Ok(match node {
            Node::Rules(rules) => self.keywords(rules, given)?,
            Node::All(parts) => {
                // The parts after a failed one are compared too, so that their messages are noted.
                let mut fits = true;
                for part in parts {
                    fits &= self.covers(*part, given)?;
                }
                fits
            }
            Node::Any(branches) | Node::One(branches) => {
                let may_overlap = self.is_lenient(given) && !given.was_any;
                let is_exclusive = matches!(node, Node::One(_)) && !may_overlap;
                self.branches(branches, is_exclusive, given)?
            }
            Node::Not(inner) => {
                self.trial(|own| own.excludes(*inner, given, NO_HINT))?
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

    /// True if `given` has a `One` with the same many branches, which then need no test against each other.
    fn is_long_and_unchanged(&mut self, branches: &[usize], given: &Given) -> Outcome<bool> {
        if branches.len() <= FEW_BRANCHES {
            return Ok(false);
        }
        for (_, node) in self.nodes(given) {
            let Node::One(known) = node else { continue };
            let (mut is_same, mut pairs) = (known.len() == branches.len(), branches.iter().zip(known));
            while is_same && let Some((&wanted, &known)) = pairs.next() {
                is_same = self.covers_node(wanted, given.is_swapped, known)?
                    && self.covers_node(known, !given.is_swapped, wanted)?;
            }
            if is_same {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// True if one of the branches covers `given`. For a `oneOf`, no other may match any of those values.
    fn branches(&mut self, branches: &[usize], is_exclusive: bool, given: &Given) -> Outcome<bool> {
        let mut overlaps = false;
        for (place, branch) in rotated(branches, self.next_branch) {
            if !self.trial(|own| own.covers(branch, given))? {
                continue;
            }
            if is_exclusive && !self.excludes_all_but(place, branches, given)? {
                overlaps = true;
                // A branch that was only excused may come before the one that truly fits.
                if self.is_lenient(given) {
                    continue;
                }
                break;
            }
            self.next_branch = place + 1;
            return Ok(true);
        }
        if overlaps {
            let what = "a value of WRITER may match several branches of a oneOf in READER";
            self.walk.fail("COMBINED_TYPE_SUBSCHEMAS_CHANGED", what, "oneOf");
        } else if !self.walk.is_trial {
            self.report_no_branch(branches, given)?;
        }
        Ok(false)
    }

    fn excludes_all_but(&mut self, spared: usize, branches: &[usize], given: &Given) -> Outcome<bool> {
        for (place, branch) in branches.iter().enumerate() {
            if place != spared && !self.trial(|own| own.excludes(*branch, given, place))? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn report_no_branch(&mut self, branches: &[usize], given: &Given) -> Outcome<()> {
        let no_detail = "";
        if branches.is_empty() {
            self.walk.fail(
                "TYPE_NARROWED",
                "READER allows no value, but WRITER does",
                no_detail,
            );
            return Ok(());
        }
        let what = "no branch in READER accepts all values of a type in WRITER";
        self.walk
            .fail("COMBINED_TYPE_SUBSCHEMAS_CHANGED", what, no_detail);
        // If only one branch has the right type, the user wants to know what is wrong with it. So it is
        // compared again, this time with messages.
        let mut similar = Vec::new();
        for branch in branches {
            if self.given(!given.is_swapped, &[*branch])?.types & given.types != 0 {
                similar.push(*branch);
            }
        }
        if let [only] = similar.as_slice() {
            self.covers(*only, given)?;
        }
        Ok(())
    }

    /// True if the nodes of an `if`, its `then` and its `else` cover `given`.
    fn condition(&mut self, [test, then, otherwise]: [usize; 3], given: &Given) -> Outcome<bool> {
        let is_swapped = given.is_swapped;
        // If `given` has an `if` with an equivalent test, the two `then` and the two `else` are compared.
        for (_, node) in self.nodes(given) {
            let Node::If([own_test, own_then, own_otherwise]) = *node else {
                continue;
            };
            let is_same_test = self.covers_node(test, is_swapped, own_test)?
                && self.covers_node(own_test, !is_swapped, test)?;
            if is_same_test {
                let passed = self.and(given.clone(), &[own_test, own_then])?;
                let failed = self.and(given.clone(), &[own_otherwise])?;
                if self.covers(then, &passed)? && self.covers(otherwise, &failed)? {
                    return Ok(true);
                }
            }
        }
        // Otherwise each of the two must either cover all values, or apply to none of them.
        let is_then_met = self.covers(then, given)? || self.excludes(test, given, NO_HINT)?;
        if !is_then_met {
            return Ok(false);
        }
        Ok(self.covers(otherwise, given)? || self.covers(test, given)?)
    }

    /// True if no value of which `given` holds fulfils `unwanted`. If that is a branch of a `One`, `hint` is
    /// its place. The search for the same branch in `given` begins there, which only saves time.
    fn excludes(&mut self, unwanted: usize, given: &Given, hint: usize) -> Outcome<bool> {
        let other = self.given(!given.is_swapped, &[unwanted])?;
        if self.contradict(given, &other, CONTRADICTION_DEPTH)? {
            return Ok(true);
        }
        // It is also enough that `unwanted` implies a node that the values are known to fail. They fail the
        // inside of each `Not`, and the branches of a `One` that were not chosen.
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
            for (place, failed) in rotated(branches, hint) {
                if place != *chosen && self.covers(failed, &other)? {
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
        if types == 0 {
            return Ok(true);
        }
        if depth == 0 {
            return Ok(false);
        }
        if self.have_disjoint_enums(one, two)? {
            return Ok(true);
        }
        if types == OBJECT && self.contradict_in_a_property(one, two, depth - 1)? {
            return Ok(true);
        }
        Ok(self.contradict_in_each_branch(one, two, depth - 1)?
            || self.contradict_in_each_branch(two, one, depth - 1)?)
    }

    fn have_disjoint_enums(&mut self, one: &Given, two: &Given) -> Outcome<bool> {
        let (Some(own), Some(others)) = (self.values(one)?, self.values(two)?) else {
            return Ok(false);
        };
        // The values are compared by their texts. A number that is too long to be held exactly can be written
        // as different texts, so it proves nothing. Only for such a number does `type_of` return all of
        // `NUMBER`, which is the bits of both an integer and a fraction.
        let has_inexact_number = own.iter().any(|(_, value)| type_of(value) == NUMBER);
        let texts = HashSet::<_>::from_iter(own.iter().map(|(text, _)| text));
        let shares_a_value = others.iter().any(|(text, _)| texts.contains(text));
        Ok(!has_inexact_number && !shares_a_value)
    }

    /// True if one of the two requires a property for which no value suits both.
    fn contradict_in_a_property(&mut self, one: &Given, two: &Given, depth: usize) -> Outcome<bool> {
        let rules = [self.rules(one), self.rules(two)].concat();
        for name in rules.iter().flat_map(|rules| &rules.required) {
            let (own, other) = (self.property(one, name)?, self.property(two, name)?);
            if self.contradict(&own, &other, depth)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// True if `divided` has branches, and each of them contradicts `whole`.
    fn contradict_in_each_branch(&mut self, divided: &Given, whole: &Given, depth: usize) -> Outcome<bool> {
        let cases = self.cases_by_branch(divided)?.unwrap_or_default();
        for case in &cases {
            if !self.contradict(case, whole, depth)? {
                return Ok(false);
            }
        }
        Ok(!cases.is_empty())
    }
}

fn has_many_branches(node: &Node) -> bool {
    matches!(node, Node::Any(branches) | Node::One(branches) if branches.len() > FEW_BRANCHES)
}

/// Each branch with its place, beginning at the place `start` and wrapping around.
fn rotated(branches: &[usize], start: usize) -> impl Iterator<Item = (usize, usize)> {
    let endless = branches.iter().copied().enumerate().cycle();
    endless.skip(start % branches.len().max(1)).take(branches.len())
}
