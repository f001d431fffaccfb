import { mkdir, mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test } from "vitest";

import { LedgerCopy } from "#agent/telemetry/notifications/ledger-copy.ts";
import type { Receiver } from "#agent/telemetry/notifications/receivers.ts";
import { WebhookSender } from "#agent/telemetry/notifications/webhook-sender.ts";
import type { Issue } from "#shared/model/issues.ts";
import type { alertsOf } from "#shared/notifications/messages.ts";
import { FakeApi, SELF_PEER } from "#test/support/fakes/fake-api.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { FakeMembership } from "#test/support/fakes/fake-membership.ts";
import { FakeMesh } from "#test/support/fakes/fake-mesh.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

// Five hosts with real senders and ledger files. The test decides who leads, who reaches whom, and what is wrong.

const HOSTS = ["a", "b", "c", "d", "e"];
const VOTERS = ["a", "b", "c"];
const STEP_MS = 10_000;

let api: FakeApi;
let root: string;
let clock: FakeClock;
let mesh: FakeMesh;
let leader: string;
let issues: Issue[];
let receiver: Omit<Receiver, "call"> | null;
let isReceiverUp: boolean;
let attempts: number;
let received: { readonly from: string; readonly body: object | null }[];
const running = new Map<string, { readonly copy: LedgerCopy; readonly sender: WebhookSender }>();

function issue(kind: string, subject: string, more: Partial<Issue> = {}): Issue {
  const texts = { summary: `${kind} ${subject}`.trim(), meaning: "", remedy: "", command: "", run_on: null };
  return { kind, subject, severity: "critical", hosts: [], since_ms: clock.now(), ...texts, ...more };
}

const reaches = (host: string, other: string) => running.has(other) && mesh.open(host, other);
const hasQuorum = (host: string) =>
  reaches(host, leader) && VOTERS.filter((voter) => reaches(leader, voter)).length >= 2;

function start(self: string): void {
  const { state } = api.registry;
  const status = () => ({
    ...api.registry.status(),
    config: { voters: VOTERS, outgoing: [], learners: [] },
    ...(hasQuorum(self) ? { leader } : { leader: null, quorum: false, ageMs: null }),
  });
  const log = new RecordingLog();
  const deps = { transport: mesh.join(self), registry: { state, status }, clock, log };
  const copy = new LedgerCopy(deps, { dataDir: join(root, self) });
  const view = () => {
    const membership = new FakeMembership(self);
    for (const other of HOSTS) membership.setLiveness(other, reaches(self, other) ? "alive" : "dead");
    return { self, registry: state, membership, consensus: status() };
  };
  const list = () =>
    hasQuorum(self) ? issues : [issue("majority_lost", ""), issue("host_down", "stale view")];
  copy.start();
  running.set(self, { copy, sender: new WebhookSender({ view, issues: { list }, copy, clock, log }) });
}

async function stop(...hosts: string[]): Promise<void> {
  for (const host of hosts) {
    await running.get(host)?.copy[Symbol.asyncDispose]();
    running.delete(host);
    mesh.leave(host);
  }
}

/** Runs all hosts for some minutes, and returns the lines of each message to a chat as `HOST: LINE, LINE`. */
async function pass(minutes: number): Promise<string[]> {
  const from = received.length;
  for (let ms = 0; ms < minutes * 60_000; ms += STEP_MS) {
    clock.advanceSync(STEP_MS);
    const runs = [...running].map(([host, { sender }]) => {
      const call: Receiver["call"] = async (body) => {
        attempts += 1;
        if (isReceiverUp) received.push({ from: host, body });
        return { delivered: isReceiverUp, outcome: "HTTP 503", status: null, response: "" };
      };
      return sender.run(receiver && { ...receiver, call }, new AbortController().signal);
    });
    await Promise.all(runs);
  }
  return received.slice(from).map(({ from: host, body }) => {
    const [, lines = ""] = (body as { text?: string }).text?.split("```") ?? [];
    return `${host}: ${lines
      .trim()
      .replaceAll(/ after [^:]+|:/g, "")
      .replaceAll(/\n */g, ", ")}`;
  });
}

