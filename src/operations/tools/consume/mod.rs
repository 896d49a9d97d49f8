//! The tools that read records.
//!
//! ```text
//! console_consumer, console_share_consumer, performance   the tools
//! console         what the two console consumers share: flags, and the loop that prints records
//! stdout          writes on another thread, so that a slow reader does not stop the heartbeats
//! client          the consumer's client and subscription, and the signals that end a tool
//! formatter       turns a record into text or JSON
//! deserializer    Kafka's deserializers of strings and numbers
//! date_format     Java's patterns for times
//! ```

mod client;
mod console;
mod console_consumer;
mod console_share_consumer;
mod date_format;
mod deserializer;
mod formatter;
mod performance;
mod stdout;

use kavka_shell::Tool;

pub const TOOLS: &[Tool] = &[
    console_consumer::TOOL,
    console_share_consumer::TOOL,
    performance::TOOL,
];
