use super::*;

const NOW: Timestamp = Timestamp(1_790_000_000_000);

fn config(more: Json) -> JwtAuthenticator {
    let mut config = json!({
        "issuer": { "url": "https://login.test", "audiences": ["mainstay"] },
        "claimMappings": {
            "username": { "claim": "sub", "prefix": "login:" },
            "groups": { "claim": "groups", "prefix": "login:" },
        },
    });
    json_patch::merge(&mut config, &more);
    serde_json::from_value(config).unwrap()
}

fn claims(more: Json) -> Json {
    let now = NOW.0 / 1000;
    let mut claims = json!({
        "iss": "https://login.test", "aud": "mainstay", "sub": "ann", "exp": now + 60,
        "groups": ["dev", "ops"], "email": "ann@example.org", "tenant": "blue",
    });
    json_patch::merge(&mut claims, &more);
    claims
}

fn user(config_more: Json, claims_more: Json) -> Result<JwtUser, String> {
    JwtRules::read(&config(config_more)).unwrap().user(&claims(claims_more), NOW)
}

#[test]
fn jwt_claims_map_to_username_and_groups() {
    let ann = user(json!({}), json!({})).unwrap();
    assert_eq!(
        (ann.name.as_str(), &ann.groups[..]),
        ("login:ann", &["login:dev", "login:ops"].map(str::to_owned)[..])
    );
    let one = user(json!({}), json!({ "groups": "dev", "aud": ["x", "mainstay"] })).unwrap();
    assert_eq!(one.groups, ["login:dev"]);
    assert_eq!(user(json!({}), json!({ "groups": null })).unwrap().groups, [""; 0]);
}

#[test]
fn cel_expressions_map_claims_to_username_groups_and_extra() {
    let mappings = json!({ "claimMappings": {
        "username": { "claim": null, "prefix": null, "expression": "claims.email.split('@')[0]" },
        "groups": { "claim": null, "prefix": null,
                    "expression": "claims.groups.filter(g, g != 'ops').map(g, 'x-' + g)" },
        "uid": { "claim": "sub" },
        "extra": [{ "key": "example.org/tenant", "valueExpression": "claims.tenant" }],
    }, "claimValidationRules": [{ "expression": "claims.?email_verified.orValue(true)" }]});
    let ann = user(mappings.clone(), json!({})).unwrap();
    assert_eq!((ann.name.as_str(), ann.uid.as_str()), ("ann", "ann"));
    assert_eq!(ann.groups, ["x-dev"]);
    assert_eq!(ann.extra["example.org/tenant"], ["blue"]);
    let why = user(mappings, json!({ "email_verified": false })).unwrap_err();
    assert!(why.contains("is not true"), "{why}");
}

/// An expired token, or one issued for another application, must not authenticate.
#[test]
fn jwt_with_invalid_issuer_audience_lifetime_or_claims_is_rejected() {
    let now = NOW.0 / 1000;
    for (change, expected) in [
        (json!({ "iss": "https://evil.test" }), "not issued by"),
        (json!({ "iss": null }), "not issued by"),
        (json!({ "aud": "other" }), "`audiences`"),
        (json!({ "aud": null }), "`audiences`"),
        (json!({ "exp": now }), "expired"),
        (json!({ "exp": null }), "no expiration time"),
        (json!({ "exp": "tomorrow" }), "no expiration time"),
        (json!({ "nbf": now + 301 }), "not valid for another 301 s"),
        (json!({ "sub": null }), "does not map to a user name"),
        (json!({ "sub": "" }), "does not map to a user name"),
        (json!({ "sub": ["a", "b"] }), "does not map to a user name"),
        (json!({ "sub": 7 }), "expected a string or a list"),
        (json!({ "groups": [7] }), "expected a string or a list"),
    ] {
        let why = user(json!({}), change.clone()).unwrap_err();
        assert!(why.contains(expected), "{change}: {why}");
    }
    assert!(user(json!({}), json!({ "nbf": now + 299 })).is_ok());
}

