//! Parses the schema files. A mistake in a schema stops the build.
//!
//! A message begins with a line such as `ProduceRequest request key=0 versions=3-13 flexible=9+`. Each field
//! is an indented line with a name, a type, versions and options: `Records records 0+ nullable=0+`. The
//! fields of a struct are indented below the field of that type, or below a line `struct NAME`.

/// Inclusive range of versions; empty when `min > max`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Versions {
    pub min: i16,
    pub max: i16,
}

impl Versions {
    pub const NONE: Versions = Versions { min: 1, max: 0 };

    /// `3-13`, `9+`, `4` or `none`.
    pub fn parse(text: &str) -> Versions {
        let number = |digits: &str| -> i16 {
            digits
                .parse()
                .unwrap_or_else(|_| panic!("versions `{text}`: not a number: `{digits}`"))
        };
        if text == "none" {
            Versions::NONE
        } else if let Some(min) = text.strip_suffix('+') {
            Versions {
                min: number(min),
                max: i16::MAX,
            }
        } else if let Some((min, max)) = text.split_once('-') {
            Versions {
                min: number(min),
                max: number(max),
            }
        } else {
            Versions {
                min: number(text),
                max: number(text),
            }
        }
    }

    pub fn is_empty(self) -> bool {
        self.min > self.max
    }

    pub fn intersect(self, other: Versions) -> Versions {
        Versions {
            min: self.min.max(other.min),
            max: self.max.min(other.max),
        }
    }

    pub fn covers(self, other: Versions) -> bool {
        other.is_empty() || (self.min <= other.min && other.max <= self.max)
    }
}

#[derive(Debug, Clone, PartialEq)]
pub enum Type {
    /// `bool`, `int32`, `string`, `uuid`, ...
    Primitive(String),
    Struct(String),
    Array(Box<Type>),
}

#[derive(Debug, Clone)]
pub struct SchemaField {
    pub name: String,
    pub kind: Type,
    /// The versions that have this field, tagged or not.
    pub versions: Versions,
    pub nullable: Versions,
    pub tag: Option<u32>,
    /// A version that lacks the field drops its value. Otherwise a value other than the default is an error.
    pub ignorable: bool,
    pub default: Option<String>,
}

#[derive(Debug, Clone)]
pub struct Struct {
    pub name: String,
    pub fields: Vec<SchemaField>,
}

#[derive(Debug, Clone)]
pub struct MessageSchema {
    pub name: String,
    /// `request`, `response`, `metadata`, `coordinator-key`, `coordinator-value`, `data` or `header`.
    pub kind: String,
    pub key: Option<i16>,
    pub versions: Versions,
    pub flexible: Versions,
    pub listeners: Vec<String>,
    /// The part of Kafka that defines the message, such as `group-coordinator`. It may be empty.
    pub module: String,
    /// The message itself first, then its structs in order of appearance.
    pub structs: Vec<Struct>,
}

const SPACES_PER_LEVEL: usize = 2;
const PRIMITIVES: &[&str] = &[
    "bool", "int8", "int16", "uint16", "int32", "uint32", "int64", "float64", "string", "bytes", "records",
    "uuid",
];

fn parse_type(text: &str) -> Type {
    if let Some(element) = text.strip_prefix("[]") {
        Type::Array(Box::new(parse_type(element)))
    } else if PRIMITIVES.contains(&text) {
        Type::Primitive(text.into())
    } else {
        Type::Struct(text.into())
    }
}

fn struct_name(kind: &Type) -> Option<&str> {
    match kind {
        Type::Struct(name) => Some(name),
        Type::Array(element) => struct_name(element),
        Type::Primitive(_) => None,
    }
}

