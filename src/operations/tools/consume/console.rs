//! What the two console consumers share: their flags, and the loop that prints records.
//!
//! A record is confirmed to its source, and so committed or accepted, only after stdout has taken it.

use std::collections::BTreeSet;
use std::io;
use std::pin::pin;
use std::time::Duration;

use clap::Arg;
use tokio::time::{Instant, sleep_until, timeout};

use super::client;
use super::formatter::{self, Formatter};
use super::stdout::{self, Stdout};
use crate::records::flags::{FORMAT_FLAGS, format_of};
use crate::records::{self, Decoder, Format, Part, Query, Undecided};
use kavka_cluster_client::consumer::{ConsumerRecord, RecordSource, Verdict};
use kavka_cluster_client::{Cluster, ClusterError, ClusterResult, Properties};
use kavka_io::signals::StopSignals;
use kavka_shell::files::read_properties;
use kavka_shell::flags::{file, switch, value};
use kavka_shell::{Call, ToolError, ToolResult, misuse, property_keys, say};

/// After a signal, a write that is under way gets this long, so that its records are not printed again.
const LAST_WRITE_TIMEOUT: Duration = Duration::from_millis(500);
/// A short `--timeout-ms` must not hide why a login fails.
const FIRST_CONTACT_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// A schema that could not be had is asked for again after this time.
const SCHEMA_RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// The bound keeps sums with the present time from overflowing.
const IDLE_MS_MAX: u64 = 1 << 40;

pub(super) fn flags() -> impl Iterator<Item = Arg> {
    let properties = "One property of the formatter: print.timestamp, print.partition, print.offset, \
        print.delivery, print.epoch, print.headers, print.key and print.value are true or false; \
        key.separator, line.separator, headers.separator and null.literal are texts; key.deserializer, \
        value.deserializer and headers.deserializer are classes.";
    let own = [
        value("max-messages", "COUNT", "Ends after this many records."),
        value("timeout-ms", "MS", "Ends when no record has come for this long."),
        value(
            "formatter",
            "CLASS",
            "One of Kafka's formatters, such as those of the internal topics.",
        ),
        value("formatter-property", "KEY=VALUE", properties),
        file("formatter-config", "A file with properties of the formatter."),
        value(
            "key-deserializer",
            "CLASS",
            "One of Kafka's deserializers, for keys.",
        ),
        value(
            "value-deserializer",
            "CLASS",
            "One of Kafka's deserializers, for values.",
        ),
        switch("enable-systest-events", "Prints shutdown_complete at the end."),
        switch(
            "decode",
            "Decodes Avro, Protobuf and JSON Schema. The other flags here imply it.",
        )
        .help_heading("Formats"),
    ];
    let offers_every_format = |_: Format| true;
    own.into_iter()
        .chain(records::flags::format_flags(offers_every_format))
}

/// The group that the flag, the properties and the file agree on.
pub(super) fn group_id(call: &Call, merged: &Properties) -> ToolResult<Option<String>> {
    let mut ids: BTreeSet<String> = BTreeSet::new();
    ids.extend(call.flags.text("group")?.map(str::to_owned));
    // In `merged`, a `--command-property` hides the id in the file, so the file is read again.
    let is_file_overridden = call
        .flags
        .key_values("command-property")
        .any(|(key, _)| key == "group.id");
    if let Some(path) = call.flags.text("command-config")?
        && is_file_overridden
    {
        ids.extend(read_properties(path)?.remove("group.id"));
    }
    ids.extend(merged.0.get("group.id").cloned());
    if ids.len() > 1 {
        let ids = Vec::from_iter(ids).join("', '");
        misuse!("The group ids of --group, --command-property and --command-config do not match: '{ids}'");
    }
    Ok(ids.pop_first())
}

#[derive(Debug)]
enum Ending {
    Complete,
    /// All was read, but the last commit has failed.
    NotCommitted,
    NoContact,
    Idle,
    Signal(u8),
    /// The program that reads stdout has closed it.
    ReaderLeft,
    CannotWrite(io::Error),
    CannotFormat(String),
    Failed(ClusterError),
}

pub(super) struct Console<'a> {
    call: &'a Call,
    formatter: Formatter,
    decoder: Decoder,
    /// Chooses the records to print. A share consumer has none, because it would accept those left out.
    query: Option<Query>,
    stdout: Stdout,
    pub(super) max_records: Option<u64>,
    idle_timeout: Duration,
    /// True if a record that cannot be formatted is reported and rejected. Otherwise it ends the tool.
    rejects_on_error: bool,
    record_count: u64,
    /// The records that the query has left out.
    left_out_count: u64,
    /// Those of them that could not be decoded.
    undecided: Undecided,
}

