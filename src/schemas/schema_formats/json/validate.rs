//! Checks that a record is JSON, and that a document fits a JSON Schema. Pure.
//!
//! A keyword that cannot be checked must never refuse a document, not even below `not` or `oneOf`. So a check
//! has three results: `Err` if the value does not fit, `Ok(true)` if it surely fits, and `Ok(false)` if it
//! may fit, because a keyword was not checked.
//!
//! `Work` is a budget of steps that bounds the time of a validation. The numbers given to `spend` are rough
//! weights, such as one step for 64 bytes of a name. A set of JSON types is a `u8` with one bit for each.

use std::cmp::Ordering;
use std::collections::HashSet;

use serde_json::value::RawValue;

use super::super::data::{DataError, Fallible, Output, Work, choices, deeper, excerpt, read_json, utf8};
use super::super::value::{Members, Value};
use super::number::Number;
use super::patterns::Patterns;
use super::{
    ANYTHING, ARRAY, BOOLEAN, Count, FRACTION, INTEGER, Json, NOTHING, NULL, NUMBER, Node, OBJECT, Rules,
    STRING, type_of,
};

/// Each level of a document may pass several nodes, and a `$ref` may lead in a circle.
const NODES_DEEP_MAX: usize = 600;
/// The work that is charged for an error after which the validation goes on.
const CAUGHT_ERROR_STEPS: usize = 16;

/// Returns the text without the space around it. Unlike `Value::parse`, this tolerates no comments.
fn strict_json(bytes: &[u8]) -> Fallible<&str> {
    let json = serde_json::from_str::<&RawValue>(utf8(bytes)?).map_err(|error| {
        let (line, column) = (error.line(), error.column());
        DataError::new(format!("is not valid JSON near line {line}, column {column}"))
    })?;
    Ok(json.get())
}

/// Checks that the bytes are JSON that is not nested too deeply, and appends them. A text of one line stays
/// as it is. Any other loses the space between its tokens.
pub(in super::super) fn copy_on_one_line(bytes: &[u8], out: &mut Output<'_>) -> Fallible {
    out.check_room(bytes.len())?;
    let text = strict_json(bytes)?;
    let has_lines = text.contains('\n') || text.contains('\r');
    let (mut level, mut start, mut is_in_string) = (0, 0, false);
    // One pass checks the nesting and drops the space. The text from `start` on has yet to be appended.
    let mut bytes = text.bytes().enumerate();
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => _ = bytes.next(),
            _ if is_in_string => {}
            b'[' | b'{' => level = deeper(level)?,
            b']' | b'}' => level = level.saturating_sub(1),
            ..=b' ' if has_lines => {
                out.text.push_str(text.get(start..at).unwrap_or(""));
                start = at + 1;
            }
            _ => {}
        }
    }
    out.text.push_str(text.get(start..).unwrap_or(""));
    Ok(())
}

impl Json {
    /// Matching patterns has a budget of its own.
    pub(in super::super) fn validate(
        &self,
        value: &Value,
        work: &mut Work,
        matching: &mut Work,
        purpose: Purpose,
    ) -> Fallible {
        let mut validator = Validator {
            nodes: &self.nodes,
            work,
            patterns: self.patterns(),
            matching,
            purpose,
        };
        validator.node(self.root, value, 0).map(drop)
    }

    /// Like `validate`, for the bytes of a record.
    pub(in super::super) fn check(&self, bytes: &[u8], work: &mut Work, matching: &mut Work) -> Fallible {
        self.validate(&read_json(strict_json(bytes)?)?, work, matching, Purpose::Check)
    }

    pub(in super::super) fn title(&self) -> Option<&str> {
        self.document.get("title")?.text()
    }
}

#[derive(Clone, Copy, PartialEq)]
pub(in super::super) enum Purpose {
    /// A user writes a record, and sees the error. Patterns are passed over once their budget is spent.
    Encoding,
    /// A broker guards a topic. No long text may escape its pattern, and others see the error too.
    Check,
}

#[derive(Clone, Copy, PartialEq)]
enum Combination {
    AnyOf,
    OneOf,
}

