import { Type } from "typebox";

import { authRateLimitKeys } from "#agent/cluster/bootstrap/admission/auth-rate-limits.ts";
import type { CopyCompression } from "#agent/cluster/bootstrap/attempt/dependency-interfaces.ts";
import * as level6 from "./level-6/registry-copy-chunks.ts";
import { copyBinding } from "#agent/cluster/bootstrap/protocol/channel-binding.ts";
import {
  COPY_PROTOCOL_VERSION,
  CopyHello,
  CopyProof,
  CopyPull,
  type CopyChallenge,
  type CopyGrant,
  type CopyHead,
  type CopyQuery,
  type CopyReply,
} from "#agent/cluster/bootstrap/protocol/registry-copy-messages.ts";
import { packCopy, ZSTD } from "#agent/cluster/bootstrap/protocol/registry-copy-compression.ts";
import { receive } from "#agent/cluster/bootstrap/protocol/receive-message.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { LoginThrottle, Scram } from "#agent/ports/credentials.ts";
import type { Log } from "#agent/ports/log.ts";
import type { ClusterRuntime, LocalRegistryCopy } from "#agent/ports/registry.ts";
import type { ClusterIdentity, IdentityStore } from "#agent/ports/cluster-stores.ts";
import type { ByteStreams, NonMemberChannel } from "#agent/ports/mesh-transport.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { usersByUid } from "#shared/registry/queries/users.ts";
import type { ClusterInfo } from "#shared/registry/records/cluster.ts";
import type { User } from "#shared/registry/records/user.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** Timeout for each client message of a registry download; the proof requires computing a password hash. */
const CLIENT_TIMEOUT_MS = 10_000;
const USER_CACHE_TTL_MS = 60_000;

const AnyPull = Type.Union([CopyPull, level6.ChunkPull]);

interface Deps {
  readonly self: MemberId;
  readonly runtime: Pick<ClusterRuntime, "copy" | "registry">;
  readonly identity: Pick<IdentityStore, "cluster">;
  readonly streams: Pick<ByteStreams, "offer">;
  readonly scram: Scram;
  readonly loginThrottle: LoginThrottle;
  readonly clock: Clock;
  readonly log: Log;
  /** Whether this host is a member. A join or create in progress can still be rolled back. */
  readonly isMember: () => boolean;
  readonly isRecovering: () => boolean;
  readonly compression?: CopyCompression;
}

/**
 * Serves the local registry to a host that is recovering the cluster. The cluster id and leader status are public. The
 * registry contains password verifiers, so it is sent only to administrators, and only while there is no leader.
 *
 * Unauthenticated clients cause at most one disk read per minute, and failed proofs are rate-limited.
 */
export class RegistryCopyServer {
  readonly #deps: Deps;
  #users: { readonly users: RegistryState["users"]; readonly atMs: number } | null = null;
  #reading: Promise<LocalRegistryCopy> | null = null;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /** Serves a registry download. Resolves once it is granted, or the client disconnects; rejects with the refusal. */
  async handle(channel: NonMemberChannel, query: CopyQuery): Promise<void> {
    if (query.v !== COPY_PROTOCOL_VERSION) {
      throw new AppError("node_config_mismatch", {
        setting: "registry copy protocol version",
        expected: String(COPY_PROTOCOL_VERSION),
        actual: String(query.v),
      });
    }
    const identity = await this.#requireCluster();
    const reply = this.#reply(identity);
    await channel.send(reply);
    if (reply.leader || reply.recovering) return;
    try {
      await this.#grant(channel, await this.#authenticate(channel, identity));
    } catch (error) {
      // A disconnect only means that the client needs nothing more.
      if (!isKind(error, "peer_unreachable")) throw error;
    }
  }

