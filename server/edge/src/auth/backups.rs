//! The secrets in the records of a backup.

use bytes::Bytes;
use rookery_base::ids::{BrokerId, IngestId};
use rookery_base::rng::Rng;
use rookery_metadata::{BrokerTrust, ClientAuth, Entry, Grant, IngestEntry, Link, Remote, SsoChange, StoredKind};

use super::{LinkSecrets, Sealer, bucket_purpose, certificates, headers, hubs, reseal};

/// Decrypts the secrets of records with one key, and encrypts them with another.
pub struct Resealer<'a> {
    pub from: &'a Sealer,
    pub to: &'a Sealer,
    pub rng: &'a dyn Rng,
    /// The new ID of the records' broker. Its ingests get new IDs too. Many secrets are encrypted for one of these IDs.
    pub new_id: Option<BrokerId>,
}

impl Resealer<'_> {
    /// The same record with the new key and IDs.
    ///
    /// # Errors
    /// A secret cannot be decrypted. The text is for people.
    pub fn entry(&self, mut entry: Entry) -> Result<Entry, String> {
        let Self { from, to, rng, new_id } = *self;
        match &mut entry {
            Entry::Broker(broker) => reseal(broker, from, to, rng)
                .map_err(|error| format!("cannot decrypt the signing keys of broker {}: {error}", broker.name))?,
            Entry::Trust(BrokerTrust { broker, clients: Some(ClientAuth { authority: Some(ca), .. }), .. })
                if !ca.sealed_key.is_empty() =>
            {
                self.of_broker(*broker, "CA", certificates::purpose, &mut ca.sealed_key)?;
            }
            Entry::Hub(hub) => {
                for key in &mut hub.keys {
                    self.of_broker(hub.broker, "access keys", hubs::purpose, &mut key.sealed)?;
                }
            }
            Entry::Ingest(IngestEntry::Record(ingest)) => {
                let secret = ingest.secret().map(|sealed| from.unseal(&bucket_purpose(ingest.id), sealed)).transpose();
                let secret =
                    secret.map_err(|error| format!("cannot decrypt the secret of ingest {}: {error}", ingest.name))?;
                ingest.id = self.ingest_id(ingest.id);
                if let Some(secret) = secret {
                    let sealed = to.seal(&bucket_purpose(ingest.id), &secret, rng);
                    ingest.replace_secret(sealed.into());
                }
            }
            Entry::Ingest(IngestEntry::View(ingest, _))
            | Entry::Stored { grant: Grant { kind: StoredKind::IngestKey { ingest, .. }, .. }, .. } => {
                *ingest = self.ingest_id(*ingest);
            }
            Entry::Link(Link { id, name, remote: Remote::Server(server), .. }) => {
                let secrets = LinkSecrets::unseal(*id, &server.secrets, from);
                let secrets =
                    secrets.map_err(|error| format!("cannot decrypt the secrets of bridge {name}: {error}"))?;
                server.secrets = secrets.seal(*id, to, rng);
            }
            Entry::Sso(SsoChange::SetProvider(Some(provider))) => {
                if let Some(sealed) = &mut provider.sealed_secret {
                    *sealed = crate::sso::reseal_secret(sealed, from, to, rng)
                        .map_err(|error| format!("cannot decrypt the client secret for single sign-on: {error}"))?;
                }
            }
            _ => {}
        }
        if let Some((broker, stored)) = entry.headers_mut() {
            self.of_broker(broker, "headers", headers::purpose, &mut stored.sealed)?;
        }
        if let Some((broker, new_id)) = entry.broker_mut().zip(new_id) {
            *broker = new_id;
        }
        Ok(entry)
    }

    fn of_broker(
        &self,
        broker: BrokerId,
        what: &str,
        purpose: fn(BrokerId) -> Vec<u8>,
        sealed: &mut Bytes,
    ) -> Result<(), String> {
        let secret = self.from.unseal(&purpose(broker), sealed);
        let secret = secret.map_err(|error| format!("cannot decrypt the {what} of broker {broker}: {error}"))?;
        *sealed = self.to.seal(&purpose(self.new_id.unwrap_or(broker)), &secret, self.rng).into();
        Ok(())
    }

    /// As random as the broker's new ID, and the same for all records of an ingest.
    fn ingest_id(&self, old: IngestId) -> IngestId {
        self.new_id.map_or(old, |broker| IngestId(old.0 ^ broker.0 as u64))
    }
}
