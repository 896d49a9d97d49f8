//! The features of Protobuf's editions: what they are for each item, and where they may be set. Pure.
//!
//! An item inherits the features of what surrounds it. The syntaxes proto2 and proto3 are fixed sets of them.
//! They are read before the options are linked, because the definitions of options depend on them.

use super::super::Outcome;
use super::lexer::integer;
use super::link::Linker;
use super::wire;
use super::{FIELD_TYPE, Item, Kind, Literal};

/// Each edition with its number in a descriptor.
pub(super) const EDITIONS: [(&str, u64); 2] = [("2023", 1000), ("2024", 1001)];

/// A field of `google.protobuf.FeatureSet`.
struct Feature {
    name: &'static str,
    number: i32,
    /// The names of its values 1, 2 and so on.
    values: &'static [&'static str],
    /// What may set it, besides a file.
    targets: &'static [Kind],
}

const FIELDS: &[Kind] = &[Kind::Field, Kind::Extension];
const PRESENCE: Feature = Feature {
    name: "field_presence",
    number: 1,
    values: &["EXPLICIT", "IMPLICIT", "LEGACY_REQUIRED"],
    targets: &[Kind::Field],
};
const ENUM_TYPE: Feature = Feature {
    name: "enum_type",
    number: 2,
    values: &["OPEN", "CLOSED"],
    targets: &[Kind::Enum],
};
const PACKING: Feature = Feature {
    name: "repeated_field_encoding",
    number: 3,
    values: &["PACKED", "EXPANDED"],
    targets: FIELDS,
};
const UTF8: Feature = Feature {
    name: "utf8_validation",
    number: 4,
    values: &["", "VERIFY", "NONE"],
    targets: FIELDS,
};
const FRAMING: Feature = Feature {
    name: "message_encoding",
    number: 5,
    values: &["LENGTH_PREFIXED", "DELIMITED"],
    targets: FIELDS,
};
const JSON_FORMAT: Feature = Feature {
    name: "json_format",
    number: 6,
    values: &["ALLOW", "LEGACY_BEST_EFFORT"],
    targets: &[Kind::Message, Kind::Enum],
};

impl Feature {
    /// The value that the item itself sets. It is empty if the feature has no such value.
    fn on(&self, item: &Item) -> Option<&'static str> {
        let (word, number) = match self.in_text(item) {
            Some(Literal::Word(word)) => (word.as_str(), integer(word)),
            Some(_) => return Some(""),
            None => ("", Some(self.in_descriptor(item)?.into())),
        };
        let mut values = self.values.iter().zip(1..);
        let found = values.find(|(name, own)| number.map_or(**name == word, |number| number == *own));
        Some(found.map_or("", |(name, _)| name))
    }

    /// A text has either `features.name = VALUE` or `features = { name: VALUE }`.
    fn in_text<'a>(&self, item: &'a Item) -> Option<&'a Literal> {
        item.options.iter().rev().find_map(|option| match &option.value {
            Literal::Message(members) if option.path == ["features"] => members
                .iter()
                .rfind(|(name, _)| name == self.name)
                .map(|(_, value)| value),
            value => (option.path == ["features", self.name]).then_some(value),
        })
    }

    fn in_descriptor(&self, item: &Item) -> Option<u64> {
        // The number of `features` among the options of each kind of item.
        let features = match item.kind {
            Kind::File => 50,
            Kind::Message => 12,
            Kind::Enum => 7,
            Kind::Field | Kind::Extension => 21,
            _ => return None,
        };
        let numbered = |bytes, wanted| {
            let fields = wire::fields(bytes).map_while(Result::ok);
            fields.filter_map(move |(number, payload)| (number == wanted).then_some(payload))
        };
        let sets = numbered(&item.encoded_options, features);
        Some(
            sets.flat_map(|set| numbered(set.bytes(), self.number))
                .last()?
                .number(),
        )
    }
}

#[derive(Clone, Copy, Default)]
pub(super) struct Features {
    pub is_edition: bool,
    /// The label that says in proto2 or proto3 what a field without one means here.
    pub label: &'static str,
    pub is_closed: bool,
    pub is_packed: bool,
    pub is_delimited: bool,
    pub has_unique_json_names: bool,
}

impl Features {
    pub(super) fn of_file(file: &Item) -> Self {
        let (is_edition, is_proto2) = (file.edition().is_some(), file.label == "proto2");
        let defaults = Self {
            is_edition,
            label: if is_edition { "optional" } else { "" },
            is_closed: is_proto2,
            is_packed: !is_proto2,
            is_delimited: false,
            has_unique_json_names: !is_proto2,
        };
        defaults.within(file)
    }

