//! `kavka check` says whether kavka can take over a node of Apache Kafka. It changes nothing.
//!
//! `settings`, `security`, `directories` and `stored_acls` look at the node. `survey` asks the running
//! cluster, and `usage`, `topics`, `requests` and `replication` judge its answers. `tiering` reads a remote
//! segment. All of them write to one `report`. There an *obstacle* forbids the takeover, unless `--accept`
//! names its subject, a note only informs, and *unseen* is what the check could not look at. If the file is
//! that of one of Strimzi's pods and the check runs outside that pod, the module `pod` takes the place of
//! `security` and `directories`.

mod directories;
mod pod;
mod replication;
mod report;
mod requests;
mod security;
mod settings;
mod stored_acls;
mod survey;
mod tiering;
mod topics;
mod usage;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Command;
use tokio::runtime::Runtime;

use self::report::{Report, Subject};
use self::settings::SettingsInForce;
use self::survey::Survey;
use super::basic_command::BasicCommand;
use super::{CliError, command_config, print, start};
use kavka_client::{Address, Connector};
use kavka_config::{KafkaConfig, properties};
use kavka_remote::store::SegmentStore;
use kavka_shell::Flags;
use kavka_shell::duration;
use kavka_shell::flags::{file, value};

const POLL_INTERVAL: Duration = Duration::from_millis(300);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(15);

pub(super) const COMMAND: BasicCommand = BasicCommand {
    name: "check",
    summary: "says whether kavka can take over a node of Apache Kafka",
    flags,
    main: |flags, _| run(read_flags(flags)?),
};

struct CheckArguments {
    file: Option<PathBuf>,
    overrides: Vec<(String, String)>,
    bootstrap: Vec<Address>,
    command_config: Option<PathBuf>,
    request_metrics: Vec<PathBuf>,
    accepted: Vec<Subject>,
    wait_in_sync: Option<Duration>,
}

/// What the check has of the node beside its file.
enum NodeAccess {
    Here {
        /// The cluster id that the node's directories hold.
        cluster_id: Option<String>,
        store: Option<SegmentStore>,
    },
    /// The values of these keys are known only in the pod.
    Elsewhere { unseen_keys: Vec<String> },
}

fn run(arguments: CheckArguments) -> Result<(), CliError> {
    let Some(file) = &arguments.file else {
        refuse!("kavka check needs the node's server.properties; see `kavka check --help`");
    };
    let mut properties = properties::read(file)?;
    properties.extend(arguments.overrides.iter().cloned());
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let connector = Connector::new("kavka-check", survey::TIMEOUT);
    let connector = command_config::apply(arguments.command_config.as_deref(), connector)?;
    if let Some(patience) = arguments.wait_in_sync {
        if pod::is_elsewhere(&properties) {
            // This takes the pod's variables out of `properties`, so that they parse as a config. Its
            // findings are dropped, because `--wait-in-sync` checks nothing else.
            pod::check_without_secrets(&mut properties, &mut Report::default());
        }
        let config = KafkaConfig::from_properties(properties)?;
        return runtime.block_on(wait_in_sync(&config, &connector, &arguments, patience));
    }

    let mut report = Report::accepting(&arguments.accepted);
    for path in &arguments.request_metrics {
        let text = kavka_config::text::read(path).map_err(|error| CliError::in_file(path, error))?;
        requests::check_counted(&path.to_string_lossy(), &text, &mut report);
    }
    check_node(properties, &runtime, &connector, &arguments, &mut report);
    // A thread that waits for a stalled store must not hold up the end.
    runtime.shutdown_background();
    print(report.text())?;
    match report.obstacles() {
        0 if arguments.bootstrap.is_empty() => print("Nothing in this node's files is in the way.\n"),
        0 => print("Nothing is in the way: kavka can take over this node.\n"),
        count => refuse!("Do not take over this node yet: {count} obstacle(s) found."),
    }
}

