import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterAll, afterEach, beforeEach, describe, expect, test } from "vitest";

import { OrchestratorCli } from "./cli-fixture.ts";

// Tests CLI commands that modify an existing configuration. Staged changes are checked in the registry.

const APPLY = "run `muster topology apply` to apply the change";
const dir = mkdtempSync(join(tmpdir(), "muster-cli-operator-"));
const file = join(dir, "saved");
let cli: OrchestratorCli;
let set: string;
const muster = (text: string, ...more: readonly string[]): Promise<string> => cli.muster(text, ...more);
const staged = () => cli.api.registry.state;

beforeEach(async () => {
  cli = await OrchestratorCli.start();
  await muster("zones create", "rack a");
  await muster("zones create", "rack b");
  for (const n of [1, 2, 3]) await muster(`nodes register tnt${n} --zone 1 --uri tnt${n}.public.i:3301`);
  [set = ""] = /[\da-f-]{36}/.exec(await muster("replicasets create tnt1 tnt2")) ?? [];
});
afterEach(() => cli.close());
afterAll(() => rmSync(dir, { recursive: true }));

describe("replica sets", () => {
  test("replicasets primary stages a new primary", async () => {
    expect(await muster("replicasets primary tnt2")).toBe(`chose tnt2 as the primary of ${set}; ${APPLY}`);
    expect(staged().replicaSets.get(set)?.master).toBe("uuid-2");
  });

  test("adds, disables, enables and removes nodes of a set identified by uuid or node", async () => {
    expect(await muster("replicasets add TNT1 tnt3")).toBe(`added tnt3 to replica set ${set}; ${APPLY}`);
    expect(await muster("replicasets off tnt3")).toBe(`turned tnt3 off; ${APPLY}`);
    expect(staged().replicaSets.get(set)?.nodes[2]).toEqual({ uuid: "uuid-3", off: true });
    await muster("replicasets on tnt3");
    expect(await muster("replicasets remove tnt2")).toBe(`removed tnt2 from replica set ${set}; ${APPLY}`);
    expect(staged().replicaSets.get(set)).toEqual({
      uid: 1,
      uuid: set,
      master: "uuid-1",
      nodes: [
        { uuid: "uuid-1", off: false },
        { uuid: "uuid-3", off: false },
      ],
    });
    expect(await muster(`replicasets delete ${set}`)).toBe(`deleted replica set ${set}; ${APPLY}`);
    expect(staged().replicaSets.size).toBe(0);
  });

  test.each([
    ["primary tnt3", /^muster: tnt3 is not in a replica set; add it with `muster replicasets add SET tnt3`$/],
    [
      "remove tnt1",
      /is the primary of its replica set; first choose another with `muster replicasets primary NODE`$/,
    ],
    ["add nowhere tnt3", /^muster: nowhere is neither a replica set nor a node in one/],
    ["delete tnt3", /^muster: tnt3 is neither a replica set/],
  ])("%s fails with a hint", async (text, expectedMessage) => {
    const before = staged().index;
    expect(await muster(`replicasets ${text}`)).toMatch(expectedMessage);
    expect(staged().index).toBe(before);
  });

  test("finds a set by its name, and changes it although another set changed last", async () => {
    await muster("replicasets create tnt3 --name other");
    expect(await muster("replicasets name tnt1 shop")).toContain(APPLY);
    for (const line of [
      "name other spare",
      "durability shop safe",
      "delete spare",
      "add shop tnt3",
      "cfg shop readahead=65536",
    ])
      expect(await muster(`replicasets ${line}`)).toContain(APPLY);
    expect([...staged().replicaSets.values()]).toMatchObject([{ uuid: set, name: "shop", promise: "safe" }]);
  });

  test("refuses a set's name that is also that of a node in another set", async () => {
    await muster("replicasets create tnt3 --name tnt1");
    expect(await muster("replicasets delete tnt1")).toMatch(/^muster: tnt1 names both .*; use a UUID$/);
  });

  test("refuses to remove a set's only node", async () => {
    await muster("replicasets remove tnt2");
    expect(await muster("replicasets remove tnt1")).toMatch(
      /delete the set with `muster replicasets delete tnt1`$/,
    );
  });

  test("prints database configuration errors below the table", async () => {
    const engines = [{ uuid: "db", name: "db", engine: "tarantool" as const }];
    await cli.api.registry.submit({ type: "member.update", peer: "peer-1", engines }, { by: "agent" });
    await muster("nodes register db --zone 1 --uri a:1");
    await muster("replicasets create db");
    const copy = { name: "x", path: "/srv/x", atMs: 1000, bytes: 2048, reason: "it differs" };
    cli.api.databases.set("peer-1", [
      {
        uuid: "db",
        applied: null,
        error: "memtx_memory: must be\u001b more",
        report: null,
        copies: [copy],
      },
    ]);
    expect((await muster("replicasets")).split("\n").slice(-2)).toEqual([
      String.raw`db has not applied a topology version yet: memtx_memory: must be\u001b more`,
      "db was resynced at 1970-01-01T00:00:01Z (it differs); its previous data is retained on tnt1.public.i in /srv/x, 2.0 KiB",
    ]);
  });
});

