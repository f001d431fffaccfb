import { beforeEach, describe, expect, test } from "vitest";

import type { Registry, Submitted } from "#agent/ports/registry.ts";
import { INDEX_WAITERS_MAX } from "#shared/lib/limits.ts";

export interface RegistryHarness {
  /** The registry of a cluster that has members and a quorum, but no zones. */
  readonly registry: Registry;
  /** Advances the clock until the promise settles. */
  wait<T>(promise: Promise<T>): Promise<T>;
  /** Cuts off the other members. Resolves once this agent has noticed and, if leader, stepped down. */
  loseQuorum(): Promise<void>;
  /** Replaces this agent's state with a snapshot of zones written by others. Log entries may follow it. */
  installSnapshot(): Promise<void>;
}

const SOON = { timeoutMs: 5000 } as const;
const BY = { by: "admin" } as const;

/** Contract tests for implementations of `Registry` (agent/ports/registry.ts), in any Raft role. */
export function registrySuite(name: string, make: () => Promise<RegistryHarness>): void {
  describe(name, () => {
    let harness: RegistryHarness;
    let registry: Registry;

    beforeEach(async () => {
      harness = await make();
      ({ registry } = harness);
    });

    const zone = (zoneName: string, options: { key?: string; by?: string } = {}): Promise<Submitted> =>
      harness.wait(registry.submit({ type: "zone.create", name: zoneName }, { ...BY, ...options }));
    const zones = (): string[] => [...registry.state.zones.values()].map((each) => each.name);

    describe("submit", () => {
      test("applies the command locally before resolving", async () => {
        const before = registry.state.index;
        const { index, result } = await zone("a");
        expect(result).toEqual({ ok: true, value: expect.objectContaining({ id: 1 }) });
        expect(index).toBeGreaterThan(before);
        expect(registry.state.index).toBeGreaterThanOrEqual(index);
        expect(registry.status().applied).toBe(registry.state.index);
        expect(zones()).toEqual(["a"]);
      });

      test("returns a rejection as a result and changes nothing", async () => {
        await zone("a");
        const { result } = await zone("a");
        expect(result).toMatchObject({ ok: false, refusal: { kind: "zone_exists" } });
        expect(zones()).toEqual(["a"]);
      });

      test("applies concurrent commands in submission order", async () => {
        const names = Array.from({ length: 20 }, (_, n) => `z${n}`);
        const responses = await Promise.all(names.map((each) => zone(each)));
        expect(zones()).toEqual(names);
        const indexes = responses.map(({ index }) => index);
        expect(indexes).toEqual(indexes.toSorted((a, b) => a - b));
      });

      test("a repeated idempotency key returns the first result and applies once", async () => {
        const first = await zone("a", { key: "k" });
        await zone("b");
        expect(await zone("a", { key: "k" })).toEqual(first);
        expect(zones()).toEqual(["a", "b"]);
      });

      test("a repeated idempotency key also replays a rejection", async () => {
        await zone("a");
        const first = await zone("a", { key: "k" });
        expect(first.result.ok).toBe(false);
        expect(await zone("a", { key: "k" })).toEqual(first);
      });

      test("rejects a key reused for another command, unless the caller differs", async () => {
        await zone("a", { key: "k" });
        await expect(zone("b", { key: "k" })).rejects.toMatchObject({
          name: "AppError",
          kind: "idempotency_key_reused",
          facts: { key: "k" },
        });
        expect((await zone("b", { key: "k", by: "somebody else" })).result.ok).toBe(true);
      });

      test("applies a command only if the expected version matches", async () => {
        const submit = (name: string, version: number): Promise<Submitted> => {
          const expect = { topic: "zones", id: "1", version } as const;
          return harness.wait(registry.submit({ type: "zone.rename", id: 1, name }, { ...BY, expect }));
        };
        const { index } = await zone("a");
        const late = { ok: false, refusal: { kind: "precondition_failed", facts: { what: "zones 1" } } };
        expect((await submit("b", 0)).result).toEqual(late);
        const renamed = await submit("b", index);
        expect(renamed.result.ok).toBe(true);
        expect((await submit("c", index)).result).toEqual(late);
        expect(zones()).toEqual(["b"]);
        expect(registry.state.versions.get("zones/1")).toBe(renamed.index);
      });

      test("rejects with the reason of an already aborted signal and writes nothing", async () => {
        const reason = new Error("the caller hung up");
        const given = registry.submit(
          { type: "zone.create", name: "a" },
          { ...BY, signal: AbortSignal.abort(reason) },
        );
        await expect(given).rejects.toBe(reason);
        await zone("b");
        expect(zones()).toEqual(["b"]);
      });
    });

    describe("without a quorum", () => {
      beforeEach(async () => {
        await zone("before");
        await harness.loseQuorum();
      });

      test("writes and read barriers fail naming the missing members, and data stays readable", async () => {
        const { leader, missing } = registry.status();
        expect(missing.length).toBeGreaterThan(0);
        const lost = { name: "AppError", kind: "quorum_lost", facts: { leader, missing } };
        const writing = registry.submit({ type: "zone.create", name: "a" }, { ...BY, timeoutMs: 300 });
        await expect(harness.wait(writing)).rejects.toMatchObject(lost);
        await expect(harness.wait(registry.readBarrier({ timeoutMs: 300 }))).rejects.toMatchObject(lost);
        expect(zones()).toEqual(["before"]);
      });

      test("the status reports no quorum and no leader", () => {
        expect(registry.status()).toMatchObject({ quorum: false, leader: null, halted: null });
        expect(registry.status().role).not.toBe("leader");
        expect(registry.status().ageMs).not.toBe(0);
      });
    });

    test("with a quorum, the status names a voter as leader and no missing members", () => {
      const { leader, config, quorum, missing, halted, commit, applied, ageMs } = registry.status();
      expect(config.voters).toContain(leader);
      expect({ quorum, missing, halted }).toEqual({ quorum: true, missing: [], halted: null });
      expect(commit).toBeGreaterThanOrEqual(applied);
      expect(ageMs).not.toBeNull();
    });

    describe("waiting for an index", () => {
      test("a read barrier returns a locally applied index that covers earlier writes", async () => {
        const { index } = await zone("a");
        const barrier = await harness.wait(registry.readBarrier(SOON));
        expect(barrier).toBeGreaterThanOrEqual(index);
        expect(registry.state.index).toBeGreaterThanOrEqual(barrier);
      });

      test("resolves immediately if the index is already applied", async () => {
        const { index } = registry.state;
        expect(await registry.waitForIndex(index, { timeoutMs: 0 })).toBe(index);
        expect(await registry.waitForIndex(0, { timeoutMs: 0 })).toBe(index);
      });

      test("resolves once the index is applied", async () => {
        const target = registry.state.index + 2;
        let got: number | null = null;
        const waiting = registry.waitForIndex(target, SOON).then((index) => (got = index));
        await zone("a");
        expect(got).toBeNull();
        await zone("b");
        expect(await harness.wait(waiting)).toBe(target);
      });

      test("times out with the current and the requested index", async () => {
        const { index } = registry.state;
        const waiting = registry.waitForIndex(index + 10, { timeoutMs: 300 });
        await expect(harness.wait(waiting)).rejects.toMatchObject({
          name: "AppError",
          kind: "index_not_reached",
          facts: { index, wanted: index + 10 },
        });
      });

      test("limits the number of waiters and frees the slots of aborted ones", async () => {
        const stop = new AbortController();
        const reason = new Error("the caller hung up");
        const options = { timeoutMs: 60_000, signal: stop.signal };
        const target = registry.state.index + 1000;
        const all = Array.from({ length: INDEX_WAITERS_MAX }, () => registry.waitForIndex(target, options));
        const settled = Promise.allSettled(all);
        const more = (): Promise<number> => registry.waitForIndex(target, { timeoutMs: 10 });
        await expect(harness.wait(more())).rejects.toMatchObject({ kind: "overloaded" });
        stop.abort(reason);
        for (const each of await settled) expect(each).toEqual({ status: "rejected", reason });
        await expect(harness.wait(more())).rejects.toMatchObject({ kind: "index_not_reached" });
      });

      test("an already aborted signal rejects read barriers and index waits", async () => {
        const reason = new Error("the caller hung up");
        const options = { ...SOON, signal: AbortSignal.abort(reason) };
        await expect(registry.readBarrier(options)).rejects.toBe(reason);
        await expect(registry.waitForIndex(registry.state.index + 1, options)).rejects.toBe(reason);
      });
    });

    describe("listeners", () => {
      test("receive each change once, after it is applied and before the write resolves", async () => {
        const notified: string[] = [];
        using _watch = registry.onChange((changes) => {
          for (const { topic, op, id, index } of changes) {
            expect(index).toBe(registry.state.index);
            notified.push(`${topic} ${op} ${id} at ${index}, zones: ${zones().join(" ")}`);
          }
        });
        const writing = registry.submit({ type: "zone.create", name: "a" }, BY);
        void writing.then(() => notified.push("answered"));
        const { index } = await harness.wait(writing);
        expect(notified).toEqual([`zones set 1 at ${index}, zones: a`, "answered"]);
      });

      test("are not called for commands that change nothing", async () => {
        await zone("a", { key: "k" });
        let notified = 0;
        using _watch = registry.onChange(() => (notified += 1));
        await zone("a");
        await zone("a", { key: "k" });
        expect(notified).toBe(0);
      });

      test("one that throws affects no writer or other listener, and a disposed one is skipped", async () => {
        const notified: string[] = [];
        using _bad = registry.onChange(() => {
          throw new Error("a defect in a listener");
        });
        const gone = registry.onChange(() => notified.push("gone"));
        using _good = registry.onChange(() => notified.push("good"));
        gone[Symbol.dispose]();
        expect((await zone("a")).result.ok).toBe(true);
        expect(notified).toEqual(["good"]);
      });

      test("receive a snapshot as one reset, and only later entries as changes", async () => {
        const resets: number[] = [];
        const changes: number[] = [];
        let otherNotified = false;
        const before = registry.state.index;
        using _reset = registry.onReset((index) => {
          expect(registry.state.index).toBe(index);
          expect(zones().length).toBeGreaterThan(0);
          resets.push(index);
        });
        using _changes = registry.onChange((all) => changes.push(...all.map(({ index }) => index)));
        registry.onReset(() => (otherNotified = true))[Symbol.dispose]();
        const waiting = registry.waitForIndex(before + 1, { timeoutMs: 60_000 });
        await harness.installSnapshot();
        expect(resets).toHaveLength(1);
        const [reset = 0] = resets;
        expect(reset).toBeGreaterThan(before);
        expect(changes.filter((index) => index <= reset)).toEqual([]);
        expect(await harness.wait(waiting)).toBeGreaterThan(before);
        expect(otherNotified).toBe(false);
      });

      test("topic watchers receive only their topics and resets", async () => {
        const notified: (string | null)[] = [];
        const otherNotified: unknown[] = [];
        using _watch = registry.watch(["zones"], (changes) =>
          notified.push(...(changes?.map(({ topic }) => topic) ?? [null])),
        );
        using _other = registry.watch(["jobs"], (changes) => otherNotified.push(changes));
        registry.watch(["zones"], (changes) => otherNotified.push(changes))[Symbol.dispose]();
        await zone("a");
        await harness.installSnapshot();
        expect(notified.slice(0, 2)).toEqual(["zones", null]);
        expect(otherNotified).toEqual([null]);
      });

      test("receive no reset for ordinary entries", async () => {
        let resets = 0;
        using _reset = registry.onReset(() => (resets += 1));
        await zone("a");
        expect(resets).toBe(0);
      });
    });

    test("a leadership transfer returns whether or not there is a candidate", async () => {
      await harness.wait(registry.transferLeadership(2000));
      expect((await zone("after")).result.ok).toBe(true);
    });
  });
}
