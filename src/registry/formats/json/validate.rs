//! Checks that a record is JSON, and that a document fits a JSON Schema. Pure.
//!
//! A keyword that cannot be checked must never refuse a document, not even below `not` or `oneOf`. So a check
//! that passes returns whether it is sure.

use std::cmp::Ordering;
use std::collections::{HashMap, HashSet};

use regex::{Regex, RegexBuilder};
use serde_json::value::RawValue;

use super::super::data::{DataError, Fallible, Output, Work, choices, deeper, excerpt};
use super::super::value::{Members, Value};
use super::number::Number;
use super::{
    ARRAY, BOOLEAN, Count, FRACTION, INTEGER, Json, NOTHING, NULL, NUMBER, Node, OBJECT, Rules, STRING,
    type_of,
};

/// Each level of a document may pass several nodes, and a `$ref` may lead in a circle.
const NODES_DEEP_MAX: usize = 600;

/// A text of one line stays as it is. Any other loses the space between its tokens.
pub(in super::super) fn copy_on_one_line(bytes: &[u8], out: &mut Output<'_>) -> Fallible {
    out.check_room(bytes.len())?;
    let text = str::from_utf8(bytes).map_err(|_| DataError::new("is not valid UTF-8"))?;
    let json = serde_json::from_str::<&RawValue>(text).map_err(|error| {
        DataError::new(format!(
            "is not valid JSON near line {}, column {}",
            error.line(),
            error.column()
        ))
    })?;
    let text = json.get();
    let has_lines = text.contains('\n') || text.contains('\r');
    let (mut level, mut start, mut is_in_string) = (0, 0, false);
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
    pub(in super::super) fn validate(&self, value: &Value, work: Work) -> Fallible {
        let patterns = Patterns {
            compiled: HashMap::new(),
            work: Work::for_input(usize::MAX),
        };
        Validator {
            nodes: &self.nodes,
            work,
            patterns,
        }
        .node(self.root, value, 0)
        .map(drop)
    }
}

struct Validator<'a> {
    nodes: &'a [Node],
    work: Work,
    patterns: Patterns<'a>,
}

impl<'a> Validator<'a> {
    fn node(&mut self, index: usize, value: &Value, depth: usize) -> Fallible<bool> {
        self.work.spend(1)?;
        let depth = depth + 1;
        match self.nodes.get(index) {
            _ if depth > NODES_DEEP_MAX => {
                Err(DataError::fatal("The references of the schema lead too deep"))
            }
            _ if index == NOTHING => Err(DataError::new("is not allowed by the schema")),
            Some(Node::All(all)) => {
                let mut is_sure = true;
                for each in all {
                    is_sure &= self.node(*each, value, depth)?;
                }
                Ok(is_sure)
            }
            Some(Node::Any(branches)) => self.branches(branches, false, value, depth),
            Some(Node::One(branches)) => self.branches(branches, true, value, depth),
            Some(Node::Not(inner)) => match self.attempt(*inner, value, depth)? {
                Ok(true) => Err(DataError::new("fits a schema that \"not\" forbids")),
                outcome => Ok(outcome.is_err()),
            },
            Some(Node::If([condition, then, otherwise])) => match self.attempt(*condition, value, depth)? {
                Ok(true) => self.node(*then, value, depth),
                Ok(false) => self
                    .branches(&[*then, *otherwise], false, value, depth)
                    .map(|_| false),
                Err(_) => self.node(*otherwise, value, depth),
            },
            Some(Node::Rules(rules)) => Ok(self.own_rules(rules, value)?
                & match value {
                    Value::List(items) => self.array(rules, items, depth)?,
                    Value::Object(members) => self.object(rules, value, members, depth)?,
                    _ => true,
                }),
            Some(Node::Opaque(_)) | None => Ok(false),
        }
    }

