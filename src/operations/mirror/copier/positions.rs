//! Publishes the positions of groups, and lets the log starts rise. `positions/` has the rules.

use std::cell::RefCell;
use std::collections::BTreeSet;

use tokio::time::Instant;

use super::Copier;
use super::barriers::CaughtUp;
use crate::positions::{self, GroupsHere, HeldStarts, Outputs, RisenStart, Starts};
use kavka_cluster_client::mirror_state::{Change, GroupEntry, MirrorEntry, Phase, Position, State};
use kavka_copying::completeness::{Judgement, Kind, Part};
use kavka_copying::positions::{
    Barrier, COMMIT_SECONDS, GROUPS_AT_ONCE, Group, HIDDEN_GROUPS_SECONDS, Positions, PositionsRead,
    TopicIds, Wait, hidden_groups, offset_in,
};
use kavka_copying::sentences::some_of;
use kavka_copying::{At, CopyError, CopyResult};

const LOOK_SECONDS: u32 = 5;
/// While positions wait, their barrier is read again at least so often, and the cause is reported.
const OVERDUE_SECONDS: u32 = 60;
/// The destination lets the positions of a group without members expire, so they are committed again.
const RENEWAL_SECONDS: u32 = 600;

pub(super) struct PositionMemory {
    pending: Option<Pending>,
    /// The topics that were being copied at the last look, and the source's positions on them.
    topics: TopicIds,
    latest: Positions,
    /// The safe positions and the floors that need no commit until the next renewal.
    published: Positions,
    floors: Positions,
    held_starts: HeldStarts,
    caught_up: CaughtUp,
    hidden: Judgement,
    /// What the last publication has left undone.
    undone: Judgement,
    began: Instant,
    next_look: Instant,
    next_rights_check: Instant,
    last_renewal: Instant,
    look_outcome: CopyResult,
    publication_outcome: CopyResult,
}

impl Default for PositionMemory {
    fn default() -> Self {
        let now = Instant::now();
        Self {
            pending: None,
            topics: TopicIds::new(),
            latest: Positions::new(),
            published: Positions::new(),
            floors: Positions::new(),
            held_starts: HeldStarts::default(),
            caught_up: CaughtUp::new(),
            hidden: Judgement::default(),
            undone: Judgement::default(),
            began: now,
            next_look: now,
            next_rights_check: now,
            last_renewal: now,
            look_outcome: Ok(()),
            publication_outcome: Ok(()),
        }
    }
}

/// Positions that wait until the copy has passed their barrier.
struct Pending {
    at_ms: i64,
    topics: TopicIds,
    /// Only the groups whose positions have changed.
    positions: Positions,
    barrier: Barrier,
    /// The topics that the source had when the barrier was read.
    listed: BTreeSet<String>,
    /// The topics that `Outputs` had before that. One that was noted later may have been hidden until then.
    noted: BTreeSet<String>,
    /// When the wait began, or when its cause was last reported.
    since: Instant,
    /// The source's log starts that had risen before the positions were read.
    starts: Starts,
    /// Why some groups are missing.
    unread: CopyResult,
}

/// What kind of positions the copier commits.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Grade {
    Floor,
    /// A forced promotion takes these back.
    Provisional,
    /// They were read at this time.
    Safe {
        at_ms: i64,
    },
}

/// What has become of the groups that were to get positions.
struct Delivery {
    done: Positions,
    left_alone: Vec<Group>,
    /// The failure of the first group that has one.
    outcome: CopyResult,
}

