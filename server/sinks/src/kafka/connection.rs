//! A connection to one Kafka broker, with one request in flight. It must be dropped after an error.

use std::fmt::Display;
use std::io;
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, MetadataRequest, MetadataResponse, ProduceRequest,
    ProduceResponse, RequestHeader, ResponseHeader, SaslAuthenticateRequest, SaslAuthenticateResponse,
    SaslHandshakeRequest, SaslHandshakeResponse, TopicName,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion};
use rookery_base::blocking::run_blocking;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::pending::Batch;
use super::responses::explain;
use super::scram::{self, Scram};
use super::{Login, Mechanism, records};
use crate::{Address, CONNECT_TIMEOUT, Connector, Outage, Socket, within};

/// Enough for the metadata of a topic with 20,000 partitions.
const MAX_RESPONSE_BYTES: usize = 1 << 20;
/// How long a leader may wait for its replicas.
const REPLICATION_TIMEOUT_MS: i32 = 20_000;
const PRODUCE_TIMEOUT: Duration = Duration::from_secs(30);
const ACKS_ALL: i16 = -1;
/// The lowest of these versions are in Kafka 1.0.
const PRODUCE_VERSIONS: RangeInclusive<i16> = 3..=8;
const METADATA_VERSIONS: RangeInclusive<i16> = 4..=8;

pub(super) struct Connection {
    socket: Box<dyn Socket>,
    address: Address,
    correlation_id: i32,
    produce_version: i16,
    metadata_version: i16,
    /// What to check if the broker closes the connection, which is how Kafka responds to missing TLS or SASL.
    hint: &'static str,
}

impl Connection {
    pub(super) async fn open(connector: &Connector, address: &Address, login: Option<&Login>) -> Result<Self, Outage> {
        let open = async {
            let socket = connector.connect(address).await?;
            let mut connection = Self {
                socket: connector.secure(socket, address).await?,
                address: address.clone(),
                correlation_id: 0,
                produce_version: 0,
                metadata_version: 0,
                hint: if connector.tls.is_none() { "; check whether it requires TLS" } else { "" },
            };
            connection.choose_versions().await?;
            connection.hint = "; check its SASL settings";
            if let Some(login) = login {
                connection.log_in(login, &format!("{:032x}", connector.rng.u128())).await?;
            }
            Ok(connection)
        };
        within(CONNECT_TIMEOUT, address, open).await?
    }

    async fn choose_versions(&mut self) -> Result<(), Outage> {
        let offered: ApiVersionsResponse = self.call(ApiKey::ApiVersions, &ApiVersionsRequest::default(), 0).await?;
        let choose = |key: ApiKey, ours: RangeInclusive<i16>| {
            let theirs = offered.api_keys.iter().find(|api| api.api_key == key as i16)?;
            ours.rev().find(|version| (theirs.min_version..=theirs.max_version).contains(version))
        };
        let unsupported = || Outage::new(format!("{} has no supported version of the Kafka protocol", self.address));
        self.produce_version = choose(ApiKey::Produce, PRODUCE_VERSIONS).ok_or_else(unsupported)?;
        self.metadata_version = choose(ApiKey::Metadata, METADATA_VERSIONS).ok_or_else(unsupported)?;
        Ok(())
    }

    async fn log_in(&mut self, login: &Login, nonce: &str) -> Result<(), Outage> {
        let Login { mechanism, user, password } = login;
        let request = SaslHandshakeRequest::default().with_mechanism(mechanism.name().into());
        let response: SaslHandshakeResponse = self.call(ApiKey::SaslHandshake, &request, 1).await?;
        if response.error_code != 0 {
            let offered: Vec<&str> = response.mechanisms.iter().map(|name| name.as_str()).collect();
            let offered = if offered.is_empty() { "no SASL".to_owned() } else { offered.join(", ") };
            return Err(self.login_failed(format!("it does not accept {}, and offers {offered}", mechanism.name())));
        }
        let hash = match mechanism {
            Mechanism::Plain => return self.authenticate(format!("\0{user}\0{password}")).await.map(drop),
            Mechanism::ScramSha256 => &scram::SHA_256,
            Mechanism::ScramSha512 => &scram::SHA_512,
        };
        let scram = Scram { hash, user, password, nonce };
        let challenge = self.authenticate(scram.first_message()).await?;
        let (proof, verifier) =
            run_blocking(|| scram.final_message(&challenge)).map_err(|why| self.login_failed(why))?;
        let response = self.authenticate(proof).await?;
        verifier.verify(&response).map_err(|why| self.login_failed(why))
    }

