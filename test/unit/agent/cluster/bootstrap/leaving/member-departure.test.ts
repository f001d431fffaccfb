import { beforeEach, describe, expect, test } from "vitest";

import { Departure } from "#agent/cluster/bootstrap/leaving/member-departure.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";
import { epochMs } from "#shared/lib/time.ts";
import { FakeBootstrap } from "#test/support/fakes/fake-bootstrap.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { makeInstanceSpec } from "#test/support/instances/instance-builders.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { makeCluster, makeMember } from "#test/support/registry-log.ts";
import { FakeBackups, noSplit } from "#test/unit/agent/cluster/bootstrap/fake-host.ts";

const SELF = "12D3KooWLocal"; // Peer id of the `LocalRegistry` leader.
const OTHER = "peer-2";
const BY = { by: "admin" };
const IDENTITY = { clusterId: "cluster-1", incarnation: 1, uid: 1, contacts: [] };

let registry: LocalRegistry;
let bootstrap: FakeBootstrap;
let clock: FakeClock;
let steps: string[];
let reason: string | null;
let alive: Set<string>;
let refuseVote: AppError | null;
let departure: Departure;
let backups: FakeBackups;

beforeEach(async () => {
  registry = new LocalRegistry();
  clock = new FakeClock();
  bootstrap = new FakeBootstrap({ at: epochMs(0) });
  [steps, reason, alive, refuseVote] = [[], null, new Set([SELF, OTHER]), null];
  await registry.submit(makeCluster(makeMember(1, { peer: SELF })), BY);
  await registry.submit({ type: "member.add", member: makeMember(2, { peer: OTHER }) }, BY);
  const at = { startedAt: epochMs(0), endedAt: epochMs(0) };
  bootstrap.state = { name: "completed", action: "join_cluster", attempt: 1, ...at };
  registry.onChange((changes) => {
    for (const { op, id } of changes) if (op === "delete") steps.push(`removed ${id}`);
  });
  backups = new FakeBackups();
  departure = new Departure({
    self: SELF,
    transport: {
      connected: () => [],
      refusing: () => [],
      openJoin: ({ peer }) => Promise.reject(new AppError("peer_unreachable", { peer })),
      onPeer: () => ({ [Symbol.dispose]: () => undefined }),
      onRequest: () => undefined,
      request: (peer) => Promise.reject(new AppError("peer_unreachable", { peer })),
    },
    registry,
    participation: {
      identity: IDENTITY,
      copy: () => Promise.resolve({ identity: IDENTITY, state: registry.state }),
      stop: async () => void steps.push("stops"),
      resume: async () => void steps.push("resumes"),
    },
    split: noSplit(),
    backups,
    voting: {
      lead: async (to) => {
        steps.push(`lead ${to}`);
        return OTHER;
      },
      revokeVote: async (peer) => {
        if (refuseVote !== null) throw refuseVote;
        steps.push(`vote out ${peer}`);
      },
    },
    identity: { cluster: () => Promise.resolve(null) },
    membership: {
      isAlive: (peer) => alive.has(peer),
      leave: () => void steps.push("goodbye"),
      stay: () => void steps.push("stays"),
    },
    bootstrap: Object.assign(bootstrap, {
      removed: async (why: string) => {
        reason = why;
        bootstrap.state = { name: "idle", reason: why, retired: SELF };
      },
    }),
    clock,
    log: new RecordingLog(),
  });
  departure.start();
});

async function wait<T>(promise: Promise<T>): Promise<T> {
  let open = true;
  const seen = promise.finally(() => {
    open = false;
  });
  seen.catch(() => undefined);
  await clock.until(() => !open);
  return seen;
}

function setVoters(...voters: string[]): void {
  const status = registry.status.bind(registry);
  registry.status = () => ({ ...status(), config: { voters, outgoing: [], learners: [] } });
}

const rejectionReason = async (promise: Promise<unknown>): Promise<string> => {
  const error: unknown = await wait(promise).catch((caught: unknown) => caught);
  if (!isKind(error, "change_refused")) throw new Error(`no change_refused: ${String(error)}`);
  return error.facts.reason;
};

