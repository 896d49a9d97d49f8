//! The values of a query or a form. Pure.

use std::str::FromStr;

use super::reply::Problem;

/// Pairs of a name and a value. The type has no `Debug`, because a value may be a password.
#[derive(Clone, Default)]
pub(super) struct Fields(Vec<(String, String)>);

impl Fields {
    /// A limit on the bytes is not enough: an empty field is sent in two bytes, but takes about fifty in
    /// memory. So the number of fields is limited too.
    pub(super) fn read(encoded: &[u8], fields_max: usize) -> Result<Self, Problem> {
        let mut all = form_urlencoded::parse(encoded).into_owned();
        let fields = Self(all.by_ref().take(fields_max).collect());
        match all.next() {
            Some(_) => Err(Problem::invalid(format!(
                "This request may have at most {fields_max} fields."
            ))),
            None => Ok(fields),
        }
    }

    #[cfg(test)]
    pub(super) fn parse(encoded: &[u8]) -> Self {
        Self::read(encoded, usize::MAX).unwrap()
    }

    pub(super) fn pairs(&self) -> &[(String, String)] {
        &self.0
    }

    /// Each value of a field that may be repeated, as it was sent.
    pub(super) fn all<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a str> {
        let named = self.0.iter().filter(move |(key, _)| key == name);
        named.map(|(_, value)| value.as_str())
    }

    /// The value as it was sent, for names and payloads in which blanks count.
    pub(super) fn exact(&self, name: &str) -> Option<&str> {
        self.all(name).next()
    }

    /// Like [`Self::exact`], for a field that must be there.
    pub(super) fn required(&self, name: &str) -> Result<&str, Problem> {
        let missing = || Problem::invalid(format!("The request lacks the field \"{name}\"."));
        self.exact(name).ok_or_else(missing)
    }

    /// What a person has typed, without the blanks around it. An empty field counts as absent.
    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.exact(name).map(str::trim).filter(|text| !text.is_empty())
    }

    /// A whole number. It may have the commas with which the pages show it.
    pub(super) fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, Problem> {
        let Some(text) = self.text(name) else {
            return Ok(None);
        };
        let is_grouped_by_three = text.split(',').skip(1).all(|group| group.len() == 3);
        match text.replace(',', "").parse::<T>() {
            Ok(number) if is_grouped_by_three => Ok(Some(number)),
            _ => Err(Problem::invalid(format!(
                "\"{text}\" is not a whole number that the field \"{name}\" can take."
            ))),
        }
    }
}

#[cfg(test)]
mod fields_test {
    use super::*;

    #[test]
    fn numbers_are_read_as_the_pages_show_them() {
        let fields = Fields::parse(b"a=+9,223,372,036,854,775,807+&b=&c=1,5&d=1e3");
        assert_eq!(fields.number("a").unwrap(), Some(i64::MAX));
        assert_eq!(fields.number::<i64>("b").unwrap(), None);
        assert!(fields.number::<i32>("a").is_err());
        assert!(fields.number::<i64>("c").is_err() && fields.number::<i64>("d").is_err());
    }
}
