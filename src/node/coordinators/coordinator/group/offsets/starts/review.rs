//! Keeps the notes of a group in step with its subscriptions. Pure.
//!
//! A review begins by naming the partitions that may be empty. It ends by writing the notes, once the service
//! has asked their leaders.
//!
//! A pattern subscribes to a topic before that exists. The coordinator sees only the patterns that it
//! resolves itself. A client that matches its own, as each of the classic protocol does, just names one more
//! topic. So a topic is also new if it was created lately, while the group ran, and a member adds it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use uuid::Uuid;

use super::{NOTHING_NEW, Note, count_of, is_new, note_of, note_record, topic_key};
use crate::group::offsets::OffsetKey;
use crate::group::records::GroupRecord;
use crate::group::shard::{GroupOutcome, GroupShard};
use kavka_concepts::subscription_regex::SubscriptionRegex;
use kavka_concepts::{TopicPartition, topic_name};
use kavka_metadata::TopicImage;
use kavka_protocol::StrBytes;

/// Clients choose patterns and the names of absent topics freely. A group with this many notes gets no
/// further ones on those.
const NOTES_MAX: usize = 10_000;
/// The notes on a group's patterns list at most this many topics together, so each fits into a batch.
const MATCHED_TOPICS_MAX: usize = 30_000;

/// Why a review is due.
#[derive(Debug, Clone, Default, PartialEq)]
struct DueReview {
    changes: u64,
    /// How often the notes have lapsed since their last tombstones.
    lapses: u64,
    /// The topics of classic members, which count for the group only from its next generation.
    named: BTreeSet<StrBytes>,
    /// The topics that a member has added to its subscription.
    added: BTreeSet<StrBytes>,
}

/// Is called with the id of a group when a review of it becomes due.
type Wake = Box<dyn Fn(&StrBytes) + Send>;

#[derive(Default)]
pub(crate) struct Reviews {
    due: BTreeMap<StrBytes, DueReview>,
    /// For each group with members, the metadata offset since which it has had some. It is -1 after a load.
    running_since: BTreeMap<StrBytes, i64>,
    pub wake: Option<Wake>,
    is_loaded: bool,
}

impl Reviews {
    pub(crate) fn make_due(&mut self, group_id: &StrBytes) {
        if !self.due.contains_key(group_id)
            && let Some(wake) = &self.wake
        {
            wake(group_id);
        }
        self.due.entry(group_id.clone()).or_default().changes += 1;
    }

    fn due_review(&mut self, group_id: &StrBytes) -> &mut DueReview {
        self.make_due(group_id);
        self.due.entry(group_id.clone()).or_default()
    }

    pub(crate) fn note_added<'a>(&mut self, group_id: &StrBytes, topics: impl Iterator<Item = &'a StrBytes>) {
        for name in topics {
            add_bounded(&mut self.due_review(group_id).added, name);
        }
    }

    pub(super) fn has_lapsed(&self, group_id: &StrBytes) -> bool {
        self.due.get(group_id).is_some_and(|it| it.lapses > 0)
    }
}

fn add_bounded(names: &mut BTreeSet<StrBytes>, name: &StrBytes) {
    if names.len() < NOTES_MAX && topic_name::validate(name).is_ok() {
        names.insert(name.clone());
    }
}

/// The state of a group's topics at the beginning of a review.
#[derive(Debug, Clone)]
pub(crate) struct Review {
    due: DueReview,
    /// The id and the partition count of each subscribed topic, and whether all of it is new. An absent
    /// topic has the nil id.
    topics: BTreeMap<StrBytes, (Uuid, i32, bool)>,
    /// The topics that each pattern without a note matches.
    patterns: BTreeMap<StrBytes, Vec<Uuid>>,
    /// The partitions that become new if they are empty.
    pub asked: BTreeSet<TopicPartition>,
}

impl GroupShard {
    /// The group may have gained or lost members or subscriptions.
    pub(crate) fn on_membership_changed(&mut self, group_id: &StrBytes) {
        let Some((group_id, group)) = self.groups.get_key_value(group_id) else {
            self.reviews.running_since.remove(group_id);
            return;
        };
        if !self.reviews.is_loaded || !group.has_offsets() {
            return;
        }
        let runs = group.member_count() > 0;
        let has_run = self.reviews.running_since.contains_key(group_id);
        if runs != has_run && self.notes_of(group_id).next().is_some() && !self.has_committed(group_id) {
            self.reviews.due_review(group_id).lapses += 1;
        }
        if runs {
            let since = self.reviews.running_since.entry(group_id.clone());
            since.or_insert(self.image.offset());
            self.reviews.make_due(group_id);
        } else {
            self.reviews.running_since.remove(group_id);
        }
    }

