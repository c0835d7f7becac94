//! `x-kubernetes-validations`: the CEL rules at each level of a schema
//! (kubernetes.io/docs/tasks/extend-kubernetes/custom-resources/custom-resource-definitions).
//!
//! [`Rules::read`] validates the rules of a definition, [`Rules::of`] reads those of an admitted
//! definition, and [`Rules::validate`] applies them to an object.

use std::collections::BTreeMap;

use cel::{Bindings, Failure, Meter, OBJECT_COST_MAX, Rule, Scope, Type};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{OF_EVERY_OBJECT, field};
use crate::meta::field::{Check, Reason, join};

const WORD: &str = "x-kubernetes-validations";

/// The reasons that a rule may name, and their `Reason`.
const REASONS: [(&str, Reason); 4] = [
    ("FieldValueRequired", Reason::Required),
    ("FieldValueForbidden", Reason::Forbidden),
    ("FieldValueInvalid", Reason::Invalid),
    ("FieldValueDuplicate", Reason::Duplicate),
];

/// Maximum length in bytes of a message from a `messageExpression`, as in Kubernetes.
const MESSAGE_BYTES_MAX: usize = 5120;

/// The rules of a schema.
#[derive(Debug, Default)]
pub(crate) struct Rules {
    /// `None` when the schema has no rules.
    root: Option<Level>,
}

/// The rules of one value, and those of the values inside it.
#[derive(Debug)]
struct Level {
    type_: Type,
    rules: Vec<OneRule>,
    fields: BTreeMap<String, Level>,
    others: Option<Box<Level>>,
    items: Option<Box<Level>>,
    /// The keys that identify an item; `None` for lists whose items cannot be matched with their
    /// older version.
    keys: Option<Vec<String>>,
}

#[derive(Debug)]
struct OneRule {
    rule_text: RuleText,
    reason: Reason,
    /// The path that `fieldPath` adds to the reported field.
    path: String,
    /// The rule, or the reason why it cannot be parsed: a definition may be older than the parser.
    rule: Result<Rule, String>,
    message: Option<Rule>,
    uses_old: bool,
}

/// The text of one rule.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct RuleText {
    rule: String,
    message: String,
    message_expression: String,
    reason: Option<String>,
    field_path: String,
    optional_old_self: Option<bool>,
}

/// The text of a rule in the form of Kubernetes' messages.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct RuleView<'a> {
    rule: &'a str,
    message: &'a str,
    message_expression: &'a str,
    reason: &'a Option<String>,
    field_path: &'a str,
    optional_old_self: Option<bool>,
}

impl RuleText {
    fn shown(&self) -> String {
        let shown = RuleView {
            rule: &self.rule,
            message: &self.message,
            message_expression: &self.message_expression,
            reason: &self.reason,
            field_path: &self.field_path,
            optional_old_self: self.optional_old_self,
        };
        let text = serde_json::to_string(&shown).unwrap_or_default();
        text.replace('<', "\\u003c").replace('>', "\\u003e").replace('&', "\\u0026")
    }

    fn invalid(&self, at: String, why: &str, check: &mut Check) {
        check.error(at, Reason::Invalid, format!("Invalid value: {}: {why}", self.shown()));
    }

    /// The name of the rule in messages: its message, or the rule itself.
    fn name(&self) -> &str {
        match self.message.is_empty() {
            true => self.rule.trim(),
            false => &self.message,
        }
    }
}

impl Rules {
    /// The rules of an admitted schema.
    pub(crate) fn of(schema: &Value) -> Self {
        Self::read(schema, "", &mut Check::default())
    }

    /// As [`Rules::of`], but also reports errors in the rules; `at` is the path of the schema.
    pub(crate) fn read(schema: &Value, at: &str, check: &mut Check) -> Self {
        Self { root: Reader { check }.level(schema, true, at, None) }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.root.is_none()
    }

    /// Reports the parts of a value that break a rule. Rules with `oldSelf` run where the older
    /// object has a value; the other rules do not run again on unchanged parts.
    pub(crate) fn validate(&self, value: &Value, ask: ParsedRequest<'_>, check: &mut Check) {
        let Some(root) = &self.root else { return };
        let old = match ask {
            ParsedRequest::First | ParsedRequest::Alone => None,
            ParsedRequest::After(live) => Some(live),
        };
        Validator { ask, check, left: OBJECT_COST_MAX }.level(root, value, old, "");
    }
}

/// The rules to run on an object.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum ParsedRequest<'a> {
    /// The rules without `oldSelf`: it is not known yet whether an older object exists.
    Alone,
    /// The rules with `oldSelf` that also apply to a new object; the others have run already.
    First,
    /// All rules, for an object that replaces this older object.
    After(&'a Value),
}

