//! Carries out the requests of the REST API.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use hyper::body::Incoming;
use hyper::{Request, header};
use rookery_broker::core::{Admitted, HookMessage, Verdict};
use rookery_broker::mqtt::codec::{Publish, QoS, ReasonCode};
use rookery_broker::{Mail, Mailbox};
use rookery_edge::local::{BodyError, Published, Refused, read_body};
use rookery_webpubsub::data::{Data, MAX_MESSAGE_BYTES, metadata_of};
use rookery_webpubsub::names::{SERVER_MESSAGES, topic_of};
use rookery_webpubsub::profile::{Scope, Selection};
use rookery_webpubsub::rest::{self, Call, Problem};
use rookery_webpubsub::token::{client_path, issue};
use rookery_webpubsub::url::encoded;
use serde_json::json;

use super::Hubs;
use super::admit::Pass;
use super::orders::{Order, Report};
use super::properties::{self, HubProperties};
use super::records::Counter;
use super::serve::{Caller, Response, bearer, hub_name, last, refusal, response, text};

/// How long a body may take to arrive.
const BODY_DEADLINE: Duration = Duration::from_secs(30);
/// The publisher of the REST API's messages, as hooks and traces show it.
const PUBLISHER: &str = "$webpubsub/rest";

/// The answer for what a broker refuses.
pub(super) fn problem(refused: &Refused) -> Problem {
    let status = match refused.reason {
        ReasonCode::BAD_CREDENTIALS => 401,
        ReasonCode::NOT_AUTHORIZED => 403,
        ReasonCode::PACKET_TOO_LARGE => 413,
        ReasonCode::QUOTA_EXCEEDED | ReasonCode::MESSAGE_RATE_TOO_HIGH | ReasonCode::CONNECTION_RATE_EXCEEDED => 429,
        _ if refused.is_temporary() => 503,
        _ => 400,
    };
    Problem::new(status, refused)
}

impl Hubs {
    /// Answers a request whose path has `path` behind `/api/`.
    pub(super) async fn answer_call(
        self: &Arc<Self>,
        request: Request<Incoming>,
        by: &Caller,
        path: &str,
    ) -> Result<Response, Problem> {
        if path == "health" {
            return Ok(last(response(if self.serves() { 200 } else { 503 }, None)));
        }
        let (has_token, answer) = match self.admit_call(&request, by, path) {
            Ok((pass, path)) => (true, self.read_call(request, by, &pass, path).await),
            Err(problem) => (false, Err(problem)),
        };
        let outcome = match answer.as_ref().map_err(|problem| problem.status) {
            Ok(_) => "done",
            Err(401) => "token",
            Err(429 | 500..) => "unavailable",
            Err(_) => "invalid",
        };
        self.records.count(Counter::Requests, outcome);
        answer.or_else(|problem| if has_token { Ok(refusal(&problem)) } else { Err(problem) })
    }

