import { expect } from "vitest";

import type { OrchestratorResponse } from "./orchestrator-fixture.ts";

// Walkthrough of every call and error in the Orchestrator API reference, using its sample bodies. Each step depends on
// the earlier ones.

type Method = "GET" | "POST" | "PUT" | "DELETE";

interface Step {
  /** Method and route as written in docs/reference/api/orchestrator.md. */
  readonly call: `${Method} ${string}`;
  /** Value for the route's `{…}` placeholder. */
  readonly id?: string;
  readonly body?: object;
  /** Expected error name. Defaults to `ok`. */
  readonly gives?: string;
  /** Subset that the response's `data` must contain. */
  readonly data?: unknown;
}

const WEIGHTS = { 1: { 2: 10, 3: 11 }, 2: { 1: 10, 3: 12 }, 3: { 1: 11, 2: 12 } };
const NODE_2 = {
  zone_id: 1,
  uuid: "uuid-2",
  uri: "tnt2.public.i:3301",
  user: "user1:pass1",
  repl_user: "repl_user1:repl_pass1",
  cfg: { listen: "0.0.0.0:3301" },
};
const SET = "optional-uuid";
const ONE = { replicaset: [{ uuid: "uuid-1", master: true }] };
const TWO = {
  replicaset: [
    { uuid: "uuid-1", master: true },
    { uuid: "uuid-2", master: false, off: true },
  ],
};
const NAMED = { instance_uuid: "uuid-1", hostname_name: "hostname:instance_name" };
const UNREGISTERED_NODE_SET = { replicaset: [{ uuid: "uuid-9", master: true }] };

