//! The form above the list of records.

use maud::{Html, html};

use super::choice::{FORMATS, PARTITIONS_MAX, block_name, formats_of};
use crate::link::Link;
use crate::pages::topics::subject::NamedTopic;
use crate::view::forms;
use crate::visit::Visit;
use kavka_tools::records::Format;

const ORIGINS: [(&str, &str); 4] = [
    ("newest", "Newest"),
    ("beginning", "Beginning"),
    ("offset", "An offset"),
    ("time", "A time"),
];
const ISOLATIONS: [(&str, &str); 2] = [("all", "All records"), ("committed", "Committed only")];

pub(super) fn controls(visit: &Visit, topic: &NamedTopic<'_>) -> Html {
    let select = |label, name: &str, options: &[(&str, &str)]| {
        forms::field(label, None, forms::select(name, options, visit.query.text(name)))
    };
    // A parameter such as `header` may be repeated in the URL. Each of its values gets an input of its own,
    // and a parameter without a value gets an empty one.
    let input = |label, name: &str, example: &str| {
        let mut values = Vec::from_iter(visit.query.all(name).filter(|value| !value.is_empty()));
        if values.is_empty() {
            values.push("");
        }
        html! {
            @for value in values {
                (forms::field(label, None, html! {
                    input type=(if name == "q" { "search" } else { "text" }) name=(name) value=(value)
                        placeholder=(example) autocomplete="off" spellcheck="false";
                }))
            }
        }
    };
    let names = partition_names(topic.metadata.partitions.len(), visit.query.text("partition"));
    let mut partition_options = vec![("", "All")];
    partition_options.extend(names.iter().map(|name| (name.as_str(), name.as_str())));
    html! {
        form.finder role="search" action=(Link::to("records")) {
            input type="hidden" name="topic" value=(topic.name);
            .controls.wanted {
                (input("Text", "q", "In key, value or headers"))
                (input("Key", "key", "The whole key"))
                (input("Header", "header", "name=value"))
                (input("Field of the value", "field", "path.to.field=value"))
            }
            .controls {
                (select("Partition", "partition", &partition_options))
                (select("Start at", "from", &ORIGINS))
                (input("Offset or time (UTC)", "at", ""))
                (input("Until (UTC)", "until", "2026-01-31 14:30"))
                (select("Transactions", "isolation", &ISOLATIONS))
                (format_fields(visit))
                button.primary { "Show" }
            }
        }
    }
}

/// A topic with too many partitions for one page also offers blocks, such as `0-499`. A choice that the
/// address holds and the list lacks is offered too, so that the form keeps it.
fn partition_names(count: usize, chosen: Option<&str>) -> Vec<String> {
    let mut names = Vec::new();
    if count > PARTITIONS_MAX {
        for first in (0..count).step_by(PARTITIONS_MAX) {
            names.push(block_name(&(first..count.min(first + PARTITIONS_MAX))));
        }
    }
    names.extend((0..count).map(|index| index.to_string()));
    if let Some(chosen) = chosen
        && !names.iter().any(|name| name == chosen)
    {
        names.push(chosen.to_owned());
    }
    names
}

/// The two menus of formats. `FORMATS` holds the names of their parameters in the URL.
pub(super) fn format_fields(visit: &Visit) -> Html {
    let options = Format::ALL.map(|(_, name, label)| (name, label));
    let fields = ["Key format", "Value format"].into_iter().zip(FORMATS);
    html! {
        @for ((label, name), format) in fields.zip(formats_of(&visit.query)) {
            (forms::field(label, None, forms::select(name, &options, Some(format.name()))))
        }
    }
}
