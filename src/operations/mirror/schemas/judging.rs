//! What `check`, `verify` and `promote` say about the schemas.

use std::collections::BTreeSet;

use super::import::Importer;
use super::{COPYING_SCHEMAS, Purpose, Registries, Visits, visit};
use crate::Mirror;
use crate::check::Remarks;
use kavka_cluster_client::mirror_state::STATE_TOPIC;
use kavka_copying::completeness::{Judgement, Kind, OnLoss, Part};
use kavka_copying::positions::TopicIds;
use kavka_copying::schemas::listing::Listing;
use kavka_copying::sentences::some_of;
use kavka_copying::{At, CopyError, CopyResult};
use kavka_shell::units::{counted, listed};

/// The copier may be at the same subject, and a version can be deleted only after those that refer to it.
const PASSES_MAX: u64 = 3;

pub(super) fn unseen_parts(listing: &Listing, visits: &Visits) -> Judgement {
    listing.judge(
        visits
            .iter()
            .filter(|(_, it)| it.shows_no_versions)
            .map(|(name, _)| name),
    )
}

impl Mirror {
    /// Copies the schemas of the topics that are being promoted, and notes those that stay behind.
    pub(crate) async fn copy_last_schemas(&self, topics: &TopicIds, judgement: &mut Judgement) -> CopyResult {
        let copied = self.note_schemas(topics, Purpose::Copy, judgement).await;
        match copied {
            // The promotion tries again after an outage, unless it may go on without the schemas.
            Err(CopyError::Source(_)) if self.settings.on_loss == OnLoss::Fail => copied,
            Err(CopyError::Source(_) | CopyError::Refused(_)) => {
                judgement.seen(Part::Schemas, "The schemas", copied);
                Ok(())
            }
            _ => copied,
        }
    }

    /// Compares the schemas of topics that are still being copied.
    pub(crate) async fn judge_schemas(&self, topics: &TopicIds, judgement: &mut Judgement) {
        let compared = self.note_schemas(topics, Purpose::Compare, judgement).await;
        judgement.seen(Part::Schemas, "The schemas", compared);
    }

    async fn note_schemas(
        &self,
        topics: &TopicIds,
        purpose: Purpose,
        judgement: &mut Judgement,
    ) -> CopyResult {
        let Some(registries) = self.registries().await? else {
            return Ok(());
        };
        let (listing, visits) = self
            .visit_all(&registries, &topics.keys().cloned().collect(), purpose)
            .await?;
        judgement.merge(unseen_parts(&listing, &visits));
        for (name, visit) in visits {
            if let Some(why) = visit.failure {
                judgement.add(
                    Kind::LeftOut,
                    Part::Schemas,
                    format!("The subject {name} is not copied. {why}"),
                );
            } else if !visit.missing.is_empty() {
                let text = format!(
                    "The destination lacks these versions of the subject {name}: {}.",
                    listed(&visit.missing)
                );
                judgement.add(self.shortfall_of(COPYING_SCHEMAS), Part::Schemas, text);
            }
        }
        Ok(())
    }

    async fn visit_all(
        &self,
        registries: &Registries,
        topics: &BTreeSet<String>,
        purpose: Purpose,
    ) -> CopyResult<(Listing, Visits)> {
        let listing = self.chosen_subjects(registries, topics).await?;
        let (importer, mut visits) = (Importer::new(self, registries, &listing.guessed), Visits::new());
        if purpose == Purpose::Copy {
            importer.raise_floor("", 0).await?;
        }
        let mut subjects = Vec::from_iter(listing.names.iter().cloned());
        for pass in 1..=PASSES_MAX {
            Box::pin(visit(&importer, &subjects, &mut visits, pass, purpose)).await?;
            subjects.retain(|name| visits.get(name).is_some_and(|it| it.failure.is_some()));
        }
        Ok((listing, visits))
    }

    pub(crate) async fn check_schemas(&self, topics: &BTreeSet<String>, remarks: &mut Remarks) {
        let found = self.registries().await;
        let Some(registries) = remarks
            .judgement
            .seen(Part::Schemas, "The schemas", found)
            .flatten()
        else {
            return;
        };
        let checked = self.tell_of_schemas(registries, topics, remarks).await;
        remarks.judgement.obstacles(Part::Schemas, checked.err());
    }

    async fn tell_of_schemas(
        &self,
        registries: Registries,
        topics: &BTreeSet<String>,
        remarks: &mut Remarks,
    ) -> CopyResult {
        let mut own = registries
            .destination
            .all_subjects()
            .await
            .at_destination()?
            .names;
        let (listing, visits) = self.visit_all(&registries, topics, Purpose::Compare).await?;
        remarks.notes.push(format!(
            "The schemas of {} are copied, with all that they refer to.",
            counted(
                visits.values().filter(|it| !it.shows_no_versions).count(),
                "subject"
            )
        ));
        own.retain(|name| !listing.names.contains(name));
        if !own.is_empty() && !own.contains(STATE_TOPIC) && !self.settings.is_reversed {
            remarks.notes.push(format!(
                "The destination has subjects of its own, whose ids the source may give out too: {}.",
                some_of(own)
            ));
        }
        remarks.judgement.merge(unseen_parts(&listing, &visits));
        let failures = visits
            .into_iter()
            .filter_map(|(name, it)| Some(format!("The subject {name}: {}", it.failure?)));
        remarks.judgement.obstacles(Part::Schemas, failures);
        Ok(())
    }
}
