import { writeFile } from "node:fs/promises";
import { join } from "node:path";

import type { InjectOptions } from "fastify";
import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";

import { DryRunExit, RISKY_COMMANDS } from "#agent/cli/command/confirm-data-loss.ts";
import { musterCommand } from "#agent/cli/root-command.ts";
import type { RecoveryPlan } from "#shared/cluster/bootstrap/recovery-planning.ts";
import type { Losses } from "#shared/contract/dry-run.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { invariantViolations } from "#shared/registry/invariants.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import { SenlinFixture, PROFILE } from "#test/contract/senlin/senlin-fixture.ts";
import { CliRunner } from "#test/support/clients/cli-runner.ts";
import { ADMIN, FakeApi, SELF_PEER } from "#test/support/fakes/fake-api.ts";
import { makeInstanceSpec } from "#test/support/instances/instance-builders.ts";
import { SETTINGS_STUB } from "#test/support/fakes/settings-stub.ts";
import { createVolume } from "#test/support/instances/volume-builders.ts";

const MIB = 2 ** 20;
const SHOP = "00000000-0000-4000-8000-000000000001";
const CACHE = "00000000-0000-4000-8000-000000000002";
const NODES = ["shop-a", "shop-b", "cache-a"];

const EDGE: Command = { type: "group.create", uuid: "edge", name: "edge" };
const IMAGE: Command = { type: "image.add", name: "app", version: 1, definition: { kind: "fake" } };
const SECRET: Command = { type: "secret.set", name: "key", ciphertext: "x" };

let api: SenlinFixture;

async function submit(...commands: readonly Command[]): Promise<void> {
  for (const command of commands)
    expect((await api.registry.submit(command, { by: "agent" })).result).toMatchObject({ ok: true });
}

function call(request: string, payload?: object, headers: object = {}) {
  const [method, url] = request.split(" ") as [NonNullable<InjectOptions["method"]>, string];
  const version = url.includes("/clustering") && { "openstack-api-version": "clustering 1.14" };
  return api.app.inject({
    method,
    url,
    headers: { ...ADMIN, ...version, ...headers },
    ...(payload && { payload }),
  });
}

function report(
  counts: { readonly keys: number; readonly memory: number },
  more: Partial<EngineReport> = {},
): void {
  const all = {
    ...more,
    counts,
    version: "7.0.15",
    position: "",
    takesWrites: true,
    replication: [],
  } as unknown as EngineReport;
  api.databases.set(
    SELF_PEER,
    NODES.map((uuid) => ({ uuid, applied: 1, error: null, report: all })),
  );
}

/** Registers a managed database as `muster databases create` does. */
async function create(uuid: string, name: string, port: number): Promise<void> {
  const nodes = NODES.filter((node) => node.startsWith(name)).map((node, i) => ({
    uuid: node,
    master: i === 0,
  }));
  for (const { uuid: node } of nodes)
    await submit({
      type: "node.register",
      uuid: node,
      zone_id: 1,
      uri: `${node}:20000`,
      cfg: { maxmemory: 256 * MIB },
    });
  await submit(
    { type: "replicaset.create", uuid, name, port, nodes, copies: nodes.length },
    { type: "config.apply" },
  );
  const { version = 0 } = appliedConfiguration(api.registry.state) ?? {};
  await submit({
    type: "master.grant",
    replicaset: uuid,
    term: 0,
    node: `${name}-a`,
    position: null,
    version,
  });
}

const applied = () => appliedConfiguration(api.registry.state)?.replicaSets.map(({ name }) => name);

