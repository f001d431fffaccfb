import type { ValidToken, Principal } from "#agent/api/ports.ts";
import { sourceThrottleKey, type PasswordVerifier } from "./password-verifier.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { LoginThrottle, TokenSecrets } from "#agent/ports/credentials.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { isoSeconds } from "#shared/lib/time.ts";
import type { LoginToken } from "#shared/registry/records/login-token.ts";
import type { RegistryState } from "#shared/registry/state.ts";

const TOKEN_PATTERN = /^([\w-]{1,64})\.([\w-]{43})$/;

/** Formats the full token string, which only its owner holds. */
export function tokenText({ id, secret }: { readonly id: string; readonly secret: string }): string {
  return `${id}.${secret}`;
}

interface Deps {
  readonly clock: Clock;
  readonly secrets: Pick<TokenSecrets, "matches">;
  readonly loginThrottle: LoginThrottle;
  readonly verifier: Pick<PasswordVerifier, "revalidate">;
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
  check(text: string, source: string): ValidToken | Promise<ValidToken> {
    const [, id, secret] = TOKEN_PATTERN.exec(text) ?? [];
    if (id === undefined || secret === undefined) throw new AppError("unauthenticated", {});
    const known = this.#find(id, secret);
    return known === null ? this.#findAfterCatchUp(id, secret, source) : this.#validate(known);
  }

  /** Returns the owner of a previously validated token. Throws `unauthenticated` if it is no longer valid. */
  revalidate(id: string): Principal {
    const token = this.#deps.registry.state.loginTokens.get(id);
    if (token === undefined) throw new AppError("unauthenticated", {});
    return this.#validate(token).principal;
  }

  /** Retries the token lookup after catching up, since it may not have replicated to this agent yet. */
  async #findAfterCatchUp(id: string, secret: string, source: string): Promise<ValidToken> {
    const { loginThrottle, catchUp } = this.#deps;
    const lookUp = async (): Promise<LoginToken | null> => {
      await catchUp();
      return this.#find(id, secret);
    };
    const found = await loginThrottle.attempt([sourceThrottleKey(source)], lookUp, (one) => one === null);
    if (found === null) throw new AppError("unauthenticated", {});
    return this.#validate(found);
  }

  #find(id: string, secret: string): LoginToken | null {
    const token = this.#deps.registry.state.loginTokens.get(id);
    return token !== undefined && this.#deps.secrets.matches(secret, token.keys) ? token : null;
  }

  #validate(token: LoginToken): ValidToken {
    const { clock, registry, verifier, leaderAheadMs } = this.#deps;
    if (Math.max(registry.state.at, clock.now() + leaderAheadMs()) >= token.expiresAt) {
      const remedy =
        token.note === undefined ? "log in again" : "create a new one with `muster users tokens create`";
      throw new AppError(
        "unauthenticated",
        {},
        `the login token expired at ${isoSeconds(token.expiresAt)}; ${remedy}`,
      );
    }
    return { token, principal: { ...verifier.revalidate(token.user, token.login), token: token.id } };
  }
}
