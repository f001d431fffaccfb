import { afterEach, describe, expect, test, vi } from "vitest";

import type { InstanceSpec } from "#shared/contract/manifest-fields.ts";
import type { ScalingGroupSpec } from "#shared/contract/scaling-groups.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { accessOf, type FIELD_LIMITS } from "#shared/registry/deployers/field-limits.ts";
import { loginOf } from "#shared/registry/permissions.ts";
import { instanceNamed } from "#shared/registry/queries/instances.ts";
import {
  CI,
  container,
  outcomeOf,
  postAsCi,
  startTeam,
  TEAM,
  teamWith,
} from "#test/support/instances/deployer-cluster.ts";
import type { ManifestCluster } from "#test/support/instances/manifest-cluster.ts";
import { taskNamed } from "#shared/registry/queries/tasks.ts";
import type { Environment } from "#shared/model/instance-environment.ts";
import type { RunOwner } from "#shared/model/one-off-instances.ts";
import { clustersNamed } from "#shared/registry/queries/scaling-groups.ts";

let cluster: ManifestCluster;
afterEach(async () => {
  vi.restoreAllMocks();
  await cluster[Symbol.asyncDispose]();
});

const apply = (manifest: object, more = {}) =>
  postAsCi(cluster, "manifest/apply?force=true", { manifest, ...more });
const web = (fields: object, base: object = TEAM) => teamWith("scaling_groups", "web", fields, base);
const worker = (fields: object, base: object = TEAM) => teamWith("instances", "worker", fields, base);
const mail = (fields: object, base: object = TEAM) => teamWith("tasks", "mail", fields, base);
const exported = async (section: string, name: string) => (await cluster.export())[section]?.[name];

/** Returns the refusal of a manifest, after checking that its dry run has the same and that nothing has changed. */
async function refusalOf(manifest: object, more = {}): Promise<string> {
  const { index } = cluster.state;
  const refusal = await apply(manifest, more);
  expect(await postAsCi(cluster, "manifest/diff", { manifest, ...more })).toBe(refusal);
  expect(cluster.state.index, refusal).toBe(index);
  return refusal.replace("you do not have permission to ", "");
}

test("a deployer releases its objects from the team's whole file, with before_release, and rolls back", async () => {
  const given = web({ max: 2 });
  cluster = await startTeam(given);
  expect(await apply(given)).toBe("nothing");
  const migrating = { before_release: ["migrate"], memory: 96, command: ["serve"] };
  const release = teamWith(
    "images",
    "shop",
    container("c"),
    worker(migrating, web({ ...migrating, size: 2 }, mail({ schedule: "@daily" }, given))),
  );
  expect(await apply(release)).toBe("done");
  expect(await exported("scaling_groups", "web")).toMatchObject({ image: "shop", size: 2 });
  expect(instanceNamed(cluster.state, "worker")?.system).toBe("shop+2");
  expect(await exported("tasks", "mail")).toMatchObject({ image: "shop", schedule: "@daily" });
  expect(await postAsCi(cluster, "elastic-clusters/web/rollback", { to: 1 })).toBe("done");
  expect(await exported("scaling_groups", "web")).toMatchObject({ image: "shop+1" });
  const { entries } = (await cluster.send("GET", "audit?user=ci")).json();
  expect(entries).toHaveLength(2);
});

test("an administrator's export changes nothing when a deployer applies it", async () => {
  cluster = await startTeam();
  const manifest = await cluster.export("?with_origin=true");
  expect(manifest["users"]).toMatchObject(TEAM.users);
  expect(await apply(manifest)).toBe("nothing");
});

