import { randomBytes } from "node:crypto";
import { existsSync } from "node:fs";
import { readdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { untilSettled } from "#test/e2e/cluster/cluster-helpers.ts";
import { leaderOf, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { runShellOn } from "#test/support/host-shell.ts";
import { blocksIn, commandsOf, mentioned, printed, readPage } from "#test/support/manual/doc-commands.ts";
import { policiesWith } from "#shared/contract/scaling-group-policies.ts";

// Runs docs/guides/APPLY.md on real agents. Without systemd no image from the registry can start, so the images here are fake
// ones with a file. test/package/systemd/ starts real ones.

const LONG = { timeout: 90_000, interval: 200 };
const [SECTIONS = ""] = blocksIn(readPage("MANIFEST"), "yaml");
const WITH_HEALTH_POLICY = JSON.stringify({
  scaling_groups: { web: { image: "web", policies: policiesWith({}, { heal: true }) } },
});
const REPORTER = {
  name: "reporter",
  command: ["sh", "-c", "echo got:$OSP_KEY:$(cat $OSP_FILE):$OSP_FILE; exec sleep 999"],
};

let fleet: TestFleet;
let agents: AgentProcess[];
let one: AgentProcess;

const run = (script: string, agent = one) => runShellOn(agent, script, fleet.root);
const save = (name: string, content: string | Buffer) => writeFile(join(fleet.root, name), content);
const group = async (agent = one) => (await agent.get("/muster/v1/elastic-clusters/web")).json;
const example = (): string =>
  SECTIONS.replace("three:", `${agents[2]?.name}:`).replace("{ file:", "{ kind: fake, file:");

async function startCluster(of: TestFleet): Promise<AgentProcess[]> {
  const started = await of.startCluster(3);
  await untilSettled(started);
  return started;
}

beforeEach(async () => {
  fleet = await TestFleet.create({ env: { MUSTER_IMAGES: JSON.stringify([REPORTER]) } });
  agents = await startCluster(fleet);
  [one] = agents as [AgentProcess];
  await save("web.tar.gz", randomBytes(1_300_000));
  await run("echo hunter2 | muster secrets set api-key");
});
afterEach(() => fleet[Symbol.asyncDispose]());

test("the example applies, changes, exports, and rebuilds another cluster", async () => {
  const [exporting, dryRun, apply] = commandsOf(
    printed("APPLY", "muster export", { exported: "cluster" }),
    3,
  );
  await save("cluster.yaml", example());
  expect(await run(dryRun)).toMatch(/^\+ database shop$[^]*^Dry run: nothing was changed/m);
  expect(await run(apply)).toContain("applied 12 changes");
  expect(await run(apply)).toBe("nothing to change\n");
  expect(await run(`${exporting}; ${mentioned("muster apply")} -f cluster.yaml --prune`)).toBe(
    "nothing to change\n",
  );

  await save("part.yaml", WITH_HEALTH_POLICY);
  await run("muster apply -f part.yaml");
  expect(await group()).toMatchObject({ size: 2, policies: [{ name: "heal" }] });
  expect((await one.get("/clustering/v1/profiles")).json.profiles, "the former profile is gone").toHaveLength(
    1,
  );
  await save("part.yaml", "databases: { shop: { replicas: 2, memory: 300M, durability: fast } }");
  expect(await run("muster apply -f part.yaml --force")).toMatch(
    /memory: 256M -> 300M[^]*allkeys-lru -> \(removed\)/,
  );

  const whole = await run("muster export --with-secrets --files images | tee whole.yaml");
  await using other = await TestFleet.create();
  const [fresh] = (await startCluster(other)) as [AgentProcess];
  await expect(run("muster apply -f whole.yaml", fresh)).rejects.toThrow(
    /whole.yaml:\d+:\d+: .*the secret api-key does not exist/,
  );
  await run("echo hunter2 | muster secrets set api-key; muster apply -f whole.yaml", fresh);
  const idOf = async (agent: AgentProcess): Promise<string> =>
    (await agent.get("/muster/v1/cluster")).json.id;
  expect(whole).toContain(await idOf(one));
  expect(await run("muster export --with-secrets --files images", fresh)).toBe(
    whole.replace(await idOf(one), await idOf(fresh)),
  );

  await run(
    "echo '{ instances: {}, scaling_groups: {}, databases: {} }' | muster apply -f - --prune --force",
  );
  expect(await run("muster databases backups; muster databases; muster instances")).toMatch(
    / redis [^]*no databases[^]*no instances/,
  );
  await run(`${mentioned("muster secrets remove")} api-key`);
  expect(agents.map(({ output }) => output).join() + (await run("muster audit --json"))).not.toMatch(
    /hunter2|aHVudGVyMg/,
  );
});

test("the job survives the loss of the leader, and so does the image's file", async () => {
  const leader = await leaderOf(agents);
  const other = agents.find((agent) => agent !== leader) as AgentProcess;
  const manifest = (command: string) => `
images: { web: { kind: fake, file: web.tar.gz, command: [${command}] } }
groups: { draining: { alloc_policy: unallocable } }
hosts: { ${leader.name}: { group: draining } }
scaling_groups: { web: { image: web, size: 2 } }
users: { ${command}: {} }`;
  await save("cluster.yaml", manifest("first"));
  await run("muster apply -f cluster.yaml", leader);
  await save("cluster.yaml", manifest("second"));
  const submitted = await run("muster apply -f cluster.yaml --no-wait --json", leader);
  await vi.waitFor(async () => expect((await group(other)).status).toBe("updating"), LONG);
  await leader.stop("SIGKILL");

  await vi.waitFor(() => run(`muster jobs wait ${JSON.parse(submitted).job}`, other), LONG);
  expect((await group(other)).instances).toMatchObject([{ image: "web+2" }, { image: "web+2" }]);
  expect(await run("muster apply -f cluster.yaml; muster export --files images >/dev/null", other)).toBe(
    "nothing to change\n",
  );
  const [copy = ""] = await readdir(join(fleet.root, "images"));
  expect(
    (await readFile(join(fleet.root, "images", copy))).equals(await readFile(join(fleet.root, "web.tar.gz"))),
  ).toBe(true);
});

test("without systemd, a host's own image gets secrets only as parameters, and their files go with it", async () => {
  const apply = (env: string) =>
    run(`echo 'instances: { app: { image: reporter, env: ${env} } }' | muster apply -f -`);
  await expect(apply("{ LD_PRELOAD: /tmp/a.so }")).rejects.toThrow(
    "do not allow variables without the prefix OSP_",
  );
  await apply("{ OSP_KEY: { secret: api-key }, OSP_FILE: { secret_file: api-key } }");
  const file = await vi.waitFor(
    async () =>
      /got:hunter2:hunter2:(\S+)/.exec(await run("muster logs app"))?.[1] ?? expect.fail("no output yet"),
    LONG,
  );
  await run("muster instances delete app");
  expect(existsSync(file)).toBe(false);
});

test("status and apply name instances with an outdated secret or password, until they restart", async () => {
  const env = { OSP_FILE: { secret_file: "api-key" } };
  const manifest = {
    databases: { shop: { replicas: 1 } },
    instances: { app: { image: "reporter", env: { ...env, OSP_URL: { database: "shop" } } } },
    scaling_groups: { web: { image: "reporter", size: 2, env, update: { min_healthy_s: 0 } } },
  };
  await save("app.yaml", JSON.stringify(manifest));
  await run("muster apply -f app.yaml");
  const untilApplyPrints = (...notes: readonly string[]) =>
    vi.waitFor(async () => {
      const lines = (await run("muster apply -f app.yaml")).split("\n").filter((line) => line !== "");
      expect(lines).toEqual([...notes, "nothing to change"]);
    }, LONG);
  const app =
    "Instance app runs with an outdated value of secret api-key and an outdated password of database shop; run `muster instances restart app`.";
  const web =
    "Instances web-1, web-2 of scaling group web run with an outdated value of secret api-key; run `muster scaling-groups restart web`.";

  await run("echo changed | muster secrets set api-key; muster databases logins rotate shop");
  await untilApplyPrints(app, web);
  for (const agent of agents) {
    await agent.stop();
    await agent.start();
    await untilSettled(agents);
  }
  await untilApplyPrints(app, web);
  expect(await run("muster status || true")).toContain("muster scaling-groups restart web");

  await run(`muster scaling-groups restart web`);
  await untilApplyPrints(app);
  await run(`muster instances restart app`);
  await untilApplyPrints();
});
