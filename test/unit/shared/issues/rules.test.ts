import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { IssueList } from "#agent/telemetry/issues/issue-list.ts";
import type { HostReport } from "#agent/ports/membership.ts";
import { findingsOf } from "#shared/issues/doctor-checks.ts";
import { withStartTimes } from "#shared/issues/issue-tracking.ts";
import {
  detectAgentIssues,
  detectInstanceIssues,
  type CertificateStatus,
} from "#shared/issues/local-detection.ts";
import type { ServiceReport } from "#shared/model/service-reports.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { FakeApi, seedFacts, SELF_PEER } from "#test/support/fakes/fake-api.ts";

const [A, B] = [SELF_PEER, "12D3KooWb"];

let api: FakeApi;
let issues: IssueList;
beforeEach(async () => {
  api = new FakeApi();
  await api.createCluster({ host: "a" });
  await api.addMember(B, "b");
  for (const peer of [A, B]) reportFrom(peer, {});
  const { registry, membership, clock } = api;
  issues = new IssueList({ self: A, registry, membership, clock, split: () => null });
});
afterEach(() => api[Symbol.asyncDispose]());

async function submit(command: Command): Promise<void> {
  expect((await api.registry.submit(command, { by: "agent" })).result).toMatchObject({ ok: true });
}

function reportFrom(peer: string, more: Partial<HostReport>): void {
  api.membership.receive({ peer, name: peer, facts: seedFacts(), apiUrls: [], meshAddrs: [], ...more });
}

const listed = (kind: RegExp) => issues.list().filter((one) => kind.test(one.kind));

describe("an instance", () => {
  function addInstance(state: "behind" | "mirrored" | "equal" | null, more: Partial<Instance> = {}): void {
    const replica = state === null ? {} : { replica: { host: B, state, epoch: 1 } };
    const instance = {
      uuid: "u-1",
      name: "web",
      host: A,
      made: true,
      wanted: "up",
      disks: [],
      ...replica,
      ...more,
    };
    api.registry.state.instances.set("u-1", instance as Instance);
    reportFrom(A, { instances: { instances: [{ uuid: "u-1", state: "up", why: "" }] } as never });
  }

  test("with a lagging replica is listed with the replica's host", () => {
    addInstance("behind");
    expect(listed(/^instance/)).toMatchObject([
      { kind: "instance_unmirrored", severity: "warning", subject: "web", hosts: ["b"] },
    ]);
  });

  test("whose replica's host was replaced needs a new replica", () => {
    addInstance("behind");
    api.registry.state.members.delete(B);
    expect(listed(/^instance/)).toMatchObject([
      { kind: "instance_unmirrored", hosts: [], command: "muster instances replica web --elsewhere" },
    ]);
  });

  test.each<[string, Parameters<typeof addInstance>]>([
    ["whose replica is mirrored", ["mirrored"]],
    ["whose replica is equal", ["equal"]],
    ["without a replica", [null]],
    ["being created", ["behind", { made: false }]],
    ["stopped on request", ["behind", { wanted: "down" }]],
  ])("%s is not listed", (_how, how) => {
    addInstance(...how);
    expect(listed(/^instance/)).toEqual([]);
  });

  const end = { why: "exited with code 3", code: 3, at: 5000, said: "starting\npanic: bad token" };
  test.each([
    [
      "has exited",
      { why: "exited with code 3: panic: bad token", end },
      "is crash-looping: exited with code 3",
    ],
    ["reports only its last exit", { why: "", end }, "is crash-looping: exited with code 3"],
    [
      "cannot restart",
      { why: "no free port", end, hasFailedToStart: true as const },
      "fails to start: no free port",
    ],
    ["never ran", { why: "no free port" }, "fails to start: no free port"],
  ])("that %s has the cause but none of its output in the summary", (_how, more, expected) => {
    addInstance(null);
    const failed = { uuid: "u-1", state: "failed", memory: 128, vcpus: 1, ...more } as const;
    reportFrom(A, {
      instances: { systems: [], shared: null, limits: "rlimit", used: 0, instances: [failed] },
    });
    expect(listed(/^instance_failing/)).toMatchObject([{ summary: `Instance web on a ${expected}` }]);
  });

  test("whose host has rebooted is waiting for its start, not crash-looping", () => {
    addInstance(null);
    const why = "the host was restarted";
    const failed = {
      uuid: "u-1",
      state: "failed",
      memory: 128,
      vcpus: 1,
      why,
      end: { ...end, why },
    } as const;
    reportFrom(A, { instances: { instances: [failed] } as never });
    expect(listed(/^instance/)).toMatchObject([
      { severity: "critical", summary: "Instance web is not running: host a has not started it yet" },
    ]);
    expect(detectInstanceIssues(api.registry.state, [failed])).toEqual([]);
    expect(
      detectInstanceIssues(api.registry.state, [{ ...failed, why: "no free port", hasFailedToStart: true }]),
    ).toHaveLength(1);
  });

  test("whose outage ends stays listed for 3 s, without its remedy", async () => {
    addInstance(null);
    const failed = { uuid: "u-1", state: "failed", why: "", end };
    reportFrom(A, { instances: { instances: [failed] } as never });
    expect(listed(/^instance/)).toMatchObject([{ command: "muster instances restart web" }]);
    addInstance(null);
    await api.clock.advance(2999);
    expect(listed(/^instance/).map(({ command, action }) => [command, action])).toEqual([
      ["muster status", undefined],
    ]);
    await api.clock.advance(1);
    expect(listed(/^instance/)).toEqual([]);
  });

  test("keeps its issue's start time under regular polling, and resets it after a long gap", async () => {
    addInstance("behind");
    const since = () => listed(/^instance/)[0]?.since_ms;
    const first = since();
    for (const minutes of [4, 4]) {
      await api.clock.advance(minutes * 60_000);
      expect(since()).toBe(first);
    }
    await api.clock.advance(6 * 60_000);
    expect(since()).toBe(api.clock.now());
  });
});

