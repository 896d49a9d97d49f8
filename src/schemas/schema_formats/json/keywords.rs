//! Proves that the keywords for numbers, strings, arrays and objects accept all values of a writer. Pure.
//!
//! A `usize` is the index of a `Node`. The node `ANYTHING` accepts each value, and `NOTHING` none. `wanted`
//! has the reader's keywords. `given` is all that is known of the writer's value, with one bit in `types` for
//! each type that it may have, and `known` lists the keywords that it fulfils. Below a `not` the two schemas
//! change roles, and `is_swapped` is then true.
//!
//! Each check returns true if it has a proof. Otherwise it calls `walk.fail`, which notes a message and
//! returns false. `budget` bounds the work, and its error ends all. The charges are estimates, in steps of
//! about one look-up in a map or 64 compared bytes.

use std::cmp::Ordering;

use indexmap::IndexSet;
use regex::bytes::{Regex, RegexBuilder};

use super::super::Outcome;
use super::cover::{Given, Prover};
use super::number::Number;
use super::{ANYTHING, ARRAY, Count, FRACTION, NOTHING, NUMBER, OBJECT, Rules, STRING};

const MATCHED_BYTES_MAX: usize = 500;
const COMPILE_STEPS: usize = 10_000;

impl<'a> Prover<'a> {
    pub(super) fn keywords(&mut self, wanted: &'a Rules, given: &Given) -> Outcome<bool> {
        if given.types & wanted.forbidden_types != 0 {
            let is_narrowed = given.types & !wanted.forbidden_types != 0;
            let kind = if is_narrowed {
                "TYPE_NARROWED"
            } else {
                "TYPE_CHANGED"
            };
            return Ok(self
                .walk
                .fail(kind, "READER does not allow a type that WRITER allows", ""));
        }
        let (known, values) = (self.rules(given), self.values(given)?);
        let mut fits = true;
        if let Some(allowed) = &wanted.values {
            // `values` is `None` if the writer has no `enum` or `const`, and so may write anything.
            let lacking = values
                .iter()
                .flatten()
                .find(|(text, _)| !allowed.contains_key(*text));
            if values.is_none() || lacking.is_some() {
                let detail = lacking
                    .and_then(|(_, value)| value.text().or(value.number()))
                    .unwrap_or("");
                fits = self.walk.fail(
                    "ENUM_ARRAY_NARROWED",
                    "READER lacks a value that WRITER allows",
                    detail,
                );
            }
        }
        let only_value = match values.as_deref() {
            Some([(_, only)]) => Some(*only),
            _ => None,
        };
        if given.types & NUMBER != 0 {
            let number = only_value.and_then(|value| value.number()).map(Number::new);
            let is_whole = given.types & FRACTION == 0;
            fits &= self.numbers(wanted, &known, number, is_whole)?;
        }
        if given.types & STRING != 0 {
            fits &= self.strings(wanted, &known, only_value.and_then(|value| value.text()))?;
        }
        if given.types & ARRAY != 0 {
            fits &= self.arrays(wanted, &known, given.is_swapped)?;
        }
        // A trial notes no messages, so after a failure it can skip the work on objects.
        let is_failed_trial = !fits && self.walk.is_trial;
        if given.types & OBJECT != 0 && !is_failed_trial {
            fits &= self.objects(wanted, &known, given)?;
        }
        Ok(fits)
    }

    /// Reports a keyword that the reader has added, or has changed as `change` says. Returns false.
    fn fail_stricter(&mut self, keyword: &str, was_there: bool, change: &str) -> bool {
        let kind = [keyword, if was_there { change } else { "ADDED" }].join("_");
        self.walk.fail(
            &kind,
            "READER has a limit that the values of WRITER may break",
            "",
        )
    }

    fn counts(&mut self, noun: &str, wanted: Count, known: Count) -> bool {
        let keeps_min = wanted.min <= known.min;
        let keeps_max = wanted
            .max
            .is_none_or(|max| known.max.is_some_and(|known| known <= max));
        let mut fits = keeps_min || self.fail_stricter(&format!("MIN_{noun}"), known.min > 0, "INCREASED");
        fits &= keeps_max || self.fail_stricter(&format!("MAX_{noun}"), known.max.is_some(), "DECREASED");
        fits
    }

