use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DnType, DnValue, ExtendedKeyUsagePurpose,
    GeneralSubtree, IsCa, KeyUsagePurpose, NameConstraints, date_time_ymd,
};

use super::CertificateFault::*;
use super::*;
use crate::tls::distinguished_name::may_be_within;
use crate::tls::jvm_guards::jvm_guards_test::guards;
use crate::tls::test_certificates::{TestIdentity, as_authority, issue};

const NOW_SECONDS: i64 = 1_800_000_000;

fn fault(trusted: &TestIdentity, chain: &[&TestIdentity]) -> Option<CertificateFault> {
    fault_with(trusted, chain, None, &[])
}

/// With a host, the peer is a server. The trusted certificate counts as public if it is named so.
fn fault_with(
    trusted: &TestIdentity,
    chain: &[&TestIdentity],
    host: Option<&str>,
    properties: &[(&str, &str)],
) -> Option<CertificateFault> {
    let chain: Vec<_> = chain
        .iter()
        .map(|identity| identity.certificate.der().clone())
        .collect();
    let anchors = TrustAnchors::new([trusted.certificate.der().to_vec()]);
    let is_public = anchors
        .certificates()
        .any(|anchor| rfc2253(anchor.subject()) == "CN=public");
    let demands = TrustDemands {
        role: host.map_or(PeerRole::Client, |_| PeerRole::Server),
        host,
        now_seconds: NOW_SECONDS,
        guards: &guards(properties).unwrap(),
        public_anchors: is_public.then_some(&anchors),
    };
    let verdict = anchors.verify(&parse(&chain[0]).unwrap(), &chain[1..], &demands);
    verdict.err().map(|error| error.fault)
}

fn constrained(
    root: &TestIdentity,
    permitted: Vec<GeneralSubtree>,
    excluded: Vec<GeneralSubtree>,
) -> TestIdentity {
    issue("middle", Some(root), |params| {
        as_authority(params);
        params.name_constraints = Some(NameConstraints {
            permitted_subtrees: permitted,
            excluded_subtrees: excluded,
        });
    })
}

/// Returns the text in each type of string that can hold it.
fn encodings(text: &str) -> Vec<DnValue> {
    let values = [
        Some(DnValue::Utf8String(text.to_owned())),
        text.try_into().ok().map(DnValue::PrintableString),
        text.try_into().ok().map(DnValue::TeletexString),
        text.try_into().ok().map(DnValue::Ia5String),
        text.try_into().ok().map(DnValue::BmpString),
        text.try_into().ok().map(DnValue::UniversalString),
    ];
    values.into_iter().flatten().collect()
}

fn named(value: DnValue, issuer: &TestIdentity) -> TestIdentity {
    issue("", Some(issuer), |params| {
        params.distinguished_name.push(DnType::CommonName, value)
    })
}

#[test]
fn common_name_is_constrained_in_every_type_of_string_if_it_looks_like_a_host() {
    let root = issue("root", None, as_authority);
    let network = GeneralSubtree::IpAddress("10.0.0.0/8".parse().unwrap());
    let middle = constrained(
        &root,
        vec![GeneralSubtree::DnsName("a.test".into()), network],
        vec![],
    );
    let inside = [
        "x.a.test",
        "svc_orders",
        "two words",
        "-x",
        "10.1",
        "010.0.0.1",
        "::ffff:10.0.0.1",
        "7",
    ];
    let outside = [
        "x.b.test",
        "orders",
        "11.1",
        "11.0.0.1",
        "::1",
        "10.0.0.256",
        "4294967296",
    ];
    for name in inside.into_iter().chain(outside) {
        for value in encodings(name) {
            let seen = fault(&root, &[&named(value.clone(), &middle), &middle]);
            assert_eq!(
                seen,
                outside.contains(&name).then_some(Constrained),
                "{name} {value:?}"
            );
        }
    }
    let beside_dns_name = issue("11.0.0.1", Some(&middle), |params| {
        params.subject_alt_names = vec![rcgen::SanType::DnsName("x.a.test".try_into().unwrap())];
    });
    assert_eq!(fault(&root, &[&beside_dns_name, &middle]), Some(Constrained));
    for (name, host, expected) in [
        ("x.a.test", "x.a.test", None),
        ("*.a.test", "x.a.test", None),
        ("*.b.test", "x.b.test", Some(Constrained)),
        ("x_1.b.test", "x_1.b.test", Some(Constrained)),
    ] {
        for value in encodings(name) {
            assert_eq!(
                fault_with(&root, &[&named(value, &middle), &middle], Some(host), &[]),
                expected,
                "{name}"
            );
        }
    }
}

