import { afterEach, beforeEach, describe, expect, test } from "vitest";

import type { HostReport } from "#agent/ports/membership.ts";
import type { IssueContext } from "#shared/issues/rule-types.ts";
import { findingsOf, type DoctorMeasurements } from "#shared/issues/doctor-checks.ts";
import { issuesOf } from "#shared/issues/evaluate-rules.ts";
import {
  detectAgentIssues,
  detectDatabaseIssues,
  withStartTimes,
  type LocalAgentStatus,
} from "#shared/issues/local-detection.ts";
import { epochMs } from "#shared/lib/time.ts";
import type { EngineReport, EngineStatus } from "#shared/model/engine-status.ts";
import type { HostIssue } from "#shared/model/host-issues.ts";
import type { ConfigVersion } from "#shared/registry/records/database-config.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { FakeApi, SEED_TIME, seedFacts, SELF_PEER } from "#test/support/fakes/fake-api.ts";

const NOW = epochMs(SEED_TIME + 3_600_000);
const [A, B, C] = [SELF_PEER, "12D3KooWb", "12D3KooWc"];

let api: FakeApi;
let consensus: IssueContext["consensus"];

/** Three hosts, each with a node of the database `shop`; the primary is on host a. */
beforeEach(async () => {
  api = new FakeApi();
  await api.createCluster("my.cluster", "a");
  await api.addMember(B, "b");
  await api.addMember(C, "c");
  const { state } = api.registry;
  const nodes = [A, B, C].map((peer) => {
    const hostname = state.members.get(peer)?.name ?? "";
    change(peer, { status: "active", engines: [{ uuid: `on-${hostname}`, name: "shop", engine: "redis" }] });
    reportFrom(peer, {});
    return { uuid: `on-${hostname}`, hostname, name: "shop", cfg: {} };
  });
  const set = {
    uuid: "set",
    name: "shop",
    port: 10_000,
    master: "on-a",
    nodes: nodes.map(({ uuid }) => ({ uuid, off: false })),
  };
  state.configVersions.set(1, { version: 1, nodes, replicaSets: [set] } as unknown as ConfigVersion);
  const noHandover = { former: null, next: null, position: null, released: false };
  state.masters.set("set", { replicaset: "set", term: 1, version: 1, node: "on-a", host: A, ...noHandover });
  consensus = {
    quorum: true,
    electing: false,
    halted: null,
    ageMs: 0,
    missing: [],
    config: { voters: [A, B, C] },
  };
});
afterEach(() => api[Symbol.asyncDispose]());

function change(peer: string, fields: Partial<Member>): void {
  const { members } = api.registry.state;
  members.set(peer, { ...(members.get(peer) as Member), ...fields });
}

function reportFrom(peer: string, more: Partial<HostReport>): void {
  api.membership.receive({
    peer,
    name: peer,
    facts: seedFacts(),
    apiUrls: [],
    meshAddrs: [],
    troubles: [],
    ...more,
  });
}

const hostIssue = (kind: string, of = "", why = ""): HostIssue => ({ kind, of, why, since: SEED_TIME });
const known = (): IssueContext => ({
  now: NOW,
  self: A,
  registry: api.registry.state,
  membership: api.membership,
  consensus,
  split: null,
});
const kinds = (): string[] => issuesOf(known()).map(({ kind }) => kind);

