//! The calls with which `kavka mirror` copies subjects from one registry to another.
//!
//! They use only routes that all common registries have, and they see softly deleted versions too.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::http::Method;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::client::{
    RegistryCallError, RegistryCallResult, RegistryClient, SchemaText, SubjectVersion, in_path,
};
use super::cluster::Identity;
use super::subject;

const LEVEL: &str = "compatibilityLevel";
const COPIED_FIELDS: [&str; 7] = [
    LEVEL,
    "compatibilityGroup",
    "normalize",
    "defaultMetadata",
    "overrideMetadata",
    "defaultRuleSet",
    "overrideRuleSet",
];
const SUBJECTS_MAX: usize = 1_000_000;
/// Apicurio ends its list of subjects at this length.
const DEFAULT_LIMIT: usize = 1000;
/// Any other limit on that length is taken to be a multiple of this.
const ROUND_LIMIT: usize = 10;

pub type SubjectConfig = BTreeMap<String, Value>;

pub struct SubjectList {
    pub names: BTreeSet<String>,
    /// True if the registry cannot page, and the length of its list looks like a limit.
    pub may_be_cut: bool,
}

/// Parts `:.eu:orders` into `:.eu:` and `orders`. The first part is empty in the default context.
pub fn context_and_name(subject: &str) -> (&str, &str) {
    subject.split_at(subject.len() - subject::split(subject).1.len())
}

/// The host and the URL of the instance that has joined a registry's group with this metadata.
pub fn instance_of_member(metadata: &[u8]) -> Option<(String, String)> {
    let identity = Identity::of(&super::json::parse(metadata).ok()?)?;
    Some((identity.host.clone(), identity.url()))
}

fn in_context(context: &str) -> String {
    in_path(context)
        .map(|it| format!("&subject={it}"))
        .unwrap_or_default()
}

