//! Maps a group id or a transactional id to its partition, exactly as every Apache Kafka broker does. Pure.

pub fn partition_for(key: &str, partition_count: i32) -> i32 {
    // i32::MIN has no absolute value; Kafka takes 0.
    java_hash_code(key).checked_abs().unwrap_or(0) % partition_count.max(1)
}

/// Java's `String.hashCode`.
pub(crate) fn java_hash_code(text: &str) -> i32 {
    kavka_config::java::java_order::java_hash(text).cast_signed()
}

#[cfg(test)]
mod partition_for_test {
    use super::*;

    #[test]
    fn hash_is_that_of_java() {
        assert_eq!(java_hash_code(""), 0);
        assert_eq!(java_hash_code("hello"), 99_162_322);
        assert_eq!(java_hash_code("polygenelubricants"), i32::MIN);
        // Java hashes the units of UTF-16, of which the emoji has two.
        assert_eq!(java_hash_code("é😀"), 0xe9 * 31 * 31 + 0xd83d * 31 + 0xde00);
    }

    #[test]
    fn key_whose_hash_has_no_absolute_value_goes_to_partition_0() {
        assert_eq!(partition_for("polygenelubricants", 50), 0);
        assert_eq!(partition_for("hello", 50), 22);
    }
}
