//! What Apache Kafka does with such properties is compared in
//! `compat-tests/security/access-control/stores.py`.

use rustls::NamedGroup;

use super::*;
use crate::tls::handshake::rehearse;
use crate::tls::options::TlsOptions;
use crate::tls::store::{StoreSettings, Stores};
use crate::tls::test_certificates::issue;
use kavka_config::{KafkaConfig, ListenerSettings};

const TLS: &str = "jdk.tls.disabledAlgorithms";
const CERT_PATH: &str = "jdk.certpath.disabledAlgorithms";

type Pairs<'a> = &'a [(&'a str, &'a str)];

/// Each pair is both a system property and a security property.
pub(in crate::tls) fn guards(properties: Pairs<'_>) -> Result<JvmGuards, ConfigError> {
    let find = |name: &str| {
        let found = properties.iter().find(|(key, _)| *key == name);
        found.map(|(_, value)| value.to_string())
    };
    JvmGuards::new(
        &|name| Some(("EXTRA_ARGS", find(name)?)),
        &|name| Ok(find(name)),
        0,
    )
}

fn options(settings: Pairs<'_>, properties: Pairs<'_>) -> Result<TlsOptions, ConfigError> {
    let config = KafkaConfig::development_with(settings).unwrap();
    TlsOptions::with_guards(
        &ListenerSettings::new(&config, "SSL"),
        false,
        Arc::new(guards(properties)?),
    )
}

/// Returns the numbers of suites that the server and the client have.
fn suite_counts(options: &TlsOptions) -> [usize; 2] {
    let stores = Stores::trusting_nobody();
    let (server, client) = (
        options.server_config(&stores).unwrap(),
        options.client_config(&stores).unwrap(),
    );
    [server.crypto_provider(), client.crypto_provider()].map(|provider| provider.cipher_suites.len())
}

#[test]
fn lines_of_the_jdk_forbid_nothing_that_kavka_uses() {
    let properties = [
        (
            CERT_PATH,
            "MD2, MD5, SHA1 jdkCA & usage TLSServer, RSA keySize < 1024, DSA keySize < 1024, \
             EC keySize < 224, SHA1 usage SignedJAR & denyAfter 2019-01-01, include jdk.disabled.namedCurves",
        ),
        (
            TLS,
            "SSLv3, TLSv1, TLSv1.1, DTLSv1.0, RC4, DES, MD5withRSA, DH keySize < 1024, EC keySize < 224, \
             3DES_EDE_CBC, anon, NULL, ECDH, TLS_RSA_*, rsa_pkcs1_sha1 usage HandshakeSignature",
        ),
        ("jdk.disabled.namedCurves", "secp112r1, X9.62 c2tnb191v1"),
        (
            KEY_LIMITS,
            "AES/GCM/NoPadding KeyUpdate 2^37, ChaCha20-Poly1305 KeyUpdate 2^37",
        ),
        (DISTRUST_POLICIES, "SYMANTEC_TLS,ENTRUST_TLS"),
    ];
    assert!(options(&[], &properties).unwrap().warnings[0].contains(DISTRUST_POLICIES));
    assert_eq!(suite_counts(&options(&[], &properties).unwrap()), [9, 9]);
    let guards = guards(&properties).unwrap();
    assert_eq!(guards.groups.len(), key_exchange::groups().len());
    assert_eq!(guards.server.schemes.len(), SCHEMES.len() - 1);
    let sha1 = SignatureMethod::RsaPkcs1(HashFunction::Sha1);
    assert_eq!(
        guards
            .server
            .against_certificate_signature(sha1, &guards.disabled),
        None
    );
}

#[test]
fn suites_are_forbidden_by_protocol_name_part_and_pattern() {
    for (list, entry, left) in [
        (TLS, "TLSv1.2", 3),
        (CERT_PATH, "tlsv1.3", 6),
        (TLS, "\"TLS_AES_128_GCM_SHA256, ECDHE_RSA\"", 5),
        (TLS, "AES_128_GCM", 6),
        (CERT_PATH, "AES_128_GCM", 9),
        (TLS, "ChaCha20-Poly1305", 6),
        (TLS, "SHA-384", 6),
        (TLS, "TLS_*_RSA_*_GCM_*", 7),
    ] {
        assert_eq!(
            suite_counts(&options(&[], &[(list, entry)]).unwrap()),
            [left; 2],
            "{entry}"
        );
    }
}

#[test]
fn lists_of_one_side_are_defaults_for_kafka_and_always_hold_for_https() {
    let lists = [
        ("jdk.tls.server.cipherSuites", "TLS_AES_128_GCM_SHA256"),
        ("jdk.tls.client.protocols", "TLSv1.3"),
    ];
    let counts = |settings: Pairs<'_>| suite_counts(&options(settings, &lists).unwrap());
    assert_eq!(counts(&[]), [1, 9]);
    assert_eq!(
        counts(&[("ssl.enabled.protocols", ""), ("ssl.protocol", "TLS")]),
        [1, 3]
    );
    assert_eq!(counts(&[("ssl.cipher.suites", "TLS_AES_256_GCM_SHA384")]), [1, 1]);
    let of_https = |lists: Pairs<'_>| suite_counts(&options(&[], lists).unwrap().for_https().unwrap())[1];
    assert_eq!(
        (of_https(&lists), of_https(&[("https.protocols", "TLSv1.2")])),
        (3, 6)
    );
}

