//! Signs a URL with Amazon's Signature Version 4. Pure.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use aws_lc_rs::{digest, hmac};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::credentials::Credentials;

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const VALID_SECONDS: &str = "900";
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// A GET of the path `/`.
pub(crate) struct Call<'a> {
    pub service: &'a str,
    pub region: &'a str,
    pub host: &'a str,
    pub parameters: &'a [(&'a str, &'a str)],
}

impl Call<'_> {
    /// Whoever has the result can make the call, so it is a secret.
    pub fn signed_query(&self, credentials: &Credentials, now_ms: i64) -> String {
        let now = UNIX_EPOCH + Duration::from_millis(now_ms.unsigned_abs());
        let time = humantime::format_rfc3339_seconds(now)
            .to_string()
            .replace(['-', ':'], "");
        let day = time.split('T').next().unwrap_or_default();
        let scope = format!("{day}/{}/{}/aws4_request", self.region, self.service);
        let signer = format!("{}/{scope}", credentials.key_id);
        let mut sorted = BTreeMap::new();
        sorted.extend(self.parameters.iter().copied());
        sorted.extend([
            ("X-Amz-Algorithm", ALGORITHM),
            ("X-Amz-Credential", signer.as_str()),
            ("X-Amz-Date", time.as_str()),
            ("X-Amz-Expires", VALID_SECONDS),
            ("X-Amz-SignedHeaders", "host"),
        ]);
        sorted.extend(
            credentials
                .token
                .as_deref()
                .map(|token| ("X-Amz-Security-Token", token)),
        );
        let pairs = sorted
            .iter()
            .map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, ESCAPED)));
        let query = pairs.collect::<Vec<_>>().join("&");
        let request = format!("GET\n/\n{query}\nhost:{}\n\nhost\n{}", self.host, hash(""));
        let statement = format!("{ALGORITHM}\n{time}\n{scope}\n{}", hash(&request));
        // Each part of the scope derives the next key, and the last key signs the statement.
        let mut key = format!("AWS4{}", credentials.secret).into_bytes();
        for part in scope.split('/').chain([statement.as_str()]) {
            key = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes())
                .as_ref()
                .to_vec();
        }
        format!("{query}&X-Amz-Signature={}", hex(&key))
    }
}

fn hash(text: &str) -> String {
    hex(digest::digest(&digest::SHA256, text.as_bytes()).as_ref())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
