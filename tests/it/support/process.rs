//! What the system knows of a process.

use std::fs;

fn status(process: u32, field: &str) -> u64 {
    let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap();
    let value = status.lines().find_map(|line| line.strip_prefix(field)).unwrap();
    value.split_whitespace().next().unwrap().parse().unwrap()
}

pub fn resident_kib(process: u32) -> u64 {
    status(process, "VmRSS:")
}

/// Unlike `resident_kib`, it leaves out the pages of the program, which a node gives back after its start.
pub fn anonymous_kib(process: u32) -> u64 {
    status(process, "RssAnon:")
}

/// The most that it ever was.
pub fn resident_peak_kib(process: u32) -> u64 {
    status(process, "VmHWM:")
}

pub fn threads(process: u32) -> u64 {
    status(process, "Threads:")
}

/// How many are open.
pub fn descriptors(process: u32) -> usize {
    fs::read_dir(format!("/proc/{process}/fd")).unwrap().count()
}

/// `None`: unlimited.
pub fn soft_limit_of_descriptors(process: u32) -> Option<u64> {
    let limits = fs::read_to_string(format!("/proc/{process}/limits")).unwrap();
    let values = limits
        .lines()
        .find_map(|line| line.strip_prefix("Max open files"))
        .unwrap();
    values.split_whitespace().next().unwrap().parse().ok()
}

/// Runs the calling test again, alone in a process of its own, and returns false once it has passed there.
/// In that process it returns true. The test must leave no temporary file behind.
pub fn is_test_alone() -> bool {
    const IS_ALONE: &str = "KAVKA_TEST_IS_ALONE";
    if std::env::var_os(IS_ALONE).is_some() {
        return true;
    }
    super::turns::wait_for_turn();
    let folder = tempfile::tempdir().unwrap();
    let mut alone = std::process::Command::new(std::env::current_exe().unwrap());
    alone.args(["--exact", std::thread::current().name().unwrap()]);
    let output = alone
        .env(IS_ALONE, "1")
        .env("TMPDIR", folder.path())
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(printed.contains(" 1 passed"), "{printed}");
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
    false
}

/// Raises this process's limit of open files as far as it may, and returns it.
pub fn open_files_max() -> u64 {
    kavka_network::descriptors::raise_soft_limit().unwrap_or(u64::MAX)
}

/// Whether a process may open so many files. If not, the calling test is named as skipped.
pub fn may_open_files(count: u64) -> bool {
    let is_allowed = open_files_max() >= count;
    if !is_allowed {
        kavka_test_support::skip(&format!("a hard limit of {count} open files (ulimit -Hn)"));
    }
    is_allowed
}

/// Like [`is_test_alone`], for a test that needs this limit of open files and would leave others too few.
pub fn is_alone_with_files(count: u64) -> bool {
    may_open_files(count) && is_test_alone()
}
