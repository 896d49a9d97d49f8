//! The command line of `kavka mirror`.

use std::io::{stderr, stdout};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use clap::{Arg, Command, ValueHint};

use crate::settings::mistakes;
use crate::{Mirror, Promotion, Settings, metrics};
use kavka_cluster_client::Properties;
use kavka_copying::command_line::{accept_gaps_flag, await_signal, keep_freed_memory, patterns, printer};
use kavka_copying::completeness::OnLoss;
use kavka_copying::selection::Patterns;
use kavka_io::clock::SystemClock;
use kavka_shell::flags::{switch, value};
use kavka_shell::{Call, Syntax, Tool, ToolError, ToolResult, files};

pub const TOOLS: &[Tool] = &[Tool {
    name: "mirror",
    classes: &[],
    summary: "copies topics from any Kafka with their offsets, and moves applications over",
    syntax: Syntax::Plain,
    old_spellings: &[],
    has_json: false,
    flags,
    main: |call| Box::pin(run(call)),
}];

const EXAMPLE: &str = "FILE has the settings of two clients, and may choose topics:
  source.bootstrap.servers=old-kafka:9092
  destination.bootstrap.servers=localhost:9092
  topics=orders.*,payments
docs/guides/migrate.md has the steps of a migration, and docs/reference/mirror/mirror.md all settings.";

fn accept_loss_in_status() -> Arg {
    accept_loss_flag().help("`kavka status` reports what the copy lacks, but does not count that as trouble.")
}

fn reverse_flag() -> Arg {
    switch(
        "reverse",
        "Acts on the failback, in which the file's source is the destination.",
    )
}

fn accept_loss_flag() -> Arg {
    switch(
        "accept-loss",
        "Reports what the copy lacks, but does not count that as a failure.",
    )
}

fn confirm_failover_flag() -> Arg {
    switch(
        "confirm-failover",
        "Confirms that the promotions since the first start of reverse were no drill, and exits.",
    )
}

fn wait_flag() -> Arg {
    value(
        "wait",
        "SECONDS",
        "How long to wait for the source's clients to stop and the copy to catch up. The default is 60.",
    )
}

fn flags(command: Command) -> Command {
    let file = Arg::new("file")
        .value_name("FILE")
        .value_hint(ValueHint::FilePath)
        .help("The mirror's properties.")
        .required(true);
    let topics = value(
        "topics",
        "PATTERN,...",
        "Names of topics, or regular expressions such as 'orders.*'.",
    );
    let named = |name, about: &'static str| {
        Command::new(name)
            .about(about)
            .args([file.clone(), accept_gaps_flag()])
    };
    command
        .after_help(EXAMPLE)
        .subcommand_required(true)
        .subcommands([
            named(
                "check",
                "Reports what cannot be copied, and how long the copy may take.",
            )
            .args([accept_loss_flag(), reverse_flag()]),
            named(
                "run",
                "Copies until it is stopped. It continues where it left off.",
            )
            .arg(accept_loss_in_status()),
            named(
                "verify",
                "Compares the records, committed offsets, schemas and ACLs of both sides.",
            )
            .args([topics.clone(), accept_loss_flag(), reverse_flag()]),
            named(
                "promote",
                "Stops copying topics and makes them writable, for a migration or a failover.",
            )
            .args([
                topics.clone().required(true),
                switch(
                    "force",
                    "Fails over without asking the source. What is not copied yet will be missing.",
                ),
                wait_flag().conflicts_with("force"),
                accept_loss_flag(),
                reverse_flag(),
            ]),
            named(
                "reverse",
                "Like run, but copies promoted topics back, for a failback. The source must be kavka.",
            )
            .args([accept_loss_in_status(), confirm_failover_flag()]),
            named(
                "recopy",
                "Lists the records of stopped or incomplete topics that only the destination has. With \
                 --execute, those topics are deleted there and copied again.",
            )
            .args([
                topics.required(true),
                switch(
                    "execute",
                    "Deletes the topics at the destination, with the records that were listed.",
                ),
                reverse_flag(),
            ]),
        ])
}

fn settings(call: &Call) -> ToolResult<Settings> {
    kavka_config::java::jvm_options::check()?;
    let (flags, path) = (&call.flags, Path::new(call.flags.required("file")?));
    let name = path.file_stem().unwrap_or_default().to_string_lossy();
    let mut settings = Settings::new(&name, &Properties(files::read_properties(path)?))?;
    settings.accepted_gaps = patterns(call, "accept-gaps")?;
    if flags.declares("accept-loss") && flags.has("accept-loss") {
        settings.on_loss = OnLoss::Accept;
    }
    // A pipe can be read only once.
    let bytes = path.is_file().then(|| std::fs::read(path).unwrap_or_default());
    let text = kavka_config::properties::decode(&bytes.unwrap_or_default()).ok();
    for warning in mistakes::of_lines(&text.unwrap_or_default())?
        .into_iter()
        .chain(settings.warnings())
    {
        call.out.warn(&warning);
    }
    if flags.subcommand() != Some("reverse") && !(flags.declares("reverse") && flags.has("reverse")) {
        return Ok(settings);
    }
    if settings.replication_factor.is_some() || !settings.topic_configs.is_empty() {
        call.out
            .warn("In a failback, the mirror uses neither replication.factor nor topic.config.*.");
    }
    let settings = settings.reversed();
    let [source, destination] =
        [&settings.source, &settings.destination].map(|it| kavka_shell::units::listed(&it.client.bootstrap));
    call.out.line(&format!(
        "In a failback, the source is {source} and the destination is {destination}."
    ));
    Ok(settings)
}

async fn run(call: &Call) -> ToolResult {
    let flags = &call.flags;
    let is_lasting = matches!(flags.subcommand(), Some("run" | "reverse"));
    let (print, print_remark) = (printer(stdout, is_lasting), printer(stderr, is_lasting));
    let mirror = Mirror::new(settings(call)?, Arc::new(SystemClock::new()), print, print_remark);
    let topics = || match flags.texts("topics") {
        [] => Patterns::new("--topics", ".*").map_err(ToolError::from),
        _ => patterns(call, "topics"),
    };
    match flags.subcommand() {
        Some("check") => mirror.check().await?,
        Some("verify") => mirror.verify(&topics()?).await?,
        Some("recopy") => mirror.recopy(&topics()?, flags.has("execute")).await?,
        Some("promote") => {
            let patience = flags.seconds("wait")?.unwrap_or(Duration::from_secs(60));
            mirror
                .promote(&Promotion {
                    topics: topics()?,
                    is_forced: flags.has("force"),
                    patience,
                })
                .await?;
        }
        Some("reverse") if flags.has("confirm-failover") => mirror.confirm_failover().await?,
        _ => copy(&mirror).await?,
    }
    Ok(())
}

/// The copier may end at any moment.
async fn copy(mirror: &Mirror) -> ToolResult {
    keep_freed_memory();
    tokio::select! {
        biased;
        Err(error) = metrics::serve(mirror) => return Err(error.into()),
        Err(error) = mirror.run() => return Err(error.into()),
        signal = await_signal() => signal?,
    }
    mirror.report_end().await;
    mirror.say("The mirror has ended. Its next start continues from here.");
    Ok(())
}
