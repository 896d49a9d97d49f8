//! `kavka search`: prints the records of a topic that match, and says whether it has read all.

use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

use clap::Command;

use super::scan::Tally;
use super::{Format, Layout, Scan, ScanStart, flags};
use kavka_cluster_client::admin::offsets::IsolationLevel;
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_shell::connection::broker_flags;
use kavka_shell::flags::value;
use kavka_shell::units::counted;
use kavka_shell::{Call, Syntax, Tool, ToolError, ToolResult, fail};

pub(super) const TOOL: Tool = Tool {
    name: "search",
    classes: &[],
    summary: "finds the records of a topic by key, header, field, text or time",
    syntax: Syntax::Plain,
    old_spellings: &[],
    has_json: false,
    flags: own_flags,
    main: |call| Box::pin(run(call)),
};

const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);
const BAR_LETTERS: usize = 30;
/// Moves a terminal's cursor to the start of its line, and erases the line.
const CLEAR_LINE: &str = "\r\x1b[K";
/// The exit code of a search that could not read all. It is 1 for an error, as for each tool.
const INCOMPLETE: u8 = 2;

fn own_flags(command: Command) -> Command {
    let own = [
        value("topic", "TOPIC", "The topic to search.").required(true),
        value("partition", "INDEX", "Searches only this partition."),
        value(
            "isolation-level",
            "LEVEL",
            "read_committed leaves out open and aborted transactions.",
        )
        .value_parser(["read_uncommitted", "read_committed"]),
        value("max-messages", "COUNT", "Ends after this many matches."),
        value(
            "output",
            "FORMAT",
            "With json, console-producer --input json can send the lines again.",
        )
        .value_parser(["text", "json", "csv"]),
    ];
    command
        .args(own)
        .args(flags::query_flags())
        .args(flags::format_flags(|_| true))
        .args(broker_flags())
}

async fn run(call: &Call) -> ToolResult {
    let name = call.flags.required("topic")?;
    let result = match scan_of(call, name).await {
        Ok(scan) => print_matches(call, scan).await,
        Err(error) => Err(error),
    };
    match result {
        Err(ToolError::Io(error)) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        Err(ToolError::Cluster(error)) if error.code() == ErrorCode::TopicAuthorizationFailed => {
            fail!("Your user lacks the permission Read on the topic {name}.")
        }
        Err(ToolError::Cluster(error)) if error.code() == ErrorCode::UnknownTopicOrPartition => {
            fail!("The topic {name} does not exist.")
        }
        result => result,
    }
}

async fn scan_of(call: &Call, name: &str) -> ToolResult<Scan> {
    let mut properties = call.client_properties()?;
    properties.set_if_absent("client.id", "kavka-search");
    // The formats of the key and of the value are `Auto` unless a flag names one.
    let decoder = flags::decoder(call, &properties, [Format::Auto; 2])?;
    let query = flags::query(call)?;
    let only_index = call.flags.number::<i32>("partition")?;
    let cluster = call.cluster_with(&properties)?;
    let topic = cluster.metadata(Some(&[name])).await?.topic(name)?.clone();
    let indexes = topic.partitions.iter().map(|partition| partition.index);
    let chosen = indexes.filter(|index| only_index.is_none_or(|only| only == *index));
    let partitions = Vec::from_iter(chosen.map(|index| TopicPartition::new(name, index)));
    if let Some(index) = only_index
        && partitions.is_empty()
    {
        fail!("The topic {name} has no partition {index}.");
    }
    let highlights = io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    Ok(Scan {
        cluster,
        topic,
        partitions,
        start: flags::time_of(call, "since")?.map_or(ScanStart::Offset(0), ScanStart::Time),
        isolation_level: match call
            .flags
            .text("isolation-level")?
            .or(properties.text("isolation.level"))
        {
            Some("read_committed") => IsolationLevel::ReadCommitted,
            _ => IsolationLevel::ReadUncommitted,
        },
        query,
        decoder,
        layout: match call.flags.text("output")? {
            Some("json") => Layout::Json,
            Some("csv") => Layout::Csv,
            _ => Layout::Text(highlights),
        },
        matches_max: call.flags.number("max-messages")?.unwrap_or(u64::MAX),
    })
}

async fn print_matches(call: &Call, scan: Scan) -> ToolResult {
    let (has_bar, matches_max) = (io::stderr().is_terminal(), scan.matches_max);
    let draw = move |bar: &str| {
        if has_bar {
            let _ = write!(io::stderr(), "{CLEAR_LINE}{bar}");
        }
    };
    let erase_bar = move || draw("");
    let sink = move |piece: Vec<u8>| {
        erase_bar();
        io::stdout().write_all(&piece)
    };
    let mut drawn = Instant::now();
    let mut watch = |tally: &Tally| {
        if drawn.elapsed() >= PROGRESS_INTERVAL {
            drawn = Instant::now();
            draw(&bar_of(tally));
        }
        Ok(())
    };
    let tally = scan.run(Box::new(sink), &mut watch).await;
    erase_bar();
    print_summary(call, &tally?, matches_max)
}

/// A gap is a sentence about records that could not be searched.
fn print_summary(call: &Call, tally: &Tally, matches_max: u64) -> ToolResult {
    let (found, gaps) = (counted(tally.matches as usize, "record"), tally.gaps());
    for gap in &gaps {
        call.out.note(gap);
    }
    if let Some(remark) = &tally.unseen_field {
        call.out.note(remark);
    }
    if tally.matches == matches_max {
        call.out
            .note(&format!("Found {found}, and stopped at --max-messages."));
    } else if !gaps.is_empty() {
        call.out
            .note(&format!("Found {found}, but not all records could be searched."));
        return Err(ToolError::Exit(INCOMPLETE));
    } else {
        let found = if tally.matches == 0 { "no record" } else { &found };
        call.out.note(&format!(
            "Found {found} in {}.",
            counted(tally.offsets as usize, "offset")
        ));
    }
    Ok(())
}

fn bar_of(tally: &Tally) -> String {
    let share = tally.offsets_read as f64 / tally.offsets.max(1) as f64;
    let bar = "#".repeat((share * BAR_LETTERS as f64) as usize);
    format!(
        "[{bar:<BAR_LETTERS$}] {:.0} %, {} found. Ctrl-C cancels.",
        share * 100.0,
        tally.matches
    )
}
