import { startTimer } from "#agent/lib/timeouts.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { DatagramKey, LoginKeys, Logins, LoginsStatus, Secrets } from "#agent/ports/database-logins.ts";
import type { Registry, SubmitOptions, Submitted } from "#agent/ports/registry.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { digestOfRequest, scopedKey } from "#shared/registry/idempotency-keys.ts";
import {
  inClearText,
  loginHolders,
  loginKeyOf,
  type LoginHolder,
} from "#shared/registry/queries/database-login-encryption.ts";
import {
  LOGIN_FIELDS,
  type DecryptedNode,
  type LoginField,
  type RegisteredNode,
} from "#shared/registry/records/database-node.ts";
import type { LoginKeyFiles } from "./database-login-key-files.ts";
import { keyIdOf, type LoginKey } from "./database-login-cipher.ts";
import {
  hasLogins,
  keyIdsOf,
  decryptLogin,
  encryptCommandLogins,
  encryptLogin,
  secretLocation,
} from "./database-node-login-encryption.ts";
import { valueCipher } from "./value-cipher.ts";
import { storesEncryptedValues } from "#shared/registry/level-6/readers.ts";

// The leader generates the login key, and activates it when every live voter has it on disk.
// Joining hosts fetch it from a member. When a host leaves or is removed, the cluster rotates the key and re-encrypts
// all logins. Logins that predate the first key are encrypted when it is activated, and each member purges the
// plaintext from its store; remnants in the file system or SSD cannot be erased. A login's user name and approximate
// password length are visible without the key.

/** How long a command waits for a login key that is still being created, or fetched after a join. */
const KEY_WAIT_MS_MAX = 10_000;
const NO_KEY = "the cluster has no encryption key yet";

interface Deps {
  readonly registry: Pick<Registry, "state" | "submit" | "onChange" | "onReset" | "watch">;
  readonly files: Pick<LoginKeyFiles, "keys" | "onAdded">;
  readonly exchange: Pick<LoginKeys, "isLost"> & { requestKey(id: string): void };
  readonly clock: Clock;
}

