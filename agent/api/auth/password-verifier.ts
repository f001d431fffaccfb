import { hash, randomBytes } from "node:crypto";

import type { Principal } from "#agent/api/ports.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type {
  Credentials,
  FileUser,
  FileUsers,
  AttemptSource,
  LoginThrottle,
  Passwords,
} from "#agent/ports/credentials.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { KNOWN_LOGIN_SOURCES_MAX, VERIFIED_CREDENTIALS_MAX } from "#shared/lib/limits.ts";
import { findUserByName } from "#shared/registry/queries/users.ts";
import { isLoginValid, loginOf } from "#shared/registry/permissions.ts";
import type { Login as UserLogin, User } from "#shared/registry/records/user.ts";

/** How long a verified password is accepted without hashing it again. */
const CACHE_TTL_MS = 5 * 60_000;

/** Failed logins allowed per address before throttling starts, to tolerate typos. */
const FREE_FAILURES_PER_SOURCE = 10;
/** Failed logins allowed per user: more than per address, so a few attackers do not throttle a user at once. */
const FREE_FAILURES_PER_USER = 30;

export interface CredentialOrigin {
  /** The client's address as a key for login throttling; see `sourceOf`. */
  readonly source: string;
  readonly connection: object;
  /** The Authorization header that carried the credentials. */
  readonly header: string;
}

interface Deps {
  readonly clock: Clock;
  readonly passwords: Passwords;
  readonly loginThrottle: LoginThrottle;
  /** Returns the current users. Records are replaced, never mutated. */
  readonly users: () => ReadonlyMap<string, User>;
  /** Resolves once `users` has every write committed before the call, or catching up has failed. */
  readonly catchUp: () => Promise<void>;
}

/** A successful password check, shared by the cache and the connections that use it. */
interface CacheEntry {
  /** When the cached password check expires, on the monotonic clock. */
  untilMs: number;
}

interface ConnectionLogin {
  readonly header: string;
  readonly user: User;
  readonly principal: Principal;
  readonly cacheEntry: CacheEntry;
}

/**
 * Verifies credentials against the registry's users. Each user and password is hashed once per `CACHE_TTL_MS`;
 * concurrent requests with the same credentials share that hash.
 *
 * Invariant: a changed or deleted user is rejected as soon as the registry applies the change, because the cache key
 * includes the stored password verifier and a connection's login is tied to one user record. An unknown user takes as
 * long as a wrong password. A repeated wrong password, as from an outdated script, is rejected without hashing and
 * counts only once towards throttling.
 */