    async fn authenticate(&mut self, message: String) -> Result<String, Outage> {
        let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
        let response: SaslAuthenticateResponse = self.call(ApiKey::SaslAuthenticate, &request, 0).await?;
        match ResponseError::try_from_code(response.error_code) {
            Some(error) => Err(self.login_failed(explain(error, response.error_message.as_deref()))),
            None => Ok(String::from_utf8_lossy(&response.auth_bytes).into_owned()),
        }
    }

    fn login_failed(&self, why: String) -> Outage {
        Outage::new(format!("authentication at {} failed: {why}", self.address))
    }

    /// For a check, the broker may create the topic, and it reports the user's permissions.
    pub(super) async fn metadata(&mut self, topic: &str, is_check: bool) -> Result<MetadataResponse, Outage> {
        let topic = MetadataRequestTopic::default().with_name(Some(TopicName(topic.to_owned().into())));
        let request = MetadataRequest::default()
            .with_topics(Some(vec![topic]))
            .with_allow_auto_topic_creation(is_check)
            .with_include_topic_authorized_operations(is_check && self.metadata_version >= 8);
        within(CONNECT_TIMEOUT, self.address.clone(), self.call(ApiKey::Metadata, &request, self.metadata_version))
            .await?
    }

    pub(super) async fn produce(&mut self, topic: &str, batches: &[Batch<'_>]) -> Result<ProduceResponse, Outage> {
        self.hint = "";
        let mut topic = TopicProduceData::default().with_name(TopicName(topic.to_owned().into()));
        for batch in batches {
            let partition = PartitionProduceData::default().with_index(batch.partition as i32);
            topic.partition_data.push(partition.with_records(Some(records::batch(&batch.messages))));
        }
        let request = ProduceRequest::default()
            .with_acks(ACKS_ALL)
            .with_timeout_ms(REPLICATION_TIMEOUT_MS)
            .with_topic_data(vec![topic]);
        within(PRODUCE_TIMEOUT, self.address.clone(), self.call(ApiKey::Produce, &request, self.produce_version))
            .await?
    }

    async fn call<Request, Response>(
        &mut self,
        key: ApiKey,
        request: &Request,
        version: i16,
    ) -> Result<Response, Outage>
    where
        Request: Encodable + HeaderVersion,
        Response: Decodable + HeaderVersion,
    {
        self.correlation_id = self.correlation_id.checked_add(1).unwrap_or(0);
        let mut frame = BytesMut::zeroed(4);
        RequestHeader::default()
            .with_request_api_key(key as i16)
            .with_request_api_version(version)
            .with_correlation_id(self.correlation_id)
            .with_client_id(Some("rookery".into()))
            .encode(&mut frame, Request::header_version(version))
            .and_then(|()| request.encode(&mut frame, version))
            .map_err(|error| Outage::new(format!("cannot encode a request for Kafka: {error}")))?;
        let length = frame.len() as u32 - 4;
        frame[..4].copy_from_slice(&length.to_be_bytes());

        let mut response = self.exchange(&frame).await?;
        let header = ResponseHeader::decode(&mut response, Response::header_version(version));
        if header.map_err(|error| self.malformed(error))?.correlation_id != self.correlation_id {
            return Err(self.malformed("it belongs to another request"));
        }
        Response::decode(&mut response, version).map_err(|error| self.malformed(error))
    }

    async fn exchange(&mut self, frame: &[u8]) -> Result<Bytes, Outage> {
        self.socket.write_all(frame).await.map_err(|error| self.lost(&error))?;
        self.socket.flush().await.map_err(|error| self.lost(&error))?;
        let length = self.socket.read_u32().await.map_err(|error| self.lost(&error))? as usize;
        if length > MAX_RESPONSE_BYTES {
            return Err(self.malformed(format!("it has more than {MAX_RESPONSE_BYTES} bytes{}", self.hint)));
        }
        let mut response = vec![0; length];
        self.socket.read_exact(&mut response).await.map_err(|error| self.lost(&error))?;
        Ok(response.into())
    }

    fn lost(&self, error: &io::Error) -> Outage {
        let Self { address, hint, .. } = self;
        Outage::new(match error.kind() {
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => {
                format!("{address} closed the connection{hint}")
            }
            _ => format!("the connection to {address} failed: {error}"),
        })
    }

    fn malformed(&self, why: impl Display) -> Outage {
        Outage::new(format!("{} sent no valid Kafka response: {why}", self.address))
    }
}
