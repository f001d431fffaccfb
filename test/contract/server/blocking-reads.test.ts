import { once } from "node:events";
import { request as httpRequest } from "node:http";

import type { LightMyRequestResponse } from "fastify";
import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { Listeners } from "#agent/api/socket-listeners.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { INDEX_WAITERS_MAX } from "#shared/lib/limits.ts";
import { Prng } from "#shared/lib/prng.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { deterministicId } from "#shared/registry/queries/scaling-groups.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import { ADMIN as LOGIN, FakeApi, VIEWER } from "#test/support/fakes/fake-api.ts";
import { makeInstanceSpec } from "#test/support/instances/instance-builders.ts";
import { RegistryLog } from "#test/support/registry-log.ts";

/** The volume API needs the version header to expose clusters; the other APIs ignore it. */
const ADMIN = { ...LOGIN, "openstack-api-version": "volume 3.7" };

const MINUTE = 60_000;
const DEADLINE_CHECK_INTERVAL_MS = 100;

let api: FakeApi;
beforeEach(async () => {
  api = new FakeApi();
});
afterEach(async () => {
  await api[Symbol.asyncDispose]();
});

const NODE = "00000000-0000-4000-8000-686f73742d32";
const SET = "set-1";
const MATCH_NO_JOBS = [{ of: "opcode" as const, is: ["=", "OP_ID", "NONE"] }];
const FILTER = "00000000-0000-4000-8000-000000000001";
/** One sample command for each kind of registry change. */
const CHANGES = {
  zone: { type: "zone.rename", id: 1, name: "other" },
  otherZone: { type: "zone.create", name: "new" },
  weights: { type: "zones.set_weights", weights: { 1: { 2: 5 } } },
  node: { type: "node.update", uuid: NODE, uri: "changed:1" },
  router: { type: "router.assign", uuid: NODE },
  replicaSet: { type: "replicaset.set_master", uuid: SET, node: NODE },
  sharding: { type: "sharding.set" },
  version: { type: "config.apply" },
  member: { type: "member.activate", peer: "12D3KooWOther" },
  cluster: { type: "cluster.configure", candidate_pool_size: 5 },
  group: { type: "group.create", uuid: "g", name: "spare" },
  user: { type: "user.update", name: "admin", display_name: "other" },
  job: { type: "job.submit", by: "admin", uid: null, ops: [{ name: "NOTHING", params: {}, steps: [] }] },
  token: {
    type: "token.create",
    id: "t1",
    keys: { stored_key: "AAAA", server_key: "AAAA" },
    ttl_ms: 60_000,
    created_by: "admin",
    note: "",
  },
  services: { type: "servicecluster.disable", id: 1, reason: null },
  instance: { type: "instance.change", uuid: "i-1", auto_balance: false },
  volume: { type: "volume.change", id: "v-1", size: 128 },
  network: { type: "network.update", uuid: "net-1", gateway: "10.0.0.1" },
  filter: { type: "job_filter.set", uuid: FILTER, priority: 1, predicates: MATCH_NO_JOBS, action: "pause" },
  profile: { type: "profile.update", id: "profile-1", metadata: { changed: "yes" } },
  policy: { type: "policy.rename", id: "policy-1", name: "other" },
  scalingGroup: { type: "elasticcluster.set", id: "farm-1", metadata: { changed: "yes" } },
  groupNode: { type: "elasticnode.set", id: "node-1", metadata: { changed: "yes" } },
  receiver: { type: "receiver.update", key: "key-1", name: "other" },
} as const satisfies Record<string, Command>;
type Kind = keyof typeof CHANGES;

/** Changes to the staged configuration, plus applying a version. */
const STAGED = [
  "zone",
  "otherZone",
  "weights",
  "node",
  "router",
  "replicaSet",
  "sharding",
  "version",
] as const;

const INSTANCE_CHANGES = ["instance", "member", "group", "network", "cluster"] as const;
const ACTION_CHANGES = ["job", "scalingGroup", "groupNode"] as const;
const GROUP_CHANGES = ["scalingGroup", "groupNode", "instance", "policy", "member"] as const;
const CLUSTER_CHANGES = ["scalingGroup", "groupNode", "profile"] as const;

