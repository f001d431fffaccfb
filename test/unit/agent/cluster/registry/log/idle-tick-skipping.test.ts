import { setImmediate as turn } from "node:timers/promises";

import { describe, expect, test } from "vitest";

import type { IntervalTimer, Clock } from "#agent/ports/clock.ts";
import { ConsensusLoop } from "#agent/cluster/registry/log/consensus-loop.ts";
import { decodeMessage } from "#agent/cluster/registry/protocol/raft-message-codec.ts";
import type { Message } from "#shared/cluster/consensus/raft-messages.ts";
import { epochMs } from "#shared/lib/time.ts";
import { MemoryDisk, openMemoryStores } from "#test/support/fakes/memory-store.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

import {
  TickCountingCore,
  RegistryCluster,
} from "#test/unit/agent/cluster/registry/registry-cluster-fixture.ts";

const TICK_MS = 100;
const ELECTION_TICKS = 12;

/** One of three voters, with no live peers and a manually advanced clock. */
class TestVoter {
  nowMs = 0;
  ticks = 0;
  /** Time for which the consensus loop has scheduled its next timer callback. */
  dueMs = TICK_MS;
  readonly sent: Message[] = [];
  readonly loop: ConsensusLoop;
  #beat: (lateMs: number) => void = () => undefined;

  /** @param awakeEveryMs Interval of the process's other wake-ups, with which a timer with slack aligns. */
  constructor({ heartbeatTicks = 4, awakeEveryMs = Infinity } = {}) {
    const beat: IntervalTimer = {
      pause: (ms, slackMs = 0) => {
        const latestMs = Math.ceil((this.nowMs + ms) / TICK_MS) * TICK_MS;
        const sharedMs = Math.floor(latestMs / awakeEveryMs) * awakeEveryMs;
        const isShared = sharedMs > this.nowMs && latestMs - sharedMs <= slackMs;
        this.dueMs = isShared ? sharedMs : latestMs;
      },
      resume: () => (this.dueMs = Math.min(this.dueMs, (Math.floor(this.nowMs / TICK_MS) + 1) * TICK_MS)),
      [Symbol.dispose]: () => undefined,
    };
    const clock: Clock = {
      now: () => epochMs(this.nowMs),
      monotonicMs: () => this.nowMs,
      sleep: () => new Promise(() => undefined),
      every: (_ms, callback) => {
        this.#beat = callback;
        return beat;
      },
    };
    const core = new TickCountingCore(
      { id: "a", electionTicks: ELECTION_TICKS, heartbeatTicks, random: () => 0 },
      {
        hardState: { term: 1, vote: null, commit: 1 },
        snapshot: { index: 1, term: 1, config: { voters: ["a", "b", "c"], outgoing: [], learners: [] } },
        entries: [],
        applied: 1,
      },
      () => (this.ticks += 1),
    );
    this.loop = new ConsensusLoop(
      {
        core,
        machine: { apply: () => undefined, halt: () => undefined, halted: null },
        store: openMemoryStores(new MemoryDisk()).log,
        transport: {
          send: (to, _kind, _topic, body) => {
            const message = decodeMessage("a", to, body);
            if (message !== null) this.sent.push(message);
            return true;
          },
        },
        clock,
        log: new RecordingLog(),
        install: () => Promise.resolve(),
        onReads: () => undefined,
        onTurn: () => undefined,
      },
      { hardState: { term: 1, vote: null, commit: 1 } },
    );
    this.loop.start(TICK_MS);
  }

  /** Fires the next timer callback, `lateMs` after its due time. */
  async beat(lateMs = 0): Promise<void> {
    this.nowMs = this.dueMs + lateMs;
    this.dueMs = (Math.floor(this.nowMs / TICK_MS) + 1) * TICK_MS;
    this.#beat(lateMs);
    for (let i = 0; i < 5; i += 1) await turn();
  }

  heartbeat(): Promise<void> {
    return this.receive({ type: "heartbeat", from: "b", to: "a", term: 1, commit: 1, round: 1 });
  }

