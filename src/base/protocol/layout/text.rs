//! Shows the body of a request as JSON, for the request log. Pure.
//!
//! Every secret of the protocol is in a field of bytes or is the value of a config, so neither is ever shown.

use std::fmt::Write;

use super::{Field, Kind, LayoutWalk, LengthWidth, request, within};
use crate::java_text;

/// The text of a larger request is cut after about this many bytes.
const TEXT_BYTES_MAX: usize = 8 * 1024;
const STRING_BYTES_MAX: usize = 512;

/// Walks along the body by the request's layout, which lists its fields with their types and versions. Tagged
/// fields are left out. The text ends with `...` if it is cut, or if the body is malformed.
pub fn request_text(api_key: i16, version: i16, body: &[u8]) -> String {
    let mut text = String::new();
    let shown = request(api_key).and_then(|layout| {
        layout
            .begin_walk(version, body, None)
            .show_fields(layout.fields, &mut text)
    });
    if shown.is_none() {
        text.push_str("...");
    }
    text
}

/// Each `show_` method consumes its part of the body and appends it to `text`. It returns `None` to end the
/// walk, if the body is malformed or the text has passed `TEXT_BYTES_MAX`.
impl LayoutWalk<'_> {
    fn show_fields(&mut self, fields: &'static [Field], text: &mut String) -> Option<()> {
        let version = self.version;
        let is_present = |field: &&Field| field.tag.is_none() && within(field.versions, version);
        text.push('{');
        for (index, field) in fields.iter().filter(is_present).enumerate() {
            let (first, rest) = field.name.split_at_checked(1)?;
            let comma = if index > 0 { "," } else { "" };
            write!(text, "{comma}\"{}{rest}\":", first.to_lowercase()).ok()?;
            let nullable = within(field.nullable, version);
            // This is the value of a config, so it is skipped.
            if field.name == "Value" && matches!(field.kind, Kind::String) {
                self.value(field.kind, nullable).ok()?;
                text.push_str("\"[hidden]\"");
            } else {
                self.show_value(field.kind, nullable, text)?;
            }
        }
        if self.flexible {
            // With no known fields, this skips all tagged ones.
            self.tagged(&[]).ok()?;
        }
        text.push('}');
        Some(())
    }

    fn show_value(&mut self, kind: Kind, nullable: bool, text: &mut String) -> Option<()> {
        if text.len() > TEXT_BYTES_MAX {
            return None;
        }
        let shown = match kind {
            Kind::Bool => (self.take_array()? != [0]).to_string(),
            Kind::Int8 => i8::from_be_bytes(self.take_array()?).to_string(),
            Kind::Int16 => i16::from_be_bytes(self.take_array()?).to_string(),
            Kind::Int32 => i32::from_be_bytes(self.take_array()?).to_string(),
            Kind::Int64 => i64::from_be_bytes(self.take_array()?).to_string(),
            Kind::Float64 => f64::from_be_bytes(self.take_array()?).to_string(),
            Kind::Uuid => {
                let id = base64::Engine::encode(
                    &base64::prelude::BASE64_URL_SAFE_NO_PAD,
                    self.take_array::<16>()?,
                );
                format!("\"{id}\"")
            }
            Kind::Struct(fields) => return self.show_struct(fields, nullable, text),
            Kind::String | Kind::Bytes | Kind::Records | Kind::Array(_) => {
                return self.show_with_length(kind, nullable, text);
            }
        };
        text.push_str(&shown);
        Some(())
    }

    fn show_struct(&mut self, fields: &'static [Field], nullable: bool, text: &mut String) -> Option<()> {
        if nullable {
            // A nullable struct has a byte before it, which is negative for null.
            let marker = i8::from_be_bytes(self.take_array()?);
            if marker < 0 {
                text.push_str("null");
                return Some(());
            }
        }
        self.show_fields(fields, text)
    }

    /// Shows a value that begins with its length: an array, a string, or bytes.
    fn show_with_length(&mut self, kind: Kind, nullable: bool, text: &mut String) -> Option<()> {
        let width = match kind {
            Kind::String => LengthWidth::Int16,
            _ => LengthWidth::Int32,
        };
        let Some(length) = self.length(width, nullable).ok()? else {
            text.push_str("null");
            return Some(());
        };
        if let Kind::Array(element) = kind {
            return self.show_array(*element, length, text);
        }
        let bytes = self.take(length).ok()?;
        let shown = if matches!(kind, Kind::String) {
            let start = &bytes[..length.min(STRING_BYTES_MAX)];
            serde_json::Value::from(java_text::decode(start)).to_string()
        } else {
            format!("\"[{length} bytes]\"")
        };
        text.push_str(&shown);
        Some(())
    }

    fn show_array(&mut self, element: Kind, count: usize, text: &mut String) -> Option<()> {
        let nullable = false;
        text.push('[');
        for index in 0..count {
            if index > 0 {
                text.push(',');
            }
            self.show_value(element, nullable, text)?;
        }
        text.push(']');
        Some(())
    }

    fn take_array<const LENGTH: usize>(&mut self) -> Option<[u8; LENGTH]> {
        self.take(LENGTH).ok()?.try_into().ok()
    }
}

#[cfg(test)]
#[path = "text_test.rs"]
mod text_test;