/** Configuration version 1 contains the database `shop`; version 2 adds `cache`. */
beforeEach(async () => {
  api = await SenlinFixture.started();
  const engines = NODES.map((uuid) => ({ uuid, name: uuid, engine: "redis" as const }));
  await submit({ type: "member.update", peer: SELF_PEER, engines }, { type: "zone.create", name: "default" });
  await create(SHOP, "shop", 10_000);
  await create(CACHE, "cache", 10_001);
  report({ keys: 6000, memory: 60 * MIB });
  const disks = ["d-0", "d-1"].map((uuid) => ({ uuid, name: null, size: 128 }));
  const web = makeInstanceSpec(1, { name: "web", kind: "vm", disks, disk_template: "file" });
  await submit(
    { type: "instance.create", ...web, nics: [], host: SELF_PEER },
    { type: "instance.made", uuid: web.uuid },
  );
});
afterEach(async () => {
  expect(invariantViolations(api.registry.state)).toEqual([]);
  await api[Symbol.asyncDispose]();
});

describe("a dry run", () => {
  beforeEach(async () => {
    for (const name of ["old", "new"])
      await api.requestOk("POST", "/v1/profiles", { profile: { name, spec: PROFILE } });
    await api.requestOk("POST", "/v1/clusters", {
      cluster: { name: "farm", profile_id: "old", desired_capacity: 1 },
    });
  });

  test("of any dialect names the loss, and changes nothing", async () => {
    const [shop, farm] = ["/muster/v1/databases/sets/shop", "/clustering/v1/clusters/farm"];
    const node = `/clustering/v1/nodes/${[...api.registry.state.groupNodes.keys()][0]}`;
    api.split = { incarnation: 2, peer: "other", partedAt: 1 };
    const cases: readonly (readonly [request: string, loss: RegExp, body?: object])[] = [
      [`DELETE ${shop}`, /^Database shop \(6000 keys, 60.0 MiB\) is deleted .* A final backup is kept\.$/],
      [`DELETE ${shop}?backup=false`, /No final backup is taken/],
      [`POST ${shop}/scale`, /^The replica of database shop on host-1.example is deleted/, { replicas: 1 }],
      [`PATCH ${shop}`, /uses 60.0 MiB of memory. With a limit of 8.0 MiB/, { memory_mb: 8 }],
      [`PATCH ${shop}`, /former password/, { new_password: true }],
      [`PATCH ${shop}`, /^$/, { memory_mb: 128 }],
      [`POST ${shop}/switch`, /^$/, {}],
      [`POST ${shop}/upgrade`, /^$/, { restart: true }],
      ["POST /muster/v1/databases/sets/cache/upgrade", /accepts no writes/, { restart: true }],
      ["POST /muster/v1/databases/sets/cache/upgrade", /^$/, {}],
      ["POST /muster/v1/databases/shop-b/renew", /former files are deleted/, { keep_copy: false }],
      ["POST /muster/v1/leave", /cache loses its only replica.*web loses its disks/],
      ["DELETE /2/nodes/host-1.example?force=1", /cache loses its only replica/],
      ["POST /muster/v1/cluster/yield", /backup: host-1.example\..* elasticClusters\/farm/],
      ["DELETE /v1/bdbs/1", /^Database shop .* is deleted/],
      ["PUT /v1/bdbs/1", /replica of database shop/, { replication: false, memory_size: 256 * MIB }],
      ["POST /api/v1/version/1/rollback", /^$/],
      ["POST /api/v1/version/1/rollback?database=cache", /^Database cache is removed/],
      [
        "DELETE /2/instances/web",
        /^Instance web is deleted with its 2 disks \(256.0 MiB\)\. A final backup is kept\.$/,
      ],
      ["PUT /2/instances/web/modify", /^Disk 1 of instance web/, { disks: [["remove", 1, {}]] }],
      [
        "PUT /2/instances/web/modify",
        /^Disk 1 .* keeps its data, but moves from position 1 to 2, .* device name\.$/,
        { disks: [["add", 1, { size: 1024 }]] },
      ],
      ["POST /2/instances/web/reinstall", /erases the first disk .* other disks are kept/],
      ["POST /2/instances/web/recreate-disks", /replaced by empty ones/],
      ["PUT /2/instances/web/shutdown", /^Instance web stops\.$/],
      ["POST /2/instances/web/reboot", /^Instance web is down while it restarts\.$/],
      [`DELETE ${farm}`, /is deleted with its directory/],
      [
        `POST ${farm}/actions`,
        /is deleted .* different instances may be deleted/,
        { scale_in: { count: 1 } },
      ],
      [`POST ${farm}/actions`, /^$/, { scale_out: { count: 1 } }],
      [`PATCH ${farm}`, /is replaced .* stay on the host for a day/, { cluster: { profile_id: "new" } }],
      [`POST ${node}/ops`, /reinstall erases the directory/, { rebuild: {} }],
      [`DELETE ${node}`, /is deleted/],
    ];
    const before = structuredClone(api.registry.state);
    for (const [request, loss, body] of cases) {
      const response = await call(request.replace(" ", " /muster/v1/dry-run"), body);
      const texts = response.json<Partial<Losses>>().losses?.map(({ text }) => text);
      expect.soft(texts?.join(" ") ?? response.body, request).toMatch(loss);
    }
    expect([structuredClone(api.registry.state), api.removals, api.leaves]).toEqual([before, [], []]);
  });

  test("of a webhook names the instance that would be deleted", async () => {
    await api.requestOk("POST", "/v1/receivers", {
      receiver: { name: "shrink", type: "webhook", cluster_id: "farm", action: "CLUSTER_SCALE_IN" },
    });
    const { index, receivers } = api.registry.state;
    const response = await call(
      `POST /muster/v1/dry-run/v1/webhooks/${[...receivers.values()][0]?.id}/trigger?V=2`,
    );
    expect([response.body, api.registry.state.index]).toEqual([
      expect.stringMatching(/Instance .* is deleted/),
      index,
    ]);
  });

  test("of a recovery reports its plan's losses, and starts nothing", async () => {
    await using idle = new FakeApi();
    idle.bootstrap.validation = {
      ok: true,
      recovery: { losses: ["host-2 may be ahead"] } as unknown as RecoveryPlan,
    };
    const response = await idle.app.inject({
      method: "POST",
      url: "/muster/v1/dry-run/v1/bootstrap/recover_cluster",
      payload: { cluster: { nodes: ["127.0.0.2"] }, credentials: { username: "admin", password: "secret" } },
    });
    expect([response.json(), idle.bootstrap.started]).toMatchObject([
      { losses: [{ text: "host-2 may be ahead" }] },
      [],
    ]);
  });

  test("is honored by every command that offers it", async () => {
    await using muster = await CliRunner.start(api, (program) => {
      for (const command of musterCommand().commands) program.addCommand(command);
    });
    await submit({ type: "instance.stop", uuid: "i-1" });
    await api.settle();
    await submit(EDGE, IMAGE, SECRET, { type: "user.declare", name: "ann", role: "viewer" });
    await submit(createVolume("uploads", { host: SELF_PEER }));
    const manifest = join(muster.directory, "cluster.yaml");
    await writeFile(manifest, "instances: {}");
    const operands: Readonly<Record<string, string>> = {
      apply: `-f ${manifest} --prune`,
      "config set": "log.level=warn",
      "config unset": "log.level",
      drain: api.name,
      remove: api.name,
      "groups add": `edge ${api.name}`,
      "groups remove": api.name,
      "users role": "ann operator",
      "users delete": "ann",
      images: "app",
      "backup delete-incarnation": "0a1b2c3d4e",
      secrets: "key",
      databases: "shop",
      "databases scale": "shop 1",
      "databases change": "shop --memory 8M --force",
      "databases logins remove": "shop grafana",
      "databases resync": "shop-b",
      "databases delete": "shop --force",
      instances: "web",
      "instances export": `web --to ${api.name}`,
      "scaling-groups": "farm",
      "scaling-groups resize": "farm 0",
      "backup delete-leftovers": "export/host-1/web",
      volumes: "uploads",
      sharding: "shop",
      "topology rollback": "1",
    };
    const { index } = api.registry.state;
    const refused: string[] = [];
    for (const words of RISKY_COMMANDS) {
      const own = (operands[words.join(" ")] ?? operands[words[0] ?? ""])?.split(" ") ?? [];
      const end = await muster.run(...words, ...own, "--dry-run").catch((error: unknown) => error);
      if (!(end instanceof DryRunExit)) refused.push(words.join(" "));
    }
    // These commands fail because the test cluster has no CA, login, source, backup, second host, mirrored disks, earlier release, native group, console or shard.
    expect(refused).toEqual([
      "databases logins rotate",
      "databases logins remove",
      "backup delete-incarnation",
      "backup delete-leftovers",
      "ca renew",
      "ca set",
      "ca switch",
      "databases cutover",
      "databases restore",
      "instances move",
      "instances migrate",
      "instances replica",
      "instances restore",
      "instances delete-backup",
      "scaling-groups rollback",
      "scaling-groups restart",
      "tasks delete",
      "volumes move",
      "volumes import",
      "volumes restore",
      "volumes delete-backup",
      "sharding drain",
    ]);
    expect([api.registry.state.index, api.removals, api.leaves]).toEqual([index, [], []]);
  });
});

