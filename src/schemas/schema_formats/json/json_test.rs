use super::super::SchemaAge::New;
use super::super::Strictness::{Lenient, Strict};
use super::super::tests::{kinds, kinds_if, parse, refusal};
use super::super::{Budget, Dependency, Schema, SchemaError, SchemaType};

fn json(text: &str) -> Schema {
    parse(SchemaType::Json, &text.replace('\'', "\""))
}

/// Each line has a narrower schema, a wider one, and why the narrower one cannot read the wider.
const WIDENINGS: &str = "\
{'type':'integer'} | {'type':'number'} | TYPE_NARROWED
{'maximum':9223372036854775806} | {'maximum':9223372036854775807} | MAXIMUM_DECREASED
{'minimum':1,'exclusiveMinimum':true} | {'minimum':1} | EXCLUSIVE_MINIMUM_INCREASED
{'multipleOf':0.3} | {'multipleOf':0.1} | MULTIPLE_OF_CHANGED
{'maxLength':3,'pattern':'a'} | {'maxLength':4} | MAX_LENGTH_DECREASED PATTERN_ADDED
{'const':1.0} | {'enum':[1,2]} | ENUM_ARRAY_NARROWED
{'enum':['ab','ac']} | {'type':'string','pattern':'^a','maxLength':2} | ENUM_ARRAY_NARROWED
{'uniqueItems':true} | {} | UNIQUE_ITEMS_ADDED
{'items':[{'type':'null'}]} | {} | ITEM_ADDED_TO_OPEN_CONTENT_MODEL
{'prefixItems':[true],'items':false} | {'prefixItems':[true,true],'items':false} | ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL
{'contains':{'const':1}} | {'contains':{'type':'integer'}} | CONTAINS_CHANGED
{'required':['a']} | {} | REQUIRED_ATTRIBUTE_ADDED
{'properties':{'a':{'type':'null'}}} | {} | PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL
{'additionalProperties':false} | {'properties':{'a':{}},'additionalProperties':false} | PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL
{'unevaluatedProperties':false} | {} | ADDITIONAL_PROPERTIES_REMOVED
{'patternProperties':{'^a':{'const':1}}} | {'properties':{'ab':{'type':'integer'}}} | PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL ADDITIONAL_PROPERTIES_NARROWED
{'dependencies':{'a':['b','c']}} | {'dependentRequired':{'a':['b']}} | DEPENDENCY_EXTENDED
{'not':{'type':'number'}} | {'not':{'type':'integer'}} | NOT_TYPE_EXTENDED
{'type':'string'} | {'oneOf':[{'type':'null'},{'type':'string'}]} | TYPE_CHANGED
{'anyOf':[{'type':'null'},{'type':'string'}]} | {'type':['null','string','array']} | COMBINED_TYPE_SUBSCHEMAS_CHANGED
{'oneOf':[{'minimum':1},{'maximum':5}]} | {'anyOf':[{'minimum':1},{'maximum':5}]} | COMBINED_TYPE_SUBSCHEMAS_CHANGED
{'allOf':[{'minimum':1},{'maximum':5}]} | {'minimum':0,'maximum':5} | MINIMUM_INCREASED
{'if':{'minimum':1},'then':{'maximum':4}} | {'if':{'minimum':1},'then':{'maximum':5}} | CONDITION_CHANGED
{'items':{'$ref':'#'},'maxItems':1} | {'items':{'$ref':'#'},'maxItems':2} | MAX_ITEMS_DECREASED";

#[test]
fn a_wider_schema_reads_a_narrower_one_but_not_the_other_way() {
    for line in WIDENINGS.lines() {
        let parts = Vec::from_iter(line.split(" | "));
        let (narrow, wide) = (json(parts[0]), json(parts[1]));
        assert_eq!(
            (kinds(&wide, &narrow), kinds(&narrow, &wide)),
            (String::new(), parts[2].to_owned()),
            "{line}"
        );
    }
}

#[test]
fn a_one_of_may_gain_a_branch_that_a_property_tells_from_the_others() {
    let events = |count: usize| {
        let event =
            |kind| format!("{{'type':'object','required':['k'],'properties':{{'k':{{'const':{kind}}}}}}}");
        json(&format!(
            "{{'oneOf':[{}]}}",
            Vec::from_iter((0..count).map(event)).join(",")
        ))
    };
    assert_eq!(kinds(&events(21), &events(20)), "");
    assert_ne!(kinds(&events(20), &events(21)), "");
}

