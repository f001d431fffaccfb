import { readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import type { TaskView } from "#shared/contract/tasks.ts";
import type { InstanceSummary } from "#shared/contract/workloads.ts";
import { formCluster, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { runShellOn, terminalOn } from "#test/support/host-shell.ts";
import { commandsOf, mentioned, printed } from "#test/support/manual/doc-commands.ts";

// Tasks and commands of programs, on real agents. test/package/systemd/deployer-pipeline.test.ts runs them in containers.

const LONG = { timeout: 60_000, interval: 200 };

describe("tasks", { timeout: 120_000 }, () => {
  const stack = new AsyncDisposableStack();
  let agents: AgentProcess[];
  let own: AgentProcess;
  let root: string;

  const typed = (script: string) => runShellOn(own, script, root);
  const withStatus = (command: string) => typed(`${command} 2>&1 || echo "status $?"`);
  const instances = async () =>
    ((await own.get("/muster/v1/instances")).json.instances as InstanceSummary[]).map(({ name }) => name);
  const untilOnlyWebRuns = () => expect.poll(instances, LONG).toEqual(["web-1"]);

  beforeAll(async () => {
    const fleet = stack.use(await TestFleet.create({ env: { MUSTER_TRIAL: "on" } }));
    ({ root } = fleet);
    agents = await Promise.all([1, 2].map(() => fleet.add()));
    [own] = agents as [AgentProcess];
    await Promise.all(agents.map((agent) => agent.start()));
    await formCluster(agents);
    const shop = { image: "shop", env: { KEY: { secret: "key" }, MODE: "live" } };
    const manifest = {
      images: { shop: { command: ["sleep", "600"] } },
      scaling_groups: { web: { ...shop, update: { min_healthy_s: 0 } } },
      tasks: {
        invoices: { ...shop, command: ["sh", "-c", 'echo "$INSTANCE_NAME in $MODE"; sleep 1; echo done'] },
        broken: { ...shop, command: ["sh", "-c", 'echo "cannot use $KEY" >&2; exit 7'] },
        slow: { ...shop, timeout_s: 1 },
        endless: shop,
      },
    };
    await writeFile(join(root, "cluster.json"), JSON.stringify(manifest));
    await typed("printf hunter22 | muster secrets set key; muster apply -f cluster.json");
  });
  afterAll(() => stack.disposeAsync());

  test("a run prints its output, which stays readable after its instance is gone", async () => {
    const script = printed("TASKS", "muster apply -f", { "cluster.yaml": "cluster.json" });
    const [apply, run, list, show, logs] = commandsOf(script, 5);
    expect(await typed(apply)).toBe("nothing to change\n");
    const first = await typed(run);
    expect(await typed(list)).toMatch(/^invoices +on request +- +\S+ +succeeded$/m);
    expect(await typed(show)).toMatch(/^1 +\S+ +local +.* succeeded$/m);
    expect(await typed(logs)).toBe(first);
    const second = await typed("muster run invoices");
    expect([first, second]).toEqual(
      Array(2).fill(expect.stringMatching(/^invoices-run-\w{8} in live\ndone\n$/)),
    );
    await untilOnlyWebRuns();
    expect(await typed("muster tasks logs invoices --run 1; muster logs invoices")).toBe(first + second);
  });

  test("a failed run returns its exit code, and is an issue that does not quote its output", async () => {
    expect(await withStatus("muster run broken")).toBe(
      "cannot use hunter22\nmuster: run 1 of broken failed: exited with code 7\nstatus 7\n",
    );
    await expect
      .poll(() => typed("muster status"), LONG)
      .toContain("Run 1 of task broken failed: exited with code 7");
    const events = (await typed("muster events")).split("\n").filter((line) => line.includes("broken"));
    expect(events.map((line) => line.slice(22)).filter((text) => !text.includes("started"))).toEqual([
      "task broken was created",
      "task broken: run 1 failed: exited with code 7",
    ]);
    expect(await typed("muster status --json; muster tasks show broken --json; muster events")).not.toContain(
      "hunter22",
    );
  });

  test("a run ends at its timeout, on request, or with its task; and none overlaps it", async () => {
    expect(await withStatus("muster run slow")).toContain("failed: it did not finish within 1 s\nstatus 1");
    await typed("muster run endless --no-wait");
    expect(await withStatus("muster run endless")).toContain("run 1 has not ended");
    const stop = mentioned("muster tasks stop invoices", { invoices: "endless" });
    expect(await typed(stop)).toBe("run 1 of endless stopped by local\n");
    expect(await typed("muster events")).toContain("task endless: run 1 was stopped by local\n");
    await typed("muster run endless --no-wait");
    const status = async () =>
      (JSON.parse(await typed("muster tasks show endless --json")) as TaskView).runs[0]?.status;
    await expect.poll(status, LONG).toBe("running");
    await typed(mentioned("muster tasks delete invoices", { invoices: "endless" }));
    await untilOnlyWebRuns();
  });

  test("a command in a group's release has its variables, pipes and exit code", async () => {
    const script = `'tr a-z A-Z; echo $MODE $KEY >&2; exit 5'`;
    expect(await typed(`echo hello | muster run web -- sh -c ${script} 2>errors || echo $?`)).toBe(
      "HELLO\n5\n",
    );
    expect(await readFile(join(root, "errors"), "utf8")).toBe("live hunter22\n");
    expect(await withStatus("muster run web -- missing </dev/null")).toMatch(
      /^missing: No such file.*\nstatus 127/,
    );
    expect(await typed("muster audit")).toMatch(/instance\.exec +scaling-groups\/web/);
    await untilOnlyWebRuns();
    expect(await typed("muster events")).toMatch(/ web: a command of local ended$/m);
  });

  test("a command has a controlling terminal", async () => {
    await using terminal = terminalOn(
      own,
      `stty rows 31 cols 97; ${printed("TASKS", "muster run web")}`,
      root,
    );
    await terminal.waitForOutput(/[#$] $/);
    terminal.type("stty size; sleep 600\n");
    await terminal.waitForOutput(/31 97/);
    terminal.type("\u0003");
    await terminal.waitForOutput(/\^C[^]*[#$] $/);
    terminal.type("exit 3\n");
    expect(await terminal.ended).toBe(3);
  });

  test("a command that ignores signals ends when its user leaves", async () => {
    await using terminal = terminalOn(
      own,
      `muster run web -- sh -c 'trap "" HUP; echo up; sleep 600' </dev/null`,
      root,
    );
    await terminal.waitForOutput(/^up$/m);
    terminal.type("\u0003");
    await untilOnlyWebRuns();
  });
});
