//! Sets up a node's log. Lines go to stdout, like those of Kafka's console appender.

use std::fmt;
use std::io::IsTerminal;

use tracing::Level;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};
use tracing_subscriber::prelude::*;
use tracing_subscriber::reload;

use super::LogLevels;
use super::complaints::ComplaintLayer;
use super::log_output::LogOutput;
use kavka_io::escapes::log_line;

/// The first of these variables that is set gives the log levels.
const LEVEL_VARIABLES: [&str; 3] = ["KAVKA_LOG", "RUST_LOG", ROOT_LEVEL_VARIABLE];
pub const ROOT_LEVEL_VARIABLE: &str = "KAFKA_LOG4J_ROOT_LOGLEVEL";
/// The official image takes the levels of single loggers from this variable.
pub const LOGGERS_VARIABLE: &str = "KAFKA_LOG4J_LOGGERS";

/// Every event passes this, so a call may log a client's text as it is: it can neither begin a line of its
/// own nor steer a terminal.
struct OneLine;

impl<'writer> FormatFields<'writer> for OneLine {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'writer>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&log_line(&text))
    }
}

pub fn init() {
    let mut values = LEVEL_VARIABLES.iter().flat_map(std::env::var);
    let mut levels = LogLevels::parse(&values.find(|text| !text.is_empty()).unwrap_or_default());
    levels.add_loggers(&std::env::var(LOGGERS_VARIABLE).unwrap_or_default());
    let (filter, reload) = reload::Layer::new(levels.filter());
    let output = tracing_subscriber::fmt::layer()
        .fmt_fields(OneLine)
        .with_writer(|| LogOutput)
        .with_ansi(std::io::stdout().is_terminal())
        .with_target(false)
        .with_filter(filter);
    // A node complains whatever its log levels are. Libraries do not take care to keep secrets out of lines.
    let complaints = ComplaintLayer.with_filter(Targets::new().with_target("kavka", Level::WARN));
    let subscriber = tracing_subscriber::registry().with(output).with(complaints);
    // This fails if the process has a subscriber already, which then stays.
    if subscriber.try_init().is_err() {
        return;
    }
    for text in &levels.unknown {
        crate::warn!("Unknown log level `{text}` is ignored. Use error, warn, info, debug, trace or off.");
    }
    // Reloading fails only when the subscriber is gone, and it lives as long as the process.
    super::install(levels, move |filter| drop(reload.reload(filter)));
}
