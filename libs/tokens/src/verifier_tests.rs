//! Tests of token verification, and of following an issuer's keys.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use crate::{
    GlobalDatabase, KEY_FILE, KEY_SET_FILE, KeyLocation, KeySource, OWN_ISSUER, Policy, Refusal,
    SigningKey, Verifier,
};

const AUDIENCE: &str = "urn:quorate:first";
const MINUTE: Duration = Duration::from_secs(60);

fn policy(location: KeyLocation) -> Policy {
    Policy {
        issuer: OWN_ISSUER.to_owned(),
        audience: None,
        global_id: None,
        claim: "sub".to_owned(),
        scope: None,
        requires_url_scopes: None,
        keys: KeySource { location, authorities: None },
    }
}

fn local(folder: &Path) -> Policy {
    policy(KeyLocation::File(folder.join(KEY_SET_FILE)))
}

fn verifier(folder: &Path, policy: &Policy, id: &'static str) -> Verifier {
    let verifier = Verifier::new(folder.join("copies"), std::sync::Arc::new(crate::read_file));
    verifier.set_database(move || GlobalDatabase { id: id.to_owned(), is_restored: id == "clone" });
    verifier.configure(vec![policy.clone()]);
    verifier
}

/// Valid claims, with `changes`. A null removes a claim.
fn claims(changes: Value) -> Value {
    let now = jsonwebtoken::get_current_timestamp();
    let mut claims = json!({ "iss": OWN_ISSUER, "sub": "ann", "aud": AUDIENCE, "exp": now + 60 });
    let all = claims.as_object_mut().unwrap();
    all.extend(changes.as_object().unwrap().clone());
    all.retain(|_, value| !value.is_null());
    claims
}

async fn subject(verifier: &Verifier, policy: &Policy, token: &str) -> Result<String, Refusal> {
    verifier.verify(policy, token.as_bytes()).await.map(|identity| identity.subject)
}

#[tokio::test]
async fn token_needs_its_issuer_audience_subject_and_times() {
    let folder = tempfile::tempdir().unwrap();
    let (key, policy) = (SigningKey::create(folder.path()).unwrap(), local(folder.path()));
    let verifier = verifier(folder.path(), &policy, "first");
    let now = jsonwebtoken::get_current_timestamp();
    let (ann, invalid) = (|| Ok("ann".to_owned()), |name: &str| Refusal::InvalidClaim(name.into()));
    for (changes, expected) in [
        (json!({}), ann()),
        (json!({ "aud": ["other", AUDIENCE], "exp": now - 20, "nbf": now + 20 }), ann()),
        (json!({ "exp": now - 100 }), Err(Refusal::Expired)),
        (json!({ "nbf": now + 1_000 }), Err(Refusal::NotYetValid)),
        (json!({ "exp": now as f64 + 0.5 }), ann()),
        (json!({ "exp": -1 }), Err(Refusal::Expired)),
        (json!({ "nbf": "later" }), Err(invalid("nbf"))),
        (json!({ "exp": null }), Err(invalid("exp"))),
        (json!({ "exp": "never" }), Err(invalid("exp"))),
        (json!({ "aud": null }), Err(invalid("aud"))),
        (json!({ "aud": [] }), Err(Refusal::WrongAudience(AUDIENCE.to_owned()))),
        (json!({ "aud": "other" }), Err(Refusal::WrongAudience(AUDIENCE.to_owned()))),
        (json!({ "iss": null }), Err(invalid("iss"))),
        (json!({ "iss": "other" }), Err(Refusal::WrongIssuer(OWN_ISSUER.to_owned()))),
        (json!({ "iss": ["other", OWN_ISSUER] }), Err(invalid("iss"))),
        (json!({ "sub": null }), Err(invalid("sub"))),
        (json!({ "sub": "ann\u{0}" }), Err(invalid("sub"))),
        (json!({ "padding": "x".repeat(20_000) }), Err(Refusal::TooLong)),
    ] {
        let token = key.sign(&claims(changes.clone()));
        assert_eq!(subject(&verifier, &policy, &token).await, expected, "{changes}");
    }
}

