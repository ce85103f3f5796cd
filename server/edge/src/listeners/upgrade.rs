//! The server's answer to a WebSocket request (MQTT 5.0 §6, RFC 6455 §4.2). Does no I/O.

use std::sync::Arc;

use rookery_broker::pings::shows_support;
use tokio_tungstenite::tungstenite::Error;
use tokio_tungstenite::tungstenite::error::{CapacityError, ProtocolError};
use tokio_tungstenite::tungstenite::handshake::machine::TryParse;
use tokio_tungstenite::tungstenite::handshake::server::{Request, Response, create_response, write_response};
use tokio_tungstenite::tungstenite::http::HeaderValue;
use tokio_tungstenite::tungstenite::http::header::{HOST, HeaderMap, SEC_WEBSOCKET_PROTOCOL};

use super::Failure;

/// Largest request, bytes. Browsers with all their cookies send about 4 KB.
pub const MAX_REQUEST_BYTES: usize = 16 << 10;
/// The paths of the WebSocket. `/` is for clients that cannot set a path.
const PATHS: [&str; 2] = ["/", "/mqtt"];
/// What the paths of hubs begin with. Hubs also tell the clients of Socket.IO that it is not supported.
pub(super) const HUB_PATHS: &[&str] = &["/client", "/api/", "/socket.io"];
/// What the paths of ingests and of messages over HTTP begin with.
pub const HTTP_PATHS: &[&str] = &["/ingest", "/v1/", "/publish", "/subscribe", "/request"];
/// Longest HTTP method that hubs know, with the space behind it.
const METHOD_BYTES: usize = "OPTIONS ".len();
/// The subprotocol (MQTT-6.0.0-3), and its name in clients of MQTT 3.1.
const SUBPROTOCOLS: [&str; 2] = ["mqtt", "mqttv3.1"];
/// The end of a request's headers.
const END: &[u8] = b"\r\n\r\n";

/// A request that is being read.
#[derive(Debug)]
pub struct Upgrade {
    /// The TLS server name, if the client sent one.
    sni: Option<Arc<str>>,
    read: Vec<u8>,
}

/// The answer to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The HTTP response. If it is empty, send nothing.
    pub response: Vec<u8>,
    /// The host name that the client used (lower case, without a port), or why the request is refused. After a refusal,
    /// close the connection.
    pub verdict: Result<Option<Arc<str>>, Failure>,
    /// Whether the request shows that the client knows pings.
    pub knows_pings: bool,
}

impl Upgrade {
    /// A request of which nothing was read yet. `sni` is the TLS server name in lower case.
    pub fn new(sni: Option<Arc<str>>) -> Self {
        Self { sni, read: Vec::new() }
    }

    /// How many more bytes the request may have.
    pub fn room(&self) -> usize {
        MAX_REQUEST_BYTES.saturating_sub(self.read.len())
    }

    /// Takes the bytes that arrived, at most [`room`](Self::room). Returns an answer as soon as there is one.
    pub fn feed(&mut self, more: &[u8]) -> Option<Answer> {
        let unseen = self.read.len().saturating_sub(END.len() - 1);
        self.read.extend_from_slice(more);
        // An HTTP method begins with a capital letter. A client that speaks MQTT or TLS here is refused at once, not at
        // the deadline.
        if !self.read.first().is_none_or(u8::is_ascii_uppercase) {
            return Some(Answer { response: Vec::new(), verdict: Err(Failure::WebSocket), knows_pings: false });
        }
        match self.read[unseen..].windows(END.len()).position(|window| window == END) {
            // The client must wait for the answer. Bytes that follow the request already may be an attack on a proxy.
            Some(at) if unseen + at + END.len() < self.read.len() => Some(refusal(Refused::BAD_REQUEST)),
            Some(_) => Some(self.judge().unwrap_or_else(refusal)),
            None if self.room() == 0 => Some(refusal(Refused::TOO_LARGE)),
            None => None,
        }
    }

