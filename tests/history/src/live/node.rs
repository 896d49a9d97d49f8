//! A single node on loopback that is killed again and again.

use std::net::{TcpListener, TcpStream};
use std::ops::Range;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use fastrand::Rng;

use super::process::Process;
use super::recorder::Recorder;
use super::{Settings, Target, await_commit};

const START_TIMEOUT: Duration = Duration::from_secs(60);

/// These ports lie below the ephemeral range. A client that retries an ephemeral port can connect to itself,
/// and then the node cannot listen there.
const PORTS: Range<u16> = 10_000..32_768;

fn free_port() -> Result<(TcpListener, u16)> {
    for _ in PORTS {
        let port = fastrand::u16(PORTS);
        if let Ok(listener) = TcpListener::bind(("127.0.0.1", port)) {
            return Ok((listener, port));
        }
    }
    bail!("no port of {PORTS:?} is free")
}

pub struct SingleNode {
    process: Process,
    port: u16,
}

impl SingleNode {
    pub fn start(program: &Path, directory: &Path) -> Result<SingleNode> {
        // The first port stays bound while the second is chosen, so that they differ.
        let ((first, port), (second, controller)) = (free_port()?, free_port()?);
        drop((first, second));
        let properties = format!(
            "process.roles=broker,controller\nnode.id=1\nkavka.auto.format.enable=true\n\
             listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}\n\
             advertised.listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}\n\
             controller.quorum.bootstrap.servers=127.0.0.1:{controller}\n\
             log.dirs={data}\n\
             offsets.topic.replication.factor=1\n\
             transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\n",
            data = directory.join("data").display(),
        );
        let process = Process::new(Command::new(program), directory, &properties)?;
        let mut node = SingleNode { process, port };
        node.start_and_await_listener()?;
        Ok(node)
    }

    fn start_and_await_listener(&mut self) -> Result<()> {
        self.process.start()?;
        let deadline = Instant::now() + START_TIMEOUT;
        while TcpStream::connect(self.bootstrap()).is_err() {
            self.process.expect_running()?;
            ensure!(
                Instant::now() < deadline,
                "kavka does not listen after {START_TIMEOUT:?}"
            );
            thread::sleep(Duration::from_millis(5));
        }
        Ok(())
    }
}

impl Target for SingleNode {
    fn bootstrap(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Every other kill hits a commit.
    fn run_under_load(&mut self, recorder: &Recorder, settings: &Settings) -> Result<()> {
        let end = Instant::now() + settings.duration;
        let mut rng = Rng::with_seed(settings.seed);
        let mut kills = 0;
        let mut slowest_start = Duration::ZERO;
        let mut next_kill = Instant::now() + settings.kill_every;
        while Instant::now() < end {
            thread::sleep(Duration::from_millis(20));
            self.process.expect_running()?;
            if Instant::now() < next_kill {
                continue;
            }
            next_kill += settings.kill_every;
            if kills % 2 == 0 {
                await_commit(recorder, &mut rng);
            }
            self.process.kill()?;
            recorder.event("the node was killed");
            kills += 1;
            thread::sleep(Duration::from_millis(rng.u64(0..800)));
            let started = Instant::now();
            self.start_and_await_listener()?;
            slowest_start = slowest_start.max(started.elapsed());
            recorder.event("the node listens again");
        }
        println!("{kills} kills; the slowest start took {slowest_start:?}");
        ensure!(
            kills > 0 || settings.sabotage,
            "the node was not killed: --kill-every is not below --seconds"
        );
        Ok(())
    }
}
