//! Shares the process's limit of open files between connections and log files.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The soft limit to ask for if there is no hard limit. That is so on macOS, which may refuse a higher one.
const OPEN_MAX: u64 = 10_240;

/// Tries to raise the soft limit to the hard one. Returns the limit in force, or `None` if there is none.
pub fn raise_soft_limit() -> Option<u64> {
    let limit = getrlimit(Resource::Nofile);
    let (current, wanted) = (limit.current?, limit.maximum.unwrap_or(OPEN_MAX));
    if current >= wanted {
        return limit.current;
    }
    let raised = Rlimit {
        current: Some(wanted),
        maximum: limit.maximum,
    };
    match setrlimit(Resource::Nofile, raised) {
        Ok(()) => raised.current,
        Err(_) => limit.current,
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DescriptorBudget {
    pub log_files: usize,
    pub connections: usize,
}

impl DescriptorBudget {
    /// Kept for listeners, connections to other nodes, checkpoints, directories and the metadata log.
    const RESERVE: usize = 128;
    /// Under a low limit the reserve is half of the limit, but at least this.
    const RESERVE_MIN: usize = 64;
    /// With fewer, the controller listeners would get no connection.
    const SHARED_MIN: usize = 12;
    const LOG_FILES_MAX: usize = 100_000;

    /// Connections get at least two thirds of what the reserve leaves.
    pub fn of(limit: Option<u64>) -> Self {
        let limit = limit
            .and_then(|limit| usize::try_from(limit).ok())
            .unwrap_or(usize::MAX);
        let reserve = (limit / 2).clamp(Self::RESERVE_MIN, Self::RESERVE);
        let free = limit.saturating_sub(reserve).max(Self::SHARED_MIN);
        let log_files = (free / 3).min(Self::LOG_FILES_MAX);
        Self {
            log_files,
            connections: free - log_files,
        }
    }
}

#[cfg(test)]
mod descriptors_test {
    use super::*;

    #[test]
    fn budget_leaves_connections_two_thirds_and_never_more_than_there_is() {
        let shares = |limit| {
            let budget = DescriptorBudget::of(limit);
            (budget.log_files, budget.connections)
        };
        assert_eq!(shares(Some(20_000)), (6_624, 13_248));
        assert_eq!(shares(Some(1_024)), (298, 598));
        assert_eq!(shares(Some(1_048_576)), (100_000, 948_448));
        assert_eq!(shares(None), (100_000, usize::MAX - 128 - 100_000));
        assert_eq!(shares(Some(128)), (21, 43));
        for limit in 76..300 {
            let (log_files, connections) = shares(Some(limit));
            assert!((log_files + connections + 64) as u64 <= limit, "{limit}");
        }
        assert_eq!(shares(Some(0)), (4, 8));
    }
}