export const STEPS: readonly Step[] = [
  { call: "POST zone", body: { name: "zone 1" }, data: { id: 1, name: "zone 1" } },
  { call: "POST zone", body: { name: "zone 2" }, data: { id: 2, name: "zone 2" } },
  { call: "POST zone", body: { name: "zone 1" }, gives: "zone_exists" },
  { call: "POST zone", body: { name: "zone 3" } },
  { call: "PUT zone/{zone_id}", id: "2", body: { name: "zone 22" }, data: {} },
  { call: "PUT zone/{zone_id}", id: "9", body: { name: "zone 22" }, gives: "zone_not_found" },
  { call: "GET zone", data: [{ id: 1 }, { id: 2, name: "zone 22" }, { id: 3 }] },
  { call: "GET zone/{zone_id}", id: "2", data: [{ id: 2, name: "zone 22" }] },
  { call: "GET zone/{zone_id}", id: "9", gives: "zone_not_found" },

  { call: "POST zones/weights", body: { weights: WEIGHTS }, data: {} },
  { call: "POST zones/weights", body: { weights: { 1: { 9: 1 } } }, gives: "zones_weights_error" },
  { call: "GET zones/weights", data: WEIGHTS },

  { call: "GET registry/nodes/new", data: [{ uuid: "uuid-1" }, { uuid: "uuid-2" }, { uuid: "uuid-3" }] },
  { call: "POST registry/node", body: NODE_2, data: {} },
  { call: "POST registry/node", body: NODE_2, gives: "node_already_registered" },
  { call: "POST registry/node", body: { ...NODE_2, uuid: "uuid-9" }, gives: "node_not_discovered" },
  { call: "POST registry/node", body: { ...NODE_2, uuid: "uuid-1", zone_id: 9 }, gives: "zone_not_found" },
  { call: "POST registry/node", body: { ...NODE_2, uuid: "uuid-1", uri: "tnt1.public.i:3301" } },
  { call: "POST registry/node", body: { ...NODE_2, uuid: "uuid-3", uri: "tnt3.public.i:3301" } },
  {
    call: "PUT registry/node/{node_uuid}",
    id: "uuid-1",
    body: {
      zone_id: 1,
      repl_user: "repl_user2:repl_pass2",
      cfg: { listen: "0.0.0.0:3301", memtx_memory: 100000 },
    },
    data: {},
  },
  { call: "PUT registry/node/{node_uuid}", id: "uuid-9", body: {}, gives: "node_not_registered" },
  {
    call: "GET registry/node",
    data: {
      "uuid-1": { user: "user1:pass1", repl_user: "repl_user2:repl_pass2", cfg: { memtx_memory: 100000 } },
      "uuid-2": { uri: "tnt2.public.i:3301", zone: 1, zone_id: 1 },
    },
  },
  { call: "GET registry/node/{node_uuid}", id: "uuid-2", data: { "uuid-2": { user: "user1:pass1" } } },
  { call: "GET registry/node/{node_uuid}", id: "uuid-9", gives: "node_not_registered" },
  { call: "DELETE zone/{zone_id}", id: "1", gives: "zone_in_use" },
  { call: "DELETE zone/{zone_id}", id: "9", gives: "zone_not_found" },
  { call: "DELETE zone/{zone_id}", id: "3", data: {} },

  { call: "POST routers", body: { uuid: "uuid-1" }, data: {} },
  { call: "POST routers", body: { uuid: "uuid-9" }, gives: "node_not_registered" },
  { call: "GET routers", data: ["uuid-1"] },

  { call: "POST replicaset", body: { uuid: SET, ...ONE }, data: { replicaset_uuid: SET } },
  { call: "POST replicaset", body: { uuid: SET, ...ONE }, gives: "replicaset_exists" },
  { call: "POST replicaset", body: { replicaset: [] }, gives: "replicaset_empty" },
  { call: "POST replicaset", body: UNREGISTERED_NODE_SET, gives: "node_not_registered" },
  { call: "POST replicaset", body: ONE, gives: "node_in_use" },
  { call: "POST replicaset", body: { uuid: "other", replicaset: [{ uuid: "uuid-3", master: true }] } },
  { call: "PUT replicaset/{replicaset_uuid}", id: SET, body: TWO, data: {} },
  { call: "PUT replicaset/{replicaset_uuid}", id: SET, body: { replicaset: [] }, gives: "replicaset_empty" },
  { call: "PUT replicaset/{replicaset_uuid}", id: "none", body: TWO, gives: "replicaset_not_found" },
  {
    call: "PUT replicaset/{replicaset_uuid}",
    id: SET,
    body: UNREGISTERED_NODE_SET,
    gives: "node_not_registered",
  },
  { call: "PUT replicaset/{replicaset_uuid}", id: "other", body: ONE, gives: "node_in_use" },
  {
    call: "GET replicaset/{replicaset_uuid}",
    id: SET,
    body: { name: "zone 22" },
    data: { [SET]: { "uuid-1": { master: true, off: false }, "uuid-2": { master: false, off: true } } },
  },
  { call: "GET replicaset/{replicaset_uuid}", id: "none", gives: "replicaset_not_found" },
  { call: "GET replicaset", data: { [SET]: {}, other: {} } },
  { call: "POST replicaset/{replicaset_uuid}/master", id: SET, body: NAMED, data: {} },
  {
    call: "POST replicaset/{replicaset_uuid}/master",
    id: "none",
    body: NAMED,
    gives: "replicaset_not_found",
  },
  {
    call: "POST replicaset/{replicaset_uuid}/master",
    id: SET,
    body: { instance_uuid: "uuid-9" },
    gives: "node_not_registered",
  },
  {
    call: "POST replicaset/{replicaset_uuid}/master",
    id: "other",
    body: NAMED,
    gives: "node_not_in_replicaset",
  },
  {
    call: "POST replicaset/{replicaset_uuid}/node",
    id: SET,
    body: { ...NAMED, master: false, off: false },
    data: {},
  },
  { call: "POST replicaset/{replicaset_uuid}/node", id: "none", body: NAMED, gives: "replicaset_not_found" },
  {
    call: "POST replicaset/{replicaset_uuid}/node",
    id: SET,
    body: { instance_uuid: "uuid-9" },
    gives: "node_not_registered",
  },
  { call: "POST replicaset/{replicaset_uuid}/node", id: "other", body: NAMED, gives: "node_in_use" },
  { call: "DELETE replicaset/{replicaset_uuid}", id: "other", data: {} },
  { call: "DELETE replicaset/{replicaset_uuid}", id: "other", gives: "replicaset_not_found" },
  {
    call: "GET replicaset/status",
    data: {
      cluster: {
        routers: [{ uuid: "uuid-1", status: "online", total_rps: null }],
        storages: [
          {
            uuid: "uuid-1",
            replicaset_uuid: SET,
            status: "online",
            replicas: [{ uuid: "uuid-2", status: "online", replication_info: null }],
          },
        ],
      },
    },
  },
  { call: "DELETE registry/node/{node_uuid}", id: "uuid-1", gives: "node_in_use" },
  { call: "DELETE registry/node/{node_uuid}", id: "uuid-9", gives: "node_not_registered" },
  { call: "DELETE registry/node/{node_uuid}", id: "uuid-3", data: {} },

  { call: "POST sharding/cfg", data: {} },
  { call: "GET sharding/cfg", data: { bucket_count: 3000, sharding: { [SET]: { weight: 1 } } } },
  { call: "POST version", data: { version: 1 } },
  { call: "PUT registry/node/{node_uuid}", id: "uuid-2", body: { uri: "tnt1.public.i:3301" } },
  { call: "POST version", gives: "cfg_error" },
  { call: "GET version", data: { version: 1 } },
  { call: "DELETE routers/{uuid}", id: "uuid-1", data: {} },
  { call: "POST clean/cfg", data: {} },
  { call: "GET replicaset", data: {} },
  { call: "POST clean/all", data: {} },
  { call: "GET registry/node", data: {} },
  { call: "POST version", data: { version: 2 } },
];