    /// Whether what was read shows that the request's path begins with one of `paths`.
    pub fn is_for(&self, paths: &[&str]) -> bool {
        has_path(&self.read, paths)
    }

    /// The bytes that were read.
    pub fn into_read(self) -> Vec<u8> {
        self.read
    }

    fn judge(&self) -> Result<Answer, Refused> {
        let (_, request) = Request::try_parse(&self.read)?.ok_or(Refused::BAD_REQUEST)?;
        if !PATHS.contains(&request.uri().path()) {
            return Err(Refused::PATH);
        }
        // The answer accepts no extension: permessage-deflate would need a window for each connection.
        let mut response: Response = create_response(&request)?;
        let chosen = SUBPROTOCOLS.into_iter().find(|it| offers(request.headers(), it)).ok_or(Refused::SUBPROTOCOL)?;
        let name = self.name(request.headers()).map_err(|_| Refused::HOST)?;
        response.headers_mut().insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(chosen));
        let mut bytes = Vec::new();
        write_response(&mut bytes, &response)?;
        let knows_pings = request.headers().keys().any(|name| shows_support(name.as_str()));
        Ok(Answer { response: bytes, verdict: Ok(name), knows_pings })
    }

    /// The host name that the client used.
    fn name(&self, headers: &HeaderMap) -> Result<Option<Arc<str>>, Failure> {
        match (self.sni.clone(), host(headers)?) {
            // If they differ, one would choose the certificate and the other the broker.
            (Some(sni), Some(host)) if sni != host => Err(Failure::Host),
            (Some(name), _) | (None, Some(name)) => Ok(Some(name)),
            (None, None) => Ok(None),
        }
    }
}

/// Whether the path of the request in `read` begins with one of `paths`.
pub(super) fn has_path(read: &[u8], paths: &[&str]) -> bool {
    let space = read.iter().take(METHOD_BYTES).position(|byte| *byte == b' ');
    space.is_some_and(|at| paths.iter().any(|path| read[at + 1..].starts_with(path.as_bytes())))
}

/// A refusal as an HTTP response.
#[derive(Clone, Copy)]
struct Refused {
    failure: Failure,
    /// Status code and text.
    status: &'static str,
    headers: &'static str,
    text: &'static str,
}

impl Refused {
    const BAD_REQUEST: Self = Self::new(Failure::WebSocket, "400 Bad Request", "not a websocket request\n");
    const METHOD: Self = Self {
        headers: "Allow: GET\r\n",
        ..Self::new(Failure::WebSocket, "405 Method Not Allowed", "a websocket begins with GET\n")
    };
    const UPGRADE: Self = Self {
        headers: "Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\n",
        ..Self::new(Failure::WebSocket, "426 Upgrade Required", "this is for websockets of version 13\n")
    };
    const TOO_LARGE: Self = Self::new(Failure::TooLarge, "431 Request Header Fields Too Large", "too large\n");
    const PATH: Self = Self::new(Failure::Path, "404 Not Found", "mqtt is at / and /mqtt\n");
    const SUBPROTOCOL: Self = Self::new(Failure::Subprotocol, "400 Bad Request", "the websocket subprotocol is mqtt\n");
    const HOST: Self = Self::new(Failure::Host, "400 Bad Request", "the host header is not the tls server name\n");

    const fn new(failure: Failure, status: &'static str, text: &'static str) -> Self {
        Self { failure, status, headers: "", text }
    }
}

impl From<Error> for Refused {
    fn from(error: Error) -> Self {
        match error {
            Error::Protocol(ProtocolError::WrongHttpMethod) => Self::METHOD,
            Error::Protocol(
                ProtocolError::WrongHttpVersion
                | ProtocolError::MissingConnectionUpgradeHeader
                | ProtocolError::MissingUpgradeWebSocketHeader
                | ProtocolError::MissingSecWebSocketVersionHeader,
            ) => Self::UPGRADE,
            Error::Capacity(CapacityError::TooManyHeaders) => Self::TOO_LARGE,
            _ => Self::BAD_REQUEST,
        }
    }
}