beforeEach(async () => {
  api = new FakeApi();
  await api.createCluster();
  const { members } = api.registry.state;
  const first = members.get(SELF_PEER) ?? expect.unreachable();
  members.clear();
  root = await mkdtemp(join(tmpdir(), "muster-notify-"));
  clock = new FakeClock();
  mesh = new FakeMesh({ clock });
  [leader, issues, received, isReceiverUp, attempts] = ["b", [], [], true, 0];
  receiver = { id: "chat", format: "slack", problem: null };
  for (const [at, peer] of HOSTS.entries()) {
    members.set(peer, { ...first, peer, name: peer, uid: at + 1 });
    await mkdir(join(root, peer));
    start(peer);
  }
});
afterEach(async () => {
  await stop(...HOSTS);
  await api[Symbol.asyncDispose]();
  await rm(root, { recursive: true });
});

test("an issue's beginning and end are sent once, through changes of leader and a restart of all agents", async () => {
  issues = [issue("elastic_down", "web")];
  expect(await pass(1)).toEqual(["b: CRITICAL elastic_down web"]);
  await stop("b");
  leader = "c";
  expect(await pass(3)).toEqual([]);
  await stop(...HOSTS);
  HOSTS.forEach(start);
  expect(await pass(3)).toEqual([]);
  await stop("c");
  [leader, issues] = ["a", []];
  expect(await pass(2)).toEqual(["a: ENDED elastic_down web"]);
  start("c");
  leader = "c";
  expect(await pass(3)).toEqual([]);
});

test("a leader with a damaged file learns from the other voters what was sent", async () => {
  issues = [issue("elastic_down", "web")];
  await pass(1);
  await stop("b");
  await writeFile(join(root, "b", "notifications.json"), "{");
  start("b");
  expect(await pass(2)).toEqual([]);
});

test("leaders that change every few seconds still send", async () => {
  issues = [issue("elastic_down", "web")];
  for (leader of [...VOTERS, ...VOTERS]) await pass(1 / 6);
  expect(received).toHaveLength(1);
});

test("brief issues, advice and the webhook's own failure are not sent, and warnings wait longer", async () => {
  issues = [
    issue("topology_staged", "", { severity: "warning", advisory: true }),
    issue("notification_failed", "webhook", { severity: "warning" }),
    issue("clock_off", "a", { severity: "warning" }),
    issue("host_down", "e"),
  ];
  await pass(1 / 3);
  issues.pop();
  expect(await pass(1)).toEqual([]);
  expect(await pass(2)).toEqual(["b: WARNING clock_off a"]);
});

test("notify.min_severity keeps warnings back", async () => {
  const changes = [{ scope: "cluster", key: "notify.min_severity", value: "critical" }];
  await api.registry.submit({ type: "settings.change", changes }, { by: "admin" });
  issues = [issue("clock_off", "a", { severity: "warning" }), issue("host_down", "e")];
  expect(await pass(4)).toEqual(["b: CRITICAL host_down e"]);
});

test("a host's own issue does not end because the host is down", async () => {
  issues = [issue("disk_full", "e:/srv")];
  await pass(1);
  issues = [issue("host_down", "e")];
  expect(await pass(3)).toEqual(["b: CRITICAL host_down e"]);
});

test.for([
  { down: ["a", "b"], survivor: "c" },
  { down: ["a", "b", "c"], survivor: "d" },
])("without $down, only $survivor reports the lost quorum, and the next leader its end", async (lost) => {
  issues = [issue("elastic_down", "web")];
  await pass(1);
  await stop(...lost.down);
  expect(await pass(3)).toEqual([`${lost.survivor}: CRITICAL majority_lost`]);
  await stop(lost.survivor);
  expect(await pass(2)).toEqual([]);
  start(lost.survivor);
  expect(await pass(2)).toEqual([]);
  lost.down.forEach(start);
  expect(await pass(3)).toEqual(["b: ENDED majority_lost"]);
});

test("a host that was cut off hands over what it has sent", async () => {
  mesh.cut(["e"], ["a", "b", "c", "d"]);
  expect(await pass(2)).toEqual(["e: CRITICAL majority_lost"]);
  mesh.heal();
  expect(await pass(3)).toEqual(["b: ENDED majority_lost"]);
});

