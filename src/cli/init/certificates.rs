//! Makes certificates with the cluster's own authority, and checks those of a company.

use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};

use super::layout::PlannedNode;
use super::output::{NewFiles, read};
use kavka_security::tls::store::{self, StoreAccess, check_server, pem_private_key};
use kavka_shell::{Flags, ToolError, ToolResult, duration, fail, misuse};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const KEY_FILE: &str = "admin/cluster-ca.key";
const CERTIFICATE_FILE: &str = "admin/cluster-ca.crt";

pub(super) struct ClusterAuthority {
    issuer: Issuer<'static, KeyPair>,
    pub(super) certificate: String,
    /// How long the certificates last that it issues.
    lifetime: Duration,
}

impl ClusterAuthority {
    pub(super) fn create(flags: &Flags, cluster_id: &str, files: &mut NewFiles) -> ToolResult<Self> {
        let (key, params) = (KeyPair::generate().map_err(failed)?, authority_params(cluster_id));
        let certificate = params.self_signed(&key).map_err(failed)?.pem();
        files.add(KEY_FILE.to_owned(), key.serialize_pem());
        files.add(CERTIFICATE_FILE.to_owned(), &certificate);
        Ok(Self {
            issuer: Issuer::new(params, key),
            certificate,
            lifetime: lifetime(flags)?,
        })
    }

    pub(super) fn load(flags: &Flags, cluster_id: &str, root: &Path) -> ToolResult<Self> {
        let path = root.join(KEY_FILE);
        let Ok(key) = KeyPair::from_pem(&read(&path)?) else {
            fail!("{} holds no private key.", path.display());
        };
        Ok(Self {
            issuer: Issuer::new(authority_params(cluster_id), key),
            certificate: read_certificates(&root.join(CERTIFICATE_FILE))?,
            lifetime: lifetime(flags)?,
        })
    }

    /// Returns a new key with its certificate. The names are the same each time, because a running node
    /// refuses a certificate with other names.
    pub(super) fn issue(&self, node: &PlannedNode, uses: &[ExtendedKeyUsagePurpose]) -> ToolResult<String> {
        let mut params = params_of(format!("kavka node {}", node.id), self.lifetime);
        params.subject_alt_names = CertificateParams::new([node.host.clone()])
            .map_err(failed)?
            .subject_alt_names;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = uses.to_vec();
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate().map_err(failed)?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(failed)?.pem();
        let key = key.serialize_pem();
        if let Err(error) = check_server(&node.host, &key, &certificate, &self.certificate) {
            fail!(
                "Nodes would refuse the new certificate: {error}. Are {KEY_FILE} and {CERTIFICATE_FILE} this cluster's?"
            );
        }
        Ok(key + &certificate)
    }
}

fn failed(error: rcgen::Error) -> ToolError {
    ToolError::Failed(format!("Cannot make a certificate: {error}"))
}

fn lifetime(flags: &Flags) -> ToolResult<Duration> {
    match flags.text("valid-for")?.map_or(Some(730 * DAY), duration::parse) {
        Some(lifetime) if (Duration::from_secs(60)..=3653 * DAY).contains(&lifetime) => Ok(lifetime),
        Some(_) => misuse!("--valid-for must lie between a minute and ten years."),
        None => misuse!("Write --valid-for with a unit, like 90d, 6months, 2y or P90D."),
    }
}

/// Says when the certificates of this run end.
pub(super) fn describe_end(flags: &Flags) -> ToolResult<String> {
    let lifetime = lifetime(flags)?;
    let end = params_of(String::new(), lifetime).not_after;
    let (date, hour, minute) = (end.date(), end.hour(), end.minute());
    let mut text =
        format!("The new certificates from the cluster's CA expire on {date} at {hour:02}:{minute:02} UTC.");
    if lifetime < 30 * DAY {
        text +=
            "\nWarning: That is in less than 30 days. 6m means six minutes, and 6months means six months.";
    }
    Ok(text)
}