/** Paths whose responses a rejected call must not change. */
const READS = [
  "zone",
  "zones/weights",
  "registry/node",
  "routers",
  "replicaset",
  "version",
  "version/diff",
  "sharding/cfg",
];

/** Sends a request to one agent's API. */
export type SendRequest = (
  method: Method,
  path: string,
  body: object | undefined,
  headers: Readonly<Record<string, string>>,
) => Promise<Pick<OrchestratorResponse, "status" | "text" | "json" | "headers">>;

/** Runs the steps round-robin across agents. `uuids` replace `uuid-1` to `uuid-3` in the samples. */
export async function runWalkthrough(
  agents: readonly SendRequest[],
  uuids: readonly string[],
): Promise<void> {
  const substituteUuids = (text: string): string =>
    text.replaceAll(/uuid-([123])/g, (_, n) => uuids[Number(n) - 1] ?? "");
  const withRealUuids = <T>(value: T): T => JSON.parse(substituteUuids(JSON.stringify(value))) as T;
  let index = "0";
  let turn = 0;
  /** Sends a request to the next agent. Reads pass `min_index` so that they see all earlier writes. */
  const send: SendRequest = async (method, path, body, headers) => {
    const sendToAgent = agents[(turn += 1) % agents.length] as SendRequest;
    const response = await sendToAgent(
      method,
      `/api/v1/${path}${method === "GET" ? `?min_index=${index}` : ""}`,
      body,
      headers,
    );
    index = (response.headers["x-muster-index"] as string | undefined) ?? index;
    return response;
  };
  const form = { "content-type": "application/x-www-form-urlencoded" };
  const readState = async (): Promise<readonly string[]> => {
    const responses = await Promise.all(READS.map((path) => send("GET", path, undefined, {})));
    return responses.map(({ text }) => text);
  };

  for (const { call, id = "", body, gives = "ok", data } of STEPS) {
    const [method, route] = call.split(" ") as [Method, string];
    const what = `${call} ${id} ${JSON.stringify(body)}`;
    const before = gives === "ok" ? null : await readState();
    const { status, json } = await send(
      method,
      route.replace(/\{\w+\}/, substituteUuids(id)),
      body && withRealUuids(body),
      form,
    );
    expect(json?.error, what).toMatchObject({ message: gives });
    expect([json.status, status === 200], what).toEqual([gives === "ok", gives === "ok"]);
    if (before !== null) expect(await readState(), `${what} changes nothing`).toEqual(before);
    if (data === undefined) continue;
    if (JSON.stringify(data) === "{}") expect(json.data, what).toEqual({});
    else expect(json.data, what).toMatchObject(withRealUuids(data) as object);
  }
}
