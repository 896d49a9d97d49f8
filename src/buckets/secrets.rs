//! Makes the errors of `object_store` fit for a log. Pure.
//!
//! They name the URL, whose query may be a token, and quote the answer, in which S3 repeats the signed
//! headers. Both are cut, whatever the source of the credentials is. Secrets that are known go as well.

use std::error::Error;

const TEXT_CHARS_MAX: usize = 600;
const HIDDEN: &str = "[hidden]";

#[derive(Default)]
pub(super) struct Secrets(Vec<String>);

impl Secrets {
    pub(super) fn add(&mut self, secret: &str) {
        // A shorter secret may occur inside ordinary words, where the gaps would give it away.
        if secret.len() >= 6 {
            self.0.push(secret.to_owned());
        }
    }

    pub(super) fn describe(&self, error: &(dyn Error + 'static)) -> String {
        let mut text = error.to_string();
        let cause = std::iter::successors(error.source(), |error| (*error).source()).last();
        if let Some(cause) = cause
            .map(ToString::to_string)
            .filter(|cause| !text.contains(cause))
        {
            text = format!("{text}: {cause}");
        }
        self.clean(&text)
    }

    pub(super) fn clean(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for secret in &self.0 {
            text = text.replace(secret, HIDDEN);
        }
        // The store's answer is XML or JSON. It is cut off, and only the error code of the XML is kept. So
        // `403: <Error><Code>AccessDenied</Code>...` becomes `403: AccessDenied`.
        let code = text
            .split_once("<Code>")
            .and_then(|(_, rest)| rest.split_once('<'));
        let before_answer = text.split(['<', '{']).next().unwrap_or_default();
        let words = before_answer.split_whitespace().chain(code.map(|(code, _)| code));
        let cleaned = words.map(clean_word).collect::<Vec<_>>().join(" ");
        cleaned
            .chars()
            .filter(|letter| !letter.is_control())
            .take(TEXT_CHARS_MAX)
            .collect()
    }
}

/// Hides the query of a URL, and the user and password before its host: `https://me:pw@host/a?sig=1` becomes
/// `https://[hidden]@host/a[hidden]`.
fn clean_word(word: &str) -> String {
    let (word, query) = word
        .split_once('?')
        .map_or((word, ""), |(before, _)| (before, HIDDEN));
    match (word.split_once("://"), word.rsplit_once('@')) {
        (Some((scheme, _)), Some((_, host))) => format!("{scheme}://{HIDDEN}@{host}{query}"),
        _ => format!("{word}{query}"),
    }
}
