import type { Command } from "commander";
import { afterEach, beforeEach, expect, test } from "vitest";

import { hostCommands } from "#agent/cli/hosts/hosts.ts";
import { instanceMaintenanceCommands } from "#agent/cli/instances/instance-restart-grow-export.ts";
import { instanceCommands } from "#agent/cli/instances/instances.ts";
import { networkCommands } from "#agent/cli/administration/networks.ts";
import { tagCommands } from "#agent/cli/administration/tags.ts";
import type { Job } from "#shared/contract/jobs.ts";
import type { Method } from "#shared/contract/native-request.ts";
import { GanetiCluster } from "#test/contract/ganeti/ganeti-fixture.ts";
import { CliRunner } from "#test/support/clients/cli-runner.ts";
import { ADMIN } from "#test/support/fakes/fake-api.ts";

// The native routes for hosts, instances, networks and tags that have a counterpart in Ganeti's API. With `--json`, the
// CLI prints their jobs, which must read as those of the counterparts that released versions call.

class Cluster {
  readonly cluster: GanetiCluster;
  readonly #cli: CliRunner;

  private constructor(cluster: GanetiCluster, cli: CliRunner) {
    this.cluster = cluster;
    this.#cli = cli;
  }

  static async start(stack: AsyncDisposableStack): Promise<Cluster> {
    const cluster = stack.use(await GanetiCluster.start());
    const cli = await CliRunner.start(cluster.api, (program) => {
      for (const add of [hostCommands, instanceCommands, networkCommands, tagCommands]) add(program);
      instanceMaintenanceCommands(program.commands.find((one) => one.name() === "instances") as Command);
    });
    const started = new Cluster(cluster, stack.use(cli));
    await started.muster("instances create web --image dummy+one --disk 1G --on node2");
    return started;
  }

  muster(line: string): Promise<string> {
    return this.#cli.run(...line.split(" "));
  }

  /** Sends a request as the administrator. `WEB` in the path stands for the first instance's UUID. */
  send(method: Method, path: string, body?: unknown, headers = {}) {
    const [web = ""] = this.cluster.api.registry.state.instances.keys();
    return this.cluster.api.app.inject({
      method,
      url: path.replace("WEB", web),
      headers: { ...ADMIN, ...headers, ...(body !== undefined && { "content-type": "application/json" }) },
      ...(body !== undefined && { payload: JSON.stringify(body) }),
    });
  }

  /** Waits for all jobs, and returns them without UUIDs and times. */
  async jobs(): Promise<unknown> {
    const jobs = [];
    for (let id = 1; id < this.cluster.api.registry.state.nextJobId; id += 1) {
      await this.cluster.job(id);
      const { status, title, locks, operations, log } = (
        await this.send("GET", `/muster/v1/jobs/${id}`)
      ).json<Job>();
      jobs.push({ status, title, locks, operations, log: log.map(({ text }) => text) });
    }
    return JSON.parse(JSON.stringify(jobs).replaceAll(/[\da-f-]{36}/g, "UUID"));
  }
}

let stack: AsyncDisposableStack;
let native: Cluster;
beforeEach(async () => {
  stack = new AsyncDisposableStack();
  native = await Cluster.start(stack);
});
afterEach(() => stack.disposeAsync());

type Call = readonly [method: Method, path: string, body?: unknown];
const role = (name: string): Call => ["PUT", "/2/nodes/node2.gnt.test/role?auto-promote=1", name];
const LAN = { network_name: "lan", network: "10.77.0.0/24", gateway: "10.77.0.254" };
const IMPORT = { __version__: 1, disks: [], nics: [], mode: "import" };
const LINK = { group_name: "default", network_mode: "bridged", network_link: "br0", network_vlan: "7" };

