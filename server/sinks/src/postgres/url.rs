//! Connection URLs, in the form that `psql` takes. PURE.

use std::fmt;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::Address;

const DEFAULT_PORT: u16 = 5432;
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');
const EXPECTED: &str =
    "expected a URL like postgres://USER@HOST:PORT/DATABASE, with special characters percent-encoded";

/// It is displayed without the password.
#[derive(Clone)]
pub struct Url {
    pub address: Address,
    pub user: String,
    pub password: Option<String>,
    pub database: String,
    pub is_tls: bool,
}

impl Url {
    /// # Errors
    /// What is wrong. The error quotes nothing, because any part of a malformed URL may belong to the password.
    pub fn parse(text: &str) -> Result<Self, String> {
        let url = ::url::Url::parse(text).map_err(|_| EXPECTED)?;
        let is_postgres = matches!(url.scheme(), "postgres" | "postgresql");
        if !is_postgres || url.username().is_empty() || url.fragment().is_some() || url.path().contains('@') {
            return Err(EXPECTED.to_owned());
        }
        let address = Address::new(url.host_str().unwrap_or_default(), url.port().unwrap_or(DEFAULT_PORT));
        let mut is_tls = true;
        for (name, value) in url.query_pairs() {
            is_tls = match (&*name, &*value) {
                ("sslmode", "disable") => false,
                ("sslmode", "require" | "verify-full") => true,
                ("sslmode", _) => return Err("sslmode must be verify-full, require or disable".to_owned()),
                _ => return Err("the only supported parameter of a PostgreSQL URL is sslmode".to_owned()),
            };
        }
        let user = decode(url.username())?;
        let database = decode(url.path().trim_start_matches('/'))?;
        Ok(Self {
            address: address.ok_or("a PostgreSQL URL needs one host name or IP address, and a valid port")?,
            password: url.password().map(decode).transpose()?,
            database: if database.is_empty() { user.clone() } else { database },
            user,
            is_tls,
        })
    }
}

fn decode(part: &str) -> Result<String, String> {
    match percent_decode_str(part).decode_utf8() {
        Ok(text) if !text.contains('\0') => Ok(text.into_owned()),
        _ => Err(EXPECTED.to_owned()),
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let user = utf8_percent_encode(&self.user, RESERVED);
        let database = utf8_percent_encode(&self.database, RESERVED);
        let query = if self.is_tls { "" } else { "?sslmode=disable" };
        write!(f, "postgres://{user}@{}/{database}{query}", self.address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_displayed_without_its_password() {
        for (given, shown) in [
            ("postgresql://u:s%2F@h?sslmode=require", "postgres://u@h:5432/u"),
            ("postgres://u%40x:s%2f@[::1]:6/a b?sslmode=disable", "postgres://u%40x@[::1]:6/a%20b?sslmode=disable"),
        ] {
            let url = Url::parse(given).unwrap();
            assert_eq!(url.password.as_deref(), Some("s/"));
            assert_eq!(url.to_string(), shown);
            assert_eq!(Url::parse(shown).unwrap().to_string(), shown);
        }
    }

    #[test]
    fn what_would_be_ignored_is_refused() {
        for rest in ["h/d", "u@a,b/d", "u@%2Ftmp/d", "u@h?host=x", "u@h?sslmode=prefer", "u@h#x", "u%00@h", "u:a@b/c@h"]
        {
            assert!(Url::parse(&format!("postgres://{rest}")).is_err(), "{rest}");
        }
    }
}
