//! Applies `ssl.principal.mapping.rules` to the subject of a certificate (`SslPrincipalMapper`). Pure.

use crate::java_regex::{JavaRegex, case_change};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum MappingRuleError {
    #[error(
        "a rule is DEFAULT or RULE:pattern/replacement/ with an optional L or U, but one begins with {0:?}"
    )]
    Syntax(String),
    #[error("the pattern {0:?} is invalid, or has look-around or a back reference, which kavka lacks")]
    Pattern(String),
}

#[derive(Debug)]
enum MappingRule {
    Default,
    Replace {
        pattern: JavaRegex,
        replacement: String,
        change_case: fn(&str) -> String,
    },
}

#[derive(Debug)]
pub(super) struct PrincipalMapper {
    rules: Vec<MappingRule>,
}

impl PrincipalMapper {
    pub(super) fn new(mut text: &str) -> Result<Self, MappingRuleError> {
        let mut rules = Vec::new();
        loop {
            text = text.trim_start_matches(|letter: char| letter == ',' || letter.is_whitespace());
            if text.is_empty() {
                return Ok(Self { rules });
            }
            let (rule, rest) = parse_rule(text)?;
            rules.push(rule);
            text = rest;
        }
    }

    /// Returns the result of the first rule that matches the whole name. `None` refuses the name.
    pub(super) fn map(&self, name: &str) -> Option<String> {
        for rule in &self.rules {
            let MappingRule::Replace {
                pattern,
                replacement,
                change_case,
            } = rule
            else {
                return Some(name.to_owned());
            };
            // If it is not known whether Java would match the name, no later rule may map it either.
            let is_match = pattern.judge(name)?;
            if is_match {
                // As in Kafka, all matches are replaced.
                let is_global = true;
                return Some(change_case(&pattern.replace(name, replacement, is_global)?));
            }
        }
        None
    }
}

/// Returns the warnings about the patterns of valid rules.
pub(crate) fn pattern_warnings(rules: &str) -> Vec<String> {
    let rules = PrincipalMapper::new(rules)
        .into_iter()
        .flat_map(|mapper| mapper.rules);
    rules
        .flat_map(|rule| match rule {
            MappingRule::Default => Vec::new(),
            MappingRule::Replace { pattern, .. } => pattern.warnings,
        })
        .collect()
}

/// Returns the first rule of `text`, and the text after its comma. The rule `RULE:^CN=(.*?),.*$/$1/L` has a
/// pattern, a replacement and a change to lower case, and turns `CN=Ada,O=x` into `ada`.
fn parse_rule(text: &str) -> Result<(MappingRule, &str), MappingRuleError> {
    let invalid = || MappingRuleError::Syntax(text.to_owned());
    let Some(rule) = text.strip_prefix("RULE:") else {
        let (word, rest) = text.split_once(',').unwrap_or((text, ""));
        return match word.trim_end() {
            "DEFAULT" => Ok((MappingRule::Default, rest)),
            _ => Err(invalid()),
        };
    };
    let (pattern, rest) = split_at_slash(rule).ok_or_else(invalid)?;
    let (replacement, rest) = split_at_slash(rest).ok_or_else(invalid)?;
    let (flag, rest) = rest.split_once(',').unwrap_or((rest, ""));
    let change_case = case_change(flag.trim_end()).ok_or_else(invalid)?;
    let rule = MappingRule::Replace {
        pattern: JavaRegex::new(pattern).ok_or_else(|| MappingRuleError::Pattern(pattern.to_owned()))?,
        replacement: replacement.to_owned(),
        change_case,
    };
    Ok((rule, rest))
}

/// Splits at the first slash that no backslash escapes.
fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    text.split_once(|letter: char| {
        let is_end = letter == '/' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        is_end
    })
}

#[cfg(test)]
mod principal_mapper_test {
    use super::*;

    #[test]
    fn first_rule_that_matches_the_whole_name_makes_the_principal() {
        for (rules, expected) in [
            ("DEFAULT", Some("CN=Writer,OU=a/b")),
            (
                "RULE:^CN=(.*?),OU=x$/$1/ , RULE:^CN=(.*?),OU=(.*)$/$1@$2/L,DEFAULT",
                Some("writer@a/b"),
            ),
            (
                r"RULE:(?i)cn=([\w.]+),ou=a\/b/$1_x\/$12$4/U",
                Some("WRITER_X/WRITER2$4"),
            ),
            (r"RULE:\QCN=\E(?<n>\p{Alpha}+).*/${n}/", Some("Writer")),
            // `.*` matches twice: the whole name, and the empty text at its end.
            ("RULE:.*/x/", Some("xx")),
            ("RULE:CN=(.*?)/$1/", Some("Writer,OU=a/b")),
            ("RULE:CN=Writer/x/", None),
            ("", None),
        ] {
            let mapped = PrincipalMapper::new(rules).unwrap().map("CN=Writer,OU=a/b");
            assert_eq!(mapped.as_deref(), expected, "{rules}");
        }
    }

    #[test]
    fn name_is_refused_if_a_boundary_beyond_ascii_may_decide() {
        let mapper = PrincipalMapper::new(r"RULE:^CN=(admin)\b.*/$1/,RULE:CN=x\B.+/y/,DEFAULT").unwrap();
        for (name, expected) in [
            ("CN=admin,O=a", Some("admin")),
            ("CN=admin€", Some("admin")),
            ("CN=Jörg", Some("CN=Jörg")),
            ("CN=adminé", None),
            ("CN=admin٣", None),
            ("CN=admin\u{301}", None),
            ("CN=xé", None),
        ] {
            assert_eq!(mapper.map(name).as_deref(), expected, "{name}");
        }
    }

    #[test]
    fn invalid_rule_is_refused() {
        for rules in [
            "default",
            "DEFAULT/L",
            "RULE:a/b",
            "RULE:a/b/LU",
            "RULE:a)(/b/",
            "RULE:(?=a)/b/",
        ] {
            assert!(PrincipalMapper::new(rules).is_err(), "{rules}");
        }
    }
}
