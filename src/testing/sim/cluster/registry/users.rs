//! Sends the requests of the registry's users, and shows each answer to the judge.
//!
//! The judge replays the committed records of the schemas' topic. Its `catch_up` returns their end, so a call
//! before a request tells from which offset on that request's record must lie.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use axum::http::Method;
use bytes::Bytes;
use futures_util::future::join_all;
use serde_json::{Value, json};

use super::super::setup::pick;
use super::super::workloads::Activity;
use super::super::workloads::client::pause;
use super::instances::exchange;
use super::judge::{Change, Fact, Id, Judge, id_in, may_be_deleted, schema_in, text_of, version_in};
use crate::isolation::now_ms;
use kavka_io::sim_network::{HostId, SimHost};
use kavka_registry::ApiRequest;

/// A user gives up sooner than an instance does, so a request can take effect long after that.
const PATIENCE: Duration = Duration::from_millis(500);
/// This many schemas are registered again and again.
const KNOWN_SCHEMAS: u32 = 3;
/// Most schemas of this context are erased, so often only the registry's own record knows its highest id.
const FLEETING_CONTEXT: &str = ":.fleeting:";

/// Only subjects with "brief" in their name are ever deleted. The odds, here and below, just mix the cases.
fn choose_subject() -> String {
    // A name goes out of use after a second, so that its tombstones stay the last records of their keys.
    let brief = format!("brief-{}", now_ms() / 1000);
    match fastrand::u8(..6) {
        0 | 1 => pick(&["kept-a", "kept-b", ":.other:kept"]).to_owned(),
        2 | 3 => brief,
        4 => format!(":.other:{brief}"),
        _ => format!("{FLEETING_CONTEXT}{brief}"),
    }
}

/// A schema is known by the name of its one field, such as `f17`. `register` builds its text.
fn new_schema() -> String {
    format!("f{}", fastrand::u32(KNOWN_SCHEMAS..))
}

pub async fn keep_asking(judge: &Rc<RefCell<Judge>>, hosts: &[HostId], activity: &Activity) {
    let user = || User::new(judge, pick(hosts));
    while activity.goes_on() {
        let subject = choose_subject();
        let has_succeeded = match fastrand::u8(..8) {
            0 => user().set_level(&subject).await.is_ok(),
            1 => user().read_some_id().await,
            choice => {
                let schema = match choice {
                    2 | 3 => format!("f{}", fastrand::u32(..KNOWN_SCHEMAS)),
                    _ => new_schema(),
                };
                let version = user().register(&subject, &schema).await.ok();
                let version = version.map(|(number, _)| number);
                if version.is_some() && may_be_deleted(&subject) && fastrand::u8(..3) > 0 {
                    // `None` deletes all versions of the subject.
                    let doomed = if fastrand::bool() { version } else { None };
                    delete_in_two_steps(judge, hosts, &subject, doomed).await;
                }
                version.is_some()
            }
        };
        if has_succeeded {
            activity.count_success();
        }
        pause(20..200).await;
    }
}

/// Retries at random instances until the subject has one more schema. Returns its id.
pub async fn register_new(judge: &Rc<RefCell<Judge>>, hosts: &[HostId], subject: &str) -> i32 {
    let schema = new_schema();
    loop {
        match User::new(judge, pick(hosts)).register(subject, &schema).await {
            Ok((_, (_, id))) => return id as i32,
            Err(Unanswered) => pause(20..100).await,
        }
    }
}

/// Deletes softly, and then mostly for good. Each step goes to a random instance.
async fn delete_in_two_steps(
    judge: &Rc<RefCell<Judge>>,
    hosts: &[HostId],
    subject: &str,
    version: Option<i64>,
) {
    let user = || User::new(judge, pick(hosts));
    let (softly, permanently) = (false, true);
    user().delete(subject, version, softly).await;
    pause(1..100).await;
    if fastrand::u8(..5) > 0 {
        user().delete(subject, version, permanently).await;
    }
}

