//! Any bytes as a PEM, JKS or PKCS12 store give an error, or entries that each have a certificate.
#![no_main]

use kavka_security::tls::store::{StoreAccess, parse};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let Some((flags, bytes)) = data.split_first() else {
        return;
    };
    let access = StoreAccess {
        is_pem: flags & 1 != 0,
        wants_keys: flags & 2 != 0,
        store_password: (flags & 4 != 0).then(|| "secret".to_owned()),
        key_password: (flags & 8 != 0).then(|| "secret".to_owned()),
    };
    for entry in parse(bytes, &access).unwrap_or_default() {
        assert!(!entry.chain.is_empty() && (access.wants_keys || entry.key.is_none()));
    }
});
