import { afterEach, beforeEach, expect, test } from "vitest";

import { jobCommand } from "#shared/jobs/job-spec.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { ADMIN, FakeApi, SELF_PEER } from "#test/support/fakes/fake-api.ts";
import { SETTINGS_STUB } from "#test/support/fakes/settings-stub.ts";
import { makeInstanceSpec } from "#test/support/instances/instance-builders.ts";

type Method = "GET" | "POST" | "PUT" | "PATCH" | "DELETE";
type Request = readonly [line: `${Method} /${string}`, body?: object];

interface Resource {
  /** The path that returns the ETag: in its header, or in the list item named `item`. */
  readonly read: `/${string}`;
  readonly item?: string;
  /** Changes the resource. */
  readonly own: Request;
  /** Changes a sibling, or another object on which the response depends. */
  readonly other: Request;
  /** The conditional writes; by default only `own`. */
  readonly writes?: readonly Request[];
}

const uuidOf = (host: number): string => `00000000-0000-4000-8000-686f73742d3${host}`;
const [A, B, ROUTER, SPARE, DETECTED] = [uuidOf(2), uuidOf(3), uuidOf(4), uuidOf(5), uuidOf(6)];
const PASSWORD = "a long enough password";

const zone = (id: number): Request => [`PUT /api/v1/zone/${id}`, { name: `renamed-${id}` }];
const node = (uuid: string): Request => [`PUT /api/v1/registry/node/${uuid}`, { uri: "moved:1" }];
const set = (id: string, uuid: string): Request => [
  `PUT /api/v1/replicaset/${id}`,
  { replicaset: [{ uuid, master: true }], name: `renamed-${id}` },
];
const user = (uid: number): Request => [`PUT /v1/users/${uid}`, { name: "Renamed" }];
const group = (name: string): Request => [`PATCH /muster/v1/groups/${name}`, { tags: ["x"] }];
const member = (name: string): Request => [`PATCH /muster/v1/members/${name}`, { group: "a" }];
const service = (id: number): Request => [`PATCH /muster/v1/service-clusters/${id}`, { disabled: true }];
const policy: Request = ["PUT /v1/cluster/policy", { default_shards_placement: "dense" }];

const RESOURCES: readonly Resource[] = [
  { read: "/api/v1/zone", own: zone(1), other: node(A), writes: [["POST /api/v1/zone", { name: "c" }]] },
  { read: "/api/v1/zone/2", own: zone(2), other: zone(1), writes: [zone(2), ["DELETE /api/v1/zone/2"]] },
  {
    read: "/api/v1/zones/weights",
    own: ["POST /api/v1/zones/weights", { weights: { 1: { 2: 9 } } }],
    other: zone(1),
  },
  {
    read: "/api/v1/registry/node",
    own: node(A),
    other: zone(1),
    writes: [["POST /api/v1/registry/node", { uuid: DETECTED, zone_id: 1, uri: "new:1" }]],
  },
  {
    read: `/api/v1/registry/node/${SPARE}`,
    own: node(SPARE),
    other: node(A),
    writes: [node(SPARE), [`DELETE /api/v1/registry/node/${SPARE}`]],
  },
  {
    read: "/api/v1/replicaset",
    own: set("a", A),
    other: node(A),
    writes: [["POST /api/v1/replicaset", { replicaset: [{ uuid: SPARE, master: true }] }]],
  },
  {
    read: "/api/v1/replicaset/a",
    own: set("a", A),
    other: set("b", B),
    writes: [
      set("a", A),
      ["DELETE /api/v1/replicaset/a"],
      ["POST /api/v1/replicaset/a/master", { instance_uuid: A }],
      ["POST /api/v1/replicaset/a/node", { instance_uuid: SPARE }],
    ],
  },
  {
    read: "/api/v1/routers",
    own: ["POST /api/v1/routers", { uuid: SPARE }],
    other: node(A),
    writes: [["POST /api/v1/routers", { uuid: SPARE }], [`DELETE /api/v1/routers/${ROUTER}`]],
  },
  { read: "/api/v1/sharding/cfg", own: ["POST /api/v1/sharding/cfg", {}], other: node(A) },
  {
    read: "/api/v1/version",
    own: ["POST /api/v1/version"],
    other: node(A),
    writes: [["POST /api/v1/version"], ["POST /api/v1/version/1/rollback"]],
  },
  { read: "/v1/users/2", own: user(2), other: user(1), writes: [user(2), ["DELETE /v1/users/2"]] },
  {
    read: "/v1/users",
    own: user(1),
    other: zone(1),
    writes: [user(2), ["POST /v1/users", { email: "new@example.com", password: PASSWORD, role: "admin" }]],
  },
  {
    read: "/v1/cluster/policy",
    own: policy,
    other: user(1),
    writes: [policy, ["PUT /v1/cluster/policy/restore_default"]],
  },
  {
    read: "/v1/license",
    own: ["PUT /v1/license", { license: "----- LICENSE START -----\nAAAA\n----- LICENSE END -----" }],
    other: user(1),
  },
  {
    read: "/muster/v1/cluster",
    own: ["PATCH /muster/v1/cluster", { settings: { failed_after_ms: 5000 } }],
    other: user(1),
  },
  {
    read: "/muster/v1/users",
    own: user(1),
    other: zone(1),
    writes: [["PATCH /muster/v1/users/2", { role: "admin" }], ["DELETE /muster/v1/users/2"]],
  },
  {
    read: "/muster/v1/groups",
    own: group("a"),
    other: member("host-2"),
    writes: [["POST /muster/v1/groups", { name: "c" }]],
  },
  {
    read: "/muster/v1/groups",
    item: "b",
    own: group("b"),
    other: group("a"),
    writes: [group("b"), ["DELETE /muster/v1/groups/b"]],
  },
  {
    read: "/muster/v1/members",
    item: "host-6",
    own: member("host-6"),
    other: member("host-2"),
    writes: [member("host-6"), ["DELETE /muster/v1/members/host-6"]],
  },
  {
    read: "/muster/v1/settings",
    own: ["PATCH /muster/v1/settings", { settings: { "log.level": "debug" }, skip_unreachable: true }],
    other: group("a"),
  },
  {
    read: "/muster/v1/secrets",
    own: ["PUT /muster/v1/secrets/a", { secret: "new" }],
    other: zone(1),
    writes: [["PUT /muster/v1/secrets/a", { secret: "mine" }], ["DELETE /muster/v1/secrets/a"]],
  },
  { read: "/muster/v1/service-clusters", item: "a", own: service(1), other: service(2) },
  { read: "/muster/v1/jobs/1", own: ["DELETE /muster/v1/jobs/1"], other: ["DELETE /muster/v1/jobs/2"] },
];

