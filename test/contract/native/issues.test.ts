import { execFileSync } from "node:child_process";

import type { Command } from "commander";
import { Value } from "typebox/value";
import { afterEach, beforeEach, expect, test } from "vitest";

import { CommandTimeoutError } from "#agent/cli/client/api-client.ts";
import { bashCompletion } from "#agent/cli/help/shell-completion.ts";
import { eventAndLogCommands } from "#agent/cli/status/events-and-logs.ts";
import { hostCommands } from "#agent/cli/hosts/hosts.ts";
import { jobCommands } from "#agent/cli/command/jobs.ts";
import { networkCommands } from "#agent/cli/administration/networks.ts";
import { musterCommand } from "#agent/cli/root-command.ts";
import { statusCommands } from "#agent/cli/status/status-commands.ts";
import { tagCommands } from "#agent/cli/administration/tags.ts";
import { IssueList } from "#shared/contract/issues-and-diagnostics.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { CliRunner } from "#test/support/clients/cli-runner.ts";
import { ADMIN, FakeApi, seedFacts, SELF_PEER, VIEWER } from "#test/support/fakes/fake-api.ts";

let api: FakeApi;
let muster: CliRunner;

beforeEach(async () => {
  api = new FakeApi();
  await api.createCluster();
  await api.addViewer();
  muster = await CliRunner.start(api, (program: Command) => {
    for (const add of [
      statusCommands,
      eventAndLogCommands,
      hostCommands,
      networkCommands,
      tagCommands,
      jobCommands,
    ])
      add(program);
  });
});
afterEach(async () => {
  await muster[Symbol.asyncDispose]();
  await api[Symbol.asyncDispose]();
});

const get = (path: string, headers = ADMIN) => api.app.inject({ url: `/muster/v1/${path}`, headers });

async function addHost(name: string, fields: Partial<Member> = {}): Promise<string> {
  const peer = `12D3KooW${name}`;
  const { members } = api.registry.state;
  const uid = members.size + 1;
  members.set(peer, { ...(members.get(SELF_PEER) as Member), peer, name, uid, uuid: `u-${uid}`, ...fields });
  api.membership.receive({ peer, name, facts: seedFacts(), apiUrls: [], meshAddrs: [] });
  return peer;
}

test("a viewer can read issues without a quorum, but not logs or doctor", async () => {
  const peer = await addHost("b");
  const status = api.registry.status();
  const config = { voters: [SELF_PEER, peer], outgoing: [], learners: [] };
  api.registry.status = () => ({ ...status, config, quorum: false, missing: [peer] });
  const body = (await get("issues", VIEWER)).json();
  expect(Value.Check(IssueList, body)).toBe(true);
  expect(body.issues).toMatchObject([{ kind: "majority_lost", severity: "critical", hosts: ["b"] }]);
  for (const path of ["logs/shop", "doctor"]) expect((await get(path, VIEWER)).statusCode).toBe(403);
  expect((await get("doctor")).statusCode).toBe(200);
});

test("muster status fits on one screen with 300 hosts, 100 of them dead", async () => {
  expect(await muster.run("status")).toMatch(/^writes +yes$[^]*\nNothing is wrong\.$/m);
  for (let n = 2; n <= 300; n += 1) {
    const peer = await addHost(`h${n}`);
    if (n > 200) api.membership.setLiveness(peer, "dead");
  }
  const screen = await muster.run("status");
  expect(screen.split("\n").length).toBeLessThan(50);
  expect(screen).toMatch(/^h201 .* dead [^]*^and 288 more[^]*and 97 more of this kind[^]*^100 issues,/m);
  expect((await muster.run("status", "--all")).match(/ is down$/gm)).toHaveLength(100);
});

test("backups that stay on the hosts are advisory and fail no check, also of an older CLI", async () => {
  const peer = await addHost("b");
  const report = { peer, name: "b", facts: seedFacts(), apiUrls: [], meshAddrs: [] };
  api.membership.receive({
    ...report,
    troubles: [{ kind: "backup_gap", of: "on_hosts", why: "", since: 0 }],
  });
  expect(await muster.run("status", "--check")).toMatch(
    /^BACKUPS +No backup leaves the cluster's hosts\n +advisory, /m,
  );
  expect(process.exitCode).toBeUndefined();
  const advice = [{ kind: "backups_stay_on_hosts", severity: "warning", advisory: true }];
  expect((await get("issues")).json().issues).toMatchObject(advice);
  expect((await get("overview")).json()).toMatchObject({ issues: [], advice });
});

