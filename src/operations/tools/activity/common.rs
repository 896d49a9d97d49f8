//! The client, the tables and the ending of `kavka clients` and `kavka changes`.

use std::time::Duration;

use clap::Arg;

use kavka_cluster_client::Cluster;
use kavka_cluster_client::activity::Coverage;
use kavka_shell::flags::value;
use kavka_shell::table::aligned;
use kavka_shell::{Call, ToolError, ToolResult, units};

/// One client with a very long name must not widen a column for all.
const CELL_LETTERS_MAX: usize = 100;

pub(super) fn timeout_flag() -> Arg {
    value(
        "timeout",
        "SECONDS",
        "How long a node may take to answer. The default is 10.",
    )
}

pub(super) fn client(call: &Call) -> ToolResult<Cluster> {
    let timeout = call.flags.timeout("timeout")?.unwrap_or(Duration::from_secs(10));
    Ok(call
        .cluster()?
        .with_timeouts(timeout, timeout)
        .without_delay_reports())
}

pub(super) fn ago(at_ms: i64, now_ms: i64) -> String {
    format!("{} ago", units::duration(now_ms.saturating_sub(at_ms)))
}

/// The last column is never cut.
pub(super) fn print_table<const N: usize>(
    call: &Call,
    titles: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
) {
    let mut lines = vec![titles.map(str::to_owned)];
    for mut row in rows {
        for (index, cell) in row.iter_mut().enumerate() {
            if cell.is_empty() {
                cell.push('-');
            }
            if let Some((end, _)) = cell
                .char_indices()
                .nth(CELL_LETTERS_MAX)
                .filter(|_| index + 1 < N)
            {
                cell.replace_range(end.., "...");
            }
        }
        lines.push(row);
    }
    if lines.len() > 1 {
        call.out.line(&aligned(&lines).join("\n"));
    }
}

/// An answer that lacks a node must not pass for a whole one, so the exit code is then 1.
pub(super) fn finish(call: &Call, coverage: &Coverage) -> ToolResult {
    coverage.warnings().for_each(|warning| call.out.warn(&warning));
    match coverage.missing.is_empty() {
        true => Ok(()),
        false => Err(ToolError::Exit(1)),
    }
}
