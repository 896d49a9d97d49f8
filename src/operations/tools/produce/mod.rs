//! The tools that write records.
//!
//! ```text
//! console_producer    sends the lines of stdin
//! input               reads stdin, and cuts it at the ends of lines
//! line_reader         turns a line into a key, a value and headers
//! encoder             lines of JSON, and keys and values in a format or with a schema
//! performance         producer-perf-test: sends generated records at a given rate
//! payloads, stats     its records, and its figures
//! ```

mod console_producer;
mod encoder;
mod input;
mod line_reader;
mod payloads;
mod performance;
mod stats;

use kavka_cluster_client::ClusterError;
use kavka_cluster_client::producer::Producer;
use kavka_shell::{Call, Manner, Tool, ToolError, ToolResult, fail};

pub const TOOLS: &[Tool] = &[console_producer::TOOL, performance::TOOL];

/// Tells of the records that were not delivered.
struct Losses<'a> {
    call: &'a Call,
    topic: &'a str,
    count: usize,
    /// True if records that are not counted may be lost too.
    may_be_more: bool,
}

impl Losses<'_> {
    fn are_possible(&self) -> bool {
        self.count > 0 || self.may_be_more
    }

    fn add(&mut self, count: usize, error: &ClusterError) {
        self.count += count;
        let records = match count {
            1 => "a record".to_owned(),
            _ => format!("{count} records"),
        };
        let (topic, cause) = (self.topic, error.java_text());
        self.call
            .out
            .note(&format!("Error when sending {records} to topic {topic}: {cause}"));
    }

    /// Warns if a connection was closed after batches with `acks=0`, whose fate is then unknown.
    fn add_possible(&mut self, producer: &mut Producer) {
        if let Some(cause) = producer.take_possible_loss() {
            self.may_be_more = true;
            self.call.out.note(&format!(
                "Records for topic {} may be lost: {cause}. With acks=0, a broker refuses a batch by closing \
                 the connection; acks=1 shows its reason.",
                self.topic
            ));
        }
    }

    /// For a record that the producer did not take. Fails if the tool should not try the next one.
    fn add_refused(&mut self, error: ClusterError, producer: &Producer) -> ToolResult {
        producer.check()?;
        // Without the topic's partitions, the next record would fail too, so a command of `kavka` gives up.
        // Under the name of Kafka's script, the tool gives up only at `Invalid`: an address, a request or a
        // response that makes no sense.
        let gives_up = self.call.manner == Manner::Kavka || matches!(error, ClusterError::Invalid(_));
        if gives_up && !producer.knows_topic() {
            fail!("Cannot send to topic {}: {error}", self.topic);
        }
        self.add(1, &error);
        Ok(())
    }

    /// The tool's result. Losses fail it only if it was called as a command of `kavka`. Kafka's tools exit
    /// with 0 although records were lost, and scripts for them may count on that.
    fn verdict(&self) -> ToolResult {
        match self.are_possible() && self.call.manner == Manner::Kavka {
            true => Err(ToolError::Exit(1)),
            false => Ok(()),
        }
    }
}
