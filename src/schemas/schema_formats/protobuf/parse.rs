//! Reads the text of a .proto file into a tree, and leaves what its names mean to `link`. Pure.
//!
//! Each part of the file, and the file itself, is an `Item`. A `take_` method consumes the next token only if
//! it is the given one, and says whether it did.
//!
//! Schemas come from clients, so their nesting is bounded, and each part of the tree costs steps of a
//! `Budget`. That bounds the memory of the tree.

use std::mem::replace;

use super::super::{Budget, Outcome, SchemaError, check_depth, invalid};
use super::features::EDITIONS;
use super::lexer::{Lexer, Token, integer, is_identifier, unescape};
use super::{
    DEPTH_MAX, EXTENDEE, FIELD_NUMBER_MAX, FIELD_TYPE, ITEM_STEPS, Item, Kind, Literal, Setting, TYPES,
    entry_name,
};

/// What a word, a literal and an option cost of the budget. An option costs one more step for each part of
/// its name.
const WORD_STEPS: usize = 2;
const LITERAL_STEPS: usize = 2;
const SETTING_STEPS: usize = ITEM_STEPS / 2;
/// Each field of an `extend` block gets a copy of the extended message's name, and pays for its length.
const COPIED_BYTES_PER_STEP: usize = 4;
/// The bound on the nesting within the value of an option. The blocks around the option count too.
const LITERAL_DEPTH_MAX: usize = 4 * DEPTH_MAX;

pub(super) fn parse(text: &str, budget: &mut Budget) -> Outcome<Item> {
    let mut lexer = Lexer::new(text);
    let mut parser = Parser {
        token: lexer.next(),
        lexer,
        budget,
        depth: 0,
        edition: None,
    };
    // The label of a file is its syntax or its edition.
    let mut file = Item {
        label: "proto2",
        ..Item::default()
    };
    if parser.take_keyword("edition") {
        parser.expect(b'=')?;
        let edition = parser.text()?;
        parser.edition = EDITIONS
            .iter()
            .map(|(name, _)| *name)
            .find(|name| *name == edition);
        file.label = parser
            .edition
            .ok_or_else(|| parser.expected("the edition 2023 or 2024"))?;
        parser.expect(b';')?;
    } else if parser.take_keyword("syntax") {
        parser.expect(b'=')?;
        let syntax = parser.text()?;
        let known = ["proto2", "proto3"].into_iter().find(|known| *known == syntax);
        file.label = known.ok_or_else(|| parser.expected("proto2 or proto3"))?;
        parser.expect(b';')?;
    }
    while parser.token != Token::End {
        parser.statement(&mut file)?;
    }
    Ok(file)
}

struct Parser<'a> {
    lexer: Lexer<'a>,
    token: Token<'a>,
    budget: &'a mut Budget,
    depth: usize,
    edition: Option<&'static str>,
}

