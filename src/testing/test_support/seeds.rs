//! Runs a seeded test for many seeds, and says how to replay the seed that fails.
//!
//! `KAVKA_SEEDS` chooses the seeds of every such test: a count (`1000`) or a range (`17..18`), for which all
//! processors are used, or `few` for about a tenth of the usual ones. With `KAVKA_KEEP_GOING=1` a
//! failure does not end the test, which then lists all seeds that have failed.

use std::collections::BTreeMap;
use std::io::Write;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

const VARIABLE: &str = "KAVKA_SEEDS";
const KEEP_GOING_VARIABLE: &str = "KAVKA_KEEP_GOING";
const HEADLINE_CHARS_MAX: usize = 240;

pub fn are_few() -> bool {
    std::env::var(VARIABLE).is_ok_and(|text| text == "few")
}

pub fn run_seeds(default_count: u64, run: impl Fn(u64) + Sync) {
    let few_count = (default_count / 10).max(2).min(default_count);
    run_seeds_or_few(default_count, few_count, run);
}

/// Like [`run_seeds`], for a test that says itself how many seeds are `few`.
pub fn run_seeds_or_few(default_count: u64, few_count: u64, run: impl Fn(u64) + Sync) {
    let (seeds, threads) = match std::env::var(VARIABLE) {
        Ok(_) if are_few() => (0..few_count, 1),
        Ok(text) => (
            parse(&text),
            std::thread::available_parallelism().map_or(1, usize::from),
        ),
        Err(_) => (0..default_count, 1),
    };
    let keeps_going = std::env::var_os(KEEP_GOING_VARIABLE).is_some();
    let test = std::thread::current().name().unwrap_or_default().to_owned();
    let next_seed = AtomicU64::new(seeds.start);
    let failures = Mutex::new(BTreeMap::new());
    let work = || {
        while keeps_going || failures.lock().is_empty() {
            let seed = next_seed.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end {
                break;
            }
            let Some(mut message) = failure_of(|| run(seed)) else {
                continue;
            };
            if keeps_going {
                message = format!("seed {seed}: {}", headline(&message));
                // Unlike `eprintln`, this is not held back until the test ends.
                let _ = writeln!(std::io::stderr(), "{test}, {message}");
            }
            failures.lock().insert(seed, message);
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(work);
        }
    });
    let failures = failures.into_inner();
    if let Some(seed) = failures.keys().next().copied() {
        let shown = if keeps_going { failures.len() } else { 1 };
        let messages = Vec::from_iter(failures.into_values().take(shown)).join("\n");
        panic!(
            "{messages}\nReplay it: {VARIABLE}={seed}..{} cargo test -p {} {test}",
            seed + 1,
            std::env::var("CARGO_PKG_NAME").unwrap_or_default()
        );
    }
}

/// The line that says what went wrong. If the run had a process of its own (`sim/isolation.rs`), its message
/// begins with its whole history, so the line after "panicked at" is taken. Otherwise the first line is.
fn headline(message: &str) -> String {
    let mut from_panic = message.lines().skip_while(|line| !line.contains(" panicked at "));
    let line = from_panic.nth(1).or(message.lines().next());
    line.unwrap_or_default()
        .chars()
        .take(HEADLINE_CHARS_MAX)
        .collect()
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
