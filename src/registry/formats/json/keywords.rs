//! Proves that the keywords for numbers, strings, arrays and objects accept all values of a writer. Pure.

use std::cmp::Ordering;

use indexmap::IndexSet;
use regex::bytes::RegexBuilder;

use super::super::Outcome;
use super::cover::{Given, Prover};
use super::number::Number;
use super::{ANYTHING, ARRAY, Count, FRACTION, NOTHING, NUMBER, OBJECT, Rules, STRING};

impl<'a> Prover<'a> {
    pub(super) fn keywords(&mut self, wanted: &'a Rules, given: &Given) -> Outcome<bool> {
        let (known, values) = (self.rules(given), self.values(given)?);
        let mut fits = true;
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
        if let Some(allowed) = &wanted.values {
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
        let value = if let Some([(_, only)]) = values.as_deref() {
            Some(*only)
        } else {
            None
        };
        if given.types & NUMBER != 0 {
            let value = value.and_then(|value| value.number()).map(Number::new);
            fits &= self.numbers(wanted, &known, value, given.types & FRACTION == 0)?;
        }
        if given.types & STRING != 0 {
            fits &= self.strings(wanted, &known, value.and_then(|value| value.text()))?;
        }
        if given.types & ARRAY != 0 {
            fits &= self.arrays(wanted, &known, given.is_swapped)?;
        }
        if given.types & OBJECT != 0 && (fits || !self.walk.is_trial) {
            fits &= self.objects(wanted, &known, given)?;
        }
        Ok(fits)
    }

    /// Reports a keyword that the reader has added, or has changed as `change` says.
    fn stricter(&mut self, keyword: &str, was_there: bool, change: &str) -> bool {
        let kind = [keyword, if was_there { change } else { "ADDED" }].join("_");
        self.walk.fail(
            &kind,
            "READER has a limit that the values of WRITER may break",
            "",
        )
    }

    fn counts(&mut self, noun: &str, wanted: Count, known: Count) -> bool {
        let is_short = wanted
            .max
            .is_none_or(|max| known.max.is_some_and(|known| known <= max));
        (wanted.min <= known.min || self.stricter(&format!("MIN_{noun}"), known.min > 0, "INCREASED"))
            & (is_short || self.stricter(&format!("MAX_{noun}"), known.max.is_some(), "DECREASED"))
    }

    fn numbers(
        &mut self,
        wanted: &Rules,
        known: &[&Rules],
        value: Option<Number>,
        whole: bool,
    ) -> Outcome<bool> {
        let own = wanted
            .minimum
            .iter()
            .chain(&wanted.maximum)
            .map(|(at, _)| at)
            .chain(&wanted.multiple_of);
        self.walk
            .budget
            .spend(own.map(Number::steps).sum::<usize>() * (1 + known.len()))?;
        let exact = value.clone().map(|value| (value, false));
        let mut fits = true;
        for (keyword, change, inward, bounds) in [
            ("MINIMUM", "INCREASED", Ordering::Greater, &wanted.minimum),
            ("MAXIMUM", "DECREASED", Ordering::Less, &wanted.maximum),
        ] {
            for (limit, is_exclusive) in bounds {
                let own = known.iter().flat_map(|own| {
                    if inward.is_gt() {
                        &own.minimum
                    } else {
                        &own.maximum
                    }
                });
                let is_kept =
                    own.clone()
                        .chain(&exact)
                        .any(|(own, own_is_exclusive)| match own.compare(limit) {
                            Some(Ordering::Equal) => *own_is_exclusive || !is_exclusive,
                            order => order == Some(inward),
                        });
                let prefix = if *is_exclusive { "EXCLUSIVE_" } else { "" };
                fits &= is_kept || self.stricter(&[prefix, keyword].concat(), own.count() > 0, change);
            }
        }
        if let Some(divisor) = &wanted.multiple_of {
            let (own, one) = (
                known.iter().flat_map(|own| &own.multiple_of),
                whole.then(|| Number::new("1")),
            );
            fits &= own
                .clone()
                .chain(&value)
                .chain(&one)
                .any(|own| own.is_multiple_of(divisor))
                || self.stricter("MULTIPLE_OF", own.count() > 0, "CHANGED");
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
            tightest(known.iter().map(|own| own.length).chain(exact)),
        );
        if let Some(pattern) = &wanted.pattern {
            self.walk.budget.spend(known.len() * pattern.len() / 64)?;
            let own = known.iter().flat_map(|own| &own.pattern);
            fits &= own.clone().any(|own| own == pattern)
                || value.map(|text| self.matches(pattern, text)).transpose()? == Some(Some(true))
                || self.stricter("PATTERN", own.count() > 0, "CHANGED");
        }
        // The specification lets a validator ignore formats, but those of several clients check them.
        if let Some(format) = &wanted.format {
            self.walk.budget.spend(known.len() * format.len() / 64)?;
            let own = known.iter().flat_map(|own| &own.format);
            fits &=
                own.clone().any(|own| own == format) || self.stricter("FORMAT", own.count() > 0, "CHANGED");
        }
        Ok(fits)
    }

    /// Gives no answer where the dialect of JavaScript may give another than that of Rust.
    fn matches(&mut self, pattern: &'a str, text: &str) -> Outcome<Option<bool>> {
        self.walk.budget.read(pattern)?;
        if pattern.len() > 500 || text.len() > 500 || !text.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
            return Ok(None);
        }
        self.walk.budget.spend(
            text.len()
                * if pattern.contains('{') {
                    100
                } else {
                    1 + pattern.len() / 16
                },
        )?;
        if !self.patterns.contains_key(pattern) {
            self.walk.budget.spend(10_000)?;
            let has_inner_class = pattern.split(']').any(|part| part.matches('[').count() > 1);
            let differs = ["&&", "--", "~~", "[]", "[^]", "\\<", "\\>", "\\A", "\\z"];
            let is_common = !has_inner_class && !differs.iter().any(|mark| pattern.contains(mark));
            let mut builder = RegexBuilder::new(pattern);
            builder
                .unicode(false)
                .nest_limit(16)
                .size_limit(1 << 15)
                .dfa_size_limit(1 << 15);
            self.patterns
                .insert(pattern, builder.build().ok().filter(|_| is_common));
        }
        Ok(self
            .patterns
            .get(pattern)
            .and_then(|regex| Some(regex.as_ref()?.is_match(text.as_bytes()))))
    }

