//! Finds the filters of a request that match one ACL. Pure.
//!
//! No index of ACLs can serve every filter, because a filter may leave out any of its fields. So the filters
//! are indexed instead, and each ACL is looked up once for each way in which the request leaves fields out.
//! For example, if some filters name only a principal and the others only a host, each ACL is looked up
//! twice: by its principal, and by its host.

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

/// The resources that one filter selects. The order of the fields is the order of sorting.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct FilterPattern<'a> {
    pattern_type: i8,
    name: Option<&'a str>,
    /// The position of the filter in the request.
    position: usize,
}

pub(super) struct FilterSet<'a> {
    shapes: BTreeSet<FilterShape>,
    /// Each list is sorted.
    patterns: HashMap<ExactFields<'a>, Vec<FilterPattern<'a>>>,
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
            let pattern = FilterPattern {
                pattern_type,
                name: filter.resource_name,
                position,
            };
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
fn find_patterns(patterns: &[FilterPattern<'_>], entry: &AccessControlEntry, found: &mut Vec<usize>) {
    // Adds the filters of `pattern_type` from the name `first` on, as long as `is_wanted` takes their names.
    let mut add_run = |pattern_type: i8, first: Option<&str>, is_wanted: &dyn Fn(Option<&str>) -> bool| {
        let start = patterns.partition_point(|each| (each.pattern_type, each.name) < (pattern_type, first));
        let run = patterns[start..].iter();
        let run = run.take_while(|each| each.pattern_type == pattern_type && is_wanted(each.name));
        found.extend(run.map(|each| each.position));
    };
    let name = Some(&*entry.resource_name);
    // Adds the filters of `pattern_type` that have no name, or exactly the ACL's name.
    let mut add_exact = |pattern_type: i8| {
        add_run(pattern_type, None, &|wanted| wanted.is_none());
        add_run(pattern_type, name, &|wanted| wanted == name);
    };
    // The filters of the types ANY and MATCH are added below, and must not be added twice.
    if !matches!(entry.pattern_type, ANY | MATCH) {
        add_exact(entry.pattern_type);
    }
    add_exact(ANY);
    // A MATCH filter names a resource that the ACL covers. Those names follow each other from the ACL's own
    // name on, or from the start for a wildcard.
    let first = if entry.is_wildcard() { None } else { name };
    add_run(MATCH, first, &|wanted| {
        wanted.is_some_and(|wanted| entry.covers_name(wanted))
    });
}
