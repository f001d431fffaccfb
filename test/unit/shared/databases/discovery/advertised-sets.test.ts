import { expect, test } from "vitest";

import { eventsSince, type PublishedSets } from "#shared/databases/discovery/sentinel-events.ts";
import { advertisedSets } from "#shared/databases/discovery/advertised-sets.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";

const NODES = ["a", "b", "c"];

/** Creates a three-node Redis replica set, plus helpers to fail it over and collect Sentinel events. */
function makeFixture() {
  const log = withReplicaSet(NODES, { engine: "redis" });
  const dead = new Set<string>();
  let published: PublishedSets = new Map();
  const look = () => {
    const sets = advertisedSets(log.state, (peer) => !dead.has(peer));
    const next = eventsSince(published, sets);
    published = next.published;
    return { set: sets[0], news: next.events.map(({ channel, message }) => `${channel} ${message}`) };
  };
  const term = () => log.state.masters.get(SET)?.term ?? 0;
  const grant = (node: string) =>
    log.must({ type: "master.grant", replicaset: SET, term: term(), node, position: null, version: 1 });
  const writes = () => log.must({ type: "master.writes", replicaset: SET, term: term() });
  const release = () => {
    log.must({ type: "master.release", replicaset: SET, term: term(), next: null, version: 1 });
    log.must({ type: "master.released", replicaset: SET, term: term(), position: "1" });
  };
  return { log, dead, look, grant, writes, release };
}

test("announces a new primary once it accepts writes, and reports the former as down until then", () => {
  const { look, grant, writes, release } = makeFixture();
  expect(look()).toMatchObject({ set: { name: SET, master: { uuid: "a" }, takesWrites: false }, news: [] });
  grant("a");
  writes();
  expect(look()).toMatchObject({ set: { master: { uuid: "a" }, takesWrites: true }, news: [] });
  release();
  expect(look()).toMatchObject({ set: { master: { uuid: "a" }, takesWrites: false }, news: [] });
  grant("b");
  expect(look()).toMatchObject({ set: { master: { uuid: "a" }, takesWrites: false }, news: [] });
  writes();
  const { set, news } = look();
  expect(set).toMatchObject({ master: { uuid: "b" }, takesWrites: true });
  expect(news).toEqual([
    `+switch-master ${SET} a 3301 b 3301`,
    `+slave slave a:3301 a 3301 @ ${SET} b 3301`,
    `+slave slave c:3301 c 3301 @ ${SET} b 3301`,
  ]);
  expect(look().news).toEqual([]);
});

test("coalesces several failovers into one event, or none if the primary is unchanged", () => {
  const { look, grant, writes, release } = makeFixture();
  grant("a");
  writes();
  look();
  for (const node of ["b", "c"]) {
    release();
    grant(node);
    writes();
  }
  expect(look().news[0]).toBe(`+switch-master ${SET} a 3301 c 3301`);
  for (const node of ["b", "c"]) {
    release();
    grant(node);
    writes();
  }
  expect(look().news).toEqual([]);
});

test("emits no event for a primary that was lost before it was announced", () => {
  const { look, grant, writes, release } = makeFixture();
  grant("a");
  writes();
  look();
  release();
  grant("b");
  writes();
  release();
  expect(look()).toMatchObject({ set: { master: { uuid: "b" }, takesWrites: false }, news: [] });
  grant("c");
  writes();
  expect(look().news[0]).toBe(`+switch-master ${SET} a 3301 c 3301`);
});

test("emits +sdown and -sdown when a replica's host fails and returns", () => {
  const { look, grant, writes, dead } = makeFixture();
  grant("a");
  writes();
  look();
  dead.add("peer-2");
  expect(look().news).toEqual([`+sdown slave b:3301 b 3301 @ ${SET} a 3301`]);
  dead.delete("peer-2");
  expect(look().news).toEqual([`-sdown slave b:3301 b 3301 @ ${SET} a 3301`]);
});

test("reports a primary served by an older agent", () => {
  const { look, grant, log } = makeFixture();
  grant("b");
  log.must({
    type: "master.serve",
    replicaset: SET,
    term: log.state.masters.get(SET)?.term ?? 0,
    lease_ms: null,
  });
  expect(look().set).toMatchObject({ master: { uuid: "b" }, takesWrites: true });
});

test("omits Tarantool sets, and uses a set's name only once it is applied", () => {
  expect(advertisedSets(withReplicaSet(NODES).state, () => true)).toEqual([]);
  const { log, look } = makeFixture();
  const nodes = NODES.map((uuid) => ({ uuid, master: uuid === "a" }));
  log.must({ type: "replicaset.update", uuid: SET, nodes, name: "shop" });
  expect(look().set?.name).toBe(SET);
  log.must({ type: "config.apply" });
  expect(look().set?.name).toBe("shop");
});
