import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { OrchestratorCli } from "./cli-fixture.ts";
import type { OrchestratorFixture } from "./orchestrator-fixture.ts";

// Runs CLI commands against the real orchestrator API, to check that both agree on the wire format.

const dir = mkdtempSync(join(tmpdir(), "muster-cli-orchestrator-"));
let line: OrchestratorCli;
let api: OrchestratorFixture;
const muster = (text: string, ...more: readonly string[]): Promise<string> => line.muster(text, ...more);

beforeEach(async () => {
  line = await OrchestratorCli.start();
  api = line.api;
});
afterEach(() => line.close());
afterEach(() => rmSync(join(dir, "login"), { force: true }));

const register = (n: number): Promise<string> =>
  muster(`nodes register tnt${n} --zone 1 --uri tnt${n}.public.i:3301`);

async function makeSet(): Promise<string> {
  await muster("zones create", "rack a");
  for (const n of [1, 2, 3]) await register(n);
  return muster("replicasets create tnt1 tnt2 tnt3 --primary tnt2");
}

test("builds a replica set from scratch, applies it and rolls back a change", async () => {
  expect(await muster("zones")).toBe("no zones; create one with `muster zones create NAME`");
  expect(await muster("zones create", "rack a")).toBe("created zone rack a with ID 1");
  expect(await muster("zones")).toBe("ID  NAME\n1   rack a");
  expect((await muster("nodes")).split("\n")).toEqual([
    "NODE  HOST           STATE     ZONE  URI  UUID",
    "tnt1  tnt1.public.i  detected  -     -    uuid-1",
    "tnt2  tnt2.public.i  detected  -     -    uuid-2",
    "tnt3  tnt3.public.i  detected  -     -    uuid-3",
  ]);
  expect(await register(1)).toBe("registered tnt1 in zone rack a");
  await muster("nodes register uuid-2 --uri tnt2.public.i:3301 --zone", "rack a");
  await register(3);
  expect(await muster("nodes")).toContain("tnt2.public.i  registered  rack a  tnt2.public.i:3301  uuid-2");
  expect(await muster("replicasets")).toBe(
    "no replica sets; create one with `muster replicasets create NODES`",
  );
  const created = await muster("replicasets create tnt1 tnt2 tnt3 --primary tnt2");
  const [uuid = ""] = /[\da-f-]{36}/.exec(created) ?? [];
  expect(created).toBe(`staged replica set ${uuid} with primary tnt2`);
  expect((await muster("topology")).split("\n").map((row) => row.split(/ {2,}/))).toEqual([
    ["no topology version is applied yet; `muster topology apply` would change:"],
    ["CHANGE", "TYPE", "NAME", "FIELDS"],
    ["add", "zone", "rack a", "-"],
    ["add", "node", "tnt1", "-"],
    ["add", "node", "tnt2", "-"],
    ["add", "node", "tnt3", "-"],
    ["add", "replica set", uuid, "-"],
  ]);
  expect(await muster("topology apply")).toBe("topology version 1 is applied");
  expect(await muster("topology diff")).toBe("topology version 1 is applied; nothing is staged");
  expect((await muster("replicasets")).split("\n").map((row) => row.split(/ {2,}/))).toEqual([
    ["REPLICASET", "NODE", "HOST", "ROLE", "STATUS", "REQUESTS/S", "URI"],
    [uuid, "tnt1", "tnt1.public.i", "replica", "online", "-", "tnt1.public.i:3301"],
    [uuid, "tnt2", "tnt2.public.i", "primary", "online", "-", "tnt2.public.i:3301"],
    // The agent on tnt3 is unreachable.
    [uuid, "tnt3", "tnt3.public.i", "replica", "unreachable", "-", "tnt3.public.i:3301"],
  ]);
  await api.call("POST", `/api/v1/replicaset/${uuid}/master`, { instance_uuid: "uuid-1" });
  expect(await muster("topology")).toMatch(/change {2}replica set {2}\S+ {2}primary$/);
  expect(await muster("topology apply")).toBe("topology version 2 is applied");
  expect(await muster("topology rollback 1")).toBe("topology version 3 is applied (a rollback to version 1)");
  expect(await muster("replicasets")).toMatch(/tnt2\.public\.i {2}primary/);
});

