//! Removes the cluster's folder once the command and all its nodes have ended, however they have.

use std::io::{self, PipeWriter};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// The loop passes on what the nodes write to stderr, and goes on if nobody reads that. `command -p` finds
/// `rm` whatever the PATH is.
const SCRIPT: &str = r#"
    trap '' PIPE
    while IFS= read -r line; do printf '%s\n' "$line" >&2; done
    command -p rm -rf -- "$0""#;

/// The cleaner reads a pipe that this process and each node hold open. So it sees the pipe's end only when
/// nobody can write to the folder any more. Dropping this waits for it, so the nodes must have ended by then.
pub(super) struct Cleaner {
    pub(super) pipe: PipeWriter,
    /// Fields are dropped in their order, so this comes after `pipe`.
    _process: AwaitedOnDrop,
}

struct AwaitedOnDrop(Child);

impl Cleaner {
    pub(super) fn start(folder: &Path) -> io::Result<Self> {
        let (reader, pipe) = io::pipe()?;
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", SCRIPT]).arg(folder);
        // In a process group of its own, it survives a signal to the group of the command.
        shell.process_group(0);
        let process = shell.stdin(reader).stdout(Stdio::null()).spawn()?;
        Ok(Self {
            pipe,
            _process: AwaitedOnDrop(process),
        })
    }
}

impl Drop for AwaitedOnDrop {
    fn drop(&mut self) {
        let _ = self.0.wait();
    }
}
