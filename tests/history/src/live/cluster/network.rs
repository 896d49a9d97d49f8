//! The cluster's private network: one namespace for each node, joined by a bridge where the clients are.
//!
//! The checker first moves into a network and a mount namespace of its own. So it changes nothing on the
//! machine, leaves nothing behind, and cannot collide with another run.

use std::env;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use rustix::mount::{MountFlags, mount};

use super::NodeId;
use crate::live::process::run_to_end;

const INSIDE_VARIABLE: &str = "KAVKA_HISTORY_IN_NAMESPACES";
/// No device has this address. Packets to it vanish, and their sender gets neither an error nor a reset.
const UNUSED_MAC_ADDRESS: &str = "02:00:00:00:00:ff";

/// Runs this program again from its start in new namespaces, unless it is there already.
pub fn enter_private_namespaces() -> Result<()> {
    if env::var_os(INSIDE_VARIABLE).is_some() {
        return Ok(());
    }
    let mut command = Command::new("unshare");
    if !rustix::process::geteuid().is_root() {
        command.arg("--map-root-user");
    }
    command
        .args(["--net", "--mount"])
        .arg(env::current_exe()?)
        .args(env::args_os().skip(1));
    Err(command.env(INSIDE_VARIABLE, "1").exec()).context("a cluster needs the program unshare")
}

fn ip(arguments: &str) -> Result<()> {
    run_to_end(Command::new("ip").args(arguments.split(' ')))
}

pub fn host(node: NodeId) -> String {
    format!("10.0.0.{node}")
}

pub fn create(nodes: &[NodeId]) -> Result<()> {
    // `ip netns` keeps its names under /run.
    mount("tmpfs", "/run", "tmpfs", MountFlags::empty(), None).context("mounting a private /run")?;
    ip("link set dev lo up")?;
    ip("link add name switch type bridge")?;
    ip("address add 10.0.0.254/24 dev switch")?;
    ip("link set dev switch up")?;
    for node in nodes {
        ip(&format!("netns add node{node}"))?;
        ip(&format!(
            "link add name port{node} type veth peer name eth0 netns node{node}"
        ))?;
        ip(&format!("link set dev port{node} master switch up"))?;
        ip(&format!("-n node{node} address add {}/24 dev eth0", host(*node)))?;
        ip(&format!("-n node{node} link set dev eth0 up"))?;
        ip(&format!("-n node{node} link set dev lo up"))?;
    }
    Ok(())
}

/// Returns a command that runs `program` in the node's namespace and dies with the checker.
pub fn command_on(node: NodeId, program: &Path) -> Command {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net=/run/netns/node{node}"));
    command.args(["setpriv", "--pdeathsig", "KILL"]).arg(program);
    command
}

pub fn cut(one: NodeId, other: NodeId) -> Result<()> {
    for (from, to) in [(one, host(other)), (other, host(one))] {
        ip(&format!(
            "-n node{from} neighbor replace {to} dev eth0 lladdr {UNUSED_MAC_ADDRESS}"
        ))?;
    }
    Ok(())
}

pub fn reconnect(one: NodeId, other: NodeId) -> Result<()> {
    for (from, to) in [(one, host(other)), (other, host(one))] {
        ip(&format!("-n node{from} neighbor delete {to} dev eth0"))?;
    }
    Ok(())
}
