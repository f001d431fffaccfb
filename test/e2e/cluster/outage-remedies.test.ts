import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdir, readdir, readFile, rm, stat, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { createClient } from "redis";
import { afterAll, beforeAll, expect, test, vi } from "vitest";

import type { DatabaseAccess } from "#shared/contract/databases.ts";
import type { Issue } from "#shared/contract/issues-and-diagnostics.ts";
import {
  ADMIN,
  COMPILE_CACHE_ENV,
  formCluster,
  MUSTER,
  skewedClockEnv,
  TestFleet,
  untilCertified,
  untilVoters,
} from "#test/support/fleet/agent-processes.ts";
import type { AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { issueTestCertificate as certificate } from "#test/support/certificates.ts";
import { printed } from "#test/support/manual/doc-commands.ts";
import { mountSmallDisk } from "#test/support/small-disk.ts";

import { untilSettled } from "./cluster-helpers.ts";

// Injects faults into one real cluster. For each, `muster status` must name the cause, and its suggested command is run
// verbatim. The agents are not systemd services: stubs of `systemctl` and `timedatectl` record their arguments, and the
// test applies the effect to the agent.

const LONG = { timeout: 60_000, interval: 200 };
const SECRET = "s3cret-of-a-check";

const stack = new AsyncDisposableStack();
let one: AgentProcess;
let two: AgentProcess;
let four: AgentProcess;
let fleet: TestFleet;
let small: string;
let shop: DatabaseAccess;
const at = (...path: string[]): string => join(fleet.root, ...path);

beforeAll(async () => {
  small = stack.use(await mountSmallDisk("8g")).path;
  fleet = stack.use(await TestFleet.create());
  await mkdir(at("bin"));
  const programs = {
    muster: `exec ${process.execPath} ${MUSTER} "$@"`,
    systemctl: `echo "systemctl $*" >${at("asked")}`,
    timedatectl: `echo "timedatectl $*" >${at("asked")}`,
  };
  for (const [name, line] of Object.entries(programs))
    await writeFile(at("bin", name), `#!/bin/sh\n${line}\n`, { mode: 0o755 });
  const web = `test -e ${at("web.conf")} || { printf '\\033]0;x\\007no web.conf\\n'; exit 3; }; echo serves; exec tail -n 0 -F ${at("web.conf")}`;
  const settings = {
    MUSTER_IMAGES: JSON.stringify([
      { name: "web", command: ["sh", "-c", web] },
      { name: "idle", command: ["sh", "-c", "exec sleep 1000"] },
    ]),
    MUSTER_DATABASE_BACKUP_INTERVAL_H: "0",
    // `MUSTER_URL` is a CLI variable, which the agent must ignore.
    MUSTER_URL: "unix:/nowhere",
  };
  one = await fleet.add(settings);
  const services = [{ binary: "worker", cluster: "batch", check: { script: ["true"] } }];
  two = await fleet.add({ ...settings, MUSTER_SERVICES: JSON.stringify(services) });
  await fleet.add({ ...settings, MUSTER_EPHEMERAL_PATH: small });
  four = await fleet.add({ ...settings, ...skewedClockEnv(2000) });
  await Promise.all(fleet.agents.map((agent) => agent.start()));
  await formCluster(fleet.agents);
  await untilSettled(fleet.agents);
  await untilCertified([two]);
  shop = JSON.parse(
    await runOrFail("muster databases create shop --replicas 3 --memory 16M --durability fast --json"),
  ) as DatabaseAccess;
});
afterAll(() => stack.disposeAsync());

function envOn(host: AgentProcess): NodeJS.ProcessEnv {
  const path = `${at("bin")}:${process.env["PATH"]}`;
  return { ...COMPILE_CACHE_ENV, PATH: path, MUSTER_URL: `unix:${host.socketPath}` };
}

/** Runs a shell command with the CLI pointed at the given host. */
function runShell(line: string, host = one): Promise<{ code: number; out: string; err: string }> {
  return new Promise((resolve) => {
    execFile("sh", ["-c", line], { env: envOn(host), cwd: fleet.root }, (error, out, err) =>
      resolve({ code: Number(error?.code ?? 0), out, err }),
    );
  });
}

async function runOrFail(line: string, host = one): Promise<string> {
  const { code, out, err } = await runShell(line, host);
  expect({ line, code, err }).toEqual({ line, code: 0, err: "" });
  return out;
}

const agentNamed = (name = ""): AgentProcess => fleet.agents.find((agent) => agent.name === name) ?? one;

async function untilListed(kind: string, isListed: boolean, asked = one): Promise<void> {
  await vi.waitFor(async () => {
    const { issues } = (await asked.get("/muster/v1/issues")).json as { issues: Issue[] };
    // Ignore `disk_filling` issues about the test machine's own disks.
    const ours = issues.filter((found) => found.kind !== "disk_filling" || found.subject.endsWith(small));
    expect(
      ours.some((found) => found.kind === kind),
      `${kind} in ${JSON.stringify(ours)}`,
    ).toBe(isListed);
  }, LONG);
}

/**
 * Waits for `muster status` to report `cause`, runs the suggested command on the suggested host, and returns its
 * output. `before` performs any manual step of the remedy.
 */
async function applyRemedy(
  kind: string,
  cause: RegExp,
  { asked = one, before = async () => {} } = {},
): Promise<string> {
  await untilListed(kind, true, asked);
  const issueText = await vi.waitFor(async () => {
    const screen = await runOrFail(printed("OUTAGE", "muster status"), asked);
    const found = screen.split("\n\n").find((part) => cause.test(part.split("\n", 1)[0] ?? ""));
    expect(found, screen).toBeDefined();
    return found;
  }, LONG);
  const [, name, command = "false"] = /^ +(?:on (\S+) )?\$ (.+)$/m.exec(issueText ?? "") ?? [];
  const host = name === undefined ? asked : agentNamed(name);
  await before();
  await writeFile(at("asked"), "");
  const out = await runOrFail(command, host);
  const order = (await readFile(at("asked"), "utf8")).trim();
  if (order === "systemctl reload muster") host.signal("SIGHUP");
  else if (order !== "") {
    expect(["systemctl restart muster", "timedatectl set-ntp true"]).toContain(order);
    if (order.startsWith("timedatectl")) host.env["CLOCK_AHEAD_MS"] = "0";
    await host.stop();
    await host.start();
  }
  return out;
}

async function resolveIssue(kind: string, cause: RegExp, asked = one): Promise<void> {
  await applyRemedy(kind, cause, { asked });
  await untilListed(kind, false, asked);
}

async function putCertificate(host: AgentProcess, days: { from: number; to: number }): Promise<void> {
  const made = await certificate({ name: host.name, hosts: [host.address], ...days });
  await writeFile(join(host.dir, "api-key.pem"), made.key);
  await writeFile(join(host.dir, "api-certificate.pem"), made.certificate);
}

async function atDatabase(address: string, ...command: string[]): Promise<unknown> {
  const { user, password } = shop;
  const client = createClient({
    url: `redis://${user}:${password}@${address}`,
    socket: { reconnectStrategy: false },
  });
  await client.on("error", () => undefined).connect();
  try {
    return await client.sendCommand(command);
  } finally {
    client.destroy();
  }
}

async function copies(): Promise<DatabaseAccess["nodes"]> {
  return (await one.get("/muster/v1/databases/sets/shop")).json.nodes as DatabaseAccess["nodes"];
}

async function untilReplicating(): Promise<void> {
  await vi.waitFor(
    async () =>
      expect((await copies()).map(({ state, is_primary }) => (is_primary ? "primary" : state))).toEqual([
        "primary",
        "follows",
        "follows",
      ]),
    LONG,
  );
}

const write = async (key: string, value: string) =>
  atDatabase((await copies())[0]?.address ?? "", "SET", key, value);

/** Causes several issues at once. Returns the host whose database replica is corrupt. */
async function injectFaults(): Promise<AgentProcess> {
  // Shrink the disk only now, because a host with so little space cannot join.
  await runOrFail(`mount -o remount,size=10m ${small}`);
  await writeFile(join(small, "forgotten.core"), Buffer.alloc(9.5 * 2 ** 20));
  await putCertificate(two, { from: -30, to: -1 });
  two.signal("SIGHUP");
  await runOrFail(
    "muster instances create web1 --image web --memory 128M --disk-template diskless --on host-3",
  );
  await one.until("the services are known", async () =>
    (await one.get("/muster/v1/service-clusters")).text.includes("batch"),
  );
  await runOrFail("muster services disable batch --reason 'new disks'");
  await untilReplicating();

  const broken = agentNamed((await copies())[2]?.host);
  const directory = join(broken.dir, "databases", "shop");
  const pid = await vi.waitFor(async () => {
    const info = String(await atDatabase((await copies())[2]?.address ?? "", "INFO"));
    expect(info).toMatch(/aof_enabled:1\s+aof_rewrite_in_progress:0\s+aof_rewrite_scheduled:0/);
    return /process_id:(\d+)/.exec(info)?.[1];
  }, LONG);
  process.kill(Number(pid), "SIGSTOP");
  for (const file of await readdir(directory, { recursive: true }))
    // Muster would replace corrupt files by itself.
    if (file.endsWith(".rdb")) await writeFile(join(directory, file), `REDIS0099${"rubbish\n".repeat(100)}`);
  process.kill(Number(pid), "SIGKILL");

  const filling = async (): Promise<void> => {
    const fill = "for i = 1, 400 do redis.call('SET', ARGV[1] .. i, string.rep('x', 60000)) end";
    await atDatabase((await copies())[0]?.address ?? "", "EVAL", fill, "0", "k");
    await write("more", "x");
  };
  await expect(filling()).rejects.toThrow(/OOM/);
  return broken;
}

/** Checks that muster_issues counts the issues, and `status --check` exits with 2. */
async function expectIssuesCounted(): Promise<void> {
  await untilListed("instance_failing", true, two);
  const { text } = await two.get("/muster/v1/metrics");
  expect(text).toMatch(/^muster_issues\{kind="instance_failing",severity="critical"\} 1$/m);
  expect(text).toMatch(/^muster_issues\{kind="backups_stay_on_hosts",severity="advisory"\} 1$/m);
  expect(text).toMatch(/^muster_issues\{kind="majority_lost",severity="critical"\} 0$/m);
  const { code, out } = await runShell("muster status --check --json", two);
  const { issues } = JSON.parse(out) as { issues: Issue[] };
  expect(code).toBe(2);
  expect(issues).toContainEqual(expect.objectContaining({ subject: "web1", hosts: ["host-3"] }));
}

/** Checks that the debug bundle contains the issues but no secrets. */
async function checkDebugBundle(): Promise<void> {
  const services = [{ binary: "web", check: { http: `http://${one.address}/`, headers: { key: SECRET } } }];
  await writeFile(at("settings.json"), JSON.stringify({ services }));
  await runOrFail("muster debug bundle bundle.json --config settings.json");
  const text = await readFile(at("bundle.json"), "utf8");
  expect(JSON.parse(text)).toMatchObject({
    settings: { services: ["web"] },
    status: { agent: { name: "host-1" } },
  });
  expect(text).toContain("instance_failing");
  for (const secret of [SECRET, shop.password, ADMIN.password, "no web.conf"])
    expect(text).not.toContain(secret);
  expect((await stat(at("bundle.json"))).mode & 0o777).toBe(0o600);
}

async function repairCorruptReplica(broken: AgentProcess): Promise<void> {
  await untilListed("database_down", true);
  expect(await runOrFail(`muster logs shop --on ${broken.name}`, four)).toMatch(/handle RDB format version/);
  await vi.waitFor(async () => expect(await runOrFail("muster status")).toContain("databases resync"), LONG);
  await applyRemedy(
    "database_down",
    new RegExp(
      `Replica of shop on ${broken.name} is down: .*exited.* \\(a data file is from a newer engine version\\)`,
    ),
  );
  await untilReplicating();
}

async function restoreWritesToFullDatabase(): Promise<void> {
  expect(await runOrFail("muster databases show shop")).not.toMatch(/demoted .*OOM/);
  await applyRemedy("database_full", /shop refuses writes on host-\d: OOM/);
  expect(await vi.waitFor(() => write("more", "x"), LONG)).toBe("OK");
}

async function takeMissingBackup(): Promise<void> {
  await applyRemedy(
    "database_not_backed_up",
    /Database shop has no recent backup: database.backup_interval_h is 0/,
  );
}

async function freeFillingDisk(): Promise<void> {
  const largest = await applyRemedy(
    "disk_filling",
    new RegExp(`Disk ${small} on host-3 is almost full: .* of 10.0 MiB`),
  );
  expect(largest).toContain("forgotten.core");
  await rm(join(small, "forgotten.core"));
}

async function repairCrashLoopingInstance(): Promise<void> {
  const follower = spawn(at("bin", "muster"), ["logs", "web1", "-f"], {
    env: envOn(two),
    stdio: ["ignore", "pipe", "inherit"],
  });
  using _ = { [Symbol.dispose]: () => void follower.kill() };
  let printed = "";
  follower.stdout.on("data", (chunk) => (printed += String(chunk)));
  await vi.waitFor(() => expect(printed).toContain("no web.conf\n"), LONG);
  // Read the status before fixing the cause, because the host may then restart the instance by itself.
  await applyRemedy("instance_failing", /Instance web1 on host-3 is crash-looping: exited with code 3$/, {
    before: () => writeFile(at("web.conf"), ""),
  });
  await vi.waitFor(() => expect(printed).toContain("serves\n"), LONG);
  expect(printed).not.toContain("\u001b");
}

async function replaceExpiredCertificate(): Promise<void> {
  const { code, out } = await runShell("muster doctor --config settings.json", two);
  expect([code, out]).toEqual([2, expect.stringMatching(/^FAIL +certificate +the API certificate expired/m)]);
  expect(out).toMatch(
    /^ok +ports +API and mesh ports are open between this host and host-\d, host-\d, host-\d$/m,
  );
  await applyRemedy("certificate_expired", /certificate on host-2 expired/, {
    before: () => putCertificate(two, { from: -1, to: 90 }),
  });
  await untilListed("certificate_expired", false);
}

async function enableDisabledServices(): Promise<void> {
  await applyRemedy("service_disabled", /Service group batch is disabled: new disks/);
}

async function correctClockSkew(): Promise<void> {
  await applyRemedy("clock_off", /Clock of host host-4 is \d\.\d s ahead/);
}

/** Checks that the remedied issues are no longer listed. */
async function expectIssuesCleared(): Promise<void> {
  const kinds = [
    "database_down",
    "database_full",
    "database_not_backed_up",
    "disk_filling",
    "instance_failing",
  ];
  for (const kind of [...kinds, "service_disabled", "clock_off"]) await untilListed(kind, false);
}

async function drainAndRestoreHost(): Promise<void> {
  await untilReplicating();
  const writer = (await copies())[0]?.host ?? "";
  if (writer !== "host-3") await runOrFail(`muster instances move web1 --to ${writer}`);
  const drainOutput = await runOrFail(`muster drain ${writer}`);
  expect(drainOutput).toContain("moved the primary of shop to another host\nmoved to other hosts: web1\n");
  const output = await runOrFail(`muster host ${writer}`);
  expect(output).toMatch(/^state +alive,drained$[^]*^databases +shop\ninstances +none$/m);
  expect(await runOrFail("muster events -n 200")).toMatch(new RegExp(`host ${writer} is drained$`, "m"));
  await resolveIssue("host_drained", new RegExp(`${writer} is drained`));
}

async function loseAndReplacePrimary(): Promise<void> {
  await untilReplicating();
  await untilVoters(fleet.agents, 3);
  const lost = agentNamed((await copies())[0]?.host);
  const asked = lost === one ? two : one;
  await runOrFail("muster cluster set --automatic-failover off");
  await lost.stop("SIGKILL");
  await untilListed("host_down", true, asked);
  await applyRemedy("database_no_writer", /Database shop has no primary/, { asked });
  await asked.until("another copy takes the writes", async () => {
    const { nodes } = (await asked.get("/muster/v1/databases/sets/shop")).json as DatabaseAccess;
    return nodes.some(({ takes_writes: writes, host }) => writes && host !== lost.name);
  });
  await resolveIssue("host_down", new RegExp(`Host ${lost.name} is down`), asked);
  await untilListed("database_no_writer", false, asked);
}

async function loseAndRestoreQuorum(): Promise<void> {
  const watcher = spawn(at("bin", "muster"), ["watch"], {
    env: envOn(one),
    stdio: ["ignore", "pipe", "inherit"],
  });
  using _ = { [Symbol.dispose]: () => void watcher.kill() };
  let output = "";
  watcher.stdout.on("data", (chunk) => (output += String(chunk)));
  await vi.waitFor(
    () => expect(output).toMatch(/^quorum +yes: 3 of 3 voters reachable; can tolerate 1 voter failure$/m),
    LONG,
  );
  const { voters } = (await one.get("/muster/v1/status")).json.registry as { voters: string[] };
  const lost = voters.filter((name) => name !== one.name).slice(0, 2);
  await Promise.all(lost.map((name) => agentNamed(name).stop("SIGKILL")));
  await vi.waitFor(() => expect(output).toMatch(/^quorum +NO: 1 of 3 voters reachable, 2 required$/m), LONG);
  const { out } = await runShell("muster doctor --config settings.json");
  expect(out).toMatch(
    new RegExp(`^FAIL +ports +host-1 cannot reach the mesh port of ${lost[0]} at .*ECONNREFUSED`, "m"),
  );
  await resolveIssue("majority_lost", /no quorum: 2 of 3 voters are needed; unreachable: host-\d, host-\d/);
  await one.until(
    "writes succeed",
    async () => (await one.post("/muster/v1/groups", { name: "after" })).status === 201,
  );
}

test("the suggested remedies resolve concurrent issues, then host outages", async () => {
  const broken = await injectFaults();
  await expectIssuesCounted();
  await checkDebugBundle();
  await repairCorruptReplica(broken);
  await restoreWritesToFullDatabase();
  await takeMissingBackup();
  await freeFillingDisk();
  await repairCrashLoopingInstance();
  await replaceExpiredCertificate();
  await enableDisabledServices();
  await correctClockSkew();
  await expectIssuesCleared();
  await drainAndRestoreHost();
  await loseAndReplacePrimary();
  await loseAndRestoreQuorum();

  await Promise.all(fleet.agents.filter(({ running }) => !running).map((agent) => agent.start()));
  await untilSettled(fleet.agents);
});

test("the CLI prompts for the password without echo, and --ca sets the trusted certificate", async () => {
  await putCertificate(two, { from: -1, to: 90 });
  two.signal("SIGHUP");
  const probe = `curl -s --cacert ${two.dir}/api-certificate.pem ${two.url}/muster/v1/health/live`;
  await vi.waitFor(() => runOrFail(probe), LONG);

  const line = `muster members --url ${two.url} --user ${ADMIN.username} --ca ${two.dir}/api-certificate.pem`;
  const terminal = spawn("script", ["--quiet", "--return", "--command", line, "/dev/null"], {
    env: envOn(one),
  });
  using _ = { [Symbol.dispose]: () => void terminal.kill() };
  const closed = once(terminal, "close");
  let output = "";
  terminal.stdout.on("data", (chunk) => (output += String(chunk)));
  await vi.waitFor(() => expect(output).toContain(`password for ${ADMIN.username}: `), LONG);
  terminal.stdin.write(`${ADMIN.password}\r`);
  expect([(await closed)[0], output]).toEqual([0, expect.stringContaining("host-3")]);
  expect(output).not.toContain(ADMIN.password);
  const other = await runShell(`muster bootstrap --url ${one.url} --ca ${two.dir}/api-certificate.pem`);
  expect(other).toMatchObject({
    code: 1,
    err: expect.stringContaining("issued by an untrusted CA") as unknown,
  });
});

test("the CLI covers routine scaling group and instance operations", async () => {
  expect(await runOrFail("muster scaling-groups create farm --image idle --memory 128M --size 1")).toMatch(
    /^instances +1 of 1/m,
  );
  expect((await runShell("muster scaling-groups create farm --image idle")).err).toContain("already exists");
  expect(await runOrFail("muster scaling-groups resize farm 2")).toMatch(
    /^status +running[^]*^instances +2 of 2/m,
  );
  expect(await runOrFail("muster scaling-groups recover farm && muster scaling-groups")).toMatch(
    /^farm +running +2 +2/m,
  );
  await runOrFail("muster scaling-groups delete farm --force");

  await runOrFail(
    "muster instances create kept --image idle --memory 128M --disk 1G --disk-template file --stopped",
  );
  const { job } = JSON.parse(await runOrFail("muster instances grow kept 2G --no-wait --json")) as {
    job: number;
  };
  expect(await runOrFail(`muster jobs wait ${job} && muster instances show kept`)).toMatch(
    /^disks +2.0 GiB$/m,
  );
  await runOrFail("muster instances export kept --to host-1 && muster instances delete kept --force");
  expect(await readdir(join(one.dir, "persist", "exports"))).toHaveLength(1);
});
