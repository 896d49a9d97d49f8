//! The lean load generator of `scripts/bench`: one thread, raw sockets, batches built before the clock
//! starts.
//!
//! It speaks the few requests it needs by itself (`wire.rs`), so that it costs next to nothing beside the
//! broker it measures, and so that it cannot inherit a mistake of kavka's own encoder. Every command prints
//! one line of JSON.
//!
//! | command | what it does |
//! | --- | --- |
//! | `run` | produces, fetches or both, in a closed loop or at a fixed rate |
//! | `create` | creates topics, and waits until they are served |
//! | `first` | retries until a record is acknowledged, and prints the monotonic time |
//! | `seek` | fetches single batches at random offsets of partition 0 |
//! | `keyed`, `digest` | write records for a compacted topic, and digest those in a partition's folder |
//! | `connect` | holds idle connections until stdin ends |
//! | `join` | joins a group with many members |
//! | `commits`, `fill` | commit offsets for some seconds, or a million of them |
//! | `fetched` | retries until a committed offset is answered |
//! | `transactions` | runs transactions in a closed loop |
//! | `bare` | is the limit: it moves bytes from a socket to a file, and on by sendfile |

mod admin;
mod bare;
mod batch;
mod closed;
mod group;
mod histogram;
mod keyed;
mod member;
mod metadata;
mod run;
mod transactions;
mod wire;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::str::FromStr;

use anyhow::{Context, Result, anyhow, bail};

/// The command's `--name value` pairs; every name must be asked for.
pub struct Arguments {
    values: HashMap<String, String>,
}

impl Arguments {
    fn parse() -> Result<(String, Arguments)> {
        let mut parser = lexopt::Parser::from_env();
        let mut command = None;
        let mut values = HashMap::new();
        while let Some(argument) = parser.next()? {
            match argument {
                lexopt::Arg::Value(value) if command.is_none() => {
                    command = Some(value.to_string_lossy().into_owned());
                }
                lexopt::Arg::Long(name) => {
                    let name = name.to_string();
                    let value = parser.value()?.to_string_lossy().into_owned();
                    values.insert(name, value);
                }
                other => return Err(other.unexpected().into()),
            }
        }
        Ok((
            command.ok_or_else(|| anyhow!("no command"))?,
            Arguments { values },
        ))
    }

    pub fn get<T: FromStr>(&mut self, name: &str, default: T) -> Result<T> {
        match self.values.remove(name) {
            Some(text) => text
                .parse()
                .map_err(|_| anyhow!("--{name} {text}: not such a value")),
            None => Ok(default),
        }
    }

    pub fn require<T: FromStr>(&mut self, name: &str) -> Result<T> {
        let text = self
            .values
            .remove(name)
            .with_context(|| format!("--{name} is missing"))?;
        text.parse()
            .map_err(|_| anyhow!("--{name} {text}: not such a value"))
    }

    pub fn address(&mut self) -> Result<SocketAddr> {
        self.require("address")
    }

    pub fn finish(self) -> Result<()> {
        match self.values.keys().next() {
            Some(name) => bail!("unknown option --{name}"),
            None => Ok(()),
        }
    }
}

/// Nanoseconds of CLOCK_MONOTONIC: the same clock in every process of the machine.
pub fn now_ns() -> u64 {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    now.tv_sec as u64 * 1_000_000_000 + now.tv_nsec as u64
}

fn main() -> Result<()> {
    let (command, arguments) = Arguments::parse()?;
    match command.as_str() {
        "run" => run::run(arguments),
        "create" => admin::create(arguments),
        "first" => admin::first(arguments),
        "seek" => admin::seek(arguments),
        "keyed" => keyed::produce(arguments),
        "digest" => keyed::digest(arguments),
        "connect" => admin::connect(arguments),
        "join" => member::join(arguments),
        "commits" => group::commits(arguments),
        "fill" => group::fill(arguments),
        "fetched" => group::fetched(arguments),
        "transactions" => transactions::run(arguments),
        "bare" => bare::serve(arguments),
        other => bail!("unknown command {other}"),
    }
}
