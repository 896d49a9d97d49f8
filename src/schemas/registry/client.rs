//! The typed calls of `kavka schemas` and the console, to any registry with Confluent's API.

use std::collections::BTreeMap;
use std::fmt;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::http::{Method, Uri};
use base64::prelude::{BASE64_STANDARD, Engine};
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::runtime::Handle;

use super::api::Caller;
use super::auditing::RequestOrigin;
use super::remote::{RemoteError, RemoteRegistry};
use super::service::Registry;
use super::{ApiRequest, ApiResponse, subject};
use kavka_cluster_client::{Properties, REGISTRY_LOGIN, REGISTRY_TOKEN};
use kavka_io::threads;
use kavka_schema_formats::SchemaType;

/// A change may have to wait for the election of a writer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(25);
/// The time to fetch the schema that a record names. It is short, because a page of the console or a consumer
/// stands still meanwhile.
const LOOK_UP_TIMEOUT: Duration = Duration::from_secs(4);
/// After a look-up has waited in vain, others fail at once for this long. Else each page would wait again.
const LOOK_UP_PAUSE: Duration = Duration::from_secs(30);
const FOLLOWING_TIME: Duration = Duration::from_millis(250);
/// Some registries quote a whole schema in a message.
const MESSAGE_CHARS_MAX: usize = 4000;
/// In a serializer's properties, the login and the token may have this prefix, and `ssl.` keys must have it.
const PREFIX: &str = "schema.registry.";
const NO_SUCH_SUBJECT: u32 = 40401;
const ESCAPED_IN_PATH: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

pub type RegistryCallResult<T> = Result<T, RegistryCallError>;

#[derive(Debug, thiserror::Error)]
pub enum RegistryCallError {
    /// The message does not repeat the URL, which may hold a password.
    #[error("The URL of a schema registry looks like http://HOST:PORT, and holds no login.")]
    Url,
    #[error("A subject needs a name other than '{0}'.")]
    Subject(String),
    #[error("'{0}' is not a reference of the form NAME=SUBJECT:VERSION.")]
    Reference(String),
    #[error(transparent)]
    Tls(#[from] RemoteError),
    #[error("No schema registry answers at {url} ({reason}).")]
    Unreachable { url: String, reason: String },
    #[error("The schema registry has stopped.")]
    Stopped,
    #[error("The answer, with the HTTP status {0}, is not that of a schema registry. Check the URL.")]
    Foreign(u16),
    #[error("{0}")]
    Unusable(String),
    /// `code` is the API's `error_code`, or else the status again.
    #[error("{message}")]
    Refused { status: u16, code: u32, message: String },
}

impl RegistryCallError {
    pub fn is_missing_subject(&self) -> bool {
        matches!(self, Self::Refused { code, .. } if *code == NO_SUCH_SUBJECT)
    }

    /// True if any other request would fail too.
    pub fn is_outage(&self) -> bool {
        matches!(
            self,
            Self::Unreachable { .. }
                | Self::Stopped
                | Self::Foreign(_)
                | Self::Refused {
                    status: 401 | 500..,
                    ..
                }
        )
    }

    /// True if the subject is missing, or if this registry lacks the route.
    pub(super) fn is_not_found(&self) -> bool {
        matches!(self, Self::Refused { status, .. } | Self::Foreign(status) if [404, 405].contains(status))
    }

    fn of_response(response: &ApiResponse) -> Self {
        #[derive(Deserialize)]
        struct ErrorBody {
            error_code: u32,
            message: String,
        }
        let status = response.status;
        let (code, message) = match serde_json::from_slice::<ErrorBody>(&response.body) {
            Ok(body) => (body.error_code, one_line(&body.message)),
            // A proxy may be the one that asks for the login.
            Err(_) if [401, 403].contains(&status) => (u32::from(status), format!("HTTP status {status}.")),
            Err(_) => return Self::Foreign(status),
        };
        Self::Refused {
            status,
            code,
            message,
        }
    }
}

#[derive(Debug, Clone, Hash, Serialize, Deserialize)]
pub struct SchemaReference {
    pub name: String,
    pub(crate) subject: String,
    pub version: i32,
}

impl SchemaReference {
    /// Reads `NAME=SUBJECT:VERSION`. The subject may have the colons of a context.
    pub fn parse(text: &str) -> RegistryCallResult<Self> {
        let parts = || {
            let (name, rest) = text.split_once('=')?;
            let (subject, version) = rest.rsplit_once(':')?;
            Some(Self {
                name: name.to_owned(),
                subject: subject.to_owned(),
                version: version.parse().ok()?,
            })
        };
        parts().ok_or_else(|| RegistryCallError::Reference(text.to_owned()))
    }

