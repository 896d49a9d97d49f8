//! A client's login to Amazon MSK with an IAM identity.
//!
//! It stands in for both mechanisms of Amazon's library for Java, and always speaks OAUTHBEARER. The token is
//! a signed URL, which each login makes anew.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;

use super::mechanism::{ClientExchange, ClientMechanism, SaslError};
use super::module_options::{ModuleOptions, non_blank};
use super::oauthbearer::message;
use super::{SaslClient, jaas};
use crate::aws::Source;
use crate::aws::credentials::{self, Credentials, CredentialsError, Found, Role};
use crate::aws::environment::{Environment, setting, variables};
use crate::aws::profile::Profile;
use crate::aws::signature::Call;
use kavka_config::java::jvm_options::system_property;
use kavka_config::listeners::SecurityProtocol;
use kavka_config::{ConfigError, ListenerSettings};
use kavka_telemetry::warn;

const MECHANISM: &str = "AWS_MSK_IAM";
const MODULE: &str = "software.amazon.msk.auth.iam.IAMLoginModule";
const HANDLER: &str = "software.amazon.msk.auth.iam.IAMClientCallbackHandler";
const OAUTH_HANDLER: &str = "software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler";
const LOGIN_HANDLER_KEY: &str = "sasl.login.callback.handler.class";
const OPTIONS: [&str; 5] = [
    "awsProfileName",
    "awsRoleArn",
    "awsRoleSessionName",
    "awsRoleExternalId",
    "awsStsRegion",
];
/// These do not change who logs in.
const IGNORED_OPTIONS: [&str; 3] = ["awsDebugCreds", "awsMaxRetries", "awsMaxBackOffTimeMs"];
/// The least time between two searches for credentials.
const PAUSE_MS: i64 = 1000;

/// True if a client's settings ask for this login.
pub fn is_msk_login(settings: &ListenerSettings<'_>, mechanism: &str) -> bool {
    mechanism == MECHANISM
        || mechanism == "OAUTHBEARER" && settings.text(LOGIN_HANDLER_KEY) == Some(OAUTH_HANDLER)
}

/// Checks the settings. The first login searches for credentials.
pub(super) fn client(settings: &ListenerSettings<'_>, mechanism: &str) -> Result<SaslClient, ConfigError> {
    for key in [
        LOGIN_HANDLER_KEY,
        "sasl.client.callback.handler.class",
        "sasl.login.class",
    ] {
        if let Some(class) =
            non_blank(settings, key).filter(|class| ![HANDLER, OAUTH_HANDLER].contains(class))
        {
            return Err(ConfigError::invalid(key, class, "kavka cannot run Java classes"));
        }
    }
    let protocol = settings
        .text("security.protocol")
        .and_then(SecurityProtocol::from_name);
    if !protocol.is_some_and(|protocol| protocol.uses_tls()) {
        return Err(ConfigError::rule(
            "The IAM login needs security.protocol=SASL_SSL, because whoever sees its token can use it",
        ));
    }
    let class = if mechanism == MECHANISM {
        MODULE
    } else {
        jaas::OAUTHBEARER_MODULE
    };
    let modules = jaas::of_client_among(settings, &[class])?;
    let options = ModuleOptions::find(settings, &modules, class)?
        .module
        .options
        .clone();
    for name in options.keys().map(String::as_str) {
        if name.starts_with("aws") && !OPTIONS.contains(&name) && !IGNORED_OPTIONS.contains(&name) {
            // A misplaced quote can pull a secret into the name.
            let name = name.split([' ', '=']).next().unwrap_or_default();
            return Err(ConfigError::rule(format!(
                "kavka does not support the JAAS option {name}, but only {}",
                OPTIONS.join(", ")
            )));
        }
    }
    let login = Login {
        options,
        variables: variables(),
        last_search: Mutex::default(),
    };
    Ok(SaslClient {
        mechanism_name: "OAUTHBEARER".to_owned(),
        mechanism: Arc::new(MskClient(Arc::new(login))),
    })
}

struct Login {
    options: BTreeMap<String, String>,
    variables: BTreeMap<String, String>,
    /// Its result, and when the next one is due. A search holds the lock, so that logins share it.
    last_search: Mutex<Option<(Found, i64)>>,
}

impl Environment for Login {
    fn variable(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(String::as_str)
    }

    fn property(&self, name: &str) -> Option<String> {
        system_property(name).filter(|text| !text.is_empty())
    }
}

impl Login {
    fn option(&self, name: &str) -> Option<&str> {
        self.options.get(name).map(String::as_str)
    }