/** Every route that reads the registry, with the kinds of change that wake its blocking reads. */
const ROUTES: Readonly<Record<string, { readonly path: string; readonly woken: readonly Kind[] }>> = {
  "/api/v1/zone": { path: "/api/v1/zone", woken: ["zone", "otherZone"] },
  "/api/v1/zone/:zone": { path: "/api/v1/zone/1", woken: ["zone"] },
  "/api/v1/zones/weights": { path: "/api/v1/zones/weights", woken: ["weights"] },
  "/api/v1/registry/nodes/new": { path: "/api/v1/registry/nodes/new", woken: ["node", "member"] },
  "/api/v1/registry/node": { path: "/api/v1/registry/node", woken: ["node"] },
  "/api/v1/registry/node/:node": { path: `/api/v1/registry/node/${NODE}`, woken: ["node"] },
  "/api/v1/registry/nodes/status": { path: "/api/v1/registry/nodes/status", woken: ["node", "member"] },
  "/api/v1/routers": { path: "/api/v1/routers", woken: ["router"] },
  "/api/v1/replicaset": { path: "/api/v1/replicaset", woken: ["node", "replicaSet"] },
  "/api/v1/replicaset/:replicaset": { path: `/api/v1/replicaset/${SET}`, woken: ["node", "replicaSet"] },
  "/api/v1/replicaset/status": {
    path: "/api/v1/replicaset/status",
    woken: ["node", "member", "router", "replicaSet"],
  },
  "/api/v1/sharding/cfg": { path: "/api/v1/sharding/cfg", woken: STAGED },
  "/api/v1/sharding/status": { path: "/api/v1/sharding/status", woken: ["version"] },
  "/api/v1/version": { path: "/api/v1/version", woken: ["version"] },
  "/api/v1/version/:version": { path: "/api/v1/version/1", woken: ["version"] },
  "/api/v1/version/diff": { path: "/api/v1/version/diff", woken: STAGED },
  "/muster/v1/instances": { path: "/muster/v1/instances", woken: ["instance", "member"] },
  "/muster/v1/instances/:instance": { path: "/muster/v1/instances/i-1", woken: ["instance", "member"] },
  "/muster/v1/elastic-clusters": { path: "/muster/v1/elastic-clusters", woken: GROUP_CHANGES },
  "/muster/v1/elastic-clusters/:id": { path: "/muster/v1/elastic-clusters/farm-1", woken: GROUP_CHANGES },
  "/muster/v1/elastic-clusters/:id/releases": {
    path: "/muster/v1/elastic-clusters/farm-1/releases",
    woken: ["scalingGroup"],
  },
  "/muster/v1/images": { path: "/muster/v1/images", woken: ["instance", "scalingGroup", "profile", "job"] },
  "/muster/v1/secrets": {
    path: "/muster/v1/secrets",
    woken: ["instance", "scalingGroup", "profile", "job"],
  },
  "/muster/v1/certificates": { path: "/muster/v1/certificates", woken: ["instance", "scalingGroup"] },
  "/muster/v1/tasks": { path: "/muster/v1/tasks", woken: [] },
  "/muster/v1/tasks/:task": { path: "/muster/v1/tasks/job", woken: [] },
  "/muster/v1/runs/:run": { path: "/muster/v1/runs/1", woken: [] },
  "/muster/v1/networks": { path: "/muster/v1/networks", woken: ["network", "group", "instance"] },
  "/muster/v1/volumes": { path: "/muster/v1/volumes", woken: ["volume", "instance", "member"] },
  "/muster/v1/volumes/:volume": {
    path: "/muster/v1/volumes/uploads",
    woken: ["volume", "instance", "member"],
  },
  "/muster/v1/tags": { path: "/muster/v1/tags", woken: INSTANCE_CHANGES },
  "/muster/v1/users": { path: "/muster/v1/users", woken: ["user"] },
  "/2/filters": { path: "/2/filters", woken: ["filter"] },
  "/2/filters/:filter": { path: `/2/filters/${FILTER}`, woken: ["filter"] },
  "/2/instances": { path: "/2/instances", woken: INSTANCE_CHANGES },
  "/2/instances/:instance": { path: "/2/instances/web1.example.com", woken: INSTANCE_CHANGES },
  "/2/instances/:instance/tags": { path: "/2/instances/web1.example.com/tags", woken: INSTANCE_CHANGES },
  "/2/networks": { path: "/2/networks", woken: ["network", "group", "cluster"] },
  "/2/networks/:network": { path: "/2/networks/lan", woken: ["network", "group", "cluster"] },
  "/2/networks/:network/tags": { path: "/2/networks/lan/tags", woken: ["network", "group", "cluster"] },
  "/clustering/v1/actions": { path: "/clustering/v1/actions", woken: ACTION_CHANGES },
  "/clustering/v1/actions/:id": { path: "/clustering/v1/actions/action-1", woken: ACTION_CHANGES },
  "/clustering/v1/clusters": { path: "/clustering/v1/clusters", woken: CLUSTER_CHANGES },
  "/clustering/v1/clusters/:id": { path: "/clustering/v1/clusters/farm-1", woken: CLUSTER_CHANGES },
  "/clustering/v1/clusters/:id/policies": {
    path: "/clustering/v1/clusters/farm-1/policies",
    woken: ["scalingGroup", "policy"],
  },
  "/clustering/v1/clusters/:id/policies/:policy": {
    path: "/clustering/v1/clusters/farm-1/policies/policy-1",
    woken: ["scalingGroup", "policy"],
  },
  "/clustering/v1/events": { path: "/clustering/v1/events", woken: ["job", "scalingGroup"] },
  "/clustering/v1/events/:id": {
    path: `/clustering/v1/events/${deterministicId("event", "action-1", 1)}`,
    woken: ["job", "scalingGroup"],
  },
  "/clustering/v1/nodes": {
    path: "/clustering/v1/nodes",
    woken: ["groupNode", "scalingGroup", "profile", "instance"],
  },
  "/clustering/v1/policies": { path: "/clustering/v1/policies", woken: ["policy"] },
  "/clustering/v1/policies/:id": { path: "/clustering/v1/policies/policy-1", woken: ["policy"] },
  "/clustering/v1/profiles": { path: "/clustering/v1/profiles", woken: ["profile"] },
  "/clustering/v1/profiles/:id": { path: "/clustering/v1/profiles/profile-1", woken: ["profile"] },
  "/clustering/v1/receivers": { path: "/clustering/v1/receivers", woken: ["receiver"] },
  "/clustering/v1/receivers/:id": { path: "/clustering/v1/receivers/receiver-1", woken: ["receiver"] },
  "/2/groups": { path: "/2/groups", woken: ["group", "member", "cluster"] },
  "/2/groups/:group": { path: "/2/groups/default", woken: ["group", "member", "cluster"] },
  "/2/groups/:group/tags": { path: "/2/groups/default/tags", woken: ["group", "member", "cluster"] },
  "/2/info": { path: "/2/info", woken: ["member", "cluster"] },
  "/2/jobs": { path: "/2/jobs", woken: ["job"] },
  "/2/jobs/:job": { path: "/2/jobs/1", woken: [] },
  "/2/nodes": { path: "/2/nodes", woken: ["group", "member", "cluster", "instance"] },
  "/2/nodes/:node": { path: "/2/nodes/host-2", woken: ["group", "member", "cluster", "instance"] },
  "/2/nodes/:node/role": { path: "/2/nodes/host-2/role", woken: ["group", "member", "cluster", "instance"] },
  "/2/nodes/:node/tags": { path: "/2/nodes/host-2/tags", woken: ["group", "member", "cluster", "instance"] },
  "/2/tags": { path: "/2/tags", woken: ["cluster"] },
  "/muster/v1/jobs": { path: "/muster/v1/jobs", woken: ["job"] },
  "/muster/v1/jobs/:id": { path: "/muster/v1/jobs/1", woken: [] },
  "/muster/v1/members": { path: "/muster/v1/members", woken: ["member", "group"] },
  "/muster/v1/databases": { path: "/muster/v1/databases", woken: ["member", "version"] },
  "/muster/v1/databases/sets/:set": {
    path: `/muster/v1/databases/sets/${SET}`,
    woken: ["node", "member", "version", "replicaSet"],
  },
  "/muster/v1/databases/backups": { path: "/muster/v1/databases/backups", woken: ["version"] },
  "/muster/v1/groups": { path: "/muster/v1/groups", woken: ["group", "member"] },
  "/muster/v1/hosts": { path: "/muster/v1/hosts", woken: ["member"] },
  "/muster/v1/hosts/:name": { path: "/muster/v1/hosts/host-2", woken: ["member"] },
  "/muster/v1/authority": { path: "/muster/v1/authority", woken: ["cluster"] },
  "/muster/v1/cluster": { path: "/muster/v1/cluster", woken: ["cluster"] },
  "/muster/v1/service-clusters": { path: "/muster/v1/service-clusters", woken: ["services", "member"] },
  "/muster/v1/services": { path: "/muster/v1/services", woken: ["services", "member"] },
  "/muster/v1/settings": { path: "/muster/v1/settings", woken: ["group", "member"] },
  "/muster/v1/settings/history": { path: "/muster/v1/settings/history", woken: ["group", "member"] },
  "/muster/v1/status": { path: "/muster/v1/status", woken: ["member", "cluster"] },
  "/muster/v1/tokens": { path: "/muster/v1/tokens", woken: ["token", "member"] },
  "/v1/actions/:uid": { path: "/v1/actions/3", woken: ["job"] },
  "/v1/actions/bdb/:uid": { path: "/v1/actions/bdb/7", woken: ["job"] },
  "/v1/bdbs": { path: "/v1/bdbs", woken: ["node", "replicaSet", "version", "member", "job"] },
  "/v1/bdbs/:uid": { path: "/v1/bdbs/7", woken: ["node", "replicaSet", "version", "member", "job"] },
  "/v1/nodes": { path: "/v1/nodes", woken: ["member"] },
  "/v1/nodes/:uid": { path: "/v1/nodes/2", woken: ["member"] },
  "/v1/nodes/:uid/actions": { path: "/v1/nodes/2/actions", woken: ["member"] },
  "/v1/nodes/status": { path: "/v1/nodes/status", woken: ["member"] },
  "/v1/nodes/:uid/status": { path: "/v1/nodes/2/status", woken: ["member"] },
  "/v1/nodes/check": { path: "/v1/nodes/check", woken: ["member"] },
  "/v1/nodes/check/:uid": { path: "/v1/nodes/check/2", woken: ["member"] },
  "/v1/cluster": { path: "/v1/cluster", woken: ["cluster"] },
  "/v1/cluster/check": { path: "/v1/cluster/check", woken: ["member"] },
  "/v1/cluster/policy": { path: "/v1/cluster/policy", woken: ["cluster"] },
  "/v1/license": { path: "/v1/license", woken: ["cluster"] },
  "/v1/users": { path: "/v1/users", woken: ["user"] },
  "/v1/users/:uid": { path: "/v1/users/1", woken: ["user"] },
  "/v3/os-services": { path: "/v3/os-services", woken: ["services", "member"] },
  "/v3/clusters": { path: "/v3/clusters", woken: ["services", "member"] },
  "/v3/clusters/detail": { path: "/v3/clusters/detail", woken: ["services", "member"] },
  "/v3/clusters/:name": { path: "/v3/clusters/web", woken: ["services", "member"] },
};

