//! Connects the queues in shards with the rest of the node.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use rookery_base::clock::UnixMillis;
use rookery_base::consensus::BoxFuture;
use rookery_base::disk::DiskRoom;
use rookery_base::ids::{BrokerId, GroupId, LogIndex, SessionId};
use rookery_base::topics::NamedQueue;
use rookery_broker::budgets::Budgets;
use rookery_cluster::claims::Claims;
use rookery_cluster::feeds::{BrokerQueueLimits, FeedsHost, OwnDisk, RightsOfOwners};
use rookery_cluster::message_stores::MessageStores;
use rookery_delivery::push::dead_letter_queue;
use rookery_edge::auth::{anonymous_acl, names_of_users, owner_of_user, widest_acl_of_user};
use rookery_metadata::{Metadata, QueueRoom};
use rookery_shard::worker_api::{ANONYMOUS, Owner};
use rookery_shard::{ClaimKey, QueueLimits, QueueSize, SessionTerms};
use rookery_storage::retained::store::Store;
use rookery_storage::retained::{AnonymousLimit, Lag};
use tokio::sync::watch;

use super::services::NodeServices;
use crate::replicas::stores::Stores;

pub(super) struct QueueHost {
    pub metadata: Metadata,
    pub retained: Store,
    /// Weak, because the services keep the feeds.
    pub services: Weak<NodeServices>,
    pub budgets: Arc<Budgets>,
    /// Weak, because the log is locked until it is dropped.
    pub stores: Weak<Stores>,
    pub messages: Weak<MessageStores>,
    pub new_segments: watch::Receiver<()>,
    pub data: PathBuf,
}

impl FeedsHost for QueueHost {
    fn limits(&self, broker: BrokerId) -> BrokerQueueLimits {
        let view = self.metadata.view();
        let Some(broker) = view.broker(broker) else { return <_>::default() };
        let limits = broker.settings.limits.on_disk(self.budgets.disk_room().size);
        let size = |QueueRoom { messages, bytes }| QueueSize { messages, bytes };
        let most = size(limits.persistent_queue());
        let ceiling = match ["queued_messages", "queued_bytes"].map(|name| view.broker_ceiling(broker.id, name)) {
            [None, None] => None,
            [messages, bytes] => {
                Some(QueueSize { messages: messages.unwrap_or(u64::MAX), bytes: bytes.unwrap_or(u64::MAX) })
            }
        };
        BrokerQueueLimits {
            each: QueueLimits { most, age: limits.queue_age_s, when_full: limits.queue_full },
            session_expiry: Some(limits.session_expiry_max_s),
            total: size(limits.all_queues()),
            ceiling,
            last_pause: view.last_pause(broker.id),
        }
    }

    fn named_queues(&self) -> (LogIndex, Vec<Arc<Vec<NamedQueue>>>) {
        let view = self.metadata.view();
        (view.applied(), view.queues_by_broker().cloned().collect())
    }

    fn session_terms(&self) -> Vec<(ClaimKey, SessionTerms)> {
        let view = self.metadata.view();
        let terms = view.pushes().filter_map(|push| {
            let limits = view.broker(push.broker)?.settings.limits.on_disk(self.budgets.disk_room().size);
            let terms =
                SessionTerms { bytes: push.target.queue_bytes(&limits), when_full: push.target.options.when_full };
            Some((ClaimKey { broker: push.broker, client: push.client_id() }, terms))
        });
        let of_dead_letters = view.pushes().filter_map(|push| {
            Some((ClaimKey { broker: push.broker, client: push.dead_letter_session()? }, dead_letter_queue::TERMS))
        });
        terms.chain(of_dead_letters).collect()
    }

    fn rights_of_owners(&self, sessions: &BTreeSet<(ClaimKey, Owner)>) -> RightsOfOwners {
        let view = self.metadata.view();
        let (mut names, mut unknown) = (BTreeMap::new(), BTreeMap::<BrokerId, BTreeSet<Owner>>::new());
        for (key, owner) in sessions.iter().filter(|(_, owner)| *owner != ANONYMOUS) {
            if owner_of_user(&key.client) == *owner {
                names.insert(*owner, key.client.clone());
            } else {
                unknown.entry(key.broker).or_default().insert(*owner);
            }
        }
        names.extend(unknown.iter().flat_map(|(broker, owners)| names_of_users(&view, *broker, owners)));
        Box::new(move |ClaimKey { broker, client }, owner| match owner {
            _ if view.broker(*broker).is_none() => None,
            ANONYMOUS => Some(anonymous_acl(&view, *broker, client)),
            _ => widest_acl_of_user(&view, *broker, names.get(&owner).map(|name| &**name), client),
        })
    }

    fn time(&self) -> Option<UnixMillis> {
        self.retained.shared_time()
    }

    fn stamp(&self) -> UnixMillis {
        self.retained.cluster_time()
    }

    fn lag(&self) -> Lag {
        self.retained.lag()
    }

    fn measure_disk(&self) -> OwnDisk {
        // Read first, so that a flush in between counts twice instead of not at all.
        let unflushed = self.messages.upgrade().map_or(0, |messages| messages.memory() as u64);
        let borrowed = self.retained.borrowed_disk();
        let space = self.stores.upgrade().and_then(|stores| stores.disk.space(&self.data).ok());
        let Some((free, size)) = space else { return OwnDisk::default() };
        self.budgets.set_disk_room(DiskRoom { size, free, log: self.log_bytes(), unflushed });
        // A compaction may have grown or ended during the measurement.
        let borrowed = borrowed.max(self.retained.borrowed_disk());
        let disk = OwnDisk::of(self.budgets.free_beside_shards(free), borrowed, size);
        self.retained.set_spare_disk(disk.spare);
        disk
    }

    fn log_bytes(&self) -> u64 {
        self.stores.upgrade().map_or(0, |stores| stores.shards.stats().bytes)
    }

    fn new_segments(&self) -> watch::Receiver<()> {
        self.new_segments.clone()
    }

    fn unqueued_bytes(&self) -> BTreeMap<BrokerId, u64> {
        let brokers = self.retained.brokers().into_iter();
        let mut all = BTreeMap::from_iter(brokers.map(|it| (it, self.retained.totals_of(it).disk as u64)));
        for (broker, bytes) in self.budgets.storing_most() {
            *all.entry(broker).or_default() += bytes as u64;
        }
        let ingests = self.services.upgrade().map(|services| services.features.ingest.progress_by_broker());
        for (broker, progress) in ingests.into_iter().flatten() {
            *all.entry(broker).or_default() += progress.backlog_bytes + progress.copied_bytes;
        }
        all
    }

    fn retained_written(&self) -> watch::Receiver<u64> {
        self.retained.written()
    }

    fn is_disk_short_for_retained(&self) -> bool {
        self.retained.is_disk_short()
    }

    fn retained_limits(&self) -> BTreeMap<BrokerId, AnonymousLimit> {
        self.retained.anonymous_limits()
    }

    fn set_retained_limits_of_peers(&self, limits: BTreeMap<BrokerId, AnonymousLimit>) {
        self.retained.set_anonymous_limits_of_peers(limits);
    }

    fn ended(&self, shard: GroupId, sessions: Vec<SessionId>) -> BoxFuture<'_, Option<Vec<SessionId>>> {
        let claims: Option<Claims> = self.services.upgrade().map(|services| services.sessions.clone());
        Box::pin(async move { claims?.ask_ended(shard, sessions).await })
    }
}