    fn token(&self, broker_host: &str, now_ms: i64) -> Result<String, SaslError> {
        let region = self.region(broker_host).ok_or_else(|| {
            SaslError::Invalid(format!(
                "the name {broker_host} shows no region of AWS, so set AWS_REGION"
            ))
        })?;
        let credentials = self
            .credentials(&region, now_ms)
            .map_err(|error| SaslError::Invalid(format!("there are no credentials for AWS: {error}")))?;
        let host = &format!("kafka.{region}.amazonaws.com");
        let call = Call {
            service: "kafka-cluster",
            region: &region,
            host,
            parameters: &[("Action", "kafka-cluster:Connect")],
        };
        let (query, version) = (call.signed_query(&credentials, now_ms), env!("CARGO_PKG_VERSION"));
        Ok(URL_SAFE_NO_PAD.encode(format!("https://{host}/?{query}&User-Agent=kavka%2F{version}")))
    }

    /// MSK's brokers have names such as `b-1.orders.abc.c2.kafka.eu-west-1.amazonaws.com`.
    fn region(&self, broker_host: &str) -> Option<String> {
        let labels: Vec<&str> = broker_host.split('.').collect();
        let of_host = labels.windows(3).find_map(|labels| match labels {
            ["kafka" | "kafka-serverless", region, "amazonaws"] => Some((*region).to_owned()),
            _ => None,
        });
        of_host
            .or_else(|| setting(self, "aws.region", "AWS_REGION"))
            .or_else(|| self.variable("AWS_DEFAULT_REGION").map(str::to_owned))
            .or_else(|| Some(self.profile().in_config("region")?.trim().to_owned()))
            // The region becomes a part of the token service's host name.
            .filter(|region| {
                region
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
            })
    }

    fn profile(&self) -> Profile {
        let mut profile = Profile::of_variables(self).with_properties(self);
        if let Some(name) = self.option("awsProfileName") {
            profile.name = name.to_owned();
        }
        profile
    }

    /// Credentials with a known end serve for half of their time, and beyond that while no new ones come.
    /// Others are read again and again, since another program may keep their file current.
    fn credentials(&self, region: &str, now_ms: i64) -> Found {
        let started = Instant::now();
        let mut last_search = self.last_search.lock();
        if let Some((found, due_ms)) = &*last_search
            && now_ms < *due_ms
        {
            return found.clone();
        }
        let left_ms = |credentials: &Credentials| credentials.expires_ms.map_or(0, |end| end - now_ms);
        let found = match (self.search(region, now_ms), last_search.take()) {
            (Err(error), Some((Ok(old), _))) if left_ms(&old) > 0 => {
                warn!("The credentials for AWS cannot be renewed, so the old ones stay in use: {error}");
                Ok(old)
            }
            (found, _) => found,
        };
        let pause_ms = PAUSE_MS + started.elapsed().as_millis() as i64;
        let due_ms = now_ms + pause_ms.max(found.as_ref().map_or(0, left_ms) / 2);
        *last_search = Some((found.clone(), due_ms));
        found
    }

    /// A source that is set up only in part ends the search, because the next one would be another identity.
    fn source(&self) -> Found<Source> {
        let profile = self.profile();
        if self.option("awsProfileName").is_some() {
            return Source::of_profile(&profile, &Err)?.ok_or(CredentialsError::EmptyProfile(profile.name));
        }
        Source::first(self, &profile, &|error| match error {
            CredentialsError::EmptyProfile(name) if name == "default" => Ok(()),
            error => Err(error),
        })
    }

    fn search(&self, region: &str, now_ms: i64) -> Found {
        let region = self.option("awsStsRegion").unwrap_or(region);
        let own = credentials::fetch(self.source()?, self, region)?;
        let Some(arn) = self.option("awsRoleArn") else {
            return Ok(own);
        };
        let role = Role {
            arn,
            session_name: self.option("awsRoleSessionName"),
            external_id: self.option("awsRoleExternalId"),
        };
        role.assume(self, &own, region, now_ms)
    }
}

struct MskClient(Arc<Login>);

impl ClientMechanism for MskClient {
    fn start(&self, server_host: &str) -> Box<dyn ClientExchange> {
        Box::new(MskExchange {
            login: self.0.clone(),
            host: server_host.to_ascii_lowercase(),
            steps: 0,
        })
    }
}

struct MskExchange {
    login: Arc<Login>,
    host: String,
    steps: usize,
}

impl ClientExchange for MskExchange {
    fn step(&mut self, challenge: &[u8], now_ms: i64) -> Result<Option<Vec<u8>>, SaslError> {
        self.steps += 1;
        match self.steps {
            1 => Ok(Some(message::encode(&self.login.token(&self.host, now_ms)?, &[]))),
            // An empty challenge accepts the token. Any other is an error, which the client must acknowledge.
            2 if challenge.is_empty() => Ok(None),
            2 => Ok(Some(message::SEPARATOR.into())),
            _ => Err(SaslError::Invalid("the broker refused the token".to_owned())),
        }
    }
}

#[cfg(test)]
#[path = "msk_test.rs"]
mod msk_test;
