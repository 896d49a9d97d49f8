//! Fetches credentials from their source, and assumes a role with them.

use std::net::{IpAddr, Ipv6Addr};
use std::time::{Duration, UNIX_EPOCH};

use serde_json::Value;
use ureq::http::{Request, Uri, request};
use ureq::{Agent, Proxy};

use super::environment::{CONTAINER_TOKEN_FILE, Environment, token_endpoint};
use super::signature::Call;
use super::source::{Source, WebIdentity};
use crate::https_client;
use kavka_config::ConfigError;

const STS: &str = "Amazon's token service";
const STS_VERSION: (&str, &str) = ("Version", "2011-06-15");
const SESSION_NAME: &str = "kavka";
const CONTAINER: &str = "the container's service for credentials";
const INSTANCE: &str = "no variable or profile has any, and the instance's metadata service";
const TIMEOUT: Duration = Duration::from_secs(5);
const ANSWER_BYTES_MAX: u64 = 1 << 20;

/// It has no `Debug`, because it holds secrets.
#[derive(Clone)]
pub struct Credentials {
    pub key_id: String,
    pub secret: String,
    pub token: Option<String>,
    /// Only the credentials from a service have a known end.
    pub expires_ms: Option<i64>,
}

/// No text in here may quote a URL or an answer, which hold secrets.
#[derive(Debug, Clone, thiserror::Error)]
pub enum CredentialsError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("the id or the secret of an access key is missing in {0}")]
    HalfKey(&'static str),
    #[error("the access key in {0} has a space or a character outside of ASCII")]
    OddKey(&'static str),
    #[error(
        "kavka cannot use the {1} of the AWS profile {0:?}. Give it an access key or a web identity, or set \
         AWS_CONFIG_FILE and AWS_SHARED_CREDENTIALS_FILE to files without that line"
    )]
    UnusableProfile(String, &'static str),
    #[error("the AWS profile {0:?} has no access key")]
    EmptyProfile(String),
    #[error(
        "no variable or profile has any, and AWS_EC2_METADATA_DISABLED or -Daws.disableEc2Metadata \
         forbids the instance's role"
    )]
    NoSource,
    #[error("{CONTAINER} needs an https:// URL, unless it is on loopback or at the address of ECS or EKS")]
    ExposedContainer,
    #[error("{0} cannot be asked: {1}")]
    Request(&'static str, String),
    #[error("{0} answered with the status {1} and the code {2:?}")]
    Status(&'static str, u16, String),
    #[error("{0} answered without credentials")]
    Malformed(&'static str),
}

pub type Found<T = Credentials> = Result<T, CredentialsError>;

pub(crate) fn fetch(source: Source, environment: &dyn Environment, region: &str) -> Found {
    match source {
        Source::Keys(credentials, _) => Ok(credentials),
        Source::WebIdentity(identity) => of_web_identity(environment, &identity, region),
        Source::Container(url) => of_container(environment, &url),
        Source::Instance(url) => of_instance(url.as_deref().unwrap_or("http://169.254.169.254")),
    }
}

fn read_token(path: &str) -> Result<String, ConfigError> {
    kavka_config::text::read(path).map_err(|error| ConfigError::File {
        path: path.into(),
        reason: error.to_string(),
    })
}

fn of_web_identity(environment: &dyn Environment, identity: &WebIdentity, region: &str) -> Found {
    let token = read_token(&identity.token_file)?;
    let form = form_urlencoded::Serializer::new(String::new())
        .extend_pairs([
            ("Action", "AssumeRoleWithWebIdentity"),
            STS_VERSION,
            ("RoleArn", &identity.role),
            (
                "RoleSessionName",
                identity.session_name.as_deref().unwrap_or(SESSION_NAME),
            ),
            ("WebIdentityToken", token.trim()),
        ])
        .finish();
    let request = Request::post(sts_url(environment, region))
        .header("Content-Type", "application/x-www-form-urlencoded");
    of_answer(STS, &ask(STS, request, Some(&form))?)
}

pub(crate) struct Role<'a> {
    pub arn: &'a str,
    pub session_name: Option<&'a str>,
    pub external_id: Option<&'a str>,
}

impl Role<'_> {
    pub fn assume(
        &self,
        environment: &dyn Environment,
        own: &Credentials,
        region: &str,
        now_ms: i64,
    ) -> Found {
        let mut parameters = vec![
            ("Action", "AssumeRole"),
            STS_VERSION,
            ("RoleArn", self.arn),
            ("RoleSessionName", self.session_name.unwrap_or(SESSION_NAME)),
        ];
        parameters.extend(self.external_id.map(|id| ("ExternalId", id)));
        let url = sts_url(environment, region);
        let host = url.split('/').nth(2).unwrap_or_default();
        let call = Call {
            service: "sts",
            region,
            host,
            parameters: &parameters,
        };
        let request = Request::get(format!("{url}/?{}", call.signed_query(own, now_ms)));
        of_answer(STS, &ask(STS, request, None)?)
    }
}

fn sts_url(environment: &dyn Environment, region: &str) -> String {
    match environment.variable("AWS_ENDPOINT_URL_STS") {
        Some(url) => url.trim_end_matches('/').to_owned(),
        None => token_endpoint(environment, region),
    }
}

