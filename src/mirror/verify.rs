//! `verify` tells how the records and the positions of the two sides differ.

use futures_util::future::LocalBoxFuture;

use crate::error::refuse;
use crate::{Mirror, MirrorResult, OnLoss, Patterns};
use kavka_cluster_client::mirror_state::Phase;
use kavka_shell::units::counted;

impl Mirror {
    /// Fails if a topic differs or is stopped. Lag is no difference.
    pub fn verify<'a>(&'a self, patterns: &'a Patterns) -> LocalBoxFuture<'a, MirrorResult> {
        Box::pin(async move {
            let (topics, mut bad) = (self.chosen_topics(patterns).await?, 0);
            self.check_is_own_source().await?;
            for (name, entry) in &topics {
                let (mut equal, mut cleaned, mut lag, mut faults) = (0, 0, 0, Vec::new());
                for (partition, it) in self.compare_topic(name, entry, true).await? {
                    (equal, lag) = (equal + it.equal, it.lag.saturating_add(lag));
                    cleaned = it
                        .cleaned_here
                        .count
                        .saturating_add(it.cleaned_at_source.count)
                        .saturating_add(cleaned);
                    faults.extend((it.only_here.count > 0).then(|| {
                        format!(
                            "{partition}: the source has other records or none at {}.",
                            it.only_here
                        )
                    }));
                    faults.extend(
                        (it.missing.count > 0)
                            .then(|| format!("{partition}: the destination lacks {}.", it.missing)),
                    );
                }
                let mut line = format!("{name}: {} equal", counted(equal, "record"));
                line.extend(
                    (cleaned > 0)
                        .then(|| format!(", {cleaned} removed by retention or compaction on one side only")),
                );
                match &entry.phase {
                    Phase::Stopped { reason, .. } => faults.push(format!("It is stopped. {reason}")),
                    Phase::Promoted { .. } => line.push_str(", up to its promotion"),
                    _ => {}
                }
                line.extend((lag > 0).then(|| format!(", {lag} more at the source")));
                self.say(line + ".");
                faults.iter().for_each(|fault| self.say(format!("  {fault}")));
                bad += usize::from(!faults.is_empty());
            }
            let left_out = self
                .state()
                .reports
                .get(&self.settings.name)
                .map(|it| it.left_out.clone());
            for (name, reason) in left_out
                .iter()
                .flatten()
                .filter(|(name, _)| patterns.matches(name))
            {
                self.say(format!("{name}: it is left out. {reason}"));
                bad += 1;
            }
            Box::pin(self.compare_positions(patterns))
                .await?
                .conclude(OnLoss::Fail, &self.print_remark)?;
            if bad > 0 {
                refuse!("The copy is not right for {}.", counted(bad, "topic"));
            }
            self.say("All that is copied is equal to the source.");
            Ok(())
        })
    }
}
