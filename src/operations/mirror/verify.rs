//! `verify` tells how the records, positions, schemas and ACLs of the two sides differ.

use futures_util::future::LocalBoxFuture;
use tokio::time::{Instant, sleep};

use crate::Mirror;
use crate::comparison::{Comparisons, Extent};
use crate::survey::Survey;
use kavka_cluster_client::mirror_state::{Phase, TopicEntry};
use kavka_copying::CopyResult;
use kavka_copying::completeness::{Cure, Judgement, Kind, Part, Stage, TopicFate};
use kavka_copying::outcomes::Message;
use kavka_copying::selection::Patterns;
use kavka_copying::sentences::some_of;
use kavka_shell::units::counted;

/// A running copier begins a new topic within so many seconds.
const BEGIN_SECONDS: u32 = 30;

impl Mirror {
    /// Fails if the copy differs from the source, or lacks something that is not merely on its way.
    pub fn verify<'a>(&'a self, patterns: &'a Patterns) -> LocalBoxFuture<'a, CopyResult> {
        Box::pin(async move {
            self.chosen_topics(patterns).await?;
            self.check_is_own_source().await?;
            let confirmed = self.confirm_leaders().await;
            let survey = self.await_new_topics(patterns).await?;
            let topics = self.chosen_topics(patterns).await?;
            self.remark(format!(
                "The chosen topics are {}.",
                some_of(topics.keys().cloned())
            ));
            let mut judgement = Box::pin(self.judge(&survey, patterns)).await?;
            judgement.seen(Part::Records, "The newest topics and records", confirmed);
            self.judge_unfinished_promotions(patterns, &mut judgement);
            let unmarked = self.unmarked_copies(&survey.copy).await?;
            let mut tell = |name: &str, compared: CopyResult<Comparisons>| {
                let Some(compared) = judgement.seen(Part::Records, name, compared) else {
                    return;
                };
                if unmarked.contains(name) {
                    // Waiting does not end the lag of such a topic.
                    let lags = compared.iter().any(|(_, it)| it.lag > 0);
                    judgement.lost_mark(if lags { Kind::Missing } else { Kind::Lag }, name);
                }
                self.tell_of_topic(name, &topics[name], compared, &mut judgement);
            };
            Box::pin(self.compare_topics(&topics, Extent::UpToPromotion, &mut tell)).await?;
            for (name, fate) in self.fates(&survey, patterns) {
                if let TopicFate::LeftOut(reason) = fate {
                    self.say(format!("{name}: it is left out. {reason}"));
                }
            }
            judgement.merge(Box::pin(self.compare_positions(&survey.upstream, patterns)).await?);
            let mut copied = self.copied_topics(&self.state());
            copied.retain(|name, _| topics.contains_key(name));
            // After a promotion, the schemas and ACLs are the destination's own to change.
            if !copied.is_empty() {
                Box::pin(self.judge_schemas(&copied, &mut judgement)).await;
                Box::pin(self.judge_acls(&copied, &mut judgement)).await;
            }
            self.conclude(&judgement)?;
            self.say(match judgement.is_complete() {
                true => "All that is copied is equal to the source.",
                false => "The copy is not complete, which --accept-loss accepts.",
            });
            Ok(())
        })
    }

    /// A topic that was created a moment ago is only lag, unless no copier begins it.
    async fn await_new_topics(&self, patterns: &Patterns) -> CopyResult<Survey> {
        let deadline = Instant::now() + self.seconds(BEGIN_SECONDS);
        loop {
            let survey = self.survey().await?;
            let are_begun = self
                .fates(&survey, patterns)
                .values()
                .all(|it| *it != TopicFate::NotBegun);
            if are_begun || Instant::now() >= deadline {
                return Ok(survey);
            }
            sleep(self.settings.second).await;
        }
    }

    fn tell_of_topic(
        &self,
        name: &str,
        entry: &TopicEntry,
        compared: Comparisons,
        judgement: &mut Judgement,
    ) {
        let (mut equal, mut cleaned, mut lag, mut faults) = (0, 0, 0, Vec::<Message>::new());
        let mut deleted = 0;
        for (partition, it) in compared {
            deleted = it.deleted_here.saturating_add(deleted);
            (equal, lag) = (equal + it.equal, it.lag.saturating_add(lag));
            cleaned = it
                .cleaned_here
                .saturating_add(it.cleaned_at_source.count)
                .saturating_add(cleaned);
            if it.untraced.count > 0 {
                self.remark(format!(
                    "Note: {partition} lacks {}. Applications may have deleted those keys since the promotion, \
                     which is too long ago to tell.",
                    it.untraced
                ));
            }
            faults.extend(it.judge(&partition, judgement));
        }
        if !faults.is_empty()
            && !matches!(
                entry.phase,
                Phase::Stopped {
                    is_source_gone: true,
                    ..
                }
            )
        {
            judgement.advise(Cure::of_records(&entry.phase), name);
        }
        let mut line = format!("{name}: {} equal", counted(equal, "record"));
        line.extend(
            (cleaned > 0).then(|| format!(", {cleaned} removed by retention or compaction on one side only")),
        );
        line.extend((deleted > 0).then(|| format!(", {deleted} deleted at the destination only")));
        match &entry.phase {
            Phase::Stopped { reason, .. } => {
                judgement.topic(name, &TopicFate::Stopped(reason.clone()), Stage::Growing);
                faults.push(format!("It is stopped. {reason}").into());
            }
            Phase::Promoted { .. } => line.push_str(", up to its promotion"),
            _ => {}
        }
        line.extend((lag > 0).then(|| format!(", {lag} more at the source")));
        self.say(line + ".");
        for fault in faults {
            self.say(Message::around(fault.outcomes(), format!("  {fault}")));
        }
    }
}