/** Each step is a command, with the calls that it stands for. */
const SCENARIOS: Readonly<Record<string, readonly (readonly [command: string, ...calls: Call[]])[]>> = {
  hosts: [
    ["role node2.gnt.test regular", role("regular")],
    ["role node2.gnt.test candidate", role("master-candidate")],
    ["role node2.gnt.test offline", role("offline")],
    ["undrain node2.gnt.test", role("regular")],
  ],
  instances: [
    ["instances rename web shop", ["PUT", "/2/instances/WEB/rename", { new_name: "shop" }]],
    [
      "instances reinstall web --image dummy+two --force",
      ["POST", "/2/instances/WEB/reinstall?force=true", { os: "dummy+two", start: true }],
    ],
    ["instances stop web", ["POST", "/muster/v1/instances/WEB/stop"]],
    ["instances reinstall web --force", ["POST", "/2/instances/WEB/reinstall?force=true", { start: false }]],
    ["instances rename web shop", ["PUT", "/2/instances/WEB/rename", { new_name: "shop" }]],
  ],
  imports: [
    ["instances export web --to node3", ["POST", "/muster/v1/instances/web/export", { to: "node3" }]],
    ["instances import web", ["POST", "/2/instances", { ...IMPORT, instance_name: "web", start: true }]],
    [
      "instances import copy --from /exports/web --on node1 --stopped",
      [
        "POST",
        "/2/instances",
        { ...IMPORT, instance_name: "copy", src_path: "/exports/web", pnode: "node1", start: false },
      ],
    ],
  ],
  networks: [
    ["networks create lan 10.77.0.0/24 --gateway 10.77.0.254", ["POST", "/2/networks", LAN]],
    ["networks connect lan --bridge br0 --vlan 7", ["PUT", "/2/networks/lan/connect", LINK]],
    ["tags add a --network lan", ["PUT", "/2/networks/lan/tags?tag=a"]],
    ["networks delete lan", ["DELETE", "/2/networks/lan"]],
    ["networks disconnect lan", ["PUT", "/2/networks/lan/disconnect", { group_name: "default" }]],
    ["networks delete lan", ["DELETE", "/2/networks/lan"]],
    ["networks delete lan", ["DELETE", "/2/networks/lan"]],
  ],
  tags: [
    ["tags add a b", ["PUT", "/2/tags?tag=a&tag=b"]],
    ["tags remove a", ["DELETE", "/2/tags?tag=a"]],
    ["tags add c --host node2", ["PUT", "/2/nodes/node2/tags?tag=c"]],
    ["tags add d --group default", ["PUT", "/2/groups/default/tags?tag=d"]],
    ["tags add e --instance web", ["PUT", "/2/instances/web/tags?tag=e"]],
    ["tags add f --instance absent", ["PUT", "/2/instances/absent/tags?tag=f"]],
  ],
};

test.each(Object.entries(SCENARIOS))(
  "commands on %s submit the same jobs as Ganeti's calls",
  async (_, steps) => {
    const ganeti = await Cluster.start(stack);
    for (const [command, ...calls] of steps) {
      // Some jobs fail on purpose. The comparison covers their errors.
      const outcome = await native.muster(command).catch(String);
      for (const call of calls) {
        await ganeti.send(...call);
        await ganeti.jobs();
      }
      expect(await native.jobs(), `${command}: ${outcome}`).toEqual(await ganeti.jobs());
    }
  },
);

test("an import creates the same instance as Ganeti's, and needs an export", async () => {
  await expect(native.muster("instances import copy --from db")).rejects.toThrow(
    "the export db does not exist",
  );
  await native.muster("networks create lan 10.1.0.0/24");
  await native.muster("networks connect lan --bridge br0");
  await native.muster("instances create db --image dummy+two --disk 1G,2G --memory 256M --network lan");
  await native.muster("instances export db --to node3");
  await native.muster("instances import copy --from db");
  await native.send("POST", "/2/instances", { ...IMPORT, instance_name: "twin", src_path: "db" });
  await native.jobs();
  const { instances } = (await native.send("GET", "/muster/v1/manifest")).json().manifest;
  const nics = [{ ...instances.twin.nics[0], mac: expect.any(String), ip: "10.1.0.2" }];
  expect(instances.copy).toEqual({ ...instances.twin, nics });
  expect(instances.copy).toMatchObject({ image: "dummy+two", memory: "256M", disks: ["1G", "2G"] });
});

