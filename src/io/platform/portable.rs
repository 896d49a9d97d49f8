//! The forms for any Unix. `mod.rs` says what each function does.
//!
//! Where one is `Unsupported`, its caller has a slower way that is as safe. Only Kerberos has none.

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
        // An end behind unread bytes is known only to tokio.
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
        // The socket stays readable as long as it has unread bytes.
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

/// The first name is that of macOS.
pub(super) fn boot_id() -> Option<String> {
    ["kern.bootsessionuuid", "kernel.random.boot_id"]
        .into_iter()
        .find_map(|name| {
            let asked = Command::new("/usr/sbin/sysctl")
                .args(["-n", name])
                .output()
                .ok()?;
            String::from_utf8(asked.stdout)
                .ok()
                .filter(|_| asked.status.success())
        })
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

pub(super) fn listed_process(line: &str, is_wanted: &dyn Fn(&Path) -> bool) -> Option<OtherProcess> {
    let mut words = line.split_whitespace().peekable();
    let pid = Pid::from_raw(words.next()?.parse().ok().filter(|pid| *pid > 0)?)?;
    let program = Path::new(*words.peek()?);
    // `ps` does not quote, so a program in the folder `/kavka copy` would seem to be `/kavka`.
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
