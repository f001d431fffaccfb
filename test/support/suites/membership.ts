import { beforeEach, describe, expect, test } from "vitest";

import type { HostReport, Membership } from "#agent/ports/membership.ts";

export interface MembershipHarness {
  /** The membership service of host `a` in a cluster of `a` and `b`, before any report is published. */
  readonly membership: Membership;
  /** Builds a host report that `text` makes unique. */
  reportOf(peer: string, text: string): HostReport;
  /** Publishes a report from host `b` and resolves once it has had time to reach `a`. */
  publishedByB(report: HostReport): Promise<void>;
}

const UNKNOWN = {
  report: null,
  liveness: "unknown",
  version: null,
  lastSeenMsAgo: null,
  rttMs: null,
  clockOffsetMs: null,
  clockAlarm: false,
};

/** Contract tests for implementations of agent/ports/membership.ts, excluding gossip and failure detection. */
export function membershipSuite(name: string, make: () => Promise<MembershipHarness>): void {
  describe(name, () => {
    let harness: MembershipHarness;
    let membership: Membership;

    beforeEach(async () => {
      harness = await make();
      ({ membership } = harness);
    });

    test("returns an empty view of an unknown host", () => {
      expect(membership.view("nobody")).toEqual(UNKNOWN);
    });

    test("an agent sees itself as alive, with zero latency and initially no report", () => {
      expect(membership.view("a")).toEqual({
        report: null,
        liveness: "alive",
        version: null,
        lastSeenMsAgo: 0,
        rttMs: 0,
        clockOffsetMs: 0,
        clockAlarm: false,
      });
    });

    test("an idle agent reports itself as healthy", () => {
      expect(membership.self()).toEqual({ score: 0, loopDelayMs: 0 });
    });

    test("publishing stores a copy of the report and notifies listeners immediately", () => {
      const notified: string[] = [];
      membership.onChange((peer) => notified.push(`${peer}: ${membership.view(peer).report?.name}`));
      const report = harness.reportOf("a", "one");
      const names = report.facts.static.bridge_interfaces;
      membership.publish(report);
      expect(notified).toEqual([`a: ${report.name}`]);
      names.push("later");
      expect(membership.view("a").report).toEqual(harness.reportOf("a", "one"));
    });

    test("a newer report replaces the older one and has a higher version", () => {
      const versions = ["one", "two"].map((text) => {
        membership.publish(harness.reportOf("a", text));
        return membership.view("a").version;
      });
      expect(membership.view("a").report).toEqual(harness.reportOf("a", "two"));
      const [first, second] = versions;
      expect(second?.incarnation).toBe(first?.incarnation);
      expect(second?.count).toBeGreaterThan(first?.count ?? Infinity);
    });

    test("another host's report cannot be published", () => {
      membership.publish(harness.reportOf("nobody", "false"));
      expect(membership.view("nobody")).toEqual(UNKNOWN);
      expect(membership.view("a").report).toBeNull();
    });

    test("receives another host's report and marks that host alive", async () => {
      const notified = new Set<string>();
      membership.onChange((peer) => notified.add(peer));
      await harness.publishedByB(harness.reportOf("b", "one"));
      const { report, liveness, version, lastSeenMsAgo } = membership.view("b");
      expect(report).toEqual(harness.reportOf("b", "one"));
      expect(liveness).toBe("alive");
      expect(["b", "nobody"].map((peer) => membership.isAlive(peer))).toEqual([true, false]);
      expect(version?.count).toBeGreaterThan(0);
      expect(lastSeenMsAgo).toBeGreaterThanOrEqual(0);
      expect(notified).toContain("b");
    });

    test("a disposed listener is not called", () => {
      let notified = 0;
      membership.onChange(() => (notified += 1))[Symbol.dispose]();
      membership.publish(harness.reportOf("a", "one"));
      expect(notified).toBe(0);
    });
  });
}
