//! Reads certificates and keys in the forms in which authorities hand them out. Pure.
//!
//! The content tells the form, because names and labels do not: a `.cer` file may be DER or PEM, and Windows
//! labels a PKCS#7 bundle as a certificate.

use p12_keystore::Pkcs12Archive;
use rustls::pki_types::PrivateKeyDer;

use super::{StoreAccess, StoreError, der, jks, pem, pkcs12, private_key};
use crate::tls::trust::is_valid_at;

const SIGNED_DATA: &str = "1.2.840.113549.1.7.2";
/// The tag of the certificates within SignedData (RFC 5652).
const CERTIFICATES: u8 = 0xa0;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum BundleError {
    #[error("it is encrypted, and its password is missing or wrong")]
    WrongPassword,
    #[error("it is a request for a certificate; use the file that the authority has sent in return")]
    Request,
    #[error("it is damaged, or is not a certificate or key as PEM, DER, PKCS#7, PKCS#12 or JKS")]
    UnknownForm,
    #[error("the private key does not belong to any of the certificates")]
    ForeignKey,
    #[error(transparent)]
    Store(StoreError),
}

impl From<StoreError> for BundleError {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::WrongKeyPassword | StoreError::WrongStorePassword => Self::WrongPassword,
            StoreError::KeyMismatch => Self::ForeignKey,
            error => Self::Store(error),
        }
    }
}

/// The content of one file, in its order and in DER.
#[derive(Default)]
pub struct Bundle {
    pub certificates: Vec<Vec<u8>>,
    pub keys: Vec<Vec<u8>>,
}

impl Bundle {
    pub fn read(bytes: &[u8], wants_keys: bool, password: Option<&str>) -> Result<Self, BundleError> {
        let (mut bundle, text) = (Self::default(), kavka_config::text::decode_lossy(bytes));
        if bytes.starts_with(&jks::MAGIC) {
            let access = StoreAccess {
                is_pem: false,
                wants_keys,
                store_password: password.map(str::to_owned),
                key_password: None,
            };
            for entry in super::parse(bytes, &access)? {
                bundle.certificates.extend(entry.chain);
                bundle.keys.extend(entry.key);
            }
        } else if text.contains("-BEGIN") {
            let blocks = pem::blocks(&text)?;
            for (label, body) in &blocks {
                let has_certificates =
                    label.ends_with("CERTIFICATE") || label.starts_with("PKCS") || label == "CMS";
                if has_certificates || (wants_keys && label.ends_with("PRIVATEKEY")) {
                    bundle.add(&pem::decode(body)?, password)?;
                }
            }
            let has_request = blocks.iter().any(|(label, _)| label.ends_with("REQUEST"));
            if has_request && bundle.certificates.is_empty() && bundle.keys.is_empty() {
                return Err(BundleError::Request);
            }
        } else {
            bundle.add(bytes, password)?;
        }
        Ok(bundle)
    }

    fn add(&mut self, encoded: &[u8], password: Option<&str>) -> Result<(), BundleError> {
        let encoded = der::without_trailer(encoded);
        let [first, second] = der::fields(encoded).ok_or(BundleError::UnknownForm)?;
        if der::certificate(encoded).is_some() {
            self.certificates.push(encoded.to_vec());
        } else if first.object_identifier().as_deref() == Some(SIGNED_DATA) {
            let certificates = certificates_of_pkcs7(second.content);
            self.certificates
                .extend(certificates.ok_or(BundleError::UnknownForm)?);
        } else if first.small_integer() == Some(3) {
            let archive = Pkcs12Archive::from_pkcs12(encoded, password.unwrap_or_default());
            let archive = archive.map_err(pkcs12::failure)?;
            let (certificates, keys) = (archive.certs.iter(), archive.keys.iter());
            self.certificates
                .extend(certificates.map(|bag| bag.cert.as_der().to_vec()));
            self.keys.extend(keys.map(|bag| bag.key.as_der().to_vec()));
        } else if (first.tag, second.tag) == (der::SEQUENCE, der::OCTET_STRING) {
            let password = password.ok_or(BundleError::WrongPassword)?;
            self.keys.push(private_key::decrypt(encoded, password)?);
        } else if PrivateKeyDer::try_from(encoded).is_ok() {
            self.keys.push(encoded.to_vec());
        } else {
            return Err(BundleError::UnknownForm);
        }
        Ok(())
    }

    /// Returns what a server presents: the only key as PKCS#8, its certificate, and the issuers above that in
    /// their order, without the root. An issuer may also come from `authorities`.
    pub fn key_and_chain(
        &self,
        authorities: &[Vec<u8>],
        now_seconds: i64,
    ) -> Result<(Vec<u8>, Vec<Vec<u8>>), BundleError> {
        let key = match &self.keys[..] {
            [] => return Err(StoreError::NoKey.into()),
            [key] => key,
            _ => return Err(StoreError::SeveralKeys.into()),
        };
        // A file may still hold the certificate that a renewal has replaced.
        let is_out_of_date =
            |encoded: &&[u8]| der::certificate(encoded).is_none_or(|it| !is_valid_at(&it, now_seconds));
        let is_root = |it: &[u8]| der::certificate(it).is_some_and(|it| pkcs12::is_issued_by(&it, &it));
        // A root that clients lack must not take the place of its cross-signed twin.
        let is_dead_end = |it: &[u8]| is_root(it) && authorities.iter().all(|trusted| trusted != it);
        let mut all = Vec::from_iter(self.certificates.iter().chain(authorities).map(Vec::as_slice));
        all.sort_by_key(|it| (is_out_of_date(it), is_dead_end(it)));
        let mut failure = StoreError::KeyMismatch;
        for leaf in all
            .iter()
            .filter(|it| self.certificates.iter().any(|own| own == **it))
        {
            let key = as_pkcs8(key, leaf).ok_or(BundleError::UnknownForm)?;
            let mut chain = pkcs12::chain_of(leaf, &all);
            match private_key::certify(&key, &chain) {
                Ok(_) => {
                    if chain.len() > 1 {
                        chain.pop_if(|last| is_root(last));
                    }
                    return Ok((key, chain));
                }
                Err(error) if der::certificate(leaf).is_some_and(|it| !it.is_ca()) => failure = error,
                Err(_) => {}
            }
        }
        Err(failure.into())
    }
}

fn certificates_of_pkcs7(signed_data: &[u8]) -> Option<Vec<Vec<u8>>> {
    let fields = der::children(signed_data)?;
    let list = fields.iter().find(|field| field.tag == CERTIFICATES)?;
    let whole = |it: der::DerElement<'_>| der::certificate(it.encoded).map(|_| it.encoded.to_vec());
    der::children(list.encoded)?.into_iter().map(whole).collect()
}

/// Apache Kafka reads only PKCS#8. That wraps a key of PKCS#1 or SEC1 with the algorithm of its certificate.
fn as_pkcs8(key: &[u8], certificate: &[u8]) -> Option<Vec<u8>> {
    if let PrivateKeyDer::Pkcs8(_) = PrivateKeyDer::try_from(key).ok()? {
        return Some(key.to_vec());
    }
    let certificate = der::certificate(certificate)?;
    let [algorithm] = der::fields(certificate.public_key().raw)?;
    let (version, key) = ([der::INTEGER, 1, 0], der::encode(der::OCTET_STRING, &[key]));
    Some(der::encode(der::SEQUENCE, &[&version, algorithm.encoded, &key]))
}
