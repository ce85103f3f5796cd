//! Backups of one broker in gRPC.

use rookery_proto::admin;

use super::actions::{backup, begin_restore, finish_restore, restore_part};
use crate::api::Catalog;
use crate::api::grpc::grpc;

pub fn register(catalog: &mut Catalog) {
    grpc!(catalog, admin::broker_backups_server::{BrokerBackups, BrokerBackupsServer} {
        backup(BackupBrokerRequest) -> BackupReply;
        begin_restore(BeginRestoreRequest) -> BeginRestoreReply;
        finish_restore(FinishRestoreRequest) -> FinishRestoreReply;
    } uploads {
        restore_part(RestorePartRequest) -> RestorePartReply;
    });
}
