//! Reads the patterns, ids, assignments and configs on the command line of `topics`. Pure.
//!
//! The messages reach stdout, so they are those of Kafka's tool, even where they come from Java itself.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::alphabet::URL_SAFE;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use uuid::Uuid;

use kavka_concepts::topic_name;
use kavka_config::java::java_order::{DEFAULT_CAPACITY, java_hash, sort_as_java_hash_map, sort_by_hash};
use kavka_config::{ConfigDefinition, LogConfig};
use kavka_shell::java_style::{as_regex, joined, list, topic_pattern};
use kavka_shell::{ToolError, ToolResult, fail};

const TOPIC_ID_LENGTH_MAX: usize = 24;

/// Returns those of `names` that match as a whole. A comma separates alternatives.
pub(super) fn matching<'a>(pattern: &str, mut names: Vec<&'a str>) -> ToolResult<Vec<&'a str>> {
    let regex = topic_pattern(pattern)?;
    names.retain(|name| regex.is_match(name.as_bytes()));
    Ok(names)
}

/// Splits the text of `--topic` into its alternatives that are legal names, and a pattern of all others. A
/// comma or a bar within brackets belongs to a pattern.
pub(super) fn names_and_pattern(typed: &str) -> (Vec<String>, String) {
    let (regex, mut depth, mut is_escaped) = (as_regex(typed), 0_usize, false);
    let alternatives = regex.split(|letter| {
        let is_plain = !is_escaped;
        is_escaped = is_plain && letter == '\\';
        match letter {
            '(' | '[' if is_plain => depth += 1,
            ')' | ']' if is_plain => depth = depth.saturating_sub(1),
            _ => {}
        }
        is_plain && letter == '|' && depth == 0
    });
    // Dots alone are no legal name, but as a pattern they would match each name of that length.
    let is_name = |text: &String| topic_name::validate(text).is_ok() || text == "." || text == "..";
    let (names, patterns): (Vec<_>, Vec<_>) = alternatives.map(str::to_owned).partition(is_name);
    (names, patterns.join("|"))
}

/// Puts topics into the order of the hash map in which Java's admin client returns them. That order decides
/// which of several errors is reported, and not only how topics are shown.
pub(super) fn sort_as_admin_client<T>(topics: &mut [(String, T)]) {
    // Java's admin client copies its map of topics twice, and the first copy may have more buckets than the
    // second. Topics that share a bucket of the second copy keep their order from the first.
    let (first_capacity, second_capacity) = (topics.len() * 4 / 3 + 1, topics.len());
    for capacity in [first_capacity, second_capacity] {
        sort_by_hash(topics, capacity, |(name, _)| java_hash(name));
    }
}

/// Reads an id in Base64. Each check repeats one of Java's `Uuid.fromString` or of its decoder, with its
/// message.
pub(super) fn topic_id(text: &str) -> ToolResult<Uuid> {
    if text.chars().count() > TOPIC_ID_LENGTH_MAX {
        let prefix: String = text.chars().take(TOPIC_ID_LENGTH_MAX).collect();
        fail!("Input string with prefix `{prefix}` is too long to be decoded as a base64 UUID");
    }
    if text.len() == 1 {
        fail!("Input byte[] should at least have 2 bytes for base64 bytes");
    }
    let is_legal = |letter: &char| letter.is_ascii_alphanumeric() || "-_=".contains(*letter);
    if let Some(letter) = text.chars().find(|letter| !is_legal(letter)) {
        fail!("Illegal base64 character {:x}", u32::from(letter));
    }
    let as_in_java = GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent);
    let bytes = match GeneralPurpose::new(&URL_SAFE, as_in_java).decode(text) {
        Ok(bytes) => bytes,
        Err(_) if text.contains('=') => fail!("Input byte array has wrong 4-byte ending unit"),
        Err(_) => fail!("Last unit does not have enough valid bits"),
    };
    Uuid::from_slice(&bytes).map_err(|_| {
        ToolError::Failed(format!(
            "Input string `{text}` decoded as {} bytes, which is not equal to the expected 16 bytes of a \
             base64-encoded UUID",
            bytes.len()
        ))
    })
}

/// Reads `1:2,2:3` as the replicas of two partitions.
pub(super) fn assignment(text: &str) -> ToolResult<Vec<Vec<i32>>> {
    let mut partitions: Vec<Vec<i32>> = Vec::new();
    for part in text.trim_end_matches(',').split_terminator(',') {
        let id = |text: &str| {
            let invalid = |_| ToolError::Failed(format!("For input string: \"{text}\""));
            text.parse::<i32>().map_err(invalid)
        };
        let replicas = part.trim_end_matches(':').split(':').map(str::trim).map(id);
        let replicas = replicas.collect::<ToolResult<Vec<i32>>>()?;
        refuse_duplicates(&replicas)?;
        if partitions
            .first()
            .is_some_and(|first| first.len() != replicas.len())
        {
            let (index, replicas) = (partitions.len(), list(replicas));
            fail!("Partition {index} has different replication factor: {replicas}");
        }
        partitions.push(replicas);
    }
    Ok(partitions)
}

