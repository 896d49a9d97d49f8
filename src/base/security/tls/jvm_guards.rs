//! What the operator has forbidden to Java's TLS by system and security properties.
//!
//! kavka either obeys such a JVM guard, or refuses to start and names it. None may be dropped silently. A
//! function whose name begins with `against` returns the text of the guard that forbids something, for use in
//! a message, or `None` if it is permitted.

use std::fmt;
use std::sync::{Arc, LazyLock};

use rustls::crypto::SupportedKxGroup;
use rustls::pki_types::UnixTime;

use super::disabled_algorithms::{AlgorithmUsage, AlgorithmUse, DisabledAlgorithms, java_list};
use super::key_exchange::{self, ExchangeGroup};
use super::scheme::{SCHEMES, Scheme};
use super::session::TLS13_KEY_BYTES_MAX;
use super::signature::{HashFunction, KeyType, SignatureMethod};
use super::trust::PeerRole;
use kavka_config::ConfigError;
use kavka_config::java::java_security::security_property;
use kavka_config::java::jvm_options::{system_property, variable_of};

/// The defaults of `jdk.tls.maxCertificateChainLength` and `jdk.tls.maxHandshakeMessageSize`.
const CHAIN_LENGTH_MAX: usize = 10;
const HANDSHAKE_MESSAGE_BYTES_MAX: usize = 32 * 1024;
const KEY_LIMITS: &str = "jdk.tls.keyLimits";
const FIRST_PROVIDER: &str = "security.provider.1";
const DISTRUST_POLICIES: &str = "jdk.security.caDistrustPolicies";

/// Like Java, kavka reads the properties once.
static OF_PROCESS: LazyLock<Result<Arc<JvmGuards>, ConfigError>> = LazyLock::new(|| {
    let system = |name: &str| Some((variable_of(name)?, system_property(name)?));
    JvmGuards::new(&system, &security_property, UnixTime::now().as_secs() as i64).map(Arc::new)
});

/// Returns the environment variable that sets a system property, and the value.
type SystemProperties<'a> = &'a dyn Fn(&str) -> Option<(&'static str, String)>;

#[derive(Debug)]
pub(super) struct SystemProperty {
    variable: &'static str,
    name: String,
    value: String,
}

impl fmt::Display for SystemProperty {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "-D{}={} of {}", self.name, self.value, self.variable)
    }
}

impl SystemProperty {
    /// An empty value is the same as none.
    fn find(system: SystemProperties<'_>, name: &str) -> Option<Self> {
        let (variable, value) = system(name).filter(|(_, value)| java_list(value).next().is_some())?;
        Some(Self {
            variable,
            name: name.to_owned(),
            value,
        })
    }

    fn position_of(&self, name: &str) -> Option<usize> {
        java_list(&self.value).position(|listed| listed.eq_ignore_ascii_case(name))
    }

    /// The value is taken as a list of what is permitted, so it forbids each name that it lacks.
    pub(super) fn against(&self, name: &str) -> Option<String> {
        self.position_of(name).is_none().then(|| self.to_string())
    }

    fn is(&self, value: &str) -> bool {
        self.value.eq_ignore_ascii_case(value)
    }

    /// Java ignores a negative limit.
    fn limit(&self) -> Result<Option<usize>, ConfigError> {
        let number: i32 = self
            .value
            .parse()
            .map_err(|_| self.refused("that is no decimal number"))?;
        Ok(usize::try_from(number).ok())
    }

    fn refused(&self, reason: &str) -> ConfigError {
        let Self {
            variable,
            name,
            value,
        } = self;
        ConfigError::rule(format!("{variable} has -D{name}={value}, but {reason}"))
    }
}

