//! Runs the command-line tools against a node.

use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex};

use super::node::{kavka_command, wait_until};

#[derive(Debug)]
pub struct Printed {
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
}

/// A tool that still runs. It is killed when dropped.
pub struct RunningTool {
    child: Child,
    stderr: Arc<Mutex<String>>,
}

/// Splits a line at its blanks, except those in the path of the temporary folder.
pub fn words(line: &str) -> Vec<String> {
    let folder = std::env::temp_dir().display().to_string();
    let masked = line.replace(&folder, &folder.replace(' ', "\0"));
    masked.split(' ').map(|word| word.replace('\0', " ")).collect()
}

/// `line` is split at its blanks, and its first word names the tool, or a script such as `kafka-topics.sh`.
fn spawn(address: SocketAddr, line: &str, stdin: &[u8]) -> Child {
    let (name, flags) = line.split_once(' ').unwrap();
    let mut command = kavka_command(&[]);
    match name.starts_with("kafka-") {
        true => command.arg0(name),
        false => command.arg(name),
    };
    command.args(["--bootstrap-server", &address.to_string()]);
    let mut child = command.args(words(flags)).stdin(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(stdin).unwrap();
    child
}

pub fn run(address: SocketAddr, line: &str) -> Printed {
    run_with_stdin(address, line, b"")
}

pub fn run_with_stdin(address: SocketAddr, line: &str, stdin: &[u8]) -> Printed {
    let output = spawn(address, line, stdin).wait_with_output().unwrap();
    Printed {
        code: output.status.code().unwrap(),
        stdout: String::from_utf8(output.stdout).unwrap(),
        stderr: String::from_utf8(output.stderr).unwrap(),
    }
}

impl RunningTool {
    pub fn start(address: SocketAddr, line: &str, stdin: &[u8]) -> RunningTool {
        let (mut child, stderr) = (spawn(address, line, stdin), Arc::<Mutex<String>>::default());
        let (pipe, collected) = (BufReader::new(child.stderr.take().unwrap()), Arc::clone(&stderr));
        std::thread::spawn(move || {
            for line in pipe.lines().map_while(Result::ok) {
                collected.lock().unwrap().push_str(&(line + "\n"));
            }
        });
        RunningTool { child, stderr }
    }

    pub fn wait_for_stderr(&self, words: &str) {
        wait_until(words, || self.stderr.lock().unwrap().contains(words));
    }
}

impl Drop for RunningTool {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            eprintln!("the tool's stderr: {:?}", self.stderr.lock());
        }
    }
}
