//! Resolves the patterns that members subscribe by into lists of topics. Pure.
//!
//! A heartbeat schedules the resolution of all of its group's patterns when one is new, when a topic was
//! created or an ACL changed, or when the refresh interval has passed, but at most every ten seconds. As in
//! Kafka, they match only the topics that the sender of this heartbeat may describe. Members get the topics
//! with a later heartbeat.

use std::sync::Arc;

use super::group::{ResolvedRegex, subscribe_by_regex};
use super::member::ConsumerMember;
use super::{ConsumerOperation, records};
use crate::coordinator::group::shard::timers::GroupTimer;
use crate::coordinator::group::shard::{GroupOutcome, GroupShard};
use crate::coordinator::group::subscription_regex::SubscriptionRegex;
use crate::coordinator::runtime::{OperationContext, TimerEvent};
use crate::metadata::MetadataImage;
use crate::protocol::{ApiError, ErrorCode, StrBytes};
use crate::security::acl::Requester;

/// Kafka's `REGEX_BATCH_REFRESH_MIN_INTERVAL_MS`.
const REFRESH_INTERVAL_MIN_MS: i64 = 10_000;

impl ConsumerOperation<'_> {
    /// Handles a change of the member's pattern, and schedules a resolution if one is due. Returns true if
    /// the pattern changed and the resulting topics are already known.
    pub fn update_regexes(
        &mut self,
        member: &ConsumerMember,
        updated: &ConsumerMember,
        requester: Option<&Arc<Requester>>,
    ) -> Result<bool, ApiError> {
        let mut is_resolved = false;
        let mut is_new_to_group = false;
        if member.subscribed_topic_regex != updated.subscribed_topic_regex {
            // The result of the old pattern goes with its last subscriber.
            if let Some(old) = member.regex()
                && self.group.subscribers_of_regex(old) == 1
            {
                let record = records::regular_expression_tombstone(self.group.group_id(), old);
                self.records.push(record);
            }
            match updated.regex() {
                Some(new) if self.group.subscribers_of_regex(new) == 0 => {
                    validate(new)?;
                    is_new_to_group = true;
                }
                Some(new) => is_resolved = self.group.regexes().contains_key(new),
                // The member has dropped its pattern, which leaves nothing to resolve.
                None => is_resolved = member.regex().is_some(),
            }
        }
        self.maybe_resolve(member, updated, is_new_to_group, requester);
        Ok(is_resolved)
    }

    fn maybe_resolve(
        &mut self,
        member: &ConsumerMember,
        updated: &ConsumerMember,
        is_new_to_group: bool,
        requester: Option<&Arc<Requester>>,
    ) {
        let group = self.group;
        if !is_new_to_group && group.subscribed_regexes().is_empty() {
            return;
        }
        // All patterns are resolved together, so any of them tells when that was last done.
        let last = group.regexes().values().next();
        let last_ms = last.map_or(i64::MIN, |resolved| resolved.timestamp_ms);
        let clock_went_back = self.now_ms < last_ms;
        if last.is_some()
            && !clock_went_back
            && self.now_ms <= last_ms.saturating_add(REFRESH_INTERVAL_MIN_MS)
        {
            return;
        }
        let subscribed = group.regexes_with(member, updated);
        // Both versions are offsets of the metadata log: that of the last resolution, and that of the last
        // new topic or changed ACL.
        let version = last.map_or(0, |resolved| resolved.version);
        // A pattern is new or has no result yet, topics or ACLs have changed since, or the result is too old.
        let is_due = is_new_to_group
            || subscribed.len() != group.regexes().len()
            || version < self.new_topics_version
            || clock_went_back
            || self.now_ms > last_ms.saturating_add(self.config.consumer_group_regex_refresh_interval_ms);
        if is_due && !subscribed.is_empty() {
            let regexes = subscribed.into_keys().collect();
            let timer = GroupTimer::ResolveRegexes(group.group_id().clone(), regexes, requester.cloned());
            self.effects.push(timer.after_if_absent(0));
        }
    }
}

fn validate(regex: &StrBytes) -> Result<(), ApiError> {
    match SubscriptionRegex::new(regex) {
        Ok(_) => Ok(()),
        Err(error) => Err(ApiError::new(
            ErrorCode::InvalidRegularExpression,
            format!("SubscribedTopicRegex `{regex}` is not a valid regular expression: {error}."),
        )),
    }
}

/// Returns the topics that match now. An invalid pattern, which can come from the log, matches nothing.
fn resolve(
    regex: &StrBytes,
    image: &MetadataImage,
    now_ms: i64,
    requester: Option<&Requester>,
) -> ResolvedRegex {
    let pattern = SubscriptionRegex::new(regex)
        .inspect_err(|error| tracing::error!(%regex, %error, "an invalid pattern matches no topic"));
    let names = image.topics.iter().map(|topic| &topic.name);
    let names = names.filter(|name| pattern.as_ref().is_ok_and(|pattern| pattern.matches(name)));
    let names = names.filter(|name| {
        requester.is_none_or(|requester| requester.may_describe_topic(&image.acls.index, name))
    });
    ResolvedRegex {
        topics: names.map(|name| StrBytes::from(name.to_string())).collect(),
        version: image.offset(),
        timestamp_ms: now_ms,
    }
}

impl GroupShard {
    /// Writes the topics that each pattern matches, and raises the group epoch if they changed.
    pub fn resolve_regexes(
        &mut self,
        context: &OperationContext,
        group_id: &StrBytes,
        regexes: &[StrBytes],
        requester: Option<&Requester>,
    ) -> GroupOutcome<()> {
        let Ok(mut consumer) = self.consumer(None, group_id, context.now_ms) else {
            return GroupOutcome::of(());
        };
        let group = consumer.group;
        let mut topics = group.subscribed_topics().clone();
        let mut has_result_changed = false;
        // The last subscriber of a pattern may have left since this was scheduled.
        for regex in regexes
            .iter()
            .filter(|regex| group.subscribers_of_regex(regex) > 0)
        {
            let new = resolve(regex, consumer.image, context.now_ms, requester);
            let old = group.regexes().get(regex);
            let is_same = match old {
                Some(old) => old.topics == new.topics,
                None => new.topics.is_empty(),
            };
            if !is_same {
                has_result_changed = true;
                // The old result is taken out of the group's topics, and the new one is put in.
                if let Some(old) = old {
                    subscribe_by_regex(&mut topics, old, false);
                }
                subscribe_by_regex(&mut topics, &new, true);
            }
            let record = records::regular_expression(group_id, regex, &new);
            consumer.records.push(record);
        }
        let hash = consumer.hashes.group_hash(&topics, consumer.image);
        if has_result_changed || hash != group.metadata_hash() {
            let epoch = group.group_epoch() + 1;
            consumer.records.push(records::group_epoch(group_id, epoch, hash));
            group.set_refreshed(context.now_ms, epoch);
        }
        consumer.finish(())
    }
}
