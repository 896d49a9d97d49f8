//! Checks the keywords of a JSON Schema and turns them into nodes. Pure.
//!
//! A `$ref` is only ever looked up among the schema's own parts and its dependencies.
//!
//! The nodes lie in one list, and refer to each other by their index. The first two are `ANYTHING` and
//! `NOTHING`. A `Node::Rules` holds the keywords that speak of one value, and a `Node::Opaque` is a condition
//! about which nothing can be proved. Two schemas with equal lists count as compatible without a proof. So
//! where a keyword matters but yields no node, an opaque one that nothing refers to makes the lists differ.

use std::collections::HashMap;
use std::mem::take;
use std::ptr;

use indexmap::IndexMap;

use super::super::value::Value;
use super::super::{Budget, Dependency, NAME_BYTES_MAX, Outcome, SchemaError, check_size, invalid};
use super::constants::join_constants;
use super::number::Number;
use super::{
    ALL_TYPES, ANYTHING, ARRAY, BOOLEAN, Count, INTEGER, Json, NOTHING, NULL, NUMBER, Node, OBJECT, Rules,
    STRING,
};

const DRAFTS: [(&str, u16); 5] = [
    ("draft-04", 4),
    ("draft-06", 6),
    ("draft-07", 7),
    ("2019-09", 2019),
    ("2020-12", 2020),
];
/// The keywords that apply a schema to the same value, and so decide which of its parts count as evaluated.
const IN_PLACE: [&str; 9] = [
    "allOf",
    "anyOf",
    "oneOf",
    "if",
    "$ref",
    "$dynamicRef",
    "$recursiveRef",
    "dependentSchemas",
    "dependencies",
];

impl Json {
    pub(in super::super) fn parse(
        text: &str,
        dependencies: &[Dependency<'_>],
        is_new: bool,
    ) -> Outcome<Self> {
        let documents = dependencies
            .iter()
            .map(|each| Value::parse(each.text).map_err(|why| each.blame(why)));
        let documents = documents.collect::<Outcome<Vec<_>>>()?;
        let document = Value::parse(text)?;
        let mut compiler = Compiler::default();
        let (anything, nothing) = (Node::All(Vec::new()), Node::Any(Vec::new()));
        compiler.nodes.extend([anything, nothing]);
        for (dependency, document) in dependencies.iter().zip(&documents) {
            compiler
                .document(dependency.name, document)
                .map_err(|why| dependency.blame(why))?;
        }
        // The dependencies are stored schemas, so only the schema itself can need validation.
        compiler.validates = is_new;
        compiler.is_in_own_text = true;
        let no_name = "";
        let root = compiler.document(no_name, &document)?;
        let mut nodes = compiler.nodes;
        join_constants(&mut nodes);
        Ok(Self {
            document,
            nodes,
            root,
            patterns: Default::default(),
        })
    }
}

#[derive(Clone, Default)]
struct Scope {
    /// The URI against which a `$ref` or an `$id` is resolved.
    base: std::rc::Rc<str>,
    /// A schema that names no draft may use the keywords of all.
    draft: Option<u16>,
}

impl Scope {
    fn knows(&self, keyword: &str) -> bool {
        let drafts = match keyword {
            "id" => 4..=4,
            "$id" | "const" | "contains" | "propertyNames" => 6..=2020,
            "if" => 7..=2020,
            "dependencies" => 4..=7,
            "dependentRequired" | "dependentSchemas" | "minContains" | "maxContains" => 2019..=2020,
            "unevaluatedItems" | "unevaluatedProperties" => 2019..=2020,
            "prefixItems" => 2020..=2020,
            _ => return true,
        };
        self.draft.is_none_or(|draft| drafts.contains(&draft))
    }
}

/// A schema that is an object.
struct Part<'a> {
    value: &'a Value,
    scope: Scope,
    /// The scope without its own `$id`.
    outer: Scope,
    /// True in a new schema, and false in a stored one.
    validates: bool,
}