/// Keeps the items that have no reason against them. If none is left, the error names the reasons.
pub(super) fn permitted<T>(
    what: &str,
    items: impl IntoIterator<Item = T>,
    against: impl Fn(&T) -> Option<String>,
) -> Result<Vec<T>, ConfigError> {
    let (mut kept, mut reasons) = (Vec::new(), Vec::new());
    for item in items {
        match against(&item) {
            None => kept.push(item),
            Some(reason) if reasons.contains(&reason) => {}
            Some(reason) => reasons.push(reason),
        }
    }
    match kept.is_empty() {
        true => Err(ConfigError::rule(format!(
            "kavka has no {what} left for TLS, because of {}",
            reasons.join(" and ")
        ))),
        false => Ok(kept),
    }
}

/// The guards for one side of a connection.
#[derive(Debug)]
pub(super) struct SideGuards {
    pub protocols: Option<SystemProperty>,
    pub suites: Option<SystemProperty>,
    /// The schemes with which either side may sign the handshake.
    pub schemes: Vec<&'static Scheme>,
    /// `jdk.tls.{side}.SignatureSchemes`, which forbids the schemes that it does not list.
    listed_schemes: Option<SystemProperty>,
    /// How many certificates the peer may send.
    pub chain_length_max: usize,
}

impl SideGuards {
    fn new(
        side: &str,
        system: SystemProperties<'_>,
        disabled: &DisabledAlgorithms,
    ) -> Result<Self, ConfigError> {
        let property = |name: &str| SystemProperty::find(system, &format!("jdk.tls.{side}.{name}"));
        let mut chain_length_max = CHAIN_LENGTH_MAX;
        // The limit of one side overrides the general one.
        let general = SystemProperty::find(system, "jdk.tls.maxCertificateChainLength");
        let of_side = property("maxInboundCertificateChainLength");
        for limit in [general, of_side].into_iter().flatten() {
            chain_length_max = limit.limit()?.unwrap_or(chain_length_max);
        }
        let mut guards = Self {
            protocols: property("protocols"),
            suites: property("cipherSuites"),
            schemes: Vec::new(),
            listed_schemes: property("SignatureSchemes"),
            chain_length_max,
        };
        let against = |scheme: &&Scheme| guards.against(scheme, AlgorithmUsage::HandshakeSignature, disabled);
        // At least one scheme that can sign a handshake must be left. A listener also names the permitted
        // schemes that cannot sign one. A client whose key fits only those then shows its certificate and is
        // refused, instead of being anonymous.
        let (usable, others): (Vec<_>, Vec<_>) =
            SCHEMES.iter().partition(|scheme| scheme.can_sign_handshake());
        let mut schemes = permitted("signature scheme", usable, against)?;
        schemes.extend(others.into_iter().filter(|scheme| against(scheme).is_none()));
        guards.schemes = schemes;
        Ok(guards)
    }

    fn against(
        &self,
        scheme: &Scheme,
        usage: AlgorithmUsage,
        disabled: &DisabledAlgorithms,
    ) -> Option<String> {
        if let Some(list) = &self.listed_schemes
            && let Some(reason) = list.against(scheme.name)
        {
            return Some(reason);
        }
        // Only Ed448 has no method, because kavka cannot verify it.
        let Some((method, key_type)) = scheme.signing else {
            return disabled
                .against(&AlgorithmUse::of(&[scheme.name, "EdDSA"]))
                .map(ToString::to_string);
        };
        // An entry of the disabled algorithms may name the scheme, its type of key or its algorithm, such as
        // `SHA256withRSA`. It may also name a part of that algorithm, such as `SHA256`, or the curve.
        let (algorithm, key_type_name) = (method.java_name(), key_type.java_names()[0]);
        let for_usage = AlgorithmUse {
            names: &[scheme.name, key_type_name, &algorithm],
            usage: Some(usage),
            ..AlgorithmUse::default()
        };
        let parts: Vec<_> = algorithm.split("with").collect();
        let entry = disabled
            .against(&for_usage)
            .or_else(|| disabled.against(&AlgorithmUse::of(&parts)));
        match entry {
            Some(entry) => Some(entry.to_string()),
            None => against_curve(method, key_type, disabled),
        }
    }

