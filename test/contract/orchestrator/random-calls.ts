import { readFileSync } from "node:fs";

import { expect } from "vitest";

import type { Prng } from "#shared/lib/prng.ts";

import type { OrchestratorResponse } from "./orchestrator-fixture.ts";

// Random orchestrator API calls, and the invariants of the state that clients can read.

type Method = "GET" | "POST" | "PUT" | "DELETE";
export interface Call {
  readonly method: Method;
  /** Route as written in docs/reference/api/orchestrator.md. */
  readonly route: string;
  /** Value for the route's `{…}` placeholder. */
  readonly id?: string;
  readonly body?: unknown;
}

/** The API docs, which list each call's errors in addition to the generic ones. */
const PAGE = readFileSync(new URL("../../../docs/reference/api/orchestrator.md", import.meta.url), "utf8");
const DOCUMENTED_ERRORS: ReadonlyMap<string, readonly (string | undefined)[]> = new Map(
  [...PAGE.matchAll(/^\| `([A-Z]+) ([^`]+)` \|([^|\n]*\|[^|\n]*)\|$/gm)].map(([, method, path, errors]) => [
    `${method} ${path}`,
    [...(errors ?? "").matchAll(/`(\w+)`/g)].map(([, name]) => name),
  ]),
);

export const READS = [
  "zone",
  "zones/weights",
  "registry/node",
  "routers",
  "replicaset",
  "version",
  "version/diff",
  "sharding/cfg",
] as const;
export type ObservedState = Readonly<Record<(typeof READS)[number], OrchestratorResponse>>;

/** Returns a random API call, biased towards replica sets that exist in `seen`. */
export function randomCall(prng: Prng, seen: ObservedState): Call {
  const uuid = `uuid-${1 + prng.below(4)}`;
  const sets = Object.keys(seen.replicaset.json.data as object);
  const fresh = prng.pick(["a", "b"]);
  const id = sets.length > 0 && prng.chance(0.9) ? prng.pick(sets) : fresh;
  const zone = 1 + prng.below(4);
  const uri = `tnt${prng.below(5)}:3301`;
  const maybe = (): boolean => prng.chance(0.3);
  const replicaset = ["uuid-1", "uuid-2", "uuid-3", "uuid-4"]
    .filter((_, i) => prng.chance(i === 3 ? 0.05 : 0.6))
    .map((node, i) => ({
      uuid: node,
      master: prng.chance(0.9) === (i === 0),
      off: prng.chance(i === 0 ? 0.2 : 0.4),
    }));
  const named = prng.chance(0.5)
    ? { instance_uuid: uuid }
    : { hostname_name: `tnt${uuid.at(-1)}.public.i:tnt${uuid.at(-1)}` };
  const role = { ...(maybe() && { master: maybe() }), ...(maybe() && { off: maybe() }) };
  const version = String(prng.below(8));
  return prng.pick<() => Call>([
    () => ({ method: "POST", route: "zone", body: { name: `zone ${zone}` } }),
    () => ({ method: "POST", route: "zone", body: { name: `zone ${zone}` } }),
    () => ({
      method: "PUT",
      route: "zone/{zone_id}",
      id: `${zone}`,
      body: { name: `zone ${prng.below(9)}` },
    }),
    () => ({ method: "DELETE", route: "zone/{zone_id}", id: `${zone}` }),
    () => ({ method: "POST", route: "zones/weights", body: { weights: { [zone]: { 1: prng.below(2) } } } }),
    () => ({ method: "POST", route: "registry/node", body: { uuid, uri, zone_id: zone, user: "a:b" } }),
    () => ({ method: "POST", route: "registry/node", body: { uuid, uri, zone_id: zone, cfg: { a: zone } } }),
    () => ({ method: "PUT", route: "registry/node/{node_uuid}", id: uuid, body: { zone_id: zone, uri } }),
    () => ({ method: "DELETE", route: "registry/node/{node_uuid}", id: uuid }),
    () => ({ method: "POST", route: "routers", body: { uuid } }),
    () => ({ method: "DELETE", route: "routers/{uuid}", id: uuid }),
    () => ({ method: "POST", route: "replicaset", body: { uuid: fresh, replicaset } }),
    () => ({ method: "POST", route: "replicaset", body: { uuid: fresh, replicaset } }),
    () => ({ method: "POST", route: "replicaset", body: { replicaset: [{ uuid, master: true }] } }),
    () => ({ method: "PUT", route: "replicaset/{replicaset_uuid}", id, body: { replicaset } }),
    () => ({ method: "PUT", route: "replicaset/{replicaset_uuid}", id, body: { replicaset } }),
    () => ({ method: "DELETE", route: "replicaset/{replicaset_uuid}", id }),
    () => ({ method: "POST", route: "replicaset/{replicaset_uuid}/master", id, body: named }),
    () => ({ method: "POST", route: "replicaset/{replicaset_uuid}/node", id, body: { ...named, ...role } }),
    () => ({ method: "POST", route: "replicaset/{replicaset_uuid}/node", id, body: { ...named, ...role } }),
    () => ({ method: "POST", route: "version" }),
    () => ({ method: "POST", route: "version" }),
    () => ({ method: "POST", route: "version/{n}/rollback", id: version }),
    () => ({
      method: "POST",
      route: "sharding/cfg",
      body: { bucket_count: 1 + prng.below(2), force: maybe() },
    }),
    () =>
      prng.chance(0.8)
        ? { method: "POST", route: "replicaset/{replicaset_uuid}/master", id, body: named }
        : { method: "POST", route: prng.chance(0.8) ? "clean/cfg" : "clean/all" },
  ])();
}

type Nodes = Readonly<
  Record<string, { readonly master: boolean; readonly off: boolean; readonly zone: number }>
>;

/** Asserts the invariants that client-visible state must always satisfy. */
export function expectInvariants(seen: ObservedState): void {
  const zones = (seen.zone.json.data as { readonly id: number }[]).map(({ id }) => id);
  const nodes = seen["registry/node"].json.data as Nodes;
  const sets = Object.values(seen.replicaset.json.data as Record<string, Nodes>);
  const members = sets.flatMap((set) => Object.keys(set));
  for (const { zone } of Object.values(nodes)) expect(zones, "zones of nodes").toContain(zone);
  for (const set of sets) {
    const primaries = Object.values(set).filter(({ master }) => master);
    expect(primaries, "one master, which is not off").toEqual([expect.objectContaining({ off: false })]);
  }
  expect(new Set(members).size, "a node is in one set at most").toBe(members.length);
  expect(Object.keys(nodes), "nodes of sets and routers are registered").toEqual(
    expect.arrayContaining([...members, ...(seen.routers.json.data as string[])]),
  );
}

export function pathOf({ route, id = "" }: Call): string {
  return `/api/v1/${route.replace(/\{\w+\}/, id)}`;
}

/** Returns the result names (`ok` or an error) that a call may produce in a healthy cluster. */
export function allowedResultNames({ method, route }: Call): readonly (string | undefined)[] {
  return ["ok", "bad_request", "not_found", ...(DOCUMENTED_ERRORS.get(`${method} ${route}`) ?? [])];
}

/** Reads all client-visible state through the API. */
export async function readState(
  get: (path: string) => Promise<OrchestratorResponse>,
): Promise<ObservedState> {
  const pairs = await Promise.all(READS.map(async (path) => [path, await get(`/api/v1/${path}`)] as const));
  return Object.fromEntries(pairs) as ObservedState;
}
