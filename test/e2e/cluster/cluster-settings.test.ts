import { mkdir, readdir, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test, vi } from "vitest";

import type { Issue } from "#shared/model/issues.ts";
import { formCluster, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { runShellOn } from "#test/support/host-shell.ts";
import { commandsOf, mentioned, printed } from "#test/support/manual/doc-commands.ts";

const SOON = { timeout: 30_000, interval: 100 };

let fleet: TestFleet;
let [one, two, three] = [] as unknown as [AgentProcess, AgentProcess, AgentProcess];

const run = (script: string) => runShellOn(one, script, fleet.root);
const restartsOf = ({ output }: AgentProcess) => output.split('"restarting the agent"').length - 1;
const untilIssues = (kind: string, expected: readonly Partial<Issue>[]) =>
  vi.waitFor(async () => {
    const { issues } = (await one.get("/muster/v1/issues")).json as { issues: Issue[] };
    expect(issues.filter((issue) => issue.kind === kind)).toMatchObject(expected);
  }, SOON);

async function startHost(): Promise<AgentProcess> {
  const agent = await fleet.add();
  agent.settingsFile = join(fleet.root, `${agent.name}.json`);
  await writeFile(agent.settingsFile, JSON.stringify({ mesh_beacon: "off" }));
  await agent.start();
  return agent;
}

async function reload(agent: AgentProcess, settings: object): Promise<void> {
  await writeFile(agent.settingsFile ?? "", JSON.stringify({ mesh_beacon: "off", ...settings }));
  agent.signal("SIGHUP");
}

beforeEach(async () => {
  fleet = await TestFleet.create();
  [one, two, three] = await Promise.all([startHost(), startHost(), startHost()]);
  await formCluster([one, two, three]);
});
afterEach(() => fleet[Symbol.asyncDispose]());

test("the manual's commands change, compare and restore settings, and a host's file wins", async () => {
  const [forAll, forOne, get, unset] = commandsOf(
    printed("SETTINGS", "muster config set", { two: two.name }),
    4,
  );
  const [list, diff, history, rollback] = commandsOf(printed("SETTINGS", "muster config list"), 4);
  expect(await run(mentioned("muster agent --help"))).toContain("--database-backup-keep-days");
  expect(await run(forAll)).toMatch(/backup_keep_days +30 +cluster +host-1, host-\d, host-\d/);
  expect(await run(`${forOne}; ${get}`)).toMatch(/log\.level +debug +host *$/m);
  expect(await run(`${unset}; ${diff}`)).toContain("the hosts have the same settings");
  expect(await run(`${rollback}; ${list}`)).toMatch(/host host-2 +log\.level +debug/);
  expect(await run(history)).toMatch(/^4 .* local +host host-2 +log\.level +- +debug/m);
  await expect(run("muster config set database.backup_path=/nowhere")).rejects.toThrow("root must create it");

  await reload(three, { database: { backup_keep_days: 1 } });
  await untilIssues("settings_differ", [{ subject: "database.backup_keep_days", hosts: [three.name] }]);
  expect(await run(diff)).toMatch(/backup_keep_days +1 +file +host-3/);
  expect(await run(`${forAll} --host host-3`)).toContain("On host-3, remove the setting");
  await reload(three, { databse: {} });
  await untilIssues("settings_rejected", [{ hosts: [three.name] }]);
  await reload(three, {});
  await run("muster config set database.backup_keep_days=2 --host host-3");
  await untilIssues("settings_differ", []);
});

test("backups, listeners, logins and the log follow their settings without a restart", async () => {
  await run("muster databases create shop --memory 32M");
  const login = async () => (await two.call("/2/info", { auth: "ann:secret" })).status;
  const keystone = async () => (await two.call("/v3/auth/tokens", { method: "POST", body: {} })).status;
  expect([await login(), await keystone()]).toEqual([401, 401]);
  await mkdir(join(fleet.root, "share"));
  await run(`echo 'ann secret write' > users; echo sesame > password
    muster config set database.backup_path=$PWD/share ganeti.users=$PWD/users sentinel.password_file=$PWD/password openstack.identity=on
    muster databases backup shop`);
  expect(await readdir(join(fleet.root, "share"), { recursive: true })).toContainEqual(
    expect.stringContaining("backup.json"),
  );
  expect([await login(), await keystone()]).toEqual([200, 400]);

  // A host that uses the share for something else rejects the backup settings.
  const conflicting = { exports_path: join(fleet.root, "share") };
  const rejection = { meaning: expect.stringMatching(/disabled on host-\d: backups/) };
  for (const agent of fleet.agents) await reload(agent, conflicting);
  await untilIssues("settings_rejected", [rejection, rejection, rejection]);
  await expect(run("muster databases backup shop")).rejects.toThrow("are disabled on host-");
  const [{ host: primary }] = (await one.get("/muster/v1/databases/sets/shop")).json.nodes;
  for (const agent of fleet.agents) if (agent.name === primary) await reload(agent, {});
  await untilIssues("settings_rejected", [rejection, rejection]);
  expect(await run("muster databases backup shop")).toContain(primary);
  for (const agent of fleet.agents) await reload(agent, {});
  await untilIssues("settings_rejected", []);

  await run("muster config set database.backup_keep_days=30");
  await expect(run("muster config rollback")).rejects.toThrow(
    "deletes the backups that are older than 7 days",
  );
  expect(await run("muster config rollback --force")).toMatch(/backup_keep_days +7 +default/);

  const moved = fleet.net.address(99);
  await run(
    `muster config set --host host-2 sentinel.listen=${moved}:26000 database.health_listen=${moved}:26001 database.port_listen=${moved}`,
  );
  const { port } = (await one.get("/muster/v1/databases/sets/shop")).json;
  for (const target of [26_000, port])
    await vi.waitFor(
      async () => expect(await run(`redis-cli -h ${moved} -p ${target} role`)).toContain("NOAUTH"),
      SOON,
    );
  expect(await run(`redis-cli -h ${moved} -p 26000 -a sesame role`)).toContain("shop");
  expect((await fetch(`http://${moved}:26001/health`)).status).toBe(200);
  await expect(run(`redis-cli -h ${two.address} -p 26379 ping`)).rejects.toThrow("refused");

  await run("muster config set log.level=trace log.format=pretty; muster config unset ganeti.users");
  expect(await login()).toBe(401);
  await two.until(
    "a component logs details as text",
    async () => (await two.get("/muster/v1/health/live")) && /DEBUG|TRACE/.test(two.output),
  );
  expect(fleet.agents.map(restartsOf)).toEqual([0, 0, 0]);
});

test("a rolling restart applies pending settings and keeps the primary; a new host needs none", async () => {
  await run("muster databases create shop --memory 32M");
  const failovers = async () => (await one.get("/muster/v1/databases/sets/shop")).json.history;
  const before = await failovers();
  expect(before).toHaveLength(1);
  expect(await run("muster config set raft.election_ms=2000")).toContain("muster restart --rolling");
  for (const agent of fleet.agents)
    await reload(agent, {
      images: [{ name: "web", command: [agent === two ? "/opt/web-1" : "/opt/web-2"] }],
    });
  await untilIssues("restart_required", [{ command: "muster restart --rolling" }]);
  await run(printed("SETTINGS", "muster restart"));
  await untilIssues("restart_required", []);
  await untilIssues("images_differ", [{ subject: "web", hosts: [two.name] }]);
  expect(await failovers()).toEqual(before);

  const four = await startHost();
  await runShellOn(
    four,
    `muster join ${JSON.parse(await run("muster token create --json")).token}`,
    fleet.root,
  );
  expect(await runShellOn(four, "muster config get raft", fleet.root)).toMatch(
    /election_ms +2000 +cluster *$/m,
  );
  expect(fleet.agents.map(restartsOf)).toEqual([1, 1, 1, 1]);
});

test("while a voter is down, a change needs --skip-unreachable and no other voter restarts", async () => {
  await three.stop();
  await expect(run("muster config set log.level=debug")).rejects.toThrow("host-3 cannot be reached");
  await run("muster config set log.level=debug --skip-unreachable");
  await expect(run("muster restart host-2")).rejects.toThrow("bring back host-3 first");
  expect(restartsOf(two)).toBe(0);
  await three.start();
  await three.untilLogged("applied changed settings");
});