/// The instance has not answered, or has answered with a server error.
struct Unanswered;

/// Asks one instance.
pub struct User {
    judge: Rc<RefCell<Judge>>,
    host: HostId,
    /// An instance does not pass on a request that claims to be forwarded.
    claims_forwarding: bool,
}

impl User {
    pub fn new(judge: &Rc<RefCell<Judge>>, host: HostId) -> Self {
        Self {
            judge: judge.clone(),
            host,
            claims_forwarding: false,
        }
    }

    /// Returns the status and the body. An empty body is `Value::Null`.
    async fn ask(&self, method: Method, target: String, body: Value) -> Result<(u16, Value), Unanswered> {
        let request = ApiRequest {
            method,
            target,
            body: match body {
                Value::Null => Bytes::new(),
                body => Bytes::from(body.to_string()),
            },
            is_forwarded: self.claims_forwarding,
        };
        let ip = SimHost::ip_of(self.host).to_string();
        let response = exchange(&ip, request, PATIENCE).await.map_err(|_| Unanswered)?;
        let answer: Value = serde_json::from_slice(&response.body).unwrap();
        match response.status {
            ..500 => Ok((response.status, answer)),
            _ => Err(Unanswered),
        }
    }

    /// Like `ask`, for a request that the registry must never refuse.
    async fn demand(&self, method: Method, target: String, body: Value) -> Result<Value, Unanswered> {
        let (status, answer) = self.ask(method, target.clone(), body).await?;
        assert_eq!(
            status, 200,
            "instance {} answers {target} with {answer}",
            self.host
        );
        Ok(answer)
    }

    /// Returns `None` for 404.
    async fn look_up(&self, target: String) -> Result<Option<Value>, Unanswered> {
        let (status, answer) = self.ask(Method::GET, target, Value::Null).await?;
        assert!(matches!(status, 200 | 404), "{answer}");
        Ok((status == 200).then_some(answer))
    }

