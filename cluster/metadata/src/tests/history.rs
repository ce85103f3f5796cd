//! A log with every command and every kind of record that 0.1.0 had. `0.1.0.hex` has its bytes, so it does not change.

use bytes::Bytes;
use rookery_base::ids::{ClusterId, GroupId, Incarnation, IncarnationNumber, IngestId, PushId, TokenId};
use rookery_base::topics::ShareStrategy;

use super::*;
use crate::CommandBody as Body;

const HUB: BrokerId = BrokerId(3);
const INGEST: IngestId = IngestId(7);

/// None of these commands is refused, but for one within an audit record.
pub(super) fn history() -> Vec<Body> {
    let raise = vec![Body::RaiseLevel { to: Level(9) }];
    [nodes(), tenants(), raise, trust(), access(), rules(), pushes(), ingests(), hubs()].concat()
}

fn texts(texts: &[&str]) -> Vec<String> {
    texts.iter().map(ToString::to_string).collect()
}

fn nodes() -> Vec<Body> {
    let [peer, swim, mqtt, mqtts, ws, wss, grpc, http] = ["p", "s", "m", "ms", "w", "ws", "g", "h"].map(String::from);
    let addresses = Addresses { peer, swim, mqtt, mqtts, ws, wss, grpc, http };
    let card = NodeCard { addresses, region: "r".into(), zone: "z".into(), version: "0.1.0".into(), level: Level(9) };
    let number = IncarnationNumber(2);
    let register = |n| Body::RegisterIncarnation { node: NodeId(n), incarnation: number, card: card.clone() };
    let of = |n| Incarnation { node: NodeId(n), number };
    let (ca_pem, expires) = ("ca".into(), UnixMillis(1 << 40));
    vec![
        Body::InitCluster { id: ClusterId(9), ca_pem, sealed_ca_key: vec![200], sealed_secrets: vec![2], shards: 2 },
        Body::AddJoinToken { hash: [4; 32], expires, uses: 2 },
        Body::AddJoinToken { hash: [5; 32], expires, uses: 300 },
        Body::RemoveJoinToken { hash: [4; 32] },
        Body::AddNode { name: "first".into(), key_hash: [1; 32], join_token: Some([5; 32]), voter_eligible: true },
        add_node(2),
        add_node(3),
        add_node(4),
        add_node(5),
        Body::SetNodeKey { node: NodeId(4), key_hash: [200; 32] },
        register(1),
        register(2),
        register(3),
        Body::SetReplicas { groups: vec![(GroupId(0), vec![NodeId(1)]), (GroupId(2), vec![NodeId(1)])] },
        Body::LeadLeases { term: 5 },
        Body::ExpireLease { incarnation: of(2) },
        Body::ExpireLeaseInTerm { incarnation: of(3), term: 6 },
        Body::LeaveNode { node: NodeId(3) },
        Body::LeftGroups { node: NodeId(3), groups: vec![GroupId(1)] },
        Body::RemoveNode { node: NodeId(5) },
    ]
}

fn tenants() -> Vec<Body> {
    let limits = BrokerLimits { shared_strategy: ShareStrategy::HashTopic, ..BrokerLimits::of(Preset::Beta) };
    let patch = BrokerPatch {
        name: Some(name("c")),
        description: Some("Läden".into()),
        expiration: Some(Some(60)),
        on_publish: Some(Some("https://hook".into())),
        preset: Some(Preset::Beta),
        limits: Some(limits),
        reserved: Some(1),
        cut_off_s: None,
        on_publish_headers: None,
    };
    let token = |id, scope| Body::CreateToken {
        id: TokenId(id),
        hash: [6; 32],
        name: "t".into(),
        scope,
        expires: Some(UnixMillis(9)),
    };
    vec![
        create_account(1),
        create_account(u128::MAX),
        create_account(2),
        Body::UpdateAccount { id: ACCOUNT, name: Some("a".into()), max_namespaces: Some(400) },
        Body::DeleteAccount { id: AccountId(2) },
        create_namespace(1, "ns"),
        create_namespace(2, "gone"),
        Body::UpdateNamespace { id: NAMESPACE, description: Some("d".into()), max_brokers: Some(9) },
        Body::DeleteNamespace { id: NamespaceId(2) },
        create_broker(1, 1, "a"),
        create_broker(2, 1, "b"),
        create_broker(4, 1, "gone"),
        Body::UpdateBroker { id: BrokerId(2), patch },
        Body::DeleteBroker { id: BrokerId(4) },
        Body::RotateKeys { broker: BROKER, next: new_key(20) },
        Body::RemoveKey { broker: BROKER, kid: "kid2".into() },
        Body::Revoke { broker: BROKER, jtis: texts(&["i", "j", "k"]) },
        Body::Unrevoke { broker: BROKER, jtis: texts(&["i"]) },
        token(1, Scope::All),
        token(2, Scope::Account(ACCOUNT)),
        token(3, Scope::All),
        Body::RevokeToken { id: TokenId(3) },
    ]
}

