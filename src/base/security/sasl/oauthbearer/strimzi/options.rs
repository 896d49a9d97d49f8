//! Finds the value of an option of Strimzi's library. Names are given without their prefix `oauth.`.
//!
//! No message quotes a value. Like the library, this does not trim a value, and an empty one counts as set.

use std::collections::BTreeMap;

use crate::sasl::mechanism::LoginModule;
use crate::sasl::oauthbearer::endpoint::is_listed;
use kavka_config::java::jvm_options::system_property;
use kavka_config::warnings::safeguards::resembles;
use kavka_config::{ConfigError, ListenerSettings};
use kavka_telemetry::warn;

pub(super) const EXTENSION_PREFIX: &str = "sasl.extension.";

/// All options of the library 0.18.1. docs/reference/security/strimzi-oauth.md says what becomes of each.
pub(super) const KNOWN: &str = "access.token access.token.is.jwt access.token.location audience \
    check.access.token.type check.audience check.issuer client.assertion client.assertion.location \
    client.assertion.type client.credentials.grant.type client.id client.secret config.id \
    connect.timeout.seconds crypto.provider.bouncycastle crypto.provider.bouncycastle.position \
    custom.claim.check enable.metrics fail.fast fallback.username.claim fallback.username.prefix \
    force.jsonpath.username.extraction groups.claim groups.claim.delimiter http.retries \
    http.retry.pause.millis include.accept.header introspection.endpoint.uri introspection.token.param.name \
    jwks.endpoint.uri jwks.expiry.seconds jwks.ignore.key.use jwks.refresh.min.pause.seconds \
    jwks.refresh.seconds max.token.expiry.seconds password.grant.password password.grant.username \
    read.timeout.seconds refresh.token refresh.token.location scope server.bearer.token \
    server.bearer.token.location ssl.endpoint.identification.algorithm ssl.secure.random.implementation \
    ssl.truststore.certificates ssl.truststore.location ssl.truststore.password ssl.truststore.type \
    token.endpoint.uri tokens.not.jwt userinfo.endpoint.uri username.claim username.prefix valid.issuer.uri \
    valid.token.type validation.skip.type.check";

pub(crate) struct StrimziOptions<'a> {
    pub(super) listener_name: &'a str,
    pub(super) jaas: &'a BTreeMap<String, String>,
    /// True if a request has set the JAAS line, and not the node's file.
    pub(super) is_dynamic: bool,
    pub(super) property: &'a dyn Fn(&str) -> Option<String>,
    pub(super) variable: &'a dyn Fn(&str) -> Option<String>,
}

impl<'a> StrimziOptions<'a> {
    pub fn new(settings: &ListenerSettings<'a>, module: &'a LoginModule) -> Self {
        Self {
            listener_name: settings.listener_name(),
            jaas: &module.options,
            is_dynamic: settings.is_dynamic("sasl.jaas.config"),
            property: &system_property,
            variable: &|name| Some(std::env::var_os(name)?.to_string_lossy().into_owned()),
        }
    }

    /// Returns the system property or the variable that overrides the JAAS line, and its value.
    fn overriding(&self, name: &str) -> Option<(String, String)> {
        let key = format!("oauth.{name}");
        let of_variable = |name: &str| Some((format!("the variable {name}"), (self.variable)(name)?));
        (self.property)(&key)
            .map(|value| (format!("-D{key}"), value))
            .or_else(|| of_variable(&key.to_uppercase().replace(['.', '-'], "_")))
            .or_else(|| of_variable(&key))
    }

    pub(super) fn text(&self, name: &str) -> Option<String> {
        match self.overriding(name) {
            Some((_, value)) => Some(value),
            None => self.jaas.get(&format!("oauth.{name}")).cloned(),
        }
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.text(name).is_some()
    }

    pub(super) fn required(&self, name: &str) -> Result<String, ConfigError> {
        self.text(name).ok_or_else(|| self.error(name, "must be set"))
    }

    pub(super) fn flag(&self, name: &str, default: bool) -> Result<bool, ConfigError> {
        match self.text(name).map(|text| text.to_ascii_lowercase()).as_deref() {
            None => Ok(default),
            Some("true" | "yes" | "y" | "1") => Ok(true),
            Some("false" | "no" | "n" | "0") => Ok(false),
            Some(_) => Err(self.error(name, "must be true or false")),
        }
    }

