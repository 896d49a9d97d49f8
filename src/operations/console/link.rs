//! The address of a page. Pure.
//!
//! All pages lie side by side and name their subject in the query. So an address is relative, which works
//! under any path of a proxy, and a group may be called `..` or hold a slash.

use std::fmt::{self, Display};

use maud::{Output, ToHtml};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Link {
    path: &'static str,
    query: Vec<(String, String)>,
}

impl Link {
    pub(super) fn to(path: &'static str) -> Self {
        Self {
            path,
            query: Vec::new(),
        }
    }

    pub(super) fn overview() -> Self {
        Self::to("")
    }

    pub(super) fn topic(name: &str) -> Self {
        Self::to("topic").with("name", name)
    }

    pub(super) fn records(topic: &str) -> Self {
        Self::to("records").with("topic", topic)
    }

    /// The records of a partition from this offset on. Unlike the page of one record, it also serves for
    /// the offset of a marker, or of a record that compaction has removed.
    pub(super) fn records_from(topic: &str, partition: i32, offset: i64) -> Self {
        Self::records(topic)
            .with("partition", partition)
            .with("from", "offset")
            .with("at", offset)
    }

    pub(super) fn group(id: &str) -> Self {
        Self::to("group").with("id", id)
    }

    pub(super) fn broker(id: i32) -> Self {
        Self::to("broker").with("id", id)
    }

    /// Replaces an earlier value of `key`.
    pub(super) fn with(self, key: &str, value: impl Display) -> Self {
        let mut link = self.without(key);
        link.query.push((key.to_owned(), value.to_string()));
        link
    }

    pub(super) fn with_all(mut self, pairs: impl IntoIterator<Item = (String, String)>) -> Self {
        self.query.extend(pairs);
        self
    }

    pub(super) fn without(mut self, key: &str) -> Self {
        self.query.retain(|(each, _)| each != key);
        self
    }

    /// The address from the root of the host: `./topic?name=a` below `/kafka/` is `/kafka/topic?name=a`.
    /// `folder` has a slash at each end.
    pub(super) fn below(&self, folder: &str) -> String {
        self.to_string().replacen("./", folder, 1)
    }

    pub(super) fn path(&self) -> &'static str {
        self.path
    }

    pub(super) fn query(&self) -> &[(String, String)] {
        &self.query
    }
}

impl Display for Link {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "./{}", self.path)?;
        if self.query.is_empty() {
            return Ok(());
        }
        let mut query = form_urlencoded::Serializer::new(String::new());
        write!(formatter, "?{}", query.extend_pairs(&self.query).finish())
    }
}

impl ToHtml for Link {
    fn append_html_to(&self, output: &mut Output) {
        output.push(maud::display(self));
    }
}

#[cfg(test)]
mod link_test {
    use super::super::fields::Fields;
    use super::*;

    proptest::proptest! {
        #[test]
        fn any_name_comes_back_and_stays_in_the_query(id in "(?s).{0,30}") {
            let address = Link::group("earlier").with("id", &id).to_string();
            let query = address.strip_prefix("./group?").unwrap();
            assert!(query.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"=%+*-._".contains(&byte)));
            assert_eq!(Fields::parse(query.as_bytes()).exact("id"), Some(&*id));
        }
    }
}
