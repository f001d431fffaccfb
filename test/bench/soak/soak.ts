import { join } from "node:path";

import { bootPackagedHosts } from "#test/bench/packaged-hosts.ts";
import type { Report } from "#test/bench/report.ts";
import { NAMES, untilAlive } from "#test/package/systemd/wait-for-members.ts";
import { hasLevelledOff, quarterMedians } from "./levelling.ts";
import type { HostUsage } from "./measure-host.ts";
import { deployWorkload, ROUND } from "./workload.ts";

/** What is reported of each quantity. One without `noise` is bounded by a retention period, and need not level off. */
const QUANTITIES: Record<keyof HostUsage, { what: string; unit: string; noise?: number }> = {
  heap: { what: "agent's heap after a collection", unit: "MB", noise: 2 },
  resident: { what: "agent's private resident memory", unit: "MB", noise: 8 },
  agentDescriptors: { what: "agent's descriptors", unit: "", noise: 3 },
  descriptors: { what: "descriptors of all processes", unit: "", noise: 40 },
  processes: { what: "processes", unit: "", noise: 5 },
  units: { what: "systemd units", unit: "", noise: 3 },
  mounts: { what: "mounts", unit: "", noise: 10 },
  journalFiles: { what: "active journal files", unit: "", noise: 0 },
  firewall: { what: "firewall rules", unit: "lines", noise: 5 },
  registry: { what: "registry", unit: "MB", noise: 0.05 },
  disk: { what: "disk, without what is retained", unit: "MB", noise: 16 },
  retained: { what: "retained for days: backups, files and output", unit: "MB" },
};

interface Measurement {
  /** The agent's process id. */
  readonly agent: string;
  readonly usage: HostUsage;
}

/** Repeats releases, switchovers, tasks and backups on three packaged hosts. Fails if one does, or if anything keeps growing. */
export async function benchSoak(report: Report, minutes: number): Promise<void> {
  await using stack = new AsyncDisposableStack();
  const hosts = await bootPackagedHosts(stack, { count: NAMES.length });
  for (const host of NAMES.slice(1))
    await hosts.run(host, `muster join ${await hosts.run("h1", "muster token create")}`);
  await untilAlive(hosts, NAMES.length);
  for (const host of NAMES) await hosts.put(host, join(import.meta.dirname, "measure-host.ts"), "/srv");
  await deployWorkload(hosts);

  const measure = async (host: string) =>
    JSON.parse(await hosts.run(host, "/usr/lib/muster/node /srv/measure-host.ts")) as Measurement;
  const rounds: Measurement[][] = [];
  const endMs = performance.now() + minutes * 60_000;
  while (performance.now() < endMs) {
    await hosts.run("h1", ROUND);
    rounds.push(await Promise.all(NAMES.map(measure)));
    console.log(`round ${rounds.length}: ${JSON.stringify(rounds.at(-1))}`);
  }

  report.chapter(`three packaged hosts for ${minutes} minutes; medians of the host with the most`);
  report.row("rounds of two releases, two switchovers, two commands and three backups", rounds.length, "");
  const growing = Object.entries(QUANTITIES).flatMap(([key, { what, unit, noise }]) => {
    const samples = rounds.map((all) => Math.max(...all.map(({ usage }) => usage[key as keyof HostUsage])));
    for (const [at, value] of quarterMedians(samples).entries())
      report.row(`${what}, quarter ${at + 1}`, value, unit);
    return noise === undefined || hasLevelledOff(samples, noise) ? [] : [what];
  });
  // A restart would hide a leak.
  if (new Set(rounds.map((all) => all.map(({ agent }) => agent).join())).size > 1)
    throw new Error("an agent has restarted");
  if (growing.length > 0) throw new Error(`still growing: ${growing.join("; ")}`);
}
