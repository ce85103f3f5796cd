//! Turns a plan into definitions for `rookery apply`.

use rookery_admin::api::view::View as _;
use rookery_admin::resources::brokers::actions::limits::preset_limits;
use rookery_admin::resources::definitions::{Model, public_parts};
use rookery_proto::admin::{CreateLinkRequest, Definition};
use serde_json::{Value, json};

use super::plan::Plan;
use crate::cli::args::Of;

pub fn of_plan(plan: &Plan, of: &Of) -> Vec<Definition> {
    let Plan { access, broker, users, links, .. } = plan;
    let define = |kind: &str, name: Option<&String>, mut settings: Value| {
        if let (Some(model), Value::Object(all)) = (Model::of(kind), &mut settings) {
            all.retain(|_, value| *value != "");
            *all = model.without_defaults(std::mem::take(all));
        }
        let path = [&of.namespace, &of.broker].into_iter().chain(name).cloned().collect();
        Definition { kind: kind.to_owned(), path, settings: settings.to_string(), ..Definition::default() }
    };
    let standard = preset_limits("standard").unwrap_or_default();
    let mut limits = plan.limits.clone();
    limits.retain(|name, text| standard.get(name.as_str()) != Some(&*text));
    let broker = json!({
        "limits": limits,
        "auth_type": broker.auth_type,
        "client_id_from": broker.client_id_from,
        "client_ca": public_parts(&broker.client_ca),
    });
    let access = json!({
        "user_topics": access.user_topics.value(),
        "anonymous_topics": access.anonymous_topics.value(),
        "anonymous_any_name": access.anonymous_any_name,
        "certificates_as_users": access.certificates_as_users,
        "certificates_version_1": access.certificates_version_1,
        "forbidden": access.forbidden,
    });
    let namespace =
        Definition { kind: "namespace".to_owned(), path: vec![of.namespace.clone()], partial: true, ..<_>::default() };
    let mut all = vec![namespace, define("broker", None, broker), define("access", None, access)];
    all.extend(
        users.iter().map(|it| define("user", Some(&it.name), json!({"hash": it.hash, "topics": it.topics.value()}))),
    );
    all.extend(links.iter().map(|it| define("link", Some(&it.name), link(it))));
    all
}

fn link(link: &CreateLinkRequest) -> Value {
    json!({
        "rules": link.rules.value(),
        "url": link.url,
        "further_urls": link.further_urls,
        "round_robin": link.round_robin,
        "allow_later": link.allow_later,
        "mqtt_version": link.mqtt_version,
        "client_id": link.client_id,
        "user_name": link.user_name,
        "password": link.password,
        "ca": public_parts(&link.ca),
        "certificate": public_parts(&link.certificate),
        "key": link.key,
        "alpn": link.alpn,
        "no_bridge_bit": link.no_bridge_bit,
        "copy_retained": link.copy_retained,
        "clean_session": link.clean_session,
        "state_topic": link.state_topic,
        "state_local_only": link.state_local_only,
    })
}
