//! Keeps `reverse` from copying the topics of a drill into production.
//!
//! Both clusters look the same after a drill's promotion as after a real one, so only the user can tell them
//! apart. The first start of `reverse` confirms the promotions up to then. Later ones need a command that
//! ends at once, so that no supervisor is set up to repeat it.

use crate::survey::Survey;
use crate::{Mirror, Settings};
use kavka_cluster_client::mirror_state::{Change, MirrorEntry, Phase, State, TopicEntry};
use kavka_copying::completeness::TopicFate;
use kavka_copying::sentences::some_of;
use kavka_copying::{CopyResult, refuse};

fn promoted_ms(entry: &TopicEntry) -> Option<i64> {
    match entry.phase {
        Phase::Opening { at_ms } | Phase::Promoted { at_ms } => Some(at_ms),
        _ => None,
    }
}

const UNCONFIRMED: &str = "It may hold the records of a drill. If production has really moved to the source, \
     run `kavka mirror reverse FILE --confirm-failover`, and let `kavka mirror reverse` run. If the \
     failback is over, stop it.";
const WITHOUT_FAILOVER: &str = "It may hold the records of a drill, because no topic has failed over to the \
     source. If the failback is over, stop `kavka mirror reverse`. To copy this topic, give it a mirror of \
     its own.";

/// Why a failback must not begin to copy the source's topic of this name. `id_at_source` gives a topic's
/// present id.
pub(super) fn reason_to_hold(
    settings: &Settings,
    name: &str,
    id_at_source: &dyn Fn(&str) -> Option<String>,
    state: &State,
    upstream: &State,
) -> Option<&'static str> {
    let mirror = state.mirrors.get(&settings.name).filter(|_| settings.is_reversed);
    let confirmed_ms = mirror?.confirmed_ms?;
    // The entry of a promoted topic outlives that topic.
    let promotion_of = |name: &str| {
        let theirs = upstream.topics.get(name).filter(|it| it.id == id_at_source(name));
        theirs.and_then(promoted_ms)
    };
    // A topic that was created at the source is production's only while production runs there, and no drill.
    let is_back = |name: &str, theirs: &TopicEntry| {
        let own = state.topics.get(name);
        own.is_some_and(|own| own.reversals > theirs.reversals && promoted_ms(own).is_some())
    };
    let away = upstream
        .topics
        .iter()
        .filter(|(name, it)| !is_back(name, it) && settings.has_topic(name));
    match promotion_of(name).or_else(|| away.filter_map(|(name, _)| promotion_of(name)).max()) {
        Some(at_ms) => (at_ms > confirmed_ms).then_some(UNCONFIRMED),
        None => Some(WITHOUT_FAILOVER),
    }
}

impl Mirror {
    fn unconfirmed_topics(&self, survey: &Survey) -> Vec<String> {
        let mut fates = self.fates(survey, self.settings.selection.topic_patterns());
        fates.retain(|_, fate| matches!(fate, TopicFate::LeftOut(reason) if reason == UNCONFIRMED));
        fates.into_keys().collect()
    }

    /// During a drill, the state here is still that of the last failback. A command that went by it would
    /// take production's topics for copies.
    pub(crate) fn refuse_unconfirmed(&self, survey: &Survey, is_chosen: &dyn Fn(&str) -> bool) -> CopyResult {
        match self
            .unconfirmed_topics(survey)
            .iter()
            .find(|name| is_chosen(name))
        {
            Some(name) => refuse!("{name} is not copied back, and nothing was changed. {UNCONFIRMED}"),
            None => Ok(()),
        }
    }

    pub(crate) async fn confirm_failover(&self) -> CopyResult {
        let (name, now_ms) = (&self.settings.name, self.clock.now_ms());
        let topics = self.unconfirmed_topics(&Box::pin(self.survey()).await?);
        if topics.is_empty() {
            self.say("No topic waits for a confirmation, so nothing was changed.");
            return Ok(());
        }
        let confirm = |state: &State| {
            let entry = state.mirrors.get(name).cloned().map(|it| MirrorEntry {
                confirmed_ms: Some(now_ms),
                ..it
            });
            Ok(Vec::from_iter(entry.map(|it| Change::put(name, &it))))
        };
        self.store.update(&confirm).await?;
        self.say(format!(
            "The failover is confirmed. While `kavka mirror reverse` runs, it copies back {}.",
            some_of(topics)
        ));
        Ok(())
    }
}

#[cfg(test)]
mod confirmation_test {
    use super::*;
    use kavka_cluster_client::Properties;

    /// `orders` was promoted at `at_ms`, and has the phase `own` here. The failover was confirmed at 10.
    fn is_held(name: &str, at_ms: i64, own: Phase) -> bool {
        let pairs = [
            ("source.bootstrap.servers", "a:1"),
            ("destination.bootstrap.servers", "b:1"),
        ];
        let properties = Properties(
            pairs
                .into_iter()
                .map(|(key, value)| (key.into(), value.into()))
                .collect(),
        );
        let settings = Settings::new("file", &properties).unwrap().reversed();
        let entry = |reversals, phase| TopicEntry {
            mirror: "file".into(),
            source_id: None,
            id: Some("orders".into()),
            max_message_bytes: String::new(),
            reversals,
            phase,
            loss: None,
            had_caught_up: false,
        };
        let mirror = MirrorEntry {
            owner: 1,
            source_cluster_id: String::new(),
            is_reversed: true,
            safe_ms: None,
            confirmed_ms: Some(10),
        };
        let (mut state, mut upstream) = (State::default(), State::default());
        state.mirrors.insert("file".into(), mirror);
        state.topics.insert("orders".into(), entry(1, own));
        upstream
            .topics
            .insert("orders".into(), entry(0, Phase::Promoted { at_ms }));
        reason_to_hold(&settings, name, &|name| Some(name.to_owned()), &state, &upstream).is_some()
    }

    #[test]
    fn only_the_topics_of_a_confirmed_failover_that_still_lasts_are_copied_back() {
        for name in ["orders", "new"] {
            assert!(!is_held(name, 10, Phase::Returning));
            assert!(is_held(name, 11, Phase::Returning));
        }
        assert!(is_held("new", 10, Phase::Promoted { at_ms: 20 }));
    }
}
