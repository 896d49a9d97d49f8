//! PLACEHOLDER
use crate::{Mirror, MirrorResult, check::Remarks, positions::TopicIds};
use std::collections::BTreeSet;
#[derive(Default)]
pub(crate) struct SchemaMemory {}
impl Mirror {
    pub(crate) async fn follow_schemas(&self, _: &mut SchemaMemory) -> MirrorResult {
        Ok(())
    }
    pub(crate) async fn copy_last_schemas(&self, _: &TopicIds) -> MirrorResult {
        Ok(())
    }
    pub(crate) async fn release_schemas(&self, _: &TopicIds) -> MirrorResult {
        Ok(())
    }
    pub(crate) async fn check_schemas(&self, _topics: &BTreeSet<String>, _: &mut Remarks) {}
}
