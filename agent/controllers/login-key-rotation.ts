import type { ClusterView, Controller } from "#agent/ports/controllers.ts";
import type { Log } from "#agent/ports/log.ts";
import type { LoginKeys } from "#agent/ports/database-logins.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { backoffMs } from "#shared/lib/backoff.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";
import { ENCRYPT_BATCH_NODES_MAX } from "#shared/registry/limits.ts";
import { isKeyExposed, loginKeyOf } from "#shared/registry/queries/database-login-encryption.ts";
import { acmeKeysOf } from "#shared/registry/queries/site-certificates.ts";
import { secretContext } from "#shared/registry/records/secret.ts";
import type { LoginKey } from "#shared/registry/records/database-login-encryption-key.ts";
import type { RegisteredNode } from "#shared/registry/records/database-node.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { versionOf } from "#shared/registry/record-versions.ts";
import { ValueEncryption } from "./value-encryption.ts";

const COMMAND_CHARS_MAX = 128 * 1024;
const BACKOFF_INITIAL_MS = 500;
const BACKOFF_MS_MAX = 30_000;
/** Host removals within this interval share one key rotation, since each rotation rewrites all logins. */
const ROTATION_INTERVAL_MS = 60_000;

interface Deps {
  readonly registry: Pick<Registry, "submit" | "status">;
  readonly keys: LoginKeys;
  readonly log: Log;
}

type EncryptCommand = CommandOf<"logins.seal">;
type ReencryptCommand =
  | CommandOf<"secret.reencrypt">
  | CommandOf<"acme.reencrypt">
  | CommandOf<"values.encrypt">;

/**
 * Creates the cluster's login encryption key, and rotates it when a removed host may hold it or it is lost. Encrypts
 * logins, secrets and workloads' values that are stored in clear text or under another key.
 *
 * A key is activated once every live voter has it on disk and those voters form a quorum. Any member that can commit an
 * encrypted login or recover the cluster therefore has the key or can fetch it.
 */
