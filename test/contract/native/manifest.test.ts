import { writeFile } from "node:fs/promises";
import { join } from "node:path";

import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";

import { manifestCommands } from "#agent/cli/configuration/apply-and-export.ts";
import { MASK } from "#shared/lib/mask-secrets.ts";
import { instanceNamed } from "#shared/registry/queries/instances.ts";
import { CliRunner } from "#test/support/clients/cli-runner.ts";
import { basic } from "#test/support/fakes/fake-api.ts";
import { ManifestCluster } from "#test/support/instances/manifest-cluster.ts";
import { TEST_CIPHER } from "#test/support/fakes/plaintext-logins.ts";
import { decryptValues } from "#shared/model/workload-values.ts";

// Databases and scaling groups need real agents: see test/e2e/manual/docs-manifest-commands.test.ts.

const WEB = {
  image: "web",
  memory: "256M",
  disks: ["1G"],
  nics: [{ network: "lan" }],
  params: { db_password: "hunter2" },
};
const MANIFEST = {
  cluster: { failed_after_ms: 5000, instance_policy: { "vcpu-ratio": 8 }, tags: ["b", "a"] },
  settings: { log: { level: "debug" }, "database.backup_keep_days": 30 },
  groups: { edge: { alloc_policy: "last_resort", settings: { "log.level": "warn" } } },
  hosts: { "node3.gnt.test": { group: "edge", tags: ["ssd"], settings: { "log.level": "error" } } },
  networks: {
    lan: {
      subnet: "10.1.0.0/24",
      reserved: ["10.1.0.10", "10.1.0.9"],
      groups: { default: { link: "br0", vlan: 7 } },
    },
  },
  images: { web: { kind: "fake" } },
  instances: {
    web1: WEB,
    idle: { image: "dummy+one", state: "down", env: { OSP_URL: "pg://u:hunter2@db" } },
  },
  users: { oncall: { role: "operator" } },
};

let cluster: ManifestCluster;
const instance = (name: string) =>
  decryptValues(instanceNamed(cluster.state, name) ?? expect.unreachable(), TEST_CIPHER);
const withWeb = (changes: object) => ({ instances: { web1: { ...WEB, ...changes } } });

beforeEach(async () => {
  cluster = await ManifestCluster.start();
});
afterEach(() => cluster[Symbol.asyncDispose]());

test("one job creates everything, and applying again changes nothing", async () => {
  const { index } = cluster.state;
  const preview = await cluster.send("POST", "manifest/diff", { manifest: MANIFEST });
  expect([cluster.state.index, preview.body.includes("hunter2")]).toEqual([index, false]);
  expect(await cluster.apply(MANIFEST)).toEqual([
    "change cluster",
    "create group edge",
    "change host node3.gnt.test",
    "change settings",
    "create network lan",
    "create image web+1",
    "create instance web1",
    "create instance idle",
    "create user oncall",
  ]);
  const { jobs, jobStages, settingsRevisions } = cluster.state;
  expect([jobs.size, jobStages.size, settingsRevisions.size]).toEqual([1, 0, 1]);
  expect(instance("web1")).toMatchObject({ system: "web+1", wanted: "up", nics: [{ ip: "10.1.0.1" }] });
  expect((await cluster.send("GET", "jobs/1")).body).not.toContain("hunter2");
  expect(await cluster.apply(MANIFEST)).toEqual([]);
});

test("an export changes nothing where it came from, and rebuilds the cluster elsewhere", async () => {
  await cluster.apply(MANIFEST);
  await cluster.apply({ images: { web: { kind: "fake", command: ["v2"] } } });
  const masked = await cluster.export();
  expect(masked["instances"]).toMatchObject({ web1: { image: "web+1", params: { db_password: MASK } } });
  expect(await cluster.apply(masked, { prune: true })).toEqual([]);

  await using empty = await ManifestCluster.start();
  await expect(empty.apply(masked)).rejects.toThrow("instances/idle/env/OSP_URL: is masked");
  const whole = await cluster.export("?with_secrets=true");
  await empty.apply(whole);
  expect(await empty.export("?with_secrets=true")).toEqual(whole);
});