describe("leaving", () => {
  test("gives up leadership and its vote and announces the leave before removal", async () => {
    setVoters(SELF, OTHER, "peer-3");
    await wait(departure.leave(BY));
    expect(steps).toEqual(["lead null", `vote out ${SELF}`, "goodbye", `removed ${SELF}`]);
    expect(reason).toContain("left its cluster");
    expect(bootstrap.state.name).toBe("idle");
  });

  test("skips the leadership transfer on the only voter", async () => {
    await wait(departure.leave(BY));
    expect(steps[0]).toBe(`vote out ${SELF}`);
  });

  test("is rejected without side effects if it would lose quorum", async () => {
    refuseVote = new AppError("change_refused", { what: "x", reason: "too few answer" });
    expect(await rejectionReason(departure.leave(BY))).toBe("too few answer");
    expect(steps).toEqual([]);
    refuseVote = null;
    await wait(departure.leave(BY));
    expect(reason).toContain("left");
  });

  test("retracts the leave announcement if removal fails", async () => {
    registry.submit = () => Promise.reject(new AppError("not_in_cluster", {}));
    await expect(wait(departure.leave(BY))).rejects.toThrow(AppError);
    expect(steps.slice(-2)).toEqual(["goodbye", "stays"]);
    expect(bootstrap.state.name).toBe("completed");
  });

  test("requires force if the host has the only copy of instance disks", async () => {
    for (const peer of [SELF, OTHER]) await registry.submit({ type: "member.update", peer }, BY);
    for (const [n, host] of [SELF, OTHER].entries()) {
      const spec = makeInstanceSpec(n, { disk_template: "file" });
      await registry.submit({ type: "member.activate", peer: host }, BY);
      const { result } = await registry.submit({ type: "instance.create", ...spec, nics: [], host }, BY);
      expect(result.ok).toBe(true);
    }
    alive.delete(OTHER);
    expect(await rejectionReason(departure.leave(BY))).toContain(
      "unreplicated disks of the instances web0.example.com; move",
    );
    expect(await rejectionReason(departure.remove(OTHER, { ...BY, force: false }))).toContain(
      "web1.example.com",
    );
    expect(steps).toEqual([]);
    await wait(departure.leave({ ...BY, force: true }));
    expect(reason).toContain("left its cluster");
  });

  test("requires force until a volume's replica is in sync", async () => {
    const seen = { id: "v", host: SELF };
    const volume = { ...seen, name: "uploads", size: 64, grows: false, replicas: 2 } as const;
    await registry.submit({ type: "volume.create", ...volume }, BY);
    await registry.submit({ type: "volume.made", ...seen }, BY);
    await registry.submit({ type: "volume.mirror", ...seen, epoch: 0, to: OTHER }, BY);
    expect(await rejectionReason(departure.leave(BY))).toContain("only current copy of the volumes uploads");
    const epoch = registry.state.volumes.get("v")?.replica?.epoch ?? 0;
    await registry.submit({ type: "volume.caught_up", ...seen, epoch, state: "mirrored" }, BY);
    await wait(departure.leave(BY));
    expect(reason).toContain("left its cluster");
  });

  test("the last member cannot leave without `muster leave --force`", async () => {
    await registry.submit({ type: "member.remove", peer: OTHER }, BY);
    steps.length = 0;
    expect(await rejectionReason(departure.leave(BY))).toContain("muster leave --force");
    expect(await rejectionReason(departure.remove(SELF, { ...BY, force: true }))).toContain(
      "muster leave --force",
    );
    expect(steps).toEqual([]);
  });

  test("a forced leave of the last member dissolves the cluster and writes a backup", async () => {
    await registry.submit({ type: "member.remove", peer: OTHER }, BY);
    steps.length = 0;
    await wait(departure.leave({ ...BY, force: true }));
    expect(steps).toEqual(["stops"]);
    expect([bootstrap.state.name, backups.files.size]).toEqual(["idle", 1]);
    expect(reason).toContain("in the backup");
  });

  test("the last member resumes if the backup or the state change fails", async () => {
    await registry.submit({ type: "member.remove", peer: OTHER }, BY);
    steps.length = 0;
    const diskFull = new AppError("path_error", { path: "/x", cause: "no space" });
    backups.broken = diskFull;
    await expect(wait(departure.leave({ ...BY, force: true }))).rejects.toThrow("no space");
    backups.broken = null;
    Object.assign(bootstrap, { removed: () => Promise.reject(diskFull) });
    await expect(wait(departure.leave({ ...BY, force: true }))).rejects.toThrow("no space");
    expect(steps).toEqual(["stops", "resumes", "stops", "resumes"]);
    expect(bootstrap.state.name).toBe("completed");
  });
});

describe("removing another member", () => {
  test("a dead voter loses its vote first", async () => {
    setVoters(SELF, OTHER, "peer-3");
    alive.delete(OTHER);
    await wait(departure.remove(OTHER, { ...BY, force: false }));
    expect(steps).toEqual([`vote out ${OTHER}`, `removed ${OTHER}`]);
  });

  test("removes a non-voter directly", async () => {
    alive.delete(OTHER);
    await wait(departure.remove(OTHER, { ...BY, force: false }));
    expect(steps).toEqual([`removed ${OTHER}`]);
  });

  test("requires force for a live member", async () => {
    expect(await rejectionReason(departure.remove(OTHER, { ...BY, force: false }))).toContain(
      "the host is alive",
    );
    expect(steps).toEqual([]);
    await wait(departure.remove(OTHER, { ...BY, force: true }));
    expect(steps).toEqual([`removed ${OTHER}`]);
  });

  test("force does not override the quorum check", async () => {
    setVoters(SELF, OTHER, "peer-3");
    refuseVote = new AppError("change_refused", { what: "x", reason: "too few answer" });
    expect(await rejectionReason(departure.remove(OTHER, { ...BY, force: true }))).toBe("too few answer");
    expect(registry.state.members.has(OTHER)).toBe(true);
  });

  test("treats self-removal as a leave and still requires force", async () => {
    expect(await rejectionReason(departure.remove(SELF, { ...BY, force: false }))).toContain(
      "the host is alive",
    );
    expect(steps).toEqual([]);
    await wait(departure.remove(SELF, { ...BY, force: true }));
    expect(steps).toContain("goodbye");
    expect(reason).toContain("left its cluster");
  });
});

test("a host removed by another member becomes idle with a reason", async () => {
  await registry.submit({ type: "member.remove", peer: SELF }, BY);
  expect(reason).toContain("was removed from its cluster");
});

test("a host becomes idle when its removal arrives in a snapshot", async () => {
  registry.applyAsSnapshot({ type: "member.remove", peer: SELF });
  await clock.until(() => reason !== null);
});

test("a host detects at startup that it was already removed", async () => {
  await departure[Symbol.asyncDispose]();
  await registry.submit({ type: "member.remove", peer: SELF }, BY);
  expect(reason).toBeNull();
  departure.start();
  expect(reason).toContain("while it was offline");
});
