import type { Machine } from "#agent/host/inventory/system-reader.ts";
import type { LiveFacts, StaticFacts } from "#shared/model/host-facts.ts";

/** Parses an os-release(5) file (freedesktop.org): shell-like assignments, optionally quoted. */
export function parseOsRelease(text: string): ReadonlyMap<string, string> {
  const fields = new Map<string, string>();
  for (const line of text.split("\n")) {
    const match = /^([A-Z0-9_]+)=(.*)$/.exec(line.trim());
    if (match === null) continue;
    const [, key, raw] = match as unknown as [string, string, string];
    const quoted = /^(["'])(.*)\1$/.exec(raw)?.[2];
    fields.set(key, (quoted ?? raw).replaceAll(/\\(.)/g, "$1"));
  }
  return fields;
}

/** Identifies the operating system. `virtualization` is filled in later from the slow facts. */
export async function readOs(machine: Machine): Promise<StaticFacts["os"]> {
  const release = parseOsRelease(
    (await machine.text("/etc/os-release")) ?? (await machine.text("/usr/lib/os-release")) ?? "",
  );
  const kernel = await machine.text("/proc/sys/kernel/osrelease");
  const hostname = await machine.text("/proc/sys/kernel/hostname");
  if (kernel === null || hostname === null) throw new Error("/proc/sys/kernel cannot be read");
  const name = release.get("ID") ?? null;
  return {
    version: release.get("PRETTY_NAME") ?? release.get("NAME") ?? "Linux",
    family: release.get("ID_LIKE")?.split(" ").includes("rhel") === true ? "rhel" : name,
    name,
    semantic_version: release.get("VERSION_ID") ?? null,
    kernel,
    hostname,
    virtualization: null,
  };
}

/** Parses /proc/loadavg, such as `0.20 0.18 0.12 1/80 11206`. */
export function parseLoad(text: string): LiveFacts["load"] | null {
  const [one, five, fifteen] = text.split(" ", 3).map(Number);
  if (one === undefined || five === undefined || fifteen === undefined) return null;
  return [one, five, fifteen].every(Number.isFinite) ? [one, five, fifteen] : null;
}

export async function readActivity(machine: Machine): Promise<Pick<LiveFacts, "load" | "uptime_s">> {
  const load = parseLoad((await machine.text("/proc/loadavg")) ?? "");
  const uptime = Number((await machine.text("/proc/uptime"))?.split(" ", 1)[0] ?? Number.NaN);
  if (load === null || !(uptime >= 0)) throw new Error("/proc/loadavg or /proc/uptime cannot be read");
  return { load, uptime_s: uptime };
}
