//! Runs a seeded test for many seeds, and says how to replay the seed that fails.
//!
//! `KAVKA_SEEDS` chooses the seeds of every such test: a count (`1000`) or a range (`17..18`). If it is set,
//! all processors are used.

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

const VARIABLE: &str = "KAVKA_SEEDS";

pub fn run_seeds(default_count: u64, run: impl Fn(u64) + Sync) {
    let (seeds, threads) = match std::env::var(VARIABLE) {
        Ok(text) => (
            parse(&text),
            std::thread::available_parallelism().map_or(1, usize::from),
        ),
        Err(_) => (0..default_count, 1),
    };
    let next_seed = AtomicU64::new(seeds.start);
    let failure = OnceLock::new();
    let work = || {
        while failure.get().is_none() {
            let seed = next_seed.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end {
                break;
            }
            if let Some(message) = failure_of(|| run(seed)) {
                failure.get_or_init(|| (seed, message));
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(work);
        }
    });
    if let Some((seed, message)) = failure.get() {
        let (end, thread) = (seed + 1, std::thread::current());
        let test = thread.name().unwrap_or_default();
        panic!("{message}\nReplay it: {VARIABLE}={seed}..{end} cargo test --lib {test}");
    }
}

fn parse(text: &str) -> Range<u64> {
    let (first, end) = text.split_once("..").unwrap_or(("0", text));
    first.parse().expect("a seed")..end.parse().expect("a seed")
}

/// Returns the message of the run's panic, if it has one.
pub fn failure_of(run: impl FnOnce()) -> Option<String> {
    let panic = catch_unwind(AssertUnwindSafe(run)).err()?;
    let literal = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    Some(
        panic
            .downcast_ref::<String>()
            .cloned()
            .or(literal)
            .unwrap_or_default(),
    )
}