test("any difference in another object is refused before anything changes, without its values", async () => {
  cluster = await startTeam();
  const own = web({ memory: 96 });
  const limit = "the deployer ci is limited to scaling group web, instance worker, task mail";
  const admin = "only an administrator can do that";
  const cases: readonly [object, string][] = [
    [
      teamWith("instances", "ledger", { env: { NOTE: "guess" } }, own),
      `change the env of instance ledger: ${limit}`,
    ],
    [
      teamWith("instances", "ledger", { before_release: ["x"] }, own),
      `change the before_release of instance ledger: ${limit}`,
    ],
    [
      teamWith("scaling_groups", "payroll", { size: 0 }, own),
      `change the size of scaling group payroll: ${limit}`,
    ],
    [
      teamWith("users", "ci", { deploys: { instances: ["ledger"] } }, own),
      "users/ci: you cannot change your own role; use `muster users role`",
    ],
    [teamWith("tasks", "wages", { schedule: "@daily" }, own), `change the schedule of task wages: ${limit}`],
    [teamWith("tasks", "web", { image: "shop" }, own), `create task web: ${admin}`],
    [teamWith("users", "mallory", { role: "admin" }, own), `create user mallory: ${admin}`],
    [{ ...own, databases: { cache: {} } }, `create database cache: ${admin}`],
    [{ ...own, networks: { lan: { subnet: "192.0.2.0/24" } } }, `create network lan: ${admin}`],
    [{ ...own, cluster: { tags: ["x"] } }, `change the tags of cluster: ${limit}`],
    [
      { ...own, hosts: { "node2.gnt.test": { tags: ["x"] } } },
      `change the tags of host node2.gnt.test: ${limit}`,
    ],
    // Its names mean nothing for another kind.
    [teamWith("instances", "web", { image: "shop" }, own), `create instance web: ${admin}`],
    [
      teamWith("scaling_groups", "worker", { image: "shop" }, { scaling_groups: {} }),
      expect.stringMatching(/worker/),
    ],
    [
      teamWith("images", "books", container("c"), own),
      "add a version of the image books: a workload that is not the deployer's uses that image",
    ],
    [
      teamWith("images", "script", { command: ["/other"] }, own),
      "add a version of the image script: none of the deployer's objects runs that image",
    ],
    [
      teamWith("images", "debian", container("c"), own),
      "add the image debian: none of the deployer's objects runs it",
    ],
  ];
  for (const [manifest, refusal] of cases) expect.soft(await refusalOf(manifest)).toEqual(refusal);
  expect(await refusalOf(TEAM, { prune: true })).toBe("use --prune: a deployer deletes nothing");
});

test.each([
  ["instances", "ledger"],
  ["scaling_groups", "payroll"],
  ["tasks", "wages"],
] as const)("an image that %s.%s shares gets no new version", async (section, name) => {
  const shared = teamWith(section, name, { image: "shop" });
  cluster = await startTeam(shared);
  expect(await refusalOf(teamWith("images", "shop", container("c"), shared))).toMatch(
    /^add a version of the image shop/,
  );
  expect(await apply(teamWith("images", "shop2", container("c"), web({ image: "shop2" }, shared)))).toBe(
    "done",
  );
});

type Field = keyof InstanceSpec | keyof ScalingGroupSpec;
type Guarded = { [F in Field]: (typeof FIELD_LIMITS)[F] extends "free" ? never : F }[Field];
type Case = readonly [on: "web" | "worker" | "mail" | "both" | "all" | "vm", fields: object, refusal: RegExp];

const fixed = (on: Case[0], field: string, value: unknown): Case[] => [
  [on, { [field]: value }, new RegExp(`^change the ${field} of`)],
];
const PAYROLL = /^give .* the secret payroll-key/;
const SCALING = { type: "senlin.policy.scaling", version: "1.0", properties: { event: "CLUSTER_SCALE_IN" } };