/// Checks the node's file. If that gives a config, it goes on with the node's directories, the cluster and
/// the security settings.
fn check_node(
    mut properties: BTreeMap<String, String>,
    runtime: &Runtime,
    connector: &Connector,
    arguments: &CheckArguments,
    report: &mut Report,
) {
    let is_elsewhere = pod::is_elsewhere(&properties);
    let unseen_keys = match is_elsewhere {
        true => pod::check_without_secrets(&mut properties, report),
        false => Vec::new(),
    };
    let Some(config) = settings::check_file(properties, report) else {
        return;
    };
    // The file is all that is known so far. `check_cluster` adds the dynamic configs.
    let mut in_force = SettingsInForce {
        config: config.clone(),
        hidden: Vec::new(),
    };
    let node = match is_elsewhere {
        true => NodeAccess::Elsewhere { unseen_keys },
        false => NodeAccess::Here {
            cluster_id: directories::check(&config, report),
            store: runtime.block_on(async { tiering::open_store(&config, report) }),
        },
    };
    let checked = check_cluster(&config, &mut in_force, connector, &node, arguments, report);
    if let Err(CliError(cause)) = runtime.block_on(checked) {
        let advice =
            "Run the check again when the nodes answer. With TLS, SASL or ACLs it needs --command-config.";
        report.obstacle(
            Subject::Cluster,
            format!("The check is incomplete: {cause}."),
            advice,
        );
    }
    match is_elsewhere {
        true => pod::check_listeners(&in_force.config, report),
        false => security::check_stores_and_logins(&config, &in_force, report),
    }
}

/// Makes the checks that need the running cluster. If the node is a running broker, this also adds its
/// dynamic configs to `in_force`.
async fn check_cluster(
    config: &KafkaConfig,
    in_force: &mut SettingsInForce,
    connector: &Connector,
    node: &NodeAccess,
    arguments: &CheckArguments,
    report: &mut Report,
) -> Result<(), CliError> {
    if arguments.bootstrap.is_empty() {
        report.unseen(
            Subject::Cluster,
            "Features, groups, ACLs, quotas, dynamic configs and replicas need --bootstrap-server.",
        );
        return Ok(());
    }
    let survey = Survey::begin(connector, &arguments.bootstrap, config.node_id).await?;
    if let NodeAccess::Here {
        cluster_id: Some(stored),
        ..
    } = node
        && *stored != survey.cluster_id
    {
        let fact = format!(
            "The node belongs to cluster {stored}, but {} answered.",
            survey.cluster_id
        );
        report.obstacle(
            Subject::Cluster,
            fact,
            "Give --bootstrap-server a broker of this node's cluster.",
        );
        return Ok(());
    }
    if survey.lists_node() {
        let mut running = survey.broker_configs().await?;
        if let NodeAccess::Elsewhere { unseen_keys } = node {
            running.retain(|entry| !unseen_keys.iter().any(|key| key == entry.name.as_str()));
        }
        *in_force = settings::check_running(config, &running, report);
    } else {
        let fact = "The node is not a running broker, so its settings were read from the file alone.";
        report.unseen(Subject::Settings, fact);
    }
    let topic_configs = survey.topic_configs().await?;
    topics::check(&topic_configs, report);
    match node {
        NodeAccess::Here { store, .. } => {
            security::check_peers(&in_force.config, survey.lists_node(), report).await;
            tiering::check(&in_force.config, &survey, &topic_configs, store.as_ref(), report).await;
        }
        NodeAccess::Elsewhere { .. } => {
            report.unseen(
                Subject::Peers,
                "Only the pod can connect to other nodes and to a remote store as this node.",
            );
        }
    }
    usage::check(config, &survey.usage().await?, report);
    if config.is_broker() {
        let has_request_metrics = !arguments.request_metrics.is_empty();
        requests::check_offered(survey.offered_apis(), has_request_metrics, report);
    }
    // The node has to stop for the takeover, so its partitions and the quorum must be able to spare it.
    let replicas = survey.replication(config, &topic_configs).await?;
    replicas.check_stop(config.node_id, report);
    Ok(())
}

