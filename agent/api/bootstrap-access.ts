import type { IncomingHttpHeaders } from "node:http";

import {
  isLocal,
  isWithin,
  toCidrBlock,
  type Caller,
  type Network,
} from "#agent/api/auth/caller-network-origin.ts";
import { isBrowser, isForeignHost } from "#agent/api/http/browser-requests.ts";
import { AppError } from "#shared/errors/app-error.ts";

/** Decides who may bootstrap this host before it is in a cluster, when no users exist yet. */
export class BootstrapAccess {
  readonly #ownNames: () => readonly string[];
  readonly #allowed: ReadonlyArray<ReturnType<typeof toCidrBlock>>;
  readonly #socketOnly: boolean;

  /** @param deps.ownNames Returns the host names that clients may use for this host. */
  constructor(
    deps: { readonly ownNames: () => readonly string[] },
    options: { readonly allowFrom: readonly Network[]; readonly socketOnly: boolean },
  ) {
    this.#ownNames = deps.ownNames;
    this.#allowed = options.allowFrom.map(toCidrBlock);
    this.#socketOnly = options.socketOnly;
  }

  /** Throws `forbidden` unless the caller may bootstrap. Not for unix socket callers, who always may. */
  requireAllowed(caller: Caller, headers: IncomingHttpHeaders): void {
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
  }
}
