import { afterEach, beforeEach, describe, expect, test } from "vitest";

import type { HostReport } from "#agent/ports/membership.ts";
import { describeBlockedElection } from "#shared/databases/ha/blocked-election-message.ts";
import type { IssueContext } from "#shared/issues/rule-types.ts";
import { findingsOf, type DoctorMeasurements } from "#shared/issues/doctor-checks.ts";
import { issuesOf } from "#shared/issues/evaluate-rules.ts";
import { withStartTimes } from "#shared/issues/issue-tracking.ts";
import {
  detectAgentIssues,
  detectDatabaseIssues,
  type LocalAgentStatus,
} from "#shared/issues/local-detection.ts";
import { epochMs } from "#shared/lib/time.ts";
import type { EngineReport, EngineStatus } from "#shared/model/engine-status.ts";
import type { HostIssue } from "#shared/model/host-issues.ts";
import { idleClusterStatus } from "#shared/registry/queries/scaling-groups.ts";
import type { ConfigVersion } from "#shared/registry/records/database-config.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { FakeApi, SEED_TIME, seedFacts } from "#test/support/fakes/fake-api.ts";
import { addDatabase, changeDatabase, PEERS } from "#test/support/fakes/three-host-database.ts";
import { groupReasonOf } from "#shared/scaling-groups/plain-reasons.ts";

const NOW = epochMs(SEED_TIME + 3_600_000);
const { a: A, b: B, c: C } = PEERS;

const HEALTHY: LocalAgentStatus = {
  halted: null,
  diskFull: null,
  ageMs: 0,
  storage: [],
  certificate: null,
  backupFailure: null,
  logins: { reason: null, unreadable: [] },
};

let api: FakeApi;
let consensus: IssueContext["consensus"];