describe("database options", () => {
  test("parses value types and keeps options that are not given", async () => {
    expect(await muster("nodes cfg tnt1")).toBe("tnt1 has no engine options set");
    await muster("nodes cfg tnt1 readahead=32640 listen=0.0.0.0:3301 maxmemory=512mb checks=true id=007");
    expect(staged().nodes.get("uuid-1")?.cfg).toEqual({
      readahead: 32_640,
      listen: "0.0.0.0:3301",
      maxmemory: "512mb",
      checks: true,
      id: "007",
    });
    const output = await muster("nodes cfg tnt1 readahead=1 --unset listen,id --unset checks");
    expect(output.split("\n").map((row) => row.split(/ {2,}/))).toEqual([
      ["OPTION", "VALUE"],
      ["maxmemory", "512mb"],
      ["readahead", "1"],
      [APPLY],
    ]);
  });

  test("replicasets cfg updates every database in the set", async () => {
    await muster("nodes cfg tnt2 own=1");
    const output = await muster("replicasets cfg tnt1 readahead=1");
    expect(output).toMatch(/tnt1 +readahead +1\ntnt2 +own +1\ntnt2 +readahead +1\n/);
    expect(JSON.parse(await muster(`replicasets cfg ${set} --json`))).toEqual({
      "uuid-1": { readahead: 1 },
      "uuid-2": { own: 1, readahead: 1 },
    });
  });

  test("reads JSON files, including UTF-16, and rejects invalid ones", async () => {
    writeFileSync(file, '\uFEFF{\r\n  "readahead": 1\r\n}\r\n', "utf16le");
    await muster(`nodes cfg tnt1 own=1`);
    await muster(`nodes cfg tnt1 --file ${file}`);
    expect(staged().nodes.get("uuid-1")?.cfg).toEqual({ readahead: 1 });
    writeFileSync(file, '{\n  "readahead": 2, // more\n}');
    await muster(`nodes cfg tnt1 --file ${file}`);
    expect(staged().nodes.get("uuid-1")?.cfg).toEqual({ readahead: 2 });
    for (const [text, expectedMessage] of [
      ["readahead: 1", ": is not JSON: line 1, column 1"],
      ['{"readahead": 1,\n "readahead": 2}', ": `readahead` is given twice: line 2, column 2"],
      [
        '{"readahead": 9007199254740993}',
        /: contains the number 9007199254740993, which cannot be stored exactly/,
      ],
      ["[1]", ' must contain a JSON object, such as {"readahead": 32640}'],
    ] as const) {
      writeFileSync(file, text);
      const output = await muster(`nodes cfg tnt1 --file ${file}`);
      expect(output.replace(`muster: ${file}`, "")).toMatch(expectedMessage);
    }
    expect(await muster("nodes cfg tnt1 readahead")).toMatch(
      /^muster: readahead is not of the form NAME=VALUE/,
    );
  });

  test("preserves concurrent changes", async () => {
    let others = 0;
    cli.onRequest = async (method) => {
      if (method !== "PUT" || others === 2) return;
      others += 1;
      const cfg = { theirs: others };
      await cli.api.registry.submit({ type: "node.update", uuid: "uuid-1", cfg }, { by: "x" });
    };
    await muster("nodes cfg tnt1 ours=1");
    expect(staged().nodes.get("uuid-1")?.cfg).toEqual({ ours: 1, theirs: 2 });
  });
});

