import { expect, test } from "vitest";

import { privateRangesOf, publicPortsOf, replicaPortsOf } from "#shared/cluster/network/private-ports.ts";
import { proxyAccessOf } from "#shared/databases/connection-url.ts";
import { Prng } from "#shared/lib/prng.ts";
import { inClearText } from "#shared/registry/queries/database-login-encryption.ts";
import { databases } from "#shared/registry/queries/databases.ts";
import { targetsOf } from "#shared/registry/queries/workload-references.ts";
import { RunningDatabases, SETS } from "#test/support/running-databases.ts";

// Whatever is staged through the orchestrator's API, everything else describes the databases that run.
// Runs are deterministic; SIM_SEED=k runs one seed, and SIM_SEEDS=n the first n.

const one = process.env["SIM_SEED"];
const count = Number(process.env["SIM_SEEDS"] ?? 8);
const seeds = one === undefined ? Array.from({ length: count }, (_, i) => i + 1) : [Number(one)];
const CALLS = 40;

const NAMES = Object.keys(SETS);
const PUBLISHING = ["POST /api/v1/version", "POST /api/v1/version/{version}/rollback"];

/** The random choices for one call, mostly among what the draft has. */
function choicesOf(prng: Prng, { state }: RunningDatabases) {
  const known = [...state.members.values()].flatMap(({ uuid, engines = [] }) => [
    uuid,
    ...engines.map((engine) => engine.uuid),
  ]);
  const sets = [...state.replicaSets.values()];
  const set = sets.length === 0 ? undefined : prng.pick(sets);
  const own = set?.nodes.map(({ uuid }) => uuid) ?? [];
  const unused = [...state.nodes.keys()].filter(
    (uuid) => !sets.some(({ nodes }) => nodes.some((node) => node.uuid === uuid)),
  );
  const among = (some: readonly string[]): string => prng.pick(some.length === 0 ? known : some);
  /** Keeps about half of an object's fields. */
  const some = (fields: object): object =>
    Object.fromEntries(Object.entries(fields).filter(() => prng.chance(0.5)));
  const zone = prng.pick([1, ...state.zones.keys()]);
  const primary = among(own);
  return {
    set: set?.uuid ?? "none",
    zone,
    primary,
    registered: among([...state.nodes.keys()]),
    unregistered: among(known.filter((uuid) => !state.nodes.has(uuid))),
    unused: among(unused),
    router: among([...state.routers.keys()]),
    replicas: own
      .filter((uuid) => uuid === primary || prng.chance(0.7))
      .map((uuid) => ({ uuid, master: uuid === primary, off: uuid !== primary && prng.chance(0.3) })),
    setFields: some({
      name: prng.pick([...NAMES, "renamed"]),
      promise: prng.pick(["fast", "safe"]),
      sharding: prng.pick(["none", "none", "router", "shard"]),
      weight: prng.below(3),
    }),
    nodeFields: some({
      zone_id: zone,
      uri: `10.9.9.9:${3000 + prng.below(9)}`,
      user: `other:password-${prng.below(9)}`,
      repl_user: "other:password",
      cfg: some({ maxmemory: 2 ** (20 + prng.below(9)), memtx_memory: 2 ** 28, "replica-priority": 0 }),
    }),
    scope: prng.chance(0.5) && set !== undefined ? `?database=${set.uuid}` : "",
    n: 1 + prng.below(5),
  };
}

type Call = (choices: ReturnType<typeof choicesOf>) => {
  id?: string | number;
  query?: string;
  body?: object;
};

/** Every write of the dialect that publishes nothing, by its route. */
const WRITES: Readonly<Record<string, Call>> = {
  "POST /api/v1/zone": ({ n }) => ({ body: { name: `zone ${n}` } }),
  "PUT /api/v1/zone/{zone}": ({ zone, n }) => ({ id: zone, body: { name: `renamed ${n}` } }),
  "DELETE /api/v1/zone/{zone}": ({ zone }) => ({ id: zone }),
  "POST /api/v1/zones/weights": ({ zone, n }) => ({
    body: { weights: { [zone]: { 1: zone === 1 ? 0 : n } } },
  }),
  "POST /api/v1/registry/node": ({ unregistered: uuid, zone, nodeFields }) => ({
    body: { uuid, zone_id: zone, uri: "10.9.9.9:1", ...nodeFields },
  }),
  "PUT /api/v1/registry/node/{node}": ({ registered, nodeFields }) => ({ id: registered, body: nodeFields }),
  "DELETE /api/v1/registry/node/{node}": ({ unused }) => ({ id: unused }),
  "POST /api/v1/replicaset": ({ unused, setFields }) => ({
    body: { uuid: `set-of-${unused}`, replicaset: [{ uuid: unused, master: true }], ...setFields },
  }),
  "PUT /api/v1/replicaset/{replicaset}": ({ set, replicas, setFields }) => ({
    id: set,
    body: { replicaset: replicas, ...setFields },
  }),
  "DELETE /api/v1/replicaset/{replicaset}": ({ set }) => ({ id: set }),
  "POST /api/v1/replicaset/{replicaset}/master": ({ set, primary }) => ({
    id: set,
    body: { instance_uuid: primary },
  }),
  "POST /api/v1/replicaset/{replicaset}/node": ({ set, unused, primary, n }) => ({
    id: set,
    body: { instance_uuid: n < 3 ? primary : unused, off: n % 2 === 0 },
  }),
  "POST /api/v1/routers": ({ unused }) => ({ body: { uuid: unused } }),
  "DELETE /api/v1/routers/{node}": ({ router }) => ({ id: router }),
  "POST /api/v1/sharding/cfg": ({ n }) => ({
    body: { bucket_count: 10 * n, force: true, application: `-- ${n}`, rebalancer_max_sending: n },
  }),
  "POST /api/v1/clean/cfg": ({ scope }) => ({ query: scope }),
  "POST /api/v1/clean/all": ({ scope }) => ({ query: scope }),
};

