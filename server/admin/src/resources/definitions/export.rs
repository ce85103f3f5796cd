//! Collects the definitions of existing resources.

use prost::Message as _;
use rookery_broker::budgets::Hold;
use rookery_metadata::Scope;
use rookery_proto::admin::{Definition, ExportDefinitionsReply, ExportDefinitionsRequest};
use serde_json::Value;

use super::Model;
use super::actions::{DEFINITION_OVERHEAD, MAX_BYTES};
use super::resource::Place;
use crate::api::parse::{self, BrokerRef};
use crate::api::{ApiError, ApiErrorKind, ApiResult, Caller, broker_by_id};

pub struct Export<'a> {
    caller: &'a Caller,
    with_secrets: bool,
    bytes: usize,
    memory: Option<&'a mut Hold>,
    reply: ExportDefinitionsReply,
}

impl<'a> Export<'a> {
    pub fn run(
        caller: &'a Caller,
        r: &ExportDefinitionsRequest,
        memory: Option<&'a mut Hold>,
    ) -> ApiResult<ExportDefinitionsReply> {
        let mut export =
            Self { caller, with_secrets: r.secrets, bytes: 0, memory, reply: ExportDefinitionsReply::default() };
        let namespace = parse::Target::optional(&r.namespace).map(|it| caller.known_namespace(&it)).transpose()?;
        let broker = match r.broker.as_str() {
            "" => caller.grant.broker,
            name => Some(caller.broker(&BrokerRef::parse(&r.namespace, name)?)?.id),
        };
        if let Some(id) = broker {
            let (namespace, broker) = broker_by_id(&caller.state, id)?;
            let path = vec![namespace.name.to_string()];
            export.push(Definition { kind: "namespace".to_owned(), path, partial: true, ..Definition::default() })?;
            if let Some(hub) = caller.state.hub(id) {
                export.add("hub", vec![namespace.name.to_string(), hub.name.clone()])?;
            }
            export.add("broker", vec![namespace.name.to_string(), broker.name.to_string()])?;
        } else if let Some(namespace) = namespace {
            export.add("namespace", vec![namespace.name.to_string()])?;
        } else {
            export.add_children("", &[])?;
        }
        Ok(export.reply)
    }

    fn add_children(&mut self, kind: &'static str, path: &[String]) -> ApiResult<()> {
        let is_tenant = self.caller.scope != Scope::All || self.caller.grant.namespace.is_some();
        for model in Model::within(kind).filter(|it| !is_tenant || it.spec.kind != "account") {
            for child in model.paths(Place { caller: self.caller, path })? {
                self.add(model.spec.kind, child)?;
            }
        }
        Ok(())
    }

    /// Adds a resource and all that it contains, if the caller may see it.
    fn add(&mut self, kind: &'static str, path: Vec<String>) -> ApiResult<()> {
        let model = Model::of(kind).ok_or_else(|| ApiError::internal(format!("bug: there is no kind {kind}")))?;
        let at = Place { caller: self.caller, path: &path };
        let Some(mut settings) = model.read(at)? else { return Ok(()) };
        if let Some(warning) = model.resource.export(at, &mut settings)? {
            self.reply.warnings.push(format!("{kind} {}: {warning}", path.join("/")));
        }
        let mut settings = model.without_defaults(settings);
        let kept = Vec::from_iter(settings.keys().filter(|name| !self.with_secrets && model.is_secret(name)).cloned());
        settings.retain(|name, _| !kept.contains(name));
        let settings = Value::Object(settings).to_string();
        self.push(Definition { kind: kind.to_owned(), path: path.clone(), settings, kept, partial: false })?;
        self.add_children(kind, &path)
    }

    fn push(&mut self, definition: Definition) -> ApiResult<()> {
        self.bytes += definition.encoded_len();
        if self.bytes > MAX_BYTES {
            let why =
                format!("an export has at most {} MiB: export one namespace or broker at a time", MAX_BYTES >> 20);
            return Err(ApiError::new(ApiErrorKind::LimitReached, why));
        }
        self.reply.definitions.push(definition);
        if let Some(memory) = &mut self.memory {
            // The texts exist twice while the reply is encoded.
            let bytes = 2 * self.bytes + self.reply.definitions.len() * DEFINITION_OVERHEAD;
            let why = "the node has no memory for this export: export one broker at a time, or try again later";
            memory.resize(bytes).map_err(|_| ApiError::new(ApiErrorKind::LimitReached, why))?;
        }
        Ok(())
    }
}
