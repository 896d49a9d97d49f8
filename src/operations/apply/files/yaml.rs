//! Reads YAML into a tree whose nodes know their lines. Each scalar stays text, so that `007` and `true` can
//! be names. No mistake quotes a value, which may be a password in the wrong place.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use yaml_rust2::Event;
use yaml_rust2::parser::Parser;
use yaml_rust2::scanner::TScalarStyle;

use kavka_io::escapes::is_hidden;
use kavka_shell::client_keys::CURLY_QUOTES;

const DEPTH_MAX: usize = 16;
/// Aliases may add so much to a file, if each is written out. A node counts as its text and `NODE_BYTES`.
const ALIAS_BYTES_MAX: usize = 64 << 20;
/// No request takes a longer string.
const TEXT_BYTES_MAX: usize = i16::MAX as usize;
const NODE_BYTES: usize = 32;
const MERGE_KEY: &str = "<<";

#[derive(Debug, thiserror::Error)]
#[error("{line}: {cause}")]
pub(crate) struct Mistake {
    pub line: usize,
    pub cause: String,
}

pub(crate) type Reading<T = ()> = Result<T, Mistake>;

#[derive(Clone)]
pub(crate) struct Node {
    /// The value of a key has the line of that key.
    pub line: usize,
    value: Rc<Value>,
}

enum Value {
    Nothing,
    Text(String),
    List(Vec<Node>),
    Map(Vec<(String, Node)>),
}

fn refuse<T>(line: usize, cause: impl Into<String>) -> Reading<T> {
    let cause = cause.into();
    Err(Mistake { line, cause })
}

impl Node {
    pub fn refuse<T>(&self, cause: impl Into<String>) -> Reading<T> {
        refuse(self.line, cause)
    }

    pub fn text(&self) -> Reading<&str> {
        match &*self.value {
            Value::Text(text) => Ok(text),
            Value::Nothing => self.refuse("A value is missing."),
            _ => self.refuse("One value is expected here, not a list or keys."),
        }
    }

    pub fn list(&self) -> Reading<&[Node]> {
        match &*self.value {
            Value::List(items) => Ok(items),
            Value::Nothing => Ok(&[]),
            _ => self.refuse("A list is expected here, with a dash and a blank before each item."),
        }
    }

    /// Takes a list, or one value in its place.
    pub fn one_or_more(&self) -> Reading<&[Node]> {
        match &*self.value {
            Value::Text(_) | Value::Nothing => Ok(std::slice::from_ref(self)),
            _ => self.list(),
        }
    }

    pub fn entries(&self) -> Reading<&[(String, Node)]> {
        match &*self.value {
            Value::Map(entries) => Ok(entries),
            Value::Nothing => Ok(&[]),
            _ => self.refuse("Keys are expected here, each with a colon and a blank before its value."),
        }
    }

    /// The values by their keys, which must be among `known`.
    pub fn fields(&self, known: &[&'static str]) -> Reading<BTreeMap<&'static str, &Node>> {
        let mut fields = BTreeMap::new();
        for (key, node) in self.entries()? {
            let Some(key) = known.iter().find(|it| **it == key.as_str()) else {
                let subject = match known.iter().any(|it| it.starts_with("password")) {
                    true => "A key".to_owned(),
                    false => format!("The key {key:?}"),
                };
                return node.refuse(format!(
                    "{subject} is unknown. Here you can use {}.",
                    known.join(", ")
                ));
            };
            fields.insert(*key, node);
        }
        Ok(fields)
    }
}

/// Returns the documents that are not empty.
pub(crate) fn documents(text: &str) -> Reading<Vec<Node>> {
    // The parser would take a zero byte for the end of the file.
    let is_stray = |letter: char| letter.is_control() && !"\t\r".contains(letter);
    if let Some(index) = text.lines().position(|line| line.contains(is_stray)) {
        return refuse(index + 1, "The line has a control character.");
    }
    let mut builder = Builder {
        parser: Parser::new_from_str(text),
        text,
        anchors: BTreeMap::new(),
        bytes: 0,
    };
    let mut documents = Vec::new();
    loop {
        match builder.next()? {
            (Event::StreamEnd, _) => return Ok(documents),
            (Event::DocumentStart, _) => {
                let root = builder.node(0)?;
                documents.extend(root.filter(|it| !matches!(*it.value, Value::Nothing)));
            }
            _ => {}
        }
    }
}

struct Builder<'a> {
    parser: Parser<std::str::Chars<'a>>,
    text: &'a str,
    /// Each anchor's node, with what it adds to `bytes`.
    anchors: BTreeMap<usize, (Node, usize)>,
    bytes: usize,
}

impl Builder<'_> {
    fn next(&mut self) -> Reading<(Event, usize)> {
        let error = match self.parser.next_token() {
            Ok((event, marker)) => return Ok((event, marker.line())),
            Err(error) => error,
        };
        let line = error.marker().line();
        let words = self.text.lines().nth(line.saturating_sub(1)).unwrap_or_default();
        let advice = match words {
            _ if words.contains('\t') => " Indent with blanks, not with tabs.",
            _ if words.contains(CURLY_QUOTES) => " Replace the curly quotes by straight ones.",
            _ if words.contains('\u{a0}') => " Replace the no-break spaces by blanks.",
            _ if error.info().contains("alias") => " Put a lone * between quotes.",
            _ => "",
        };
        refuse(line, format!("This is not YAML: {}.{advice}", error.info()))
    }