    /// Java accepts the signature of a certificate only if a permitted scheme has its algorithm.
    pub(super) fn against_certificate_signature(
        &self,
        method: SignatureMethod,
        disabled: &DisabledAlgorithms,
    ) -> Option<String> {
        // All signatures of RSA-PSS have one algorithm, `RSASSA-PSS`, whatever their parameters are.
        let is_alike = |scheme: &&Scheme| match (scheme.signing, method) {
            (Some((SignatureMethod::RsaPss(_), _)), SignatureMethod::RsaPss(_)) => true,
            (signing, _) => signing.is_some_and(|(own, _)| own == method),
        };
        let mut last_reason = None;
        for scheme in SCHEMES.iter().filter(is_alike) {
            // A permitted scheme has no reason against it, so `?` then returns `None`.
            let reason = self.against(scheme, AlgorithmUsage::CertificateSignature, disabled)?;
            last_reason = Some(reason);
        }
        last_reason
    }
}

/// Forbidding a curve forbids its scheme of ECDSA. `ecdsa_sha1` is tied to no curve.
fn against_curve(
    method: SignatureMethod,
    key_type: KeyType,
    disabled: &DisabledAlgorithms,
) -> Option<String> {
    let is_tied_to_curve = matches!(method, SignatureMethod::Ecdsa(hash) if hash != HashFunction::Sha1);
    if !is_tied_to_curve {
        return None;
    }
    // The key exchange on the same curve knows the curve's size.
    let group = key_exchange::groups()
        .into_iter()
        .find(|group| group.curve_names == key_type.java_names())?;
    let curve = AlgorithmUse {
        key_bits: Some(group.curve_bits),
        ..AlgorithmUse::of(group.curve_names)
    };
    disabled.against(&curve).map(ToString::to_string)
}

#[derive(Debug)]
pub(super) struct JvmGuards {
    pub disabled: DisabledAlgorithms,
    pub groups: Vec<&'static dyn SupportedKxGroup>,
    pub server: SideGuards,
    pub client: SideGuards,
    pub https_protocols: Option<SystemProperty>,
    pub https_suites: Option<SystemProperty>,
    pub requires_extended_master_secret: bool,
    /// Is set for `jdk.security.caDistrustPolicies`, the one guard that only causes a warning.
    pub warning: Option<String>,
}

impl JvmGuards {
    pub(super) fn of_process() -> Result<Arc<Self>, ConfigError> {
        OF_PROCESS.clone()
    }