test("only prune deletes, only in the manifest's sections, and never the caller", async () => {
  await cluster.apply(MANIFEST);
  const emptied = Object.fromEntries(Object.keys(MANIFEST).map((section) => [section, {}]));
  expect(await cluster.apply(emptied)).toEqual([]);
  expect(await cluster.apply({ instances: { web1: WEB } }, { prune: true })).toEqual([
    "delete instance idle",
  ]);
  await expect(cluster.apply({ images: {} }, { prune: true })).rejects.toThrow("it is used by web1");
  await cluster.apply(emptied, { prune: true, force: true });
  expect(await cluster.export()).toEqual({
    exported_from: expect.anything(),
    users: { admin: { role: "admin" } },
  });
});

test("a change restarts an instance only if it must, and keeps its addresses and disks", async () => {
  await cluster.apply(MANIFEST);
  const before = instance("web1");
  await cluster.apply(withWeb({ memory: 512, tags: ["x"] }));
  expect(instance("web1")).toMatchObject({
    memory: { max: 512 },
    tags: ["x"],
    restarted: 0,
    nics: before.nics,
  });
  await cluster.apply({ images: { web: { kind: "fake", command: ["v2"] } }, ...withWeb({ disks: [] }) });
  expect(instance("web1")).toMatchObject({ system: "web+2", tags: [], disks: before.disks });
  expect(instance("web1").restarted).toBeGreaterThan(0);
  await cluster.apply({ instances: { idle: { image: "dummy+one" } } });
  expect(instance("idle")).toMatchObject({ wanted: "down", env: {} });
  await expect(cluster.apply(withWeb({ disks: [] }), { prune: true })).rejects.toThrow("--force");
  await cluster.apply(withWeb({ disks: [] }), { prune: true, force: true });
  expect(instance("web1")).toMatchObject({ disks: [], wanted: "up" });
});

test("disks and NICs keep their identity when an earlier one is dropped", async () => {
  const disks = (...names: string[]) => names.map((name) => ({ name, size: "1G" }));
  await cluster.apply({
    ...MANIFEST,
    ...withWeb({ disks: disks("root", "logs", "data"), nics: [{}, { network: "lan" }] }),
  });
  const before = instance("web1");
  const shorter = withWeb({ disks: disks("root", "data") });
  await cluster.apply(shorter);
  expect(instance("web1")).toMatchObject({ disks: before.disks, nics: [before.nics[1]] });
  await cluster.apply(shorter, { prune: true, force: true });
  expect(instance("web1").disks).toEqual([before.disks[0], before.disks[2]]);
  cluster.state.instances.set(before.uuid, { ...instance("web1"), kind: "vm" });
  await expect(cluster.apply(withWeb({ disks: disks("data") }), { prune: true })).rejects.toThrow(
    "must begin with root",
  );
});

test("an export deletes from another cluster only with force", async () => {
  await cluster.apply(MANIFEST);
  const own = await cluster.export("?with_origin=true&with_secrets=true");
  expect(own["exported_from"]).toEqual({ id: cluster.state.cluster?.id, name: cluster.state.cluster?.name });
  const payroll = { instances: { payroll: { image: "web" } } };
  await cluster.apply(payroll);
  expect(await cluster.apply(own, { prune: true })).toEqual(["delete instance payroll"]);

  await using other = await ManifestCluster.start();
  const foreign = { ...own, exported_from: { id: "another", name: "staging" } };
  expect(await other.apply(foreign, { prune: true })).toContain("create instance web1");
  await other.apply(payroll);
  await expect(other.apply(foreign, { prune: true })).rejects.toThrow(/another cluster, staging.*--force/);
  expect(await other.apply(foreign, { prune: true, force: true })).toEqual(["delete instance payroll"]);
});

test("PATCH of an instance replaces only the given fields", async () => {
  await cluster.apply(MANIFEST);
  const before = instance("web1");
  await cluster.untilSucceeded((await cluster.send("PATCH", "instances/web1", { vcpus: 2 })).json().job);
  expect(instance("web1")).toEqual({ ...before, vcpus: 2, changedAt: expect.any(Number) });
});

