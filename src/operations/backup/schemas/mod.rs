//! The document with the schemas of a backup. `reader` makes it, and `plan` puts it back into a registry.

mod plan;
mod reader;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub(crate) use plan::SchemaPlan;
pub(crate) use reader::SchemaReader;

use kavka_copying::completeness::{Judgement, Kind, Part};
use kavka_copying::{CopyResult, refuse};
use kavka_registry::client::SchemaText;
use kavka_registry::copying::{SubjectConfig, context_and_name};

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Schemas {
    subjects: BTreeMap<String, Subject>,
}

#[derive(Default, Serialize, Deserialize)]
struct Subject {
    is_shared: bool,
    /// The registry has refused to show it, so it is as it was last seen.
    is_outdated: bool,
    /// The registry neither lists nor shows it. It answers alike if the subject was deleted with its ACL.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    may_be_hidden: bool,
    config: SubjectConfig,
    versions: BTreeMap<u32, Version>,
}

#[derive(Serialize, Deserialize)]
struct Version {
    id: u32,
    is_deleted: bool,
    #[serde(flatten)]
    schema: SchemaText,
}

impl Subject {
    fn judge(&self, name: &str, judgement: &mut Judgement) {
        if self.is_outdated {
            let text = format!("The backup could not read the subject {name}, so it may lack versions.");
            judgement.add(Kind::Unseen, Part::Schemas, text);
        } else if self.may_be_hidden {
            let text = format!(
                "The subject {name} was deleted or is now hidden, so the backup has it as it was last seen."
            );
            judgement.add(Kind::MayBeHidden, Part::Schemas, text);
        }
    }
}

impl Schemas {
    pub fn judge(&self, judgement: &mut Judgement) {
        self.subjects
            .iter()
            .for_each(|(name, it)| it.judge(name, judgement));
    }

    /// Adds the versions of `newer`, and removes nothing. It fails if the registry has begun anew, so that an
    /// id or a version now means another schema.
    pub fn extended_by(mut self, newer: Self) -> CopyResult<Self> {
        let (mut texts, mut ids) = (BTreeMap::new(), BTreeMap::new());
        for (name, subject) in self.subjects.iter().chain(&newer.subjects) {
            for (number, Version { id, schema, .. }) in &subject.versions {
                let text = texts.insert((context_and_name(name).0, id), &schema.text);
                if text.is_some_and(|it| *it != schema.text)
                    || ids.insert((name, number), id).is_some_and(|it| it != id)
                {
                    refuse!(
                        "The registry has started over, so this checkpoint keeps the schemas of the one \
                         before."
                    );
                }
            }
        }
        for (name, mut subject) in newer.subjects {
            let (versions, is_outdated) = (std::mem::take(&mut subject.versions), subject.is_outdated);
            let kept = self.subjects.entry(name).or_insert(subject);
            kept.is_outdated |= is_outdated;
            for (number, version) in versions {
                kept.versions.entry(number).or_insert(version);
            }
        }
        Ok(self)
    }

    /// For each context, the highest of its ids.
    fn highest_ids(&self) -> BTreeMap<String, u32> {
        let mut ids = BTreeMap::new();
        for (name, subject) in &self.subjects {
            let (context, _) = context_and_name(name);
            let highest = ids.entry(context.to_owned()).or_default();
            *highest = subject.versions.values().map(|it| it.id).fold(*highest, u32::max);
        }
        ids
    }
}

#[cfg(test)]
mod schemas_test {
    use serde_json::json;

    use super::*;

    fn only(subject: &str, id: u32, text: &str) -> Schemas {
        let versions = json!({ "1": { "id": id, "is_deleted": false, "schema": text } });
        let entry = json!({ "is_shared": false, "is_outdated": false, "config": {}, "versions": versions });
        serde_json::from_str(&json!({ "subjects": { subject: entry } }).to_string()).unwrap()
    }

    #[test]
    fn registry_that_has_begun_anew_adds_nothing() {
        let count = |newer| {
            only("a", 1, "int")
                .extended_by(newer)
                .ok()
                .map(|it| it.subjects.len())
        };
        assert_eq!(count(Schemas::default()), Some(1));
        assert_eq!(count(only("b", 2, "long")), Some(2));
        assert_eq!(count(only("b", 1, "long")), None);
        assert_eq!(count(only("a", 2, "long")), None);
    }
}
