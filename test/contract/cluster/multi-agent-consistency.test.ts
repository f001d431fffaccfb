import { afterEach, describe, expect, test } from "vitest";

import { Prng } from "#shared/lib/prng.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { RegistryCluster, type Host } from "#test/unit/agent/cluster/registry/registry-cluster-fixture.ts";

import { EventStreamClient } from "./event-stream-client.ts";
import { AgentServer } from "./agent-server.ts";
import { nodesByUuid } from "#shared/registry/queries/staged-configuration.ts";

// Multi-agent tests with real API servers and registry nodes; network, disks and time are simulated.

/** Limits low enough that a few dozen writes trigger a snapshot and log compaction. */
const FREQUENT_SNAPSHOTS = { snapshotEntries: 20, logTailEntries: 5 };

/**
 * Generous limit in virtual time: consecutive crashes can cost the leader and the quorum, and only eventual recovery
 * matters here.
 */
const SETTLE_MS = 300_000;

const closing: (() => Promise<void>)[] = [];
afterEach(async () => {
  for (const close of closing.splice(0).toReversed()) await close();
});

function serve(replicas: RegistryCluster, host: Host): AgentServer {
  const served = new AgentServer(replicas, host);
  closing.push(() => served.close());
  return served;
}

describe("If-Match", () => {
  test("exactly one of two concurrent writes with the same ETag succeeds", async () => {
    const replicas = await RegistryCluster.form(4);
    const agents = replicas.hosts.map((host) => serve(replicas, host));
    await replicas.createZone(replicas.host(1), "z");
    for (let round = 0; round < 24; round += 1) {
      await replicas.settled();
      const [one, other] = [agents[round % 4], agents[(round + 1 + (round % 3)) % 4]];
      if (one === undefined || other === undefined) throw new Error("no agent");
      const { headers } = await one.call("GET", "/api/v1/zone/1");
      const rival = await other.call("GET", "/api/v1/zone/1");
      expect(rival.headers.etag).toBe(headers.etag);
      const put = (at: AgentServer, name: string) =>
        at.call("PUT", "/api/v1/zone/1", { "if-match": headers.etag }, { name });
      const responses = await Promise.all([put(one, `a${round}`), put(other, `b${round}`)]);
      expect(responses.map(({ statusCode }) => statusCode).toSorted((a, b) => a - b)).toEqual([200, 412]);
      const winner = responses[0]?.statusCode === 200 ? `a${round}` : `b${round}`;
      expect(replicas.leader?.replica.state.zones.get(1)?.name).toBe(winner);
    }
  });
});

describe("a write without a leader", () => {
  test("waits for an election if a quorum is reachable, and otherwise fails immediately", async () => {
    const replicas = await RegistryCluster.form(3);
    const agents = new Map(replicas.hosts.map((host) => [host, serve(replicas, host)]));
    const orphaned = async (): Promise<AgentServer> => {
      const { leader } = replicas;
      if (leader === null) throw new Error("nobody leads");
      await replicas.kill(leader);
      const [host] = replicas.up;
      const agent = host && agents.get(host);
      if (agent === undefined) throw new Error("nobody is left");
      await replicas.clock.until(() => agent.host.replica.status().leader === null, 10_000);
      return agent;
    };
    const write = (agent: AgentServer) => agent.call("POST", "/api/v1/zone", {}, { name: "z" });

    const waited = await write(await orphaned());
    expect([waited.statusCode, waited.json().data]).toEqual([200, { id: 1, name: "z" }]);
    // An agent that has just started has not yet detected which members are unreachable.
    await replicas.clock.advance(3000);
    const alone = await orphaned();
    const askedMs = replicas.clock.monotonicMs();
    expect((await write(alone)).statusCode).toBe(503);
    expect(replicas.clock.monotonicMs() - askedMs).toBeLessThan(100);
  });
});

describe("a blocking read", () => {
  test("wakes on snapshot installation and returns an index that skips no change", async () => {
    const replicas = await RegistryCluster.form(4, FREQUENT_SNAPSHOTS);
    const learner = replicas.host(4);
    const agent = serve(replicas, learner);
    await replicas.createZone(replicas.host(1), "z");
    await replicas.settled();
    const { index } = learner.replica.state;
    const others = replicas.hosts.slice(0, 3).map(({ peer }) => peer);
    replicas.mesh.cut([learner.peer], others);
    const waiting = agent.call("GET", `/api/v1/zone?index=${index}&wait=5m`);
    for (let n = 0; n < 60; n += 1) await replicas.createZone(replicas.host(1), `n${n}`);
    replicas.mesh.heal();
    const response = await waiting;
    expect(learner.log.matching("installed a snapshot").length).toBeGreaterThan(0);
    const shown = Number(response.headers["x-muster-index"]);
    expect(shown).toBeGreaterThan(index);
    await replicas.settled();
    const rest = await agent.call("GET", `/api/v1/zone?index=${shown}&wait=1s`);
    expect(rest.json().data).toHaveLength(61);
  });
});

