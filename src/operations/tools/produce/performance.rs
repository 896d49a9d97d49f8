//! `producer-perf-test` sends generated records at a given rate, and reports throughput and latency.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use clap::Command;

use super::Losses;
use super::payloads::{self, Keys, Payloads, Values};
use super::stats::Stats;
use kavka_cluster_client::Properties;
use kavka_cluster_client::producer::{Headers, NewRecord, Producer, ProducerSettings};
use kavka_config::java::java_pattern;
use kavka_io::clock::{Clock, SystemClock};
use kavka_shell::flags::{file, switch, value};
use kavka_shell::profiles::TRANSACTIONAL_ID;
use kavka_shell::{Call, Flags, Syntax, Tool, ToolError, ToolResult, connection, fail, files, misuse, say};

pub(super) const TOOL: Tool = Tool {
    name: "producer-perf-test",
    classes: &["org.apache.kafka.tools.ProducerPerformance"],
    summary: "sends generated records, and reports throughput and latency",
    syntax: Syntax::Argparse,
    old_spellings: &[
        ("producer-props", "command-property"),
        ("producer.config", "command-config"),
    ],
    has_json: false,
    flags,
    main: |call| Box::pin(run(call)),
};

/// The producer has no task of its own. It is polled each millisecond, and after this many bytes.
const POLL_BYTES: usize = 16 << 10;
const DEFAULT_TRANSACTION_MS: i64 = 3000;
/// A client id may be very long, and `format!` panics at a huge width.
const METRIC_NAME_WIDTH_MAX: usize = 1000;

fn flags(command: Command) -> Command {
    command
        .args([
            value("topic", "TOPIC", "The topic that gets the records."),
            value("num-records", "N", "How many records to send."),
            value(
                "throughput",
                "N",
                "The most records per second, or -1 for no limit.",
            ),
            value("record-size", "BYTES", "Each value is this many random letters."),
            file("payload-file", "Each value is a random line of this file."),
            value(
                "payload-delimiter",
                "PATTERN",
                "What separates the values in that file (\\n).",
            ),
            switch("payload-monotonic", "The values are 0, 1, 2 and so on."),
            value(
                "key-distribution",
                "KIND",
                "No keys (the default), keys in turn, or random keys.",
            )
            .value_parser(["none", "range", "random"]),
            value("record-key-range", "N", "Keys are the numbers below N."),
            value("random-seed", "N", "The seed of random keys and values (0)."),
            value("transactional-id", "ID", "Sends in transactions with this id."),
            value(
                "transaction-duration-ms",
                "MS",
                "Sends in transactions, and commits after this time (3000).",
            ),
            value(
                "warmup-records",
                "N",
                "A second summary leaves out the first N records.",
            ),
            value(
                "reporting-interval",
                "MS",
                "The time between two lines of progress (5000).",
            ),
            switch(
                "print-metrics",
                "Prints the counts of records and batches at the end.",
            ),
        ])
        .args(connection::broker_flags())
        .mut_arg("command-property", |flag| flag.num_args(1..))
}

/// What the flags ask for.
struct Plan {
    records: u64,
    warmup_records: u64,
    records_per_second: f64,
    interval_ms: i64,
    transaction_ms: Option<i64>,
}

fn positive<T: std::str::FromStr + Default + PartialOrd>(flags: &Flags, name: &str) -> ToolResult<Option<T>> {
    above_zero(name, flags.number(name)?)
}

fn above_zero<T: Default + PartialOrd>(name: &str, number: Option<T>) -> ToolResult<Option<T>> {
    match number {
        Some(number) if number <= T::default() => misuse!("--{name} should be greater than zero."),
        number => Ok(number),
    }
}

