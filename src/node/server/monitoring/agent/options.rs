//! Finds the Prometheus JMX agent in the JVM's options, and warns of the monitoring that needs a JVM.

use std::path::PathBuf;

use kavka_config::java::jvm_options;
use kavka_telemetry::warn;

const PORT_VARIABLES: [&str; 2] = ["JMX_PORT", "KAFKA_JMX_PORT"];
const PORT_PROPERTY: &str = "com.sun.management.jmxremote.port";
const ADVICE: &str = "Set kavka.metrics.listener for a page that Prometheus can read";

/// With version 1.0, the agent changed which HTTP paths it serves, and which suffixes a metric's name keeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AgentVersion {
    BeforeOne,
    SinceOne,
}

/// `-javaagent:jmx_prometheus_javaagent.jar=[host:]port:file`
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct AgentOption {
    /// Empty for every interface.
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) file: PathBuf,
    pub(super) version: AgentVersion,
}

/// Returns the agents that kavka stands in for, and warns of each JMX port and of each other agent.
///
/// Only a node that runs as its own process may call this. One that is embedded in another program must not
/// open the ports that the environment means for that program.
pub(crate) fn agents_of_process() -> Vec<AgentOption> {
    let is_set = |variable: &&str| std::env::var_os(variable).is_some_and(|port| !port.is_empty());
    let by_property =
        jvm_options::variable_of(PORT_PROPERTY).map(|name| format!("-D{PORT_PROPERTY} in {name}"));
    let by_variables = PORT_VARIABLES.into_iter().filter(is_set).map(str::to_owned);
    for source in by_variables.chain(by_property) {
        warn!("{source} opens no port, because JMX needs a JVM. {ADVICE}.");
    }
    let mut agents = Vec::new();
    for (variable, option) in jvm_options::java_agents() {
        match AgentOption::parse(option) {
            Ok(agent) => agents.push(agent),
            // The warning names only the jar, because an agent's arguments may hold a password.
            Err(reason) => {
                let jar = option.split('=').next().unwrap_or_default();
                warn!("-javaagent:{jar} in {variable} has no effect: {reason}. {ADVICE}.");
            }
        }
    }
    agents
}

impl AgentOption {
    /// `option` is what follows `-javaagent:`. The jar itself is not needed.
    pub(super) fn parse(option: &str) -> Result<Self, &'static str> {
        const MALFORMED: &str = "its arguments are not [host:]port:file";
        let (jar, arguments) = option.split_once('=').unwrap_or((option, ""));
        let jar = jar.rsplit('/').next().unwrap_or_default().to_lowercase();
        // Images often rename the jar, as to jmx-exporter.jar.
        let is_jmx_agent = jar.contains("prometheus") || (jar.contains("jmx") && jar.contains("exporter"));
        if !is_jmx_agent {
            return Err("kavka runs no Java, and stands in only for the Prometheus JMX agent");
        }
        let (host, port, file) = parse_arguments(arguments).ok_or(MALFORMED)?;
        // The version is the first number in the jar's name. A name without one counts as a new agent.
        let number = jar.trim_start_matches(|letter: char| !letter.is_ascii_digit());
        Ok(Self {
            host: host.to_owned(),
            port,
            file,
            version: match number.starts_with("0.") {
                true => AgentVersion::BeforeOne,
                false => AgentVersion::SinceOne,
            },
        })
    }
}

/// Reads `host:port:file`, where an IPv6 host is in brackets, or else `port:file`, which gives an empty host.
fn parse_arguments(arguments: &str) -> Option<(&str, u16, PathBuf)> {
    // A variable that was meant to give the host may be unset, which must not open every interface.
    if arguments.starts_with(':') {
        return None;
    }
    let colon_after_host = match arguments.starts_with('[') {
        true => arguments.find("]:").map(|bracket| bracket + 1),
        false => arguments.find(':'),
    };
    if let Some(colon) = colon_after_host
        && let Some((port, file)) = parse_port_and_file(&arguments[colon + 1..])
    {
        return Some((&arguments[..colon], port, file));
    }
    let (port, file) = parse_port_and_file(arguments)?;
    Some(("", port, file))
}

fn parse_port_and_file(text: &str) -> Option<(u16, PathBuf)> {
    let (port, file) = text.split_once(':')?;
    let port = port.parse::<u16>().ok().filter(|port| *port > 0)?;
    (!file.is_empty()).then(|| (port, PathBuf::from(file)))
}