    /// A consumer has joined a classic group with these topics. If it was a member, it had those `before`.
    pub(crate) fn on_classic_join(
        &mut self,
        group_id: &StrBytes,
        before: Option<BTreeSet<StrBytes>>,
        topics: &BTreeSet<StrBytes>,
    ) {
        if let Some(before) = before {
            self.reviews.note_added(group_id, topics.difference(&before));
        }
        for name in topics {
            if !self.is_noted(group_id, name) {
                add_bounded(&mut self.reviews.due_review(group_id).named, name);
            }
        }
    }

    /// Makes up for the reviews that the previous coordinator has not finished, or does not know.
    pub(crate) fn review_loaded_groups(&mut self) {
        self.reviews.is_loaded = true;
        for (group_id, group) in &self.groups {
            if group.member_count() > 0 && group.has_offsets() {
                self.reviews.running_since.insert(group_id.clone(), -1);
                self.reviews.make_due(group_id);
            }
        }
        let noted = BTreeSet::from_iter(self.notes.iter().map(|((group_id, ..), _)| group_id));
        for group_id in noted {
            if !self.keeps_notes(group_id) {
                self.reviews.due_review(group_id).lapses += 1;
            }
        }
    }

    fn keeps_notes(&self, group_id: &StrBytes) -> bool {
        let group = self.groups.get(group_id).filter(|it| it.has_offsets());
        group.is_some_and(|it| it.member_count() > 0 || self.has_committed(group_id))
    }

    fn is_noted(&self, group_id: &StrBytes, name: &StrBytes) -> bool {
        let note = self.valid_note(&topic_key(group_id, name));
        note.is_some_and(|it| it.new_from != NOTHING_NEW)
    }

    pub(super) fn awaits_review(&self, group_id: &StrBytes, name: &StrBytes) -> bool {
        let due = self.reviews.due.get(group_id);
        due.is_some_and(|due| due.added.contains(name) || !self.is_noted(group_id, name))
    }

    /// Returns `None` if no review is due. `created_at` has the metadata offset of each topic that was
    /// created lately.
    pub(crate) fn begin_review(
        &self,
        group_id: &StrBytes,
        created_at: impl Fn(Uuid) -> Option<i64>,
    ) -> Option<Review> {
        let due = self.reviews.due.get(group_id)?;
        let mut review = Review {
            due: due.clone(),
            topics: BTreeMap::new(),
            patterns: BTreeMap::new(),
            asked: BTreeSet::new(),
        };
        let Some(group) = self.groups.get(group_id).filter(|it| it.member_count() > 0) else {
            return Some(review);
        };
        let mut noted_patterns = Vec::new();
        for text in group.patterns() {
            let Ok(pattern) = SubscriptionRegex::new(&text) else {
                continue;
            };
            match self.valid_note(&(group_id.clone(), true, text.clone())) {
                Some(note) => noted_patterns.push((pattern, &note.matched_topics)),
                None => {
                    // This includes the topics that ACLs hide, which are not new once they are allowed.
                    let matched = self.image.topics.iter().filter(|it| pattern.matches(&it.name));
                    let ids = BTreeSet::from_iter(matched.map(|it| it.id));
                    review.patterns.insert(text, Vec::from_iter(ids));
                }
            }
        }
        let running_since = self.reviews.running_since.get(group_id).copied();
        let came_later = |name: &StrBytes, topic: &TopicImage| {
            let is_later = |(created, since): (i64, i64)| created > since;
            let was_absent = |(pattern, matched): &(SubscriptionRegex, &Vec<Uuid>)| {
                pattern.matches(name) && matched.binary_search(&topic.id).is_err()
            };
            let is_added =
                due.added.contains(name) && created_at(topic.id).zip(running_since).is_some_and(is_later);
            match self.valid_note(&topic_key(group_id, name)) {
                Some(note) => is_added && note.topic_id != topic.id,
                None => is_added || noted_patterns.iter().any(was_absent),
            }
        };
        let mut names = BTreeSet::from_iter(group.topics());
        names.extend(due.named.iter().chain(&due.added).cloned());
        for name in names {
            let Some(topic) = self.image.topics.by_name(&name) else {
                review.topics.insert(name, (Uuid::nil(), 0, true));
                continue;
            };
            let (note, is_all_new) = (self.note_on(group_id, &name, topic.id), came_later(&name, topic));
            let asked = (0..count_of(topic)).filter(|index| {
                let offset = self.offsets.get(&OffsetKey::new(group_id, &name, *index));
                let is_new = is_all_new || note.as_ref().is_some_and(|it| is_new(it, *index));
                !is_new && !offset.is_some_and(|it| it.is_of(topic.id))
            });
            (review.asked).extend(asked.map(|index| TopicPartition::new(topic.name.clone(), index)));
            review
                .topics
                .insert(name, (topic.id, count_of(topic), is_all_new));
        }
        Some(review)
    }

