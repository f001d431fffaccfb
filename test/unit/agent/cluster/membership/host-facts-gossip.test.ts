import { expect, test } from "vitest";

import type { Wire } from "#agent/ports/mesh-transport.ts";
import { Agents, reportOf } from "./membership-fixture.ts";

const names = (count: number): string[] => Array.from({ length: count }, (_, i) => `h${i}`);

test("a report reaches all members in about a second without duplicate transfers", async () => {
  const agents = Agents.of(...names(40));
  await agents.clock.advance(2000);
  let bodies = 0;
  agents.mesh.filter = ({ name, body }) => {
    if (name === "answer" && JSON.stringify(body).includes("fresh")) bodies += 1;
    return true;
  };
  agents.publish("h0", "fresh");
  await agents.clock.until(() => agents.allHold("h0", "fresh"), 1500);
  // Each of the other 39 members pulls the report exactly once.
  expect(bodies).toBe(39);
});

test.each([100, 300, 500, 700, 900])(
  "forwards an update without waiting for the next probe (%i ms after the last)",
  async (ms) => {
    const agents = Agents.of(...names(40));
    await agents.clock.advance(2000 + ms);
    agents.publish("h0", "fresh");
    await agents.clock.until(() => agents.allHold("h0", "fresh"), 500);
  },
);

test("a newer report replaces the older; versions are (starts, count)", async () => {
  const agents = Agents.of("a", "b", "c");
  agents.publish("a", "one");
  agents.publish("a", "two");
  await agents.clock.until(() => agents.allHold("a", "two"), 5000);
  expect(agents.get("b").driver.view("a").version).toEqual({ incarnation: 1, count: 2 });

  agents.kill("a");
  await agents.clock.advance(5000);
  agents.start("a", 2);
  agents.replicas(["a", "b", "c"]);
  await agents.clock.advance(10_000);
  // A restarted agent does not adopt the report of its previous run from its peers.
  expect(agents.get("a").driver.view("a").report).toBeNull();
  agents.publish("a", "three");
  await agents.clock.until(() => agents.allHold("a", "three"), 5000);
  expect(agents.get("c").driver.view("a").version).toEqual({ incarnation: 2, count: 1 });
});

test("a host that lost its start counter still replaces its old report", async () => {
  const agents = Agents.of("a", "b", "c");
  agents.kill("a");
  agents.start("a", 7);
  agents.replicas(["a", "b", "c"]);
  agents.publish("a", "old");
  await agents.clock.until(() => agents.allHold("a", "old"), 5000);
  agents.kill("a");
  agents.start("a", 1);
  agents.replicas(["a", "b", "c"]);
  agents.publish("a", "new");
  await agents.clock.until(() => agents.allHold("a", "new"), 15_000);
});

test("the periodic exchange recovers a lost update", async () => {
  const agents = Agents.of("a", "b", "c");
  await agents.clock.advance(1000);
  agents.mesh.filter = ({ name }) => !name.startsWith("facts.");
  agents.publish("a", "k");
  await agents.clock.advance(3000);
  expect(agents.get("b").driver.view("a").report).toBeNull();
  agents.mesh.filter = null;
  await agents.clock.until(() => agents.allHold("a", "k"), 20_000);
});

test("sends only the differing buckets of a large table", async () => {
  const ids = names(40);
  const agents = Agents.of(...ids);
  for (const id of ids) agents.publish(id, "k");
  await agents.clock.until(() => ids.every((id) => agents.allHold(id, "k")), 10_000);
  await agents.clock.advance(10_000);
  const digestSizes: number[] = [];
  agents.mesh.filter = ({ name, body }) => {
    if (name !== "facts.digest") return true;
    const { versions, buckets } = body as { versions: object; buckets: readonly number[] };
    if (buckets.length > 0) digestSizes.push(Object.keys(versions).length);
    return buckets.length > 0 || digestSizes.length > 0; // Drop the initial announcement to all peers.
  };
  agents.publish("h7", "later");
  await agents.clock.until(() => agents.allHold("h7", "later"), 20_000);
  expect(digestSizes.length).toBeGreaterThan(0);
  expect(Math.max(...digestSizes)).toBeLessThan(10);
});

test("transfers many large reports in batches", async () => {
  const ids = names(12);
  const agents = Agents.of(...ids);
  agents.mesh.cut(["h0"], ids.slice(1));
  await agents.clock.advance(1000);
  const urls = Array.from({ length: 240 }, (_, i) => `https://${"x".repeat(480)}/${i}`);
  for (const id of ids.slice(1)) agents.publish(id, "large", urls);
  await agents.clock.until(
    () => ids.slice(1).every((id) => agents.get("h1").driver.view(id).report !== null),
    30_000,
  );
  const sizes: number[] = [];
  agents.mesh.filter = ({ to, name, body }) => {
    if (to === "h0" && name === "answer") sizes.push(JSON.stringify(body).length);
    return true;
  };
  agents.mesh.heal();
  await agents.clock.until(() => ids.slice(1).every((id) => agents.allHold(id, "large")), 30_000);
  expect(Math.max(...sizes)).toBeLessThan(1024 * 1024 + 1000);
  expect(Math.max(...sizes)).toBeGreaterThan(512 * 1024);
});