let api: FakeApi;
beforeEach(async () => {
  api = new FakeApi(
    {},
    {
      settings: SETTINGS_STUB,
      secrets: { encrypt: async (text) => Buffer.from(text).toString("hex"), open: () => null },
    },
  );
  await api.createCluster();
  await api.addViewer();
  for (const host of [2, 3, 4, 5, 6]) await api.addMember(`12D3KooWHost${host}`, `host-${host}`);
  await change(["PUT /muster/v1/secrets/a", { secret: "old" }]);
  const tasks = [{ peer: SELF_PEER, params: {} }];
  const job = jobCommand(
    { ops: [{ name: "WAIT", params: {}, steps: [{ do: "hosts", work: "make", timeout_ms: 1000, tasks }] }] },
    { name: "admin" },
  );
  // The objects under test are not the last to change, so their versions differ from those of their topics.
  const commands: readonly Command[] = [
    { type: "zone.create", name: "a" },
    { type: "zone.create", name: "b" },
    { type: "group.create", uuid: A, name: "a" },
    { type: "group.create", uuid: B, name: "b" },
    ...[A, B, ROUTER, SPARE].map((uuid, n): Command => ({
      type: "node.register",
      uuid,
      zone_id: 1,
      uri: `db${n}:1`,
      cfg: {},
    })),
    { type: "replicaset.create", uuid: "a", nodes: [{ uuid: A, master: true }] },
    { type: "replicaset.create", uuid: "b", nodes: [{ uuid: B, master: true }] },
    { type: "config.apply" },
    { type: "cluster.configure", license: "old" },
    { type: "router.assign", uuid: ROUTER },
    { type: "router.assign", uuid: SPARE },
    { type: "router.release", uuid: SPARE },
    { type: "node.update", uuid: B, uri: "other:1" },
    { type: "instance.create", ...makeInstanceSpec(1), nics: [], host: SELF_PEER, memory_room: 8192 },
    {
      type: "servicecluster.report",
      clusters: ["a", "b"].map((name) => ({ name, binary: "web", hosts: [1] })),
    },
    job,
    job,
  ];
  for (const command of commands)
    expect((await api.registry.submit(command, { by: "admin" })).result).toMatchObject({ ok: true });
});
afterEach(() => api[Symbol.asyncDispose]());

function send([line, payload]: Request, headers = {}) {
  const [method, url] = line.split(" ") as [Method, string];
  return api.app.inject({ method, url, headers: { ...ADMIN, ...headers }, ...(payload && { payload }) });
}

async function change(request: Request, headers = {}): Promise<void> {
  const { statusCode, body } = await send(request, headers);
  expect(statusCode, `${request[0]}: ${body}`).toBeLessThan(300);
}

async function tagOf({ read, item }: Pick<Resource, "read" | "item">): Promise<string | undefined> {
  const response = await send([`GET ${read}`]);
  if (item === undefined) return response.headers.etag;
  const lists = response.json<Record<string, { name: string; etag: string }[]>>();
  return Object.values(lists)
    .flat()
    .find(({ name }) => name === item)?.etag;
}

const WRITES = RESOURCES.flatMap((one) =>
  (one.writes ?? [one.own]).map((write) => [write[0], one.read, write, one] as const),
);

test.each(WRITES)(
  "%s accepts the ETag of %s after another object has changed",
  async (_line, _read, write, one) => {
    const tag = await tagOf(one);
    await change(one.other);
    await change(write, { "if-match": tag });
  },
);

test.each(RESOURCES)(
  "writes refuse the ETag of $read after it has changed, without a log entry",
  async (one) => {
    const tag = await tagOf(one);
    await change(one.own);
    const { index } = api.registry.state;
    for (const write of one.writes ?? [one.own])
      expect((await send(write, { "if-match": tag })).statusCode, write[0]).toBe(412);
    expect(api.registry.state.index).toBe(index);
  },
);

test("a replica set's ETag covers its nodes for reads, but not for writes or their retries", async () => {
  const read = "/api/v1/replicaset/a";
  const tag = await tagOf({ read });
  const statuses = () =>
    Promise.all(
      ["if-none-match", "if-match"].map(
        async (name) => (await send([`GET ${read}`], { [name]: tag })).statusCode,
      ),
    );
  expect(await statuses()).toEqual([304, 200]);
  await change(node(A));
  expect(await statuses()).toEqual([200, 412]);
  const headers = { "if-match": tag, "idempotency-key": "k" };
  await change(set("a", A), headers);
  await change(set("a", A), headers);
});
