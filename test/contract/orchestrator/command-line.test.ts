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
  await api.raiseLevel();
  await muster("zones create", "rack a");
  for (const n of [1, 2, 3]) await register(n);
  return muster("replicasets create tnt1 tnt2 tnt3 --master tnt2");
}

test("builds a replica set from scratch, applies it and rolls back a change", async () => {
  await api.raiseLevel();
  expect(await muster("zones")).toBe("there is no zone yet; muster zones create NAME makes one");
  expect(await muster("zones create", "rack a")).toBe("rack a is zone 1");
  expect(await muster("zones")).toBe("ID  NAME\n1   rack a");
  expect((await muster("nodes")).split("\n")).toEqual([
    "NODE  HOST           STATE     ZONE  URI  UUID",
    "tnt1  tnt1.public.i  detected  -     -    uuid-1",
    "tnt2  tnt2.public.i  detected  -     -    uuid-2",
    "tnt3  tnt3.public.i  detected  -     -    uuid-3",
  ]);
  expect(await register(1)).toBe("tnt1 is registered in the zone rack a");
  await muster("nodes register uuid-2 --uri tnt2.public.i:3301 --zone", "rack a");
  await register(3);
  expect(await muster("nodes")).toContain("tnt2.public.i  registered  rack a  tnt2.public.i:3301  uuid-2");
  expect(await muster("replicasets")).toBe(
    "there is no replica set yet; muster replicasets create NODES makes one",
  );
  const created = await muster("replicasets create tnt1 tnt2 tnt3 --master tnt2");
  const [uuid = ""] = /[\da-f-]{36}/.exec(created) ?? [];
  expect(created).toBe(`the replica set ${uuid} is staged, its master is tnt2`);
  expect((await muster("version")).split("\n").map((row) => row.split(/ {2,}/))).toEqual([
    ["no version is applied yet; muster version apply would change:"],
    ["CHANGE", "WHAT", "NAME", "FIELDS"],
    ["add", "zone", "rack a", "-"],
    ["add", "node", "tnt1", "-"],
    ["add", "node", "tnt2", "-"],
    ["add", "node", "tnt3", "-"],
    ["add", "replica set", uuid, "-"],
  ]);
  expect(await muster("version apply")).toBe("version 1 is applied");
  expect(await muster("version diff")).toBe("version 1 is applied; nothing is staged");
  expect((await muster("replicasets")).split("\n").map((row) => row.split(/ {2,}/))).toEqual([
    ["REPLICASET", "NODE", "HOST", "ROLE", "STATUS", "REQUESTS/S", "URI"],
    [uuid, "tnt1", "tnt1.public.i", "replica", "online", "-", "tnt1.public.i:3301"],
    [uuid, "tnt2", "tnt2.public.i", "master", "online", "-", "tnt2.public.i:3301"],
    // The agent on tnt3 is unreachable.
    [uuid, "tnt3", "tnt3.public.i", "replica", "unreachable", "-", "tnt3.public.i:3301"],
  ]);
  await api.call("POST", `/api/v1/replicaset/${uuid}/master`, { instance_uuid: "uuid-1" });
  expect(await muster("version")).toMatch(/change {2}replica set {2}\S+ {2}master$/);
  expect(await muster("version apply")).toBe("version 2 is applied");
  expect(await muster("version rollback 1")).toBe("version 3 is applied, which is version 1 again");
  expect(await muster("replicasets")).toMatch(/tnt2\.public\.i {2}master/);
});

test("replicasets promise stages the durability mode", async () => {
  await makeSet();
  await api.raiseToLevel3();
  await muster("version apply");
  expect(await muster("replicasets promise tnt1 safe")).toMatch(
    /^the writes of \S+ are safe; muster version apply/,
  );
  expect(await muster("version")).toMatch(/change {2}replica set {2}\S+ {2}promise$/);
});

test("replicasets name assigns a valid, unique name", async () => {
  await makeSet();
  await api.raiseToLevel3();
  expect(await muster("replicasets name tnt1 shop")).toMatch(/^\S+ is called shop; muster version apply/);
  expect(await muster("replicasets name tnt1 a/b")).toMatch(/^muster: .*name/);
  expect(await muster("replicasets")).toMatch(/^applications call \S+ shop$/m);
  await muster("replicasets remove tnt3");
  expect(await muster("replicasets create tnt3 --name shop")).toMatch(/is that of another replica set/);
  expect(await muster("replicasets create tnt3 --name cache")).toMatch(/^the replica set \S+ is staged/);
});

