import type { Registry } from "#agent/ports/registry.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { OpenLogins } from "#shared/registry/queries/logins.ts";
import type { LoginField, RegisteredNode, SealedLogin } from "#shared/registry/records/node.ts";

/** Whether this agent can read the logins of nodes. */
export interface LoginsStatus {
  /** Whether logins are encrypted before they are stored. False while an agent of the cluster is older than that. */
  readonly encrypted: boolean;
  /** Why some cannot be read here; null while all can. */
  readonly reason: string | null;
  /** Names of the registered nodes whose logins cannot be read here. */
  readonly unreadable: readonly string[];
}

/** The logins of registered nodes. The registry holds them encrypted; callers and database engines need them in clear text. */
export interface Logins {
  /** Throws AppError logins_unavailable. A login that could not be read is never given as another one, nor left out. */
  readonly open: OpenLogins;
  /** Submits the command with its logins encrypted. Rejects as Registry.submit does, and with logins_unavailable: nothing was submitted. */
  readonly submit: Registry["submit"];
  /** The application's login, encrypted for a node that is about to be registered. Rejects with logins_unavailable. */
  readonly seal: (login: string, node: string, signal?: AbortSignal) => Promise<SealedLogin>;
  status(): LoginsStatus;
}

/** Other secrets of the cluster, encrypted with the same keys. `what` says which: one cannot be passed off as another. */
export interface Secrets {
  /** Whether this host has the key that is in use. */
  canSeal(): boolean;
  /** Rejects with logins_unavailable. */
  seal(secret: string, what: string): Promise<string>;
  /** Null while its key is not here; the other members are asked for that. */
  open(sealed: string, what: string): string | null;
  /** Whether it was sealed with the key that is in use. */
  isCurrent(sealed: string): boolean;
  /** Calls back when this host has got a key. */
  onKey(listener: () => void): Disposable;
}

/** Logins of one node, encrypted anew. */
export type SealedLogins = { readonly [F in LoginField]?: SealedLogin };

/** The keys for logins, as the leader takes care of them. */
export interface LoginKeys {
  /** Ids of the keys that are on this host's disk. */
  readonly held: Pick<ReadonlySet<string>, "has" | "size">;
  /** Whether every member that is not marked as failed was asked for the key and has none. */
  isLost(id: string): boolean;
  /** A key that was never in use, on the disks of this host and of those of `peers` that the answer names. Rejects when this host's disk does not take it. */
  spread(
    peers: Iterable<MemberId>,
  ): Promise<{ readonly id: string; readonly holders: ReadonlySet<MemberId> }>;
  /** The node's logins that are not encrypted with this key, or for another node, encrypted so. Those that cannot be read here are left out. */
  reseal(node: RegisteredNode, id: string): SealedLogins;
}