    /// The features of an item that inherits these.
    pub(super) fn within(self, item: &Item) -> Self {
        if !self.is_edition {
            // `has_option` takes an option's name and value in a text, and their numbers in a descriptor.
            let is_packed = match self.is_packed {
                inherited if !FIELDS.contains(&item.kind) => inherited,
                true => !item.has_option(("packed", "false"), (2, 0)),
                false => item.has_option(("packed", "true"), (2, 1)),
            };
            return Self { is_packed, ..self };
        }
        let is = |feature: Feature, value, inherited| feature.on(item).map_or(inherited, |own| own == value);
        Self {
            is_edition: true,
            label: match PRESENCE.on(item) {
                Some("EXPLICIT") => "optional",
                Some("IMPLICIT") => "",
                Some("LEGACY_REQUIRED") => "required",
                _ => self.label,
            },
            is_closed: is(ENUM_TYPE, "CLOSED", self.is_closed),
            is_packed: is(PACKING, "PACKED", self.is_packed),
            is_delimited: is(FRAMING, "DELIMITED", self.is_delimited),
            has_unique_json_names: is(JSON_FORMAT, "ALLOW", self.has_unique_json_names),
        }
    }
}

impl Item {
    /// The number of a file's edition. A file in proto2 or proto3 has none.
    pub(super) fn edition(&self) -> Option<u64> {
        EDITIONS
            .iter()
            .find(|(name, _)| *name == self.label)
            .map(|(_, number)| *number)
    }
}

impl Linker {
    /// Checks the rules of editions for an item and all below it. All types must be defined by now.
    pub(super) fn check_features(&self, item: &Item, parent: Kind) -> Outcome<()> {
        let owner = if item.kind == Kind::File {
            "The file"
        } else {
            &item.name
        };
        for feature in [PRESENCE, ENUM_TYPE, PACKING, UTF8, FRAMING, JSON_FORMAT] {
            let Some(value) = feature.on(item) else { continue };
            let may_be_set = match item.kind {
                Kind::File => value != "LEGACY_REQUIRED",
                kind => feature.targets.contains(&kind),
            };
            let rule = format!("it cannot have this value of features.{}", feature.name);
            self.demand(may_be_set && !value.is_empty(), owner, &rule)?;
        }
        if FIELDS.contains(&item.kind) {
            self.check_features_of_field(item, parent == Kind::Oneof)?;
        }
        // The fields of a map's entry have copies of the map's features, whether those suit them or not.
        let mut children = item.items.iter().filter(|child| !child.is_map_entry());
        children.try_for_each(|child| self.check_features(child, item.kind))
    }

    fn check_features_of_field(&self, field: &Item, is_in_oneof: bool) -> Outcome<()> {
        let definition = self.definitions.get(&field.types[FIELD_TYPE].full);
        let (is_map, is_repeated) = (self.is_map(field), field.label == "repeated");
        let is_single = !is_repeated && !is_in_oneof && field.kind == Kind::Field;
        let is_implicit = is_single && self.features.within(field).label.is_empty();
        let is_closed = definition.is_some_and(|definition| definition.is_closed);
        let has_packed = field.options.iter().any(|option| option.path == ["packed"]);
        let refuse = |is_broken: bool, rule| self.demand(!is_broken, &field.name, rule);
        refuse(
            matches!(field.label, "optional" | "required") || field.ty == "group" || has_packed,
            "editions have features in place of optional, required, group and packed",
        )?;
        refuse(
            is_implicit && (field.default.is_some() || is_closed),
            "a field with implicit presence has no default and no closed enum",
        )?;
        refuse(
            PRESENCE
                .on(field)
                .is_some_and(|_| !is_single || (is_implicit && field.ty == "message")),
            "such a field cannot have this features.field_presence",
        )?;
        let is_number = !matches!(field.ty, "string" | "bytes" | "message");
        refuse(
            PACKING
                .on(field)
                .is_some_and(|value| !is_repeated || (value == "PACKED" && !is_number)),
            "such a field cannot have this features.repeated_field_encoding",
        )?;
        refuse(
            UTF8.on(field).is_some() && field.ty != "string" && !is_map,
            "only a string has features.utf8_validation",
        )?;
        refuse(
            FRAMING.on(field).is_some() && (field.ty != "message" || is_map),
            "only a message has features.message_encoding",
        )
    }
}

#[cfg(test)]
#[path = "features_test.rs"]
mod tests;