describe("a service", () => {
  function report(more: Partial<ServiceReport>): void {
    const failing = { state: "fail", since: 5000, wellAt: null, output: "refused", disabled: false } as const;
    reportFrom(B, { services: [{ name: "cache", binary: "varnish", cluster: null, ...failing, ...more }] });
  }
  beforeEach(() =>
    submit({ type: "member.update", peer: B, engines: [{ uuid: "db", name: "shop", engine: "redis" }] }),
  );

  test("that fails is listed with a clock-adjusted time while its host is alive", () => {
    report({});
    api.membership.views.set(B, { ...api.membership.view(B), clockOffsetMs: 200 });
    expect(listed(/^service/)).toMatchObject([
      {
        kind: "service_failing",
        subject: "cache on b",
        hosts: ["b"],
        since_ms: 4800,
        summary: expect.stringContaining("refused") as string,
      },
    ]);
    api.membership.setLiveness(B, "dead");
    expect(listed(/^service/)).toEqual([]);
  });

  test.each([
    ["exit code 2: CRITICAL: bad token\nsecond line", ": exit code 2"],
    ["exit code 127: ", ": exit code 127"],
    ["killed by SIGKILL: partial output", ": killed by SIGKILL"],
    ["127.0.0.1:80: connection refused", ": 127.0.0.1:80: connection refused"],
    ["", ""],
  ])("with the check result %j has the cause but no script output in the summary", (output, cause) => {
    report({ output });
    expect(listed(/^service/)).toMatchObject([
      { summary: `Service cache on b is failing its health check${cause}` },
    ]);
  });

  test("is listed although a database of its host runs the same program", () => {
    report({ binary: "redis" });
    expect(listed(/^service/)).toHaveLength(1);
  });

  test.each<[string, Partial<ServiceReport>]>([
    ["only warns", { state: "warning" }],
    ["is not checked yet", { since: null }],
    ["is disabled", { disabled: true }],
    ["is the agent", { name: "muster-agent", binary: "muster-agent" }],
    ["is a database", { name: "shop", binary: "redis" }],
  ])("that %s is not listed", (_how, more) => {
    report(more);
    expect(listed(/^service/)).toEqual([]);
  });
});

describe("a certificate", () => {
  const CERTIFICATE_KINDS = /^(?:certificate|authority)/;
  const SET = { type: "authority.set", certificate: "c", key: "k" } as const;

  function serve(peer: string, more: Pick<CertificateStatus, "origin"> & Partial<CertificateStatus>): void {
    const certificate = { path: "/c.pem", notAfter: Infinity, lacksKey: false, ...more };
    const healthy = { halted: null, diskFull: null, ageMs: 0, storage: [], backupFailure: null };
    const now = api.clock.now();
    const seen = detectAgentIssues(
      { ...healthy, certificate, logins: { reason: null, unreadable: [] } },
      [],
      now,
    );
    reportFrom(peer, { troubles: withStartTimes(seen, [], now) });
  }

  test("from before the upgrade is listed once a CA exists, until the CA issues to all hosts", async () => {
    serve(A, { origin: "operator" });
    serve(B, { origin: "older" });
    expect(listed(CERTIFICATE_KINDS)).toEqual([]);
    await submit(SET);
    expect(listed(CERTIFICATE_KINDS)).toMatchObject([{ kind: "certificate_self_signed", hosts: ["b"] }]);
    await submit({ ...SET, forAll: true });
    expect(listed(CERTIFICATE_KINDS)).toEqual([]);
  });

  test("that lacks a name because of the CA's name constraints is listed with that name", () => {
    serve(A, { origin: "operator", forbidden: ["a.example"] });
    serve(B, { origin: "authority", forbidden: ["b.example"] });
    expect(listed(CERTIFICATE_KINDS)).toMatchObject([
      { kind: "authority_constrained", summary: expect.stringContaining("b.example") },
    ]);
  });

  test("blocked by a missing CA key is listed after a grace period, unless operator-supplied", async () => {
    await submit(SET);
    serve(A, { origin: "operator", lacksKey: true });
    serve(B, { origin: "agent", lacksKey: true });
    expect(listed(CERTIFICATE_KINDS)).toEqual([]);
    await api.clock.advance(60_000);
    expect(listed(CERTIFICATE_KINDS)).toMatchObject([{ kind: "authority_unreadable", hosts: ["b"] }]);
  });

  test.each([
    ["authority", "muster ca renew"],
    ["operator", "install a new certificate at /c.pem"],
  ] as const)("from the %s that expires gets the doctor remedy: %s", (origin, remedy) => {
    const certificate = { path: "/c.pem", notAfter: 1, origin, lacksKey: false };
    const healthy = {
      host: "a",
      address: "10.0.0.1",
      now: 0,
      directory: "/",
      syncMs: 1,
      isSynchronized: true,
      clocksOff: [],
      others: [],
    };
    expect(findingsOf({ ...healthy, certificate }).at(-1)?.remedy).toContain(remedy);
  });
});