impl<'a> Part<'a> {
    fn get(&self, keyword: &str) -> Option<&'a Value> {
        let value = self.value.get(keyword)?;
        self.scope.knows(keyword).then_some(value)
    }

    /// Up to draft 7, the keywords beside a reference do not count.
    fn is_only_reference(&self) -> bool {
        self.scope.draft.is_some_and(|draft| draft <= 7) && self.get("$ref").is_some()
    }

    /// A keyword of the wrong type is refused in a new schema, and passed over in a stored one.
    fn read<T>(&self, keyword: &str, read: impl Fn(&'a Value) -> Option<T>) -> Outcome<Option<T>> {
        match self.get(keyword).map(read) {
            Some(None) if self.validates => Err(invalid(format!("The value of \"{keyword}\" is not valid"))),
            found => Ok(found.flatten()),
        }
    }

    fn count(&self, min: &str, max: &str) -> Outcome<Count> {
        let count = |value: &Value| {
            let text = value.number()?;
            // A count may also be written as 2.0 or 1e3.
            let float = || {
                text.parse()
                    .ok()
                    .filter(|count: &f64| *count >= 0.0 && count.fract() == 0.0)
            };
            text.parse().ok().or_else(|| float().map(|count| count as u64))
        };
        Ok(Count {
            min: self.read(min, count)?.unwrap_or(0),
            max: self.read(max, count)?,
        })
    }

    /// Reads a pair such as `minimum` and `exclusiveMinimum`. Each bound comes with whether it is exclusive.
    fn bounds(&self, inclusive: &str, exclusive: &str) -> Outcome<Vec<(Number, bool)>> {
        let number = |value: &Value| value.number().map(Number::new);
        // In draft 4 the second keyword is a flag that makes the first exclusive. Later it is a bound itself.
        let may_be_draft_4 = matches!(self.scope.draft, None | Some(4));
        let exclusive_flag = if may_be_draft_4 {
            self.get(exclusive).and_then(flag)
        } else {
            None
        };
        let mut bounds = Vec::new();
        if let Some(bound) = self.read(inclusive, number)? {
            bounds.push((bound, exclusive_flag == Some(true)));
        }
        if exclusive_flag.is_none()
            && let Some(bound) = self.read(exclusive, number)?
        {
            bounds.push((bound, true));
        }
        Ok(bounds)
    }

    /// The keywords for the first items of an array, each with its own schema, and for the other items.
    fn item_keywords(&self) -> (&'static str, &'static str) {
        match self.get("items") {
            Some(Value::List(_)) => ("items", "additionalItems"),
            _ => ("prefixItems", "items"),
        }
    }

    fn scalar_rules(&self) -> Outcome<Box<Rules>> {
        // These make no rules, and are only checked for their type.
        for keyword in ["title", "description", "$schema", "$id"] {
            self.read(keyword, Value::text)?;
        }
        let is_positive = |text: &&str| text.parse().is_ok_and(|number: f64| number > 0.0);
        let required = self.read("required", Value::texts)?.unwrap_or_default();
        Ok(Box::new(Rules {
            minimum: self.bounds("minimum", "exclusiveMinimum")?,
            maximum: self.bounds("maximum", "exclusiveMaximum")?,
            multiple_of: self
                .read("multipleOf", |value| value.number().filter(is_positive))?
                .map(Number::new),
            length: self.count("minLength", "maxLength")?,
            pattern: self.read("pattern", Value::text)?.map(str::to_owned),
            format: self.read("format", Value::text)?.map(str::to_owned),
            item_count: self.count("minItems", "maxItems")?,
            has_unique_items: self.read("uniqueItems", flag)?.unwrap_or(false),
            property_count: self.count("minProperties", "maxProperties")?,
            required: required.into_iter().map(str::to_owned).collect(),
            ..Rules::default()
        }))
    }
}

#[derive(Default)]
struct Compiler<'a> {
    nodes: Vec<Node>,
    /// The node of each object that was compiled, so that none is compiled twice.
    compiled: HashMap<*const Value, usize>,
    /// The schemas that have a URI or an anchor.
    resources: HashMap<String, (&'a Value, Scope)>,
    /// The scope around each object that was met, for a `$ref` that leads there from elsewhere.
    scopes: HashMap<*const Value, Scope>,
    /// The nodes that wait for the target of their `$ref`.
    references: Vec<(usize, &'a str, Part<'a>)>,
    budget: Budget,
    /// False while a dependency is compiled.
    is_in_own_text: bool,
    /// True while a new schema is compiled, and false for a stored one.
    validates: bool,
}

