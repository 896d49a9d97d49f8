//! The ids of clusters, log directories and topics, and their text.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use uuid::Uuid;

/// 22 characters of URL-safe base64, as Kafka prints every uuid.
pub fn uuid_text(id: Uuid) -> String {
    URL_SAFE_NO_PAD.encode(id.as_bytes())
}

/// The inverse of [`uuid_text`].
pub fn parse_directory_id(text: &str) -> Option<Uuid> {
    // Java's decoder takes the padded form too.
    let bytes = URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()?;
    Uuid::from_slice(&bytes).ok()
}

/// The first 100 ids have special meanings (`DirectoryId.reserved`).
pub fn is_reserved_directory_id(id: Uuid) -> bool {
    id.as_u128() < 100
}

/// Draws an id that is not reserved and does not look like a command-line flag.
pub fn generate_directory_id(mut random: impl FnMut() -> u128) -> Uuid {
    loop {
        let id = uuid::Builder::from_random_bytes(random().to_be_bytes()).into_uuid();
        if !is_reserved_directory_id(id) && !uuid_text(id).starts_with('-') {
            return id;
        }
    }
}

/// A new id as text, as `kavka random-uuid` prints it.
pub fn random_uuid() -> String {
    uuid_text(generate_directory_id(kavka_io::random))
}