    /// Checks the token. Also returns the path behind the hub's name.
    fn admit_call<'a>(
        &self,
        request: &Request<Incoming>,
        by: &Caller,
        path: &'a str,
    ) -> Result<(Pass, &'a str), Problem> {
        let path = path.strip_prefix("hubs/").ok_or_else(|| Problem::new(404, "the REST API is below /api/hubs/"))?;
        let (name, path) = path.split_once('/').unwrap_or((path, ""));
        let pass = self.verify(&hub_name(name)?, &by.host, request.uri().path(), bearer(request));
        Ok((pass.map_err(|barred| Problem::new(401, barred.why))?, path))
    }

    async fn read_call(
        self: &Arc<Self>,
        request: Request<Incoming>,
        by: &Caller,
        pass: &Pass,
        path: &str,
    ) -> Result<Response, Problem> {
        by.admitted(pass);
        let (head, body) = request.into_parts();
        let (head, mut memory) =
            (Request::from_parts(head, ()), self.parts.local.body_memory(pass.hub.broker, PUBLISHER));
        let body = read_body(Body::new(body), MAX_MESSAGE_BYTES, BODY_DEADLINE, Some(&mut memory))
            .await
            .map_err(body_problem)?;
        let headers = head.headers().iter().map(|(name, value)| (name.as_str(), value.to_str().unwrap_or("\0")));
        let (method, content_type) = (head.method().as_str(), text(&head, header::CONTENT_TYPE));
        let request =
            rest::Request { method, path, query: &by.query, content_type, metadata: metadata_of(headers), body };
        self.call(pass, by, request.call()?).await
    }

    async fn call(self: &Arc<Self>, pass: &Pass, by: &Caller, call: Call) -> Result<Response, Problem> {
        // The key may have been replaced while the body arrived, or while the hook was asked (P2).
        let check_key = || self.has_key_of(pass).then_some(()).ok_or_else(hub_gone);
        check_key()?;
        let order = async |order| {
            check_key()?;
            let report = self.execute_whole(pass.hub.broker, order).await;
            let unsure = |why| Problem::new(503, format!("{why}; the request may be carried out in part"));
            report.failure.as_ref().map(unsure).map_or(Ok(report), Err)
        };
        let found = |report: Report| if report.found { 200 } else { 404 };
        let no_connection = || Problem::new(404, "there is no such connection");
        let status = match call {
            Call::Send { to, data, ttl } => match self.send(pass, to, data, ttl).await? {
                Some(addressed) => order(addressed).await.map(|_| 202)?,
                None => 202,
            },
            Call::Close { which, reason } => order(Order::Close(which, reason)).await.map(|_| 204)?,
            Call::Exists(scope) => found(order(Order::List { scope, after: String::new(), most: 1 }).await?),
            Call::Join { which, groups } => {
                let needs_one = matches!(which.scope, Scope::Connection(_));
                let report = order(Order::Join(which, groups)).await?;
                (report.found || !needs_one).then_some(200).ok_or_else(no_connection)?
            }
            Call::Leave { which, groups, status } => order(Order::Leave(which, groups)).await.map(|_| status)?,
            Call::Permit { connection, permission, group, allow } => {
                let report = order(Order::Permit { connection, permission, group, allow }).await?;
                match allow {
                    Some(true) if !report.found => return Err(no_connection()),
                    Some(false) => 204,
                    _ => found(report),
                }
            }
            Call::List { group, after, most, top } => {
                // One more shows whether there is another page.
                let report = order(Order::List { scope: Scope::Group(group.clone()), after, most: most + 1 }).await?;
                let url = format!("{}://{}/api/hubs/{}", by.scheme, by.host, encoded(&pass.hub.name));
                let url = format!("{url}/groups/{}/connections", encoded(&group));
                return Ok(response(200, Some(page(report.connections, most, top, &url))));
            }
            Call::Token { identity, minutes, mqtt } => {
                let (_, key) = self.keys(&pass.hub).find(|(id, _)| Some(*id) == pass.key).ok_or_else(hub_gone)?;
                let audience = format!("{}://{}{}", by.scheme, by.host, client_path(&pass.hub.name, mqtt));
                let token = issue(&key, &audience, &identity, self.parts.clock.wall().seconds(), minutes);
                return Ok(response(200, Some(json!({ "token": token }).to_string())));
            }
        };
        Ok(response(status, None))
    }

    /// Publishes a message for a whole group. For any other selection, returns the order that delivers it.
    async fn send(&self, pass: &Pass, to: Selection, data: Data, ttl: Option<u32>) -> Result<Option<Order>, Problem> {
        let by = self.admitted(pass, PUBLISHER, |_| {}).ok_or_else(hub_gone)?;
        let (topic, user) = match &to.scope {
            Scope::Group(group) => (topic_of(group), None),
            Scope::User(user) => (SERVER_MESSAGES.into(), Some(user.as_str())),
            Scope::Hub | Scope::Connection(_) => (SERVER_MESSAGES.into(), None),
        };
        let qos = by.settings.qos().min(QoS::AtLeastOnce);
        let mut publish =
            properties::publish(&topic, data, ttl, HubProperties { to: user, ..HubProperties::default() }, qos);
        if matches!(to.scope, Scope::Group(_)) && to.filter.is_none() && to.excluded.is_empty() {
            return match self.parts.local.publish(&by, vec![publish]).await.map(|mut outcomes| outcomes.pop()) {
                Ok(Some(Published::Taken(_))) => Ok(None),
                Ok(Some(Published::Refused(why))) | Err((_, why)) => Err(problem(&why)),
                Ok(_) => Err(Problem::new(503, "another node does not respond; the message may be delivered")),
            };
        }
        let counted =
            self.parts.local.count_against_ceilings(by.broker, &by.client, by.settings.ceilings, publish.payload.len());
        counted.map_err(|why| problem(&why))?;
        if by.settings.hook.as_ref().is_some_and(|hook| hook.selects(&publish.topic)) {
            publish.payload = self.hooked(&by, &publish).await?;
        }
        Ok(Some(Order::Send(to, properties::addressed(publish, by.settings.max_packet)?)))
    }

    /// The payload that the broker's on-publish hook returns for a message that no worker publishes (P11).
    async fn hooked(&self, by: &Admitted, publish: &Publish) -> Result<Bytes, Problem> {
        let (answer, mut memory) = (Arc::new(Mailbox::default()), self.parts.local.body_memory(by.broker, PUBLISHER));
        memory.hold(publish.payload.len() + 1).await.map_err(|why| problem(&why))?;
        let message = HookMessage {
            token: 0,
            broker: by.broker,
            client: by.client.clone(),
            jti: None,
            topic: publish.topic.as_str().into(),
            payload: publish.payload.clone(),
            content_type: publish.properties.content_type.as_deref().map(Arc::from),
            is_text: false,
            received: self.parts.clock.wall(),
        };
        (self.parts.ask_hook)(answer.clone(), message);
        // The message keeps its memory until the hook has answered, also if the caller gives up.
        let verdict = self.parts.threads.spawn(async move {
            let (mut mail, _memory) = (Vec::new(), memory);
            answer.collect(&mut mail).await;
            if let Some(Mail::Hooked(mut verdicts)) = mail.pop() { verdicts.pop() } else { None }
        });
        match verdict.await.ok().flatten() {
            Some((_, Verdict::Publish(changed))) => Ok(changed.unwrap_or_else(|| publish.payload.clone())),
            Some((_, Verdict::Drop)) => Err(Problem::new(403, "the broker's hook has dropped the message")),
            _ => Err(Problem::new(503, "the broker's hook has failed; nobody got the message")),
        }
    }
}