/** Changes the application, an option, the memory, a port and the number of replicas, and deletes `cache` when pruning. */
const CHANGED = {
  sharding: { buckets: 30, application: { text: "-- changed" } },
  databases: {
    shop: { memory: "128M", replicas: 2, read_port: 10_009, options: { timeout: 6 } },
    users: { memory: "128M", weight: 2 },
  },
};

/** Returns all that must not depend on the draft, and separately the dry runs' notes about it. */
async function observe(running: RunningDatabases) {
  const { state } = running;
  const get = async (path: string) => (await running.call(`GET ${path}`)).json();
  const exported = await get("/muster/v1/manifest?with_secrets=true");
  const draftNotes: string[] = [];
  const dryRun = async (manifest: object) => {
    const response = await running.call("POST /muster/v1/manifest/diff", { manifest, prune: true });
    expect(response.statusCode, response.body).toBe(200);
    const { notes, ...diff } = response.json<{ notes: string[]; changes: unknown[] }>();
    draftNotes.push(...notes.filter((note) => note.includes("muster topology diff")));
    return { ...diff, notes: notes.filter((note) => !draftNotes.includes(note)) };
  };
  const facts = { openPorts: [], discoveryPorts: [], hasPrivateProxyPorts: true, hasDirectDatabases: false };
  const ranges = privateRangesOf(state, facts, replicaPortsOf(state), publicPortsOf(state));
  const guarded = { has: (port: number) => ranges.some(([first, last]) => first <= port && port <= last) };
  const seen = {
    exported,
    unchanged: await dryRun(exported.manifest),
    changed: await dryRun(CHANGED),
    list: await get("/muster/v1/databases"),
    shown: await Promise.all(NAMES.map((name) => get(`/muster/v1/databases/sets/${name}`))),
    bdbs: await Promise.all([1, 2, 4].map((uid) => get(`/v1/bdbs/${uid}`))),
    urls: NAMES.map((name) => proxyAccessOf(state, name, { address: "10.0.0.1", openLogins: inClearText })),
    uses: targetsOf(state, { env: {}, uses: [...NAMES, "renamed"] }),
    isGuarded: [10_001, 10_003, 20_001].map((port) => guarded.has(port)),
    view: databases(state),
  };
  return { seen, draftNotes };
}

test("the random calls include every write of the dialect that does not publish", async () => {
  await using running = await RunningDatabases.start();
  const { paths } = (await running.call("GET /muster/v1/openapi/orchestrator.json")).json<{
    paths: Record<string, object>;
  }>();
  const writes = Object.entries(paths).flatMap(([path, methods]) =>
    Object.keys(methods).flatMap((method) => (method === "get" ? [] : `${method.toUpperCase()} ${path}`)),
  );
  expect([...Object.keys(WRITES), ...PUBLISHING].toSorted()).toEqual(writes.toSorted());
});

test.each(seeds)("staged changes alter no export, view, URL or dry run (SIM_SEED=%i)", async (seed) => {
  await using running = await RunningDatabases.start();
  const prng = new Prng(seed);
  const before = await observe(running);
  expect(before).toMatchObject({ seen: { unchanged: { changes: [] } }, draftNotes: [] });
  expect(before.seen.changed.changes).toHaveLength(4);
  const history: string[] = [];
  while (history.length < CALLS) {
    const [route, make] = prng.pick(Object.entries(WRITES));
    const { id = "", query = "", body } = make(choicesOf(prng, running));
    const request = `${route.replace(/\{\w+\}/, String(id))}${query}`;
    if ((await running.call(request, body)).statusCode !== 200) continue;
    history.push(`${request} ${JSON.stringify(body ?? {})}`);
    const { seen, draftNotes } = await observe(running);
    expect(seen, history.join("\n")).toEqual(before.seen);

    const { changes } = (await running.call("GET /api/v1/version/diff")).json().data;
    const ids = databases(running.state).flatMap(({ id: set, replicas }) => [
      set,
      ...replicas.map(({ uuid }) => uuid),
    ]);
    const isAffected = changes.some(
      (change: { what: string; id: string }) =>
        change.what === "shardings" || (change.what !== "routers" && ids.includes(change.id)),
    );
    expect(draftNotes.length > 0, history.join("\n")).toBe(isAffected);
  }
});
