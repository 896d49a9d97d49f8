//! What the incarnation id of a broker or a controller says about its process. Pure.
//!
//! Apache Kafka draws this id at random and only compares it. kavka begins it with a signature. The signature
//! says that the node takes part in kavka's comparison of the replicas' logs, which finds a leader for a
//! partition that has none (`docs/reference/broker/durability.md`). The id is stored with the registration by
//! any kind of controller, so a new controller can read the signature even of a node that is down.

use uuid::Uuid;

/// The last byte is the version of the rules by which logs are compared.
const SIGNATURE: [u8; 6] = *b"kavka\x01";

/// Returns the id for a process that compares logs. The signature takes 48 of the bits of `random`, and
/// `successor` takes one.
pub fn signed(random: Uuid) -> Uuid {
    let mut bytes = random.into_bytes();
    bytes[..SIGNATURE.len()].copy_from_slice(&SIGNATURE);
    // The lowest bit stays clear, so that `successor` can set it.
    Uuid::from_u128(u128::from_be_bytes(bytes) & !1)
}

/// False for Apache Kafka, which does not compare logs.
pub fn is_signed(incarnation: Uuid) -> bool {
    incarnation.as_bytes().starts_with(&SIGNATURE)
}

/// The id with which a process registers again when it has found that records are missing. The new
/// registration claims no clean shutdown.
pub fn successor(incarnation: Uuid) -> Uuid {
    Uuid::from_u128(incarnation.as_u128() | 1)
}

/// True if the process that began with the id `first` may have registered with `other`.
pub fn is_same_process(first: Uuid, other: Uuid) -> bool {
    first == other || (is_signed(first) && successor(first) == other)
}