export class PasswordVerifier {
  readonly #deps: Deps;
  readonly #secret = randomBytes(32).toString("hex");
  /** Verified credentials by cache key, oldest first. */
  readonly #verified = new Map<string, CacheEntry>();
  /** Rejected credentials, oldest first. Keyed per source, so timing does not reveal what other clients tried. */
  readonly #rejected = new Set<string>();
  /** The latest login of each open connection. */
  readonly #logins = new WeakMap<object, ConnectionLogin>();
  /** Throttle keys of the user and address pairs that have logged in, least recent first. */
  readonly #knownSources = new Set<string>();
  /** In-flight password checks by source and key. Each resolves to the user, or null on failure. */
  readonly #attempts = new Map<string, Promise<User | null>>();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /**
   * Returns the connection's previous principal if the header and user record are unchanged and the cache entry is
   * live. Avoids parsing and hashing. On null, call `check`.
   */
  cachedPrincipal(connection: object, header: string): Principal | null {
    const login = this.#logins.get(connection);
    if (login === undefined || !constantTimeEquals(login.header, header)) return null;
    const { user, principal, cacheEntry } = login;
    if (this.#deps.users().get(user.name) !== user) return null;
    return this.#deps.clock.monotonicMs() < cacheEntry.untilMs ? principal : null;
  }

  /** Returns the current principal of an earlier login. Throws `unauthenticated` if it is no longer valid. */
  revalidate(name: string, login: UserLogin): Principal {
    const user = this.#deps.users().get(name);
    if (user === undefined || !isLoginValid(login, user)) throw new AppError("unauthenticated", {});
    return principalOf(user);
  }

  /**
   * Authenticates credentials, synchronously on a cache hit. Throws or rejects with `unauthenticated`,
   * `too_many_attempts` or `overloaded`.
   */
  check(credentials: Credentials, from: CredentialOrigin): Principal | Promise<Principal> {
    const { users, loginThrottle } = this.#deps;
    const user = findUserByName(users(), credentials.username);
    const key = this.#keyOf(credentials, user);
    const cacheEntry = this.#cacheLookup(key);
    // While the user is throttled, a fast response would show an attacker that the password is correct.
    const isThrottled = (): boolean =>
      loginThrottle.isThrottled(this.#userThrottleKey(credentials, user, from));
    if (user !== null && cacheEntry !== null && !isThrottled()) return this.#logIn(user, cacheEntry, from);
    return this.#checkUncached(credentials, user, from);
  }

  /** Authenticates like `check`, but a users file on this host takes precedence over the registry. */
  async checkWithUsersFile(
    file: FileUsers,
    credentials: Credentials,
    from: CredentialOrigin,
  ): Promise<Principal> {
    const found = await file.find(credentials);
    if (found === null) return this.check(credentials, from);
    const { loginThrottle } = this.#deps;
    const throttleKey = this.#userThrottleKey(credentials, null, from);
    // While the user is throttled, a fast response would reveal that the password is correct.
    if (loginThrottle.isThrottled(throttleKey))
      await loginThrottle.attempt(
        [sourceThrottleKey(from.source), throttleKey],
        async () => found,
        () => false,
      );
    this.#recordSource(found.name, from);
    return fromFile(found);
  }

  /**
   * Returns the key under which this user's failed logins count. Each address the user has logged in from counts
   * separately, so a distributed attack does not throttle the real user (OWASP, "Slow Down Online Guessing Attacks with
   * Device Cookies", with the address as the cookie).
   */
  #userThrottleKey(
    { username }: Credentials,
    user: User | null,
    { source }: CredentialOrigin,
  ): AttemptSource {
    const name = user?.name ?? username;
    const sourceKey = userSourceKey(name, source);
    return {
      name: this.#knownSources.has(sourceKey) ? sourceKey : `user ${name}`,
      free: FREE_FAILURES_PER_USER,
    };
  }

  #recordSource(name: string, { source }: CredentialOrigin): void {
    const sourceKey = userSourceKey(name, source);
    this.#knownSources.delete(sourceKey);
    this.#knownSources.add(sourceKey);
    const [oldest] = this.#knownSources;
    if (this.#knownSources.size > KNOWN_LOGIN_SOURCES_MAX && oldest !== undefined)
      this.#knownSources.delete(oldest);
  }

  #logIn(user: User, cacheEntry: CacheEntry, from: CredentialOrigin): Principal {
    const { connection, header } = from;
    this.#recordSource(user.name, from);
    const principal = principalOf(user);
    this.#logins.set(connection, { header, user, principal, cacheEntry });
    return principal;
  }

