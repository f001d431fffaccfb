import { expect, test } from "vitest";

import { ConsensusLoop } from "#agent/cluster/registry/log/consensus-loop.ts";
import { decodeMessage } from "#agent/cluster/registry/protocol/raft-message-codec.ts";
import type { Message } from "#shared/cluster/consensus/raft-messages.ts";
import type { Consensus, Ready } from "#shared/cluster/consensus/raft-interface.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

const appendResponse = (index: number): Message => {
  return { type: "append_answer", from: "a", to: "b", term: 1, ok: true, index, hintTerm: 0 };
};

/** A Raft `Ready` batch with every kind of work. shared/cluster/consensus/raft-interface.ts defines the processing order. */
const FULL: Ready = {
  sendNow: [{ type: "heartbeat_answer", from: "a", to: "b", term: 1, round: 1 }],
  snapshot: { index: 5, term: 1, config: { voters: ["a", "b"], outgoing: [], learners: [] } },
  truncateFrom: null,
  entries: [{ index: 6, term: 1, kind: "command", data: "" }],
  hardState: { term: 1, vote: null, commit: 6 },
  mustSync: true,
  sendAfter: [appendResponse(6)],
  committed: [{ index: 6, term: 1, kind: "command", data: "" }],
  reads: [],
};

test("processes a Ready in order, sending sendNow first and sendAfter only after the save", async () => {
  const done: string[] = [];
  const later = async (what: string): Promise<void> => {
    done.push(`${what} begins`);
    await new Promise((resolve) => setImmediate(resolve));
    done.push(`${what} ends`);
  };
  const { promise: advanced, resolve } = Promise.withResolvers<void>();
  let open: Ready | null = FULL;
  const core: Pick<Consensus, "hasReady" | "ready" | "advance" | "status" | "idleTicks"> = {
    hasReady: () => open !== null,
    ready: () => FULL,
    advance: () => {
      open = null;
      resolve();
    },
    status: () => ({}) as ReturnType<Consensus["status"]>,
    idleTicks: () => 0,
  };
  const loop = new ConsensusLoop(
    {
      core: core as Consensus,
      machine: { apply: ({ index }) => done.push(`apply ${index}`), halt: () => undefined, halted: null },
      store: {
        load: () => Promise.reject(new Error("not asked for")),
        append: () => later("save"),
        compact: () => Promise.resolve(),
        reset: () => later("reset"),
      },
      transport: {
        send: (_to, _stream, _topic, body) => {
          done.push(`send ${decodeMessage("a", "b", body)?.type}`);
          return true;
        },
      },
      clock: new FakeClock(),
      log: new RecordingLog(),
      install: () => later("install"),
      onReads: () => undefined,
      onTurn: () => undefined,
    },
    { hardState: { term: 1, vote: null, commit: 0 } },
  );
  loop.do(() => undefined);
  await advanced;
  await loop.stop();
  expect(done).toEqual([
    "send heartbeat_answer",
    "install begins",
    "install ends",
    "reset begins",
    "reset ends",
    "save begins",
    "apply 6",
    "save ends",
    "send append_answer",
  ]);
});