struct Validator<'a> {
    nodes: &'a [Node],
    work: &'a mut Work,
    patterns: &'a Patterns,
    matching: &'a mut Work,
    purpose: Purpose,
}

impl<'a> Validator<'a> {
    fn node(&mut self, index: usize, value: &Value, depth: usize) -> Fallible<bool> {
        self.work.spend(1)?;
        let depth = depth + 1;
        if depth > NODES_DEEP_MAX {
            return Err(DataError::fatal("The references of the schema lead too deep"));
        }
        if index == NOTHING {
            return Err(DataError::new("is not allowed by the schema"));
        }
        match self.nodes.get(index) {
            Some(Node::All(all)) => {
                let mut is_sure = true;
                for each in all {
                    is_sure &= self.node(*each, value, depth)?;
                }
                Ok(is_sure)
            }
            Some(Node::Any(branches)) => self.branches(branches, Combination::AnyOf, value, depth),
            Some(Node::One(branches)) => self.branches(branches, Combination::OneOf, value, depth),
            Some(Node::Not(inner)) => match self.attempt(*inner, value, depth)? {
                Ok(true) => Err(DataError::new("fits a schema that \"not\" forbids")),
                Ok(false) => Ok(false),
                Err(_) => Ok(true),
            },
            Some(Node::If([condition, then, otherwise])) => match self.attempt(*condition, value, depth)? {
                Ok(true) => self.node(*then, value, depth),
                // The condition is undecided, so it is enough that either branch may fit.
                Ok(false) => self
                    .branches(&[*then, *otherwise], Combination::AnyOf, value, depth)
                    .map(|_| false),
                Err(_) => self.node(*otherwise, value, depth),
            },
            Some(Node::Rules(rules)) => {
                let is_sure = self.own_rules(rules, value)?;
                let are_parts_sure = match value {
                    Value::List(items) => self.array(rules, items, depth)?,
                    Value::Object(members) => self.object(rules, value, members, depth)?,
                    _ => true,
                };
                Ok(is_sure && are_parts_sure)
            }
            Some(Node::Opaque(_)) | None => Ok(false),
        }
    }

    /// The outer error ends the validation, and the inner one only says that the value does not fit.
    fn attempt(&mut self, index: usize, value: &Value, depth: usize) -> Fallible<Fallible<bool>> {
        match self.node(index, value, depth) {
            Err(error) if error.is_fatal() => Err(error),
            Err(error) => self.work.spend(CAUGHT_ERROR_STEPS).map(|()| Err(error)),
            fits => Ok(fits),
        }
    }

    fn branches(
        &mut self,
        branches: &[usize],
        combination: Combination,
        value: &Value,
        depth: usize,
    ) -> Fallible<bool> {
        // If no branch fits, the error with the longest path into the value is reported. If all errors are
        // about the value as a whole, a general one takes their place.
        let (mut sure, mut unsure, mut deepest) = (0, 0, None::<DataError>);
        for branch in branches {
            match self.attempt(*branch, value, depth)? {
                Ok(true) if combination == Combination::AnyOf => return Ok(true),
                Ok(true) => sure += 1,
                Ok(false) => unsure += 1,
                Err(error) if error.path_length() > deepest.as_ref().map_or(0, DataError::path_length) => {
                    deepest = Some(error);
                }
                Err(_) => {}
            }
        }
        let what = match combination {
            Combination::OneOf => "a value that fits a schema of \"oneOf\"",
            Combination::AnyOf => "a value that fits a schema of \"anyOf\"",
        };
        match (sure, unsure) {
            (0, 0) => Err(deepest.unwrap_or_else(|| DataError::needs(what, value))),
            (2.., _) => Err(DataError::new("fits more than one schema of \"oneOf\"")),
            _ => Ok(unsure == 0),
        }
    }

    /// The text that equal values share: its keys are sorted, and each number has one spelling.
    fn spell(&mut self, value: &Value) -> Fallible<String> {
        let mut text = String::new();
        value.write(&mut text, true, Number::spell);
        self.work.spend(1 + text.len() / 2).map(|()| text)
    }

