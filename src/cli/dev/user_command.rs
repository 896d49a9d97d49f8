//! Runs the command of `kavka dev -- COMMAND`, passes signals on to it, and reports its end as a shell would.

use std::io::ErrorKind;
use std::os::unix::process::ExitStatusExt;
use std::process::Command;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep_until};

use super::Ending;
use super::nodes::Nodes;
use crate::CliError;
use kavka_io::signals::StopSignal;
use kavka_io::{platform, print_error};

/// A command that has got SIGTERM or SIGHUP is killed after this time.
const GRACE: Duration = Duration::from_secs(10);

/// The cluster runs until the command has ended, so that a test that is interrupted can still tidy up.
pub(super) async fn run(
    mut command: Command,
    nodes: &mut Nodes,
    ending: &mut Ending,
) -> Result<u8, CliError> {
    let mut ended_children = signal(SignalKind::child())?;
    let mut child = match command.spawn() {
        Ok(child) => child,
        Err(error) => {
            print_error(&format!(
                "kavka dev: cannot run {}: {error}",
                command.get_program().display()
            ));
            return Ok(if error.kind() == ErrorKind::NotFound {
                127
            } else {
                126
            });
        }
    };
    let mut deadline = None;
    loop {
        if let Some(status) = child.try_wait()? {
            let code = status.code().or(status.signal().map(|number| 128 + number));
            return Ok(code.and_then(|code| code.try_into().ok()).unwrap_or(1));
        }
        let passed_on = tokio::select! {
            _ = ended_children.recv() => continue,
            never = nodes.watch() => never,
            () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => Signal::KILL,
            received = ending.next() => match received {
                // The command has got the terminal's Ctrl-C too, and may take a second one for impatience.
                StopSignal::Interrupt if platform::is_in_foreground() => continue,
                StopSignal::Interrupt => Signal::INT,
                StopSignal::Hangup => Signal::HUP,
                StopSignal::Terminate => Signal::TERM,
            },
        };
        // Some programs go on after Ctrl-C, such as a debugger, so that signal sets no deadline.
        if passed_on == Signal::KILL {
            deadline = None;
        } else if passed_on != Signal::INT {
            deadline.get_or_insert(Instant::now() + GRACE);
        }
        kill_process(Pid::from_child(&child), passed_on)?;
    }
}
