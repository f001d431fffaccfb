import { describe, expect, test } from "vitest";

import { Prng } from "#shared/lib/prng.ts";
import { FULL_MESH_MEMBERS_MAX, Neighbourhood } from "#shared/cluster/membership/peer-topology.ts";
import { Rings, RINGS } from "#shared/cluster/membership/neighbor-hash-rings.ts";

const idsOf = (count: number): string[] => Array.from({ length: count }, (_, i) => `12D3KooW-host-${i}`);

/** Returns the peer topology as computed by each live member. */
function topologiesOf(
  members: readonly string[],
  given: { readonly live?: readonly string[]; readonly voters?: readonly string[] } = {},
): Map<string, Neighbourhood> {
  const { live = members, voters = [] } = given;
  const rings = new Rings();
  const cast = { members, live, voters: new Set(voters) };
  return new Map(live.map((self) => [self, new Neighbourhood(self, cast, rings)]));
}

/** Returns how many members a gossip update from the first member reaches, and in how many hops. */
function reachOf(all: ReadonlyMap<string, Neighbourhood>): { steps: number; reached: number } {
  let front = [...all.keys()].slice(0, 1);
  const seen = new Set(front);
  for (let steps = 0; ; steps += 1) {
    front = front
      .flatMap((id) => [...(all.get(id)?.near ?? [])])
      .filter((id) => all.has(id) && !seen.has(id));
    if (front.length === 0) return { steps, reached: seen.size };
    for (const id of front) seen.add(id);
  }
}

test("a small cluster is fully connected", () => {
  for (const { near, links } of topologiesOf(idsOf(FULL_MESH_MEMBERS_MAX)).values())
    expect([near, links]).toEqual([null, null]);
});

describe.each([FULL_MESH_MEMBERS_MAX + 1, 60, 1000])("among %i members", (count) => {
  const ids = idsOf(count);
  const voters = ids.slice(0, 5);
  const all = topologiesOf(ids, { voters });

  test("neighbor sets are small and symmetric", () => {
    for (const [id, { near }] of all) {
      expect(near?.size).toBeLessThanOrEqual(2 * RINGS);
      expect(near?.has(id)).toBe(false);
      for (const peer of near ?? []) expect(all.get(peer)?.near?.has(id)).toBe(true);
    }
  });

  test("members link to neighbors and voters; voters link to all members", () => {
    for (const [id, { near, links }] of all) {
      if (voters.includes(id)) expect(links).toBeNull();
      else expect(links).toEqual(new Set([...(near ?? []), ...voters]));
    }
  });

  test("each member is probed once per period, except in every eleventh, when voters probe each other", () => {
    for (let turn = 1_800_000_000; turn < 1_800_000_022; turn += 1) {
      const targets = new Set([...all.values()].map((one) => one.targetIn(turn)));
      expect(targets.size).toBeGreaterThanOrEqual(turn % (2 * RINGS + 1) === 2 * RINGS ? count - 5 : count);
    }
  });

  test("a voter eventually probes every other voter", () => {
    const probed = new Set(Array.from({ length: 50 }, (_, turn) => all.get(ids[0] ?? "")?.targetIn(turn)));
    for (const voter of voters.slice(1)) expect(probed).toContain(voter);
  });

  test("indirect-probe helpers have links to both prober and target", () => {
    const [self = "", target = ""] = ids.slice(-2);
    const helpers = all.get(self)?.helpersFor(target) ?? [];
    expect(helpers.length).toBeGreaterThanOrEqual(voters.length);
    for (const helper of helpers) {
      expect([self, target]).not.toContain(helper);
      const { links } = all.get(helper) ?? {};
      expect(links === null || (links?.has(self) && links.has(target))).toBe(true);
    }
  });

  test("gossip reaches all members in a few hops, even with a third of them down", () => {
    expect(reachOf(all)).toEqual({ steps: expect.any(Number) as number, reached: count });
    const prng = new Prng(count);
    const left = new Map([...all].filter(() => prng.chance(2 / 3)));
    const { steps, reached } = reachOf(left);
    expect(reached).toBe(left.size);
    expect(steps).toBeLessThanOrEqual(6);
  });
});

test("former neighbors keep dialing a dead member but drop it from their neighbor sets", () => {
  const ids = idsOf(60);
  const [gone = "", ...live] = ids;
  const before = topologiesOf(ids);
  const after = topologiesOf(ids, { live });
  const callers = live.filter((id) => after.get(id)?.links?.has(gone));
  expect(new Set(callers)).toEqual(before.get(gone)?.near);
  for (const { near } of after.values()) expect(near?.has(gone)).toBe(false);
});
