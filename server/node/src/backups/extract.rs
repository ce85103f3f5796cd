//! Reads one broker out of a backup, in the parts that a running cluster takes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use bytes::Bytes;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, IngestId, NamespaceId};
use rookery_broker::migrate::import_parts;
use rookery_cluster::backup::{About, BackupError, Item, Reader, Writer};
use rookery_config::Location;
use rookery_metadata::{Broker, Entry, IngestEntry, Link, Name, Namespace, Side};
use rookery_shard::worker_api::SavedSession;
use rookery_shard::{BackupEntry, ImportPart, QueuedMessage, StoredMessage};

use super::Storage;

/// Size of a part, unless it has only one record.
const PART_BYTES: usize = 512 << 10;
/// What a record counts besides its bytes. A shard applies nothing else while it takes its share of a part.
const RECORD_BYTES: usize = 64;
/// Brokers that an error names.
const NAMED: usize = 10;

/// One broker in a backup that has been checked.
pub struct Extract {
    storage: Storage,
    file: Location,
    pub about: About,
    pub namespace: Namespace,
    pub broker: Broker,
    pub totals: Totals,
}

/// What a backup has of a broker.
#[derive(Clone, Debug, Default)]
pub struct Totals {
    pub records: usize,
    pub sessions: u64,
    pub queued_messages: u64,
    pub queued_bytes: u64,
    pub retained_messages: u64,
    pub retained_bytes: u64,
    /// The bridges that a restore pauses.
    pub bridges: Vec<Name>,
    /// The bridges with a queue in another broker of the cluster. A restore does not write to that broker.
    pub inbound_bridges: Vec<Name>,
}

fn has_queue_in_other_broker(link: &Link) -> bool {
    link.server().is_none()
        && !link.options.clean_session.is_at(Side::Remote)
        && link.rules().any(|rule| rule.source_filter(Side::Remote).is_some())
}

impl Totals {
    fn add(&mut self, item: &Item) {
        self.records += 1;
        match item {
            Item::Session(BackupEntry::Session { .. }) => self.sessions += 1,
            Item::Session(BackupEntry::Messages { messages, .. }) => {
                for message in messages.iter().filter_map(|it| QueuedMessage::decode(&it.body)) {
                    self.queued_messages += 1;
                    self.queued_bytes += message.bytes();
                }
            }
            Item::Retained(it) => {
                self.retained_messages += 1;
                self.retained_bytes += (it.topic.len() + it.message.len()) as u64;
            }
            Item::Metadata(Entry::Link(link)) if !link.paused && link.server().is_some() => {
                self.bridges.push(link.name.clone());
            }
            Item::Metadata(Entry::Link(link)) if has_queue_in_other_broker(link) => {
                self.inbound_bridges.push(link.name.clone());
            }
            _ => {}
        }
    }
}

impl Extract {
    /// Finds the only broker with these names or IDs, and checks the whole file.
    ///
    /// # Errors
    /// The file cannot be used, or does not have exactly one such broker.
    pub fn open(
        mut storage: Storage,
        file: &Location,
        namespace: Option<&str>,
        broker: Option<&str>,
    ) -> Result<Self, BackupError> {
        storage.hold(file)?;
        let mut reader = storage.open(file)?;
        let about = reader.about().clone();
        let (namespace, broker) = choose(&mut reader, namespace, broker)?;
        drop(reader);
        let extract = Self { storage, file: file.clone(), about, namespace, broker, totals: Totals::default() };
        let totals = extract.parts()?.count()?;
        Ok(Self { totals, ..extract })
    }

    /// A backup with only the broker's own record.
    ///
    /// # Errors
    /// The record is too large.
    pub fn head(&self) -> Result<Bytes, BackupError> {
        encode(&self.about, &[Item::Metadata(Entry::Broker(self.broker.clone())).encode()])
    }

    /// Reads the broker's other records.
    ///
    /// # Errors
    /// The file cannot be read any more, or was replaced.
    pub fn parts(&self) -> Result<Parts<'_>, BackupError> {
        let reader = self.storage.open(&self.file)?;
        if *reader.about() != self.about {
            return Err(io::Error::other("the file has changed while it was read").into());
        }
        Ok(Parts { reader, broker: self.broker.id, ingests: BTreeSet::new(), pending: Vec::new(), has_ended: false })
    }
}

