import { basename } from "node:path";

import { afterAll, beforeAll, beforeEach, describe, expect, onTestFailed, test } from "vitest";

import { ENGINE_RESTART_GRACE_MS, INSTANCE_LEASE_MS } from "#shared/lib/limits.ts";

import { SystemdHosts } from "./hosts.ts";
import { expectOneWriter, rebootUnderLoad, reviewShutdown } from "./maintenance-checks.ts";
import { MaintenanceCluster, othersThan, report, until } from "./maintenance-cluster.ts";
import { summaryOf, underLoad } from "./maintenance-load.ts";
import { uncompressedPackage } from "./package-setup.ts";
import { NAMES } from "./wait-for-members.ts";

// Each test maintains three hosts in one way while clients are at work, and prints what they saw.

const deb = uncompressedPackage();

/** Installs another build of the same version: every script differs from the installed one. */
const INSTALL_NEXT_BUILD = `cd /srv
  dpkg-deb --raw-extract ${basename(deb)} next
  for script in next/usr/lib/muster/*.js; do printf '\\n// Built at %s.\\n' "$(date +%s)" >>"$script"; done
  rm next/DEBIAN/md5sums
  dpkg-deb -Znone --build next next.deb
  apt-get install -y --reinstall ./next.deb
  rm -r next next.deb`;

describe.skipIf(deb === "")("under load", () => {
  let hosts: SystemdHosts;
  let cluster: MaintenanceCluster;
  beforeAll(async () => {
    hosts = await SystemdHosts.boot(NAMES.length);
    cluster = new MaintenanceCluster(hosts);
    await cluster.install(deb);
  }, 600_000);
  afterAll(() => hosts?.[Symbol.asyncDispose]());
  beforeEach(async () => {
    onTestFailed(() => cluster.printJournals());
    await cluster.untilRecovered();
  });

  /** Delays each start of a host's agent, from systemd's next reload on. */
  async function delayStart(host: string, ms: number): Promise<AsyncDisposable> {
    const dropIn = "/etc/systemd/system/muster.service.d";
    const delay = `[Service]\\nExecStartPre=sleep ${ms / 1000}\\n`;
    await hosts.run(host, `mkdir -p ${dropIn}; printf '${delay}' >${dropIn}/late.conf`);
    const remove = `rm ${dropIn}/late.conf; systemctl daemon-reload`;
    return {
      async [Symbol.asyncDispose]() {
        await hosts.run(host, remove);
      },
    };
  }

  test("an upgrade between two builds fails no request, closes no connection and moves no primary", async () => {
    // One primary's agent stays away for longer than its own lease lasts.
    await cluster.moveRoles("h1", { shop: "h1", ledger: "h2" });
    await using _delay = await delayStart("h2", ENGINE_RESTART_GRACE_MS + 1000);
    const state = async () => [await cluster.placement(), await cluster.primaries()];
    const before = await state();
    const result = await underLoad(hosts, { from: NAMES, databases: cluster.databases }, async () => {
      for (const host of NAMES) {
        await hosts.run(host, INSTALL_NEXT_BUILD);
        await cluster.untilRecovered();
      }
    });
    report(`upgrade: ${summaryOf(result)}`);
    expectOneWriter(result);
    expect.soft(result.requests.filter(({ failures }) => failures.length > 0)).toEqual([]);
    expect
      .soft(
        result.writers.filter(({ failures, lost, isIdleOpen }) => failures.length + lost > 0 || !isIdleOpen),
      )
      .toEqual([]);
    expect(await state()).toEqual(before);
  });

  test("killing each agent's service never gives two writers, and loses no safe write", async () => {
    for (const host of NAMES) {
      await cluster.moveRoles(host, { shop: host, ledger: host });
      const result = await underLoad(hosts, { from: NAMES, databases: cluster.databases }, async () => {
        const pid = "systemctl show --value --property=MainPID muster";
        await hosts.run(
          host,
          `before=$(${pid}); systemctl kill -s KILL muster
           ${until(`[ "$(${pid})" != "$before" ] && systemctl --quiet is-active muster`)}`,
        );
        await cluster.untilRecovered();
      });
      report(`kill on ${host}: ${summaryOf(result)}`);
      expectOneWriter(result);
      expect(result.writers.filter(({ database, lost }) => database === "ledger" && lost > 0)).toEqual([]);
    }
  });

  test("a reboot of each host in turn fails only what was writing during a switchover", async () => {
    // Each database loses the host of its primary and that of a replica, and so does the registry.
    const roles = [
      ["h1", "h1", { shop: "h1", ledger: "h1" }],
      ["h2", "h3", { shop: "h2", ledger: "h1" }],
      ["h3", "h3", { shop: "h2", ledger: "h3" }],
    ] as const;
    for (const [host, leader, primaries] of roles) {
      await cluster.moveRoles(leader, primaries);
      await rebootUnderLoad(cluster, host);
    }
  });

  test("a reboot of a slow host does the same, although it is away for longer than a lease", async () => {
    await cluster.moveRoles("h2", { shop: "h2", ledger: "h2" });
    await using _delay = await delayStart("h2", INSTANCE_LEASE_MS + 15_000);
    await rebootUnderLoad(cluster, "h2", { isSlow: true });
  });

  test("a reboot of all hosts at once, or without quorum, waits out no time limit", async () => {
    const before = await cluster.placement();
    const rebootAndCheck = async (host: string, situation: string): Promise<void> => {
      const startedMs = performance.now();
      await hosts.reboot(host);
      report(`reboot of ${host} ${situation}: ${Math.round(performance.now() - startedMs)} ms`);
      expect((await reviewShutdown(hosts, host)).filter((line) => !line.includes("has no quorum"))).toEqual(
        [],
      );
    };
    await Promise.all(NAMES.map((host) => rebootAndCheck(host, "with all others")));
    await cluster.untilRecovered();
    expect(await cluster.placement()).toEqual(before);

    await cluster.moveRoles("h1", { shop: "h1", ledger: "h1" });
    const onOthers = (script: string) => Promise.all(othersThan("h1").map((host) => hosts.run(host, script)));
    await onOthers("systemctl stop muster");
    try {
      await rebootAndCheck("h1", "without quorum");
    } finally {
      await onOthers("systemctl start muster");
    }
    await cluster.untilRecovered();
  });
});
