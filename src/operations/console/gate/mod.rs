//! Decides who gets in.
//!
//! ```text
//! site        where the console is served, and which host names and origins belong to it
//! entrance    logins with a password or a token, and their pages
//! sign_on/    logins at an identity provider, by OpenID Connect
//! sessions    who is logged in, behind which cookie, and with which client
//! addresses   keeps a browser from gaining permissions by the console's address
//! recheck     notices that a user is no longer let in, before a page and while a long response runs
//! ```

pub(super) mod addresses;
pub(super) mod entrance;
pub(super) mod recheck;
mod sessions;
pub(super) mod sign_on;
mod site;

pub(super) use entrance::Entrance;
pub(super) use sessions::{Session, Sessions};
pub(super) use site::{Browser, Site, SiteError, SiteSettings};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

/// 256 bits that nobody can guess, as text for a cookie or an address.
pub(super) fn secret() -> std::io::Result<String> {
    let mut bytes = [0; 32];
    aws_lc_rs::rand::fill(&mut bytes)
        .map_err(|_| std::io::Error::other("the system gives no random bytes"))?;
    Ok(URL_SAFE_NO_PAD.encode(bytes))
}
