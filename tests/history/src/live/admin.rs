//! Creates topics and reads metadata.

use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::thread;
use std::time::Duration;

use anyhow::{Result, bail};
use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::error::RDKafkaErrorCode;
use rdkafka::metadata::Metadata;
use rdkafka::producer::{BaseProducer, Producer};

use super::PARTITIONS;

const METADATA_TIMEOUT: Duration = Duration::from_secs(2);

/// Uses a new client, because an older one may ask any broker that it has heard of.
pub fn metadata(bootstrap: &str) -> Result<Metadata> {
    let client: BaseProducer = ClientConfig::new().set("bootstrap.servers", bootstrap).create()?;
    Ok(client.client().fetch_metadata(None, METADATA_TIMEOUT)?)
}

/// The topics get up to three replicas, of which a majority must be in sync.
pub fn create_topics(bootstrap: &str, names: &[String]) -> Result<()> {
    let replicas = i32::try_from(metadata(bootstrap)?.brokers().len().min(3))?;
    let min_isr = (replicas / 2 + 1).to_string();
    let topics: Vec<NewTopic<'_>> = names
        .iter()
        .map(|name| NewTopic::new(name, PARTITIONS.into(), TopicReplication::Fixed(replicas)))
        .map(|topic| topic.set("min.insync.replicas", &min_isr))
        .collect();
    let admin: AdminClient<DefaultClientContext> =
        ClientConfig::new().set("bootstrap.servers", bootstrap).create()?;
    for result in block_on(admin.create_topics(&topics, &AdminOptions::new()))? {
        match result {
            Ok(_) | Err((_, RDKafkaErrorCode::TopicAlreadyExists)) => {}
            Err((name, error)) => bail!("the topic {name} was not created: {error}"),
        }
    }
    Ok(())
}

/// The admin client completes its futures on a thread of its own, so no runtime is needed.
fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(value) => return value,
            Poll::Pending => thread::sleep(Duration::from_millis(10)),
        }
    }
}