test("a VM gets another image only with force, because that erases its first disk", async () => {
  const vm = (checksum: string) => ({
    kind: "vm",
    file: { url: "https://example.com/disk", checksum: checksum.repeat(64) },
  });
  await cluster.apply({ ...MANIFEST, images: { web: { kind: "fake" }, os: vm("a") } });
  const { uuid } = instance("web1");
  cluster.state.instances.set(uuid, { ...instance("web1"), kind: "vm", system: "os+1" });
  const manifest = { images: { os: vm("b") }, ...withWeb({ image: "os" }) };
  await expect(cluster.apply(manifest)).rejects.toThrow(/erases the first disk.*--force/);
  const { installed } = instance("web1");
  await cluster.apply(manifest, { force: true });
  expect(instance("web1")).toMatchObject({ system: "os+2", wanted: "up" });
  expect(instance("web1").installed).toBeGreaterThan(installed);
});

test.each([
  [withWeb({ image: "nope" }), "instances/web1/image: the image nope does not exist"],
  [withWeb({ disks: ["512M"] }), "instances/web1: cannot shrink a disk of web1"],
  [withWeb({ env: { KEY: { secret: "key" } } }), "instances/web1/env/KEY: the secret key does not exist"],
  [withWeb({ env: { URL: { database: "db" } } }), "instances/web1/env/URL: the database db does not exist"],
  [
    withWeb({ env: { PORT: "1" } }),
    "instances/web1/env/PORT: the name must be a variable name that muster does not set itself",
  ],
  [{ instances: { big: { image: "web", memory: "1T" } } }, "instances/big: no host can run the instance big"],
  [
    { images: { job: { command: ["true"] } }, instances: { job: { image: "job" } } },
    "do not allow images from the registry",
  ],
  [{ images: { "web+1": { kind: "fake", command: ["other"] } } }, "that version already exists"],
  [{ images: { job: { command: ["", "a"] } } }, "images/job/command: must begin with a program"],
  [{ images: { app: { file: { checksum: "a".repeat(64) } } } }, "no host has its file"],
  [{ networks: { lan: { subnet: "10.2.0.0/24" } } }, "networks/lan/subnet: cannot be changed"],
  [{ settings: { data_dir: "/tmp" } }, "settings/data_dir: "],
  [{ users: { admin: { role: "viewer" } } }, "you cannot change your own role"],
  [
    { scaling_groups: { farm: { image: "web", memory: "1T" } } },
    "scaling_groups/farm: No valid host was found",
  ],
  [{ databases: { shop: null } }, "databases/shop: cannot create the database shop: too few hosts"],
  [
    { databases: { shop: { logins: { shop: "admin" } } } },
    "databases/shop/logins/shop: the name is reserved",
  ],
  [{ databases: { shop: { engine: "tarantool", logins: { app: "admin" } } } }, "further logins need Redis"],
])("a manifest that would fail changes nothing: %j", async (part, message) => {
  await cluster.apply(MANIFEST);
  const { index } = cluster.state;
  await expect(cluster.apply({ groups: { first: {} }, ...part })).rejects.toThrow(message);
  expect(cluster.state.index).toBe(index);
});

test("a new scaling group refuses a field of single instances, and says why", async () => {
  const response = await cluster.send("POST", "elastic-clusters", { name: "web", image: "web", host: "a" });
  expect(response.json().error.message).toContain("must be omitted, because muster spreads");
});

test("a user from a manifest cannot log in until a password is set", async () => {
  await cluster.apply(MANIFEST);
  const statusWith = async (password: string) =>
    (await cluster.send("GET", "users", undefined, basic("oncall", password))).statusCode;
  expect(await statusWith("")).toBe(401);
  await cluster.send("PATCH", "users/oncall", { password: "a password" });
  expect(await statusWith("a password")).toBe(200);
});

test("a second manifest is refused while one is being applied", async () => {
  const submit = (name: string) =>
    cluster.send("POST", "manifest/apply", { manifest: { instances: { [name]: { image: "dummy+one" } } } });
  const responses = await Promise.all([submit("a"), submit("b")]);
  expect(responses.map(({ statusCode }) => statusCode).toSorted((a, b) => a - b)).toEqual([200, 409]);
});

