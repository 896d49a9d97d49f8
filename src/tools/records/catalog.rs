//! A cache of the schemas that records have named, with bounds on its size and on its look-ups. Pure.
//!
//! A key or value names its schema with a zero byte and an id. Other bytes that begin with a zero look the
//! same, so the number of look-ups that find nothing is limited.
//! A catalog belongs to one user and one request or run of a tool, so it shows nobody another's schemas.

use std::collections::BTreeMap;

use super::Part;
use kavka_registry::SchemaId;
use kavka_registry::client::{RegistryCallError, RegistryCallResult, RegistryClient};
use kavka_schema_formats::Schema;

const SCHEMAS_MAX: usize = 1000;
const SCHEMA_BYTES_MAX: usize = 16 << 20;
/// The failed look-ups of keys and of values are counted apart. Keys that are numbers often begin with a
/// zero, and must not use up the look-ups of the values.
const FAILURES_MAX: usize = 100;
/// An error code of the registry's API.
const NO_SUCH_SCHEMA: u32 = 40403;

/// Returns a schema, and the length of its text with that of its references.
type LookUp = Box<dyn FnMut(SchemaId) -> RegistryCallResult<(Schema, usize)> + Send>;

pub struct Catalog {
    /// The error says why there is no registry to ask.
    look_up: Result<LookUp, String>,
    /// Why the registry has not answered. It is not asked again, or each record would wait for it.
    outage: Option<String>,
    known: BTreeMap<SchemaId, Result<Schema, String>>,
    /// The length of the texts of the `known` schemas.
    bytes: usize,
    /// The number of failed look-ups for each `Part`: the keys and the values.
    failures: [usize; 2],
}

impl Catalog {
    /// A look-up blocks its thread.
    pub fn of(registry: Result<RegistryClient, String>) -> Self {
        Self::new(registry.map(|registry| Box::new(move |id| registry.look_up(id)) as LookUp))
    }

    pub(super) fn new(look_up: Result<LookUp, String>) -> Self {
        Self {
            look_up,
            outage: None,
            known: BTreeMap::new(),
            bytes: 0,
            failures: [0; 2],
        }
    }

    /// Asks the registry for an id that is new. The error says why there is no schema.
    pub(super) fn get(&mut self, id: SchemaId, part: Part) -> Result<&Schema, &str> {
        let is_full = self.is_full();
        let failures = &mut self.failures[part as usize];
        let look_up = self.look_up.as_mut().map_err(|reason| reason.as_str())?;
        let is_within_bounds = !is_full && *failures < FAILURES_MAX;
        let may_ask = self.outage.is_none() && is_within_bounds;
        if may_ask && !self.known.contains_key(&id) {
            match look_up(id) {
                Ok((schema, bytes)) => {
                    self.bytes += bytes;
                    self.known.insert(id, Ok(schema));
                }
                Err(error) if error.is_outage() => self.outage = Some(reason_of(id, &error)),
                Err(error) => {
                    *failures += 1;
                    self.known.insert(id, Err(reason_of(id, &error)));
                }
            }
        }
        match (self.known.get(&id), &self.outage) {
            (Some(found), _) => found.as_ref().map_err(String::as_str),
            (None, Some(outage)) => Err(outage),
            (None, None) => Err("These records name too many schemas, so this one was not looked up."),
        }
    }

    /// For a reader that runs for long. What has failed is tried again, and a full catalog begins anew.
    pub(crate) fn renew(&mut self) {
        if self.is_full() {
            (self.known, self.bytes) = Default::default();
        }
        self.known.retain(|_, schema| schema.is_ok());
        (self.outage, self.failures) = Default::default();
    }

    fn is_full(&self) -> bool {
        self.known.len() >= SCHEMAS_MAX || self.bytes >= SCHEMA_BYTES_MAX
    }
}

fn reason_of(id: SchemaId, error: &RegistryCallError) -> String {
    match error {
        RegistryCallError::Refused {
            code: NO_SUCH_SCHEMA, ..
        } => format!("The registry has no schema {id}."),
        RegistryCallError::Refused { status: 401, .. } => {
            "The schema registry needs a valid login.".to_owned()
        }
        _ => error.to_string(),
    }
}