fn parse_field(line: &str) -> SchemaField {
    let mut words = line.split_whitespace();
    let mut next = || {
        words
            .next()
            .unwrap_or_else(|| panic!("field cut short: `{line}`"))
    };
    let mut field = SchemaField {
        name: next().into(),
        kind: parse_type(next()),
        versions: Versions::parse(next()),
        nullable: Versions::NONE,
        tag: None,
        ignorable: false,
        default: None,
    };
    for word in words {
        match word.split_once('=') {
            None if word == "ignorable" => field.ignorable = true,
            // The generated code makes no use of these three options.
            None if word == "mapkey" || word == "zerocopy" => {}
            Some(("entity", _)) => {}
            Some(("nullable", versions)) => field.nullable = Versions::parse(versions),
            // "None" means that there is no default. A default of null is written "null".
            Some(("default", "None")) => {}
            Some(("default", value)) => field.default = Some(value.into()),
            // The only field-level override is in the request header, which is not generated.
            Some(("flexible", "none")) => {}
            // `tag=1@12+` means the tag 1, in the versions from 12 on.
            Some(("tag", tag)) => {
                let Some((number, versions)) = tag.split_once('@') else {
                    panic!("tag without versions: `{line}`")
                };
                field.tag = Some(number.parse().unwrap_or_else(|_| panic!("bad tag: `{line}`")));
                // A tagged field exists only where it is tagged.
                field.versions = field.versions.intersect(Versions::parse(versions));
            }
            _ => panic!("unknown word `{word}` in `{line}`"),
        }
    }
    field
}

fn parse_head(line: &str) -> MessageSchema {
    let mut words = line.split_whitespace();
    let mut next = || {
        words
            .next()
            .unwrap_or_else(|| panic!("message cut short: `{line}`"))
    };
    let mut message = MessageSchema {
        name: next().into(),
        kind: next().into(),
        key: None,
        versions: Versions::NONE,
        flexible: Versions::NONE,
        listeners: Vec::new(),
        module: String::new(),
        structs: Vec::new(),
    };
    for word in words {
        match word.split_once('=') {
            Some(("key", key)) => {
                message.key = Some(key.parse().unwrap_or_else(|_| panic!("bad key: `{line}`")))
            }
            Some(("versions", versions)) => message.versions = Versions::parse(versions),
            Some(("flexible", versions)) => message.flexible = Versions::parse(versions),
            Some(("listeners", names)) => message.listeners = names.split(',').map(String::from).collect(),
            Some(("module", name)) => message.module = name.into(),
            _ => panic!("unknown word `{word}` in `{line}`"),
        }
    }
    message.structs.push(Struct {
        name: message.name.clone(),
        fields: Vec::new(),
    });
    message
}

pub fn parse(text: &str) -> Vec<MessageSchema> {
    let mut messages: Vec<MessageSchema> = Vec::new();
    // The structs that are open at the current line, from the outermost in, as indexes into `structs`. A
    // field that is indented by one level belongs to the first, which is the message itself (index 0).
    let mut owners: Vec<usize> = Vec::new();
    for line in text.lines() {
        if line.trim().is_empty() || line.starts_with('#') {
            continue;
        }
        let depth = (line.len() - line.trim_start().len()) / SPACES_PER_LEVEL;
        if depth == 0 {
            messages.push(parse_head(line));
            owners = vec![0];
            continue;
        }
        let Some(message) = messages.last_mut() else {
            panic!("field before any message: `{line}`")
        };
        owners.truncate(depth);
        // Fields of the next depth, if any follow, belong to the struct that this line names.
        if let Some(name) = parse_indented_line(line, message, &owners) {
            owners.push(find_or_add_struct(message, name));
        }
    }
    messages
}

/// Reads `struct NAME`, or else adds a field to the last of `owners`. Returns the name of the struct that the
/// line declares or has as its type, if any.
fn parse_indented_line(line: &str, message: &mut MessageSchema, owners: &[usize]) -> Option<String> {
    let words: Vec<&str> = line.split_whitespace().collect();
    if let ["struct", name, ..] = words[..] {
        return Some(name.to_string());
    }
    let field = parse_field(line);
    let name = struct_name(&field.kind).map(String::from);
    let Some(&owner) = owners.last() else {
        panic!("bad indentation: `{line}`")
    };
    message.structs[owner].fields.push(field);
    name
}

/// Returns the index of the struct in `message.structs`.
fn find_or_add_struct(message: &mut MessageSchema, name: String) -> usize {
    if let Some(index) = message.structs.iter().position(|known| known.name == name) {
        return index;
    }
    message.structs.push(Struct {
        name,
        fields: Vec::new(),
    });
    message.structs.len() - 1
}
