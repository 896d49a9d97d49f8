//! Loads YAML in which a map may repeat a key. As in the agent, the last one counts.
//!
//! Nothing that guards the port may be lost in this way, so `httpServer` and its keys must not be repeated.

use yaml_rust2::parser::{MarkedEventReceiver, Parser};
use yaml_rust2::scanner::{Marker, TScalarStyle};
use yaml_rust2::yaml::Hash;
use yaml_rust2::{Event, Yaml, YamlLoader};

use super::AgentError;

const HTTP_SERVER: &str = "httpServer";

/// Returns the documents of `text`, and adds the place of each repeated key to `repeated`.
pub(super) fn load(text: &str, repeated: &mut Vec<String>) -> Result<Vec<Yaml>, AgentError> {
    let mut lists = MapsAsLists::default();
    if let Err(error) = Parser::new(text.chars()).load(&mut lists, true) {
        let line = error.marker().line();
        return Err(AgentError::Syntax(format!("line {line}: {}", error.info())));
    }
    let documents = lists.0.documents().iter();
    documents
        .map(|document| with_maps(document, "", repeated))
        .collect()
}

/// The library's loader refuses a repeated key, so it is handed lists alone. The first item of each says
/// whether it is a map: `{a: [b]}` becomes `[true, a, [false, b]]`.
#[derive(Default)]
struct MapsAsLists(YamlLoader);

impl MarkedEventReceiver for MapsAsLists {
    fn on_event(&mut self, event: Event, place: Marker) {
        let is_map = matches!(event, Event::MappingStart(..));
        match event {
            Event::MappingStart(anchor, tag) | Event::SequenceStart(anchor, tag) => {
                self.0.on_event(Event::SequenceStart(anchor, tag), place);
                let (no_anchor, no_tag) = (0, None);
                let first = Event::Scalar(is_map.to_string(), TScalarStyle::Plain, no_anchor, no_tag);
                self.0.on_event(first, place);
            }
            Event::MappingEnd => self.0.on_event(Event::SequenceEnd, place),
            other => self.0.on_event(other, place),
        }
    }
}

/// Undoes [`MapsAsLists`]. `path` is the place of `node`, with a dot after each part.
fn with_maps(node: &Yaml, path: &str, repeated: &mut Vec<String>) -> Result<Yaml, AgentError> {
    let Some((is_map, items)) = node.as_vec().and_then(|items| items.split_first()) else {
        return Ok(node.clone());
    };
    if *is_map == Yaml::Boolean(false) {
        let mut list = Vec::new();
        for (index, item) in items.iter().enumerate() {
            list.push(with_maps(item, &format!("{path}{}.", index + 1), repeated)?);
        }
        return Ok(Yaml::Array(list));
    }
    let mut map = Hash::new();
    // The items are keys and values in turn.
    for (key, value) in items.iter().step_by(2).zip(items.iter().skip(1).step_by(2)) {
        let name = key.as_str().unwrap_or("?");
        let place = format!("{path}{name}");
        let value = with_maps(value, &format!("{place}."), repeated)?;
        let earlier_value = map.insert(key.clone(), value);
        if earlier_value.is_none() {
            continue;
        }
        let problem = if place.split('.').any(|part| part == HTTP_SERVER) {
            "or one of its keys is repeated"
        } else if name == "<<" {
            // This key merges other maps into this one, and the map that is lost may hold `httpServer`.
            "may be hidden by the repeated key <<"
        } else {
            repeated.push(place);
            continue;
        };
        return Err(AgentError::Setting {
            setting: HTTP_SERVER.to_owned(),
            problem: problem.to_owned(),
        });
    }
    Ok(Yaml::Hash(map))
}