    /// A plain subject lies in the context of the one that refers to it.
    pub fn subject_seen_from(&self, referrer: &str) -> String {
        subject::qualified(subject::context_of(referrer), &self.subject)
    }
}

impl fmt::Display for SchemaReference {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}={}:{}", self.name, self.subject, self.version)
    }
}

/// A schema as requests and answers have it. Early registries know only the field `schema`.
#[derive(Debug, Clone, Hash, Serialize, Deserialize)]
pub struct SchemaText {
    #[serde(rename = "schema")]
    pub text: String,
    #[serde(rename = "schemaType", skip_serializing_if = "Option::is_none")]
    kind: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    references: Option<Vec<SchemaReference>>,
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub metadata: Value,
    #[serde(default, rename = "ruleSet", skip_serializing_if = "Value::is_null")]
    pub rules: Value,
}

impl SchemaText {
    /// Drops a byte order mark and turns CRLF into LF, so that a schema gets the same id whichever editor or
    /// browser its text comes from.
    pub fn new(kind: SchemaType, text: &str, references: Vec<SchemaReference>) -> Self {
        Self {
            text: text.trim_start_matches('\u{feff}').replace("\r\n", "\n"),
            kind: (kind != SchemaType::Avro).then(|| kind.name().to_owned()),
            references: Some(references).filter(|all| !all.is_empty()),
            metadata: Value::Null,
            rules: Value::Null,
        }
    }

    pub fn type_name(&self) -> &str {
        self.kind.as_deref().unwrap_or(SchemaType::Avro.name())
    }

    pub fn references(&self) -> &[SchemaReference] {
        self.references.as_deref().unwrap_or_default()
    }
}

#[derive(Debug, Deserialize)]
pub struct SubjectVersion {
    /// If an alias was asked for, this is the subject behind it.
    pub subject: String,
    pub version: u32,
    pub id: u32,
    #[serde(flatten)]
    pub schema: SchemaText,
}

#[derive(Debug)]
pub struct CompatibilityVerdict {
    pub is_compatible: bool,
    pub reasons: Vec<String>,
    /// Why a compatible schema is not truly safe. Only kavka's registry tells that.
    pub warnings: Vec<String>,
}

#[derive(Clone)]
pub struct RegistryClient(WayToRegistry);

#[derive(Clone)]
enum WayToRegistry {
    Remote {
        /// Each instance comes with its URL.
        instances: Vec<(String, RemoteRegistry)>,
        /// When a look-up last waited for them in vain.
        gave_up_at: Arc<Mutex<Option<Instant>>>,
    },
    /// The registry's connections belong to its runtime, so a request must run there.
    InProcess(Arc<Registry>, Handle, Caller, RequestOrigin),
}

impl RegistryClient {
    /// `urls` are parted by commas, `ssl_keys` are a client's `ssl.` properties, and `login` is
    /// `USER:PASSWORD`.
    pub fn remote(
        urls: &str,
        ssl_keys: &BTreeMap<String, String>,
        login: Option<&str>,
    ) -> RegistryCallResult<Self> {
        let mut instances = Vec::new();
        for url in urls.split(',') {
            let url = sound_url(url).ok_or(RegistryCallError::Url)?;
            let mut remote = RemoteRegistry::new(&url, ssl_keys, ANSWER_TIMEOUT)?;
            remote.authorization = login.map(|login| format!("Basic {}", BASE64_STANDARD.encode(login)));
            instances.push((url, remote));
        }
        Ok(Self(WayToRegistry::Remote {
            instances,
            gave_up_at: Arc::default(),
        }))
    }