#[test]
fn excluded_name_cannot_be_written_in_another_way() {
    let root = issue("root", None, as_authority);
    let mut base = rcgen::DistinguishedName::new();
    base.push(DnType::CommonName, "Team Ä1");
    let middle = constrained(&root, vec![], vec![GeneralSubtree::DirectoryName(base)]);
    let excluded = [
        "Team Ä1",
        " team  ä1 ",
        "Team Ä1\t",
        "Team A\u{308}1",
        "\u{ff34}eam Ä1",
    ];
    for name in excluded
        .into_iter()
        .chain(["Team Ä2", "Team Ä", "Müller", "Ärzte"])
    {
        for value in encodings(name) {
            let seen = fault(&root, &[&named(value.clone(), &middle), &middle]);
            assert_eq!(
                seen,
                excluded.contains(&name).then_some(Constrained),
                "{name} {value:?}"
            );
        }
    }
}

#[test]
fn excluded_name_of_any_script_excludes_only_itself() {
    let root = issue("root", None, as_authority);
    for (excluded, decomposed, other) in [
        ("가", "\u{1100}\u{1161}", "나"),
        ("ガ", "\u{ff76}\u{ff9e}", "サ"),
        ("لا", "\u{fefb}", "من"),
    ] {
        let mut base = rcgen::DistinguishedName::new();
        base.push(DnType::CommonName, excluded);
        let middle = constrained(&root, vec![], vec![GeneralSubtree::DirectoryName(base)]);
        let verdict = |name: &str| fault(&root, &[&named(name.into(), &middle), &middle]);
        assert_eq!(verdict(decomposed), Some(Constrained), "{excluded}");
        assert_eq!(verdict(other), None, "{excluded}");
    }
}

#[test]
fn wildcard_does_not_stand_for_an_excluded_host() {
    let root = issue("root", None, as_authority);
    let middle = constrained(
        &root,
        vec![],
        vec![GeneralSubtree::DnsName("secret.a.test".into())],
    );
    let by_common_name = issue("*.a.test", Some(&middle), |_| {});
    let by_alternative = issue("two words", Some(&middle), |params| {
        params.subject_alt_names = vec![rcgen::SanType::DnsName("*.a.test".try_into().unwrap())];
    });
    for leaf in [&by_common_name, &by_alternative] {
        let verdict = |host| fault_with(&root, &[leaf, &middle], Some(host), &[]);
        assert_eq!(verdict("x.a.test"), None);
        assert_eq!(verdict("secret.a.test"), Some(Constrained));
        assert_eq!(verdict("Secret.a.test."), Some(Constrained));
    }
}

#[test]
fn names_are_the_same_if_java_folds_them_alike() {
    let root = issue("root", None, as_authority);
    let folded = |value| canonical(parse(named(value, &root).certificate.der()).unwrap().subject());
    let alike: Vec<_> = encodings(" A  b ")
        .into_iter()
        .map(|value| folded(value) == folded("a B".into()))
        .collect();
    assert_eq!(alike, [true, true, false, false, false, false]);
    assert_ne!(folded("a\tb".into()), folded("a b".into()));
    assert_eq!(folded("\u{ff34}Ä".into()), folded("ta\u{308}".into()));
}

#[test]
fn forbidden_algorithm_refuses_a_chain_where_its_conditions_hold() {
    let is_refused = |root: &str, host, entry| {
        let root = issue(root, None, as_authority);
        let leaf = issue("leaf", Some(&root), |_| {});
        let properties = [("jdk.certpath.disabledAlgorithms", entry)];
        assert_eq!(fault_with(&leaf, &[&leaf], host, &properties), None);
        let seen = fault_with(&root, &[&leaf], host, &properties);
        assert!(matches!(seen, None | Some(Forbidden(_))), "{seen:?}");
        seen.is_some()
    };
    // The time of these tests is on 2027-01-15.
    for entry in [
        "sha-256",
        "ECDSA",
        "NIST P-256",
        "EC keySize <= 256",
        "SHA256 denyAfter 2027-01-15",
    ] {
        assert!(is_refused("root", None, entry), "{entry}");
    }
    for entry in [
        "SHA1",
        "EC keySize < 256",
        "SHA256 keySize > 1",
        "SHA256 denyAfter 2027-01-16",
    ] {
        assert!(!is_refused("root", None, entry), "{entry}");
    }
    let entry = "SHA256 jdkCA & usage SignedJAR TLSServer";
    assert!(is_refused("public", Some("leaf"), entry));
    assert!(!is_refused("public", None, entry) && !is_refused("root", Some("leaf"), entry));
}