/** Matches alternative paths of the Cinder routes. */
const ALIASES = /^\/(?:volume\/v3|v3\/:project)\/./;

/**
 * Read routes that do not block on registry changes: agent-local data, queries whose topics are not known in advance,
 * and the backup download.
 */
const NON_REGISTRY_ROUTES = [
  "/muster/v1/backup-coverage",
  "/muster/v1/backup-incarnations",
  "/muster/v1/leftovers",
  "/muster/v1/instance-backups",
  "/muster/v1/volume-backups",
  "/muster/v1/retained-files",
  "/muster/v1/image-files/:checksum",
  "/muster/v1/manifest",
  "/muster/v1/manifest/schema",
  "/",
  "/2",
  "/2/features",
  "/2/instances/:instance/console",
  "/2/instances/:instance/info",
  "/2/jobs/:job/wait",
  "/2/nodes/:node/storage",
  "/2/os",
  "/2/query/:resource",
  "/2/query/:resource/fields",
  "/bootstrap",
  "/clustering",
  "/clustering/v1",
  "/clustering/v1/build-info",
  "/clustering/v1/clusters/:id/attrs/*",
  "/clustering/v1/nodes/:id",
  "/clustering/v1/policy-types",
  "/clustering/v1/policy-types/:type",
  "/clustering/v1/profile-types",
  "/clustering/v1/profile-types/:type",
  "/clustering/v1/profile-types/:type/ops",
  "/clustering/v1/services",
  "/clustering/versions",
  "/muster/v1/audit",
  "/muster/v1/backup",
  "/muster/v1/dashboard",
  "/muster/v1/dashboard/:file",
  "/muster/v1/databases/sets/:set/console",
  "/muster/v1/databases/sets/:set/queries",
  "/muster/v1/doctor",
  "/muster/v1/hosts/:name/reboot-check",
  "/muster/v1/outdated",
  "/muster/v1/live-snapshot",
  "/muster/v1/settings/effective",
  "/muster/v1/events",
  "/muster/v1/elastic-clusters/:id/logs",
  "/muster/v1/events/recent",
  "/muster/v1/health/live",
  "/muster/v1/health/ready",
  "/muster/v1/issues",
  "/muster/v1/live",
  "/muster/v1/local/services",
  "/muster/v1/login-tokens",
  "/muster/v1/logs/:name",
  "/muster/v1/mesh",
  "/muster/v1/openapi",
  "/muster/v1/openapi/:api",
  "/muster/v1/overview",
  "/muster/v1/runs/:run/log",
  "/muster/v1/session",
  "/muster/v1/users/:name/made",
  "/v1/bdbs/:uid/availability",
  "/v1/bdbs/stats",
  "/v1/bdbs/stats/:uid",
  "/v1/bdbs/stats/last",
  "/v1/bdbs/stats/last/:uid",
  "/v1/boostrap",
  "/v1/bootstrap",
  "/v1/jsonschema",
  "/v1/roles",
  "/v1/roles/:uid",
  "/version",
  "/versions",
  "/v1/local/bdbs/:uid/endpoint/availability",
  "/v1/local/node/master_healthcheck",
  "/v1/modules",
  "/v3",
  "/volume",
  "/volume/v3",
];

