//! Applies `sasl.kerberos.principal.to.local.rules` (`KerberosShortNamer`). Pure.

use crate::java_regex::{JavaRegex, case_change};
use kavka_config::ConfigError;

const SYNTAX: &str = "a rule is DEFAULT or RULE:[n:format](pattern)s/pattern/replacement/g/L, of which all \
    behind the bracket is optional; the format may use $0 to $n, and a pattern has no look-around or \
    back reference";

pub(crate) struct ShortNamer {
    default_realm: Option<String>,
    rules: Vec<KerberosRule>,
}

enum KerberosRule {
    Default,
    Rewrite(Box<NameRewrite>),
}

/// `RULE:[2:$1@$0](.*@EXAMPLE.COM)s/@.*///L` has the component count 2, the format `$1@$0`, a filter in
/// parentheses, a substitution and a change to lower case. It turns `App/host@EXAMPLE.COM` into `app`.
struct NameRewrite {
    component_count: usize,
    format: String,
    filter: Option<JavaRegex>,
    substitution: Option<Substitution>,
    change_case: fn(&str) -> String,
}

struct Substitution {
    pattern: JavaRegex,
    replacement: String,
    is_global: bool,
}

impl ShortNamer {
    pub fn new(key: &str, rules: &[String], default_realm: Option<String>) -> Result<Self, ConfigError> {
        let parse = |text: &String| match NameRewrite::parse(text) {
            Some(rewrite) => Ok(KerberosRule::Rewrite(Box::new(rewrite))),
            None if text == "DEFAULT" => Ok(KerberosRule::Default),
            None => Err(ConfigError::invalid(key, text, SYNTAX)),
        };
        Ok(Self {
            default_realm,
            rules: rules.iter().map(parse).collect::<Result<_, _>>()?,
        })
    }

    /// Maps `name@REALM` or `service/host@REALM` to a short name. A principal of any other form gets `None`.
    /// The first rule that applies decides, so an invalid result of that rule gives `None` too.
    pub fn short_name(&self, principal: &str) -> Option<String> {
        let (name, realm) = principal.split_once('@').filter(|(_, realm)| is_simple(realm))?;
        // The parts of `service/host@REALM` are `REALM`, and the components `service` and `host`.
        let parts: Vec<&str> = std::iter::once(realm).chain(name.split('/')).collect();
        let component_count = parts.len() - 1;
        if component_count > 2 {
            return None;
        }
        for rule in &self.rules {
            match rule {
                KerberosRule::Default if self.default_realm.as_deref() == Some(realm) => {
                    return Some(parts[1].to_owned());
                }
                KerberosRule::Rewrite(rewrite) if rewrite.component_count == component_count => {
                    let text = fill_in(&rewrite.format, &parts)?;
                    let applies = match &rewrite.filter {
                        // The name is refused if Java might match the text otherwise than kavka.
                        Some(filter) => filter.judge(&text)?,
                        None => true,
                    };
                    if applies {
                        return rewrite.apply(text).filter(|name| is_simple(name));
                    }
                }
                KerberosRule::Default | KerberosRule::Rewrite(_) => {}
            }
        }
        None
    }
}

impl NameRewrite {
    fn parse(text: &str) -> Option<Self> {
        let (head, mut rest) = text.strip_prefix("RULE:[")?.split_once(']')?;
        let (count, format) = head.split_once(':')?;
        let component_count = usize::from(count.parse::<u8>().ok()?);
        // A trial with empty parts refuses a format whose `$n` exceeds the number of components.
        fill_in(format, &vec![""; component_count + 1])?;
        let (mut filter, mut substitution) = (None, None);
        if let Some(inside) = rest.strip_prefix('(') {
            let (pattern, behind) = inside.split_once(')')?;
            (filter, rest) = (Some(JavaRegex::new(pattern)?), behind);
        }
        if let Some(inside) = rest.strip_prefix("s/") {
            let (pattern, behind) = inside.split_once('/')?;
            let (replacement, flags) = behind.split_once('/')?;
            substitution = Some(Substitution {
                pattern: JavaRegex::new(pattern)?,
                replacement: replacement.to_owned(),
                is_global: flags.starts_with('g'),
            });
            rest = flags.strip_prefix('g').unwrap_or(flags);
        }
        let change_case = case_change(rest.strip_prefix('/').unwrap_or(rest))?;
        Some(Self {
            component_count,
            format: format.to_owned(),
            filter,
            substitution,
            change_case,
        })
    }

    fn apply(&self, mut text: String) -> Option<String> {
        if let Some(Substitution {
            pattern,
            replacement,
            is_global,
        }) = &self.substitution
        {
            text = pattern.replace(&text, replacement, *is_global)?;
        }
        Some((self.change_case)(&text))
    }
}

/// Returns the warnings about the patterns of a valid rule.
pub(crate) fn pattern_warnings(rule: &str) -> Vec<String> {
    let Some(rewrite) = NameRewrite::parse(rule) else {
        return Vec::new();
    };
    let replaced = rewrite.substitution.map(|substitution| substitution.pattern);
    let patterns = rewrite.filter.into_iter().chain(replaced);
    patterns.flat_map(|pattern| pattern.warnings).collect()
}

/// `$0` is the realm, and `$1` and `$2` are the components of the principal.
fn fill_in(format: &str, parts: &[&str]) -> Option<String> {
    let mut pieces = format.split('$');
    let mut text = pieces.next()?.to_owned();
    for piece in pieces {
        let (number, literal) = piece.split_at(piece.bytes().take_while(u8::is_ascii_digit).count());
        text.push_str(parts.get(number.parse::<usize>().ok()?)?);
        text.push_str(literal);
    }
    Some(text)
}

fn is_simple(name: &str) -> bool {
    !name.contains(['/', '@'])
}
