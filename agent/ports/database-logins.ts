import type { Registry } from "./registry.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { DecryptLogins } from "#shared/registry/queries/database-login-encryption.ts";
import type { LoginField, RegisteredNode, EncryptedLogin } from "#shared/registry/records/database-node.ts";
import type { EncryptedValue } from "#shared/registry/queries/site-certificates.ts";
import type { ValueCipher } from "#shared/model/workload-values.ts";

export interface LoginsStatus {
  /** Whether database logins are stored encrypted. */
  readonly encrypted: boolean;
  /** Why some database logins cannot be decrypted on this host, or null if all can. */
  readonly reason: string | null;
  /** Names of the registered nodes whose logins cannot be read here. */
  readonly unreadable: readonly string[];
  /** What is encrypted with a key that no member has: nodes by uuid, and secrets. Absent if there is nothing. */
  readonly lost?: {
    readonly nodes: readonly string[];
    readonly secrets: readonly { readonly name: string; readonly keyId: string }[];
  };
}

/** The logins of registered nodes. The registry holds them encrypted; callers and database engines need them in clear text. */
export interface Logins {
  /** Decrypts a node's logins. Throws `logins_unavailable` rather than omit or substitute one. */
  readonly open: DecryptLogins;
  /**
   * Submits the command with its logins encrypted. Rejects like `Registry.submit`, or with `logins_unavailable` before
   * submitting.
   */
  readonly submit: Registry["submit"];
  /** Encrypts a login for a node's field, by default the application's. Rejects with `logins_unavailable`. */
  readonly encrypt: (
    login: string,
    node: string,
    signal?: AbortSignal,
    field?: LoginField,
  ) => Promise<EncryptedLogin>;
  /** Encrypts and decrypts workloads' variables, files and parameters. */
  readonly cipher: ValueCipher;
  /** Waits a while for the active key, which a new cluster or a new member may still lack. Never rejects. */
  readonly awaitKey: () => Promise<void>;
  status(): LoginsStatus;
}

/** Encrypts other cluster secrets with the login keys. `what` binds a ciphertext to its purpose. */
export interface Secrets {
  /** Whether this host has the active key for encrypting cluster secrets. */
  canEncrypt(): boolean;
  /** Encrypts a cluster secret. Rejects with `logins_unavailable`. */
  encrypt(secret: string, what: string): Promise<string>;
  /** Decrypts a secret. If the key is missing, returns null and requests it from the other members. */
  open(ciphertext: string, what: string): string | null;
  /** Returns whether the ciphertext uses the active key. */
  isCurrent(ciphertext: string): boolean;
  /** Fires when this host receives a login encryption key. */
  onKey(listener: () => void): Disposable;
}

/** The key with which lease watchdogs and proxies authenticate their datagrams. It changes with the active login key. */
export interface DatagramKey {
  /** In base64; null while this host lacks the login key. */
  current(): string | null;
  onChange(listener: () => void): Disposable;
}

export type ReencryptedLogins = { readonly [F in LoginField]?: EncryptedLogin };

/** Management of the login encryption keys, used by the leader. */
export interface LoginKeys {
  /** Ids of the login encryption keys that are on this host's disk. */
  readonly held: Pick<ReadonlySet<string>, "has" | "size">;
  /** Returns whether all non-failed members were queried for a login encryption key and none has it. */
  isLost(id: string): boolean;
  /** Stores an unused encryption key here and on `peers`; returns its holders. Rejects if the local write fails. */
  distribute(
    peers: Iterable<MemberId>,
  ): Promise<{ readonly id: string; readonly holders: ReadonlySet<MemberId> }>;
  /**
   * Re-encrypts those of the node's logins that do not use key `id` or are bound to another node. Omits logins that
   * this host cannot decrypt.
   */
  reencrypt(node: RegisteredNode, id: string): ReencryptedLogins;
  /** Returns a secret's ciphertext under key `id`, or null if it uses that key or this host cannot decrypt it. */
  reencryptSecret(secret: EncryptedValue, id: string): string | null;
  /** Returns the cipher that encrypts workloads' values with key `id`, which this host must hold. */
  cipherFor(id: string): ValueCipher;
}

/** This host's login keys as text, for encrypted backups. */
export interface LoginKeyBackup {
  /** Returns the keys by id. */
  export(): ReadonlyMap<string, string>;
  /** Resolves once the keys are on disk. */
  import(keys: readonly string[]): Promise<void>;
}