impl RegistryClient {
    /// Returns `None` for what the registry does not have. A hosted one limits the rate of requests.
    async fn find<T: DeserializeOwned>(&self, target: &str) -> RegistryCallResult<Option<T>> {
        let mut pauses = 0..10;
        loop {
            match self.ask(Method::GET, target, None).await {
                Err(RegistryCallError::Refused { status: 429, .. } | RegistryCallError::Foreign(429))
                    if pauses.next().is_some() =>
                {
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
                Err(error) if error.is_not_found() => return Ok(None),
                answer => return answer.map(Some),
            }
        }
    }

    /// A registry may end its list at a limit without any sign, so this asks on until nothing new comes.
    pub async fn all_subjects(&self) -> RegistryCallResult<SubjectList> {
        const TARGET: &str = "/subjects?deleted=true";
        let first = self.find::<Vec<String>>(TARGET).await?;
        let mut page = first.ok_or(RegistryCallError::Foreign(404))?;
        let (mut names, mut offset) = (BTreeSet::new(), 0);
        let may_be_cut = loop {
            if page.is_empty() || offset > SUBJECTS_MAX {
                // A registry may apply its limit first, and the offset to what is left.
                break !page.is_empty() || offset == DEFAULT_LIMIT;
            }
            let (known, is_round) = (names.len(), page.len().is_multiple_of(ROUND_LIMIT));
            offset += page.len();
            names.extend(page);
            if names.len() == known {
                break is_round;
            }
            page = match self.find(&format!("{TARGET}&offset={offset}")).await {
                Ok(Some(page)) => page,
                Ok(None)
                | Err(
                    RegistryCallError::Refused {
                        status: 400 | 422, ..
                    }
                    | RegistryCallError::Foreign(400 | 422),
                ) => {
                    break is_round;
                }
                Err(error) => return Err(error),
            };
        };
        Ok(SubjectList { names, may_be_cut })
    }

    /// The id of the Kafka cluster that has the registry's topic. Not every registry tells it.
    pub async fn cluster_id(&self) -> RegistryCallResult<Option<String>> {
        let answer = self.find::<Value>("/v1/metadata/id").await?;
        Ok(answer.and_then(|it| Some(it["scope"]["clusters"]["kafka-cluster"].as_str()?.to_owned())))
    }

    /// The number of each version, and whether it is live.
    pub async fn all_versions(&self, subject: &str) -> RegistryCallResult<BTreeMap<u32, bool>> {
        let target = format!("/subjects/{}/versions", in_path(subject)?);
        // In this order, a version that is registered meanwhile does not look deleted.
        let Some(all) = self.find::<Vec<u32>>(&format!("{target}?deleted=true")).await? else {
            return Ok(BTreeMap::new());
        };
        let live: BTreeSet<u32> = self.find(&target).await?.unwrap_or_default();
        Ok(all
            .into_iter()
            .map(|number| (number, live.contains(&number)))
            .collect())
    }

    /// The number -1 stands for the latest.
    pub async fn any_version(
        &self,
        subject: &str,
        number: i64,
    ) -> RegistryCallResult<Option<SubjectVersion>> {
        self.find(&format!(
            "/subjects/{}/versions/{number}?deleted=true",
            in_path(subject)?
        ))
        .await
    }

    /// Only within its context does a version show its references as they are stored, and its GUID depends
    /// on their spelling.
    pub async fn stored_version(
        &self,
        subject: &str,
        number: u32,
    ) -> RegistryCallResult<Option<SubjectVersion>> {
        let context = subject::context_of(subject);
        if context != subject::DEFAULT_CONTEXT {
            let (context, name) = (in_path(context)?, in_path(subject)?);
            let target = format!("/contexts/{context}/subjects/{name}/versions/{number}?deleted=true");
            if let Some(version) = self.find(&target).await? {
                return Ok(Some(version));
            }
        }
        self.any_version(subject, number.into()).await
    }

    /// The subject and the number of each version that has this id.
    pub async fn users_of_id(&self, context: &str, id: u32) -> RegistryCallResult<Vec<(String, i64)>> {
        let target = format!("/schemas/ids/{id}/versions?deleted=true{}", in_context(context));
        let users: Vec<Value> = self.find(&target).await?.unwrap_or_default();
        Ok(users
            .iter()
            .filter_map(|it| Some((it["subject"].as_str()?.to_owned(), it["version"].as_i64()?)))
            .collect())
    }

    /// Not every registry tells it, and none does without an id that it has.
    pub async fn highest_id(&self, context: &str, known_id: u32) -> RegistryCallResult<Option<u32>> {
        let target = format!("/schemas/ids/{known_id}?fetchMaxId=true{}", in_context(context));
        Ok(self
            .find::<Value>(&target)
            .await?
            .and_then(|it| it["maxId"].as_u64()?.try_into().ok()))
    }

    /// True if `own`, a version of this registry, has that schema. Each registry prints texts in its own way.
    pub async fn has_same_schema(
        &self,
        own: &SubjectVersion,
        schema: &SchemaText,
    ) -> RegistryCallResult<bool> {
        if json!(own.schema) == json!(schema) {
            return Ok(true);
        }
        let target = format!("/subjects/{}?deleted=true", in_path(&own.subject)?);
        match self
            .ask::<SubjectVersion>(Method::POST, &target, Some(json!(schema)))
            .await
        {
            Err(RegistryCallError::Refused {
                status: 404 | 422, ..
            }) => Ok(false),
            found => Ok(found?.schema.text == own.schema.text),
        }
    }

    /// The subject must be in the mode IMPORT.
    pub async fn import(&self, version: &SubjectVersion) -> RegistryCallResult<()> {
        let mut body = json!(version.schema);
        (body["id"], body["version"]) = (version.id.into(), version.version.into());
        let target = format!("/subjects/{}/versions", in_path(&version.subject)?);
        match self.ask::<Value>(Method::POST, &target, Some(body)).await?["id"] == version.id {
            true => Ok(()),
            false => Err(RegistryCallError::Unusable(format!(
                "It has not kept the id {}.",
                version.id
            ))),
        }
    }

    pub async fn own_mode(&self, subject: &str) -> RegistryCallResult<Option<String>> {
        let answer = self
            .find::<Value>(&format!("/mode/{}", in_path(subject)?))
            .await?;
        Ok(answer.and_then(|it| Some(it["mode"].as_str()?.to_owned())))
    }

    pub async fn begin_import(&self, subject: &str) -> RegistryCallResult<()> {
        let target = format!("/mode/{}?force=true", in_path(subject)?);
        self.ask::<Value>(Method::PUT, &target, Some(json!({ "mode": "IMPORT" })))
            .await
            .map(drop)
    }

    /// Any other mode stays.
    pub async fn end_import(&self, subject: &str) -> RegistryCallResult<()> {
        match self.own_mode(subject).await?.as_deref() {
            Some("IMPORT") => self.remove_setting("mode", subject).await,
            _ => Ok(()),
        }
    }

    async fn remove_setting(&self, setting: &str, subject: &str) -> RegistryCallResult<()> {
        match self
            .ask::<Value>(Method::DELETE, &format!("/{setting}/{}", in_path(subject)?), None)
            .await
        {
            Err(RegistryCallError::Refused { status: 404, .. }) => Ok(()),
            answer => answer.map(drop),
        }
    }

    /// What the subject sets or inherits, of the fields that decide about a new version.
    pub async fn config_in_force(&self, subject: &str) -> RegistryCallResult<SubjectConfig> {
        let mut config = SubjectConfig::new();
        for target in [
            &format!("/config/{}?defaultToGlobal=true", in_path(subject)?),
            "/config",
        ] {
            if !config.contains_key(LEVEL) {
                let mut wider: SubjectConfig = self.find(target).await?.unwrap_or_default();
                wider.retain(|name, value| COPIED_FIELDS.contains(&name.as_str()) && !value.is_null());
                wider.append(&mut config);
                config = wider;
            }
        }
        config.retain(|_, value| *value != false);
        Ok(config)
    }

    pub async fn replace_config(&self, subject: &str, mut config: SubjectConfig) -> RegistryCallResult<()> {
        self.remove_setting("config", subject).await?;
        let level = config.remove(LEVEL);
        config.extend(level.map(|level| ("compatibility".to_owned(), level)));
        let target = format!("/config/{}", in_path(subject)?);
        self.ask::<Value>(Method::PUT, &target, Some(json!(config)))
            .await
            .map(drop)
    }
}
