import { createHash } from "node:crypto";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { type IncomingMessage, request } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { Listeners } from "#agent/api/socket-listeners.ts";
import { unpackBackup } from "#agent/cluster/backup/serialization.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { encodeState } from "#shared/registry/snapshot-codec.ts";
import { ADMIN, basic, FakeApi } from "#test/support/fakes/fake-api.ts";

let api: FakeApi;
beforeEach(() => {
  api = new FakeApi();
});
afterEach(() => api[Symbol.asyncDispose]());

const get = (query = "", headers: Record<string, string> = ADMIN, method: "GET" | "HEAD" = "GET") =>
  api.app.inject({ method, url: `/muster/v1/backup${query}`, headers });

/** Returns the status code of a GET over the Unix socket. */
async function statusOnSocket(path: string): Promise<number | undefined> {
  const directory = await mkdtemp(join(tmpdir(), "muster-backup-"));
  const socketPath = join(directory, "s");
  const deps = { app: api.app, clock: new SystemClock(), log: api.log };
  const listen = [{ type: "unix", path: socketPath }] as const;
  const listeners = new Listeners(deps, { listen, tls: null, hostAddresses: () => [] });
  await listeners.start();
  try {
    const sent = request({ socketPath, path, agent: false }).end();
    const [response] = (await once(sent, "response")) as [IncomingMessage];
    response.resume();
    await once(response, "end");
    return response.statusCode;
  } finally {
    await listeners.close(0);
    await rm(directory, { recursive: true });
  }
}

describe("GET backup", () => {
  test("returns the registry as a file with a digest and a file name", async () => {
    await api.createCluster();
    await get(); // The first download adds an audit entry.
    const { index } = api.registry.state;
    const { statusCode, headers, rawPayload } = await get();
    expect(statusCode).toBe(200);
    const digest = createHash("sha256").update(rawPayload).digest("base64");
    expect(headers).toMatchObject({
      "content-type": "application/octet-stream",
      "content-length": String(rawPayload.length),
      "content-disposition": `attachment; filename="muster-my.cluster-20260101T000000Z-${index}.backup"`,
      "repr-digest": `sha-256=:${digest}:`,
      "cache-control": "no-store",
      "x-muster-index": String(index),
    });
    expect(headers["etag"]).toBeUndefined();
    const { head, state } = unpackBackup(rawPayload);
    expect(head).toMatchObject({
      cluster_id: "22222222-2222-4222-8222-222222222222",
      incarnation: 1,
      index,
      host: "host-1.example",
      taken_at_ms: api.clock.now(),
    });
    expect(encodeState(state)).toBe(encodeState(api.registry.state));
  });

  test("HEAD returns the same digest without a body", async () => {
    await api.createCluster();
    await get(); // The first download adds an audit entry.
    const [whole, head] = [await get(), await get("", ADMIN, "HEAD")];
    expect([head.statusCode, head.body]).toEqual([200, ""]);
    expect(head.headers["repr-digest"]).toBe(whole.headers["repr-digest"]);
  });

  test("requires a cluster and an administrator", async () => {
    const outside = await get("", {});
    expect([outside.statusCode, outside.json().error.code]).toEqual([503, "not_in_cluster"]);
    await api.createCluster();
    expect((await get("", {})).statusCode).toBe(401);
    const verifier = api.passwords.verifier("seen");
    await api.registry.submit(
      { type: "user.create", name: "viewer", role: "viewer", verifier },
      { by: "admin" },
    );
    const viewer = await get("", basic("viewer", "seen"));
    expect([viewer.statusCode, viewer.json().error.code]).toEqual([403, "forbidden"]);
  });

  test("requires a quorum, except on the Unix socket", async () => {
    await api.createCluster();
    api.registry.quorum = false;
    const refused = await get();
    expect([refused.statusCode, refused.json().error]).toMatchObject([
      503,
      { code: "quorum_lost", message: expect.stringContaining("unix socket") as string },
    ]);
    expect(await statusOnSocket("/muster/v1/backup")).toBe(200);
  });

  test("rejects a user whose deletion is applied during the read barrier", async () => {
    await api.createCluster();
    const eve = { type: "user.create", name: "eve", role: "admin" } as const;
    await api.registry.submit({ ...eve, verifier: api.passwords.verifier("seen") }, { by: "admin" });
    expect((await get("", basic("eve", "seen"))).statusCode).toBe(200);
    const { registry } = api;
    registry.readBarrier = async () => {
      const { index } = await registry.submit({ type: "user.delete", name: "eve" }, { by: "admin" });
      return index;
    };
    expect((await get("", basic("eve", "seen"))).statusCode).toBe(401);
  });

  test("waits for min_index", async () => {
    await api.createCluster();
    const pending = get("?min_index=2");
    await api.registry.submit({ type: "zone.create", name: "zone 1" }, { by: "admin" });
    expect(unpackBackup((await pending).rawPayload).state.zones.size).toBe(1);
  });
});

test("the status reports why backups cannot be written", async () => {
  const failure = "/srv/backups: EROFS: read-only file system; mount it for writing";
  await using failing = new FakeApi();
  Object.assign(failing.backups, { failures: 1, failure });
  await failing.createCluster();
  const status = (
    await failing.app.inject({ method: "GET", url: "/muster/v1/status", headers: ADMIN })
  ).json();
  expect(status.backups).toEqual({ last_success_ms: null, failure });
});
