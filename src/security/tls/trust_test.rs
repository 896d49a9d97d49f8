use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DnType, ExtendedKeyUsagePurpose, GeneralSubtree,
    IsCa, KeyUsagePurpose, NameConstraints, date_time_ymd,
};

use super::CertificateFault::*;
use super::*;
use crate::security::tls::certificates_test::{TestIdentity, as_authority, issue};
use crate::security::tls::{crypto_provider, host_name};

const NOW_SECONDS: i64 = 1_800_000_000;

fn fault(trusted: &TestIdentity, chain: &[&TestIdentity]) -> Option<CertificateFault> {
    let chain: Vec<_> = chain
        .iter()
        .map(|identity| identity.certificate.der().clone())
        .collect();
    let algorithms = crypto_provider().signature_verification_algorithms;
    let anchors = TrustAnchors::new([trusted.certificate.der().to_vec()]);
    let verdict = anchors.verify(
        &parse(&chain[0]).unwrap(),
        &chain[1..],
        PeerRole::Client,
        NOW_SECONDS,
        &algorithms,
    );
    verdict.err().map(|error| error.fault)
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
