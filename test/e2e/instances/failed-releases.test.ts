import { writeFile } from "node:fs/promises";
import { join } from "node:path";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { formCluster, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { runShellOn, terminalOn } from "#test/support/host-shell.ts";
import { commandsOf, mentioned, printed } from "#test/support/manual/doc-commands.ts";

const LONG = { timeout: 60_000, interval: 200 };
/** The reason of a failure is not the last line, which the job's error quotes. */
const PROGRAM = `
echo "starting $VERSION"
[ "$VERSION" != broken ] || { echo "the setting TEAPOT is missing"; echo "giving up"; exit 3; }
trap 'echo "stopping $VERSION"; exit' TERM
while :; do sleep 0.1; done 2>/dev/null`;
const MIGRATION = 'echo "migrating to $VERSION"; [ "$VERSION" != unmigratable ]';

describe("releases of a group", { timeout: 120_000 }, () => {
  const stack = new AsyncDisposableStack();
  let own: AgentProcess;
  let root: string;

  const typed = (script: string) => runShellOn(own, script, root);

  /** Returns what `muster apply` prints. */
  async function release(name: string, version: string): Promise<string> {
    const group = {
      image: "app",
      size: 2,
      env: { VERSION: version },
      before_release: ["sh", "-c", MIGRATION],
      update: { min_healthy_s: version === "broken" ? 5 : 0, batch: 2 },
    };
    const manifest = {
      images: { app: { command: ["sh", join(root, "app.sh")] } },
      scaling_groups: { [name]: group },
    };
    await writeFile(join(root, "cluster.json"), JSON.stringify(manifest));
    return typed('muster apply -f cluster.json 2>&1 || echo "status $?"');
  }

  beforeAll(async () => {
    const fleet = stack.use(await TestFleet.create({ env: { MUSTER_TRIAL: "on" } }));
    ({ root } = fleet);
    const agents = await Promise.all([1, 2].map(() => fleet.add()));
    [own] = agents as [AgentProcess];
    await Promise.all(agents.map((agent) => agent.start()));
    await formCluster(agents);
    await writeFile(join(root, "app.sh"), PROGRAM);
  });
  afterAll(() => stack.disposeAsync());

  test("a failed release leaves its reason in apply, the logs, the history and the events", async () => {
    const [logs, releases, events, rollback] = commandsOf(printed("RELEASES", "muster logs farm"), 4);
    for (const version of ["one", "two"]) await release("farm", version);
    const applied = await release("farm", "broken");
    expect(applied).toMatch(
      /^The last output of farm-\d .*\n {2}starting \*{8}\n {2}the setting TEAPOT[^]*^status 1$/m,
    );
    expect(await typed(logs)).toMatch(/^farm-\d \(removed\) \| the setting TEAPOT is missing$/m);
    expect(await typed(mentioned("muster logs farm"))).toMatch(
      /^farm-release-\w+ \(removed\) \| migrating to broken$/m,
    );
    expect(await typed(releases)).toMatch(
      /^3 +\S+ +local +failed +app\+1 +env.VERSION: changed\n +failed: farm-\d: .*code 3/m,
    );
    expect(await typed(events)).toMatch(/ {2}farm: release 3 failed, and 2 stays live: farm-\d/);
    await typed(rollback);
    expect(await typed(mentioned("muster logs farm-3"))).toBe("starting two\nstopping two\n");
    expect(await typed(releases)).toMatch(
      /^4 .* live .* rollback to 1\n +env.VERSION: changed$[^]*^2 .* rolled back /m,
    );
  });

  test("following a group prints every line of a release once", async () => {
    await release("shop", "one");
    await using terminal = terminalOn(own, mentioned("muster logs farm -f").replace("farm", "shop"), root);
    const followed = () =>
      terminal.output
        .split(/\r?\n/)
        .filter(Boolean)
        .map((line) => line.replace(/-release-\w+/, "").replace(" (removed)", ""))
        .toSorted();
    await expect.poll(followed, LONG).toHaveLength(3);
    await release("shop", "two");
    await expect
      .poll(followed, LONG)
      .toEqual([
        "shop | migrating to one",
        "shop | migrating to two",
        ...[1, 2].flatMap((n) => [`shop-${n} | starting one`, `shop-${n} | stopping one`]),
        ...[3, 4].map((n) => `shop-${n} | starting two`),
      ]);
  });

  test("the output of a failed first before_release is found under the name of the group", async () => {
    expect(await release("blog", "unmigratable")).toContain("status 1");
    expect(await typed("muster logs blog")).toBe("migrating to unmigratable\n");
  });
});