    /// Takes the login and the TLS from the properties of a serializer.
    pub fn from_properties(url: &str, properties: &Properties) -> RegistryCallResult<Self> {
        let property = |key: &str| properties.text(key).filter(|text| !text.is_empty());
        let ssl_keys = properties.0.iter().filter_map(|(key, text)| {
            let key = key.strip_prefix(PREFIX).filter(|key| key.starts_with("ssl."))?;
            Some((key.to_owned(), text.clone()))
        });
        let login = property(&format!("{PREFIX}{REGISTRY_LOGIN}")).or(property(REGISTRY_LOGIN));
        let token = property(&format!("{PREFIX}{REGISTRY_TOKEN}")).or(property(REGISTRY_TOKEN));
        let client = Self::remote(url, &BTreeMap::from_iter(ssl_keys), login)?;
        Ok(match (login, token) {
            (None, Some(token)) => client.with_bearer_token(token),
            _ => client,
        })
    }

    /// The token replaces the login.
    pub(crate) fn with_bearer_token(mut self, token: &str) -> Self {
        if let WayToRegistry::Remote { instances, .. } = &mut self.0 {
            for (_, remote) in instances {
                remote.authorization = Some(format!("Bearer {token}"));
            }
        }
        self
    }

    /// Gives all calls the short timeout of a look-up.
    pub(super) fn impatient(mut self) -> Self {
        if let WayToRegistry::Remote { instances, .. } = &mut self.0 {
            for (_, remote) in instances {
                remote.timeout = LOOK_UP_TIMEOUT;
            }
        }
        self
    }

    /// Returns when the registry knows all that was registered before the call. No request makes sure of that
    /// for an outside one, whose instances follow their writer within moments.
    pub(super) async fn catch_up(&self) -> RegistryCallResult<()> {
        let WayToRegistry::InProcess(registry, runtime, ..) = self.0.clone() else {
            tokio::time::sleep(FOLLOWING_TIME).await;
            return Ok(());
        };
        let caught_up = runtime.spawn(async move { registry.catch_up().await }).await;
        let caught_up = caught_up.map_err(|_| RegistryCallError::Stopped)?;
        caught_up.map_err(|error| RegistryCallError::of_response(&error.into()))
    }

    pub(super) fn in_process(
        registry: Arc<Registry>,
        runtime: Handle,
        caller: Caller,
        origin: RequestOrigin,
    ) -> Self {
        Self(WayToRegistry::InProcess(registry, runtime, caller, origin))
    }

    /// Returns the subjects in sorted order.
    pub async fn subjects(&self) -> RegistryCallResult<Vec<String>> {
        let mut subjects: Vec<String> = self.ask(Method::GET, "/subjects", None).await?;
        subjects.sort_unstable();
        Ok(subjects)
    }

    /// The oldest comes first.
    pub async fn versions(&self, subject: &str) -> RegistryCallResult<Vec<u32>> {
        let target = format!("/subjects/{}/versions", in_path(subject)?);
        let mut versions: Vec<u32> = self.ask(Method::GET, &target, None).await?;
        versions.sort_unstable();
        Ok(versions)
    }

    /// Without a `number`, it is the latest.
    pub async fn version(&self, subject: &str, number: Option<u32>) -> RegistryCallResult<SubjectVersion> {
        let number = number.map_or_else(|| "latest".to_owned(), |number| number.to_string());
        let target = format!("/subjects/{}/versions/{number}", in_path(subject)?);
        self.ask(Method::GET, &target, None).await
    }

    pub async fn schema_with_id(&self, id: u32) -> RegistryCallResult<SchemaText> {
        self.ask(Method::GET, &format!("/schemas/ids/{id}"), None).await
    }

    /// Returns the schema's id.
    pub async fn register(
        &self,
        subject: &str,
        schema: &SchemaText,
        normalizes: bool,
    ) -> RegistryCallResult<u32> {
        #[derive(Deserialize)]
        struct IdBody {
            id: u32,
        }
        let query = if normalizes { "?normalize=true" } else { "" };
        let target = format!("/subjects/{}/versions{query}", in_path(subject)?);
        let body: IdBody = self.ask(Method::POST, &target, Some(json!(schema))).await?;
        Ok(body.id)
    }

