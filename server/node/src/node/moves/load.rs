//! Stores a part of a backup for a broker that is being restored. Errors are texts for the operator.

use std::collections::BTreeMap;

use rookery_admin::api::RestoredData;
use rookery_base::ids::{GroupId, SessionName};
use rookery_cluster::feeds::with_dates;
use rookery_metadata::{BrokerMove, MovePhase, State};
use rookery_shard::{BackupEntry, LoadedMember, TransferAction, TransferOutcome};
use rookery_storage::retained::Lag;

use super::shards::{Pace, Shards, unexpected};
use super::{retained, room};
use crate::node::admin::Admin;

/// Members in one command. Each repeats its client ID, so together they may be much larger than the part.
const MEMBERS: usize = 128;

/// May be repeated.
pub(crate) async fn load(admin: &Admin, data: RestoredData) -> Result<(), String> {
    let view = admin.metadata.view();
    let moving = view.move_of(data.broker).filter(|it| it.phase == MovePhase::Restoring);
    let moving = moving.ok_or("the restore has ended")?;
    let lag = room::check(admin, moving).await.map_err(|no_room| no_room.to_string())?;
    if !data.retained.is_empty() {
        retained::restore(&admin.queries, &view, data.broker, data.retained).await?;
    }
    // The opposite lag turns dates into cluster times.
    let (entries, _) = with_dates((data.entries, None), Lag(lag.saturating_neg()));
    let loader = Loader { shards: Shards::new(admin, moving), view: &view, moving };
    let mut tasks = Vec::new();
    for (shard, entries) in loader.by_shard(entries, |entry| &entry.key().client) {
        tasks.push(loader.load(shard, entries));
    }
    Pace::Background.run(tasks).await
}

struct Loader<'a> {
    shards: Shards,
    view: &'a State,
    moving: &'a BrokerMove,
}

impl Loader<'_> {
    fn by_shard<T>(&self, all: Vec<T>, key: fn(&T) -> &str) -> BTreeMap<GroupId, Vec<T>> {
        let mut grouped = BTreeMap::<_, Vec<T>>::new();
        for one in all {
            grouped.entry(self.view.group_of_client(self.moving.broker, key(&one))).or_default().push(one);
        }
        grouped
    }

    async fn load(&self, shard: GroupId, entries: Vec<BackupEntry>) -> Result<(), String> {
        let TransferOutcome::Loaded(loaded) = self.shards.propose(shard, TransferAction::Load(entries)).await? else {
            return Err(unexpected(shard));
        };
        let mut members = Vec::new();
        for LoadedMember { filter, client, session: id } in loaded {
            members.push(LoadedMember { filter, client, session: SessionName { shard, id } });
        }
        for (shard, members) in self.by_shard(members, |member| &member.filter) {
            for some in members.chunks(MEMBERS) {
                self.shards.propose(shard, TransferAction::Join(some.to_vec())).await?;
            }
        }
        Ok(())
    }
}
