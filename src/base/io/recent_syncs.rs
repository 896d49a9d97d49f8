//! Which of a disk's last eight syncs were slow. A broker's heartbeats tell that to the controller. Pure.

use std::time::Duration;

/// A cloud volume needs a few milliseconds, and seconds once it is throttled.
const SLOW_SYNC: Duration = Duration::from_millis(300);
/// Even a throttled volume lets a sync through now and then.
const SLOW_SYNCS_MIN: u32 = 6;

/// A bit is set for each slow sync. The latest is the lowest.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RecentSyncs(pub u8);

impl RecentSyncs {
    pub fn after(self, sync_time: Duration) -> Self {
        Self(self.0 << 1 | u8::from(sync_time >= SLOW_SYNC))
    }

    pub fn is_slow(self) -> bool {
        self.0.count_ones() >= SLOW_SYNCS_MIN
    }

    /// An idle broker syncs seldom, so its latest sync already counts against it.
    pub fn is_sound(self) -> bool {
        self.0 & 1 == 0 && !self.is_slow()
    }
}
