//! What the commands that copy have in common: flags, the printing of lines, and how a process ends.

use std::io::Write;

use clap::Arg;

use crate::selection::Patterns;
use crate::{CopyError, Print};
use kavka_io::clock::{Clock, SystemClock};
use kavka_io::escapes::log_line;
use kavka_io::signals::StopSignals;
use kavka_shell::flags::value;
use kavka_shell::{Call, ToolError, ToolResult, time};

pub fn accept_gaps_flag() -> Arg {
    value(
        "accept-gaps",
        "PATTERN,...",
        "Compacted topics whose last offsets may be left out, if the source does not serve them.",
    )
}

pub fn patterns(call: &Call, flag: &str) -> ToolResult<Patterns> {
    Ok(Patterns::new(
        &format!("--{flag}"),
        &call.flags.texts(flag).join(","),
    )?)
}

impl From<CopyError> for ToolError {
    fn from(error: CopyError) -> Self {
        Self::Failed(error.to_string())
    }
}

/// The lines of a command that `is_lasting` begin with the time.
pub fn printer<W: Write + 'static>(stream: fn() -> W, is_lasting: bool) -> Print {
    let clock = SystemClock::new();
    Box::new(move |line| {
        let stamp = if is_lasting {
            time::iso(clock.now_ms() / 1000 * 1000) + " "
        } else {
            String::new()
        };
        // A closed pipe must not end a copy or a promotion.
        let _ = writeln!(stream(), "{stamp}{}", log_line(line));
    })
}

/// A container's first process ignores a signal unless it handles it.
pub async fn await_signal() -> std::io::Result<()> {
    StopSignals::listen_in_tool()?.received().await;
    Ok(())
}

/// glibc gives freed memory back to the system, beyond twice the largest block that was ever freed. Each
/// fetch would then get new pages, which takes half of the copier's time. The block here is never touched.
pub fn keep_freed_memory() {
    std::hint::black_box(Vec::<u8>::with_capacity(24 << 20));
}
