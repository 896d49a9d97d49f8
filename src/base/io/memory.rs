//! How much memory this process may use.

use std::fs;
use std::path::Path;

use super::platform;

/// The machine's memory, or the limit of the process's control group if that is lower.
pub fn usable_bytes() -> u64 {
    // Without that file, the process is taken to be in the root group of cgroup v2.
    let membership = platform::read_proc("self/cgroup").unwrap_or_else(|| "0::/".to_owned());
    let limits = cgroup_limits(Path::new("/sys/fs/cgroup"), &membership);
    limits
        .into_iter()
        .fold(platform::memory_bytes().unwrap_or(u64::MAX), u64::min)
}

/// The memory limits of the process's control group and of all groups above it, in cgroup v2 and v1.
/// `membership` has lines like `4:memory:/docker/1`. The line of cgroup v2 names no controller.
fn cgroup_limits(root: &Path, membership: &str) -> Vec<u64> {
    let mut limits = Vec::new();
    for line in membership.lines() {
        let Some((_hierarchy_id, rest)) = line.split_once(':') else {
            continue;
        };
        let Some((controllers, group)) = rest.split_once(":/") else {
            continue;
        };
        let files: &[&str] = match controllers {
            "" => &["memory.max", "memory.high"],
            _ => &["memory.limit_in_bytes"],
        };
        for group in Path::new(group).ancestors() {
            let dir = root.join(controllers).join(group);
            limits.extend(files.iter().filter_map(|file| read_limit(&dir.join(file))));
        }
    }
    limits
}

/// Returns `None` if the file is missing, or has the word "max", which means no limit.
fn read_limit(path: &Path) -> Option<u64> {
    fs::read_to_string(path).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod memory_test {
    use super::*;

    #[test]
    fn limits_of_a_service_its_slice_and_a_container_are_found() {
        let root = tempfile::tempdir().unwrap();
        for (file, limit) in [
            ("a.slice/kavka.service/memory.max", "1\n"),
            ("a.slice/memory.max", "max\n"),
            ("a.slice/memory.high", "2\n"),
            ("a.slice/other.service/memory.max", "9\n"),
            ("memory.max", "3\n"),
            ("memory/memory.limit_in_bytes", "4\n"),
        ] {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, limit).unwrap();
        }
        assert_eq!(
            cgroup_limits(root.path(), "0::/a.slice/kavka.service\n"),
            [1, 2, 3]
        );
        assert_eq!(cgroup_limits(root.path(), "0::/\n"), [3]);
        assert_eq!(cgroup_limits(root.path(), "5:cpu:/x\n4:memory:/docker/1\n"), [4]);
    }
}
