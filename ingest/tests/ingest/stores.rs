//! The requests that a bucket gets. The store is a function: nothing here opens a connection.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rookery_ingest::render::Object;
use rookery_ingest::store::{Credentials, Folder, S3, Store, Web, WebAnswer, WebRequest, endpoint};
use rookery_metadata::{Bucket, BucketAccess};

const STORE: &str = "http://store.test";
const KEY: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret")];
const ROLE: (&str, &str) = ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://role.test/");
/// Needs two parts.
const LARGE: usize = (8 << 20) + 1;
/// Instead of a status: the request never ends.
const HANGS: u16 = 0;

/// The status and the body, or `None` for success.
type Rule = fn(&WebRequest) -> Option<(u16, &'static str)>;

struct Server {
    rule: Mutex<Rule>,
    got: Mutex<Vec<WebRequest>>,
    hangs: tokio::sync::Notify,
    folder: tempfile::TempDir,
}

impl Web for Server {
    fn send(&self, request: WebRequest) -> BoxFuture<'_, Result<WebAnswer, String>> {
        let success = format!("<R><UploadId>{}</UploadId><ETag>1</ETag></R>", self.got.lock().len());
        let (status, body) = self.rule.lock()(&request).map_or((200, success), |(status, body)| (status, body.into()));
        self.got.lock().push(request);
        if status == HANGS {
            self.hangs.notify_one();
            return Box::pin(std::future::pending());
        }
        let headers = vec![("etag".into(), "1".into()), ("content-length".into(), body.len().to_string())];
        Box::pin(async move { Ok(WebAnswer { status, headers, body: body.into() }) })
    }
}

impl Server {
    fn new(rule: Rule) -> Arc<Self> {
        let (got, hangs) = Default::default();
        Arc::new(Self { rule: Mutex::new(rule), got, hangs, folder: tempfile::tempdir().expect("a folder") })
    }

    fn file(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    fn open(self: &Arc<Self>, endpoint: Option<&str>, variables: &[(&str, &str)]) -> Result<S3, String> {
        let profiles = self.file("profiles");
        let usual = [
            ("AWS_EC2_METADATA_DISABLED", "True\n"),
            ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://instance.test/"),
            ("AWS_ENDPOINT_URL", STORE),
            ("AWS_CONFIG_FILE", &profiles),
            ("AWS_SHARED_CREDENTIALS_FILE", &profiles),
        ];
        let last_values: BTreeMap<_, _> = usual.iter().chain(variables).copied().collect();
        let (variables, endpoint) = (&last_values.into_iter().collect(), endpoint.map(str::to_owned));
        let access = BucketAccess::Node { profile: None };
        let bucket = Bucket { name: "lake".into(), prefix: String::new(), endpoint, region: None, access };
        S3::open(&bucket, &Credentials::Node { profile: None, variables }, self.clone(), self.file("notes").into())
    }

    fn bucket(self: &Arc<Self>) -> S3 {
        self.open(None, &KEY).expect("opens")
    }

    fn requests(&self) -> Vec<String> {
        self.got.lock().iter().map(|it| format!("{} {}", it.method, it.url.trim_start_matches(STORE))).collect()
    }
}

fn header<'a>(request: &'a WebRequest, name: &str) -> &'a str {
    request.headers.iter().find(|(known, _)| known == name).map_or("", |(_, value)| value)
}

fn object(bytes: usize) -> Object {
    Object { key: "k".into(), content_type: "text/plain", metadata: Vec::new(), bytes: vec![0; bytes].into() }
}

#[tokio::test]
async fn variables_are_trimmed_and_checked() {
    let server = Server::new(|_| None);
    let untidy = [("AWS_ACCESS_KEY_ID", "\u{feff}id\r\n"), KEY[1], ("AWS_REGION", " eu\n"), ("AWS_PROFILE", "")];
    server.open(None, &untidy).expect("opens").put(object(1)).await.expect("is stored");
    let signed = header(&server.got.lock()[0], "authorization").to_owned();
    assert!(signed.contains("Credential=id/") && signed.contains("/eu/s3/"), "{signed}");
    let bad = [
        ("AWS_ENDPOINT_URL", "store.test:9000"),
        ("AWS_ENDPOINT_URL_S3", "http://store.test:port"),
        ("AWS_DEFAULT_REGION", "\"eu\""),
        ("AWS_ACCESS_KEY_ID", "a\nb"),
        ("AWS_SESSION_TOKEN", "ä"),
        ("AWS_SECRET_ACCESS_KEY", "\n"),
    ];
    for variable in bad {
        let error = server.open(None, &[KEY[0], KEY[1], variable]).err().expect(variable.0);
        assert!(error.contains(variable.0), "{error}");
    }
    assert!(server.open(Some(STORE), &[KEY[0], KEY[1], bad[0]]).is_ok(), "the ingest has its own endpoint");
    std::fs::write(server.file("profiles"), "[default]\nregion = eu west").expect("is written");
    assert!(server.open(None, &KEY).is_err_and(|error| error.contains("region of the profile")));
}

