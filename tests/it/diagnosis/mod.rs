//! Each test stages a trouble, sees `kavka status` name it, follows the advice word for word, and sees the
//! finding go.

mod certificates;
mod clients;
mod disks;
mod groups;
mod healing;
mod moves;
mod nodes;
mod refusals;
pub mod reports;
mod restarts;
mod routes;
mod settings;
mod shares;
mod silent_failures;
mod store;
mod topics;
mod transactions;

use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;

use crate::support::node::{Node, PATIENCE};

/// Somebody with a shell in which `kavka` is the binary under test.
pub struct Operator {
    /// The flags that lead to the cluster.
    pub connection: String,
    /// Further flags of `kavka status`.
    flags: String,
    home: TempDir,
}

/// One entry of `findings`, and the exit code of the call that showed it.
#[derive(Debug)]
pub struct Finding {
    pub json: Value,
    pub exit_code: i32,
}

impl Operator {
    pub fn at(node: &Node) -> Self {
        Self::with_connection(&format!("--bootstrap-server {}", node.address()))
    }

    pub fn with_connection(connection: &str) -> Self {
        Self {
            connection: connection.to_owned(),
            flags: String::new(),
            home: tempfile::tempdir().unwrap(),
        }
    }

    pub fn with_flags(mut self, flags: &str) -> Self {
        self.flags = flags.to_owned();
        self
    }

    pub fn command(&self, line: &str) -> Command {
        let folder = crate::support::node::program().with_file_name("");
        let path = format!("{}:{}", folder.display(), std::env::var("PATH").unwrap());
        let mut bash = Command::new("bash");
        bash.args(["-c", line])
            .env_clear()
            .envs(
                std::env::vars()
                    .filter(|(name, _)| name == "QEMU_LD_PREFIX" || name == "KAVKA_TEST_PORTABLE"),
            )
            .env("PATH", path)
            .env("HOME", self.home.path());
        bash
    }

    /// Returns the exit code, stdout and stderr.
    pub fn shell(&self, line: &str) -> (i32, String, String) {
        let output = self.command(line).output().unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        (
            output.status.code().unwrap(),
            text(&output.stdout),
            text(&output.stderr),
        )
    }

    /// Runs a tool against the cluster, which must succeed, and returns its stdout.
    pub fn run(&self, tool: &str, arguments: &str) -> String {
        self.must(&format!("kavka {tool} {} {arguments}", self.connection))
    }

    fn must(&self, line: &str) -> String {
        let (code, stdout, stderr) = self.shell(line);
        assert_eq!(code, 0, "{line}\n{stdout}{stderr}");
        stdout
    }

    /// Returns the exit code, stdout and stderr of `kavka status`.
    pub fn status(&self, flags: &str) -> (i32, String, String) {
        self.shell(&format!(
            "kavka status {} {} {flags}",
            self.connection, self.flags
        ))
    }

    /// Asks until `pick` takes something from the exit code and the JSON.
    pub fn waits_for<T>(&self, what: &str, pick: impl Fn(i32, &Value) -> Option<T>) -> T {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let (code, stdout, stderr) = self.status("--output json");
            if let Ok(document) = serde_json::from_str::<Value>(&stdout) {
                assert_eq!(document["has_trouble"], code == 2, "{document:#}");
                if let Some(picked) = pick(code, &document) {
                    return picked;
                }
            }
            assert!(
                Instant::now() < deadline,
                "gave up waiting for {what}:\n{}{stderr}",
                self.status("").1
            );
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// Waits for a finding of this kind that contains these words anywhere.
    pub fn sees(&self, kind: &str, words: &str) -> Finding {
        self.waits_for(&format!("{kind} with \"{words}\""), |exit_code, document| {
            let mut findings = document["findings"].as_array()?.iter();
            let json =
                findings.find(|finding| finding["kind"] == kind && finding.to_string().contains(words))?;
            Some(Finding {
                json: json.clone(),
                exit_code,
            })
        })
    }

    /// Waits until all is read, no trouble is left, and no finding has this kind.
    pub fn sees_it_go(&self, kind: &str) {
        self.waits_for(&format!("the end of {kind}"), |code, document| {
            (code == 0 && !kinds(document).contains(&kind)).then_some(())
        });
    }

    /// True if the text says so too, unless there is advice that the setup of the test explains.
    pub fn is_all_well(&self, document: &Value) -> bool {
        match kinds(document)[..] {
            [] | ["durable_acks_off"] => self.status("").1.contains("all is well"),
            _ => own_kinds(document).is_empty(),
        }
    }

    /// Runs the commands of the step whose text has these words.
    pub fn follows(&self, finding: &Finding, words: &str) {
        let steps = finding.json["advice"].as_array().unwrap();
        let step = steps
            .iter()
            .find(|step| step["text"].as_str().unwrap().contains(words));
        let commands = step.unwrap_or_else(|| panic!("no step says \"{words}\": {finding:#?}"))["commands"]
            .as_array()
            .unwrap();
        assert!(!commands.is_empty(), "{finding:#?}");
        for command in commands {
            self.must(command.as_str().unwrap());
        }
    }
}

pub fn kinds(document: &Value) -> Vec<&str> {
    let findings = document["findings"].as_array().unwrap().iter();
    findings
        .map(|finding| finding["kind"].as_str().unwrap())
        .collect()
}

/// The disk of the machine that runs the tests may be nearly full, which is rightly advice. And the
/// nodes of the tests have no durable acks, and often one controller for several brokers.
pub fn own_kinds(document: &Value) -> Vec<&str> {
    let mut kinds = kinds(document);
    kinds.retain(|kind| !["disk_nearly_full", "durable_acks_off", "quorum_fragile"].contains(kind));
    kinds
}