fn hub_gone() -> Problem {
    Problem::new(401, "the hub or its access key is gone")
}

/// The first `most` connections, and the link to the next page. `top` is how many the caller still wants.
fn page(mut connections: Vec<(String, Option<String>)>, most: usize, top: Option<usize>, url: &str) -> String {
    connections.sort();
    connections.dedup_by(|a, b| a.0 == b.0);
    let has_more = connections.len() > most && top != Some(most);
    connections.truncate(most);
    let next = connections.last().filter(|_| has_more).map(|(last, _)| {
        let top = top.map(|top| format!("&top={}", top - most)).unwrap_or_default();
        format!("{url}?api-version=2024-12-01&maxpagesize={most}{top}&continuationToken={}", encoded(last))
    });
    let value: Vec<_> = connections.iter().map(|(id, user)| json!({"connectionId": id, "userId": user})).collect();
    json!({"value": value, "nextLink": next}).to_string()
}

fn body_problem(error: BodyError) -> Problem {
    match error {
        BodyError::Incomplete => Problem::new(400, "the body has ended too early"),
        BodyError::TooLarge(_) => Problem::new(413, "a body has at most 1 MiB"),
        BodyError::TooSlow(_) => Problem::new(408, "the body has not arrived in time"),
        BodyError::NoMemory(refused) => problem(&refused),
    }
}
