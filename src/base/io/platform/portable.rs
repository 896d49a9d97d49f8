//! The implementations for any Unix of the calls that `mod.rs` declares and documents.
//!
//! Where a call returns `Unsupported`, its caller has a slower way that is as safe. The exception is
//! `file_in_memory`, which Kerberos needs for its replay cache.

use std::fs::{self, File};
use std::io::{self, IoSlice, Read};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use futures_util::FutureExt;
use rustix::io::Errno;
use rustix::net::RecvFlags;
use rustix::process::Pid;
use tokio::io::Interest;
use tokio::net::TcpStream;

use super::OtherProcess;

const CLOSE_CHECK_INTERVAL: Duration = Duration::from_millis(20);

fn unsupported<T>() -> io::Result<T> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(super) fn reserve(_: &File, _position: u64, _length: u64) -> io::Result<()> {
    unsupported()
}

pub(super) fn drop_cache_from(_: &File, _position: u64) -> io::Result<()> {
    Ok(())
}

pub(super) fn read_without_waiting(_: &File, _buffer: &mut [u8], _position: u64) -> io::Result<usize> {
    unsupported()
}

pub(super) fn foretells_waits(_: &File) -> bool {
    false
}

pub(super) fn sync_file_system(_: &File) -> io::Result<bool> {
    Ok(false)
}

pub(super) fn file_in_memory(_name: &str) -> io::Result<PathBuf> {
    unsupported()
}

/// A closed peer does not end the process, because Rust programs ignore SIGPIPE.
pub(super) fn send(tcp: &TcpStream, bytes: &[u8], _has_more: bool) -> io::Result<usize> {
    Ok(rustix::io::write(tcp, bytes)?)
}

pub(super) fn send_vectored(tcp: &TcpStream, pieces: &[IoSlice<'_>], _has_more: bool) -> io::Result<usize> {
    Ok(rustix::io::writev(tcp, pieces)?)
}

pub(super) fn send_file(_: &TcpStream, _: &File, _position: u64, _length: usize) -> io::Result<usize> {
    unsupported()
}

pub(super) fn has_peer_closed(tcp: &TcpStream) -> bool {
    match rustix::net::recv(tcp, &mut [0; 1], RecvFlags::PEEK) {
        Err(Errno::AGAIN | Errno::INTR) => false,
        Ok((0, _)) | Err(_) => true,
        // Unread bytes hide a close from the peek, but tokio may have seen it.
        Ok(_) => {
            matches!(tcp.ready(Interest::READABLE).now_or_never(), Some(Ok(ready)) if ready.is_read_closed())
        }
    }
}

pub(super) async fn peer_closed(tcp: &TcpStream) {
    while tcp
        .ready(Interest::READABLE)
        .await
        .is_ok_and(|ready| !ready.is_read_closed())
    {
        // `ready` returns at once as long as the socket has unread bytes, so the loop must pause.
        tokio::time::sleep(CLOSE_CHECK_INTERVAL).await;
    }
}

pub(super) fn start_kernel_tls(_: &TcpStream) -> io::Result<()> {
    unsupported()
}

pub(super) fn set_kernel_tls_key(_: &TcpStream, _key: &[u8]) -> io::Result<()> {
    unsupported()
}

pub(super) fn send_kernel_tls_record(_: &TcpStream, _content_type: u8, _content: &[u8]) -> io::Result<usize> {
    unsupported()
}

pub(super) fn fill_with_random(bytes: &mut [u8]) -> io::Result<()> {
    File::open("/dev/urandom")?.read_exact(bytes)
}

/// Outside of Linux, `nice` would slow the whole process.
pub(super) fn lower_thread_priority(_niceness: i32) {}

pub(super) fn monotonic_ms() -> i64 {
    static START: std::sync::LazyLock<std::time::Instant> = std::sync::LazyLock::new(std::time::Instant::now);
    START.elapsed().as_millis() as i64
}

pub(super) fn boot_id() -> Option<String> {
    // The first name is that of macOS, and the second that of Linux.
    sysctl("kern.bootsessionuuid").or_else(|| sysctl("kernel.random.boot_id"))
}

fn sysctl(name: &str) -> Option<String> {
    let output = Command::new("/usr/sbin/sysctl")
        .args(["-n", name])
        .output()
        .ok()?;
    if !output.status.success() {
        return None;
    }
    String::from_utf8(output.stdout).ok()
}

pub(super) fn read_proc(_name: &str) -> Option<String> {
    None
}

pub(super) fn open_descriptors() -> Option<u64> {
    Some(fs::read_dir("/dev/fd").ok()?.count() as u64)
}

pub(super) fn other_processes(is_wanted: &dyn Fn(&Path) -> bool) -> io::Result<Vec<OtherProcess>> {
    let user = rustix::process::geteuid().as_raw().to_string();
    let listed = Command::new("ps")
        .args(["-ww", "-u", &user, "-o", "pid=", "-o", "args="])
        .output()
        .map_err(|error| io::Error::other(format!("Cannot run ps: {error}")))?;
    let lines = String::from_utf8_lossy(&listed.stdout);
    Ok(lines
        .lines()
        .filter_map(|line| listed_process(line, is_wanted))
        .collect())
}

/// Parses a line of `ps`, which has the process id and then the command line.
pub(super) fn listed_process(line: &str, is_wanted: &dyn Fn(&Path) -> bool) -> Option<OtherProcess> {
    let mut words = line.split_whitespace().peekable();
    let raw_pid = words.next()?.parse::<i32>().ok().filter(|pid| *pid > 0)?;
    let pid = Pid::from_raw(raw_pid)?;
    let program = Path::new(*words.peek()?);
    // `ps` does not quote, so a program in the folder `/kavka copy` would seem to be `/kavka`. An
    // absolute path therefore counts only if it is a file.
    let is_whole = program.is_relative() || program.is_file();
    (is_whole && is_wanted(program)).then(|| OtherProcess {
        pid,
        command_line: words.map(Into::into).collect(),
        executable: None,
        working_directory: None,
        variables: Vec::new(),
        thread_names: Vec::new(),
    })
}