#[tokio::test]
async fn token_cannot_choose_its_algorithm_or_key() {
    let (folder, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (key, policy) = (SigningKey::create(folder.path()).unwrap(), local(folder.path()));
    let verifier = verifier(folder.path(), &policy, "first");
    let own = key.issue("ann", AUDIENCE, MINUTE);
    let foreign = SigningKey::create(other.path()).unwrap().issue("ann", AUDIENCE, MINUTE);
    let parts: Vec<&str> = own.split('.').collect();
    let with_header = |header: Value, signature: &str| {
        format!("{}.{}.{signature}", URL_SAFE_NO_PAD.encode(header.to_string()), parts[1])
    };
    let foreign_signature = foreign.rsplit('.').next().unwrap();
    for (token, expected) in [
        (with_header(json!({ "alg": "none" }), ""), Refusal::Malformed),
        (with_header(json!({ "alg": "HS256", "kid": key.id() }), parts[2]), Refusal::Malformed),
        (with_header(json!({ "alg": "RS256", "kid": key.id() }), parts[2]), Refusal::UnknownKey),
        (with_header(json!({ "alg": "EdDSA" }), parts[2]), Refusal::WrongSignature),
        (format!("{}.{}.", parts[0], parts[1]), Refusal::WrongSignature),
        (format!("{}.{}.{foreign_signature}", parts[0], parts[1]), Refusal::WrongSignature),
        (foreign.clone(), Refusal::UnknownKey),
        (String::new(), Refusal::Malformed),
    ] {
        assert_eq!(subject(&verifier, &policy, &token).await, Err(expected), "{token}");
    }
}

#[tokio::test]
async fn token_claims_give_names_and_scopes() {
    let folder = tempfile::tempdir().unwrap();
    let (key, plain) = (SigningKey::create(folder.path()).unwrap(), local(folder.path()));
    let verifier = verifier(folder.path(), &plain, "first");
    let scope = Some("openid sql".to_owned());
    let groups = Policy { claim: "groups".to_owned(), scope, ..plain.clone() };
    let token = key.sign(&claims(json!({ "groups": ["a", 1, "b"], "scope": "read sql" })));
    let identity = verifier.verify(&groups, token.as_bytes()).await.unwrap();
    assert_eq!((identity.subject.as_str(), identity.names), ("ann", vec!["a".into(), "b".into()]));
    let token = key.sign(&claims(json!({ "groups": ["a"], "scp": ["sqlite"] })));
    assert_eq!(subject(&verifier, &groups, &token).await, Err(Refusal::MissingScope("sql".into())));
    let email = Policy { claim: "email".to_owned(), ..plain };
    for (verified, is_verified) in [(json!(true), true), (json!(false), false), (json!(0), false)] {
        let token = key.sign(&claims(json!({ "email": "a@b", "email_verified": verified })));
        assert_eq!(subject(&verifier, &email, &token).await.is_ok(), is_verified);
    }
}

#[tokio::test]
async fn clone_refuses_the_tokens_of_its_source_until_a_rule_names_it() {
    let folder = tempfile::tempdir().unwrap();
    let (key, plain) = (SigningKey::create(folder.path()).unwrap(), local(folder.path()));
    let token = key.issue("ann", AUDIENCE, MINUTE);
    let chosen = Policy { audience: Some(AUDIENCE.to_owned()), ..plain.clone() };
    let bound = |id: &str| Policy { global_id: Some(id.to_owned()), ..chosen.clone() };
    for (policy, expected) in [
        (plain, [true, false]),
        (chosen.clone(), [true, false]),
        (bound("first"), [true, false]),
        (bound("clone"), [false, true]),
    ] {
        for (id, expected) in ["first", "clone"].into_iter().zip(expected) {
            let verifier = verifier(folder.path(), &policy, id);
            assert_eq!(subject(&verifier, &policy, &token).await.is_ok(), expected, "{policy:?}");
        }
    }
}

#[tokio::test]
async fn new_key_is_accepted_at_once_and_a_forgotten_one_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let (first, policy) = (SigningKey::create(folder.path()).unwrap(), local(folder.path()));
    let verifier = verifier(folder.path(), &policy, "first");
    let old = first.issue("old", AUDIENCE, MINUTE);
    assert!(subject(&verifier, &policy, &old).await.is_ok());
    SigningKey::create(folder.path()).unwrap();
    let second = SigningKey::read(folder.path()).unwrap();
    assert!(subject(&verifier, &policy, &second.issue("new", AUDIENCE, MINUTE)).await.is_ok());
    assert!(subject(&verifier, &policy, &old).await.is_ok());
    second.forget_others(folder.path()).unwrap();
    let third = SigningKey::create(folder.path()).unwrap();
    assert!(subject(&verifier, &policy, &third.issue("new", AUDIENCE, MINUTE)).await.is_ok());
    assert_eq!(subject(&verifier, &policy, &old).await, Err(Refusal::UnknownKey));
}

