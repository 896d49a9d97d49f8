//! `console-producer` sends each line of stdin as a record.
//!
//! `Manner::Stock` means that it was called as Kafka's script, and `Manner::Kavka` as a command of `kavka`.

use std::collections::HashSet;
use std::io::{self, IsTerminal};
use std::mem::{Discriminant, discriminant};
use std::pin::pin;
use std::time::Duration;

use clap::Command;
use tokio::sync::Notify;

use super::Losses;
use super::encoder::{self, Encoder};
use super::input::{self, Doubt, Piece};
use super::line_reader::{self, LineReader};
use crate::records::json_line::{self, Oddity};
use kavka_cluster_client::Properties;
use kavka_cluster_client::producer::{Headers, Producer, ProducerSettings};
use kavka_io::clock::{Clock, SystemClock};
use kavka_io::signals::StopSignals;
use kavka_shell::files::read_properties;
use kavka_shell::flags::{file, optional_value, switch, value};
use kavka_shell::units::counted;
use kavka_shell::{
    Call, Manner, Syntax, Tool, ToolError, ToolResult, connection, fail, misuse, property_keys,
};

pub(super) const TOOL: Tool = Tool {
    name: "console-producer",
    classes: &[
        "org.apache.kafka.tools.ConsoleProducer",
        "kafka.tools.ConsoleProducer",
    ],
    summary: "sends each line of stdin to a topic",
    syntax: Syntax::Jopt,
    old_spellings: &[
        ("broker-list", "bootstrap-server"),
        ("producer.config", "command-config"),
        ("producer-property", "command-property"),
        ("property", "reader-property"),
    ],
    has_json: false,
    flags,
    main: |call| Box::pin(run(call)),
};

const READER_CLASSES: [&str; 3] = [
    "org.apache.kafka.tools.LineMessageReader",
    "kafka.tools.LineMessageReader",
    "kafka.tools.ConsoleProducer$LineMessageReader",
];
/// A flag, the property that it sets, and its help. A later flag overrides an earlier one.
const PROPERTY_FLAGS: [(&str, &str, &str); 11] = [
    (
        "request-required-acks",
        "acks",
        "Sets acks: all (the default), 1 or 0.",
    ),
    ("batch-size", "batch.size", "Sets batch.size, in bytes."),
    (
        "max-partition-memory-bytes",
        "batch.size",
        "An old name of --batch-size.",
    ),
    (
        "timeout",
        "linger.ms",
        "Sets linger.ms: how long a batch waits for more lines (5).",
    ),
    ("message-send-max-retries", "retries", "Sets retries (3)."),
    (
        "retry-backoff-ms",
        "retry.backoff.ms",
        "Sets retry.backoff.ms (100).",
    ),
    (
        "request-timeout-ms",
        "request.timeout.ms",
        "Sets request.timeout.ms (30000).",
    ),
    (
        "metadata-expiry-ms",
        "metadata.max.age.ms",
        "Sets metadata.max.age.ms (300000).",
    ),
    (
        "max-block-ms",
        "max.block.ms",
        "Sets max.block.ms: the wait for the topic or for memory (60000).",
    ),
    (
        "max-memory-bytes",
        "buffer.memory",
        "Sets buffer.memory (33554432).",
    ),
    (
        "socket-buffer-size",
        "send.buffer.bytes",
        "Has no effect: the system sizes the buffer.",
    ),
];
/// A line that exceeds `max.request.size` by this much is refused without being held in memory in full.
const LINE_EXCESS_BYTES_MAX: usize = 64 << 20;
/// After a signal, the lines that were already read have this long to be taken by the producer.
const LAST_LINES_TIMEOUT: Duration = Duration::from_secs(1);

