//! `kavka consumer-perf-test`: reads records as fast as it can, and prints the rates.

use std::time::{Duration, Instant};

use clap::Command;
use jiff::ZonedDateTime;

use super::client;
use super::date_format::DateFormat;
use kavka_cluster_client::Properties;
use kavka_cluster_client::consumer::{Consumer, ConsumerSettings, Plan, RecordSource, Verdict};
use kavka_io::signals::StopSignals;
use kavka_shell::connection::broker_flags;
use kavka_shell::flags::{optional_value, switch, value};
use kavka_shell::profiles::GROUP_INSTANCE_ID;
use kavka_shell::{Call, Syntax, Tool, ToolError, ToolResult, misuse, say};

pub(super) const TOOL: Tool = Tool {
    name: "consumer-perf-test",
    classes: &[
        "org.apache.kafka.tools.ConsumerPerformance",
        "kafka.tools.ConsumerPerformance",
    ],
    summary: "measures how fast a consumer reads",
    syntax: Syntax::Jopt,
    old_spellings: &[
        ("messages", "num-records"),
        ("consumer.config", "command-config"),
        ("broker-list", "bootstrap-server"),
    ],
    has_json: false,
    flags,
    main: |call| Box::pin(run(call)),
};

const COMMON_COLUMNS: &str = "data.consumed.in.MB, MB.sec, data.consumed.in.nMsg, nMsg.sec, \
    rebalance.time.ms, fetch.time.ms, fetch.MB.sec, fetch.nMsg.sec";
const MEBIBYTE: f64 = (1 << 20) as f64;

fn flags(command: Command) -> Command {
    let own = [
        value(
            "num-records",
            "COUNT",
            "How many records to read. It is required.",
        ),
        value("group", "GROUP", "The consumer group. The default is a new one."),
        // Old scripts give these two, which had no effect long before Kafka 4.0 removed them.
        value("threads", "COUNT", "").hide(true),
        value("num-fetch-threads", "COUNT", "").hide(true),
        switch(
            "from-latest",
            "Begins at the end where the group has no committed offset, not at the first record.",
        ),
        value(
            "fetch-size",
            "BYTES",
            "The most that a fetch takes of one partition. The default is 1048576.",
        ),
        value(
            "socket-buffer-size",
            "BYTES",
            "The size of TCP's receive buffer. The default is 2097152.",
        ),
        optional_value(
            "timeout",
            "MS",
            "Ends when no record has come for this long. The default is 10000.",
        ),
        switch(
            "show-detailed-stats",
            "Prints a line for each interval, in place of the summary.",
        ),
        value(
            "reporting-interval",
            "MS",
            "The length of an interval. The default is 5000.",
        ),
        value(
            "date-format",
            "PATTERN",
            "Java's pattern for times. The default is yyyy-MM-dd HH:mm:ss:SSS.",
        ),
        switch("hide-header", "Leaves out the names of the columns."),
        switch("print-metrics", "Prints the consumer's totals at the end."),
    ];
    command
        .args(client::subscription_flags())
        .args(own)
        .args(broker_flags())
}

/// The totals at one moment.
#[derive(Debug, Clone, Copy)]
struct Sample {
    at: Instant,
    records: i64,
    bytes: u64,
    rebalance_time: Duration,
}

struct Measurement<'a> {
    call: &'a Call,
    consumer: Consumer,
    wanted_records: i64,
    max_poll_records: i32,
    timeout_ms: i64,
    /// `None` if only the summary is printed.
    reporting_interval: Option<Duration>,
    date_format: DateFormat,
}

async fn run(call: &Call) -> ToolResult {
    let flags = &call.flags;
    let (subscription, properties) = (client::subscription(call)?, properties(call)?);
    // `required` fails if the flag is missing, so the 0 below is never used.
    flags.required("num-records")?;
    let wanted_records = flags.number("num-records")?.unwrap_or(0);
    let interval_ms: u64 = flags.milliseconds("reporting-interval")?.unwrap_or(5000);
    let is_detailed = flags.has("show-detailed-stats");
    if !flags.has("hide-header") {
        let times = if is_detailed {
            "time, threadId"
        } else {
            "start.time, end.time"
        };
        say!(call, "{times}, {COMMON_COLUMNS}");
    }
    if interval_ms == 0 {
        misuse!("Reporting interval must be greater than 0.");
    }
    let settings = ConsumerSettings::new(&properties)?;
    let cluster = client::cluster(call, &properties)?;
    let pattern = flags.text("date-format")?.unwrap_or("yyyy-MM-dd HH:mm:ss:SSS");
    let measurement = Measurement {
        call,
        wanted_records,
        max_poll_records: settings.max_poll_records,
        timeout_ms: flags.milliseconds("timeout")?.unwrap_or(10_000),
        reporting_interval: is_detailed.then(|| Duration::from_millis(interval_ms)),
        date_format: DateFormat::new(pattern).map_err(ToolError::Usage)?,
        consumer: Consumer::new(cluster.clone(), settings, Plan::new(subscription)),
    };
    // A cluster that stays silent is no failure here. The measurement then ends with its own timeout.
    if let Ok(contact) = tokio::time::timeout(measurement.timeout(), cluster.make_first_contact()).await {
        contact?;
    }
    let (measured, committed) = client::drive(
        &measurement.consumer,
        measurement.run(StopSignals::listen_in_tool()?),
    )
    .await?;
    if let Err(error) = committed {
        call.out
            .problem_on_stderr(&format!("The offsets were not committed: {error}"));
    }
    measured
}

