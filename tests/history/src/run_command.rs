//! The command `run`: its options and its verdict.

use std::fs::{self, File};
use std::io::BufWriter;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use kavka_history::checker::{self, Counts, Kind, Report, availability};
use kavka_history::live::{self, Cluster, ExternalBrokers, Layout, Run, Settings, SingleNode, Target};
use lexopt::{Arg, ValueExt};

/// In a cluster under faults, clients spend most of their time waiting for timeouts and new leaders.
const CLUSTER_SLOWDOWN: u64 = 4;

#[derive(Default)]
struct Options {
    program: Option<PathBuf>,
    layout: Option<Layout>,
    bootstrap: Option<String>,
    follows_stdin: bool,
    directory: Option<PathBuf>,
    keeps_files: bool,
}

fn parse(mut parser: lexopt::Parser) -> Result<(Options, Settings)> {
    let mut options = Options {
        bootstrap: std::env::var("HISTORY_BOOTSTRAP").ok(),
        ..Options::default()
    };
    let mut settings = Settings {
        duration: Duration::from_secs(60),
        kill_every: Duration::from_secs(15),
        has_only_accidents: false,
        power_cuts: 0,
        lacks_durable_acks: false,
        seed: fastrand::u64(..1 << 32),
        slowdown: 1,
        in_flight: 5,
        sabotage: false,
    };
    while let Some(argument) = parser.next()? {
        match argument {
            Arg::Long("node") => options.program = Some(parser.value()?.into()),
            Arg::Long("cluster") => options.layout = Some(parser.value()?.string()?.parse()?),
            Arg::Long("bootstrap") => options.bootstrap = Some(parser.value()?.string()?),
            Arg::Long("until-stdin-closes") => options.follows_stdin = true,
            Arg::Long("directory") => options.directory = Some(parser.value()?.into()),
            Arg::Long("keep") => options.keeps_files = true,
            Arg::Long("seconds") => settings.duration = Duration::from_secs(parser.value()?.parse()?),
            Arg::Long("kill-every") => settings.kill_every = Duration::from_secs(parser.value()?.parse()?),
            Arg::Long("only-accidents") => settings.has_only_accidents = true,
            Arg::Long("power-cuts") => settings.power_cuts = parser.value()?.parse()?,
            Arg::Long("no-durable-acks") => settings.lacks_durable_acks = true,
            Arg::Long("seed") => settings.seed = parser.value()?.parse()?,
            Arg::Long("in-flight") => settings.in_flight = parser.value()?.parse()?,
            Arg::Long("slowdown") => settings.slowdown = parser.value()?.parse()?,
            Arg::Long("sabotage") => settings.sabotage = true,
            other => return Err(other.unexpected().into()),
        }
    }
    ensure!(settings.slowdown > 0, "--slowdown must be at least 1");
    ensure!(
        options.layout.is_some() || !settings.has_only_accidents,
        "--only-accidents needs --cluster"
    );
    match settings.power_cuts {
        0 => ensure!(
            options.layout != Some(Layout::Single) && !settings.lacks_durable_acks,
            "--cluster single and --no-durable-acks need --power-cuts"
        ),
        _ => ensure!(options.layout.is_some(), "--power-cuts needs --cluster"),
    }
    match options.bootstrap {
        Some(_) => ensure!(
            options.layout.is_none(),
            "--cluster and --bootstrap exclude each other"
        ),
        None => ensure!(!options.follows_stdin, "--until-stdin-closes needs --bootstrap"),
    }
    Ok((options, settings))
}

fn start_target(options: &Options, settings: &Settings, directory: &Path) -> Result<Box<dyn Target>> {
    Ok(match (&options.bootstrap, &options.program, options.layout) {
        (Some(bootstrap), _, _) => Box::new(ExternalBrokers {
            bootstrap: bootstrap.clone(),
            follows_stdin: options.follows_stdin,
        }),
        (None, Some(program), None) => Box::new(SingleNode::start(program, directory)?),
        (None, Some(program), Some(layout)) => {
            Box::new(Cluster::start(program, directory, layout, settings)?)
        }
        (None, None, _) => bail!("either --node or --bootstrap is needed"),
    })
}

pub fn run(parser: lexopt::Parser) -> Result<()> {
    let (options, settings) = parse(parser)?;
    if options.layout.is_some() {
        live::enter_private_namespaces()?;
    }
    let directory = match &options.directory {
        Some(directory) => directory.clone(),
        None => tempfile::Builder::new()
            .prefix("kavka-history-")
            .tempdir()?
            .keep(),
    };
    fs::create_dir_all(&directory)?;
    println!("seed {}", settings.seed);
    let verdict = run_and_judge(&options, &settings, &directory);
    if verdict.is_err() || options.keeps_files || options.directory.is_some() {
        eprintln!("the files of this run are in {}", directory.display());
    } else {
        fs::remove_dir_all(&directory)?;
    }
    verdict
}

fn run_and_judge(options: &Options, settings: &Settings, directory: &Path) -> Result<()> {
    let mut target = start_target(options, settings, directory)?;
    let Run {
        history,
        unclosed_consumers,
    } = live::run(target.as_mut(), settings)?;
    history.write(BufWriter::new(File::create(directory.join("history.jsonl"))?))?;
    let report = checker::check(&history);
    println!("{report}\n{unclosed_consumers} consumers did not close");
    if settings.lacks_durable_acks {
        ensure!(
            report.kinds().contains_key(&Kind::Lost),
            "the power cuts have lost nothing"
        );
        println!("the loss was noticed");
        return Ok(());
    }
    target.check_at_rest()?;

    let periods = availability::periods(&history);
    let total = availability::total(&periods);
    let mut summary = serde_json::json!({ "anomalies": report.anomalies.len(), "total": total });
    if options.follows_stdin {
        summary["steps"] = serde_json::to_value(periods)?;
    }
    println!("{summary}");

    if settings.sabotage {
        expect_sabotage_noticed(&report)?;
    } else {
        ensure!(report.anomalies.is_empty(), "the history has anomalies");
    }
    let seconds = total.duration_ms / 1000;
    // librdkafka itself hangs now and then when it closes. More hangs than that are the broker's fault.
    ensure!(
        unclosed_consumers as u64 <= 1 + seconds / 180,
        "too many consumers did not close"
    );
    let is_cluster = options.layout.is_some() || options.follows_stdin;
    let slowdown = settings
        .slowdown
        .max(if is_cluster { CLUSTER_SLOWDOWN } else { 1 });
    expect_enough_work(&report.counts, usize::try_from(seconds / slowdown)?.max(1))
}

/// A history in which next to nothing happened has no anomalies either.
fn expect_enough_work(counts: &Counts, least: usize) -> Result<()> {
    let amounts = [
        counts.transactions_committed,
        counts.inputs_processed,
        counts.reads,
        counts.records_given,
    ];
    // One client in forty dies right after it asked for a commit, so a minute at full speed has such commits.
    let lacks_unknown_commits = least >= 60 && counts.transactions_found_committed == 0;
    if amounts.iter().any(|amount| *amount < least) || counts.group_offsets == 0 || lacks_unknown_commits {
        bail!("too little happened for a verdict");
    }
    Ok(())
}

fn expect_sabotage_noticed(report: &Report) -> Result<()> {
    for kind in [Kind::AbortedRead, Kind::IntermediateRead] {
        ensure!(
            report.kinds().contains_key(&kind),
            "the sabotage was not noticed as {kind:?}"
        );
    }
    println!("the sabotage was noticed");
    Ok(())
}
