//! Accounts in gRPC, REST and JSON.

use rookery_proto::admin;

use super::actions::{create, delete, list, update};
use crate::api::grpc::grpc;
use crate::api::rest::fields::{Field, ID, Kind, PRESETS, body, path, required};
use crate::api::rest::{ROOT, routes};
use crate::api::view::{Id, Time, view};
use crate::api::{ApiError, Catalog};

view!(admin::Account as "Account", |it| {
    id: Id,
    name,
    /// How many namespaces it may have.
    max_namespaces,
    created_on: Time,
    modified_on: Time,
});

/// An account in the form that `wrangler` reads.
struct Membership {
    status: String,
    account: admin::Account,
}

view!(Membership as "Membership", |it| { id = Id(it.account.id.clone()), status, account });

/// Not `{account}`: with that, the call could not use the rights for the whole cluster.
const ACCOUNT_ID: Field = path("account_id", ID, "The ID of an account.");
const MAX_NAMESPACES: Field = body(
    "max_namespaces",
    Kind::Number { min: 0, max: u32::MAX as u64 },
    "The number of namespaces, instead of a preset.",
);

pub fn register(catalog: &mut Catalog) {
    grpc!(catalog, admin::accounts_server::{Accounts, AccountsServer} {
        list(ListAccountsRequest) -> ListAccountsReply { accounts };
        create(CreateAccountRequest) -> Account;
        update(UpdateAccountRequest) -> Account;
        delete(DeleteAccountRequest) -> DeleteAccountReply {};
    });
    routes! { catalog, admin:
        /// Lists the accounts that the API token covers.
        GET ROOT "/accounts", listAccounts: list(ListAccountsRequest {});
        /// Lists the same accounts in the form that `wrangler` reads.
        GET ROOT "/memberships", listMemberships:
        list(ListAccountsRequest {}).map(|page| page.map(|account| Membership { status: "accepted".into(), account }));
        /// Creates an account without namespaces and API tokens.
        POST ROOT "/accounts", createAccount: create(CreateAccountRequest {
            name: required(body("name", Kind::Text, "A name for people, 1 to 128 bytes.")),
            preset: body("preset", PRESETS, "Maximum number of namespaces: `standard` (the default) is 100, `beta` is 3."),
            max_namespaces: MAX_NAMESPACES,
        });
        /// Deletes an account that has no namespaces, and its API tokens.
        DELETE ROOT "/accounts/{account_id}", deleteAccount: delete(DeleteAccountRequest { account: ACCOUNT_ID });
        /// Changes how many namespaces an account may have. Existing ones stay.
        PATCH ROOT "/accounts/{account_id}", updateAccount: update(UpdateAccountRequest {
            // For the action, no ID means the first account.
            account: ACCOUNT_ID => |id: String| if id.is_empty() { Err(ApiError::invalid("account is missing")) } else { Ok(id) },
            preset: body("preset", PRESETS, "Maximum number of namespaces: `standard` is 100, `beta` is 3."),
            max_namespaces: MAX_NAMESPACES,
        });
    }
}