#[tokio::test]
async fn a_container_gets_its_credentials_with_or_without_a_token() {
    const OLD: &str = r#"{"AccessKeyId":"a","SecretAccessKey":"s","Token":"old","Expiration":"2020-01-01T00:00:00Z"}"#;
    const NEW: &str = r#"{"AccessKeyId":"a","SecretAccessKey":"s","Token":"new","Expiration":"2999-01-01T00:00:00Z"}"#;
    for (count, token) in [(1, ""), (2, "Bearer variable"), (3, "file")] {
        let server = Server::new(|it| (it.url == ROLE.1).then_some((200, OLD)));
        let file = server.file("token");
        std::fs::write(&file, "file\n").expect("is written");
        let variables = [
            ROLE,
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "Bearer variable"),
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", &file),
        ];
        let bucket = server.open(None, &variables[..count]).expect("opens");
        for _ in 0..3 {
            bucket.put(object(1)).await.expect("is stored");
            *server.rule.lock() = |it| (it.url == ROLE.1).then_some((200, NEW));
        }
        let got = server.got.lock();
        let sent =
            got.iter().map(|it| header(it, if it.url == ROLE.1 { "authorization" } else { "x-amz-security-token" }));
        assert_eq!(Vec::from_iter(sent), [token, "old", token, "new", "new"]);
    }
}

#[tokio::test]
async fn the_metadata_of_the_instance_is_asked_only_if_it_is_switched_on() {
    let server = Server::new(|_| Some((404, "")));
    let half_a_role = server.open(None, &[("AWS_WEB_IDENTITY_TOKEN_FILE", "token")]);
    assert!(half_a_role.is_err_and(|error| error.contains("no credentials")));
    for (variable, cause) in [(ROLE, "of its container"), (("AWS_EC2_METADATA_DISABLED", ""), "of a role")] {
        let error = server.open(None, &[variable]).expect("opens").put(object(1)).await.expect_err("fails");
        assert!(error.contains(cause), "{error}");
    }
    assert_eq!(server.requests(), ["GET http://role.test/", "PUT http://instance.test/latest/api/token"]);
}

#[tokio::test]
async fn the_bucket_is_in_the_path_unless_the_endpoint_says_otherwise() {
    for (endpoint, request) in [
        ("http://{bucket}.store.test", "PUT http://lake.store.test/k"),
        // Ingests of 0.1.0 have such endpoints.
        ("http://lake.store.test", "PUT http://lake.store.test/lake/k"),
        ("http://store.test/lake", "PUT /lake/lake/k"),
    ] {
        let server = Server::new(|_| None);
        server.open(Some(endpoint), &KEY).expect("opens").put(object(1)).await.expect("is stored");
        assert_eq!(server.requests(), [request]);
    }
    for (given, bucket, understood) in [
        ("http://store.test/s3/lake", "lake", Some("http://store.test/s3")),
        ("https://a.b.fra1.digitaloceanspaces.com", "a.b", Some("https://{bucket}.fra1.digitaloceanspaces.com")),
        ("http://store.test/datalake", "lake", None),
        ("http://minio", "minio", None),
        ("http://minio.storage.svc", "minio", None),
        ("https://storage.googleapis.com", "storage", None),
    ] {
        assert_eq!(endpoint::of_store(given, bucket), understood.unwrap_or(given));
    }
}

#[tokio::test]
async fn a_store_gets_checksums_once_it_has_asked_for_one() {
    fn lacks_checksum(request: &WebRequest) -> bool {
        request.method == "PUT" && header(request, "x-amz-checksum-sha256").is_empty()
    }
    const LOCKED: &str = "<Code>InvalidRequest</Code><Message>Content-MD5 OR x-amz-checksum- HTTP header is required<";
    for bytes in [1, LARGE] {
        let server = Server::new(|it| lacks_checksum(it).then_some((400, LOCKED)));
        let bucket = server.bucket();
        bucket.put(object(bytes)).await.expect("is stored");
        bucket.put(object(1)).await.expect("is stored");
        assert_eq!(server.got.lock().iter().filter(|it| lacks_checksum(it)).count(), 1);
    }
}

