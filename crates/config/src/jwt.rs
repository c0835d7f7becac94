//! The `jwt` section of Kubernetes' AuthenticationConfiguration: maps an identity provider's ID
//! token to a user (kubernetes.io/docs/reference/access-authn-authz/authentication).
//!
//! Takes the configuration of one identity provider, the claims of a token with a verified
//! signature, and the time. Returns a [`JwtUser`] or the reason for rejection. Called by
//! `server::issuers`.

use std::{collections::BTreeMap, path::PathBuf};

use cel::{Bindings, Meter, OBJECT_COST_MAX, Rule, Scope, Type, Value};
use model::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

/// Allowed clock skew between a token and this host, in seconds, as in Kubernetes.
const AHEAD_SECONDS_MAX: i64 = 300;

/// The prefix of names reserved for the cluster. An identity provider cannot authenticate anyone as
/// a node, service account or administrator.
const RESERVED: &str = "system:";

/// An identity provider whose OpenID Connect ID tokens authenticate users. Has the fields of
/// Kubernetes' AuthenticationConfiguration, plus `signingAlgorithms`, `webLogin` and
/// `certificateAuthorityFile`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct JwtAuthenticator {
    /// The identity provider.
    pub issuer: JwtIssuer,
    /// Rules that a token's claims must satisfy.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub claim_validation_rules: Vec<ClaimRule>,
    /// Mapping of claims to the username and groups.
    pub claim_mappings: ClaimMappings,
    /// Rules that the resulting user must satisfy.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub user_validation_rules: Vec<UserRule>,
    /// Accepted signature algorithms (`RS256`, `ES256`, …). Defaults to all supported algorithms.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub signing_algorithms: Vec<String>,
    /// Lets users sign in to the web UI with this provider.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub web_login: Option<WebLogin>,
}

/// The web UI as a client of an identity provider. Register `https://SERVER/ui/` as its redirect URI.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct WebLogin {
    /// The client ID, which must be one of `issuer.audiences`.
    #[serde(rename = "clientID")]
    pub client_id: String,
    /// File containing the client secret. Leave it unset for a public client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_secret_file: Option<PathBuf>,
    /// The scopes to request. Defaults to `openid`, `email` and `profile`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub scopes: Vec<String>,
}

/// An identity provider.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct JwtIssuer {
    /// Issuer URL, as it appears in the `iss` claim: `https://…`.
    pub url: String,
    /// URL of the discovery document. Defaults to `URL/.well-known/openid-configuration`.
    #[serde(rename = "discoveryURL", skip_serializing_if = "Option::is_none")]
    pub discovery_url: Option<String>,
    /// PEM-encoded CA certificates used to verify the provider. Defaults to the system trust store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_authority: Option<String>,
    /// File containing the CA certificates, as an alternative to `certificateAuthority`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_authority_file: Option<PathBuf>,
    /// Accepted client IDs. A token must be issued for at least one of them.
    pub audiences: Vec<String>,
    /// `MatchAny`, which Kubernetes requires when there are multiple audiences.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audience_match_policy: Option<String>,
}

/// A rule for the claims of a token: `claim` with `requiredValue`, or `expression`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ClaimRule {
    /// Name of the required claim.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub claim: String,
    /// String value that the claim must have.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub required_value: String,
    /// CEL expression that must evaluate to true. The claims are available as `claims`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub expression: String,
    /// Message logged when the expression is not true.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// A validation rule for the user that a token maps to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct UserRule {
    /// CEL expression that must evaluate to true. `user` has the fields `username`, `uid`, `groups`
    /// and `extra`.
    pub expression: String,
    /// Message logged when the expression is not true.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// Mapping of claims to user attributes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ClaimMappings {
    /// The username.
    pub username: ClaimMapping,
    /// The user's groups: a string or a list of strings.
    #[serde(skip_serializing_if = "ClaimMapping::is_empty")]
    pub groups: ClaimMapping,
    /// The user's ID. It has no prefix.
    #[serde(skip_serializing_if = "ClaimMapping::is_empty")]
    pub uid: ClaimMapping,
    /// Extra attributes of the user.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub extra: Vec<ExtraMapping>,
}