/** What a deployer cannot do with each field that is not free. A new one does not compile without a case. */
const REFUSED: Readonly<Record<Guarded, readonly Case[]>> = {
  image: [
    ["all", { image: "books" }, /^give .* the image books/],
    ["web", { image: "script", uses: [] }, /^give .* an image of the kind process/],
    ["web", { image: "dummy+one", uses: [] }, /^move .* to or from an image in a host's settings/],
  ],
  env: [
    ["all", { env: { A: { secret: "payroll-key" } } }, PAYROLL],
    ["both", { env: { A: { secret_file: "payroll-key" } } }, PAYROLL],
    ["both", { env: { A: { secret: "payroll-key" } }, before_release: ["env"] }, PAYROLL],
    ["all", { env: { A: { address: "ledger", field: "port" } } }, /^give .* the address of ledger/],
  ],
  files: [["all", { files: { "/key": { secret: "payroll-key" } } }, PAYROLL]],
  uses: [["all", { uses: ["ledger"] }, /^give .* the address of ledger/]],
  aliases: fixed("both", "aliases", ["ledger"]),
  publish: fixed("both", "publish", ["2222:22"]),
  host_network: [["web", { host_network: true, uses: [] }, /^change the host_network of/]],
  params: [["both", { params: { port: "22" } }, /^change the parameter port of/]],
  state: [["worker", { state: "offline" }, /^take instance worker offline/]],
  container_port: [...fixed("all", "container_port", [80, 81]), ...fixed("worker", "container_port", 0)],
  disks: fixed("vm", "disks", ["1G", "1G"]),
  volumes: [
    ["both", { volumes: { "/data": "64M" } }, /^change the (?:volumes|backup_interval_h|disk_template) of/],
  ],
  disk_template: fixed("vm", "disk_template", "sharedfile"),
  disk_format: fixed("vm", "disk_format", "qcow2"),
  nics: [
    ...fixed("vm", "nics", [{ link: "br0" }]),
    ...fixed("worker", "nics", [{}, {}]),
    ...fixed("mail", "nics", [{ name: "a" }]),
  ],
  hvparams: fixed("vm", "hvparams", { kernel_args: "init=/bin/sh" }),
  https: fixed("both", "https", "bank.test"),
  backup_interval_h: fixed("vm", "backup_interval_h", 12),
  tags: [["both", { tags: ["x"] }, /^change (?:the )?tags/]],
  auto_balance: fixed("both", "auto_balance", false),
  group: [...fixed("web", "group", "default"), ...fixed("mail", "group", "default")],
  // The test of before_release's placement covers these.
  host: [],
  replica_host: [],
  profile: [],
  port: [["web", { port: 8080 }, /^change the port or policies of/]],
  policies: [["web", { policies: { scale: SCALING } }, /^change the port or policies of/]],
  max: fixed("web", "max", 100),
  metadata: fixed("web", "metadata", { a: "b" }),
  config: fixed("web", "config", { "node.name.format": "ledger" }),
};

test("its objects gain no secret, name, port, host name or privilege", async () => {
  const users = {
    ci: { role: "deployer", deploys: { ...TEAM.users.ci.deploys, scaling_groups: ["web", "vm"] } },
  };
  const base = teamWith(
    "scaling_groups",
    "vm",
    { image: "os", size: 0, disks: ["1G"] },
    teamWith("images", "os", { ...container("d"), kind: "vm" }, { ...TEAM, users }),
  );
  cluster = await startTeam(base);
  const vm = (fields: object) => teamWith("scaling_groups", "vm", fields, base);
  for (const [on, fields, refusal] of Object.values(REFUSED).flat())
    for (const change of {
      web: [web],
      worker: [worker],
      mail: [mail],
      all: [web, worker, mail],
      both: [web, worker],
      vm: [vm],
    }[on])
      expect
        .soft(await refusalOf(change(fields, base)), `${change.name} ${JSON.stringify(fields)}`)
        .toMatch(refusal);
  // A profile is another way to write the same fields.
  const properties = { system: "shop+1", uses: ["worker"], env: { A: { secret: "payroll-key" } } };
  const profile = { type: "muster.instance", version: "1.0", properties };
  expect(await refusalOf({ scaling_groups: { web: { profile } } })).toMatch(PAYROLL);
});

test("its objects share their secrets, but not the keys of their sites", async () => {
  cluster = await startTeam();
  const { instances } = cluster.state;
  const instance = instanceNamed(cluster.state, "worker") ?? expect.unreachable();
  instances.set(instance.uuid, {
    ...instance,
    https: { host: "a.test", certificate: { secret: "payroll-key" } },
  });
  const withKey = (secret: string) => ({
    scaling_groups: web({ env: { KEY: { secret } } })["scaling_groups"],
  });
  expect(await refusalOf(withKey("payroll-key"))).toMatch(PAYROLL);
  expect(await apply(withKey("worker-key"))).toBe("done");
});

test("a deployer does not choose the host of a before_release", async () => {
  cluster = await startTeam(worker({ host: "node2.gnt.test" }));
  const hosts = new Set<unknown>();
  cluster.api.registry.onChange(() => {
    for (const { name, host } of cluster.state.instances.values())
      if (name.includes("release")) hosts.add(host);
  });
  expect(await apply(worker({ host: "node3.gnt.test", before_release: ["migrate"] }))).toBe("done");
  expect([...hosts]).toEqual(["12D3KooWnode2"]);
});

test("a deployer sees a one-off instance only if its owner is the deployer's, whatever its name", async () => {
  cluster = await startTeam();
  const template = instanceNamed(cluster.state, "ledger") ?? expect.unreachable();
  const group = clustersNamed(cluster.state, "web")[0]?.id ?? "";
  const isShown = async (of: RunOwner) => {
    cluster.state.instances.set(template.uuid, { ...template, owner: { kind: "run", of } });
    return (await cluster.send("GET", "logs/ledger", undefined, CI)).statusCode === 200;
  };
  const releasing = (workload: "group" | "instance", id: string) =>
    ({ kind: "release", workload, id, name: "web" }) as const;
  expect([
    await isShown(releasing("group", group)),
    await isShown({ kind: "task", id: "t", name: "mail" }),
  ]).toEqual([true, true]);
  expect([
    await isShown(releasing("instance", "new")),
    await isShown({ kind: "task", id: "t", name: "web" }),
  ]).toEqual([false, false]);
});

test("a database's address grants no password, and a password grants the address", async () => {
  cluster = await startTeam();
  const accessTo = (env: Environment) => accessOf(cluster.state, { env });
  const [password, address] = ["the password of database shop", "the address of database shop"];
  expect(accessTo({ A: { database: "shop", field: "port" } })).toEqual([address]);
  expect(accessTo({ A: { database: "shop", field: "password" } })).toEqual([password, address]);
  expect(accessTo({ A: { database: "shop" } })).toEqual([password, address]);
});

test("a rollback does not bring back a secret that an administrator has withdrawn", async () => {
  cluster = await startTeam();
  await cluster.apply(web({ env: {} }));
  for (const body of [{}, { to: 1 }])
    expect(await postAsCi(cluster, "elastic-clusters/web/rollback", body)).toMatch(
      /give scaling group web the secret shop-key/,
    );
  expect(await exported("scaling_groups", "web")).not.toHaveProperty("env");
});

describe("after its plan was accepted", () => {
  /** Applies a manifest as the deployer, and runs `meanwhile` just before its job is submitted. */
  async function race(manifest: object, meanwhile: () => Promise<unknown>): Promise<string> {
    const { registry } = cluster.api;
    const submit = registry.submit.bind(registry);
    const spy = vi
      .spyOn(registry, "submit")
      .mockImplementation(async (command, { expect: _expect, ...options }) => {
        if (options.by === "ci") {
          spy.mockRestore();
          await meanwhile();
        }
        return submit(command, options);
      });
    return apply(manifest);
  }
  const patch = async (path: string, body: object): Promise<void> => {
    const response = await cluster.send("PATCH", path, body);
    expect(response.statusCode, response.body).toBe(200);
    if (response.json().job) await cluster.untilSucceeded(response.json().job);
  };

  test("a job does not undo the withdrawal of a secret", async () => {
    cluster = await startTeam();
    const withdraw = () => patch("elastic-clusters/web", { env: {} });
    expect(await race(web({ memory: 96 }), withdraw)).toMatch(/^job: .* the secret shop-key/);
    expect(await exported("scaling_groups", "web")).not.toHaveProperty("env");
  });

  test("its before_release does not get a withdrawn secret", async () => {
    cluster = await startTeam();
    const withdraw = () => patch("elastic-clusters/web", { env: {} });
    expect(await race(web({ before_release: ["env"] }), withdraw)).toMatch(
      /^job: .* give web the secret shop-key/,
    );
  });

  test("a job does not change an object that is no longer the deployer's", async () => {
    cluster = await startTeam();
    const narrow = () => patch("users/ci", { deploys: { instances: ["worker"] } });
    expect(await race(web({ memory: 96 }), narrow)).toMatch(
      /^job: .* change scaling group web: the deployer/,
    );
  });

  test("a job does not change an instance that has been renamed", async () => {
    cluster = await startTeam(web({ uses: [] }, worker({ state: "down" })));
    const rename = async () =>
      cluster.untilSucceeded(
        (await cluster.send("POST", "instances/worker/rename", { name: "other" })).json().job,
      );
    const manifest = { instances: worker({ memory: 96 })["instances"] };
    expect(await race(manifest, rename)).toMatch(/^job: .* change instance other: the deployer/);
  });

  test("a job adds no version of an image that another workload has begun to use", async () => {
    cluster = await startTeam();
    const share = () => patch("elastic-clusters/payroll", { image: "shop" });
    expect(await race(teamWith("images", "shop", container("c")), share)).toMatch(
      /^job: .* add a version of the image shop/,
    );
  });
});

test("the registry refuses a deployer's other commands, even if an agent submits them", async () => {
  cluster = await startTeam();
  const user = cluster.state.users.get("ci") ?? expect.unreachable();
  const submit = async (command: Command) =>
    (await cluster.api.registry.submit(command, { by: "ci", login: loginOf(user) })).result;
  const uuidOf = (name: string) => instanceNamed(cluster.state, name)?.uuid ?? "";
  const jobOf = (command: Command, uid: number | null = user.uid): Command => ({
    type: "job.submit",
    by: "ci",
    uid,
    ops: [{ name: "TEST", params: {}, steps: [{ do: "commands", commands: [command] }] }],
  });
  const stopLedger = { type: "instance.stop", uuid: uuidOf("ledger"), grace_s: 1 } as const;
  const wages = taskNamed(cluster.state, "wages")?.id ?? "";
  await cluster.send("POST", "tasks/wages/runs");
  const runs = [
    { type: "run.request", kind: "task", owner: wages },
    { type: "run.stop", id: 1 },
  ] as const;
  for (const command of [
    ...runs,
    stopLedger,
    { type: "job.cancel", id: 1 } as const,
    jobOf(stopLedger, null),
  ])
    expect.soft(await submit(command), command.type).toMatchObject({ refusal: { kind: "forbidden" } });
  for (const command of [
    stopLedger,
    { type: "instance.delete", uuid: uuidOf("worker") },
    { type: "task.remove", id: wages },
    { type: "instance.rename", uuid: uuidOf("worker"), name: "other" },
    { type: "user.declare", name: "ci", role: "admin" },
  ] as const) {
    const id = cluster.state.nextJobId;
    await submit(jobOf(command));
    expect.soft(await outcomeOf(cluster, id), command.type).toMatch(/^job: you do not have permission/);
  }
});

describe("images that a manifest names by their source", () => {
  const pulledAs = (tag: string, content: string) => ({
    kind: "container",
    file: { name: `${tag}@sha256:${content.repeat(64)}`, checksum: content.repeat(64) },
  });
  /** `web` and `ledger` run tags of one repository. */
  const sources = (own: string, foreign: string, contents = "ef") => ({
    manifest: web(
      { image: `docker://${own}` },
      teamWith("instances", "ledger", { image: `docker://${foreign}` }),
    ),
    pulled: {
      [`docker://${foreign}`]: pulledAs(foreign, contents.charAt(1)),
      [`docker://${own}`]: pulledAs(own, contents.charAt(0)),
    },
  });
  const asAdmin = async (body: object) => {
    const { job, changes } = (await cluster.send("POST", "manifest/apply?force=true", body)).json();
    if (job !== null) await cluster.untilSucceeded(job);
    return changes;
  };
  const release = ({ manifest, pulled }: ReturnType<typeof sources>) => apply(manifest, { pulled });

  test("a repository that another workload shares gets a name of the deployer's own", async () => {
    cluster = await startTeam();
    await asAdmin(sources("nginx:1", "nginx:0"));
    const next = sources("nginx:2", "nginx:0", "9f");
    expect(await release(next)).toBe("done");
    expect(await exported("scaling_groups", "web")).toMatchObject({ image: "oci.nginx.u2" });
    expect([await release(next), await asAdmin(next), await asAdmin({ ...next, prune: true })]).toEqual([
      "nothing",
      [],
      expect.not.arrayContaining([expect.objectContaining({ kind: "image", name: "oci.nginx.u2+1" })]),
    ]);
  });

  test("another's workload keeps its image if its tag has moved, and is refused another tag", async () => {
    cluster = await startTeam();
    await asAdmin(sources("shop:1", "mariadb:11"));
    expect(await release(sources("shop:1", "mariadb:11", "e9"))).toBe("nothing");
    expect(await release(sources("shop:1", "mariadb:11.4"))).toBe("nothing");
    const { manifest, pulled } = sources("shop:1", "mariadb:12", "e9");
    expect(await refusalOf(manifest, { pulled })).toMatch(/^change the image of instance ledger/);
  });

  test("another user's pull does not rely on a deployer's version, whose digest is only a claim", async () => {
    cluster = await startTeam();
    expect(await apply(teamWith("images", "shop", pulledAs("postgres:17", "c")))).toBe("done");
    const nameFor = async (headers?: typeof CI) =>
      (await cluster.send("GET", "images", undefined, headers))
        .json<{ images: { id: string; file?: { name: string } }[] }>()
        .images.find(({ id }) => id === "shop+2")?.file?.name;
    expect([await nameFor(), await nameFor(CI)]).toEqual([
      "postgres:17",
      `postgres:17@sha256:${"c".repeat(64)}`,
    ]);
  });
});
