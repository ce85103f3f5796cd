use super::*;

#[test]
fn the_indexes_follow_each_change_and_a_snapshot() {
    let (mut stored, ingest) = (Stored::default(), IngestId(7));
    let key = StoredKind::IngestKey { ingest, scopes: KeyScopes::of(&[]) };
    let password = StoredKind::Password;
    for (n, broker, client, kind) in
        [(0, 1, "a", password), (1, 1, "b", password), (2, 2, "a", password), (3, 1, "k", key), (255, 1, "a", password)]
    {
        let grant = Grant {
            broker: BrokerId(broker),
            kind,
            expires: None,
            publish: vec![],
            subscribe: vec![],
            client_prefix: None,
        };
        stored.insert(&Arc::new(grant), &NewStored { hash: [n; 32], client: client.into(), issued: UnixMillis(0) });
    }
    let read = Stored::from(Groups::from(stored.clone()));
    assert_eq!((&read.by_client, &read.by_ingest), (&stored.by_client, &stored.by_ingest));
    let of = |stored: &Stored, owner, after| stored.of(owner, after).map(|(hash, _)| hash[0]).collect::<Vec<_>>();
    let a = (BrokerId(1), "a");
    assert_eq!(of(&stored, a, None), [0, 255]);
    assert_eq!(of(&stored, a, Some([0; 32])), [255]);
    assert_eq!(of(&stored, a, Some([255; 32])), [0; 0]);
    assert_eq!(stored.by_ingest[&ingest], OrdSet::unit((UnixMillis(0), [3; 32])));
    stored.remove(BrokerId(2), &[255; 32]);
    stored.remove(BrokerId(1), &[0; 32]);
    assert_eq!(of(&stored, a, None), [255]);
    stored.forget(BrokerId(1));
    assert_eq!((stored.by_client.len(), stored.by_ingest.len()), (1, 0));
}