impl Copier<'_> {
    /// While there is nothing to do, it repeats the last outcome.
    pub(super) async fn follow_positions(&self, memory: &mut PositionMemory) -> CopyResult {
        self.note_caught_up(
            &mut memory.caught_up,
            memory.pending.as_ref().map(|it| &it.barrier),
        );
        // The groups of a new copy must be known before a promotion can take it.
        let has_other_topics = self.mirror.copied_topics(&self.mirror.state()) != memory.topics;
        if memory.next_look <= Instant::now() || has_other_topics || memory.look_outcome.is_err() {
            memory.look_outcome = Box::pin(self.look_at_groups(memory)).await;
            memory.next_look = Instant::now() + self.mirror.seconds(LOOK_SECONDS);
        }
        if let Some(passed) = memory.pending.take_if(|it| self.holdup(&it.barrier).is_none()) {
            self.note_caught_up(&mut memory.caught_up, Some(&passed.barrier));
            memory.publication_outcome = Box::pin(self.publish(passed, memory)).await;
        }
        let mut findings = memory.hidden.clone();
        findings.merge(memory.undone.clone());
        if memory
            .publication_outcome
            .as_ref()
            .is_err_and(CopyError::is_denial)
        {
            findings.seen(
                Part::Groups,
                "Some committed offsets",
                memory.publication_outcome.clone(),
            );
        }
        let uncovered = some_of(self.uncovered());
        if !uncovered.is_empty() {
            let text = format!(
                "A forced promotion would put all groups at the log's start, because the copy of {uncovered} may \
                 lack their output. That ends when the copy has caught up, or topics.exclude names it."
            );
            findings.add(Kind::Lag, Part::Groups, text);
        }
        self.note_findings(Part::Groups, findings);
        memory
            .look_outcome
            .clone()
            .and(memory.publication_outcome.clone())
    }

    pub(super) fn uncovered(&self) -> Vec<String> {
        let (state, settings) = (self.mirror.state(), &self.mirror.settings);
        // The state still has the id of a deleted copy if another topic has taken its name.
        let copy_id = |name: &str| {
            state
                .topics
                .get(name)?
                .id
                .clone()
                .filter(|_| !self.left_out.borrow().contains_key(name))
        };
        let mut names = Outputs::of(&state, &settings.name).uncovered(copy_id);
        names.retain(|name| settings.has_topic(name));
        names
    }

    /// No failure keeps the groups from their floors, or the logs from their starts.
    async fn look_at_groups(&self, memory: &mut PositionMemory) -> CopyResult {
        let (starts, was_waiting) = (self.risen_starts(), memory.pending.is_some());
        let seconds = memory.began.elapsed().div_duration_f64(self.mirror.seconds(1));
        let overdue = memory.held_starts.overdue(&starts, seconds as u64);
        let result = Box::pin(self.renew_pending(memory, starts)).await;
        if was_waiting || result.is_err() || !overdue.is_empty() {
            let mut floors = self.floors(&memory.latest, &overdue);
            floors.retain(|group, it| memory.floors.get(group) != Some(it));
            let delivery = Box::pin(self.deliver(floors, &memory.topics, Grade::Floor)).await;
            self.allow_starts(&overdue);
            let delivery = delivery?;
            memory.floors.extend(delivery.done);
            memory.publication_outcome = memory.publication_outcome.clone().and(delivery.outcome);
        }
        result
    }

    async fn renew_pending(&self, memory: &mut PositionMemory, starts: Starts) -> CopyResult {
        let (mirror, at_ms) = (self.mirror, self.mirror.clock.now_ms());
        let (topics, agreement) = (mirror.copied_topics(&mirror.state()), self.trust.agreement());
        let read = self.read_positions(&topics).await?;
        let needs_renewal = memory.last_renewal.elapsed() > mirror.seconds(RENEWAL_SECONDS);
        if needs_renewal || topics != memory.topics {
            (memory.published, memory.floors) = Default::default();
        }
        (memory.topics, memory.latest) = (topics.clone(), read.positions.clone());
        if needs_renewal {
            memory.last_renewal = Instant::now();
            if self.trust.is_beyond_doubt(agreement) {
                self.trust.check_cluster_id().await?;
                self.forget_expired(&topics, &read).await?;
            }
        }
        let (unread, mut positions) = (read.check().at_source(), read.positions);
        positions.retain(|group, it| memory.published.get(group) != Some(it));
        self.note_groups(&topics, &positions).await?;
        self.store_caught_up(&memory.caught_up).await?;
        if memory.next_rights_check <= Instant::now() {
            memory.next_rights_check = Instant::now() + mirror.seconds(HIDDEN_GROUPS_SECONDS);
            memory.hidden = hidden_groups(&mirror.brief(&mirror.source), &mirror.settings.selection)
                .await
                .at_source()?;
        }
        let is_outdated = match &mut memory.pending {
            Some(pending) => self.lower_barrier(pending, &memory.caught_up).await?,
            None => false,
        };
        let given_up = memory.pending.take_if(|_| is_outdated);
        if memory.pending.is_none() {
            let noted = Outputs::of(&mirror.state(), &mirror.settings.name).names();
            let (barrier, listed) = match positions.is_empty() && self.uncovered().is_empty() {
                true => Default::default(),
                false => self.read_barrier(&memory.caught_up).await?,
            };
            self.trust.check(agreement)?;
            memory.pending = Some(Pending {
                at_ms,
                topics,
                positions,
                barrier,
                listed,
                noted,
                since: given_up.map_or_else(Instant::now, |it| it.since),
                starts,
                unread,
            });
        }
        if let Some(pending) = memory.pending.as_mut().filter(|it| self.is_overdue(it)) {
            pending.since = Instant::now();
            let cause = self.holdup(&pending.barrier).and_then(|it| it.cause());
            memory.publication_outcome = cause.map(CopyError::Refused).map_or(Ok(()), Err);
        }
        Ok(())
    }

    fn is_overdue(&self, pending: &Pending) -> bool {
        pending.since.elapsed() >= self.mirror.seconds(OVERDUE_SECONDS)
    }

    /// Ends the wait for what the source has deleted or lost since the barrier was read.
    ///
    /// Returns true if the barrier must be replaced, because a topic that it holds to be unreachable is shown
    /// again. A deleted topic is no reason for that. Its wait ends when it is stopped, and a new barrier
    /// might only wait for the next deleted topic.
    async fn lower_barrier(&self, pending: &mut Pending, caught_up: &CaughtUp) -> CopyResult<bool> {
        let may_be_deleted = self
            .holdup(&pending.barrier)
            .is_some_and(|it| it.wait >= Wait::Unmatched);
        if !may_be_deleted && !self.is_overdue(pending) {
            return Ok(false);
        }
        let (later, listed) = match self.read_barrier(caught_up).await {
            // A partition that is offline for a moment is no failure of this job.
            Err(_) if !self.is_overdue(pending) => return Ok(false),
            read => read?,
        };
        // Otherwise the publication would take a newer, hidden topic for deleted.
        pending.listed.extend(listed);
        pending.barrier.forget_vanished(&later);
        pending.barrier.lower_to(&later);
        let holdup = self.holdup(&pending.barrier);
        Ok(holdup.is_some_and(|it| it.wait == Wait::Unreachable && !later.is_unreachable(&it.name.topic)))
    }

    async fn read_positions(&self, topics: &TopicIds) -> CopyResult<PositionsRead> {
        let mirror = self.mirror;
        let known = positions::stored(&mirror.state(), topics).into_keys().collect();
        mirror
            .settings
            .selection
            .read_positions(&mirror.brief(&mirror.source), known, topics)
            .await
            .at_source()
    }

    /// A forced promotion must know of these groups, or they would begin wherever their settings say. A
    /// position that the source has taken back needs no more output, so it is safe at once.
    async fn note_groups(&self, topics: &TopicIds, positions: &Positions) -> CopyResult {
        let note = |state: &State| {
            Ok(positions::changes(
                state,
                &self.still_copied(state, topics),
                positions,
                |_, _, new, stored| {
                    if let Some(safe) = stored.safe.as_mut().filter(|safe| safe.0 > new.0) {
                        safe.clone_from(new);
                    }
                },
            ))
        };
        self.mirror.store.update(&note).await
    }

    fn still_copied(&self, state: &State, topics: &TopicIds) -> TopicIds {
        let mut copied = self.mirror.copied_topics(state);
        copied.retain(|name, id| topics.get(name) == Some(id));
        copied
    }

    /// Also names the topics that keep the positions from being safe.
    fn grade(&self, passed: &Pending) -> (Grade, Judgement) {
        let (mut grade, mut undone) = (Grade::Safe { at_ms: passed.at_ms }, Judgement::default());
        for (name, entry) in self.mirror.state().topics_of(&self.mirror.settings.name) {
            if passed.barrier.has_bypassed(name, entry) {
                grade = Grade::Provisional;
                let (event, advice) = match entry.phase {
                    Phase::Stopped { .. } => ("stopped", "Copy it again, or name it in topics.exclude."),
                    Phase::Promoted { .. } if passed.barrier.is_unreachable(name) => (
                        "was promoted",
                        "If that was a drill, copy it again. If it is in use, name it in topics.exclude.",
                    ),
                    _ => continue,
                };
                let text = format!(
                    "A forced promotion would put all groups back to where they were when {name} {event}, \
                     because its copy may lack their output. {advice}"
                );
                undone.add(Kind::Lag, Part::Groups, text);
            }
        }
        let uncovered = BTreeSet::from_iter(self.uncovered());
        for name in self.left_out.borrow().keys() {
            if !uncovered.contains(name) && passed.barrier.has_records_of(name) {
                grade = Grade::Provisional;
                let text = format!(
                    "A forced promotion would put all groups back to where they were before {name} was left out, \
                     because it may hold their output. Remove the cause, or name it in topics.exclude."
                );
                undone.add(Kind::Lag, Part::Groups, text);
            }
        }
        (grade, undone)
    }

    async fn publish(&self, mut passed: Pending, memory: &mut PositionMemory) -> CopyResult {
        let (grade, mut undone) = self.grade(&passed);
        // While nothing changes, no barrier is read.
        if !passed.listed.is_empty() {
            let gone = &passed.noted - &passed.listed;
            self.note_passed(&passed.barrier, &gone).await?;
        }
        passed.barrier.limit(&mut passed.positions);
        positions::lift(
            &mut passed.positions,
            &self.floors(&memory.latest, &Starts::new()),
        );
        memory
            .published
            .retain(|group, _| !passed.positions.contains_key(group));
        let delivery = Box::pin(self.deliver(passed.positions, &passed.topics, grade)).await?;
        for Group { id, .. } in delivery.left_alone {
            let text = format!(
                "The group {id} is in use at the destination, so its committed offsets no longer follow the \
                 source's."
            );
            undone.add(Kind::Excluded, Part::Groups, text);
        }
        memory.undone = undone;
        let outcome = passed.unread.and(delivery.outcome);
        if matches!(grade, Grade::Safe { .. }) {
            self.positions_ms.set(Some(passed.at_ms));
            if passed.topics == memory.topics {
                memory.published.extend(delivery.done);
            }
            if outcome.is_ok() {
                self.allow_starts(&passed.starts);
            }
        }
        outcome
    }

    async fn deliver(&self, wanted: Positions, topics: &TopicIds, grade: Grade) -> CopyResult<Delivery> {
        let (mirror, groups) = (self.mirror, Vec::from_iter(wanted.keys().cloned()));
        let mut delivery = Delivery {
            done: Positions::new(),
            left_alone: Vec::new(),
            outcome: Ok(()),
        };
        if groups.is_empty() {
            return Ok(delivery);
        }
        let mut here = GroupsHere::read(&mirror.brief(&mirror.destination), &groups, topics).await;
        Box::pin(mirror.fail_hidden_positions(&wanted, topics, &mut here.read)).await?;
        delivery.outcome = here.read.check().at_destination();
        for groups in Vec::from_iter(wanted).chunks(GROUPS_AT_ONCE) {
            let wanted = Positions::from_iter(groups.iter().cloned());
            let (commits, deadline) = self.store_commits(&wanted, &here, topics, grade).await?;
            let mut failures = mirror
                .destination
                .commit(&Vec::from_iter(commits), deadline)
                .await;
            for (group, positions) in wanted {
                match (
                    failures.remove(&group),
                    here.group(&group, &mirror.state(), topics),
                ) {
                    (Some(error), _) => delivery.outcome = delivery.outcome.and(Err(error)),
                    (None, Some(here)) if grade == Grade::Floor || here.follows(&positions) => {
                        delivery.done.insert(group, positions);
                    }
                    (None, Some(_)) => delivery.left_alone.push(group),
                    (None, None) => {}
                }
            }
        }
        Ok(delivery)
    }

    /// Decides what is committed, and stores that first, so that a later copier knows the mirror's commits.
    /// Returns them with the time until which they may be sent.
    async fn store_commits(
        &self,
        wanted: &Positions,
        here: &GroupsHere,
        topics: &TopicIds,
        grade: Grade,
    ) -> CopyResult<(Positions, Instant)> {
        let decided = RefCell::new((Positions::new(), Instant::now()));
        let note = |state: &State| {
            let (copied, mut commits) = (self.still_copied(state, topics), Positions::new());
            for (group, wanted) in wanted {
                let mut chosen = match here.group(group, state, topics) {
                    Some(here) if grade == Grade::Floor => here.to_lift(wanted),
                    Some(here) => here.to_publish(wanted),
                    None => continue,
                };
                chosen.retain(|name, _| copied.contains_key(&*name.topic));
                commits.extend((!chosen.is_empty()).then(|| (group.clone(), chosen)));
            }
            let mut changes = positions::changes(state, &copied, wanted, |group, name, new, stored| {
                if offset_in(&commits, group, name).is_some() {
                    // What a promotion has stored before it gave the topic back no longer holds.
                    *stored = Position {
                        offset: Some(new.0),
                        previous: offset_in(&here.read.positions, group, name).or(stored.offset),
                        safe: stored.safe.take(),
                        ..Position::default()
                    };
                }
                if matches!(grade, Grade::Safe { .. }) {
                    stored.safe = Some(new.clone());
                }
            });
            let name = &self.mirror.settings.name;
            changes.extend(match (grade, state.mirrors.get(name)) {
                (Grade::Safe { at_ms }, Some(entry)) => Some(Change::put(
                    name,
                    &MirrorEntry {
                        safe_ms: Some(at_ms),
                        ..entry.clone()
                    },
                )),
                _ => self.proof_of_ownership(state),
            });
            decided.replace((commits, Instant::now() + self.mirror.seconds(COMMIT_SECONDS)));
            Ok(changes)
        };
        self.mirror.store.update(&note).await?;
        Ok(decided.into_inner())
    }

    /// Forgets the groups that neither cluster has any more.
    async fn forget_expired(&self, topics: &TopicIds, source: &PositionsRead) -> CopyResult {
        let mirror = self.mirror;
        let lacks = |read: &PositionsRead, group: &Group| {
            !read.positions.contains_key(group) && !read.failed.contains_key(group)
        };
        let mut gone = positions::stored(&mirror.state(), topics);
        gone.retain(|group, _| lacks(source, group));
        let groups = Vec::from_iter(gone.keys().cloned());
        let here = kavka_copying::positions::read(&mirror.brief(&mirror.destination), &groups, topics).await;
        gone.retain(|group, _| lacks(&here, group));
        let keys = gone.iter().flat_map(|(group, positions)| {
            positions
                .keys()
                .map(|name| format!("{}/{}", topics[&*name.topic], group.id))
        });
        let keys = BTreeSet::from_iter(keys);
        self.mirror
            .store
            .update(&|_| Ok(keys.iter().map(|key| Change::remove::<GroupEntry>(key)).collect()))
            .await
    }

    fn risen_starts(&self) -> Starts {
        let mut starts = Starts::new();
        for (name, it) in &*self.following.followers() {
            if it.source_start() > it.allowed_start() {
                let start = RisenStart {
                    topic_id: it.copy_id().to_owned(),
                    offset: it.source_start(),
                    copied_end: it.copied().end,
                };
                starts.insert(name.clone(), start);
            }
        }
        starts
    }

    /// The floors as they are once the `coming` starts are allowed.
    fn floors(&self, at_source: &Positions, coming: &Starts) -> Positions {
        let partitions = self.following.followers();
        positions::floors(at_source, |name| {
            let allowed = partitions.get(name)?.allowed_start();
            Some(coming.get(name).map_or(allowed, |it| it.offset.max(allowed)))
        })
    }

    fn allow_starts(&self, starts: &Starts) {
        for (name, start) in starts {
            self.following
                .update(name, &start.topic_id, |it| it.allow_start(start.offset));
        }
    }
}