describe("an event stream client", () => {
  /** Returns a random command that creates, updates or deletes a record. */
  function randomCommand(random: Prng, zones: number): Command {
    const id = 1 + random.below(zones + 1);
    const uuid = `uuid-${1 + random.below(4)}`;
    const kinds: readonly Command[] = [
      { type: "zone.create", name: `n${random.below(1000)}` },
      { type: "zone.rename", id, name: `m${random.below(1000)}` },
      { type: "zone.delete", id },
      { type: "zones.set_weights", weights: { [id]: { [id + 1]: random.below(9) } } },
      { type: "node.register", uuid, zone_id: id, uri: "u", cfg: {} },
      { type: "node.update", uuid, uri: `u${random.below(1000)}` },
      { type: "node.unregister", uuid },
    ];
    return kinds[random.below(kinds.length)] ?? { type: "zone.create", name: "z" };
  }

  test.each([1, 2, 3, 4, 5, 6])(
    "stays in sync through agent crashes, lagging agents and snapshots (seed %i)",
    async (seed) => {
      const random = new Prng(seed);
      const replicas = await RegistryCluster.form(5, FREQUENT_SNAPSHOTS);
      const changed = new Set<number>();
      const trackChanges = ({ replica }: Host): Disposable =>
        replica.onChange(([first]) => {
          if (first !== undefined) changed.add(first.index);
        });
      const agents = new Map<Host, AgentServer>();
      const open = async (host: Host): Promise<void> => {
        const served = serve(replicas, host);
        await served.listen();
        agents.set(host, served);
        trackChanges(host);
      };
      for (const host of replicas.hosts) await open(host);
      const agentOf = (host: Host): AgentServer => {
        const served = agents.get(host);
        if (served === undefined) throw new Error(`${host.peer} is not served`);
        return served;
      };

      let at = replicas.host(1 + random.below(5));
      const follower = new EventStreamClient(agentOf(at));
      const stop = new AbortController();
      const running = follower.run(stop.signal);
      const writes = async (count: number): Promise<void> => {
        for (let n = 0; n < count; n += 1) {
          const writer = replicas.anyUp(at);
          await replicas.write(writer, randomCommand(random, writer.replica.state.zones.size));
        }
      };
      const move = (to: Host): void => {
        at = to;
        follower.moveTo(agentOf(to));
      };
      const others = (host: Host): string[] =>
        replicas.hosts.filter((other) => other !== host).map(({ peer }) => peer);

      for (let round = 0; round < 6; round += 1) {
        await writes(random.below(10));
        const victim = replicas.host(1 + random.below(5));
        switch (random.below(4)) {
          case 0: {
            // The client's agent crashes and later restarts; the client resumes on another agent.
            const dead = at;
            move(replicas.anyUp(dead));
            await agentOf(dead).close();
            await replicas.kill(dead);
            await writes(random.below(40));
            await replicas.restart(dead);
            await open(dead);
            break;
          }
          case 1: {
            // The client moves to a lagging agent, which then catches up or installs a snapshot.
            replicas.mesh.cut([victim.peer], others(victim));
            await replicas.clock.advance(5000);
            if (victim !== at) await writes(1 + random.below(60));
            move(victim);
            await replicas.clock.advance(500);
            replicas.mesh.heal();
            break;
          }
          case 2: {
            // The client pauses, then resumes on an agent that has restarted and lost its event history.
            follower.pause();
            await agentOf(victim).close();
            await replicas.kill(victim);
            await writes(1 + random.below(30));
            await replicas.restart(victim);
            await open(victim);
            await writes(random.below(10));
            await replicas.settled(SETTLE_MS);
            move(victim);
            break;
          }
          default:
            // The client's agent is partitioned for so long that it needs a snapshot.
            move(victim);
            await replicas.clock.advance(100);
            replicas.mesh.cut([victim.peer], others(victim));
            await replicas.clock.advance(5000);
            await writes(60);
            replicas.mesh.heal();
        }
        await replicas.settled(SETTLE_MS);
      }
      const last = Math.max(...changed);
      await replicas.clock.until(() => follower.index >= last, 120_000);
      stop.abort();
      await replicas.wait(running);

      const { zones, nodes, weights } = at.replica.state;
      expect(Object.fromEntries(follower.zones)).toEqual(
        Object.fromEntries([...zones].map(([id, zone]) => [String(id), zone])),
      );
      expect([...follower.nodes.keys()].toSorted()).toEqual(
        nodesByUuid(at.replica.state).map(({ uuid }) => uuid),
      );
      for (const [uuid, node] of nodes) expect(follower.nodes.get(uuid)).toMatchObject({ uri: node.uri });
      expect(follower.weights).toEqual(weights);
      expectNoGap(follower, changed);
    },
  );

  /** Asserts that between two resets every change was delivered exactly once and in order. */
  function expectNoGap({ received }: EventStreamClient, changed: ReadonlySet<number>): void {
    let position = 0;
    for (const { event, index } of received) {
      if (event === "reset") position = index;
      if (event === "start") expect(index).toBe(position);
      if (event !== "changes") continue;
      expect(index).toBeGreaterThan(position);
      for (let missed = position + 1; missed < index; missed += 1)
        expect([missed, changed.has(missed)]).toEqual([missed, false]);
      position = index;
    }
    expect(received.filter(({ event }) => event === "reset").length).toBeGreaterThan(0);
    expect(received.filter(({ event }) => event === "changes").length).toBeGreaterThan(0);
  }
});