    /// `value` is the writer's number, if it allows only one.
    fn numbers(
        &mut self,
        wanted: &Rules,
        known: &[&Rules],
        value: Option<Number>,
        is_whole: bool,
    ) -> Outcome<bool> {
        let limits = wanted
            .minimum
            .iter()
            .chain(&wanted.maximum)
            .map(|(limit, _)| limit);
        let steps: usize = limits.chain(&wanted.multiple_of).map(Number::steps).sum();
        self.walk.budget.spend(steps * (1 + known.len()))?;
        // A single number is its own minimum and maximum, and neither is exclusive.
        let exact = value.clone().map(|value| (value, false));
        let mut fits = true;
        // `tighter` is how a bound that allows less compares with the reader's limit.
        for (keyword, change, tighter, limits) in [
            ("MINIMUM", "INCREASED", Ordering::Greater, &wanted.minimum),
            ("MAXIMUM", "DECREASED", Ordering::Less, &wanted.maximum),
        ] {
            for (limit, is_exclusive) in limits {
                let bounds = known.iter().flat_map(|rules| match tighter {
                    Ordering::Greater => &rules.minimum,
                    _ => &rules.maximum,
                });
                let keeps_limit = |(bound, bound_is_exclusive): &(Number, bool)| match bound.compare(limit) {
                    Some(Ordering::Equal) => *bound_is_exclusive || !is_exclusive,
                    order => order == Some(tighter),
                };
                let is_kept = bounds.clone().chain(&exact).any(keeps_limit);
                let prefix = if *is_exclusive { "EXCLUSIVE_" } else { "" };
                fits &=
                    is_kept || self.fail_stricter(&[prefix, keyword].concat(), bounds.count() > 0, change);
            }
        }
        if let Some(divisor) = &wanted.multiple_of {
            let factors = known.iter().flat_map(|rules| &rules.multiple_of);
            let divides = |number: &Number| number.is_multiple_of(divisor);
            // Each whole number is a multiple of 1.
            let is_kept = factors.clone().any(divides)
                || value.as_ref().is_some_and(divides)
                || (is_whole && divides(&Number::new("1")));
            fits &= is_kept || self.fail_stricter("MULTIPLE_OF", factors.count() > 0, "CHANGED");
        }
        Ok(fits)
    }

    fn strings(&mut self, wanted: &'a Rules, known: &[&Rules], value: Option<&str>) -> Outcome<bool> {
        let length = value.map(|text| text.chars().count() as u64);
        let exact = length.map(|length| Count {
            min: length,
            max: Some(length),
        });
        let mut fits = self.counts(
            "LENGTH",
            wanted.length,
            tightest(known.iter().map(|rules| rules.length).chain(exact)),
        );
        if let Some(pattern) = &wanted.pattern {
            self.walk.budget.spend(known.len() * pattern.len() / 64)?;
            let patterns = known.iter().flat_map(|rules| &rules.pattern);
            let mut is_kept = patterns.clone().any(|other| other == pattern);
            if !is_kept && let Some(text) = value {
                is_kept = self.matches(pattern, text)? == Some(true);
            }
            fits &= is_kept || self.fail_stricter("PATTERN", patterns.count() > 0, "CHANGED");
        }
        // The specification lets a validator ignore formats, but those of several clients check them.
        if let Some(format) = &wanted.format {
            self.walk.budget.spend(known.len() * format.len() / 64)?;
            let formats = known.iter().flat_map(|rules| &rules.format);
            let is_kept = formats.clone().any(|other| other == format);
            fits &= is_kept || self.fail_stricter("FORMAT", formats.count() > 0, "CHANGED");
        }
        Ok(fits)
    }

    /// Returns `None` if the match is too costly, or if JavaScript's regex may answer otherwise than Rust's.
    fn matches(&mut self, pattern: &'a str, text: &str) -> Outcome<Option<bool>> {
        self.walk.budget.read(pattern)?;
        let is_printable_ascii = |byte: u8| matches!(byte, b' '..=b'~');
        if pattern.len().max(text.len()) > MATCHED_BYTES_MAX || !text.bytes().all(is_printable_ascii) {
            return Ok(None);
        }
        // A counted repetition such as `a{99}` makes a regex far larger than its text.
        let has_repetition = pattern.contains('{');
        let steps_per_byte = if has_repetition {
            100
        } else {
            1 + pattern.len() / 16
        };
        self.walk.budget.spend(text.len() * steps_per_byte)?;
        if !self.patterns.contains_key(pattern) {
            self.walk.budget.spend(COMPILE_STEPS)?;
            self.patterns.insert(pattern, compile(pattern));
        }
        Ok(self
            .patterns
            .get(pattern)
            .and_then(|regex| Some(regex.as_ref()?.is_match(text.as_bytes()))))
    }

