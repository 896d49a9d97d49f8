//! `kavka format --add-scram` puts a SCRAM user into a new cluster's first records (KIP-900, RFC 5802).
//!
//! The argument is like `SCRAM-SHA-256=[name=alice,password=secret]`; it may also have `iterations`, `salt`
//! and `saltedpassword`. Only keys derived from the password are stored.

use std::collections::BTreeMap;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use kavka_protocol::StrBytes;
use kavka_protocol::records::metadata::UserScramCredentialRecord;
use kavka_security::sasl::scram::{MAX_ITERATIONS, MIN_ITERATIONS, ScramMechanism};

use super::CliError;

/// Parses one `--add-scram`; `random` makes a salt where none is given.
pub(super) fn parse(
    argument: &str,
    random: impl FnMut() -> u128,
) -> Result<UserScramCredentialRecord, CliError> {
    let argument = argument.trim();
    let (name, configuration) = argument.split_once('=').ok_or_else(|| {
        CliError::new(format!(
            "Failed to find equals sign in SCRAM argument '{argument}'"
        ))
    })?;
    let mechanism = ScramMechanism::from_name(name)
        .ok_or_else(|| CliError::new(format!("The add-scram mechanism {name} is not supported.")))?;
    let inner = configuration
        .strip_prefix('[')
        .ok_or_else(|| CliError::new("Expected configuration string to start with ["))?
        .strip_suffix(']')
        .ok_or_else(|| CliError::new("Expected configuration string to end with ]"))?;
    let mut components = components(inner)?;
    let record = record(mechanism, &mut components, random)?;
    if components.is_empty() {
        return Ok(record);
    }
    let unknown: Vec<String> = components.into_keys().collect();
    Err(CliError::new(format!(
        "Unknown SCRAM configurations: {}",
        unknown.join(", ")
    )))
}

/// Reads the file of `--add-scram-file`. An error quotes nothing of it, because any part may be a secret.
pub(super) fn read(path: &Path) -> Result<Vec<UserScramCredentialRecord>, CliError> {
    let text = kavka_config::text::read(path).map_err(|error| CliError::in_file(path, error))?;
    let lines = text.lines().filter(|line| !line.trim().is_empty());
    match lines
        .map(|line| parse(line, kavka_io::random))
        .collect::<Result<Vec<_>, _>>()
    {
        Ok(users) if !users.is_empty() => Ok(users),
        _ => Err(CliError::in_file(
            path,
            "expected lines like SCRAM-SHA-512=[name=alice,password=secret]",
        )),
    }
}

/// Makes a user whose name and password may hold any character.
pub(super) fn with_password(
    mechanism: ScramMechanism,
    name: &str,
    password: &str,
    random: impl FnMut() -> u128,
) -> Result<UserScramCredentialRecord, CliError> {
    let components =
        [("name", name), ("password", password)].map(|(key, text)| (key.to_owned(), text.to_owned()));
    record(mechanism, &mut components.into(), random)
}

fn components(text: &str) -> Result<BTreeMap<String, String>, CliError> {
    text.split(',')
        .map(|component| {
            let (key, value) = component.split_once('=').ok_or_else(|| {
                // The component may be the end of a password that has a comma.
                let shown = if text.contains("password=") {
                    "[hidden]; a password cannot have a comma"
                } else {
                    component
                };
                CliError::new(format!("No equals sign found in SCRAM component: {shown}"))
            })?;
            let quoted = value.strip_prefix('"').and_then(|value| value.strip_suffix('"'));
            Ok((key.to_owned(), quoted.unwrap_or(value).to_owned()))
        })
        .collect()
}

/// Takes the components that it knows out of `components`, so that only unknown ones are left.
fn record(
    mechanism: ScramMechanism,
    components: &mut BTreeMap<String, String>,
    random: impl FnMut() -> u128,
) -> Result<UserScramCredentialRecord, CliError> {
    let name = components
        .remove("name")
        .ok_or_else(|| CliError::new("You must supply 'name' to add-scram"))?;
    let salt = match components.remove("salt") {
        Some(text) => Some(
            STANDARD
                .decode(&text)
                .map_err(|_| CliError::new(format!("Failed to decode given salt: {text}")))?,
        ),
        None => None,
    };
    let iterations = iterations(mechanism, components.remove("iterations"))?;
    let (password, salted_password) = (components.remove("password"), components.remove("saltedpassword"));
    let (salt, salted_password) = match (password, salted_password, salt) {
        (Some(password), _, salt) => {
            let salt = salt.unwrap_or_else(|| random_salt(random));
            let salted_password = mechanism.salted_password(&password, &salt, iterations);
            (salt, salted_password)
        }
        (None, Some(_), None) => {
            refuse!("You must supply 'salt' with 'saltedpassword' to add-scram");
        }
        (None, Some(text), Some(salt)) => {
            // The text is a secret: the message does not repeat it.
            let salted_password = STANDARD
                .decode(&text)
                .map_err(|_| CliError::new("Failed to decode given saltedPassword"))?;
            (salt, salted_password)
        }
        (None, None, _) => {
            refuse!("You must supply one of 'password' or 'saltedpassword' to add-scram");
        }
    };
    let credential = mechanism.credential(&salted_password, &salt, iterations);
    Ok(credential.into_record(StrBytes::from_string(name), mechanism))
}