  async #checkUncached(
    credentials: Credentials,
    user: User | null,
    from: CredentialOrigin,
  ): Promise<Principal> {
    const attempt = from.source + this.#keyOf(credentials, user);
    if (this.#rejected.has(attempt)) {
      const newest = await this.#latestUser(credentials.username);
      if (newest === user) throw new AppError("unauthenticated", {});
      return this.#checkUncached(credentials, newest, from);
    }
    let pending = this.#attempts.get(attempt);
    if (pending === undefined) {
      const check = (): Promise<User | null> => this.#authenticate(credentials, user, from.source);
      pending = this.#deps.loginThrottle
        .attempt(
          [sourceThrottleKey(from.source), this.#userThrottleKey(credentials, user, from)],
          check,
          isRejected,
        )
        .finally(() => this.#attempts.delete(attempt));
      this.#attempts.set(attempt, pending);
    }
    const verified = await pending;
    if (verified === null) {
      this.#cacheRejected(attempt);
      throw new AppError("unauthenticated", {});
    }
    // The user may have been changed or deleted while the password was being hashed.
    const principal = this.revalidate(verified.name, loginOf(verified));
    const cacheEntry = this.#cacheLookup(this.#keyOf(credentials, verified));
    const current = this.#deps.users().get(verified.name);
    return cacheEntry === null || current === undefined ? principal : this.#logIn(current, cacheEntry, from);
  }

  /** Verifies a password, retrying against the latest user record in case this agent's registry lags. */
  async #authenticate(credentials: Credentials, user: User | null, source: string): Promise<User | null> {
    if (await this.#passwordMatches(credentials, user, source)) return user;
    const newest = await this.#latestUser(credentials.username);
    if (newest === null || (user !== null && isLoginValid(loginOf(user), newest))) return null;
    return (await this.#passwordMatches(credentials, newest, source)) ? newest : null;
  }

  async #latestUser(name: string): Promise<User | null> {
    await this.#deps.catchUp();
    return findUserByName(this.#deps.users(), name);
  }

  async #passwordMatches(credentials: Credentials, user: User | null, source: string): Promise<boolean> {
    const key = this.#keyOf(credentials, user);
    // Another request may have verified these credentials while this one was queued.
    if (this.#cacheLookup(key) !== null) return true;
    const verified = await this.#deps.passwords.verify(credentials.password, user?.verifier ?? null, source);
    if (!verified || user === null) return false;
    this.#cacheVerified(key);
    return true;
  }

  #cacheLookup(key: string): CacheEntry | null {
    const cacheEntry = this.#verified.get(key);
    if (cacheEntry === undefined) return null;
    if (this.#deps.clock.monotonicMs() < cacheEntry.untilMs) return cacheEntry;
    this.#evict(key);
    return null;
  }

  #cacheVerified(key: string): void {
    this.#evict(key);
    this.#verified.set(key, { untilMs: this.#deps.clock.monotonicMs() + CACHE_TTL_MS });
    if (this.#verified.size <= VERIFIED_CREDENTIALS_MAX) return;
    for (const oldest of this.#verified.keys()) {
      this.#evict(oldest);
      return;
    }
  }

  #cacheRejected(key: string): void {
    this.#rejected.add(key);
    const [oldest] = this.#rejected;
    if (this.#rejected.size > VERIFIED_CREDENTIALS_MAX && oldest !== undefined) this.#rejected.delete(oldest);
  }

  /** Removes a cached password check and invalidates it for the connections that hold it. */
  #evict(key: string): void {
    const cacheEntry = this.#verified.get(key);
    if (cacheEntry !== undefined) cacheEntry.untilMs = -Infinity;
    this.#verified.delete(key);
  }

  /**
   * Derives the cache key. The password cannot be recovered from it: the prefix is a random secret, and neither secret
   * nor keys leave this object. A plain hash therefore suffices; an HMAC would only prevent length extension of leaked
   * keys, at four times the cost.
   */
  #keyOf({ username, password }: Credentials, user: User | null): string {
    const { salt = "", stored_key = "" } = user?.verifier ?? {};
    return hash("sha256", this.#secret + JSON.stringify([username, password, salt, stored_key]), "base64");
  }
}

export function sourceThrottleKey(source: string): AttemptSource {
  return { name: `address ${source}`, free: FREE_FAILURES_PER_SOURCE };
}

function userSourceKey(name: string, source: string): string {
  return `user ${name} at ${source}`;
}

function isRejected(found: User | null): boolean {
  return found === null;
}

function fromFile({ name, may }: FileUser): Principal {
  const role = may === "write" ? "admin" : "viewer";
  return { name, role, hostOnly: true, ...(may === "look" ? { basicReadsOnly: true } : {}) };
}

function principalOf(user: User): Principal {
  const { name, role, deploys } = user;
  return { name, role, ...(deploys && { deploys }), login: loginOf(user) };
}

/** Compares equal-length strings in constant time, since clients behind a proxy may share a connection. */
function constantTimeEquals(a: string, b: string): boolean {
  if (a.length !== b.length) return false;
  let difference = 0;
  for (let i = 0; i < a.length; i += 1) difference |= a.charCodeAt(i) ^ b.charCodeAt(i);
  return difference === 0;
}