fn flags(command: Command) -> Command {
    let tuning = PROPERTY_FLAGS.map(|(name, _, help)| value(name, "N", help).help_heading("Tuning"));
    command
        .args([
            value("topic", "TOPIC", "The topic that gets the records."),
            switch(
                "sync",
                "Waits for each record's acknowledgement, and ends at the first failure.",
            ),
            optional_value(
                "compression-codec",
                "CODEC",
                "none, gzip (if left out), snappy, lz4, zstd.",
            ),
            value(
                "reader-property",
                "KEY=VALUE",
                "How a line is read: parse.key, key.separator (a tab), parse.headers, headers.delimiter \
                 (a tab), headers.separator (,), headers.key.separator (:), null.marker and ignore.error. \
                 A full line is h1:v1,h2:v2<tab>key<tab>value.",
            ),
            file("reader-config", "A file with such properties."),
            value(
                "line-reader",
                "CLASS",
                "Only Kafka's LineMessageReader is built in.",
            ),
        ])
        .args(encoder::flags())
        .args(connection::broker_flags())
        .args(tuning)
}

fn reader_properties(call: &Call) -> ToolResult<Properties> {
    let topic = call.flags.required("topic")?;
    if let Some(class) = call
        .flags
        .text("line-reader")?
        .filter(|class| !READER_CLASSES.contains(class))
    {
        fail!(
            "kavka cannot run the Java class {class}. Only {} is built in.",
            READER_CLASSES[0]
        );
    }
    let mut properties = Properties::default();
    if let Some(path) = call.flags.text("reader-config")? {
        properties.0 = read_properties(path)?;
    }
    properties.set("topic", topic);
    // This warns of unknown keys, both in `properties` and in the `--reader-property` flags of `call`.
    property_keys::warn_of_ignored(call, "reader-property", &properties, &line_reader::KEYS, &[]);
    for (key, value) in call.flags.key_values("reader-property") {
        properties.set(key, value);
    }
    Ok(properties)
}

fn producer_properties(call: &Call) -> ToolResult<Properties> {
    let mut properties = call.client_properties()?;
    for (flag, key, _) in PROPERTY_FLAGS {
        let value = match key {
            "acks" => call.flags.text(flag)?.map(str::to_owned),
            _ if key.ends_with(".ms") => call.flags.milliseconds::<i64>(flag)?.map(|ms| ms.to_string()),
            _ => call.flags.number::<i64>(flag)?.map(|number| number.to_string()),
        };
        if let Some(value) = value {
            properties.set(key, value);
        }
    }
    if call.flags.has("max-partition-memory-bytes") {
        call.out
            .note("Warning: --max-partition-memory-bytes is deprecated. Use --batch-size instead.");
    }
    if call.flags.has("compression-codec") {
        let codec = call
            .flags
            .text("compression-codec")?
            .filter(|codec| !codec.is_empty());
        properties.set("compression.type", codec.unwrap_or("gzip"));
    } else if call.manner == Manner::Stock && properties.0.remove("compression.type").is_some() {
        call.out
            .note("Warning: compression.type is ignored, as by Kafka's tool. Use --compression-codec.");
    }
    if properties.text("transactional.id").is_some() {
        fail!("The console producer makes no transactions. Remove transactional.id from its properties.");
    }
    properties.set_if_absent("client.id", "console-producer");
    properties.set_if_absent("retries", 3);
    if let Some(delivery_ms) = properties.number::<i64>("delivery.timeout.ms")? {
        // `delivery.timeout.ms` must cover `request.timeout.ms`, whose default is 30 s here but 1.5 s in
        // Kafka's tool. A short delivery timeout that works with Kafka's tool must work here too. So the
        // request timeout defaults to half of the delivery timeout, within 1.5 s to 30 s.
        properties.set_if_absent("request.timeout.ms", (delivery_ms / 2).clamp(1500, 30_000));
    }
    Ok(properties)
}