test("a network shows its links, instances and free addresses", async () => {
  await native.muster("networks create lan 10.1.0.0/29 --gateway 10.1.0.1");
  await native.muster("networks connect lan --bridge br0 --vlan 7");
  await native.muster("instances create db --image dummy+one --network lan");
  const links = [{ group: "default", mode: "bridged", link: "br0", vlan: "7" }];
  expect((await native.send("GET", "/muster/v1/networks")).json()).toEqual({
    networks: [
      {
        name: "lan",
        uuid: expect.any(String),
        subnet: "10.1.0.0/29",
        gateway: "10.1.0.1",
        free_count: 4,
        links,
        instances: ["db"],
        tags: [],
      },
    ],
  });
  expect(JSON.parse(await native.muster("networks list --json"))).toEqual(
    (await native.send("GET", "/2/networks?bulk=1")).json(),
  );
});

test("tags are listed for one subject, which must exist", async () => {
  await native.muster("tags add a --host node2");
  await native.muster("tags add b");
  expect(JSON.parse(await native.muster("tags list --host node2 --json"))).toEqual(["a"]);
  expect(await native.muster("tags list")).toBe("b");
  await expect(native.muster("tags list --network lan")).rejects.toThrow(/^lan does not exist$/);
  expect((await native.send("GET", "/muster/v1/tags?host=node2&instance=web")).statusCode).toBe(400);
});

test("a reinstall has a dry run, and refuses a loss that was not shown", async () => {
  const path = "/muster/v1/instances/web/reinstall";
  const before = await native.jobs();
  expect((await native.send("POST", `/muster/v1/dry-run${path}`)).json().losses).toContainEqual(
    expect.objectContaining({ of: "data" }),
  );
  expect((await native.send("POST", path, {}, { "muster-accepted-losses": "none" })).json().error.code).toBe(
    "change_refused",
  );
  expect(await native.jobs()).toEqual(before);
});

test("a drain has one dry run for all moves", async () => {
  await native.muster("instances create db --image dummy+one --on node2");
  const path = "/muster/v1/hosts/node2.gnt.test/drain";
  const { losses, digest } = (await native.send("POST", `/muster/v1/dry-run${path}`, {})).json();
  expect(losses.map(({ text }: { text: string }) => text).toSorted()).toEqual([
    "Instance db is down while it restarts.",
    "Instance web is down while it restarts.",
  ]);
  const { job } = (await native.send("POST", path, {}, { "muster-accepted-losses": digest })).json();
  expect((await native.cluster.job(job)).answer).toMatchObject({ status: "success" });
  expect(await native.muster("instances list")).not.toContain("node2");
});

test("a drain changes nothing if it would lose data that was not confirmed", async () => {
  const { registry, membership } = native.cluster.api;
  for (const one of registry.state.instances.values())
    registry.state.instances.set(one.uuid, { ...one, diskTemplate: "diskless", disks: [], unfencedAt: 1 });
  membership.setLiveness("12D3KooWnode2", "dead");
  const before = await native.jobs();
  const refused = await native.send(
    "POST",
    "/muster/v1/hosts/node2.gnt.test/drain",
    {},
    { "muster-accepted-losses": "none" },
  );
  expect([refused.json().error.code, await native.jobs()]).toEqual(["change_refused", before]);
});

test("a drain can keep the instances, and reports what it has moved", async () => {
  const drain = async (flags = "") => JSON.parse(await native.muster(`drain node2.gnt.test --json${flags}`));
  expect(await drain(" --keep-instances")).toEqual({ drained: "node2.gnt.test", done: [], left: [] });
  expect(await drain()).toMatchObject({ done: ["moved to other hosts: web"], left: [] });
});

test("a drain fails if an instance fits nowhere", async () => {
  await native.muster("drain node3.gnt.test");
  const { state } = native.cluster.api.registry;
  for (const member of state.members.values())
    state.members.set(member.peer, { ...member, outOfService: "drained" });
  await expect(native.muster("drain node2.gnt.test")).rejects.toThrow(
    /still has workloads: web was not moved: .*are drained/,
  );
});

test("Ganeti evacuates more instances than a job's first log has lines", async () => {
  await native.send("PUT", "/2/modify", { ipolicy: { "vcpu-ratio": 1000, "spindle-ratio": 1000 } });
  for (let n = 1; n <= 33; n += 1) await native.muster(`instances create i${n} --image dummy+one --on node2`);
  const job = await native.cluster.job(
    (await native.send("POST", "/2/nodes/node2.gnt.test/evacuate", { mode: "all" })).json(),
  );
  expect(job.answer).toMatchObject({ status: "success", opresult: [{ jobs: { length: 34 } }] });
});
