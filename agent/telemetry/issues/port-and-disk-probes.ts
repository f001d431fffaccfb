import { open, rm } from "node:fs/promises";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import type { Clock } from "#agent/ports/clock.ts";
import { probePort } from "#agent/lib/probe-port.ts";
import { ANY_PORT, SignedDatagrams } from "#agent/lib/signed-datagrams.ts";
import type { WatchdogPing, WatchedNode } from "#shared/databases/ha/failsafe-renewer.ts";
import { WATCHDOG_PROBE, type PortProbe } from "#shared/issues/doctor-checks.ts";
import { workloadPortsOf } from "#shared/issues/workload-ports.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { parseMeshAddress } from "#shared/lib/mesh-address.ts";

const CONNECT_TIMEOUT_MS = 2000;
const ADDRESSES_PER_KIND_MAX = 4;
const PINGS = 4;
const SYNCS = 5;

/** Tests a TCP connection to a member's registered addresses, and to its workloads. Never rejects. */
export function probeMemberPorts(view: ClusterView, member: Member): Promise<PortProbe[]> {
  const { api_urls, mesh_addrs } = member;
  const api = api_urls.flatMap((text) => {
    const url = /^https?:/.test(text) ? URL.parse(text) : null;
    const port = Number(url?.port || (url?.protocol === "https:" ? 443 : 80));
    return url === null ? [] : [{ what: "API", host: url.hostname.replaceAll(/^\[|\]$/g, ""), port }];
  });
  const mesh = mesh_addrs.flatMap((text) => {
    const parsed = parseMeshAddress(text);
    return parsed === null ? [] : [{ what: "mesh", host: parsed.address, port: parsed.port }];
  });
  const targets = [...api.slice(0, ADDRESSES_PER_KIND_MAX), ...mesh.slice(0, ADDRESSES_PER_KIND_MAX)];
  return Promise.all(
    [...targets, ...workloadPortsOf(view, member)].map(async (target) => ({
      ...target,
      error: await probePort(target, CONNECT_TIMEOUT_MS),
    })),
  );
}

/** Tests the path to the lease watchdog of a member with databases. Never rejects. */
export async function probeWatchdog({ addresses }: WatchedNode, key: string): Promise<PortProbe[]> {
  const [first] = addresses;
  if (first === undefined) return [];
  const replied = Promise.withResolvers<boolean>();
  const datagrams = new SignedDatagrams<WatchdogPing>({ onMessage: () => replied.resolve(true) });
  datagrams.configure(ANY_PORT, key);
  let hasReply = false;
  for (let attempt = 0; attempt < PINGS && !hasReply; attempt += 1) {
    for (const address of addresses) datagrams.send({ type: "ping" }, address);
    hasReply = await Promise.race([replied.promise, sleep(CONNECT_TIMEOUT_MS / PINGS, false)]);
  }
  datagrams.configure([], null);
  return [
    { what: WATCHDOG_PROBE, host: first.address, port: first.port, error: hasReply ? null : "no reply" },
  ];
}

/** Returns the median latency of a few small synced writes in milliseconds, or an error string. */
export async function measureSyncLatency(
  directory: string,
  clock: Pick<Clock, "monotonicMs">,
): Promise<number | string> {
  const path = join(directory, "doctor.probe");
  try {
    await using file = await open(path, "w", 0o600);
    const times: number[] = [];
    while (times.length < SYNCS) {
      const fromMs = clock.monotonicMs();
      await file.write(Buffer.alloc(4096));
      await file.datasync();
      times.push(clock.monotonicMs() - fromMs);
    }
    return times.toSorted((a, b) => a - b)[Math.floor(SYNCS / 2)] ?? 0;
  } catch (error) {
    return errorCode(error) ?? String(error);
  } finally {
    await rm(path, { force: true }).catch(() => undefined);
  }
}