    /// Checks the keywords that do not look into an array or an object.
    fn own_rules(&mut self, rules: &'a Rules, value: &Value) -> Fallible<bool> {
        self.work
            .spend(value.number().map_or(0, |text| 4 + text.len() / 8))?;
        let (types, allowed) = (type_of(value), !rules.forbidden_types);
        if types & allowed == 0 {
            return Err(DataError::needs(type_names(allowed), value));
        }
        if let Some(values) = &rules.values
            && !values.contains_key(&self.spell(value)?)
        {
            // `choices` shows eight names, and a ninth as dots.
            let names: Option<Vec<_>> = values
                .values()
                .take(9)
                .map(|each| each.text().or(each.number()))
                .collect();
            let what = names
                .filter(|names| !names.is_empty())
                .map(|names| format!("one of {}", choices(names.into_iter())));
            return Err(DataError::needs(
                what.as_deref().unwrap_or("a value that the schema lists"),
                value,
            ));
        }
        match value {
            Value::Number(text) => {
                // A number with too many digits has both types, since it may or may not be whole.
                let is_type_sure = types & rules.forbidden_types == 0;
                Ok(self.number(rules, &Number::new(text), value)? && is_type_sure)
            }
            Value::Text(text) => self.string(rules, text, value),
            _ => Ok(true),
        }
    }

    /// Returns `None` if the pattern is not checked.
    fn matches(&mut self, pattern: &str, text: &str) -> Fallible<Option<bool>> {
        match self.patterns.matches(pattern, text, self.matching) {
            Err(_) if self.purpose == Purpose::Encoding => Ok(None),
            outcome => outcome,
        }
    }

    fn string(&mut self, rules: &'a Rules, text: &str, value: &Value) -> Fallible<bool> {
        let pattern_bytes = rules.pattern.as_ref().map_or(0, String::len);
        self.work.spend(text.len() / 64 + pattern_bytes / 64)?;
        check_count(rules.length, text.chars().count(), "characters")?;
        // A format is never checked.
        let is_sure = rules.format.is_none();
        let Some(pattern) = &rules.pattern else {
            return Ok(is_sure);
        };
        match self.matches(pattern, text)? {
            Some(true) => Ok(is_sure),
            Some(false) => {
                let what = format!("a string that matches {}", excerpt(pattern));
                Err(DataError::needs(what, value))
            }
            None => Ok(false),
        }
    }

    fn number(&mut self, rules: &Rules, number: &Number, value: &Value) -> Fallible<bool> {
        let mut is_sure = true;
        for (bounds, beyond, [inclusive, exclusive]) in [
            (&rules.minimum, Ordering::Less, ["of at least", "above"]),
            (&rules.maximum, Ordering::Greater, ["of at most", "below"]),
        ] {
            for (bound, is_exclusive) in bounds {
                self.work.spend(bound.steps())?;
                let order = number.compare(bound);
                if order == Some(beyond) || (*is_exclusive && order == Some(Ordering::Equal)) {
                    let words = if *is_exclusive { exclusive } else { inclusive };
                    return Err(DataError::needs(format_args!("a number {words} {bound}"), value));
                }
                is_sure &= order.is_some();
            }
        }
        match &rules.multiple_of {
            // `aligned` fails if the two numbers have too many digits for an exact division.
            Some(factor) if number.aligned(factor).is_none() => Ok(false),
            Some(factor) if !number.is_multiple_of(factor) => {
                Err(DataError::needs(format_args!("a multiple of {factor}"), value))
            }
            _ => Ok(is_sure),
        }
    }

    fn array(&mut self, rules: &Rules, items: &[Value], depth: usize) -> Fallible<bool> {
        check_count(rules.item_count, items.len(), "items")?;
        let (mut is_sure, mut seen) = (true, HashSet::new());
        // How many items surely fit `contains`, and how many at most.
        let (mut sure, mut possible) = (0, 0);
        for (index, item) in items.iter().enumerate() {
            let node = rules.prefix_items.get(index).unwrap_or(&rules.other_items);
            is_sure &= self.node(*node, item, depth).map_err(|error| error.at(index))?;
            if rules.has_unique_items && !seen.insert(self.spell(item)?) {
                return Err(DataError::new("repeats an earlier item").at(index));
            }
            if let Some((node, _)) = rules.contains
                && let Ok(fits_surely) = self.attempt(node, item, depth)?
            {
                (sure, possible) = (sure + usize::from(fits_surely), possible + 1);
            }
        }
        if let Some((_, count)) = rules.contains {
            // The true count is in `sure..=possible`. The count in that range most likely to pass is checked.
            let nearest = (count.min as usize).clamp(sure, possible);
            check_count(count, nearest, "items that fit \"contains\"")?;
        }
        Ok(is_sure && sure == possible)
    }

