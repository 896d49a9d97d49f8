//! Makes the errors of `object_store` fit for a log. Pure.
//!
//! They name the URL, whose query may be a token, and quote the answer, in which S3 repeats the signed
//! headers. Both are cut, whatever the source of the credentials is. Secrets that are known go as well.

use std::error::Error;

const TEXT_CHARS_MAX: usize = 600;
/// The id of an AWS key has this length, and all other credentials are longer.
const TOKEN_CHARS_MIN: usize = 20;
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
        // The store's answer is XML or JSON. It is cut off, and only the code and the message of the XML are
        // kept. So `403: <Error><Code>AccessDenied</Code><Message>No.<...` becomes `403: AccessDenied (No.)`.
        let element = |tag: &str| Some(text.split_once(tag)?.1.split_once('<')?.0);
        let before_answer = text.split(['<', '{']).next().unwrap_or_default();
        let cleaned = line_of(before_answer.split_whitespace().chain(element("<Code>")));
        let message = element("<Message>").unwrap_or_default().replace("&quot;", "\"");
        match line_of(message.split_whitespace().map(unless_token)) {
            message if message.is_empty() => cleaned,
            message => format!("{cleaned} ({message})"),
        }
    }
}

fn line_of<'a>(words: impl Iterator<Item = &'a str>) -> String {
    let line = words.map(clean_word).collect::<Vec<_>>().join(" ");
    line.chars()
        .filter(|letter| !letter.is_control())
        .take(TEXT_CHARS_MAX)
        .collect()
}

/// A message may quote a header with credentials that were fetched later, and so are not known here.
fn unless_token(word: &str) -> &str {
    let mut runs = word.split(|letter: char| !letter.is_ascii_alphanumeric() && !"+/%".contains(letter));
    match word.contains('=') || runs.any(|run| run.len() >= TOKEN_CHARS_MIN) {
        true => HIDDEN,
        false => word,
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