fn plan(flags: &Flags) -> ToolResult<Plan> {
    flags.required("num-records")?;
    flags.required("throughput")?;
    let positive_ms = |name| above_zero(name, flags.milliseconds::<i64>(name)?);
    let plan = Plan {
        records: positive(flags, "num-records")?.map_or(0, i64::unsigned_abs),
        warmup_records: flags
            .number::<i64>("warmup-records")?
            .unwrap_or(0)
            .max(0)
            .unsigned_abs(),
        records_per_second: flags.number("throughput")?.unwrap_or(-1.0),
        interval_ms: positive_ms("reporting-interval")?.unwrap_or(5000),
        transaction_ms: positive_ms("transaction-duration-ms")?,
    };
    if plan.warmup_records >= plan.records {
        misuse!("The value for --warmup-records must be strictly fewer than --num-records.");
    }
    Ok(plan)
}

fn payloads(call: &Call) -> ToolResult<Payloads> {
    let flags = &call.flags;
    let range = positive(flags, "record-key-range")?.map(i32::unsigned_abs);
    let keys = match (flags.text("key-distribution")?.unwrap_or("none"), range) {
        ("none", None) => Keys::None,
        ("none", Some(_)) => {
            misuse!("--key-distribution must be 'range' or 'random' when --record-key-range is specified.")
        }
        (_, None) => {
            misuse!("--record-key-range is required when --key-distribution is 'range' or 'random'.")
        }
        ("range", Some(bound)) => Keys::InTurn(bound),
        (_, Some(bound)) => Keys::Random(bound),
    };
    let seed = flags.number("random-seed")?.unwrap_or(0);
    flags.exactly_one(&["record-size", "payload-file", "payload-monotonic"])?;
    let values = match (
        positive::<i32>(flags, "record-size")?,
        flags.text("payload-file")?,
    ) {
        (Some(size), _) => Values::Letters(size as usize),
        (None, Some(path)) => Values::OneOf(read_payloads(call, path)?),
        (None, None) => Values::Monotonic,
    };
    Ok(Payloads::new(values, keys, seed))
}

fn read_payloads(call: &Call, path: &str) -> ToolResult<Vec<Vec<u8>>> {
    say!(
        call,
        "Reading payloads from: {}",
        std::env::current_dir()?.join(path).display()
    );
    let text = files::read_text(path)?;
    if text.is_empty() {
        fail!("{path} is empty.");
    }
    let pattern = call.flags.text("payload-delimiter")?.unwrap_or("\\n");
    let Some(delimiter) = java_pattern::compile(pattern) else {
        misuse!("--payload-delimiter is not a valid regular expression: {pattern}");
    };
    let list = payloads::split(&text, &delimiter);
    say!(call, "Number of records read: {}", list.len());
    if list.is_empty() {
        fail!("{path} holds nothing but a delimiter.");
    }
    Ok(list)
}

fn producer_properties(call: &Call, plan: &Plan) -> ToolResult<Properties> {
    if let Some((key, _)) = call
        .flags
        .key_values("command-property")
        .find(|(_, value)| value.is_empty())
    {
        misuse!("Invalid property: {key}");
    }
    let mut properties = call.client_properties_using(&[TRANSACTIONAL_ID])?;
    properties.set_if_absent("client.id", "perf-producer-client");
    if let Some(id) = call.flags.text("transactional-id")? {
        properties.set("transactional.id", id);
    }
    if plan.transaction_ms.is_some() {
        let id = format!("performance-producer-{}", kavka_concepts::ids::random_uuid());
        properties.set_if_absent("transactional.id", id);
    }
    Ok(properties)
}