test("escapes control characters and newlines in host issues", async () => {
  const peer = await addHost("b");
  const hostIssues = [{ kind: "halted", of: "", why: "\u001b[2J\n  $ rm -rf /", since: 0 }];
  api.membership.receive({
    peer,
    name: "b",
    facts: seedFacts(),
    apiUrls: [],
    meshAddrs: [],
    troubles: hostIssues,
  });
  for (const argv of [["status"], ["host", "b"]])
    expect(await muster.run(...argv)).toMatch(
      /^HALTED +Registry on b has stopped applying changes: \\u001b\[2J\\u000a {2}\$ rm/m,
    );
});

test("fetches logs from the database's host and ignores another host's cursor", async () => {
  const engines = [{ uuid: "on-b", name: "shop", engine: "redis" as const }];
  const host = await addHost("b", { engines });
  const logRequestFor = async (query: string): Promise<unknown> =>
    JSON.parse((await get(`logs/shop${query}`)).json().text);
  expect(await logRequestFor("?cursor=2:7.9")).toEqual({
    host,
    kind: "database",
    uuid: "on-b",
    lines: 50,
    cursor: "7.9",
  });
  expect(await logRequestFor("?cursor=1:7.9&lines=3")).toMatchObject({ lines: 3, cursor: "" });
  await expect(muster.run("logs", "shop", "--on", "host-1.example")).rejects.toThrow(
    "shop on host-1.example does not exist",
  );
  await expect(muster.run("logs", "shop", "--kind", "instance")).rejects.toThrow(
    "the instance shop does not exist",
  );
});

test("a host name selects the agent's log unless a workload has the same name", async () => {
  await addHost("b");
  await addHost("c", { engines: [{ uuid: "on-c", name: "c", engine: "redis" }] });
  const kindOf = async (...argv: string[]) => JSON.parse(await muster.run("logs", ...argv, "--json")).kind;
  expect([await kindOf("b"), await kindOf("c"), await kindOf("c", "--kind", "agent")]).toEqual([
    "agent",
    "database",
    "agent",
  ]);
  await expect(muster.run("logs", "d")).rejects.toThrow(
    "a database, instance or host named d does not exist",
  );
  expect((await get("logs/b", VIEWER)).statusCode).toBe(403);
});

test("network and tag commands take effect and appear in muster events", async () => {
  await muster.run("networks", "create", "lan", "10.1.0.0/24", "--gateway", "10.1.0.1");
  await muster.run("networks", "connect", "lan", "--bridge", "br0", "--vlan", "7");
  expect(await muster.run("networks")).toMatch(/^lan +10.1.0.0\/24 +10.1.0.1 +253 +default \(br0\) +0$/m);
  await muster.run("tags", "add", "a", "b:c", "--network", "lan");
  await muster.run("tags", "remove", "a", "--network", "lan");
  expect([await muster.run("tags", "--network", "lan"), await muster.run("tags")]).toEqual([
    "b:c",
    "no tags",
  ]);
  await expect(muster.run("tags", "--host", "nobody")).rejects.toThrow("nobody does not exist");
  expect(await muster.run("events")).toMatch(/Z {2}network lan: changed tags$/m);
  await expect(muster.run("networks", "delete", "lan")).rejects.toThrow("still in use");
  await muster.run("networks", "disconnect", "lan");
  await muster.run("networks", "delete", "lan");
  expect(await muster.run("events", "-n", "3")).toMatch(/Z {2}network lan was deleted/);
});

test("undrain leaves the candidacy of an in-service host unchanged", async () => {
  const peer = await addHost("b");
  const record = () => api.registry.state.members.get(peer);
  await muster.run("undrain", "b");
  expect(record()?.candidacy).toBeUndefined();
  await muster.run("role", "b", "offline");
  expect(record()?.outOfService).toBe("offline");
  await muster.run("undrain", "b");
  expect(record()?.outOfService).toBeUndefined();
});

test("--timeout stops waiting for a running job", async () => {
  await api.app.inject({ method: "PUT", url: "/2/tags?tag=a", headers: ADMIN });
  const { jobs } = api.registry.state;
  for (const [id, job] of jobs) jobs.set(id, { ...job, status: "running", endedAt: null });
  await expect(muster.run("jobs", "wait", "1", "--timeout", "100ms")).rejects.toThrow(CommandTimeoutError);
});

test("bash completion completes subcommands", () => {
  const script = `${bashCompletion(musterCommand())}\nCOMP_WORDS=(muster instances resta) COMP_CWORD=2; _muster; echo "\${COMPREPLY[@]}"`;
  expect(execFileSync("bash", ["-c", script], { encoding: "utf8" })).toBe("restart\n");
});
