//! Variables in the filters of an ACL, such as `${clientid}`.

use std::borrow::Cow;

use super::acl::BadAcl;
use super::grammar::{ParsedFilter, validate_filter};

/// All variables, for messages.
pub const VARIABLES: &str = "${clientid}, ${username}, ${sub}, ${cert} and ${claim.NAME}";

/// Finds a claim of a token by its name.
pub type Claims<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The values of the variables for one client.
#[derive(Clone, Copy, Default)]
pub struct Variables<'a> {
    /// `${clientid}`.
    pub client: &'a str,
    /// `${username}`: the name that the client's credential proves. Also `${sub}`, unless there is such a claim.
    pub name: Option<&'a str>,
    /// `${cert}`: the name in its certificate.
    pub certificate: Option<&'a str>,
    /// `${claim.NAME}`.
    pub claims: Option<Claims<'a>>,
}

impl<'a> Variables<'a> {
    /// Has a value for each variable, to check filters without a client.
    pub const SAMPLE: Variables<'static> =
        Variables { client: "x", name: Some("x"), certificate: Some("x"), claims: Some(&|_| Some("x".to_owned())) };

    /// A client that has proved nothing.
    pub fn of(client: &'a str) -> Self {
        Self { client, ..Self::default() }
    }

    /// A client that has proved its name.
    pub fn named(client: &'a str, name: &'a str) -> Self {
        Self { name: Some(name), ..Self::of(client) }
    }

    /// The filter with its variables replaced.
    ///
    /// # Errors
    /// It is not valid, or a variable has no fitting value.
    pub fn resolve(&self, template: &str) -> Result<Box<str>, BadAcl> {
        let parsed = validate_filter(template).map_err(|why| BadAcl::Filter(template.to_owned(), why))?;
        if parsed.share.is_some() {
            return Err(BadAcl::Shared(template.to_owned()));
        }
        let mut parts = template.split("${");
        let mut filter = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let (variable, rest) = part.split_once('}').ok_or_else(|| BadAcl::Variable(template.to_owned()))?;
            filter.extend([&*self.value(template, variable)?, rest]);
        }
        match validate_filter(&filter) {
            Ok(ParsedFilter { share: None, .. }) => Ok(filter.into()),
            Ok(_) => Err(BadAcl::Shared(template.to_owned())),
            Err(why) => Err(BadAcl::Filter(template.to_owned(), why)),
        }
    }

    /// As [`Variables::resolve`], or else a filter that includes whatever the template can stand for.
    pub(super) fn resolve_or_widen(&self, template: &str) -> Box<str> {
        self.resolve(template).unwrap_or_else(|_| {
            let fixed = template.split_inclusive('/').take_while(|level| !level.contains("${"));
            fixed.chain(["#"]).collect()
        })
    }

    fn value(&self, template: &str, variable: &str) -> Result<Cow<'a, str>, BadAcl> {
        let claim = |name| self.claims?(name).map(Cow::Owned);
        let value = match (variable, variable.strip_prefix("claim.")) {
            ("clientid", _) => Some(self.client.into()),
            ("username", _) => self.name.map(Cow::from),
            ("sub", _) => claim("sub").or(self.name.map(Cow::from)),
            ("cert", _) => self.certificate.map(Cow::from),
            (_, Some(name)) if !name.is_empty() => claim(name),
            _ => return Err(BadAcl::Variable(template.to_owned())),
        };
        match value.filter(|value| !value.is_empty()) {
            None => Err(BadAcl::NoValue(template.to_owned(), variable.to_owned())),
            Some(value) if value.contains(['/', '+', '#']) || value.starts_with('$') => {
                Err(BadAcl::Value(template.to_owned(), variable.to_owned()))
            }
            Some(value) => Ok(value),
        }
    }
}

pub(super) fn check_template(template: &str) -> Result<(), BadAcl> {
    Variables::SAMPLE.resolve(template).map(drop)
}
