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