/** Encrypts database logins before they enter the registry and decrypts them for authorized readers. */
export class LoginEncryption implements Logins {
  readonly #deps: Deps;
  /** Cache of each database node's decrypted logins. Node records are immutable, so each is decrypted once. */
  readonly #decrypted = new WeakMap<RegisteredNode, DecryptedNode>();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  readonly open = (node: RegisteredNode): DecryptedNode => {
    const cached = this.#decrypted.get(node);
    if (cached !== undefined) return cached;
    const logins: { [F in LoginField]?: string } = {};
    for (const field of LOGIN_FIELDS) {
      const stored = node[field];
      if (stored === undefined) continue;
      const result = decryptLogin(node, field, stored, this.#deps.files.keys);
      if ("damaged" in result) {
        throw unavailable(
          `the stored credentials of ${nameOf(node)} are damaged; register the database node again`,
        );
      }
      // No request replaces a node's extra logins as a whole, so their lost key must not block its other logins.
      if ("missing" in result && field === "extraLogins" && this.#deps.exchange.isLost(result.missing)) {
        const { extraLogins: _, ...rest } = node;
        return inClearText({ ...rest, ...logins });
      }
      if ("missing" in result) {
        this.#deps.exchange.requestKey(result.missing);
        throw unavailable(this.#whyMissing(result.missing));
      }
      logins[field] = result.login;
    }
    const open = inClearText({ ...node, ...logins });
    this.#decrypted.set(node, open);
    return open;
  };

  submit = async <C extends Command>(command: C, options: SubmitOptions): Promise<Submitted<C>> => {
    const { registry } = this.#deps;
    const key = hasLogins(command) ? await this.#waitForActiveKey(options.signal) : null;
    if (key === null) return registry.submit(command, options);
    try {
      return await registry.submit(encryptCommandLogins(command, key), options);
    } catch (error) {
      const earlier = isKind(error, "idempotency_key_reused")
        ? this.#findEarlierResult(command, options)
        : null;
      if (earlier === null) throw error;
      return earlier;
    }
  };

  encrypt: Logins["encrypt"] = async (login, node, signal, field = "user") => {
    const key = await this.#waitForActiveKey(signal);
    if (key === null) throw unavailable(NO_KEY);
    return encryptLogin(login, node, field, key);
  };

  readonly secrets: Secrets = {
    canEncrypt: () => this.#deps.files.keys.has(loginKeyOf(this.#deps.registry.state)?.id ?? ""),
    encrypt: async (secret, what) => {
      const key = await this.#waitForActiveKey(undefined);
      if (key === null) throw unavailable(NO_KEY);
      return key.encrypt(secret, secretLocation(what));
    },
    open: (encrypted, what) =>
      this.#keyOrRequest(keyIdOf(encrypted))?.decrypt(encrypted, secretLocation(what)) ?? null,
    isCurrent: (encrypted) => keyIdOf(encrypted) === loginKeyOf(this.#deps.registry.state)?.id,
    onKey: (listener) => this.#deps.files.onAdded(listener),
  };

  readonly cipher = valueCipher({
    active: () => {
      const { state } = this.#deps.registry;
      if (!storesEncryptedValues(state)) return null;
      const inUse = loginKeyOf(state);
      const key = inUse && this.#deps.files.keys.get(inUse.id);
      if (key) return key;
      throw unavailable(inUse === null ? NO_KEY : this.#whyMissing(inUse.id));
    },
    byId: (id) => this.#keyOrRequest(id),
  });

  readonly awaitKey = async (): Promise<void> => {
    // Only a request that has a value to encrypt fails without the key.
    await this.#waitForActiveKey(undefined).catch(() => undefined);
  };

  #keyOrRequest(id: string): LoginKey | undefined {
    const key = this.#deps.files.keys.get(id);
    if (key === undefined) this.#deps.exchange.requestKey(id);
    return key;
  }

  readonly datagramKey: DatagramKey = {
    current: () =>
      this.#deps.files.keys.get(loginKeyOf(this.#deps.registry.state)?.id ?? "")?.datagramKey ?? null,
    onChange: (listener) => {
      const watches = new DisposableStack();
      watches.use(this.#deps.files.onAdded(listener));
      watches.use(this.#deps.registry.watch(["loginKeys"], listener));
      return watches;
    },
  };

  status(): LoginsStatus {
    const { registry, files } = this.#deps;
    const inUse = loginKeyOf(registry.state);
    let missing = inUse === null || files.keys.has(inUse.id) ? null : inUse.id;
    const unreadable = new Map<string, string>();
    for (const node of loginHolders(registry.state)) {
      const missingId = keyIdsOf(node).find((id) => !files.keys.has(id));
      if (missingId === undefined) continue;
      missing = missingId;
      unreadable.set(node.uuid, nameOf(node));
    }
    const reason = missing === null ? null : this.#whyMissing(missing);
    return {
      encrypted: inUse !== null,
      reason,
      unreadable: [...unreadable.values()].toSorted(),
      ...this.#lost(),
    };
  }

  #lost(): Pick<LoginsStatus, "lost"> {
    const { registry, exchange } = this.#deps;
    const nodes = loginHolders(registry.state)
      .filter((node) => keyIdsOf(node).some((id) => exchange.isLost(id)))
      .map(({ uuid }) => uuid);
    const secrets = [...registry.state.secrets.values()]
      .map(({ name, ciphertext }) => ({ name, keyId: keyIdOf(ciphertext) }))
      .filter(({ keyId }) => exchange.isLost(keyId));
    return nodes.length + secrets.length === 0 ? {} : { lost: { nodes: [...new Set(nodes)], secrets } };
  }

  /**
   * Waits for the active login key. Null while a member's version does not support encrypted logins. Rejects with
   * `logins_unavailable` on timeout.
   */
  async #waitForActiveKey(signal: AbortSignal | undefined): Promise<LoginKey | null> {
    const { registry, files, clock } = this.#deps;
    const timedOut = Promise.withResolvers<true>();
    using _timer = startTimer(clock, KEY_WAIT_MS_MAX, () => timedOut.resolve(true));
    for (;;) {
      signal?.throwIfAborted();
      const { state } = registry;
      const inUse = loginKeyOf(state);
      const key = inUse === null ? undefined : files.keys.get(inUse.id);
      if (key !== undefined) return key;
      if (state.cluster === null) return null;
      const changed = Promise.withResolvers<false>();
      const notify = (): void => changed.resolve(false);
      using watches = new DisposableStack();
      watches.use(registry.onChange(notify));
      watches.use(registry.onReset(notify));
      watches.use(files.onAdded(notify));
      if (await Promise.race([changed.promise, timedOut.promise])) {
        throw unavailable(inUse === null ? NO_KEY : this.#whyMissing(inUse.id));
      }
    }
  }

  /** Finds the result of an idempotent request first submitted with cleartext logins or under another key. */
  #findEarlierResult<C extends Command>(command: C, { by, key, expect }: SubmitOptions): Submitted<C> | null {
    const { registry, files } = this.#deps;
    const cached = key === undefined ? undefined : registry.state.keys.get(scopedKey(by, key));
    if (cached === undefined) return null;
    const forms = [command, ...[...files.keys.values()].map((one) => encryptCommandLogins(command, one))];
    if (!forms.some((form) => digestOfRequest(form, expect) === cached.digest)) return null;
    return { index: cached.index, result: cached.result } as Submitted<C>;
  }

  #whyMissing(id: string): string {
    return this.#deps.exchange.isLost(id)
      ? `no member has the encryption key; put ${id}.key into the login-keys directory of any host, or set the credentials again`
      : "this agent does not have the encryption key yet and is requesting it from the other members";
  }
}

function nameOf({ hostname, name }: LoginHolder): string {
  return `${hostname}:${name}`;
}

function unavailable(reason: string): AppError {
  return new AppError("logins_unavailable", { reason });
}