async fn run(call: &Call) -> ToolResult {
    let reader_properties = reader_properties(call)?;
    let topic = reader_properties.0.get("topic").cloned().unwrap_or_default();
    let reader = LineReader::new(reader_properties)?;
    let properties = producer_properties(call)?;
    let encoder = Encoder::of(call, &properties).await?;
    if encoder.as_ref().is_some_and(Encoder::encodes_keys) && !reader.parses_keys() {
        misuse!("The lines have no keys. Add --reader-property parse.key=true.");
    }
    let mut settings = ProducerSettings::new(&properties)?;
    if properties.text("batch.size").is_none() {
        settings.allow_large_batches();
    }
    let cluster = call.cluster_with(&properties)?;
    if call.manner == Manner::Kavka {
        // A person learns of a wrong address before typing.
        cluster.make_first_contact().await?;
    }
    let line_bytes_max = settings.max_request_size + LINE_EXCESS_BYTES_MAX;
    let mut console = Console {
        call,
        producer: Producer::new(cluster, &topic, settings),
        reader,
        encoder,
        named_oddities: HashSet::new(),
        acknowledged: 0,
        losses: Losses {
            call,
            topic: &topic,
            count: 0,
            may_be_more: false,
        },
        is_sync: call.flags.has("sync"),
        prompts: io::stdin().is_terminal() && io::stdout().is_terminal(),
    };
    let mut signals = StopSignals::listen_in_tool()?;
    let result = console.send_until_signal(line_bytes_max, &mut signals).await;
    // Closing waits for the outstanding acknowledgements, unless a signal ends that wait.
    let closed = tokio::select! {
        () = console.producer.close() => Ok(()),
        signal = signals.next_after_grace() => {
            call.out.note("Interrupted before all records were acknowledged.");
            Err(ToolError::Exit(signal.exit_code()))
        }
    };
    console.count_outcomes();
    if console.reads_json() {
        call.out
            .note(&format!("Sent {}.", counted(console.acknowledged, "record")));
    }
    result.and(closed)?;
    // `check` fails if the producer as a whole has failed.
    console.producer.check().map_err(|_| ToolError::Exit(1))?;
    // Lost records fail the tool only if it was called as a command of `kavka`.
    console.losses.verdict()
}

/// True for a line as `--output json` prints it.
fn looks_like_whole_record(line: &str) -> bool {
    line.starts_with("{\"topic\":") && line.contains("\"timestamp_type\":")
}

struct Console<'a> {
    call: &'a Call,
    producer: Producer,
    reader: LineReader,
    /// Only with `--input json`, or with a flag for a format or a schema.
    encoder: Option<Encoder>,
    /// Each kind is named once.
    named_oddities: HashSet<Discriminant<Oddity>>,
    acknowledged: usize,
    losses: Losses<'a>,
    is_sync: bool,
    prompts: bool,
}