    pub(super) fn new(
        system: SystemProperties<'_>,
        security: &dyn Fn(&str) -> Result<Option<String>, ConfigError>,
        now_seconds: i64,
    ) -> Result<Self, ConfigError> {
        let property = |name: &str| SystemProperty::find(system, name);
        if let Some(check) = property("com.sun.net.ssl.checkRevocation").filter(|check| check.is("true")) {
            return Err(check.refused(
                "kavka would accept revoked certificates; remove the option to accept that, or run this node \
                 with Apache Kafka",
            ));
        }
        if let Some(curves) = property("com.sun.net.ssl.enableECC").filter(|curves| curves.is("false")) {
            return Err(curves.refused("each key exchange of kavka uses an elliptic curve"));
        }
        if let Some(size) = property("jdk.tls.maxHandshakeMessageSize")
            && size
                .limit()?
                .is_some_and(|bytes| bytes < HANDSHAKE_MESSAGE_BYTES_MAX)
        {
            return Err(size.refused("kavka would accept larger messages"));
        }
        for name in ["com.redhat.fips", "org.bouncycastle.fips.approved_only"] {
            if let Some(fips) = property(name).filter(|fips| fips.is("true")) {
                return Err(fips.refused("kavka does not meet FIPS 140"));
            }
        }
        if let Some(class) = security(FIRST_PROVIDER)?.filter(|class| class.to_uppercase().contains("FIPS")) {
            return Err(ConfigError::rule(format!(
                "{FIRST_PROVIDER}={class} is a provider for FIPS 140, which kavka does not meet"
            )));
        }
        check_key_limits(&security(KEY_LIMITS)?.unwrap_or_default())?;
        let disabled = DisabledAlgorithms::new(security)?;
        // kavka cannot obey the distrust policies, but only warns of them. Every copy of the JDK's own
        // `java.security` sets them, and they never concern a client of this node.
        let distrusted = security(DISTRUST_POLICIES)?.filter(|text| java_list(text).next().is_some());
        Ok(Self {
            warning: distrusted.map(|_| {
                format!(
                    "{DISTRUST_POLICIES} has no effect; to distrust a public certificate authority, remove \
                     it from the trust store or from the system's certificate authorities"
                )
            }),
            groups: groups(property("jdk.tls.namedGroups"), &disabled, now_seconds)?,
            server: SideGuards::new("server", system, &disabled)?,
            client: SideGuards::new("client", system, &disabled)?,
            https_protocols: property("https.protocols"),
            https_suites: property("https.cipherSuites"),
            requires_extended_master_secret: property("jdk.tls.allowLegacyMasterSecret")
                .is_some_and(|allowed| allowed.is("false")),
            disabled,
        })
    }

    /// Returns the guards of the side that talks to such a peer.
    pub(super) fn towards(&self, peer: PeerRole) -> &SideGuards {
        match peer {
            PeerRole::Client => &self.server,
            PeerRole::Server => &self.client,
        }
    }
}

/// An entry such as `AES/GCM/NoPadding KeyUpdate 2^37` limits the bytes that one key of TLS 1.3 protects.
/// kavka's own limit is fixed, so an entry that is lower or unreadable is an error.
fn check_key_limits(text: &str) -> Result<(), ConfigError> {
    let bytes = |entry: &str| {
        let size = entry.split_whitespace().nth(2)?;
        match size.strip_prefix("2^") {
            Some(exponent) => Some(2_u64.saturating_pow(exponent.parse().ok()?)),
            None => size.parse().ok(),
        }
    };
    match java_list(text).find(|entry| bytes(entry).is_none_or(|bytes| bytes < TLS13_KEY_BYTES_MAX)) {
        None => Ok(()),
        Some(entry) => Err(ConfigError::rule(format!(
            "kavka cannot honour the entry {entry:?} of {KEY_LIMITS}: it replaces a key after 2^{} bytes",
            TLS13_KEY_BYTES_MAX.ilog2()
        ))),
    }
}

/// The permitted groups for the key exchange, in the order of `listed` if that is set.
fn groups(
    listed: Option<SystemProperty>,
    disabled: &DisabledAlgorithms,
    now_seconds: i64,
) -> Result<Vec<&'static dyn SupportedKxGroup>, ConfigError> {
    let against = |group: &ExchangeGroup| {
        let mut names = [group.curve_names, &[group.name]].concat();
        if group.name.contains("MLKEM") {
            names.push("ML-KEM");
        }
        let used = AlgorithmUse {
            key_bits: Some(group.curve_bits),
            now_seconds: Some(now_seconds),
            ..AlgorithmUse::of(&names)
        };
        let unlisted = listed.as_ref().and_then(|list| list.against(group.name));
        unlisted.or_else(|| disabled.against(&used).map(ToString::to_string))
    };
    let mut groups = permitted("key exchange", key_exchange::groups(), against)?;
    groups.sort_by_key(|group| listed.as_ref().and_then(|list| list.position_of(group.name)));
    Ok(groups.iter().map(|group| group.group).collect())
}

#[cfg(test)]
#[path = "jvm_guards_test.rs"]
pub(super) mod jvm_guards_test;
