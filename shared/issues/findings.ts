import { Type, type Static } from "typebox";

import type { Finding } from "#shared/model/issues.ts";
import { hostInUrl } from "#shared/lib/host-in-url.ts";
import { epochMs, isoSeconds } from "#shared/lib/time.ts";
import { roughly, someOf } from "#shared/lib/wording.ts";

import { CERTIFICATE_NOTICE_MS, type Served } from "./troubles.ts";

/**
 * Latency limits for fsync and round trips, which every registry write waits for. Higher latencies cause spurious
 * elections.
 */
const SYNC_MS_MAX = 100;
const ROUND_TRIP_MS_MAX = 200;

/** The result of one connection attempt. `error` is the system error code, or null on success. */
export const Knock = Type.Object({
  what: Type.String({ maxLength: 16 }),
  host: Type.String({ maxLength: 512 }),
  port: Type.Integer(),
  error: Type.Union([Type.String({ maxLength: 512 }), Type.Null()]),
});
export type Knock = Static<typeof Knock>;

/** A host's measurements of itself and of its connectivity with a sample of other hosts. */
export interface Measured {
  readonly host: string;
  readonly now: number;
  readonly folder: string;
  /** Latency of a synced write, or the error if writing failed. */
  readonly syncMs: number | string;
  /** The directory for database backups. Absent: they go to an object store. */
  readonly backups?: { readonly path: string; readonly fault: string | null };
  readonly isSynchronized: boolean | null;
  readonly clocksOff: readonly { readonly host: string; readonly offsetMs: number }[];
  readonly certificate: Served | null;
  readonly others: readonly {
    readonly host: string;
    readonly rttMs: number | null;
    readonly there: readonly Knock[];
    /** The other host's probes of this one. Null if it is unresponsive or its agent is too old. */
    readonly back: readonly Knock[] | null;
  }[];
}

/** Runs the doctor checks. Each returns its problems, or one line describing what passed. */
export function findingsOf(measured: Measured): Finding[] {
  return [ports, names, mesh, disk, backupDirectory, clock, certificate].flatMap((check) => check(measured));
}

const well = (check: string, text: string): Finding => ({ check, text, remedy: null });
const isName = ({ error }: Knock): boolean => error === "ENOTFOUND" || error === "EAI_AGAIN";

function waysOf({ host, others }: Measured) {
  return others.flatMap((other) => [
    { from: host, to: other.host, knocks: other.there },
    { from: other.host, to: host, knocks: other.back ?? [] },
  ]);
}

/** One reachable address per kind (API, mesh) is enough, since hosts advertise all of theirs. */
function ports(measured: Measured): Finding[] {
  const { others } = measured;
  const closed = waysOf(measured).flatMap(({ from, to, knocks }) =>
    [...Map.groupBy(knocks, ({ what }) => what)].flatMap(([what, tried]): Finding[] => {
      const first = tried.find((one) => !isName(one));
      if (first === undefined || tried.some(({ error }) => error === null)) return [];
      const text = `${from} does not reach the ${what} of ${to} at ${hostInUrl(first.host)}:${first.port} (${first.error})`;
      const opening = `let ${first.port}/tcp through the firewalls from ${from} to ${to}`;
      const remedy =
        first.error === "ECONNREFUSED"
          ? `on ${to}: systemctl restart muster; if it runs, ${opening}`
          : `if ${to} is on, ${opening}`;
      return [{ check: "ports", text, remedy }];
    }),
  );
  if (closed.length > 0 || others.length === 0) return closed;
  const untried = others.filter(({ back }) => back === null).map(({ host }) => host);
  const but = untried.length === 0 ? "" : `; the way back was not tried from ${someOf(untried)}`;
  return [
    well(
      "ports",
      `API and mesh are open between this host and ${someOf(others.map(({ host }) => host))}${but}`,
    ),
  ];
}

function names(measured: Measured): Finding[] {
  const unknown = waysOf(measured).flatMap(({ from, to, knocks }) =>
    knocks.filter(isName).map(({ what, host }) => ({
      check: "names",
      text: `${from} cannot resolve ${host}, which ${to} tells for its ${what}`,
      remedy: `put the name into DNS or into /etc/hosts on ${from}, or change ${what.toLowerCase()}_advertise on ${to}`,
    })),
  );
  return unknown.length > 0 || measured.others.length === 0
    ? unknown
    : [well("names", "no address that these hosts tell is an unknown name")];
}

function mesh({ others }: Measured): Finding[] {
  const [slowest] = others
    .flatMap(({ host, rttMs }) => (rttMs === null ? [] : [{ host, rttMs }]))
    .toSorted((a, b) => b.rttMs - a.rttMs);
  if (slowest === undefined) return [];
  const text = `the longest round trip takes ${slowest.rttMs.toFixed(1)} ms, to ${slowest.host}`;
  const remedy =
    "look for load on both hosts and loss between them; between far sites raise raft.election_ms";
  return [{ check: "mesh", text, remedy: slowest.rttMs > ROUND_TRIP_MS_MAX ? remedy : null }];
}

function disk({ folder, syncMs }: Measured): Finding[] {
  if (typeof syncMs === "string")
    return [
      {
        check: "disk",
        text: `${folder} cannot be written (${syncMs})`,
        remedy: "make room there, or mend the disk",
      },
    ];
  const remedy = "move what keeps that disk busy elsewhere, or data_dir to a faster local disk";
  const text = `a synced write in ${folder} takes ${syncMs.toFixed(1)} ms`;
  return [{ check: "disk", text, remedy: syncMs > SYNC_MS_MAX ? remedy : null }];
}

function backupDirectory({ backups }: Measured): Finding[] {
  if (backups === undefined) return [];
  if (backups.fault === null) return [well("backups", `the agent can write to ${backups.path}`)];
  const remedy = "fix the mount or the permissions of database.backup_path; then: muster config check";
  return [{ check: "backups", text: backups.fault, remedy }];
}

function clock({ host: own, isSynchronized, clocksOff }: Measured): Finding[] {
  const wrong = (host: string, text: string): Finding => ({
    check: "clock",
    text,
    remedy: `on ${host}: timedatectl set-ntp true`,
  });
  if (clocksOff.length > 0)
    return clocksOff.map(({ host, offsetMs }) =>
      wrong(host, `${host} is ${roughly(offsetMs)} ${offsetMs > 0 ? "ahead" : "behind"}`),
    );
  if (isSynchronized === false) return [wrong(own, "nothing keeps this host's clock right")];
  return [well("clock", "no clock is known to be off")];
}

function certificate({ certificate: served, now }: Measured): Finding[] {
  if (served === null) return [];
  const { path, notAfter, maker } = served;
  const text = `that of the API ${now > notAfter ? "has expired at" : "is valid until"} ${isoSeconds(epochMs(notAfter))}`;
  const remedy =
    maker === "authority"
      ? "if it is the authority that expires: muster authority renew, or set; else muster status or the log tells why it is not renewed"
      : `put a new one at ${path}, with its key beside it, then: systemctl reload muster`;
  return [{ check: "certificate", text, remedy: now > notAfter - CERTIFICATE_NOTICE_MS ? remedy : null }];
}
