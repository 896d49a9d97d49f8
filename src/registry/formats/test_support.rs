//! What the tests of all formats share, and the fuzz target with them.

use super::{Budget, Schema, SchemaType, rough_fingerprint};

/// Checks all that must hold for any text, and returns the schema if the text is a valid new one.
pub(crate) fn check_text(kind: SchemaType, text: &str) -> Option<Schema> {
    let fingerprint = rough_fingerprint(kind, text);
    let stored = Schema::parse(kind, text, &[], false);
    let Ok(schema) = Schema::parse(kind, text, &[], true) else {
        let _ = stored.map(|stored| (stored.normalized(), stored.identity(), stored.serialized()));
        return None;
    };
    let (canonical, normalized) = (schema.canonical(), schema.normalized());
    assert_eq!(
        stored.ok().map(|stored| stored.canonical()).as_ref(),
        Some(&canonical),
        "{text}"
    );
    for form in [
        Some(canonical.clone()),
        Some(normalized.clone()),
        schema.serialized(),
    ]
    .iter()
    .flatten()
    {
        assert_eq!(rough_fingerprint(kind, form), fingerprint, "{text}\n{form}");
    }
    let again = |text: &str| Schema::parse(kind, text, &[], false).map_err(|why| why.to_string());
    let forms = again(&canonical).map(|again| (again.canonical(), again.identity(), again.normalized()));
    assert_eq!(
        forms,
        Ok((canonical, schema.identity(), normalized.clone())),
        "{text}"
    );
    assert_eq!(
        again(&normalized).map(|again| again.normalized()),
        Ok(normalized),
        "{text}"
    );
    let own = schema.incompatibilities(&schema, true, &mut Budget::default());
    // Aliases can make a field of Avro ambiguous in its own record.
    assert!(
        text.contains("aliases") || own.is_err() || own.is_ok_and(|own| own.is_empty()),
        "{text}"
    );
    Some(schema)
}
