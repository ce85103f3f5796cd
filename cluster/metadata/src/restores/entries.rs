//! Adds the records of a backup to a broker that is being restored. Unlike a new cluster, a running one has other
//! tenants, so their shares and the ceilings apply.

use std::sync::Arc;

use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, CellId};
use rookery_base::limits::MAX_REVOCATIONS;

use super::RunningRestore;
use crate::apply::Cx;
use crate::brokers;
use crate::brokers::rules::{self, RulesEntry};
use crate::{
    BrokerTrust, Entry, Hub, IngestEntry, Link, LoginRules, Refused, RefusedKind, Remote, State, access, former_names,
    hubs, ingests, links, pushes, queues, stored, trust,
};

pub(super) fn add(
    state: &mut State,
    cx: Cx,
    id: BrokerId,
    restore: RunningRestore,
    mut entry: Entry,
) -> Result<(), Refused> {
    let owner = match entry {
        Entry::Ingest(IngestEntry::View(ingest, _)) => state.ingest(ingest).map(|it| it.broker),
        _ => entry.broker_mut().copied(),
    };
    let foreign = || Refused::invalid("the backup has a record that does not belong to this broker");
    if owner != Some(id) {
        return Err(foreign());
    }
    match &entry {
        Entry::Access(..) if restore.knows_later_access => {}
        Entry::Revoked { jtis, .. } => add_revoked(state, id, jtis)?,
        Entry::Access(_, change) => unless_repeated(access::change(state, cx, id, change).map(drop))?,
        Entry::Trust(saved) => add_trust(state, cx, saved),
        Entry::FormerNames(names) => former_names::restore(state, names),
        Entry::Rules(RulesEntry::Login(_, saved)) if restore.knows_later_access => add_login_headers(state, id, saved),
        Entry::Rules(saved) => rules::restore(state, cx, saved),
        Entry::Stored { grant, credentials } => {
            let valid = Vec::from_iter(credentials.iter().filter(|it| !restore.was_removed(state, &it.hash)).cloned());
            stored::issue(state, grant, &valid)?;
        }
        Entry::Hub(hub) if state.hub(id).is_none() => {
            if state.cell_of(id) != CellId::CLUSTER {
                return Err(Refused::invalid("a hub can have a home only with --survive region"));
            }
            hubs::check_name(state, brokers::existing(state, id)?.namespace, &hub.name)?;
            let anonymous = hub.anonymous && restore.allows_anonymous_hub(state);
            hubs::restore(state, &Hub { anonymous, ..hub.clone() });
        }
        Entry::Hub(_) => {}
        Entry::Push(push) => unless_repeated(pushes::restore_checked(state, push))?,
        Entry::Queue(queue) => unless_repeated(queues::restore_checked(state, cx, queue))?,
        Entry::Link(link) => {
            // It keeps the old ID until the end. Discarding this attempt would delete its queue at the other broker.
            remote_of(state, link, restore)?;
            unless_repeated(links::restore_checked(state, link))?;
        }
        Entry::Ingest(saved) => {
            if let IngestEntry::Record(ingest) = saved {
                unless_repeated(ingests::check_new(state, ingest))?;
            }
            ingests::restore(state, saved);
        }
        _ => return Err(foreign()),
    }
    Ok(())
}

fn unless_repeated(result: Result<(), Refused>) -> Result<(), Refused> {
    result.or_else(|refused| if refused.kind == RefusedKind::AlreadyExists { Ok(()) } else { Err(refused) })
}

fn add_revoked(state: &mut State, id: BrokerId, jtis: &[(Arc<str>, UnixMillis)]) -> Result<(), Refused> {
    let revoked = state.revocations.entry(id).or_default();
    revoked.extend(jtis.iter().cloned());
    if revoked.len() > MAX_REVOCATIONS {
        return Err(Refused::limit(format!(
            "the backup and this cluster together have more than {MAX_REVOCATIONS} revocations of this broker; \
             --undo-revocations restores only those of the backup"
        )));
    }
    Ok(())
}

/// The cluster remembers a login server without its secret headers. Only the same server may get those of the backup.
fn add_login_headers(state: &mut State, id: BrokerId, saved: &LoginRules) {
    if state.lacks_login_headers(id)
        && let Some(login) = brokers::in_place(state, id).and_then(|broker| broker.settings.login.as_mut())
        && login.rules.from == saved.from
    {
        Arc::make_mut(login).rules.headers.clone_from(&saved.headers);
    }
}

/// The cluster remembers the CA of a deleted broker without its private key.
fn add_trust(state: &mut State, cx: Cx, saved: &BrokerTrust) {
    trust::restore(state, cx, saved);
    let auth = brokers::in_place(state, saved.broker).and_then(|broker| broker.settings.client_auth.as_mut());
    if let Some(own) = auth.and_then(|auth| Arc::make_mut(auth).authority.as_mut())
        && let Some(saved) = saved.clients.as_ref().and_then(|clients| clients.authority.as_ref())
        && own.certificates == saved.certificates
    {
        own.sealed_key = saved.sealed_key.clone();
    }
}

/// The other broker of a link may have been restored too, and have a new ID.
pub(super) fn remote_of(state: &State, link: &Link, restore: RunningRestore) -> Result<Remote, Refused> {
    let Remote::Broker(id) = link.remote else { return Ok(link.remote.clone()) };
    let found = state.broker(id).or_else(|| state.brokers().find(|it| it.was_restored_from(id)));
    // An unfinished restore may be replaced. It connects this link when it finishes.
    let Some(other) = found.filter(|it| it.id == id || !state.is_restoring(it.id)) else {
        return Ok(Remote::Broker(id));
    };
    if other.id == link.broker {
        return Err(Refused::invalid(format!("the bridge {} leads to its own broker", link.name)));
    }
    if !restore.is_trusted && other.namespace != brokers::existing(state, link.broker)?.namespace {
        return Err(Refused::precondition(format!(
            "the bridge {} leads to a broker of another namespace; if that is intended, add --trust",
            link.name
        )));
    }
    Ok(Remote::Broker(other.id))
}