    fn arrays(&mut self, wanted: &Rules, known: &[&Rules], is_swapped: bool) -> Outcome<bool> {
        // A schema that allows no further items also bounds their count.
        let closed = known.iter().filter(|rules| rules.other_items == NOTHING);
        let closed = closed.map(|rules| Count {
            min: 0,
            max: Some(rules.prefix_items.len() as u64),
        });
        let count = tightest(known.iter().map(|rules| rules.item_count).chain(closed));
        let mut fits = self.counts("ITEMS", wanted.item_count, count);
        if wanted.has_unique_items && count.max.is_none_or(|max| max > 1) {
            fits &= known.iter().any(|rules| rules.has_unique_items)
                || self.fail_stricter("UNIQUE_ITEMS", false, "");
        }
        fits &= self.items(wanted, known, is_swapped, count)?;
        fits &= self.contained_items(wanted, known, is_swapped)?;
        Ok(fits)
    }

    /// Compares the items place by place. The place after the longest prefix stands for all further items.
    fn items(&mut self, wanted: &Rules, known: &[&Rules], is_swapped: bool, count: Count) -> Outcome<bool> {
        let mut fits = true;
        let item = |rules: &Rules, place: usize| *rules.prefix_items.get(place).unwrap_or(&rules.other_items);
        let longest = known
            .iter()
            .chain([&wanted])
            .map(|rules| rules.prefix_items.len())
            .max()
            .unwrap_or(0);
        for place in (0..=longest).take_while(|place| count.max.is_none_or(|max| (*place as u64) < max)) {
            let nodes = Vec::from_iter(known.iter().map(|rules| item(rules, place)));
            let given = self.given(is_swapped, &nodes)?;
            let outer = match place == longest {
                true => self.walk.enter("items"),
                false => self.walk.enter(format_args!("items/{place}")),
            };
            let is_added = place < wanted.prefix_items.len() && nodes.iter().all(|node| *node == ANYTHING);
            let change = match item(wanted, place) {
                NOTHING if place == longest => Some("ADDITIONAL_ITEMS_REMOVED"),
                NOTHING => Some("ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL"),
                _ => is_added.then_some("ITEM_ADDED_TO_OPEN_CONTENT_MODEL"),
            };
            fits &= self.member(item(wanted, place), &given, change)?;
            self.walk.leave(outer);
        }
        Ok(fits)
    }

    fn contained_items(&mut self, wanted: &Rules, known: &[&Rules], is_swapped: bool) -> Outcome<bool> {
        let Some((node, count)) = wanted.contains else {
            return Ok(true);
        };
        let mut is_kept = false;
        for (known_node, known_count) in known.iter().filter_map(|rules| rules.contains) {
            // With a maximum, the reader also must not count an item that the writer does not.
            is_kept |= self.trial(|prover| {
                Ok(prover.counts("CONTAINS", count, known_count)
                    && prover.covers_node(node, is_swapped, known_node)?
                    && (count.max.is_none() || prover.covers_node(known_node, !is_swapped, node)?))
            })?;
        }
        let was_there = known.iter().any(|rules| rules.contains.is_some());
        Ok(is_kept || self.fail_stricter("CONTAINS", was_there, "CHANGED"))
    }

    /// Compares an item or a property. With a `change`, a failure is reported once, under that error type.
    fn member(&mut self, wanted: usize, given: &Given, change: Option<&str>) -> Outcome<bool> {
        let Some(kind) = change else {
            return self.covers(wanted, given);
        };
        let what = match kind.contains("ADDED") {
            true => "READER limits a value that the open content model of WRITER leaves free",
            false => "READER does not accept a value that the content model of WRITER allows",
        };
        Ok(self.trial(|prover| prover.covers(wanted, given))? || self.walk.fail(kind, what, ""))
    }

