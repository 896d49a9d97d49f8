//! Reads Amazon's settings from the variables and from the JVM's options.

use std::collections::BTreeMap;

pub const CREDENTIAL_VARIABLES: [&str; 3] =
    ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];
pub const CREDENTIAL_PROPERTIES: [&str; 3] = ["aws.accessKeyId", "aws.secretAccessKey", "aws.sessionToken"];
pub const CONTAINER_TOKEN_FILE: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";
/// The regions that begin like this do not lie under `amazonaws.com`.
const DOMAINS: [(&str, &str); 2] = [("cn-", "amazonaws.com.cn"), ("eusc-", "amazonaws.eu")];

/// An empty value counts as absent.
pub trait Environment {
    fn variable(&self, name: &str) -> Option<&str>;

    /// Returns a system property of the JVM's options.
    fn property(&self, name: &str) -> Option<String>;
}

/// The variables of this process that are not empty.
pub fn variables() -> BTreeMap<String, String> {
    let variables = std::env::vars_os()
        .filter_map(|(name, text)| Some((name.into_string().ok()?, text.into_string().ok()?)));
    variables.filter(|(_, text)| !text.is_empty()).collect()
}

/// As in Amazon's library for Java, a system property wins over its variable.
pub fn setting(environment: &dyn Environment, property: &str, variable: &str) -> Option<String> {
    environment
        .property(property)
        .or_else(|| environment.variable(variable).map(str::to_owned))
}

/// Amazon's library takes no other word than `true` for a switch.
pub(super) fn is_switched_on(environment: &dyn Environment, property: &str, variable: &str) -> bool {
    setting(environment, property, variable).is_some_and(|text| text.trim().eq_ignore_ascii_case("true"))
}

pub fn domain_of(region: &str) -> Option<&'static str> {
    let row = DOMAINS.iter().find(|(start, _)| region.starts_with(start));
    row.map(|(_, domain)| *domain)
}

pub fn wants_fips(environment: &dyn Environment) -> bool {
    is_switched_on(environment, "aws.useFipsEndpoint", "AWS_USE_FIPS_ENDPOINT")
}

pub fn wants_dual_stack(environment: &dyn Environment) -> bool {
    is_switched_on(
        environment,
        "aws.useDualstackEndpoint",
        "AWS_USE_DUALSTACK_ENDPOINT",
    )
}

pub fn token_endpoint(environment: &dyn Environment, region: &str) -> String {
    let is_dual_stack = wants_dual_stack(environment);
    // GovCloud's ordinary endpoint is the one for FIPS.
    let is_fips_anyway = region.starts_with("us-gov-") && !is_dual_stack;
    let service = if wants_fips(environment) && !is_fips_anyway {
        "sts-fips"
    } else {
        "sts"
    };
    let domain = domain_of(region).unwrap_or(if is_dual_stack { "api.aws" } else { "amazonaws.com" });
    format!("https://{service}.{region}.{domain}")
}
