//! Actions on the backup of one broker.

use rookery_base::ids::{AccountId, BrokerId, NamespaceId};
use rookery_base::limits::MAX_SHARD_COMMAND_BYTES;
use rookery_cluster::backup::{About, BackupError, Item, Packer, Reader};
use rookery_edge::auth::{Resealer, Sealer, generate_key, new_access_key, signing_key, thumbprint};
use rookery_metadata::{
    Broker, BrokerHome, BucketAccess, CommandBody, Created, Destination, Entry, Ingest, IngestEntry, Level, Link,
    NewRestore, Remote, RestoreStep, RunningRestore, State,
};
use rookery_proto::admin;

use crate::api::grpc::Upload;
use crate::api::parse::{self, BrokerRef};
use crate::api::{Access, ApiError, ApiErrorKind, ApiResult, Call, Caller, RestoredData, Writer, rfc3339};
use crate::resources::brokers::actions::domains;
use crate::resources::brokers::actions::home::{self, CutOff};
use crate::resources::cluster::actions::{backup_part, backup_seal};
use crate::resources::ingest::actions::destination::{default_folder, default_folder_of};

/// A backup has private keys that no tenant can read, and settings that no tenant can choose.
const OPERATOR: Access = Access::ADMIN.of_cluster();
const RESTORE: &str = "restore broker";
/// Maximum number of records in one part of a restore.
const MAX_ITEMS: usize = 65_536;

pub async fn backup(call: Call, r: admin::BackupBrokerRequest) -> ApiResult<admin::BackupReply> {
    let seal = backup_seal(&r.seal)?;
    if !r.after.is_empty() {
        return backup_part(&call.read(OPERATOR).await?, seal, r.after, None).await;
    }
    let target = BrokerRef::parse(&r.namespace, &r.broker)?;
    let caller = call.audited(OPERATOR, "back up broker", |it| it.about_broker(&target)).await?;
    let broker = caller.broker(&target)?;
    if caller.state.level() < Level::BROKER_MOVES {
        return Err(ApiError::precondition(
            "a backup of one broker needs this release on all nodes; upgrade them first",
        ));
    }
    if caller.state.is_restoring(broker.id) {
        return Err(ApiError::precondition(format!("broker {} is being restored", broker.name)));
    }
    caller.note(String::new()).await?;
    backup_part(&caller, seal, r.after, Some(broker.id)).await
}

pub async fn begin_restore(call: Call, r: admin::BeginRestoreRequest) -> ApiResult<admin::BeginRestoreReply> {
    let namespace = parse::namespace(&r.namespace)?;
    let name = parse::new_name(&r.name)?;
    let place = home::parse_place(&r.home, &r.survive, CutOff::parse("", None)?)?;
    if place.is_some() && r.no_home {
        return Err(ApiError::invalid("a restore takes home or no_home, not both"));
    }
    let account = (!r.saved_account.is_empty()).then(|| r.saved_account.parse::<AccountId>()).transpose();
    let account = account.map_err(|_| ApiError::invalid("saved_account must be the ID of an account"))?;
    let about = |it: &Caller| {
        home::audit(it.about_child(&namespace, name.as_str()), place.as_ref())
            .setting("backup", Reader::open(&r.backup[..]).ok().map(|backup| rfc3339(backup.about().at)))
            .setting("undo_revocations", r.undo_revocations.then_some(true))
            .setting("trust", r.trust.then_some(true))
    };
    let caller = call.change(OPERATOR, RESTORE, &r.request_id, about).await?;
    let missing =
        |error: ApiError| ApiError::not_found(format!("{}; create it, or use --new-namespace", error.message));
    let namespace = caller.namespace(&namespace).map_err(missing)?.id;
    check_totals(&caller, namespace, &r)?;

    let id = BrokerId(caller.rng.u128());
    let (about, mut broker) = read_broker(&caller, id, &r.backup)?;
    broker.namespace = namespace;
    broker.name = name;
    broker.settings.home = if r.no_home { None } else { new_home(broker.settings.home, place) };
    if r.without_domains {
        broker.domains.clear();
    }
    domains::check_restored(&caller, &broker.domains).await?;
    let sealer = caller.sealer_for(&caller.state);
    // With only the public key of another broker, this one would admit that broker's devices.
    if broker.keys.iter().any(|key| key.kid.as_str() != thumbprint(&key.public) || signing_key(&sealer, key).is_err()) {
        return Err(ApiError::invalid(
            "the backup has a signing key whose ID, public key and private key do not match",
        ));
    }
    let new = NewRestore {
        broker,
        cluster: about.cluster,
        backup_at: about.at,
        spare_keys: vec![generate_key(&sealer, caller.rng.as_ref()), generate_key(&sealer, caller.rng.as_ref())],
        undoes_revocations: r.undo_revocations,
        is_trusted: r.trust,
        account,
    };
    let (index, created) = caller.write(|| Ok(CommandBody::RestoreBroker(id, RestoreStep::Begin(new.into())))).await?;
    // A retry gets the outcome of the first try, which had another ID.
    let id = if let Some(Created::Broker(first)) = created { first } else { id };
    let restore = caller.after(index).await?.state.running_restore(id)?;
    Ok(admin::BeginRestoreReply { broker: id.to_string(), has_later_revocations: restore.knows_later_access })
}