#[tokio::test]
async fn key_file_is_read_as_editors_and_providers_write_it() {
    let folder = tempfile::tempdir().unwrap();
    let (policy, path) = (local(folder.path()), folder.path().join(KEY_SET_FILE));
    let verifier = verifier(folder.path(), &policy, "first");
    // The second round rotates keys that have no id.
    for _ in 0..2 {
        let issuer = tempfile::tempdir().unwrap();
        let token = SigningKey::create(issuer.path()).unwrap().issue("ann", AUDIENCE, MINUTE);
        let set = std::fs::read(issuer.path().join(KEY_SET_FILE)).unwrap();
        let mut set: Value = serde_json::from_slice(&set).unwrap();
        let key = &mut set["keys"][0];
        (key["kid"], key["use"], key["key_ops"]) = (json!(""), json!(""), json!([]));
        key["x"] = json!(format!("{}=", key["x"].as_str().unwrap()));
        std::fs::write(&path, format!("\u{feff}{set}")).unwrap();
        assert!(subject(&verifier, &policy, &format!("{token}\n")).await.is_ok());
    }
    std::fs::write(&path, "\n").unwrap();
    let other = SigningKey::create(&folder.path().join("other")).unwrap();
    let token = other.issue("ann", AUDIENCE, MINUTE);
    assert_eq!(subject(&verifier, &policy, &token).await, Err(Refusal::UnknownKey));
    assert!(verifier.warnings()[0].contains("no usable token key"));
}

/// Answers a request for the discovery document, then one for the keys, and stops listening.
async fn serve_once(listener: TcpListener, issuer: String, keys: String) {
    let discovery = json!({ "issuer": issuer, "jwks_uri": format!("{issuer}/keys") });
    for body in [discovery.to_string(), keys] {
        let (mut stream, _) = listener.accept().await.unwrap();
        assert!(stream.read(&mut [0; 4_096]).await.unwrap() > 0);
        let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        stream.write_all(response.as_bytes()).await.unwrap();
    }
}

#[tokio::test]
async fn provider_keys_outlast_an_outage_and_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let key = SigningKey::create(folder.path()).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let issuer = format!("http://{}", listener.local_addr().unwrap());
    let keys = std::fs::read_to_string(folder.path().join(KEY_SET_FILE)).unwrap();
    let provider = tokio::spawn(serve_once(listener, issuer.clone(), keys));
    let token = key.sign(&claims(json!({ "iss": issuer })));
    let policy =
        Policy { issuer: issuer.clone(), ..policy(KeyLocation::of_issuer(&issuer).unwrap()) };
    let first = verifier(folder.path(), &policy, "first");
    assert!(subject(&first, &policy, &token).await.is_ok());
    provider.await.unwrap();
    drop(first);
    let restarted = verifier(folder.path(), &policy, "first");
    while restarted.warnings().is_empty() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert!(restarted.warnings()[0].contains("1 known keys stay in use."));
    assert!(subject(&restarted, &policy, &token).await.is_ok());
}

#[test]
fn keys_are_fetched_only_over_https_or_loopback() {
    for url in ["https://a.example/k", "http://127.0.0.1:1/k", "http://[::1]/", "keys/jwks.json"] {
        assert!(KeyLocation::named(url).is_ok(), "{url}");
    }
    for url in
        ["http://a.example/k", "http://localhost.a.example/", "https://u:p@a.example/", "file:///k"]
    {
        assert!(KeyLocation::named(url).is_err(), "{url}");
    }
}

#[tokio::test]
async fn claim_can_be_nested_in_objects_whose_names_have_dots() {
    let folder = tempfile::tempdir().unwrap();
    let (key, plain) = (SigningKey::create(folder.path()).unwrap(), local(folder.path()));
    let verifier = verifier(folder.path(), &plain, "first");
    let token = key.sign(&claims(json!({
        "realm_access": { "roles": ["a", "b"] },
        "kubernetes.io": { "serviceaccount": { "name": "c" } },
        "x.y": "flat",
        "x": { "y": "nested" },
    })));
    for (claim, expected) in [
        ("realm_access.roles", Some("ann a,b")),
        ("kubernetes.io.serviceaccount.name", Some("c c")),
        ("x.y", Some("flat flat")),
        ("realm_access", None),
        ("realm_access.roles.0", None),
    ] {
        let policy = Policy { claim: claim.to_owned(), ..plain.clone() };
        let found = verifier.verify(&policy, token.as_bytes()).await.ok();
        let found = found.map(|one| format!("{} {}", one.subject, one.names.join(",")));
        assert_eq!(found.as_deref(), expected, "{claim}");
    }
}

