import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { rollingRestartJob } from "#shared/jobs/rolling-restart.ts";
import { SETTINGS_MAX, SETTINGS_REVISIONS_MAX } from "#shared/registry/limits.ts";
import { ADMIN, FakeApi } from "#test/support/fakes/fake-api.ts";
import { SETTINGS_STUB } from "#test/support/fakes/settings-stub.ts";
import { jobCommand } from "#shared/jobs/job-spec.ts";

const validate = vi.fn<typeof SETTINGS_STUB.validate>();
let api: FakeApi;

const send = (method: "GET" | "POST" | "PATCH" | "DELETE", path: string, payload?: object) =>
  api.app.inject({ method, url: `/muster/v1/${path}`, headers: ADMIN, ...(payload && { payload }) });
const set = (settings: object, scope = {}) => send("PATCH", "settings", { settings, ...scope });
const stored = async () => (await send("GET", "settings")).json().settings;
const history = async () => (await send("GET", "settings/history")).json().revisions;
const member = () => [...api.registry.state.members.values()][0] ?? expect.unreachable();

beforeEach(async () => {
  validate.mockReset().mockResolvedValue([]);
  api = new FakeApi({}, { settings: { ...SETTINGS_STUB, validate } });
  await api.createCluster();
});
afterEach(() => api[Symbol.asyncDispose]());

test("text and another letter case give the same stored value as JSON", async () => {
  await set({ "LOG.Level": " DEBUG\r", "database.busy_timeout_s": "7", mesh_seeds: "a:1, b:2" });
  const again = await set({ "log.level": "debug", "database.busy_timeout_s": 7, mesh_seeds: ["a:1", "b:2"] });
  expect(again.json()).toMatchObject({ revision: 1, changed: 0 });
  expect(await stored()).toEqual([
    { scope: "cluster", key: "database.busy_timeout_s", value: 7 },
    { scope: "cluster", key: "log.level", value: "debug" },
    { scope: "cluster", key: "mesh_seeds", value: ["a:1", "b:2"] },
  ]);
});

test.for([
  [{ "log.levl": "debug" }, "did you mean log.level?"],
  [{ "log.level": "loud" }, "is not one of trace"],
  [{ data_dir: "/srv" }, "only in a host's settings file"],
  [{ "database.patience_s": 7 }, "it was renamed to database.busy_timeout_s"],
  [{ images: [{ name: "x", command: ["/bin/sh"] }] }, "only root may allow"],
  [{ "senlin.webhooks_to": "127.0.0.0/8" }, "only root may allow"],
  [{ "database.backup_path": "backups" }, "must be an absolute path"],
] as const)("%j is refused, with the valid settings beside it", async ([settings, message]) => {
  const response = await set({ "backup.interval_h": 1, ...settings });
  expect([response.statusCode, response.body]).toEqual([400, expect.stringContaining(message)]);
  expect(await stored()).toEqual([]);
});

test("a host's value overrides its group's, which overrides the cluster's", async () => {
  const proposed = () => validate.mock.lastCall?.[1]["log.level"];
  await set({ "log.level": "trace" }, { host: member().name });
  await set({ "log.level": "debug" }, { group: "default" });
  await set({ "log.level": "warn" });
  expect(proposed()).toEqual({ value: "trace", level: "host" });
  await set({ "log.level": null }, { host: member().name });
  expect(proposed()).toEqual({ value: "debug", level: "group" });
  await set({ "log.level": null }, { group: "default" });
  expect(proposed()).toEqual({ value: "warn", level: "cluster" });
});

test("an unreachable host can be skipped, but not one that rejects the change", async () => {
  validate.mockResolvedValue(["no such directory"]);
  expect((await set({ "log.level": "warn" }, { skip_unreachable: true })).body).toContain(
    `on ${member().name}, no such directory`,
  );
  validate.mockRejectedValue(new Error("timed out"));
  expect((await set({ "log.level": "warn" })).body).toContain("--skip-unreachable");
  expect(await stored()).toEqual([]);
  expect((await set({ "log.level": "warn" }, { skip_unreachable: true })).json()).toMatchObject({
    changed: 1,
    unreachable: [member().name],
  });
});

test("a change that another overtakes is validated again with both", async () => {
  validate.mockImplementationOnce(() => set({ "raft.tick_ms": 200 }).then(() => []));
  expect((await set({ "raft.heartbeat_ms": 400 })).json()).toMatchObject({ revision: 2 });
  expect(Object.keys(validate.mock.lastCall?.[1] ?? {})).toEqual(["raft.tick_ms", "raft.heartbeat_ms"]);
});

test("a dry run validates and stores nothing", async () => {
  expect(
    (await send("PATCH", "dry-run/muster/v1/settings", { settings: { "log.level": "warn" } })).statusCode,
  ).toBe(200);
  expect([validate.mock.calls.length, await stored()]).toEqual([1, []]);
});

test("a rollback restores any revision, except the settings of a deleted group", async () => {
  await send("POST", "groups", { name: "spare" });
  await set({ "log.level": "trace" }, { group: "spare" });
  await set({ "log.level": "warn" });
  await set({ "log.level": "error", "backup.interval_h": 1 });
  await set({ "log.level": null });
  await set({ "log.level": "debug" }, { group: "spare" });
  await send("DELETE", "groups/spare");
  await send("POST", "settings/rollback", { revision: 2 });
  expect([...api.registry.state.settings.values()]).toMatchObject([
    { id: "cluster/log.level", value: "warn" },
  ]);
  expect((await history())[0]).toMatchObject({
    revision: 6,
    changes: [
      { from: null, to: "warn" },
      { from: 1, to: null },
    ],
  });
  await send("POST", "settings/rollback", { revision: 0 });
  expect(await stored()).toEqual([]);
});

test("revisions and settings are bounded", async () => {
  for (let n = 0; n <= SETTINGS_REVISIONS_MAX; n += 1) await set({ "backup.interval_h": n });
  expect(await history()).toHaveLength(SETTINGS_REVISIONS_MAX);
  expect((await send("POST", "settings/rollback", { revision: 1 })).statusCode).toBe(404);
  const changes = Array.from({ length: SETTINGS_MAX }, (_, n) => ({
    scope: "cluster",
    key: `k${n}`,
    value: 1,
  }));
  const { result } = await api.registry.submit({ type: "settings.change", changes }, { by: "agent" });
  expect(result).toMatchObject({ refusal: { kind: "limit_reached" } });
});

test("one job can restart 300 hosts", async () => {
  const peers = Array.from({ length: 300 }, (_, n) => String(n).padStart(52, "p"));
  const { result } = await api.registry.submit(
    jobCommand(rollingRestartJob(peers, null), { name: "admin" }),
    { by: "agent" },
  );
  expect(result).toMatchObject({ ok: true });
});
