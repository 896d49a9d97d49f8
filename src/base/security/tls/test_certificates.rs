//! Makes the keys and certificates of the unit tests.
#![allow(clippy::unwrap_used)]

use rcgen::{CertificateParams, DistinguishedName, DnType, Issuer, KeyPair};

pub struct TestIdentity {
    params: CertificateParams,
    pub key: KeyPair,
    pub certificate: rcgen::Certificate,
}

#[cfg(test)]
pub(crate) fn as_authority(params: &mut CertificateParams) {
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
}

pub fn issue(
    name: &str,
    issuer: Option<&TestIdentity>,
    change: impl FnOnce(&mut CertificateParams),
) -> TestIdentity {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    change(&mut params);
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let certificate = match issuer {
        Some(issuer) => params.signed_by(&key, &Issuer::from_params(&issuer.params, &issuer.key)),
        None => params.self_signed(&key),
    };
    TestIdentity {
        certificate: certificate.unwrap(),
        params,
        key,
    }
}