  async #requireCluster(): Promise<ClusterIdentity> {
    const { isMember, identity } = this.#deps;
    const cluster = isMember() ? await identity.cluster() : null;
    if (cluster === null) throw new AppError("not_in_cluster", {});
    return cluster;
  }

  #reply({ clusterId, incarnation, lineage }: ClusterIdentity): CopyReply {
    const { runtime, isRecovering } = this.#deps;
    const { leader, ageMs } = runtime.registry.status();
    return {
      cluster_id: clusterId,
      incarnation,
      ...(lineage === undefined ? {} : { lineage }),
      leader: leader !== null,
      recovering: isRecovering(),
      age_ms: ageMs,
    };
  }

  /** Verifies the client's administrator password and sends it a description of the registry copy. */
  async #authenticate(
    channel: NonMemberChannel,
    { clusterId, incarnation }: ClusterIdentity,
  ): Promise<LocalRegistryCopy> {
    const { scram, self, loginThrottle } = this.#deps;
    const client = channel.remote;
    const hello = await receive(channel, CopyHello, { timeoutMs: CLIENT_TIMEOUT_MS });
    const users = await this.#knownUsers();
    const user = users.get(hello.username) ?? null;
    const server = scram.server(
      { username: hello.username, nonce: hello.client_nonce },
      user?.verifier ?? null,
      referenceVerifier(users),
    );
    const challenge: CopyChallenge = { ...server.challenge, cluster_id: clusterId, incarnation };
    await channel.send(challenge);

    const { proof } = await receive(channel, CopyProof, { timeoutMs: CLIENT_TIMEOUT_MS });
    const signature = await loginThrottle.attempt(
      authRateLimitKeys(channel, "password"),
      async () => server.check(proof, copyBinding(client, self, hello, challenge)),
      (found) => found === null,
    );
    if (signature === null) throw new AppError("access_denied", {});
    if (user?.role !== "admin") {
      throw new AppError("access_denied", {}, "only an administrator may download a copy of the registry");
    }
    // Read the registry from disk, not the cache: a short-lived leader may have written entries since.
    const copy = await this.#read();
    this.#requireNoLeader();
    const { term, index, at } = copy.state;
    const head: CopyHead = {
      server_signature: signature,
      cluster_name: requireClusterInfo(copy).name,
      term,
      index,
      at_ms: at,
    };
    await channel.send(head);
    return copy;
  }

  async #grant(channel: NonMemberChannel, { state }: LocalRegistryCopy): Promise<void> {
    const { compression = ZSTD, clock, log, streams } = this.#deps;
    const nextPull = () => receive(channel, AnyPull, { timeoutMs: CLIENT_TIMEOUT_MS });
    let pull = await nextPull();
    const copy = await packCopy(state, compression, clock);
    const { bytes, sha256, packed } = copy;
    log.warn(
      { asker: channel.remote, bytes: packed.length },
      "sending a copy of the registry for a recovery",
    );
    for (; !("stream" in pull); pull = await nextPull())
      await channel.send(level6.chunkAt(copy, pull.offset));
    const { ticket } = streams.offer(channel.remote, () => [packed]);
    await channel.send({ bytes, sha256, ticket } satisfies CopyGrant);
  }

  async #knownUsers(): Promise<RegistryState["users"]> {
    const now = this.#deps.clock.monotonicMs();
    if (this.#users === null || now - this.#users.atMs >= USER_CACHE_TTL_MS) {
      const { state } = await this.#read();
      this.#users = { users: state.users, atMs: now };
    }
    return this.#users.users;
  }

  /** Reads the registry from disk, once for concurrent callers. Rejects with `not_in_cluster` if there is none. */
  #read(): Promise<LocalRegistryCopy> {
    this.#reading ??= this.#readOnce().finally(() => {
      this.#reading = null;
    });
    return this.#reading;
  }

  async #readOnce(): Promise<LocalRegistryCopy> {
    const copy = await this.#deps.runtime.copy();
    if (copy === null) throw new AppError("not_in_cluster", {});
    requireClusterInfo(copy);
    return copy;
  }

  #requireNoLeader(): void {
    if (this.#deps.runtime.registry.status().leader === null) return;
    const text = "the cluster has a leader again and does not need recovery";
    throw new AppError("already_in_cluster", {}, text);
  }
}

/** Returns the cluster record. Throws `not_in_cluster` if this host joined but never received the registry. */
function requireClusterInfo({ state }: LocalRegistryCopy): ClusterInfo {
  if (state.cluster === null) throw new AppError("not_in_cluster", {});
  return state.cluster;
}

/** The `reference` of Scram.server: the verifier of the first user, which is the same on all agents. Throws not_in_cluster without users. */
function referenceVerifier(users: RegistryState["users"]): User["verifier"] {
  const [first] = usersByUid({ users });
  if (first === undefined) throw new AppError("not_in_cluster", {});
  return first.verifier;
}