fn trust() -> Vec<Body> {
    let (to, secret) = (SealingKeyId([7; 8]), Bytes::from("new"));
    let authority = Some(ClientAuthority { certificates: "pem".into(), sealed_key: "old".into() });
    let patch = ClientAuthPatch {
        auth_type: Some(AuthType::Both),
        client_id: Some(ClientIdIn::CommonName),
        authority: authority.clone(),
        first_authority: authority,
    };
    let (signing, clients) = (vec![("kid3".into(), secret.clone())], vec![(BROKER, LogIndex(0), secret.clone())]);
    let email = ClientAuthPatch { client_id: Some(ClientIdIn::Email), ..patch.clone() };
    let has_key = |node| TrustCommand::HasSealingKeys { node: NodeId(node), keys: vec![to] };
    let commands = [
        TrustCommand::Replace { broker: BROKER, keys: vec![new_key(21), new_key(22)] },
        TrustCommand::Rotate { broker: BROKER, next: new_key(3), overlap: Some(5000) },
        TrustCommand::Passed { keys: vec![Passed { kid: "kid21".into(), left: 5000, passed: 1000 }] },
        TrustCommand::SetClientAuth { broker: BROKER, patch },
        TrustCommand::SetClientAuth { broker: BrokerId(2), patch: email },
        has_key(1),
        has_key(2),
        has_key(3),
        TrustCommand::Reseal { to, authority: secret, signing, clients },
    ];
    commands.map(Body::Trust).into()
}

fn access() -> Vec<Body> {
    let patch = |text| BrokerPatch { name: Some(name(text)), expiration: Some(Some(30)), ..Default::default() };
    let limits = vec![("client_events".into(), 1)];
    let (publish, subscribe, expires) = (texts(&["p/#"]), texts(&["s/#"]), Some(UnixMillis(8)));
    let passwords =
        Grant { broker: BROKER, kind: StoredKind::Password, expires, publish, subscribe, client_prefix: None };
    let password = |n| NewStored { hash: [n; 32], client: "plug".into(), issued: UnixMillis(3) };
    let event = |address: &str, protocol| AuditEvent {
        origin: Origin {
            token: Some(TokenId(2)),
            name: "t".into(),
            address: address.parse().ok(),
            protocol,
            ..Origin::default()
        },
        action: "a".into(),
        subject: "s".into(),
        details: "d".into(),
        account: Some(ACCOUNT),
        namespace: Some(NAMESPACE),
        broker: None,
    };
    let audited = |change| Body::Administer(Administer::Audited { event: event("::1", AdminProtocol::Rest), change });
    let (id, hash, scope) = (TokenId(4), [8; 32], Scope::Account(ACCOUNT));
    let grant = TokenGrant { role: Role::User, namespace: Some(NAMESPACE), broker: None };
    let viewer = TokenGrant { role: Role::Viewer, namespace: None, broker: None };
    let token = |id, grant| Administer::CreateToken { id, hash, name: "t".into(), scope, expires, grant };
    let stale = Box::new(Body::DeleteBroker { id: BROKER });
    vec![
        Body::ChangeBroker { id: BROKER, patch: patch("d"), limits },
        Body::UpdateBroker { id: BROKER, patch: patch("e") },
        Body::Names(NameChange::FreeBrokerName { id: BROKER, name: name("a") }),
        Body::Names(NameChange::RenameNamespace { id: NAMESPACE, name: name("m") }),
        Body::Names(NameChange::RenameNamespace { id: NAMESPACE, name: name("n") }),
        Body::Names(NameChange::FreeNamespaceName { id: NAMESPACE, name: name("ns") }),
        Body::Stored(StoredChange::Issue { grant: passwords, credentials: vec![password(1), password(2)] }),
        Body::Stored(StoredChange::Delete {
            broker: BROKER,
            hashes: vec![[1; 32]],
            revoked: texts(&["j"]),
            in_use: true,
        }),
        Body::Administer(token(id, grant)),
        Body::Administer(token(TokenId(5), viewer)),
        Body::Administer(Administer::Used { tokens: vec![(id, UnixMillis(600)), (TokenId(1), UnixMillis(0))] }),
        Body::Administer(Administer::Note { event: event("127.0.0.1", AdminProtocol::Join), ended: Ended::Done }),
        audited(Box::new(create_account(3))),
        audited(Box::new(Body::IfUnchanged { modified_on: UnixMillis(1), change: stale })),
        Body::Restore { entries: vec![Entry::Revoked { broker: BROKER, jtis: vec![("l".into(), UnixMillis(4))] }] },
    ]
}

