//! The loader behind a real quorum.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};

use super::{MetadataDelta, MetadataImage, MetadataLoader, MetadataLoaderConfig, MetadataPublisher};
use kavka_io::clock::SystemClock;
use kavka_raft::test_support::*;

/// Stands still, like a broker that recovers its logs, until the sender is dropped.
struct StalledPublisher(parking_lot::Mutex<Receiver<()>>);

impl MetadataPublisher for StalledPublisher {
    fn name(&self) -> &'static str {
        "stalled"
    }

    fn on_metadata_update(&self, _: &MetadataDelta, _: &Arc<MetadataImage>) {
        let _ = self.0.lock().recv();
    }
}

#[test]
fn raft_commits_while_the_loader_stands_still() {
    let (_, disk, log_dir) = simulated();
    let client = open(&disk, &log_dir, config()).unwrap();
    let settings = MetadataLoaderConfig {
        max_bytes_between_snapshots: usize::MAX,
        max_snapshot_interval_ms: 0,
        faults_are_fatal: true,
        on_fatal: Box::new(|reason| panic!("{reason}")),
    };
    let (raft, clock) = (Arc::new(client.clone()), Arc::new(SystemClock::new()));
    let loader = MetadataLoader::start(settings, raft, clock, Default::default()).unwrap();
    let mut published = loader.published_offset();
    let mut until_published = |offset: i64| {
        block_on(async {
            let reached = published.wait_for(|seen| *seen == offset);
            assert!(matches!(tokio::time::timeout(PATIENCE, reached).await, Ok(Ok(_))));
        });
    };
    client.register(loader.listener());
    let events = listen(&client);
    let epoch = until_leader(&events).epoch;
    until_published(client.append(epoch, vec![feature(33)]).unwrap());

    let (release, gate) = channel();
    loader.install_publishers(vec![Arc::new(StalledPublisher(gate.into()))]);
    // These are more commits than the loader's queue holds.
    for _ in 0..1100 {
        until_committed(&events, client.append(epoch, vec![no_op()]).unwrap());
    }
    drop(release);
    until_published(client.log_end_offset() - 1);
    loader.shutdown();
    client.shutdown();
}