async function populate(): Promise<void> {
  await api.createCluster();
  const peer = await api.addMember();
  const uuid = api.registry.state.members.get(peer)?.uuid ?? "";
  expect(uuid).toBe(NODE);
  await change({ type: "zone.create", name: "a" });
  await change({ type: "zone.create", name: "b" });
  await change({ type: "cluster.configure", license: "a license" });
  await change({ type: "node.register", uuid, zone_id: 1, uri: "u:1", cfg: {} });
  await change({ type: "replicaset.create", uuid: SET, nodes: [{ uuid, master: true }] });
  await change({ type: "config.apply" });
  await change(CHANGES.job);
  const host = api.registry.state.members.keys().next().value ?? "";
  const instance = { ...makeInstanceSpec(1), nics: [], host, memory_room: 8192 };
  await change({ type: "instance.create", ...instance });
  await change({
    type: "volume.create",
    id: "v-1",
    name: "uploads",
    size: 64,
    grows: false,
    replicas: 2,
    host,
  });
  await change({ type: "network.create", uuid: "net-1", name: "lan", subnet: "10.0.0.0/24" });
  await change({ ...CHANGES.filter, priority: 0 });
  const by = "admin";
  const profile = "profile-1";
  const named = { kind: "muster.instance-1.0", spec: {}, by };
  await change({ type: "profile.create", id: profile, name: "p", metadata: {}, ...named });
  await change({ type: "policy.create", id: "policy-1", name: "p", ...named });
  const farm = "farm-1";
  const sizes = { min_size: 0, max_size: -1, desired_capacity: 0, timeout_s: 60 };
  await change({
    type: "elasticcluster.create",
    id: farm,
    name: "farm",
    profile,
    ...sizes,
    metadata: {},
    config: {},
    by,
  });
  await change({
    type: "elasticcluster.attach",
    id: farm,
    binding: "b-1",
    policy: "policy-1",
    enabled: true,
  });
  const node = { id: "node-1", name: "n", profile, role: "", metadata: {}, by };
  await change({ type: "elasticnode.adopt", ...node, action: "action-0", instance: "i-1" });
  await change({
    type: "receiver.create",
    key: "key-1",
    id: "receiver-1",
    name: "r",
    kind: "webhook",
    cluster: farm,
    action: "CLUSTER_SCALE_OUT",
    params: {},
    by,
    uid: null,
  });
  const params = { id: "action-1", target: farm, of: "farm", cluster: farm };
  await change({ ...CHANGES.job, ops: [{ name: "CLUSTER_CHECK", params, steps: [] }] });
  // Add a database whose creation failed.
  const database = {
    uid: 7,
    name: "d",
    memory_size: 0,
    port: 0,
    replication: false,
    rack_aware: false,
    data_persistence: "aof",
    eviction_policy: "noeviction",
  };
  const why = { kind: "change_refused", facts: { what: "make d", reason: "no port is free" } } as const;
  const failed = { params: { replicaset: "set-7", database }, steps: [{ do: "fail" as const, error: why }] };
  await change({ ...CHANGES.job, ops: [{ name: "CREATE_DATABASE", ...failed }] });
  await change({
    type: "servicecluster.report",
    clusters: [{ name: "web", binary: "nginx", hosts: [1] }],
  });
}

