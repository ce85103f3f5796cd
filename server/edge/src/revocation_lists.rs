//! Brings certificate revocation lists into the metadata, so that all nodes have the same ones, and keep them while their
//! server is silent.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rookery_base::blocking::run_blocking;
use rookery_base::consensus::SharedConsensus;
use rookery_base::ids::BrokerId;
use rookery_base::text::tidy_pem;
use rookery_metadata::{
    AccessChange, CommandBody, ListHead, MAX_LISTED_CERTIFICATES, MAX_REVOCATION_LISTS, Metadata, RevocationList, State,
};
use rookery_net::pki::{Crl, read_crls};

use crate::logins::refresh_regularly;
use crate::outbound::{Method, Outbound, Request};

/// How long the server may take.
const ANSWER: Duration = Duration::from_secs(8);
/// Largest answer, bytes.
const MOST: usize = 8 << 20;

/// The certificates of the broker's authority, PEM.
pub fn authority_of(state: &State, broker: BrokerId) -> Result<&str, String> {
    let authority = state.client_auth(broker).and_then(|it| it.authority.as_ref());
    authority.map(|it| it.certificates.as_str()).ok_or_else(|| "the broker has no CA: set --client-ca first".to_owned())
}

/// The latest edition of each list in `bytes`, which came from `url` unless that is empty.
pub fn read_lists(bytes: &[u8], url: &str, authority: &str) -> Result<Vec<RevocationList>, String> {
    let pem = std::str::from_utf8(bytes).map(tidy_pem);
    let bytes = pem.as_ref().map_or(bytes, String::as_bytes);
    let mut all = read_crls(bytes, authority, MAX_REVOCATION_LISTS).map_err(|why| why.to_string())?;
    // Of two editions from the same second, the later one in the file wins.
    all.reverse();
    all.sort_by_key(|it| (it.series, Reverse(it.issued)));
    all.dedup_by_key(|it| it.series);
    let list = |Crl { issuer, series, issued, next_update, is_verified, revoked }| {
        if !is_verified && !url.is_empty() && !url.starts_with("https://") {
            return Err(format!(
                "the signature of {issuer} cannot be checked: add its certificate to --client-ca, or use https"
            ));
        }
        let head = ListHead { url: url.to_owned(), series, issuer, issued, next_update, is_verified };
        Ok(RevocationList { head, revoked: revoked.into() })
    };
    all.into_iter().map(list).collect()
}

/// The lists at `url`.
pub async fn fetch_lists(
    outbound: &Outbound,
    state: &State,
    broker: BrokerId,
    url: &str,
) -> Result<Vec<RevocationList>, String> {
    let (authority, holder) = (authority_of(state, broker)?, Some(state.holder(broker)));
    let (method, headers, body) = (Method::GET, Vec::new(), Bytes::new());
    let request = Request { url: url.to_owned(), method, headers, body, timeout: ANSWER, most: MOST, holder };
    let answer = outbound.send(request).await.map_err(|error| error.to_string())?;
    if answer.status != 200 {
        return Err(format!("the server responded with status {}", answer.status));
    }
    run_blocking(|| read_lists(&answer.body, url, authority))
}

/// The commands that store `lists`. They are refused here if the broker has no room for all of them.
pub fn changes(
    state: &State,
    broker: BrokerId,
    lists: &[RevocationList],
    is_refresh: bool,
) -> Result<Vec<CommandBody>, String> {
    let stored = state.revocation_lists(broker);
    let after = stored.iter().filter(|old| !lists.iter().any(|new| new.head.is_same_list(&old.head))).chain(lists);
    if after.clone().count() > MAX_REVOCATION_LISTS
        || after.map(|it| it.revoked.len()).sum::<usize>() > MAX_LISTED_CERTIFICATES
    {
        return Err(format!(
            "a broker has at most {MAX_REVOCATION_LISTS} revocation lists with {MAX_LISTED_CERTIFICATES} certificates"
        ));
    }
    let parts = lists.iter().flat_map(|new| new.parts(stored.iter().find(|old| old.head.is_same_list(&new.head))));
    let commands = parts.map(|mut part| {
        part.is_refresh = is_refresh;
        CommandBody::Access(broker, AccessChange::List(part).into())
    });
    Ok(run_blocking(|| commands.collect()))
}

/// Fetches all lists again from time to time. Runs until it is dropped.
pub async fn keep_lists_fresh(outbound: &Arc<Outbound>, metadata: &Metadata, consensus: SharedConsensus) {
    let has_url = |state: &State, broker| !urls(state, broker).is_empty();
    refresh_regularly(metadata, consensus, has_url, |broker| refresh(outbound.clone(), metadata.clone(), broker)).await;
}

fn urls(state: &State, broker: BrokerId) -> BTreeSet<String> {
    state.revocation_lists(broker).iter().map(|it| it.head.url.clone()).filter(|url| !url.is_empty()).collect()
}

pub async fn refresh(outbound: Arc<Outbound>, metadata: Metadata, broker: BrokerId) {
    for url in urls(&metadata.view(), broker) {
        if let Err(why) = refresh_url(&outbound, &metadata, broker, &url).await {
            tracing::warn!(%broker, %why, "cannot refresh a broker's revocation list; the last one stays");
        }
    }
}

async fn refresh_url(outbound: &Outbound, metadata: &Metadata, broker: BrokerId, url: &str) -> Result<(), String> {
    let lists = fetch_lists(outbound, &metadata.view(), broker, url).await?;
    for command in changes(&metadata.view(), broker, &lists, true)? {
        let (_, outcome) = metadata.propose(command).await.map_err(|why| why.to_string())?;
        outcome.into_result().map_err(|why| why.to_string())?;
    }
    Ok(())
}
