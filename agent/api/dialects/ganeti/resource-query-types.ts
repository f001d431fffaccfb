import type { Queries } from "#agent/api/ports.ts";

export type Kind = "text" | "bool" | "number" | "float" | "unit" | "timestamp" | "other" | "unknown";

export interface Field {
  readonly name: string;
  readonly title: string;
  readonly kind: Kind;
  readonly doc: string;
}

export type Row = Readonly<Record<string, unknown>>;

export interface Resource {
  readonly fields: readonly Field[];
  /** Returns all rows of the queried resource type. Fields that were not requested may be omitted. */
  readonly rows: (queries: Queries, requested: ReadonlySet<string>, showsSecrets: boolean) => readonly Row[];
}

export function fields(
  ...rows: readonly (readonly [name: string, title: string, kind: Kind, doc: string])[]
): readonly Field[] {
  return rows.map(([name, title, kind, doc]) => ({ name, title, kind, doc }));
}
