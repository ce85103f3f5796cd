//! The files of `web/`, which are part of the program.

macro_rules! embed {
    ($($name:literal),* $(,)?) => { &[$(($name, include_str!(concat!("../../../../console/", $name)))),*] };
}

const FILES: &[(&str, &str)] = embed![
    "admin/access.js",
    "admin/accounts.js",
    "admin/audit.js",
    "admin/authentication.js",
    "admin/backlog.js",
    "admin/bridges.js",
    "admin/ceilings.js",
    "admin/delivery.js",
    "admin/domains.js",
    "admin/hooks.js",
    "admin/ingests.js",
    "admin/limits.js",
    "admin/logins.js",
    "admin/push.js",
    "admin/resource.js",
    "admin/rules.js",
    "admin/sso.js",
    "admin/tenants.js",
    "api.js",
    "brokers/connect.js",
    "brokers/figures.js",
    "brokers/moves.js",
    "brokers/overview.js",
    "brokers/usage.js",
    "clients/list.js",
    "clients/page.js",
    "clients/refusals.js",
    "clients/trace.js",
    "cluster/history.js",
    "cluster/map.js",
    "cluster/page.js",
    "cluster/resources.js",
    "dom.js",
    "figures.css",
    "filters.js",
    "format.js",
    "forms/command.js",
    "forms/dialog.js",
    "forms/inputs.js",
    "icon.svg",
    "index.html",
    "main.js",
    "narrow.css",
    "plot.js",
    "poll.js",
    "session.js",
    "sign_in.js",
    "style.css",
    "topics/detail.js",
    "topics/feed.js",
    "topics/list.js",
    "topics/page.js",
    "topics/recent.js",
    "topics/tree.js",
    "try/client.js",
    "try/packets.js",
    "try/page.js",
    "widgets.js",
];

/// The content type and the text of a file.
pub fn find(name: &str) -> Option<(&'static str, &'static str)> {
    let wanted = if name.is_empty() { "index.html" } else { name };
    let (name, text) = FILES.iter().find(|(name, _)| *name == wanted)?;
    let kind = match name.rsplit_once('.')?.1 {
        "html" => "text/html; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "svg" => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    Some((kind, text))
}