impl<'a> Compiler<'a> {
    /// Compiles a whole text, which others refer to as `name`. Returns the index of its root.
    fn document(&mut self, name: &str, value: &'a Value) -> Outcome<usize> {
        check_size("The name of a reference", name.len(), NAME_BYTES_MAX)?;
        let uri = value.get("$schema").and_then(Value::text).unwrap_or("");
        let draft = DRAFTS
            .iter()
            .find(|(name, _)| uri.contains(name))
            .map(|(_, draft)| *draft);
        let scope = Scope {
            base: name.into(),
            draft,
        };
        // The root's own `$id` may change the base for the references in it.
        let inner = self.register_part(value, &scope)?.scope;
        self.resources
            .insert(inner.base.to_string(), (value, inner.clone()));
        self.resources.insert(name.to_owned(), (value, inner));
        let root = self.schema(value, &scope)?;
        self.resolve_references()?;
        Ok(root)
    }

    /// Fills in the node of each `$ref`. Compiling a target may add further ones to the list.
    fn resolve_references(&mut self) -> Outcome<()> {
        while let Some((index, reference, part)) = self.references.pop() {
            // Nothing is ever downloaded, so a reference to a draft's own schema is accepted as opaque.
            let is_meta_schema = reference.contains("://json-schema.org/");
            // Many schemas rely on an `$id` that their draft ignores, so it is still the second choice.
            let by_draft = if part.is_only_reference() {
                &part.outer
            } else {
                &part.scope
            };
            let target = self.target(reference, by_draft);
            let node = match target.or_else(|| self.target(reference, &part.scope)) {
                Some((target, scope)) => Node::All(vec![self.schema(target, &scope)?]),
                None if self.validates && !is_meta_schema => {
                    return Err(invalid(format!(
                        "The $ref {reference} is neither in the schema nor a reference"
                    )));
                }
                None => Node::Opaque(format!("$ref {reference}")),
            };
            if let Some(place) = self.nodes.get_mut(index) {
                *place = node;
            }
        }
        Ok(())
    }

