//! Finds the subjects of a source's registry for a mirror or a backup, and names what it does not show.

use std::collections::BTreeSet;

use crate::completeness::{Judgement, Kind, Part};
use crate::{At, CopyResult};
use kavka_cluster_client::Properties;
use kavka_registry::client::RegistryClient;

pub const HIDDEN_SUBJECTS: &str = "Subjects may be hidden, because a schema registry lists only those that its \
    user may read. In kavka's, a subject other than TOPIC-key and TOPIC-value needs Describe on a topic of its whole name.";

/// No request tells whether a registry hides subjects, but only one that knows its user can.
pub fn has_login(url: &str, properties: &Properties) -> bool {
    let parts = [
        "basic.auth.user.info",
        "bearer.auth.token",
        "schema.registry.ssl.keystore.",
    ];
    url.contains('@')
        || properties
            .0
            .keys()
            .any(|key| parts.iter().any(|part| key.contains(*part)))
}

pub struct Listing {
    pub names: BTreeSet<String>,
    pub has_login: bool,
    /// The length of the registry's list, if that may have been cut short.
    cut_at: Option<usize>,
    /// Those of `names` that the list does not have. They may not exist, and a registry may answer with 403
    /// for those too.
    pub guessed: BTreeSet<String>,
}

impl Listing {
    /// If the list may be cut short, the usual subjects of `topics` are added, so they are asked for by name.
    pub async fn read<'a>(
        registry: &RegistryClient,
        topics: impl IntoIterator<Item = &'a String>,
    ) -> CopyResult<Self> {
        let list = registry.all_subjects().await.at_source()?;
        let mut listing = Self {
            cut_at: list.may_be_cut.then_some(list.names.len()),
            names: list.names,
            has_login: false,
            guessed: BTreeSet::new(),
        };
        if listing.cut_at.is_some() {
            let usual = topics
                .into_iter()
                .flat_map(|topic| [format!("{topic}-key"), format!("{topic}-value")]);
            listing.guessed = usual.filter(|name| listing.names.insert(name.clone())).collect();
        }
        Ok(listing)
    }

    /// `empty` are the subjects of which the registry has shown no version.
    pub fn judge<'a>(&self, empty: impl Iterator<Item = &'a String>) -> Judgement {
        let mut judgement = Judgement::default();
        if self.has_login {
            judgement.add(Kind::MayBeHidden, Part::Schemas, HIDDEN_SUBJECTS);
        }
        if let Some(count) = self.cut_at {
            let text = format!(
                "The schema registry lists exactly {count} subjects, which may be its limit. Beyond those, \
                 only TOPIC-key, TOPIC-value and what they refer to are found, if this user may read them. \
                 If it has more, raise that limit."
            );
            judgement.add(Kind::MayBeHidden, Part::Schemas, text);
        }
        for name in empty.filter(|name| self.names.contains(*name) && !self.guessed.contains(*name)) {
            let text = format!(
                "The schema registry lists the subject {name} but shows no version of it, as Apicurio does \
                 after a soft deletion. So it cannot be copied, although old records may still need it."
            );
            judgement.add(Kind::DeletedAtSource, Part::Schemas, text);
        }
        judgement
    }
}
