//! A schema as indented text, and what differs between two. Pure.

use maud::{Html, html};

use super::diff::{self, LineFate};
use crate::pages::records::payload::{indented, spelled_out};
use kavka_registry::client::SchemaText;
use kavka_schema_formats::SCHEMA_BYTES_MAX;
use kavka_tools::records::json_text;

/// The text of a schema, indented if it is JSON. Returns `None` if it is too long for a page. kavka's own
/// registry accepts no such schema, but another one may.
pub(super) fn readable(schema: &SchemaText) -> Option<String> {
    let text = schema.text.as_str();
    if text.len() > SCHEMA_BYTES_MAX {
        return None;
    }
    if json_text::check(text).is_ok() {
        let json = indented(text);
        if json.len() <= SCHEMA_BYTES_MAX {
            return Some(json);
        }
    }
    Some(text.replace("\r\n", "\n"))
}

pub(super) fn reference_lines(schema: &SchemaText) -> String {
    String::from_iter(
        schema
            .references()
            .iter()
            .map(|reference| reference.to_string() + "\n"),
    )
}

/// Shows the schema's text. `spelled_out` writes its invisible characters as escapes.
pub(super) fn whole(schema: &SchemaText) -> Html {
    match readable(schema) {
        Some(text) => html! { pre { (spelled_out(text.as_bytes())) } },
        None => {
            html! { p.muted { "This schema is too long for a page." } }
        }
    }
}

/// The type and the references are compared too, as the first lines.
pub(super) fn difference(old: &SchemaText, new: &SchemaText) -> Html {
    let compared = |schema: &SchemaText| {
        let text = readable(schema)?;
        Some(format!(
            "{}\n{}{text}",
            schema.type_name(),
            reference_lines(schema)
        ))
    };
    let (old_text, new_text) = (compared(old), compared(new));
    let lines = match (&old_text, &new_text) {
        (Some(old), Some(new)) => diff::lines(old, new),
        _ => None,
    };
    let Some(lines) = lines else {
        return html! { p.muted { "These schemas are too long, or differ too much, for a page." } };
    };
    // `Skipped` stands for a run of equal lines that are far from any change.
    if lines.iter().all(|(fate, _)| *fate == LineFate::Skipped) {
        return html! { p.muted { "The types, the references and the texts are the same." } };
    }
    html! {
        pre.diff {
            @for (fate, line) in &lines {
                @let shown = spelled_out(line.as_bytes());
                @match fate {
                    LineFate::Kept => span { "  " (shown) "\n" },
                    LineFate::Removed => del.bad { "- " (shown) "\n" },
                    LineFate::Added => ins.good { "+ " (shown) "\n" },
                    LineFate::Skipped => span.muted { "  …\n" },
                }
            }
        }
    }
}
