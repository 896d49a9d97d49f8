//! The files that keytool and openssl write are tested in `compat-tests/security/access-control/stores.py`.

use super::*;
use crate::tls::test_certificates::{as_authority, issue};
use kavka_config::{KafkaConfig, ListenerSettings};

fn access(is_pem: bool) -> StoreAccess {
    StoreAccess {
        is_pem,
        wants_keys: true,
        store_password: None,
        key_password: None,
    }
}

#[test]
fn pem_is_read_whatever_became_of_its_line_ends() {
    let identity = issue("node", None, |_| {});
    let text = format!(
        "Bag Attributes\n{}{}",
        identity.certificate.pem(),
        identity.key.serialize_pem()
    );
    for line_end in ["\n", "\r\n", " ", "", "\\n"] {
        let entries = parse(text.replace('\n', line_end).as_bytes(), &access(true)).unwrap();
        private_key::certify(entries[0].key.as_ref().unwrap(), &entries[0].chain).unwrap();
    }
    assert_eq!(
        parse(text.as_bytes(), &access(false)).err(),
        Some(StoreError::IsPem)
    );
    assert_eq!(
        parse(&text.as_bytes()[..text.len() - 40], &access(true)).err(),
        Some(StoreError::Damaged)
    );
}

#[test]
fn key_of_another_certificate_is_refused() {
    let [one, other] = ["one", "other"].map(|name| issue(name, None, |_| {}));
    let certified = private_key::certify(&one.key.serialize_der(), &[other.certificate.der().to_vec()]);
    assert_eq!(certified.err(), Some(StoreError::KeyMismatch));
}

#[test]
fn damaged_jks_causes_no_panic_and_a_short_one_is_refused() {
    let certificate = issue("root", None, |_| {}).certificate.der().to_vec();
    let size = (certificate.len() as u32).to_be_bytes();
    let head = b"\0\0\0\x02\0\0\0\x01\0\0\0\x02\0\x02ca\0\0\0\0\0\0\0\0\0\x05X.509";
    let file = [&jks::MAGIC[..], head, &size, &certificate, &[0; 20]].concat();
    assert_eq!(parse(&file, &access(false)).unwrap()[0].chain, [certificate]);
    let mut random = fastrand::Rng::with_seed(1);
    for position in 0..file.len() {
        assert!(parse(&file[..position], &access(false)).is_err());
        let mut changed = file.clone();
        changed[position] = random.u8(..);
        let _ = parse(&changed, &access(false));
    }
}

#[test]
fn empty_trust_store_setting_does_not_stand_for_the_authorities_of_the_system() {
    for key in ["ssl.truststore.location", "ssl.truststore.certificates"] {
        let config = KafkaConfig::development_with(&[(key, "")]).unwrap();
        let error = StoreSettings::new(&ListenerSettings::new(&config, "SSL")).err();
        assert!(error.unwrap().to_string().contains(&format!("{key} is empty")));
    }
}

#[test]
fn pem_takes_a_trusted_certificate_and_skips_one_that_is_commented_out() {
    use base64::Engine;
    let [old, new] = ["old", "new"].map(|name| issue(name, None, as_authority).certificate);
    let with_uses = [new.der(), &[0x30, 0][..]].concat();
    let with_uses = base64::engine::general_purpose::STANDARD.encode(with_uses);
    let comment: String = old.pem().lines().map(|line| format!("# {line}\n")).collect();
    let text = format!(
        "{comment}-----BEGIN TRUSTED CERTIFICATE-----\n{with_uses}\n-----END TRUSTED CERTIFICATE-----\n"
    );
    let entries = parse(text.as_bytes(), &access(true)).unwrap();
    let chains: Vec<_> = entries.into_iter().map(|entry| entry.chain).collect();
    assert_eq!(chains, [[new.der().to_vec()]]);
    assert_eq!(
        parse(comment.as_bytes(), &access(true)).err(),
        Some(StoreError::NoCertificate)
    );
}

#[test]
fn pkcs12_chain_takes_the_issuer_with_the_right_key() {
    let root = issue("root", None, as_authority);
    let [old, new] = ["middle"; 2].map(|name| issue(name, Some(&root), as_authority));
    let leaf = issue("node", Some(&new), |params| {
        params.use_authority_key_identifier_extension = true;
    });
    let [root, old, new, leaf] = [root, old, new, leaf].map(|identity| identity.certificate.der().to_vec());
    let chain = super::pkcs12::chain_of(&leaf, &[&leaf[..], &old[..], &new[..], &root[..]]);
    assert_eq!(chain, [leaf, new, root]);
}
