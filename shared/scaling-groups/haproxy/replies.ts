import type { Backend } from "#shared/scaling-groups/balancer-backends.ts";
import type { Bind } from "./config.ts";
import { HOLD_SLOT } from "./holding.ts";

// Parsers for the replies of HAProxy's sockets (Management Guide, 9). Columns differ between versions.

/** One of HAProxy's preallocated servers. */
export interface Slot extends Backend {
  readonly pool: string;
  readonly name: string;
  /** Whether the slot is enabled, and so receives requests while it `isUp`. */
  readonly isOpen: boolean;
  readonly isUp: boolean;
  /** The slot's fields for `STATE_FILE`. */
  readonly state: readonly string[];
}

/** The `srv_admin_state` bit for maintenance. A different bit marks servers disabled in the configuration. */
const FORCED_MAINTENANCE = 1;

/** Returns how commands name a slot. */
export const keyOfSlot = ({ pool, name }: Pick<Slot, "pool" | "name">): string => `${pool}/${name}`;

/** Whether a slot is for an instance, rather than the one that holds requests. */
export const isForBackend = ({ name }: Slot): boolean => name !== HOLD_SLOT;

/** Parses `show servers state`. */
export function parseServerSlots(output: string): readonly Slot[] {
  const [, head = "", ...lines] = output.split("\n");
  const names = head.replace(/^# /, "").split(" ");
  return lines.flatMap((line) => {
    const state = line.split(" ");
    const field = (name: string): string => state[names.indexOf(name)] ?? "";
    if (state.length < names.length || line === "") return [];
    return {
      pool: field("be_name"),
      name: field("srv_name"),
      address: field("srv_addr"),
      port: Number(field("srv_port")),
      isOpen: (Number(field("srv_admin_state")) & FORCED_MAINTENANCE) === 0,
      isUp: field("srv_op_state") !== "0",
      state,
    };
  });
}

/** Returns the content of `STATE_FILE`, which begins with the version of its format. */
export function serverStateFile(slots: readonly Slot[]): string {
  const lines = slots
    .filter(isForBackend)
    .flatMap(({ isOpen, pool, state }) => (isOpen ? state.with(1, pool).join(" ") : []));
  return `${["1", ...lines].join("\n")}\n`;
}

/** Returns the workers' pids from the master's `show proc`: the current worker first, and the oldest last. */
export function parseWorkerPids(output: string): readonly string[] {
  const workers = parseProcesses(output).filter(({ type }) => type === "worker");
  return workers.toSorted((a, b) => a.reloads - b.reloads).map(({ pid }) => pid);
}

/** Returns the master's number of attempted reloads from its `show proc`. */
export function parseReloads(output: string): number {
  return parseProcesses(output).find(({ type }) => type === "master")?.reloads ?? Number.NaN;
}

/** Up to HAProxy 2.4, a relative PID such as `1` or `[was: 1]` precedes the number of reloads. */
function parseProcesses(output: string) {
  const relativePid = output.includes("<relative PID>") ? String.raw`(?:\d+|\[[^\]]*\]) +` : "";
  const rows = output.matchAll(new RegExp(String.raw`^(\d+) +(master|worker) +${relativePid}(\d+)`, "gm"));
  return [...rows].map(([, pid = "", type, reloads]) => ({ pid, type, reloads: Number(reloads) }));
}

/** Returns a worker's `descriptionOf` from its `show info`, or null if it has none. */
export function parseDescription(output: string): string | null {
  return /^description: (.+)$/m.exec(output)?.[1] ?? null;
}

/** Returns the errors in the output of a configuration check, without the lines that only sum them up. */
export function parseAlerts(output: string): readonly string[] {
  const alerts = [...output.matchAll(/^\[ALERT\].*? : (?:config : )?(.+)$/gm)].map(([, text = ""]) => text);
  const causes = alerts.filter((text) => !/^(?:Error\(s\)|Fatal errors) found in configuration/.test(text));
  return causes.length > 0 ? causes : alerts;
}

/** A row of `show stat`, by column. */
export type Statistics = Readonly<Record<string, string>>;

/** Parses the replies to one or more `show stat`. */
export function parseStatistics(output: string): readonly Statistics[] {
  const lines = output.split("\n");
  const names = (lines.find((line) => line.startsWith("# ")) ?? "").slice(2).split(",");
  return lines
    .filter((line) => line.includes(",") && !line.startsWith("# "))
    .map((line) => Object.fromEntries(line.split(",").map((value, index) => [names[index] ?? "", value])));
}

/** Returns the binds by frontend, from the listeners' statistics. */
export function parseBinds(output: string): ReadonlyMap<string, readonly Bind[]> {
  const binds = new Map<string, readonly Bind[]>();
  for (const { pxname = "", svname = "" } of parseStatistics(output)) {
    const [address = "", port, only] = svname.split("_");
    if (port === undefined) continue;
    const name = pxname.replace(/^to-/, "");
    binds.set(name, [
      ...(binds.get(name) ?? []),
      { address, port: Number(port), ...(only && { isIpv6Only: true }) },
    ]);
  }
  return binds;
}

/** Returns the IDs of the clients' streams in `show sess`, each with its slot's key. */
export function parseSessions(output: string): readonly { readonly id: string; readonly slot: string }[] {
  const rows = output.matchAll(/^(0x[\da-f]+): .*? be=([^\s<]+) srv=(\S+)/gm);
  return [...rows].map(([, id = "", pool = "", name = ""]) => ({ id, slot: keyOfSlot({ pool, name }) }));
}
