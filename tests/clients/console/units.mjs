// The modules of the console that need no browser.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";
import { laidOut, numbersIn, payloadOf } from "../../../server/admin/console/format.js";
import { commandLine } from "../../../server/admin/console/forms/command.js";
import { MAX_ENTRIES, Tree } from "../../../server/admin/console/topics/tree.js";
import { PINGRESP, PUBLISH, Splitter, packet } from "../../../server/admin/console/try/packets.js";

const payload = (text) => payloadOf(Buffer.from(text));

test("JSON is indented without changing a digit, and bytes become hexadecimal", () => {
  const json = String.raw`{"id":12345678901234567890, "a":[1.0,{}],"s":" \",{ "}`;
  assert.equal(
    laidOut(payload(json)),
    '{\n  "id": 12345678901234567890,\n  "a": [\n    1.0,\n    {}\n  ],\n  "s": " \\",{ "\n}',
  );
  assert.equal(laidOut(payload("{not: json")), "{not: json");
  assert.equal(laidOut(payload([0, 1, 65])), "00 01 41");
  assert.equal(laidOut(payloadOf(Buffer.from("aé").subarray(0, 2), 3)), "a");
  assert.deepEqual(numbersIn(payload('{"a":{"b":2},"c":1e999,"d":null}')), [["a.b", 2]]);
});

test("a shell gets back each word of a command", () => {
  for (const word of ["", "a b", "it's", "$(false) `false`;", "~", "#", "*", "-x", "a\n'\\b\u001b\u202eé", "!!"]) {
    const line = commandLine({ verb: "v", names: [word], flags: { f: word } });
    assert.doesNotMatch(line, /\p{C}/u);
    const words = execFileSync("bash", ["--norc", "-c", `rookery() { printf '%s\\0' "$@"; }; ${line}`])
      .toString()
      .split("\0");
    assert.deepEqual(words, word === "-x" ? ["v", "--f=-x", "--", word, ""] : ["v", word, "--f", word, ""]);
  }
});

test("packets are found wherever their bytes are divided", () => {
  const bytes = Buffer.concat([packet(PUBLISH, 0, new Uint8Array(256)), packet(PINGRESP, 0)]);
  for (let at = 0; at <= bytes.length; at++) {
    const splitter = new Splitter();
    const found = [...splitter.add(bytes.subarray(0, at)), ...splitter.add(bytes.subarray(at))];
    assert.deepEqual(
      found.flatMap((it) => [it.type, it.body.rest.length]),
      [PUBLISH, 256, PINGRESP, 0],
    );
  }
});

test("a tree sorts numbers by value, keeps empty levels, and has the true rate from its first sample", () => {
  const tree = new Tree();
  for (const seconds of [1, 3]) {
    tree.beginSample(seconds);
    for (const name of ["a/10", "a/9", "a/09", "/x", "a/"]) tree.addFlow({ name, messages: 4 * seconds });
    assert.equal(tree.rate(tree.root).toFixed(6), "20.000000");
  }
  assert.deepEqual(
    tree.visible().map((it) => it.path),
    ["", "/x", "a", "a/", "a/9", "a/09", "a/10"],
  );
  assert.equal(tree.root.topics, 5);
});

test("a tree is bounded in size and depth", () => {
  const [wide, deep] = [new Tree(), new Tree()];
  for (let topic = 0; topic <= MAX_ENTRIES; topic++) wide.addFlow({ name: String(topic), messages: 1 });
  assert.deepEqual([wide.isFull, wide.root.topics], [true, MAX_ENTRIES]);
  deep.addRetained("/".repeat(60_000), {});
  assert.equal(deep.visible().at(-1).path.length, 60_000);
});

test("the filter of a branch matches nothing that the tree hides", () => {
  for (const [filter, wanted] of Object.entries({
    "": "s/1/#",
    "s/#": "s/1/#",
    "+/+/status": "s/1/status",
    "s/+/+/#": "s/1/+/#",
  })) {
    const tree = Object.assign(new Tree(), { filter });
    tree.addFlow({ name: "s/1/status", messages: 1 });
    assert.equal(tree.filterOf(tree.visible()[1]), wanted);
  }
});

test("an estimate gives a rate to a branch, but not to a topic that it has met once", () => {
  const tree = new Tree();
  tree.beginSample(1, false);
  for (const level of "abcde") tree.addFlow({ name: `s/${level}`, messages: 128 });
  assert.deepEqual(tree.visible().slice(0, 2).map(tree.knowsRate), [true, false]);
});