    /// The outer error ends the validation, and the inner one only says that the value does not fit.
    fn attempt(&mut self, index: usize, value: &Value, depth: usize) -> Fallible<Fallible<bool>> {
        match self.node(index, value, depth) {
            Err(error) if error.is_fatal() => Err(error),
            Err(error) => self.work.spend(16).map(|()| Err(error)),
            fits => Ok(fits),
        }
    }

    fn branches(
        &mut self,
        branches: &[usize],
        only_one: bool,
        value: &Value,
        depth: usize,
    ) -> Fallible<bool> {
        let (mut sure, mut unsure, mut deepest) = (0, 0, None::<DataError>);
        for branch in branches {
            match self.attempt(*branch, value, depth)? {
                Ok(true) if !only_one => return Ok(true),
                Ok(true) => sure += 1,
                Ok(false) => unsure += 1,
                Err(error) if error.path_length() > deepest.as_ref().map_or(0, DataError::path_length) => {
                    deepest = Some(error);
                }
                Err(_) => {}
            }
        }
        let keyword = if only_one {
            "a value that fits a schema of \"oneOf\""
        } else {
            "a value that fits a schema of \"anyOf\""
        };
        match (sure, unsure) {
            (0, 0) => Err(deepest.unwrap_or_else(|| DataError::needs(keyword, value))),
            (2.., _) => Err(DataError::new("fits more than one schema of \"oneOf\"")),
            _ => Ok(unsure == 0),
        }
    }

    /// The text that equal values share.
    fn spell(&mut self, value: &Value) -> Fallible<String> {
        let mut text = String::new();
        value.write(&mut text, true, Number::spell);
        self.work.spend(1 + text.len() / 2).map(|()| text)
    }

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
                Ok(self.number(rules, &Number::new(text), value)? && types & !allowed == 0)
            }
            Value::Text(text) => {
                self.work.spend(
                    text.len() / 64 + rules.pattern.as_ref().map_or(0, |pattern| pattern.len() / 64),
                )?;
                check_count(rules.length, text.chars().count(), "characters")?;
                let Some(pattern) = &rules.pattern else {
                    return Ok(rules.format.is_none());
                };
                match self.patterns.matches(pattern, text) {
                    Some(false) => Err(DataError::needs(
                        format!("a string that matches {}", excerpt(pattern)),
                        value,
                    )),
                    found => Ok(found.is_some() && rules.format.is_none()),
                }
            }
            _ => Ok(true),
        }
    }

    fn number(&mut self, rules: &Rules, number: &Number, value: &Value) -> Fallible<bool> {
        let mut is_sure = true;
        for (bounds, beyond, words) in [
            (&rules.minimum, Ordering::Less, ["of at least", "above"]),
            (&rules.maximum, Ordering::Greater, ["of at most", "below"]),
        ] {
            for (bound, is_exclusive) in bounds {
                self.work.spend(bound.steps())?;
                let order = number.compare(bound);
                if order == Some(beyond) || (*is_exclusive && order == Some(Ordering::Equal)) {
                    let words = if *is_exclusive { words[1] } else { words[0] };
                    return Err(DataError::needs(format_args!("a number {words} {bound}"), value));
                }
                is_sure &= order.is_some();
            }
        }
        match &rules.multiple_of {
            Some(factor) if number.aligned(factor).is_none() => Ok(false),
            Some(factor) if !number.is_multiple_of(factor) => {
                Err(DataError::needs(format_args!("a multiple of {factor}"), value))
            }
            _ => Ok(is_sure),
        }
    }

    fn array(&mut self, rules: &Rules, items: &[Value], depth: usize) -> Fallible<bool> {
        check_count(rules.item_count, items.len(), "items")?;
        let (mut is_sure, mut seen, mut sure, mut possible) = (true, HashSet::new(), 0, 0);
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
            let nearest = (count.min as usize).clamp(sure, possible);
            check_count(count, nearest, "items that fit \"contains\"")?;
        }
        Ok(is_sure && sure == possible)
    }

    fn object(&mut self, rules: &'a Rules, whole: &Value, members: &Members, depth: usize) -> Fallible<bool> {
        check_count(rules.property_count, members.len(), "fields")?;
        let mut is_sure = true;
        for (name, member) in members {
            is_sure &= self
                .member(rules, name, member, depth)
                .map_err(|error| error.within(name))?;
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
        let mut is_sure = (self.attempt(rules.property_names, &Value::Text(name.to_owned()), depth)?)
            .map_err(|_| DataError::new("has a name that the schema does not allow"))?;
        let mut nodes = Vec::from_iter(rules.properties.get(name));
        let mut is_other = nodes.is_empty();
        for (pattern, node) in &rules.pattern_properties {
            self.work.spend(1 + pattern.len() / 64)?;
            let found = self.patterns.matches(pattern, name);
            nodes.extend((found == Some(true)).then_some(node));
            (is_sure, is_other) = (is_sure && found.is_some(), is_other && found == Some(false));
        }
        for node in nodes
            .into_iter()
            .chain(is_other.then_some(&rules.other_properties))
        {
            is_sure &= self.node(*node, value, depth)?;
        }
        Ok(is_sure)
    }
}

