//! The generator with which `build.rs` turns schemas into Rust. The library has only its parser.

pub mod schema;
pub mod tables;
pub mod types;

/// The kafka-protocol crate lacks some of Kafka 4.4's versions of these RPCs. They are generated in all
/// versions, so that no message has two types. A test compares the other RPCs with the schema.
pub const GENERATED_RPCS: &[&str] = &[
    "ListOffsets",
    "OffsetCommit",
    "OffsetFetch",
    "ApiVersions",
    "InitProducerId",
    "WriteTxnMarkers",
    "TxnOffsetCommit",
    "DescribeLogDirs",
    "DeleteGroups",
    "BrokerHeartbeat",
    "ShareFetch",
    "ShareAcknowledge",
    "AddRaftVoter",
    "WriteShareGroupState",
    "ReadShareGroupStateSummary",
    "StreamsGroupHeartbeat",
    "StreamsGroupDescribe",
    "DescribeShareGroupOffsets",
    "StreamsGroupTopologyDescriptionUpdate",
    "UnregisterController",
];

/// Turns `TopicData` into `topic_data`, and spells irregular names as the kafka-protocol crate does.
pub fn snake(name: &str) -> String {
    let mut out = String::new();
    let chars: Vec<char> = name.chars().collect();
    for (index, &letter) in chars.iter().enumerate() {
        if index > 0 && starts_word(chars[index - 1], letter, chars.get(index + 1).copied()) {
            out.push('_');
        }
        out.extend(letter.to_lowercase());
    }
    match out.as_str() {
        "type" => "_type".into(),
        "match" => "_match".into(),
        _ => out,
    }
}

/// A word begins at a capital after a non-capital (`Topic|Data`), at the last capital of a run before a small
/// letter (`K|Raft`), and at a digit after a small letter (`Crc|32`).
fn starts_word(previous: char, letter: char, next: Option<char>) -> bool {
    if letter.is_uppercase() {
        !previous.is_uppercase() || next.is_some_and(char::is_lowercase)
    } else {
        letter.is_ascii_digit() && previous.is_lowercase()
    }
}

/// Makes the name of a static, such as `SHARE_FETCH_REQUEST`.
pub fn screaming(name: &str) -> String {
    snake(name).trim_start_matches('_').to_uppercase()
}