    /// Returns `None` at the end of a list or a map.
    fn node(&mut self, depth: usize) -> Reading<Option<Node>> {
        let ((event, line), bytes_before) = (self.next()?, self.bytes);
        self.bytes += NODE_BYTES;
        let (value, anchor) = match event {
            _ if depth > DEPTH_MAX => return refuse(line, "The values are nested too deeply."),
            _ if self.bytes > ALIAS_BYTES_MAX + NODE_BYTES * self.text.len() => {
                return refuse(line, "The file is too large, with its aliases.");
            }
            Event::Scalar(text, style, anchor, None) => {
                self.bytes += text.len();
                (scalar(text, style, line)?, anchor)
            }
            Event::SequenceStart(anchor, None) => {
                let items = std::iter::from_fn(|| self.node(depth + 1).transpose());
                (Value::List(items.collect::<Reading<_>>()?), anchor)
            }
            Event::MappingStart(anchor, None) => (self.map(depth + 1)?, anchor),
            Event::Scalar(..) | Event::SequenceStart(..) | Event::MappingStart(..) => {
                return refuse(
                    line,
                    "Tags are not read. Put a value that begins with ! between quotes.",
                );
            }
            Event::Alias(anchor) => {
                let Some((node, bytes)) = self.anchors.get(&anchor) else {
                    return refuse(line, "The alias stands within its own anchor.");
                };
                self.bytes += bytes;
                return Ok(Some(node.clone()));
            }
            _ => return Ok(None),
        };
        let value = Rc::new(value);
        let node = Node { line, value };
        // The parser gives the number 0 to a node without an anchor.
        if anchor != 0 {
            self.anchors
                .insert(anchor, (node.clone(), self.bytes - bytes_before));
        }
        Ok(Some(node))
    }

    fn map(&mut self, depth: usize) -> Reading<Value> {
        let (mut entries, mut merged, mut keys) = (Vec::new(), Vec::new(), BTreeSet::new());
        while let Some(key) = self.node(depth)? {
            let (Ok(name), Some(mut node)) = (key.text(), self.node(depth)?) else {
                return key.refuse("A key must be text. Put null and ~ between quotes.");
            };
            node.line = key.line;
            if !keys.insert(name.to_owned()) {
                return key.refuse(format!("The key {name:?} is repeated."));
            }
            if name != MERGE_KEY {
                entries.push((name.to_owned(), node));
                continue;
            }
            for source in node.list().unwrap_or(std::slice::from_ref(&node)) {
                merged.extend_from_slice(source.entries()?);
            }
        }
        entries.extend(merged.into_iter().filter(|(name, _)| keys.insert(name.clone())));
        Ok(Value::Map(entries))
    }
}

fn scalar(text: String, style: TScalarStyle, line: usize) -> Reading<Value> {
    match text.as_str() {
        _ if text.len() > TEXT_BYTES_MAX => refuse(line, "The value is too long."),
        _ if style != TScalarStyle::Plain => Ok(Value::Text(text)),
        "" | "~" | "null" | "Null" | "NULL" => Ok(Value::Nothing),
        _ if text.contains(CURLY_QUOTES) => refuse(line, "Replace the curly quotes by straight ones."),
        _ if text.contains(|letter: char| is_hidden(letter) || (letter.is_whitespace() && letter != ' ')) => {
            refuse(
                line,
                "The line has an invisible character, such as a tab or a no-break space.",
            )
        }
        _ => Ok(Value::Text(text)),
    }
}
