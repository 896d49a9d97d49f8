//! Two schemas that a look-up takes for the same must encode all values alike.

use fastrand::Rng;
use kavka_test_support::seeds::run_seeds;
use serde_json::{Value, json};

use super::{Schema, SchemaAge, SchemaType, rough_fingerprint};

const KINDS: [SchemaType; 3] = [SchemaType::Avro, SchemaType::Protobuf, SchemaType::Json];

/// Writes a random schema. Authors with the same `content` write the same one, but for its order.
struct Author {
    content: Rng,
    order: Rng,
    /// One in this many of the lists whose order may have a meaning is shuffled too.
    daring: Option<u8>,
    names: u32,
    /// Values of the schema, each with the name of its message.
    samples: Vec<(Option<String>, Value)>,
}

impl Author {
    fn name(&mut self, start: &str) -> String {
        self.names += 1;
        format!("{start}{}", self.names)
    }

    fn shuffled(&mut self, mut parts: Vec<String>, separator: &str) -> String {
        self.order.shuffle(&mut parts);
        parts.join(separator)
    }

    fn ordered(&mut self, parts: Vec<String>, separator: &str) -> String {
        match self.daring.is_some_and(|odds| self.order.u8(..odds) == 0) {
            true => self.shuffled(parts, separator),
            false => parts.join(separator),
        }
    }

    fn list(&mut self, items: Vec<String>) -> String {
        format!("[{}]", self.ordered(items, ","))
    }

    /// `members` are parted by bars.
    fn object(&mut self, members: &str) -> String {
        format!(
            "{{{}}}",
            self.shuffled(members.split('|').map(str::to_owned).collect(), ",")
        )
    }

    /// Returns a type and one of its values.
    fn avro(&mut self, depth: u8) -> (String, Value) {
        let name = self.name("T");
        let (members, value) = match self.content.u8(..3) + depth {
            0 => ("'type':'long'".to_owned(), json!(self.content.i64(..))),
            1 => {
                let symbols = self.list(vec!["'A'".into(), "'B'".into()]);
                (
                    format!("'type':'enum'|'name':'{name}'|'symbols':{symbols}"),
                    json!("B"),
                )
            }
            2 => {
                let (branch, value) = self.avro(depth.saturating_sub(1));
                let union = self.list(vec!["'null'".into(), branch]);
                (format!("'type':'array'|'items':{union}"), json!([null, value]))
            }
            _ => {
                let (mut fields, mut record) = (Vec::new(), json!({}));
                for _ in 0..self.content.u8(1..4) {
                    let (field, (kind, value)) = (self.name("f"), self.avro(depth - 1));
                    let aliases = self.shuffled(vec![format!("'a{field}'"), format!("'b{field}'")], ",");
                    fields
                        .push(self.object(&format!("'name':'{field}'|'type':{kind}|'aliases':[{aliases}]")));
                    record[field] = value;
                }
                (
                    format!("'type':'record'|'name':'{name}'|'fields':{}", self.list(fields)),
                    record,
                )
            }
        };
        (self.object(&format!("{members}|'x':1|'y':2")), value)
    }

    fn json(&mut self, depth: u8) -> (String, Value) {
        let (members, value) = match self.content.u8(..2) + depth {
            0 => {
                let bound = self.order.choice(["0.25", "2.50E-1"]).unwrap();
                (
                    format!("'type':'number'|'minimum':{bound}"),
                    json!(self.content.u8(1..)),
                )
            }
            1 => (
                format!("'const':{}", self.list(vec!["1".into(), "2".into()])),
                json!([1, 2]),
            ),
            _ => {
                let [(one, first), (other, second)] = [(); 2].map(|()| self.json(depth - 1));
                if self.content.bool() {
                    (
                        format!("'type':'array'|'items':{}", self.list(vec![one, other])),
                        json!([first, second]),
                    )
                } else {
                    let properties = self.object(&format!("'a':{one}|'b':{other}"));
                    (
                        format!("'type':'object'|'properties':{properties}"),
                        json!({ "a": first, "b": second }),
                    )
                }
            }
        };
        (self.object(&format!("{members}|'title':'t'")), value)
    }