test("a host that has only lost the leader stays silent", async () => {
  mesh.cut(["a"], ["b"]);
  expect(await pass(3)).toEqual([]);
});

test("a voter that returns after days revives no issue", async () => {
  issues = [issue("elastic_down", "web")];
  await pass(1);
  await stop("a");
  issues = [];
  await pass(2);
  clock.jumpWall(3 * 86_400_000);
  await pass(1);
  expect(running.get("b")?.copy.current.notices).toEqual([]);
  mesh.cut(["a"], HOSTS.slice(1));
  start("a");
  await pass(1 / 3);
  mesh.heal();
  expect(await pass(3)).toEqual([]);
});

test.for([
  { on: 0.3, off: 0.3, messages: 1 },
  { on: 1, off: 2, messages: 3 },
  { on: 2, off: 6, messages: 5 },
])("an issue that is on for $on and off for $off minutes takes $messages messages", async (flap) => {
  for (let round = 0; round < 5; round += 1) {
    issues = [issue("elastic_down", "web")];
    await pass(flap.on);
    issues = [];
    await pass(flap.off);
  }
  expect(received).toHaveLength(flap.messages);
  expect(await pass(17)).toEqual(["b: ENDED elastic_down web"]);
});

test("300 hosts and 6,000 instances that fail at once take one short message, and one for their return", async () => {
  const many = (count: number, kind: string) =>
    Array.from({ length: count }, (_, at) => issue(kind, `${at}`));
  issues = [...many(300, "host_down"), ...many(6000, "instance_unreachable"), issue("database_lost", "shop")];
  const [message, ...more] = await pass(1);
  expect([message, more]).toEqual([expect.stringMatching(/295 more.*database_lost shop.*296 more/), []]);
  issues = [];
  expect(await pass(2)).toHaveLength(1);
  expect(JSON.stringify(received).length).toBeLessThan(2000);
});

test("a stream of new issues is batched ever more, and none is lost", async () => {
  for (let at = 0; at < 40; at += 1) {
    issues.push(issue("elastic_down", `${at}`));
    await pass(1 / 2);
  }
  await pass(6);
  const counts = received.map(({ body }) => Number(/(\d+) issues? began/.exec(JSON.stringify(body))?.[1]));
  expect(counts.length).toBeLessThanOrEqual(15);
  expect(counts.reduce((sum, one) => sum + one)).toBe(40);
});

test("a receiver that is down is tried ever less often, and then gets what it has missed", async () => {
  isReceiverUp = false;
  issues = [issue("elastic_down", "web"), issue("elastic_down", "api")];
  await pass(2);
  issues.pop();
  await pass(18);
  expect([attempts, running.get("b")?.sender.failure]).toEqual([8, "HTTP 503"]);
  [leader, isReceiverUp] = ["a", true];
  expect(await pass(1)).toEqual(["a: CRITICAL elastic_down web, ENDED elastic_down api"]);
  expect(running.get("b")?.sender.failure).toBeNull();
});

test("a new receiver gets the open issues, and one that is set up later no old ones", async () => {
  issues = [issue("elastic_down", "web")];
  await pass(1);
  receiver = { id: "other", format: "slack", problem: null };
  expect(await pass(1)).toEqual(["b: CRITICAL elastic_down web"]);
  [receiver, issues] = [null, []];
  await pass(1);
  receiver = { id: "other", format: "slack", problem: null };
  expect(await pass(3)).toEqual([]);
});

test("Alertmanager gets a firing alert every minute, and once with its end in the past", async () => {
  receiver = { id: "alerts", format: "alertmanager", problem: null };
  issues = [issue("elastic_down", "web")];
  await pass(3);
  issues = [];
  await pass(4);
  const alerts = received.flatMap(({ body }) => body as ReturnType<typeof alertsOf>);
  expect(alerts.map(({ endsAt }) => Date.parse(endsAt) > clock.now())).toEqual([
    true,
    true,
    true,
    true,
    false,
  ]);
  expect(new Set(alerts.map(({ labels, startsAt }) => JSON.stringify([labels, startsAt]))).size).toBe(1);
});
