//! Runs a simulation in a process of its own, so that nothing but its seed decides what happens.
//!
//! Tokio takes the order of `select!` and of woken tasks from a counter of the process, and a `HashMap` takes
//! its order from `getrandom`. The test therefore starts its own binary again for each run, and this file
//! answers `getrandom`. A panic anywhere, even one that the node would catch, ends the run as a failure.

#![allow(unsafe_code)]

use std::cell::{Cell, RefCell};
use std::fmt;
use std::process::Command;
use std::time::Duration;

use tracing_subscriber::fmt::format::Writer;

use crate::kinds::{run_seeds_with_kinds, struck_in};

const SEED_VARIABLE: &str = "KAVKA_ISOLATED_SEED";
/// Set to a filter such as `info` or `kavka::replica=debug`, this adds the nodes' log lines to the history.
const TRACE_VARIABLE: &str = "KAVKA_SIMULATION_TRACE";
/// A run that takes this long in real time is deadlocked, or spins without letting simulated time pass.
const REAL_TIME_MAX: Duration = Duration::from_secs(180);
const STACK_BYTES: usize = 64 << 20;

thread_local! {
    /// The source of `getrandom` in the thread of the simulation. Other threads ask the kernel.
    static ENTROPY: RefCell<Option<fastrand::Rng>> = const { RefCell::new(None) };
    /// The simulated time, and the machine whose code runs.
    static POSITION: Cell<(i64, i32)> = const { Cell::new((0, 0)) };
}

/// The standard library calls this weak symbol so that a program can replace it.
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut u8, length: usize, flags: libc::c_uint) -> isize {
    ENTROPY.with_borrow_mut(|entropy| match entropy {
        Some(random) => {
            for index in 0..length {
                // SAFETY: the caller passes a buffer of `length` bytes.
                unsafe { buffer.add(index).write(random.u8(..)) };
            }
            length as isize
        }
        // SAFETY: these are the caller's arguments for the same call.
        None => unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) as isize },
    })
}

#[derive(Debug, PartialEq, Eq)]
pub struct SeedOutcome {
    pub history: String,
    pub violation: Option<String>,
}

/// The simulation of one test.
pub struct Isolated {
    test_name: String,
}

impl Isolated {
    /// This must be the first statement of a test, because `run` starts the same test again in a child
    /// process. In that child, this call runs `simulation` and exits instead of returning.
    pub fn new(simulation: impl FnOnce(u64) + Send + 'static) -> Self {
        if let Ok(seed) = std::env::var(SEED_VARIABLE) {
            run_and_exit(seed.parse().expect("a seed"), simulation);
        }
        let test_name = std::thread::current().name().expect("a test's thread").to_owned();
        Self { test_name }
    }

    pub fn run(&self, seed: u64) -> SeedOutcome {
        // Unlike its path, this link still leads to the binary after a new build has replaced it.
        let output = Command::new("/proc/self/exe")
            .args(["--exact", "--nocapture", "--include-ignored", &self.test_name])
            .env(SEED_VARIABLE, seed.to_string())
            .output()
            .expect("the test binary starts");
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        let history = text(&output.stdout);
        let has_passed = output.status.success() && history.ends_with("passed\n");
        SeedOutcome {
            violation: (!has_passed).then(|| text(&output.stderr)),
            history,
        }
    }

    pub fn expect_success(&self, seed: u64) {
        self.history_of_success(seed);
    }

    pub fn history_of_success(&self, seed: u64) -> String {
        let SeedOutcome { history, violation } = self.run(seed);
        if let Some(violation) = violation {
            panic!("{history}{violation}");
        }
        if std::env::var_os(TRACE_VARIABLE).is_some() {
            println!("{history}");
        }
        history
    }

    /// Each seed must succeed, and those below `first_seeds` must together inject the `expected` kinds.
    pub fn expect_every_kind(&self, default_count: u64, first_seeds: u64, expected: &[String]) {
        run_seeds_with_kinds(default_count, first_seeds, expected, |seed| {
            struck_in(&self.history_of_success(seed))
        });
    }

    /// Tries the seeds until one shows this violation.
    pub fn search_for_violation(&self, seeds: impl Iterator<Item = u64>, words: &str) {
        if kavka_test_support::seeds::are_few() {
            // Few seeds are a choice, and `kavka_test_support::skip` would fail in CI, which makes it.
            let line = format!("\nskipped: {}: it needs more seeds\n", self.test_name);
            let _ = std::io::Write::write_all(&mut std::io::stderr(), line.as_bytes());
            return;
        }
        let mut violations = seeds.filter_map(|seed| self.run(seed).violation);
        assert!(
            violations.any(|violation| violation.contains(words)),
            "no seed shows: {words}"
        );
    }

    pub fn expect_violation(&self, seed: u64, words: &str) {
        let SeedOutcome { history, violation } = self.run(seed);
        let violation = violation.unwrap_or_default();
        assert!(
            violation.contains(words),
            "{history}{violation}\nExpected: {words}"
        );
    }
}

fn run_and_exit(seed: u64, simulation: impl FnOnce(u64) + Send + 'static) -> ! {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        eprint!("at {} ms:", POSITION.get().0);
        report(panic);
        std::process::exit(1);
    }));
    if let Ok(filter) = std::env::var(TRACE_VARIABLE) {
        let position: fn(&mut Writer<'_>) -> fmt::Result = |line| {
            let (now_ms, machine) = POSITION.get();
            write!(line, "{now_ms:>6} ms      node {machine}")
        };
        let lines = tracing_subscriber::fmt().with_ansi(false).with_timer(position);
        lines.with_env_filter(filter).init();
    }
    // A thread asks `getrandom` for the keys of its hash maps only once, and this thread may have asked
    // already. So the simulation runs in a new thread, whose keys come from `ENTROPY`.
    let run = move || {
        // The run's seed is scrambled in two ways, so that the two generators yield different numbers.
        ENTROPY.set(Some(fastrand::Rng::with_seed(!seed)));
        fastrand::seed(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        simulation(seed);
        note("passed");
        std::process::exit(0);
    };
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
    thread.spawn(run).expect("a thread starts");
    std::thread::sleep(REAL_TIME_MAX);
    panic!("the simulation hangs");
}

pub fn set_position(now_ms: i64, machine: i32) {
    POSITION.set((now_ms, machine));
}

pub fn now_ms() -> i64 {
    POSITION.get().0
}

/// Adds a line to the history of the run.
pub fn note(event: impl fmt::Display) {
    println!("{:>6} ms  {event}", now_ms());
}
