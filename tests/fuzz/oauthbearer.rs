//! The first message of OAUTHBEARER, a JWT and a JWKS: nothing panics, and a parsed token can be sent again.
#![no_main]

use kavka_security::sasl::oauthbearer::jwks::Jwks;
use kavka_security::sasl::oauthbearer::jwt::{self, Jwt};
use kavka_security::sasl::oauthbearer::message::{self, FirstMessage};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    if let Some(first) = FirstMessage::parse(data) {
        let encoded = message::encode(first.token, &[]);
        assert_eq!(
            FirstMessage::parse(&encoded).map(|again| again.token),
            Some(first.token)
        );
    }
    let text = String::from_utf8_lossy(data);
    let _ = Jwt::parse(&text);
    // The fuzzer cannot see through Base64, so it writes a JWKS and the parts of a token as lines.
    let mut lines = text.splitn(4, '\n');
    let keys = lines.next().and_then(Jwks::parse);
    let token = lines.map(jwt::encode).collect::<Vec<_>>().join(".");
    if let (Some(keys), Ok(token)) = (keys, Jwt::parse(&token)) {
        let _ = keys.verify(&token);
    }
});
