//! Decides which times may expire. Pure.
//!
//! One clock cannot tell whether it has jumped or whether no backup has run for long. So an unusual gap
//! between two checkpoints does not count as age. Once `--keep` has passed after the gap, the times before it
//! are too old in either case.
//!
//! A gap is unusual if it exceeds all of these: the shorter of `--max-age` and `--keep`, a tenth of `--keep`,
//! two intervals, and one minute. But gaps that repeat are a schedule, and do count as age:
//!
//! - A gap of up to a month, as with a weekly cron job, counts from its second occurrence. A shorter gap that
//!   follows it within `--keep` counts too.
//! - A longer gap counts from its third occurrence, or once two more such gaps have followed it.

use std::time::Duration;

use super::format::{Checkpoint, ClockJump};
use kavka_copying::outcomes::Outcome;
use kavka_shell::time::iso;

const JUMP_MIN: Duration = Duration::from_secs(60);
/// A gap that repeats is the schedule of a cron job. One that is longer than this must repeat twice.
const SCHEDULE_MS_MAX: i64 = 32 * 24 * 3_600_000;
pub(super) const WAY_ON: &str = "`kavka backup run --force-expiry` lets them expire.";

pub(super) struct Keeping {
    keep_ms: Option<i64>,
    usual_gap_ms_max: i64,
}

fn ms(duration: Duration) -> i64 {
    duration.as_millis().try_into().unwrap_or(i64::MAX)
}

impl Keeping {
    /// With `--keep 30d`, a gap of over three days is unusual. With `--keep 2d --max-age 26h` it is one of
    /// over 26 hours, and with `--keep 1h` one of over an hour.
    pub fn new(keep: Option<Duration>, max_age: Duration, interval: Duration) -> Self {
        let usual = keep.map_or(max_age, |keep| max_age.clamp(keep / 10, keep));
        Self {
            keep_ms: keep.map(ms),
            usual_gap_ms_max: ms(usual.max(2 * interval).max(JUMP_MIN)),
        }
    }

    /// The jump that still keeps the times before it.
    fn recent_jump(&self, newest: &Checkpoint) -> Option<ClockJump> {
        let passed_ms = |jump: &ClockJump| newest.complete_ms.unwrap_or(0).saturating_sub(jump.at_ms);
        newest
            .clock_jump
            .filter(|jump| self.keep_ms.is_some_and(|keep_ms| passed_ms(jump) < keep_ms))
    }

    /// What the checkpoint that follows `last` at `at_ms` must remember.
    pub fn jump_after(&self, last: &Checkpoint, at_ms: i64) -> Option<ClockJump> {
        let gap_ms = at_ms.saturating_sub(last.at_ms);
        let repeats = |jump: ClockJump| jump.gap_ms.abs_diff(gap_ms) <= gap_ms.unsigned_abs() / 4;
        // A job that runs on Mondays and Wednesdays has gaps of two lengths, which take turns.
        let covers = |jump: ClockJump| (gap_ms..=SCHEDULE_MS_MAX).contains(&jump.gap_ms);
        let is_short = gap_ms <= SCHEDULE_MS_MAX;
        let is_schedule =
            |jump: ClockJump| repeats(jump) && (is_short || jump.uncounted_ms / 3 >= gap_ms / 2);
        if gap_ms <= self.usual_gap_ms_max
            || self.recent_jump(last).is_some_and(covers)
            || last.clock_jump.is_some_and(is_schedule)
        {
            return last.clock_jump;
        }
        // If all long gaps added up, nothing would ever expire of a backup that runs now and then.
        let earlier_ms = self
            .recent_jump(last)
            .map_or(0, |it| if is_short { it.uncounted_ms } else { it.gap_ms });
        Some(ClockJump {
            at_ms,
            gap_ms,
            uncounted_ms: gap_ms.saturating_add(earlier_ms),
        })
    }

    /// The oldest moment that must stay restorable, or `None` if nothing more may expire.
    pub fn since_ms(&self, newest: &Checkpoint, now_ms: i64) -> Option<i64> {
        let keep_ms = self.keep_ms.filter(|_| !newest.holds_last_copy)?;
        let uncounted_ms = self.recent_jump(newest).map_or(0, |it| it.uncounted_ms.max(0));
        Some(
            now_ms
                .min(newest.complete_ms?)
                .saturating_sub(keep_ms)
                .saturating_sub(uncounted_ms),
        )
    }

    /// Says why times are kept for longer than the user has asked.
    pub fn explain(&self, newest: &Checkpoint) -> Option<String> {
        newest
            .last_copy_warning()
            .or(self.recent_jump(newest).map(|jump| {
                format!(
                    "No checkpoint lies between {} and {}. The clock may have jumped, so that gap does not \
                     count towards --keep, and older checkpoints stay. {WAY_ON}",
                    iso(jump.at_ms.saturating_sub(jump.gap_ms)),
                    iso(jump.at_ms)
                )
            }))
    }
}

impl Checkpoint {
    pub(super) fn last_copy_warning(&self) -> Option<String> {
        self.holds_last_copy
            .then(|| format!("{} {WAY_ON}", Outcome::ClusterLost))
    }
}

#[cfg(test)]
mod keeping_test {
    use super::*;

    const DAY_MS: i64 = 24 * 3_600_000;

    /// The first day that `--once --keep 30d` keeps after runs on these days, and whether it warns.
    fn kept_after(days: impl IntoIterator<Item = i64>) -> (i64, bool) {
        let hour = Duration::from_secs(3600);
        let keeping = Keeping::new(Some(30 * 24 * hour), 26 * hour, JUMP_MIN);
        let mut newest = Checkpoint::default();
        for at_ms in days.into_iter().map(|day| day * DAY_MS) {
            newest.clock_jump = keeping.jump_after(&newest, at_ms);
            (newest.at_ms, newest.complete_ms) = (at_ms, Some(at_ms));
        }
        let since_ms = keeping.since_ms(&newest, newest.at_ms).unwrap();
        (since_ms / DAY_MS, keeping.explain(&newest).is_some())
    }

    #[test]
    fn jumps_do_not_count_as_age() {
        assert_eq!(kept_after((0..=40).chain([400, 400, 401])), (11, true));
        assert_eq!(kept_after((0..=40).chain([400, 760, 760])), (10, true));
        assert_eq!(kept_after((0..=40).chain([50])), (10, true));
    }

    #[test]
    fn expiry_goes_on_by_itself_when_keep_has_passed_after_a_jump() {
        assert_eq!(kept_after((0..=40).chain(400..430)), (39, true));
        assert_eq!(kept_after((0..=40).chain(400..=430)), (400, false));
    }

    #[test]
    fn daily_and_weekly_schedules_are_no_jumps() {
        assert_eq!(kept_after(0..=70), (40, false));
        assert_eq!(kept_after((0..=70).step_by(7)), (40, false));
    }

    #[test]
    fn runs_that_are_months_apart_still_expire() {
        assert_eq!(kept_after([0, 90, 181, 273]), (243, false));
        assert_eq!(kept_after([0, 40, 140, 180, 280, 320]), (150, true));
    }

    #[test]
    fn schedule_with_uneven_gaps_still_expires() {
        let (first_day, _) = kept_after((0..=700_i64).filter(|day| matches!(day % 14, 0 | 4)));
        assert!((656..=670).contains(&first_day), "{first_day}");
    }
}