#[tokio::test]
async fn scope_that_is_a_url_is_required_only_if_the_rule_says_so() {
    let folder = tempfile::tempdir().unwrap();
    let (key, plain) = (SigningKey::create(folder.path()).unwrap(), local(folder.path()));
    let verifier = verifier(folder.path(), &plain, "first");
    let scope = Some("openid api://db/.default api://db/Sql.Login".to_owned());
    for requires_url_scopes in [None, Some(false), Some(true)] {
        let policy = Policy { scope: scope.clone(), requires_url_scopes, ..plain.clone() };
        let unchecked = requires_url_scopes.is_none().then_some("api://db/Sql.Login");
        assert_eq!(policy.unchecked_scope(), unchecked);
        for (granted, fits) in
            [("a Sql.Login", true), ("api://db/Sql.Login", true), ("Login", false), ("", false)]
        {
            let token = key.sign(&claims(json!({ "scp": granted })));
            let is_accepted = subject(&verifier, &policy, &token).await.is_ok();
            assert_eq!(is_accepted, fits || requires_url_scopes != Some(true), "{granted}");
        }
    }
}

#[test]
fn issuer_can_be_given_as_its_discovery_document() {
    for (document, issuer) in [
        ("https://a.example/t/.well-known/openid-configuration", "https://a.example/t"),
        ("https://a.example/.well-known/openid-configuration", "https://a.example/"),
        ("https://a.example/.well-known/oauth-authorization-server/t", "https://a.example/t"),
    ] {
        let policy = Policy {
            issuer: document.to_owned(),
            ..policy(KeyLocation::of_issuer(document).unwrap())
        };
        assert_eq!(policy.discovery_address(), document);
        assert!(crate::policy::is_issuer(document, issuer), "{document}");
        for other in ["https://a.example/u", "https://a.example.org", "https://a.example/tt", ""] {
            assert!(!crate::policy::is_issuer(document, other), "{document} {other}");
        }
    }
}

#[tokio::test]
async fn key_and_token_can_name_ed25519_and_spiffe_usage() {
    let folder = tempfile::tempdir().unwrap();
    let (pair, policy) =
        (Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap(), local(folder.path()));
    let x = URL_SAFE_NO_PAD.encode(pair.public_key());
    let key =
        json!({ "kty": "OKP", "crv": "Ed25519", "alg": "Ed25519", "use": "jwt-svid", "x": x });
    std::fs::write(folder.path().join(KEY_SET_FILE), json!({ "keys": [key] }).to_string()).unwrap();
    let verifier = verifier(folder.path(), &policy, "first");
    for (header, expected) in [
        (json!({ "alg": "Ed25519" }), Ok("ann".to_owned())),
        (json!({ "alg": "EdDSA" }), Ok("ann".to_owned())),
        (json!({ "alg": "EdDSA", "b64": false }), Err(Refusal::Malformed)),
    ] {
        let parts = [header, claims(json!({}))];
        let message = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let token = format!("{message}.{}", URL_SAFE_NO_PAD.encode(pair.sign(message.as_bytes())));
        assert_eq!(subject(&verifier, &policy, &token).await, expected);
    }
}

#[test]
fn prepared_key_is_published_before_it_signs_and_the_file_keeps_its_mode() {
    let folder = tempfile::tempdir().unwrap();
    let (folder, path) = (folder.path(), folder.path().join(KEY_FILE));
    let first = SigningKey::create(folder).unwrap().id();
    std::fs::set_permissions(&path, PermissionsExt::from_mode(0o640)).unwrap();
    let next = SigningKey::prepare(folder).unwrap().id();
    let published = std::fs::read_to_string(folder.join(KEY_SET_FILE)).unwrap();
    assert!(published.contains(&first) && published.contains(&next));
    assert_eq!(SigningKey::read(folder).unwrap().id(), first);
    SigningKey::create(folder).unwrap();
    assert_eq!(SigningKey::read(folder).unwrap().id(), next);
    assert_eq!(std::fs::read_to_string(folder.join(KEY_SET_FILE)).unwrap(), published);
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o640);
}
