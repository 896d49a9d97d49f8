//! What an operator does at the destination before the cut-over: holds a drill, or moves a group early.

use uuid::Uuid;

use super::super::setup::pick;
use super::super::workloads::admin::Topic;
use super::super::workloads::client::text;
use super::super::workloads::offsets::OFFSETS;
use super::super::workloads::producers::COMPACTED;
use super::super::workloads::transactions::INPUT;
use super::applications::{OUTPUT, TRIMMED, delete};
use super::sites::{Link, PATIENCE_MS, SiteId, Sites};
use crate::isolation::{note, now_ms};
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse, GroupId};

pub const EARLY: &str = "early";
pub const LOSES_ITS_PLACE: &str = "a group that has moved loses its place";

/// A group that has moved. At the destination it has read on in the output, and not in the input.
pub struct MovedGroup {
    /// Each topic with the id of its copy, and with the offset of the group's next record.
    places: [(Topic, Option<Uuid>, i64); 2],
}

impl Sites {
    /// Promotes some topics while the source goes on, writes to them, and deletes them again.
    pub fn hold_drill(&mut self, link: Link) {
        let topics: &[Topic] = pick(&[
            &[INPUT][..],
            &[COMPACTED],
            &[TRIMMED],
            &[OUTPUT],
            &[OUTPUT, INPUT],
        ]);
        let names = Vec::from_iter(topics.iter().map(|it| it.name)).join(",");
        note(format_args!("a drill begins with {names}"));
        self.judge.sites[link.to].was_output_drilled = names == OUTPUT.name;
        let (began_ms, is_forced) = (now_ms(), true);
        while !self.attempt_promotion(link, &names, is_forced).is_success() {
            assert!(
                now_ms() < began_ms + PATIENCE_MS,
                "no progress: the drill keeps failing"
            );
            self.run_for(100);
        }
        self.check_writable(link.to, topics.iter().map(|it| it.partition(0)).collect());
        for &topic in topics {
            self.complete(link.to, "a topic is deleted", async move |mut admin| {
                delete(&mut admin, topic).await
            });
        }
        if fastrand::bool() {
            self.verify(link);
        }
    }

    pub fn commit(&mut self, site: SiteId, group: &'static str, topic: Topic, offset: i64) {
        self.complete(site, "a group commits", async move |mut client| {
            while client
                .commit_offset_of(group, &topic.partition(0), offset)
                .await
                .is_err()
            {}
        });
    }

    /// The group moves on the word of `verify`. What it leaves at the source is mostly deleted.
    pub fn move_group_early(&mut self, link: Link) -> Option<MovedGroup> {
        let end = |sites: &Self, site, topic: Topic| sites.judge.ledger(site, &topic.partition(0)).decided_to;
        let in_input = end(self, link.from, INPUT);
        self.commit(link.from, EARLY, OUTPUT, 0);
        self.commit(link.from, EARLY, INPUT, in_input);
        if !self.verify(link).is_success() {
            return None;
        }
        let in_output = end(self, link.to, OUTPUT);
        note(format_args!(
            "a group moves at {in_input} of the input, and reads the output up to {in_output}"
        ));
        self.commit(link.to, EARLY, OUTPUT, in_output);
        if fastrand::u8(..4) > 0 {
            self.complete(link.from, "a group is deleted", async |mut admin| {
                let request = DeleteGroupsRequest::default().with_groups_names(vec![GroupId(text(EARLY))]);
                let error_of = |response: &DeleteGroupsResponse| response.results[0].error_code;
                while let Err(error) = admin
                    .send(&OFFSETS.partition(0), 2, request.clone(), error_of)
                    .await
                    && error != ErrorCode::GroupIdNotFound
                {}
            });
        }
        let places = [(INPUT, in_input), (OUTPUT, in_output)];
        let places = places.map(|(topic, next)| (topic, self.topic_id(link.to, topic.name), next));
        Some(MovedGroup { places })
    }

    /// After the promotion the group must skip nothing, and keep what it has committed itself.
    pub fn check_moved_group(&self, link: Link, group: &MovedGroup) {
        // `recopy` says that it deletes the positions too.
        let places = group
            .places
            .iter()
            .filter(|(topic, id, _)| self.topic_id(link.to, topic.name) == *id);
        for &(topic, _, next) in places {
            let [source, copy] = [link.from, link.to].map(|it| self.judge.ledger(it, &topic.partition(0)));
            let commits = self.judge.commits(link.to, EARLY, topic);
            let sealed = commits
                .iter()
                .find(|it| it.1.written_ms < self.judge.sites[link.to].sealed_ms[topic.name]);
            let is_own = topic.name == OUTPUT.name && sealed.is_some_and(|it| it.0 == next);
            let lowest = if is_own && copy.lost_ms.is_none() { next } else { 0 };
            let allowed = lowest..=next.max(source.deleted_below).max(copy.deleted_below);
            let found = commits.first().map(|it| it.0);
            assert!(
                found.is_some_and(|it| allowed.contains(&it)),
                "{LOSES_ITS_PLACE} in {}: it has {found:?}, not {allowed:?}",
                topic.name
            );
        }
    }
}
