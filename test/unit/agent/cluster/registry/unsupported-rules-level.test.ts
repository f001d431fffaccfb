import { createHash } from "node:crypto";
import { zstdCompressSync } from "node:zlib";

import { expect, test } from "vitest";

import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import type { Wire } from "#agent/ports/mesh-transport.ts";
import { fetchSnapshot } from "#agent/cluster/registry/snapshots/transfer.ts";
import { initialStateOf } from "#agent/cluster/registry/initial-state.ts";
import { SUPPORTED_LEVEL } from "#shared/registry/rules-level.ts";
import { encodeState, SnapshotTooNewError } from "#shared/registry/snapshot-codec.ts";
import { makeCluster, makeMember, RegistryLog } from "#test/support/registry-log.ts";

// An agent too old for the cluster's rules level must report that and leave the data untouched.

const UPGRADE_MESSAGE = `the cluster is at level 9, this version knows ${SUPPORTED_LEVEL}; upgrade this agent`;

/** Returns a snapshot of a cluster at the unsupported rules level 9. */
function futureSnapshot(): {
  readonly meta: { index: number; term: number; config: never };
  readonly body: Buffer;
} {
  const log = new RegistryLog();
  log.must(makeCluster(makeMember(1, { software_version: "9.0.0" })));
  const text = encodeState(log.state).replace(`"level":${SUPPORTED_LEVEL}`, '"level":9');
  const config = { voters: ["peer-1"], outgoing: [], learners: [] } as never;
  return { meta: { index: log.state.index, term: log.state.term, config }, body: Buffer.from(text) };
}

test("refuses to start from a newer-level snapshot without advising to discard data", () => {
  const { meta, body } = futureSnapshot();
  const hardState = { term: meta.term, vote: null, commit: meta.index };
  const begin = () => initialStateOf({ hardState, entries: [], snapshot: { meta, body } });
  expect(begin).toThrow(`${UPGRADE_MESSAGE}; no data is lost`);
  expect(begin).not.toThrow("move");
});

test("reports a fetched newer-level snapshot as too new, not as damaged", async () => {
  const { meta, body } = futureSnapshot();
  const packed = zstdCompressSync(body);
  const sha256 = createHash("sha256").update(body).digest("hex");
  const data = packed.toString("base64");
  const response = { meta, bytes: body.length, sha256, packedBytes: packed.length, data } as unknown as Wire;
  const deps = { transport: { request: () => Promise.resolve(response) }, clock: new SystemClock() };
  const fetched = fetchSnapshot(deps, "peer-1", new AbortController().signal);
  await expect(fetched).rejects.toThrow(SnapshotTooNewError);
  await expect(fetched).rejects.toThrow(UPGRADE_MESSAGE);
});