#[test]
fn limit_on_the_chain_holds_for_its_side() {
    let root = issue("root", None, as_authority);
    let leaf = issue("leaf", Some(&root), |_| {});
    let limits = [
        ("jdk.tls.maxCertificateChainLength", "1"),
        ("jdk.tls.client.maxInboundCertificateChainLength", "2"),
    ];
    assert_eq!(fault_with(&root, &[&leaf], None, &limits), None);
    assert_eq!(fault_with(&root, &[&leaf, &root], None, &limits), Some(LongChain));
    assert_eq!(fault_with(&root, &[&leaf, &root], Some("leaf"), &limits), None);
}

#[test]
fn changed_certificate_causes_no_panic_and_is_not_trusted() {
    let root = issue("root", None, as_authority);
    let leaf = issue("leaf", Some(&root), |_| {}).certificate.der().to_vec();
    let anchors = TrustAnchors::new([root.certificate.der().to_vec()]);
    let demands = TrustDemands {
        role: PeerRole::Client,
        host: None,
        now_seconds: NOW_SECONDS,
        guards: &guards(&[]).unwrap(),
        public_anchors: None,
    };
    let original = parse(&leaf).unwrap();
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..3000 {
        let mut changed = leaf.clone();
        changed[random.usize(..leaf.len())] = random.u8(..);
        let Ok(changed) = parse(&changed) else { continue };
        may_be_within(changed.subject(), original.subject());
        let is_same = changed.tbs_certificate.as_ref() == original.tbs_certificate.as_ref();
        assert!(anchors.verify(&changed, &[], &demands).is_err() || is_same);
    }
}

#[test]
fn chain_must_lead_to_the_trust_store() {
    let root = issue("root", None, as_authority);
    let middle = issue("middle", Some(&root), as_authority);
    let leaf = issue("leaf", Some(&middle), |_| {});
    assert_eq!(fault(&root, &[&leaf, &middle]), None);
    assert_eq!(fault(&root, &[&leaf, &root, &middle]), None);
    assert_eq!(fault(&middle, &[&leaf]), None);
    assert_eq!(fault(&leaf, &[&leaf]), None);
    assert_eq!(fault(&root, &[&root]), None);
    assert_eq!(fault(&root, &[&leaf]), Some(UnknownIssuer("CN=middle".into())));
    let namesake = issue("root", None, as_authority);
    assert_eq!(fault(&namesake, &[&leaf, &middle, &root]), Some(BadSignature));
    assert_eq!(fault(&root, &[&namesake, &root]), Some(BadSignature));
    assert_eq!(fault(&root, &[&leaf; 11]), Some(LongChain));
}

#[test]
fn certificate_of_a_client_cannot_issue_others() {
    let root = issue("root", None, as_authority);
    let reader = issue("reader", Some(&root), |_| {});
    let admin = issue("admin", Some(&reader), |_| {});
    assert_eq!(fault(&root, &[&admin, &reader]), Some(NoAuthority));
    assert_eq!(fault(&reader, &[&admin, &reader]), Some(NoAuthority));
}

#[test]
fn trusted_leaf_does_not_vouch_for_another_certificate_of_its_key() {
    let trusted = issue("reader", None, |_| {});
    let mut params = CertificateParams::new(["controller.test".to_owned()]).unwrap();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, "reader");
    let mut rewritten = issue("reader", None, |_| {});
    rewritten.certificate = params.self_signed(&trusted.key).unwrap();
    assert_eq!(fault(&trusted, &[&rewritten]), Some(NoAuthority));
}

#[test]
fn next_key_of_an_intermediate_does_not_lengthen_the_path() {
    let root = issue("root", None, as_authority);
    let old = issue("middle", Some(&root), |params| {
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    });
    let new = issue("middle", Some(&old), as_authority);
    let leaf = issue("leaf", Some(&new), |_| {});
    assert_eq!(fault(&root, &[&leaf, &new, &old]), None);
}

