use clap::{CommandFactory as _, Parser as _};

use super::*;

mod released;

#[test]
fn the_arguments_are_consistent() {
    Cli::command().debug_assert();
}

#[test]
fn the_commands_of_the_examples_are_understood() {
    for line in [
        "account create acme --max-namespaces 7",
        "account delete 0123456789abcdef0123456789abcdef",
        "namespace list --account 0123456789abcdef0123456789abcdef",
        "account list",
        "account update --preset beta",
        "account update 0123456789abcdef0123456789abcdef --max-namespaces 7",
        "namespace create my-namespace",
        "namespace list --output json",
        "broker create example-broker --namespace=my-namespace --description d --expiration 48h",
        "broker update example-broker --ns my-namespace --expiration -1",
        "broker issue example-broker --namespace=N --number=2 --expiration=48h",
        "broker issue example-broker --namespace=N --client-id a --client-id b --exp -1",
        "broker revoke B --namespace=N --jti=ONE --jti=TWO",
        "broker unrevoke B --namespace=N --jti=ONE",
        "broker revoke B --namespace=N dev-7 01KCYZ7Q4T",
        "broker show-revocations B --namespace=N",
        "broker public-keys B --namespace=N --endpoint http://localhost:1",
        "broker rotate-keys B --namespace=N --overlap 7d",
        "broker rotate-keys B --namespace=N --now",
        "broker remove-key B --namespace=N -kid_that_begins_so",
        "cluster change-key",
        "broker update B --namespace=N --auth-type MTLS_AND_TOKEN --client-id-from san_uri --client-ca own",
        "broker issue B --namespace=N --type MTLS --client-id a --csr a.csr",
        "client list",
        "client list --broker B --namespace N --node a --prefix dev- --limit 5",
        "client describe dev-7 --broker B --ns N",
        "client kick dev-7 --broker B --ns N --session",
        "push create orders --broker B --ns N --filter orders/# --url https://a --dead-letter-topic d --attempts 3",
        "push update orders --broker B --ns N --attempts 3",
        "push list --broker B --ns N",
        "queue create jobs --broker B --ns N --filter jobs/# --keep 7d --partitions 4 --partition-bytes 512MB",
        "queue create jobs --broker B --ns N --filter jobs/# --keep -1",
        "queue purge jobs --broker B --ns N",
        "push pause orders --broker B --ns N",
        "context add prod --endpoint https://a:7947 --api-token-file t --api-ca c --ns shop",
        "context add dev --dev-dir rookery-data",
        "namespace rename my-namespace shop",
        "namespace free-name shop my-namespace",
        "broker rename hello hallo --ns shop",
        "broker free-name hallo hello --ns shop",
        "context use prod",
        "context use --none",
        "context list --output json",
        "broker list --ns n --context prod",
        "broker issue B --namespace=N --type password --number 5000 --csv-out f",
        "broker issue B --namespace=N --type PASSWORD --csv-in f --csv-out g --exp 30d --publish up/${clientid}",
        "broker show-credentials B --namespace=N --client-id dev-7",
        "broker delete-credentials B --namespace=N dev-7 --csv-in f",
        "token create ci --expiration 30d",
        "token create board --role Viewer --ns shop",
        "audit --after 5 --output json",
        "audit --to audit.jsonl --follow --data-dir d",
        "cluster init --config r.toml --node-name a",
        "cluster join host:7946 --token t --node-data-dir d",
        "cluster members",
        "serve --config r.toml --listeners-mqtt 127.0.0.1:1883",
        "sub --url mqtts://h:8883 --ca f --client-id c --token t --qos 1 hello/#",
        "pub --url mqtts://h:8883 --ca f --client-id c --token t --qos 1 hello/world hi",
        "bench pairs --pubs 50 --qos 1 --inflight 20",
        "bench admin --clients 8 --endpoint http://a:1,http://b:1 --api-token-file f",
        "health --live 127.0.0.1:7948",
        "health --config r.toml",
        "completions bash",
    ] {
        let words = std::iter::once("rookery").chain(line.split(' '));
        if let Err(error) = Cli::try_parse_from(words) {
            panic!("{line}: {error}");
        }
    }
    for line in [
        "broker issue b",
        "broker issue b --ns n --csv-in f --client-id c",
        "broker delete-credentials b --ns n",
        "broker revoke b --ns n x --no",
        "broker revoke b --ns n",
        "broker create b --ns n --expiration 5x",
        "token",
        "push create orders --broker B --ns N --filter a",
        "push update orders --broker B --ns N",
        "token create x --role root",
        "audit --after 5 --to f",
    ] {
        let words = std::iter::once("rookery").chain(line.split(' '));
        assert!(Cli::try_parse_from(words).is_err(), "{line}");
    }
}

#[test]
fn each_command_has_a_manual_page() {
    let folder = std::env::temp_dir().join(format!("rookery-manual-{}", std::process::id()));
    std::fs::create_dir_all(&folder).unwrap();
    run(Cli { command: Command::ManPages { folder: folder.clone() } }).unwrap();
    let page = |name: &str| std::fs::read_to_string(folder.join(format!("{name}.1"))).unwrap_or_default();
    let cli = Cli::command();
    for command in cli.get_subcommands().filter(|command| !command.is_hide_set()) {
        let page = page(&format!("rookery-{}", command.get_name()));
        assert!(page.contains(".SH SYNOPSIS"), "{}: {page:?}", command.get_name());
    }
    assert!(page("rookery").contains("Exit codes"), "the first page has what `rookery help` ends with");
    assert!(page("rookery-cluster-join").contains("join token"), "commands of commands have pages, too");
    assert_eq!(page("rookery-man-pages"), "", "hidden commands have none");
    std::fs::remove_dir_all(&folder).unwrap();
}
