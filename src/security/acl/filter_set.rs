//! Finds the filters of a request that match one ACL. Pure.
//!
//! No index of ACLs can serve every filter, because a filter may leave out any of its fields. So the filters
//! are indexed instead, and each ACL is looked up once for each way in which the request leaves fields out.

use std::collections::{BTreeSet, HashMap};

use super::entry::codes::{ANY, MATCH};
use super::entry::{AccessControlEntry, AclFilter};

/// The fields that are compared for equality. `None` matches everything.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct ExactFields<'a> {
    /// The resource type, the operation and the permission type.
    codes: [Option<i8>; 3],
    /// The principal and the host.
    texts: [Option<&'a str>; 2],
}

/// Says which of the [`ExactFields`] a filter has.
type FilterShape = ([bool; 3], [bool; 2]);

/// A pattern type, a resource name, and the position of the filter that has them.
type Pattern<'a> = (i8, Option<&'a str>, usize);

pub(super) struct FilterSet<'a> {
    shapes: BTreeSet<FilterShape>,
    /// Each list is sorted.
    patterns: HashMap<ExactFields<'a>, Vec<Pattern<'a>>>,
}

impl<'a> FilterSet<'a> {
    pub fn new(filters: &[AclFilter<'a>]) -> Self {
        let (mut shapes, mut patterns) = (BTreeSet::new(), HashMap::<_, Vec<_>>::new());
        for (position, filter) in filters.iter().enumerate() {
            let codes = [filter.resource_type, filter.operation, filter.permission_type];
            let fields = ExactFields {
                codes: codes.map(|code| (code != ANY).then_some(code)),
                texts: [filter.principal, filter.host],
            };
            shapes.insert((
                fields.codes.map(|code| code.is_some()),
                fields.texts.map(|text| text.is_some()),
            ));
            let pattern_type = match (filter.pattern_type, filter.resource_name) {
                // Without a name, MATCH selects every pattern.
                (MATCH, None) => ANY,
                (pattern_type, _) => pattern_type,
            };
            let pattern = (pattern_type, filter.resource_name, position);
            patterns.entry(fields).or_default().push(pattern);
        }
        patterns
            .values_mut()
            .for_each(|patterns| patterns.sort_unstable());
        Self { shapes, patterns }
    }

    /// Adds the positions of the filters that match the ACL to `found`.
    pub fn find(&self, entry: &AccessControlEntry, found: &mut Vec<usize>) {
        let codes = [entry.resource_type, entry.operation, entry.permission_type];
        let texts = [&*entry.principal, &*entry.host];
        for (has_code, has_text) in &self.shapes {
            let fields = ExactFields {
                codes: std::array::from_fn(|index| has_code[index].then_some(codes[index])),
                texts: std::array::from_fn(|index| has_text[index].then_some(texts[index])),
            };
            if let Some(patterns) = self.patterns.get(&fields) {
                find_patterns(patterns, entry, found);
            }
        }
    }
}

/// Adds the filters whose pattern type and resource name select the ACL. `patterns` is sorted, so each kind
/// of match is one run of neighbours.
fn find_patterns(patterns: &[Pattern<'_>], entry: &AccessControlEntry, found: &mut Vec<usize>) {
    let mut add_run = |pattern_type: i8, first: Option<&str>, is_wanted: &dyn Fn(Option<&str>) -> bool| {
        let start = patterns.partition_point(|(kind, name, _)| (*kind, *name) < (pattern_type, first));
        let run = patterns[start..].iter();
        let run = run.take_while(|(kind, name, _)| *kind == pattern_type && is_wanted(*name));
        found.extend(run.map(|(_, _, position)| *position));
    };
    let name = Some(&*entry.resource_name);
    // These filters have the ACL's own pattern type or ANY, and no name or exactly the ACL's.
    let own_type = Some(entry.pattern_type).filter(|code| ![ANY, MATCH].contains(code));
    for pattern_type in own_type.into_iter().chain([ANY]) {
        add_run(pattern_type, None, &|wanted| wanted.is_none());
        add_run(pattern_type, name, &|wanted| wanted == name);
    }
    // A MATCH filter names a resource that the ACL covers. Those names follow each other from the ACL's own
    // name on, or from the start for a wildcard.
    let first = name.filter(|_| !entry.is_wildcard());
    add_run(MATCH, first, &|wanted| {
        wanted.is_some_and(|wanted| entry.covers_name(wanted))
    });
}