fn iterations(mechanism: ScramMechanism, text: Option<String>) -> Result<i32, CliError> {
    let Some(text) = text else {
        return Ok(MIN_ITERATIONS);
    };
    let iterations: i32 = text
        .parse()
        .map_err(|_| CliError::new(format!("Failed to parse iterations count: {text}")))?;
    let mechanism = mechanism.name().replace('-', "_");
    if iterations < MIN_ITERATIONS {
        refuse!("The 'iterations' value must be >= {MIN_ITERATIONS} for add-scram using {mechanism}");
    }
    if iterations > MAX_ITERATIONS {
        refuse!("The 'iterations' value must be <= {MAX_ITERATIONS} for add-scram using {mechanism}");
    }
    Ok(iterations)
}

/// The salt is a number in base 36, like the salts that Kafka generates.
fn random_salt(mut random: impl FnMut() -> u128) -> Vec<u8> {
    const DIGITS: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";
    let mut number = random();
    let mut salt = Vec::with_capacity(26);
    while number > 0 {
        salt.push(DIGITS[(number % 36) as usize]);
        number /= 36;
    }
    salt
}

#[cfg(test)]
mod scram_test {
    use super::*;

    fn parsed(argument: &str) -> Result<UserScramCredentialRecord, String> {
        parse(argument, || 1 << 100).map_err(|error| error.0)
    }

    /// The user `svc-bootstrap` of tests/golden/single, made by Kafka.
    #[test]
    fn keys_are_those_that_kafka_derives() {
        let record = parsed(
            "SCRAM-SHA-256=[name=svc-bootstrap,password=bootstrap-secret,salt=\"c2FsdC1mb3ItZ29sZGVuLWRhdGE=\",iterations=4096]",
        )
        .unwrap();
        assert_eq!(
            STANDARD.encode(&record.stored_key),
            "cT+ZhIMA9WX3pV3ujSNtNeLtZjWkh9PqPDMN+TyIJzU="
        );
        assert_eq!(
            STANDARD.encode(&record.server_key),
            "jb14gW+nSYUjh/EyCoX9b+EY1rIdR8d1C+Al5C+G+to="
        );
        assert_eq!(
            (record.name.as_str(), record.mechanism, record.iterations),
            ("svc-bootstrap", 1, 4096)
        );
    }

    #[test]
    fn salt_is_made_where_none_is_given_and_keys_have_the_hashs_length() {
        let record = parsed("SCRAM-SHA-512=[name=a,password=b]").unwrap();
        assert!(!record.salt.is_empty());
        assert_eq!(
            (record.mechanism, record.stored_key.len(), record.server_key.len()),
            (2, 64, 64)
        );
    }

    #[test]
    fn bad_arguments_refused_with_kafkas_messages() {
        for (argument, message) in [
            ("foo", "Failed to find equals sign in SCRAM argument 'foo'"),
            (
                "SCRAM-SHA-1=[name=a]",
                "The add-scram mechanism SCRAM-SHA-1 is not supported.",
            ),
            (
                "SCRAM-SHA-256=name=a",
                "Expected configuration string to start with [",
            ),
            (
                "SCRAM-SHA-256=[name=a",
                "Expected configuration string to end with ]",
            ),
            (
                "SCRAM-SHA-256=[name]",
                "No equals sign found in SCRAM component: name",
            ),
            (
                "SCRAM-SHA-256=[name=a,password=b,c]",
                "No equals sign found in SCRAM component: [hidden]; a password cannot have a comma",
            ),
            (
                "SCRAM-SHA-256=[password=a]",
                "You must supply 'name' to add-scram",
            ),
            (
                "SCRAM-SHA-256=[name=a]",
                "You must supply one of 'password' or 'saltedpassword' to add-scram",
            ),
            (
                "SCRAM-SHA-256=[name=a,saltedpassword=YQ==]",
                "You must supply 'salt' with 'saltedpassword' to add-scram",
            ),
            (
                "SCRAM-SHA-256=[name=a,password=b,iterations=1]",
                "The 'iterations' value must be >= 4096 for add-scram using SCRAM_SHA_256",
            ),
            (
                "SCRAM-SHA-256=[name=a,password=b,iterations=99999]",
                "The 'iterations' value must be <= 16384 for add-scram using SCRAM_SHA_256",
            ),
            (
                "SCRAM-SHA-256=[name=a,password=b,x=y]",
                "Unknown SCRAM configurations: x",
            ),
        ] {
            assert_eq!(parsed(argument), Err(message.to_owned()));
        }
    }
}
