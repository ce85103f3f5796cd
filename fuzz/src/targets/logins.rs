//! Logins from elsewhere: tokens and key sets of other issuers, and answers of login servers. Also the form of tokens.

use std::net::Ipv4Addr;
use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, LogIndex};
use rookery_edge::auth::{Denied, LoginRequest, Verified, algorithm_name, check_token, login_keys, read_answer};
use rookery_jwt::Token;
use rookery_metadata::{
    Login, LoginAlgorithm, LoginFrom, LoginKey, LoginRules, MAX_CLIENT_ID_BYTES, MAX_JTI_BYTES, MAX_LOGIN_KEYS,
    TokenRules,
};
use serde_json::{Value, json};

use super::{Accepted, ensure, fields, texts};

const NOW: UnixMillis = UnixMillis(1_700_000_000_000);
static ISSUER: LazyLock<Ed25519KeyPair> =
    LazyLock::new(|| Ed25519KeyPair::from_seed_unchecked(&[7; 32]).expect("a seed"));

/// The header and the claims of a token, which the target signs. An admitted token has the right signature, issuer and
/// audience, and names its client.
pub fn token(input: &[u8]) -> Accepted {
    let [header, claims] = fields(input);
    let signed = format!("{}.{}", URL_SAFE_NO_PAD.encode(&*header), URL_SAFE_NO_PAD.encode(&*claims));
    let with = |message: &str| format!("{signed}.{}", URL_SAFE_NO_PAD.encode(ISSUER.sign(message.as_bytes())));
    let keys = login_keys(&issuers_key().to_string())?;
    let Ok(verified) = check(keys.clone(), &with(&signed)) else { return Ok(false) };
    let forged = check(keys, &with("another text"));
    ensure(forged == Err(Denied::BadSignature), || format!("another signature gives {forged:?}"))?;

    let json = |text: &str| serde_json::from_str::<Value>(text).map_err(|error| error.to_string());
    let (header, claims) = (json(&header)?, json(&claims)?);
    let is_for_us =
        claims["aud"] == "fleet" || claims["aud"].as_array().is_some_and(|all| all.contains(&json!("fleet")));
    let has_begun = claims["nbf"].as_f64() <= Some(NOW.seconds() as f64 + 60.001);
    let is_signed = (header["alg"] == "EdDSA" || header["alg"] == "Ed25519") && header.get("crit").is_none();
    ensure(is_signed && claims["iss"] == "us" && is_for_us && has_begun, || format!("admitted: {header} {claims}"))?;
    check_client(&verified, &claims["sub"], &claims["exp"], &claims["topicAcl"]).map(|()| true)
}