fn choose(
    reader: &mut Reader<impl io::Read>,
    namespace: Option<&str>,
    broker: Option<&str>,
) -> Result<(Namespace, Broker), BackupError> {
    let is = |wanted: Option<&str>, name: &Name, id: String| {
        wanted.is_none_or(|it| it.eq_ignore_ascii_case(name.as_str()) || it.eq_ignore_ascii_case(&id))
    };
    let mut namespaces = BTreeMap::<NamespaceId, Namespace>::new();
    let mut found = Vec::new();
    let mut others = Vec::new();
    while let Some(item) = reader.next_item()? {
        match item {
            Item::Metadata(Entry::Namespace(it)) => _ = namespaces.insert(it.id, it),
            Item::Metadata(Entry::Broker(it)) => {
                let Some(parent) = namespaces.get(&it.namespace) else { continue };
                let matches =
                    is(namespace, &parent.name, it.namespace.to_string()) && is(broker, &it.name, it.id.to_string());
                let list = if matches { &mut found } else { &mut others };
                list.push((parent.clone(), it));
                list.truncate(NAMED);
            }
            Item::Metadata(_) | Item::Authority { .. } | Item::Level(_) => {}
            // All metadata comes first.
            Item::Retained(_) | Item::Session(_) | Item::Queue(_) => break,
        }
    }
    let names = |all: &[(Namespace, Broker)]| {
        Vec::from_iter(all.iter().map(|(namespace, it)| format!("{} in {}", it.name, namespace.name))).join(", ")
    };
    let why = match found.len() {
        1 => return Ok(found.remove(0)),
        0 if others.is_empty() => "the backup has no broker".to_owned(),
        0 => format!("the backup has no such broker; its brokers include {}", names(&others)),
        _ => format!(
            "the backup has several brokers, such as {}; choose one with --broker and --namespace",
            names(&found)
        ),
    };
    Err(io::Error::other(why).into())
}

/// The records of one broker, in the order of the file.
pub struct Parts<'a> {
    reader: Reader<Box<dyn io::Read + 'a>>,
    broker: BrokerId,
    ingests: BTreeSet<IngestId>,
    /// Records that are read already, the next one last.
    pending: Vec<Item>,
    has_ended: bool,
}

impl Parts<'_> {
    /// The next records as a small backup, and their number.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn next_part(&mut self) -> Result<Option<(Bytes, usize)>, BackupError> {
        let mut items = Vec::new();
        let mut bytes = 0;
        while let Some(item) = self.next_item()? {
            let encoded = item.encode();
            bytes += RECORD_BYTES + encoded.len();
            if bytes > PART_BYTES && !items.is_empty() {
                self.pending.push(item);
                break;
            }
            items.push(encoded);
        }
        if items.is_empty() {
            return Ok(None);
        }
        Ok(Some((encode(self.reader.about(), &items)?, items.len())))
    }

    fn count(mut self) -> Result<Totals, BackupError> {
        let mut totals = Totals::default();
        while let Some(item) = self.next_item()? {
            totals.add(&item);
        }
        Ok(totals)
    }

    fn next_item(&mut self) -> Result<Option<Item>, BackupError> {
        while self.pending.is_empty() && !self.has_ended {
            match self.reader.next_item()? {
                None => self.has_ended = true,
                Some(Item::Queue(saved)) if saved.broker == self.broker => {
                    self.pending.extend(messages_of(&saved, self.reader.about().at)?.into_iter().rev());
                }
                Some(mut item) => {
                    if self.is_wanted(&mut item) {
                        return Ok(Some(item));
                    }
                }
            }
        }
        Ok(self.pending.pop())
    }

    fn is_wanted(&mut self, item: &mut Item) -> bool {
        match item {
            Item::Metadata(Entry::Broker(_)) | Item::Queue(_) | Item::Authority { .. } | Item::Level(_) => false,
            Item::Metadata(Entry::Ingest(IngestEntry::Record(it))) => {
                it.broker == self.broker && self.ingests.insert(it.id)
            }
            Item::Metadata(Entry::Ingest(IngestEntry::View(ingest, _))) => self.ingests.contains(ingest),
            Item::Metadata(entry) => entry.broker_mut().is_some_and(|it| *it == self.broker),
            Item::Retained(it) => it.broker == self.broker,
            Item::Session(entry) => entry.key().broker == self.broker,
        }
    }
}

/// Converts a queue in a backup of 0.1.0.
fn messages_of(saved: &SavedSession, at: UnixMillis) -> io::Result<Vec<Item>> {
    let item = |part: ImportPart| {
        let numbered = (part.first..).zip(part.messages);
        let messages = numbered.map(|(position, it)| StoredMessage { position, tag: it.tag, body: it.body }).collect();
        Item::Session(BackupEntry::Messages { key: part.key, queue: part.session.into(), messages })
    };
    Ok(import_parts(saved, at, Duration::ZERO).map_err(io::Error::other)?.into_iter().map(item).collect())
}

fn encode(about: &About, items: &[Bytes]) -> Result<Bytes, BackupError> {
    let mut writer = Writer::begin(Vec::new(), about)?;
    items.iter().try_for_each(|item| writer.put(item))?;
    Ok(writer.finish()?.into())
}
