//! Runs a simulation for many seeds, and names the seed that fails.

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

/// The environment variable holds a number of seeds (`1000`) or a range (`17..18`). If it is set, all
/// processors are used.
pub fn run_seeds(variable: &str, default_count: u64, run: impl Fn(u64) + Sync) {
    let (seeds, threads) = match std::env::var(variable) {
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
        panic!("{message}\nRepeat the run with {variable}={seed}..{}", seed + 1);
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
