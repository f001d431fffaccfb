import { expect } from "vitest";

import type { SystemdHosts } from "./hosts.ts";
import { DATABASES, othersThan, report, type MaintenanceCluster } from "./maintenance-cluster.ts";
import { overlaps, summaryOf, twoWritersIn, underLoad, type LoadResult } from "./maintenance-load.ts";

/** The units of a host in the order in which they must stop. */
const STOP_ORDER = [
  /^muster\.service/,
  /^muster-instance-/,
  /^muster-(?:database-|balancer-|proxy|watchdog)/,
  /^(?:network\.target|systemd-networkd\.service)/,
];

export function expectOneWriter(result: LoadResult): void {
  for (const name of DATABASES) expect.soft(twoWritersIn(result, name), `two writers of ${name}`).toEqual([]);
}

/** Checks the order of a host's last shutdown, and returns what its agent gave up waiting for. */
export async function reviewShutdown(hosts: SystemdHosts, host: string): Promise<readonly string[]> {
  const journal = (filter: string) =>
    hosts.run(host, `journalctl --no-pager --boot=-1 --output=cat ${filter}`);
  const [agent, systemd] = await Promise.all([journal("--unit=muster"), journal("_PID=1")]);
  const [, ms] = /"ms":(\d+),"msg":"the host is ready to shut down"/.exec(agent) ?? [];
  expect(ms, `${host} prepared its shutdown`).toBeDefined();
  report(`${host} was ready to shut down after ${ms} ms`);
  const shutdown = systemd.slice(systemd.lastIndexOf("Stopped target multi-user.target"));
  const stages = [...shutdown.matchAll(/^Stopp(?:ing|ed) (?:target )?(\S+)/gm)]
    .map(([, unit = ""]) => STOP_ORDER.findIndex((pattern) => pattern.test(unit)))
    .filter((stage, index, all) => stage >= 0 && stage !== all.slice(0, index).findLast((one) => one >= 0));
  expect(stages, shutdown).toEqual([...STOP_ORDER.keys()]);
  expect(shutdown.match(/^muster.*timed out.*/gm)).toBeNull();
  return agent.split("\n").filter((line) => /gave up a step|drain timeout|shutdown timed out/.test(line));
}

/** Reboots a host under the load of the others. Only what was writing during a switchover may fail. */
export async function rebootUnderLoad(
  cluster: MaintenanceCluster,
  host: string,
  options: { readonly isSlow?: boolean } = {},
): Promise<void> {
  const { hosts, databases } = cluster;
  const [before, primaries] = [await cluster.placement(), await cluster.primaries()];
  const moving: readonly string[] = DATABASES.filter((name) => primaries[name] === host);
  const result = await underLoad(hosts, { from: othersThan(host), databases }, async () => {
    await hosts.reboot(host, options);
    await cluster.untilRecovered();
  });
  report(`reboot of ${host}, the primary of ${moving.join(" and ")}: ${summaryOf(result)}`);

  expectOneWriter(result);
  for (const { host: client, database, failures, lost, isIdleOpen } of result.writers) {
    const isMoving = moving.includes(database);
    const label = `${database} from ${client}: ${JSON.stringify(failures)}`;
    expect.soft(lost, label).toBe(0);
    // A slow host may lose its lease before the switchover, so that more than one write fails meanwhile.
    const counts = failures.map(({ count }) => (options.isSlow === true ? 1 : count));
    expect.soft(counts, label).toEqual(isMoving ? [1] : []);
    expect.soft(isIdleOpen, label).toBe(!isMoving);
  }
  const switchover = result.writers.flatMap(({ database, failures }) =>
    database === "shop" ? failures : [],
  );
  const unexplained = result.requests.flatMap(({ host: client, name, failures }) =>
    failures
      .filter((one) => name !== "GET :8080/" || !switchover.some((period) => overlaps(one, period)))
      .map((one) => ({ client, name, ...one })),
  );
  expect.soft(unexplained).toEqual([]);
  expect.soft(await cluster.placement(), "no instance is replaced").toEqual(before);
  expect(await reviewShutdown(hosts, host)).toEqual([]);
}