/// Only a refused part is in the audit log.
pub async fn restore_part(
    call: Call,
    mut upload: Upload<admin::RestorePartRequest>,
) -> ApiResult<admin::RestorePartReply> {
    let caller = call.audited(OPERATOR, RESTORE, Caller::about).await?;
    let (id, saved_name, bytes) = receive(&mut upload).await?;
    let restore = caller.state.running_restore(id)?;
    let (about, items) = read(&bytes)?;
    drop(bytes);

    let mut entries = Vec::new();
    let mut data = RestoredData { broker: id, entries: Vec::new(), retained: Vec::new() };
    for item in items {
        match item {
            Item::Metadata(entry) => {
                entries.push(adapt(&caller, restore, &saved_name, reseal(&caller, &about, id, entry)?)?)
            }
            Item::Session(entry) => data.entries.push(entry),
            Item::Retained(message) => data.retained.push(message),
            Item::Queue(_) | Item::Authority { .. } | Item::Level(_) => {
                return Err(ApiError::invalid("the part has a record that only a new cluster can restore"));
            }
        }
    }
    add_entries(&caller, id, entries).await?;
    if !data.entries.is_empty() || !data.retained.is_empty() {
        caller.cluster.restore(data).await.map_err(ApiError::unavailable)?;
    }
    caller.omit_record();
    Ok(admin::RestorePartReply {})
}

pub async fn finish_restore(call: Call, r: admin::FinishRestoreRequest) -> ApiResult<admin::FinishRestoreReply> {
    let target = BrokerRef::parse(&r.namespace, &r.broker)?;
    let caller = call.change(OPERATOR, "finish restore", &r.request_id, |it| it.about_broker(&target)).await?;
    let broker = caller.broker(&target)?;
    let (id, incoming) = (broker.id, caller.state.links_to_former_ids(broker));
    let (index, _) = caller.write(|| Ok(CommandBody::RestoreBroker(id, RestoreStep::Finish))).await?;
    let caller = caller.after(index).await?;
    let mut warnings = Vec::from_iter(incoming.iter().filter_map(|link| reconnect_hint(&caller.state, link, id)));
    let missing = caller.state.unrestored_credentials(id);
    if missing > 0 {
        warnings.push(format!(
            "{missing} password(s) and key(s) are newer than the backup, and were not restored. \
             Issue new credentials to the clients that used them"
        ));
    }
    if caller.state.lacks_login_headers(id) {
        warnings
            .push("the backup lacks the headers for the login server. Set them with `rookery broker login`".to_owned());
    }
    Ok(admin::FinishRestoreReply { warnings })
}

/// `None` if the link leads to the restored broker again.
fn reconnect_hint(state: &State, link: &Link, restored: BrokerId) -> Option<String> {
    let name = &state.link(link.broker, link.id).filter(|it| it.remote != Remote::Broker(restored))?.name;
    let names = |id: BrokerId| {
        let broker = state.broker(id)?;
        Some((&state.namespace(broker.namespace)?.name, &broker.name))
    };
    let ((namespace, broker), (to_namespace, to)) = (names(link.broker)?, names(restored)?);
    Some(format!(
        "a bridge of another namespace led to this broker. To reconnect it, run \
         `rookery link update {name} --broker {broker} --namespace {namespace} --to {to_namespace}/{to}`"
    ))
}

fn check_totals(caller: &Caller, namespace: NamespaceId, r: &admin::BeginRestoreRequest) -> ApiResult<()> {
    for (name, total) in &r.totals {
        if let Some(most) = caller.state.ceiling(namespace, name).filter(|most| total > most) {
            let why = format!("the backup has {name}={total}, but the ceiling is {most}; raise the ceiling first");
            return Err(ApiError::new(ApiErrorKind::LimitReached, why));
        }
    }
    Ok(())
}

