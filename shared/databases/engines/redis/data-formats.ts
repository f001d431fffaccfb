import { seriesOf } from "#shared/databases/engines/release-series.ts";
import type { EngineRelease } from "#shared/model/engine-status.ts";

/** Ranges of release series that share a data format. Any other series is assumed to have its own. */
const SAME_FORMAT: Readonly<Record<string, readonly (readonly [first: string, last: string])[]>> = {
  redis: [
    ["5.0", "6.2"],
    ["7.4", "8.4"],
  ],
  valkey: [
    ["7.2", "8.1"],
    ["9.0", "9.1"],
  ],
};

/** The last format that Redis and Valkey have in common. Neither reads the other's later ones. */
const FORK = seriesOf("7.2");

/** A release reads its own format and older ones. An unknown product is taken to be the other's. */
export function canRead(reader: EngineRelease, writer: EngineRelease): boolean {
  const reads = reader.product ?? writer.product ?? "redis";
  const writes = writer.product ?? reads;
  const [known, needed] = [formatOf(reads, reader.version), formatOf(writes, writer.version)];
  if (Number.isNaN(known + needed)) return true;
  return needed <= known && (reads === writes || needed <= FORK);
}

/** A format is identified by the first series that has it. */
function formatOf(product: string, version: string): number {
  const series = seriesOf(version);
  const range = SAME_FORMAT[product]?.find(
    ([first, last]) => seriesOf(first) <= series && series <= seriesOf(last),
  );
  return range === undefined ? series : seriesOf(range[0]);
}