async fn run(call: &Call) -> ToolResult {
    let (topic, mut plan) = (call.flags.required("topic")?, plan(&call.flags)?);
    let mut payloads = payloads(call)?;
    let properties = producer_properties(call, &plan)?;
    // A transactional id turns on transactions even without `--transaction-duration-ms`.
    if plan.transaction_ms.is_none() && properties.text("transactional.id").is_some() {
        plan.transaction_ms = Some(DEFAULT_TRANSACTION_MS);
    }
    let settings = ProducerSettings::new(&properties)?;
    let cluster = call.cluster_with(&properties)?;
    let mut producer = Producer::new(cluster, topic, settings);
    if plan.transaction_ms.is_some() {
        producer.init_transactions().await?;
    }
    if plan.warmup_records > 0 {
        let count = plan.warmup_records;
        say!(
            call,
            "Warmup first {count} records. Steady state results will print after the complete test summary."
        );
    }
    let (is_steady_state, start_ms) = (false, 0);
    let mut test = Test {
        call,
        producer,
        losses: Losses {
            call,
            topic,
            count: 0,
            may_be_more: false,
        },
        clock: SystemClock::new(),
        unacknowledged: BTreeMap::new(),
        stats: Stats::new(plan.records, plan.interval_ms, is_steady_state, start_ms),
        steady_stats: None,
        batches: 0,
        batch_bytes: 0,
        polled_ms: 0,
        unpolled_bytes: 0,
        transaction_began_ms: None,
        plan,
    };
    if let Err(error) = test.send_all(&mut payloads).await {
        test.count_outcomes();
        // A failure of the abort is ignored, because `error` is the one that tells what went wrong.
        let _ = test.producer.abort_transaction().await;
        return Err(error);
    }
    let now_ms = test.clock.monotonic_ms().since_start();
    call.out.line(&test.stats.summary(now_ms));
    if let Some(steady) = &mut test.steady_stats {
        call.out.line(&steady.summary(now_ms));
    }
    if call.flags.has("print-metrics") {
        test.print_metrics(properties.text("client.id").unwrap_or_default());
    }
    // Lost records fail the tool only if it was called as a command of `kavka`, not as Kafka's script.
    test.losses.verdict()
}

struct Sent {
    at_ms: i64,
    bytes: usize,
    is_steady_state: bool,
}

struct Test<'a> {
    call: &'a Call,
    plan: Plan,
    producer: Producer,
    losses: Losses<'a>,
    /// Its monotonic time begins with the test.
    clock: SystemClock,
    /// By partition, and in the order in which their outcomes come.
    unacknowledged: BTreeMap<usize, VecDeque<Sent>>,
    /// The figures of all records.
    stats: Stats,
    /// The figures of the records after the warm-up.
    steady_stats: Option<Stats>,
    batches: usize,
    batch_bytes: usize,
    /// When the producer was last polled, and the bytes of the values that it has been given since.
    polled_ms: i64,
    unpolled_bytes: usize,
    transaction_began_ms: Option<i64>,
}

