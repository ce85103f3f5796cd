//! Sends the requests of the S3 client through the node, which checks the destination addresses.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::header::{CONTENT_LENGTH, HOST};
use http_body_util::BodyExt as _;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};

/// Most bytes of an answer that is neither an object nor a listing.
pub(super) const MAX_ANSWER_BYTES: usize = 64 << 10;

/// An extension of a request: its answer may have this many bytes.
#[derive(Clone, Copy)]
pub(super) struct LargeAnswer(pub usize);

/// Sends HTTP requests. One that makes no progress ends with an error.
pub trait Web: Send + Sync + 'static {
    /// The whole answer, whatever its status, or why there is none.
    fn send(&self, request: WebRequest) -> BoxFuture<'_, Result<WebAnswer, String>>;
}

/// A request.
pub struct WebRequest {
    pub method: http::Method,
    pub url: String,
    /// Without `host` and `content-length`.
    pub headers: Vec<(String, String)>,
    pub body: Bytes,
    /// Most bytes of the answer's body.
    pub most: usize,
}

/// An answer.
pub struct WebAnswer {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    pub body: Bytes,
}

#[derive(Clone)]
pub(super) struct Through(pub Arc<dyn Web>);

impl fmt::Debug for Through {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Through")
    }
}

impl HttpConnector for Through {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Through {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (parts, body) = request.into_parts();
        let headers = parts.headers.iter().filter(|(name, _)| ![HOST, CONTENT_LENGTH].contains(name));
        let headers = headers.map(|(name, value)| (name.to_string(), String::from_utf8_lossy(value.as_bytes()).into()));
        let (url, headers, body) = (parts.uri.to_string(), headers.collect(), body.collect().await?.to_bytes());
        let most = parts.extensions.get().map_or(0, |LargeAnswer(most)| *most).max(MAX_ANSWER_BYTES);
        let answer = self.0.send(WebRequest { method: parts.method, url, headers, body, most }).await;
        let answer = answer.map_err(|why| HttpError::new_boxed(HttpErrorKind::Interrupted, why.into()))?;
        let start = http::Response::builder().status(answer.status);
        let response = answer.headers.into_iter().fold(start, |response, (name, value)| response.header(name, value));
        response.body(answer.body.into()).map_err(|error| HttpError::new(HttpErrorKind::Decode, error))
    }
}