async function change(command: Command): Promise<number> {
  const { index, result } = await api.registry.submit(command, { by: "admin" });
  expect(result.ok).toBe(true);
  return index;
}

/** An in-flight read request. */
class PendingRead {
  readonly response: Promise<LightMyRequestResponse>;
  settled = false;

  constructor(
    url: string,
    method: "GET" | "HEAD" = "GET",
    from: { readonly headers?: Readonly<Record<string, string>>; readonly remoteAddress?: string } = {},
  ) {
    const headers = url.startsWith("/clustering/") ? LOGIN : ADMIN;
    this.response = api.app.inject({ method, url, headers, ...from });
    void this.response.finally(() => {
      this.settled = true;
    });
  }
}

/** Starts a read and runs the event loop until the read blocks or completes. */
async function startRead(url: string, method: "GET" | "HEAD" = "GET"): Promise<PendingRead> {
  const pending = new PendingRead(url, method);
  await yieldEventLoop();
  return pending;
}

async function yieldEventLoop(count = 20): Promise<void> {
  for (let i = 0; i < count; i += 1) await new Promise((resolve) => setImmediate(resolve));
}

const index = (): number => api.registry.state.index;

async function populateFor(path: string): Promise<void> {
  await populate();
  if (!/\/(?:tasks|runs)/.test(path)) return;
  const template = { image: "web", memory: 64, vcpus: 0 };
  await change({
    type: "task.define",
    id: "t",
    name: "job",
    template,
    schedule: null,
    timeZone: "UTC",
    timeoutS: 1,
  });
  await change({ type: "run.request", kind: "task", owner: "t" });
}

