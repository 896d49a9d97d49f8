//! Finds the first source that has credentials: an access key in the variables or in the JVM's options, a web
//! identity, a profile, the container, or the instance. It sends no request.

use super::credentials::{Credentials, CredentialsError, Found};
use super::environment::{CREDENTIAL_PROPERTIES, CREDENTIAL_VARIABLES, Environment, is_switched_on, setting};
use super::profile::{CredentialsFile, Profile};

/// The property and the variable of the token's file, of the role, and of the session's name.
pub const WEB_IDENTITY_SETTINGS: [(&str, &str); 3] = [
    ("aws.webIdentityTokenFile", "AWS_WEB_IDENTITY_TOKEN_FILE"),
    ("aws.roleArn", "AWS_ROLE_ARN"),
    ("aws.roleSessionName", "AWS_ROLE_SESSION_NAME"),
];

pub struct WebIdentity {
    pub token_file: String,
    pub role: String,
    pub session_name: Option<String>,
}

pub enum Source {
    /// An access key, and the file that it was read from, if any.
    Keys(Credentials, Option<CredentialsFile>),
    WebIdentity(WebIdentity),
    /// The URL of the container's service.
    Container(String),
    /// The URL of the metadata service, unless it is the usual one.
    Instance(Option<String>),
}

/// Is told of a source that lacks a usable access key. An error ends the search, and `Ok` lets it go on.
type OnIncomplete<'a> = &'a dyn Fn(CredentialsError) -> Found<()>;

impl Source {
    pub fn first(
        environment: &dyn Environment,
        profile: &Profile,
        on_incomplete: OnIncomplete<'_>,
    ) -> Found<Self> {
        if let Some(source) = Self::of_variables(environment)? {
            return Ok(source);
        }
        let of_properties =
            Self::of_properties(environment).or_else(|error| on_incomplete(error).map(|()| None))?;
        if let Some(source) = of_properties.or_else(|| Self::of_web_identity(environment)) {
            return Ok(source);
        }
        let found = Self::of_profile(profile, on_incomplete)?.or_else(|| Self::of_container(environment));
        found.map_or_else(|| Self::of_instance(environment), Ok)
    }

    /// `texts` are the id, the secret and the session's token. An error names the `place` that they are from.
    pub fn of_keys(
        texts: [Option<&str>; 3],
        place: &'static str,
        file: Option<&CredentialsFile>,
    ) -> Found<Option<Self>> {
        let texts = texts.map(|text| Some(text?.trim().to_owned()).filter(|text| !text.is_empty()));
        // They must fit into an HTTP header, or `object_store` would panic.
        let fits = |text: &String| text.chars().all(|letter| letter.is_ascii_graphic());
        match texts {
            [None, None, _] => Ok(None),
            [Some(key_id), Some(secret), token] if fits(&key_id) && token.iter().all(fits) => {
                let credentials = Credentials {
                    key_id,
                    secret,
                    token,
                    expires_ms: None,
                };
                Ok(Some(Self::Keys(credentials, file.cloned())))
            }
            [Some(_), Some(_), _] => Err(CredentialsError::OddKey(place)),
            _ => Err(CredentialsError::HalfKey(place)),
        }
    }

    pub fn of_variables(environment: &dyn Environment) -> Found<Option<Self>> {
        let texts = CREDENTIAL_VARIABLES.map(|name| environment.variable(name));
        Self::of_keys(texts, "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY", None)
    }

    pub fn of_properties(environment: &dyn Environment) -> Found<Option<Self>> {
        let texts = CREDENTIAL_PROPERTIES.map(|name| environment.property(name));
        let place = "-Daws.accessKeyId and -Daws.secretAccessKey";
        Self::of_keys(texts.each_ref().map(Option::as_deref), place, None)
    }

    pub fn of_web_identity(environment: &dyn Environment) -> Option<Self> {
        let [token_file, role, session_name] =
            WEB_IDENTITY_SETTINGS.map(|(property, variable)| setting(environment, property, variable));
        Some(Self::WebIdentity(WebIdentity {
            token_file: token_file?,
            role: role?,
            session_name,
        }))
    }

    /// The lines of a profile are named like the variables.
    pub fn of_shared_credentials_file(profile: &Profile) -> Found<Option<Self>> {
        let texts = CREDENTIAL_VARIABLES.map(|key| profile.in_credentials(key));
        Self::of_keys(texts, "the AWS profile", profile.credentials.as_ref())
    }

    /// A profile that kavka cannot use is an error, because the next source would be another identity.
    pub fn of_profile(profile: &Profile, on_incomplete: OnIncomplete<'_>) -> Found<Option<Self>> {
        if let Some(key) = profile.unusable_key() {
            return Err(CredentialsError::UnusableProfile(profile.name.clone(), key));
        }
        if let Some(source) = Self::of_shared_credentials_file(profile)? {
            return Ok(Some(source));
        }
        let texts = CREDENTIAL_VARIABLES.map(|key| profile.in_config(key));
        let error = match Self::of_keys(texts, "the AWS profile", profile.config.as_ref()) {
            Ok(Some(source)) => return Ok(Some(source)),
            Ok(None) => CredentialsError::EmptyProfile(profile.name.clone()),
            Err(error) => error,
        };
        on_incomplete(error).map(|()| None)
    }

    pub fn of_container(environment: &dyn Environment) -> Option<Self> {
        let url = match environment.variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") {
            Some(path) => format!("http://169.254.170.2{path}"),
            None => environment
                .variable("AWS_CONTAINER_CREDENTIALS_FULL_URI")?
                .to_owned(),
        };
        Some(Self::Container(url))
    }

    pub fn of_instance(environment: &dyn Environment) -> Found<Self> {
        if is_switched_on(environment, "aws.disableEc2Metadata", "AWS_EC2_METADATA_DISABLED") {
            return Err(CredentialsError::NoSource);
        }
        let names = ["AWS_METADATA_ENDPOINT", "AWS_EC2_METADATA_SERVICE_ENDPOINT"];
        let url = names.iter().find_map(|name| environment.variable(name));
        Ok(Self::Instance(
            url.map(|url| url.trim_end_matches('/').to_owned()),
        ))
    }
}