struct Reader<'c> {
    check: &'c mut Check,
}

impl Reader<'_> {
    /// `lost` is the path of the nearest enclosing list whose items cannot be correlated with their
    /// old versions.
    fn level(
        &mut self,
        schema: &Value,
        is_root: bool,
        at: &str,
        lost: Option<&str>,
    ) -> Option<Level> {
        let map = schema.as_object()?;
        for word in ["allOf", "anyOf", "oneOf", "not"] {
            if map.get(word).is_some_and(has_rules) {
                let field = format!("{at}.{word}");
                self.check.forbidden(field, &format!("{WORD} must be empty to be structural"));
            }
        }
        let type_ = match is_root {
            true => Type::of_resource(schema),
            false => Type::of_schema(schema),
        };
        let mut level = Level {
            type_: type_.unwrap_or(Type::Any),
            rules: Vec::new(),
            fields: BTreeMap::new(),
            others: None,
            items: None,
            keys: keys(map),
        };
        for (i, entry) in map.get(WORD).and_then(Value::as_array).into_iter().flatten().enumerate()
        {
            let field = format!("{at}.{WORD}[{i}]");
            let rule_text = RuleText::deserialize(entry).unwrap_or_default();
            level.rules.push(self.rule(rule_text, schema, &level.type_, &field, lost));
        }
        for (name, inner) in map.get("properties").and_then(Value::as_object).into_iter().flatten()
        {
            let at = format!("{at}.properties[{name}]");
            let inner = self.level(inner, false, &at, lost);
            level.fields.extend(inner.map(|inner| (name.clone(), inner)));
        }
        if let Some(inner) = map.get("additionalProperties") {
            let at = format!("{at}.additionalProperties");
            level.others = self.level(inner, false, &at, lost).map(Box::new);
        }
        if let Some(inner) = map.get("items") {
            let at = format!("{at}.items");
            let inside = lost.or(level.keys.is_none().then_some(&*at));
            level.items = self.level(inner, false, &at, inside).map(Box::new);
        }
        let is_empty_value = level.rules.is_empty()
            && level.fields.is_empty()
            && level.others.is_none()
            && level.items.is_none();
        (!is_empty_value).then_some(level)
    }

    fn rule(
        &mut self,
        rule_text: RuleText,
        schema: &Value,
        type_: &Type,
        at: &str,
        lost: Option<&str>,
    ) -> OneRule {
        let optional = rule_text.optional_old_self == Some(true);
        let mut scope = Scope::default();
        scope.declare("self", type_.clone());
        scope.declare(
            "oldSelf",
            match optional {
                true => Type::optional(type_.clone()),
                false => type_.clone(),
            },
        );
        let rule = Rule::compile(&rule_text.rule, &scope);
        let uses_old = rule.as_ref().is_ok_and(|rule| rule.names("oldSelf"));
        self.text(&rule_text, &rule, at);
        if uses_old && let Some(lost) = lost {
            let text = format!(
                "oldSelf cannot be used on the uncorrelatable portion of the schema within {lost}"
            );
            self.check.invalid(format!("{at}.rule"), &rule_text.rule, text);
        }
        if rule_text.optional_old_self.is_some() && rule.is_ok() && !uses_old {
            let text = "may not be set if oldSelf is not used in rule";
            self.check.invalid(format!("{at}.optionalOldSelf"), rule_text.optional_old_self, text);
        }
        let message = self.message(&rule_text, &scope, uses_old, at);
        let reason = rule_text.reason.as_deref().unwrap_or("FieldValueInvalid");
        let known = REASONS.iter().find(|(name, _)| *name == reason).map(|(_, reason)| *reason);
        if known.is_none() {
            let mut names = REASONS.map(|(name, _)| name);
            names.sort_unstable();
            self.check.not_supported(format!("{at}.reason"), reason, &names);
        }
        let path = match rule_text.field_path.is_empty() {
            true => Ok(String::new()),
            false => field_path(&rule_text.field_path, schema),
        };
        if let Err(why) = &path {
            let text = format!("fieldPath must be a valid path: {why}");
            self.check.invalid(format!("{at}.fieldPath"), &rule_text.field_path, text);
        }
        OneRule {
            reason: known.unwrap_or(Reason::Invalid),
            path: path.unwrap_or_default(),
            rule,
            message,
            uses_old,
            rule_text,
        }
    }

    fn text(&mut self, rule_text: &RuleText, rule: &Result<Rule, String>, at: &str) {
        let field = format!("{at}.rule");
        match rule {
            _ if rule_text.rule.trim().is_empty() => {
                self.check.required(field, "rule is not specified");
            }
            Err(error) => {
                rule_text.invalid(field, &format!("compilation failed: {error}"), self.check)
            }
            Ok(rule) if !rule.may_give(&Type::Bool) => {
                rule_text.invalid(field, "cel expression must evaluate to a bool", self.check);
            }
            Ok(_) => {}
        }
        let field = format!("{at}.message");
        let breaks = |text: &str| text.trim().contains(['\n', '\r']);
        if rule_text.message.is_empty()
            && rule_text.message_expression.is_empty()
            && breaks(&rule_text.rule)
        {
            let text = "message must be specified if rule contains line breaks";
            self.check.required(field, text);
        } else if !rule_text.message.is_empty() && rule_text.message.trim().is_empty() {
            let text = "message must be non-empty if specified";
            self.check.invalid(field, &rule_text.message, text);
        } else if breaks(&rule_text.message) {
            self.check.invalid(field, &rule_text.message, "message must not contain line breaks");
        }
    }

    fn message(
        &mut self,
        rule_text: &RuleText,
        scope: &Scope,
        uses_old: bool,
        at: &str,
    ) -> Option<Rule> {
        let field = format!("{at}.messageExpression");
        if rule_text.message_expression.is_empty() {
            return None;
        }
        if rule_text.message_expression.trim().is_empty() {
            let text = "messageExpression must be non-empty if specified";
            self.check.required(field, text);
            return None;
        }
        match Rule::compile(&rule_text.message_expression, scope) {
            Err(error) => {
                let text = format!("messageExpression compilation failed: {error}");
                rule_text.invalid(field, &text, self.check);
                None
            }
            Ok(message) if !message.may_give(&Type::Text) => {
                rule_text.invalid(field, "messageExpression must evaluate to a string", self.check);
                None
            }
            // Without an older value, this message does not apply.
            Ok(message) => Some(message).filter(|m| uses_old || !m.names("oldSelf")),
        }
    }
}