/// Source of a user attribute: either `claim` with `prefix`, or `expression`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ClaimMapping {
    /// Name of the claim.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub claim: String,
    /// Prefix added to the claim's value to prevent name collisions. Use `""` for no prefix.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// CEL expression. The claims are available as `claims`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub expression: String,
}

/// An extra attribute of the user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ExtraMapping {
    /// Name of the attribute, such as `example.org/tenant`.
    pub key: String,
    /// CEL expression that returns a string or a list of strings. The claims are available as
    /// `claims`.
    pub value_expression: String,
}

impl ClaimMapping {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// The user that a token maps to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JwtUser {
    /// The name, with its prefix.
    pub name: String,
    /// The id; empty without one.
    pub uid: String,
    /// The groups, with their prefix.
    pub groups: Vec<String>,
    /// Extra attributes.
    pub extra: BTreeMap<String, Vec<String>>,
}

/// Where the groups of a user are, when the token only refers to them (OpenID Connect Core, 5.6.2).
pub struct DistributedClaim<'a> {
    /// The name of the claim.
    pub name: &'a str,
    /// The URL that returns a signed token containing the claim.
    pub endpoint: &'a str,
    /// The bearer token for that URL.
    pub access_token: Option<&'a str>,
}

/// The rules of one identity provider, read once.
#[derive(Debug)]
pub struct JwtRules {
    issuer: String,
    audiences: Vec<String>,
    claims: Vec<(Demand, String)>,
    username: Source,
    groups: Option<Source>,
    uid: Option<Source>,
    extra: Vec<(String, Rule)>,
    user: Vec<(Rule, String)>,
}

/// A requirement on the claims.
#[derive(Debug)]
enum Demand {
    Value(String, String),
    Rule(Rule),
}

/// The source of a user attribute.
#[derive(Debug)]
enum Source {
    Claim { claim: String, prefix: String },
    Rule(Rule),
}

impl JwtRules {
    /// Reads the rules of an identity provider; an error names the field and says what to write.
    pub fn read(config: &JwtAuthenticator) -> Result<Self, String> {
        let JwtAuthenticator { issuer, claim_mappings: mappings, .. } = config;
        check_issuer(issuer)?;
        let scope = scope("claims", Type::Any);
        let claims = config.claim_validation_rules.iter().enumerate();
        let claims = claims.map(|(at, rule)| demand(rule, &scope, at)).collect::<Result<_, _>>()?;
        let source = |field: &str, mapping: &ClaimMapping| source(field, mapping, &scope);
        let optional = |field: &str, mapping: &ClaimMapping| match mapping.is_empty() {
            true => Ok(None),
            false => source(field, mapping).map(Some),
        };
        let username = source("username", &mappings.username)?;
        check_email(config)?;
        let uid = ClaimMapping { prefix: Some(String::new()), ..mappings.uid.clone() };
        let uid = if mappings.uid.is_empty() { None } else { Some(source("uid", &uid)?) };
        let extra = mappings.extra.iter().enumerate().map(|(at, one)| {
            let field = format!("claimMappings.extra[{at}]");
            let is_key = one.key.contains('/') && one.key == one.key.to_lowercase();
            if !is_key || one.key.contains("kubernetes.io/") {
                return Err(format!(
                    "{field}.key: {:?} must be a lowercase name in your own domain, such as example.org/tenant",
                    one.key
                ));
            }
            let field = format!("{field}.valueExpression");
            Ok((one.key.clone(), compile(&field, &one.value_expression, &scope, None)?))
        });
        Ok(Self {
            issuer: issuer.url.clone(),
            audiences: issuer.audiences.clone(),
            claims,
            username,
            groups: optional("groups", &mappings.groups)?,
            uid,
            extra: extra.collect::<Result<_, _>>()?,
            user: user_rules(&config.user_validation_rules)?,
        })
    }

