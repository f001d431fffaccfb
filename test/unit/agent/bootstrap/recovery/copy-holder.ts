import { GuessLine } from "#agent/credentials/guess-line.ts";
import { failureOf } from "#agent/bootstrap/attempt/failure.ts";
import { CopyQuestion } from "#agent/bootstrap/protocol/copy-messages.ts";
import { receive } from "#agent/bootstrap/protocol/receive.ts";
import { CopyServer } from "#agent/bootstrap/recovery/copy-server.ts";
import type { HeldCopy } from "#agent/ports/registry.ts";
import type { Wire } from "#agent/ports/transport.ts";
import { emptyState } from "#shared/registry/empty-state.ts";
import { applyEntry } from "#shared/registry/reduce.ts";
import { FakeClock } from "#test/support/fake-clock.ts";
import { LocalRegistry } from "#test/support/local-registry.ts";
import { RecordingLog } from "#test/support/recording-log.ts";
import { scram } from "#test/unit/agent/bootstrap/fake-host.ts";
import { FakeStrangers } from "#test/unit/agent/bootstrap/fake-strangers.ts";
import { history } from "#test/unit/agent/bootstrap/lost-cluster.ts";

export const HOLDER = "12D3KooWHolder";

/** A member of a leaderless cluster that serves its registry copy for recovery. */
export class CopyHolder {
  readonly clock = new FakeClock();
  readonly guesses = new GuessLine(this);
  readonly log = new RecordingLog();
  readonly strangers = new FakeStrangers();
  readonly registry = new LocalRegistry();
  copy: HeldCopy;
  isMember = true;
  reads = 0;

  private constructor(copy: HeldCopy) {
    this.copy = copy;
    this.registry.quorum = false;
  }

  static async start(): Promise<CopyHolder> {
    const state = emptyState();
    for (const entry of await history()) applyEntry(state, entry);
    const holder = new CopyHolder({
      identity: { clusterId: "c1", incarnation: 1, uid: 1, contacts: [] },
      state,
    });
    holder.#listen();
    return holder;
  }

  #listen(): void {
    const { clock, log, registry, strangers } = this;
    const server = new CopyServer({
      self: HOLDER,
      runtime: {
        registry,
        copy: () => {
          this.reads += 1;
          return Promise.resolve(this.copy);
        },
      },
      identity: { cluster: () => Promise.resolve(this.copy.identity) },
      scram,
      guesses: this.guesses,
      clock,
      log,
      isMember: () => this.isMember,
      isRecovering: () => false,
    });
    strangers.transportOf(HOLDER, []).onJoin(async (channel) => {
      try {
        await server.answer(channel, await receive(channel, CopyQuestion, { timeoutMs: 5000 }));
      } catch (error) {
        await channel.send({ refused: failureOf(error, log) } as unknown as Wire).catch(() => undefined);
      }
    });
  }
}