describe("the issue list", () => {
  test("ignores an ongoing election and unknown issue kinds", () => {
    consensus = { ...consensus, quorum: false, electing: true };
    reportFrom(B, { troubles: [hostIssue("of_tomorrow")] });
    expect(issuesOf(known())).toEqual([]);
  });

  test("lists quorum loss before the down hosts and omits its consequences", () => {
    reportFrom(A, { troubles: [hostIssue("behind")] });
    reportFrom(B, { troubles: [hostIssue("database_adrift", "on-b")] });
    for (const peer of [B, C]) api.membership.setLiveness(peer, "dead");
    consensus = { ...consensus, quorum: false, missing: [B, C], ageMs: 5000 };
    expect(kinds()).toEqual(["majority_lost", "host_down", "host_down"]);
    expect(issuesOf(known())[0]).toMatchObject({ hosts: ["b", "c"], since_ms: NOW - 5000, run_on: "b" });
  });

  test("does not report a drained or not yet seen host as down", () => {
    change(B, { outOfService: "drained", changedAt: SEED_TIME });
    api.membership.setLiveness(B, "dead");
    api.membership.setLiveness(C, "unknown");
    expect(issuesOf(known())).toMatchObject([
      { kind: "host_drained", since_ms: SEED_TIME, command: "muster undrain b" },
    ]);
  });

  test("names outdated hosts and the package to install", () => {
    change(A, { software_version: "0.10.0" });
    change(B, { software_version: "0.9.0" });
    change(C, { software_version: "0.10.0" });
    const command = "apt-get install -y ./muster_0.10.0_amd64.deb";
    expect(issuesOf(known())).toMatchObject([
      { kind: "versions_differ", hosts: ["b"], command, run_on: "b" },
    ]);
  });

  test("converts times to the local clock and keeps the first-seen time of undated issues", () => {
    reportFrom(B, { troubles: [hostIssue("database_adrift", "on-b", "no link")] });
    api.membership.views.set(B, { ...api.membership.view(B), clockOffsetMs: 2000, clockAlarm: true });
    const later = issuesOf({ ...known(), now: epochMs(NOW + 9000) }, issuesOf(known()));
    expect(later).toMatchObject([
      {
        summary: "Replica of shop on b is not replicating: no link",
        since_ms: SEED_TIME - 2000,
        command: "muster databases resync b:shop",
      },
      { summary: "Clock of host b is 2.0 s ahead", since_ms: NOW },
    ]);
  });

  test("never advises reinitializing a replica while there is no primary", () => {
    reportFrom(A, { troubles: [hostIssue("database_down", "on-a")] });
    reportFrom(B, { troubles: [hostIssue("database_adrift", "on-b")] });
    expect(kinds()).toEqual(["database_no_writer", "database_down"]);
    expect(JSON.stringify(issuesOf(known()))).not.toMatch(/resync|renew/i);
  });

  test("reports a missing backup only if all of the database's hosts report it overdue", () => {
    for (const [peer, of] of [
      [A, "on-a"],
      [B, "on-b"],
    ] as const)
      reportFrom(peer, { troubles: [hostIssue("database_backup_late", of)] });
    expect(kinds()).toEqual([]);
    reportFrom(C, { troubles: [hostIssue("database_backup_late", "on-c")] });
    expect(kinds()).toEqual(["database_not_backed_up"]);
  });

  test("has one issue for a port that is closed on several hosts", () => {
    for (const peer of [B, C]) reportFrom(peer, { closedPorts: [{ port: 10_000, reason: "it is taken" }] });
    expect(issuesOf(known())).toMatchObject([{ hosts: ["b", "c"], command: "ss -ltnp 'sport = :10000'" }]);
  });

  test("offers an action only for commands that make a change through the API", () => {
    const { state } = api.registry;
    const instances = [
      { uuid: "lost" },
      { uuid: "mirrored", replica: { host: C, state: "synced" } },
      { uuid: "failing", made: true, replica: { host: C, state: "behind" } },
    ].map((one) => {
      const whole = { ...one, name: one.uuid, host: B, wanted: "up", started: 1, restarted: 0 };
      state.instances.set(one.uuid, whole as never);
      return { uuid: one.uuid, state: "failed", lost: one.uuid === "failing" ? [] : ["disk"] };
    });
    state.elasticClusters.set("e", { id: "e", name: "farm", status: "error" } as never);
    state.serviceClusters.set(1, { id: 1, name: "batch", disabled: true } as never);
    change(C, { outOfService: "drained" });
    const ofHost = ["halted", "behind", "disk_full", "certificate_expired", "backup_failed"];
    const ofCopy = ["down", "adrift", "faulty", "full", "backup_failed"];
    reportFrom(B, {
      instances: { instances } as never,
      troubles: [
        ...ofHost.map((kind) => hostIssue(kind)),
        ...ofCopy.map((kind) => hostIssue(`database_${kind}`, "on-b")),
        hostIssue("instance_failing", "failing/1"),
      ],
    });
    const issues = issuesOf({ ...known(), split: { incarnation: 2, peer: C } });
    expect(issues.map(({ command, action }) => `${command} -> ${action?.label ?? "to copy"}`)).toEqual([
      "muster cluster yield -> Discard this side",
      "journalctl -u muster -p warning -n 30 --no-pager -> to copy",
      "du -xah '' | sort -h | tail -n 20 -> to copy",
      "muster databases switchover shop -> Switch over",
      "muster instances rebuild lost -> Rebuild with empty disks",
      "muster instances move mirrored -> Move to its replica",
      "muster instances restart failing -> Restart",
      "systemctl reload muster -> to copy",
      "muster databases resync b:shop -> Resync replica",
      "muster databases resync b:shop -> Resync replica",
      "muster databases show shop -> to copy",
      "muster databases backup shop -> Back up now",
      "muster instances replica failing -> Sync disk replica",
      "muster scaling-groups recover farm -> Recover",
      "muster doctor -> to copy",
      "muster backup save registry.backup -> to copy",
      "muster undrain c -> Put back in service",
      "muster services enable batch -> Enable",
    ]);
    expect(issues.filter(({ action, run_on }) => action !== undefined && run_on !== null)).toEqual([]);
  });

  test.each(["$(reboot)", "--force", "a b", "7"])(
    "keeps the unsafe name %s out of suggested commands",
    (name) => {
      change(B, { name, uuid: "u-1", outOfService: "drained" });
      reportFrom(C, { troubles: [hostIssue("disk_full", "/srv/it's; here")] });
      expect(issuesOf(known()).map(({ command }) => command)).toEqual([
        String.raw`du -xah '/srv/it'\''s; here' | sort -h | tail -n 20`,
        "muster undrain u-1",
      ]);
    },
  );
});

