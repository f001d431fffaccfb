import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { FakeHost, FIRST_PEER, request } from "./fake-host.ts";
import { FakeJoinNetwork } from "./fake-join-network.ts";
import { BootstrapDriver } from "#agent/cluster/bootstrap/bootstrap-driver.ts";
import type { BootstrapState } from "#shared/cluster/bootstrap/state-machine.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";
import type { ErrorKind } from "#shared/errors/kinds.ts";
import { epochMs } from "#shared/lib/time.ts";
import type { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";

const CREATE = request({ clusterName: "my.cluster" });
let dir: string;
let host: FakeHost;

beforeEach(async () => {
  dir = await mkdtemp(join(tmpdir(), "muster-bootstrap-"));
  host = new FakeHost({ peer: FIRST_PEER, joinNetwork: new FakeJoinNetwork(), dir });
  await host.driver.resume();
});
afterEach(() => rm(dir, { recursive: true, force: true }));

const ofKind = (kind: ErrorKind) => (error: unknown) => isKind(error, kind);
const at = epochMs(1);

describe("creating a cluster", () => {
  test("ends completed, with the identity on disk and the caller as administrator", async () => {
    await host.driver.start("create_cluster", CREATE);
    expect(host.states).toEqual(["initiated"]);
    expect(await host.settled()).toMatchObject({ name: "completed", action: "create_cluster", attempt: 1 });
    expect(host.states).toEqual(["initiated", "running", "completed"]);
    expect(host.driver.uid).toBe(1);

    const { state } = host.runtime.registry as LocalRegistry;
    expect(state.cluster).toMatchObject({ name: "my.cluster", id: host.disk.durable.cluster?.clusterId });
    expect(state.members.get(FIRST_PEER)).toMatchObject({ uid: 1, status: "active", addr: "10.0.0.1" });
    expect(state.users.get("admin")?.role).toBe("admin");
    expect(host.disk.durable.bootstrap.name).toBe("completed");
  });

  test("reports step progress to listeners and persists it", async () => {
    const seen: string[] = [];
    host.driver.onChange(() => {
      const line = host.driver.steps.map(({ name, state }) => `${name} ${state}`).join(", ");
      if (seen.at(-1) !== line) seen.push(line);
    });
    await host.driver.start("create_cluster", CREATE);
    expect(host.driver.steps).toEqual([]);
    await host.settled();
    const done = ["preflight", "hash", "found", "commit"].map((name) => `${name} done`).join(", ");
    expect(seen).toContain("preflight done, hash running");
    expect(seen.at(-1)).toBe(done);
    expect(host.driver.steps).toMatchObject([{ start: host.clock.now(), end: host.clock.now() }, {}, {}, {}]);
    expect(host.disk.durable.bootstrap).toMatchObject({ steps: host.driver.steps });
    await host.restart();
    expect(host.driver.steps.map(({ name, state }) => `${name} ${state}`).join(", ")).toBe(done);
  });

  test("clears the previous attempt's steps", async () => {
    host.runtime.before = (step) => {
      if (step === "found") throw new Error("no");
    };
    await host.driver.start("create_cluster", CREATE);
    await host.settled();
    expect(host.driver.steps.at(-1)).toMatchObject({ name: "found", state: "failed" });
    host.runtime.before = () => undefined;
    const first: unknown[] = [];
    host.driver.onChange(() => void first.push(host.driver.steps));
    await host.driver.start("create_cluster", CREATE);
    expect(first[0]).toEqual([]);
    await host.settled();
    expect(host.driver.steps).toHaveLength(4);
  });

  test("retries transient failures up to `maxRetries`", async () => {
    let fails = 2;
    host.runtime.before = (step) => {
      if (step !== "found" || fails === 0) return;
      fails -= 1;
      throw new AppError("disk_full", { host: "h", path: "/x", free_bytes: 0, needed_bytes: 1 });
    };
    await host.driver.start("create_cluster", { ...CREATE, maxRetries: 2 });
    for (const tries of [1, 2]) {
      await until(() => host.log.matching("retrying").length === tries);
      await host.clock.advance(1);
    }
    expect(await host.settled()).toMatchObject({ name: "completed" });
    expect(host.runtime.steps).toEqual(["forget", "forget", "forget", "found"]);
    expect(host.driver.steps.filter(({ name }) => name === "found")).toHaveLength(3);
  });

  test("persists `initiated` before `start` returns", async () => {
    const seen: string[] = [];
    host.disk.beforeWrite = async () => void seen.push(host.driver.state.name);
    await host.driver.start("create_cluster", CREATE);
    expect(host.disk.durable.bootstrap.name).toBe("initiated");
    expect(seen[0]).toBe("idle");
    await host.settled();
  });

  test("a second request is refused while it runs, and afterwards", async () => {
    await host.driver.start("create_cluster", CREATE);
    await expect(host.driver.start("create_cluster", CREATE)).rejects.toSatisfy(
      ofKind("bootstrap_in_progress"),
    );
    await host.settled();
    await expect(host.driver.start("create_cluster", CREATE)).rejects.toSatisfy(ofKind("already_in_cluster"));
  });

  test("accepts only one of two concurrent requests", async () => {
    const both = await Promise.allSettled([
      host.driver.start("create_cluster", CREATE),
      host.driver.start("create_cluster", CREATE),
    ]);
    expect(both.map(({ status }) => status)).toEqual(["fulfilled", "rejected"]);
    await host.settled();
  });

  test("no password is on the disk or in the log", async () => {
    await host.driver.start("create_cluster", CREATE);
    await host.settled();
    expect(JSON.stringify([host.disk.durable, host.log.lines])).not.toContain("correct horse");
  });

  test("overrides only the requested storage paths and keeps them across a restart", async () => {
    const defaults = host.paths;
    await host.driver.start("create_cluster", { ...CREATE, paths: { persistent: join(dir, "mine") } });
    await host.settled();
    const chosen = { ...defaults, persistent: join(dir, "mine") };
    expect(host.paths).toEqual(chosen);
    host.paths = defaults;
    await host.restart();
    expect(host.paths).toEqual(chosen);
  });
});

describe("rejects an invalid request immediately without changes", () => {
  test.each([
    ["a create without a name", "create_cluster", request()],
    ["a join without nodes", "join_cluster", request()],
    ["an invalid node address", "join_cluster", request({ nodes: ["https://10.0.0.1"] })],
    [
      "another host's address",
      "create_cluster",
      { ...CREATE, identity: { addr: "10.9.9.9", externalAddrs: [] } },
    ],
    ["an invalid address", "create_cluster", { ...CREATE, identity: { addr: "eth0", externalAddrs: [] } }],
    ["an invalid external address", "create_cluster", { ...CREATE, identity: { externalAddrs: ["x"] } }],
    ["a recovery with no source", "recover_cluster", CREATE],
  ] as const)("%s", async (_what, action, body) => {
    await expect(host.driver.start(action, body)).rejects.toSatisfy(ofKind("config_error"));
    expect(host.driver.state).toEqual({ name: "idle" });
    expect(host.states).toEqual([]);
  });

  test("and names the field and the valid values", async () => {
    const body = { ...CREATE, identity: { addr: "10.9.9.9", externalAddrs: [] } };
    await expect(host.driver.start("create_cluster", body)).rejects.toThrow(
      /node\.identity\.addr: .*10\.0\.0\.1/,
    );
  });
});

describe("a failure", () => {
  test("of a path ends in `path_error` and allows a new request", async () => {
    await writeFile(join(dir, "file"), "");
    await host.driver.start("create_cluster", { ...CREATE, paths: { persistent: join(dir, "file") } });
    const failed = await host.settled();
    expect(failed).toMatchObject({
      name: "error",
      failure: { code: "path_error", details: { path: join(dir, "file") } },
    });

    await host.driver.start("create_cluster", CREATE);
    expect(host.driver.state).toMatchObject({ name: "initiated", attempt: 2 });
    expect(await host.settled()).toMatchObject({ name: "completed", attempt: 2 });
  });

  test("that is unexpected ends in `internal_error` with an incident id; only the log has the cause", async () => {
    host.runtime.before = (step) => {
      if (step === "found") throw new Error("the disk said something odd");
    };
    await host.driver.start("create_cluster", CREATE);
    const failed = await host.settled();
    expect(failed).toMatchObject({
      failure: { code: "internal_error", details: { incident: expect.any(String) as string } },
    });
    expect(JSON.stringify(failed)).not.toContain("odd");
    const { details } = (failed as Extract<BootstrapState, { name: "error" }>).failure;
    expect(host.log.matching("failed unexpectedly")).toMatchObject([
      { fields: { incident: details["incident"] } },
    ]);
    expect(details.message).toContain(String(details["incident"]));
    expect(host.runtime.steps).toEqual(["forget", "forget"]); // Before and after the attempt.
  });

  test("after cluster creation rolls it back", async () => {
    host.runtime.found = async (cluster) => {
      await host.deps.identity.saveCluster(cluster);
      (host.runtime.registry as LocalRegistry).quorum = false;
    };
    await host.driver.start("create_cluster", CREATE);
    expect(await host.settled()).toMatchObject({ name: "error", failure: { code: "connect_error" } });
    expect(host.disk.durable.cluster).toBeNull();
    expect(host.driver.uid).toBeNull();
  });

  test("of the rollback is cleaned up before the next attempt", async () => {
    let broken = true;
    host.runtime.before = (step) => {
      if (broken && step === "forget" && host.disk.visible.cluster !== null) throw new Error("not now");
    };
    const found = host.runtime.found.bind(host.runtime);
    host.runtime.found = async (cluster) => {
      await found(cluster);
      if (broken) host.runtime.registry.submit = () => Promise.reject(new Error("no commit"));
    };
    await host.driver.start("create_cluster", CREATE);
    expect(await host.settled()).toMatchObject({ name: "error" });
    expect(host.disk.durable.cluster).not.toBeNull();

    broken = false;
    await host.driver.start("create_cluster", CREATE);
    expect(await host.settled()).toMatchObject({ name: "completed" });
    expect(host.runtime.steps).toEqual(["forget", "found", "forget", "found"]);
  });
});

describe("timeouts", () => {
  test("an attempt that times out is aborted and rolled back", async () => {
    const stuck = pauseAt("found");
    await host.driver.start("create_cluster", CREATE);
    await stuck.reached;
    await host.clock.advance(121_000);
    expect(host.driver.state.name).toBe("running"); // The attempt is still unwinding, which blocks new ones.
    await expect(host.driver.start("create_cluster", CREATE)).rejects.toSatisfy(
      ofKind("bootstrap_in_progress"),
    );
    stuck.goOn();
    expect(await host.settled()).toMatchObject({
      name: "error",
      failure: { details: { message: expect.stringContaining("120 s") as string } },
    });
    expect(host.disk.durable.cluster).toBeNull();
  });

  test("no timers remain after an attempt", async () => {
    await host.driver.start("create_cluster", CREATE);
    await host.settled();
    expect(host.clock.timers).toBe(0);
  });
});

describe("a restart", () => {
  const attempt = { action: "join_cluster", attempt: 7, startedAt: at } as const;
  const identity = { clusterId: "c", incarnation: 1, uid: 4, contacts: [] };
  const failure = { code: "access_denied", details: { message: "no" } } as const;

  test.each<[string, BootstrapState, boolean, string, readonly string[]]>([
    ["idle", { name: "idle" }, false, "idle", []],
    ["initiated", { name: "initiated", ...attempt }, false, "error", ["forget"]],
    ["running, no identity saved", { name: "running", ...attempt }, false, "error", ["forget"]],
    ["running, identity saved", { name: "running", ...attempt }, true, "error", ["forget"]],
    [
      "error, not yet rolled back",
      { name: "error", ...attempt, failure, endedAt: at },
      true,
      "error",
      ["forget"],
    ],
    ["removed, not yet erased", { name: "idle", reason: "removed" }, true, "idle", ["forget"]],
    ["completed", { name: "completed", ...attempt, endedAt: at }, true, "completed", []],
    ["completed, but the record is gone", { name: "completed", ...attempt, endedAt: at }, false, "error", []],
  ])("resolves the persisted state: %s", async (_what, state, entered, name, steps) => {
    await host.deps.store.save(state);
    if (entered) await host.deps.identity.saveCluster(identity);
    expect(await host.restart()).toMatchObject({ name });
    expect(host.runtime.steps).toEqual(steps);
    expect(host.driver.uid).toBe(name === "completed" ? 4 : null);
    expect(host.disk.durable.bootstrap.name).toBe(name);
  });

  test("during an attempt is reported as an error and allows a new request", async () => {
    await host.deps.store.save({ name: "running", ...attempt });
    expect(await host.restart()).toMatchObject({
      failure: {
        code: "internal_error",
        details: { message: expect.stringContaining("restarted") as string },
      },
    });
    const { details } = (host.driver.state as Extract<BootstrapState, { name: "error" }>).failure;
    expect(host.log.matching("internal error")).toMatchObject([
      { fields: { incident: details["incident"] } },
    ]);
    expect(details["incident"]).toMatch(/^[0-9a-f-]{36}$/);
    await host.driver.start("create_cluster", CREATE);
    expect(await host.settled()).toMatchObject({ name: "completed", attempt: 8 });
  });
});

test("a create can be retried after a crash at any write", async () => {
  for (let kill = 1; ; kill += 1) {
    const victim = new FakeHost({ peer: FIRST_PEER, joinNetwork: new FakeJoinNetwork(), dir });
    await victim.driver.resume();
    let writes = 0;
    let dead = false;
    victim.disk.beforeWrite = () => {
      writes += 1;
      if (writes < kill) return Promise.resolve();
      dead = true;
      return new Promise(() => undefined); // Simulate a crash: the write never completes.
    };
    const started = victim.driver.start("create_cluster", CREATE);
    await Promise.race([started.then(() => victim.settled()), until(() => dead)]);
    if (!dead) {
      expect(kill).toBeGreaterThan(4); // Writes: initiated, running, identity, completed.
      return;
    }
    victim.disk.beforeWrite = () => Promise.resolve();
    const { name } = await victim.restart();
    expect(["idle", "error"]).toContain(name);
    expect(victim.disk.durable.cluster).toBeNull();
    await victim.driver.start("create_cluster", CREATE);
    expect(await victim.settled()).toMatchObject({ name: "completed" });
  }
});

test("a removed host becomes idle with a reason and can create a cluster under a new peer id", async () => {
  await host.driver.start("create_cluster", CREATE);
  await host.settled();
  await host.driver.removed("removed by admin");
  expect(host.driver.state).toEqual({ name: "idle", reason: "removed by admin", retired: host.peer });
  expect(host.driver.uid).toBeNull();
  expect(host.disk.durable.cluster).toBeNull();
  // The retired peer id cannot be reused: a former cluster would never readmit it.
  await expect(host.driver.start("create_cluster", CREATE)).rejects.toSatisfy(ofKind("overloaded"));
  expect(host.driver.state.name).toBe("idle");
  host.peer = "12D3KooWAnother";
  expect(await host.restart()).toMatchObject({ name: "idle", reason: "removed by admin" });
  expect(host.driver.state).not.toHaveProperty("clusterGoesOn");
  await host.driver.start("create_cluster", CREATE);
  expect(await host.settled()).toMatchObject({ name: "completed", attempt: 1 });
});

describe("closing", () => {
  test("aborts and rolls back a running attempt", async () => {
    const stuck = pauseAt("found");
    await host.driver.start("create_cluster", CREATE);
    await stuck.reached;
    const closed = host.driver[Symbol.asyncDispose]();
    stuck.goOn();
    await closed;
    expect(host.disk.durable.bootstrap).toMatchObject({ name: "error", failure: { code: "internal_error" } });
    expect(host.disk.durable.cluster).toBeNull();
    await expect(host.driver.start("create_cluster", CREATE)).rejects.toSatisfy(ofKind("overloaded"));
  });

  test("is a no-op without an attempt", async () => {
    await host.driver[Symbol.asyncDispose]();
    expect(host.driver.state).toEqual({ name: "idle" });
  });
});

describe("an outcome that fails to save", () => {
  let failSaves = true;
  let driver: BootstrapDriver;

  beforeEach(async () => {
    failSaves = true;
    const { store } = host.deps;
    const save: typeof store.save = (state) =>
      failSaves && state.name === "completed" ? Promise.reject(new Error("EIO")) : store.save(state);
    driver = new BootstrapDriver({ ...host.deps, store: { ...store, save } });
    await driver.resume();
    await driver.start("create_cluster", CREATE);
    await until(() => host.log.matching("failed to save").length > 0);
    expect(driver.state.name).toBe("running");
  });

  test("is retried until the write succeeds", async () => {
    await host.clock.until(() => host.log.matching("failed to save").length > 2, 10_000);
    failSaves = false;
    await host.clock.until(() => driver.state.name !== "running", 2000);
    expect(driver.state).toMatchObject({ name: "completed", action: "create_cluster" });
    expect(host.disk.durable.bootstrap.name).toBe("completed");
    expect(host.clock.timers).toBe(0);
  });

  test("stays `running` at shutdown and is rolled back on the next start", async () => {
    await driver[Symbol.asyncDispose]();
    expect(driver.state.name).toBe("running");
    expect(await host.restart()).toMatchObject({ name: "error" });
    expect(host.disk.durable.cluster).toBeNull();
  });
});

/** Pauses the bootstrap attempt before the given step until the test resumes it. */
function pauseAt(stuck: "found" | "forget") {
  const reached = Promise.withResolvers<void>();
  const { promise, resolve } = Promise.withResolvers<void>();
  host.runtime.before = (step) => {
    if (step !== stuck) return undefined;
    reached.resolve();
    return promise;
  };
  return { reached: reached.promise, goOn: () => resolve() };
}

async function until(condition: () => boolean): Promise<void> {
  while (!condition()) await new Promise((resolve) => setImmediate(resolve));
}