fn check_count(count: Count, found: usize, what: &str) -> Fallible {
    let (words, bound) = match count.max {
        _ if (found as u64) < count.min => ("needs at least", count.min),
        Some(max) if found as u64 > max => ("may have at most", max),
        _ => return Ok(()),
    };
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

/// Patterns have a budget of their own. When it is spent, they are no longer checked.
struct Patterns<'a> {
    /// Each has the steps that a byte of text costs at worst, which grow with its size.
    compiled: HashMap<&'a str, Option<(Regex, usize)>>,
    work: Work,
}

impl<'a> Patterns<'a> {
    fn matches(&mut self, pattern: &'a str, text: &str) -> Option<bool> {
        let compile = |size: usize| {
            self.work.spend(size + 256 * pattern.len()).ok()?;
            let mut builder = RegexBuilder::new(&translate(pattern)?);
            let regex = builder
                .nest_limit(24)
                .size_limit(size)
                .dfa_size_limit(size)
                .build()
                .ok()?;
            Some((regex, size / 512))
        };
        let compiled = self
            .compiled
            .entry(pattern)
            .or_insert_with(|| [1 << 14, 1 << 20].into_iter().find_map(compile));
        let (regex, steps) = compiled.as_ref()?;
        self.work.spend(steps.saturating_mul(text.len())).ok()?;
        Some(regex.is_match(text))
    }
}

/// Rewrites what JavaScript, whose patterns JSON Schema has, reads otherwise than the crate `regex`.
fn translate(pattern: &str) -> Option<String> {
    if ["--", "[]", "[^]"].iter().any(|mark| pattern.contains(mark)) {
        return None;
    }
    let (mut out, mut letters, mut is_in_class) = (String::new(), pattern.chars(), false);
    while let Some(letter) = letters.next() {
        match letter {
            '\\' => match letters.next()? {
                'd' => out.push_str("[0-9]"),
                'D' => out.push_str("[^0-9]"),
                'w' => out.push_str("[0-9A-Za-z_]"),
                'W' => out.push_str("[^0-9A-Za-z_]"),
                's' => out.push_str(r"[\t-\r\p{Z}\x{feff}]"),
                'S' => out.push_str(r"[^\t-\r\p{Z}\x{feff}]"),
                'b' if !is_in_class => out.push_str(r"(?-u:\b)"),
                'b' | 'a' | 'A' | 'z' => return None,
                sign @ ('<' | '>') => out.push(sign),
                other => out.extend(['\\', other]),
            },
            '[' | '&' | '~' if is_in_class => out.extend(['\\', letter]),
            _ => {
                is_in_class = letter == '[' || (is_in_class && letter != ']');
                out.push(letter);
            }
        }
    }
    Some(out)
}
