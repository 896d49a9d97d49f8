//! The Linux implementations of the calls that `mod.rs` declares and documents.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, IoSlice, IoSliceMut};
use std::os::fd::{AsRawFd, IntoRawFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{Advice, FallocateFlags, MemfdFlags};
use rustix::io::ReadWriteFlags;
use rustix::net::{SendAncillaryBuffer, SendFlags};
use rustix::process::Pid;
use tokio::io::Interest;
use tokio::net::TcpStream;

use super::OtherProcess;
pub(super) use super::kernel_tls::{send_kernel_tls_record, set_kernel_tls_key, start_kernel_tls};

/// The magic numbers by which statfs names ext4, XFS and btrfs. Other file systems, such as FUSE and 9p, may
/// answer syncfs without passing it on to whatever holds the data.
const HONOUR_SYNCFS: [u32; 3] = [0xef53, 0x5846_5342, 0x9123_683e];

pub(super) fn reserve(file: &File, position: u64, length: u64) -> io::Result<()> {
    Ok(rustix::fs::fallocate(
        file,
        FallocateFlags::KEEP_SIZE,
        position,
        length,
    )?)
}

pub(super) fn drop_cache_from(file: &File, position: u64) -> io::Result<()> {
    const PAGE_BYTES_MAX: u64 = 2 * 1024 * 1024;
    // The kernel keeps a page that the range covers only in part, and it may be a huge page. So the start is
    // rounded down to one.
    let start = position - position % PAGE_BYTES_MAX;
    Ok(rustix::fs::fadvise(file, start, None, Advice::DontNeed)?)
}

pub(super) fn read_without_waiting(file: &File, buffer: &mut [u8], position: u64) -> io::Result<usize> {
    let mut parts = [IoSliceMut::new(buffer)];
    Ok(rustix::io::preadv2(
        file,
        &mut parts,
        position,
        ReadWriteFlags::NOWAIT,
    )?)
}

/// True if `read_without_waiting` works for this file, or if its reads never wait.
pub(super) fn foretells_waits(file: &File) -> bool {
    // The probe lies far beyond the end of the file, so that it loads nothing.
    const PROBE_POSITION: u64 = 1 << 62;
    let supports_nowait = match read_without_waiting(file, &mut [0], PROBE_POSITION) {
        Ok(_) => true,
        Err(error) => error.kind() == io::ErrorKind::WouldBlock,
    };
    // tmpfs may refuse NOWAIT, but it never waits. It is recognised by its seals, which other files lack.
    // statfs would tell too, but could wait for the server of a network file system.
    supports_nowait || rustix::fs::fcntl_get_seals(file).is_ok()
}

pub(super) fn sync_file_system(file: &File) -> io::Result<bool> {
    let system = rustix::system::uname();
    let file_system = rustix::fs::fstatfs(file)?.f_type as u32;
    if !is_syncfs_trusted(&system.release().to_string_lossy(), file_system) {
        return Ok(false);
    }
    rustix::fs::syncfs(file)?;
    Ok(true)
}

/// Before Linux 5.8, syncfs did not report failed writes.
pub(super) fn is_syncfs_trusted(kernel_release: &str, file_system: u32) -> bool {
    let mut numbers = kernel_release
        .split(|letter: char| !letter.is_ascii_digit())
        .map(|number| number.parse::<u32>().ok());
    let (Some(major), Some(minor)) = (numbers.next().flatten(), numbers.next().flatten()) else {
        return false;
    };
    (major, minor) >= (5, 8) && HONOUR_SYNCFS.contains(&file_system)
}

pub(super) fn file_in_memory(name: &str) -> io::Result<PathBuf> {
    let file = rustix::fs::memfd_create(name, MemfdFlags::CLOEXEC)?;
    let path = PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()));
    // This fails now if the file could not be opened by that path later.
    File::options().write(true).open(&path)?;
    let _stays_open = file.into_raw_fd();
    Ok(path)
}

fn send_flags(has_more: bool) -> SendFlags {
    let mut flags = SendFlags::NOSIGNAL;
    flags.set(SendFlags::MORE, has_more);
    flags
}

pub(super) fn send(tcp: &TcpStream, bytes: &[u8], has_more: bool) -> io::Result<usize> {
    Ok(rustix::net::send(tcp, bytes, send_flags(has_more))?)
}