#[tokio::test]
async fn the_next_try_aborts_an_upload_that_a_crash_or_an_outage_has_left() {
    let crash: Rule = |it| (it.method == "PUT").then_some((HANGS, ""));
    let outage: Rule = |it| (it.method != "POST").then_some((503, ""));
    for rule in [crash, outage] {
        let server = Server::new(rule);
        let bucket = server.bucket();
        tokio::select! {
            stored = bucket.put(object(LARGE)) => assert!(stored.is_err()),
            () = server.hangs.notified() => {}
        }
        *server.rule.lock() = |_| None;
        let before = server.requests().len();
        server.bucket().put(object(LARGE)).await.expect("is stored");
        let aborts = server.requests().into_iter().skip(before).filter(|it| it.starts_with("DELETE"));
        assert_eq!(Vec::from_iter(aborts), ["DELETE /lake/k?uploadId=0"]);
        assert_eq!(std::fs::read_dir(server.file("notes")).expect("is there").count(), 0);
    }
}

#[tokio::test]
async fn a_trial_leaves_nothing() {
    let server = Server::new(|_| None);
    server.bucket().try_put("k".into()).await.expect("works");
    assert_eq!(server.requests(), ["POST /lake/k?uploads=", "DELETE /lake/k?uploadId=0"]);

    let server = Server::new(|it| (it.method == "POST").then_some((405, "")));
    server.bucket().try_put("k".into()).await.expect("works");
    assert_eq!(server.requests()[1..], ["PUT /lake/k", "DELETE /lake/k"]);

    Folder(server.file("new").into()).try_put("a/k".into()).await.expect("works");
    assert_eq!(server.folder.path().read_dir().expect("is there").count(), 0);
}

#[tokio::test]
async fn errors_are_plain_and_do_not_repeat_the_request() {
    let rules: [(Rule, &str); 3] = [
        (
            |_| Some((403, "<Code>SignatureDoesNotMatch</Code><Message>No.</Message><CanonicalRequest>token")),
            "the secret of the access key is wrong (SignatureDoesNotMatch: No.)",
        ),
        (|_| Some((301, "")), "the bucket may be in another region; check the region and the endpoint"),
        (|_| Some((405, "")), "the store responded with 405 Method Not Allowed"),
    ];
    for (rule, error) in rules {
        assert_eq!(Server::new(rule).bucket().try_put("k".into()).await, Err(error.to_owned()));
    }
}

#[tokio::test]
async fn a_folder_and_a_bucket_are_read_and_listed_alike() {
    let server = Server::new(|it| match it.url.rsplit('/').next() {
        Some("k") => Some((200, "abc")),
        Some("missing") => Some((404, "")),
        _ if it.url.contains("continuation-token") => Some((
            200,
            "<R><CommonPrefixes><Prefix>in/a/</Prefix></CommonPrefixes><CommonPrefixes><Prefix>in/b/</Prefix>\
             </CommonPrefixes></R>",
        )),
        _ => Some((200, "<R><NextContinuationToken>1</NextContinuationToken></R>")),
    });
    let folder = Folder(server.file("lake").into());
    for key in ["in/a/k", "in/b/k", "in/.k.partial"] {
        folder.put(Object { key: key.into(), bytes: "abc".into(), ..object(0) }).await.expect("is stored");
    }
    for store in [&folder as &dyn Store, &server.bucket()] {
        assert_eq!(store.get("in/a/k".into(), 3).await, Ok(Some("abc".into())));
        assert!(store.get("in/a/k".into(), 2).await.is_err());
        assert_eq!(store.get("missing".into(), 80 << 20).await, Ok(None));
        assert_eq!(store.list("in".into(), String::new()).await.expect("lists").names, ["a", "b"]);
        assert_eq!(store.list("in".into(), "a".into()).await.expect("lists").names, ["b"]);
    }
    assert_eq!(server.got.lock()[2].most, 80 << 20);
    (0..1000).for_each(|number| std::fs::write(server.file(&format!("lake/{number}")), "").expect("is written"));
    let first = folder.list(String::new(), String::new()).await.expect("lists");
    assert!(first.has_more && first.names.len() == 1000 && first.names[999] == "999");
}
