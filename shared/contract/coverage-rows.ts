import type { CoveredData } from "./backup-coverage.ts";

// How the CLI and the dashboard show the backups of all data. The import is type-only, so the dashboard bundles no schema.

/** One database, volume or disk. */
export interface CoverageRow {
  readonly kind: "database" | "volume" | "disk";
  readonly name: string;
  readonly owner: CoveredData;
  readonly newest: CoveredData["newest"];
}

export function rowsOf(data: readonly CoveredData[]): CoverageRow[] {
  return data.flatMap((owner): CoverageRow[] => {
    const { name, newest } = owner;
    if (owner.kind !== "instance") return [{ kind: owner.kind, name, owner, newest }];
    return owner.disks.map((disk) => ({
      kind: disk.kind,
      name: `${name}:${disk.name}`,
      owner,
      newest: disk.in_backup ? newest : null,
    }));
  });
}

export function placeText({ place, found_at: host }: NonNullable<CoveredData["newest"]>): string {
  if (place === null) return `found by ${host}`;
  return place === "host" ? `only on ${host}` : place;
}