/** Three hosts, each with a node of the database `shop`; the primary is on host a. */
beforeEach(async () => {
  api = new FakeApi();
  await addDatabase(api);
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
  uptimeMs: 1000,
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

  test("reports a mass failure that the quorum has survived", () => {
    for (const peer of [B, C]) api.membership.setLiveness(peer, "dead");
    expect(issuesOf(known())[0]).toMatchObject({
      kind: "mass_failure",
      hosts: ["b", "c"],
      summary: "2 of 3 hosts went silent at once, so their work is replaced slowly",
    });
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

  test("lists a refused agent first, by the version that it runs, and advises no rolling upgrade", () => {
    for (const peer of [A, C]) change(peer, { software_version: "0.7.0" });
    change(B, { software_version: "0.4.0" });
    api.membership.setLiveness(B, "dead");
    expect(issuesOf({ ...known(), tooOld: new Map([[B, "0.5.0"]]) })).toMatchObject([
      {
        kind: "agent_too_old",
        summary: "Agents older than 0.6.0 are refused: b runs 0.5.0",
        remedy: expect.stringContaining("upgrade every host to 0.6.0 first, or stop muster on all hosts"),
      },
      { kind: "host_down" },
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
        command: "muster logs shop --on b",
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
      const whole = { ...one, name: one.uuid, host: B, wanted: "up", disks: [], started: 1, restarted: 0 };
      state.instances.set(one.uuid, whole as never);
      return { uuid: one.uuid, state: "failed", why: "", lost: one.uuid === "failing" ? [] : ["disk"] };
    });
    state.scalingGroups.set("e", {
      id: "e",
      name: "farm",
      status: "error",
      reason: "",
      desired: 1,
    } as never);
    state.serviceClusters.set(1, { id: 1, name: "batch", disabled: true } as never);
    change(C, { outOfService: "drained" });
    const ofHost = ["halted", "behind", "disk_full", "certificate_expired", "backup_failed"];
    const ofCopy = ["down", "adrift", "needs_resync", "faulty", "full", "backup_failed"];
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

describe("a database", () => {
  const lose = (...peers: readonly string[]): void => {
    for (const peer of peers) api.membership.setLiveness(peer, "dead");
    for (const peer of peers)
      api.membership.views.set(peer, { ...api.membership.view(peer), lastSeenMsAgo: 20_000 });
  };
  const loseQuorum = (): void => void (consensus = { ...consensus, quorum: false, ageMs: 20_000 });
  const ofShop = () => issuesOf(known()).filter(({ subject }) => subject.startsWith("shop"));
  const NEEDS_RESYNC = ["database_adrift", "database_needs_resync"].map((kind) => hostIssue(kind, "on-b"));

  test("whose primary lacks its write quorum is critical, and names the missing host", () => {
    changeDatabase(api, { promise: "safe", replicas: 2 });
    const report = { takesWrites: true, replication: [{ lagS: 9 }] } as EngineReport;
    const status = { uuid: "on-a", applied: 1, error: null, report };
    const seen = detectDatabaseIssues(api.registry.state, [status], { manualBackups: null, now: NOW });
    reportFrom(A, { troubles: withStartTimes(seen, [], NOW) });
    lose(B);
    expect(ofShop()).toMatchObject([
      {
        severity: "critical",
        summary:
          "Database shop refuses writes on a: durability safe stores each write on 2 replicas, and fewer are available",
        run_on: "b",
      },
    ]);
  });

  test.each([
    ["safe with two replicas", { promise: "safe", replicas: 2 }, 3, ["muster databases scale shop 3"]],
    ["in a cluster of two hosts", { replicas: 2 }, 1, ["muster token create"]],
    ["fast with two replicas", { replicas: 2 }, 3, []],
    ["safe with three replicas", { promise: "safe" }, 3, []],
    ["unreplicated by choice", { replicas: 1 }, 3, []],
  ] as const)("that is %s gets these warnings while it works", (_how, layout, voters, commands) => {
    changeDatabase(api, layout);
    if (voters === 1) api.registry.state.members.delete(C);
    consensus = { ...consensus, config: { voters: [A, B, C].slice(0, voters) } };
    expect(ofShop()).toMatchObject(commands.map((command) => ({ kind: "database_no_failover", command })));
  });

  test("is critical without quorum only if its primary does not vouch for it", () => {
    loseQuorum();
    expect(ofShop()).toEqual([]);
    reportFrom(A, { troubles: [hostIssue("database_unwritable", "on-a")] });
    lose(B, C);
    expect(ofShop()).toMatchObject([
      { kind: "database_unreachable", meaning: "The state of its replicas on b, c is unknown." },
    ]);
  });

  test.each([
    ["fast", ["on-a"], []],
    ["fast", ["on-b", "on-c"], ["database_unreachable"]],
    ["safe", ["on-a", "on-b"], []],
    ["safe", ["on-a"], ["database_unreachable"]],
  ] as const)(
    "that is %s, has a lease but no agent, and is open on %j has: %j",
    (promise, reached, listed) => {
      if (promise === "safe") changeDatabase(api, { promise });
      loseQuorum();
      lose(A, C);
      expect(ofShop()).toMatchObject([{ kind: "database_unreachable" }]);
      const issues = issuesOf({ ...known(), self: B, leased: new Map([["set", { node: "on-a", reached }]]) });
      expect(issues.filter(({ subject }) => subject === "shop").map(({ kind }) => kind)).toEqual(listed);
    },
  );

  test.each<[string, () => void]>([
    ["the replica's host has not asked for it", () => reportFrom(B, { troubles: NEEDS_RESYNC.slice(0, 1) })],
    ["there is no quorum", loseQuorum],
    ["the replica's host is suspect", () => api.membership.setLiveness(B, "suspect")],
    ["the primary's host is suspect", () => api.membership.setLiveness(A, "suspect")],
    ["the primary is down", () => reportFrom(A, { troubles: [hostIssue("database_down", "on-a")] })],
  ])("gets no advice to resync a replica if %s", (_why, change) => {
    reportFrom(B, { troubles: NEEDS_RESYNC });
    expect(ofShop()).toMatchObject([{ command: "muster databases resync b:shop" }]);
    change();
    expect(JSON.stringify(issuesOf(known()))).not.toMatch(/resync|renew/i);
  });

  test("is critical while its primary's agent has yet to check it, unless that agent restarted gracefully", () => {
    reportFrom(A, { troubles: [hostIssue("database_unchecked", "on-a")] });
    expect(kinds()).toEqual(["database_no_writer"]);
    Object.assign(api.registry.state.masters.get("set") ?? {}, { leaseMs: 10_000 });
    expect(kinds()).toEqual([]);
    reportFrom(B, { troubles: [hostIssue("database_adrift", "on-b")] });
    expect(kinds()).toEqual(["database_no_writer"]);
  });

  test.each([
    [500, []],
    [2500, ["database_no_writer"]],
  ])(
    "whose new primary has not written %i ms after the last one's demotion has the issues %j",
    (ms, expected) => {
      const handover = {
        term: 2,
        writer: { node: "on-b", term: 1 },
        history: [{ event: "demoted", at: NOW - ms }],
      };
      Object.assign(api.registry.state.masters.get("set") ?? {}, handover);
      expect(kinds()).toEqual(expected);
    },
  );

  test("is explained by what its election waits for, without the advice to force a promotion", () => {
    const { state } = api.registry;
    Object.assign(state.masters.get("set") ?? {}, { node: null, former: "on-a", synced: [] });
    const { awaits, advice } = describeBlockedElection(state, "on-b", {}) ?? expect.unreachable();
    const status = { uuid: "on-b", applied: 1, report: null, error: `${awaits}; ${advice}`, awaits };
    const seen = detectDatabaseIssues(state, [status], { manualBackups: null, now: NOW });
    reportFrom(A, { troubles: [hostIssue("database_down", "on-a", "it has exited")] });
    reportFrom(B, { troubles: withStartTimes(seen, [], NOW) });
    expect(ofShop()[0]?.meaning).toMatch(/On b: the replica set waits for the newer data on \S+\.$/);
  });
});

describe("an unresponsive host", () => {
  const remedy = () => issuesOf(known()).find(({ kind }) => kind === "host_down")?.remedy;
  beforeEach(() => api.membership.setLiveness(B, "dead"));

  test("may be replaced only once the cluster has marked it as failed, with credentials", () => {
    expect(remedy()).not.toMatch(/remove|join/);
    change(B, { failedAt: SEED_TIME });
    change(A, { addr: "10.0.0.1" });
    expect(remedy()).toContain("`muster join 10.0.0.1 --uid 2 --admin USER`");
    consensus = { ...consensus, quorum: false };
    expect(remedy()).not.toMatch(/remove|join/);
  });

  test("is not reported for its clock", () => {
    api.membership.views.set(B, { ...api.membership.view(B), clockOffsetMs: 2000, clockAlarm: true });
    expect(kinds()).toEqual(["host_down"]);
  });

  test("makes its instances and its scaling group critical, without advice to replace them", () => {
    const { instances, groupNodes, scalingGroups } = api.registry.state;
    for (const uuid of ["alone", "grouped"])
      instances.set(uuid, {
        uuid,
        name: uuid,
        host: B,
        wanted: "up",
        kind: "process",
        diskTemplate: "file",
        made: true,
        memory: { max: 1 },
        disks: [],
        tags: [],
      } as never);
    scalingGroups.set("e", { id: "e", name: "farm", status: "error", reason: "", desired: 1 } as never);
    groupNodes.set("n", { id: "n", cluster: "e", instance: "grouped", status: "error" } as never);
    expect(issuesOf(known()).slice(1)).toMatchObject([
      { severity: "critical", subject: "farm", command: "muster scaling-groups show farm" },
      { severity: "critical", subject: "alone", run_on: "b" },
    ]);
    // Without quorum, this host may be the one that is cut off.
    const cutOff = issuesOf({ ...known(), consensus: { ...consensus, quorum: false } });
    expect(cutOff.find(({ subject }) => subject === "alone")).toMatchObject({
      severity: "critical",
      command: "muster instances show alone",
      run_on: null,
    });
    const { members } = api.registry.state;
    const member = members.get(B) as Member;
    members.delete(B);
    expect(issuesOf(known()).map(({ command }) => command)).toEqual([
      "muster scaling-groups recover farm",
      "muster instances rebuild alone",
      "muster scaling-groups recover farm",
    ]);
    members.set(B, member);
    // The host is back and has started one instance. The registry does not say so yet.
    reportFrom(B, { instances: { instances: [{ uuid: "grouped", state: "up" }] } as never });
    expect(issuesOf(known())).toMatchObject([
      { severity: "critical", summary: "Instance alone is not running: host b has not started it yet" },
      { severity: "warning", command: "muster scaling-groups show farm" },
    ]);
  });
});

test("an election that lasts 5 s counts as lost quorum", () => {
  consensus = { ...consensus, quorum: false, electing: true, ageMs: 5000 };
  expect(kinds()).toEqual(["majority_lost"]);
});

test.each([
  [2 ** 30, "disk_filling", "warning"],
  [0, "disk_full", "critical"],
])("a 100 GiB disk with %i bytes free is %s", (free, kind, severity) => {
  const storage = seedFacts()
    .live.storage.slice(0, 1)
    .map((disk) => ({ ...disk, size: 100 * 2 ** 30, free }));
  reportFrom(B, { troubles: withStartTimes(detectAgentIssues({ ...HEALTHY, storage }, [], NOW), [], NOW) });
  expect(issuesOf(known())).toMatchObject([{ kind, severity }]);
});

describe("a host", () => {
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
    ["restarted its sync once", { replication: [{ ...link, lagS: null }], syncRestarts: 1 }, []],
    [
      "keeps restarting its sync",
      { replication: [{ ...link, lagS: null }], syncRestarts: 2 },
      ["database_faulty"],
    ],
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

describe("a database on disk", () => {
  const GIB = 2 ** 30;
  const STORAGE = {
    walBytes: GIB / 2,
    reservedBytes: 2 * GIB,
    freeBytes: GIB,
    unreplayedBytes: 0,
    transactionIdAge: 2e8,
    transactions: 0,
  };
  const link = (host: string, lagS: number) => ({
    uuid: `on-${host}`,
    address: `${host}:1`,
    state: "",
    lagS,
    error: null,
  });

  test.each([
    ["that is healthy", { replication: [link("b", 29)] }, []],
    [
      "with a late replica",
      { replication: [link("c", 31), link("b", 0)] },
      [["database_lagging", "replica on c", "databases show shop"]],
    ],
    [
      "whose WAL no longer fits",
      { dataBytes: 1.6 * GIB },
      [["database_outgrown", "more disk space", "change shop --disk 4G"]],
    ],
    [
      "with old rows",
      { storage: { ...STORAGE, transactionIdAge: 1.1e9 } },
      [["database_wraparound", "billion", "pg_stat_activity"]],
    ],
    [
      "with little space",
      { refuses: "its disk is nearly full" },
      [["database_full", "about to stop on a", "switchover shop"]],
    ],
    [
      "that has taken its share of the disk",
      { refuses: "its disk is nearly full", onlyDeletes: true },
      [["database_full", "refuses writes on a", "DROP TABLE"]],
    ],
    [
      "at its memory limit",
      { refuses: "OOM", isMemoryFull: true },
      [["database_full", "on a: OOM", "change shop --memory"]],
    ],
  ])("%s has its issue and a remedy", (_, more, expected) => {
    for (const [host, peer] of Object.entries(PEERS))
      change(peer, { engines: [{ uuid: `on-${host}`, name: "shop", engine: "postgres" }] });
    const report = { takesWrites: true, dataBytes: GIB, storage: STORAGE, replication: [], ...more };
    const status = { uuid: "on-a", applied: 1, error: null, report: report as unknown as EngineReport };
    const seen = detectDatabaseIssues(api.registry.state, [status], { manualBackups: null, now: NOW });
    reportFrom(A, { troubles: withStartTimes(seen, [], NOW) });
    expect(issuesOf(known()).filter(({ subject }) => subject.startsWith("shop"))).toMatchObject(
      expected.map(([kind, summary = "", command = ""]) => ({
        kind,
        summary: expect.stringContaining(summary),
        command: expect.stringContaining(command),
      })),
    );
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
    address: "10.0.0.1",
    now: NOW,
    directory: "/data",
    syncMs: 400,
    isSynchronized: true,
    clocksOff: [],
    certificate: null,
    others: [
      {
        host: "b",
        address: "10.0.0.2",
        responds: true,
        rttMs: 1,
        there,
        back: [probe("mesh", "10.0.0.1", "ETIMEDOUT")],
      },
    ],
  };
  expect(findingsOf(measured).flatMap(({ text, remedy }) => (remedy === null ? [] : [text]))).toEqual([
    "b cannot reach the mesh port of a at 10.0.0.1:9444 (ETIMEDOUT)",
    "a cannot resolve b.example, which b advertises as its API address",
    "a synced write in /data takes 400.0 ms",
  ]);
  const others = [{ host: "b", address: "10.0.0.2", responds: false, rttMs: 1, there: [], back: null }];
  expect(findingsOf({ ...measured, others }).filter(({ check }) => check === "mesh")).toMatchObject([
    { text: "no response from b", remedy: expect.stringContaining("firewall") as string },
  ]);
  const back = [
    { what: "replica", host: "10.0.0.1", port: 20_000, error: null },
    { what: "replica", host: "10.0.0.1", port: 20_007, error: "ETIMEDOUT" },
    { what: "replica", host: "10.0.0.1", port: 3301, error: "EHOSTUNREACH" },
  ];
  const workloads = findingsOf({ ...measured, others: others.map((one) => ({ ...one, back })) });
  expect(
    workloads.filter(({ text }) => text.includes("replica")),
    "each replica must be reachable",
  ).toMatchObject([
    {
      text: "b cannot reach the replica port of a at 10.0.0.1:20007 (ETIMEDOUT)",
      remedy: expect.stringContaining(
        "`ufw allow proto tcp from 10.0.0.2 to any port 20000:29999,3301`",
      ) as string,
    },
  ]);
});

test.each([
  [
    "another host has it too",
    ["10.0.2.15", "10.0.0.2"],
    ["Cluster address 10.0.2.15 of b also belongs to c"],
  ],
  ["it is gone", ["10.0.0.2"], ["Host b does not have its cluster address 10.0.2.15"]],
  ["not if both agents are on one machine", ["10.0.2.15"], []],
])("a cluster address looks wrong: %s", (_what, ofB, summaries) => {
  const facts = seedFacts();
  const [seeded] = facts.static.addresses;
  for (const [peer, own] of Object.entries({ [B]: ofB, [C]: ["10.0.2.15", "10.0.0.3"] })) {
    const addresses = own.flatMap((address) => (seeded ? { ...seeded, address } : []));
    reportFrom(peer, { facts: { ...facts, static: { ...facts.static, addresses } } });
  }
  change(B, { addr: "10.0.2.15", mesh_addrs: [] });
  change(C, { addr: "10.0.0.3" });
  expect(issuesOf(known())).toMatchObject(
    summaries.map((summary) => ({ kind: "address_wrong", summary, command: "muster address b 10.0.0.2" })),
  );
});

test("a pair that cannot use the tunnel is one issue, and so are the hosts without one", () => {
  change(B, { network: { subnet: "10.208.20.0/22", tunnel: { key: "", port: 9445 } } });
  reportFrom(B, { troubles: [hostIssue("tunnel_blocked", C)] });
  reportFrom(C, { troubles: [hostIssue("tunnel_blocked", B)] });
  expect(issuesOf(known())).toMatchObject([
    { summary: "Hosts b and c cannot use the tunnel between them", command: "ufw allow 9445/udp" },
  ]);
  for (const peer of [B, C])
    reportFrom(peer, { troubles: [hostIssue("tunnel_missing", "", "wg is not installed")] });
  expect(issuesOf(known())).toMatchObject([{ kind: "tunnel_missing", hosts: ["b", "c"] }]);
  expect(issuesOf(known())[0]?.advisory).not.toBe(true);
  reportFrom(C, { troubles: [hostIssue("firewall_failed", "", "nft refused the rules")] });
  expect(kinds()).toEqual(["firewall_failed", "tunnel_missing"]);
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

test.each([
  [1, "fewer instances are active than the minimum of 2"],
  [2, "fewer instances are active than the desired 3"],
  [3, "all instances are active"],
  [5, "more instances are active than the maximum of 4"],
])("a scaling group with %i active instances has a reason without Senlin's terms", (active, reason) => {
  const group = { minSize: 2, desired: 3, maxSize: 4, actionName: "CLUSTER_RESIZE" };
  const idle = { ...group, action: null, ...idleClusterStatus(group as never, active) };
  expect(
    groupReasonOf(
      idle as never,
      Array.from({ length: active }, () => ({ status: "active" })),
    ),
  ).toBe(reason);
});

describe("a database whose hosts were replaced", () => {
  const lost = {
    kind: "database_lost",
    severity: "critical",
    command: "muster databases restore shop --force",
  };

  test("is lost once no host has a replica, but not while the registry may be stale", () => {
    for (const peer of [A, B]) change(peer, { engines: [] });
    expect(kinds()).not.toContain("database_lost");
    change(C, { engines: [] });
    expect(issuesOf(known())).toMatchObject([lost]);
    consensus = { ...consensus, quorum: false };
    expect(kinds()).not.toContain("database_lost");
  });

  test("is lost once all replicas report that they are empty", () => {
    const { state } = api.registry;
    Object.assign(state.masters.get("set") ?? {}, { node: null, former: "on-a", host: "replaced" });
    const report = (host: keyof typeof PEERS, history?: readonly string[]): void => {
      const status = {
        uuid: `on-${host}`,
        error: null,
        report: { position: "id:0", history },
      } as EngineStatus;
      const seen = detectDatabaseIssues(state, [status], { manualBackups: null, now: NOW });
      reportFrom(PEERS[host], { troubles: withStartTimes(seen, [], NOW) });
    };
    report("a");
    report("b");
    for (const loadingOrWithData of [[], ["id"]]) {
      report("c", loadingOrWithData);
      expect(kinds()).toEqual(["database_no_writer"]);
    }
    report("c");
    expect(issuesOf(known())).toMatchObject([lost]);
  });
});

test("an overloaded leader says that failover may be slower", () => {
  const seen = detectAgentIssues({ ...HEALTHY, isOverloadedLeader: true }, [], NOW);
  reportFrom(A, { troubles: withStartTimes(seen, [], NOW) });
  expect(issuesOf(known())).toMatchObject([{ kind: "leader_overloaded", severity: "warning", subject: "a" }]);
});