    /// Finds the schema to which a `$ref` points. Its path is tried against the base first, and then as it
    /// stands, which finds a dependency by its name.
    fn target(&self, reference: &str, scope: &Scope) -> Option<(&'a Value, Scope)> {
        let (path, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        let find = |uri: &str| self.resources.get(uri);
        let (mut value, scope) = find(&join(&scope.base, path)).or_else(|| find(path))?.clone();
        let fragment = percent_encoding::percent_decode_str(fragment)
            .decode_utf8()
            .ok()?;
        let is_anchor = !fragment.is_empty() && !fragment.starts_with('/');
        if is_anchor {
            return find(&format!("{}#{fragment}", scope.base)).cloned();
        }
        // The fragment is a JSON Pointer, in which `~1` stands for `/`, and `~0` for `~`.
        for step in fragment.split('/').skip(1) {
            value = match value {
                Value::List(items) => items.get(step.parse::<usize>().ok()?)?,
                _ => value.get(&step.replace("~1", "/").replace("~0", "~"))?,
            };
        }
        Some((value, scope))
    }

    /// Notes the names under which a `$ref` finds the schema.
    fn register_part(&mut self, value: &'a Value, outer: &Scope) -> Outcome<Part<'a>> {
        let outer = self.scopes.entry(value).or_insert_with(|| outer.clone());
        let mut part = Part {
            value,
            scope: outer.clone(),
            outer: outer.clone(),
            validates: self.validates,
        };
        let id = part
            .get("$id")
            .or(part.get("id"))
            .and_then(Value::text)
            .unwrap_or("");
        let (path, fragment) = id.split_once('#').unwrap_or((id, ""));
        if !path.is_empty() {
            part.scope.base = join(&part.outer.base, path).into();
            check_size("An $id", part.scope.base.len(), NAME_BYTES_MAX)?;
            self.register_name(part.scope.base.to_string(), &part);
        }
        let anchor_in = |keyword: &str| part.get(keyword).and_then(Value::text).unwrap_or_default();
        // The fragment of an id is an anchor too.
        let anchors = [anchor_in("$anchor"), anchor_in("$dynamicAnchor"), fragment];
        for anchor in anchors.into_iter().filter(|name| !name.is_empty()) {
            self.register_name(format!("{}#{anchor}", part.scope.base), &part);
        }
        Ok(part)
    }

    fn register_name(&mut self, uri: String, part: &Part<'a>) {
        if !(part.is_only_reference() && self.resources.contains_key(&uri)) {
            self.resources.insert(uri, (part.value, part.scope.clone()));
        }
    }

    /// Notes the names in a value that has no effect, and need not be a schema, unless a `$ref` leads there.
    fn register_unused(&mut self, value: &'a Value, scope: &Scope) -> Outcome<()> {
        if self.scopes.contains_key(&ptr::from_ref(value)) {
            return Ok(());
        }
        // A dependency is not validated, and its references must be resolved before later texts add names.
        let outcome = if self.is_in_own_text {
            let mut scout = Compiler {
                resources: take(&mut self.resources),
                scopes: take(&mut self.scopes),
                ..Compiler::default()
            };
            let outcome = scout.schema(value, scope);
            (self.resources, self.scopes) = (scout.resources, scout.scopes);
            outcome
        } else {
            self.schema(value, scope)
        };
        match outcome {
            Ok(_) | Err(SchemaError::Invalid(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Definitions demand nothing of the value. Compiling them checks them and registers their names.
    fn definitions(&mut self, part: &Part<'a>) -> Outcome<()> {
        self.children(part, "definitions")?;
        if part.scope.draft >= Some(2019) {
            self.children(part, "$defs")?;
        } else {
            for (_, value) in part.get("$defs").and_then(Value::members).into_iter().flatten() {
                match part.scope.draft {
                    None if is_schema(value) => _ = self.schema(value, &part.scope)?,
                    _ => self.register_unused(value, &part.scope)?,
                }
            }
        }
        // Beside an `if`, these have been compiled already.
        let mut branches = ["then", "else"]
            .into_iter()
            .filter_map(|keyword| part.get(keyword));
        branches.try_for_each(|value| self.register_unused(value, &part.scope))
    }

    fn add(&mut self, node: Node) -> usize {
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    fn schema(&mut self, value: &'a Value, outer: &Scope) -> Outcome<usize> {
        if let Some(index) = self.compiled.get(&ptr::from_ref(value)) {
            return Ok(*index);
        }
        match value {
            Value::Bool(allows) => return Ok(if *allows { ANYTHING } else { NOTHING }),
            Value::Object(_) => {}
            _ => return Err(invalid("A schema must be an object or a boolean")),
        }
        let part = self.register_part(value, outer)?;
        let mut rules = part.scalar_rules()?;
        self.array_rules(&part, &mut rules)?;
        self.object_rules(&part, &mut rules)?;
        // A value must fulfil all of these nodes.
        let mut all = self.combinations(&part)?;
        let others = &mut rules.other_properties;
        all.extend(self.unevaluated(&part, "unevaluatedProperties", "additionalProperties", others)?);
        let (_, other_items_keyword) = part.item_keywords();
        let others = &mut rules.other_items;
        all.extend(self.unevaluated(&part, "unevaluatedItems", other_items_keyword, others)?);
        all.extend(self.add_rules(&part, rules)?);
        self.definitions(&part)?;
        if let Some(reference) = part.read("$ref", Value::text)? {
            if part.is_only_reference() {
                all.clear();
            }
            // `resolve_references` replaces this node.
            let placeholder = self.add(Node::All(Vec::new()));
            all.push(placeholder);
            self.references.push((placeholder, reference, part));
        }
        let index = match all.as_slice() {
            [] => ANYTHING,
            [only] => *only,
            _ => self.add(Node::All(all)),
        };
        self.compiled.insert(value, index);
        Ok(index)
    }

    /// Completes the rules with `type` and `enum`. They get a node unless they allow all values.
    fn add_rules(&mut self, part: &Part<'a>, mut rules: Box<Rules>) -> Outcome<Option<usize>> {
        rules.is_only_type_and_values = *rules == Rules::default();
        rules.forbidden_types = part.read("type", types)?.map_or(0, |types| ALL_TYPES & !types);
        if let Some(values) = part.read("enum", Value::items)? {
            rules.values = Some(self.by_text(values)?);
        }
        let allows_all =
            rules.is_only_type_and_values && rules.forbidden_types == 0 && rules.values.is_none();
        Ok((!allows_all).then(|| self.add(Node::Rules(rules))))
    }

    /// Copies the values of `enum` or `const`, each under a text that equal values share. This spends the
    /// budget, because a `$ref` may point into such a value, whose parts are then copied once more.
    fn by_text(&mut self, values: &[Value]) -> Outcome<IndexMap<String, Value>> {
        let entry = |value: &Value| {
            let mut text = String::new();
            let sorts_keys = true;
            value.write(&mut text, sorts_keys, Number::spell);
            self.budget.spend(text.len())?;
            Ok((text, value.clone()))
        };
        values.iter().map(entry).collect()
    }

    /// Compiles the schema under `keyword`. `list` does so for an array, and `children` for an object.
    fn child(&mut self, part: &Part<'a>, keyword: &str) -> Outcome<Option<usize>> {
        let value = part.read(keyword, |value| is_schema(value).then_some(value))?;
        value.map(|value| self.schema(value, &part.scope)).transpose()
    }

    fn list(&mut self, part: &Part<'a>, keyword: &str) -> Outcome<Option<Vec<usize>>> {
        let Some(items) = part.read(keyword, Value::items)? else {
            return Ok(None);
        };
        let mut nodes = Vec::new();
        for item in items {
            nodes.push(self.schema(item, &part.scope)?);
        }
        Ok(Some(nodes))
    }

    fn children(&mut self, part: &Part<'a>, keyword: &str) -> Outcome<IndexMap<String, usize>> {
        let mut nodes = IndexMap::new();
        for (name, value) in part.read(keyword, Value::members)?.into_iter().flatten() {
            let node = match value.texts() {
                // Under `dependencies` and its successors, a list of names means that those are required.
                Some(names) if keyword.starts_with("depend") => {
                    let required = names.into_iter().map(str::to_owned).collect();
                    self.add(Node::Rules(Box::new(Rules {
                        required,
                        ..Rules::default()
                    })))
                }
                _ => self.schema(value, &part.scope)?,
            };
            nodes.insert(name.clone(), node);
        }
        Ok(nodes)
    }

    fn array_rules(&mut self, part: &Part<'a>, rules: &mut Rules) -> Outcome<()> {
        let (prefix, others) = part.item_keywords();
        rules.prefix_items = self.list(part, prefix)?.unwrap_or_default();
        rules.other_items = self.child(part, others)?.unwrap_or(ANYTHING);
        if let Some(node) = self.child(part, "contains")? {
            let mut count = part.count("minContains", "maxContains")?;
            if part.get("minContains").is_none() {
                count.min = 1;
            }
            rules.contains = Some((node, count));
        }
        Ok(())
    }

    fn object_rules(&mut self, part: &Part<'a>, rules: &mut Rules) -> Outcome<()> {
        rules.properties = self.children(part, "properties")?;
        let default = |name: &str| part.get("properties")?.get(name)?.get("default");
        let with_default = rules.required.iter().filter(|name| default(name).is_some());
        rules.defaults.0.extend(with_default.cloned());
        rules.pattern_properties = self.children(part, "patternProperties")?;
        rules.other_properties = self.child(part, "additionalProperties")?.unwrap_or(ANYTHING);
        rules.property_names = self.child(part, "propertyNames")?.unwrap_or(ANYTHING);
        for keyword in ["dependencies", "dependentRequired", "dependentSchemas"] {
            rules.dependencies.extend(self.children(part, keyword)?);
        }
        Ok(())
    }

    /// Compiles the keywords that get nodes of their own. A value must fulfil all that are returned.
    fn combinations(&mut self, part: &Part<'a>) -> Outcome<Vec<usize>> {
        let mut nodes = Vec::new();
        nodes.extend(self.list(part, "anyOf")?.map(Node::Any));
        nodes.extend(self.list(part, "oneOf")?.map(Node::One));
        nodes.extend(self.child(part, "not")?.map(Node::Not));
        if let Some(condition) = self.child(part, "if")? {
            let then = self.child(part, "then")?.unwrap_or(ANYTHING);
            let otherwise = self.child(part, "else")?.unwrap_or(ANYTHING);
            nodes.push(Node::If([condition, then, otherwise]));
        }
        if let Some(value) = part.get("const") {
            let values = Some(self.by_text(std::slice::from_ref(value))?);
            nodes.push(Node::Rules(Box::new(Rules {
                values,
                is_only_type_and_values: true,
                ..Rules::default()
            })));
        }
        for keyword in ["$dynamicRef", "$recursiveRef"] {
            nodes.extend(
                part.read(keyword, Value::text)?
                    .map(|to| Node::Opaque(format!("{keyword} {to}"))),
            );
        }
        // These anchors demand nothing, but decide where a dynamic reference leads. So they must show in the
        // list of nodes.
        for anchor in ["$dynamicAnchor", "$recursiveAnchor"]
            .into_iter()
            .filter_map(|key| part.get(key))
        {
            self.add(Node::Opaque(format!("{:?}", (anchor.text(), flag(anchor)))));
        }
        let mut all = self.list(part, "allOf")?.unwrap_or_default();
        for node in nodes {
            all.push(self.add(node));
        }
        Ok(all)
    }

    /// Compiles a `keyword` such as `unevaluatedProperties`. If nothing else evaluates a part of the value,
    /// it means the same as its `plain` counterpart, such as `additionalProperties`, and its node replaces
    /// that of the counterpart in `others`. Otherwise this returns an opaque node that the value must fulfil.
    fn unevaluated(
        &mut self,
        part: &Part<'a>,
        keyword: &str,
        plain: &str,
        others: &mut usize,
    ) -> Outcome<Option<usize>> {
        let has = |name: &str| part.get(name).is_some();
        let node = self.child(part, keyword)?.unwrap_or(ANYTHING);
        // If the plain keyword is there, it leaves nothing unevaluated.
        if node != ANYTHING && !has(plain) {
            if IN_PLACE.into_iter().any(has) || has("contains") {
                return Ok(Some(self.add(Node::Opaque(format!("{keyword} {node}")))));
            }
            *others = node;
        }
        // To allow the rest expressly is to evaluate it, which matters to an `unevaluated` keyword further
        // out. So this must not yield the same list of nodes as a schema that says nothing.
        if *others == ANYTHING && (has(plain) || has(keyword)) {
            self.add(Node::Opaque(plain.to_owned()));
        }
        Ok(None)
    }
}

fn is_schema(value: &Value) -> bool {
    matches!(value, Value::Bool(_) | Value::Object(_))
}

fn flag(value: &Value) -> Option<bool> {
    if let Value::Bool(flag) = value {
        Some(*flag)
    } else {
        None
    }
}

/// Reads the value of `type` as a set with one bit for each type.
fn types(value: &Value) -> Option<u8> {
    let names = value.text().map(|name| vec![name]).or_else(|| value.texts())?;
    names.into_iter().try_fold(0, |types, name| {
        let named = match name {
            "null" => NULL,
            "boolean" => BOOLEAN,
            "integer" => INTEGER,
            "number" => NUMBER,
            "string" => STRING,
            "array" => ARRAY,
            "object" => OBJECT,
            _ => return None,
        };
        Some(types | named)
    })
}

/// Resolves a URI against a base, which may itself be just the name of a dependency. With the base
/// `https://host/a/b.json`, `c.json` gives `https://host/a/c.json`, and `/c.json` gives
/// `https://host/c.json`.
fn join(base: &str, path: &str) -> String {
    if path.is_empty() {
        return base.to_owned();
    }
    let has_scheme = path.split('/').next().is_some_and(|first| first.contains(':'));
    if has_scheme {
        return path.to_owned();
    }
    let mut steps = Vec::from_iter(base.split('/'));
    // `https://host` splits into three steps, which always stay.
    let fixed = if base.contains("://") { 3 } else { 0 };
    // An absolute path replaces all other steps, and a relative one only the last.
    let kept = if path.starts_with('/') {
        fixed
    } else {
        (steps.len() - 1).max(fixed)
    };
    steps.truncate(kept);
    for step in path.split('/') {
        match step {
            "." => {}
            // A leading slash makes an empty step, which would double the slash behind the host.
            "" if fixed > 0 => {}
            ".." if steps.len() > fixed => _ = steps.pop(),
            _ => steps.push(step),
        }
    }
    steps.join("/")
}