test("replicasets durability stages the durability mode", async () => {
  await makeSet();
  await muster("topology apply");
  expect(await muster("replicasets durability tnt1 safe")).toMatch(
    /^changed the durability of \S+ to safe; run `muster topology apply`/,
  );
  expect(await muster("topology")).toMatch(/change {2}replica set {2}\S+ {2}durability$/);
});

test("replicasets name assigns a valid, unique name", async () => {
  await makeSet();
  expect(await muster("replicasets name tnt1 shop")).toMatch(
    /^renamed replica set \S+ to shop; run `muster topology apply`/,
  );
  expect(await muster("replicasets name tnt1 a/b")).toMatch(/^muster: .*name/);
  expect(await muster("replicasets")).toMatch(/^replica set \S+ is named shop$/m);
  await muster("replicasets remove tnt3");
  expect(await muster("replicasets create tnt3 --name shop")).toMatch(
    /is already used by another replica set/,
  );
  expect(await muster("replicasets create tnt3 --name cache")).toMatch(
    /^staged replica set \S+ with primary/,
  );
});

test("topology show lists each node with its role", async () => {
  expect(await muster("topology show")).toBe(
    "muster: no topology version is applied yet; run `muster topology apply` to create the first",
  );
  const [uuid = ""] = /[\da-f-]{36}/.exec(await makeSet()) ?? [];
  await muster("replicasets remove tnt3");
  await muster("routers add tnt3");
  await muster("nodes cfg tnt1 readahead=32640 hot=true");
  await muster("sharding set --buckets 30");
  await muster("topology apply");
  await muster("replicasets delete", uuid);
  await muster("topology apply");
  await muster("topology rollback 1");
  const [head, ...rows] = (await muster("topology show")).split("\n").map((row) => row.split(/ {2,}/));
  expect(head).toEqual([
    expect.stringMatching(
      /^topology version 3, created \d{4}-\d\d-\d\dT[\d:]{8}Z \(a rollback to version 1\)$/,
    ),
  ]);
  expect(rows).toEqual([
    ["data is sharded into 30 buckets"],
    ["REPLICASET", "NODE", "HOST", "ROLE", "ZONE", "URI", "OPTIONS"],
    [uuid, "tnt1", "tnt1.public.i", "replica", "rack a", "tnt1.public.i:3301", "hot=true readahead=32640"],
    [uuid, "tnt2", "tnt2.public.i", "primary", "rack a", "tnt2.public.i:3301", "-"],
    ["-", "tnt3", "tnt3.public.i", "router", "rack a", "tnt3.public.i:3301", "-"],
  ]);
  expect(await muster("topology show 2")).not.toContain("primary");
  expect(JSON.parse(await muster("topology show 1 --json"))).toMatchObject({ version: 1, bucket_count: 30 });
});

