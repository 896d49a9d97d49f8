//! The order in which a `java.util.HashMap` iterates. It shows in Kafka's answers and tools when they list
//! several names or report the first of several errors. Pure.

/// Entries of the same bucket keep their order, as they do in Java.
pub fn sort_as_java_hash_map<T>(entries: &mut [T], name: impl Fn(&T) -> &str) {
    sort_by_hash(entries, DEFAULT_CAPACITY, |entry| java_hash(name(entry)));
}

/// `new HashMap<>()` begins with this many buckets.
pub const DEFAULT_CAPACITY: usize = 16;

/// Puts entries, given in the order of their insertion, into the order of `new HashMap<>(capacity)`.
pub fn sort_by_hash<T>(entries: &mut [T], capacity: usize, hash: impl Fn(&T) -> u32) {
    let count = entries.len();
    entries.sort_by_cached_key(|entry| bucket_of(hash(entry), count, capacity));
}

/// The place of a hash in a map of `count` entries that was made with `new HashMap<>(capacity)`.
pub fn bucket_of(hash: u32, count: usize, capacity: usize) -> usize {
    // A table is grown when it is more than three quarters full.
    let buckets = count
        .saturating_mul(4)
        .div_ceil(3)
        .max(capacity)
        .next_power_of_two();
    // `HashMap` mixes the upper half of a hash into the lower one, whose last bits choose the bucket.
    (hash ^ (hash >> 16)) as usize & (buckets - 1)
}

/// `String.hashCode`.
pub fn java_hash(text: &str) -> u32 {
    text.encode_utf16().fold(0_u32, |hash, unit| {
        hash.wrapping_mul(31).wrapping_add(u32::from(unit))
    })
}

#[cfg(test)]
mod java_order_test {
    use super::*;

    /// What Java 17 iterates.
    #[test]
    fn names_are_in_the_order_of_a_java_map() {
        let mut names = [
            "transaction.version",
            "eligible.leader.replicas.version",
            "metadata.version",
            "group.version",
            "share.version",
            "kraft.version",
            "streams.version",
        ];
        sort_as_java_hash_map(&mut names, |name| name);
        let expected = [
            "group.version",
            "kraft.version",
            "metadata.version",
            "share.version",
            "streams.version",
            "transaction.version",
            "eligible.leader.replicas.version",
        ];
        assert_eq!(names, expected);
        let mut names = ["log.dirs", "process.roles"];
        sort_as_java_hash_map(&mut names, |name| name);
        assert_eq!(names, ["process.roles", "log.dirs"]);
    }
}