async function dryRun(request: string, body?: object): Promise<Losses> {
  const response = await call(request.replace(" ", " /muster/v1/dry-run"), body);
  expect(response.statusCode, response.body).toBe(200);
  return response.json();
}

const lossesOf = async (request: string, body?: object) =>
  (await dryRun(request, body)).losses.map(({ text }) => text).join(" ");

describe("confirmation", () => {
  const accepting = ({ digest }: Losses) => ({ "muster-accepted-losses": digest });

  test.each([
    ["DELETE /muster/v1/instances/web?force=true", undefined],
    ["DELETE /2/instances/web", undefined],
    ["POST /muster/v1/leave?force=true", undefined],
    ["POST /muster/v1/manifest/apply?force=true", { manifest: { instances: {} }, prune: true }],
  ])("of %s does not cover an instance that appears later", async (request, body) => {
    const shown = await dryRun(request, body);
    expect(shown.cluster).toBe(api.registry.state.cluster?.name);
    const disks = ["d-2", "d-3"].map((uuid) => ({ uuid, name: null, size: 128 }));
    const twin = makeInstanceSpec(2, { name: "web", kind: "vm", disks, disk_template: "file" });
    await submit(
      { type: "instance.stop", uuid: "i-1" },
      { type: "instance.rename", uuid: "i-1", name: "former" },
      { type: "instance.create", ...twin, nics: [], host: SELF_PEER },
    );
    const refused = await call(request, body, accepting(shown));
    expect([refused.body, api.registry.state.jobs.size, api.leaves]).toEqual([
      expect.stringContaining("changed since the plan was shown"),
      0,
      [],
    ]);
    expect((await call(request, body, accepting(await dryRun(request, body)))).statusCode).toBeLessThan(300);
  });

  test.each([
    ["DELETE /muster/v1/databases/sets/shop", undefined],
    ["PATCH /muster/v1/databases/sets/shop?force=true", { memory_mb: 8 }],
  ])("of %s holds while the database takes writes", async (request, body) => {
    const shown = await dryRun(request, body);
    report({ keys: 7000, memory: 70 * MIB });
    expect((await call(request, body, accepting(shown))).statusCode).toBe(202);
  });

  test("of a manifest does not cover a further deletion that loses no data", async () => {
    const [request, body] = ["POST /muster/v1/manifest/apply", { manifest: { groups: {} }, prune: true }];
    const shown = await dryRun(request, body);
    await submit(EDGE);
    expect((await call(request, body, accepting(shown))).statusCode).toBe(409);
  });
});

