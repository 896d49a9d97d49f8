//! The flags of `kavka balance`, `kavka drain` and `kavka retire`.

use clap::Command;

use super::command::run;
use super::executor::Pace;
use super::layout::Drain;
use super::planner::Wishes;
use super::retire;
use kavka_shell::connection::broker_flags;
use kavka_shell::flags::{file, switch, value};
use kavka_shell::{Flags, Syntax, Tool, ToolError, ToolResult, misuse, units};

pub const MIN_DIFFERENCE_BYTES: u64 = 1 << 30;

pub(super) const BALANCE: Tool = Tool {
    name: "balance",
    classes: &[],
    summary: "spreads replicas, bytes and leaders evenly over the brokers and their disks",
    syntax: Syntax::Plain,
    old_spellings: &[],
    has_json: true,
    flags: |command| {
        let help = "A broker counts as balanced if its bytes are this close to the mean, however small the \
             mean is. Default: 1GiB.";
        shared_flags(command).arg(value("min-difference", "BYTES", help))
    },
    main: |call| Box::pin(run(call)),
};

pub(super) const DRAIN: Tool = Tool {
    name: "drain",
    classes: &[],
    summary: "moves all replicas off a broker or one of its disks",
    syntax: Syntax::Plain,
    old_spellings: &[],
    has_json: true,
    flags: |command| {
        shared_flags(command.args([
            value("broker", "ID", "The broker to empty. It may be repeated.").required(true),
            value(
                "log-dir",
                "PATH",
                "Empties only this log directory of the broker. It may be repeated.",
            ),
        ]))
    },
    main: |call| Box::pin(run(call)),
};

pub(super) const RETIRE: Tool = Tool {
    name: "retire",
    classes: &[],
    summary: "drains a node, takes it out of the quorum, waits for its stop and unregisters it",
    syntax: Syntax::Plain,
    old_spellings: &[],
    has_json: true,
    flags: |command| {
        execution_flags(command.args([
            value("node", "ID", "The broker or controller that leaves for good.").required(true),
            switch(
                "accept-loss",
                "Gives up the records of which the node may have the last copy.",
            ),
            switch(
                "accept-weaker-quorum",
                "Accepts a quorum that survives fewer failures than now.",
            ),
            switch(
                "accept-fewer-racks",
                "Accepts that partitions end up in fewer racks than now.",
            ),
        ]))
    },
    main: |call| Box::pin(retire::course::run(call)),
};

fn shared_flags(command: Command) -> Command {
    execution_flags(command.args([
        switch(
            "cancel",
            "Reverts the moves that an interrupted run has left running, and lifts a drain's cordon.",
        ),
        file("plan-file", "Writes the plan as JSON for reassign-partitions."),
    ]))
}

fn execution_flags(command: Command) -> Command {
    let flags = [
        switch(
            "execute",
            "Carries out the plan, or resumes it. Without this, the plan is only printed.",
        ),
        value(
            "throttle",
            "BYTES",
            "The most that a broker sends or receives for moves in a second, such as 50MB. \
             Default: as much as does not slow down producers.",
        ),
        value(
            "moves-per-broker",
            "N",
            "How many moves a broker takes part in at a time. Default: 4.",
        ),
    ];
    command.args(flags).args(broker_flags())
}

fn amount(flags: &Flags, name: &str) -> ToolResult<Option<u64>> {
    let invalid = |text| {
        ToolError::Usage(format!(
            "--{name} takes bytes, such as 5000000, 50MB or 1GiB, but not '{text}'."
        ))
    };
    flags
        .text(name)?
        .map(|text| units::parse_bytes(text).ok_or_else(|| invalid(text)))
        .transpose()
}

/// `kavka balance` has no flag `--broker`, and gets an empty drain.
fn read_drain(flags: &Flags) -> ToolResult<Drain> {
    let mut drain = Drain::default();
    if let Some(id) = flags.text_if_declared("node")? {
        match id.parse() {
            Ok(id @ 0..) => drain.brokers.insert(id),
            _ => misuse!("--node takes the id of a node, but not '{id}'."),
        };
    }
    if !flags.declares("broker") {
        return Ok(drain);
    }
    for id in flags.texts("broker").iter().flat_map(|text| text.split(',')) {
        match id.trim().parse() {
            Ok(id @ 0..) => drain.brokers.insert(id),
            _ => misuse!("--broker takes the id of a broker, but not '{id}'."),
        };
    }
    drain.paths.extend(flags.texts("log-dir").iter().cloned());
    if !drain.paths.is_empty() && drain.brokers.len() > 1 {
        misuse!("--log-dir needs a single --broker.");
    }
    Ok(drain)
}

pub(super) fn read(flags: &Flags) -> ToolResult<(Wishes, Pace)> {
    if flags.declares("cancel") {
        flags.exclude("cancel", &["execute", "throttle", "plan-file"])?;
    }
    let (drain, mut min_difference) = (read_drain(flags)?, None);
    let pace = Pace {
        moves_per_broker: flags
            .number("moves-per-broker")?
            .unwrap_or(Pace::DEFAULT.moves_per_broker),
        bytes_per_second: amount(flags, "throttle")?,
        ..Pace::DEFAULT
    };
    if pace.moves_per_broker == 0 || pace.bytes_per_second == Some(0) {
        misuse!("Nothing would move with a --throttle or --moves-per-broker of 0.");
    }
    if flags.declares("min-difference") {
        min_difference = amount(flags, "min-difference")?;
    }
    let min_difference_bytes = min_difference.unwrap_or(MIN_DIFFERENCE_BYTES);
    Ok((
        Wishes {
            drain,
            min_difference_bytes,
        },
        pace,
    ))
}
