//! The one user who may read the port on which kavka stands in for the Prometheus JMX agent. The agent's file
//! has the password in plain text or as a hash.

use std::num::NonZeroU32;
use std::sync::OnceLock;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::{digest, pbkdf2};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::AgentError;
use super::access::{LookUp, resolve};
use super::file::Setting;

enum Password {
    Plain(String),
    /// The hash is that of `salt:password`.
    Digest(&'static digest::Algorithm, SaltedHash),
    Pbkdf2(pbkdf2::Algorithm, NonZeroU32, SaltedHash),
}

struct SaltedHash {
    salt: String,
    hash: Vec<u8>,
}

pub(super) struct Login {
    user: String,
    password: Password,
    /// The digest of the credentials that were right. From then on, no request costs a slow hash.
    proven: OnceLock<digest::Digest>,
}

impl Login {
    pub(super) fn read(basic: &Setting<'_>, variables: LookUp<'_>) -> Result<Self, AgentError> {
        let keys = [
            "username",
            "password",
            "passwordHash",
            "algorithm",
            "salt",
            "iterations",
            "keyLength",
        ];
        basic.allow_only(&keys)?;
        // `resolve` replaces a text of the form `${NAME}` by that variable of the environment.
        let resolved = |key| {
            let setting = basic.get(key);
            resolve(&setting, setting.required_text()?, variables)
        };
        let by_digest = |algorithm| Ok::<_, AgentError>(Password::Digest(algorithm, read_hash(basic)?));
        let algorithm = basic.get("algorithm");
        // The last argument of `read_pbkdf2` is the number of iterations if the file names none.
        let password = match algorithm.text()?.unwrap_or("plaintext").trim() {
            name if name.eq_ignore_ascii_case("plaintext") => Password::Plain(resolved("password")?),
            "SHA-1" => by_digest(&digest::SHA1_FOR_LEGACY_USE_ONLY)?,
            "SHA-256" => by_digest(&digest::SHA256)?,
            "SHA-512" => by_digest(&digest::SHA512)?,
            "PBKDF2WithHmacSHA1" => read_pbkdf2(basic, pbkdf2::PBKDF2_HMAC_SHA1, 1_300_000)?,
            "PBKDF2WithHmacSHA256" => read_pbkdf2(basic, pbkdf2::PBKDF2_HMAC_SHA256, 600_000)?,
            "PBKDF2WithHmacSHA512" => read_pbkdf2(basic, pbkdf2::PBKDF2_HMAC_SHA512, 210_000)?,
            _ => return Err(algorithm.error("is not known to kavka")),
        };
        Ok(Self {
            user: resolved("username")?,
            password,
            proven: OnceLock::new(),
        })
    }

    /// Returns `user:password` from the value of an Authorization header.
    pub(super) fn credentials_in(header: &str) -> Option<String> {
        let (scheme, encoded) = header.trim().split_once(' ')?;
        if !scheme.eq_ignore_ascii_case("Basic") {
            return None;
        }
        String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok()
    }

    /// Returns `None` if only [`Self::check`] can tell.
    pub(super) fn check_quickly(&self, credentials: &str) -> Option<bool> {
        let proven = self.proven.get()?;
        Some(are_equal(proven.as_ref(), fingerprint(credentials).as_ref()))
    }

    /// This may take a second. Credentials that are right are remembered for [`Self::check_quickly`].
    pub(super) fn check(&self, credentials: &str) -> bool {
        let Some((user, password)) = credentials.split_once(':') else {
            return false;
        };
        // All digests have the same length, so the time to compare two does not tell the secret's length.
        let is_same =
            |one: &str, other: &str| are_equal(fingerprint(one).as_ref(), fingerprint(other).as_ref());
        let knows_password = match &self.password {
            Password::Plain(expected) => is_same(expected, password),
            Password::Digest(algorithm, SaltedHash { salt, hash }) => are_equal(
                hash,
                digest::digest(algorithm, format!("{salt}:{password}").as_bytes()).as_ref(),
            ),
            // HMAC pads its key with zeros, so a password that ends in them would pass for the right one.
            Password::Pbkdf2(..) if password.ends_with('\0') => false,
            Password::Pbkdf2(algorithm, iterations, SaltedHash { salt, hash }) => pbkdf2::verify(
                *algorithm,
                *iterations,
                salt.as_bytes(),
                password.as_bytes(),
                hash,
            )
            .is_ok(),
        };
        // `&` evaluates both sides, so the time does not tell which of the two was wrong.
        let is_right = is_same(&self.user, user) & knows_password;
        if is_right {
            self.proven.get_or_init(|| fingerprint(credentials));
        }
        is_right
    }
}

fn fingerprint(text: &str) -> digest::Digest {
    digest::digest(&digest::SHA256, text.as_bytes())
}

fn are_equal(one: &[u8], other: &[u8]) -> bool {
    verify_slices_are_equal(one, other).is_ok()
}

/// Reads `salt` and `passwordHash`. The hash is hexadecimal, and colons between its digits are ignored.
fn read_hash(basic: &Setting<'_>) -> Result<SaltedHash, AgentError> {
    let setting = basic.get("passwordHash");
    let digits = setting
        .required_text()?
        .trim()
        .chars()
        .filter(|letter| *letter != ':');
    let digits: Option<Vec<u32>> = digits.map(|digit| digit.to_digit(16)).collect();
    let digits = digits.filter(|digits| !digits.is_empty() && digits.len().is_multiple_of(2));
    let digits = digits.ok_or_else(|| setting.error("must be hexadecimal"))?;
    let (pairs, _) = digits.as_chunks();
    Ok(SaltedHash {
        salt: basic.get("salt").required_text()?.to_owned(),
        hash: pairs.iter().map(|[high, low]| (high * 16 + low) as u8).collect(),
    })
}

fn read_pbkdf2(
    basic: &Setting<'_>,
    algorithm: pbkdf2::Algorithm,
    default_iterations: u32,
) -> Result<Password, AgentError> {
    let number = |key, default: u32| {
        let setting = basic.get(key);
        let number = setting.scalar()?.map_or(Some(default), |text| text.parse().ok());
        number
            .and_then(NonZeroU32::new)
            .ok_or_else(|| setting.error("must be a number above 0"))
    };
    let salted = read_hash(basic)?;
    let length = number("keyLength", 128)?.get() as usize;
    // Older agents count the length in bytes, and newer ones in bits.
    if ![salted.hash.len(), salted.hash.len() * 8].contains(&length) {
        return Err(basic.get("keyLength").error("is not the length of passwordHash"));
    }
    Ok(Password::Pbkdf2(
        algorithm,
        number("iterations", default_iterations)?,
        salted,
    ))
}