#[test]
fn restrictions_of_a_leaf_hold() {
    let root = issue("root", None, as_authority);
    let with = |change: fn(&mut CertificateParams)| {
        let leaf = issue("leaf", Some(&root), |params| {
            params.is_ca = IsCa::ExplicitNoCa;
            change(params);
        });
        fault(&root, &[&leaf])
    };
    assert!(matches!(
        with(|leaf| leaf.not_after = date_time_ymd(2020, 1, 1)),
        Some(OutOfDate(..))
    ));
    assert!(matches!(
        with(|leaf| leaf.not_before = date_time_ymd(2040, 1, 1)),
        Some(OutOfDate(..))
    ));
    let wrong_usage = Some(WrongUsage(PeerRole::Client));
    assert_eq!(
        with(|leaf| leaf.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth]),
        wrong_usage
    );
    assert_eq!(
        with(|leaf| leaf.key_usages = vec![KeyUsagePurpose::KeyEncipherment]),
        wrong_usage
    );
    let unknown = with(|leaf| {
        leaf.custom_extensions = vec![CustomExtension::from_oid_content(&[1, 2, 3], vec![5, 0])];
        leaf.custom_extensions[0].set_criticality(true);
    });
    assert_eq!(unknown, Some(UnsupportedExtension("1.2.3".into())));
}

#[test]
fn restrictions_of_an_intermediate_hold() {
    let root = issue("root", None, as_authority);
    let middle = issue("middle", Some(&root), |params| {
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.name_constraints = Some(NameConstraints {
            permitted_subtrees: vec![GeneralSubtree::DnsName("a.test".into())],
            excluded_subtrees: vec![GeneralSubtree::DnsName("secret.a.test".into())],
        });
    });
    let named = |name| fault(&root, &[&issue(name, Some(&middle), |_| {}), &middle]);
    assert_eq!(named("x.a.test"), None);
    assert_eq!(named("xa.test"), Some(Constrained));
    assert_eq!(named("x.secret.a.test"), Some(Constrained));
    let lower = issue("lower.a.test", Some(&middle), as_authority);
    let leaf = issue("x.a.test", Some(&lower), |_| {});
    assert_eq!(fault(&root, &[&leaf, &lower, &middle]), Some(Constrained));
}

#[test]
fn common_name_counts_only_without_dns_names_and_never_for_an_address() {
    for (common_name, alternative, host, expected) in [
        ("Node.test", None, "node.test", true),
        ("node.test", Some("127.0.0.1"), "node.test", true),
        ("node.test", Some("other.test"), "node.test", false),
        ("127.0.0.1", None, "127.0.0.1", false),
        ("x", Some("::1"), "0::1", true),
        ("x", Some("kafka-*.a.test"), "kafka-1.a.test", true),
        ("*.a.test", None, "x.y.a.test", false),
        ("*.a.test", None, "a.test", false),
        ("*", None, "localhost", false),
    ] {
        let names = CertificateParams::new(Vec::from_iter(alternative.map(str::to_owned))).unwrap();
        let leaf = issue(common_name, None, |params| {
            params.subject_alt_names = names.subject_alt_names
        });
        let is_for_host = host_name::is_for_host(&parse(leaf.certificate.der()).unwrap(), host);
        assert_eq!(is_for_host, expected, "{common_name} {alternative:?} {host}");
    }
}

#[test]
fn subject_is_written_as_java_writes_it() {
    let leaf = issue(" a,OU=b+é ", None, |params| {
        params
            .distinguished_name
            .push(DnType::OrganizationName, "Two Words");
        params
            .distinguished_name
            .push(DnType::CustomDnType(vec![2, 5, 4, 5]), "z");
    });
    let subject = rfc2253(parse(leaf.certificate.der()).unwrap().subject());
    assert_eq!(subject, r"2.5.4.5=#0c017a,O=Two Words,CN=\ a\,OU\=b\+é\ ");
}

#[test]
fn empty_list_of_permitted_names_does_not_hide_the_excluded_ones() {
    use x509_parser::prelude::FromDer;
    let is_read_whole = |lists: &[&[u8]]| {
        let value = super::der::encode(0x04, &[&super::der::encode(0x30, lists)]);
        let encoded = super::der::encode(0x30, &[b"\x06\x03\x55\x1d\x1e", &value]);
        let (_, extension) = x509_parser::extensions::X509Extension::from_der(&encoded).unwrap();
        super::has_all_its_subtrees(&extension)
    };
    let excluded = b"\xa1\x0a\x30\x08\x82\x06a.test";
    assert!(is_read_whole(&[excluded]));
    assert!(!is_read_whole(&[b"\xa0\x00", excluded]));
}