fn params_of(name: String, lifetime: Duration) -> CertificateParams {
    let now = rcgen::date_time_ymd(1970, 1, 1) + UNIX_EPOCH.elapsed().unwrap_or_default();
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    // The clock of another machine may be behind.
    (params.not_before, params.not_after) = (now - DAY, now + lifetime);
    params
}

/// Later runs name their issuer by this, so the name must never change.
fn authority_params(cluster_id: &str) -> CertificateParams {
    let mut params = params_of(format!("kavka cluster {cluster_id}"), 30 * 365 * DAY);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params
}

/// The folder of `--certificates`.
pub(super) struct CompanyFolder(pub(super) PathBuf);

impl CompanyFolder {
    pub(super) fn authorities(&self) -> ToolResult<String> {
        read_certificates(&self.0.join("ca.crt"))
    }

    /// Clients and brokers cannot all change at the same moment, so one of the `old` authorities must stay.
    pub(super) fn authorities_after(&self, old: &str) -> ToolResult<String> {
        let new = self.authorities()?;
        if !old
            .split_inclusive("-END CERTIFICATE-----\n")
            .any(|one| new.contains(one))
        {
            fail!(
                "A client with {} would trust none of the running brokers. Append the ca.crt that clients have \
                 now, and leave it out again in a later renewal.",
                self.0.join("ca.crt").display()
            );
        }
        Ok(new)
    }

    pub(super) fn chain_path(&self, host: &str) -> PathBuf {
        self.0.join(format!("{host}.crt"))
    }

    /// Returns the key and the chain of `host`, if clients that trust `authorities` will accept them.
    pub(super) fn key_store(&self, host: &str, authorities: &str) -> ToolResult<String> {
        let chain = read_certificates(&self.chain_path(host))?;
        let key_path = self.0.join(format!("{host}.key"));
        let text = read(&key_path)?;
        let key = match pem_private_key(&text, None) {
            Ok(key) if text.contains("-BEGIN PRIVATE KEY-") => pem("PRIVATE KEY", key.secret_der()),
            _ => fail!(
                "{} must hold a PKCS#8 key without a password, which Apache Kafka can read too. \
                 `openssl pkey -in OLD -out NEW` converts other keys.",
                key_path.display()
            ),
        };
        if let Err(error) = check_server(host, &key, &chain, authorities) {
            fail!(
                "Clients could not connect with {}: {error}",
                self.chain_path(host).display()
            );
        }
        if has_alternative_names(&chain) == Some(false) {
            kavka_io::print_error(&format!(
                "Warning: {} has no subjectAltName, so browsers and Go clients will refuse it.",
                self.chain_path(host).display()
            ));
        }
        Ok(key + &chain)
    }
}

fn has_alternative_names(chain: &str) -> Option<bool> {
    let (_, first) = x509_parser::pem::parse_x509_pem(chain.as_bytes()).ok()?;
    Some(
        first
            .parse_x509()
            .ok()?
            .subject_alternative_name()
            .ok()?
            .is_some(),
    )
}

/// Returns only the certificates of a file, so that a key beside them is not passed on.
fn read_certificates(path: &Path) -> ToolResult<String> {
    let access = StoreAccess {
        is_pem: true,
        wants_keys: false,
        store_password: None,
        key_password: None,
    };
    let entries = match store::parse(read(path)?.as_bytes(), &access) {
        Ok(entries) => entries,
        Err(error) => fail!("Cannot use {}: {error}", path.display()),
    };
    let certificates = entries.iter().flat_map(|entry| &entry.chain);
    Ok(certificates.map(|der| pem("CERTIFICATE", der)).collect())
}

fn pem(label: &str, der: &[u8]) -> String {
    let lines = String::from_iter(der.chunks(48).map(|chunk| STANDARD.encode(chunk) + "\n"));
    format!("-----BEGIN {label}-----\n{lines}-----END {label}-----\n")
}
