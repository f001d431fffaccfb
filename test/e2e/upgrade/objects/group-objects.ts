import { once } from "node:events";
import type { IncomingMessage } from "node:http";
import { get } from "node:https";

import { expect, vi } from "vitest";

import { issueTestCertificate } from "#test/support/certificates.ts";

import { LONG, type OldCluster } from "./old-cluster.ts";
import { exitWith, failHealthPath, isRunning, readStarts, startCrashLoop, untilExited } from "./program.ts";
import type { TestObject } from "./test-object.ts";

const SENLIN = "/clustering/v1";
const SITE = "site.example.com";
const TEMPLATE = { image: "program", memory: "128M", size: 2 };
const HEALTH_POLICY = {
  type: "senlin.policy.health",
  version: "1.1",
  properties: {
    detection: { detection_modes: [{ type: "NODE_STATUS_POLLING" }] },
    recovery: { actions: [{ name: "RECREATE" }] },
  },
};
const balancingPolicy = (port: number, more: object = {}) => ({
  type: "senlin.policy.loadbalance",
  version: "1.3",
  properties: { vip: { protocol_port: port }, ...more },
});

/** Waits until a group is active, and returns the names of its first two instances. */
function instancesOf(cluster: OldCluster, group: string): Promise<[string, string]> {
  return vi.waitFor(async () => {
    const { status, nodes } = (await cluster.request("GET", `${SENLIN}/clusters/${group}`)).cluster;
    expect(status, group).toBe("ACTIVE");
    const names = (nodes as string[]).map(async (id) => {
      const { node } = await cluster.request("GET", `${SENLIN}/nodes/${id}`);
      return (await cluster.request("GET", `/2/instances/${node.physical_id}`)).name as string;
    });
    return (await Promise.all(names)) as [string, string];
  }, LONG);
}

/** Creates a native group of two, and returns the names of its instances. */
async function createGroup(cluster: OldCluster, name: string, ...flags: string[]): Promise<[string, string]> {
  await cluster.muster(
    ["scaling-groups create", name, "--image program --size 2 --memory 128M", ...flags].join(" "),
  );
  return instancesOf(cluster, name);
}

/** Creates a cluster of two through the Senlin API, and returns the names of its instances. */
async function createSenlinCluster(
  cluster: OldCluster,
  name: string,
  ...policies: readonly object[]
): Promise<[string, string]> {
  const spec = { type: "muster.instance", version: "1.0", properties: { system: "program", memory: 128 } };
  await cluster.request("POST", `${SENLIN}/profiles`, { profile: { name, spec } });
  await cluster.request("POST", `${SENLIN}/clusters`, {
    cluster: { name, profile_id: name, desired_capacity: 2 },
  });
  for (const policy of policies) {
    await instancesOf(cluster, name);
    const created = await cluster.request("POST", `${SENLIN}/policies`, { policy: { name, spec: policy } });
    const attach = { policy_attach: { policy_id: created.policy.id } };
    const { action } = await cluster.request("POST", `${SENLIN}/clusters/${name}/actions`, attach);
    const status = async () => (await cluster.request("GET", `${SENLIN}/actions/${action}`)).action.status;
    await expect.poll(status, LONG).toBe("SUCCEEDED");
  }
  return instancesOf(cluster, name);
}

/** Counts the starts of a group's instances, which bear its name from 0.5.0 on. */
async function countStarts(cluster: OldCluster, group: string): Promise<number> {
  return (await readStarts(cluster)).filter(({ name }) => name.startsWith(`${group}-`)).length;
}

async function untilSiteResponds({ hosts }: OldCluster): Promise<void> {
  const options = { path: "/health", servername: SITE, headers: { host: SITE }, rejectUnauthorized: false };
  for (const { address: host } of hosts)
    await vi.waitFor(async () => {
      const [response] = (await once(get({ ...options, host, agent: false }), "response")) as [
        IncomingMessage,
      ];
      expect(response.resume().statusCode).toBe(200);
    }, LONG);
}

/** Checks that a host without an agent stops the instances of one group, and keeps running those of another. */
function checkFencing(fenced: string, unfenced?: string): Pick<TestObject, "check" | "checkWithoutAgents"> {
  let stopping: string[] = [];
  let running: string[] = [];
  return {
    async check(cluster) {
      stopping = await instancesOf(cluster, fenced);
      if (unfenced !== undefined) running = await instancesOf(cluster, unfenced);
    },
    async checkWithoutAgents(cluster) {
      for (const name of stopping) await untilExited(cluster, name);
      for (const name of running) expect(await isRunning(cluster, name), name).toBe(true);
    },
  };
}

