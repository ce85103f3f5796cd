//! The context that keeps the session of `rookery login`.

use std::path::PathBuf;

use tonic::transport::Uri;

use super::{Context, Contexts, New, VARIABLE, add, check, contexts_file, existing, whole};
use crate::cli::Failure;
use crate::cli::connect::variable;

/// A context, which may not be stored yet.
pub(in crate::cli) struct SessionContext {
    pub name: String,
    pub context: Context,
}

impl SessionContext {
    /// Finds a context by name or endpoint. The default is the current context. An unknown endpoint gets a new context.
    pub fn find(name: Option<String>, endpoint: Option<String>, ca: Option<PathBuf>) -> Result<Self, Failure> {
        let file = contexts_file()?;
        let mut contexts = Contexts::load(&file)?;
        let (name, endpoint, ca) = match (name, endpoint) {
            (None, None) => match variable("ROOKERY_ENDPOINT") {
                None => (variable(VARIABLE).or(contexts.current.clone()), None, ca),
                endpoint => (variable(VARIABLE), endpoint, ca.or_else(|| variable("ROOKERY_CA").map(PathBuf::from))),
            },
            (name, endpoint) => (name, endpoint, ca),
        };
        let name = match endpoint {
            Some(url) => with_endpoint(&mut contexts, name, url.trim().to_owned())?,
            None => name.ok_or_else(|| Failure::usage("no cluster is given").hint("name one with --endpoint URL"))?,
        };
        let mut context = existing(&contexts, &name, &file)?.1.clone();
        context.ca = whole(ca)?.or(context.ca);
        Ok(Self { name, context })
    }

    /// Stores the context with this session, or without one. Returns whether it is the current context.
    pub fn store(&self, session: Option<String>) -> Result<bool, Failure> {
        // The file is read again, because a sign-in may take minutes.
        let file = contexts_file()?;
        let mut contexts = Contexts::load(&file)?;
        if contexts.context.insert(self.name.clone(), Context { session, ..self.context.clone() }).is_none() {
            contexts.current.get_or_insert_with(|| self.name.clone());
        }
        contexts.save(&file)?;
        Ok(contexts.current.as_ref() == Some(&self.name))
    }
}

/// The name of a context that has the endpoint `url`. Adds one if necessary, by default named after the host.
fn with_endpoint(contexts: &mut Contexts, name: Option<String>, url: String) -> Result<String, Failure> {
    check(&url)?;
    let fits = |known: &&String| {
        contexts.context[*known].endpoints.contains(&url) && name.as_ref().is_none_or(|name| name == *known)
    };
    if let Some(known) = contexts.current.iter().chain(contexts.context.keys()).find(fits) {
        return Ok(known.clone());
    }
    let uri: Uri = url.parse().map_err(Failure::usage)?;
    let name = name.unwrap_or_else(|| uri.host().unwrap_or_default().replace(['[', ']', ':'], "_"));
    if contexts.context.contains_key(&name) {
        return Err(Failure::usage(format!("context {name} has other endpoints")).hint("name a new one with --context"));
    }
    add(contexts, New { name: name.clone(), endpoint: vec![url], ..New::default() })?;
    Ok(name)
}
