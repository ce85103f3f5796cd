use std::collections::BTreeSet;

use rookery_metadata::{Level, StoredChange};

use super::*;

impl World {
    fn upgraded() -> Self {
        let mut world = Self::new();
        world.apply(CommandBody::RaiseLevel { to: Level::LATEST });
        world
    }

    /// Issues passwords at `now`.
    fn passwords(
        &mut self,
        broker: BrokerId,
        clients: &[&str],
        acl: TopicAcl,
        lifetime: Option<Lifetime>,
    ) -> Vec<Credential> {
        let clients = Clients::Named(clients.iter().map(ToString::to_string).collect());
        let (count, seed) = (clients.count(), Seed::random(&self.rng));
        let order = Order { clients, acl, lifetime, client_prefix: None };
        let change = new_passwords(&self.state, broker, order, &seed, NOW, &self.rng).unwrap();
        self.apply(CommandBody::Stored(change));
        issued_passwords(&self.state, broker, &seed, count).unwrap()
    }

    fn password(&mut self, client: &str) -> Credential {
        self.passwords(A, &[client], TopicAcl::all(), None).remove(0)
    }

    fn client_of(&self, credential: &Credential, now: UnixMillis) -> Result<String, Denied> {
        let verified = self.verifier.verify(&self.state, None, &credential.token, now)?;
        assert_eq!(
            self.verifier.recognise(&self.state, None, &credential.token, now, || false),
            Some(verified.clone())
        );
        Ok(verified.client_id.to_string())
    }
}

#[test]
fn a_password_fits_into_small_devices_and_nobody_guesses_it() {
    let mut world = World::upgraded();
    let names: Vec<String> = (0..100).map(|n| n.to_string()).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let texts: BTreeSet<String> =
        world.passwords(A, &names, TopicAcl::all(), None).into_iter().map(|it| it.token).collect();
    assert_eq!(texts.len(), 100);
    let letters: BTreeSet<char> = texts.iter().flat_map(|text| text.chars()).collect();
    assert!(texts.iter().all(|text| text.len() <= 30) && !letters.iter().any(|letter| "01iloIO".contains(*letter)));
    assert!((letters.len() as f64).log2() * 26.0 > 128.0, "{letters:?}");
}

#[test]
fn a_request_has_the_same_passwords_at_each_try() {
    let (world, ids) = (World::upgraded(), [RequestId(1), RequestId(2)]);
    let order = || Order { clients: Clients::Generate(2), acl: TopicAcl::all(), lifetime: None, client_prefix: None };
    let hashes = |sealer: &Sealer, ids| {
        let seed = Seed::of_request(sealer, ids);
        match new_passwords(&world.state, A, order(), &seed, NOW, &world.rng).unwrap() {
            StoredChange::Issue { credentials, .. } => credentials.into_iter().map(|it| it.hash).collect::<Vec<_>>(),
            other => panic!("{other:?}"),
        }
    };
    let first = hashes(&world.sealer, ids);
    assert_eq!(hashes(&world.sealer, ids), first);
    assert_ne!(hashes(&world.sealer, [RequestId(1), RequestId(3)]), first);
    assert_ne!(hashes(&world.sealer, [RequestId(3), RequestId(2)]), first);
    assert_ne!(hashes(&Sealer::new([1; 32], &[]), ids), first);
}

#[test]
fn it_says_what_a_token_says() {
    let mut world = World::upgraded();
    let acl = TopicAcl::Apart(Rights { publish: vec!["up/${clientid}".into()], subscribe: Vec::new() });
    let issued = world.passwords(B, &["c"], acl, None).remove(0);
    let verified = world.verify(None, &issued.token).unwrap();
    assert_eq!((verified.broker, &*verified.client_id, &*verified.jti), (B, "c", issued.jti.as_str()));
    assert!(verified.acl.may_publish("up/c") && !verified.acl.may_publish("up/d") && !verified.acl.may_receive("up/c"));
    assert_eq!(verified.expires, issued.expires);
    assert_eq!(world.client_of(&issued, after(3599)), Ok("c".into()), "the broker's credentials are valid for an hour");
    assert_eq!(world.client_of(&issued, after(3600)), Err(Denied::Expired));
    assert_eq!(world.verify(Some(A), &issued.token), Err(Denied::OtherBroker));
    assert_eq!(world.verify(None, &issued.token.to_uppercase()), Err(Denied::UnknownPassword));
    assert_eq!(Verifier::new().bearer(&world.state, issued.token.as_bytes()), Some((B, "c".into())));
    world.apply(CommandBody::DeleteBroker { id: B });
    assert_eq!(verified.still_admitted(&world.state, NOW), Err(Denied::NoBroker));
    assert_eq!(world.verify(None, &issued.token), Err(Denied::UnknownPassword));
}