test("skips malformed, non-member and own records but accepts the rest of the batch", async () => {
  const agents = Agents.of("a", "b", "good", "bad");
  await agents.clock.advance(1000);
  for (const id of ["b", "good", "bad"]) agents.kill(id);
  const forger = agents.mesh.join("b");
  const record = (peer: string, change: object = {}): Wire => ({
    version: [9, 9],
    report: { ...reportOf(peer, "forged"), ...change },
  });
  forger.onRequest("facts.pull", () =>
    Promise.resolve({
      records: [record("bad", { facts: {} }), record("stranger"), record("a"), null, record("good")],
    }),
  );
  const versions = { bad: [9, 9], good: [9, 9], stranger: [9, 9] };
  forger.send("a", "control", "facts.digest", { versions, buckets: [] });
  const { driver, log } = agents.get("a");
  await agents.clock.until(() => driver.view("good").report !== null, 1000);
  expect(driver.view("bad").report).toBeNull();
  expect(driver.view("stranger").report).toBeNull();
  expect(driver.view("a").report).toBeNull();
  // The malformed record is still missing, so it is pulled again until a pull yields nothing new.
  expect(log.matching("malformed host facts").length).toBeGreaterThan(0);
});

test("ignores an unknown system kind locally but relays the report unchanged", async () => {
  const agents = Agents.of("a", "b", "new");
  await agents.clock.advance(1000);
  for (const id of ["b", "new"]) agents.kill(id);
  const sender = agents.mesh.join("b");
  const offers = { shared: null, limits: "cgroup", used: 0, instances: [] };
  const web = { name: "web", kind: "process" };
  const instances = { ...offers, systems: [web, { name: "guest", kind: "of the next version" }] };
  const record: Wire = { version: [9, 9], report: { ...reportOf("new", "k"), instances } };
  sender.onRequest("facts.pull", () => Promise.resolve({ records: [record] }));
  sender.send("a", "control", "facts.digest", { versions: { new: [9, 9] }, buckets: [] });
  const { driver } = agents.get("a");
  await agents.clock.until(() => driver.view("new").report !== null, 1000);
  expect(driver.view("new").report?.instances?.systems).toEqual([web]);
  const pulled = sender.request("a", "bulk", "facts.pull", { peers: ["new"] }, { timeoutMs: 1000 });
  expect(await pulled).toEqual({ records: [record] });
});

test("drops an oversized report even if each field is valid", async () => {
  const agents = Agents.of("a", "b", "small", "large");
  await agents.clock.advance(1000);
  for (const id of ["b", "small", "large"]) agents.kill(id);
  const sender = agents.mesh.join("b");
  /** A report with two such lists just exceeds the size limit; with one it is well below. */
  const long = Array.from({ length: 256 }, () => "x".repeat(512));
  const records: Wire[] = [
    { version: [9, 9], report: { ...reportOf("large", "k", long), meshAddrs: long } },
    { version: [9, 9], report: { ...reportOf("small", "k", long) } },
  ];
  sender.onRequest("facts.pull", () => Promise.resolve({ records }));
  sender.send("a", "control", "facts.digest", { versions: { large: [9, 9], small: [9, 9] }, buckets: [] });
  const { driver, log } = agents.get("a");
  await agents.clock.until(() => driver.view("small").report !== null, 1000);
  expect(driver.view("large").report).toBeNull();
  expect(log.matching("malformed host facts").length).toBeGreaterThan(0);
});

test("drops malformed digests and pulls, and messages from non-members", async () => {
  const agents = Agents.of("a", "b");
  await agents.clock.advance(1000);
  const { transport } = agents.get("b");
  transport.send("a", "control", "facts.digest", { versions: { b: [1] }, buckets: [] });
  transport.send("a", "control", "facts.compare", { table: [1, 2, 3] });
  await agents.clock.advance(0);
  expect(agents.get("a").log.matching("malformed digest")).toHaveLength(1);
  expect(agents.get("a").log.matching("malformed comparison")).toHaveLength(1);
  await expect(
    transport.request("a", "bulk", "facts.pull", { peers: 7 }, { timeoutMs: 1000 }),
  ).rejects.toThrow("peers");
  const nonMember = agents.mesh.join("stranger");
  nonMember.send("a", "control", "facts.digest", { versions: { b: [1, 1] }, buckets: [] });
  const received: string[] = [];
  nonMember.onMessage("facts.digest", (from) => received.push(from));
  nonMember.send("a", "control", "facts.compare", { table: Array.from({ length: 64 }, () => 1) });
  await agents.clock.advance(100);
  expect(received).toEqual([]);
  expect(agents.get("a").driver.view("b").report).toBeNull();
});

test("logs an invalid local report and does not publish it", async () => {
  const agents = Agents.of("a", "b");
  const long = Array.from({ length: 256 }, () => "x".repeat(512));
  const { driver, log } = agents.get("a");
  driver.publish({ ...reportOf("a", "k", long), meshAddrs: long });
  driver.publish(reportOf("b", "k"));
  driver.publish(reportOf("a", "k".repeat(2000)));
  expect(driver.view("a").report === null).toBe(true);
  expect(log.matching("was not published").length).toBe(3);
});
