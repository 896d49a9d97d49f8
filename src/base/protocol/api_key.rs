//! The API keys of Kafka 4.4 with their stable versions. `api/table.rs` says which of them kavka serves.

use std::ops::RangeInclusive;

#[derive(Debug, Clone, Copy)]
pub struct ApiKeyInfo {
    pub key: ApiKey,
    pub name: &'static str,
    pub min_version: i16,
    pub max_version: i16,
    /// `i16::MAX` if no version is flexible.
    pub first_flexible_version: i16,
    pub on_broker: bool,
    pub on_controller: bool,
    /// A broker passes the request on to the active controller.
    pub forwardable: bool,
}

// This defines `enum ApiKey` and `static TABLE`, which has the `ApiKeyInfo` of each key in ascending order.
include!(concat!(env!("OUT_DIR"), "/api_keys.rs"));

/// The index in `TABLE` of each code. An unused code has `u8::MAX`, which lies beyond the table.
static ROW_OF_CODE: [u8; 128] = {
    let (mut rows, mut row) = ([u8::MAX; 128], 0);
    while row < TABLE.len() {
        rows[TABLE[row].key as usize] = row as u8;
        row += 1;
    }
    rows
};

impl ApiKey {
    /// All keys in ascending order.
    pub fn all() -> impl Iterator<Item = ApiKey> {
        TABLE.iter().map(|info| info.key)
    }

    pub fn from_code(code: i16) -> Option<ApiKey> {
        let row = ROW_OF_CODE.get(usize::try_from(code).ok()?)?;
        TABLE.get(usize::from(*row)).map(|info| info.key)
    }

    pub fn code(self) -> i16 {
        self as i16
    }

    pub fn info(self) -> &'static ApiKeyInfo {
        // The variants and the rows are generated from the same list.
        &TABLE[usize::from(ROW_OF_CODE[self as usize])]
    }

    pub fn name(self) -> &'static str {
        self.info().name
    }

    pub fn valid_versions(self) -> RangeInclusive<i16> {
        self.info().min_version..=self.info().max_version
    }

    pub fn is_flexible(self, version: i16) -> bool {
        version >= self.info().first_flexible_version
    }

    pub fn request_header_version(self, version: i16) -> i16 {
        if self.is_flexible(version) { 2 } else { 1 }
    }

    /// An ApiVersions response never has a flexible header (KIP-511).
    pub fn response_header_version(self, version: i16) -> i16 {
        i16::from(self != ApiKey::ApiVersions && self.is_flexible(version))
    }

    pub fn is_forwardable(self) -> bool {
        self.info().forwardable
    }
}
