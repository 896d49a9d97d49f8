use std::sync::mpsc;

use super::*;

#[test]
fn timers_go_on_when_the_only_worker_that_was_awake_stalls() {
    let runtime = watched_runtime(Builder::new_multi_thread().enable_all(), 3).unwrap();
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
