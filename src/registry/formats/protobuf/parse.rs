//! Reads the text of a .proto file into a tree, and leaves what its names mean to `link`. Pure.

use std::mem::replace;

use super::super::{Budget, Outcome, SchemaError, check_depth, invalid};
use super::lexer::{Lexer, Token, integer, is_identifier, unescape};
use super::{
    DEPTH_MAX, FIELD_NUMBER_MAX, ITEM_STEPS, Item, Kind, LABELS, Literal, Setting, TYPES, entry_name,
};

pub(super) fn parse(text: &str, budget: &mut Budget) -> Outcome<Item> {
    let mut lexer = Lexer::new(text);
    let mut parser = Parser {
        token: lexer.next(),
        lexer,
        budget,
        depth: 0,
    };
    let mut file = Item {
        label: "proto2",
        ..Item::default()
    };
    if parser.token == Token::Word("edition") {
        return Err(invalid(
            "Editions are not supported. Use the syntax proto2 or proto3",
        ));
    } else if parser.keyword("syntax") {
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
        self.token == token && self.advance() == token
    }

    fn sign(&mut self, sign: u8) -> bool {
        self.take(Token::Sign(sign))
    }

    fn keyword(&mut self, word: &str) -> bool {
        self.take(Token::Word(word))
    }

    fn expect(&mut self, sign: u8) -> Outcome<()> {
        if self.sign(sign) {
            Ok(())
        } else {
            Err(self.expected(&format!("'{}'", char::from(sign))))
        }
    }

    fn word(&mut self) -> Outcome<&'a str> {
        let Token::Word(word) = self.token else {
            return Err(self.expected("a name or a number"));
        };
        self.budget.spend(2)?;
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
        let sign = if self.sign(b'-') { -1 } else { 1 };
        let number = integer(self.word()?).and_then(|number| i32::try_from(sign * number).ok());
        number.ok_or_else(|| self.expected("a number of 32 bits"))
    }

    fn text(&mut self) -> Outcome<String> {
        let literal = matches!(self.token, Token::Text(_))
            .then(|| self.literal())
            .transpose()?;
        literal.and_then(utf8).ok_or_else(|| self.expected("a string"))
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
        while !self.sign(b'}') {
            if !self.sign(b';') {
                statement(self)?;
            }
        }
        self.depth -= 1;
        Ok(())
    }

    fn statement(&mut self, parent: &mut Item) -> Outcome<()> {
        use Kind::{Enum, File, Message, Service};
        let word = if let Token::Word(word) = self.token {
            word
        } else {
            ""
        };
        let kind = match (parent.kind, word) {
            (File, "") if self.sign(b';') => return Ok(()),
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
                self.line(word, parent)?;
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
        let name = self.name()?;
        let mut item = Item {
            is_spelled_out: true,
            ..self.item(kind, name)?
        };
        match kind {
            Kind::Extension => {
                return self.block(|own| {
                    let mut field = own.field(kind, &mut parent.items)?;
                    own.budget.spend(item.name.len() / 4)?;
                    field.types[1].written.clone_from(&item.name);
                    parent.items.push(field);
                    Ok(())
                });
            }
            Kind::Oneof => self.block(|own| {
                if own.token == Token::Word("option") {
                    return own.statement(&mut item);
                }
                item.items.push(own.field(Kind::Field, &mut parent.items)?);
                Ok(())
            })?,
            Kind::Method => self.method(&mut item)?,
            _ => self.block(|own| own.statement(&mut item))?,
        }
        parent.items.push(item);
        Ok(())
    }

    /// A statement that has no block.
    fn line(&mut self, keyword: &str, parent: &mut Item) -> Outcome<()> {
        match keyword {
            "option" => parent.options.push(self.setting()?),
            "package" if parent.name.is_empty() => parent.name = self.name()?,
            "package" => return Err(self.expected("only one package")),
            "import" => {
                let label = ["public", "weak"]
                    .into_iter()
                    .find(|word| self.keyword(word))
                    .unwrap_or("");
                let name = self.text()?;
                parent.items.push(Item {
                    label,
                    ..self.item(Kind::Import, name)?
                });
            }
            _ => loop {
                let kind = if keyword == "reserved" {
                    Kind::ReservedRange
                } else {
                    Kind::ExtensionRange
                };
                let mut item = self.item(kind, "")?;
                if kind == Kind::ReservedRange && matches!(self.token, Token::Text(_)) {
                    (item.kind, item.name) = (Kind::ReservedName, self.text()?);
                } else {
                    item.number = self.number()?;
                    item.last = match self.keyword("to") {
                        false => item.number,
                        true if !self.keyword("max") => self.number()?,
                        true if parent.kind == Kind::Enum => i32::MAX,
                        true => FIELD_NUMBER_MAX,
                    };
                }
                if kind == Kind::ExtensionRange {
                    self.bracketed_options(&mut item)?;
                }
                parent.items.push(item);
                if !self.sign(b',') {
                    break;
                }
            },
        }
        Ok(())
    }

    fn method(&mut self, method: &mut Item) -> Outcome<()> {
        for (place, name) in method.types.iter_mut().enumerate() {
            if place == 1 && !self.keyword("returns") {
                return Err(self.expected("'returns'"));
            }
            self.expect(b'(')?;
            name.is_stream = self.keyword("stream");
            name.written = self.name()?;
            self.expect(b')')?;
        }
        if self.sign(b';') {
            Ok(())
        } else {
            self.block(|own| own.statement(method))
        }
    }

    fn field_type(&mut self, field: &mut Item) -> Outcome<()> {
        let name = self.name()?;
        match TYPES
            .into_iter()
            .find(|of| *of == name && !matches!(*of, "message" | "enum"))
        {
            Some(of) => field.of = of,
            None => field.types[0].written = name,
        }
        Ok(())
    }

    /// A map or a group also defines a message, which is added to `siblings`.
    fn field(&mut self, kind: Kind, siblings: &mut Vec<Item>) -> Outcome<Item> {
        let (mut field, mut entry) = (self.item(kind, "")?, None);
        if kind != Kind::EnumValue {
            field.label = LABELS.into_iter().find(|label| self.keyword(label)).unwrap_or("");
            self.field_type(&mut field)?;
        }
        if field.types[0].written == "map" && field.label.is_empty() && self.sign(b'<') {
            entry = Some(self.map_entry()?);
        }
        field.name = self.word()?.to_owned();
        self.expect(b'=')?;
        field.number = self.number()?;
        self.bracketed_options(&mut field)?;
        if field.of == "group" {
            let mut group = self.item(Kind::Message, &field.name)?;
            self.block(|own| own.statement(&mut group))?;
            field.types[0].written.clone_from(&field.name);
            field.name.make_ascii_lowercase();
            siblings.push(group);
            return Ok(field);
        } else if let Some(mut entry) = entry {
            entry.name = entry_name(&field.name);
            field.label = "repeated";
            field.types[0].written.clone_from(&entry.name);
            siblings.push(entry);
        }
        self.expect(b';')?;
        Ok(field)
    }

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
        if !self.sign(b'[') {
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
            if !self.sign(b',') {
                return self.expect(b']');
            }
        }
    }

    fn setting(&mut self) -> Outcome<Setting> {
        let mut path = Vec::new();
        while path.is_empty() || !self.sign(b'=') {
            if self.sign(b'(') {
                path.push(format!("({})", self.name()?));
                self.expect(b')')?;
            } else {
                for part in self
                    .word()?
                    .split('.')
                    .filter(|part| !part.is_empty())
                    .take(DEPTH_MAX + 1)
                {
                    path.push(
                        is_identifier(part)
                            .then(|| part.to_owned())
                            .ok_or_else(|| self.expected("a name"))?,
                    );
                }
            }
            check_depth(path.len(), DEPTH_MAX)?;
        }
        self.budget.spend(ITEM_STEPS / 2 + path.len())?;
        Ok(Setting {
            path,
            value: self.literal()?,
            is_source_only: false,
        })
    }

    fn literal(&mut self) -> Outcome<Literal> {
        self.budget.spend(2)?;
        self.depth += 1;
        check_depth(self.depth, 4 * DEPTH_MAX)?;
        let literal = if let Token::Text(_) = self.token {
            let mut bytes = Vec::new();
            while let Token::Text(text) = self.token {
                bytes.extend(unescape(text).ok_or_else(|| self.expected("a valid escape"))?);
                self.advance();
            }
            Literal::Bytes(bytes)
        } else if self.sign(b'[') {
            let mut items = Vec::new();
            while !self.sign(b']') {
                items.push(self.literal()?);
                self.sign(b',');
            }
            Literal::List(items)
        } else if self.sign(b'{') {
            self.message_literal(b'}')?
        } else if self.sign(b'<') {
            self.message_literal(b'>')?
        } else {
            let sign = if self.sign(b'-') { "-" } else { "" };
            self.sign(b'+');
            Literal::Word([sign, self.word()?].concat())
        };
        self.depth -= 1;
        Ok(literal)
    }

    fn message_literal(&mut self, end: u8) -> Outcome<Literal> {
        let mut members = Vec::new();
        while !self.sign(end) {
            let name = if self.sign(b'[') {
                let mut name = self.name()?;
                // The type of an Any is a URL.
                while self.sign(b'/') {
                    name.extend(["/", &self.name()?]);
                }
                self.expect(b']')?;
                format!("[{name}]")
            } else {
                self.word()?.to_owned()
            };
            self.sign(b':');
            members.push((name, self.literal()?));
            let _ = self.sign(b',') || self.sign(b';');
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
