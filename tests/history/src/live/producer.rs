//! Wraps librdkafka's producer and collects its delivery reports.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::ConsumerGroupMetadata;
use rdkafka::error::{KafkaError, RDKafkaError, RDKafkaErrorCode};
use rdkafka::producer::{
    BaseRecord, DeliveryResult, NoCustomPartitioner, Producer, ProducerContext, ThreadedProducer,
};
use rdkafka::{ClientConfig, ClientContext, Message, TopicPartitionList};

use super::Workload;
use crate::history::{ClientId, Key, Send, Time, Value};

pub const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(8);
/// This is long enough for a call to outlast a restart of the node.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// A delivery report. A record that was not acknowledged may still be in the log.
pub struct Delivery {
    pub at: Time,
    pub acknowledged: bool,
    pub offset: Option<i64>,
}

pub struct Deliveries {
    workload: Arc<Workload>,
    arrived: Mutex<HashMap<Value, Delivery>>,
}

impl Deliveries {
    pub fn take(&self) -> HashMap<Value, Delivery> {
        std::mem::take(&mut *self.arrived.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// The reports are shared, because the worker reads them after the client is dropped.
pub struct DeliveryContext {
    deliveries: Arc<Deliveries>,
    epoch_cause: Mutex<Option<String>>,
}

impl ClientContext for DeliveryContext {
    /// Records can be written twice under a new producer epoch, so the output says why one began. A client that
    /// is dropped with requests in flight also asks for one, but does not use it.
    fn log(&self, _: RDKafkaLogLevel, facility: &str, line: &str) {
        let mut cause = self.epoch_cause.lock().unwrap_or_else(PoisonError::into_inner);
        if facility == "ERRSEQ" || facility == "DRAIN" && line.contains("state Assigned") {
            cause.get_or_insert_with(|| line.to_owned());
        } else if facility == "NEWPID"
            && line.contains(" changed ")
            && let Some(cause) = cause.take()
        {
            println!("a producer uses a new epoch: {cause}");
        }
    }
}

impl ProducerContext<NoCustomPartitioner> for DeliveryContext {
    type DeliveryOpaque = usize;

    fn delivery(&self, result: &DeliveryResult<'_>, value: usize) {
        let offset = result.as_ref().ok().map(Message::offset);
        let delivery = Delivery {
            at: self.deliveries.workload.recorder.now(),
            acknowledged: result.is_ok(),
            offset: offset.filter(|offset| *offset >= 0),
        };
        let mut arrived = self
            .deliveries
            .arrived
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        arrived.insert(value as Value, delivery);
    }
}

/// The result of a transactional call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallResult {
    Ok,
    /// The transaction can only be aborted.
    MustAbort,
    /// The client is unusable, or the outcome is unknown.
    Broken,
}

pub struct Writer {
    pub client: ClientId,
    /// An abort waits for delivery reports, so a separate thread must serve them.
    producer: Arc<ThreadedProducer<DeliveryContext>>,
    pub deliveries: Arc<Deliveries>,
    workload: Arc<Workload>,
}

fn config(workload: &Workload) -> ClientConfig {
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", &workload.bootstrap)
        .set("enable.idempotence", "true")
        .set("linger.ms", "1")
        .set("reconnect.backoff.ms", "20")
        .set("reconnect.backoff.max.ms", "200")
        .set("retry.backoff.ms", "20")
        .set("retry.backoff.max.ms", "200");
    config
}

impl Writer {
    fn create(workload: &Arc<Workload>, config: &ClientConfig) -> Result<Writer> {
        let deliveries = Arc::new(Deliveries {
            workload: workload.clone(),
            arrived: Mutex::default(),
        });
        let context = DeliveryContext {
            deliveries: deliveries.clone(),
            epoch_cause: Mutex::default(),
        };
        Ok(Writer {
            client: workload.recorder.client(),
            producer: Arc::new(config.create_with_context(context).context("a producer")?),
            deliveries,
            workload: workload.clone(),
        })
    }

    pub fn idempotent(workload: &Arc<Workload>) -> Result<Writer> {
        let mut config = config(workload);
        config.set("message.timeout.ms", "30000");
        config.set("max.in.flight", workload.in_flight.to_string());
        config.set("debug", "eos").set_log_level(RDKafkaLogLevel::Debug);
        Writer::create(workload, &config)
    }

    /// Initializes transactions, which fences the previous owner of the id.
    pub fn transactional(workload: &Arc<Workload>, transactional_id: &str) -> Result<Writer> {
        let mut config = config(workload);
        let timeout_ms = TRANSACTION_TIMEOUT.as_millis().to_string();
        config
            .set(
                "transactional.id",
                format!("{}-{transactional_id}", workload.prefix),
            )
            .set("transaction.timeout.ms", &timeout_ms)
            .set("message.timeout.ms", &timeout_ms);
        let writer = Writer::create(workload, &config)?;
        match retry_while_retriable(|| writer.producer.init_transactions(CALL_TIMEOUT)) {
            CallResult::Ok => Ok(writer),
            called => anyhow::bail!("init_transactions of {transactional_id}: {called:?}"),
        }
    }

    /// Queues a new value. `None` means that the client refused it and will never send it.
    pub fn send(&self, key: Key) -> Option<Send> {
        let recorder = &self.workload.recorder;
        let (value, invoked) = (recorder.value(), recorder.now());
        let topic = self.workload.topic(key.topic);
        let payload = self.workload.payload_of(value);
        let opaque = usize::try_from(value).ok()?;
        let record = BaseRecord::<(), [u8], usize>::with_opaque_to(&topic, opaque)
            .partition(i32::from(key.partition))
            .payload(&payload);
        self.producer.send(record).ok()?;
        Some(Send {
            key,
            value,
            invoked,
            acknowledged: None,
            offset: None,
        })
    }

    /// Waits for all delivery reports. Returns false on a timeout.
    pub fn flush(&self) -> bool {
        let began = Instant::now();
        while self.producer.in_flight_count() > 0 {
            if began.elapsed() > CALL_TIMEOUT {
                return false;
            }
            thread::sleep(Duration::from_millis(1).max(began.elapsed() / 20));
        }
        true
    }

    /// The reason why the client has given up for good, if it has.
    pub fn fatal_error(&self) -> Option<String> {
        let (code, reason) = self.producer.client().fatal_error()?;
        Some(format!("{code}: {reason}"))
    }

    pub fn begin(&self) -> CallResult {
        retry_while_retriable(|| self.producer.begin_transaction())
    }

    pub fn commit(&self) -> CallResult {
        retry_while_retriable(|| self.producer.commit_transaction(CALL_TIMEOUT))
    }

    /// Asks for a commit once. Returns true if it was confirmed in time.
    pub fn commit_within(&self, timeout: Duration) -> bool {
        self.producer.commit_transaction(timeout).is_ok()
    }

    pub fn abort(&self) -> CallResult {
        retry_while_retriable(|| self.producer.abort_transaction(CALL_TIMEOUT))
    }

    /// When the group's coordinator moves, librdkafka 2.12.1 can stop sending requests for this call and
    /// ignore its timeout. The call therefore runs on a thread that can be left behind.
    pub fn send_offsets(&self, offsets: TopicPartitionList, group: Arc<ConsumerGroupMetadata>) -> CallResult {
        let (sender, receiver) = mpsc::channel();
        let producer = self.producer.clone();
        thread::spawn(move || {
            let result = retry_while_retriable(|| {
                producer.send_offsets_to_transaction(&offsets, &group, CALL_TIMEOUT)
            });
            drop(producer);
            sender.send(result)
        });
        receiver.recv_timeout(CALL_TIMEOUT).unwrap_or_else(|_| {
            println!(
                "the producer {} was left behind while it sent offsets",
                self.client
            );
            CallResult::Broken
        })
    }
}

/// After these errors librdkafka aborts by bumping the epoch, which says nothing about the outcome.
const TAKES_A_NEW_EPOCH: [RDKafkaErrorCode; 2] = [
    RDKafkaErrorCode::UnknownProducerId,
    RDKafkaErrorCode::InvalidProducerIdMapping,
];

fn retry_while_retriable(call: impl Fn() -> Result<(), KafkaError>) -> CallResult {
    let deadline = Instant::now() + 2 * CALL_TIMEOUT;
    loop {
        let error: RDKafkaError = match call() {
            Ok(()) => return CallResult::Ok,
            Err(KafkaError::Transaction(error)) => error,
            Err(_) => return CallResult::Broken,
        };
        if error.txn_requires_abort() {
            return match TAKES_A_NEW_EPOCH.contains(&error.code()) {
                true => CallResult::Broken,
                false => CallResult::MustAbort,
            };
        }
        if !error.is_retriable() || Instant::now() > deadline {
            return CallResult::Broken;
        }
    }
}