fn refuse_duplicates(replicas: &[i32]) -> ToolResult {
    let (mut seen, mut repeated) = (BTreeSet::new(), BTreeSet::new());
    for id in replicas {
        if !seen.insert(*id) {
            repeated.insert(*id);
        }
    }
    if repeated.is_empty() {
        return Ok(());
    }
    // The message has the ids in the order of Java's `HashSet`.
    let mut repeated = Vec::from_iter(repeated);
    sort_by_hash(&mut repeated, DEFAULT_CAPACITY, |id| id.cast_unsigned());
    let repeated = joined(repeated, ",");
    fail!("Partition replica lists may not contain duplicate entries: {repeated}")
}

/// Reads and checks the values of `--config`. Whether the cluster has a feature is left to the cluster.
pub(super) fn configs(arguments: &[String]) -> ToolResult<BTreeMap<String, String>> {
    let mut pairs = Vec::new();
    for argument in arguments {
        let mut parts: Vec<&str> = argument.split('=').map(str::trim).collect();
        // Java's `split` drops the empty parts at the end.
        while parts.pop_if(|part| part.is_empty()).is_some() {}
        let [key, value] = parts[..] else {
            fail!(
                "requirement failed: Invalid topic config: all configs to be added must be in the format \
                 \"key=val\"."
            );
        };
        pairs.push((key.to_owned(), value.to_owned()));
    }
    // Java's order decides which of several unknown keys is reported.
    sort_as_java_hash_map(&mut pairs, |(key, _)| key);
    if let Some((key, _)) = pairs
        .iter()
        .find(|(key, _)| ConfigDefinition::topic().get(key).is_none())
    {
        fail!("Unknown topic config name: {key}");
    }
    let configs = BTreeMap::from_iter(pairs);
    if let Some(error) = LogConfig::invalid_overrides(&configs).into_iter().next() {
        return Err(error.into());
    }
    let lag = |key: &str| configs.get(key)?.parse::<i64>().ok();
    if let (Some(min), Some(max)) = (lag("min.compaction.lag.ms"), lag("max.compaction.lag.ms"))
        && min > max
    {
        fail!("conflict topic config setting min.compaction.lag.ms ({min}) > max.compaction.lag.ms ({max})");
    }
    Ok(configs)
}

#[cfg(test)]
mod arguments_test {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_pattern_matches_whole_names() {
        let names = vec!["a-b", "a.b", "a.bc", "c"];
        assert_eq!(matching("a.b", names.clone()).unwrap(), ["a-b", "a.b"]);
        assert_eq!(matching("'a\\.b, c'", names.clone()).unwrap(), ["a.b", "c"]);
        assert!(matching("", names).unwrap().is_empty());
    }

    #[test]
    fn a_legal_name_is_no_pattern() {
        for (typed, names, pattern) in [
            ("a.b", &["a.b"][..], ""),
            ("'a.b, tmp-.*|c'", &["a.b", "c"], "tmp-.*"),
            ("x(a|b.c|d),e", &["e"], "x(a|b.c|d)"),
            ("[a,b,c]x|\\(|d", &["d"], "[a|b|c]x|\\("),
            ("..", &[".."], ""),
            ("", &[], ""),
        ] {
            let split = names_and_pattern(typed);
            assert!(split.0 == names && split.1 == pattern, "{typed}: {split:?}");
        }
    }

    #[test]
    fn a_feature_that_kavka_lacks_is_left_to_the_cluster() {
        let read = configs(&["remote.storage.enable = true".to_owned()]).unwrap();
        assert_eq!(read["remote.storage.enable"], "true");
    }

    proptest! {
        #[test]
        fn an_assignment_is_read_as_it_is_written(first_ids in prop::collection::vec(0..1000, 0..20)) {
            let partitions: Vec<Vec<i32>> = first_ids.iter().map(|id| vec![*id, id + 1]).collect();
            let text = joined(partitions.iter().map(|replicas| joined(replicas, " : ")), ",");
            prop_assert_eq!(assignment(&text).unwrap(), partitions);
        }

        #[test]
        fn no_text_causes_a_panic(text in "[0-9a-c:,= (\\\\ä-]{0,30}|.{0,30}") {
            let _ = (assignment(&text), topic_id(&text), matching(&text, vec!["a"]), configs(&[text]));
        }
    }
}
