import { readFile, stat, symlink } from "node:fs/promises";
import { join } from "node:path";

import { afterAll, beforeAll, beforeEach, describe, expect, test } from "vitest";

import {
  ADMIN,
  leaderOf,
  TestFleet,
  untilCertified,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import { commandsOf, mentioned, printed } from "#test/support/manual/doc-commands.ts";
import { runShellOn, runWithPassword } from "#test/support/host-shell.ts";
import { ROOT } from "#test/tidy/repository-files.ts";

import { membersOf, untilClusterHealthy, untilSettled } from "#test/e2e/cluster/cluster-helpers.ts";

// Runs the manual's commands for hosts, access, monitoring and the APIs on a cluster that those commands build.
// Commands that need the installed package are in test/package/systemd/.

const SOCKET = "/run/muster/muster.sock";

let fleet: TestFleet;
let [one, two, three, four] = [] as unknown as [AgentProcess, AgentProcess, AgentProcess, AgentProcess];

const runScript = (script: string, on = one) => runShellOn(on, script, fleet.root);
const asAdmin = (command: string, on = one) =>
  runWithPassword(on, command, { password: ADMIN.password, cwd: fleet.root });
const at = ({ address, apiPort }: AgentProcess) => `${address}:${apiPort}`;
const file = (name: string) => readFile(join(fleet.root, name), "utf8");
const member = async ({ name }: AgentProcess) => (await membersOf(one)).find((found) => found.name === name);
/** Returns the user and host substitutions for the docs' curl examples. */
const adminAtOne = () => ({ "-u admin": `-u ${ADMIN.username}`, "HOST:9443": at(one) });
const statusFor = async (auth: string) => (await one.call("/muster/v1/members", { auth })).status;
const passwordIn = (output: string) => /(\S+) \(shown only once\)/.exec(output)?.[1] ?? expect.fail(output);

async function joinByPasswordAndToken(): Promise<void> {
  expect(await asAdmin(`muster join ${at(one)} --admin ${ADMIN.username}`, two)).toContain("with uid 2");

  // Only a host with the package can allow images.
  const [create, joinByToken] = commandsOf(
    printed("HOSTS", "(umask 077; muster token", { " --allow-images": "" }),
    2,
  );
  await runScript(create);
  expect((await stat(join(fleet.root, "token"))).mode & 0o777).toBe(0o600);
  await runScript(joinByToken, three);
  await untilClusterHealthy(one, 3);
  expect(await member(three)).toMatchObject({ rack_id: "r4" });
}

beforeAll(async () => {
  const services = [{ binary: "nginx", cluster: "web", check: { heartbeat: true } }];
  fleet = await TestFleet.create({ env: { MUSTER_SERVICES: JSON.stringify(services) } });
  [one, two, three, four] = [await fleet.add(), await fleet.add(), await fleet.add(), await fleet.add()];
  await Promise.all(fleet.agents.map((agent) => agent.start()));
  await one.create();
  await one.untilState("completed");
  await joinByPasswordAndToken();
  await untilCertified([one, two, three]);
  await runScript("muster ca > ca.pem");
});
beforeEach(() => untilSettled([one, two, three]));
afterAll(() => fleet[Symbol.asyncDispose]());

describe("hosts", () => {
  test("`muster token` lists which host used a token, and revokes an unused one", async () => {
    await runScript("muster token create");
    const listed = await runScript(mentioned("muster token list"));
    expect(listed).toContain(three.name);
    const [, id = ""] = /^(\S+) +valid /m.exec(listed) ?? expect.fail(listed);
    await runScript(mentioned("muster token revoke ID", { ID: id }));
    expect(await runScript("muster token list")).not.toMatch(/ valid /);
  });

  test("join by a bootstrap request, and are removed while alive by `muster remove --force`", async () => {
    const request = printed("api/redis", "curl --unix-socket", {
      [SOCKET]: four.socketPath,
      "10.0.0.1": at(one),
      '"admin"': `"${ADMIN.username}"`,
      PASSWORD: ADMIN.password,
    });
    expect(JSON.parse(await runScript(request))).toHaveProperty("bootstrap_status.state");
    await four.untilState("completed");
    await untilClusterHealthy(one, 4);

    await runScript(mentioned("muster remove NAME --force", { NAME: four.name }));
    await untilClusterHealthy(one, 3);
    await four.stop();
  });

  test("hand over leadership", async () => {
    const before = await leaderOf([one, two, three]);
    await runScript("muster leader", before);
    await one.until("another one leads", async () => (await leaderOf([one, two, three])) !== before);
    await runScript(mentioned("muster leader --to one", { one: before.name }));
    await one.until("it leads again", async () => (await member(before))?.role === "leader");
  });

  test("are drained, and kept from voting", async () => {
    const untilNoVoter = () =>
      one.until("it does not vote", async () => /learner|standby/.test((await member(two))?.role ?? ""));
    const [drain, undrain] = commandsOf(printed("HOSTS", "muster drain", { two: two.name }), 2);
    expect(await runScript(drain)).toContain(`${two.name} is drained`);
    expect((await member(two))?.role).toBe("voter");
    await runScript(undrain);
    await untilClusterHealthy(one, 3);
    await runScript(mentioned("muster role two regular", { two: two.name }));
    await untilNoVoter();
    await runScript(`muster role ${two.name} candidate`);
    await untilClusterHealthy(one, 3);
    expect((await runScript(mentioned("muster members"))).match(/ alive /g)).toHaveLength(3);
  });
});

test("the cluster's settings are listed, and changed", async () => {
  expect(await runScript(mentioned("muster cluster set --help"))).toContain("--failed-after-ms");
  await runScript(mentioned("muster cluster set --repair-policy open"));
  expect(await runScript("muster cluster get")).toMatch(/repair.*open/);
});

describe("the APIs", () => {
  test("serve an OpenAPI document from which a client can be generated", async () => {
    await symlink(join(ROOT, "node_modules"), join(fleet.root, "node_modules"));
    const script = printed("api/COMMON", "muster ca", { "127.0.0.1:9443": at(one) });
    await runScript(`export npm_config_offline=true\n${script}`);
    expect(await file("client.ts")).toContain("/muster/v1/members");
  });

  test("can be queried from another host", async () => {
    const own = { "two:9443": at(two), "--user admin": `--user ${ADMIN.username}` };
    expect(await asAdmin(printed("ACCESS", "muster status --url", own), four)).toContain(three.name);
  });

  test("create a zone and reject a stale conditional update", async () => {
    const own = { "admin:PASSWORD": `${ADMIN.username}:${ADMIN.password}`, "127.0.0.1:9443": at(one) };
    // Creating a database also creates a zone, so the example's zone need not be the first.
    const id = Number((await one.post("/api/v1/zone", { name: "previous" })).json.data.id) + 1;
    const output = await runScript(printed("api/COMMON", "m()", { ...own, "zone/1": `zone/${id}` }));
    expect(output.match(/(?<="message":")\w+/g)).toEqual(["ok", "ok", "precondition_failed"]);
    expect((await one.get(`/api/v1/zone/${id}`)).text).toContain("hall 1");

    const script = printed("api/orchestrator", "curl", adminAtOne());
    const [create] = commandsOf(script, 1);
    expect(script).toContain(`# ${(await asAdmin(create)).replace(`"id":${id + 1}`, '"id":1')}`);
  });

  test("create a database through a job that can be watched", async () => {
    const index = (await one.get("/muster/v1/jobs")).headers["x-muster-index"];
    const [create, follow] = commandsOf(printed("api/native", "curl", adminAtOne()), 2);
    const { job } = JSON.parse(await asAdmin(create)) as { readonly job: number };
    const followed = await asAdmin(follow.replace("/7?index=42", `/${job}?index=${String(index)}`));
    expect(JSON.parse(followed)).toMatchObject({ id: job });
    await runScript(`muster jobs wait ${job}`);
    expect((await one.get("/muster/v1/databases/sets/shop")).json.nodes).toHaveLength(3);

    const output = await runScript(printed("HOSTS", "muster jobs", { "show 7": `show ${job}` }));
    expect(output).toMatch(new RegExp(`^${job} +success[^]*WAITED[^]*host-\\d`, "m"));
    await runScript("muster databases delete shop --force");
  });

  test("create a database through the Redis Enterprise API", async () => {
    const own = { ...adminAtOne(), shop: "cache" };
    expect(JSON.parse(await asAdmin(printed("api/redis", "curl --cacert", own)))).toMatchObject({
      port: 12_000,
    });
    await one.until("it answers without a login", async () => {
      return (await runScript(`redis-cli -h ${one.address} -p 12000 ping`)) === "PONG\n";
    });
    await runScript("muster databases delete cache --force");
  });
});

describe("users", () => {
  test("are created, get a new password, and are deleted", async () => {
    const [create, change, remove] = commandsOf(printed("ACCESS", "muster users create ann"), 3);
    const first = `ann:${passwordIn(await runScript(create))}`;
    expect(await statusFor(first)).toBe(200);
    const second = `ann:${passwordIn(await runScript(change))}`;
    expect([await statusFor(first), await statusFor(second)]).toEqual([401, 200]);
    await runScript(remove);
    expect(await statusFor(second)).toBe(401);
  });

  test("have login tokens that work until revoked", async () => {
    const output = await runScript(
      printed("ACCESS", "muster users create deploy", { "127.0.0.1:9443": at(one) }),
    );
    expect(JSON.parse(output.slice(output.indexOf("\n{")))).toHaveProperty("cluster.name", "test.cluster");
    const [{ id }] = (await one.get("/muster/v1/login-tokens")).json.tokens;
    expect(await runScript(mentioned("muster users tokens"))).toContain(id);
    await runScript(mentioned("muster users tokens revoke ID", { ID: id }));
    const headers = { authorization: `Bearer ${(await file("deploy.token")).trim()}` };
    expect((await one.call("/muster/v1/status", { headers })).status).toBe(401);
  });

  test("appear in the audit, and `muster users revoke` revokes access created by a compromised user", async () => {
    await runScript("muster users create bystander --role operator");
    const auth = `ann:${passwordIn(await runScript("muster users create ann --role admin"))}`;
    const made = { email: "web1@example.com", name: "web1", password: "of the thief", role: "admin" };
    expect((await one.call("/v1/users", { method: "POST", auth, body: made })).status).toBe(200);
    const thief = `${made.email}:${made.password}`;

    const found = await runScript(printed("ACCESS", "muster audit"));
    expect(found.trim().split("\n").slice(1)).toEqual([expect.stringMatching(/ann.*web1/)]);
    const saved = JSON.stringify(JSON.parse(await runScript("muster audit --json --limit 4096")));
    for (const name of ["web1", "bystander"]) expect(saved).toContain(name);

    const [show, takeBack] = commandsOf(printed("ACCESS", "muster users revoke"), 2);
    expect(await runScript(show)).toContain(made.email);
    expect(await statusFor(thief)).toBe(200);
    const now = `ann:${passwordIn(await runScript(takeBack))}`;
    expect([await statusFor(thief), await statusFor(auth), await statusFor(now)]).toEqual([401, 401, 200]);
    await runScript("muster users delete ann");
  });
});

test("Prometheus's user and CA file give access to the metrics", async () => {
  await runScript(printed("MONITORING", "(umask 077; openssl"));
  const login = '--cacert ca.pem -u "prometheus:$(cat muster-password)"';
  expect(await runScript(`curl -fsS ${login} https://${at(one)}/muster/v1/metrics`)).toMatch(
    /^muster_issues/m,
  );
});

describe("services", () => {
  test("are listed, disabled and enabled", async () => {
    const [list, disable, enable] = commandsOf(printed("MONITORING", "muster services", { batch: "web" }), 3);
    await one.until("lists the service of each host", async () => {
      return (await runScript(list)).match(/ nginx +web /g)?.length === 3;
    });
    await one.until("knows their cluster", async () => {
      return (await one.get("/muster/v1/service-clusters")).text.includes('"web"');
    });
    await runScript(disable);
    expect(await runScript("muster services groups")).toMatch(/^web .* disabled +new certificates$/m);
    await runScript(enable);
    expect(await runScript("muster services groups")).toMatch(/^web .* enabled/m);
  });

  test("register themselves", async () => {
    await runScript(printed("MONITORING", "local=", { [SOCKET]: two.socketPath }));
    await one.until("it is known to be well", async () => {
      const { services } = (await one.get("/muster/v1/services")).json;
      return (services as { name: string; cluster: string; up: boolean }[]).some(
        ({ name, cluster, up }) => name === "worker" && cluster === "batch" && up,
      );
    });
  });
});

test("the registry is saved, and the file inspected", async () => {
  expect((await one.post("/muster/v1/groups", { name: "annex" })).status).toBe(201);
  expect(await runScript(printed("BACKUPS", "muster backup save"))).toContain("test.cluster");
  await runScript(mentioned("muster backup save FILE", { FILE: "before.backup" }));
  for (const name of ["my.cluster.backup", "before.backup"]) expect(await file(name)).toContain("annex");
});

test("the CA is printed, replaced by a custom CA, and renewed", async () => {
  const untilTrusted = (ca: string, agent = two) =>
    agent.until(`${ca} proves it`, () =>
      runScript(`curl -s --cacert ${ca} ${agent.url}/muster/v1/health/live`).then(() => true),
    );
  const [print, set] = [printed("CERTIFICATES", "muster ca >"), printed("CERTIFICATES", "muster ca set")];
  const [renew] = commandsOf(printed("CERTIFICATES", "muster ca renew  "), 1);
  await runScript(`rm ca.pem; ${print}`);
  await untilTrusted("ca.pem");
  await runScript(
    `openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout own.key -out own.pem -subj /CN=own -addext keyUsage=keyCertSign\n${set}`,
  );
  await untilTrusted("own.pem");
  expect(renew).toBe(mentioned("muster ca renew"));
  await runScript(`${renew}\nmuster ca > new.pem`);
  expect(await file("new.pem")).not.toBe(await file("own.pem"));
  for (const agent of [one, two, three]) await untilTrusted("new.pem", agent);
  await runScript("cp new.pem ca.pem");
});