test("version show lists each node with its role", async () => {
  expect(await muster("version show")).toBe(
    "muster: no version is applied yet; muster version apply makes the first",
  );
  const [uuid = ""] = /[\da-f-]{36}/.exec(await makeSet()) ?? [];
  await muster("replicasets remove tnt3");
  await muster("routers add tnt3");
  await muster("nodes cfg tnt1 readahead=32640 hot=true");
  await muster("sharding set --buckets 30");
  await muster("version apply");
  await muster("replicasets delete", uuid);
  await muster("version apply");
  await muster("version rollback 1");
  const [head, ...rows] = (await muster("version show")).split("\n").map((row) => row.split(/ {2,}/));
  expect(head).toEqual([
    expect.stringMatching(/^version 3 of \d{4}-\d\d-\d\dT[\d:]{8}Z, which is version 1 again$/),
  ]);
  expect(rows).toEqual([
    ["data is spread over 30 buckets"],
    ["REPLICASET", "NODE", "HOST", "ROLE", "ZONE", "URI", "OPTIONS"],
    [uuid, "tnt1", "tnt1.public.i", "replica", "rack a", "tnt1.public.i:3301", "hot=true readahead=32640"],
    [uuid, "tnt2", "tnt2.public.i", "master", "rack a", "tnt2.public.i:3301", "-"],
    ["-", "tnt3", "tnt3.public.i", "router", "rack a", "tnt3.public.i:3301", "-"],
  ]);
  expect(await muster("version show 2")).not.toContain("master");
  expect(JSON.parse(await muster("version show 1 --json"))).toMatchObject({ version: 1, bucket_count: 30 });
});

describe("errors suggest the next step", () => {
  test.each([
    [
      "nodes register tnt1 --zone 7 --uri a:1",
      "there is no zone 7; muster zones lists them, muster zones create makes one",
    ],
    ["nodes register tnt9 --zone 1 --uri a:1", "no node is called tnt9; muster nodes lists them"],
    [
      "nodes register tnt1 --zone 1 --uri a:1",
      "the node uuid-1 is already registered; muster nodes change changes it",
    ],
    ["replicasets create tnt1 --master tnt2", "the master tnt2 must be one of the nodes"],
    [
      "replicasets create tnt1",
      /^the node uuid-1 is in use by the replica set \S+; muster replicasets remove takes it out/,
    ],
    ["version rollback 9 --force", "the configuration version 9 does not exist"],
    ["version show 9", "the configuration version 9 does not exist"],
    ["version rollback 1", "the configuration version 1 does not exist"],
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
    await muster("version apply");
    const expectedMessage = "would be lost; muster version diff shows them, --force rolls back all the same";
    await muster("zones create x");
    expect(await muster("version rollback 1")).toBe(`muster: a staged change ${expectedMessage}`);
    await muster("zones create y");
    expect(await muster("version rollback 1")).toBe(`muster: 2 staged changes ${expectedMessage}`);
  });

  test("a node that is only detected", async () => {
    await api.raiseLevel();
    expect(await muster("replicasets create tnt1")).toBe(
      "muster: tnt1 is not registered yet; muster nodes register tnt1 --zone ZONE --uri HOST:PORT does that",
    );
  });

  test("an invalid staged configuration", async () => {
    await makeSet();
    await api.call("PUT", "/api/v1/registry/node/uuid-1", { uri: "nowhere" });
    expect(await muster("version apply")).toBe(
      "muster: the uri of the node uuid-1: must be HOST:PORT, without a login; nothing was applied; muster nodes change, muster replicasets and muster sharding change what is staged",
    );
  });

  test("a cluster that is being upgraded", async () => {
    expect(await muster("version apply")).toMatch(/^muster: .*tnt1\.public\.i/);
  });
});

describe("database logins", () => {
  test("are read from files and never printed", async () => {
    await api.raiseLevel();
    await muster("zones create a");
    writeFileSync(join(dir, "login"), "replicator:hush\n");
    const file = join(dir, "login");
    await muster(`nodes register tnt1 --zone 1 --uri a:1 --login-file ${file} --repl-login-file ${file}`);
    const { data } = (await api.call("GET", "/api/v1/registry/node/uuid-1")).json;
    expect(data["uuid-1"]).toMatchObject({ user: "replicator:hush", repl_user: "replicator:hush" });
    await muster("replicasets create tnt1");
    for (const line of ["nodes", "replicasets", "version"]) {
      expect(await muster(`${line} --json`)).toContain("uuid-1");
      expect(await muster(`${line} --json`)).not.toContain("hush");
    }
  });

  test("rejects a file without LOGIN:PASSWORD", async () => {
    await api.raiseLevel();
    await muster("zones create a");
    writeFileSync(join(dir, "login"), "hush\n");
    const output = await muster(`nodes register tnt1 --zone 1 --uri a:1 --login-file ${join(dir, "login")}`);
    expect(output).toBe(`muster: ${join(dir, "login")} does not hold LOGIN:PASSWORD`);
    expect(api.registry.state.nodes.size).toBe(0);
  });
});

test("--json prints machine-readable output", async () => {
  await makeSet();
  expect(JSON.parse(await muster("zones --json"))).toEqual([{ id: 1, name: "rack a" }]);
  expect(JSON.parse(await muster("version apply --json"))).toEqual({ version: 1 });
  expect(JSON.parse(await muster("version --json"))).toEqual({ version: 1, changes: [], warnings: [] });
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
