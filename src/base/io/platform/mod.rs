//! The calls that only Linux has, in `linux.rs`, and a form of each that any Unix has, in `portable.rs`.
//!
//! macOS gets the portable forms. So that they can be tested, a debug build on Linux uses them too if
//! `KAVKA_TEST_PORTABLE` is set. `common.rs` has the calls into the C library that are alike everywhere.

mod common;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod heap;
#[cfg(target_os = "linux")]
mod kernel_tls;
#[cfg(target_os = "linux")]
mod linux;
mod portable;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod program_pages;

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, IoSlice};
use std::path::PathBuf;
use std::sync::LazyLock;
use std::sync::mpsc::Sender;

use rustix::process::Pid;
use tokio::net::TcpStream;

pub use common::{is_adopted, is_in_foreground, refuse_reads_in_background};
pub(crate) use common::{is_hangup_ignored, memory_bytes};

/// Another process of this user. What the system does not tell is `None` or empty.
pub struct OtherProcess {
    pub pid: Pid,
    /// The name by which it was called, and then its arguments.
    pub command_line: Vec<OsString>,
    /// The file that it runs, after all links.
    pub executable: Option<PathBuf>,
    pub working_directory: Option<PathBuf>,
    /// Each has the form `NAME=value`.
    pub variables: Vec<OsString>,
    pub thread_names: Vec<String>,
}

/// True if the forms of `linux.rs` are used.
pub fn is_linux() -> bool {
    static IS_PORTABLE_ASKED: LazyLock<bool> =
        LazyLock::new(|| std::env::var_os("KAVKA_TEST_PORTABLE").is_some());
    let tests_portable_forms = cfg!(debug_assertions) && *IS_PORTABLE_ASKED;
    cfg!(target_os = "linux") && !tests_portable_forms
}

/// Declares functions that call the function of the same name in `linux.rs`, or else in `portable.rs`.
macro_rules! either_form {
    ($($(#[$doc:meta])* fn $name:ident($($argument:ident: $type:ty),*) $(-> $result:ty)?;)*) => {$(
        $(#[$doc])*
        pub fn $name($($argument: $type),*) $(-> $result)? {
            #[cfg(target_os = "linux")]
            if is_linux() {
                return linux::$name($($argument),*);
            }
            portable::$name($($argument),*)
        }
    )*};
}

either_form! {
    /// Sets disk space aside without changing the file's length.
    fn reserve(file: &File, position: u64, length: u64) -> io::Result<()>;
    fn drop_cache_from(file: &File, position: u64) -> io::Result<()>;
    /// Reads from the page cache. It fails with `WouldBlock` if that would wait for the device.
    fn read_without_waiting(file: &File, buffer: &mut [u8], position: u64) -> io::Result<usize>;
    /// True if [`read_without_waiting`] can tell whether a read of this file would wait, or if none ever
    /// does. This call itself never waits.
    fn foretells_waits(file: &File) -> bool;
    /// Syncs the file system that holds the file. Returns false, and does nothing, where that is not trusted.
    fn sync_file_system(file: &File) -> io::Result<bool>;
    /// Returns the path of a new file in memory, which lasts as long as the process.
    fn file_in_memory(name: &str) -> io::Result<PathBuf>;

    /// With `has_more`, the bytes may wait to share a packet with the next ones.
    fn send(tcp: &TcpStream, bytes: &[u8], has_more: bool) -> io::Result<usize>;
    fn send_vectored(tcp: &TcpStream, pieces: &[IoSlice<'_>], has_more: bool) -> io::Result<usize>;
    fn send_file(tcp: &TcpStream, file: &File, position: u64, length: usize) -> io::Result<usize>;
    /// True if the peer has closed its side. The system may know that before [`peer_closed`] does.
    fn has_peer_closed(tcp: &TcpStream) -> bool;

    /// Prepares a socket for kTLS. It fails with `Unsupported` if the kernel has none.
    fn start_kernel_tls(tcp: &TcpStream) -> io::Result<()>;
    /// `key` is one of the `tls12_crypto_info_*` structures of linux/tls.h.
    fn set_kernel_tls_key(tcp: &TcpStream, key: &[u8]) -> io::Result<()>;
    /// Sends a record that is not application data.
    fn send_kernel_tls_record(tcp: &TcpStream, content_type: u8, content: &[u8]) -> io::Result<usize>;

    fn fill_with_random(bytes: &mut [u8]) -> io::Result<()>;
    /// Raises the nice value of the calling thread alone. A failure is ignored.
    fn lower_thread_priority(niceness: i32);
    /// Milliseconds since a fixed moment. As for timers, the time in which the machine sleeps does not count.
    fn monotonic_ms() -> i64;
    /// A text that changes with each start of the machine.
    fn boot_id() -> Option<String>;
    /// Reads a file such as `self/stat` below `/proc`.
    fn read_proc(name: &str) -> Option<String>;
    fn open_descriptors() -> Option<u64>;
    /// Lists this user's processes in this container for which `is_wanted` holds. It gets the file that the
    /// process runs or, if that is unknown, the name by which it was called.
    fn other_processes(is_wanted: &dyn Fn(&std::path::Path) -> bool) -> io::Result<Vec<OtherProcess>>;
}

/// Waits until the peer has closed its side, even if some of its bytes are unread. Cancel-safe.
pub async fn peer_closed(tcp: &TcpStream) {
    #[cfg(target_os = "linux")]
    if is_linux() {
        return linux::peer_closed(tcp).await;
    }
    // The portable future is boxed, because its timer would make the future of every connection larger.
    Box::pin(portable::peer_closed(tcp)).await;
}

/// Starts a thread that gives freed memory back to the system, if the C library is glibc, which keeps it.
/// The thread ends when the result is dropped.
pub fn start_trimming() -> Option<Sender<()>> {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    return Some(heap::start_trimming());
    #[cfg(not(all(target_os = "linux", target_env = "gnu")))]
    None
}

#[cfg(test)]
mod platform_test;
