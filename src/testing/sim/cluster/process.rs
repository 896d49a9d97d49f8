//! One life of a program: a runtime whose clock stands still unless the simulation runs it.
//!
//! All tasks and threads of the program belong to that runtime, so they are paused and killed together.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::task::LocalSet;
use tokio::time::{Instant, sleep_until};

use crate::isolation::{now_ms, set_position};
use kavka_io::clock::{Clock, MonotonicMs};
use kavka_io::sim_network::{HostId, SimHost, SimNetwork};
use kavka_io::sim_threads::SimThreads;

pub const WALL_CLOCK_START_MS: i64 = 1_700_000_000_000;
/// A process runs when a packet arrives, and otherwise catches up with its timers this often. What it sends
/// by a timer is late by at most this much.
const LAG_MS_MAX: i64 = 12;

#[derive(Clone, Copy)]
struct ProcessStart {
    /// On the clock of the process's own runtime.
    instant: Instant,
    simulation_ms: i64,
}

pub struct Process {
    host: HostId,
    network: SimNetwork,
    /// The program's threads, which run as tasks here. They are woken whenever the runtime falls idle.
    threads: SimThreads,
    /// The tasks of `spawn`. It is declared before the runtime, so that it is dropped first.
    main: LocalSet,
    runtime: Runtime,
    began: ProcessStart,
    ran_until_ms: i64,
    was_paused: bool,
}

impl Process {
    pub fn new(host: HostId, network: &SimNetwork) -> Self {
        let threads = SimThreads::default();
        let waiting = threads.clone();
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .on_thread_park(move || waiting.look_for_work())
            .on_thread_start(|| panic!("blocking work must start in io::threads"))
            .build()
            .unwrap();
        let instant = runtime.block_on(async { Instant::now() });
        Self {
            host,
            network: network.clone(),
            threads,
            main: LocalSet::new(),
            runtime,
            began: ProcessStart {
                instant,
                simulation_ms: now_ms(),
            },
            ran_until_ms: now_ms(),
            was_paused: false,
        }
    }

    /// `wall_offset_ms` is the error of the machine's clock.
    pub fn clock(&self, wall_offset_ms: Arc<AtomicI64>) -> Arc<dyn Clock> {
        Arc::new(ProcessClock {
            began: self.began,
            wall_offset_ms,
        })
    }

    pub fn spawn<T: 'static>(&self, task: impl Future<Output = T> + 'static) -> tokio::task::JoinHandle<T> {
        self.main.spawn_local(task)
    }

    pub fn is_behind(&self) -> bool {
        now_ms() - self.ran_until_ms >= LAG_MS_MAX
    }

    /// For a process that is frozen, as by SIGSTOP. Its next run finds all timers expired at once.
    pub fn skip_turn(&mut self) {
        self.was_paused = true;
    }

    /// Catches up with the simulation's time, takes the packets that are due, and runs for a millisecond.
    pub fn run(&mut self) {
        let (now, was_paused) = (self.instant_of(now_ms()), std::mem::take(&mut self.was_paused));
        self.within(|| {
            self.main.block_on(&self.runtime, async {
                // The runtime's clock is virtual. `advance` jumps, while a sleep fires the timers in order.
                if was_paused {
                    tokio::time::advance(now.saturating_duration_since(Instant::now())).await;
                } else if Instant::now() < now {
                    sleep_until(now).await;
                }
                self.network.deliver(self.host);
                sleep_until(now + Duration::from_millis(1)).await;
            });
        });
        self.ran_until_ms = now_ms() + 1;
    }

    /// Calls into the program, which then sees its own clock.
    pub fn inspect<T>(&self, look: impl FnOnce() -> T) -> T {
        let _runtime = self.runtime.enter();
        look()
    }

    pub fn stall_thread(&self, name: &str, until_ms: i64) {
        self.threads.stall(name, self.instant_of(until_ms));
    }

    /// Kills the process. `remains` is what the simulation holds of the program, such as its node. That is
    /// dropped inside the runtime, to which it belongs.
    pub fn end<T>(self, remains: T) {
        // If a destructor of the program calls `io::threads`, that must find this process's threads.
        SimThreads::set_current(Some(self.threads.clone()));
        let threads = self.threads.clone();
        self.inspect(|| {
            drop(remains);
            threads.kill();
        });
        let (network, host) = (self.network.clone(), self.host);
        drop(self);
        SimThreads::set_current(None);
        network.end_process(host);
    }

    /// Makes the global state of the simulation point to this process while `run` lasts.
    fn within(&self, run: impl FnOnce()) {
        set_position(now_ms(), self.host);
        SimHost::set_current(Some(self.network.host(self.host)));
        SimThreads::set_current(Some(self.threads.clone()));
        run();
        SimThreads::set_current(None);
        SimHost::set_current(None);
    }

    fn instant_of(&self, at_ms: i64) -> Instant {
        self.began.instant + Duration::from_millis((at_ms - self.began.simulation_ms).unsigned_abs())
    }
}

struct ProcessClock {
    began: ProcessStart,
    wall_offset_ms: Arc<AtomicI64>,
}

impl Clock for ProcessClock {
    fn now_ms(&self) -> i64 {
        let simulation_ms = self.began.simulation_ms + self.monotonic_ms().since_start();
        WALL_CLOCK_START_MS + simulation_ms + self.wall_offset_ms.load(Ordering::Relaxed)
    }

    fn monotonic_ms(&self) -> MonotonicMs {
        MonotonicMs::at(self.began.instant.elapsed().as_millis() as i64)
    }
}
