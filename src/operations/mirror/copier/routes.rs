//! Follows the leaders of both sides, and gives each partition its route.

use tokio::time::{Instant, sleep};

use super::Copier;
use kavka_cluster_client::Metadata;
use kavka_cluster_client::mirror_state::{Phase, State, TopicEntry};
use kavka_concepts::TopicPartition;
use kavka_concepts::ids::uuid_text;
use kavka_copying::following::Route;
use kavka_copying::reading::{Place, id_of, may_be, partitions_of};
use kavka_copying::{At, CopyError, CopyResult, refuse};

const LOOKS_IN_A_SECOND_MAX: u32 = 10;
/// While a partition keeps failing, the pause between two looks at all metadata doubles up to this.
const LONGEST_PAUSE_SECONDS: u32 = 3;
/// It looks this often even if nothing fails.
const LOOK_SECONDS: u32 = 20;

pub(super) fn state_key(route: &Route<Place>) -> String {
    format!("{}/{}", uuid_text(route.copy.topic_id), route.name().partition)
}

/// The entry of the route's topic, if that is still copied.
pub(super) fn topic_in<'a>(state: &'a State, route: &Route<Place>) -> Option<&'a TopicEntry> {
    let topic = state.topics.get(&*route.name().topic)?;
    (topic.phase == Phase::Copying && topic.id == Some(uuid_text(route.copy.topic_id))).then_some(topic)
}

impl Copier<'_> {
    pub(super) async fn keep_routing(&self) -> CopyError {
        let shortest_pause = self.mirror.seconds(1) / LOOKS_IN_A_SECOND_MAX;
        let (mut pause, mut version) = (shortest_pause, 0);
        loop {
            let found = self.next_look(version, pause).await;
            pause = (pause * 2).min(self.mirror.seconds(LONGEST_PAUSE_SECONDS));
            self.jobs.note(
                "looking for leaders",
                found.as_ref().map(drop).map_err(Clone::clone),
            );
            let Ok((source, copy, was_calm)) = found else {
                self.needs_routes.set(true);
                continue;
            };
            version = self.mirror.state().topics_version;
            if self.reroute(&source, &copy) || was_calm {
                pause = shortest_pause;
            }
        }
    }

    /// Waits until the routes may have changed. Returns the metadata of both sides, and whether nothing had
    /// asked for it during the `pause`.
    async fn next_look(
        &self,
        topics_version: u64,
        pause: std::time::Duration,
    ) -> CopyResult<(Metadata, Metadata, bool)> {
        let (mirror, began) = (self.mirror, Instant::now());
        sleep(pause).await;
        let was_calm = !self.needs_routes.get();
        while !self.needs_routes.take()
            && mirror.state().topics_version == topics_version
            && began.elapsed() < mirror.seconds(LOOK_SECONDS)
        {
            sleep(mirror.seconds(1) / LOOKS_IN_A_SECOND_MAX).await;
        }
        let (source, copy) = self.both_sides().await?;
        Ok((source, copy, was_calm))
    }

    /// Returns true if any route is new.
    fn reroute(&self, source: &Metadata, copy: &Metadata) -> bool {
        let state = self.mirror.state();
        let (topics, mut routes) = (self.mirror.copied_topics(&state), Vec::new());
        for (topic, topic_id) in &topics {
            let is_ready = self.retentions.borrow().contains_key(topic)
                && !self.mirror.awaits_acls(&self.acl_gate, topic, topic_id);
            let (Ok(original), true) = (source.topic(topic), is_ready) else {
                continue;
            };
            for name in partitions_of(topic, original) {
                let route = places(&state.topics[topic], &name, source, copy)
                    .map(|(source, copy)| Route {
                        track: (source.leader, Some(copy.leader)),
                        source,
                        copy,
                    })
                    .inspect_err(|_| self.needs_routes.set(true));
                routes.push((name, topic_id.as_str(), route));
            }
        }
        self.following.set_routes(routes)
    }
}

/// Where a partition is at the source and at the destination.
pub(crate) fn places(
    entry: &TopicEntry,
    name: &TopicPartition,
    source: &Metadata,
    copy: &Metadata,
) -> CopyResult<(Place, Place)> {
    let places = (
        Place::of(source, name).at_source()?,
        Place::of(copy, name).at_destination()?,
    );
    if !may_be(source.topic(&name.topic).at_source()?, &entry.source_id) {
        refuse!("{} was recreated at the source.", name.topic);
    }
    if id_of(copy.topic(&name.topic).at_destination()?) != entry.id {
        refuse!("{} was recreated at the destination.", name.topic);
    }
    Ok(places)
}