impl<'a> Console<'a> {
    pub(super) fn new(call: &'a Call, properties: &Properties, rejects_on_error: bool) -> ToolResult<Self> {
        // A count of -1 and any negative timeout mean that there is no limit.
        let max_records = call
            .flags
            .number::<i64>("max-messages")?
            .filter(|count| *count != -1);
        let idle_ms = call
            .flags
            .milliseconds::<i64>("timeout-ms")?
            .and_then(|ms| u64::try_from(ms).ok());
        let class = call.flags.text("formatter")?.unwrap_or(formatter::DEFAULT_CLASS);
        let formatter = Formatter::new(class, &formatter_properties(call)?, call.out.is_json());
        let formatter = formatter.map_err(ToolError::Failed)?;
        // The share consumer does not declare the flags of a query, such as `--key`.
        let query = if call.flags.declares("key") {
            Some(records::flags::query(call)?)
        } else {
            None
        };
        Ok(Self {
            call,
            decoder: records::flags::decoder(call, properties, default_formats(call, &formatter)?)?,
            formatter,
            query: query.filter(|query| !query.is_empty()),
            stdout: Stdout::new()?,
            max_records: max_records.map(|count| count.try_into().unwrap_or(0)),
            idle_timeout: Duration::from_millis(idle_ms.unwrap_or(u64::MAX).min(IDLE_MS_MAX)),
            rejects_on_error,
            record_count: 0,
            left_out_count: 0,
            undecided: Undecided::default(),
        })
    }

    /// How long `--timeout-ms` lets one step before the first record take.
    pub(super) fn patience(&self) -> Duration {
        self.idle_timeout.max(FIRST_CONTACT_TIMEOUT_MIN)
    }

    /// Runs `work`, a step that comes before the first record, and gives up on it after `patience`.
    pub(super) async fn prepare<T>(&self, work: impl Future<Output = ClusterResult<T>>) -> ToolResult<T> {
        match timeout(self.patience(), work).await {
            Ok(result) => Ok(result?),
            Err(_) => Err(ToolError::Failed(
                "The offsets to read were not found within --timeout-ms.".to_owned(),
            )),
        }
    }

    /// Prints the records of `source`, and says on stderr how it has ended.
    pub(super) async fn run(mut self, cluster: &Cluster, source: &impl RecordSource) -> ToolResult {
        let call = self.call;
        match timeout(self.patience(), cluster.make_first_contact()).await {
            Ok(Ok(())) => {}
            Ok(Err(error @ (ClusterError::Login(..) | ClusterError::Tls(_)))) => {
                return self.end(Ending::Failed(error));
            }
            Ok(Err(error)) => return Err(error.into()),
            Err(_) => return self.end(Ending::NoContact),
        }
        let signals = StopSignals::listen_in_tool()?;
        let (ending, committed) = client::drive(source, self.print_all(source, signals)).await?;
        if let Err(error) = committed {
            call.out
                .problem_on_stderr(&format!("Some records may be delivered again: {error}"));
            if matches!(ending, Ending::Complete) {
                return self.end(Ending::NotCommitted);
            }
        }
        self.end(ending)
    }

    /// Reports the ending on stderr, and turns it into the exit code. Kafka's scripts exit with 0 after a
    /// timeout, and after any error of their consumer.
    fn end(&self, ending: Ending) -> ToolResult {
        let call = self.call;
        let problem = |text: &str| call.out.problem_on_stderr(text);
        // `--exit-at-end` is kavka's own flag. With it, a script must not take a part for the whole.
        let unfinished = u8::from(call.flags.has_if_declared("exit-at-end"));
        let exit_code = match ending {
            Ending::ReaderLeft => return Ok(()),
            Ending::Complete => 0,
            Ending::NotCommitted => unfinished,
            Ending::Signal(code) => code,
            Ending::NoContact => {
                problem("No broker has answered within --timeout-ms.");
                unfinished
            }
            Ending::Idle => {
                self.report_tolerated(&format!(
                    "No record came for {} ms.",
                    self.idle_timeout.as_millis()
                ));
                unfinished
            }
            Ending::CannotWrite(error) => {
                problem(&format!("Cannot write to stdout: {error}"));
                1
            }
            Ending::CannotFormat(reason) => {
                problem(&reason);
                1
            }
            Ending::Failed(error) => {
                problem(&error.to_string());
                unfinished
            }
        };
        if self.undecided.count > 0 {
            let count = self.undecided.count;
            problem(&format!(
                "Of the records that were left out, {count} could not be decoded."
            ));
        }
        call.out
            .note(&format!("Processed a total of {} messages", self.record_count));
        if call.flags.has("enable-systest-events") {
            say!(call, "shutdown_complete");
        }
        match exit_code {
            0 => Ok(()),
            code => Err(ToolError::Exit(code)),
        }
    }

    /// For what a flag has allowed, such as the end by `--timeout-ms`. It fails only an export as JSON.
    fn report_tolerated(&self, text: &str) {
        match self.call.out.is_json() {
            true => self.call.out.problem_on_stderr(text),
            false => self.call.out.note(text),
        }
    }