fn has_rules(value: &Value) -> bool {
    match value {
        Value::Object(map) => map.contains_key(WORD) || map.values().any(has_rules),
        Value::Array(items) => items.iter().any(has_rules),
        _ => false,
    }
}

/// The keys of a list that is treated as a map.
fn keys(schema: &Map<String, Value>) -> Option<Vec<String>> {
    schema.get("x-kubernetes-list-type").filter(|kind| *kind == "map")?;
    let keys = schema.get("x-kubernetes-list-map-keys")?.as_array()?;
    Some(keys.iter().filter_map(Value::as_str).map(str::to_owned).collect())
}

/// Converts `.spec.a['b']` to a suffix for a field path; the path must exist in the schema.
fn field_path(path: &str, schema: &Value) -> Result<String, String> {
    let (mut rest, mut at, mut shown) = (path.trim(), schema, String::new());
    while !rest.is_empty() {
        let (name, after) = if let Some(inner) = rest.strip_prefix("['") {
            inner.split_once("']").ok_or("unclosed bracket")?
        } else if let Some(inner) = rest.strip_prefix('.') {
            inner.split_at(inner.find(['.', '[']).unwrap_or(inner.len()))
        } else {
            return Err(format!("expected [ or . but got: {rest}"));
        };
        if name.is_empty() {
            return Err("empty field name".to_owned());
        }
        let is_field = at.get("properties").is_some_and(|fields| fields.get(name).is_some());
        at = field(at, name).ok_or_else(|| format!("does not refer to a valid field: {name}"))?;
        match is_field {
            true => shown = join(&shown, name),
            false => shown.push_str(&format!("[{name}]")),
        }
        rest = after;
    }
    Ok(shown)
}

struct Validator<'a, 'c> {
    ask: ParsedRequest<'a>,
    check: &'c mut Check,
    /// The remaining budget of all rules of this object.
    left: u64,
}

impl Validator<'_, '_> {
    fn level(&mut self, level: &Level, value: &Value, old: Option<&Value>, at: &str) {
        // A rule about a value that may be null belongs to the level above.
        if value.is_null() {
            return;
        }
        let old = old.filter(|old| !old.is_null());
        let is_same = old == Some(value);
        for rule in &level.rules {
            if self.left == 0 {
                return;
            }
            let applies = match self.ask {
                ParsedRequest::Alone => !rule.uses_old,
                ParsedRequest::First => {
                    rule.uses_old && rule.rule_text.optional_old_self == Some(true)
                }
                ParsedRequest::After(_) if rule.uses_old => {
                    old.is_some() || rule.rule_text.optional_old_self == Some(true)
                }
                ParsedRequest::After(_) => !is_same,
            };
            if applies {
                self.rule(rule, &level.type_, value, old, at);
            }
        }
        self.below(level, value, old, at);
    }

