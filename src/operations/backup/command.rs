//! The command line of `kavka backup`, and the flags that `kavka restore` shares with it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use clap::{Arg, Command};
use rustix::process::{Resource, getrlimit};
use tokio::runtime::Handle;

use super::{Backup, Recording};
use kavka_cluster_client::{ClientSettings, Cluster, Properties};
use kavka_copying::BACKUP_CLIENT_ID;
use kavka_copying::command_line::{accept_gaps_flag, await_signal, keep_freed_memory, patterns, printer};
use kavka_copying::completeness::OnLoss;
use kavka_copying::schemas::listing::{HIDDEN_SUBJECTS, has_login};
use kavka_copying::selection::Selection;
use kavka_io::clock::{Clock, SystemClock};
use kavka_registry::client::RegistryClient;
use kavka_shell::connection::broker_flags;
use kavka_shell::flags::{file, switch, value};
use kavka_shell::registry::url_of;
use kavka_shell::units::parse_bytes;
use kavka_shell::{Call, Syntax, Tool, ToolError, ToolResult, files, time};

pub(crate) const TOOL: Tool = Tool {
    name: "backup",
    classes: &[],
    summary: "copies topics of any Kafka to S3, GCS, Azure or a directory",
    syntax: Syntax::Plain,
    old_spellings: &[],
    has_json: false,
    flags,
    main: |call| Box::pin(run(call)),
};

const EXAMPLE: &str = "Examples:
  kavka backup run --to s3://bucket/prod --keep 30d
  kavka backup list --from s3://bucket/prod
  kavka restore --from s3://bucket/prod --topics orders
docs/reference/backup/backup.md says what a restore promises.";
const OBJECT_BYTES: usize = 8 << 20;
/// In a small container, the drafts get a quarter of its memory instead.
const DRAFT_BYTES_MAX: u64 = 256 << 20;
const MINUTE: Duration = Duration::from_secs(60);
/// Each flag has the key that a mirror has for it, and its help.
const SELECTION: [(&str, &str, &str); 4] = [
    (
        "topics",
        "topics",
        "Names of topics, or regular expressions such as 'orders.*'. The default is all.",
    ),
    (
        "exclude-topics",
        "topics.exclude",
        "The topics that are left out.",
    ),
    (
        "groups",
        "groups",
        "The groups whose committed offsets are included. The default is all.",
    ),
    (
        "exclude-groups",
        "groups.exclude",
        "The groups that are left out.",
    ),
];

pub(crate) fn store_flags(name: &'static str) -> [Arg; 2] {
    [
        value(
            name,
            "URL",
            "s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or a directory.",
        )
        .required(true),
        file(
            "store-config",
            "A file with tiered storage's settings for the store, such as storage.s3.endpoint.url.",
        ),
    ]
}

pub(crate) fn cluster_flags() -> impl Iterator<Item = Arg> {
    let registry = value(
        "schema-registry",
        "URL",
        "The default is the property schema.registry.url, the variable SCHEMA_REGISTRY_URL, or the cluster's own \
         registry. To do without schemas, exclude the topic _schemas.",
    );
    SELECTION
        .into_iter()
        .map(|(name, _, help)| value(name, "PATTERN,...", help))
        .chain([registry])
        .chain(broker_flags())
}

pub(crate) fn loss_flag() -> Arg {
    switch(
        "accept-loss",
        "Succeeds although something is missing, and reports what that is.",
    )
}

pub fn on_loss(call: &Call) -> OnLoss {
    if call.flags.has("accept-loss") {
        OnLoss::Accept
    } else {
        OnLoss::Fail
    }
}

fn run_flags() -> Command {
    Command::new("run")
        .about("Copies until it is stopped. It continues where it left off.")
        .args(store_flags("to"))
        .args([
            switch("once", "Ends when it has all that the cluster had at its start."),
            value(
                "keep",
                "DURATION",
                "The retention of checkpoints, such as 30d. Without it, nothing is deleted.",
            ),
            switch(
                "force-expiry",
                "Lets checkpoints expire although the cluster has vanished or the clock has jumped.",
            ),
            value(
                "interval",
                "DURATION",
                "How often it writes a checkpoint, which is a point in time that can be restored. The \
                 default is 1m.",
            ),
            value(
                "max-age",
                "DURATION",
                "The age at which `kavka status` reports the backup as too old. The default is 15m, or 26h \
                 with --once.",
            ),
            accept_gaps_flag(),
            value("bytes-per-second", "AMOUNT", "A limit such as 50MB."),
            value(
                "metrics-listener",
                "HOST:PORT",
                "Serves a page for Prometheus, without a login.",
            ),
            loss_flag(),
        ])
}