    async fn print_all(&mut self, source: &impl RecordSource, mut signals: StopSignals) -> Ending {
        let mut closed = pin!(stdout::closed());
        let mut idle = pin!(sleep_until(Instant::now() + self.idle_timeout));
        let mut renewed = Instant::now();
        while Some(self.record_count) != self.max_records {
            tokio::select! {
                biased;
                signal = signals.next() => return Ending::Signal(signal.exit_code()),
                () = &mut closed => return Ending::ReaderLeft,
                ready = source.ready() => match ready {
                    Ok(true) => {}
                    // The source has reached the end of what it was to read.
                    Ok(false) => break,
                    Err(error) => return Ending::Failed(error),
                },
                () = &mut idle => return Ending::Idle,
            }
            if renewed.elapsed() >= SCHEMA_RETRY_INTERVAL {
                self.decoder.catalog.renew();
                renewed = Instant::now();
            }
            let count_before = self.record_count + self.left_out_count;
            let mut failure = None;
            source.read(|record| self.format(record, &mut failure));
            if let Err(ending) = self.write_and_confirm(source, &mut signals).await {
                return ending;
            }
            if let Some(reason) = failure {
                return Ending::CannotFormat(reason);
            }
            if self.record_count + self.left_out_count > count_before {
                idle.as_mut().reset(Instant::now() + self.idle_timeout);
            }
        }
        Ending::Complete
    }

    /// Writes the buffer, and confirms its records if stdout has taken it. An error says why the tool ends.
    async fn write_and_confirm(
        &mut self,
        source: &impl RecordSource,
        signals: &mut StopSignals,
    ) -> Result<(), Ending> {
        let mut write = pin!(self.stdout.write_buffer());
        tokio::select! {
            written = &mut write => match written {
                Ok(()) => source.confirm(),
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Err(Ending::ReaderLeft),
                Err(error) => return Err(Ending::CannotWrite(error)),
            },
            signal = signals.next() => {
                if let Ok(Ok(())) = timeout(LAST_WRITE_TIMEOUT, write).await {
                    source.confirm();
                }
                return Err(Ending::Signal(signal.exit_code()));
            }
        }
        Ok(())
    }

    /// Adds a record to the buffer. `Leave` keeps it unread and ends the buffer. If the record ends the tool,
    /// `failure` gets the reason. As in Java, the fields before one that fails are printed.
    fn format(&mut self, record: &ConsumerRecord<'_>, failure: &mut Option<String>) -> Verdict {
        if self.stdout.is_buffer_full() || Some(self.record_count) == self.max_records {
            return Verdict::Leave;
        }
        if !self.apply_query(record) {
            self.left_out_count += 1;
            return Verdict::Take;
        }
        self.record_count += 1;
        let Err(reason) = self
            .formatter
            .write(record, &mut self.decoder, &mut self.stdout.buffer)
        else {
            return Verdict::Take;
        };
        let reason = format!(
            "Cannot print offset {} of {}: {reason}",
            record.offset, record.partition
        );
        if self.rejects_on_error {
            self.report_tolerated(&reason);
            return Verdict::Reject;
        }
        *failure = Some(reason);
        Verdict::Leave
    }

    /// Returns true if the record is wanted. Counts one that cannot be decoded, and warns of the first.
    fn apply_query(&mut self, record: &ConsumerRecord<'_>) -> bool {
        let Some(query) = &self.query else {
            return true;
        };
        let has_warned = self.undecided.reason.is_some();
        let is_wanted = self.undecided.note(query.judge(record, &mut self.decoder));
        if !has_warned && let Some(reason) = &self.undecided.reason {
            self.call
                .out
                .warn(&format!("Records that cannot be decoded are left out. {reason}"));
        }
        is_wanted
    }
}

/// The formats of the key and the value where no flag names one. A part is decoded only if one of kavka's own
/// flags is given, and the formatter would print the part's bytes as they are. Otherwise it is printed as
/// Kafka's tool prints it. Fails if a flag names a format for a part that the formatter changes.
fn default_formats(call: &Call, formatter: &Formatter) -> ToolResult<[Format; 2]> {
    let mut own_flags = ["decode", "schema-registry", "field", "key", "text"]
        .into_iter()
        .chain(FORMAT_FLAGS);
    let decodes = own_flags.any(|flag| call.flags.has_if_declared(flag));
    for part in Part::BOTH {
        if format_of(call, part)?.is_some() && !formatter.leaves_alone(part) {
            misuse!(
                "--{} cannot be used with a deserializer or with another formatter.",
                FORMAT_FLAGS[part as usize]
            );
        }
    }
    Ok(Part::BOTH.map(|part| {
        if decodes && formatter.leaves_alone(part) {
            Format::Auto
        } else {
            Format::Text
        }
    }))
}

fn formatter_properties(call: &Call) -> ToolResult<Properties> {
    let mut found = Properties::default();
    if let Some(path) = call.flags.text("formatter-config")? {
        found.0 = read_properties(path)?;
    }
    for (flag, key) in [
        ("key-deserializer", "key.deserializer"),
        ("value-deserializer", "value.deserializer"),
    ] {
        if let Some(class) = call.flags.text(flag)?.filter(|class| !class.is_empty()) {
            found.set(key, class);
        }
    }
    property_keys::warn_of_ignored(
        call,
        "formatter-property",
        &found,
        &formatter::keys(),
        &formatter::DESERIALIZER_KEYS,
    );
    for (key, value) in call.flags.key_values("formatter-property") {
        found.set(key, value);
    }
    Ok(found)
}
