//! Measures the threads that serve requests. They do the work of Kafka's network threads and of its handlers.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::runtime::Handle;

use kavka_metrics::{Page, RecentRate};

pub(super) struct RequestThreads {
    runtime: Handle,
    idle_total: Mutex<IdleTotal>,
    /// Turns the growing idle time into idle seconds per second, over about the last minute.
    idle_share: RecentRate,
}

struct IdleTotal {
    last_look: Look,
    /// How long the average worker has been idle in all, until `last_look`.
    idle: Duration,
}

struct Look {
    at: Instant,
    workers: Vec<WorkerCounts>,
}

#[derive(Clone, Copy)]
struct WorkerCounts {
    busy: Duration,
    /// It is odd while the worker is parked.
    parks_and_unparks: u64,
}

impl RequestThreads {
    pub(super) fn new(runtime: &Handle) -> Self {
        Self {
            runtime: runtime.clone(),
            idle_total: Mutex::new(IdleTotal {
                last_look: Look::at(runtime),
                idle: Duration::ZERO,
            }),
            idle_share: RecentRate::default(),
        }
    }

    pub(super) fn collect_metrics(&self, page: &mut Page) {
        let idle = {
            let IdleTotal { last_look, idle } = &mut *self.idle_total.lock();
            let now = Look::at(&self.runtime);
            *idle += now.average_idle_time_since(last_look);
            *last_look = now;
            *idle
        };
        let handlers = (
            "kafka.server",
            "KafkaRequestHandlerPool",
            "RequestHandlerAvgIdlePercent",
        );
        // Despite its name, Kafka's meter counts idle nanoseconds. It has no labels.
        page.counter(handlers, [(&[][..], idle.as_nanos() as f64)]);
        let share = self.idle_share.of(idle.as_secs_f64()).min(1.0);
        page.value(
            ("kafka.network", "SocketServer", "NetworkProcessorAvgIdlePercent"),
            share,
        );
        let waiting = self.runtime.metrics().global_queue_depth() as f64;
        page.value(("kafka.network", "RequestChannel", "RequestQueueSize"), waiting);
    }
}

impl Look {
    fn at(runtime: &Handle) -> Self {
        let metrics = runtime.metrics();
        let workers = (0..metrics.num_workers()).map(|worker| WorkerCounts {
            busy: metrics.worker_total_busy_duration(worker),
            parks_and_unparks: metrics.worker_park_unpark_count(worker),
        });
        Self {
            at: Instant::now(),
            workers: workers.collect(),
        }
    }

    fn average_idle_time_since(&self, before: &Self) -> Duration {
        let interval = self.at.duration_since(before.at);
        let idle = self.workers.iter().zip(&before.workers).map(|(now, before)| {
            // A worker reports its busy time only after the work, so one that hangs would look idle. So a
            // worker that has not parked during the whole interval counts as busy.
            let has_not_parked =
                now.parks_and_unparks == before.parks_and_unparks && now.parks_and_unparks.is_multiple_of(2);
            match has_not_parked {
                true => Duration::ZERO,
                false => interval.saturating_sub(now.busy.saturating_sub(before.busy)),
            }
        });
        idle.sum::<Duration>() / self.workers.len().max(1) as u32
    }
}

#[cfg(test)]
mod request_threads_test {
    use super::*;

    #[test]
    fn worker_that_hangs_is_not_idle() {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .build()
            .unwrap();
        let (hangs, hanging) = std::sync::mpsc::channel();
        let (release, released) = std::sync::mpsc::channel::<()>();
        let is_parked = || Look::at(runtime.handle()).workers[0].parks_and_unparks % 2 == 1;
        while !is_parked() {
            std::thread::yield_now();
        }
        let parked = Look::at(runtime.handle());
        assert!(Look::at(runtime.handle()).average_idle_time_since(&parked) > Duration::ZERO);
        runtime.spawn(async move { hangs.send(()).map(|()| released.recv()) });
        hanging.recv().unwrap();
        let before = Look::at(runtime.handle());
        assert_eq!(
            Look::at(runtime.handle()).average_idle_time_since(&before),
            Duration::ZERO
        );
        drop(release);
    }
}
