import { afterEach, beforeEach, expect, test } from "vitest";

import { instanceCommands } from "#agent/cli/instances/instances.ts";
import { instanceRunId } from "#shared/issues/local-detection.ts";
import { HOST_RESTARTED } from "#shared/model/instance-reports.ts";
import { CliRunner } from "#test/support/clients/cli-runner.ts";

import { GanetiCluster } from "./ganeti-fixture.ts";

let cluster: GanetiCluster;
let cli: CliRunner;
beforeEach(async () => {
  cluster = await GanetiCluster.start();
  cli = await CliRunner.start(cluster.api, instanceCommands);
});
afterEach(async () => {
  await cli[Symbol.asyncDispose]();
  await cluster[Symbol.asyncDispose]();
});

const instances = (...argv: readonly string[]): Promise<string> => cli.run("instances", ...argv);

test("creates, stops, starts, moves and deletes an instance", async () => {
  expect(await instances()).toContain("no instances; create one");
  const spec = [
    "--image",
    "dummy+one",
    "--memory",
    "256M",
    "--vcpus",
    "2",
    "--on",
    "node2",
    "--param",
    "A=b=c",
  ];
  expect(await instances("create", "web", ...spec)).toBe("created instance web on node2.gnt.test");
  // Like an older agent, the fixture reports no resource usage for instances.
  expect((await instances("list")).split("\n").map((row) => row.split(/ {2,}/))).toEqual([
    ["INSTANCE", "STATUS", "HOST", "IMAGE", "MEMORY", "VCPUS", "ADDRESS", "USED", "CPU"],
    ["web", "running", "node2.gnt.test", "dummy+one", "256.0 MiB", "2", "-", "-", "-"],
  ]);
  expect(await instances("stop", "web")).toBe("stopped instance web");
  expect(await instances("show", "web")).toMatch(/status +stopped[^]*parameters +A=b=c/);
  expect(await instances("start", "web")).toBe("started instance web");
  expect(await instances("move", "web", "--to", "node3")).toBe("instance web is now on node3.gnt.test");
  expect(await instances("delete", "web")).toBe("deleted instance web");
});

test("shows why an instance is down", async () => {
  await instances("create", "web", "--image", "dummy+one", "--on", "node2");
  const { membership, registry } = cluster.api;
  const peer = [...registry.state.members.values()].find(({ name }) => name.startsWith("node2"))?.peer ?? "";
  const { report } = membership.view(peer);
  const { instances: reported } = report ?? {};
  if (report === null || reported === undefined) throw new Error("node2 has said nothing");
  const end = { why: "exited with code 78", code: 78, at: 1_700_000_000_000, said: "I try\nno file" };
  const down = reported.instances.map((one) => ({ ...one, state: "failed" as const, end }));
  membership.receive({ ...report, instances: { ...reported, instances: down } });
  expect(await instances("show", "web")).toMatch(
    /status +failed[^]*last exit +2023-11-14T22:13:20.000Z exited with code 78\n +I try\n +no file/,
  );
  const { answer: response } = await cluster.request({
    method: "GET",
    path: "/2/instances/web",
    user: "writer",
  });
  expect(response).toMatchObject({
    last_end: { reason: end.why, exit_code: 78, time: 1_700_000_000, output: ["I try", "no file"] },
  });
});

test("an instance on a dead host can be recreated elsewhere or deleted with --force", async () => {
  const spec = ["--image", "dummy+one", "--disk", "1G", "--disk-template", "file", "--on", "node3"];
  for (const name of ["lost", "kept"]) await instances("create", name, ...spec);
  await expect(instances("rebuild", "kept")).rejects.toThrow("has no lost disks to rebuild");
  const dead = [...cluster.api.registry.state.members.values()].find(({ name }) => name.startsWith("node3"));
  cluster.api.membership.setLiveness(String(dead?.peer), "dead");
  await expect(instances("delete", "lost")).rejects.toThrow("node3.gnt.test is unreachable; use --force");
  expect(await instances("delete", "lost", "--force")).toBe("deleted instance lost");
  await expect(instances("rebuild", "kept", "--to", "node2")).rejects.toThrow("use --force");
  expect(await instances("rebuild", "kept", "--to", "node2", "--force")).toBe(
    "instance kept is now on node2.gnt.test",
  );
  expect(await instances("show", "kept")).toMatch(/status +running/);
});

test("failed commands report the reason", async () => {
  await expect(instances("show", "web")).rejects.toThrow("the instance does not exist");
  await expect(instances("create", "web", "--image", "nope")).rejects.toThrow("do not offer image nope");
  await expect(instances("create", "no name!", "--image", "dummy+one")).rejects.toThrow(
    "letters, digits, '_'",
  );
  await expect(instances("start", "web")).rejects.toThrow("the instance web does not exist");
});

const CRASH = { why: "exited with code 1", code: 1, at: 0, said: "" };

test.each([
  ["that waits for its image", "starting", { state: "making" }, false],
  ["after a reboot", "starting", { state: "failed", end: { why: HOST_RESTARTED, at: 0, said: "" } }, false],
  ["that cannot start", "failed", { state: "failed", why: "no such file" }, false],
  ["that waits after a crash", "failed", { state: "failed", end: CRASH }, false],
  ["that restarts in a crash loop", "failed", { state: "starting", end: CRASH }, true],
  ["that briefly runs in a crash loop", "failed", { state: "up", end: CRASH }, true],
  ["that has recovered", "running", { state: "up", end: CRASH }, false],
] as const)("lists an instance %s as %s", async (_what, word, change, hasIssue) => {
  await instances("create", "web", "--image", "dummy+one");
  const { membership, registry } = cluster.api;
  const [instance] = registry.state.instances.values();
  const { report } = membership.view(instance?.host ?? "");
  if (instance === undefined || report?.instances === undefined) throw new Error("the host has no report");
  membership.receive({
    ...report,
    instances: {
      ...report.instances,
      instances: report.instances.instances.map((one) => ({ ...one, ...change })),
    },
    troubles: hasIssue ? [{ kind: "instance_failing", of: instanceRunId(instance), why: "", since: 0 }] : [],
  });
  expect(await instances("list")).toMatch(new RegExp(`^web +${word} `, "m"));
});
