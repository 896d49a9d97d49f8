//! Decides which series an attribute of an MBean becomes, by the YAML file of the Prometheus JMX agent and as
//! that agent does. Pure.
//!
//! The lists of included and excluded names come first. Then the first rule whose pattern matches counts. A
//! pattern sees the text `domain<key=value, ...><>attribute: value`. An example is
//! `kafka.server<type=ReplicaManager, name=LeaderCount><>Value: 3`.

use std::collections::BTreeMap;

use super::AgentError;
use super::file::Setting;
use super::object_name::{NamePattern, ObjectName};
use super::rule_pattern::{GaveUp, Groups, RulePattern, Template};
use kavka_metrics::Attribute;

/// What a rule has made of an attribute.
#[derive(Debug)]
pub(super) struct Series {
    pub name: String,
    pub metric_type: &'static str,
    pub help: String,
    pub labels: BTreeMap<String, String>,
    /// The rule's own value, which replaces that of the attribute.
    pub value: Option<f64>,
    pub factor: f64,
}

#[derive(Debug, Default)]
pub(super) struct Verdict {
    pub series: Option<Series>,
    /// True if another value of the attribute could lead to another verdict. Otherwise the caller may reuse
    /// this one for later pages.
    pub depends_on_value: bool,
}

struct Rule {
    pattern: RulePattern,
    /// Without a name, the series gets the default format.
    name: Option<Template>,
    help: Option<Template>,
    value: Option<Template>,
    labels: Vec<(Template, Template)>,
    factor: f64,
    metric_type: &'static str,
    wants_snake_case: bool,
    /// The pattern of a cached rule sees `<cache>` in the place of the value.
    is_cached: bool,
}

/// A text that a rule's pattern has matched, with the places of the pattern's groups.
struct RuleMatch<'a> {
    text: &'a str,
    groups: Groups,
    /// The end of the last part of `text` that `fill` has put into a template.
    read_to: usize,
}

impl RuleMatch<'_> {
    fn fill(&mut self, template: &Template) -> String {
        template.fill(self.text, &self.groups, &mut self.read_to)
    }
}

/// The top-level keys whose misspellings get a warning. Other unknown keys are ignored, as the agent does.
const KEYS: [&str; 8] = [
    "blacklistObjectNames",
    "excludeObjectNames",
    "httpServer",
    "includeObjectNames",
    "lowercaseOutputLabelNames",
    "lowercaseOutputName",
    "rules",
    "whitelistObjectNames",
];

/// A key that is at most this many edits away from a known one counts as a near miss.
const TYPO_DISTANCE_MAX: usize = 2;

type AttributeList = Vec<(NamePattern, Vec<String>)>;

pub(super) struct Rules {
    included: Option<Vec<NamePattern>>,
    excluded: Vec<NamePattern>,
    included_attributes: AttributeList,
    excluded_attributes: AttributeList,
    rules: Vec<Rule>,
    lowers_names: bool,
    lowers_labels: bool,
    infers_counters: bool,
    /// The settings and rules of the file that have no effect.
    pub warnings: Vec<String>,
}

impl Rules {
    pub(super) fn read(root: &Setting<'_>) -> Result<Self, AgentError> {
        let (mut rules, mut warnings) = (Vec::new(), check_top_level_keys(root)?);
        // Without rules, one empty rule gives each attribute the default format.
        let empty = Setting::root(&yaml_rust2::Yaml::Null);
        for setting in root.get("rules").list()?.unwrap_or_else(|| vec![empty]) {
            match Rule::read(&setting) {
                Ok(rule) => rules.push(rule),
                Err(error) => warnings.push(format!("{error}, so that rule is left out")),
            }
        }
        Ok(Self {
            included: name_list(root, "includeObjectNames", "whitelistObjectNames")?,
            excluded: name_list(root, "excludeObjectNames", "blacklistObjectNames")?.unwrap_or_default(),
            included_attributes: attribute_list(&root.get("includeObjectNameAttributes"))?,
            excluded_attributes: attribute_list(&root.get("excludeObjectNameAttributes"))?,
            rules,
            lowers_names: root.get("lowercaseOutputName").flag()?,
            lowers_labels: root.get("lowercaseOutputLabelNames").flag()?,
            infers_counters: root.get("inferCounterTypeFromName").flag()?,
            warnings,
        })
    }