    /// Maps a token to a user. The token's signature must already be verified.
    pub fn user(&self, claims: &Json, now: Timestamp) -> Result<JwtUser, String> {
        self.is_for_us(claims, now)?;
        let mut left = OBJECT_COST_MAX;
        let mut bindings = Bindings::default();
        bindings.put("claims", Ok(Value::json(claims)));
        for (demand, message) in &self.claims {
            let holds = match demand {
                Demand::Value(claim, value) => claims[claim].as_str() == Some(value),
                Demand::Rule(rule) => holds(rule, &bindings, &mut left)?,
            };
            if !holds {
                return Err(message.clone());
            }
        }
        let texts = |source: &Source, left: &mut u64| source.texts(claims, &bindings, left);
        let one = |source: &Source, what: &str, left: &mut u64| match &mut texts(source, left)?[..]
        {
            [one] if !one.is_empty() => Ok(std::mem::take(one)),
            _ => Err(format!("the token does not map to a user {what}")),
        };
        let verified = claims.get("email_verified");
        if self.username.is_claim("email") && verified.is_some_and(|v| v.as_bool() != Some(true)) {
            return Err(
                "the token's email address is not verified: email_verified is not the boolean true"
                    .to_owned(),
            );
        }
        let name = one(&self.username, "name", &mut left)?;
        if name.starts_with(RESERVED) {
            return Err(format!("the username {name:?} is reserved for the cluster"));
        }
        let groups = self.groups.iter().map(|source| texts(source, &mut left));
        let groups: Vec<String> = groups.collect::<Result<Vec<_>, _>>()?.concat();
        let uid = self.uid.as_ref().map(|source| one(source, "uid", &mut left)).transpose()?;
        let mut extra = BTreeMap::new();
        for (key, rule) in &self.extra {
            let values = texts_of(&run(rule, &bindings, &mut left)?)?;
            if !values.is_empty() {
                extra.insert(key.clone(), values);
            }
        }
        let groups = groups.into_iter().filter(|group| !group.starts_with(RESERVED)).collect();
        let user = JwtUser { name, uid: uid.unwrap_or_default(), groups, extra };
        self.allows(&user, left).map(|()| user)
    }

    /// The location of the groups, if a valid token refers to one in `_claim_names` instead of
    /// including the claim. As in Kubernetes, a source without an endpoint is ignored.
    pub fn distributed_groups<'a>(
        &'a self,
        claims: &'a Json,
        now: Timestamp,
    ) -> Result<Option<DistributedClaim<'a>>, String> {
        let Some(Source::Claim { claim: name, .. }) = &self.groups else { return Ok(None) };
        let source = claims["_claim_names"][name].as_str().filter(|_| claims.get(name).is_none());
        let Some(source) = source else { return Ok(None) };
        self.is_for_us(claims, now)?;
        let place = claims["_claim_sources"].get(source);
        let place =
            place.ok_or_else(|| format!("the token's `_claim_sources` is missing {source:?}"))?;
        let access_token = place["access_token"].as_str();
        Ok(place["endpoint"].as_str().map(|endpoint| DistributedClaim {
            name,
            endpoint,
            access_token,
        }))
    }

    /// Checks that a token was issued by this issuer for this cluster and is currently valid.
    fn is_for_us(&self, claims: &Json, now: Timestamp) -> Result<(), String> {
        if claims["iss"].as_str() != Some(&self.issuer) {
            return Err(format!("the token was not issued by {}", self.issuer));
        }
        self.is_valid(claims, now)
    }

    /// Whether a token of any issuer is for this cluster, and valid now.
    pub fn is_valid(&self, claims: &Json, now: Timestamp) -> Result<(), String> {
        let now = now.0.div_euclid(1000);
        let time = |name: &str| claims[name].as_f64().map(|seconds| seconds as i64);
        let audiences = texts_of(&claims["aud"])?;
        if !audiences.iter().any(|one| self.audiences.contains(one)) {
            return Err(format!("the token's audience {audiences:?} is not listed in `audiences`"));
        }
        match time("exp") {
            None => return Err("the token has no expiration time (`exp`)".to_owned()),
            Some(end) if end <= now => {
                return Err(format!("the token expired {} s ago", now - end));
            }
            Some(_) => {}
        }
        match time("nbf") {
            Some(begin) if begin > now + AHEAD_SECONDS_MAX => Err(format!(
                "the token is not valid for another {} s; check this host's clock",
                begin - now
            )),
            _ => Ok(()),
        }
    }

    fn allows(&self, user: &JwtUser, mut left: u64) -> Result<(), String> {
        let JwtUser { name, uid, groups, extra } = user;
        let shown = json!({ "username": name, "uid": uid, "groups": groups, "extra": extra });
        let type_ = user_type();
        for (rule, message) in &self.user {
            let mut bindings = Bindings::default();
            bindings.put("user", Value::typed(&shown, &type_));
            if !holds(rule, &bindings, &mut left)? {
                return Err(message.clone());
            }
        }
        Ok(())
    }
}