describe("errors suggest the next step", () => {
  test.each([
    [
      "nodes register tnt1 --zone 7 --uri a:1",
      "zone 7 does not exist; list zones with `muster zones`, or create it with `muster zones create`",
    ],
    [
      "nodes register tnt9 --zone 1 --uri a:1",
      "database node tnt9 does not exist; run `muster nodes` to list nodes",
    ],
    [
      "nodes register tnt1 --zone 1 --uri a:1",
      "the node uuid-1 is already registered; run `muster nodes change` to change the node",
    ],
    ["replicasets create tnt1 --primary tnt2", "the primary tnt2 must be one of the listed nodes"],
    [
      "replicasets create tnt1",
      /^the node uuid-1 is in use by the replica set \S+; run `muster replicasets remove` to remove the node/,
    ],
    ["topology rollback 9 --force", "topology version 9 does not exist"],
    ["topology show 9", "topology version 9 does not exist"],
    ["topology rollback 1", "topology version 1 does not exist"],
  ])("%s", async (line, expectedMessage) => {
    await makeSet();
    const before = api.registry.state.replicaSets;
    const output = await muster(line);
    expect(output).toMatch(/^muster: /);
    expect(output.slice("muster: ".length)).toMatch(expectedMessage);
    expect(api.registry.state.replicaSets).toEqual(before);
  });

  test("a rollback that would lose what is staged", async () => {
    await makeSet();
    await muster("topology apply");
    const expectedMessage =
      "would be lost; review with `muster topology diff`, or use --force to roll back anyway";
    await muster("zones create x");
    expect(await muster("topology rollback 1")).toBe(`muster: a staged change ${expectedMessage}`);
    await muster("zones create y");
    expect(await muster("topology rollback 1")).toBe(`muster: 2 staged changes ${expectedMessage}`);
  });

  test("a node that is only detected", async () => {
    expect(await muster("replicasets create tnt1")).toBe(
      "muster: tnt1 is not registered yet; run `muster nodes register tnt1 --zone ZONE --uri HOST:PORT`",
    );
  });

  test("an invalid staged configuration", async () => {
    await makeSet();
    await api.call("PUT", "/api/v1/registry/node/uuid-1", { uri: "nowhere" });
    expect(await muster("topology apply")).toBe(
      "muster: the uri of the node uuid-1: must be HOST:PORT, without credentials; nothing was applied; fix the staged topology with `muster nodes change`, `muster replicasets` or `muster sharding`",
    );
  });
});

describe("database logins", () => {
  test("are read from files and never printed", async () => {
    await muster("zones create a");
    writeFileSync(join(dir, "login"), "replicator:hush\n");
    const file = join(dir, "login");
    await muster(`nodes register tnt1 --zone 1 --uri a:1 --login-file ${file} --repl-login-file ${file}`);
    const { data } = (await api.call("GET", "/api/v1/registry/node/uuid-1")).json;
    expect(data["uuid-1"]).toMatchObject({ user: "replicator:hush", repl_user: "replicator:hush" });
    await muster("replicasets create tnt1");
    for (const line of ["nodes", "replicasets", "topology"]) {
      expect(await muster(`${line} --json`)).toContain("uuid-1");
      expect(await muster(`${line} --json`)).not.toContain("hush");
    }
  });

  test("rejects a file without LOGIN:PASSWORD", async () => {
    await muster("zones create a");
    writeFileSync(join(dir, "login"), "hush\n");
    const output = await muster(`nodes register tnt1 --zone 1 --uri a:1 --login-file ${join(dir, "login")}`);
    expect(output).toBe(`muster: ${join(dir, "login")} must contain credentials as USER:PASSWORD`);
    expect(api.registry.state.nodes.size).toBe(0);
  });
});

test("--json prints machine-readable output", async () => {
  await makeSet();
  expect(JSON.parse(await muster("zones --json"))).toEqual([{ id: 1, name: "rack a" }]);
  expect(JSON.parse(await muster("topology apply --json"))).toEqual({ version: 1 });
  expect(JSON.parse(await muster("topology --json"))).toEqual({ version: 1, changes: [], warnings: [] });
  expect(JSON.parse(await muster("replicasets --json"))).toContainEqual(
    expect.objectContaining({ uuid: "uuid-2", role: "master", status: "online", total_rps: null }),
  );
});

test("escapes terminal control characters", async () => {
  // The API rejects names with control characters, but an older version may have stored one.
  api.registry.state.zones.set(1, { id: 1, name: "\u001b[2J\nb" });
  expect((await muster("zones")).split("\n")).toEqual(["ID  NAME", String.raw`1   \u001b[2J\u000ab`]);
  expect(await register(1)).toMatch(/zone \\u001b\[2J\\u000ab$/);
});