describe("the route table", () => {
  test("every registry read route declares its topics", async () => {
    const shown: string[] = [];
    const others: string[] = [];
    api.app.addHook("onRoute", ({ method, url, config }) => {
      if (String(method) === "GET,HEAD" && !ALIASES.test(url))
        (config?.shows === undefined ? others : shown).push(url);
    });
    await api.app.ready();
    expect(shown.toSorted()).toEqual(Object.keys(ROUTES).toSorted());
    expect(others.toSorted()).toEqual(expect.arrayContaining(NON_REGISTRY_ROUTES));
    // Add each new read route to `ROUTES` if it reads the registry, or else to `NON_REGISTRY_ROUTES`.
    expect(others.filter((url) => !NON_REGISTRY_ROUTES.includes(url) && !url.endsWith("/metrics"))).toEqual(
      [],
    );
  });

  test.each(Object.values(ROUTES))(
    "$path accepts all consistency parameters and sets freshness headers",
    async ({ path }) => {
      await populateFor(path);
      for (const query of [
        "consistency=stale",
        "consistency=default",
        "consistency=linearizable",
        "min_index=1",
        "min_index=5&wait=500ms",
        "index=0",
        "index=0&wait=10m",
        `consistency=linearizable&min_index=1&index=0&wait=1s`,
      ]) {
        // A read of passwords adds an audit entry.
        const before = index();
        const { statusCode, headers } = await new PendingRead(`${path}?${query}`).response;
        expect([query, statusCode, headers["x-muster-index"]]).toEqual([query, 200, String(before)]);
        expect(headers).toMatchObject({ "x-muster-leader": "host-1.example", "x-muster-age-ms": "0" });
      }
      for (const query of [
        "index=-1",
        "index=x",
        "index=1&index=2",
        "index=1&wait=11m",
        "index=1&wait=5",
        "wait=5s",
      ]) {
        const { statusCode } = await new PendingRead(`${path}?${query}`).response;
        expect([query, statusCode]).toEqual([query, 400]);
      }
    },
  );
});

