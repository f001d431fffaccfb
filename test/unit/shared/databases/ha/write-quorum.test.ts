import { expect, test } from "vitest";

import type { ConfigVersion } from "#shared/registry/records/database-config.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import { intersectsEveryQuorum, majorityOf, quorumOf } from "#shared/databases/ha/write-quorum.ts";

test("intersectsEveryQuorum requires enough reports to intersect every write quorum", () => {
  for (let size = 1; size <= 9; size += 1) {
    const quorum = majorityOf(size);
    expect(intersectsEveryQuorum(size - quorum, size, quorum)).toBe(false);
    expect(intersectsEveryQuorum(size - quorum + 1, size, quorum)).toBe(true);
  }
});

test("the write quorum is a majority of the enabled nodes unless configured lower", () => {
  const of = (durability: "safe" | undefined, off: readonly string[], quorum?: unknown) => {
    const uuids = ["a", "b", "c", "d"];
    const nodes = uuids.map((uuid) => ({ uuid, cfg: { replication_synchro_quorum: quorum } }));
    const set = { promise: durability, nodes: uuids.map((uuid) => ({ uuid, off: off.includes(uuid) })) };
    return quorumOf({ nodes } as unknown as ConfigVersion, set as ReplicaSet, null);
  };
  expect([
    of(undefined, []),
    of("safe", []),
    of("safe", ["a"]),
    of("safe", [], 1),
    of("safe", [], 4),
  ]).toEqual([null, 3, 2, 1, 3]);
  expect(of("safe", [], "N/2+1")).toBe(3);
});
