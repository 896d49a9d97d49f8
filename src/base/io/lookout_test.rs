use std::sync::mpsc;

use tokio::sync::oneshot;

use super::*;
use crate::calm_queue::queued;

#[test]
fn timers_go_on_when_the_only_worker_that_was_awake_stalls() {
    let runtime = watched_runtime(Builder::new_multi_thread().enable_all(), 3, true).unwrap();
    for _ in 0..3 {
        let (release, released) = mpsc::channel();
        let has_stalled = Arc::new(AtomicBool::new(false));
        let stalling = has_stalled.clone();
        // All workers and the lookout are asleep when this timer wakes one worker.
        let stalled = runtime.spawn(async move {
            tokio::time::sleep(Duration::from_millis(60)).await;
            stalling.store(true, SeqCst);
            released.recv_timeout(Duration::from_secs(20))
        });
        runtime.spawn(async move {
            while !has_stalled.load(SeqCst) {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            release.send(())
        });
        assert_eq!(runtime.block_on(stalled).unwrap(), Ok(()));
    }
}

/// A task wakes a second one and then stalls until that has run. Nothing else happens in the runtime.
#[test]
fn task_that_waits_behind_a_stalled_one_is_run_by_another_worker() {
    // The wake-up must not find the round old already.
    let queue = CalmQueue::new(Duration::from_millis(200));
    let mut builder = Builder::new_multi_thread();
    let adopting = queue.clone();
    builder.on_thread_start(move || adopting.clone().adopt_this_thread());
    let runtime = watched_runtime_with(builder.enable_all(), 3, queue.clone(), Duration::default).unwrap();
    let stalling = async move {
        let ((wake, woken), (release, released)) = (oneshot::channel(), mpsc::channel());
        tokio::spawn(queued(async move { release.send(woken.await) }));
        // Each timer begins a round, and together they keep the lookout awake.
        queue.set_calm(true);
        for _ in 0..30 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        // A task that a worker wakes directly would have to wait for that worker.
        thread::spawn(|| wake.send(())).join().unwrap().unwrap();
        released.recv_timeout(Duration::from_secs(20))
    };
    let stalled = runtime.spawn(async { queued(stalling).await });
    assert_eq!(runtime.block_on(stalled).unwrap(), Ok(Ok(())));
}

#[test]
fn process_that_nearly_fills_a_processor_is_not_calm() {
    let in_100_ms = |cpu_ms| is_calm(Duration::from_millis(cpu_ms), Duration::from_millis(100));
    assert_eq!([0, 79, 80, 400].map(in_100_ms), [true, true, false, false]);
}

#[test]
fn tasks_bypass_a_queue_that_is_switched_off() {
    for uses_calm_queue in [true, false] {
        let runtime = watched_runtime(&mut Builder::new_multi_thread(), 1, uses_calm_queue).unwrap();
        let task = runtime.spawn(async { queued(async {}).has_queue() });
        assert_eq!(runtime.block_on(task).unwrap(), uses_calm_queue);
    }
}