fn flags(command: Command) -> Command {
    let reading = |name, about: &'static str, at| {
        Command::new(name)
            .about(about)
            .args(store_flags("from"))
            .arg(value("at", "TIME", at))
    };
    command
        .after_help(EXAMPLE)
        .subcommand_required(true)
        .subcommands([
            run_flags().args(cluster_flags()),
            reading(
                "list",
                "Lists the checkpoints, which are the points in time that can be restored.",
                "Lists the checkpoints up to this time.",
            )
            .arg(switch("all", "Lists all checkpoints, not only the last ten.")),
            reading(
                "verify",
                "Reads and checks the whole backup, without a cluster.",
                "Checks only what a restore to this point in time needs.",
            )
            .arg(loss_flag()),
            Command::new("forget")
                .about(
                    "Makes `kavka status` stop watching a backup that no longer runs. It deletes no object.",
                )
                .arg(value("to", "URL", "The backup, as `kavka status` lists it.").required(true))
                .args(broker_flags()),
        ])
}

/// One place has one URL, by which the cluster remembers it.
fn url(call: &Call, flag: &str) -> ToolResult<String> {
    let given = call.flags.required(flag)?.trim();
    let path = given.strip_prefix("file://").unwrap_or(given);
    if path.contains("://") {
        return Ok(path.trim_end_matches('/').to_owned());
    }
    if path.is_empty() || path.starts_with('~') || path.split('/').next().is_some_and(|it| it.contains(':')) {
        return Err(ToolError::Usage(format!(
            "--{flag} needs a URL such as s3://BUCKET/PREFIX, or a directory without ~."
        )));
    }
    Ok(
        std::path::PathBuf::from_iter(std::path::absolute(path)?.components())
            .to_string_lossy()
            .into_owned(),
    )
}

/// Names the keys of `--store-config` that have no effect on the store at `url`.
fn unused_keys(url: &str, properties: &BTreeMap<String, String>) -> Vec<String> {
    const PREFIX_KEY: &str = "remote.log.storage.manager.impl.prefix";
    const WITHOUT_EFFECT: [&str; 4] = [
        ".bucket.name",
        ".container.name",
        ".api.call.timeout",
        ".md5.plugin.enabled",
    ];
    let used: &[&str] = match url.split_once("://") {
        Some(("s3", _)) => &["storage.s3.", "storage.aws."],
        Some(("gs", _)) => &["storage.gcs."],
        Some(("az", _)) => &["storage.azure."],
        _ => &[],
    };
    let prefix = properties.get(PREFIX_KEY).map_or("rsm.config.", |it| it.trim());
    let is_used = |name: &str| {
        let key = name.strip_prefix(prefix).unwrap_or(name);
        let is_of_store =
            used.iter().any(|it| key.starts_with(it)) && !WITHOUT_EFFECT.iter().any(|it| key.ends_with(it));
        is_of_store || name == PREFIX_KEY || name.starts_with(kavka_config::providers::KEY)
    };
    let unused = properties.iter().filter(|(name, _)| !is_used(name));
    // The rest of a secret that has slipped onto a line of its own must not be printed.
    let named = unused.map(|(name, value)| match value.trim_matches('=') {
        "" => "a line without a value".to_owned(),
        _ => format!("{name:.100}"),
    });
    named.collect()
}

fn remark(text: &str) {
    printer(std::io::stderr, false)(&text.into());
}

pub fn open(call: &Call, writes: bool) -> ToolResult<Backup> {
    keep_freed_memory();
    let url = url(call, if writes { "to" } else { "from" })?;
    let properties = call
        .flags
        .last_path("store-config")
        .map(files::read_properties)
        .transpose()?
        .unwrap_or_default();
    let unused = unused_keys(&url, &properties);
    if !unused.is_empty() {
        remark(&format!(
            "Warning: These keys of --store-config are not used: {}. It takes the storage.* keys for the kind of \
             store that the URL names, such as storage.s3.endpoint.url.",
            unused.join(", ")
        ));
    }
    let (bucket, prefix) = kavka_buckets::open_backup(&url, &properties, writes, &Handle::current())?;
    Ok(Backup {
        url,
        bucket,
        prefix,
        clock: Arc::new(SystemClock::new()),
        print: printer(std::io::stdout, writes),
        print_remark: printer(std::io::stderr, writes),
        second: Duration::from_secs(1),
        budgets: super::Budgets::within(getrlimit(Resource::Nofile).current),
    })
}

pub(crate) fn time_of(call: &Call) -> ToolResult<Option<i64>> {
    let parse = |text| {
        time::parse_ms(text).ok_or_else(|| ToolError::Usage(format!("--at is not a time. {}", time::ADVICE)))
    };
    let at_ms = call.flags.text("at")?.map(parse).transpose()?;
    match at_ms {
        Some(at_ms) if at_ms > SystemClock::new().now_ms() => remark(&format!(
            "Warning: --at {} lies in the future, so it undoes nothing. A time without a zone is UTC.",
            time::iso(at_ms)
        )),
        Some(at_ms) => remark(&format!("--at is taken as {}, in UTC.", time::iso(at_ms))),
        None => {}
    }
    Ok(at_ms)
}