/// As in Amazon's libraries, a container's token goes without TLS only to this machine, or to the agents of
/// ECS and EKS. No name but `localhost` counts, because a name may resolve otherwise for the request.
pub fn is_safe_for_token(url: &Uri) -> bool {
    const EKS: Ipv6Addr = Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x23);
    let host = url.host().unwrap_or_default();
    let is_local = match host.trim_matches(['[', ']']).parse() {
        Ok(IpAddr::V4(address)) => matches!(address.octets(), [127, ..] | [169, 254, 170, 2 | 23]),
        Ok(IpAddr::V6(address)) => address.is_loopback() || address == EKS,
        Err(_) => host.eq_ignore_ascii_case("localhost"),
    };
    is_local || url.scheme_str() == Some("https")
}

fn of_container(environment: &dyn Environment, url: &str) -> Found {
    if !url.parse().is_ok_and(|url| is_safe_for_token(&url)) {
        return Err(CredentialsError::ExposedContainer);
    }
    let mut request = Request::get(url);
    if let Some(file) = environment.variable(CONTAINER_TOKEN_FILE) {
        request = request.header("Authorization", read_token(file)?.trim());
    } else if let Some(token) = environment.variable("AWS_CONTAINER_AUTHORIZATION_TOKEN") {
        request = request.header("Authorization", token.trim());
    }
    of_answer(CONTAINER, &ask(CONTAINER, request, None)?)
}

fn of_instance(url: &str) -> Found {
    let begin =
        Request::put(format!("{url}/latest/api/token")).header("X-aws-ec2-metadata-token-ttl-seconds", "60");
    let session = ask(INSTANCE, begin, Some(""))?;
    let get = |role: &str| {
        let request = Request::get(format!("{url}/latest/meta-data/iam/security-credentials/{role}"));
        ask(
            INSTANCE,
            request.header("X-aws-ec2-metadata-token", session.trim()),
            None,
        )
    };
    let role = get("")?;
    of_answer(INSTANCE, &get(role.trim())?)
}

fn ask(service: &'static str, request: request::Builder, body: Option<&str>) -> Found<String> {
    let is_https = request.uri_ref().and_then(Uri::scheme_str) == Some("https");
    let config = Agent::config_builder()
        .timeout_global(Some(TIMEOUT))
        .http_status_as_error(false)
        .max_redirects(0)
        // Without TLS, a proxy would see the credentials, or get those of its own machine.
        .proxy(Proxy::try_from_env().filter(|_| is_https))
        .user_agent("kavka")
        .build();
    let agent = https_client::agent(config, is_https.then_some(&[][..]))?;
    let exchange = || -> Result<(u16, String), ureq::Error> {
        let mut response = match body {
            Some(body) => agent.run(request.body(body)?)?,
            None => agent.run(request.body(())?)?,
        };
        let text = response
            .body_mut()
            .with_config()
            .limit(ANSWER_BYTES_MAX)
            .read_to_string()?;
        Ok((response.status().as_u16(), text))
    };
    match exchange() {
        Ok((200, text)) => Ok(text),
        Ok((status, text)) => {
            let code = element(&text, "Code").unwrap_or_default();
            Err(CredentialsError::Status(service, status, format!("{code:.40}")))
        }
        Err(ureq::Error::BadUri(_)) => Err(CredentialsError::Request(
            service,
            "its URL is invalid".to_owned(),
        )),
        Err(error) => Err(CredentialsError::Request(service, error.to_string())),
    }
}

/// The token service answers in XML, and the others in JSON.
fn of_answer(service: &'static str, text: &str) -> Found {
    let json: Value = serde_json::from_str(text).unwrap_or_default();
    let field = |name: &str| json[name].as_str().or_else(|| element(text, name));
    let read = || {
        let end = humantime::parse_rfc3339(&field("Expiration")?.replace("+00:00", "Z")).ok()?;
        Some(Credentials {
            key_id: field("AccessKeyId")?.to_owned(),
            secret: field("SecretAccessKey")?.to_owned(),
            token: field("Token").or(field("SessionToken")).map(str::to_owned),
            expires_ms: Some(i64::try_from(end.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok()?),
        })
    };
    read().ok_or(CredentialsError::Malformed(service))
}

fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    Some(xml.split_once(&format!("<{name}>"))?.1.split_once('<')?.0.trim())
}

#[cfg(test)]
mod credentials_test {
    #[test]
    fn token_goes_without_tls_only_to_loopback_and_the_agents() {
        let is_safe = |url: String| super::is_safe_for_token(&url.parse().unwrap());
        for host in "localhost:80 127.0.0.9 [::1]:80 169.254.170.2 169.254.170.23 [fd00:ec2::23]".split(' ') {
            assert!(is_safe(format!("http://{host}/v1")), "{host}");
        }
        for host in "192.0.2.1 169.254.170.3 [2001:db8::1] localhost.invalid 127.0.0.1@a.invalid".split(' ') {
            assert!(!is_safe(format!("http://{host}/v1")), "{host}");
            assert!(is_safe(format!("https://{host}/v1")), "{host}");
        }
    }
}