impl Source {
    fn is_claim(&self, name: &str) -> bool {
        matches!(self, Self::Claim { claim, .. } if claim == name)
    }

    fn texts<'a>(
        &'a self,
        claims: &Json,
        bindings: &Bindings<'a>,
        left: &mut u64,
    ) -> Result<Vec<String>, String> {
        match self {
            Self::Claim { claim, prefix } => {
                let found = texts_of(&claims[claim]);
                let found = found.map_err(|why| format!("claim {claim:?}: {why}"))?;
                Ok(found.into_iter().map(|one| format!("{prefix}{one}")).collect())
            }
            Self::Rule(rule) => texts_of(&run(rule, bindings, left)?),
        }
    }
}

/// Accepts a string, a list of strings, or no value.
fn texts_of(value: &Json) -> Result<Vec<String>, String> {
    let wrong = || "expected a string or a list of strings".to_owned();
    let text = |one: &Json| one.as_str().map(str::to_owned).ok_or_else(wrong);
    match value {
        Json::Null => Ok(Vec::new()),
        Json::Array(all) => all.iter().map(text).collect(),
        one => text(one).map(|one| if one.is_empty() { Vec::new() } else { vec![one] }),
    }
}

fn run<'a>(rule: &'a Rule, bindings: &Bindings<'a>, left: &mut u64) -> Result<Json, String> {
    let result = Meter::pay(left, |meter| rule.run(bindings, meter)?.to_json(meter));
    result.map_err(|failure| format!("expression failed: {failure}"))
}

fn holds<'a>(rule: &'a Rule, bindings: &Bindings<'a>, left: &mut u64) -> Result<bool, String> {
    let result = Meter::pay(left, |meter| rule.holds(bindings, meter));
    result.map_err(|failure| format!("expression failed: {failure}"))
}

fn scope(name: &str, type_: Type) -> Scope {
    let mut scope = Scope::default();
    scope.declare(name, type_);
    scope
}

/// The type of `user` in expressions.
fn user_type() -> Type {
    Type::object([
        ("username", Type::Text),
        ("uid", Type::Text),
        ("groups", Type::list(Type::Text)),
        ("extra", Type::map(Type::list(Type::Text))),
    ])
}

fn compile(field: &str, text: &str, scope: &Scope, wanted: Option<Type>) -> Result<Rule, String> {
    if text.is_empty() {
        return Err(format!("{field}: a CEL expression is required"));
    }
    let rule = Rule::compile(text, scope).map_err(|wrong| format!("{field}: {wrong}"))?;
    match wanted.filter(|wanted| !rule.may_give(wanted)) {
        Some(wanted) => Err(format!("{field}: evaluates to {}, expected {wanted}", rule.type_())),
        None => Ok(rule),
    }
}

fn demand(rule: &ClaimRule, scope: &Scope, at: usize) -> Result<(Demand, String), String> {
    let field = format!("claimValidationRules[{at}]");
    let ClaimRule { claim, required_value, expression, message } = rule;
    match (claim.is_empty(), expression.is_empty()) {
        (false, true) => {
            let message =
                format!("claim {claim:?} does not have the required value {required_value:?}");
            Ok((Demand::Value(claim.clone(), required_value.clone()), message))
        }
        (true, false) => {
            let field = format!("{field}.expression");
            let rule = compile(&field, expression, scope, Some(Type::Bool))?;
            Ok((Demand::Rule(rule), words(message, expression)))
        }
        _ => Err(format!("{field}: specify either `claim` with `requiredValue`, or `expression`")),
    }
}