impl Test<'_> {
    async fn send_all(&mut self, payloads: &mut Payloads) -> ToolResult {
        let headers = Headers::default();
        for number in 0..self.plan.records {
            let (key, value) = payloads.next(number);
            let at_ms = self.wait_until_due(number).await;
            self.end_warmup_if_due(number, at_ms);
            let record = NewRecord {
                timestamp_ms: self.clock.now_ms(),
                key,
                value: Some(value),
                headers: &headers,
            };
            match self.producer.send(&record).await {
                Ok(partition) => self.unacknowledged.entry(partition).or_default().push_back(Sent {
                    at_ms,
                    bytes: value.len(),
                    is_steady_state: self.steady_stats.is_some(),
                }),
                Err(error) => self.losses.add_refused(error, &self.producer)?,
            }
            self.unpolled_bytes += value.len();
            self.poll_if_due(at_ms).await;
            self.count_outcomes();
            self.commit_if_due(number, at_ms).await?;
        }
        self.flush().await;
        self.producer.close().await;
        self.count_outcomes();
        self.producer.check().map_err(|_| ToolError::Exit(1))
    }

    async fn poll_if_due(&mut self, now_ms: i64) {
        if now_ms > self.polled_ms || self.unpolled_bytes >= POLL_BYTES {
            (self.polled_ms, self.unpolled_bytes) = (now_ms, 0);
            self.producer.poll().await;
        }
    }

    /// A transaction begins with its first record. It is committed after its duration or the last record.
    async fn commit_if_due(&mut self, number: u64, now_ms: i64) -> ToolResult {
        let Some(duration_ms) = self.plan.transaction_ms else {
            return Ok(());
        };
        let began_ms = *self.transaction_began_ms.get_or_insert(now_ms);
        let is_last_record = number + 1 == self.plan.records;
        if now_ms - began_ms >= duration_ms || is_last_record {
            self.flush().await;
            self.producer.commit_transaction().await?;
            self.transaction_began_ms = None;
        }
        Ok(())
    }

    fn end_warmup_if_due(&mut self, number: u64, now_ms: i64) {
        if self.plan.warmup_records > 0 && number == self.plan.warmup_records {
            let (records, is_steady_state) = (self.plan.records - number, true);
            self.steady_stats = Some(Stats::new(
                records,
                self.plan.interval_ms,
                is_steady_state,
                now_ms,
            ));
        }
    }

    /// Keeps to `--throughput`, and returns the time. Meanwhile, the producer sends and receives in `turn`.
    async fn wait_until_due(&mut self, number: u64) -> i64 {
        // A rate of -1 makes this time negative, so nothing waits.
        let due_ms = (number as f64 * 1000.0 / self.plan.records_per_second) as i64;
        loop {
            let now_ms = self.clock.monotonic_ms().since_start();
            if now_ms >= due_ms {
                return now_ms;
            }
            let pause = Duration::from_millis((due_ms - now_ms).min(1000).unsigned_abs());
            let _ = tokio::time::timeout(pause, self.producer.turn()).await;
            self.count_outcomes();
        }
    }

    /// Counts each acknowledgement when it comes, since a later time would add to its latency.
    async fn flush(&mut self) {
        while self.producer.flush_a_step().await {
            self.count_outcomes();
        }
    }

    /// Adds each batch that has ended to the figures or to the losses, and prints the progress when it is
    /// due.
    fn count_outcomes(&mut self) {
        // With `acks=0`, this warns if a closed connection may have cost records.
        self.losses.add_possible(&mut self.producer);
        for outcome in self.producer.outcomes() {
            let now_ms = self.clock.monotonic_ms().since_start();
            let waiting = self.unacknowledged.entry(outcome.partition).or_default();
            let records = waiting.drain(..outcome.count.min(waiting.len()));
            if let Err(error) = &outcome.result {
                self.losses.add(outcome.count, error);
                continue;
            }
            self.batches += 1;
            self.batch_bytes += outcome.size;
            for sent in records {
                let overall_report = self.stats.add(sent.bytes, sent.at_ms, now_ms);
                // After the warm-up, the lines of progress are those of the steady state.
                let report = match &mut self.steady_stats {
                    None => overall_report,
                    Some(steady) if sent.is_steady_state => steady.add(sent.bytes, sent.at_ms, now_ms),
                    Some(_) => None,
                };
                if let Some(report) = report {
                    self.call.out.line(&report);
                }
            }
        }
    }

    fn print_metrics(&self, client_id: &str) {
        let sent = self.plan.records as f64 - self.losses.count as f64;
        let seconds = self.clock.monotonic_ms().since_start().max(1) as f64 / 1000.0;
        let metrics = [
            ("batch-size-avg", self.batch_bytes as f64 / self.batches as f64),
            ("record-error-total", self.losses.count as f64),
            ("record-send-rate", sent / seconds),
            ("record-send-total", sent),
        ];
        let metrics = metrics.map(|(name, value)| {
            (
                format!("producer-metrics:{name}:{{client-id={client_id}}}"),
                value,
            )
        });
        let width = metrics
            .iter()
            .map(|(name, _)| name.len())
            .max()
            .unwrap_or(0)
            .min(METRIC_NAME_WIDTH_MAX);
        say!(self.call, "\n{:width$}   Value", "Metric Name");
        for (name, value) in metrics {
            say!(self.call, "{name:width$} : {value:.3}");
        }
    }
}
