import { expect, test } from "vitest";

import { MeshDatabaseBackups } from "#agent/databases/backups/peer-transfer.ts";
import type { Wire } from "#agent/ports/mesh-transport.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { FakeStreams } from "#test/support/fakes/fake-streams.ts";

test("distinguishes a host without backups from one that is unreachable or fails to list them", async () => {
  const responses = new Map<string, Wire>([
    ["empty", { backups: [] }],
    ["strange", { backups: 7 }],
  ]);
  const request = async (peer: string): Promise<Wire> =>
    responses.get(peer) ?? Promise.reject(new AppError("peer_unreachable", { peer }));
  const backups = new MeshDatabaseBackups({
    transport: { self: "own", request, streams: new FakeStreams(), onRequest: () => undefined },
  });
  using _ = backups.serve({
    list: () => Promise.reject(new Error("EIO")),
    source: backups.sourceAt("empty"),
    statuses: () => new Map(),
    adoptBatch: async () => {},
    flushLog: async () => null,
    listsForPeers: () => true,
  });
  const { silent } = await backups.survey(["own", "empty", "strange", "gone"]);
  expect(silent.toSorted()).toEqual(["gone", "own", "strange"]);
});
