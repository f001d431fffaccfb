import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { formatDatabase } from "#agent/cli/databases/format-database.ts";
import type { HostReport } from "#agent/ports/membership.ts";
import type { DatabaseAccess } from "#shared/contract/databases.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";
import { ADMIN, FakeApi } from "#test/support/fakes/fake-api.ts";
import { addDatabase, changeDatabase, PEERS } from "#test/support/fakes/three-host-database.ts";

// `muster databases show` prints what the replicas say now, whatever the registry last recorded.

let api: FakeApi;
beforeEach(async () => {
  api = new FakeApi();
  await addDatabase(api, { primary: "b" });
});
afterEach(() => api[Symbol.asyncDispose]());

function report(host: keyof typeof PEERS, more: Partial<EngineReport>): void {
  const own = {
    takesWrites: false,
    position: "id:0",
    version: "8.0.0",
    replication: [],
    ...more,
  } as EngineReport;
  api.databases.set(PEERS[host], [{ uuid: `on-${host}`, applied: 1, error: null, report: own }]);
}

function lose(host: keyof typeof PEERS): void {
  const view = api.membership.view(PEERS[host]);
  api.membership.views.set(PEERS[host], { ...view, liveness: "dead", lastSeenMsAgo: 78_000 });
}

async function show(): Promise<{ readonly text: string; readonly writers: readonly string[] }> {
  const access = (
    await api.app.inject({ url: "/muster/v1/databases/sets/shop", headers: ADMIN })
  ).json<DatabaseAccess>();
  const writers = access.nodes.filter(({ takes_writes }) => takes_writes).map(({ host }) => host);
  return { text: formatDatabase(access, 0), writers };
}

test("a safe primary without its second replica is shown as refusing writes", async () => {
  changeDatabase(api, { promise: "safe", replicas: 2 });
  report("b", { takesWrites: true });
  lose("a");
  const { text, writers } = await show();
  expect(writers).toEqual([]);
  expect(text).toMatch(/^writes +REFUSED: durability safe stores each write on 2 replicas, and fewer/m);
  expect(text).toMatch(/^failover +WARNING: .* each write needs both of its replicas$/m);
  expect(text).toMatch(/^b .* primary, refusing writes .*\na .* unknown, last seen 78 s ago /m);
});

test.each([
  [1, "all writes since the last backup"],
  [3, "nothing"],
])("what a safe database with %i replicas has at risk is %s", async (replicas, risk) => {
  changeDatabase(api, { promise: "safe", replicas });
  expect((await show()).text).toMatch(new RegExp(`^at risk +${risk}`, "m"));
});

test("without quorum, the primary on a silent host is unknown", async () => {
  vi.spyOn(api.registry, "status").mockReturnValue({ ...api.registry.status(), quorum: false });
  report("a", {});
  lose("b");
  lose("c");
  const { text, writers } = await show();
  expect(writers).toEqual([]);
  expect(text).toMatch(
    /^writes +UNKNOWN: no response from b, c, and this host has no quorum\nprimary +unknown; it was b$/m,
  );
});

test("a replica that accepts writes is the primary, although the registry lags", async () => {
  for (const host of ["a", "b", "c"] as const) report(host, { takesWrites: host === "c" });
  expect(await show()).toEqual({
    writers: ["c"],
    text: expect.stringMatching(/^writes +accepted\nprimary +c$/m) as string,
  });
});

test("a database has its backup interval before any host has reported a backup, and its memory limit", async () => {
  const read = async () =>
    (await api.app.inject({ url: "/muster/v1/databases/sets/shop", headers: ADMIN })).json<DatabaseAccess>();
  const { report: own } = api.membership.view(PEERS.a);
  api.membership.receive({ ...(own as HostReport), backupStore: { place: "host", databaseIntervalH: 24 } });
  expect(await read()).toMatchObject({ backup: null, backup_interval_h: 24, memory_limit_bytes: null });
  changeDatabase(api, { backupIntervalH: 6 });
  expect((await read()).backup_interval_h).toBe(6);
  changeDatabase(api, { backupIntervalH: 0 });
  expect((await read()).backup_interval_h).toBeNull();
});