    fn below(&mut self, level: &Level, value: &Value, old: Option<&Value>, at: &str) {
        match value {
            Value::Object(map) => {
                let is_root = at.is_empty();
                for (key, value) in map {
                    let inner = level.fields.get(key).or_else(|| {
                        let is_meta = is_root && OF_EVERY_OBJECT.contains(&key.as_str());
                        level.others.as_deref().filter(|_| !is_meta)
                    });
                    let Some(inner) = inner else { continue };
                    let old = old.and_then(|old| old.get(key));
                    let at = match level.fields.contains_key(key) {
                        true => join(at, key),
                        false => format!("{at}[{key}]"),
                    };
                    self.level(inner, value, old, &at);
                }
            }
            Value::Array(items) => {
                let Some(inner) = &level.items else { return };
                let old = old.and_then(Value::as_array).map(Vec::as_slice);
                let by_keys = level.keys.as_ref().map(|keys| by_keys(keys, old));
                for (i, item) in items.iter().enumerate() {
                    let keys = level.keys.as_ref().map(|keys| identity(keys, item));
                    let old = by_keys.as_ref().zip(keys).and_then(|(all, own)| all.get(&own));
                    self.level(inner, item, old.copied(), &format!("{at}[{i}]"));
                }
            }
            _ => {}
        }
    }

    fn rule(&mut self, rule: &OneRule, type_: &Type, value: &Value, old: Option<&Value>, at: &str) {
        let compiled = match &rule.rule {
            Ok(compiled) => compiled,
            Err(error) => {
                let text = format!("rule compile error: {error}");
                return self.check.error(at, Reason::Invalid, format!("Invalid value: {text}"));
            }
        };
        let mut bindings = Bindings::default();
        bindings.put("self", cel::Value::typed(value, type_));
        if rule.uses_old {
            let old = old.map(|old| cel::Value::typed(old, type_)).transpose();
            bindings.put(
                "oldSelf",
                match rule.rule_text.optional_old_self {
                    Some(true) => old.map(cel::Value::optional),
                    _ => old.map(|old| old.unwrap_or(cel::Value::Null)),
                },
            );
        }
        let holds = Meter::pay(&mut self.left, |meter| compiled.holds(&bindings, meter));
        let name = rule.rule_text.name();
        let invalid = |text: String| (Reason::Invalid, format!("Invalid value: {text}"));
        let (reason, detail) = match holds {
            Ok(true) => return,
            Ok(false) => {
                let message = self.message_of(rule, &bindings);
                let word = match rule.reason {
                    Reason::Required => "Required value",
                    Reason::Forbidden => "Forbidden",
                    Reason::Duplicate => "Duplicate value",
                    _ => "Invalid value",
                };
                let detail = format!("{word}: {message}");
                let field = match rule.path.starts_with('[') {
                    true => format!("{at}{}", rule.path),
                    false if rule.path.is_empty() => at.to_owned(),
                    false => join(at, &rule.path),
                };
                return self.check.error(field, rule.reason, detail);
            }
            Err(Failure::Overload) => invalid(format!(
                "'no such overload': call arguments did not match a supported operator, function \
                 or macro signature for rule: {name}"
            )),
            Err(failure @ Failure::Cost) => {
                self.left = 0;
                invalid(format!(
                    "'{failure}': no further validation rules will be run due to call cost \
                     exceeds limit for rule: {name}"
                ))
            }
            Err(failure) => invalid(format!("{failure} evaluating rule: {name}")),
        };
        self.check.error(at, reason, detail);
    }

    /// The message for a broken rule.
    fn message_of(&mut self, rule: &OneRule, bindings: &Bindings<'_>) -> String {
        if let Some(message) = &rule.message {
            let made = Meter::pay(&mut self.left, |meter| message.text(bindings, meter));
            let fits = |text: &String| {
                let text = text.trim();
                !text.is_empty() && !text.contains('\n') && text.len() <= MESSAGE_BYTES_MAX
            };
            if let Some(text) = made.ok().filter(fits) {
                return text.trim().to_owned();
            }
        }
        match rule.rule_text.message.is_empty() {
            true => format!("failed rule: {}", rule.rule_text.rule.trim()),
            false => rule.rule_text.message.clone(),
        }
    }
}

/// The text that identifies an item by its keys.
fn identity(keys: &[String], item: &Value) -> String {
    let each = keys.iter().map(|key| item.get(key).unwrap_or(&Value::Null).to_string());
    each.collect::<Vec<_>>().join(",")
}

fn by_keys<'v>(keys: &[String], old: Option<&'v [Value]>) -> BTreeMap<String, &'v Value> {
    old.into_iter().flatten().map(|item| (identity(keys, item), item)).collect()
}
