//! Plans the changes of topics and of the cluster's defaults.

use super::losses::{harmful_keys, is_compacted};
use super::{Change, Edits, Planner, Stage, edits};
use crate::description::{EVERYTHING, Section, Topic};
use kavka_config::topic_guards::covers;
use kavka_config::topic_guards::protected_topics::PROTECTED_TOPICS;
use kavka_config::value::split_list;
use kavka_copying::retention::BY_TIME;
use kavka_copying::sentences::some_of;
use kavka_shell::java_style::joined;

/// A controller sets this default by itself, and refuses to remove it.
const MIN_ISR: &str = "min.insync.replicas";

impl Planner<'_> {
    pub(super) fn topics_and_defaults(&mut self) {
        let (wanted, found) = (self.wanted, self.found);
        let (milder, defaults) = self.defaults();
        for (name, new) in wanted
            .topics
            .iter()
            .filter(|(name, _)| !found.state.topics.contains_key(*name))
        {
            match found.refused_topics.get(name) {
                Some(cause) => self
                    .plan
                    .obstacles
                    .push(format!("The cluster would not create {name}: {cause}")),
                None => self.add(Stage::NewTopics, Change::CreateTopic(name.clone(), new.clone())),
            }
        }
        let mut harmed_by_defaults = Vec::new();
        for (name, old) in &found.state.topics {
            match wanted.topics.get(name) {
                Some(_) if found.copies.contains(name) => {
                    self.plan.spared.insert(format!(
                        "the topic {name}, whose settings a mirror or a restore decides"
                    ));
                }
                Some(new) => {
                    self.compare(name, old, new, &milder, &defaults);
                    continue;
                }
                None if self.may_prune(Section::Topics, name) => self.prune_topic(name, old),
                None => {}
            }
            if !harmful_keys(&found.inherited, &old.configs, &old.configs, &defaults).is_empty() {
                harmed_by_defaults.push(name.clone());
            }
        }
        if !harmed_by_defaults.is_empty() {
            self.plan
                .losses
                .push(format!("the new defaults, in {}", some_of(harmed_by_defaults)));
        }
    }

    /// Returns the edits that come before the changes of topics, and all edits.
    fn defaults(&mut self) -> (Edits, Edits) {
        let (wanted, found) = (self.wanted, self.found);
        let mut all = edits(&found.state.defaults, &wanted.defaults);
        for key in &found.hidden_defaults {
            if all.remove(key).is_some() {
                self.plan.spared.insert(format!(
                    "the default {key}, whose value the cluster does not show"
                ));
            }
        }
        let owns_defaults = wanted.owns(Section::Defaults, EVERYTHING);
        all.retain(|key, (_, new)| new.is_some() || (owns_defaults && key != MIN_ISR));
        if !self.wishes.prunes {
            let (set, removed): (Edits, Edits) = all.into_iter().partition(|(_, (_, new))| new.is_some());
            self.plan
                .unpruned
                .extend((!removed.is_empty()).then_some(Change::Defaults(removed)));
            all = set;
        }
        if let Some((Some(old), new)) = all.get(PROTECTED_TOPICS) {
            let kept = split_list(new.as_deref().unwrap_or_default());
            let lifted = split_list(old)
                .into_iter()
                .filter(|it| !kept.iter().any(|entry| covers(entry, it)));
            self.plan
                .losses
                .extend(lifted.map(|entry| format!("the end of the protection of {entry}")));
        }
        let (stricter, milder): (Edits, Edits) = all
            .clone()
            .into_iter()
            .partition(|(key, _)| found.inherited.iter().any(|it| it.is_stricter(key, &all)));
        for (stage, edits) in [
            (Stage::MilderDefaults, milder.clone()),
            (Stage::StricterDefaults, stricter),
        ] {
            if !edits.is_empty() {
                self.add(stage, Change::Defaults(edits));
            }
        }
        (milder, all)
    }

    fn compare(&mut self, name: &str, old: &Topic, new: &Topic, milder: &Edits, defaults: &Edits) {
        match old.partitions.zip(new.partitions) {
            Some((has, wants)) if has < wants => {
                let compacts = is_compacted(&self.found.inherited, &new.configs, defaults);
                let risk = (compacts && self.has_state(name)).then_some(
                    "it is compacted and has records. Their keys would move to other partitions, where no later \
                     value or tombstone replaces them",
                );
                if self.has_consent(name, "grown", risk) {
                    self.add(Stage::Topics, Change::Grow(name.to_owned(), has, wants));
                }
            }
            Some((has, wants)) if has > wants => self.plan.obstacles.push(format!(
                "{name} has {has} partitions, and no topic can get fewer. Correct the file, or delete the \
                 topic and its records with `kavka topics --delete --topic {name}`."
            )),
            _ => {}
        }
        if let Some((has, wants)) = old
            .replication_factor
            .zip(new.replication_factor)
            .filter(|(has, wants)| has != wants)
        {
            let command = match has < wants {
                true => format!("add-replicas --topic {name} --replication-factor {wants} --execute"),
                false => "reassign-partitions".to_owned(),
            };
            self.plan.obstacles.push(format!(
                "{name} has the replication factor {has}, not {wants}. Change that with `kavka {command}`."
            ));
        }
        let edits = edits(&old.configs, &new.configs);
        let [midway, keys] =
            [milder, defaults].map(|it| harmful_keys(&self.found.inherited, &old.configs, &new.configs, it));
        // Until the stricter defaults follow, the topic has values that neither description gives it.
        if !midway.is_subset(&keys) {
            self.plan.vetoes.push(format!(
                "{name} could lose records by its {} before the new defaults hold. Apply the defaults first.",
                joined(midway.difference(&keys), " and ")
            ));
        }
        if !keys.is_empty() {
            self.plan
                .losses
                .push(format!("the new {} of {name}", joined(keys, " and ")));
        }
        if !edits.is_empty() {
            self.add(Stage::Topics, Change::Configure(name.to_owned(), edits));
        }
    }

    pub(super) fn is_extra(&self, topic: &str) -> bool {
        self.wanted.owns(Section::Topics, topic) && !self.wanted.topics.contains_key(topic)
    }

    pub(super) fn reason_to_spare(&self, topic: &str) -> Option<&'static str> {
        let lists = [self.wanted, &self.found.state].map(|it| it.defaults.get(PROTECTED_TOPICS));
        let mut protected = lists.into_iter().flatten().flat_map(|list| split_list(list));
        if topic.starts_with('_') || self.found.is_internal(topic) {
            Some("is internal")
        } else if self.found.is_of_streams(topic) {
            Some("an application of Kafka Streams has created")
        } else if self.found.copies.contains(topic) {
            Some("a mirror or a restore writes")
        } else {
            protected
                .any(|entry| covers(&entry, topic))
                .then_some("is protected")
        }
    }

    fn has_state(&mut self, topic: &str) -> bool {
        self.plan.stateful.insert(topic.to_owned());
        self.found.stakes.with_records.contains(topic)
    }

    /// The consent names its topics, because a switch would stay in a pipeline and cover the next topic too.
    fn has_consent(&mut self, topic: &str, change: &str, risk: Option<&str>) -> bool {
        let is_confirmed = self
            .wishes
            .confirmed_topics
            .iter()
            .any(|entry| covers(entry, topic));
        let Some(risk) = risk.filter(|_| !is_confirmed) else {
            return true;
        };
        self.plan.obstacles.push(format!(
            "{topic} is not {change}, because {risk}. Correct the files, or add --confirm-topics {topic}."
        ));
        false
    }

    fn may_delete(&mut self, name: &str, topic: &Topic) -> bool {
        let found = self.found;
        // Debezium keeps the history of its schemas like this, and reads it only when it starts.
        let retention = topic.configs.get(BY_TIME).and_then(|it| it.parse::<i64>().ok());
        let state = match is_compacted(&found.inherited, &topic.configs, &Edits::new()) {
            true => Some("it is compacted and has records, which may be an application's state"),
            false => {
                matches!(retention, Some(-1 | i64::MAX)).then_some("it has records that it keeps for ever")
            }
        };
        let state = state.filter(|_| self.has_state(name));
        let in_use = found.stakes.uses.get(name);
        let in_use = in_use.map(|cause| {
            format!("{cause}. Meanwhile the users who may use it are not pruned, nor their ACLs")
        });
        let has_consent = self.has_consent(name, "deleted", in_use.as_deref().or(state));
        if in_use.is_some() && !has_consent {
            self.used_topics.push(name.to_owned());
        }
        has_consent
    }

    fn prune_topic(&mut self, name: &str, topic: &Topic) {
        match self.reason_to_spare(name) {
            Some(_) if self.found.is_internal(name) => {}
            Some(reason) => {
                _ = self
                    .plan
                    .spared
                    .insert(format!("the topic {name}, which {reason}"))
            }
            None if self.wishes.prunes && !self.may_delete(name, topic) => {}
            None => {
                self.plan
                    .losses
                    .extend(self.wishes.prunes.then(|| format!("the deletion of {name}")));
                self.prune(Stage::PrunedTopics, Change::DeleteTopic(name.to_owned()));
            }
        }
    }
}
