//! Derives the limit on request memory, because `queued.max.request.bytes` sets none by default.

use kavka_io::memory::usable_bytes;

const SHARE: u64 = 4;

/// A quarter of the memory that the process may use, but at least room for two of the largest requests.
pub fn request_bytes_max(largest_request: usize) -> usize {
    share_of(usable_bytes(), largest_request)
}

fn share_of(usable: u64, largest_request: usize) -> usize {
    usize::try_from(usable / SHARE)
        .unwrap_or(usize::MAX)
        .max(largest_request.saturating_mul(2))
}

#[cfg(test)]
mod memory_test {
    use super::*;

    #[test]
    fn share_is_a_quarter_of_the_memory_with_room_for_two_requests() {
        assert_eq!(share_of(1000, 10), 250);
        assert_eq!(share_of(1000, 200), 400);
    }

    #[test]
    fn machine_has_memory() {
        assert!(request_bytes_max(1) > 1024 * 1024);
    }
}