#[test]
fn groups_follow_the_list_and_the_forbidden_curves() {
    let names = |properties: Pairs<'_>| {
        Vec::from_iter(
            guards(properties)
                .unwrap()
                .groups
                .iter()
                .map(|group| group.name()),
        )
    };
    let listed = [("jdk.tls.namedGroups", "\"secp521r1, ffdhe2048,X25519\"")];
    assert_eq!(names(&listed), [NamedGroup::secp521r1, NamedGroup::X25519]);
    let forbidden = [
        (TLS, "EC keySize > 256, include jdk.disabled.namedCurves"),
        ("jdk.disabled.namedCurves", "x25519"),
    ];
    assert_eq!(
        names(&forbidden),
        [NamedGroup::secp256r1, NamedGroup::secp256r1MLKEM768]
    );
}

#[test]
fn guards_hold_in_the_handshakes_of_both_sides() {
    let identity = issue("node", None, |_| {});
    let (key, certificate) = (identity.key.serialize_pem(), identity.certificate.pem());
    for protocol in ["TLSv1.2", "TLSv1.3"] {
        let settings = [
            ("ssl.keystore.type", "PEM"),
            ("ssl.keystore.key", &key),
            ("ssl.keystore.certificate.chain", &certificate),
            ("ssl.truststore.type", "PEM"),
            ("ssl.truststore.certificates", &certificate),
            ("ssl.endpoint.identification.algorithm", ""),
            ("ssl.enabled.protocols", protocol),
        ];
        let config = KafkaConfig::development_with(&settings).unwrap();
        let stores = StoreSettings::new(&ListenerSettings::new(&config, "SSL"))
            .unwrap()
            .load(true)
            .unwrap();
        let connects = |of_client: Pairs<'_>, of_server: Pairs<'_>| {
            let client = options(&settings, of_client)
                .unwrap()
                .client_config(&stores)
                .unwrap();
            rehearse(
                client,
                options(&settings, of_server)
                    .unwrap()
                    .server_config(&stores)
                    .unwrap(),
            )
            .is_ok()
        };
        let p521 = [("jdk.tls.namedGroups", "secp521r1")];
        assert!(connects(&p521, &[]) && connects(&[], &p521));
        assert!(!connects(&p521, &[(TLS, "secp521r1")]));
        let no_ecdsa = [(TLS, "SHA256withECDSA usage HandshakeSignature")];
        assert!(!connects(&no_ecdsa, &[]) && !connects(&[], &no_ecdsa));
        let of_server = [("jdk.tls.server.SignatureSchemes", "ed25519")];
        assert!(connects(&of_server, &[]) && !connects(&[], &of_server));
    }
}

#[test]
fn guard_that_cannot_hold_stops_the_start_with_its_name() {
    for (name, value) in [
        ("com.sun.net.ssl.checkRevocation", "TRUE"),
        ("com.sun.net.ssl.enableECC", "false"),
        ("org.bouncycastle.fips.approved_only", "true"),
        ("security.provider.1", "a.BouncyCastleFipsProvider"),
        ("jdk.tls.maxHandshakeMessageSize", "4096"),
        ("jdk.tls.maxCertificateChainLength", "0x2"),
        ("jdk.tls.namedGroups", "ffdhe3072"),
        ("jdk.tls.server.SignatureSchemes", "ed448"),
        ("jdk.tls.client.cipherSuites", "TLS_RSA_WITH_AES_128_CBC_SHA"),
        (TLS, "TLS_*"),
        (TLS, "include other.property"),
        (CERT_PATH, "RSA keySize<3072"),
        (CERT_PATH, "SHA1 denyAfter 2019-13-01"),
        (KEY_LIMITS, "AES/GCM/NoPadding KeyUpdate 2^30"),
        (KEY_LIMITS, "AES/GCM/NoPadding KeyUpdate 1000000"),
        (KEY_LIMITS, "AES/GCM/NoPadding 2^40"),
    ] {
        let message = options(&[], &[(name, value)]).unwrap_err().to_string();
        assert!(message.contains(name) && message.contains(value), "{message}");
        assert_eq!(
            message.contains("EXTRA_ARGS"),
            ![TLS, CERT_PATH, KEY_LIMITS, "security.provider.1"].contains(&name),
            "{message}"
        );
    }
}

#[test]
fn any_list_is_read_without_a_panic() {
    let words = [
        "RSA",
        "TLS_",
        "*",
        " ",
        " ",
        ",",
        "&",
        "\"",
        "keySize",
        "<",
        "!=",
        "2048",
        "-",
        "denyAfter",
        "9999-12-31",
        "usage",
        "jdkCA",
        "é",
        "NIST",
    ];
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..3000 {
        let list: String = (0..random.usize(..12))
            .map(|_| words[random.usize(..words.len())])
            .collect();
        if let Ok(disabled) = DisabledAlgorithms::new(&|_| Ok(Some(list.clone()))) {
            disabled.against_suite("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256");
        }
    }
}
