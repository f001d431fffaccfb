import { Type } from "typebox";
import { Value } from "typebox/value";

import { JoinServer, type JoinServerDeps, type JoinServerOptions } from "./admission/join-server.ts";
import { failureOf } from "./attempt/failure.ts";
import { MembershipServer, type MembershipServerDeps } from "./leaving/membership-query-server.ts";
import { CopyQuery } from "./protocol/registry-copy-messages.ts";
import { AnyVersion, JoinHello } from "./protocol/join-messages.ts";
import { MembershipQuery } from "./protocol/membership-query-messages.ts";
import { receive } from "./protocol/receive-message.ts";
import type { RegistryCopyServer } from "./recovery/registry-copy-server.ts";
import type { NonMemberChannel, JoinTransport, Wire } from "#agent/ports/mesh-transport.ts";
import { AppError, isKind, isPeerLost } from "#shared/errors/app-error.ts";
import { nameOf } from "#shared/registry/queries/members.ts";

const FIRST_MESSAGE_TIMEOUT_MS = 10_000;

const Opening = Type.Union([MembershipQuery, CopyQuery, JoinHello, AnyVersion]);

interface Deps extends JoinServerDeps, MembershipServerDeps {
  readonly transport: JoinServerDeps["transport"] & Pick<JoinTransport, "onJoin">;
  readonly copies: Pick<RegistryCopyServer, "handle">;
  /** Called with the address of a host whose password, token or certificate was refused. */
  readonly onDenied?: ((source: string) => void) | undefined;
}

/**
 * Serves hosts that are not cluster members. The first message selects a join, a membership query, or a registry
 * download for recovery.
 */
export class NonMemberServer {
  readonly #deps: Deps;
  readonly #joinServer: JoinServer;
  readonly #memberships: MembershipServer;

  constructor(deps: Deps, options: JoinServerOptions = {}) {
    this.#deps = deps;
    this.#joinServer = new JoinServer(deps, options);
    this.#memberships = new MembershipServer(deps);
  }

  /** Starts accepting join channels, which get `not_in_cluster` while this agent is not a member. Call once. */
  start(): void {
    this.#deps.transport.onJoin((channel) => this.#handle(channel));
  }

  async #handle(channel: NonMemberChannel): Promise<void> {
    const { copies, log } = this.#deps;
    const joiner = channel.remote;
    try {
      const opening = await receive(channel, Opening, { timeoutMs: FIRST_MESSAGE_TIMEOUT_MS });
      if (Value.Check(MembershipQuery, opening)) await this.#memberships.handle(channel, opening);
      else if (Value.Check(CopyQuery, opening)) await copies.handle(channel, opening);
      else await this.#joinServer.handle(channel, opening);
    } catch (error) {
      if (isPeerLost(error)) {
        log.info({ joiner, reason: error.message }, "joining host disconnected");
        return;
      }
      if (isKind(error, "access_denied")) this.#deps.onDenied?.(channel.source);
      const { code, details } = failureOf(this.#withVoterNames(error), log);
      log.warn({ joiner, code, reason: details.message }, "a host was refused");
      await channel.send({ refused: { code, details } as unknown as Wire }).catch(() => undefined);
    }
  }

  #withVoterNames(error: unknown): unknown {
    if (!isKind(error, "quorum_lost")) return error;
    const { state } = this.#deps.registry;
    const { leader, missing } = error.facts;
    return new AppError("quorum_lost", { leader, missing: missing.map((peer) => nameOf(state, peer)) });
  }
}
