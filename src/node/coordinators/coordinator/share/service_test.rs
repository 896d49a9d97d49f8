//! The service and the persister on a real log, on a simulated disk.

use super::*;
use crate::broker_channel::BrokerDirectory;
use crate::runtime::ReplicaLog;
use crate::share::SharePersister;
use crate::share::shard::shard_test::{TOPIC, initialize, key, topic, update};
use crate::share::state_batches::state_batches_test::batches;
use kavka_client::Connector;
use kavka_config::KafkaConfig;
use kavka_metadata::MetadataProvenance;
use kavka_protocol::records::metadata::MetadataRecord;
use kavka_replica::test_support::{Fixture, broker, removed};

struct ServiceFixture {
    node: Fixture,
    metadata: MetadataCache,
    service: Arc<ShareCoordinatorService>,
    persister: SharePersister,
}

impl ServiceFixture {
    fn new() -> Arc<Self> {
        let config = KafkaConfig::development_with(&[
            ("share.coordinator.snapshot.update.records.per.snapshot", "10"),
            ("share.coordinator.state.topic.num.partitions", "1"),
        ])
        .unwrap();
        let (node, metadata) = (Fixture::new(), MetadataCache::new(MetadataImage::empty()));
        let log = Arc::new(ReplicaLog::new(node.manager.clone()));
        let settings = ShareCoordinatorConfig::new(&config);
        let service = ShareCoordinatorService::new(
            1,
            settings,
            log,
            node.clock.clone(),
            metadata.clone(),
            Handle::current(),
        );
        let brokers = BrokerDirectory::new(
            &config,
            metadata.clone(),
            Connector::new("test", Duration::from_secs(1)),
        );
        let persister = SharePersister::new(service.clone(), brokers);
        let fixture = Arc::new(Self {
            node,
            metadata,
            service,
            persister,
        });
        fixture.publish(&[broker(1, 1)]);
        fixture.publish(&topic("t", TOPIC, 2));
        fixture
    }

    fn with_state_topic() -> Arc<Self> {
        let fixture = Self::new();
        let weak = Arc::downgrade(&fixture);
        fixture.persister.create_topic_with(move || {
            weak.upgrade()
                .unwrap()
                .publish(&topic(SHARE_GROUP_STATE_TOPIC, Uuid::from_u128(9), 1));
        });
        fixture
    }

    fn publish(&self, records: &[MetadataRecord]) {
        self.node.publish(records);
        let mut delta = MetadataDelta::new(self.metadata.image());
        records.iter().for_each(|record| delta.replay(record).unwrap());
        let image = Arc::new(delta.apply(MetadataProvenance::EMPTY));
        self.metadata.store(image.clone());
        self.service.on_metadata_update(&delta, &image);
    }

    async fn execute(
        &self,
        key: &SharePartitionKey,
        operation: StateOperation,
    ) -> Result<StateAnswer, ErrorCode> {
        let executed = self
            .persister
            .execute(key, operation, Instant::now() + Duration::from_secs(20));
        executed.await.map_err(|error| error.code)
    }

    /// The start and the end of the log.
    fn offsets(&self) -> (i64, i64) {
        let offsets = self
            .service
            .log
            .leader_offsets(&TopicPartition::new(SHARE_GROUP_STATE_TOPIC, 0))
            .unwrap();
        (offsets.log_start_offset, offsets.log_end_offset)
    }
}

#[tokio::test]
async fn coordinator_that_loads_right_after_pruning_has_the_idle_and_the_busy_key() {
    let (fixture, idle, busy) = (ServiceFixture::with_state_topic(), key("g", 0), key("g", 1));
    fixture.execute(&busy, initialize(2, 0)).await.unwrap();
    for start in 0..30 {
        if start == 15 {
            fixture.execute(&idle, initialize(2, 7)).await.unwrap();
        }
        fixture
            .persister
            .write_state(&busy, update(2, 0, start, &[(40, 40 + start, 2, 1)]))
            .await
            .unwrap();
    }
    fixture.service.prune(0).await;
    assert_eq!(fixture.offsets(), (16, 32));
    let mut page = Page::default();
    fixture.service.collect_metrics(&mut page);
    let page = page.into_text();
    for line in [
        "write_total 30",
        "num_partitions{state=\"active\"} 1",
        "last_pruned_offset{partition=\"0\",topic=\"__share_group_state\"} 16",
    ] {
        assert!(
            page.contains(&format!("\nkafka_server_share_coordinator_metrics_{line}\n")),
            "{page}"
        );
    }

    fixture.service.runtime.resign(0, None);
    fixture.service.runtime.elect([(0, 0)]);
    assert_eq!(
        fixture.persister.read_state(&idle, 1).await.unwrap().start_offset,
        7
    );
    let state = fixture.persister.read_state(&busy, 1).await.unwrap();
    assert_eq!(
        (state.state_epoch, state.start_offset, state.batches),
        (2, 29, batches(&[(40, 69, 2, 1)]))
    );
}

#[tokio::test]
async fn deleted_topic_loses_its_state_and_is_not_waited_for() {
    let fixture = ServiceFixture::with_state_topic();
    fixture.execute(&key("g", 0), initialize(2, 0)).await.unwrap();
    fixture.publish(&[removed(TOPIC)]);
    while fixture.offsets().1 < 2 {
        tokio::task::yield_now().await;
    }
    assert_eq!(
        fixture.execute(&key("g", 0), initialize(2, 0)).await,
        Err(ErrorCode::UnknownTopicOrPartition)
    );
    fixture.service.prune(0).await;
    assert_eq!(fixture.offsets(), (2, 2));
}

#[tokio::test(start_paused = true)]
async fn persister_gives_up_when_there_is_no_coordinator() {
    let (fixture, started) = (ServiceFixture::new(), Instant::now());
    let error = fixture.persister.read_state(&key("g", 0), 0).await.unwrap_err();
    assert_eq!(
        (error.code, started.elapsed().as_secs()),
        (ErrorCode::CoordinatorNotAvailable, 20)
    );
}