async fn wait_in_sync(
    config: &KafkaConfig,
    connector: &Connector,
    arguments: &CheckArguments,
    patience: Duration,
) -> Result<(), CliError> {
    let (id, started) = (config.node_id, Instant::now());
    let mut last_printed = started;
    loop {
        match check_in_sync(config, connector, arguments).await {
            Ok(()) => return print(&format!("Node {id} is in sync.\n")),
            Err(error) if started.elapsed() >= patience => refuse!("Node {id} is not in sync: {}.", error.0),
            Err(error) if last_printed.elapsed() >= PROGRESS_INTERVAL => {
                last_printed = Instant::now();
                print(&format!("Node {id} is not in sync yet: {}.\n", error.0))?;
            }
            Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

async fn check_in_sync(
    config: &KafkaConfig,
    connector: &Connector,
    arguments: &CheckArguments,
) -> Result<(), CliError> {
    let survey = Survey::begin(connector, &arguments.bootstrap, config.node_id).await?;
    if config.is_broker() && !survey.lists_node() {
        refuse!("it is not among the cluster's running brokers");
    }
    // The configs of the topics are left out: they give only the min ISR, which does not matter here.
    let replicas = survey.replication(config, &Default::default()).await?;
    if let Some(names) = replicas.offline_on(config.node_id)
        && !arguments.accepted.contains(&Subject::Offline)
    {
        refuse!(
            "these replicas are offline: {names}. The node's log says why; --accept offline continues \
             regardless"
        );
    }
    let lag = replicas.lag_of(config.node_id);
    match lag {
        Some(lag) => Err(CliError(lag)),
        None => Ok(()),
    }
}

fn flags(command: Command) -> Command {
    let metrics = "Checks the request versions that clients have sent. Give one for each broker. FILE is a Prometheus \
                   page, or the output of kafka-jmx.sh --one-time true --report-format properties --object-name \
                   'kafka.network:name=RequestsPerSec,*'";
    let subjects = "Accepts obstacles about groups, requests, replication, offline, overrides, peers or tls.";
    let command = command.args(start::flags()).args([
        value(
            "bootstrap-server",
            "HOST:PORT,...",
            "Also checks features, groups, ACLs, quotas, dynamic configs and replicas.",
        ),
        command_config::flag(),
        file("request-metrics", metrics),
        value("accept", "SUBJECT,...", subjects),
        value(
            "wait-in-sync",
            "DURATION",
            "Checks nothing else, but waits until the restarted node has caught up. A plain number counts seconds.",
        ),
    ]);
    command.after_help(
        "It exits with 0 if nothing is in the way. It only reads, so Apache Kafka may be running.",
    )
}

fn read_flags(flags: &Flags) -> Result<CheckArguments, CliError> {
    let subjects = flags.texts("accept").iter().flat_map(|list| list.split(','));
    let seconds = |text: &String| match duration::parse_or_seconds(text) {
        Some(patience) => Ok(patience),
        None => refuse!(
            "--wait-in-sync {text}: expected a number of seconds or a duration. {}",
            duration::ADVICE
        ),
    };
    let arguments = CheckArguments {
        file: flags.last_path("file"),
        overrides: start::overrides(flags)?,
        bootstrap: super::addresses(flags, "bootstrap-server")?,
        command_config: flags.last_path("command-config"),
        request_metrics: flags.words("request-metrics").iter().map(PathBuf::from).collect(),
        accepted: subjects
            .map(Subject::acceptable)
            .collect::<Result<_, _>>()
            .map_err(CliError)?,
        wait_in_sync: flags.texts("wait-in-sync").last().map(seconds).transpose()?,
    };
    if arguments.wait_in_sync.is_some() && arguments.bootstrap.is_empty() {
        refuse!("--wait-in-sync needs --bootstrap-server");
    }
    Ok(arguments)
}