impl Console<'_> {
    async fn send_until_signal(&mut self, line_bytes_max: usize, signals: &mut StopSignals) -> ToolResult {
        let (stop, call) = (Notify::new(), self.call);
        let mut sending = pin!(self.send_stdin(line_bytes_max, &stop));
        let signal = tokio::select! {
            result = &mut sending => return result,
            signal = signals.next() => signal,
        };
        stop.notify_one();
        match tokio::time::timeout(LAST_LINES_TIMEOUT, sending).await {
            Ok(result) => result?,
            Err(_) => call.out.note("Interrupted before all lines were sent."),
        }
        Err(ToolError::Exit(signal.exit_code()))
    }

    /// Stdin arrives in pieces of whole lines. After `stop`, only the pieces that were already read are sent.
    /// The producer has no task of its own: it sends and receives in `turn` and, without waiting, in `poll`.
    async fn send_stdin(&mut self, line_bytes_max: usize, stop: &Notify) -> ToolResult {
        let mut pieces = input::read_stdin(line_bytes_max)?;
        let (clock, mut headers) = (SystemClock::new(), Headers::default());
        self.prompt();
        loop {
            self.count_outcomes();
            let piece = tokio::select! {
                biased;
                () = stop.notified() => {
                    pieces.close();
                    continue;
                }
                piece = pieces.recv() => piece,
                () = self.producer.turn() => continue,
            };
            let piece = match piece {
                Some(Ok(piece)) => piece,
                Some(Err(error)) => fail!("Cannot read stdin: {error}"),
                None => return Ok(()),
            };
            self.send_piece(&piece, &clock, &mut headers).await?;
            self.producer.poll().await;
        }
    }

    async fn send_piece(&mut self, piece: &Piece, clock: &SystemClock, headers: &mut Headers) -> ToolResult {
        let mut now_ms = clock.now_ms();
        for (index, line) in piece.text.split_terminator('\n').enumerate() {
            for (_, doubt) in piece.doubts.iter().filter(|(at, _)| *at == index) {
                self.weigh(*doubt)?;
            }
            self.send_line(line, now_ms, headers).await?;
            if self.is_sync {
                self.wait_for_acknowledgement().await?;
                now_ms = clock.now_ms();
            }
            self.prompt();
        }
        Ok(())
    }

    /// Reports a doubt about the next line. Only Kafka's script sends a line whose bytes were replaced.
    fn weigh(&self, doubt: Doubt) -> ToolResult {
        let number = self.reader.line_count() + 1;
        match doubt {
            // A line of JSON loses its mark.
            Doubt::InnerMark if self.reads_json() => {}
            Doubt::Replaced if self.call.manner == Manner::Kavka => {
                fail!("Line {number} and those after it were not sent. It {doubt}")
            }
            _ => self.call.out.warn(&format!("Line {number} of stdin {doubt}")),
        }
        Ok(())
    }

    async fn send_line(&mut self, line: &str, now_ms: i64, headers: &mut Headers) -> ToolResult {
        let number = self.reader.line_count() + 1;
        let refusal = |reason: String| {
            ToolError::Failed(format!(
                "Line {number} and those after it were not sent. {reason}"
            ))
        };
        // A draft owns the bytes of an encoded record, so it must outlive the `match`.
        let draft;
        let (record, partition) = match &mut self.encoder {
            None => {
                if number == 1 && looks_like_whole_record(line) {
                    self.call.out.warn("The lines look like whole records, but each is sent as a value. --input json reads them.");
                }
                (self.reader.read(line, now_ms, headers)?, None)
            }
            Some(encoder) if encoder.reads_json => {
                self.reader.pass_line();
                if line.trim().is_empty() {
                    return Ok(());
                }
                let read = json_line::read(line, self.losses.topic, &mut encoder.catalog)
                    .map_err(|error| refusal(error.to_string()))?;
                for oddity in read.oddities.iter().flatten() {
                    if self.named_oddities.insert(discriminant(oddity)) {
                        self.call.out.warn(&format!("Line {number} of stdin {oddity}"));
                    }
                }
                // A record that goes back to the topic from which it was read keeps its partition. Not all
                // clients choose the same one for a key, and a correction must follow its original.
                let partition = match read.source {
                    Some((topic, partition)) if topic == self.losses.topic => Some(partition),
                    _ => None,
                };
                draft = read.draft;
                (
                    draft.record(read.timestamp_ms.unwrap_or(now_ms), headers),
                    partition,
                )
            }
            Some(encoder) => {
                draft = encoder
                    .encode(self.losses.topic, &self.reader.read(line, now_ms, headers)?)
                    .map_err(refusal)?;
                (draft.record(now_ms, headers), None)
            }
        };
        match self.producer.send_to(&record, partition).await {
            Ok(_) => Ok(()),
            Err(error) => self.losses.add_refused(error, &self.producer),
        }
    }

    async fn wait_for_acknowledgement(&mut self) -> ToolResult {
        self.producer.flush().await;
        self.count_outcomes();
        match self.losses.are_possible() {
            false => Ok(()),
            true => Err(ToolError::Exit(1)),
        }
    }

    fn reads_json(&self) -> bool {
        self.encoder.as_ref().is_some_and(|encoder| encoder.reads_json)
    }

    fn prompt(&self) {
        if self.prompts {
            self.call.out.print(">");
        }
    }

    /// Counts the records that were acknowledged or lost since the last call, and reports the losses.
    fn count_outcomes(&mut self) {
        self.losses.add_possible(&mut self.producer);
        for outcome in self.producer.outcomes() {
            match &outcome.result {
                Ok(()) => self.acknowledged += outcome.count,
                Err(error) => self.losses.add(outcome.count, error),
            }
        }
    }
}
