import { spawn } from "node:child_process";
import { once } from "node:events";
import { readdir, rm, stat, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { text } from "node:stream/consumers";

import { afterEach, beforeEach, expect, test } from "vitest";

import {
  AUTH,
  COMPILE_CACHE_ENV,
  MUSTER,
  TestFleet,
  untilVoters,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import { mentioned, printed } from "#test/support/manual/doc-commands.ts";
import { runShellOn } from "#test/support/host-shell.ts";

// Tests the cluster lifecycle through the CLI, following the manual: create, join by token and password, back up, lose
// quorum, recover, rejoin, and restore from a file. Agents and CLI run from the release bundle.

let fleet: TestFleet;
beforeEach(async () => {
  fleet = await TestFleet.create();
});
afterEach(async () => {
  await fleet[Symbol.asyncDispose]();
});

interface CliResult {
  readonly code: number;
  readonly out: string;
  readonly err: string;
}

/** Runs the CLI, connected to the agent's Unix socket unless `agent` is null. */
async function muster(agent: AgentProcess | null, ...argv: string[]): Promise<CliResult> {
  const at = agent === null ? [] : ["--url", `unix:${agent.socketPath}`];
  const child = spawn(process.execPath, [MUSTER, ...argv, ...at], {
    stdio: ["ignore", "pipe", "pipe"],
    env: { ...process.env, ...COMPILE_CACHE_ENV },
  });
  const [out, err, [code]] = await Promise.all([
    text(child.stdout),
    text(child.stderr),
    once(child, "close"),
  ]);
  return { code: code as number, out, err };
}

/** Runs the CLI, expects success, and returns the last line of its output. */
async function runOrFail(agent: AgentProcess, ...argv: string[]): Promise<string> {
  const { code, out, err } = await muster(agent, ...argv);
  expect({ argv, code, err }).toEqual({ argv, code: 0, err: "" });
  return out.trimEnd().split("\n").at(-1) ?? "";
}

function at({ address, apiPort }: AgentProcess): string {
  return `${address}:${apiPort}`;
}

/** Starts an agent with automatic backups disabled. */
async function startAgent(): Promise<AgentProcess> {
  const agent = await fleet.add({ MUSTER_BACKUP_INTERVAL_H: "0" });
  await agent.start();
  return agent;
}

/** Builds a replica set from detected nodes, applies the configuration version, and rolls it back. */
async function exerciseReplicaSet(agent: AgentProcess): Promise<void> {
  const script = printed("HOST-FILE", "(umask 077; printf", { tnt: "host-", "10.0.0.": "127.0.0." });
  expect(await runShellOn(agent, script, fleet.root)).toContain("topology version 1 is applied");
  const { out } = await muster(agent, "replicasets");
  expect(out.match(/ host-\d +\w+ +online /g)?.map((row) => row.trim().split(/ +/).slice(0, 2))).toEqual(
    expect.arrayContaining([
      ["host-1", "primary"],
      ["host-2", "replica"],
      ["host-3", "replica"],
    ]),
  );
  expect(await runOrFail(agent, "topology", "rollback", "1")).toBe(
    "topology version 2 is applied (a rollback to version 1)",
  );
  const change = mentioned("muster nodes change NODE --login-file FILE --repl-login-file FILE", {
    NODE: "host-2",
    FILE: "newer",
  });
  await runShellOn(agent, `printf shop:NEWER > newer; ${change}`, fleet.root);
  const nodes = Object.values((await agent.get("/api/v1/registry/node")).json.data);
  expect(nodes).toContainEqual(expect.objectContaining({ user: "shop:NEWER", repl_user: "shop:NEWER" }));
}

test("`muster up` and two `muster join` commands form a cluster of three hosts", async () => {
  const [first, ...others] = await Promise.all([startAgent(), startAgent(), startAgent()]);
  const up = await muster(first, "up", "my.cluster");
  expect([up.code, up.err, up.out]).toEqual([
    0,
    "",
    expect.stringMatching(/^user admin, password \S{20} \(shown only once\)$/m) as string,
  ]);
  const tokens = [...up.out.matchAll(/^sudo muster join (\S+)$/gm)].map(([, token = ""]) => token);
  expect(tokens).toHaveLength(2);
  for (const [at, host] of others.entries()) {
    expect(await runOrFail(host, "join", tokens[at] ?? "")).toBe(
      `this host is in the cluster with uid ${at + 2}`,
    );
  }
  await first.until("three hosts are alive", async () => {
    const { out } = await muster(first, "members");
    return out.match(/ alive /g)?.length === 3;
  });
  const again = await muster(first, "up", "--hosts", "2", "--json");
  expect(JSON.parse(again.out)).toMatchObject({ is_new: false, admin: null, tokens: [expect.any(String)] });
});

test("the CLI creates, joins, backs up and recovers a cluster", async () => {
  const [name = "", password = ""] = AUTH.split(":");
  const secret = join(fleet.root, "password");
  await writeFile(secret, `${password}\n`);
  const admin = ["--admin", name, "--admin-password-file", secret];
  const [first, second, third] = await Promise.all([startAgent(), startAgent(), startAgent()]);

  expect(await runOrFail(first, "create", "my.cluster", ...admin)).toBe(
    "this host is in the cluster with uid 1",
  );
  const token = join(fleet.root, "token");
  await writeFile(token, await runOrFail(first, "token", "create", "--ttl", "1h"));
  expect(await runOrFail(second, "join", "--token-file", token)).toBe(
    "this host is in the cluster with uid 2",
  );
  const used = await muster(third, "join", "--token-file", token);
  expect([used.code, used.err]).toEqual([1, expect.stringMatching(/^muster: access_denied: /) as string]);
  expect(await runOrFail(third, "join", at(first), ...admin)).toBe("this host is in the cluster with uid 3");
  await untilVoters([first, second, third], 3);
  await exerciseReplicaSet(first);

  const backup = join(fleet.root, "my.cluster.backup");
  expect(await runOrFail(third, "backup", "save", backup, "--newest")).toMatch(
    /: saved and verified the registry of my\.cluster as of index \d+$/,
  );
  expect((await stat(backup)).mode & 0o777).toBe(0o600);
  const inspected = await muster(null, "backup", "inspect", backup);
  const listed = inspected.out.split("\n").map((line) => line.split(/ +/));
  expect([inspected.code, listed]).toEqual([
    0,
    expect.arrayContaining([["3", third.name, third.address, "-", "active"]]),
  ]);
  for (const hidden of [password, "stored_key", "salt"]) expect(inspected.out).not.toContain(hidden);

  // Kill two of three agents. The survivor dry-runs recovery, then recovers and backs up its old state.
  await second.stop("SIGKILL");
  await third.stop("SIGKILL");
  await first.until("knows no leader", async () => {
    const { leader, quorum } = (await first.get("/muster/v1/status")).json.registry;
    return leader === null && quorum === false;
  });
  const dryRunScript = printed("RECOVERY", "muster recover 10", {
    "10.0.0.2": at(second),
    "--admin admin": admin.join(" "),
  });
  const outline = await runShellOn(first, dryRunScript);
  expect(outline).toContain(
    "This host (uid 1) would recover cluster my.cluster as incarnation 2. Nothing has been changed.",
  );
  expect(outline).toContain("host-2 (--uid 2), host-3 (--uid 3)");
  expect(await runOrFail(first, "recover")).toBe("this host is in the cluster with uid 1");
  expect(await readdir(join(first.dir, "persist", "backups"))).toEqual([
    expect.stringMatching(/^muster-my\.cluster-.*\.backup$/) as string,
  ]);
  const again = await muster(first, "recover");
  expect([again.code, again.err]).toEqual([
    1,
    expect.stringMatching(/^muster: already_in_cluster: /) as string,
  ]);

  // A former member is fenced after the recovery. It must rejoin with its uid; a plain join is rejected.
  await second.start();
  await second.until("is fenced", async () =>
    (await muster(second, "bootstrap")).out.startsWith("idle (the cluster was recovered"),
  );
  const plain = await muster(second, "join", at(first), ...admin);
  expect([plain.code, plain.err]).toEqual([
    1,
    expect.stringMatching(/repair_required: .*\(use --uid \d\)\n$/) as string,
  ]);
  expect(await runOrFail(second, "join", at(first), ...admin, "--uid", "2")).toBe(
    "this host is in the cluster with uid 2",
  );
  expect((await muster(first, "cluster", "get")).out).toMatch(/^incarnation +2, recovered /m);

  // Destroy all hosts, leaving only the backup file.
  for (const agent of [first, second]) await agent.stop("SIGKILL");
  for (const agent of [first, second, third]) await rm(agent.dir, { recursive: true });
  await first.start();
  const nothing = await muster(first, "recover");
  expect([nothing.code, nothing.err]).toEqual([
    1,
    expect.stringMatching(/^muster: config_error: recovery_filename/) as string,
  ]);
  const fromFile = printed("DISASTER-RECOVERY", "install", {
    "-o muster ": "",
    "/var/lib/muster": first.dir,
  });
  expect(await runShellOn(first, fromFile, fleet.root)).toContain("this host is in the cluster with uid 1");
  await second.start();
  expect(await runOrFail(second, "join", at(first), ...admin, "--uid", "2")).toBe(
    "this host is in the cluster with uid 2",
  );
  await second.until("lists who leads and who has failed", async () => {
    const members = (await muster(second, "members")).out;
    return /^host-1 +leader +alive/m.test(members) && /^host-3 +learner +\w+, failed/m.test(members);
  });
});

test("the bundle includes the scripts it spawns by path, so slow host facts are collected", async () => {
  const agent = await startAgent();
  await agent.until("all facts are there", async () => {
    const { json } = await agent.get(`/muster/v1/hosts/${agent.name}`);
    return (json?.facts?.stale as string[] | undefined)?.length === 0;
  });
});