describe("a loss is found in the resulting state", () => {
  const [KEEP, KEY_FILE] = ["database.backup_keep_days", "database.backup_encryption_key_file"];
  const APPLY = "POST /muster/v1/manifest/apply";
  const setting = (scope: string, key: string, value: string | number): Command => ({
    type: "settings.change",
    changes: [{ scope, key, value }],
  });
  beforeEach(async () => {
    await submit(
      EDGE,
      { type: "group.create", uuid: "core", name: "core" },
      { type: "group.assign", uuid: "edge", members: [SELF_PEER] },
    );
  });

  test.each([
    [KEEP, 30, "older than 7 days"],
    [KEY_FILE, "/etc/muster/key", "are not encrypted"],
  ])("a host that loses its group's %s needs force, whatever causes it", async (key, value, text) => {
    await submit(setting("group:edge", key, value));
    for (const [request, body] of [
      [`PATCH /muster/v1/members/${api.name}`, { group: "core" }],
      ["PUT /2/groups/core/assign-nodes", { nodes: [api.name] }],
      ["PATCH /muster/v1/settings", { group: "edge", settings: { [key]: null } }],
      ["POST /muster/v1/settings/rollback", { revision: 0 }],
      [APPLY, { manifest: { hosts: { [api.name]: { group: "core" } } } }],
      [APPLY, { manifest: { groups: { edge: {} } }, prune: true }],
    ] as const)
      expect.soft((await call(request, body)).body, request).toMatch(new RegExp(`${text}.*--force`));
    await call("PUT /2/groups/core/assign-nodes?force=1", { nodes: [api.name] });
    expect(api.registry.state.members.get(SELF_PEER)?.group).toBe("core");
  });

  test("a setting that follows its host to another group is no loss", async () => {
    await submit(setting("group:edge", KEEP, 30));
    const manifest = {
      hosts: { [api.name]: { group: "core" } },
      groups: { core: { settings: { [KEEP]: 30 } } },
    };
    expect(await lossesOf(APPLY, { manifest })).toBe("");
  });

  test("a setting that the host's own file overrides is no loss", async () => {
    const own = { key: KEEP, value: 30, origin: "file", host_only: false, needs_restart: false };
    using _described = vi
      .spyOn(SETTINGS_STUB, "describe")
      .mockResolvedValue({ settings: [own], problems: [] });
    expect(await lossesOf("PATCH /muster/v1/settings", { settings: { [KEEP]: 1 } })).toBe("");
  });

  test.each([
    ["database.port_listen", "", /^Clients can no longer reach the databases' ports on host-1.example\.$/],
    ["database.port_listen", "127.0.0.1", /except at 127.0.0.1/],
    ["database.port_listen", "0.0.0.0", /^$/],
    ["workload_ports_from", "members,10.8.0.0/24", /^$/],
    ["workload_ports_from", "", /^$/],
    ["sentinel.listen", "", /no longer reach Sentinel/],
    ["database.backup_interval_h", 0, /backups stop/],
    ["database.backup_path", "/mnt/new", /backup location/],
    [KEEP, 8, /^$/],
    [KEY_FILE, "/etc/muster/key", /^$/],
  ])("%s=%s loses %s", async (key, value, loss) => {
    expect(await lossesOf("PATCH /muster/v1/settings", { settings: { [key]: value } })).toMatch(loss);
  });

  test("the last administrator with a password goes only with force", async () => {
    await submit({ type: "user.declare", name: "ops", role: "admin" });
    for (const [request, body] of [
      ["DELETE /muster/v1/users/admin"],
      ["PATCH /muster/v1/users/admin", { role: "viewer" }],
      ["DELETE /v1/users/1"],
    ] as const)
      expect.soft((await call(request, body)).body, request).toMatch(/No administrator but admin .*--force/);
    expect(await lossesOf("DELETE /muster/v1/users/ops")).toBe("");
    expect((await call("DELETE /v1/users/1?force=true")).statusCode).toBe(200);
  });

  test("removed images and secrets are named", async () => {
    await submit(IMAGE, SECRET);
    expect(await lossesOf("DELETE /muster/v1/images/app")).toContain("Image app+1 is deleted");
    expect(await lossesOf(APPLY, { manifest: { images: {} }, prune: true })).toContain(
      "Image app+1 is deleted",
    );
    expect(await lossesOf("DELETE /muster/v1/secrets/key")).toContain("Secret key is deleted");
  });
});

describe("a memory limit below current usage", () => {
  const change = (body: object, query = "") => call(`PATCH /muster/v1/databases/sets/shop${query}`, body);

  test.each([{ memory_mb: 8 }, { options: { MaxMemory: "8mb" } }])("needs force: %j", async (body) => {
    const refused = await change(body);
    expect([refused.statusCode, api.registry.state.jobs.size]).toEqual([409, 0]);
    expect(refused.body).toMatch(/shop uses 60.0 MiB .* --force/);
    expect((await change(body, "?force=true")).statusCode).toBe(202);
  });

  test("that is only staged does not concern another change", async () => {
    await call("PUT /api/v1/registry/node/shop-b", { cfg: { maxmemory: "8mb" } });
    expect((await call("POST /api/v1/version")).statusCode).toBe(409);
    expect((await change({ read_port: 10_100 })).statusCode).toBe(202);
  });

  test("is assumed for an unresponsive database, but not for an empty one", async () => {
    api.databases.clear();
    expect((await change({ memory_mb: 128 })).statusCode).toBe(409);
    report({ keys: 0, memory: 2 * MIB });
    expect((await change({ memory_mb: 1 })).statusCode).toBe(202);
  });
});

describe.each([
  [
    "POST /muster/v1/databases",
    "replicas",
    "copies",
    2,
    { set: { copies: [expect.any(String), expect.any(String)] } },
  ],
  ["POST /muster/v1/databases", "durability", "promise", "safe", { set: { promise: "safe" } }],
  ["POST /muster/v1/databases/sets/shop/scale", "replicas", "copies", 3, { count: 3 }],
  ["PATCH /muster/v1/databases/sets/shop", "replicas", "copies", 3, { count: 3 }],
  ["PATCH /muster/v1/databases/sets/shop", "durability", "promise", "safe", { promise: "safe" }],
])("%s with %s", (request, current, older, value, order) => {
  const base = request.endsWith("databases") ? { name: "new" } : {};

  test("submits the same order under either field name, and refuses both together", async () => {
    using submitted = vi.spyOn(api.registry, "submit");
    for (const field of [current, older]) {
      submitted.mockClear();
      expect((await call(request, { ...base, [field]: value })).statusCode).toBe(202);
      const job = submitted.mock.calls.find(([{ type }]) => type === "job.submit")?.[0];
      expect(job).toMatchObject({ ops: [{ steps: [{ order }] }] });
    }
    const refused = await call(request, { ...base, [current]: value, [older]: value });
    expect([refused.statusCode, refused.body]).toEqual([
      400,
      expect.stringContaining(`${older}: is not a known field`),
    ]);
  });
});

test("the CLI's refusal of a new database names the flag and its limit", async () => {
  await using muster = await CliRunner.start(api, (program) => {
    for (const command of musterCommand().commands) program.addCommand(command);
  });
  const attempt = (line: string) => muster.run("databases", "create", ...line.split(" "));
  await expect(attempt("a --replicas 99")).rejects.toThrow("replicas: must be <= 31");
  await expect(attempt("a --durability x")).rejects.toThrow("durability: must be one of fast, safe");
  await expect(attempt("a/b")).rejects.toThrow("name: must be 1 to 63 letters");
});

test("a change to safe needs force while an unmanaged user may write, whatever applies it", async () => {
  report({ keys: 1, memory: MIB }, { otherWriters: ["legacy"] });
  const change = (path: string) =>
    call(`PATCH ${path}/muster/v1/databases/sets/shop`, { durability: "safe" });
  expect((await change("")).body).toMatch(/logged in as legacy can bypass .* --force/);
  await submit({
    type: "replicaset.update",
    uuid: SHOP,
    nodes: [{ uuid: "shop-a", master: true }, { uuid: "shop-b" }],
    promise: "safe",
  });
  expect((await call("POST /api/v1/version")).statusCode).toBe(409);
  expect((await call("POST /api/v1/version?force=true")).statusCode).toBe(200);
  expect((await change("/muster/v1/dry-run")).json().losses).toEqual([]);
});

test("a topology is refused in which a Redis with its own TLS files becomes safe", async () => {
  const replicaset = [{ uuid: "shop-a", master: true }, { uuid: "shop-b" }];
  await call(`PUT /api/v1/replicaset/${SHOP}`, { replicaset, promise: "safe" });
  report({ keys: 0, memory: 0 }, { tls: true });
  expect((await call("POST /api/v1/version")).body).toContain("when Redis uses your own TLS files");
  report({ keys: 0, memory: 0 });
  expect((await call("POST /api/v1/version")).statusCode).toBe(200);
  await submit({ type: "database.change", uuid: SHOP, promise: "fast" });
  report({ keys: 0, memory: 0 }, { tls: true });
  expect((await call("POST /api/v1/version/3/rollback?database=shop")).body).toContain("your own TLS files");
});

test("a password change in Redis's API that fails leaves nothing staged", async () => {
  await submit({ type: "node.update", uuid: "cache-a", user: "default:old" }, { type: "config.apply" });
  expect((await call("PUT /v1/bdbs/2", { authentication_redis_pass: "new" })).statusCode).toBe(200);
  await api.settle();
  const { jobs, nodes } = api.registry.state;
  expect([jobs.get(1)?.status, nodes.get("cache-a")?.user]).toEqual(["error", "default:old"]);
});

describe("managed databases", () => {
  const diff = async () => (await call("GET /api/v1/version/diff")).json().data.changes;
  const primary = () => api.registry.state.masters.get(SHOP);
  const release = (next: string | null) =>
    submit({ type: "master.release", replicaset: SHOP, term: primary()?.term ?? 0, next, version: 2 });

  test("are spared by a rollback, even a forced one, and named", async () => {
    await submit(
      { type: "node.update", uuid: "shop-a", cfg: { hz: 20 } },
      { type: "zone.create", name: "later" },
      { type: "config.apply" },
    );
    const { data } = (await call("POST /api/v1/version/1/rollback?force=true")).json();
    expect(data).toEqual({ version: 4, unchanged_databases: ["cache", "shop"] });
    const { nodes, zones } = api.registry.state;
    expect([applied(), nodes.get("shop-a")?.cfg, zones.size, await diff()]).toEqual([
      ["shop", "cache"],
      { hz: 20 },
      1,
      [],
    ]);
  });

  test("are removed by a rollback only with name and force, and do not come back as empty records", async () => {
    const path = "POST /api/v1/version/1/rollback?database=cache";
    expect((await call(path)).json().error.details).toContain("Database cache is removed");
    await call(`${path}&force=true`);
    expect(applied()).toEqual(["shop"]);
    await call("POST /api/v1/version/2/rollback");
    expect([applied(), api.registry.state.nodes.size]).toEqual([["shop"], 2]);
  });

  test("keep a rollback from giving their port to another set", async () => {
    const nodes = [{ uuid: "cache-a", master: true }];
    const drop = { type: "replicaset.delete", uuid: CACHE } as const;
    await submit(
      drop,
      { type: "replicaset.create", uuid: CACHE, nodes, port: 10_001 },
      { type: "config.apply" },
      drop,
    );
    await submit(
      { type: "replicaset.update", uuid: SHOP, nodes: [{ uuid: "shop-a", master: true }], port: 10_001 },
      { type: "config.apply" },
    );
    expect((await call("POST /api/v1/version/3/rollback")).json().error.details).toContain("the port 10001");
  });

  test.each(["cfg", "all"])(
    "are spared by clean/%s unless named, and then the version needs force",
    async (what) => {
      expect((await call(`POST /api/v1/clean/${what}`)).json().data).toEqual({
        unchanged_databases: ["cache", "shop"],
      });
      expect(await diff()).toEqual([]);
      await call(`POST /api/v1/clean/${what}?database=cache`);
      expect((await call("POST /api/v1/version")).statusCode).toBe(409);
      await call("POST /api/v1/version?force=true");
      expect(applied()).toEqual(["shop"]);
      // While a removed database's nodes are registered, its replicas still run, so a rollback restores it.
      await call("POST /api/v1/version/2/rollback");
      expect(applied()).toEqual(what === "cfg" ? ["shop", "cache"] : ["shop"]);
    },
  );

  test("a failover is not a staged change, and unrelated versions do not revert it", async () => {
    await release("shop-b");
    await submit({ type: "master.released", replicaset: SHOP, term: primary()?.term ?? 0, position: "1" });
    expect(await diff()).toEqual([]);
    await submit({ type: "database.change", uuid: CACHE, read_port: 10_099 });
    expect(primary()).toMatchObject({ node: "shop-b", version: 3 });
    await call("POST /api/v1/version/1/rollback");
    expect(appliedConfiguration(api.registry.state)?.replicaSets[0]?.master).toBe("shop-b");
    await submit({ type: "replicaset.set_master", uuid: SHOP, node: "shop-a" });
    expect(await diff()).toMatchObject([{ fields: ["master"] }]);
  });

  test("without a primary, only a forced switch counts as giving up data", async () => {
    await release(null);
    await submit({ type: "database.change", uuid: CACHE, read_port: 10_099 });
    expect(primary()?.endedIn).toBe(3);
    const response = await call("POST /muster/v1/dry-run/muster/v1/databases/sets/shop/switch", {
      to: "shop-b",
      force: true,
    });
    expect(response.body).toContain("Writes that this replica lacks are lost");
  });

  test.each(["version", "version/2/rollback?database=shop"])(
    "without a primary, POST %s does not force the lost one's promotion",
    async (path) => {
      await release(null);
      expect((await call(`POST /api/v1/${path}`)).json().data.version).toBe(3);
      expect(primary()?.endedIn).toBe(3);
    },
  );

  test("without a primary, a version that names another needs force, but only once", async () => {
    await release(null);
    await submit({ type: "replicaset.set_master", uuid: SHOP, node: "shop-b" });
    const refused = await call("POST /api/v1/version");
    expect([refused.statusCode, refused.body]).toEqual([409, expect.stringContaining("lacks are lost")]);
    await call("POST /api/v1/version?force=true");
    expect((await call("POST /api/v1/version")).json().data.version).toBe(4);
    expect(primary()?.endedIn).toBe(2);
  });
});

test("data disks follow an instance that is moved before its reinstall has succeeded", async () => {
  const [uuid, next] = ["i-1", await api.addMember()];
  await submit({ type: "member.activate", peer: next });
  const web = () => api.registry.state.instances.get(uuid);
  await submit(
    { type: "instance.stop", uuid },
    { type: "instance.reinstall", uuid, keep_data: true },
    { type: "instance.release", uuid, next },
  );
  await submit({ type: "instance.released", uuid, term: web()?.term ?? 0 });
  expect(web()).toMatchObject({ host: next, source: SELF_PEER });
});

test("Redis's API deletes a database whose final backup fails, but keeps its files", async () => {
  // The test host implements no database tasks, so each one fails.
  const planned: unknown[] = [];
  using _watch = api.registry.onChange(() =>
    planned.push(...(api.registry.state.jobs.get(1)?.ops[0]?.steps ?? [])),
  );
  await call("DELETE /v1/bdbs/2");
  await api.settle();
  expect(planned).toContainEqual(
    expect.objectContaining({
      work: "databases.drop",
      tasks: [expect.objectContaining({ params: { uuid: "cache-a", keeps: true } })],
    }),
  );
});
