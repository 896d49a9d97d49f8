//! The command line.
//!
//! ```text
//! kavka-history check FILE     judges a recorded history again
//! kavka-history run            runs real clients and judges what they saw (needs the feature `live`)
//!     --node PROGRAM           the kavka binary; without --cluster, one node that is killed again and again
//!     --cluster LAYOUT         `dedicated` (three brokers, one controller) or `combined` (three nodes of
//! both
//!                              roles), with kills, pauses, network cuts and full disks, and with accidents
//! in
//!                              which several nodes die and one loses its disk or its unsynced records
//!     --only-accidents         with --cluster, leaves the other faults out
//!     --power-cuts N           with --cluster, which may then be `single`: real power cuts of ext4 and XFS
//! on
//!                              loop devices, instead of --seconds of the other faults; needs root
//!     --no-durable-acks        with --power-cuts, turns durable acks off; passes if a loss is noticed
//!     --bootstrap SERVERS      brokers that run already, instead of --node (or HISTORY_BOOTSTRAP)
//!     --until-stdin-closes     with --bootstrap, instead of --seconds; each line of stdin begins a named
//! step
//!     --seconds 60  --kill-every 15  --seed N
//!     --in-flight 5            how many requests an idempotent producer sends to a broker at a time
//!     --slowdown 1             clients rest this many times longer, which saves processor time
//!     --directory D            holds the nodes' files and history.jsonl; a single node can use it again
//!     --keep                   keeps the temporary directory even if the run passes
//!     --sabotage               read_committed consumers read uncommitted records; passes if that is noticed
//! ```
//!
//! A run prints a line with "the load begins" when its clients start, and at its end a summary as one line of
//! JSON (see `checker::availability`).

#[cfg(feature = "live")]
mod run_command;

use std::fs::File;
use std::io::BufReader;

use anyhow::{Context, Result, bail, ensure};
use kavka_history::checker;
use kavka_history::history::History;
use lexopt::{Arg, ValueExt};

fn main() -> Result<()> {
    let mut parser = lexopt::Parser::from_env();
    match parser.next()? {
        Some(Arg::Value(command)) if command == "check" => {
            let Some(Arg::Value(file)) = parser.next()? else {
                bail!("usage: kavka-history check FILE");
            };
            check(&file.string()?)
        }
        #[cfg(feature = "live")]
        Some(Arg::Value(command)) if command == "run" => run_command::run(parser),
        _ => bail!("the command must be check, or run if the feature live is built in"),
    }
}

fn check(path: &str) -> Result<()> {
    let file = File::open(path).with_context(|| path.to_owned())?;
    let history = History::read(BufReader::new(file)).with_context(|| path.to_owned())?;
    let report = checker::check(&history);
    println!("{report}");
    ensure!(report.anomalies.is_empty(), "the history has anomalies");
    Ok(())
}