    /// Makes the check that a registration would make.
    pub async fn check(
        &self,
        subject: &str,
        schema: &SchemaText,
        normalizes: bool,
    ) -> RegistryCallResult<CompatibilityVerdict> {
        #[derive(Deserialize)]
        struct VerdictBody {
            is_compatible: bool,
            messages: Option<Vec<String>>,
            warnings: Option<Vec<String>>,
        }
        let path = format!("/compatibility/subjects/{}/versions", in_path(subject)?);
        let query = if normalizes {
            "?verbose=true&warnings=true&normalize=true"
        } else {
            "?verbose=true&warnings=true"
        };
        let mut answer: RegistryCallResult<VerdictBody> = self
            .ask(Method::POST, &format!("{path}{query}"), Some(json!(schema)))
            .await;
        // Some registries have this route only with a version.
        if answer.as_ref().is_err_and(RegistryCallError::is_not_found) {
            answer = self
                .ask(
                    Method::POST,
                    &format!("{path}/latest{query}"),
                    Some(json!(schema)),
                )
                .await;
        }
        // Some registries answer "not found" for a subject's first schema, which is always compatible. A
        // missing reference could give that answer too, so this makes sure that the subject is missing.
        if answer.as_ref().is_err_and(RegistryCallError::is_not_found)
            && self
                .versions(subject)
                .await
                .is_err_and(|error| error.is_missing_subject())
        {
            return Ok(CompatibilityVerdict {
                is_compatible: true,
                reasons: Vec::new(),
                warnings: Vec::new(),
            });
        }
        let body = answer?;
        let lines = |texts: Option<Vec<String>>| texts.iter().flatten().map(|text| one_line(text)).collect();
        Ok(CompatibilityVerdict {
            is_compatible: body.is_compatible,
            reasons: lines(body.messages),
            warnings: lines(body.warnings),
        })
    }

    /// Deletes one version, or else the subject. Returns the numbers of the deleted versions.
    pub async fn delete(
        &self,
        subject: &str,
        version: Option<u32>,
        is_permanent: bool,
    ) -> RegistryCallResult<Vec<u32>> {
        let (name, query) = (
            in_path(subject)?,
            if is_permanent { "?permanent=true" } else { "" },
        );
        let Some(version) = version else {
            return self
                .ask(Method::DELETE, &format!("/subjects/{name}{query}"), None)
                .await;
        };
        let target = format!("/subjects/{name}/versions/{version}{query}");
        let deleted: u32 = self.ask(Method::DELETE, &target, None).await?;
        Ok(vec![deleted])
    }

    /// The level of compatibility that is in force for a subject, or else for the registry.
    pub async fn level(&self, subject: Option<&str>) -> RegistryCallResult<String> {
        #[derive(Deserialize)]
        struct ConfigBody {
            #[serde(rename = "compatibilityLevel")]
            level: Option<String>,
        }
        if let Some(subject) = subject {
            let target = format!("/config/{}?defaultToGlobal=true", in_path(subject)?);
            // A registry that does not know that parameter finds no level for a subject without one of its
            // own. The registry's level is then asked for below.
            match self.ask::<ConfigBody>(Method::GET, &target, None).await {
                Ok(ConfigBody { level: Some(level) }) => return Ok(level),
                Err(error) if !error.is_not_found() => return Err(error),
                _ => {}
            }
        }
        let body: ConfigBody = self.ask(Method::GET, "/config", None).await?;
        body.level.ok_or(RegistryCallError::Foreign(200))
    }

    pub async fn set_level(&self, subject: Option<&str>, level: &str) -> RegistryCallResult<()> {
        let target = match subject {
            Some(subject) => format!("/config/{}", in_path(subject)?),
            None => "/config".to_owned(),
        };
        let body = json!({ "compatibility": level });
        self.ask::<Value>(Method::PUT, &target, Some(body))
            .await
            .map(drop)
    }

    pub(super) async fn ask<T: DeserializeOwned>(
        &self,
        method: Method,
        target: &str,
        body: Option<Value>,
    ) -> RegistryCallResult<T> {
        let request = ApiRequest {
            method,
            target: target.to_owned(),
            body: body.map(|body| body.to_string()).unwrap_or_default().into(),
            is_forwarded: false,
        };
        body_of(&self.exchange(request).await?)
    }

    /// Makes a look-up. If the registry is in this process, this must not be called on a runtime's thread.
    pub(super) fn get_blocking<T: DeserializeOwned>(&self, target: &str) -> RegistryCallResult<T> {
        let request = ApiRequest {
            method: Method::GET,
            target: target.to_owned(),
            body: Default::default(),
            is_forwarded: false,
        };
        let response = match self.clone().impatient().0 {
            WayToRegistry::Remote {
                instances,
                gave_up_at,
            } => look_up_remotely(&instances, &gave_up_at, &request)?,
            WayToRegistry::InProcess(_, runtime, ..) => runtime.block_on(self.exchange(request))?,
        };
        body_of(&response)
    }

