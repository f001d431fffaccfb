import { ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";
import type { EngineRelease } from "#shared/model/engine-status.ts";

// An engine reads the data of its own and of older formats. A Redis replica discards its data before it learns that it
// cannot read its primary's, so muster compares the formats first.

type Product = NonNullable<EngineRelease["product"]>;

const NAMES: Readonly<Record<Product, string>> = { redis: "Redis", valkey: "Valkey", tarantool: "Tarantool" };

/** Ranges of release series that share a data format. Any other series is assumed to have its own. */
const SAME_FORMAT: Readonly<Record<Product, readonly (readonly [first: string, last: string])[]>> = {
  redis: [
    ["5.0", "6.2"],
    ["7.4", "8.4"],
  ],
  valkey: [
    ["7.2", "8.1"],
    ["9.0", "9.1"],
  ],
  tarantool: [],
};

/** The last format that Redis and Valkey have in common. Neither reads the other's later ones. */
const FORK = seriesOf("7.2");

/** Whether one release can load the data of another. An unknown version passes; an unknown product is the other's. */
export function canRead(engine: EngineKind, reader: EngineRelease, writer: EngineRelease): boolean {
  const reads = reader.product ?? writer.product ?? engine;
  const writes = writer.product ?? reads;
  const [known, needed] = [formatOf(reads, reader.version), formatOf(writes, writer.version)];
  if (Number.isNaN(known + needed)) return true;
  return needed <= known && (reads === writes || needed <= FORK);
}

/** Whether a replica of one release can sync from a primary of another. */
export function canFollow(engine: EngineKind, replica: EngineRelease, primary: EngineRelease): boolean {
  return !ENGINES[engine].replicatesInOwnFormat || canRead(engine, replica, primary);
}

/** Returns a name such as `Valkey 9.1`. */
export function releaseName(engine: EngineKind, { product = engine, version }: EngineRelease): string {
  return `${NAMES[product]} ${/\d+\.\d+/.exec(version)?.[0] ?? version}`;
}

/** A format is identified by the first series that has it. */
function formatOf(product: Product, version: string): number {
  const series = seriesOf(version);
  const range = SAME_FORMAT[product].find(
    ([first, last]) => seriesOf(first) <= series && series <= seriesOf(last),
  );
  return range === undefined ? series : seriesOf(range[0]);
}

function seriesOf(version: string): number {
  const [, major, minor] = /(\d+)\.(\d+)/.exec(version) ?? [];
  return Number(major) * 1000 + Number(minor);
}
