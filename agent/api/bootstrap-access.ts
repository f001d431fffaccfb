import type { FastifyRequest } from "fastify";

import {
  callerOf,
  isLocal,
  isWithin,
  toCidrBlock,
  type Network,
} from "#agent/api/auth/caller-network-origin.ts";
import { isBrowser, isForeignHost } from "#agent/api/http/browser-requests.ts";
import type { LocalClients } from "#agent/ports/local-clients.ts";
import { AppError } from "#shared/errors/app-error.ts";

/** Decides who may bootstrap this host before it is in a cluster, when no users exist yet. */
export class BootstrapAccess {
  readonly #ownNames: () => readonly string[];
  readonly #localClients: LocalClients;
  readonly #allowed: ReadonlyArray<ReturnType<typeof toCidrBlock>>;
  readonly #socketOnly: boolean;

  /** @param deps.ownNames Returns the host names that clients may use for this host. */
  constructor(
    deps: { readonly ownNames: () => readonly string[]; readonly localClients: LocalClients },
    options: { readonly allowFrom: readonly Network[]; readonly socketOnly: boolean },
  ) {
    this.#ownNames = deps.ownNames;
    this.#localClients = deps.localClients;
    this.#allowed = options.allowFrom.map(toCidrBlock);
    this.#socketOnly = options.socketOnly;
  }

  /** Rejects with `forbidden` unless the caller may bootstrap. Not for unix socket callers, who always may. */
  async requireAllowed(request: FastifyRequest): Promise<void> {
    const { headers } = request;
    const caller = callerOf(request);
    if (this.#socketOnly) {
      throw new AppError(
        "forbidden",
        { needs: "start a bootstrap" },
        "the setting bootstrap.callers allows a bootstrap only through the agent's unix socket; use the `muster` command on this host",
      );
    }
    const local = isLocal(caller);
    if (!local && !isWithin(caller, this.#allowed)) {
      throw new AppError(
        "forbidden",
        { needs: "start a bootstrap from elsewhere" },
        "a bootstrap is not allowed from this address; start it on the host itself, or add the address to bootstrap.allow_from",
      );
    }
    // Remote scripts are exempt from the Host check: they may use a name that is not configured here.
    if ((local || isBrowser(headers)) && isForeignHost(headers, this.#ownNames())) {
      throw new AppError(
        "forbidden",
        { needs: "start a bootstrap under this name" },
        `a bootstrap addressed to ${headers.host} is not allowed, because that is not a known name of this host; use the host's IP address, or add the name to api_advertise`,
      );
    }
    // bootstrap.allow_from may cover this host's own addresses, but it admits none of this host's users.
    if ((await this.#localClients.kindOf(request.raw.socket)) === "unprivileged") {
      throw new AppError(
        "forbidden",
        { needs: "start a bootstrap as this user" },
        "on this host, only root, the agent's user and members of the group muster may start a bootstrap; use sudo, or join the group with `sudo usermod -aG muster $USER`",
      );
    }
  }
}