    async fn exchange(&self, request: ApiRequest) -> RegistryCallResult<ApiResponse> {
        match self.0.clone() {
            WayToRegistry::Remote { instances, .. } => {
                let exchange = threads::spawn_blocking(move || first_answer(&instances, &request));
                exchange.await.map_err(|_| RegistryCallError::Stopped)?
            }
            WayToRegistry::InProcess(registry, runtime, caller, origin) => {
                let exchange =
                    runtime.spawn(async move { registry.handle_from(origin, request, caller).await });
                exchange.await.map_err(|_| RegistryCallError::Stopped)
            }
        }
    }
}

fn body_of<T: DeserializeOwned>(response: &ApiResponse) -> RegistryCallResult<T> {
    if response.status != 200 {
        return Err(RegistryCallError::of_response(response));
    }
    serde_json::from_slice(&response.body).map_err(|_| RegistryCallError::Foreign(response.status))
}

/// Like [`first_answer`], but with the pause after a look-up that has failed.
fn look_up_remotely(
    instances: &[(String, RemoteRegistry)],
    gave_up_at: &Mutex<Option<Instant>>,
    request: &ApiRequest,
) -> RegistryCallResult<ApiResponse> {
    let is_paused = gave_up_at.lock().is_some_and(|at| at.elapsed() < LOOK_UP_PAUSE);
    if is_paused && let Some((url, _)) = instances.first() {
        let (url, reason) = (url.clone(), "it was silent a moment ago".to_owned());
        return Err(RegistryCallError::Unreachable { url, reason });
    }
    let began = Instant::now();
    let answer = first_answer(instances, request);
    if answer.is_err() {
        // A quick failure, such as a refused connection, starts no pause, since trying again costs no time.
        let has_waited = began.elapsed() > LOOK_UP_TIMEOUT / 2;
        *gave_up_at.lock() = has_waited.then(Instant::now);
    }
    answer
}

/// Tries the instances in turn, and blocks.
fn first_answer(
    instances: &[(String, RemoteRegistry)],
    request: &ApiRequest,
) -> RegistryCallResult<ApiResponse> {
    // This first error would be returned only if there were no instance at all.
    let mut failure = RegistryCallError::Url;
    for (url, remote) in instances {
        let (reason, was_refused) = match remote.exchange(request) {
            Ok(response) => return Ok(response),
            Err(RemoteError::Request(ureq::Error::Io(error))) => {
                (error.to_string(), error.kind() == ErrorKind::ConnectionRefused)
            }
            Err(error) => (error.to_string(), false),
        };
        let url = url.clone();
        failure = RegistryCallError::Unreachable { url, reason };
        // A deletion that may have arrived is not repeated, since it could then hit a version that has been
        // registered meanwhile.
        if request.method == Method::DELETE && !was_refused {
            break;
        }
    }
    Err(failure)
}

/// Returns the URL with its scheme, or `None` if it is unfit. `HOST:PORT` alone stands for http.
fn sound_url(text: &str) -> Option<String> {
    let (scheme, rest) = text.trim().split_once("://").unwrap_or(("http", text.trim()));
    let scheme = scheme.to_ascii_lowercase();
    let url = format!("{scheme}://{rest}");
    let has_host = url
        .parse::<Uri>()
        .ok()?
        .host()
        .is_some_and(|host| !host.is_empty());
    let is_http = scheme == "http" || scheme == "https";
    (is_http && has_host && !rest.contains(['@', '?', '#'])).then_some(url)
}

/// Escapes a subject for a path. Three names are refused because they would vanish from it. A request for
/// the config of such a subject could then hit `/config/`, which is that of the whole registry.
pub(super) fn in_path(subject: &str) -> RegistryCallResult<String> {
    match subject {
        "" | "." | ".." => Err(RegistryCallError::Subject(subject.to_owned())),
        _ => Ok(utf8_percent_encode(subject, ESCAPED_IN_PATH).to_string()),
    }
}

fn one_line(message: &str) -> String {
    let letters = message.trim().chars().take(MESSAGE_CHARS_MAX);
    letters
        .map(|letter| if letter.is_whitespace() { ' ' } else { letter })
        .collect()
}

#[cfg(test)]
#[path = "client_test.rs"]
mod client_test;
