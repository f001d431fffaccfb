import { Type, type Static } from "typebox";

import { NODE_PORTS } from "#shared/databases/plans/port-allocation.ts";
import { INSTANCE_PORTS } from "#shared/instances/fixed-ports.ts";
import type { Finding } from "#shared/model/issues.ts";
import { hostInUrl } from "#shared/lib/host-in-url.ts";
import { epochMs, isoSeconds } from "#shared/lib/time.ts";
import { formatDuration, formatNameList } from "#shared/lib/human-readable-format.ts";

import { expiryOf } from "./expiry.ts";
import type { CertificateStatus } from "./local-detection.ts";

/** Limits for fsync and round trips, which every registry write awaits. More causes spurious elections. */
const SYNC_MS_MAX = 100;
const ROUND_TRIP_MS_MAX = 200;

/** The result of one connection attempt. `error` is the system error code, or null on success. */
export const PortProbe = Type.Object({
  what: Type.String({ maxLength: 16 }),
  host: Type.String({ maxLength: 512 }),
  port: Type.Integer(),
  error: Type.Union([Type.String({ maxLength: 512 }), Type.Null()]),
});
export type PortProbe = Static<typeof PortProbe>;

/** The `what` of the only probe that uses UDP. */
export const WATCHDOG_PROBE = "lease watchdog";

/** The port ranges of the probes that reach workloads, by their `what`. */
const WORKLOAD_PORTS = new Map([
  ["replica", NODE_PORTS],
  ["instance", INSTANCE_PORTS],
]);

export interface TunnelProbe {
  /** `kernel` or `wireguard-go`. */
  readonly implementation: string;
  /** The other host's UDP port. */
  readonly port: number;
  /** The MTU of this host's device. */
  readonly mtu: number;
  /** The size of the largest packet that returned, or null if none did. */
  readonly passes: number | null;
}

/** A host's measurements of itself and of its connectivity with a sample of other hosts. */
export interface DoctorMeasurements {
  readonly host: string;
  /** The host's cluster address. */
  readonly address: string;
  readonly now: number;
  readonly directory: string;
  /** Latency of a test write synced to the host's disk, or the error if writing failed. */
  readonly syncMs: number | string;
  /** The directory for database backups. Absent: they go to an object store. */
  readonly backups?: { readonly path: string; readonly fault: string | null };
  readonly isSynchronized: boolean | null;
  readonly clocksOff: readonly { readonly host: string; readonly offsetMs: number }[];
  readonly certificate: CertificateStatus | null;
  readonly others: readonly {
    readonly host: string;
    readonly address: string;
    /** Whether the other host's agent responded over the mesh just now. */
    readonly responds: boolean;
    readonly rttMs: number | null;
    readonly there: readonly PortProbe[];
    /** Null or absent if the two hosts have no tunnel. */
    readonly tunnel?: TunnelProbe | null;
    /** The other host's port probes of this host. Null if it is unresponsive. */
    readonly back: readonly PortProbe[] | null;
  }[];
}

/** Runs the doctor checks. Each returns its problems, or one line describing what passed. */
export function findingsOf(measured: DoctorMeasurements): Finding[] {
  return [
    checkPorts,
    checkTunnel,
    checkWorkloadPorts,
    checkDns,
    checkMesh,
    checkDisk,
    checkBackupDirectory,
    checkClock,
    checkCertificate,
  ].flatMap((check) => check(measured));
}

const passed = (check: string, text: string): Finding => ({ check, text, remedy: null });
const isDnsError = ({ error }: PortProbe): boolean => error === "ENOTFOUND" || error === "EAI_AGAIN";

function probedPathsOf({ host, address, others }: DoctorMeasurements) {
  return others.flatMap((other) => [
    { from: host, source: address, to: other.host, probes: other.there },
    { from: other.host, source: other.address, to: host, probes: other.back ?? [] },
  ]);
}