    fn arrays(&mut self, wanted: &Rules, known: &[&Rules], side: bool) -> Outcome<bool> {
        let closed = known.iter().filter(|own| own.other_items == NOTHING);
        let closed = closed.map(|own| Count {
            min: 0,
            max: Some(own.prefix_items.len() as u64),
        });
        let count = tightest(known.iter().map(|own| own.item_count).chain(closed));
        let mut fits = self.counts("ITEMS", wanted.item_count, count);
        if wanted.has_unique_items && count.max.is_none_or(|max| max > 1) {
            fits &= known.iter().any(|own| own.has_unique_items) || self.stricter("UNIQUE_ITEMS", false, "");
        }
        let item = |rules: &Rules, place: usize| *rules.prefix_items.get(place).unwrap_or(&rules.other_items);
        let longest = known
            .iter()
            .chain([&wanted])
            .map(|own| own.prefix_items.len())
            .max()
            .unwrap_or(0);
        for place in (0..=longest).take_while(|place| count.max.is_none_or(|max| (*place as u64) < max)) {
            let own = Vec::from_iter(known.iter().map(|own| item(own, place)));
            let given = self.given(side, &own)?;
            let outer = match place == longest {
                true => self.walk.enter("items"),
                false => self.walk.enter(format_args!("items/{place}")),
            };
            let is_added = place < wanted.prefix_items.len() && own.iter().all(|own| *own == ANYTHING);
            let change = match item(wanted, place) {
                NOTHING if place == longest => Some("ADDITIONAL_ITEMS_REMOVED"),
                NOTHING => Some("ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL"),
                _ => is_added.then_some("ITEM_ADDED_TO_OPEN_CONTENT_MODEL"),
            };
            fits &= self.member(item(wanted, place), &given, change)?;
            self.walk.leave(outer);
        }
        if let Some((node, count)) = wanted.contains {
            let mut is_kept = false;
            for (own, own_count) in known.iter().filter_map(|own| own.contains) {
                is_kept |= self.trial(|prover| {
                    Ok(prover.counts("CONTAINS", count, own_count)
                        && prover.covers_node(node, side, own)?
                        && (count.max.is_none() || prover.covers_node(own, !side, node)?))
                })?;
            }
            fits &= is_kept
                || self.stricter(
                    "CONTAINS",
                    known.iter().any(|own| own.contains.is_some()),
                    "CHANGED",
                );
        }
        Ok(fits)
    }

    /// Compares an item or a property. If the content model has changed, a failure is reported as that.
    fn member(&mut self, wanted: usize, given: &Given, change: Option<&str>) -> Outcome<bool> {
        let Some(kind) = change else {
            return self.covers(wanted, given);
        };
        let what = match kind.contains("ADDED") {
            true => "READER limits a value that the open content model of WRITER leaves free",
            false => "READER does not accept a value that the content model of WRITER allows",
        };
        Ok(self.trial(|own| own.covers(wanted, given))? || self.walk.fail(kind, what, ""))
    }

