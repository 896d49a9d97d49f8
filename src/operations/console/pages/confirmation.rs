//! Makes sure that a confirmed change does what its preview has shown, and no more. Pure.
//!
//! The preview's form has hidden fields that say what was shown: a hash of the state as its fingerprint, or
//! an entry for each partition that is to change, or both.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::str::FromStr;

use maud::{Html, html};

use super::refusal::{self, Need};
use crate::fields::Fields;
use crate::reply::{ConsoleResult, Problem};
use crate::view::text;
use kavka_cluster_client::ByPartition;
use kavka_concepts::TopicPartition;
use kavka_security::acl::AclOperation;

/// The entries of so many partitions fit into a form, even with the longest topic names.
pub(super) const PARTITIONS_MAX: usize = 10_000;
const ENTRY: &str = "entry";
const SEEN: &str = "seen";

pub(super) fn fingerprint(state: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    state.hash(&mut hasher);
    hasher.finish()
}

/// The hidden field for [`require_unchanged`].
pub(super) fn seen(fingerprint: u64) -> Html {
    html! { input type="hidden" name=(SEEN) value=(fingerprint); }
}

pub(super) fn require_unchanged(form: &Fields, fingerprint: u64) -> ConsoleResult<()> {
    if form.number(SEEN)? == Some(fingerprint) {
        return Ok(());
    }
    Err(Problem::invalid(
        "What the preview showed has changed since, so nothing was done. Load the preview again.",
    ))
}

/// The hidden field for one of [`entries`].
pub(super) fn entry(partition: &TopicPartition, value: impl Display) -> Html {
    html! { input type="hidden" name=(ENTRY) value=(format!("{partition}:{value}")); }
}

/// The partitions of a preview, each with its value. There is at least one.
pub(super) fn entries<T: FromStr>(form: &Fields) -> ConsoleResult<BTreeMap<TopicPartition, T>> {
    let entries: Option<BTreeMap<_, _>> = form.all(ENTRY).map(parse_entry).collect();
    entries
        .filter(|entries| (1..=PARTITIONS_MAX).contains(&entries.len()))
        .ok_or_else(|| Problem::invalid("The form does not list the partitions of a preview."))
}

/// An entry is `topic-partition:value`.
fn parse_entry<T: FromStr>(entry: &str) -> Option<(TopicPartition, T)> {
    let (partition, value) = entry.rsplit_once(':')?;
    let (topic, index) = partition.rsplit_once('-')?;
    Some((
        TopicPartition::new(topic, index.parse().ok()?),
        value.parse().ok()?,
    ))
}

/// Names each topic once. The partitions must be sorted.
pub(super) fn topics_of<'a>(partitions: impl IntoIterator<Item = &'a TopicPartition>) -> Vec<&'a str> {
    let mut topics = Vec::from_iter(partitions.into_iter().map(|partition| &*partition.topic));
    topics.dedup();
    topics
}

/// Fails with the first refusal, and says for how many partitions the change was made all the same. For the
/// message about a denial, `on_topics` is the permission that the change needs on each topic, and `needs` is
/// the one that it needs on the group or the cluster.
pub(super) fn require_all(
    results: &ByPartition<()>,
    on_topics: AclOperation,
    needs: Need<'_>,
) -> ConsoleResult<()> {
    let mut failures = results
        .iter()
        .filter_map(|(partition, result)| Some((partition, result.as_ref().err()?)));
    let Some((partition, error)) = failures.next() else {
        return Ok(());
    };
    let Problem { kind, message, .. } =
        refusal::problem(error, &[Need::Topic(on_topics, &partition.topic), needs]);
    let done = text::number(results.values().filter(|result| result.is_ok()).count());
    let all = text::counted(results.len(), "partition");
    Err(Problem::new(
        kind,
        format!("The change was made for {done} of {all}. {partition}: {message}"),
    ))
}

#[cfg(test)]
mod confirmation_test {
    use super::*;
    use kavka_protocol::ErrorCode;

    proptest::proptest! {
        #[test]
        fn an_entry_comes_back(topic in "[a-z0-9._:-]{1,9}", index in 0..i32::MAX, value: i64) {
            let partition = TopicPartition::new(topic, index);
            assert_eq!(parse_entry(&format!("{partition}:{value}")), Some((partition, value)));
        }
    }

    #[test]
    fn a_form_without_its_preview_is_refused() {
        for form in ["", "entry=a-0:1&entry=a:1", "seen=2"] {
            let form = Fields::parse(form.as_bytes());
            assert!(entries::<i64>(&form).is_err() && require_unchanged(&form, 1).is_err());
        }
    }

    #[test]
    fn a_partial_change_is_told_as_one() {
        let results = ByPartition::from([
            (TopicPartition::new("a", 0), Ok(())),
            (
                TopicPartition::new("b", 0),
                Err(ErrorCode::TopicAuthorizationFailed.into()),
            ),
        ]);
        let message = require_all(
            &results,
            AclOperation::Read,
            Need::Group(AclOperation::Delete, "g"),
        )
        .unwrap_err()
        .message;
        assert!(message.starts_with("The change was made for 1 of 2 partitions. b-0: "));
        assert!(message.ends_with("Read on the topic b."));
    }
}