describe("a host", () => {
  const HEALTHY: LocalAgentStatus = {
    halted: null,
    diskFull: null,
    ageMs: 0,
    storage: [],
    certificate: null,
    backupFailure: null,
    logins: { reason: null, unreadable: [] },
  };

  test("reports one continuous issue while free disk space hovers around the threshold", () => {
    const [disk] = seedFacts().live.storage;
    let reported: HostIssue[] = [];
    const sinces = [11, 9, 11, 9, 13].map((free, now) => {
      const storage = disk === undefined ? [] : [{ ...disk, size: 100, free }];
      reported = withStartTimes(detectAgentIssues({ ...HEALTHY, storage }, reported, now), reported, now);
      return reported[0]?.since;
    });
    expect(sinces).toEqual([undefined, 1, 1, 1, undefined]);
  });

  test.each([
    [15, []],
    [13, ["certificate_expiring"]],
    [-1, ["certificate_expired"]],
  ])("whose certificate has %i days left reports %j", (days, expected) => {
    const certificate = {
      path: "/c.pem",
      notAfter: NOW + days * 86_400_000,
      origin: "operator",
      lacksKey: false,
    } as const;
    expect(detectAgentIssues({ ...HEALTHY, certificate }, [], NOW).map(({ kind }) => kind)).toEqual(expected);
  });

  const link = { uuid: "on-a", address: null, state: "online", lagS: 0, error: null };
  test.each([
    ["replicates", { replication: [link] }, []],
    ["is disconnected", { replication: [{ ...link, error: "down" }] }, ["database_adrift"]],
    ["follows the wrong node", { replication: [{ ...link, uuid: "on-c" }] }, ["database_adrift"]],
    ["has diverged", { replication: [link], diverged: true }, ["database_adrift"]],
    ["warns", { replication: [link], warning: "no login" }, ["database_faulty"]],
  ])("classifies a replica that %s", (_how, report, expected) => {
    const status: EngineStatus = {
      uuid: "on-b",
      applied: 1,
      error: null,
      report: report as unknown as EngineReport,
    };
    const seen = detectDatabaseIssues(api.registry.state, [status], { manualBackups: null, now: NOW });
    expect(seen.map(({ kind }) => kind)).toEqual(expected);
  });
});

test("doctor distinguishes a one-way blocked port from a DNS failure and needs only one working address", () => {
  const probe = (what: string, host: string, error: string | null) => ({ what, host, port: 9444, error });
  const there = [
    probe("mesh", "10.0.0.2", null),
    probe("mesh", "fd00::2", "ENETUNREACH"),
    probe("API", "b.example", "ENOTFOUND"),
  ];
  const measured: DoctorMeasurements = {
    host: "a",
    now: NOW,
    directory: "/data",
    syncMs: 400,
    isSynchronized: true,
    clocksOff: [],
    certificate: null,
    others: [{ host: "b", rttMs: 1, there, back: [probe("mesh", "10.0.0.1", "ETIMEDOUT")] }],
  };
  expect(findingsOf(measured).flatMap(({ text, remedy }) => (remedy === null ? [] : [text]))).toEqual([
    "b cannot reach the mesh port of a at 10.0.0.1:9444 (ETIMEDOUT)",
    "a cannot resolve b.example, which b advertises as its API address",
    "a synced write in /data takes 400.0 ms",
  ]);
});

test("an option that a safe database ignores is a warning", () => {
  const { nodes, replicaSets } = api.registry.state.configVersions.get(1) as ConfigVersion;
  Object.assign(nodes[1] ?? {}, { cfg: { appendfsync: "everysec", hz: 20 } });
  expect(issuesOf(known())).toEqual([]);
  Object.assign(replicaSets[0] ?? {}, { promise: "safe" });
  expect(issuesOf(known())).toMatchObject([
    { severity: "warning", hosts: ["b"], command: "muster databases change shop --option appendfsync=" },
  ]);
});