#[test]
fn references_lead_to_definitions_ids_and_dependencies_only() {
    let text = r#"{"definitions":{"a/b":{"type":"integer"}}}"#;
    for schema in [
        "{'$ref':'other.json#/definitions/a~1b'}",
        "{'$id':'http://h/x/y','$ref':'other.json#/definitions/a~1%62'}",
        "{'$id':'http://h/x/y','$ref':'../z','$defs':{'a':{'$id':'/z','type':'integer'}}}",
        "{'$ref':'#here','$defs':{'a':{'$anchor':'here','type':'integer'}}}",
        "{'$schema':'http://json-schema.org/draft-07/schema#','$ref':'#/a','a':{'type':'integer'},'minimum':1}",
    ] {
        let dependencies = [Dependency {
            name: "other.json",
            text,
        }];
        let schema =
            Schema::parse(SchemaType::Json, &schema.replace('\'', "\""), &dependencies, New).unwrap();
        assert_eq!(kinds(&schema, &json("{'type':'integer'}")), "");
        assert_eq!(kinds(&schema, &json("{'type':'string'}")), "TYPE_CHANGED");
    }
    assert!(refusal(SchemaType::Json, r#"{"$ref":"http://h/a"}"#).contains("$ref"));
    assert!(refusal(SchemaType::Json, r#"{"items":{"type":"int"}}"#).contains("type"));
}

#[test]
fn texts_keep_their_order_unless_they_are_normalized() {
    let schema = json("{ 'type': 'number', 'maximum': 1.50 }");
    assert_eq!(schema.canonical(), r#"{"type":"number","maximum":1.50}"#);
    assert_eq!(schema.normalized(), r#"{"maximum":1.50,"type":"number"}"#);
}

#[test]
fn chains_of_definitions_are_compared_once_or_refused() {
    let chain = |length: usize, link: &str, last: &str| {
        let next = |at: usize| {
            format!(
                "'{at}':{}",
                link.replace("NEXT", &format!("{{'$ref':'#/$defs/{}'}}", at + 1))
            )
        };
        let all = Vec::from_iter((0..length).map(next)).join(",");
        json(&format!(
            "{{'$ref':'#/$defs/0','$defs':{{{all},'{length}':{{'type':'{last}'}}}}}}"
        ))
    };
    let doubling = "{'properties':{'a':NEXT,'b':NEXT}}";
    assert_eq!(
        kinds(&chain(60, doubling, "number"), &chain(60, doubling, "integer")),
        ""
    );
    for link in [
        doubling,
        "{'items':{'oneOf':[NEXT]}}",
        "{'dependencies':{'a':{'if':true,'then':NEXT}}}",
    ] {
        let (reader, writer) = (chain(300, link, "number"), chain(300, link, "integer"));
        let outcome = reader.incompatibilities(&writer, true, &mut Budget::default());
        assert!(matches!(outcome, Err(SchemaError::TooLarge(_))), "{link}");
    }
}

/// Each line has a reader, a writer, and the strict and the lenient verdict.
const LENIENCIES: &str = "\
{'properties':{'a':{'default':1}},'required':['a']} | {'additionalProperties':false} | REQUIRED_ATTRIBUTE_ADDED |
{'properties':{'a':{},'b':{'default':1}},'required':['a']} | {} | REQUIRED_ATTRIBUTE_ADDED | REQUIRED_ATTRIBUTE_ADDED
{'properties':{'a':{'const':1,'default':1}},'required':['a']} | {} | REQUIRED_ATTRIBUTE_ADDED PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL | PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL
{'not':{'type':'object'}} | {'not':{'properties':{'a':{'default':1}},'required':['a']}} | NOT_TYPE_EXTENDED | NOT_TYPE_EXTENDED
{'oneOf':[{'minimum':1},{'maximum':5},{'const':9}]} | {'oneOf':[{'minimum':1},{'maximum':5}]} | COMBINED_TYPE_SUBSCHEMAS_CHANGED |
{'oneOf':[{'required':['a']},{'required':['b']}]} | {'required':['a']} | COMBINED_TYPE_SUBSCHEMAS_CHANGED |
{'oneOf':[{'type':'object','required':['a'],'properties':{'a':{'default':1}}},{'type':'object'},{'type':'null'}]} | {'anyOf':[{'type':'object','additionalProperties':false},{'type':'null'}]} | |
{'$dynamicRef':'#','required':['a'],'properties':{'a':{'default':1}}} | {'$dynamicRef':'#','required':['a'],'properties':{'a':{}}} | |";

#[test]
fn a_lenient_comparison_excuses_only_defaults_and_new_overlaps() {
    for line in LENIENCIES.lines() {
        let parts = Vec::from_iter(line.split('|').map(str::trim));
        let (reader, writer) = (json(parts[0]), json(parts[1]));
        assert_eq!(
            [Strict, Lenient].map(|how| kinds_if(how, &reader, &writer)),
            parts[2..],
            "{line}"
        );
    }
    for line in WIDENINGS.lines() {
        let parts = Vec::from_iter(line.split(" | "));
        assert_eq!(
            kinds_if(Lenient, &json(parts[0]), &json(parts[1])),
            parts[2],
            "{line}"
        );
    }
}

/// A closed object whose `code` is a `oneOf` of `others` and of `count` branches, with a number for each `#`.
fn codes(branch: &str, count: usize, others: &str, property: &str) -> Schema {
    let all = Vec::from_iter((0..count).map(|code| branch.replace('#', &code.to_string()))).join(",");
    let text = format!(
        "{{'additionalProperties':false,'properties':{{{property}'code':{{'oneOf':[{others}{all}]}}}}}}"
    );
    Schema::parse(SchemaType::Json, &text.replace('\'', "\""), &[], New).unwrap()
}

#[test]
fn a_one_of_with_thousands_of_constants_evolves_through_many_versions() {
    for (branch, others) in [
        ("{'const':'C#','title':'Name #'}", ""),
        ("{'type':'integer','const':#}", "{'type':'null'},"),
    ] {
        let (old, new) = (
            codes(branch, 5000, others, ""),
            codes(branch, 5001, others, "'note':{},"),
        );
        for strictness in [Strict, Lenient] {
            // A transitive level compares all versions with one budget.
            let mut budget = Budget::default().with(strictness);
            for _ in 0..40 {
                assert!(new.incompatibilities(&old, true, &mut budget).unwrap().is_empty());
            }
            assert!(kinds_if(strictness, &old, &new).contains("COMBINED_TYPE_SUBSCHEMAS_CHANGED"));
        }
    }
}

#[test]
fn the_branches_of_a_long_one_of_are_not_tried_against_each_other_without_need() {
    let event = "{'type':'object','required':['e#']}";
    let old = codes(event, 2000, "", "");
    assert_eq!(kinds(&codes(event, 2000, "", "'note':{},"), &old), "");
    assert_eq!(kinds_if(Lenient, &codes(event, 2001, "", ""), &old), "");
}

#[test]
fn joined_constants_match_as_their_branches_do() {
    let plain = codes("{'const':#}", 20, "", "");
    for (other, refused, is_compatible) in [
        ("{'const':3.0},", 3, false),
        ("{'enum':[30,3]},", 3, false),
        ("{'minimum':19},", 19, false),
        ("{'const':30,'type':'string'},", 30, true),
        ("{'enum':[30],'maximum':1},", 30, true),
        ("{'const':30,'enum':[31]},", 30, true),
    ] {
        let schema = codes("{'const':#}", 20, other, "");
        let takes = |code| schema.encode(&format!("{{\"code\":{code}}}"), None).is_ok();
        assert!(takes(4) && !takes(refused), "{other}");
        assert_eq!(kinds(&schema, &plain).is_empty(), is_compatible, "{other}");
    }
}

#[test]
fn what_draft_7_ignores_counts_only_where_a_reference_leads() {
    let text = |draft, body: &str| format!("{{'$schema':'{draft}',{body}}}").replace('\'', "\"");
    for body in [
        "'type':'null','$defs':{'a':'text','b':{'type':1},'c':{'$ref':'nowhere'}},'else':{'allOf':[1]}",
        "'type':'null','$defs':7",
        "'allOf':[{'$ref':'urn:a'}],'else':{'$id':'urn:a','type':'null'}",
        "'$ref':'x/a','$defs':{'a':{'$id':'x/a','allOf':[{'$ref':'b'}]},'b':{'$id':'x/b','type':'null'}}",
        "'allOf':[{'$id':'x/','$ref':'a'}],'definitions':{'a':{'$id':'a','type':'null'},'b':{'$id':'x/a'}}",
        "'$id':'http://h/x','$ref':'a','definitions':{'a':{'$id':'http://h/a','type':'null'}}",
    ] {
        let schema = json(&text("draft-07", body));
        assert!(
            schema.encode("null", None).is_ok() && schema.encode("1", None).is_err(),
            "{body}"
        );
    }
    for (draft, body) in [
        ("2019-09", "'$defs':{'a':'text'}"),
        ("draft-07", "'$ref':'#/$defs/a','$defs':{'a':{'type':1}}"),
        ("draft-07", "'$ref':'#/$defs/a','$defs':{'a':{'$ref':'nowhere'}}"),
    ] {
        refusal(SchemaType::Json, &text(draft, body));
    }
}