describe("a blocking read", () => {
  test.each(Object.values(ROUTES))("of $path wakes only on: $woken", async (route) => {
    await populateFor(route.path);
    for (const [kind, command] of Object.entries(CHANGES)) {
      const pending = await startRead(`${route.path}?index=${index()}&wait=1s`);
      expect(pending.settled).toBe(false);
      const changed = await change(command);
      await yieldEventLoop();
      expect([kind, pending.settled]).toEqual([kind, route.woken.includes(kind as Kind)]);
      if (!pending.settled) await api.clock.advance(2000);
      const { statusCode, headers } = await pending.response;
      expect([statusCode, headers["x-muster-index"]]).toEqual([200, String(changed)]);
    }
  });

  test("returns the changed data, immediately if the change already happened", async () => {
    await populate();
    const before = index();
    const pending = await startRead(`/api/v1/zone/1?index=${before}`);
    await change(CHANGES.zone);
    expect((await pending.response).json().data).toEqual([{ id: 1, name: "other" }]);
    const again = await new PendingRead(`/api/v1/zone/1?index=${before}`).response;
    expect(again.json().data).toEqual([{ id: 1, name: "other" }]);
  });

  test("works with HEAD", async () => {
    await populate();
    const pending = await startRead(`/api/v1/zone?index=${index()}`, "HEAD");
    expect(pending.settled).toBe(false);
    await change(CHANGES.zone);
    expect((await pending.response).headers["x-muster-index"]).toBe(String(index()));
  });

  test.each([
    ["&wait=30s", 30_000],
    ["", 5 * MINUTE],
    ["&wait=10m", 10 * MINUTE],
    ["&wait=0s", 0],
  ])("returns current data on timeout, with at most 1/16 jitter: %s", async (wait, ms) => {
    await populate();
    const pending = await startRead(`/api/v1/zone?index=${index()}${wait}`);
    if (ms > 0) {
      await api.clock.advance(ms - 1);
      expect(pending.settled).toBe(false);
    }
    await api.clock.advance(ms / 16 + 1 + DEADLINE_CHECK_INTERVAL_MS);
    await yieldEventLoop();
    expect(pending.settled).toBe(true);
    expect((await pending.response).statusCode).toBe(200);
    expect(api.clock.timers).toBe(1); // Only the event stream timer remains.
  });

  test("has jitter, so simultaneous reads time out at different times", async () => {
    await populate();
    const all = await Promise.all(
      Array.from({ length: 64 }, () => startRead(`/api/v1/zone?index=${index()}&wait=10m`)),
    );
    await api.clock.advance(10 * MINUTE);
    const left: number[] = [];
    for (let step = 0; step < 8; step += 1) {
      await api.clock.advance((10 * MINUTE) / 16 / 8);
      await yieldEventLoop();
      left.push(all.filter(({ settled }) => !settled).length);
    }
    expect(new Set(left).size).toBeGreaterThan(4);
    await api.clock.advance(DEADLINE_CHECK_INTERVAL_MS);
    await Promise.all(all.map(({ response }) => response));
  });

  test("with a future index waits for a change after that index", async () => {
    await populate();
    const pending = await startRead(`/api/v1/zone?index=${index() + 1}`);
    await change(CHANGES.zone);
    await yieldEventLoop();
    expect(pending.settled).toBe(false);
    await change(CHANGES.weights);
    await yieldEventLoop();
    expect(pending.settled).toBe(false);
    await change(CHANGES.otherZone);
    expect((await pending.response).json().data).toHaveLength(3);
  });

  test("of one record wakes on its deletion and recreation", async () => {
    await populate();
    await change({ type: "replicaset.delete", uuid: SET });
    const url = `/api/v1/registry/node/${NODE}`;
    const deleted = await startRead(`${url}?index=${index()}`);
    await change({ type: "node.unregister", uuid: NODE });
    expect((await deleted.response).statusCode).toBe(404);
    const from = (await deleted.response).headers["x-muster-index"];
    const created = await startRead(`${url}?index=${String(from)}`);
    expect(created.settled).toBe(false);
    await change({ type: "node.register", uuid: NODE, zone_id: 1, uri: "again", cfg: {} });
    expect((await created.response).statusCode).toBe(200);
    // Deletion and recreation are also detected when they happen between two reads.
    const before = index();
    await change({ type: "node.unregister", uuid: NODE });
    expect((await new PendingRead(`${url}?index=${before}`).response).statusCode).toBe(404);
    await change({ type: "node.register", uuid: NODE, zone_id: 1, uri: "third", cfg: {} });
    expect((await new PendingRead(`${url}?index=${before}`).response).statusCode).toBe(200);
  });

  test("wakes on a snapshot and does not wait for changes that it contains", async () => {
    await populate();
    const before = index();
    const pending = await startRead(`/api/v1/zone?index=${before}`);
    const ahead = new RegistryLog(decodeState(encodeState(api.registry.state)));
    for (const command of [CHANGES.zone, CHANGES.weights]) ahead.apply(command);
    api.registry.replace(decodeState(encodeState(ahead.state)));
    const { headers } = await pending.response;
    expect(headers["x-muster-index"]).toBe(String(before + 2));
    expect((await new PendingRead(`/api/v1/zone?index=${before}`).response).statusCode).toBe(200);
    expect((await startRead(`/api/v1/zone?index=${before + 1}&wait=1s`)).settled).toBe(false);
    await api.clock.advance(2000);
  });

  test("applies the read barrier and min_index before blocking", async () => {
    await populate();
    const pending = await startRead(`/api/v1/zone?consistency=linearizable&min_index=1&index=${index()}`);
    await change(CHANGES.zone);
    expect((await pending.response).statusCode).toBe(200);
    api.registry.quorum = false;
    const refused = await new PendingRead(`/api/v1/zone?consistency=linearizable&index=${index()}`).response;
    expect(refused.statusCode).toBe(503);
  });

  test("returns not_in_cluster if the agent leaves during the wait", async () => {
    await populate();
    const pending = await startRead(`/api/v1/zone?index=${index()}`);
    api.bootstrap.state = { name: "idle" };
    api.registry.replace({ ...new FakeApi().registry.state });
    const { statusCode, json } = await pending.response;
    expect([statusCode, json().error.message]).toEqual([503, "not_in_cluster"]);
  });

  test("returns 401 if the user is deleted during the wait", async () => {
    await populate();
    await api.addViewer();
    const url = `/api/v1/zone?index=${index()}`;
    const response = api.app.inject({ method: "GET", url, headers: VIEWER });
    await yieldEventLoop();
    await change({ type: "user.delete", name: "eve" });
    await change({ type: "zone.create", name: "secret" });
    expect((await response).statusCode).toBe(401);
  });

  test("is logged at debug level regardless of duration", async () => {
    await populate();
    const pending = await startRead(`/api/v1/zone?index=${index()}&wait=1m`);
    await api.clock.advance(2 * MINUTE);
    await pending.response;
    expect(api.log.matching("request").map(({ level }) => level)).toEqual(["debug"]);
  });

  test("index and wait are ignored on non-registry routes", async () => {
    await populate();
    expect((await new PendingRead("/v1/jsonschema?index=x&wait=y").response).statusCode).toBe(200);
  });
});

