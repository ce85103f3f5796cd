// Ingests, with their keys and views.

import { call } from "../api.js";
import { h } from "../dom.js";
import { duration, size } from "../format.js";
import { inBroker } from "../forms/command.js";
import { action, secrets } from "../forms/dialog.js";
import { live } from "../poll.js";
import { href, may } from "../session.js";
import { card, mono, muted, notice, row, table } from "../widgets.js";
import { changesOf } from "./delivery.js";
import { EVERY_MS, lastError, listCard, named, secretField, stateBadge, switchField } from "./resource.js";

/** @import {Ingest, IngestView, Operations} from "../operations" */
/** @import {Scope, Visit} from "../session.js" */

/** @param {Visit} visit */
export function ingestsPage({ scope, query, signal }) {
  const chosen = query.get("ingest");
  if (chosen)
    return [
      row(h("a", { href: href("ingests") }, "← All ingests")),
      ingestKeys(scope, chosen, signal),
      ingestViews(scope, chosen, signal),
    ];
  /** @param {Ingest & Operations["describeIngestStatus"]["result"]} ingest */
  function cells(ingest) {
    const change = changesOf(scope, "ingest", "ingest", ingest.name);
    return {
      Name: named(ingest.name, mono(ingest.destination)),
      State: stateBadge(ingest.state ?? "unknown"),
      Backlog: [size(ingest.backlog_bytes ?? 0), h("small", {}, `${size(ingest.delivered_bytes ?? 0)} delivered`)],
      Lag: duration(ingest.lag_ms ?? 0),
      Files: [
        String(ingest.view_files ?? 0),
        ingest.median_file_bytes ? h("small", {}, `median ${size(ingest.median_file_bytes)}`) : null,
        ...(ingest.warnings ?? []).map((warning) => h("small", {}, warning)),
      ],
      "Dead letters": ingest.dead_letters,
      "Last error": lastError({ last_error: ingest.error ?? null }),
      Actions: [
        may("user") && h("a", { class: "button", href: href("ingests", { ingest: ingest.name }) }, "Keys and views"),
        action("Edit", "updateIngest", {
          ...change("Update"),
          fields: [
            { name: "destination", current: ingest.destination },
            switchField("replicated", ingest.replicated),
            {
              name: "seal_age_ms",
              label: "Seal age (ms)",
              current: ingest.seal_age_ms,
              flag: (ms) => ({ "seal-age": `${ms}ms` }),
            },
            { name: "seal_bytes", label: "Seal size (bytes)", current: ingest.seal_bytes, flag: "seal-size" },
            { name: "outputs", current: ingest.outputs, required: true },
            { name: "s3_profile", current: ingest.s3_profile },
            { name: "s3_endpoint", current: ingest.s3_endpoint },
            { name: "s3_region", current: ingest.s3_region },
            { name: "s3_access_key_id", label: "S3 access key ID", hint: "Empty: as it is." },
            secretField("s3_secret_access_key", "s3-secret-file"),
            "check",
          ],
          done: ({ warnings = [] }) => warnings.length > 0 && warnings.map((warning) => notice("warn", warning)),
        }),
        action("Delete", "deleteIngest", {
          ...change("Delete"),
          warning: "Its keys stop working, and what it has not delivered may be lost.",
        }),
      ],
    };
  }
  return listCard(signal, {
    title: `Ingests of ${scope.broker}`,
    about: "An ingest delivers what devices send to S3 or a directory. Its views turn it into tables.",
    tools: action("New ingest", "createIngest", {
      title: "Create an ingest",
      request: scope,
      command: inBroker(scope, "ingest create"),
      fields: [
        "name",
        {
          name: "destination",
          hint: "`s3://BUCKET/PREFIX`, or the absolute path of a directory in the nodes' `ingest.folder`.",
        },
        "replicated",
        "s3_endpoint",
        "s3_region",
        { name: "s3_access_key_id", label: "S3 access key ID" },
        secretField("s3_secret_access_key", "s3-secret-file"),
        "check",
      ],
      done: ({ api_key, warnings = [] }) => [
        warnings.map((warning) => notice("warn", warning)),
        secrets({ "Its first key": api_key }),
      ],
    }),
    async load(page) {
      const all = await call("listIngests", { ...scope, ...page });
      return Promise.all(
        all.map(async (it) => ({ ...it, ...(await call("describeIngestStatus", { ...scope, ingest: it.name })) })),
      );
    },
    cells,
  });
}

/** @param {Scope} scope @param {string} ingest @param {AbortSignal} signal */
function ingestKeys(scope, ingest, signal) {
  const request = { ...scope, ingest };
  return listCard(signal, {
    title: `Keys of ${ingest}`,
    about: "Devices and programs send to the ingest with one of these.",
    tools: action("New key", "createIngestKey", {
      title: `Create a key for ${ingest}`,
      request,
      command: inBroker(scope, "ingest key create", [ingest]),
      fields: ["label", { name: "scopes", flag: "scope" }],
      done: ({ api_key }) => secrets({ Key: api_key }),
    }),
    load: (page) => call("listIngestKeys", { ...request, ...page }),
    cells: ({ id, label, scopes, revoked }) => ({
      Key: named(label, mono(id)),
      Scopes: revoked ? "revoked" : scopes.join(", "),
      Actions: action("Delete", "deleteIngestKey", {
        title: `Delete the key ${label || id}`,
        warning: "It never works again.",
        request: { ...request, key: id },
        command: inBroker(scope, "ingest key delete", [ingest, id]),
      }),
    }),
  });
}

/** @param {Scope} scope @param {string} ingest @param {AbortSignal} signal */
function ingestViews(scope, ingest, signal) {
  const request = { ...scope, ingest };
  /** @param {IngestView} [old] */
  const set = (old) =>
    action(old ? "Edit" : "New view", "setIngestView", {
      title: old ? `Change the view ${old.name}` : "Add a view",
      about:
        "A changed view needs a higher version. It applies to new segments; `rookery ingest view rebuild` applies it to older ones.",
      request,
      command: () => inBroker(scope, "ingest view set", [ingest, "FILE"]),
      fields: [{ name: "definition", kind: "file", initial: old?.definition }],
      done(views) {
        const warnings = views.flatMap((view) => view.warnings ?? []);
        return warnings.length > 0 && warnings.map((warning) => notice("warn", warning));
      },
    });
  const views = live(signal, EVERY_MS, async () =>
    table(await call("listIngestViews", request), "No views yet.", (view) => ({
      Name: named(view.name),
      Version: view.version,
      Actions: [
        set(view),
        action("Remove", "removeIngestView", {
          title: `Remove the view ${view.name}`,
          warning: "Its definition is lost. Its files stay in the destination.",
          request: { ...request, view: view.name },
          command: inBroker(scope, "ingest view remove", [ingest, view.name]),
        }),
      ],
    })),
  );
  return card(`Views of ${ingest}`, set(), muted("A view turns records into typed columns."), views);
}