pub(super) fn send_vectored(tcp: &TcpStream, pieces: &[IoSlice<'_>], has_more: bool) -> io::Result<usize> {
    let mut control = SendAncillaryBuffer::default();
    Ok(rustix::net::sendmsg(
        tcp,
        pieces,
        &mut control,
        send_flags(has_more),
    )?)
}

pub(super) fn send_file(tcp: &TcpStream, file: &File, mut position: u64, length: usize) -> io::Result<usize> {
    Ok(rustix::fs::sendfile(tcp, file, Some(&mut position), length)?)
}

pub(super) fn has_peer_closed(tcp: &TcpStream) -> bool {
    let mut watched = [PollFd::new(tcp, PollFlags::RDHUP)];
    poll(&mut watched, Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
}

pub(super) async fn peer_closed(tcp: &TcpStream) {
    // tokio ends a wait for priority data also when the peer closes. The socket is not registered for such
    // data, so only the close ends this wait, and unread bytes do not.
    let _ = tcp.ready(Interest::PRIORITY).await;
}

pub(super) fn fill_with_random(bytes: &mut [u8]) -> io::Result<()> {
    match rustix::rand::getrandom(&mut *bytes, rustix::rand::GetRandomFlags::empty()) {
        Ok(count) if count == bytes.len() => Ok(()),
        Ok(_) | Err(_) => super::portable::fill_with_random(bytes),
    }
}

pub(super) fn lower_thread_priority(niceness: i32) {
    let _ = rustix::process::nice(niceness);
}

pub(super) fn monotonic_ms() -> i64 {
    crate::clock::read_ms(rustix::time::ClockId::Monotonic)
}

pub(super) fn boot_id() -> Option<String> {
    read_proc("sys/kernel/random/boot_id")
}

pub(super) fn read_proc(name: &str) -> Option<String> {
    fs::read_to_string(Path::new("/proc").join(name)).ok()
}

/// Since Linux 6.2 the size of the folder is the count, which saves listing it.
pub(super) fn open_descriptors() -> Option<u64> {
    const FOLDER: &str = "/proc/self/fd";
    match fs::metadata(FOLDER).ok()?.len() {
        0 => Some(fs::read_dir(FOLDER).ok()?.count() as u64),
        count => Some(count),
    }
}

pub(super) fn other_processes(is_wanted: &dyn Fn(&Path) -> bool) -> io::Result<Vec<OtherProcess>> {
    let entries = fs::read_dir("/proc")?.flatten();
    Ok(entries
        .filter_map(|entry| process_at(&entry.path(), is_wanted))
        .collect())
}

fn process_at(folder: &Path, is_wanted: &dyn Fn(&Path) -> bool) -> Option<OtherProcess> {
    let pid = Pid::from_raw(folder.file_name()?.to_str()?.parse().ok()?)?;
    let namespace = |folder: &Path| fs::read_link(folder.join("ns/pid")).ok();
    let is_ours = fs::metadata(folder).ok()?.uid() == rustix::process::geteuid().as_raw()
        && namespace(folder) == namespace(Path::new("/proc/self"));
    let executable = executable_of(folder)?;
    if !is_ours || !is_wanted(&executable) {
        return None;
    }
    Some(OtherProcess {
        pid,
        command_line: strings_in(&folder.join("cmdline"))?,
        executable: Some(executable),
        working_directory: Some(folder.join("cwd")),
        variables: strings_in(&folder.join("environ")).unwrap_or_default(),
        thread_names: thread_names_of(folder),
    })
}

/// An upgrade may have replaced the file that the process runs. Linux then adds " (deleted)" to its path.
fn executable_of(folder: &Path) -> Option<PathBuf> {
    let link = fs::read_link(folder.join("exe")).ok()?;
    let bytes = link.as_os_str().as_bytes();
    let path = bytes.strip_suffix(b" (deleted)").unwrap_or(bytes);
    Some(PathBuf::from(OsStr::from_bytes(path)))
}

fn thread_names_of(folder: &Path) -> Vec<String> {
    let Ok(threads) = fs::read_dir(folder.join("task")) else {
        return Vec::new();
    };
    threads
        .flatten()
        .filter_map(|thread| fs::read_to_string(thread.path().join("comm")).ok())
        .map(|name| name.trim_end().to_owned())
        .collect()
}

/// Reads a file of strings that each end with a zero byte.
fn strings_in(path: &Path) -> Option<Vec<OsString>> {
    let bytes = fs::read(path).ok()?;
    let strings = bytes.strip_suffix(&[0])?.split(|byte| *byte == 0);
    Some(strings.map(|text| OsStr::from_bytes(text).to_owned()).collect())
}
