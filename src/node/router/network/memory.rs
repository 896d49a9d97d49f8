//! Derives the limit on request memory, because `queued.max.request.bytes` sets none by default.

use kavka_io::memory::usable_bytes;

/// A quarter of the memory that the process may use. If two of the largest requests need more, it is up to a
/// half, because the node needs the rest to go on.
pub(crate) fn request_bytes_max(largest_request: usize) -> usize {
    share_of(usable_bytes(), largest_request)
}

fn share_of(usable: u64, largest_request: usize) -> usize {
    let usable = usize::try_from(usable).unwrap_or(usize::MAX);
    largest_request.saturating_mul(2).clamp(usable / 4, usable / 2)
}

#[cfg(test)]
mod memory_test {
    use super::*;

    #[test]
    fn share_is_a_quarter_of_the_memory_or_up_to_a_half_for_two_requests() {
        assert_eq!(share_of(1000, 10), 250);
        assert_eq!(share_of(1000, 200), 400);
        assert_eq!(share_of(256 << 20, 100 << 20), 128 << 20);
    }

    #[test]
    fn machine_has_memory() {
        assert!(request_bytes_max(1) > 1024 * 1024);
    }
}
