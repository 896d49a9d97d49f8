//! Returns freed memory to the system. glibc keeps what is freed in the middle of its heaps, so a node would
//! otherwise stay as large as it ever was. The same thread also gives up, once, the pages of the program that
//! only the start needed.
//!
//! Invariant of the two calls into the C library: they take no pointers, lock the heaps themselves, and touch
//! only memory that is free.
#![allow(unsafe_code)]

use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use crate::threads;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// A check holds the allocator's locks. So the pause after it is this many times as long as the check took.
const PAUSE_PER_WORK: u32 = 200;
/// This limits that pause, because a check may also have been slow only because its thread was not running.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// Less than this is not worth the page faults that follow a trim.
const FREED_BYTES_MIN: i64 = 2 << 20;

#[derive(Debug, Clone, Copy)]
struct HeapUsage {
    resident_bytes: i64,
    allocated_bytes: i64,
}

impl HeapUsage {
    fn measure() -> Option<Self> {
        let statm = std::fs::read_to_string("/proc/self/statm").ok()?;
        // The second and third numbers are the resident pages, and those of them that belong to files.
        let mut pages = statm.split(' ').skip(1).map(str::parse::<i64>);
        let (resident, of_files) = (pages.next()?.ok()?, pages.next()?.ok()?);
        // The counters of `mallinfo` wrap at 4 GiB, which only causes one needless trim. The wider ones of
        // `mallinfo2` would need glibc 2.33.
        // SAFETY: see the module's invariant.
        let info = unsafe { libc::mallinfo() };
        Some(Self {
            resident_bytes: (resident - of_files) * rustix::param::page_size() as i64,
            // The bytes in use within the heaps, and those of the large blocks that are mapped by themselves.
            allocated_bytes: i64::from(info.uordblks as u32) + i64::from(info.hblkhd as u32),
        })
    }

    fn unused_bytes(self) -> i64 {
        self.resident_bytes - self.allocated_bytes
    }
}

/// Stacks and partly used pages look unused too and cannot be returned, so only growth counts.
#[derive(Debug, Default)]
struct TrimRule {
    /// The fewest unused bytes since the last trim.
    baseline_bytes: i64,
}

impl TrimRule {
    fn lower_baseline(&mut self, usage: HeapUsage) {
        self.baseline_bytes = self.baseline_bytes.min(usage.unused_bytes());
    }

    /// A trim is due once the unused bytes have grown from the baseline by an eighth of the allocated ones,
    /// and by at least `FREED_BYTES_MIN`.
    fn is_due(&self, usage: HeapUsage) -> bool {
        usage.unused_bytes() - self.baseline_bytes >= FREED_BYTES_MIN.max(usage.allocated_bytes / 8)
    }
}

/// Returns true if any memory went back to the system.
fn trim() -> bool {
    // SAFETY: see the module's invariant.
    unsafe { libc::malloc_trim(0) == 1 }
}

fn trim_if_due(rule: &mut TrimRule) {
    let Some(usage) = HeapUsage::measure() else {
        return;
    };
    rule.lower_baseline(usage);
    if rule.is_due(usage) {
        trim();
        rule.baseline_bytes = HeapUsage::measure().map_or(0, HeapUsage::unused_bytes);
    }
}

/// Starts the thread that trims the heap. It ends when the result is dropped.
pub(super) fn start_trimming() -> Sender<()> {
    let (running, stopped) = mpsc::channel();
    let work = move || {
        let (mut rule, mut pause) = (TrimRule::default(), CHECK_INTERVAL);
        let mut is_first_check = true;
        while stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
            // The start has made much code resident that will not run again. What is needed is mapped again.
            if is_first_check {
                is_first_check = false;
                super::program_pages::release();
            }
            let began = Instant::now();
            trim_if_due(&mut rule);
            pause = (began.elapsed() * PAUSE_PER_WORK).clamp(CHECK_INTERVAL, PAUSE_MAX);
        }
    };
    if let Err(error) = threads::spawn("heap-trim", work) {
        tracing::warn!(target: "kavka::io::platform::heap", %error, "could not start the thread that returns freed memory to the system");
    }
    running
}

#[cfg(test)]
mod heap_test {
    use super::*;

    #[test]
    fn trim_is_due_only_when_much_was_freed_since_the_last_one() {
        let mut rule = TrimRule {
            baseline_bytes: 30 << 20,
        };
        let mut is_due = |resident: i64, allocated: i64| {
            let usage = HeapUsage {
                resident_bytes: resident << 20,
                allocated_bytes: allocated << 20,
            };
            rule.lower_baseline(usage);
            rule.is_due(usage)
        };
        assert!(!is_due(50, 20));
        assert!(!is_due(810, 800));
        assert!(!is_due(810, 750));
        assert!(is_due(810, 600));
        assert!(is_due(46, 20));
    }

    #[test]
    fn trim_returns_freed_pages_and_leaves_the_others_alone() {
        let mut blocks: Vec<Vec<u8>> = (0..=255).map(|byte| vec![byte; 32 << 10]).collect();
        assert!(HeapUsage::measure().unwrap().allocated_bytes >= 8 << 20);
        blocks.retain(|block| block[0] % 16 == 15);
        assert!(trim());
        for (block, byte) in blocks.iter().zip((15..=255).step_by(16)) {
            assert_eq!(*block, vec![byte; 32 << 10]);
        }
    }
}