impl<'a> Parser<'a> {
    fn advance(&mut self) -> Token<'a> {
        replace(&mut self.token, self.lexer.next())
    }

    fn expected(&self, what: &str) -> SchemaError {
        invalid(format!(
            "Syntax error in line {}: expected {what}",
            self.lexer.line()
        ))
    }

    fn take(&mut self, token: Token<'_>) -> bool {
        let is_next = self.token == token;
        if is_next {
            self.advance();
        }
        is_next
    }

    fn take_sign(&mut self, sign: u8) -> bool {
        self.take(Token::Sign(sign))
    }

    fn take_keyword(&mut self, word: &str) -> bool {
        self.take(Token::Word(word))
    }

    /// Takes one of these words as the label of an item. The label is empty if none of them comes next.
    fn take_label(&mut self, labels: &[&'static str]) -> &'static str {
        for label in labels {
            if self.take_keyword(label) {
                return label;
            }
        }
        ""
    }

    /// Takes `export` or `local` if a message or an enum follows.
    fn take_visibility(&mut self) -> &'static str {
        if self.edition >= Some("2024")
            && matches!(self.lexer.clone().next(), Token::Word("message" | "enum"))
        {
            self.take_label(&["export", "local"])
        } else {
            ""
        }
    }

    fn expect(&mut self, sign: u8) -> Outcome<()> {
        if self.take_sign(sign) {
            Ok(())
        } else {
            Err(self.expected(&format!("'{}'", char::from(sign))))
        }
    }

    fn word(&mut self) -> Outcome<&'a str> {
        let Token::Word(word) = self.token else {
            return Err(self.expected("a name or a number"));
        };
        self.budget.spend(WORD_STEPS)?;
        self.advance();
        Ok(word)
    }

    /// A name whose dots may have spaces around them.
    fn name(&mut self) -> Outcome<String> {
        let mut name = self.word()?.to_owned();
        while matches!(self.token, Token::Word(next) if next.starts_with('.') || name.ends_with('.')) {
            name.push_str(self.word()?);
        }
        let is_valid = name
            .strip_prefix('.')
            .unwrap_or(&name)
            .split('.')
            .all(is_identifier);
        if is_valid {
            Ok(name)
        } else {
            Err(self.expected("a name"))
        }
    }

    fn number(&mut self) -> Outcome<i32> {
        let sign = if self.take_sign(b'-') { -1 } else { 1 };
        let number = integer(self.word()?).and_then(|number| i32::try_from(sign * number).ok());
        number.ok_or_else(|| self.expected("a number of 32 bits"))
    }

    fn text(&mut self) -> Outcome<String> {
        let Token::Text(_) = self.token else {
            return Err(self.expected("a string"));
        };
        utf8(self.literal()?).ok_or_else(|| self.expected("a string"))
    }

    fn item(&mut self, kind: Kind, name: impl Into<String>) -> Outcome<Item> {
        self.budget.spend(ITEM_STEPS)?;
        Ok(Item::new(kind, name))
    }

    /// Reads statements up to the closing brace.
    fn block(&mut self, mut statement: impl FnMut(&mut Self) -> Outcome<()>) -> Outcome<()> {
        self.expect(b'{')?;
        self.depth += 1;
        check_depth(self.depth, DEPTH_MAX)?;
        while !self.take_sign(b'}') {
            if !self.take_sign(b';') {
                statement(self)?;
            }
        }
        self.depth -= 1;
        Ok(())
    }

    fn statement(&mut self, parent: &mut Item) -> Outcome<()> {
        use Kind::{Enum, File, Message, Service};
        if parent.kind == File && self.take_sign(b';') {
            return Ok(());
        }
        let visibility = if parent.kind == Enum {
            ""
        } else {
            self.take_visibility()
        };
        let word = match self.token {
            Token::Word(word) => word,
            _ => "",
        };
        let kind = match (parent.kind, word) {
            (File | Message, "message") => Message,
            (File | Message, "enum") => Enum,
            (File, "service") => Service,
            (Message, "oneof") => Kind::Oneof,
            (File | Message, "extend") => Kind::Extension,
            (Service, "rpc") => Kind::Method,
            (_, "option")
            | (File, "package" | "import")
            | (Message | Enum, "reserved")
            | (Message, "extensions") => {
                self.advance();
                self.simple_statement(word, parent)?;
                return self.expect(b';');
            }
            (Message | Enum, _) => {
                let kind = if parent.kind == Enum {
                    Kind::EnumValue
                } else {
                    Kind::Field
                };
                let field = self.field(kind, &mut parent.items)?;
                parent.items.push(field);
                return Ok(());
            }
            _ => return Err(self.expected("a declaration")),
        };
        self.advance();
        self.declaration(kind, visibility, parent)
    }

    /// Reads the name and the body that follow a keyword such as `message`.
    fn declaration(&mut self, kind: Kind, label: &'static str, parent: &mut Item) -> Outcome<()> {
        let name = self.name()?;
        let mut item = Item {
            label,
            is_spelled_out: true,
            ..self.item(kind, name)?
        };
        match kind {
            // An `extend` block is no item of its own. Each of its fields notes the extended message.
            Kind::Extension => {
                return self.block(|parser| {
                    let mut field = parser.field(kind, &mut parent.items)?;
                    parser.budget.spend(item.name.len() / COPIED_BYTES_PER_STEP)?;
                    field.types[EXTENDEE].written.clone_from(&item.name);
                    parent.items.push(field);
                    Ok(())
                });
            }
            Kind::Oneof => self.block(|parser| {
                if parser.token == Token::Word("option") {
                    return parser.statement(&mut item);
                }
                item.items.push(parser.field(Kind::Field, &mut parent.items)?);
                Ok(())
            })?,
            Kind::Method => self.method(&mut item)?,
            _ => self.block(|parser| parser.statement(&mut item))?,
        }
        parent.items.push(item);
        Ok(())
    }

    /// Reads a statement that has no block, from after its `keyword` up to its semicolon.
    fn simple_statement(&mut self, keyword: &str, parent: &mut Item) -> Outcome<()> {
        match keyword {
            "option" => parent.options.push(self.setting()?),
            "package" if parent.name.is_empty() => parent.name = self.name()?,
            "package" => return Err(self.expected("only one package")),
            "import" => {
                let other = if self.edition >= Some("2024") {
                    "option"
                } else {
                    "weak"
                };
                let label = self.take_label(&["public", other]);
                let name = self.text()?;
                parent.items.push(Item {
                    label,
                    ..self.item(Kind::Import, name)?
                });
            }
            "reserved" => self.ranges(Kind::ReservedRange, parent)?,
            _ => self.ranges(Kind::ExtensionRange, parent)?,
        }
        Ok(())
    }

    /// Reads the list after `reserved` or `extensions`, such as `2, 9 to 11`. `reserved` may list names too.
    fn ranges(&mut self, kind: Kind, parent: &mut Item) -> Outcome<()> {
        loop {
            let mut item = self.item(kind, "")?;
            if kind == Kind::ReservedRange && matches!(self.token, Token::Text(_)) {
                (item.kind, item.name) = (Kind::ReservedName, self.text()?);
            } else if kind == Kind::ReservedRange
                && self.edition.is_some()
                && matches!(self.token, Token::Word(word) if is_identifier(word))
            {
                (item.kind, item.name) = (Kind::ReservedName, self.word()?.to_owned());
            } else {
                item.number = self.number()?;
                item.last = item.number;
                if self.take_keyword("to") {
                    item.last = match (self.take_keyword("max"), parent.kind) {
                        (true, Kind::Enum) => i32::MAX,
                        (true, _) => FIELD_NUMBER_MAX,
                        (false, _) => self.number()?,
                    };
                }
            }
            if kind == Kind::ExtensionRange {
                self.bracketed_options(&mut item)?;
            }
            parent.items.push(item);
            if !self.take_sign(b',') {
                return Ok(());
            }
        }
    }

    /// Reads `(Request) returns (stream Response)` into the two `types`, and then a `;` or a block.
    fn method(&mut self, method: &mut Item) -> Outcome<()> {
        for (place, name) in method.types.iter_mut().enumerate() {
            let is_output = place == 1;
            if is_output && !self.take_keyword("returns") {
                return Err(self.expected("'returns'"));
            }
            self.expect(b'(')?;
            name.is_stream = self.take_keyword("stream");
            name.written = self.name()?;
            self.expect(b')')?;
        }
        if self.take_sign(b';') {
            Ok(())
        } else {
            self.block(|parser| parser.statement(method))
        }
    }

    /// Reads a built-in type, or else a name. Of `TYPES`, "message" and "enum" occur only in descriptors.
    fn field_type(&mut self, field: &mut Item) -> Outcome<()> {
        let name = self.name()?;
        match TYPES
            .into_iter()
            .find(|ty| *ty == name && !matches!(*ty, "message" | "enum"))
        {
            Some(ty) => field.ty = ty,
            None => field.types[FIELD_TYPE].written = name,
        }
        Ok(())
    }

    /// Reads a field, an extension or the value of an enum. A map or a group also defines a message, which is
    /// added to `siblings`.
    fn field(&mut self, kind: Kind, siblings: &mut Vec<Item>) -> Outcome<Item> {
        let (mut field, mut entry) = (self.item(kind, "")?, None);
        if kind != Kind::EnumValue {
            field.label = self.take_label(&["optional", "required", "repeated"]);
            self.field_type(&mut field)?;
        }
        if field.types[FIELD_TYPE].written == "map" && field.label.is_empty() && self.take_sign(b'<') {
            entry = Some(self.map_entry()?);
        }
        field.name = self.word()?.to_owned();
        self.expect(b'=')?;
        field.number = self.number()?;
        self.bracketed_options(&mut field)?;
        if field.ty == "group" {
            // `group Result = 1 { ... }` defines a message `Result` and a field `result`. No `;` follows.
            let mut group = self.item(Kind::Message, &field.name)?;
            self.block(|parser| parser.statement(&mut group))?;
            field.types[FIELD_TYPE].written.clone_from(&field.name);
            field.name.make_ascii_lowercase();
            siblings.push(group);
            return Ok(field);
        }
        if let Some(mut entry) = entry {
            // A map is a repeated field whose type is the entry.
            entry.name = entry_name(&field.name);
            field.label = "repeated";
            field.types[FIELD_TYPE].written.clone_from(&entry.name);
            // As in protoc's descriptors, the key and the value get the features of the map.
            for part in &mut entry.items {
                part.options
                    .extend(field.options.iter().filter(|option| option.is_feature()).cloned());
            }
            siblings.push(entry);
        }
        self.expect(b';')?;
        Ok(field)
    }

    /// Reads the `K, V>` of `map<K, V>`. Returns a message with the fields `key` and `value`, and no name
    /// yet.
    fn map_entry(&mut self) -> Outcome<Item> {
        let mut entry = self.item(Kind::Message, "")?;
        for (name, number, end) in [("key", 1, b','), ("value", 2, b'>')] {
            let mut field = Item {
                number,
                ..self.item(Kind::Field, name)?
            };
            self.field_type(&mut field)?;
            self.expect(end)?;
            entry.items.push(field);
        }
        let (path, value) = (vec!["map_entry".to_owned()], Literal::Word("true".to_owned()));
        entry.options.push(Setting {
            path,
            value,
            is_source_only: false,
        });
        Ok(entry)
    }

    fn bracketed_options(&mut self, item: &mut Item) -> Outcome<()> {
        if !self.take_sign(b'[') {
            return Ok(());
        }
        let is_field = matches!(item.kind, Kind::Field | Kind::Extension);
        loop {
            let setting = self.setting()?;
            if is_field && setting.path == ["default"] {
                item.default = Some(setting.value);
            } else if is_field && setting.path == ["json_name"] {
                item.json_name = Some(utf8(setting.value).ok_or_else(|| self.expected("a string"))?);
            } else {
                item.options.push(setting);
            }
            if !self.take_sign(b',') {
                return self.expect(b']');
            }
        }
    }

    /// Reads an option, such as `(my.extension).field = 1`.
    fn setting(&mut self) -> Outcome<Setting> {
        let mut path = Vec::new();
        while path.is_empty() || !self.take_sign(b'=') {
            if self.take_sign(b'(') {
                path.push(format!("({})", self.name()?));
                self.expect(b')')?;
            } else {
                let parts = self.word()?.split('.').filter(|part| !part.is_empty());
                // One part beyond the bound is enough to fail the check below.
                for part in parts.take(DEPTH_MAX + 1) {
                    if !is_identifier(part) {
                        return Err(self.expected("a name"));
                    }
                    path.push(part.to_owned());
                }
            }
            check_depth(path.len(), DEPTH_MAX)?;
        }
        self.budget.spend(SETTING_STEPS + path.len())?;
        Ok(Setting {
            path,
            value: self.literal()?,
            is_source_only: false,
        })
    }

    fn literal(&mut self) -> Outcome<Literal> {
        self.budget.spend(LITERAL_STEPS)?;
        self.depth += 1;
        check_depth(self.depth, LITERAL_DEPTH_MAX)?;
        let literal = if let Token::Text(_) = self.token {
            let mut bytes = Vec::new();
            while let Token::Text(text) = self.token {
                bytes.extend(unescape(text).ok_or_else(|| self.expected("a valid escape"))?);
                self.advance();
            }
            Literal::Bytes(bytes)
        } else if self.take_sign(b'[') {
            let mut items = Vec::new();
            while !self.take_sign(b']') {
                items.push(self.literal()?);
                self.take_sign(b',');
            }
            Literal::List(items)
        } else if self.take_sign(b'{') {
            self.message_literal(b'}')?
        } else if self.take_sign(b'<') {
            self.message_literal(b'>')?
        } else {
            let sign = if self.take_sign(b'-') { "-" } else { "" };
            self.take_sign(b'+');
            Literal::Word([sign, self.word()?].concat())
        };
        self.depth -= 1;
        Ok(literal)
    }

    /// Reads an option's value such as `{ a: 1, [my.extension]: 2 }`, from after its opening sign up to
    /// `end`.
    fn message_literal(&mut self, end: u8) -> Outcome<Literal> {
        let mut members = Vec::new();
        while !self.take_sign(end) {
            let name = if self.take_sign(b'[') {
                let mut name = self.name()?;
                // The type of an Any is a URL.
                while self.take_sign(b'/') {
                    name.extend(["/", &self.name()?]);
                }
                self.expect(b']')?;
                format!("[{name}]")
            } else {
                self.word()?.to_owned()
            };
            self.take_sign(b':');
            members.push((name, self.literal()?));
            if !self.take_sign(b',') {
                self.take_sign(b';');
            }
        }
        Ok(Literal::Message(members))
    }
}

fn utf8(literal: Literal) -> Option<String> {
    if let Literal::Bytes(bytes) = literal {
        String::from_utf8(bytes).ok()
    } else {
        None
    }
}