    /// Returns the body of the message.
    fn protobuf(&mut self, name: &str, depth: u8) -> String {
        // The parts in `indexed` each declare a message.
        let (mut free, mut indexed, mut value) = (Vec::new(), Vec::new(), json!({}));
        for number in 1..self.content.u8(2..7) {
            let (field, inner) = (self.name("f"), self.name("M"));
            match self.content.u8(..if depth == 0 { 4 } else { 7 }) {
                0 => {
                    free.push(format!("optional sint32 {field} = {number};"));
                    value[field] = json!(self.content.i32(..));
                }
                1 => {
                    let fields = vec![
                        format!("string {field} = {number};"),
                        format!("bool b{field} = 1{number};"),
                    ];
                    free.push(format!("oneof o{field} {{ {} }}", self.shuffled(fields, " ")));
                    value[field] = json!("text");
                }
                2 => {
                    // Of two names for one number, the first is shown.
                    let values = vec![
                        format!("A{inner} = 2;"),
                        format!("B{inner} = 1;"),
                        format!("C{inner} = 1;"),
                    ];
                    free.push(format!(
                        "enum {inner} {{ option allow_alias = true; {} }}",
                        self.ordered(values, " ")
                    ));
                    free.push(format!("optional {inner} {field} = {number};"));
                    value[field] = json!(1);
                }
                3 => {
                    indexed.push(format!("map<string, int32> {field} = {number};"));
                    value[field] = json!({ "k": number });
                }
                4 => indexed.push(format!("message {inner} {}", self.protobuf(&inner, depth - 1))),
                _ => indexed.push(format!(
                    "optional group {inner} = {number} {}",
                    self.protobuf(&inner, 0)
                )),
            }
        }
        self.samples.push((Some(name.to_owned()), value));
        free.push(self.ordered(indexed, " "));
        format!("{{ {} }}", self.shuffled(free, " "))
    }
}

struct Written {
    text: String,
    schema: Schema,
    samples: Vec<(Option<String>, Value)>,
}

fn write(kind: SchemaType, seed: u64, order: u64, daring: Option<u8>) -> Written {
    let mut author = Author {
        content: Rng::with_seed(seed),
        order: Rng::with_seed(!seed ^ (order << 32)),
        daring,
        names: 0,
        samples: Vec::new(),
    };
    let (text, value) = match kind {
        SchemaType::Avro => author.avro(2),
        SchemaType::Json => author.json(2),
        SchemaType::Protobuf => {
            let messages = ["A", "B"].map(|name| format!("message {name} {}", author.protobuf(name, 2)));
            (author.ordered(messages.into(), " "), json!({}))
        }
    };
    author.samples.push((None, value));
    let text = text.replace('\'', "\"");
    let schema = Schema::parse(kind, &text, &[], SchemaAge::New).expect(&text);
    Written {
        text,
        schema,
        samples: author.samples,
    }
}

/// The record with its message indexes, and what a reader makes of it.
fn round_trip(schema: &Schema, (message, value): &(Option<String>, Value)) -> Option<(Vec<u8>, String)> {
    let encoded = schema.encode(&value.to_string(), message.as_deref()).ok()?;
    let (bytes, mut read) = ([encoded.message_indexes, encoded.body].concat(), String::new());
    let name = schema.decode(&bytes, &mut read).unwrap();
    Some((bytes, format!("{name:?} {read}")))
}

/// Two texts that have the same `form`, but treat a value differently.
fn wrongly_joined(kind: SchemaType, seed: u64, form: fn(&Schema) -> String) -> Option<[String; 2]> {
    let one = write(kind, seed, 0, None);
    let others = (1..8).map(|order| write(kind, seed, order.into(), Some(order)));
    let mut joined = others.filter(|other| form(&other.schema) == form(&one.schema));
    let wrong = joined.find(|other| {
        one.samples.iter().any(|sample| {
            Some(round_trip(&one.schema, sample).expect(&one.text)) != round_trip(&other.schema, sample)
        })
    });
    wrong.map(|other| [one.text.clone(), other.text])
}

#[test]
fn schemas_that_are_taken_for_the_same_encode_alike() {
    run_seeds(40, |seed| {
        for kind in KINDS {
            assert_eq!(wrongly_joined(kind, seed, Schema::unordered), None);
            assert_eq!(wrongly_joined(kind, seed, Schema::identity), None);
            assert_eq!(wrongly_joined(kind, seed, Schema::normalized), None);
        }
    });
}

#[test]
fn order_without_a_meaning_makes_no_difference() {
    run_seeds(40, |seed| {
        for kind in KINDS {
            let [one, other] = [0, 1].map(|order| write(kind, seed, order, None));
            assert_eq!(one.schema.unordered(), other.schema.unordered());
            assert_eq!(
                rough_fingerprint(kind, &one.text),
                rough_fingerprint(kind, &other.text)
            );
        }
    });
}

#[test]
fn form_that_ignores_too_much_is_caught() {
    let is_caught =
        |kind, form: fn(&Schema) -> String| (0..40).any(|seed| wrongly_joined(kind, seed, form).is_some());
    for kind in KINDS {
        assert!(is_caught(kind, |schema| {
            let mut letters = Vec::from_iter(schema.unordered().chars());
            letters.sort_unstable();
            String::from_iter(letters)
        }));
    }
    // This one loses only the indexes of groups.
    assert!(is_caught(SchemaType::Protobuf, |schema| {
        schema
            .unordered()
            .lines()
            .filter(|line| !line.contains("//"))
            .collect()
    }));
}