#[test]
fn it_is_revoked_like_a_token() {
    let mut world = World::upgraded();
    let (one, two, other) = (world.password("c"), world.password("c"), world.password("d"));
    let live = world.verify(None, &one.token).unwrap();
    for named in [one.jti.to_lowercase(), format!(" {}\n", one.token)] {
        let revoked = revocable(&world.state, A, &named).unwrap();
        assert_eq!(revoked, Revoked::Credential(one.jti.clone()));
        let jtis = revoked.entries(&world.state, A, NOW);
        world.apply(CommandBody::Revoke { broker: A, jtis });
        assert_eq!(world.verify(None, &one.token), Err(Denied::Revoked));
        assert_eq!(live.still_admitted(&world.state, NOW), Err(Denied::Revoked));
        assert!(world.verify(None, &two.token).is_ok());
        let jtis: Vec<String> = stored(&world.state, A, &named).into_iter().collect();
        assert_eq!(jtis, std::slice::from_ref(&one.jti));
        world.apply(CommandBody::Unrevoke { broker: A, jtis });
        assert!(world.verify(None, &one.token).is_ok());
    }
    let jtis = revocable(&world.state, A, "c").unwrap().entries(&world.state, A, NOW);
    world.apply(CommandBody::Revoke { broker: A, jtis });
    assert_eq!([&one, &two, &other].map(|it| world.client_of(it, NOW).is_ok()), [false, false, true]);
    let later = world.password("c");
    assert!(world.client_of(&later, NOW).is_ok());
}

#[test]
fn one_is_deleted_by_its_text_its_id_or_its_client() {
    let mut world = World::upgraded();
    let all = world.passwords(A, &["a", "b", "c", "d"], TopicAcl::all(), None);
    let foreign = world.passwords(B, &["c"], TopicAcl::all(), None).remove(0);
    let live = world.verify(None, &all[2].token).unwrap();
    let named = [all[0].token.clone(), all[1].jti.to_lowercase(), "c".into(), "nobody".into()];
    let (hashes, missing) = stored_named(&world.state, A, &named);
    assert_eq!((hashes.len(), missing), (3, vec!["nobody".to_owned()]));
    let deletion = deletion(&world.state, A, hashes.into_iter().collect(), true);
    world.apply(CommandBody::Stored(deletion));
    assert_eq!(all.iter().map(|it| world.client_of(it, NOW).is_ok()).collect::<Vec<_>>(), [false, false, false, true]);
    assert_eq!(live.still_admitted(&world.state, NOW), Err(Denied::UnknownKey), "its connection ends");
    assert!(world.client_of(&foreign, NOW).is_ok());
}

#[test]
fn what_is_of_no_use_is_deleted_after_a_while() {
    let mut world = World::upgraded();
    let day = |days: u64| after(days * 24 * 3600);
    let short = world.passwords(A, &["short"], TopicAcl::all(), Some(Lifetime::Seconds(60))).remove(0);
    let (revoked, with_client, good) = (world.password("revoked"), world.password("client"), world.password("good"));
    let mut jtis = vec![revoked.jti.clone()];
    jtis.extend(revocable(&world.state, A, "client").unwrap().entries(&world.state, A, NOW));
    world.apply(CommandBody::Revoke { broker: A, jtis });
    assert_eq!(unusable(&world.state, day(29)), []);
    for change in unusable(&world.state, day(31)) {
        world.apply(CommandBody::Stored(change));
    }
    assert_eq!(world.state.stored_count(A), 1);
    assert!(world.client_of(&good, day(31)).is_ok());
    for gone in [&short, &revoked, &with_client] {
        assert_eq!(world.verify(None, &gone.token), Err(Denied::UnknownPassword));
    }
    let left: Vec<_> = world.state.revocations(A).filter_map(|(entry, _)| revoked_client(entry)).collect();
    assert_eq!((left, world.state.revocations(A).count()), (vec!["client"], 1), "tokens of that client stay revoked");
    assert_eq!(unusable(&world.state, day(31)), []);
}
