//! Stands in for the Prometheus JMX agent, so that monitoring goes on after a takeover.
//!
//! ```text
//! options         finds the agent in the JVM's options
//! port            its routes, and its file while the node runs
//!   file          reads the YAML (with `repeated_keys`)
//!   access        what `httpServer` demands of a client (with `login`)
//!   rules         which attributes become which series (with `object_name` and `rule_pattern`)
//!   exposition    remembers what the rules made of each attribute, and writes the text
//! ```
//!
//! Nothing here stops a node. A port stays closed unless all that could guard it is understood.

mod access;
mod exposition;
mod file;
mod login;
mod object_name;
mod options;
mod port;
mod repeated_keys;
mod rule_pattern;
mod rules;

pub(crate) use options::{AgentOption, agents_of_process};

/// Why the agent's port stays closed. No message quotes a password.
#[derive(Debug, thiserror::Error)]
enum AgentError {
    #[error("its file cannot be read, and may ask for a login: {0}")]
    Unreadable(std::io::Error),
    #[error("its file is not valid YAML: {0}")]
    Syntax(String),
    #[error("{setting} {problem}")]
    Setting { setting: String, problem: String },
    #[error("httpServer.ssl cannot be used: {0}")]
    Tls(#[from] kavka_config::ConfigError),
    #[error("a listener of this node has that port")]
    PortOfListener,
    #[error("it cannot be bound: {0}")]
    Bind(std::io::Error),
}

#[cfg(test)]
mod agent_test;
