import { afterEach, beforeEach, expect, test } from "vitest";

import { LoginKey } from "#agent/credentials/database-login-cipher.ts";
import { secretLocation } from "#agent/credentials/database-node-login-encryption.ts";
import { epochMs } from "#shared/lib/time.ts";
import { scheduleStep } from "#shared/tasks/due-occurrences.ts";
import { ADMIN } from "#test/support/fakes/fake-api.ts";
import { ManifestCluster } from "#test/support/instances/manifest-cluster.ts";
import { TEST_CIPHER } from "#test/support/fakes/plaintext-logins.ts";
import { encryptValues } from "#shared/model/workload-values.ts";

const key = LoginKey.generate();
const images = (word = "one") => ({ shop: { kind: "fake", command: [word] } });
const INVOICES = {
  image: "shop",
  command: ["shop", "invoices"],
  env: { PASSWORD: "hunter22" },
  schedule: "0 3 * * *",
  time_zone: "Europe/Berlin",
};
let cluster: ManifestCluster;

const applyTask = (task: object, more: object = {}) =>
  cluster.apply({ images: images(), tasks: { invoices: { ...INVOICES, ...task } }, ...more });
const shown = async () => (await cluster.send("GET", "tasks/invoices")).json();

beforeEach(async () => {
  cluster = await ManifestCluster.start({
    secrets: {
      encrypt: async (secret, what) => key.encrypt(secret, secretLocation(what)),
      open: (text, what) => key.decrypt(text, secretLocation(what)),
    },
  });
});
afterEach(() => cluster[Symbol.asyncDispose]());

test("a task is created, exported with its password masked, changed and pruned", async () => {
  expect(await applyTask({})).toEqual(["create image shop+1", "create task invoices"]);
  const exported = await cluster.export();
  expect(exported["tasks"]).toEqual({
    invoices: { ...INVOICES, memory: "128M", env: { PASSWORD: "********" } },
  });
  expect([await cluster.apply(exported), await applyTask({ schedule: " 0  3 * * *\n" })]).toEqual([[], []]);
  expect(await cluster.apply({ ...exported, images: images("two") })).toContain("change task invoices");
  expect([...cluster.state.tasks.values()]).toMatchObject([
    { template: encryptValues({ image: "shop+2", env: INVOICES.env }, TEST_CIPHER) },
  ]);
  expect(await cluster.apply({ tasks: {} })).toEqual([]);
  expect(await cluster.apply({ tasks: {} }, { prune: true })).toEqual(["delete task invoices"]);
});

test("a stored task for the first Sunday of a month runs on no other day", async () => {
  await applyTask({ schedule: "0 3 1-7 * */7", time_zone: "UTC" });
  const [task] = cluster.state.tasks.values();
  if (task === undefined) return expect.unreachable();
  const days = Array.from({ length: 28 }, (_, i) => i + 1).filter((day) => {
    const stored = { ...task, cursor: epochMs(Date.UTC(2027, 1, day)) };
    return scheduleStep(cluster.state, stored, Date.UTC(2027, 1, day, 3))?.run === true;
  });
  expect(days).toEqual([7]);
});

test("a task names its next occurrence in its time zone", async () => {
  await applyTask({});
  const time = new Date((await shown()).next_ms).toLocaleTimeString("de", { timeZone: "Europe/Berlin" });
  expect(time).toBe("03:00:00");
  await applyTask({ schedule: undefined });
  expect(await shown()).toMatchObject({ schedule: null, next_ms: null });
});

test.each([
  [{ schedule: "0 3 * *" }, "schedule: must have five fields"],
  [{ schedule: "0 0 3 * * *" }, "schedule: must have five fields"],
  [{ schedule: "2030-01-01T03:00:00" }, "schedule: must have five fields"],
  [{ schedule: "61 * * * *" }, "schedule: is no valid cron expression"],
  [{ schedule: "@reboot" }, "schedule: is no valid cron expression"],
  [{ schedule: "0 0 30 2 *" }, "schedule: names no day that exists"],
  [{ time_zone: "Berlin" }, "time_zone: must be a time zone"],
  [{ volumes: { "/data": "1G" } }, "a run keeps no data"],
  [{ before_release: ["migrate"] }, "leave it to the scaling group"],
  [{ env: { KEY: { secret: "key" } } }, "the secret key does not exist"],
  [{ env: { URL: { database: "shop" } } }, "the database shop does not exist"],
  [{ env: { API: { address: "api" } } }, "there is no scaling group or standalone instance api"],
])("the task %j is refused", async (task, message) => {
  await expect(applyTask(task)).rejects.toThrow(message);
});

test("what a task uses cannot be removed", async () => {
  await cluster.send("PUT", "secrets/key", { secret: "value" });
  const env = { KEY: { secret: "key" }, API: { address: "api" } };
  await applyTask({ env }, { scaling_groups: { api: { image: "shop", size: 0 } } });
  for (const path of ["secrets/key", "images/shop", "elastic-clusters/api"])
    expect((await cluster.send("DELETE", path)).json().error.message).toContain("invoices");
});

test("tasks change only after the manifest's rollouts", async () => {
  const manifest = {
    images: images(),
    tasks: { invoices: INVOICES },
    scaling_groups: { web: { image: "shop" } },
  };
  const { job } = (await cluster.send("POST", "manifest/apply", { manifest })).json();
  const stages = cluster.state.jobStages.get(String(job))?.stages.map(({ text }) => text);
  expect(stages?.slice(-2)).toEqual(["wait for web", "create task invoices"]);
});

test("a repeated request starts one run", async () => {
  await applyTask({});

  const start = () =>
    cluster.send("POST", "tasks/invoices/runs", undefined, { ...ADMIN, "idempotency-key": "once" });
  const [first, second] = [(await start()).json(), (await start()).json()];
  expect([first.number, second.id]).toEqual([1, first.id]);
});

test("deleting or pruning a task that has runs says what is lost", async () => {
  await applyTask({});
  const lossesOf = async (...request: Parameters<ManifestCluster["send"]>) =>
    (await cluster.send(...request)).json().losses;
  const deletion = () => lossesOf("DELETE", "dry-run/muster/v1/tasks/invoices");
  expect(await deletion()).toEqual([]);

  await cluster.send("POST", "tasks/invoices/runs");
  const text = "Task invoices is deleted with the record and the output of its runs.";
  const loss = { of: "data", text, needs_force: false };
  expect(await deletion()).toEqual([loss]);
  const pruning = { manifest: { tasks: {} }, prune: true };
  expect(await lossesOf("POST", "dry-run/muster/v1/manifest/apply", pruning)).toEqual([loss]);
});
