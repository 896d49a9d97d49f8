//! Checks that a version can keep its id at the destination, and writes the destination's id floor.

use crate::{At, CopyResult, refuse};
use kavka_registry::client::{RegistryClient, SchemaText, SubjectVersion};
use kavka_registry::copying::context_and_name;
use kavka_schema_formats::SchemaType;

pub const REFERENCE_DEPTH_MAX: usize = 64;
/// It fails if the destination uses the version's number or id for something else.
pub async fn is_present(destination: &RegistryClient, original: &SubjectVersion) -> CopyResult<bool> {
    let SubjectVersion {
        subject,
        version,
        id,
        schema,
    } = original;
    let mut rival = destination
        .any_version(subject, (*version).into())
        .await
        .at_destination()?;
    let is_present = rival.is_some();
    if !is_present
        && let Some((user, number)) = destination
            .users_of_id(context_and_name(subject).0, *id)
            .await
            .at_destination()?
            .first()
    {
        rival = destination.any_version(user, *number).await.at_destination()?;
    }
    let Some(rival) = rival else { return Ok(false) };
    if rival.id != *id {
        refuse!(
            "Version {version} of {subject} has the id {id}, but {} at the destination. Delete it there permanently, if no record needs it.",
            rival.id
        );
    }
    if !destination
        .has_same_schema(&rival, schema)
        .await
        .at_destination()?
    {
        refuse!(
            "The id {id} means another schema at the destination, in {}. Delete that permanently if no record needs it, or use an empty registry.",
            rival.subject
        );
    }
    Ok(is_present)
}

/// Returns the floor, which is a little above `lowest`.
pub async fn write_floor(destination: &RegistryClient, subject: &str, lowest: u32) -> CopyResult<u32> {
    // By this, no two registries have the same floor.
    let floor = lowest.saturating_add(fastrand::u32(..100_000));
    if floor > i32::MAX as u32 {
        refuse!("The source's ids are so high that they leave no room for the destination's.");
    }
    let text = format!(r#"{{"type":"fixed","name":"OwnIdsBeginAfter{floor}","size":1}}"#);
    let schema = SchemaText::new(SchemaType::Avro, &text, Vec::new());
    destination.begin_import(subject).await.at_destination()?;
    destination
        .import(&SubjectVersion {
            subject: subject.to_owned(),
            version: floor,
            id: floor,
            schema,
        })
        .await
        .at_destination()?;
    destination.delete(subject, None, false).await.at_destination()?;
    Ok(floor)
}
