//! One kavka process. Its directory holds `server.properties` and `output.log`, and outlives restarts.

use std::fs::{self, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal, kill_process};

/// Segments are small so that logs roll, and transactions that timed out are aborted within a second.
const COMMON_PROPERTIES: &str = "\
controller.listener.names=CONTROLLER
log.segment.bytes=1048576
offsets.topic.num.partitions=5
transaction.state.log.num.partitions=5
transaction.abort.timed.out.transaction.cleanup.interval.ms=1000
group.initial.rebalance.delay.ms=0
";

pub struct Process {
    command: Command,
    directory: PathBuf,
    child: Option<Child>,
}

impl Process {
    /// Writes the properties file, which becomes the last argument of `command`. It starts nothing.
    pub fn new(mut command: Command, directory: &Path, properties: &str) -> Result<Process> {
        fs::create_dir_all(directory)?;
        let file = directory.join("server.properties");
        fs::write(&file, format!("{COMMON_PROPERTIES}{properties}"))?;
        let output = OpenOptions::new()
            .create(true)
            .append(true)
            .open(directory.join("output.log"))?;
        command
            .arg(file)
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output);
        Ok(Process {
            command,
            directory: directory.to_owned(),
            child: None,
        })
    }

    pub fn start(&mut self) -> Result<()> {
        self.child = Some(
            self.command
                .spawn()
                .with_context(|| format!("{:?}", self.command))?,
        );
        Ok(())
    }

    /// Fails with the last log lines if the process has ended by itself.
    pub fn expect_running(&mut self) -> Result<()> {
        if let Some(child) = &mut self.child
            && let Some(status) = child.try_wait()?
        {
            let output = fs::read_to_string(self.directory.join("output.log"))?;
            let lines: Vec<&str> = output.lines().collect();
            let last = lines[lines.len().saturating_sub(30)..].join("\n");
            bail!(
                "the kavka in {} ended with {status}:\n{last}",
                self.directory.display()
            );
        }
        Ok(())
    }

    pub fn signal(&self, signal: Signal) -> Result<()> {
        let child = self.child.as_ref().context("the process is not running")?;
        Ok(kill_process(Pid::from_child(child), signal)?)
    }

    /// Sends SIGKILL and waits until the process is gone.
    pub fn kill(&mut self) -> Result<()> {
        if let Some(mut child) = self.child.take() {
            child.kill()?;
            child.wait()?;
        }
        Ok(())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.kill();
    }
}

/// Runs a command to its end, and fails with its error output if it fails.
pub fn run_to_end(command: &mut Command) -> Result<()> {
    let output = command.output().with_context(|| format!("{command:?}"))?;
    if !output.status.success() {
        bail!("{command:?} failed: {}", String::from_utf8_lossy(&output.stderr));
    }
    Ok(())
}
