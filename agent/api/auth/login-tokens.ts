import type { GoodToken, Principal } from "#agent/api/ports.ts";
import { guesserAt, type Verifier } from "#agent/api/auth/verifier.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { GuessLimit, TokenSecrets } from "#agent/ports/credentials.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { LoginToken } from "#shared/registry/records/login-token.ts";
import type { RegistryState } from "#shared/registry/state.ts";

const TEXT = /^([\w-]{1,64})\.([\w-]{43})$/;

/** The text of a token, which its owner alone has. */
export function tokenText({ id, secret }: { readonly id: string; readonly secret: string }): string {
  return `${id}.${secret}`;
}

interface Deps {
  readonly clock: Clock;
  readonly secrets: Pick<TokenSecrets, "fits">;
  readonly guesses: GuessLimit;
  readonly verifier: Pick<Verifier, "stillGood">;
  readonly registry: { readonly state: Readonly<RegistryState> };
  /** Resolves once `registry` holds all that was committed anywhere before the call, or that cannot be had. */
  readonly catchUp: () => Promise<void>;
  /** How far the leader's clock is ahead of this agent's, as far as that is known. Milliseconds. */
  readonly leaderAheadMs: () => number;
}

/** Checks tokens that stand for a login. One that any agent has given is good at all of them. */
export class LoginTokens {
  readonly #deps: Deps;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /**
   * At once where this agent knows the token. Throws or rejects with AppError unauthenticated, also when it has expired or the user has another
   * password; too_many_attempts; overloaded.
   *
   * @param source see sourceOf in callers.ts
   */
  check(text: string, source: string): GoodToken | Promise<GoodToken> {
    const [, id, secret] = TEXT.exec(text) ?? [];
    if (id === undefined || secret === undefined) throw new AppError("unauthenticated", {});
    const known = this.#find(id, secret);
    return known === null ? this.#search(id, secret, source) : this.#judged(known);
  }

  /** Who has the token of this id, which was good before. Throws unauthenticated once it has ended. */
  stillGood(id: string): Principal {
    const token = this.#deps.registry.state.loginTokens.get(id);
    if (token === undefined) throw new AppError("unauthenticated", {});
    return this.#judged(token).principal;
  }

  /** This agent may not have heard of it yet. */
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
