use super::super::SchemaAge::New;
use super::super::tests::{kinds, parse, refusal};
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