/** The native scaling groups, and the objects of the Senlin API. */
export const GROUP_OBJECTS: readonly TestObject[] = [
  {
    name: "a fenced group at its maximum size",
    since: "0.3.0",
    until: "0.4.0",
    create: (cluster) => createGroup(cluster, "full", "--max 2"),
    ...checkFencing("full"),
  },
  {
    name: "a group with a port, a health path and a health policy",
    since: "0.4.0",
    create: (cluster) => createGroup(cluster, "web", "--port 8080 --health-path /health --heal --max 4"),
  },
  {
    name: "groups from the manifest, with policies and with disks",
    since: "0.4.0",
    manifest: {
      scaling_groups: {
        api: { ...TEMPLATE, policies: { heal: HEALTH_POLICY, balance: balancingPolicy(8081) } },
        store: { ...TEMPLATE, disks: ["1G"] },
        empty: { ...TEMPLATE, size: 0 },
      },
    },
  },
  {
    name: "a group with a drain timeout",
    since: "0.5.0",
    manifest: { scaling_groups: { patient: { ...TEMPLATE, size: 1, update: { drain_timeout_s: 90 } } } },
  },
  {
    name: "a group with a stop timeout",
    since: "0.6.0",
    manifest: { scaling_groups: { careful: { ...TEMPLATE, size: 1, stop_timeout_s: 90 } } },
  },
  {
    name: "a task with a finished run",
    since: "0.6.0",
    manifest: { tasks: { mail: { image: "program", schedule: "0 0 29 2 *", time_zone: "Europe/Berlin" } } },
    async create(cluster) {
      await cluster.muster("run mail --no-wait");
      const { name } = await vi.waitFor(async () => {
        const start = (await readStarts(cluster)).find((one) => one.name.startsWith("mail-run-"));
        return start ?? expect.unreachable("the run has not started");
      }, LONG);
      await exitWith(cluster, name, 0);
      await expect.poll(() => cluster.muster("tasks show mail"), LONG).toContain("succeeded");
    },
  },
  {
    name: "a group with a stopped instance",
    since: "0.3.0",
    create: async (cluster) => cluster.muster(`instances stop ${(await createGroup(cluster, "paused"))[0]}`),
  },
  // From 0.5.0 on, a group repairs the following states by itself.
  {
    name: "a group that is crowded on one host",
    since: "0.3.0",
    until: "0.4.0",
    async create(cluster) {
      const [first, second] = await createGroup(cluster, "crowded");
      const hostOf = async (name: string) => (await cluster.request("GET", `/2/instances/${name}`)).pnode;
      const target_node = await hostOf(first);
      if ((await hostOf(second)) !== target_node)
        await cluster.runJob("PUT", `/2/instances/${second}/failover`, { target_node });
    },
  },
  {
    name: "a group whose workers have finished",
    since: "0.3.0",
    until: "0.4.0",
    async create(cluster) {
      for (const name of await createGroup(cluster, "batch")) await exitWith(cluster, name, 0);
    },
  },
  {
    name: "a group with an instance in a crash loop",
    since: "0.3.0",
    until: "0.4.0",
    create: async (cluster) => startCrashLoop(cluster, (await createGroup(cluster, "looping"))[0]),
  },
  {
    name: "a group with fewer instances than its size",
    since: "0.3.0",
    until: "0.4.0",
    create: async (cluster) =>
      cluster.runJob("DELETE", `/2/instances/${(await createGroup(cluster, "short"))[0]}`),
  },
  {
    name: "a group with an unhealthy instance",
    since: "0.4.0",
    until: "0.4.0",
    async create(cluster) {
      const [first] = await createGroup(cluster, "ailing", "--port 8082 --health-path /health");
      await failHealthPath(cluster, first);
    },
  },
  {
    name: "a group with a health policy and an unhealthy instance",
    since: "0.4.0",
    until: "0.4.0",
    async create(cluster) {
      const [first] = await createGroup(cluster, "watched", "--port 8083 --health-path /health --heal");
      await failHealthPath(cluster, first);
    },
  },
  {
    name: "a group with disks, whose instances are unhealthy and in a crash loop",
    since: "0.4.0",
    until: "0.4.0",
    manifest: {
      scaling_groups: {
        archive: {
          ...TEMPLATE,
          disks: ["1G"],
          policies: {
            balance: balancingPolicy(8084, { health_monitor: { type: "HTTP", url_path: "/health" } }),
          },
        },
      },
    },
    async create(cluster) {
      const [first, second] = await instancesOf(cluster, "archive");
      await failHealthPath(cluster, first);
      await startCrashLoop(cluster, second);
    },
  },
  {
    name: "a group that reruns finished workers",
    since: "0.5.0",
    manifest: { scaling_groups: { rerun: { ...TEMPLATE, size: 1 } } },
    async check(cluster) {
      await exitWith(cluster, (await instancesOf(cluster, "rerun"))[0], 0);
      await expect.poll(() => countStarts(cluster, "rerun"), LONG).toBe(2);
    },
  },
  {
    name: "a group that replaces unhealthy instances",
    since: "0.5.0",
    manifest: { scaling_groups: { healing: { ...TEMPLATE, size: 1, health: "/health" } } },
    async check(cluster) {
      await failHealthPath(cluster, (await instancesOf(cluster, "healing"))[0]);
      await expect.poll(() => countStarts(cluster, "healing"), LONG).toBe(2);
    },
  },
  {
    name: "an exclusive group, and one that is not fenced",
    since: "0.5.0",
    manifest: { scaling_groups: { exclusive: { ...TEMPLATE, exclusive: true }, unfenced: TEMPLATE } },
    ...checkFencing("exclusive", "unfenced"),
  },
  {
    name: "a group that uses another's address",
    since: "0.5.0",
    manifest: {
      scaling_groups: { front: { ...TEMPLATE, size: 1, env: { OSP_API: { address: "api" } } } },
    },
  },
  {
    name: "a group with HTTPS",
    since: "0.5.0",
    skipReason: process.getuid?.() === 0 ? null : "port 443 needs root",
    async prepare(cluster) {
      const { certificate, key } = await issueTestCertificate({ name: "site", hosts: [SITE] });
      await cluster.request("PUT", "/muster/v1/secrets/site", { secret: certificate + key });
    },
    manifest: {
      scaling_groups: {
        site: { ...TEMPLATE, size: 1, https: { host: SITE, certificate: { secret: "site" } } },
      },
    },
    create: untilSiteResponds,
    check: untilSiteResponds,
    checkData: untilSiteResponds,
  },
  {
    name: "a group that leaves finished and unhealthy instances alone",
    since: "0.6.0",
    manifest: {
      scaling_groups: {
        manual: { ...TEMPLATE, health: "/health", restart: "on-failure", auto_replace: false },
      },
    },
    async create(cluster) {
      const [first, second] = await instancesOf(cluster, "manual");
      await exitWith(cluster, first, 0);
      await failHealthPath(cluster, second);
    },
  },
  {
    name: "a Senlin cluster with a load balancer and a receiver",
    since: "0.2.0",
    async create(cluster) {
      await createSenlinCluster(cluster, "pool", balancingPolicy(8090), HEALTH_POLICY);
      const receiver = { name: "grow", type: "webhook", cluster_id: "pool", action: "CLUSTER_SCALE_OUT" };
      await cluster.request("POST", `${SENLIN}/receivers`, { receiver });
    },
  },
  {
    name: "a Senlin cluster whose nodes have finished and are in a crash loop",
    since: "0.2.0",
    async create(cluster) {
      const [first, second] = await createSenlinCluster(cluster, "broken");
      await exitWith(cluster, first, 0);
      await startCrashLoop(cluster, second);
    },
  },
  {
    name: "a Senlin node whose deletion waits for a lifecycle hook",
    since: "0.2.0",
    async create(cluster) {
      const hooks = { type: "zaqar", params: { queue: "leaving" }, timeout: 3600 };
      const policy = { type: "senlin.policy.deletion", version: "1.1", properties: { hooks } };
      await createSenlinCluster(cluster, "hooked", policy);
      await cluster.request("POST", `${SENLIN}/clusters/hooked/actions`, { scale_in: { count: 1 } });
      const waiting = `${SENLIN}/actions?status=WAITING_LIFECYCLE_COMPLETION`;
      await expect.poll(async () => (await cluster.request("GET", waiting)).actions, LONG).toHaveLength(1);
    },
  },
];