fn properties(call: &Call) -> ToolResult<Properties> {
    let (flags, mut properties) = (&call.flags, call.client_properties_using(&[GROUP_INSTANCE_ID])?);
    let new_group = format!("perf-consumer-{}", fastrand::u32(..100_000));
    properties.set("group.id", flags.text("group")?.unwrap_or(&new_group));
    properties.set(
        "receive.buffer.bytes",
        flags.number::<i32>("socket-buffer-size")?.unwrap_or(2 << 20),
    );
    properties.set(
        "max.partition.fetch.bytes",
        flags.number::<i32>("fetch-size")?.unwrap_or(1 << 20),
    );
    properties.set(
        "auto.offset.reset",
        if flags.has("from-latest") {
            "latest"
        } else {
            "earliest"
        },
    );
    properties.set("check.crcs", false);
    properties.set_if_absent("client.id", "perf-consumer-client");
    Ok(properties)
}

impl Measurement<'_> {
    fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms.try_into().unwrap_or(0))
    }

    async fn run(&self, mut signals: StopSignals) -> ToolResult {
        let start_time = ZonedDateTime::now();
        let start = Sample {
            at: Instant::now(),
            records: 0,
            bytes: 0,
            rebalance_time: Duration::ZERO,
        };
        let (mut now, mut reported) = (start, start);
        while now.records < self.wanted_records {
            let ready = tokio::time::timeout(self.timeout(), self.consumer.ready());
            let has_records = tokio::select! {
                biased;
                signal = signals.next() => return Err(ToolError::Exit(signal.exit_code())),
                ready = ready => match ready {
                    Ok(has_records) => has_records?,
                    Err(_timed_out) => false,
                },
            };
            if !has_records {
                break;
            }
            self.poll(&mut now);
            if self
                .reporting_interval
                .is_some_and(|interval| now.at - reported.at >= interval)
            {
                self.print_interval(&reported, &now);
                reported = now;
            }
        }
        (now.at, now.rebalance_time) = (Instant::now(), self.consumer.rebalance_time());
        if now.records < self.wanted_records {
            self.call.out.problem(&format!(
                "WARNING: Exiting before consuming the expected number of records: timeout ({} ms) exceeded. \
                 You can use the --timeout option to increase the timeout.",
                self.timeout_ms
            ));
        }
        if self.reporting_interval.is_none() {
            let [from, to] = [start_time, ZonedDateTime::now()].map(|time| self.date_format.format(&time));
            let is_interval = false;
            say!(self.call, "{from}, {to}, {}", rates(&start, &now, is_interval));
        }
        if self.call.flags.has("print-metrics") {
            self.print_metrics(&now);
        }
        Ok(())
    }

    /// Reads up to `max.poll.records` records into `totals`. Like Java's tool, this counts all of them, even
    /// beyond the wanted number.
    fn poll(&self, totals: &mut Sample) {
        let limit = totals.records + i64::from(self.max_poll_records);
        self.consumer.read(|record| {
            if totals.records == limit {
                // This record and all after it stay for the next poll.
                return Verdict::Leave;
            }
            let size = |field: Option<&[u8]>| field.map_or(0, |bytes| bytes.len() as u64);
            totals.records += 1;
            totals.bytes += size(record.fields.key) + size(record.fields.value);
            Verdict::Take
        });
        // The offsets of the records that were read may now be committed.
        self.consumer.confirm();
        (totals.at, totals.rebalance_time) = (Instant::now(), self.consumer.rebalance_time());
    }

    fn print_interval(&self, from: &Sample, to: &Sample) {
        let time = self.date_format.format(&ZonedDateTime::now());
        let (thread_id, is_interval) = (0, true);
        say!(self.call, "{time}, {thread_id}, {}", rates(from, to, is_interval));
    }

    fn print_metrics(&self, totals: &Sample) {
        let metrics = [
            (
                "consumer-coordinator-metrics:rebalance-latency-total",
                totals.rebalance_time.as_millis() as f64,
            ),
            (
                "consumer-fetch-manager-metrics:bytes-consumed-total",
                totals.bytes as f64,
            ),
            (
                "consumer-fetch-manager-metrics:records-consumed-total",
                totals.records as f64,
            ),
        ];
        let width = metrics.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
        say!(self.call, "\n{:width$}   Value", "Metric Name");
        for (name, value) in metrics {
            say!(self.call, "{name:width$} : {value:.3}");
        }
    }
}

/// The columns that the summary and the lines of intervals share.
fn rates(from: &Sample, to: &Sample, is_interval: bool) -> String {
    let elapsed_ms = (to.at - from.at).as_millis();
    let rebalance_ms = to.rebalance_time.saturating_sub(from.rebalance_time).as_millis();
    let fetch_ms = elapsed_ms.saturating_sub(rebalance_ms);
    let megabytes = (to.bytes - from.bytes) as f64 / MEBIBYTE;
    let records = (to.records - from.records) as f64;
    // Over less than a millisecond, an interval has the rate 0. The summary counts that time as one
    // millisecond. Either way, nothing is divided by zero.
    let rate = |amount: f64, ms: u128| match ms {
        0 if is_interval => 0.0,
        ms => amount * 1000.0 / ms.max(1) as f64,
    };
    format!(
        "{:.4}, {:.4}, {}, {:.4}, {rebalance_ms}, {fetch_ms}, {:.4}, {:.4}",
        to.bytes as f64 / MEBIBYTE,
        rate(megabytes, elapsed_ms),
        to.records,
        rate(records, elapsed_ms),
        rate(megabytes, fetch_ms),
        rate(records, fetch_ms),
    )
}