    /// The nodes that apply to a property. Those that only may apply are included if `or_may` is set.
    fn applying(&mut self, rules: &'a Rules, name: &str, or_may: bool) -> Outcome<Vec<usize>> {
        self.walk.budget.read(name)?;
        let mut nodes = Vec::from_iter(rules.properties.get(name).copied());
        let mut is_other = nodes.is_empty();
        for (pattern, node) in &rules.pattern_properties {
            let matches = self.matches(pattern, name)?;
            nodes.extend(matches.unwrap_or(or_may).then_some(node));
            is_other &= !matches.unwrap_or(!or_may);
        }
        nodes.extend(is_other.then_some(rules.other_properties));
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
        let required = known.iter().map(|own| Count {
            min: own.required.len() as u64,
            max: None,
        });
        let count = tightest(known.iter().map(|own| own.property_count).chain(required));
        let mut fits = self.counts("PROPERTIES", wanted.property_count, count);
        for name in &wanted.required {
            self.walk
                .budget
                .spend((1 + known.len()) * (1 + name.len() / 64))?;
            if !known.iter().any(|own| own.required.contains(name)) {
                let what = "READER requires a property that WRITER does not require";
                fits = self.walk.fail("REQUIRED_ATTRIBUTE_ADDED", what, name);
            }
        }
        let mut names = IndexSet::new();
        let limits_others = wanted.other_properties != ANYTHING || !wanted.pattern_properties.is_empty();
        for rules in [wanted].iter().chain(known.iter().filter(|_| limits_others)) {
            for name in rules.properties.keys() {
                self.walk.budget.read(name)?;
                names.insert(name);
            }
        }
        for name in names {
            if !fits && self.walk.is_trial {
                return Ok(false);
            }
            let outer = self.walk.enter("properties");
            self.walk.enter(name);
            fits &= self.named_property(wanted, known, given, name)?;
            self.walk.leave(outer);
        }
        if limits_others {
            fits &= self.other_properties(wanted, known, given.is_swapped)?;
        }
        if wanted.property_names != ANYTHING {
            let own = Vec::from_iter(known.iter().map(|own| own.property_names));
            let mut names = self.given(given.is_swapped, &own)?;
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
            .all(|own| own.other_properties == ANYTHING && own.pattern_properties.is_empty());
        let was_named = known.iter().any(|own| own.properties.contains_key(name));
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
    fn other_properties(&mut self, wanted: &Rules, known: &[&Rules], side: bool) -> Outcome<bool> {
        let patterns = wanted
            .pattern_properties
            .iter()
            .map(|(pattern, node)| (Some(pattern), *node));
        let mut fits = true;
        for (pattern, node) in patterns.chain([(None, wanted.other_properties)]) {
            let mut is_kept = known.is_empty() && self.trial(|own| own.covers_node(node, side, ANYTHING))?;
            for rules in known {
                self.walk.budget.read(pattern.map_or("", String::as_str))?;
                let mut sources = Vec::from_iter(pattern.and_then(|same| rules.pattern_properties.get(same)));
                if sources.is_empty() {
                    for (own, source) in &rules.pattern_properties {
                        self.walk.budget.read(own)?;
                        let may_apply = pattern.is_some() || !wanted.pattern_properties.contains_key(own);
                        sources.extend(may_apply.then_some(source));
                    }
                    sources.push(&rules.other_properties);
                }
                let mut all = true;
                for source in sources {
                    all = all && self.trial(|own| own.covers_node(node, side, *source))?;
                }
                is_kept |= all;
            }
            let kind = if node == NOTHING {
                "ADDITIONAL_PROPERTIES_REMOVED"
            } else {
                "ADDITIONAL_PROPERTIES_NARROWED"
            };
            let what = "READER does not accept all further properties that WRITER allows";
            fits &= is_kept || self.walk.fail(kind, what, pattern.map_or("", String::as_str));
        }
        Ok(fits)
    }

    fn dependencies(&mut self, wanted: &Rules, known: &[&Rules], given: &Given) -> Outcome<bool> {
        let mut fits = true;
        for (name, node) in &wanted.dependencies {
            let own = known.iter().flat_map(|own| &own.dependencies);
            self.walk
                .budget
                .spend(own.clone().count() * (1 + name.len() / 64) / 4)?;
            let own = Vec::from_iter(own.filter(|(own, _)| own == name).map(|(_, node)| *node));
            let mut object = self.and(given.clone(), &own)?;
            object.types &= OBJECT;
            if self.property(given, name)?.types != 0 && !self.trial(|own| own.covers(*node, &object))? {
                let what = "READER demands more of an object with this property than WRITER";
                let kind = if own.is_empty() {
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

fn tightest(counts: impl Iterator<Item = Count>) -> Count {
    counts.fold(Count::default(), |all, next| Count {
        min: all.min.max(next.min),
        max: all.max.into_iter().chain(next.max).min(),
    })
}
