import type { GoodToken, Principal } from "#agent/api/ports.ts";
import { guesserAt, type Verifier } from "#agent/api/auth/verifier.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { GuessLimit, TokenSecrets } from "#agent/ports/credentials.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { LoginToken } from "#shared/registry/records/login-token.ts";
import type { RegistryState } from "#shared/registry/state.ts";

const TEXT = /^([\w-]{1,64})\.([\w-]{43})$/;

/** Formats the full token string, which only its owner holds. */
export function tokenText({ id, secret }: { readonly id: string; readonly secret: string }): string {
  return `${id}.${secret}`;
}

interface Deps {
  readonly clock: Clock;
  readonly secrets: Pick<TokenSecrets, "fits">;
  readonly guesses: GuessLimit;
  readonly verifier: Pick<Verifier, "stillGood">;
  readonly registry: { readonly state: Readonly<RegistryState> };
  /** Resolves once `registry` has every write committed before the call, or catching up has failed. */
  readonly catchUp: () => Promise<void>;
  /** Best estimate of how far the leader's clock is ahead of this agent's. */
  readonly leaderAheadMs: () => number;
}

/** Validates login tokens. A token issued by one agent is valid on all agents. */
export class LoginTokens {
  readonly #deps: Deps;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /**
   * Validates a token, synchronously if it is in the local registry. Throws or rejects with `unauthenticated` (also
   * after expiry or a password change), `too_many_attempts` or `overloaded`.
   *
   * @param source See `sourceOf`.
   */
  check(text: string, source: string): GoodToken | Promise<GoodToken> {
    const [, id, secret] = TEXT.exec(text) ?? [];
    if (id === undefined || secret === undefined) throw new AppError("unauthenticated", {});
    const known = this.#find(id, secret);
    return known === null ? this.#search(id, secret, source) : this.#judged(known);
  }

  /** Returns the owner of a previously validated token. Throws `unauthenticated` if it is no longer valid. */
  stillGood(id: string): Principal {
    const token = this.#deps.registry.state.loginTokens.get(id);
    if (token === undefined) throw new AppError("unauthenticated", {});
    return this.#judged(token).principal;
  }

  /** Retries the token lookup after catching up, since it may not have replicated to this agent yet. */
  async #search(id: string, secret: string, source: string): Promise<GoodToken> {
    const { guesses, catchUp } = this.#deps;
    const look = async (): Promise<LoginToken | null> => {
      await catchUp();
      return this.#find(id, secret);
    };
    const found = await guesses.judge([guesserAt(source)], look, (one) => one === null);
    if (found === null) throw new AppError("unauthenticated", {});
    return this.#judged(found);
  }

  #find(id: string, secret: string): LoginToken | null {
    const token = this.#deps.registry.state.loginTokens.get(id);
    return token !== undefined && this.#deps.secrets.fits(secret, token.keys) ? token : null;
  }

  #judged(token: LoginToken): GoodToken {
    const { clock, registry, verifier, leaderAheadMs } = this.#deps;
    if (Math.max(registry.state.at, clock.now() + leaderAheadMs()) >= token.expiresAt)
      throw new AppError("unauthenticated", {});
    return { token, principal: { ...verifier.stillGood(token.user, token.login), token: token.id } };
  }
}