describe("the file", () => {
  const TEXT = `instances:
  web1: &web
    image: dummy+one
    params: { version: 1.10, note: "né" }
  web2:
    <<: *web
    state: DOWN
    vcpus: "2"
`;
  async function apply(content: string | Buffer): Promise<string> {
    await using muster = await CliRunner.start(cluster.api, manifestCommands);
    const file = join(muster.directory, "cluster.yaml");
    await writeFile(file, content);
    return await muster.run("apply", "-f", file);
  }

  test("is applied only as the plan that was printed", async () => {
    const { registry } = cluster.api;
    const barrier = registry.readBarrier.bind(registry);
    // The second barrier begins the agent's second plan.
    vi.spyOn(registry, "readBarrier")
      .mockImplementationOnce(barrier)
      .mockImplementationOnce(async (options) => {
        await registry.submit({ type: "user.declare", name: "ann", role: "admin" }, { by: "agent" });
        return barrier(options);
      });
    await expect(apply("users: {ann: {}}")).rejects.toThrow("changed since the plan was shown");
  });

  test("gives the same result as Windows saves it, and as JSON", async () => {
    expect(await apply(TEXT)).toContain(
      `This changes the cluster ${cluster.state.cluster?.name}.\napplied 2 changes`,
    );
    expect(instance("web2")).toMatchObject({
      wanted: "down",
      vcpus: 2,
      params: { version: "1.10", note: "né" },
    });
    const windows = `\uFEFF${TEXT.replaceAll("\n", "\r\n")}`;
    const json = JSON.stringify(await cluster.export(), null, "\t");
    for (const content of [
      windows,
      Buffer.from(windows, "utf16le"),
      Buffer.from(windows, "utf16le").swap16(),
      json,
    ])
      expect(await apply(content)).toBe("nothing to change");
  });

  test("may hold extension keys, binary units, empty arguments, commit IDs and separators", async () => {
    await apply(`---
x-common: &common { image: dummy+one, memory: 1Gi, x-note: ignored }
images:
  cache: { kind: fake, command: [redis-server, --save, "", 12e34567] }
instances:
  x-ray:
    <<: *common
    disks: [{ name: data, size: 1536Mi, x-note: ignored }]
    params: { x-mode: a, commit: 12e34567 }
    env: { DISK_CACHE_DIR: /tmp, INSTANCE_ID: 0123456, A: 1e3, B: 1.10, C: 12e34567 }
---
# the end
`);
    expect(cluster.state.images.get("cache+1")?.definition.command).toEqual([
      "redis-server",
      "--save",
      "",
      "12e34567",
    ]);
    expect(instance("x-ray")).toMatchObject({
      memory: { max: 1024 },
      disks: [{ name: "data", size: 1536 }],
      params: { "x-mode": "a", commit: "12e34567" },
      env: { DISK_CACHE_DIR: "/tmp", INSTANCE_ID: "0123456", A: "1e3", B: "1.10", C: "12e34567" },
    });
  });

  test.each([
    [
      "instances:\n  web:\n    imgae: x\n",
      "cluster.yaml:3:5: instances.web.imgae: is not a known field; did you mean image?",
    ],
    [
      "instances:\n  web: {image: x, memory: lots}\n",
      "cluster.yaml:2:27: instances.web.memory: must be a size such as",
    ],
    [
      "instances:\n  web:\n    image: nope\n",
      "cluster.yaml:3:12: instances.web.image: the image nope does not exist",
    ],
    ["settings:\n  log:\n    levle: debug\n", "cluster.yaml:3:12: settings.log.levle: "],
    ["images:\n  web:\n    file: missing\n", "cluster.yaml:3:11: images.web.file: "],
    ["users:\n  a: {}\n  a: {}\n", "cluster.yaml:3:3: Map keys must be unique"],
    ["users: {}\n---\nusers: {}\n", "cluster.yaml:2:1: a manifest is one document"],
    ["users: &a {b: *a}\n", "its aliases cannot be resolved"],
    ["users:\n  a:\u00A0{}\n", "users: must be a map; it has a no-break space"],
    ["users:\n  a:\u00A0b\n  c: {}\n", "it has a no-break space"],
    ["```yaml\nusers: {}\n```\n", "cluster.yaml:1:1: remove this Markdown code fence"],
    [
      "services:\n  web: {}\n",
      "cluster.yaml has `services`, like a Compose file; docs/guides/COMPOSE.md shows",
    ],
    ["---\n---\n", "cluster.yaml is empty"],
    ["# nothing\n", "cluster.yaml is empty"],
  ])("has its errors named by line and column: %j", async (text, message) => {
    await expect(apply(text)).rejects.toThrow(message);
  });
});