    /// Reads a flag that is true by default, and that has an older name with the opposite meaning.
    pub(super) fn flag_unless(&self, name: &str, opposite: &str) -> Result<bool, ConfigError> {
        if self.has(name) && self.has(opposite) {
            return Err(self.error(name, &format!("cannot be set together with oauth.{opposite}")));
        }
        self.flag(name, !self.flag(opposite, false)?)
    }

    pub(super) fn expects_jwt(&self) -> Result<bool, ConfigError> {
        self.flag_unless("access.token.is.jwt", "tokens.not.jwt")
    }

    /// The number has 32 bits, so that no sum or conversion to milliseconds overflows.
    pub(super) fn number(&self, name: &str, default: i32) -> Result<i64, ConfigError> {
        let number = self.text(name).map_or(Ok(default), |text| text.parse());
        number
            .map(i64::from)
            .map_err(|_| self.error(name, "must be a whole number"))
    }

    pub(super) fn at_least(&self, name: &str, default: i32, minimum: i64) -> Result<u64, ConfigError> {
        let number = Some(self.number(name, default)?).filter(|number| *number >= minimum);
        number
            .and_then(|number| number.try_into().ok())
            .ok_or_else(|| self.error(name, &format!("must be at least {minimum}")))
    }

    pub fn ask_for_validator(&self) -> bool {
        self.has("jwks.endpoint.uri") || self.has("introspection.endpoint.uri")
    }

    fn is_from_request(&self, name: &str) -> bool {
        self.is_dynamic && self.has(name) && self.overriding(name).is_none()
    }

    pub(super) fn refuse_from_request(&self, name: &str) -> Result<(), ConfigError> {
        match self.is_from_request(name) {
            true => Err(self.error(
                name,
                "cannot come from a dynamic config; set it in the node's file",
            )),
            false => Ok(()),
        }
    }

    /// Reads an address or a path. One from a request must be listed in the system property `list`, because a
    /// request that changes configs must not make the node send its secret or a file to somebody else.
    pub(super) fn allowed(&self, name: &str, list: &str) -> Result<String, ConfigError> {
        let value = self.required(name)?;
        if self.is_from_request(name) && !(self.property)(list).is_some_and(|list| is_listed(&list, &value)) {
            return Err(self.error(
                name,
                &format!("comes from a dynamic config, so -D{list} must list it"),
            ));
        }
        Ok(value)
    }

    pub(super) fn names_in_jaas(&self) -> impl Iterator<Item = &'a str> {
        self.jaas.keys().filter_map(|key| key.strip_prefix("oauth."))
    }

    fn unknown_names(&self) -> impl Iterator<Item = &'a str> {
        let is_known =
            |name: &str| name.starts_with(EXTENSION_PREFIX) || KNOWN.split(' ').any(|known| known == name);
        self.names_in_jaas().filter(move |name| !is_known(name))
    }

    /// Without one of these options, the listener accepts more tokens.
    pub(super) fn refuse_misspelled_checks(&self) -> Result<(), ConfigError> {
        for check in ["check.audience", "custom.claim.check"] {
            if !self.has(check) && self.unknown_names().any(|name| resembles(name, check)) {
                return Err(self.error(check, "is misspelled, so tokens would pass without that check"));
            }
        }
        Ok(())
    }

    pub(super) fn warn_of_ignored(&self) {
        for name in self.unknown_names() {
            // In a dynamic config, a config provider may have put a secret of the node into the name.
            let name = if self.is_dynamic { "[hidden]" } else { name };
            warn!(
                "{}",
                self.error(name, "is ignored: Strimzi's library 0.18.1 has no such option")
            );
        }
        if self.flag("enable.metrics", false) == Ok(true) {
            warn!(
                "{}",
                self.error(
                    "enable.metrics",
                    "has no effect: kavka lacks the library's metrics"
                )
            );
        }
    }

    pub(super) fn error(&self, name: &str, complaint: &str) -> ConfigError {
        let source = self
            .overriding(name)
            .map(|(source, _)| format!(", which {source} sets,"));
        ConfigError::rule(format!(
            "The option oauth.{name} of listener {}{} {complaint}",
            self.listener_name,
            source.unwrap_or_default()
        ))
    }
}
