import { describe, expect, test } from "vitest";

import { FailedMemberController } from "#agent/controllers/failed-members.ts";
import { epochMs } from "#shared/lib/time.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { withHosts } from "#test/support/instances/instance-builders.ts";
import {
  RegistryCluster,
  followerOf,
  leaderOf,
  type Host,
} from "#test/unit/agent/cluster/registry/registry-cluster-fixture.ts";

const failedAt = (seenBy: Host, of: Host): number | null | undefined =>
  seenBy.replica.state.members.get(of.peer)?.failedAt;

const configure = (replicas: RegistryCluster, settings: { readonly failed_after_ms: number }) =>
  replicas.write(replicas.anyUp(), { type: "cluster.configure", ...settings });

describe("marking members as failed", () => {
  test("marks a member on all hosts after the grace period and clears it after a stable return", async () => {
    const replicas = await RegistryCluster.form(3);
    await configure(replicas, { failed_after_ms: 20_000 });
    const lost = followerOf(replicas);
    await replicas.kill(lost);
    await replicas.clock.advance(18_000);
    expect(failedAt(leaderOf(replicas), lost)).toBeNull();
    await replicas.clock.until(() => failedAt(leaderOf(replicas), lost) !== null, 5000);
    await replicas.settled();
    expect(new Set(replicas.up.map((host) => failedAt(host, lost))).size).toBe(1);
    expect(failedAt(leaderOf(replicas), lost)).toBeGreaterThan(epochMs(0));

    await replicas.restart(lost);
    await replicas.clock.advance(3000);
    expect(failedAt(leaderOf(replicas), lost)).not.toBeNull();
    await replicas.clock.until(() => failedAt(lost, lost) === null, 10_000);
  });

  test("an overloaded leader starts the grace period 30 s later", async () => {
    const replicas = await RegistryCluster.form(3);
    await configure(replicas, { failed_after_ms: 10_000 });
    const lost = followerOf(replicas);
    await replicas.kill(lost);
    const leader = leaderOf(replicas);
    leader.score = 5;
    await replicas.clock.advance(38_000);
    expect(failedAt(leader, lost)).toBeNull();
    await replicas.clock.until(() => failedAt(leader, lost) !== null, 6000);
  });

  test("a new leader restarts the grace period", async () => {
    const replicas = await RegistryCluster.form(5);
    await configure(replicas, { failed_after_ms: 20_000 });
    const lost = followerOf(replicas);
    await replicas.kill(lost);
    await replicas.clock.advance(15_000);
    const old = leaderOf(replicas);
    await replicas.kill(old);
    await replicas.clock.until(() => replicas.leader !== null && replicas.leader !== old);
    await replicas.clock.advance(15_000);
    expect(failedAt(leaderOf(replicas), lost)).toBeNull();
    await replicas.clock.until(() => failedAt(leaderOf(replicas), lost) !== null, 10_000);
  });

  test("a re-elected leader restarts the grace period", async () => {
    const replicas = await RegistryCluster.form(5);
    await configure(replicas, { failed_after_ms: 20_000 });
    const old = leaderOf(replicas);
    const lost = followerOf(replicas);
    await replicas.kill(lost);
    await replicas.clock.advance(15_000);
    await replicas.wait(old.replica.lead(null));
    await replicas.wait(old.replica.lead(old.peer));
    await replicas.clock.until(() => replicas.leader === old);
    await replicas.clock.advance(15_000);
    expect(failedAt(old, lost)).toBeNull();
    await replicas.clock.until(() => failedAt(old, lost) !== null, 10_000);
  });

  test("marks no member without quorum", async () => {
    const replicas = await RegistryCluster.form(3);
    await configure(replicas, { failed_after_ms: 1000 });
    const [one, ...others] = replicas.hosts as [Host, ...Host[]];
    for (const other of others) await replicas.kill(other);
    await replicas.clock.advance(30_000);
    for (const other of others) expect(failedAt(one, other)).toBeNull();
  });
});

test.each([
  ["an outage", false, 5],
  ["a recovery, whose lost hosts seem alive for a while,", true, 60],
])(
  "a mark from %s is cleared after the member has been alive for long enough",
  (_what, isRecovered, afterS) => {
    const registry = withHosts(2);
    registry.must({ type: "member.set_failed", peer: "peer-2", failed: true });
    const { state } = registry;
    if (isRecovered && state.cluster !== null) state.cluster = { ...state.cluster, recoveredAt: state.at };
    const controller = new FailedMemberController({
      registry: {
        status: () => ({ quorum: true }),
        submit: async (command: never) => registry.apply(command),
      },
      membership: { self: () => ({}) },
      log: new RecordingLog(),
    } as never);
    const isFailedAfter = (seconds: number): boolean => {
      controller.run({ state, nowMs: seconds * 1000, alive: new Set(state.members.keys()) });
      return state.members.get("peer-2")?.failedAt !== null;
    };
    expect(Array.from({ length: 90 }, (_, seconds) => isFailedAfter(seconds)).indexOf(false)).toBe(afterS);
  },
);
