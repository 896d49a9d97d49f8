//! Fetches the partitions of one track. While the sink writes one response, the next fetch is under way.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use futures_util::future::join;
use tokio::time::{Instant, sleep, sleep_until};

use super::{Failures, Follower, Member, News, Sink, Track};
use crate::reading::pace::{PAUSE_SECONDS_MAX, after_pause};
use crate::reading::session::{Fetched, Session, fetch_together};
use crate::reading::silence;
use crate::{At, CopyError, CopyResult};
use kavka_concepts::TopicPartition;
use kavka_io::switches::{Rule, is_off};

const SECONDS_BETWEEN_PROBES: u32 = 10;
const PROBE_WAIT_SECONDS: u32 = 5;
const PROBE_BYTES: i32 = 1 << 20;
/// A leader may answer at once with nothing of use.
const EMPTY_FETCHES_IN_A_SECOND_MAX: u32 = 50;

/// What a probe has found at an offset.
pub(super) type Probed<S> = (Rc<Member<S>>, i64, News);
type AllNews = BTreeMap<TopicPartition, CopyResult<News>>;

impl<S: Sink> Track<'_, S> {
    pub(super) async fn keep_fetching(&self) -> ! {
        let following = self.following;
        let (mut session, mut loads, mut version) = (Session::default(), Vec::new(), 0);
        let (mut last_response, mut last_full_round) = (None, Instant::now());
        loop {
            let newcomers = self.admitted.borrow().clone();
            self.update_session(&mut session, &mut version, &mut last_response);
            if self.members.borrow().is_empty() {
                loads.clear();
                self.has_admitted.notified().await;
                continue;
            }
            let (began, asked_ms) = (Instant::now(), following.clock.now_ms());
            let fetch = following.pace.fetch(&mut session, &mut last_response);
            let (response, ()) = join(fetch, self.write(std::mem::take(&mut loads))).await;
            if response.is_ok() {
                self.fail(self.with_outdated_match(newcomers)).await;
            }
            let mut news = AllNews::new();
            match response {
                Ok(response) => {
                    if response.has_all_news && last_full_round.elapsed() > following.second {
                        last_full_round = Instant::now();
                        news = self.for_all(|| Ok(News::Batches(Bytes::new())));
                    }
                    for (name, fetched) in response.partitions {
                        let noted = fetched.at_source().and_then(|it| self.note_fetched(&name, it));
                        news.insert(name, noted);
                    }
                    self.add_probed(&mut news);
                }
                Err(error) => news = self.for_all(|| Err(error.clone())),
            }
            let (has_advanced, failures) = self.hand_over(news, asked_ms, &mut session, &mut loads);
            self.fail(failures).await;
            if !has_advanced {
                sleep_until(began + following.second / EMPTY_FETCHES_IN_A_SECOND_MAX).await;
            }
        }
    }

    /// No fetch session spans the time from a match to its first fetch, so no error would show that the
    /// source has got other logs while this process was paused.
    fn with_outdated_match(&self, newcomers: Vec<Rc<Member<S>>>) -> Failures<S::Target> {
        let outdated = newcomers.into_iter().filter(|member| {
            let is_late = member.matching_began.elapsed() > self.following.second * PAUSE_SECONDS_MAX;
            self.following
                .during(&member.attempt, |it| it.on_first_response(is_late))
                == Some(true)
        });
        outdated.map(|it| (it.attempt.clone(), after_pause())).collect()
    }

    fn offset_of(&self, member: &Member<S>) -> Option<i64> {
        self.following.during(&member.attempt, Follower::fetch_offset)
    }

    /// `version` is that of the table at the last call.
    fn update_session(&self, session: &mut Session, version: &mut u64, last_response: &mut Option<Instant>) {
        let (mut members, new_version) = (self.members.borrow_mut(), self.following.table.borrow().version);
        if std::mem::replace(version, new_version) != new_version {
            members.retain(|name, member| {
                let is_current = self.following.is_current(&member.attempt);
                if !is_current {
                    session.forget(name);
                }
                is_current
            });
        }
        last_response.take_if(|_| members.is_empty());
        for member in self.admitted.take() {
            if let Some(offset) = self.offset_of(&member) {
                session.want(&member.attempt.source, offset);
                members.insert(member.attempt.name().clone(), member);
            }
        }
    }

    fn for_all(&self, news: impl Fn() -> CopyResult<News>) -> AllNews {
        self.members
            .borrow()
            .keys()
            .map(|name| (name.clone(), news()))
            .collect()
    }

    fn note_fetched(&self, name: &TopicPartition, fetched: Fetched) -> CopyResult<News> {
        if let Some(member) = self.members.borrow().get(name) {
            self.following
                .during(&member.attempt, |it| it.on_fetched(name, &fetched))
                .transpose()?;
        }
        Ok(News::Batches(fetched.batches))
    }

    fn add_probed(&self, news: &mut AllNews) {
        for (member, offset, probed) in self.probed.take() {
            let name = member.attempt.name();
            let is_silent = news
                .get(name)
                .is_none_or(|it| matches!(it, Ok(News::Batches(it)) if it.is_empty()));
            if is_silent && self.offset_of(&member) == Some(offset) {
                news.insert(name.clone(), Ok(probed));
            }
        }
    }

    /// Also returns whether any partition has advanced.
    fn hand_over(
        &self,
        news: AllNews,
        asked_ms: i64,
        session: &mut Session,
        loads: &mut Vec<S::Load>,
    ) -> (bool, Failures<S::Target>) {
        let (members, mut has_advanced, mut failures) = (self.members.borrow(), false, Failures::new());
        for (name, news) in news {
            let Some((member, offset)) = members.get(&name).and_then(|it| Some((it, self.offset_of(it)?)))
            else {
                continue;
            };
            let bytes = match &news {
                Ok(News::Batches(batches)) => batches.len(),
                _ => 0,
            };
            match news.and_then(|news| self.sink.take(member, offset, news, asked_ms)) {
                Ok((next_offset, load)) => {
                    if next_offset > offset {
                        self.following
                            .during(&member.attempt, |it| it.on_taken(next_offset));
                        session.want(&member.attempt.source, next_offset);
                        has_advanced = true;
                    }
                    loads.extend(load);
                }
                Err(error) => {
                    self.following.during(&member.attempt, |it| it.on_refusal(bytes));
                    failures.push((member.attempt.clone(), error));
                }
            }
        }
        (has_advanced, failures)
    }

    pub(super) async fn keep_probing(&self) -> ! {
        let following = self.following;
        loop {
            sleep(following.second * SECONDS_BETWEEN_PROBES).await;
            // While the fetches pause, as under a limit on their rate, it is no wonder that nothing comes.
            if !self.probed.borrow().is_empty() {
                continue;
            }
            let stalled = BTreeMap::from_iter(self.members.borrow().iter().filter_map(|(name, member)| {
                let offset = following.during(&member.attempt, Follower::look_for_stall)??;
                Some((name.clone(), (member.clone(), offset)))
            }));
            let wanted = stalled
                .values()
                .map(|(member, offset)| (&member.attempt.source, *offset));
            let wait =
                (following.second * PROBE_WAIT_SECONDS).min(following.source.settings().request_timeout / 2);
            let (began, bytes) = (Instant::now(), following.pace.share().min(PROBE_BYTES));
            // The fetch session meets any lasting error too.
            let Ok(response) = fetch_together(&following.source, wanted, bytes, bytes, wait).await else {
                continue;
            };
            following.pace.charge(&response, began);
            let is_silent = response.has_all_news && response.bytes() == 0;
            let probed = response.partitions.into_iter().filter_map(|(name, fetched)| {
                let (member, offset) = stalled
                    .get(&name)
                    .filter(|(it, offset)| self.offset_of(it) == Some(*offset))?;
                let fetched = fetched.ok().filter(|it| it.log_start <= *offset)?;
                let news = match is_silent {
                    true => News::GapTo(self.note_silence(member, *offset, fetched.high_watermark)?),
                    false => News::Batches(fetched.batches),
                };
                Some((member.clone(), *offset, news))
            });
            self.probed.replace(probed.collect());
        }
    }

    /// Returns the end of a gap that may be passed.
    fn note_silence(&self, member: &Member<S>, offset: i64, high_watermark: i64) -> Option<i64> {
        if is_off(Rule::AwaitProofOfGap) && member.is_compacted && high_watermark > offset {
            return Some(high_watermark);
        }
        let obstacle = CopyError::Source(silence(member.attempt.name(), offset));
        let end = self
            .following
            .during(&member.attempt, |it| it.on_silence(high_watermark, obstacle))??;
        (member.is_compacted && member.accepts_gap).then_some(end)
    }
}