    fn object(&mut self, rules: &'a Rules, whole: &Value, members: &Members, depth: usize) -> Fallible<bool> {
        check_count(rules.property_count, members.len(), "fields")?;
        let mut is_sure = true;
        let has_fixed_names = rules.other_properties == NOTHING && rules.pattern_properties.is_empty();
        let shows_names = has_fixed_names || self.purpose == Purpose::Encoding;
        for (index, (name, member)) in members.iter().enumerate() {
            // Any other name may be the key of a map, and so a part of the record's contents.
            let place = |error: DataError| match shows_names || rules.properties.contains_key(name) {
                true => error.within(name),
                false => error.at(index),
            };
            is_sure &= self.member(rules, name, member, depth).map_err(place)?;
        }
        for name in &rules.required {
            self.work.spend(1 + name.len() / 64)?;
            if !members.contains_key(name) {
                return Err(DataError::new("is required but missing").within(name));
            }
        }
        for (name, node) in &rules.dependencies {
            self.work.spend(1 + name.len() / 64)?;
            is_sure &= !members.contains_key(name) || self.node(*node, whole, depth)?;
        }
        Ok(is_sure)
    }

    fn member(&mut self, rules: &'a Rules, name: &str, value: &Value, depth: usize) -> Fallible<bool> {
        self.work.spend(name.len() / 64)?;
        let mut is_sure = true;
        if rules.property_names != ANYTHING {
            let name_fits = self.attempt(rules.property_names, &Value::Text(name.to_owned()), depth)?;
            is_sure = name_fits.map_err(|_| DataError::new("has a name that the schema does not allow"))?;
        }
        let (named, mut nodes) = (rules.properties.get(name), Vec::new());
        let mut are_patterns_sure = true;
        for (pattern, node) in &rules.pattern_properties {
            self.work.spend(1 + pattern.len() / 64)?;
            match self.matches(pattern, name)? {
                Some(true) => nodes.push(node),
                Some(false) => {}
                None => are_patterns_sure = false,
            }
        }
        is_sure &= are_patterns_sure;
        if named.is_none() && nodes.is_empty() && are_patterns_sure {
            is_sure &= self.node(rules.other_properties, value, depth)?;
        }
        for node in named.into_iter().chain(nodes) {
            is_sure &= self.node(*node, value, depth)?;
        }
        Ok(is_sure)
    }
}

fn check_count(count: Count, found: usize, what: &str) -> Fallible {
    let (words, bound) = if (found as u64) < count.min {
        ("needs at least", count.min)
    } else if let Some(max) = count.max
        && found as u64 > max
    {
        ("may have at most", max)
    } else {
        return Ok(());
    };
    // This makes the singular: "items that fit" becomes "item that fits".
    let what = if bound == 1 {
        what.replacen('s', "", 1).replace("fit ", "fits ")
    } else {
        what.to_owned()
    };
    Err(DataError::new(format!("{words} {bound} {what}, not {found}")))
}

fn type_names(types: u8) -> String {
    let number = if types & FRACTION == 0 {
        (INTEGER, "a whole number")
    } else {
        (NUMBER, "a number")
    };
    let all = [
        (STRING, "a string"),
        number,
        (BOOLEAN, "a boolean"),
        (ARRAY, "an array"),
        (OBJECT, "an object"),
        (NULL, "null"),
    ];
    let names = Vec::from_iter(
        all.iter()
            .filter(|(bits, _)| types & bits != 0)
            .map(|(_, name)| *name),
    );
    if names.is_empty() {
        "to be absent".to_owned()
    } else {
        names.join(" or ")
    }
}
