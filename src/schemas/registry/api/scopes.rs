//! The config and the mode of a subject or a context. Pure.
//!
//! What a subject does not set comes from its context, and then from the registry's defaults.

use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::call::{context_named, tree_of};
use super::contracts::{is_metadata, is_rule_set};
use super::views::no_such_subject;
use super::{Decider, Outcome};
use crate::error::{Code, RegistryResult};
use crate::json::essence;
use crate::records::{RecordKey, StoreRecord};
use crate::state::Fields;
use crate::subject;
use kavka_security::acl::AclOperation;

const DEFAULT_CONTEXT_SCOPE: &str = "";
const LEVEL_FIELD: &str = "compatibilityLevel";
type TypeTest = fn(&Value) -> bool;
/// The further fields of a config that kavka acts on, each with the test of its type.
const CONFIG_FIELDS: [(&str, TypeTest); 7] = [
    ("alias", Value::is_string),
    ("compatibilityGroup", Value::is_string),
    ("normalize", Value::is_boolean),
    ("defaultMetadata", is_metadata),
    ("overrideMetadata", is_metadata),
    ("defaultRuleSet", is_rule_set),
    ("overrideRuleSet", is_rule_set),
];
/// The fields of a config that kavka does not implement. They would refuse schemas, so a config
/// that sets one is refused instead of being ignored.
const UNSUPPORTED_FIELDS: [&str; 2] = ["validateFields", "validateRules"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Level {
    pub(crate) name: &'static str,
    /// A new schema must read what earlier ones wrote.
    pub(super) is_backward: bool,
    /// Earlier schemas must read what a new one writes.
    pub(super) is_forward: bool,
    /// All earlier versions count, and not only the latest.
    pub(super) is_transitive: bool,
}

impl Level {
    pub const NAMES: [&str; 7] = [
        "NONE",
        "BACKWARD",
        "BACKWARD_TRANSITIVE",
        "FORWARD",
        "FORWARD_TRANSITIVE",
        "FULL",
        "FULL_TRANSITIVE",
    ];
    pub(super) const NONE: Self = Self {
        name: "NONE",
        is_backward: false,
        is_forward: false,
        is_transitive: false,
    };

    pub(crate) fn parse(text: &str) -> RegistryResult<Self> {
        let name = Self::NAMES
            .into_iter()
            .find(|name| name.eq_ignore_ascii_case(text.trim()));
        let name = name.ok_or_else(|| {
            Code::InvalidConfig.because(format!(
                "Invalid compatibility level. Valid values are {}",
                Self::NAMES.join(", ")
            ))
        })?;
        Ok(Self {
            name,
            is_backward: name.starts_with("BACKWARD") || name.starts_with("FULL"),
            is_forward: name.starts_with("FORWARD") || name.starts_with("FULL"),
            is_transitive: name.ends_with("TRANSITIVE"),
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    ReadWrite,
    ReadOnly,
    /// Set on a context, this holds even for its subjects that have a mode of their own. Set on the default
    /// context, it holds for all contexts.
    ReadOnlyOverride,
    /// Schemas come with their ids, and are not checked against each other.
    Import,
}

const MODES: [(&str, Mode); 4] = [
    ("READWRITE", Mode::ReadWrite),
    ("READONLY", Mode::ReadOnly),
    ("READONLY_OVERRIDE", Mode::ReadOnlyOverride),
    ("IMPORT", Mode::Import),
];

impl Mode {
    fn parse(text: &str) -> Option<Self> {
        MODES
            .into_iter()
            .find(|(name, _)| name.eq_ignore_ascii_case(text))
            .map(|(_, mode)| mode)
    }

    fn to_json(self) -> Value {
        json!({ "mode": MODES.into_iter().find(|(_, mode)| *mode == self).map(|(name, _)| name) })
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Defaults {
    pub(crate) level: Level,
    /// Confluent's `mode.mutability`.
    pub(crate) may_change_modes: bool,
    /// True if a change is refused that Confluent's registry accepts although it is not truly safe.
    pub(crate) is_strict: bool,
}

impl Default for Defaults {
    fn default() -> Self {
        Self {
            level: Level {
                name: "BACKWARD",
                is_backward: true,
                ..Level::NONE
            },
            may_change_modes: true,
            is_strict: false,
        }
    }
}

/// The scope of the context in which `scope` lies.
fn context_scope(scope: &str) -> String {
    subject::join(subject::context_of(scope), "")
}

/// The first of the unsupported fields that is set. A value that is null, empty or `false` sets nothing.
fn unsupported_field<'v>(value_of: impl Fn(&str) -> Option<&'v Value>) -> Option<&'static str> {
    UNSUPPORTED_FIELDS.into_iter().find(|name| {
        value_of(name)
            .and_then(essence)
            .is_some_and(|value| value != false)
    })
}

fn is_context(scope: &str) -> bool {
    let (_, name) = subject::split(scope);
    name.is_empty()
}

impl<'a> Decider<'a> {
    fn own_config(self, scope: &str) -> Option<&'a Fields> {
        self.state.value(&RecordKey::Config(scope.to_owned()))
    }

    pub(super) fn config_field(self, scope: &str, name: &str) -> Option<&'a Value> {
        let set_in = |scope: &str| self.own_config(scope)?.get(name).filter(|value| !value.is_null());
        set_in(scope).or_else(|| set_in(&context_scope(scope)))
    }

    pub(super) fn level_of(self, scope: &str) -> RegistryResult<Level> {
        let stored = self.config_field(scope, LEVEL_FIELD).and_then(Value::as_str);
        stored.map_or(Ok(self.defaults.level), Level::parse)
    }

    /// The subject that a path names, or the one for which that is an alias.
    pub(super) fn aliased(self, name: &str) -> RegistryResult<String> {
        let named = self.call.subject(name)?;
        let alias = self
            .own_config(&named)
            .and_then(|config| config.get("alias")?.as_str());
        match alias.filter(|alias| !alias.is_empty()) {
            Some(alias) => self
                .call
                .subject(&subject::qualified(subject::context_of(&named), alias)),
            None => Ok(named),
        }
    }

    /// A mode that kavka does not know forbids changes.
    fn own_mode(self, scope: &str) -> Option<Mode> {
        let stored = self
            .state
            .value(&RecordKey::Mode(scope.to_owned()))?
            .get("mode")?
            .as_str()?;
        Some(Mode::parse(stored).unwrap_or(Mode::ReadOnly))
    }

    pub(super) fn mode_of(self, scope: &str) -> Mode {
        let of_context = self.own_mode(&context_scope(scope));
        let of_default_context = self.own_mode(DEFAULT_CONTEXT_SCOPE);
        if [of_context, of_default_context].contains(&Some(Mode::ReadOnlyOverride)) {
            return Mode::ReadOnlyOverride;
        }
        self.own_mode(scope).or(of_context).unwrap_or(Mode::ReadWrite)
    }

    pub(super) fn require_writable(self, scope: &str) -> RegistryResult<()> {
        if matches!(self.mode_of(scope), Mode::ReadWrite | Mode::Import) {
            Ok(())
        } else if is_context(scope) {
            Err(Code::NotPermitted.because("The registry or context is in read-only mode"))
        } else {
            Err(Code::NotPermitted.because(format!("Subject {scope} is in read-only mode")))
        }
    }

    /// Fails if the subject's config sets an unsupported field, which a former registry may have stored. A
    /// new version would go without the checks that this config demands.
    pub(super) fn require_known_config(self, subject: &str) -> RegistryResult<()> {
        match unsupported_field(|name| self.config_field(subject, name)) {
            None => Ok(()),
            Some(name) => Err(Code::NotPermitted.because(format!(
                "The config of {subject} has {name}, which this registry does not act on. Delete that config."
            ))),
        }
    }

    /// Everybody may read the settings of a context.
    fn require_readable(self, scope: &str) -> RegistryResult<()> {
        if is_context(scope) {
            return Ok(());
        }
        self.call.require(AclOperation::Describe, scope)
    }

    /// True if the answer is to show what is in force, and not only what the scope sets itself.
    fn shows_inherited(self, scope: &str) -> bool {
        is_context(scope) || self.call.has("defaultToGlobal")
    }

    fn config_json(self, scope: &str, with_inherited: bool) -> RegistryResult<Value> {
        let own = self.own_config(scope);
        if own.is_none() && !with_inherited {
            let reason = format!("Subject '{scope}' does not have subject-level compatibility configured");
            return Err(Code::NoConfig.because(reason));
        }
        let inherited = if with_inherited {
            self.own_config(&context_scope(scope))
        } else {
            None
        };
        let mut shown = Fields::new();
        // The scope's own fields come last, so that they replace the inherited ones.
        for config in [inherited, own].into_iter().flatten() {
            for (name, value) in config {
                // The field `subject` only says whose config this is.
                if name != "subject" && !value.is_null() {
                    shown.insert(name.clone(), value.clone());
                }
            }
        }
        if with_inherited {
            shown
                .entry(LEVEL_FIELD)
                .or_insert(self.defaults.level.name.into());
        }
        Ok(shown.into())
    }

    pub(super) fn read_config(self, scope: &str) -> RegistryResult<Outcome> {
        self.require_readable(scope)?;
        Ok(self.config_json(scope, self.shows_inherited(scope))?.into())
    }

    /// The fields that the request leaves out stay as they are.
    pub(super) fn set_config(self, scope: &str) -> RegistryResult<Outcome> {
        self.call.require(AclOperation::AlterConfigs, scope)?;
        let body: Box<RawValue> = self.call.body()?;
        let mut given: Fields = tree_of(&body)?;
        given.retain(|_, value| !value.is_null());
        if let Some(name) = unsupported_field(|name| given.get(name)) {
            return Err(Code::InvalidConfig.because(format!("This registry does not act on {name}.")));
        }
        // Each accepted field goes into the config that is stored, and is repeated in the answer.
        let mut config = self.own_config(scope).cloned().unwrap_or_default();
        let mut answer = Fields::new();
        if let Some(level) = given.get("compatibility").or(given.get(LEVEL_FIELD)) {
            let level = Level::parse(level.as_str().unwrap_or_default())?;
            config.insert(LEVEL_FIELD.to_owned(), level.name.into());
            answer.insert("compatibility".to_owned(), level.name.into());
        }
        for (name, has_its_type) in CONFIG_FIELDS {
            let Some(value) = given.get(name) else { continue };
            if !has_its_type(value) {
                return Err(Code::InvalidConfig.because(format!("The value of {name} has the wrong type.")));
            }
            config.insert(name.to_owned(), value.clone());
            answer.insert(name.to_owned(), value.clone());
        }
        if answer.is_empty() {
            if given
                .keys()
                .all(|name| UNSUPPORTED_FIELDS.contains(&name.as_str()))
            {
                return Ok(json!({}).into());
            }
            // A misspelled field must not look like a success.
            return Err(
                Code::InvalidConfig.because("The request sets nothing. Give a field such as compatibility.")
            );
        }
        self.require_writable(scope)?;
        let record = self.setting_record(RecordKey::Config, scope, config.into());
        Ok(Outcome::after(vec![record], answer.into()))
    }

    pub(super) fn delete_config(self, scope: &str) -> RegistryResult<Outcome> {
        self.call.require(AclOperation::AlterConfigs, scope)?;
        // The answer is the config that is deleted. A context always has one, if only by default.
        let with_inherited = is_context(scope);
        let former = self.config_json(scope, with_inherited);
        let former = former.map_err(|_| no_such_subject(scope))?;
        self.require_writable(scope)?;
        Ok(Outcome::after(
            self.state.tombstones(&RecordKey::Config(scope.to_owned())),
            former,
        ))
    }

    pub(super) fn read_mode(self, scope: &str) -> RegistryResult<Outcome> {
        self.require_readable(scope)?;
        let mode = match self.shows_inherited(scope) {
            true => Some(self.mode_of(scope)),
            false => self.own_mode(scope),
        };
        let missing = || {
            Code::NoMode.because(format!(
                "Subject '{scope}' does not have subject-level mode configured"
            ))
        };
        Ok(mode.ok_or_else(missing)?.to_json().into())
    }

    fn require_mode_change(self, scope: &str) -> RegistryResult<()> {
        self.call.require(AclOperation::AlterConfigs, scope)?;
        match self.defaults.may_change_modes {
            true => Ok(()),
            false => Err(Code::NotPermitted.because("Mode changes are not allowed")),
        }
    }

    pub(super) fn set_mode(self, scope: &str) -> RegistryResult<Outcome> {
        #[derive(Deserialize)]
        struct ModeRequest {
            mode: Option<String>,
        }
        self.require_mode_change(scope)?;
        let mode = self
            .call
            .body::<ModeRequest>()?
            .mode
            .as_deref()
            .and_then(Mode::parse)
            .ok_or_else(|| {
                Code::InvalidMode.because(
                    "Invalid mode. Valid values are READWRITE, READONLY, READONLY_OVERRIDE and IMPORT.",
                )
            })?;
        if mode == Mode::Import {
            self.require_importable(scope)?;
        }
        let record = self.setting_record(RecordKey::Mode, scope, mode.to_json());
        Ok(Outcome::after(vec![record], mode.to_json()))
    }

    fn require_importable(self, scope: &str) -> RegistryResult<()> {
        // An import chooses among the ids of the whole context. So even for one subject it needs the
        // permission that a context needs, which is that on the cluster.
        self.call
            .require(AclOperation::AlterConfigs, DEFAULT_CONTEXT_SCOPE)?;
        if self.mode_of(scope) == Mode::Import || self.call.has("force") {
            return Ok(());
        }
        if self
            .state
            .versions_in(scope)
            .any(|(_, version)| !version.is_deleted)
        {
            return Err(Code::NotPermitted.because("Cannot import since found existing subjects"));
        }
        Ok(())
    }

    pub(super) fn delete_mode(self, scope: &str) -> RegistryResult<Outcome> {
        self.require_mode_change(scope)?;
        let former = match self.own_mode(scope) {
            Some(mode) => mode,
            None if is_context(scope) => Mode::ReadWrite,
            None => return Err(no_such_subject(scope)),
        };
        Ok(Outcome::after(
            self.state.tombstones(&RecordKey::Mode(scope.to_owned())),
            former.to_json(),
        ))
    }

    /// A context exists as long as it has subjects, so only its settings are left to delete.
    pub(super) fn delete_context(self, name: &str) -> RegistryResult<Outcome> {
        let scope = subject::join(&context_named(name)?, "");
        self.call.require(AclOperation::AlterConfigs, &scope)?;
        if self.state.versions_in(&scope).next().is_some() {
            return Err(Code::ContextNotEmpty.because(format!("The context '{name}' is not empty")));
        }
        let records = [RecordKey::Config, RecordKey::Mode]
            .map(|key| self.removal_of(key, &scope))
            .concat();
        Ok(Outcome {
            records,
            ..Outcome::of_text(String::new())
        })
    }

    pub(super) fn removal_of(self, setting: fn(String) -> RecordKey, scope: &str) -> Vec<StoreRecord> {
        let key = setting(scope.to_owned());
        self.state
            .value(&key)
            .map_or_else(Vec::new, |_| self.state.tombstones(&key))
    }

    fn setting_record(self, key: fn(String) -> RecordKey, scope: &str, mut value: Value) -> StoreRecord {
        if scope != DEFAULT_CONTEXT_SCOPE {
            value["subject"] = scope.into();
        }
        self.state
            .record(&key(scope.to_owned()), value.to_string().into_bytes())
    }
}
