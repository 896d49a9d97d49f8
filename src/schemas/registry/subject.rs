//! The names of subjects and their contexts. Pure.
//!
//! `:.name:subject` lies in the context `.name`, and a plain subject in the default context, which is `.`.
//! The scope of a whole context is written `:.name:`. The scope of the default context is the empty text.

pub(super) const DEFAULT_CONTEXT: &str = ".";

/// Returns the context, and the name within it.
pub(super) fn split(subject: &str) -> (&str, &str) {
    match subject.strip_prefix(':').filter(|rest| rest.starts_with('.')) {
        Some(rest) => rest.split_once(':').unwrap_or((rest, "")),
        None => (DEFAULT_CONTEXT, subject),
    }
}

pub(super) fn context_of(subject: &str) -> &str {
    split(subject).0
}

pub(super) fn join(context: &str, name: &str) -> String {
    match context {
        DEFAULT_CONTEXT => name.to_owned(),
        _ => format!(":{context}:{name}"),
    }
}

/// The one spelling of `subject`, which lies in `context` unless it names its own. In the context `.eu`,
/// `orders` becomes `:.eu:orders`, `:.us:orders` stays, and `:.:orders` becomes `orders`.
pub(super) fn qualified(context: &str, mut subject: &str) -> String {
    if !subject.starts_with(":.") {
        return join(context, subject);
    }
    while let Some(rest) = subject.strip_prefix(":.:") {
        subject = rest;
    }
    let (context, name) = split(subject);
    join(context, name)
}

/// The topic whose ACLs apply to a subject: `orders` for `orders-value`, and otherwise its whole name.
pub(super) fn topic_of(subject: &str) -> &str {
    let name = split(subject).1;
    let topic = name.strip_suffix("-value").or_else(|| name.strip_suffix("-key"));
    topic.unwrap_or(name)
}

#[cfg(test)]
mod subject_test {
    use super::*;

    proptest::proptest! {
        #[test]
        fn any_subject_has_one_spelling(subject in "[:.a]{0,10}") {
            let spelled = qualified(DEFAULT_CONTEXT, &subject);
            assert_eq!(qualified(DEFAULT_CONTEXT, &spelled), spelled);
            let (context, name) = split(&spelled);
            assert_eq!(join(context, name), spelled);
        }
    }
}
