import type { InstanceExport } from "#shared/model/instance-reports.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { liveReportOf, type ClusterView } from "./cluster-view.ts";

/** Returns the instance exports stored on a host, or none if it is unresponsive. */
export function exportsOn(view: ClusterView, { peer }: Member): readonly InstanceExport[] {
  return liveReportOf(view, peer)?.instances?.exports ?? [];
}

/** An import names its export by a name or a path, by default the new instance's name. */
export function exportNameOf(path: string | undefined, instance: string): string {
  return path?.split("/").findLast((part) => part !== "") ?? instance;
}

export function findExport(
  view: ClusterView,
  name: string,
  hosts: Iterable<Member> = view.registry.members.values(),
): { readonly host: Member; readonly found: InstanceExport } | null {
  const lowerName = name.toLowerCase();
  for (const host of hosts) {
    const found = exportsOn(view, host).find((one) => one.name.toLowerCase() === lowerName);
    if (found !== undefined) return { host, found };
  }
  return null;
}

/** The settings, by label, that an import logs if it gives them other values. */
export function comparedSettings(instance: Instance): Record<string, string> {
  const { tags, autoBalance, disks, nics } = instance;
  const fields = ["name", "mac", "ip", "mode", "link", "vlan"] as const;
  const settings: (readonly [string, string])[] = [
    ["tags", tags.join(", ")],
    ["auto_balance", String(autoBalance)],
    ...disks.map(({ name }, i) => [`disk ${i} name`, name ?? ""] as const),
    ...nics.flatMap((nic, i) => fields.map((field) => [`NIC ${i} ${field}`, nic[field] ?? ""] as const)),
  ];
  return Object.fromEntries(settings.filter(([, value]) => value !== ""));
}

/** Lines for the job log on how an imported instance differs from the exported one. */
export function importDifferences(
  saved: Readonly<Record<string, string>> | undefined,
  instance: Instance,
): readonly string[] {
  if (saved === undefined)
    return ["The export does not record tags, auto_balance, disk names or NIC settings: check them."];
  const now = comparedSettings(instance);
  return Object.entries(saved)
    .filter(([label, value]) => now[label] !== value)
    .map(([label, value]) => `${label}: ${value} in the export, ${now[label] ?? "not set"} now`);
}