fn rules() -> Vec<Body> {
    let key = |id: &str| LoginKey {
        id: id.into(),
        algorithm: LoginAlgorithm::Rs256,
        public: "n".into(),
        exponent: "e".into(),
    };
    let [url, issuer, audience, client_claim, topics_claim] = ["https://id", "i", "a", "c", "t"].map(String::from);
    let tokens = TokenRules {
        url: Some(url.clone()),
        keys: vec![key("a")],
        issuer,
        audience,
        client_claim,
        topics_claim,
        other_issuers: Vec::new(),
    };
    let login = |from| {
        Some(LoginRules { from, publish: texts(&["p"]), subscribe: texts(&["s"]), any_client_id: false, headers: None })
    };
    let commands = [
        RulesChange::SetHookRules {
            broker: BROKER,
            rules: HookRules { topics: texts(&["a/+"]), deliver_on_failure: true },
        },
        RulesChange::SetLogin { broker: BROKER, rules: login(LoginFrom::Tokens(tokens)) },
        RulesChange::SetLogin { broker: BrokerId(2), rules: login(LoginFrom::Url("https://login".into())) },
        RulesChange::SetLoginKeys { broker: BROKER, url, keys: vec![key("b")] },
    ];
    commands.map(Body::Rules).into()
}

fn pushes() -> Vec<Body> {
    let target = PushTarget { url: "u".into(), dead_letter_topic: Some("dead".into()), attempts: 3, ..<_>::default() };
    let create = |id, text| PushChange::Create {
        id: PushId(id),
        broker: BROKER,
        name: name(text),
        filter: "f".into(),
        target: target.clone(),
        paused: false,
    };
    let (url, dead_letter_topic) = (Some("v".into()), Some(Some("d".into())));
    let patch = PushPatch { url, dead_letter_topic, attempts: Some(4), paused: Some(true), ..<_>::default() };
    let commands = [
        create(1, "p"),
        create(2, "q"),
        PushChange::Update { broker: BROKER, name: name("p"), patch },
        PushChange::Delete { broker: BROKER, name: name("q") },
    ];
    commands.map(Body::Push).into()
}

fn ingests() -> Vec<Body> {
    let key = |n| NewIngestKey {
        scopes: KeyScopes::of(&KeyScope::ALL),
        topics: texts(&["#"]),
        stored: NewStored { hash: [n; 32], client: "key".into(), issued: UnixMillis(1) },
    };
    let bucket = |access| {
        let (endpoint, region) = (Some("e".into()), Some("r".into()));
        Destination::Bucket(Bucket { name: "b".into(), prefix: "p".into(), endpoint, region, access })
    };
    let create = |id: u8, text, to| {
        let settings = Box::new(IngestSettings::new(to));
        IngestChange::Create { id: IngestId(id.into()), broker: BROKER, name: name(text), settings, key: key(id) }
    };
    let patch = Box::new(IngestPatch {
        destination: Some(bucket(BucketAccess::Key { id: "i".into(), sealed: "old".into() })),
        seal_age_ms: Some(1000),
        seal_bytes: Some(4096),
        replicated: Some(true),
        outputs: Some(Outputs { segments: true, parquet: false, views: true }),
    });
    let view = |text: &str| {
        let version = ViewVersion { name: text.into(), number: 2, digest: [9; 32] };
        IngestChange::SetView { id: INGEST, view: IngestView { version, text: "yaml".into() } }
    };
    let commands = [
        create(7, "i", Destination::Folder("/srv".into())),
        create(8, "j", bucket(BucketAccess::Node { profile: Some("p".into()) })),
        create(9, "k", Destination::Folder("/srv".into())),
        IngestChange::Delete { id: IngestId(9) },
        IngestChange::Update { id: INGEST, patch },
        IngestChange::AddKey { id: INGEST, key: key(10) },
        view("v"),
        view("w"),
        IngestChange::RemoveView { id: INGEST, name: "w".into() },
        IngestChange::Reseal { id: INGEST, old: "old".into(), new: "new".into() },
    ];
    commands.map(Body::Ingest).into()
}

fn hubs() -> Vec<Body> {
    let key = |id| AccessKey { id, sealed: "k".into() };
    let handler = |text| HubHandler {
        name: name(text),
        url: "u".into(),
        user_events: texts(&["*"]),
        system_events: texts(&["connect"]),
    };
    let (keys, handlers) = ([key(1), key(2)], vec![handler("a")]);
    let hub = Hub { broker: HUB, name: "Chat".into(), keys, anonymous: true, client_certificates: true, handlers };
    let keys = vec![new_key(6), new_key(7)];
    let commands = [
        HubChange::Create { hub: Box::new(hub), namespace: NAMESPACE, name: name("chat"), keys, session_expiry: None },
        HubChange::Update { broker: HUB, anonymous: Some(false), client_certificates: Some(true) },
        HubChange::ReplaceKey { broker: HUB, secondary: true, key: key(3), others: Vec::new() },
        HubChange::SetHandler { broker: HUB, handler: handler("b") },
        HubChange::RemoveHandler { broker: HUB, name: name("a") },
        HubChange::Reseal { keys: vec![(HUB, AccessKey { id: 1, sealed: "new".into() })] },
    ];
    commands.map(Body::Hub).into()
}
