//! Every setting survives an export and an apply.

use std::collections::BTreeSet;
use std::path::Path;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, IsCa, Issuer, KeyIdMethod, KeyPair,
    date_time_ymd,
};
use rookery_admin::resources::definitions::Model;
use rookery_edge::outbound::testing::{ok, server};
use serde_json::{Value, json};

use super::{assert_unchanged, cli, write};
use crate::dev::Cluster;
use crate::harness::{PROGRAM, folder, free_address, in_regions, json_of, turn};

/// Writes the files that everything.yaml refers to. Returns a key set and a revocation list.
fn write_references(cluster: &Cluster) -> (String, String) {
    let key = KeyPair::generate().expect("a key");
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca = params.self_signed(&key).expect("is signed").pem();
    let keys = json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": "k", "x": "A".repeat(43)}]}).to_string();
    write(cluster, "ca.pem", &ca.replace('\n', "\r\n"));
    write(cluster, "identity.pem", &(ca + &key.serialize_pem()));
    write(cluster, "keys.json", &keys);
    write(cluster, "password", "\u{feff}s3cret\r\n");
    write(cluster, "headers", "Authorization: Bearer s3cret\nX-Team: a\n");
    write(cluster, "view.yaml", include_str!("../../../../docs/examples/temperature_readings.yaml"));
    let list = CertificateRevocationListParams {
        this_update: date_time_ymd(2020, 1, 1),
        next_update: date_time_ymd(2040, 1, 1),
        crl_number: 1u64.into(),
        issuing_distribution_point: None,
        revoked_certs: Vec::new(),
        key_identifier_method: KeyIdMethod::Sha256,
    };
    (keys, list.signed_by(&Issuer::new(params, key)).and_then(|it| it.pem()).expect("is signed"))
}

/// Adds each `KIND` and `KIND.SETTING` below `parent`.
fn collect(kind: &'static str, parent: &Value, found: &mut BTreeSet<String>) {
    for Model { spec, .. } in Model::within(kind) {
        let Some(section) = parent.get(spec.section) else { continue };
        for resource in section.as_array().map_or(std::slice::from_ref(section), Vec::as_slice) {
            found.insert(spec.kind.to_owned());
            found.extend(resource.as_object().into_iter().flatten().map(|(name, _)| format!("{}.{name}", spec.kind)));
            collect(spec.kind, resource, found);
        }
    }
}

fn assert_has_every_setting(export: &Value) {
    // It needs three regions, and has its own test.
    let mut found = BTreeSet::from(["broker.survive".to_owned()]);
    collect("", export, &mut found);
    for Model { spec, fields, .. } in Model::all() {
        let stored = fields.iter().filter(|it| !spec.write_only.contains(&it.name));
        for name in stored.map(|it| format!("{}.{}", spec.kind, it.name)).chain([spec.kind.to_owned()]) {
            assert!(found.contains(&name), "the export lacks {name}: is it in everything.yaml?");
        }
    }
}

/// The file, and its secrets.
async fn export(cluster: &Cluster) -> (String, String) {
    let file = cli(cluster, "export --secrets secrets.yaml").await;
    (file, std::fs::read_to_string(cluster.folder().join("secrets.yaml")).expect("was written"))
}

#[tokio::test]
#[ignore = "cluster: two clusters with every kind of resource"]
async fn the_export_of_every_feature_applied_to_an_empty_cluster_exports_the_same() {
    let _turn = turn(6).await;
    let start = async || {
        Cluster::start_with(Path::new(PROGRAM), &folder(), 3, &["--regions", "eu"]).await.expect("the cluster comes up")
    };
    let first = start().await;
    let (keys, list) = write_references(&first);
    let (keys_at, _, _keys_server) = server(ok(&keys)).await;
    let (list_at, _, _list_server) = server(ok(&list)).await;
    let addresses = [("$SERVER", keys_at), ("$CRL", list_at), ("$CLOSED", free_address())];
    let filled =
        |text: &str| addresses.iter().fold(text.to_owned(), |text, (name, at)| text.replace(name, &at.to_string()));

    let least = filled(include_str!("least.yaml"));
    write(&first, "least.yaml", &least);
    cli(&first, "apply least.yaml").await;
    assert_eq!(cli(&first, "export").await, least, "the file's defaults are those of the API");

    write(&first, "everything.yaml", &filled(include_str!("everything.yaml")));
    cli(&first, "apply everything.yaml").await;
    assert_has_every_setting(&json_of(&first, "export").await);
    assert_unchanged(&first, "everything.yaml --prune").await;
    cli(&first, "export --to kept.yaml").await;
    assert_unchanged(&first, "kept.yaml --prune").await;

    let (file, secrets) = export(&first).await;
    for public in [&file, &cli(&first, "export").await] {
        assert!(!["s3cret", "PRIVATE", "pbkdf2"].iter().any(|secret| public.contains(secret)), "{public}");
    }
    assert_eq!(secrets.matches("s3cret").count(), 7, "{secrets}");
    let second = start().await;
    // No PostgreSQL or Kafka runs here.
    let unchecked = ["url: postgres", "url: kafka"]
        .iter()
        .fold(file.clone(), |text, url| text.replace(url, &format!("check: false\n            {url}")));
    write(&second, "all.yaml", &unchecked);
    write(&second, "secrets.yaml", &secrets);
    cli(&second, "apply all.yaml").await;
    assert_eq!(export(&second).await, (file, secrets));

    let mut edited = json_of(&first, "export").await;
    edited["namespaces"][0]["hubs"][1]["handlers"].as_array_mut().expect("has two").reverse();
    let expected = edited.clone();
    let ca = &mut edited["namespaces"][1]["brokers"][0]["client_ca"];
    *ca = format!("{}\n{list}", ca.as_str().expect("is PEM")).into();
    write(&first, "edited.json", &edited.to_string());
    assert!(cli(&first, "apply edited.json").await.contains("uploaded_crls: [] -> "));
    assert_unchanged(&first, "edited.json").await;
    assert_eq!(json_of(&first, "export").await, expected);

    cli(&first, "apply least.yaml --prune").await;
    let pruned = cli(&first, "export --namespace demo").await;
    assert!(least.ends_with(&pruned), "settings that are left out return to their defaults: {pruned}");
    cli(&first, "broker describe tokens --namespace shop").await;
}

#[tokio::test]
#[ignore = "long: three regions"]
async fn a_broker_that_survives_its_region_is_exported_as_it_was_applied() {
    let cluster = in_regions(3, "eu,us,ap").await;
    let broker = json!({"name": "b", "home": "eu", "survive": "region"});
    let file = json!({"namespaces": [{"name": "shop", "brokers": [broker]}]});
    write(&cluster, "f.json", &file.to_string());
    cli(&cluster, "apply f.json").await;
    assert_eq!(json_of(&cluster, "export --namespace shop").await, file);
}