describe("a client that chains blocking reads", () => {
  /** Serializes the zone list of a response for comparison. */
  const shown = (response: LightMyRequestResponse): string => JSON.stringify(response.json().data);

  test.each([1, 2, 3, 4, 5])(
    "sees the final state despite snapshots and restarts (seed %i)",
    async (seed) => {
      const random = new Prng(seed);
      await populate();
      const writer = { done: false };
      const reader = (async () => {
        let from = "0";
        let last = "";
        while (!writer.done || from !== String(index())) {
          const at = index();
          const pending = new PendingRead(`/api/v1/zone?index=${from}&wait=${random.below(20)}s`);
          // Simulate a client restart: abandon the request and resume from the last index.
          if (random.below(4) === 0) {
            await yieldEventLoop(random.below(3));
            continue;
          }
          while (!pending.settled && (!writer.done || index() > at)) {
            await yieldEventLoop(1);
            if (writer.done && !pending.settled) await api.clock.advance(MINUTE);
          }
          if (!pending.settled) await api.clock.advance(MINUTE);
          const response = await pending.response;
          expect(Number(response.headers["x-muster-index"])).toBeGreaterThanOrEqual(Number(from));
          from = String(response.headers["x-muster-index"]);
          last = shown(response);
        }
        return last;
      })();
      for (let n = 0; n < 60; n += 1) {
        const kind = random.below(10);
        if (kind === 0) {
          api.registry.replace(decodeState(encodeState(api.registry.state)));
        } else {
          await change(
            kind < 4
              ? { type: "zones.set_weights", weights: { 1: { 2: n } } }
              : { type: "zone.rename", id: 1 + random.below(2), name: `n${n}` },
          );
        }
        await yieldEventLoop(random.below(4));
      }
      writer.done = true;
      expect(await reader).toBe(shown(await new PendingRead("/api/v1/zone").response));
    },
  );
});

describe("waiter limits and shutdown", () => {
  test("limits one user and address to half the waiters, and frees a slot on disconnect", async () => {
    await populate();
    await api.addViewer();
    const deps = { app: api.app, clock: new SystemClock(), log: api.log };
    const listen = [{ type: "tcp", scheme: "http", address: "127.0.0.1", port: 0 }] as const;
    const listeners = new Listeners(deps, { listen, tls: null, hostAddresses: () => [] });
    await listeners.start();
    const { port } = new URL(listeners.urls[0] ?? "");
    const all = Array.from(
      { length: INDEX_WAITERS_MAX / 2 - 2 },
      (_, n) => new PendingRead(`${n % 2 === 0 ? "/api/v1/zone" : "/muster/v1/members"}?index=${index()}`),
    );
    const early = new PendingRead(`/muster/v1/members?min_index=${index() + 1}&wait=10m`);
    await yieldEventLoop(200);
    const path = `/api/v1/zone?index=${index()}`;
    const held = httpRequest({ host: "127.0.0.1", port, path, headers: ADMIN });
    held.on("error", () => undefined);
    held.end();
    await once(held, "finish");

    const probe = `/muster/v1/members?index=${index()}&wait=0s`;
    await expect.poll(async () => (await startRead(probe)).settled, { interval: 5 }).toBe(true);
    const refused = await new PendingRead(probe).response;
    expect([refused.statusCode, refused.json().error.code, refused.headers["retry-after"]]).toEqual([
      503,
      "overloaded",
      "1",
    ]);
    const orchestrator = await new PendingRead(path).response;
    expect([orchestrator.statusCode, orchestrator.json().error.message]).toEqual([503, "overloaded"]);
    const byIndex = await new PendingRead(`/muster/v1/members?min_index=${index() + 9}`).response;
    expect(byIndex.json().error.code).toBe("overloaded");
    expect((await new PendingRead("/api/v1/zone").response).statusCode).toBe(200);

    held.destroy();
    await expect
      .poll(async () => {
        const pending = await startRead(probe);
        await api.clock.advance(DEADLINE_CHECK_INTERVAL_MS);
        return (await pending.response).statusCode;
      })
      .toBe(200);
    const others = [{ headers: VIEWER }, { remoteAddress: "10.0.0.9" }].map(
      (from) => new PendingRead(`/muster/v1/members?index=${index()}`, "GET", from),
    );
    await yieldEventLoop();

    await change(CHANGES.zone);
    await change(CHANGES.member);
    const codes = await Promise.all(
      [early, ...others, ...all].map(async ({ response }) => (await response).statusCode),
    );
    expect(codes.every((code) => code === 200)).toBe(true);
    expect(api.clock.timers).toBe(1);
    await listeners.close(0);
  });

  test("responds to waiters on shutdown", async () => {
    await populate();
    const pending = await startRead(`/api/v1/zone?index=${index()}`);
    const closing = api.app.close();
    expect((await pending.response).statusCode).toBe(200);
    await closing;
  });
});