/// An identity provider must not be able to authenticate anyone as an administrator or a node.
#[test]
fn jwt_cannot_claim_system_usernames_or_groups() {
    let bare = json!({ "claimMappings": {
        "username": { "prefix": "" }, "groups": { "prefix": "" }
    }});
    let why = user(bare.clone(), json!({ "sub": "system:admin" })).unwrap_err();
    assert!(why.contains("reserved for the cluster"), "{why}");
    let ann = user(bare, json!({ "groups": ["system:masters", "dev"] })).unwrap();
    assert_eq!(ann.groups, ["dev"]);
}

#[test]
fn claim_and_user_validation_rules_are_enforced() {
    let rules = json!({
        "claimValidationRules": [{ "claim": "tenant", "requiredValue": "blue" }],
        "userValidationRules": [{ "expression": "!user.username.endsWith('bob')", "message": "not Bob" }],
    });
    assert!(user(rules.clone(), json!({})).is_ok());
    let why = user(rules.clone(), json!({ "tenant": "red" })).unwrap_err();
    assert_eq!(why, "claim \"tenant\" does not have the required value \"blue\"");
    assert_eq!(user(rules, json!({ "sub": "bob" })).unwrap_err(), "not Bob");
    let email = json!({ "claimMappings": { "username": { "claim": "email" } } });
    assert!(user(email.clone(), json!({ "email_verified": true })).is_ok());
    assert!(user(email.clone(), json!({})).is_ok());
    for value in [json!(false), json!("false"), json!("true"), json!(0), json!(1), json!([true])] {
        let why = user(email.clone(), json!({ "email_verified": value })).unwrap_err();
        assert!(why.contains("not verified"), "{value}: {why}");
    }
}

#[test]
fn config_errors_name_the_field_and_suggest_a_fix() {
    for (change, expected) in [
        (
            json!({ "issuer": { "url": "http://login.test" } }),
            "issuer.url: \"http://login.test\" must be a URL",
        ),
        (json!({ "issuer": { "url": "https://a@b" } }), "issuer.url:"),
        (json!({ "issuer": { "url": "https://b/?x" } }), "issuer.url:"),
        (json!({ "issuer": { "discoveryURL": "ftp://b" } }), "issuer.discoveryURL:"),
        (
            json!({ "issuer": { "audiences": [] } }),
            "issuer.audiences: specify this cluster's client ID",
        ),
        (json!({ "issuer": { "audienceMatchPolicy": "All" } }), "`MatchAny`"),
        (
            json!({ "claimMappings": { "username": { "prefix": null } } }),
            "claimMappings.username.prefix:",
        ),
        (
            json!({ "claimMappings": { "username": null } }),
            "claimMappings.username: specify either `claim`",
        ),
        (
            json!({ "claimMappings": { "groups": { "expression": "x" } } }),
            "claimMappings.groups: specify either",
        ),
        (
            json!({ "claimValidationRules": [{}] }),
            "claimValidationRules[0]: specify either `claim`",
        ),
        (
            json!({ "claimValidationRules": [{ "expression": "claims." }] }),
            "claimValidationRules[0].expression: ERROR",
        ),
        (
            json!({ "claimValidationRules": [{ "expression": "'a'" }] }),
            "evaluates to string, expected bool",
        ),
        (
            json!({ "userValidationRules": [{ "expression": "user.nme == 'a'" }] }),
            "userValidationRules[0].expression:",
        ),
        (
            json!({ "claimMappings": { "extra": [{ "key": "Tenant" }] } }),
            "claimMappings.extra[0].key:",
        ),
        (
            json!({ "claimMappings": { "username": { "claim": null, "prefix": null, "expression": "claims.email" } } }),
            "claims.email_verified",
        ),
    ] {
        let why = JwtRules::read(&config(change.clone())).map(drop).unwrap_err();
        assert!(why.contains(expected), "{change}: {why}");
    }
}
