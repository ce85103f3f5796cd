//! Turns the errors of the S3 client into sentences for the owner of an ingest. The client shows the status and the body
//! of an answer only in its text.

use object_store::Error;

/// Characters of an error that are kept. It may contain a whole page of the server.
const MAX_ERROR_CHARS: usize = 600;
const WRONG_REGION: &str = "the bucket may be in another region; check the region and the endpoint";

/// What went wrong, and what to do.
pub fn explain(error: Error) -> String {
    let text = error.to_string();
    let sentence = match (element(&text, "Code"), answer(&text)) {
        // The rest of the body may repeat the request, with its session token.
        (Some(code), _) => format!("{} ({code}: {})", advice(code), element(&text, "Message").unwrap_or_default()),
        (None, Some(answer)) if is_about_role(&text) => {
            format!("this node cannot get the credentials of a role: {answer}")
        }
        (None, Some(answer)) => format!("the store responded with {}", answer.trim_end_matches([':', ' '])),
        _ if text.contains("redirect without LOCATION") => WRONG_REGION.to_owned(),
        _ => match first_cause(&error) {
            cause if is_about_role(&text) => format!("this node has no access key, and no role either: {cause}"),
            cause if cause.contains("UnknownIssuer") || cause.contains("CaUsedAsEndEntity") => format!(
                "no CA that this node trusts has signed the store's certificate; add the CA to the setting outbound.ca \
                 or to AWS_CA_BUNDLE ({cause})"
            ),
            cause => cause,
        },
    };
    sentence.replace(char::is_control, " ").chars().take(MAX_ERROR_CHARS).collect()
}

fn advice(code: &str) -> &'static str {
    match code {
        "NoSuchBucket" => "the bucket does not exist; create it, or check its name and the endpoint",
        "InvalidAccessKeyId" => "the store does not know the access key",
        "SignatureDoesNotMatch" => "the secret of the access key is wrong",
        "AccessDenied" => "the credentials lack a permission for this bucket and prefix",
        "ExpiredToken" | "InvalidToken" => "the session token is wrong or has expired",
        "RequestTimeTooSkewed" => "the clocks of this node and of the store differ too much",
        "AuthorizationHeaderMalformed" | "InvalidRegion" => WRONG_REGION,
        "SecondLevelDomainForbidden" | "InvalidPathAccess" => {
            "the store wants the bucket in the host name; write the endpoint as https://{bucket}.HOST"
        }
        _ => "the store refused a request",
    }
}

/// Whether the store refuses uploads without a checksum, as it does for a bucket with Object Lock.
pub fn wants_checksum(error: &Error) -> bool {
    let text = error.to_string();
    let refusal = answer(&text).filter(|it| it.starts_with("400")).unwrap_or_default().to_ascii_lowercase();
    refusal.contains("content-md5") || refusal.contains("checksum")
}

/// Whether the server has no such request.
pub fn is_not_implemented(error: &Error) -> bool {
    answer(&error.to_string()).is_some_and(|it| it.starts_with("405") || it.starts_with("501"))
}

/// Whether the request went to the instance's metadata.
fn is_about_role(text: &str) -> bool {
    text.contains("/latest/api/token ") || text.contains("/latest/meta-data/iam/")
}

/// The status and the body.
fn answer(text: &str) -> Option<&str> {
    text.split_once("non-2xx status code: ").map(|(_, answer)| answer)
}

fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    Some(xml.split_once(&format!("<{name}>"))?.1.split_once('<')?.0)
}

fn first_cause(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| error.to_string(), first_cause)
}
