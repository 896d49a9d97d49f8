//! Reads Java's own key store format. Pure.
//!
//! ```text
//! file          magic  version  count  entry...  SHA-1(password, a fixed phrase, all before)
//! entry         1  alias  date  protected key  count  certificate...     or     2  alias  date  certificate
//! protected key an EncryptedPrivateKeyInfo of:  salt(20)  key XOR a chain of SHA-1  SHA-1(password, key)
//! ```

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN, digest};
use bytes::Buf;

use super::{StoreAccess, StoreEntry, StoreError, der};

pub(super) const MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
const INTEGRITY_PHRASE: &[u8] = b"Mighty Aphrodite";
const KEY_ENTRY: u32 = 1;
const CERTIFICATE_ENTRY: u32 = 2;

pub(super) fn parse(bytes: &[u8], access: &StoreAccess) -> Result<Vec<StoreEntry>, StoreError> {
    let mut rest = bytes;
    let mut entries = read_entries(&mut rest).ok_or(StoreError::Damaged)?;
    let checksum = rest.get(..SHA1_OUTPUT_LEN).ok_or(StoreError::Damaged)?;
    let before_checksum = &bytes[..bytes.len() - rest.len()];
    // The checksum depends on the store's password, so it cannot be checked without one.
    if let Some(password) = &access.store_password
        && hash(password, &[INTEGRITY_PHRASE, before_checksum]) != checksum
    {
        return Err(StoreError::WrongStorePassword);
    }
    let password = access
        .key_password
        .as_deref()
        .or(access.store_password.as_deref())
        .unwrap_or_default();
    for entry in &mut entries {
        // A key that is not wanted is dropped without being decrypted.
        let protected = entry.key.take();
        if access.wants_keys
            && let Some(protected) = protected
        {
            entry.key = Some(recover_key(&protected, password).ok_or(StoreError::WrongKeyPassword)?);
        }
    }
    Ok(entries)
}

/// Advances `rest` to the checksum. The keys of the entries are still protected.
fn read_entries(rest: &mut &[u8]) -> Option<Vec<StoreEntry>> {
    rest.split_off(..MAGIC.len())?;
    let version = rest
        .try_get_u32()
        .ok()
        .filter(|version| (1..=2).contains(version))?;
    let mut entries = Vec::new();
    for _ in 0..rest.try_get_u32().ok()? {
        let entry_type = rest.try_get_u32().ok()?;
        let alias = String::from_utf8_lossy(read_sized(rest, 2)?).into_owned();
        let _created_ms = rest.try_get_i64().ok()?;
        let (key, certificate_count) = match entry_type {
            KEY_ENTRY => (Some(read_sized(rest, 4)?.to_vec()), rest.try_get_u32().ok()?),
            CERTIFICATE_ENTRY => (None, 1),
            _ => return None,
        };
        let mut chain = Vec::new();
        for _ in 0..certificate_count {
            if version == 2 {
                let _certificate_type = read_sized(rest, 2)?;
            }
            chain.push(read_sized(rest, 4)?.to_vec());
        }
        entries.push(StoreEntry { alias, chain, key });
    }
    Some(entries)
}

/// Reads a length of `size_bytes` bytes, and then as many bytes as that says.
fn read_sized<'a>(rest: &mut &'a [u8], size_bytes: usize) -> Option<&'a [u8]> {
    let size = usize::try_from(rest.try_get_uint(size_bytes).ok()?).ok()?;
    rest.split_off(..size)
}

fn hash(password: &str, parts: &[&[u8]]) -> Vec<u8> {
    let input: Vec<u8> = password
        .encode_utf16()
        .flat_map(u16::to_be_bytes)
        .chain(parts.concat())
        .collect();
    digest(&SHA1_FOR_LEGACY_USE_ONLY, &input).as_ref().to_vec()
}

/// Decrypts a key by XOR with a chain of hashes: the first is SHA-1(password, salt), and each further one is
/// SHA-1(password, the hash before). Returns `None` if the password is wrong.
fn recover_key(protected: &[u8], password: &str) -> Option<Vec<u8>> {
    let [_algorithm, data] = der::fields(protected)?;
    let (salt, rest) = data.content.split_first_chunk::<SHA1_OUTPUT_LEN>()?;
    let (encrypted, checksum) = rest.split_last_chunk::<SHA1_OUTPUT_LEN>()?;
    let (mut key, mut pad) = (Vec::new(), salt.to_vec());
    for block in encrypted.chunks(SHA1_OUTPUT_LEN) {
        pad = hash(password, &[&pad]);
        key.extend(block.iter().zip(&pad).map(|(byte, pad)| byte ^ pad));
    }
    (hash(password, &[&key]) == checksum).then_some(key)
}