test("nodes are changed and unregistered", async () => {
  expect(await muster("nodes change TNT3 --uri other:1 --zone", "Rack B")).toBe(`updated tnt3; ${APPLY}`);
  expect(staged().nodes.get("uuid-3")).toMatchObject({ uri: "other:1", zoneId: 2 });
  expect(await muster("nodes change tnt3")).toMatch(/^muster: no changes were specified/);
  expect(await muster("nodes unregister tnt1")).toMatch(
    /run `muster replicasets remove` to remove the node from its replica set$/,
  );
  expect(await muster("nodes unregister tnt3")).toBe("tnt3 is unregistered");
  expect(await muster("nodes change tnt3 --uri a:1")).toMatch(
    /^muster: tnt3 is not registered yet; run `muster nodes register/,
  );
});

test("reads a login from a UTF-16 file with CRLF", async () => {
  writeFileSync(file, "\uFEFFshop:hüsh\r\n", "utf16le");
  await muster(`nodes change tnt3 --login-file ${file}`);
  const [node] = Object.values(
    (await cli.api.call("GET", "/api/v1/registry/node/uuid-3")).json.data as object,
  );
  expect(node).toMatchObject({ user: "shop:hüsh" });
});

test("commands still work on a host that cannot decrypt logins", async () => {
  writeFileSync(file, "shop:hush");
  await muster(`nodes change tnt1 --login-file ${file}`);
  cli.api.loginKeys.clear();
  expect((await cli.api.call("GET", "/api/v1/registry/node")).status).toBe(503);
  for (const text of [
    "nodes",
    "replicasets",
    "replicasets cfg tnt1 readahead=1",
    "routers add tnt1",
    "routers",
  ])
    expect(await muster(text), text).toContain("tnt1");
  expect(await muster("nodes cfg tnt1")).toMatch(/readahead +1$/);
});

test("adds, lists and removes routers", async () => {
  expect(await muster("routers")).toBe("no routers; add one with `muster routers add NODE`");
  expect(await muster("routers add tnt2 tnt3")).toBe(`tnt2 is a router\ntnt3 is a router\n${APPLY}`);
  expect((await muster("routers")).split("\n").map((row) => row.split(/ {2,}/))).toEqual([
    ["NODE", "HOST", "ZONE", "STATUS", "REQUESTS/S", "URI"],
    ["tnt2", "tnt2.public.i", "rack a", "online", "-", "tnt2.public.i:3301"],
    ["tnt3", "tnt3.public.i", "rack a", "unreachable", "-", "tnt3.public.i:3301"],
  ]);
  await muster("routers remove tnt2");
  expect([...staged().routers.keys()]).toEqual(["uuid-3"]);
});

test("zones are renamed and deleted", async () => {
  expect(await muster("zones rename 2 hall")).toBe("renamed zone 2 to hall");
  expect(await muster("zones delete hall")).toBe("deleted zone hall");
  expect(await muster("zones delete 1")).toMatch(
    /still contains the nodes .*; move the zone's nodes with `muster nodes change`/,
  );
});

describe("zone weights", () => {
  const TABLE = ["FROM \\ TO  rack a  rack b", "rack a     0       10", "rack b     10      0"].join("\n");
  const BOTH = { 1: { 2: 10 }, 2: { 1: 10 } };

  test("sets both directions by default and warns about one-way weights", async () => {
    expect(await muster("zones weights")).toMatch(/^no zone weights; /);
    expect(await muster("zones weights set 1 2 10")).toBe(
      `changed the weight between rack a and rack b to 10; ${APPLY}`,
    );
    expect(staged().weights).toEqual(BOTH);
    expect(await muster("zones weights")).toBe(TABLE);
    await muster("zones weights load", writeTempFile("{}"));
    await muster("zones weights set 1 2 10 --one-way");
    expect(staged().weights).toEqual({ 1: { 2: 10 } });
    expect(await muster("topology")).toMatch(
      /\nwarning: zone 1 has a weight to zone 2, but zone 2 has no weight to zone 1$/,
    );
  });

  function writeTempFile(text: string, encoding: "utf8" | "utf16le" = "utf8"): string {
    writeFileSync(file, text, encoding);
    return file;
  }

  test.each([
    ["the body of the request", '{"weights": {"1": {"2": 10}, "2": {"1": 10}}}'],
    ["a response", '{"error":{"code":0,"message":"ok"},"data":{"1":{"2":10},"2":{"1":10}},"status":true}'],
    [
      "names, strings and nulls",
      '{"Rack A": {"rack b": "10", "rack a": null}, "rack b": {"1": 10}, "1": null}',
    ],
    ["the command's output", TABLE],
    ["a spreadsheet with semicolons", '"";"rack a";"rack b"\r\n"rack a";;10\r\n"rack b";10,0;\r\n'],
    ["a spreadsheet with commas", "zone,rack a,rack b\nrack a,0,10\nrack b,10,0\n"],
    [
      "a spreadsheet with a title and empty rows",
      "Weights;;\n;;\n;rack a;rack b\nrack a;0;1E+01\n;;\nrack b;10;0\n",
    ],
    ["a spreadsheet that names its separator", 'sep=;\n"a, b";rack a;rack b\nrack a;0;10\nrack b;10;0\n'],
    ["JSON with comments", '// both ways\n{"1": {"2": 10}, "2": {"1": 10,},}'],
    ["cells that were copied", "\track a\track b\nrack a\t\t10\nrack b\t10"],
  ])("from a file: %s", async (_what, text) => {
    for (const [content, encoding] of [
      [text, "utf8"],
      [`\uFEFF${text.replaceAll(/\r?\n/g, "\r\n")}`, "utf8"],
      [`\uFEFF${text}`, "utf16le"],
    ] as const) {
      await muster("zones weights load", writeTempFile("{}"));
      expect(await muster("zones weights load", writeTempFile(content, encoding))).toContain("rack b");
      const { weights } = staged();
      expect([weights[1]?.[2], weights[2]?.[1]]).toEqual([10, 10]);
    }
  });

  test.each([
    ['{"1": {"9": 1}}', 'zone "9" does not exist; run `muster zones` to list zones'],
    ['{"1": {"2": "far"}}', "the weight from 1 to 2 is far; it must be a number of 0 or more"],
    ['{"1": {"2": 1}, "rack a": {"2": 2}}', "the weight from rack a to 2 is specified twice: 1 and 2"],
    ['{"1": {"2": 1}', "the weights file: is not JSON: line 1, column 15"],
    ['{"1": 2}', /^the file does not contain zone weights; expected JSON such as /],
    ['{"1": {"2": 1}, "1": {"2": 2}}', "the weights file: `1` is given twice: line 1, column 17"],
    ["nonsense", "the weights file is neither JSON nor a table with a row and a column for each zone"],
    [
      ",rack a,rack b\n",
      "the weights file is neither JSON nor a table with a row and a column for each zone",
    ],
    [",rack a,\nrack a,0,10\n", 'zone "" does not exist; run `muster zones` to list zones'],
    ["a,1,2\n1,0,1,5", "the row for zone 1 has more cells than the header row"],
  ])("%s is refused, and changes nothing", async (text, expectedMessage) => {
    const before = staged().index;
    const output = await muster("zones weights load", writeTempFile(text));
    expect(output).toMatch(/^muster: /);
    expect(output.slice("muster: ".length)).toMatch(expectedMessage);
    expect(staged().index).toBe(before);
  });
});

describe("sharding", () => {
  test("is set, shown, and printed for a role", async () => {
    expect(await muster("sharding")).toBe("sharding is not configured; enable it with `muster sharding set`");
    expect(await muster("sharding set --buckets 100")).toBe(`staged sharding with 100 buckets; ${APPLY}`);
    expect((await muster("sharding")).split("\n").map((row) => row.split(/ {2,}/))).toEqual([
      ["100 buckets in 1 replica set"],
      ["REPLICASET", "NODE", "ROLE", "ZONE"],
      [set, "tnt1", "primary", "rack a"],
      [set, "tnt2", "replica", "rack a"],
    ]);
    const storage = JSON.parse(await muster("sharding --role storage"));
    expect(storage.sharding[set].replicas["uuid-1"]).toEqual({
      uri: "tnt1.public.i:3301",
      name: "tnt1",
      master: true,
    });
    expect(JSON.parse(await muster("sharding --role router --node tnt3"))).toMatchObject({ zone: "1" });
    expect(await muster("sharding --role router")).toMatch(/^muster: --role router requires --node/);
    expect(await muster("sharding --node tnt3")).toBe("muster: --node requires --role router");
  });

  test("changing an applied bucket count requires --force", async () => {
    await muster("sharding set --buckets 100");
    await muster("topology apply");
    await muster("sharding set --buckets 200");
    expect(await muster("topology apply")).toMatch(
      /^muster: bucket_count: must stay 100, .*nothing was applied/,
    );
    await muster("sharding set --buckets 200 --force");
    expect(await muster("topology apply")).toBe("topology version 2 is applied");
  });
});

test("version clean is staged and prints how to undo it", async () => {
  expect(await muster("topology clean")).toBe(`cleared the staged topology; ${APPLY}`);
  expect([staged().replicaSets.size, staged().nodes.size]).toEqual([0, 3]);
  await muster("topology apply");
  expect(await muster("topology clean --nodes")).toBe(
    `cleared the staged topology; ${APPLY}; to undo, run \`muster topology rollback 1 --force\``,
  );
  expect(staged().nodes.size).toBe(0);
});

test("cluster set toggles automatic failover", async () => {
  expect(await muster("cluster get")).toMatch(/^automatic failover +on$/m);
  expect(await muster("cluster set --automatic-failover off")).toMatch(/^automatic failover +off$/m);
  expect(staged().cluster?.settings.automaticFailover).toBe(false);
  expect(await muster("cluster set --automatic-failover on")).toMatch(/^automatic failover +on$/m);
});
