//! The document with the schemas of a backup. `reader` makes it, and `plan` puts it back into a registry.

mod plan;
mod reader;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub(crate) use plan::SchemaPlan;
pub(crate) use reader::SchemaReader;

use crate::completeness::{Judgement, Kind, Part};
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
        }
    }
}

impl Schemas {
    pub fn judge(&self, judgement: &mut Judgement) {
        self.subjects
            .iter()
            .for_each(|(name, it)| it.judge(name, judgement));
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