    /// The nodes that apply to a property. A pattern that `matches` cannot decide may or may not apply, and
    /// so may `additionalProperties` then. `with_doubtful` includes such nodes.
    fn applying(&mut self, rules: &'a Rules, name: &str, with_doubtful: bool) -> Outcome<Vec<usize>> {
        self.walk.budget.read(name)?;
        let mut nodes = Vec::from_iter(rules.properties.get(name).copied());
        let mut is_other = nodes.is_empty();
        for (pattern, node) in &rules.pattern_properties {
            match self.matches(pattern, name)? {
                Some(true) => {
                    nodes.push(*node);
                    is_other = false;
                }
                Some(false) => {}
                None if with_doubtful => nodes.push(*node),
                None => is_other = false,
            }
        }
        if is_other {
            nodes.push(rules.other_properties);
        }
        Ok(nodes)
    }

    /// What is known about a property of an object.
    pub(super) fn property(&mut self, object: &Given, name: &str) -> Outcome<Given> {
        self.walk.budget.spend(object.nodes.len())?;
        let mut nodes = Vec::new();
        for rules in self.rules(object) {
            nodes.extend(self.applying(rules, name, false)?);
        }
        self.given(object.is_swapped, &nodes)
    }

    fn objects(&mut self, wanted: &'a Rules, known: &[&'a Rules], given: &Given) -> Outcome<bool> {
        let required = known.iter().map(|rules| Count {
            min: rules.required.len() as u64,
            max: None,
        });
        let count = tightest(known.iter().map(|rules| rules.property_count).chain(required));
        let mut fits = self.counts("PROPERTIES", wanted.property_count, count);
        for name in &wanted.required {
            self.walk
                .budget
                .spend((1 + known.len()) * (1 + name.len() / 64))?;
            // Only some readers fill a default in before they validate.
            let is_excused = self.is_lenient(given) && wanted.defaults.0.contains(name);
            if !is_excused && !known.iter().any(|rules| rules.required.contains(name)) {
                let what = "READER requires a property that WRITER does not require";
                fits = self.walk.fail("REQUIRED_ATTRIBUTE_ADDED", what, name);
            }
        }
        let limits_others = wanted.other_properties != ANYTHING || !wanted.pattern_properties.is_empty();
        // A property that only the writer names matters only if the reader limits those that it does not
        // name.
        let also_naming: &[&Rules] = if limits_others { known } else { &[] };
        let mut names = IndexSet::new();
        for rules in [wanted].iter().chain(also_naming) {
            for name in rules.properties.keys() {
                self.walk.budget.read(name)?;
                names.insert(name);
            }
        }
        for name in names {
            if !fits && self.walk.is_trial {
                return Ok(false);
            }
            // The one `leave` undoes both steps.
            let outer = self.walk.enter("properties");
            self.walk.enter(name);
            fits &= self.named_property(wanted, known, given, name)?;
            self.walk.leave(outer);
        }
        if limits_others {
            fits &= self.other_properties(wanted, known, given.is_swapped)?;
        }
        if wanted.property_names != ANYTHING {
            let nodes = Vec::from_iter(known.iter().map(|rules| rules.property_names));
            let mut names = self.given(given.is_swapped, &nodes)?;
            names.types &= STRING;
            fits &= self.member(wanted.property_names, &names, Some("PROPERTY_NAMES_NARROWED"))?;
        }
        Ok(fits & self.dependencies(wanted, known, given)?)
    }

    fn named_property(
        &mut self,
        wanted: &'a Rules,
        known: &[&Rules],
        object: &Given,
        name: &str,
    ) -> Outcome<bool> {
        let given = self.property(object, name)?;
        let is_open = known
            .iter()
            .all(|rules| rules.other_properties == ANYTHING && rules.pattern_properties.is_empty());
        let was_named = known.iter().any(|rules| rules.properties.contains_key(name));
        let change = match (was_named, wanted.properties.contains_key(name)) {
            (true, true) => None,
            (false, _) if is_open => Some("PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL"),
            (false, _) => Some("PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL"),
            _ if wanted.other_properties == NOTHING => Some("PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL"),
            _ => Some("PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL"),
        };
        let mut fits = true;
        for node in self.applying(wanted, name, true)? {
            fits &= self.member(node, &given, change)?;
        }
        Ok(fits)
    }

    /// Compares the properties that neither schema names. Any two patterns that differ may overlap.
    fn other_properties(&mut self, wanted: &Rules, known: &[&Rules], is_swapped: bool) -> Outcome<bool> {
        let patterns = wanted
            .pattern_properties
            .iter()
            .map(|(pattern, node)| (Some(pattern.as_str()), *node));
        let mut fits = true;
        // The last round, which has no pattern, is for `additionalProperties`.
        for (pattern, node) in patterns.chain([(None, wanted.other_properties)]) {
            // The value fulfils all of `known`, so a proof from any one of them is enough. If there is none,
            // the writer allows anything.
            let mut is_kept =
                known.is_empty() && self.trial(|prover| prover.covers_node(node, is_swapped, ANYTHING))?;
            for rules in known {
                let mut covers_all = true;
                for source in self.sources(wanted, rules, pattern)? {
                    covers_all =
                        covers_all && self.trial(|prover| prover.covers_node(node, is_swapped, source))?;
                }
                is_kept |= covers_all;
            }
            let kind = if node == NOTHING {
                "ADDITIONAL_PROPERTIES_REMOVED"
            } else {
                "ADDITIONAL_PROPERTIES_NARROWED"
            };
            let what = "READER does not accept all further properties that WRITER allows";
            fits &= is_kept || self.walk.fail(kind, what, pattern.unwrap_or(""));
        }
        Ok(fits)
    }

    /// The nodes of the writer's `rules` that may allow a property to which the reader applies `pattern`.
    fn sources(&mut self, wanted: &Rules, rules: &Rules, pattern: Option<&str>) -> Outcome<Vec<usize>> {
        self.walk.budget.read(pattern.unwrap_or(""))?;
        if let Some(node) = pattern.and_then(|same| rules.pattern_properties.get(same)) {
            return Ok(vec![*node]);
        }
        let mut sources = Vec::new();
        for (other, node) in &rules.pattern_properties {
            self.walk.budget.read(other)?;
            // What matches a pattern that the reader has too is no additional property there.
            if pattern.is_some() || !wanted.pattern_properties.contains_key(other) {
                sources.push(*node);
            }
        }
        sources.push(rules.other_properties);
        Ok(sources)
    }

    fn dependencies(&mut self, wanted: &Rules, known: &[&Rules], given: &Given) -> Outcome<bool> {
        let mut fits = true;
        for (name, node) in &wanted.dependencies {
            let all = known.iter().flat_map(|rules| &rules.dependencies);
            let steps = all.clone().count() * (1 + name.len() / 64) / 4;
            self.walk.budget.spend(steps)?;
            let nodes = Vec::from_iter(all.filter(|(other, _)| other == name).map(|(_, node)| *node));
            let mut object = self.and(given.clone(), &nodes)?;
            object.types &= OBJECT;
            let may_be_present = self.property(given, name)?.types != 0;
            if may_be_present && !self.trial(|prover| prover.covers(*node, &object))? {
                let what = "READER demands more of an object with this property than WRITER";
                let kind = if nodes.is_empty() {
                    "DEPENDENCY_ADDED"
                } else {
                    "DEPENDENCY_EXTENDED"
                };
                fits = self.walk.fail(kind, what, name);
            }
        }
        Ok(fits)
    }
}

/// Returns `None` for a pattern that is invalid or too large, or that JavaScript may read otherwise.
fn compile(pattern: &str) -> Option<Regex> {
    // In Rust, `[a[bc]]` nests classes, `[a-z&&b]` intersects them and `\A` is an anchor. JavaScript takes
    // such marks for plain characters, and has the classes `[]` and `[^]`, which Rust lacks.
    let has_inner_class = pattern.split(']').any(|part| part.matches('[').count() > 1);
    let differing = ["&&", "--", "~~", "[]", "[^]", "\\<", "\\>", "\\A", "\\z"];
    if has_inner_class || differing.iter().any(|mark| pattern.contains(mark)) {
        return None;
    }
    let mut builder = RegexBuilder::new(pattern);
    builder.unicode(false).nest_limit(16);
    builder.size_limit(1 << 15).dfa_size_limit(1 << 15).build().ok()
}

fn tightest(counts: impl Iterator<Item = Count>) -> Count {
    counts.fold(Count::default(), |all, next| Count {
        min: all.min.max(next.min),
        max: [all.max, next.max].into_iter().flatten().min(),
    })
}