export class LoginEncryption implements Controller {
  readonly #deps: Deps;
  #isBusy = false;
  #failures = 0;
  #notBeforeMs = 0;
  #rotateAtMs = 0;
  /** Fingerprint of the registry state in which no database login was left to encrypt. */
  #completedFingerprint = "";
  readonly #values = new ValueEncryption();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  run({ state, alive, nowMs }: ClusterView): void {
    if (state.cluster === null) return;
    if (this.#isBusy || nowMs < this.#notBeforeMs) return;
    const { keys } = this.#deps;
    const key = loginKeyOf(state);
    if (key === null || keys.isLost(key.id)) {
      this.#begin(nowMs, () => this.#activateNewKey(key, new Set(alive), state.index));
      return;
    }
    if (!keys.held.has(key.id)) return;
    const command = this.#nextEncryptCommand(state, key) ?? this.#values.next(state, keys, key.id);
    if (command !== null) this.#begin(nowMs, () => this.#submit(command));
    else if (nowMs >= this.#rotateAtMs && isKeyExposed(state, key)) {
      this.#begin(nowMs, async () => {
        await this.#activateNewKey(key, new Set(alive), state.index);
        this.#rotateAtMs = nowMs + ROTATION_INTERVAL_MS;
      });
    }
  }

  reset(): void {
    this.#completedFingerprint = "";
    this.#failures = 0;
    this.#notBeforeMs = 0;
    this.#rotateAtMs = 0;
  }

  #begin(nowMs: number, work: () => Promise<void>): void {
    this.#isBusy = true;
    void this.#try(nowMs, work).finally(() => {
      this.#isBusy = false;
    });
  }

  async #try(nowMs: number, work: () => Promise<void>): Promise<void> {
    try {
      await work();
      this.#failures = 0;
    } catch (error) {
      const pauseMs = backoffMs(this.#failures, BACKOFF_INITIAL_MS, BACKOFF_MS_MAX);
      this.#failures += 1;
      this.#notBeforeMs = nowMs + pauseMs;
      this.#deps.log.warn({ err: error, pauseMs }, "failed to encrypt database credentials");
    }
  }

  /** Activates a new login encryption key. `asOf` is a log index at which the hosts in `alive` were members. */
  async #activateNewKey(former: LoginKey | null, alive: ReadonlySet<string>, asOf: number): Promise<void> {
    const { registry, keys, log } = this.#deps;
    const { id, holders } = await keys.distribute(alive);
    const { voters, outgoing } = registry.status().config;
    for (const deciding of [voters, outgoing]) {
      const missing = deciding.filter((peer) => !holders.has(peer));
      const isMinority = missing.length > 0 && 2 * missing.length >= deciding.length;
      if (isMinority || missing.some((peer) => alive.has(peer))) {
        throw new Error(
          `voters do not have the encryption key for database credentials yet: ${missing.join(", ")}`,
        );
      }
    }
    if (former === null) log.info({ keyId: id }, "enabling encryption of database credentials");
    else if (keys.isLost(former.id)) {
      log.error({ keyId: id, lost: former.id }, "no member holds the login key; switching to a new key");
    } else log.info({ keyId: id, former: former.id }, "rotating the login key after a host was removed");
    await this.#submit({ type: "login_key.use", id, instead_of: former?.id ?? null, as_of: asOf });
  }

  async #submit(command: EncryptCommand | CommandOf<"login_key.use"> | ReencryptCommand): Promise<void> {
    await this.#deps.registry.submit(command, { by: "agent" });
  }

  /** Returns what to encrypt next: logins of staged nodes and frozen configurations, secrets, ACME keys. Null if all use `key`. */
  #nextEncryptCommand(
    state: Readonly<RegistryState>,
    key: LoginKey,
  ): EncryptCommand | ReencryptCommand | null {
    const { nodes, configVersions, secrets, acmeAccounts, siteCertificates } = state.topicVersions;
    const versions = [nodes, configVersions, secrets, acmeAccounts, siteCertificates];
    const fingerprint = [key.id, ...versions, this.#deps.keys.held.size].join(" ");
    if (fingerprint === this.#completedFingerprint) return null;
    const staged = this.#encryptBatch(state.nodes.values(), key, (uuid) => versionOf(state, "nodes", uuid));
    if (staged.length > 0) return { type: "logins.seal", nodes: staged };
    for (const { version, nodes: frozen } of state.configVersions.values()) {
      const found = this.#encryptBatch(frozen, key, null);
      if (found.length > 0) return { type: "logins.seal", version, nodes: found };
    }
    for (const [name, secret] of state.secrets) {
      const ciphertext = this.#deps.keys.reencryptSecret({ ...secret, context: secretContext(name) }, key.id);
      if (ciphertext !== null)
        return { type: "secret.reencrypt", name, ciphertext, as_of: versionOf(state, "secrets", name) };
    }
    for (const stored of acmeKeysOf(state)) {
      const to = this.#deps.keys.reencryptSecret(stored, key.id);
      if (to !== null) return { type: "acme.reencrypt", name: stored.name, from: stored.ciphertext, to };
    }
    this.#completedFingerprint = fingerprint;
    return null;
  }

  /** Encrypts the logins of as many nodes as fit in one command. */
  #encryptBatch(
    nodes: Iterable<RegisteredNode>,
    { id }: LoginKey,
    asOf: ((uuid: string) => number) | null,
  ): EncryptCommand["nodes"] {
    const found: EncryptCommand["nodes"] = [];
    let chars = 0;
    for (const node of nodes) {
      if (found.length >= ENCRYPT_BATCH_NODES_MAX || chars > COMMAND_CHARS_MAX) break;
      const { user, replUser, extraLogins } = this.#deps.keys.reencrypt(node, id);
      const changed = [user, replUser, extraLogins].filter((login) => login !== undefined);
      if (changed.length === 0) continue;
      for (const login of changed) chars += login.sealed.length;
      found.push({
        uuid: node.uuid,
        ...(asOf === null ? {} : { as_of: asOf(node.uuid) }),
        ...(user === undefined ? {} : { user }),
        ...(replUser === undefined ? {} : { repl_user: replUser }),
        ...(extraLogins === undefined ? {} : { extra_logins: extraLogins }),
      });
    }
    return found;
  }
}