    /// The MBean and then its attribute must each be included, if there is such a list, and not be excluded.
    fn admits(&self, bean: &ObjectName<'_>, attribute: &str) -> bool {
        let has_bean = |patterns: &Vec<NamePattern>| patterns.iter().any(|pattern| pattern.matches(bean));
        let has_attribute = |list: &AttributeList| {
            let mut entries = list.iter().filter(|(pattern, _)| pattern.matches(bean));
            entries.any(|(_, names)| names.iter().any(|name| name == attribute))
        };
        let admits_bean = self.included.as_ref().is_none_or(has_bean) && !has_bean(&self.excluded);
        if !admits_bean {
            return false;
        }
        let is_included = self.included_attributes.is_empty() || has_attribute(&self.included_attributes);
        is_included && !has_attribute(&self.excluded_attributes)
    }

    /// Fails with `GaveUp` if a pattern needs too many steps to match.
    pub(super) fn judge(&self, attribute: Attribute<'_>) -> Result<Verdict, GaveUp> {
        let mut verdict = Verdict::default();
        let bean = ObjectName::parse(attribute.object_name);
        let Some(bean) = bean.filter(|bean| self.admits(bean, attribute.name)) else {
            return Ok(verdict);
        };
        let (prefix, value) = (bean_text(&bean), attribute.value.to_string());
        let (snake_name, mut text) = (snake_case(attribute.name), String::new());
        for rule in &self.rules {
            let name = if rule.wants_snake_case {
                &snake_name
            } else {
                attribute.name
            };
            let value = if rule.is_cached { "<cache>" } else { &value };
            text.clear();
            text.extend([&prefix, name, ": ", value]);
            verdict.depends_on_value |= !rule.is_cached && rule.pattern.may_test_value(&text);
            if let Some(groups) = rule.pattern.groups_in(&text)? {
                let mut matched = RuleMatch {
                    text: &text,
                    groups,
                    read_to: 0,
                };
                verdict.series = self.series(rule, &bean, name, &mut matched);
                // A group that reaches into the value has put a part of it into the series.
                let value_start = text.len() - value.len();
                verdict.depends_on_value |= !rule.is_cached && matched.read_to > value_start;
                break;
            }
        }
        Ok(verdict)
    }

    /// Returns `None` if the rule yields no name, or a value that is no number.
    fn series(
        &self,
        rule: &Rule,
        bean: &ObjectName<'_>,
        attribute: &str,
        matched: &mut RuleMatch<'_>,
    ) -> Option<Series> {
        let mut fill = |template: &Template| matched.fill(template);
        let value = match &rule.value {
            Some(template) => Some(fill(template).trim().parse::<f64>().ok()?),
            None => None,
        };
        let (name, labels): (String, Vec<_>) = match &rule.name {
            Some(name) => {
                let name = fill(name);
                (
                    name,
                    rule.labels
                        .iter()
                        .map(|(name, value)| (fill(name), fill(value)))
                        .collect(),
                )
            }
            // The default format puts the value of the first key into the name. The other keys become labels.
            None => {
                let ((_, first), others) = bean.keys.split_first()?;
                let labels = others
                    .iter()
                    .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
                (format!("{}_{first}_{attribute}", bean.domain), labels.collect())
            }
        };
        let name = Some(safe_name(&name, self.lowers_names)).filter(|name| !name.is_empty())?;
        let labels = labels
            .into_iter()
            .filter(|(name, value)| !name.is_empty() && !value.is_empty());
        let safe_label = |name: &str| safe_name(&name.replace(':', "_"), self.lowers_labels);
        let default_help = || {
            let [name, kind] = ["name", "type"].map(|key| bean.get(key).unwrap_or("null"));
            format!("{}:name={name},type={kind},attribute={attribute}", bean.domain)
        };
        let is_counter = self.infers_counters && name.ends_with("_total");
        Some(Series {
            name,
            metric_type: if is_counter { "counter" } else { rule.metric_type },
            help: rule.help.as_ref().map_or_else(default_help, fill),
            labels: labels.map(|(name, value)| (safe_label(&name), value)).collect(),
            value,
            factor: rule.factor,
        })
    }
}