fn refusal(Refused { failure, status, headers, text }: Refused) -> Answer {
    let length = text.len();
    // Proxies must not store a refusal that depends on the request's headers (RFC 9111).
    let response = format!(
        "HTTP/1.1 {status}\r\n{headers}Content-Type: text/plain\r\nContent-Length: {length}\r\n\
         Cache-Control: no-store\r\nConnection: close\r\n\r\n{text}"
    );
    Answer { response: response.into_bytes(), verdict: Err(failure), knows_pings: false }
}

fn offers(headers: &HeaderMap, subprotocol: &str) -> bool {
    let lines = headers.get_all(SEC_WEBSOCKET_PROTOCOL).into_iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(',')).any(|offered| offered.trim() == subprotocol)
}

/// The name in the Host header without its port, in lower case; `None` without the header.
fn host(headers: &HeaderMap) -> Result<Option<Arc<str>>, Failure> {
    let mut lines = headers.get_all(HOST).into_iter();
    let Some(line) = lines.next() else { return Ok(None) };
    let authority = line.to_str().map_err(|_| Failure::Host)?.trim();
    if lines.next().is_some() {
        return Err(Failure::Host);
    }
    let name = match authority.strip_prefix('[') {
        Some(v6) => v6.split_once(']').ok_or(Failure::Host)?.0,
        None => authority.split_once(':').map_or(authority, |(name, _)| name),
    };
    // `example.com.` and `example.com` are the same name, and TLS omits the final dot.
    let name = name.strip_suffix('.').unwrap_or(name);
    if name.is_empty() { Err(Failure::Host) } else { Ok(Some(name.to_ascii_lowercase().into())) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "GET /mqtt HTTP/1.1\r\nHost: a.b.example:8083\r\nConnection: keep-alive, Upgrade\r\n\
                        Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
                        Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Protocol: x, mqtt\r\n\
                        Sec-WebSocket-Extensions: permessage-deflate; client_max_window_bits\r\n\r\n";

    fn answer(request: &str, sni: Option<&str>) -> Answer {
        Upgrade::new(sni.map(Into::into)).feed(request.as_bytes()).expect("an answer")
    }

    #[test]
    fn a_good_request_is_accepted_however_it_is_cut() {
        let whole = answer(GOOD, None);
        let text = String::from_utf8(whole.response.clone()).unwrap();
        assert_eq!(whole.verdict, Ok(Some("a.b.example".into())));
        assert!(text.starts_with("HTTP/1.1 101 "), "{text}");
        let text = text.to_ascii_lowercase();
        assert!(text.contains("sec-websocket-accept: s3pplmbitxaq9kygzzhzrbk+xoo=\r\n"), "{text}");
        assert!(text.contains("sec-websocket-protocol: mqtt\r\n") && text.ends_with("\r\n\r\n"), "{text}");
        assert!(!text.contains("extensions"), "{text}");
        for cut in 1..GOOD.len() {
            let mut upgrade = Upgrade::new(None);
            assert_eq!(upgrade.feed(&GOOD.as_bytes()[..cut]), None, "{cut}");
            assert_eq!(upgrade.feed(&GOOD.as_bytes()[cut..]).as_ref(), Some(&whole), "{cut}");
        }
        let mut upgrade = Upgrade::new(None);
        let answers: Vec<_> = GOOD.bytes().filter_map(|byte| upgrade.feed(&[byte])).collect();
        assert_eq!(answers, [whole]);
    }

    #[test]
    fn each_offence_has_its_status() {
        let large = format!("GET / HTTP/1.1\r\nCookie: {}", "x".repeat(MAX_REQUEST_BYTES));
        let many = GOOD.replace("Host", &format!("{}Host", "A: b\r\n".repeat(200)));
        let without = |line: &str| GOOD.replace(line, "");
        for (request, status, failure) in [
            (GOOD.replace("/mqtt", "/other"), "404", Failure::Path),
            (GOOD.replace("/mqtt", "/mqtt/"), "404", Failure::Path),
            (GOOD.replace("x, mqtt", "stomp"), "400", Failure::Subprotocol),
            (GOOD.replace("x, mqtt", "MQTT"), "400", Failure::Subprotocol),
            (without("Sec-WebSocket-Protocol: x, mqtt\r\n"), "400", Failure::Subprotocol),
            (GOOD.replace("a.b.example", ""), "400", Failure::Host),
            (GOOD.replace("GET", "POST"), "405", Failure::WebSocket),
            (GOOD.replace("HTTP/1.1", "HTTP/1.0"), "426", Failure::WebSocket),
            (GOOD.replace("Version: 13", "Version: 8"), "426", Failure::WebSocket),
            (without("Upgrade: websocket\r\n"), "426", Failure::WebSocket),
            (without("Connection: keep-alive, Upgrade\r\n"), "426", Failure::WebSocket),
            (without("Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n"), "400", Failure::WebSocket),
            ("GET / HTTP/1.1\r\nno colon\r\n\r\n".to_owned(), "400", Failure::WebSocket),
            (format!("{GOOD}more"), "400", Failure::WebSocket),
            (large[..MAX_REQUEST_BYTES].to_owned(), "431", Failure::TooLarge),
            (many, "431", Failure::TooLarge),
        ] {
            let answer = answer(&request, None);
            let text = String::from_utf8(answer.response).unwrap();
            assert_eq!(answer.verdict, Err(failure), "{request}");
            assert!(text.starts_with(&format!("HTTP/1.1 {status} ")), "{request}: {text}");
            let (head, body) = text.split_once("\r\n\r\n").unwrap();
            assert!(head.contains(&format!("Content-Length: {}", body.len())) && head.contains("Connection: close"));
        }
        for no_http in ["\x10\x0d\0\x04MQTT", "\x16\x03\x01", "get / HTTP/1.1"] {
            let expected = Answer { response: Vec::new(), verdict: Err(Failure::WebSocket), knows_pings: false };
            assert_eq!(answer(no_http, None), expected);
        }
    }

    #[test]
    fn a_client_of_mqtt_31_gets_its_own_subprotocol() {
        let text = String::from_utf8(answer(&GOOD.replace("x, mqtt", "mqttv3.1"), None).response).unwrap();
        assert!(text.starts_with("HTTP/1.1 101 ") && text.contains(": mqttv3.1\r\n"), "{text}");
    }

    #[test]
    fn host_headers_lose_port_case_and_final_dot() {
        let check = |value: &str| {
            let mut headers = HeaderMap::new();
            headers.append(HOST, value.parse().unwrap());
            host(&headers)
        };
        for (value, name) in [
            ("a.b.example", "a.b.example"),
            ("A.B.Example:8884", "a.b.example"),
            ("a.b.example.:443", "a.b.example"),
            ("127.0.0.1:8083", "127.0.0.1"),
            ("[::1]:8083", "::1"),
        ] {
            assert_eq!(check(value), Ok(Some(name.into())), "{value}");
        }
        assert_eq!(check("[::1"), Err(Failure::Host));
        assert_eq!(check(""), Err(Failure::Host));
        assert_eq!(host(&HeaderMap::new()), Ok(None));
    }

    #[test]
    fn the_tls_name_and_the_host_header_must_agree() {
        let request = |host: &str| GOOD.replace("Host: a.b.example:8083\r\n", host);
        let verdict = |host: &str, sni| answer(&request(host), sni).verdict;
        assert_eq!(verdict("Host: a:1\r\n", Some("a")), Ok(Some("a".into())));
        assert_eq!(verdict("Host: b:1\r\n", Some("a")), Err(Failure::Host));
        assert_eq!(verdict("Host: b:1\r\n", None), Ok(Some("b".into())));
        assert_eq!(verdict("", Some("a")), Ok(Some("a".into())));
        assert_eq!(verdict("", None), Ok(None));
    }
}