/// Valid tokens, with each form of topics.
pub fn token_seeds() -> Vec<Vec<u8>> {
    texts(&[
        &[
            r#"{"alg":"EdDSA","kid":"k1"}"#,
            r#"{"iss":"us","aud":"fleet","sub":"lamp","exp":1700000600,"iat":1699999999}"#,
        ],
        &[
            r#"{"alg":"Ed25519","typ":"JWT"}"#,
            r#"{"iss":"us","aud":["other","fleet"],"sub":"door","nbf":1700000030.5,"topicAcl":["a/${clientid}/#","b"]}"#,
        ],
        &[r#"{"alg":"EdDSA"}"#, r#"{"iss":"us","aud":"fleet","sub":"x","topicAcl":{"pub":"up/+","all":["secret"]}}"#],
    ])
}

/// The answer of a login server. It admits a client only with `allow`, and as the client that it names.
pub fn answer(input: &[u8]) -> Accepted {
    let login = login(LoginFrom::Url(String::new()));
    let Ok(decided) = read_answer(&request(&login, "secret"), input) else { return Ok(false) };
    let Ok(verified) = decided else { return Ok(true) };
    let answer: Value = serde_json::from_slice(input).map_err(|error| error.to_string())?;
    ensure(answer["result"] == "allow", || format!("{answer} admits"))?;
    let client = answer.get("clientid").filter(|id| id.is_string()).cloned().unwrap_or(json!("asked"));
    check_client(&verified, &client, &answer["expire_at"], answer.get("topicAcl").unwrap_or(&answer["acl"]))
        .map(|()| true)
}

/// Answers that admit and refuse.
pub fn answer_seeds() -> Vec<Vec<u8>> {
    texts(&[
        &[r#"{"result":"allow","clientid":"lamp","expire_at":1700000600,"topicAcl":"home/${clientid}/#"}"#],
        &[r#"{"result":"allow","is_superuser":false,"acl":{"publish":["up/+"],"sub":"secret","all":[]}}"#],
        &[r#"{"result":"deny","why":"ignore"}"#],
    ])
}

/// The client is the named one, its login ends at the named time, and it has no topic that was not named.
fn check_client(verified: &Verified, client: &Value, end: &Value, topics: &Value) -> Result<(), String> {
    let id = &*verified.client_id;
    let is_valid = (1..=usize::from(MAX_CLIENT_ID_BYTES)).contains(&id.len()) && !id.contains(char::is_control);
    let ends = verified.expires == end.as_f64().map(|seconds| UnixMillis((seconds * 1000.0) as u64));
    let ends = ends && end.is_null() == verified.expires.is_none();
    let named = topics.to_string();
    let may = verified.acl.may_publish("secret") || verified.acl.may_receive("secret");
    let is_named = ["secret", "#", "+", "${clientid}"].iter().any(|filter| named.contains(filter));
    let in_bounds = verified.jti.len() <= MAX_JTI_BYTES && !verified.acl.may_publish("$SYS/broker/version");
    ensure(client == id && is_valid && ends && (is_named || !may) && in_bounds, || format!("{verified:?}"))
}

/// A key set. Its usable keys are within the bounds, are the same when they are written and read again, and verify no
/// signature that is all zeros.
pub fn keys(input: &[u8]) -> Accepted {
    let Ok(keys) = login_keys(&String::from_utf8_lossy(input)) else { return Ok(false) };
    let in_bounds =
        keys.len() <= MAX_LOGIN_KEYS && keys.iter().all(|key| key.public.len() <= 512 && key.exponent.len() <= 3);
    let again = login_keys(&json!({"keys": keys.iter().map(jwk).collect::<Value>()}).to_string());
    ensure(in_bounds && again.as_ref() == Ok(&keys), || format!("{keys:?} became {again:?}"))?;
    for key in &keys {
        let header = json!({"alg": algorithm_name(key.algorithm)});
        let length = if key.algorithm == LoginAlgorithm::Rs256 { key.public.len() } else { 64 };
        let token = rookery_jwt::write(&header, &json!({"iss": "us", "aud": "fleet", "sub": "x"}), |_| vec![0; length]);
        let checked = check(vec![key.clone()], &token);
        ensure(checked == Err(Denied::BadSignature), || format!("{key:?} gives {checked:?}"))?;
    }
    Ok(!keys.is_empty())
}

/// A single key, and a set with each algorithm.
pub fn keys_seeds() -> Vec<Vec<u8>> {
    let (coordinate, modulus) = (URL_SAFE_NO_PAD.encode([5; 32]), URL_SAFE_NO_PAD.encode([0xc5; 256]));
    let set = json!({"keys": [
        {"kty": "EC", "crv": "P-256", "alg": "ES256", "x": coordinate, "y": coordinate},
        {"kty": "RSA", "use": "sig", "kid": "r", "n": modulus, "e": "AQAB"},
        {"kty": "oct", "use": "enc", "k": "AAAA"},
    ]});
    vec![issuers_key().to_string().into(), set.to_string().into()]
}

/// The parts of a token, which the target encodes, then text to append. Whatever the crate `jsonwebtoken` reads, the
/// parser of Rookery reads alike.
pub fn token_parts(input: &[u8]) -> Accepted {
    let [header, claims, end] = fields(input);
    let text = format!("{}.{}.{end}", URL_SAFE_NO_PAD.encode(&*header), URL_SAFE_NO_PAD.encode(&*claims));
    let ours = Token::split(&text).and_then(|token| Ok((token.header.json::<Value>()?, token.claims.json::<Value>()?)));
    let Ok(theirs) = jsonwebtoken::dangerous::insecure_decode::<Value>(&text) else { return Ok(false) };
    let same = ours.as_ref().is_ok_and(|(header, claims)| {
        (&header["alg"], &header["kid"], claims)
            == (&json!(theirs.header.alg), &json!(theirs.header.kid), &theirs.claims)
    });
    ensure(same, || format!("{ours:?} is not {theirs:?}")).map(|()| true)
}

/// A token of the cluster, and one of a hub.
pub fn token_parts_seeds() -> Vec<Vec<u8>> {
    texts(&[
        &[r#"{"alg":"EdDSA","kid":"k1"}"#, r##"{"iat":1700000000,"sub":"lamp","jti":"01J","topicAcl":"#"}"##, "AAAA"],
        &[r#"{"typ":"JWT","alg":"HS256"}"#, r#"{"aud":["a","b"],"exp":1.7e9}"#, "c2ln"],
    ])
}

fn issuers_key() -> Value {
    json!({"kty": "OKP", "crv": "Ed25519", "kid": "k1", "x": URL_SAFE_NO_PAD.encode(ISSUER.public_key())})
}

fn jwk(key: &LoginKey) -> Value {
    let text = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
    let (id, public) = (&key.id, &key.public[..]);
    match key.algorithm {
        LoginAlgorithm::EdDsa => json!({"kid": id, "kty": "OKP", "crv": "Ed25519", "x": text(public)}),
        LoginAlgorithm::Es256 => {
            json!({"kid": id, "kty": "EC", "crv": "P-256", "x": text(&public[1..33]), "y": text(&public[33..])})
        }
        LoginAlgorithm::Es384 => {
            json!({"kid": id, "kty": "EC", "crv": "P-384", "x": text(&public[1..49]), "y": text(&public[49..])})
        }
        LoginAlgorithm::Rs256 | LoginAlgorithm::Ps256 => {
            json!({"kid": id, "kty": "RSA", "alg": algorithm_name(key.algorithm), "n": text(public), "e": text(&key.exponent)})
        }
        LoginAlgorithm::Rsa => json!({"kid": id, "kty": "RSA", "n": text(public), "e": text(&key.exponent)}),
    }
}

fn check(keys: Vec<LoginKey>, token: &str) -> Result<Verified, Denied> {
    let [issuer, audience, client_claim, topics_claim] = ["us", "fleet", "sub", "topicAcl"].map(str::to_owned);
    let rules = TokenRules { url: None, keys, issuer, audience, client_claim, topics_claim, other_issuers: Vec::new() };
    check_token(&rules, &request(&login(LoginFrom::Tokens(rules.clone())), token), NOW)
}

fn login(from: LoginFrom) -> Login {
    Login {
        rules: LoginRules {
            from,
            publish: vec!["up/#".to_owned()],
            subscribe: Vec::new(),
            any_client_id: false,
            headers: None,
        },
        since: LogIndex(1),
    }
}

fn request<'a>(login: &'a Login, password: &'a str) -> LoginRequest<'a> {
    let (broker, address) = (BrokerId(1), Ipv4Addr::LOCALHOST.into());
    let original = rookery_metadata::OriginalId(broker);
    LoginRequest { broker, original, login, client_id: "asked", user_name: None, password, certificate: None, address }
}
