import { ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";
import type { EngineRelease } from "#shared/model/engine-status.ts";
import { ENGINE_LOGIC } from "./engines/engine-logic.ts";

// A replica may discard its data before it learns that it cannot read its primary's, so muster compares the formats first.

type Product = NonNullable<EngineRelease["product"]>;

const NAMES: Readonly<Record<Product, string>> = {
  redis: "Redis",
  valkey: "Valkey",
  tarantool: "Tarantool",
  postgres: "PostgreSQL",
};

/** Whether one release can load the data of another. */
export function canRead(engine: EngineKind, reader: EngineRelease, writer: EngineRelease): boolean {
  return ENGINE_LOGIC[engine].canRead(reader, writer);
}

/** Whether a replica of one release can sync from a primary of another. */
export function canFollow(engine: EngineKind, replica: EngineRelease, primary: EngineRelease): boolean {
  return !ENGINES[engine].replicatesInOwnFormat || canRead(engine, replica, primary);
}

/** Returns a name such as `Valkey 9.1`. */
export function releaseName(engine: EngineKind, { product = engine, version }: EngineRelease): string {
  return `${NAMES[product]} ${/\d+\.\d+/.exec(version)?.[0] ?? version}`;
}
