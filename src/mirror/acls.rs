//! PLACEHOLDER
use crate::{Mirror, MirrorResult, check::Remarks, positions::TopicIds};
use std::collections::BTreeSet;
#[derive(Default)]
pub(crate) struct AclMemory {}
impl Mirror {
    pub(crate) async fn follow_acls(&self, _: &mut AclMemory) -> MirrorResult {
        Ok(())
    }
    pub(crate) async fn copy_last_acls(&self, _: &TopicIds) -> MirrorResult {
        Ok(())
    }
    pub(crate) async fn check_acls(
        &self,
        _topics: &BTreeSet<String>,
        _groups: &BTreeSet<String>,
        _: &mut Remarks,
    ) {
    }
}
