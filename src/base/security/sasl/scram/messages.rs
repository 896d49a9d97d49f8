//! Parses the four messages of SCRAM by Kafka's grammar, which allows only ASCII. Pure.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// `n,[a=AUTHORIZATION_ID],[m=RESERVED,]n=USER,r=NONCE[,EXTENSIONS]`
pub(super) struct ClientFirst<'a> {
    pub authorization_id: &'a str,
    pub username: String,
    pub nonce: &'a str,
    pub is_token: bool,
    /// The part of the message that is signed.
    pub bare: &'a str,
}

impl<'a> ClientFirst<'a> {
    pub fn parse(message: &'a [u8]) -> Option<Self> {
        let (authorization, rest) = ascii(message)?.strip_prefix("n,")?.split_once(',')?;
        let bare = without_reserved(rest)?;
        let mut parts = bare.split(',');
        let authorization_id = match authorization {
            "" => "",
            _ => authorization
                .strip_prefix("a=")
                .filter(|name| unescape(name).is_some())?,
        };
        let username = unescape(parts.next()?.strip_prefix("n=")?)?;
        let nonce = nonce(parts.next()?)?;
        let mut is_token = false;
        for part in parts {
            let (name, value) = extension(part)?;
            if name == "tokenauth" {
                is_token = value.eq_ignore_ascii_case("true");
            }
        }
        Some(Self {
            authorization_id,
            username,
            nonce,
            is_token,
            bare,
        })
    }
}

/// `r=NONCE,s=SALT,i=ITERATIONS`
pub(super) struct ServerFirst<'a> {
    pub nonce: &'a str,
    pub salt: Vec<u8>,
    pub iterations: i32,
    pub text: &'a str,
}

impl<'a> ServerFirst<'a> {
    pub fn parse(message: &'a [u8]) -> Option<Self> {
        let text = ascii(message)?;
        let mut parts = text.split(',');
        Some(Self {
            nonce: nonce(parts.next()?)?,
            salt: binary("s=", parts.next()?)?,
            iterations: parts.next()?.strip_prefix("i=")?.parse().ok()?,
            text,
        })
    }
}

/// `c=CHANNEL_BINDING,r=NONCE[,EXTENSIONS],p=PROOF`
pub(super) struct ClientFinal<'a> {
    pub nonce: &'a str,
    pub proof: Vec<u8>,
    /// The part of the message that is signed.
    pub without_proof: &'a str,
}

impl<'a> ClientFinal<'a> {
    pub fn parse(message: &'a [u8]) -> Option<Self> {
        let (without_proof, proof) = ascii(message)?.rsplit_once(',')?;
        let mut parts = without_proof.split(',');
        // The channel binding is only checked for being Base64.
        binary("c=", parts.next()?)?;
        let parsed = Self {
            nonce: nonce(parts.next()?)?,
            proof: binary("p=", proof)?,
            without_proof,
        };
        parts.all(|part| extension(part).is_some()).then_some(parsed)
    }
}

/// Returns the signature of the server.
pub(super) fn parse_server_final(message: &[u8]) -> Option<Vec<u8>> {
    binary("v=", ascii(message)?.split(',').next()?)
}

pub(super) fn escape(username: &str) -> String {
    username.replace('=', "=3D").replace(',', "=2C")
}

/// Turns `a=2Cb=3Dc` into `a,b=c`. Returns `None` for an empty name, and for any other use of `=`.
fn unescape(name: &str) -> Option<String> {
    let is_valid = name
        .split('=')
        .skip(1)
        .all(|rest| rest.starts_with("2C") || rest.starts_with("3D"));
    (is_valid && !name.is_empty()).then(|| name.replace("=2C", ",").replace("=3D", "="))
}

fn ascii(message: &[u8]) -> Option<&str> {
    str::from_utf8(message)
        .ok()
        .filter(|text| text.is_ascii() && !text.contains('\0'))
}

fn without_reserved(text: &str) -> Option<&str> {
    match text.split_once(',')? {
        (first, rest) if matches!(extension(first), Some(("m", _))) => Some(rest),
        _ => Some(text),
    }
}

fn nonce(part: &str) -> Option<&str> {
    part.strip_prefix("r=")
        .filter(|nonce| !nonce.is_empty() && nonce.bytes().all(|byte| byte.is_ascii_graphic()))
}

fn binary(prefix: &str, part: &str) -> Option<Vec<u8>> {
    STANDARD.decode(part.strip_prefix(prefix)?).ok()
}

fn extension(part: &str) -> Option<(&str, &str)> {
    part.split_once('=').filter(|(name, value)| {
        !name.is_empty() && !value.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphabetic())
    })
}
