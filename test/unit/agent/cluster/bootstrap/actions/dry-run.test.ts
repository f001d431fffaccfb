import { mkdtemp, readdir, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { dryRunBootstrap } from "#agent/cluster/bootstrap/actions/dry-run.ts";
import type { ResolvePeer } from "#agent/cluster/bootstrap/discovery/resolve-peer.ts";
import { FakeHost, FIRST_PEER, request } from "#test/unit/agent/cluster/bootstrap/fake-host.ts";
import { FakeJoinNetwork } from "#test/unit/agent/cluster/bootstrap/fake-join-network.ts";
import type { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";

const CREATE = request({ clusterName: "my.cluster" });
const JOIN = request({ nodes: ["10.0.0.9"] });
const RECOVER = request({ credentials: { username: "", password: "" } });
const never = new AbortController().signal;
let dir: string;
let host: FakeHost;

beforeEach(async () => {
  dir = await mkdtemp(join(tmpdir(), "muster-rehearse-"));
  host = new FakeHost({ peer: FIRST_PEER, joinNetwork: new FakeJoinNetwork(), dir });
  await host.driver.resume();
});
afterEach(() => rm(dir, { recursive: true, force: true }));

/** Asserts that the host's disk and state are unchanged and that no state change was emitted. */
async function expectUntouched(): Promise<void> {
  expect(host.states).toEqual([]);
  expect(host.driver.steps).toEqual([]);
  expect(host.disk.durable.bootstrap).toEqual({ name: "idle" });
  expect(host.disk.durable.cluster).toBeNull();
  expect(host.clock.timers).toBe(0);
}

describe("a create dry run", () => {
  test("succeeds without leaving a directory behind", async () => {
    const body = { ...CREATE, paths: { persistent: join(dir, "a/b") } };
    expect(await host.driver.validate("create_cluster", body, never)).toEqual({ ok: true });
    expect(await readdir(dir)).toEqual([]);
    expect(host.runtime.steps).toEqual([]);
    await expectUntouched();
  });

  test("reports an unusable path as `path_error`", async () => {
    const path = join(dir, "file");
    await writeFile(path, "");
    const body = { ...CREATE, paths: { persistent: join(path, "below") } };
    expect(await host.driver.validate("create_cluster", body, never)).toMatchObject({
      ok: false,
      failure: { code: "path_error", details: { path: join(path, "below"), errno: "ENOTDIR" } },
    });
    await expectUntouched();
  });
});

describe("a join dry run", () => {
  test("reports an unreachable address", async () => {
    expect(await host.driver.validate("join_cluster", JOIN, never)).toMatchObject({
      ok: false,
      failure: { code: "connect_error", details: { tried: [{ address: "10.0.0.9" }] } },
    });
    await expectUntouched();
  });

  test("times out after a minute, and aborts immediately if the client disconnects", async () => {
    const neverResolves: ResolvePeer = (_address, _port, signal) =>
      new Promise((_resolve, reject) => {
        if (signal.aborted) reject(signal.reason as Error);
        signal.addEventListener("abort", () => reject(signal.reason as Error), { once: true });
      });
    // Stub the directory check: the fake clock would outrun real file I/O.
    const deps = {
      ...host.deps,
      resolvePeer: neverResolves,
      checkDirectory: () => Promise.resolve({ totalBytes: null }),
    };
    let over = false;
    const validation = dryRunBootstrap(deps, "join_cluster", JOIN, never).finally(() => {
      over = true;
    });
    await host.clock.until(() => over, 61_000, 250);
    expect(await validation).toMatchObject({ ok: false, failure: { code: "connect_error" } });
    expect(host.clock.timers).toBe(0);

    const caller = new AbortController();
    const again = dryRunBootstrap(deps, "join_cluster", JOIN, caller.signal);
    caller.abort(new Error("hung up"));
    await expect(again).rejects.toThrow("hung up");
    expect(host.clock.timers).toBe(0);
  });
});

test("a recovery dry run returns the plan without applying it", async () => {
  await host.driver.start("create_cluster", CREATE);
  await host.settled();
  (host.runtime.registry as LocalRegistry).quorum = false;
  const before = { state: host.driver.state, identity: host.disk.durable.cluster };
  host.runtime.steps.length = 0;
  expect(await host.driver.validate("recover_cluster", RECOVER, never)).toMatchObject({
    ok: true,
    recovery: { chosen: { source: "store" }, incarnation: 2, uid: 1, rejoin: [], unreachable: [] },
  });
  expect(host.runtime.steps).toEqual(["copy"]);
  expect(host.backups.files.size).toBe(0);
  expect({ state: host.driver.state, identity: host.disk.durable.cluster }).toEqual(before);
});

test("logs an unexpected error with the incident id from the response", async () => {
  const resolvePeer: ResolvePeer = () => Promise.reject(new Error("unused"));
  const checkDirectory = (): Promise<never> => Promise.reject(new TypeError("a defect"));
  const response = await dryRunBootstrap(
    { ...host.deps, resolvePeer, checkDirectory },
    "create_cluster",
    CREATE,
    never,
  );
  if (response.ok) throw new Error("it should have failed");
  const { code, details } = response.failure;
  expect(code).toBe("internal_error");
  expect(details.message).toContain(String(details["incident"]));
  expect(host.log.matching("failed unexpectedly")).toMatchObject([
    { fields: { incident: details["incident"] } },
  ]);
});
