import { QueuedLoginThrottle } from "#agent/credentials/login-throttle.ts";
import { failureOf } from "#agent/cluster/bootstrap/attempt/failure.ts";
import { CopyQuery } from "#agent/cluster/bootstrap/protocol/registry-copy-messages.ts";
import { receive } from "#agent/cluster/bootstrap/protocol/receive-message.ts";
import { RegistryCopyServer } from "#agent/cluster/bootstrap/recovery/registry-copy-server.ts";
import type { LocalRegistryCopy } from "#agent/ports/registry.ts";
import type { Wire } from "#agent/ports/mesh-transport.ts";
import { emptyState } from "#shared/registry/empty-state.ts";
import { applyEntry } from "#shared/registry/apply-entry.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { scram } from "#test/unit/agent/cluster/bootstrap/fake-host.ts";
import { FakeJoinNetwork } from "#test/unit/agent/cluster/bootstrap/fake-join-network.ts";
import { buildClusterLog } from "#test/unit/agent/cluster/bootstrap/recovery-fixture.ts";

export const HOLDER = "12D3KooWHolder";

/** A member of a leaderless cluster that serves its registry copy for recovery. */
export class CopyServerFixture {
  readonly clock = new FakeClock();
  readonly guesses = new QueuedLoginThrottle(this);
  readonly log = new RecordingLog();
  readonly joinNetwork = new FakeJoinNetwork();
  readonly registry = new LocalRegistry();
  copy: LocalRegistryCopy;
  isMember = true;
  diskReads = 0;

  private constructor(copy: LocalRegistryCopy) {
    this.copy = copy;
    this.registry.quorum = false;
  }

  static async start(): Promise<CopyServerFixture> {
    const state = emptyState();
    for (const entry of await buildClusterLog()) applyEntry(state, entry);
    const holder = new CopyServerFixture({
      identity: { clusterId: "c1", incarnation: 1, uid: 1, contacts: [] },
      state,
    });
    holder.#listen();
    return holder;
  }

  #listen(): void {
    const { clock, log, registry, joinNetwork } = this;
    const server = new RegistryCopyServer({
      self: HOLDER,
      runtime: {
        registry,
        copy: () => {
          this.diskReads += 1;
          return Promise.resolve(this.copy);
        },
      },
      identity: { cluster: () => Promise.resolve(this.copy.identity) },
      streams: joinNetwork.streams,
      scram,
      loginThrottle: this.guesses,
      clock,
      log,
      isMember: () => this.isMember,
      isRecovering: () => false,
    });
    joinNetwork.transportOf(HOLDER, []).onJoin(async (channel) => {
      try {
        await server.handle(channel, await receive(channel, CopyQuery, { timeoutMs: 5000 }));
      } catch (error) {
        await channel.send({ refused: failureOf(error, log) } as unknown as Wire).catch(() => undefined);
      }
    });
  }
}