/// A new home keeps the old one's behavior during a network partition, if it can.
fn new_home(saved: Option<BrokerHome>, chosen: Option<BrokerHome>) -> Option<BrokerHome> {
    let cut_off_s = saved.as_ref().map_or(0, |home| home.cut_off_s);
    let home = chosen.or(saved)?;
    Some(BrokerHome { cut_off_s: if home.survives_region { 0 } else { cut_off_s }, served_cut_off: false, ..home })
}

async fn receive(upload: &mut Upload<admin::RestorePartRequest>) -> ApiResult<(BrokerId, String, Vec<u8>)> {
    let mut broker = None;
    let mut saved_name = String::new();
    let mut bytes = Vec::new();
    while let Some(message) = upload.message().await? {
        let size = bytes.len() + message.data.len();
        if size > MAX_SHARD_COMMAND_BYTES {
            return Err(ApiError::invalid(format!("a part has at most {MAX_SHARD_COMMAND_BYTES} bytes")));
        }
        upload.hold(size)?;
        bytes.extend_from_slice(&message.data);
        broker = message.broker.parse().ok();
        saved_name = message.saved_name;
    }
    Ok((
        broker.ok_or_else(|| ApiError::invalid("broker must be the ID that BeginRestore has returned"))?,
        saved_name,
        bytes,
    ))
}

fn read(bytes: &[u8]) -> ApiResult<(About, Vec<Item>)> {
    let invalid = |error: BackupError| ApiError::invalid(error.to_string());
    let mut reader = Reader::open(bytes).map_err(invalid)?;
    let mut items = Vec::new();
    while let Some(item) = reader.next_item().map_err(invalid)? {
        if items.len() == MAX_ITEMS {
            return Err(ApiError::invalid(format!("a part has at most {MAX_ITEMS} records")));
        }
        items.push(item);
    }
    Ok((reader.about().clone(), items))
}

/// The record keeps the ID of the backup, but its secrets are encrypted for `id`.
fn read_broker(caller: &Caller, id: BrokerId, bytes: &[u8]) -> ApiResult<(About, Broker)> {
    let (about, items) = read(bytes)?;
    if let [Item::Metadata(entry @ Entry::Broker(saved))] = &items[..]
        && let Entry::Broker(broker) = reseal(caller, &about, id, entry.clone())?
    {
        return Ok((about, Broker { id: saved.id, ..broker }));
    }
    Err(ApiError::invalid("backup must have exactly one record, that of a broker"))
}

fn reseal(caller: &Caller, about: &About, id: BrokerId, entry: Entry) -> ApiResult<Entry> {
    let from = &Sealer::new(about.seal, &[]);
    let to = &caller.sealer_for(&caller.state);
    Resealer { from, to, rng: caller.rng.as_ref(), new_id: Some(id) }.entry(entry).map_err(ApiError::invalid)
}

/// Does what needs a secret or this node's configuration. The metadata checks the rest.
fn adapt(caller: &Caller, restore: RunningRestore, saved_name: &str, mut entry: Entry) -> ApiResult<Entry> {
    match &mut entry {
        Entry::Hub(hub) => {
            for key in hub.keys.iter_mut().filter(|key| restore.was_replaced(&caller.state, key)) {
                *key = new_access_key(&caller.sealer_for(&caller.state), hub.broker, None, caller.rng.as_ref());
            }
        }
        Entry::Ingest(IngestEntry::Record(ingest))
            if default_folder_of(caller, saved_name, &ingest.name)
                .is_ok_and(|it| it == ingest.settings.destination) =>
        {
            ingest.settings.destination = default_folder(caller, ingest.broker, &ingest.name)?;
        }
        Entry::Ingest(IngestEntry::Record(ingest)) if !restore.is_trusted && !is_tenants_choice(caller, ingest) => {
            return Err(ApiError::precondition(format!(
                "the ingest {} writes to {} with the nodes' own permissions; if that is intended, add --trust",
                ingest.name, ingest.settings.destination
            )));
        }
        _ => {}
    }
    Ok(entry)
}

/// Whether the broker's tenant could have chosen this destination.
fn is_tenants_choice(caller: &Caller, ingest: &Ingest) -> bool {
    match &ingest.settings.destination {
        Destination::Bucket(bucket) => matches!(bucket.access, BucketAccess::Key { .. }),
        folder => default_folder(caller, ingest.broker, &ingest.name).is_ok_and(|default| default == *folder),
    }
}

async fn add_entries(caller: &Writer, id: BrokerId, entries: Vec<Entry>) -> ApiResult<()> {
    let mut packer = Packer::default();
    let mut commands = Vec::from_iter(entries.into_iter().filter_map(|entry| packer.add(entry)));
    commands.extend(packer.rest());
    for entries in commands {
        caller.write_more(None, CommandBody::RestoreBroker(id, RestoreStep::Add(entries))).await?;
    }
    Ok(())
}