/// The message logged when an expression is not true.
fn words(message: &str, expression: &str) -> String {
    match message {
        "" => format!("`{expression}` is not true"),
        message => message.to_owned(),
    }
}

fn user_rules(rules: &[UserRule]) -> Result<Vec<(Rule, String)>, String> {
    let scope = scope("user", user_type());
    let read = |(at, rule): (usize, &UserRule)| {
        let field = format!("userValidationRules[{at}].expression");
        let compiled = compile(&field, &rule.expression, &scope, Some(Type::Bool))?;
        Ok((compiled, words(&rule.message, &rule.expression)))
    };
    rules.iter().enumerate().map(read).collect()
}

fn source(field: &str, mapping: &ClaimMapping, scope: &Scope) -> Result<Source, String> {
    let field = format!("claimMappings.{field}");
    let ClaimMapping { claim, prefix, expression } = mapping;
    match (claim.is_empty(), expression.is_empty(), prefix) {
        (false, true, Some(prefix)) => {
            Ok(Source::Claim { claim: claim.clone(), prefix: prefix.clone() })
        }
        (false, true, None) => Err(format!(
            "{field}.prefix: specify a prefix for names from this provider, such as `oidc:`, or \"\" for no prefix"
        )),
        (true, false, _) => {
            compile(&format!("{field}.expression"), expression, scope, None).map(Source::Rule)
        }
        _ => Err(format!("{field}: specify either `claim` with `prefix`, or `expression`")),
    }
}

/// A user who can choose any email address could impersonate anyone. If an expression derives the
/// username from the email, another must check that it is verified, as in Kubernetes.
fn check_email(config: &JwtAuthenticator) -> Result<(), String> {
    let reads = |text: &str, claim: &str| {
        let parts = text.split("claims.").skip(1).map(|part| part.trim_start_matches('?'));
        let mut names = parts.map(|part| part.split(|c: char| !c.is_alphanumeric() && c != '_'));
        names.any(|mut name| name.next() == Some(claim))
    };
    let mappings = &config.claim_mappings;
    let rules = config.claim_validation_rules.iter().map(|rule| &rule.expression);
    let extra = mappings.extra.iter().map(|one| &one.value_expression);
    let name = &mappings.username.expression;
    let mut all = rules.chain(extra).chain([name]);
    if reads(name, "email") && !all.any(|text| reads(text, "email_verified")) {
        return Err("claimMappings.username.expression: uses claims.email; add `claims.email_verified` to a rule in \
             claimValidationRules"
            .to_owned());
    }
    Ok(())
}

fn check_issuer(issuer: &JwtIssuer) -> Result<(), String> {
    let JwtIssuer { url, discovery_url, audiences, audience_match_policy, .. } = issuer;
    if issuer.certificate_authority.is_some() && issuer.certificate_authority_file.is_some() {
        return Err(
            "issuer.certificateAuthorityFile: cannot be set together with certificateAuthority; remove one of them".to_owned()
        );
    }
    check_url("issuer.url", url)?;
    if let Some(discovery) = discovery_url {
        check_url("issuer.discoveryURL", discovery)?;
    }
    if audiences.is_empty() || audiences.iter().any(String::is_empty) {
        return Err("issuer.audiences: specify this cluster's client ID at the provider".to_owned());
    }
    match audience_match_policy.as_deref() {
        None | Some("" | "MatchAny") => Ok(()),
        Some(other) => Err(format!("issuer.audienceMatchPolicy: {other:?} is not `MatchAny`")),
    }
}

fn check_url(field: &str, url: &str) -> Result<(), String> {
    let rest = url.strip_prefix("https://").unwrap_or_default();
    let host = rest.split('/').next().unwrap_or_default();
    let is_plain = !rest.contains(['?', '#', ' ']) && !host.is_empty() && !host.contains('@');
    match is_plain {
        true => Ok(()),
        false => Err(format!(
            "{field}: {url:?} must be a URL such as https://login.example.org, without user, query or fragment"
        )),
    }
}

#[cfg(test)]
mod tests;