    /// Writes the notes that have changed. After a failure it can be called again.
    pub(crate) fn end_review(
        &self,
        group_id: &StrBytes,
        review: &Review,
        empty: &BTreeSet<TopicPartition>,
        now_ms: i64,
    ) -> GroupOutcome<()> {
        // If the notes have lapsed meanwhile, the answers are from before the present subscription.
        let due = self.reviews.due.get(group_id);
        if due.is_none_or(|due| due.lapses != review.due.lapses) {
            return GroupOutcome::of(());
        }
        let mut records = match review.due.lapses {
            0 => Vec::new(),
            _ => self.note_tombstones(group_id),
        };
        if self.keeps_notes(group_id) {
            records.extend(self.changed_notes(group_id, review, empty, now_ms));
        }
        let (group_id, done) = (group_id.clone(), review.due.clone());
        // A join that is refused names topics too, but the review has left them out if it found no member.
        let reviewed = BTreeSet::from_iter(review.topics.keys().cloned());
        let mut outcome = GroupOutcome::splittable(records);
        outcome.pending = Some(Box::new(move |shard, _, result| {
            match shard.reviews.due.get_mut(&group_id).filter(|_| result.is_ok()) {
                Some(due) if *due == done => drop(shard.reviews.due.remove(&group_id)),
                Some(due) if due.lapses == done.lapses => {
                    due.lapses = 0;
                    due.added
                        .retain(|name| !(done.added.contains(name) && reviewed.contains(name)));
                    due.named
                        .retain(|name| !(done.named.contains(name) && reviewed.contains(name)));
                }
                _ => {}
            }
            GroupOutcome::of(())
        }));
        outcome
    }

    fn changed_notes(
        &self,
        group_id: &StrBytes,
        review: &Review,
        empty: &BTreeSet<TopicPartition>,
        now_ms: i64,
    ) -> Vec<GroupRecord> {
        let mut records = Vec::new();
        let room = NOTES_MAX.saturating_sub(self.notes_of(group_id).count());
        for (name, &(topic_id, count, is_all_new)) in &review.topics {
            let key = topic_key(group_id, name);
            let stored = self.valid_note(&key).filter(|it| it.new_from != NOTHING_NEW);
            let has_room = records.len() < room && topic_name::validate(name).is_ok();
            if topic_id.is_nil() && (stored.is_some() || !has_room) {
                continue;
            }
            let (before, topic) = (
                self.note_on(group_id, name, topic_id),
                Arc::<str>::from(name.as_str()),
            );
            let is_new_now = |partition| {
                is_all_new
                    || before.as_ref().is_some_and(|it| is_new(it, partition))
                    || empty.contains(&TopicPartition::new(topic.clone(), partition))
            };
            let mut note = note_of(topic_id, count, is_new_now, now_ms);
            note.lost_offsets = stored.is_some_and(|it| it.lost_offsets);
            let is_same = |it: &Note| {
                (it.topic_id, it.new_from, &it.empty_partitions)
                    == (topic_id, note.new_from, &note.empty_partitions)
            };
            if !stored.is_some_and(is_same) {
                records.push(note_record(&key, Some(note)));
            }
        }
        let noted = || {
            self.notes_of(group_id)
                .filter(|((_, is_pattern, _), _)| *is_pattern)
        };
        let mut listed: usize = noted().map(|(_, note)| note.matched_topics.len()).sum();
        if listed + review.patterns.values().map(Vec::len).sum::<usize>() > MATCHED_TOPICS_MAX {
            // The note on a pattern that is no longer used goes only now, because its member may return.
            let used = self
                .groups
                .get(group_id)
                .map(|it| it.patterns())
                .unwrap_or_default();
            for (key, note) in noted().filter(|((.., pattern), _)| !used.contains(pattern)) {
                listed -= note.matched_topics.len();
                records.push(note_record(key, None));
            }
        }
        for (pattern, matched) in &review.patterns {
            if records.len() < room && listed + matched.len() <= MATCHED_TOPICS_MAX {
                listed += matched.len();
                let note = Note {
                    timestamp: now_ms,
                    matched_topics: matched.clone(),
                    ..Note::default()
                };
                records.push(note_record(
                    &(group_id.clone(), true, pattern.clone()),
                    Some(note),
                ));
            }
        }
        records
    }
}