/** One reachable address per kind (API, mesh) is enough, since hosts advertise all of theirs. */
function checkPorts(measured: DoctorMeasurements): Finding[] {
  const { others } = measured;
  const closed = probedPathsOf(measured).flatMap(({ from, to, probes }) =>
    [...Map.groupBy(probes, ({ what }) => what)].flatMap(([what, tried]): Finding[] => {
      const first = tried.find((one) => !isDnsError(one));
      if (WORKLOAD_PORTS.has(what) || first === undefined || tried.some(({ error }) => error === null))
        return [];
      const text = unreachableText(from, to, first);
      const [protocol, purpose] =
        what === WATCHDOG_PROBE
          ? ["udp", ", or databases stop accepting writes when agents are down"]
          : ["tcp", ""];
      const opening = `allow ${first.port}/${protocol} through the firewalls from ${from} to ${to}${purpose}`;
      const remedy =
        first.error === "ECONNREFUSED"
          ? `run \`systemctl restart muster\` on ${to}; if its agent is already running, ${opening}`
          : `if ${to} is up, ${opening}`;
      return [{ check: "ports", text, remedy }];
    }),
  );
  if (closed.length > 0 || others.length === 0) return closed;
  const untried = others.filter(({ back }) => back === null).map(({ host }) => host);
  const caveat =
    untried.length === 0 ? "" : `; inbound connections were not tested from ${formatNameList(untried)}`;
  const hosts = formatNameList(others.map(({ host }) => host));
  return [passed("ports", `API and mesh ports are open between this host and ${hosts}${caveat}`)];
}

function checkTunnel({ host: own, others }: DoctorMeasurements): Finding[] {
  const probes = others.flatMap(({ host, address, responds, tunnel }) =>
    tunnel && responds ? { host, address, ...tunnel } : [],
  );
  const blocked = probes
    .filter(({ passes }) => passes === null)
    .map(({ host, address, port }): Finding => ({
      check: "tunnel",
      text: `${own} gets no reply through the tunnel to ${host} at ${hostInUrl(address)}:${port}`,
      remedy: `allow ${port}/udp through the firewalls between ${own} and ${host}`,
    }));
  if (blocked.length > 0 || probes[0] === undefined) return blocked;
  const { implementation, mtu } = probes[0];
  const narrow = probes.filter(({ passes }) => passes !== mtu);
  const exception =
    narrow[0] === undefined
      ? ""
      : `, but of ${narrow[0].passes} to ${formatNameList(narrow.map(({ host }) => host))}`;
  const hosts = formatNameList(probes.map(({ host }) => host));
  return [
    passed("tunnel", `WireGuard (${implementation}) works to ${hosts}, with an MTU of ${mtu}${exception}`),
  ];
}

/** Each probed port must be open, so that replicas follow any primary and load balancers reach every instance. */
function checkWorkloadPorts(measured: DoctorMeasurements): Finding[] {
  // No rule for these ports would help where the tunnel is blocked.
  const others = measured.others.filter(({ tunnel }) => tunnel?.passes !== null);
  const paths = probedPathsOf({ ...measured, others });
  const closed = paths.flatMap(({ from, source, to, probes }) =>
    [...WORKLOAD_PORTS].flatMap(([what, { first, last }]): Finding[] => {
      const failed = probes.filter((one) => one.what === what && one.error !== null);
      if (failed[0] === undefined) return [];
      const ports = new Set(
        failed.map(({ port }) => (port < first || port > last ? port : `${first}:${last}`)),
      );
      const rule = `ufw allow proto tcp from ${source} to any port ${[...ports].join(",")}`;
      const remedy = `unless \`muster status\` shows a fault on ${to}, open its firewall with a rule like \`${rule}\``;
      return [{ check: "workloads", text: unreachableText(from, to, failed[0]), remedy }];
    }),
  );
  const isProbed = paths.some(({ probes }) => probes.some(({ what }) => WORKLOAD_PORTS.has(what)));
  if (closed.length > 0 || !isProbed) return closed;
  return [passed("workloads", "the probed ports of replicas and instances are open between the hosts")];
}

function unreachableText(from: string, to: string, { what, host, port, error }: PortProbe): string {
  return `${from} cannot reach the ${what} port of ${to} at ${hostInUrl(host)}:${port} (${error})`;
}

