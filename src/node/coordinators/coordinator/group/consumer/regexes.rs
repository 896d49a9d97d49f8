//! Resolves the patterns that members subscribe by into lists of topics. Pure.
//!
//! A heartbeat schedules the resolution of all of its group's patterns when one is new, when a topic was
//! created or an ACL changed, or when the refresh interval has passed, but at most every ten seconds. As in
//! Kafka, the patterns match only the topics that the sender of this heartbeat (the `requester`) may
//! describe. Members get the topics with a later heartbeat.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::group::{ResolvedRegex, subscribe_by_regex};
use super::member::ConsumerMember;
use super::{ConsumerOperation, records};
use crate::group::shard::timers::GroupTimer;
use crate::group::shard::{GroupOutcome, GroupShard};
use crate::runtime::{OperationContext, TimerEvent};
use kavka_concepts::subscription_regex::SubscriptionRegex;
use kavka_metadata::MetadataImage;
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_security::acl::Requester;
use kavka_telemetry::error;

/// Kafka's `REGEX_BATCH_REFRESH_MIN_INTERVAL_MS`.
const REFRESH_INTERVAL_MIN_MS: i64 = 10_000;

/// The last argument of `subscribe_by_regex`: it counts a pattern's topics into the group's, or out of them.
const COUNT_IN: bool = true;
const COUNT_OUT: bool = false;

impl ConsumerOperation<'_> {
    /// Handles a change of the pattern from `member` to `updated`, and schedules a resolution if one is due.
    /// Returns true if the pattern changed and the resulting topics are already known, so that the caller
    /// must raise the group epoch now. For unknown topics, `resolve_regexes` raises it later.
    pub fn update_regexes(
        &mut self,
        member: &ConsumerMember,
        updated: &ConsumerMember,
        requester: Option<&Arc<Requester>>,
    ) -> Result<bool, ApiError> {
        let mut is_resolved = false;
        let mut is_new_to_group = false;
        if member.subscribed_topic_regex != updated.subscribed_topic_regex {
            // If this member was the last subscriber of its old pattern, that pattern's result is deleted.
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
                // The member has no pattern now. If it had one, that is a change with nothing to resolve.
                None => is_resolved = member.regex().is_some(),
            }
        }
        self.schedule_resolution_if_due(member, updated, is_new_to_group, requester);
        Ok(is_resolved)
    }

    fn schedule_resolution_if_due(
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
        // All patterns are resolved together, so the result of any of them tells when that was last done.
        let results = group.regexes();
        let last = results.values().next();
        if last.is_some_and(|last| self.was_resolved_within(REFRESH_INTERVAL_MIN_MS, last)) {
            return;
        }
        let subscribed = group.regexes_with(member, updated);
        let lacks_result = is_new_to_group || subscribed.len() != results.len();
        let is_due = lacks_result || last.is_some_and(|last| self.is_stale(last));
        if is_due && !subscribed.is_empty() {
            let regexes = subscribed.into_keys().collect();
            // The timer fires at once, and calls `resolve_regexes`.
            let timer = GroupTimer::ResolveRegexes(group.group_id().clone(), regexes, requester.cloned());
            self.effects.push(timer.after_if_absent(0));
        }
    }

    /// True if the target gives a subscriber of this pattern a topic that it does not subscribe to by name.
    fn has_target_by_pattern(&self, regex: &StrBytes) -> bool {
        let members = self.group.members().values();
        members
            .filter(|member| member.regex() == Some(regex))
            .any(|member| {
                let target = self.group.target(&member.member_id);
                let mut names = target.keys().filter_map(|id| self.image.topics.name_of(*id));
                names.any(|name| !member.subscribed_topic_names.contains(name.as_bytes()))
            })
    }

    /// A result from the future, after the clock was set back, does not count as recent.
    fn was_resolved_within(&self, span_ms: i64, result: &ResolvedRegex) -> bool {
        (result.timestamp_ms..=result.timestamp_ms.saturating_add(span_ms)).contains(&self.now_ms)
    }

    fn is_stale(&self, result: &ResolvedRegex) -> bool {
        // Both versions are offsets of the metadata log: that of the resolution, and that of the last new
        // topic or changed ACL.
        let has_missed_change = result.version < self.new_topics_version;
        let interval_ms = self.config.consumer_group_regex_refresh_interval_ms;
        has_missed_change || !self.was_resolved_within(interval_ms, result)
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
    let may_describe =
        |name: &str| requester.is_none_or(|requester| requester.may_describe_topic(&image.acls.index, name));
    let topics = match SubscriptionRegex::new(regex) {
        Ok(pattern) => {
            let names = image.topics.iter().map(|topic| &topic.name);
            let matching = names.filter(|name| pattern.matches(name) && may_describe(name));
            matching.map(|name| StrBytes::from(name.to_string())).collect()
        }
        Err(error) => {
            error!(%regex, %error, "an invalid pattern matches no topic");
            BTreeSet::new()
        }
    };
    ResolvedRegex {
        topics,
        version: image.offset(),
        timestamp_ms: now_ms,
    }
}

impl GroupShard {
    /// Writes the topics that each pattern matches, and raises the group epoch if they changed.
    pub(crate) fn resolve_regexes(
        &mut self,
        context: &OperationContext,
        group_id: &StrBytes,
        regexes: &[StrBytes],
        requester: Option<&Requester>,
    ) -> GroupOutcome<()> {
        let Ok(mut consumer) = self.consumer_operation(group_id, context.now_ms) else {
            return GroupOutcome::of(());
        };
        let group = consumer.group;
        let mut topics = group.subscribed_topics().clone();
        let mut has_result_changed = false;
        for regex in regexes {
            // The last subscriber of a pattern may have left since this was scheduled.
            if group.subscribers_of_regex(regex) == 0 {
                continue;
            }
            let new = resolve(regex, consumer.image, context.now_ms, requester);
            let old = group.regexes().get(regex);
            let is_same = match old {
                Some(old) => old.topics == new.topics,
                None => new.topics.is_empty(),
            };
            if !is_same {
                has_result_changed = true;
                if let Some(old) = old {
                    subscribe_by_regex(&mut topics, old, COUNT_OUT);
                }
                subscribe_by_regex(&mut topics, &new, COUNT_IN);
            }
            // A member's change to this pattern has not raised the epoch, and an empty result is no change.
            has_result_changed |= new.topics.is_empty() && consumer.has_target_by_pattern(regex);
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