    /// Returns the version and the id. All schemas are compatible, because their one field has a default.
    async fn register(&self, subject: &str, schema: &str) -> Result<(i64, Id), Unanswered> {
        // The order of these properties has no meaning. It varies only in ordinary requests, since the others
        // count on one id for a schema under several subjects.
        let is_reordered = !self.claims_forwarding && fastrand::bool();
        let order = if is_reordered {
            r#""b":2,"a":1"#
        } else {
            r#""a":1,"b":2"#
        };
        let field = json!({ "name": schema, "type": "int", "default": 0 });
        let text = format!(r#"{{"type":"record","name":"R","fields":[{field}],{order}}}"#);
        let (target, body) = (format!("/subjects/{subject}/versions"), json!({ "schema": text }));
        let answer = self.demand(Method::POST, target, body).await?;
        let number = answer["version"].as_i64().unwrap();
        let id = id_in(subject, answer["id"].as_i64().unwrap());
        let mut judge = self.judge.borrow_mut();
        judge.check_answer(&id, schema);
        // The answer may name a version that was there before, so its record may lie anywhere from offset 0.
        judge.check_acknowledgement(&Change::Registered((subject.to_owned(), number), id.clone()), 0);
        Ok((number, id))
    }

    /// Has this instance itself give the schema to the subject. Returns its id, if an answer comes.
    pub async fn register_here(mut self, subject: &str, schema: &str) -> Option<i64> {
        self.claims_forwarding = true;
        let (_, (_, id)) = self.register(subject, schema).await.ok()?;
        Some(id)
    }

    /// Asks for an id of the subject, as a user who may read nothing else. Returns its schema, if an answer
    /// comes.
    pub async fn read_as_user_of(&self, subject: &str, id: i64) -> Option<String> {
        let target = format!("/schemas/ids/{id}#{subject}");
        let answer = self.demand(Method::GET, target, Value::Null).await.ok()?;
        Some(schema_in(&answer))
    }

    /// Deletes one version or all. What other users have done meanwhile may make that fail.
    async fn delete(&self, subject: &str, version: Option<i64>, is_permanent: bool) {
        let path = version.map_or_else(String::new, |number| format!("/versions/{number}"));
        let target = format!("/subjects/{subject}{path}?permanent={is_permanent}");
        let end = self.judge.borrow_mut().catch_up();
        let answer = self.ask(Method::DELETE, target, Value::Null).await;
        // Only a permanent deletion is judged.
        if !is_permanent {
            return;
        }
        let numbers = match answer {
            Ok((200, Value::Array(numbers))) => numbers,
            Ok((200, number)) => vec![number],
            _ => Vec::new(),
        };
        for number in numbers {
            let change = Change::Erased((subject.to_owned(), number.as_i64().unwrap()));
            self.judge.borrow_mut().check_acknowledgement(&change, end);
        }
    }

    async fn set_level(&self, subject: &str) -> Result<(), Unanswered> {
        let level = pick(&["NONE", "BACKWARD", "FORWARD", "FULL"]);
        let (target, body) = (format!("/config/{subject}"), json!({ "compatibility": level }));
        let end = self.judge.borrow_mut().catch_up();
        self.demand(Method::PUT, target, body).await?;
        let change = Change::Configured(subject.to_owned(), level.to_owned());
        self.judge.borrow_mut().check_acknowledgement(&change, end);
        Ok(())
    }

    /// Returns false if no id exists yet, or the request is unanswered.
    async fn read_some_id(&self) -> bool {
        self.judge.borrow_mut().catch_up();
        let ids = self.judge.borrow().ids();
        match fastrand::choice(ids) {
            Some(id) => self.read_id(id).await.is_ok(),
            None => false,
        }
    }

    /// Returns `None` for 404.
    async fn read_id(&self, id: Id) -> Result<Option<Fact>, Unanswered> {
        let end = self.judge.borrow_mut().catch_up();
        let (context, number) = &id;
        let target = format!("/schemas/ids/{number}?subject={context}");
        let Some(answer) = self.look_up(target).await? else {
            self.judge.borrow().check_missing(&id, end);
            return Ok(None);
        };
        let schema = schema_in(&answer);
        self.judge.borrow_mut().check_answer(&id, &schema);
        Ok(Some(Fact::Schema(id, schema)))
    }

    /// Returns `None` for 404.
    async fn read_level(&self, subject: String) -> Result<Option<Fact>, Unanswered> {
        let answer = self.look_up(format!("/config/{subject}")).await?;
        Ok(answer.map(|answer| Fact::Level(subject, text_of(&answer["compatibilityLevel"]))))
    }

    /// Retries until the instance itself has given a new id.
    pub async fn make_it_write(mut self) {
        self.claims_forwarding = true;
        let subject = format!("{FLEETING_CONTEXT}last");
        while self.register(&subject, &new_schema()).await.is_err() {
            pause(20..100).await;
        }
    }

    /// Lists all versions, and asks for each id and each level that has ever existed. Returns `None` if
    /// any of these requests is unanswered.
    pub async fn survey(self) -> Option<BTreeSet<Fact>> {
        let target = "/schemas?deleted=true".to_owned();
        let listed = self.demand(Method::GET, target, Value::Null).await.ok()?;
        let mut facts = BTreeSet::new();
        for entry in listed.as_array().unwrap() {
            let (place, version) = version_in(entry);
            facts.insert(Fact::Version(place, version));
        }
        let ids = self.judge.borrow().ids();
        let subjects = self.judge.borrow().configured_subjects();
        let schemas = join_all(ids.into_iter().map(|id| self.read_id(id))).await;
        let levels = join_all(subjects.into_iter().map(|subject| self.read_level(subject))).await;
        for answer in schemas.into_iter().chain(levels) {
            facts.extend(answer.ok()?);
        }
        Some(facts)
    }
}
