import { appendFile, mkdir, mkdtemp, readdir, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { Cursors } from "#agent/api/native/group-log/cursors.ts";
import { clientCommand, targetOf, type ConnectionOptions } from "#agent/cli/command/connection-options.ts";
import { eventAndLogCommands } from "#agent/cli/status/events-and-logs.ts";
import { ScalingGroupLog } from "#agent/cli/status/scaling-group-logs.ts";
import { instanceOutputIn, KeptOutputs } from "#agent/telemetry/issues/kept-outputs.ts";
import { readOutput } from "#agent/telemetry/issues/workload-output.ts";
import type { GroupLog } from "#shared/contract/group-log.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { KEPT_OUTPUT_MS } from "#shared/model/kept-output.ts";
import { instanceNamed } from "#shared/registry/queries/instances.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { CliRunner } from "#test/support/clients/cli-runner.ts";
import { DIAGNOSTICS_STUB } from "#test/support/fakes/diagnostics-stub.ts";
import { basic } from "#test/support/fakes/fake-api.ts";
import { ManifestCluster } from "#test/support/instances/manifest-cluster.ts";

// Fake hosts run the instances. Their output is in real files, which the real `KeptOutputs` keeps.

const CI = basic("ci", "deploys!");

let cluster: ManifestCluster;
let cli: CliRunner;
let root: string;
let stores: Map<string, KeptOutputs>;
let removals: Promise<unknown>;
/** The instances that have output, by UUID. */
const printers = new Map<string, Instance>();
let unreachable: string | null;

const muster = async (line: string): Promise<string> => (await removals, cli.run(...line.split(" ")));
const instanceOf = (name: string) => instanceNamed(cluster.state, name) ?? expect.fail(`no instance ${name}`);
const groupSpec = (release: number, size = 2) => ({
  image: "dummy+one",
  size,
  params: { release: String(release) },
});
const release = (number: number, size = 2) =>
  cluster.apply({ scaling_groups: { web: groupSpec(number, size) } });

async function print(name: string, text: string): Promise<void> {
  const { host, uuid } = instanceOf(name);
  const { directory } = instanceOutputIn(join(root, host ?? "", "instances"), uuid);
  printers.set(uuid, instanceOf(name));
  await mkdir(directory, { recursive: true });
  await appendFile(join(directory, "output.log"), text);
}

beforeEach(async () => {
  root = await mkdtemp(join(tmpdir(), "muster-group-log-"));
  cluster = await ManifestCluster.start();
  const { registry, clock, log } = cluster.api;
  [stores, removals, unreachable] = [new Map(), Promise.resolve(), null];
  for (const self of cluster.state.members.keys()) {
    const deps = { registry, clock, log, self, privileged: async () => null };
    stores.set(self, new KeptOutputs(deps, { dataDir: join(root, self) }));
  }
  registry.watch(["instances"], () => {
    for (const [uuid, instance] of printers) {
      if (cluster.state.instances.has(uuid)) continue;
      printers.delete(uuid);
      const host = instance.host ?? "";
      const remove = () => rm(join(root, host, "instances", uuid), { recursive: true });
      removals = Promise.all([removals, stores.get(host)?.keep(instance).then(remove)]);
    }
  });
  vi.spyOn(DIAGNOSTICS_STUB, "keptOutputs").mockImplementation(
    async (host, query) => stores.get(host)?.list(query) ?? [],
  );
  vi.spyOn(DIAGNOSTICS_STUB, "logs").mockImplementation(async (host, query) => {
    if (host === unreachable) throw new AppError("peer_unreachable", { peer: host });
    const own = instanceOutputIn(join(root, host, "instances"), query.uuid);
    return readOutput(stores.get(host)?.locationOf(query.uuid) ?? own, query, null);
  });
  const followed = new ScalingGroupLog("web", { lines: 1, follow: true });
  cli = await CliRunner.start(cluster.api, (program) => {
    eventAndLogCommands(program);
    // One round of `muster logs web --follow`, without the pause between rounds.
    clientCommand(program, "poll", "").action(async (options: ConnectionOptions) => {
      for (const target = await targetOf(options); await followed.poll(target););
    });
  });
  await cluster.apply({
    instances: { other: { image: "dummy+one" } },
    scaling_groups: { web: groupSpec(1) },
  });
  await print("other", "not in the group\n");
});
afterEach(async () => {
  printers.clear();
  await removals;
  vi.restoreAllMocks();
  process.exitCode = undefined;
  await cli[Symbol.asyncDispose]();
  await cluster[Symbol.asyncDispose]();
  await rm(root, { recursive: true });
});

test("a group's log has each instance's last lines after its name, without control characters", async () => {
  await print("web-1", "old\none\r\ntwo");
  await print("web-2", "\u001b[31mred\u0007\n");
  expect(await muster(`${"muster logs web".replace("muster ", "")} -n 2`)).toBe(
    "web-1 | one\nweb-1 | two\nweb-2 | red\\u0007",
  );
  const chunks = (await muster("logs web -n 1 --json")).split("\n").map((line) => JSON.parse(line));
  expect(chunks).toMatchObject([{ instance: "web-1", kind: "instance", text: "two" }, { instance: "web-2" }]);
});

test("--on selects the instances on one host", async () => {
  for (const name of ["web-1", "web-2"]) await print(name, "up\n");
  expect(await muster(`logs web --on ${nameOf(cluster.state, instanceOf("web-2").host ?? "")}`)).toBe(
    "web-2 | up",
  );
});

test("an instance of the same name takes precedence, unless --kind names the group", async () => {
  await cluster.apply({ instances: { web: { image: "dummy+one" } } });
  await print("web", "alone\n");
  await print("web-1", "grouped\n");
  expect(await muster("logs web")).toBe("alone");
  expect(await muster("logs web --kind scaling-group")).toBe("web-1 | grouped");
  await expect(muster("logs other --kind scaling-group")).rejects.toThrow(
    "the scaling group other does not exist",
  );
  await expect(muster("logs nothing")).rejects.toThrow(
    "a database, instance or host named nothing does not exist",
  );
});

test("an unreachable host fails the command, but hides no other instance", async () => {
  const errors = vi.spyOn(process.stderr, "write").mockReturnValue(true);
  unreachable = instanceOf("web-1").host;
  await print("web-2", "up\n");
  expect(await muster("logs web")).toBe("web-2 | up");
  expect(errors.mock.calls).toEqual([[expect.stringContaining("muster: web-1: ")]]);
  expect(process.exitCode).toBe(1);
});

test("following prints each line once: old instances to their last, and new ones from their first", async () => {
  await print("web-1", "old\nlast\n");
  await print("web-2", "half");
  expect(await muster("poll")).toBe("web-1 | last");
  await print("web-2", " a line\nbye");
  await release(2);
  // These come and go between two polls.
  await print("web-3", "brief\nlife\n");
  await release(3);
  const many = Array.from({ length: 30_000 }, (_, n) => `line ${n} of many\n`);
  await print("web-5", many.join(""));
  const lines = (await muster("poll")).split("\n");
  expect(lines.slice(0, 4)).toEqual([
    "web-2 | half a line",
    "web-2 | bye",
    "web-3 (removed) | brief",
    "web-3 (removed) | life",
  ]);
  expect(lines.slice(4).join("\n")).toBe(
    many
      .map((line) => `web-5 | ${line}`)
      .join("")
      .trimEnd(),
  );
  expect(await muster("poll")).toBe("");
});

test("a replaced instance's output is shown by both names, with the group's only for an hour, and then expires", async () => {
  vi.spyOn(process.stderr, "write").mockReturnValue(true);
  await print("web-1", "last line\n");
  await release(2);
  await print("web-3", "hello\n");
  expect(await muster("logs web")).toBe("web-1 (removed) | last line\nweb-3 | hello");
  cluster.api.clock.jumpWall(2 * 3_600_000);
  expect(await muster("logs web")).toBe("web-3 | hello");
  expect(await muster("logs web --all")).toContain("last line");
  expect(await muster("logs web-1")).toBe("last line");
  cluster.api.clock.jumpWall(KEPT_OUTPUT_MS);
  for (const store of stores.values()) await store.expire();
  await expect(muster("logs web-1")).rejects.toThrow("does not exist");
});

test("a deployer reads the kept output of its own group, but not that of a former group with the same name", async () => {
  const read = async (path: string) => (await removals, cluster.send("GET", path, undefined, CI));
  const user = { name: "ci", password: "deploys!", role: "deployer", deploys: { scaling_groups: ["web"] } };
  await cluster.send("POST", "users", user);
  await cluster.apply({ scaling_groups: { payroll: groupSpec(1, 1) } });
  await print("payroll-1", "salaries\n");
  await print("web-2", "former\n");
  const { host } = instanceOf("web-2");
  await cluster.apply({ scaling_groups: { payroll: groupSpec(2, 1), web: groupSpec(2) } });
  expect((await read("logs/web-2")).json().text).toBe("former\n");
  expect((await read("logs/payroll-1")).statusCode).toBe(404);

  await cluster.untilSucceeded((await cluster.send("DELETE", "elastic-clusters/web")).json().job);
  await release(1, 1);
  expect((await read("logs/web-2")).statusCode).toBe(404);
  expect((await read("elastic-clusters/web/logs?removed=all")).body).not.toContain("former");
  await stores.get(host ?? "")?.expire();
  expect(stores.get(host ?? "")?.list({ name: "web-2" })).toEqual([]);
  expect((await readdir(join(root, host ?? "", "kept-output"))).length).toBeLessThanOrEqual(1);
});

test("a cursor selects nothing outside its group, and a damaged one is refused", async () => {
  const { host, uuid } = instanceOf("other");
  const position = { host: cluster.state.members.get(host ?? "")?.uid ?? 0, uuid, at: "", isDue: true };
  const cursor = new Cursors().encode({ index: 0, positions: [position] });
  const { instances } = (
    await cluster.send("GET", `elastic-clusters/web/logs?cursor=${cursor}`)
  ).json<GroupLog>();
  expect(instances.map(({ name }) => name)).toEqual(["web-1", "web-2"]);
  expect((await cluster.send("GET", "elastic-clusters/web/logs?cursor=abc")).statusCode).toBe(400);
});

test("a large group's log comes in several responses, and following it asks no host in vain", async () => {
  await cluster.apply({ scaling_groups: { web: { ...groupSpec(1, 250), memory: 1 } } });
  const names = [...cluster.state.instances.values()].flatMap(({ name }) => (name === "other" ? [] : name));
  for (const name of names) await print(name, "first\nlast\n");
  expect((await cluster.send("GET", "elastic-clusters/web/logs")).json()).toMatchObject({
    more: true,
    cursor: /^stored/,
  });
  expect((await muster("poll")).split("\n").toSorted()).toEqual(
    names.map((name) => `${name} | last`).toSorted(),
  );
  vi.mocked(DIAGNOSTICS_STUB).keptOutputs.mockClear();
  await print(names.at(-1) ?? "", "more\n");
  expect(await muster("poll")).toBe(`${names.at(-1)} | more`);
  expect(vi.mocked(DIAGNOSTICS_STUB).keptOutputs.mock.calls).toEqual([]);
});