pub fn selection(call: &Call) -> ToolResult<Selection> {
    let mut properties = Properties::default();
    for (flag, key, _) in SELECTION.into_iter().filter(|(flag, ..)| call.flags.has(flag)) {
        let list = call.flags.texts(flag).join(",");
        if patterns(call, flag)?.unmatched(&[]).is_none() && flag == key {
            return Err(ToolError::Usage(format!("--{flag} is empty.")));
        }
        properties.0.insert(key.to_owned(), list);
    }
    Ok(Selection::new(&properties)?)
}

/// It makes the first contact as all tools do. Later, the commands tell of delays themselves.
pub async fn connect(call: &Call) -> ToolResult<(Cluster, Option<RegistryClient>)> {
    let mut properties = call.client_properties()?;
    let url = url_of(call.flags.text("schema-registry")?, &properties);
    if call.flags.subcommand() == Some("run") && url.as_ref().is_some_and(|url| has_login(url, &properties)) {
        call.out.warn(HIDDEN_SUBJECTS);
    }
    let registry = url
        .map(|url| RegistryClient::from_properties(&url, &properties))
        .transpose();
    let registry = registry.map_err(|error| ToolError::Failed(error.to_string()))?;
    properties.set_if_absent("client.id", BACKUP_CLIENT_ID);
    call.cluster_with(&properties)?.make_first_contact().await?;
    Ok((Cluster::new(ClientSettings::new(&properties)?), registry))
}

fn duration_of(call: &Call, flag: &str) -> ToolResult<Option<Duration>> {
    let parse = |text| match kavka_shell::duration::parse_with_short_months(text) {
        Some(duration) if (1..1 << 32).contains(&duration.as_secs()) => Ok(duration),
        _ => Err(ToolError::Usage(format!(
            "--{flag} needs a duration of a second or more, such as 90s, 5m, 12h or 30d."
        ))),
    };
    call.flags.text(flag)?.map(parse).transpose()
}

async fn record(call: &Call) -> ToolResult {
    let (flags, interval) = (&call.flags, duration_of(call, "interval")?.unwrap_or(MINUTE));
    let rate = flags.text("bytes-per-second")?.map(|text| {
        let rate = parse_bytes(text).filter(|rate| *rate > 0);
        rate.ok_or_else(|| ToolError::Usage("--bytes-per-second needs an amount such as 50MB.".to_owned()))
    });
    // Somebody who means six months must not lose all but six minutes.
    if flags.text("keep")?.is_some_and(|text| text.trim().ends_with('m')) {
        return Err(ToolError::Usage(
            "In --keep, write min or months in place of m.".to_owned(),
        ));
    }
    let default_age = if flags.has("once") {
        26 * 60 * MINUTE
    } else {
        (15 * MINUTE).max(3 * interval)
    };
    let (selection, keep, max_age) = (
        selection(call)?,
        duration_of(call, "keep")?,
        duration_of(call, "max-age")?,
    );
    let (bytes_per_second, (source, registry)) = (rate.transpose()?, connect(call).await?);
    let recording = Recording {
        source,
        registry,
        selection,
        accepted_gaps: patterns(call, "accept-gaps")?,
        is_single: flags.has("once"),
        interval,
        keep,
        forces_expiry: flags.has("force-expiry"),
        on_loss: on_loss(call),
        max_age: max_age.unwrap_or(default_age),
        bytes_per_second,
        metrics_listener: flags.text("metrics-listener")?.map(str::to_owned),
        object_bytes: OBJECT_BYTES,
        draft_bytes: DRAFT_BYTES_MAX.min(kavka_io::memory::usable_bytes() / 4) as usize,
    };
    Ok(open(call, true)?
        .run(&recording, Box::pin(async { drop(await_signal().await) }))
        .await?)
}

async fn run(call: &Call) -> ToolResult {
    match call.flags.subcommand() {
        Some("list") => drop(
            open(call, false)?
                .list(
                    time_of(call)?,
                    if call.flags.has("all") { usize::MAX } else { 10 },
                )
                .await?,
        ),
        Some("verify") => open(call, false)?.verify(time_of(call)?, on_loss(call)).await?,
        Some("forget") => super::recorder::forget(call, &url(call, "to")?).await?,
        _ => record(call).await?,
    }
    Ok(())
}

#[cfg(test)]
mod command_test {
    use super::*;

    #[test]
    fn unused_keys_of_the_store_are_named_but_no_secret() {
        let lines = "AWS_REGION=a c2VjcmV0== config.providers=file rsm.config.storage.s3.region=a \
                     storage.gcs.endpoint.url=a storage.s3.bucket.name=a storage.s3.endpoint.url=a";
        let pairs = lines.split(' ').filter_map(|line| line.split_once('='));
        let properties = pairs.map(|(key, value)| (key.into(), value.into())).collect();
        assert_eq!(
            unused_keys("s3://bucket", &properties).join(", "),
            "AWS_REGION, a line without a value, storage.gcs.endpoint.url, storage.s3.bucket.name"
        );
    }
}