  async receive(message: Message): Promise<void> {
    this.loop.step(message);
    for (let i = 0; i < 5; i += 1) await turn();
  }

  /** Wins an election triggered by the previous leader's `timeout_now`. */
  async becomeLeader(): Promise<void> {
    await this.receive({ type: "timeout_now", from: "b", to: "a", term: 1 });
    await this.receive({ type: "vote_answer", from: "b", to: "a", term: 2, granted: true });
    const response = { from: "b", to: "a", term: 2, ok: true, index: 2, hintTerm: 0 };
    await this.receive({ type: "append_answer", ...response });
    expect(this.loop.status.role).toBe("leader");
  }

  get isCampaigning(): boolean {
    return this.sent.some(({ type }) => type === "pre_vote");
  }
}

describe("skipping idle ticks", () => {
  test("an isolated follower campaigns after the normal timeout with at most three wake-ups", async () => {
    const follower = new TestVoter();
    let beats = 0;
    for (; !follower.isCampaigning; beats += 1) await follower.beat();
    expect(follower.nowMs).toBe(ELECTION_TICKS * TICK_MS);
    expect(follower.ticks).toBe(ELECTION_TICKS);
    expect(beats).toBeLessThanOrEqual(3);
  });

  test("a heartbeat during sleep restarts the election timeout", async () => {
    const follower = new TestVoter();
    await follower.beat();
    follower.nowMs = 770;
    await follower.heartbeat();
    expect(follower.ticks).toBe(7);
    while (!follower.isCampaigning) await follower.beat();
    expect(follower.nowMs).toBe(700 + ELECTION_TICKS * TICK_MS);
  });

  test("a node elected while sleeping sends heartbeats every four ticks", async () => {
    const follower = new TestVoter();
    await follower.beat();
    expect(follower.dueMs - follower.nowMs).toBeGreaterThan(4 * TICK_MS);
    follower.nowMs += 50;
    await follower.becomeLeader();
    const heartbeats = (): number => follower.sent.filter(({ type }) => type === "heartbeat").length;
    const before = heartbeats();
    const endMs = follower.nowMs + 8 * TICK_MS;
    while (follower.dueMs <= endMs) await follower.beat();
    expect(heartbeats() - before).toBe(2 * 2);
  });

  test("a node elected mid-second aligns its heartbeats to whole seconds", async () => {
    const follower = new TestVoter({ heartbeatTicks: 10, awakeEveryMs: 1000 });
    await follower.beat();
    follower.nowMs = 350;
    await follower.becomeLeader();
    const at: number[] = [];
    while (at.length < 4) {
      const before = follower.sent.length;
      await follower.beat();
      await follower.receive({ type: "heartbeat_answer", from: "b", to: "a", term: 2, round: 0 });
      if (follower.sent.slice(before).some(({ type }) => type === "heartbeat")) at.push(follower.nowMs);
    }
    expect(at).toEqual([1000, 2000, 3000, 4000]);
  });

  test("a stalled follower processes queued messages before campaigning", async () => {
    const follower = new TestVoter();
    await follower.beat();
    await follower.beat(5000);
    expect(follower.isCampaigning).toBe(false);
    await follower.heartbeat();
    const endMs = follower.nowMs + 1000;
    while (follower.dueMs < endMs) await follower.beat();
    expect(follower.isCampaigning).toBe(false);
    while (!follower.isCampaigning) await follower.beat();
  });
});

test("an idle cluster's tick count matches elapsed time with few wake-ups", async () => {
  const replicas = await RegistryCluster.form(3);
  await replicas.clock.advance(5000);
  const before = replicas.hosts.map(({ ticks }) => ticks);
  const fired = replicas.clock.fired;
  await replicas.clock.advance(60_000);
  for (const [i, { ticks }] of replicas.hosts.entries()) {
    expect(Math.abs(ticks - (before[i] ?? 0) - 600)).toBeLessThanOrEqual(ELECTION_TICKS);
  }
  // Without tick skipping, each host would wake up twenty times per second.
  expect((replicas.clock.fired - fired) / replicas.hosts.length / 60).toBeLessThan(8);
});
