//! Asks the login server of a broker whether it admits a client.

use std::time::Duration;

use bytes::Bytes;
use rookery_cluster::metadata::LoginFrom;

use super::Waiting;
use crate::auth::{Denied, LoginRequest, ServerAnswer, question, read_answer};
use crate::outbound::{Method, Outbound, Request, Response};

/// How long a client may wait until the server is asked.
const TURN: Duration = Duration::from_secs(4);
/// Time limit for the answer. It does not include [`TURN`]: otherwise, when many clients reconnect at once, those that
/// waited would have no time left for their request.
const ANSWER: Duration = Duration::from_secs(5);
/// The longest time that [`ask`] takes.
pub const LONGEST_ASK: Duration = TURN.saturating_add(ANSWER);
/// Largest answer, bytes.
const MOST: usize = 16 << 10;
/// Longest time for which an answer is remembered.
const MAX_AGE: Duration = Duration::from_secs(24 * 3600);

/// Asks the server. Also returns for how long the answer may be used again. `broker` is the name that the server gets.
///
/// # Errors
/// Why there is no answer, for the log.
pub async fn ask(
    outbound: &Outbound,
    waiting: &Waiting,
    asked: &LoginRequest<'_>,
    broker: &str,
) -> Result<(ServerAnswer, Duration), String> {
    let LoginFrom::Url(url) = &asked.login.rules.from else { return Err("the broker has no login server".to_owned()) };
    let json = "application/json".to_owned();
    let request = Request {
        url: url.clone(),
        method: Method::POST,
        headers: vec![("content-type".to_owned(), json.clone()), ("accept".to_owned(), json)],
        body: Bytes::from(question(asked, broker).to_string()),
        timeout: ANSWER,
        most: MOST,
        holder: None,
    };
    let turn = tokio::time::timeout(TURN, waiting.turn()).await;
    let _turn = turn.map_err(|_| "too many clients wait for the login server".to_owned())?;
    let answer = outbound.send(request).await.map_err(|error| error.to_string())?;
    let decided = match answer.status {
        200 => read_answer(asked, &answer.body)?,
        401 | 403 => Err(Denied::LoginRefused),
        status => return Err(format!("the login server answered with status {status}")),
    };
    Ok((decided, max_age(&answer)))
}

/// How long an answer may be used again: `Cache-Control: max-age=SECONDS` (RFC 9111 §5.2.2.1).
fn max_age(answer: &Response) -> Duration {
    let control = answer.header("cache-control").unwrap_or_default().to_ascii_lowercase();
    let mut rules = control.split(',').map(str::trim);
    if rules.clone().any(|rule| rule == "no-store" || rule == "no-cache") {
        return Duration::ZERO;
    }
    let seconds = rules.find_map(|rule| rule.strip_prefix("max-age=")?.parse().ok());
    seconds.map_or(Duration::ZERO, Duration::from_secs).min(MAX_AGE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_answer_says_how_long_it_may_be_used() {
        let age = |control: &str| {
            let headers = vec![("cache-control".to_owned(), control.to_owned())];
            max_age(&Response { status: 200, headers, body: Bytes::new() }).as_secs()
        };
        assert_eq!([age("max-age=60"), age("private, Max-Age=5"), age(""), age("max-age=x")], [60, 5, 0, 0]);
        assert_eq!([age("no-store, max-age=60"), age("max-age=99999999")], [0, MAX_AGE.as_secs()]);
    }
}
