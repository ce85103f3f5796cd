//! Verifies an ID token (OpenID Connect Core §3.1.3.7), and reads the person and their groups from it.

use rookery_base::clock::UnixMillis;
use rookery_base::text::prefix;
use rookery_metadata::{Person, SsoProvider};
use serde_json::{Map, Value};

use crate::auth::{Denied, claim, signed_claims};

/// How far the provider's clock may be ahead, in seconds.
const CLOCK_AHEAD_S: f64 = 60.0;
/// The standard's maximum length of `sub`.
const MAX_SUBJECT_BYTES: usize = 255;
/// A person's name becomes that of an API token, which has this limit.
const MAX_NAME_BYTES: usize = 128;

/// Why an ID token is refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadIdToken {
    /// Newer keys could change this.
    #[error("no known key of the provider has signed it with RS256, PS256, ES256, ES384 or EdDSA")]
    Signature,
    #[error("{0}")]
    Malformed(String),
    #[error("{0}")]
    Claim(&'static str),
}

/// The claims of a valid ID token.
pub struct IdToken(Map<String, Value>);

impl IdToken {
    /// `nonce` is that of the sign-in, if the token comes from one.
    ///
    /// # Errors
    /// The first check that fails.
    pub fn verify(
        provider: &SsoProvider,
        text: &str,
        nonce: Option<&str>,
        now: UnixMillis,
    ) -> Result<Self, BadIdToken> {
        let token = Self(signed_claims(&provider.keys, text).map_err(|denied| match denied {
            Denied::Malformed(why) => BadIdToken::Malformed(why),
            _ => BadIdToken::Signature,
        })?);
        let require = |holds: bool, why| if holds { Ok(()) } else { Err(BadIdToken::Claim(why)) };
        let time = |name| token.0.get(name).and_then(Value::as_f64);
        let now = now.seconds() as f64;
        let client = provider.client_id.as_str();
        require(token.text("iss") == Some(&provider.issuer), "iss is not the provider's issuer")?;
        require(token.texts("aud").is_some_and(|all| all.contains(&client)), "aud does not contain the client ID")?;
        require(token.text("azp").is_none_or(|party| party == client), "azp names another client")?;
        require(time("exp").is_some_and(|end| now < end), "exp is missing, or has passed by this node's clock")?;
        require(time("nbf").is_none_or(|start| start <= now + CLOCK_AHEAD_S), "nbf is ahead of this node's clock")?;
        require(nonce.is_none() || token.text("nonce") == nonce, "nonce belongs to another sign-in")?;
        let has_subject = token.text("sub").is_some_and(|it| it.len() <= MAX_SUBJECT_BYTES && is_printable(it));
        require(has_subject, "sub is missing or invalid")?;
        Ok(token)
    }

    /// Whether it has the groups and a name. Some providers have these only at their UserInfo endpoint.
    pub fn is_complete(&self, provider: &SsoProvider) -> bool {
        self.groups(provider).is_some() && self.name().is_some()
    }

    /// Adds the claims of the UserInfo endpoint that the token lacks.
    ///
    /// # Errors
    /// They are about another person.
    pub fn complete(&mut self, info: Map<String, Value>) -> Result<(), BadIdToken> {
        if info.get("sub") != self.0.get("sub") {
            return Err(BadIdToken::Claim("sub differs from that of the provider's UserInfo endpoint"));
        }
        for (name, value) in info {
            self.0.entry(name).or_insert(value);
        }
        Ok(())
    }

    pub fn person(&self) -> Person {
        let subject = self.text("sub").unwrap_or_default();
        Person {
            issuer: self.text("iss").unwrap_or_default().to_owned(),
            subject: subject.to_owned(),
            name: prefix(self.name().unwrap_or(subject).trim(), MAX_NAME_BYTES).to_owned(),
        }
    }

    /// `None` if the claim is missing. An e-mail address counts as a group only if the provider has verified it.
    pub fn groups(&self, provider: &SsoProvider) -> Option<Vec<&str>> {
        if provider.groups_claim == "email" && self.is_email_verified() != Some(true) {
            return None;
        }
        self.texts(&provider.groups_claim)
    }

    fn name(&self) -> Option<&str> {
        let email = if self.is_email_verified() == Some(false) { None } else { self.text("email") };
        email.into_iter().chain(self.text("preferred_username")).find(|name| is_printable(name))
    }

    /// Some providers send a string.
    fn is_email_verified(&self) -> Option<bool> {
        self.0.get("email_verified").map(|value| value == true || value == "true")
    }

    fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.as_str()
    }

    /// A claim that is a string or a list of strings.
    fn texts(&self, name: &str) -> Option<Vec<&str>> {
        match claim(&self.0, name)? {
            Value::Array(all) => Some(all.iter().filter_map(Value::as_str).collect()),
            one => Some(vec![one.as_str()?]),
        }
    }
}

fn is_printable(text: &str) -> bool {
    !text.trim().is_empty() && !text.contains(char::is_control)
}
