//! Bounds the tests that run nodes at once, however many threads the harness has. They share the processors
//! and one limit of open files.

use std::sync::{Condvar, Mutex};

use super::process::open_files_max;

const TESTS_PER_PROCESSOR: u64 = 4;
/// A test that opens more asks `process::is_alone_with_files`.
const FILES_PER_TEST: u64 = 128;

static RUNNING: Mutex<u64> = Mutex::new(0);
static HAS_ENDED: Condvar = Condvar::new();

struct Turn;

impl Turn {
    fn wait() -> Turn {
        let processors = std::thread::available_parallelism().map_or(1, usize::from) as u64;
        let most = (open_files_max() / FILES_PER_TEST).clamp(1, processors * TESTS_PER_PROCESSOR);
        let mut running = HAS_ENDED
            .wait_while(RUNNING.lock().unwrap(), |running| *running >= most)
            .unwrap();
        *running += 1;
        Turn
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        *RUNNING.lock().unwrap() -= 1;
        HAS_ENDED.notify_one();
    }
}

thread_local! {
    static TURN: Turn = Turn::wait();
}

/// The turn lasts until the test's thread ends. The threads that a test starts have no name, and share it.
pub fn wait_for_turn() {
    if std::thread::current().name().is_some() {
        TURN.with(|_| ());
    }
}