function checkDns(measured: DoctorMeasurements): Finding[] {
  const unknown = probedPathsOf(measured).flatMap(({ from, to, probes }) =>
    probes
      .filter((one) => isDnsError(one) && !WORKLOAD_PORTS.has(one.what))
      .map(({ what, host }) => ({
        check: "names",
        text: `${from} cannot resolve ${host}, which ${to} advertises as its ${what} address`,
        remedy: `add the name to DNS or to /etc/hosts on ${from}, or change ${what.toLowerCase()}_advertise on ${to}`,
      })),
  );
  return unknown.length > 0 || measured.others.length === 0
    ? unknown
    : [passed("names", "all advertised addresses of the checked hosts resolve")];
}

function checkMesh({ others }: DoctorMeasurements): Finding[] {
  const silent = others.filter(({ responds }) => !responds).map(({ host }) => host);
  if (silent.length > 0) {
    const remedy =
      "check that those hosts and their agents are running, and that no firewall blocks the mesh port";
    return [{ check: "mesh", text: `no response from ${formatNameList(silent)}`, remedy }];
  }
  const [slowest] = others
    .flatMap(({ host, rttMs }) => (rttMs === null ? [] : [{ host, rttMs }]))
    .toSorted((a, b) => b.rttMs - a.rttMs);
  if (slowest === undefined) return [];
  const text = `the longest round trip takes ${slowest.rttMs.toFixed(1)} ms, to ${slowest.host}`;
  const remedy =
    "check both hosts for high load and packet loss; if they are at distant sites, raise raft.election_ms";
  return [{ check: "mesh", text, remedy: slowest.rttMs > ROUND_TRIP_MS_MAX ? remedy : null }];
}

function checkDisk({ directory, syncMs }: DoctorMeasurements): Finding[] {
  if (typeof syncMs === "string") {
    const text = `${directory} cannot be written (${syncMs})`;
    return [{ check: "disk", text, remedy: "free up space on that disk, or repair it" }];
  }
  const remedy = "reduce other I/O on that disk, or move data_dir to a faster local disk";
  const text = `a synced write in ${directory} takes ${syncMs.toFixed(1)} ms`;
  return [{ check: "disk", text, remedy: syncMs > SYNC_MS_MAX ? remedy : null }];
}

function checkBackupDirectory({ backups }: DoctorMeasurements): Finding[] {
  if (backups === undefined) return [];
  if (backups.fault === null) return [passed("backups", `the agent can write to ${backups.path}`)];
  const remedy = "fix the mount or the permissions of database.backup_path, then run `muster config check`";
  return [{ check: "backups", text: backups.fault, remedy }];
}

function checkClock({ host: own, isSynchronized, clocksOff }: DoctorMeasurements): Finding[] {
  const wrong = (host: string, text: string): Finding => ({
    check: "clock",
    text,
    remedy: `run \`timedatectl set-ntp true\` on ${host}`,
  });
  if (clocksOff.length > 0)
    return clocksOff.map(({ host, offsetMs }) =>
      wrong(host, `the clock of ${host} is ${formatDuration(offsetMs)} ${offsetMs > 0 ? "ahead" : "behind"}`),
    );
  if (isSynchronized === false) return [wrong(own, "this host's clock is not synchronized by NTP")];
  return [passed("clock", "no clock skew was detected")];
}

function checkCertificate({ certificate: served, now }: DoctorMeasurements): Finding[] {
  if (served === null) return [];
  const { path, notAfter, origin } = served;
  const text = `the API certificate ${now > notAfter ? "expired at" : "is valid until"} ${isoSeconds(epochMs(notAfter))}`;
  const remedy =
    origin === "authority"
      ? "if the CA itself is expiring, run `muster ca renew --overlap`; otherwise see `muster status` or the agent's log for why the certificate was not renewed"
      : `install a new certificate at ${path} and its key in the same directory, then run \`systemctl reload muster\``;
  return [{ check: "certificate", text, remedy: expiryOf("certificate", served, now) && remedy }];
}