impl Rule {
    fn read(rule: &Setting<'_>) -> Result<Self, AgentError> {
        // This fails unless the rule is a map.
        rule.entries()?;
        let setting = rule.get("pattern");
        let pattern = RulePattern::new(&setting.scalar()?.unwrap_or_default());
        let pattern = pattern.ok_or_else(|| setting.error("is invalid, or has a part that kavka lacks"))?;
        let template = |setting: &Setting<'_>, text: &str| {
            let template = pattern.template(text);
            template.ok_or_else(|| setting.error("refers to a group that the pattern lacks"))
        };
        let optional = |key| {
            let setting = rule.get(key);
            setting
                .scalar()?
                .map(|text| template(&setting, &text))
                .transpose()
        };
        let mut labels = Vec::new();
        for (name, setting) in rule.get("labels").entries()? {
            let value = setting.scalar()?.unwrap_or_default();
            labels.push((template(&setting, &name)?, template(&setting, &value)?));
        }
        let factor = rule
            .get("valueFactor")
            .scalar()?
            .map_or(Ok(1.0), |text| text.trim().parse());
        // An empty `value` is the same as none.
        let has_value = rule.get("value").scalar()?.is_some_and(|value| !value.is_empty());
        Ok(Self {
            name: optional("name")?,
            help: optional("help")?,
            value: if has_value { optional("value")? } else { None },
            labels,
            factor: factor.map_err(|_| rule.get("valueFactor").error("must be a number"))?,
            metric_type: match rule.get("type").text()? {
                Some("COUNTER") => "counter",
                Some("GAUGE") => "gauge",
                _ => "untyped",
            },
            wants_snake_case: rule.get("attrNameSnakeCase").flag()?,
            is_cached: rule.get("cache").flag()?,
            pattern,
        })
    }
}

/// Returns a warning for each key that has no effect or seems to be misspelt.
fn check_top_level_keys(root: &Setting<'_>) -> Result<Vec<String>, AgentError> {
    let mut warnings = Vec::new();
    for key in ["metricCustomizers", "openTelemetry"] {
        if root.get(key).is_named() {
            warnings.push(format!("{key} has no effect"));
        }
    }
    for (key, setting) in root.entries().unwrap_or_default() {
        if KEYS.contains(&key.as_str()) {
            continue;
        }
        let is_near = |known: &&str| strsim::levenshtein(known, &key) <= TYPO_DISTANCE_MAX;
        match KEYS.iter().copied().find(is_near) {
            // To ignore this typo could leave the port without its login.
            Some("httpServer") => {
                return Err(setting.error("may ask for a login, but the setting is httpServer"));
            }
            Some(meant) => warnings.push(format!("{key} has no effect; the setting is {meant}")),
            None => {}
        }
    }
    Ok(warnings)
}

/// Reads the patterns under `key`, or under `old_key` if the file lacks `key`.
fn name_list(root: &Setting<'_>, key: &str, old_key: &str) -> Result<Option<Vec<NamePattern>>, AgentError> {
    let setting = root.get(if root.get(key).is_named() { key } else { old_key });
    let Some(items) = setting.list()? else {
        return Ok(None);
    };
    let mut patterns = Vec::new();
    for item in &items {
        patterns.push(name_pattern(item, item.text()?.unwrap_or_default())?);
    }
    Ok(Some(patterns))
}

fn name_pattern(setting: &Setting<'_>, text: &str) -> Result<NamePattern, AgentError> {
    NamePattern::parse(text)
        .ok_or_else(|| setting.error("is not the name of an MBean, nor a pattern for one"))
}

fn attribute_list(setting: &Setting<'_>) -> Result<AttributeList, AgentError> {
    let mut list = Vec::new();
    for (name, setting) in setting.entries()? {
        let items = setting.list()?.unwrap_or_default();
        let attributes = items.iter().map(|item| Ok(item.required_text()?.to_owned()));
        list.push((
            name_pattern(&setting, &name)?,
            attributes.collect::<Result<_, AgentError>>()?,
        ));
    }
    Ok(list)
}

/// Returns what a pattern sees before the name of the attribute.
pub(super) fn bean_text(bean: &ObjectName<'_>) -> String {
    let keys = Vec::from_iter(bean.keys.iter().map(|(key, value)| format!("{key}={value}")));
    format!("{}<{}><>", bean.domain, keys.join(", "))
}

/// `OneMinuteRate` becomes `one_minute_rate`. A run of capitals is not split, so `IOWait` becomes `iowait`.
fn snake_case(name: &str) -> String {
    let (mut snake, mut may_split) = (String::new(), false);
    for letter in name.chars() {
        if may_split && letter.is_uppercase() {
            snake.push('_');
        }
        snake.extend(letter.to_lowercase());
        may_split = !letter.is_uppercase() && letter != '_';
    }
    snake
}

/// Each run of characters that Prometheus does not allow, and of underscores, becomes one underscore.
fn safe_name(name: &str, lowers: bool) -> String {
    let mut safe = String::with_capacity(name.len());
    if name.starts_with(|first: char| first.is_ascii_digit()) {
        safe.push('_');
    }
    for letter in name.chars() {
        if letter.is_ascii_alphanumeric() || letter == ':' {
            safe.push(if lowers {
                letter.to_ascii_lowercase()
            } else {
                letter
            });
        } else if !safe.ends_with('_') {
            safe.push('_');
        }
    }
    safe
}
