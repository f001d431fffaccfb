import { resolveEndpoints } from "#agent/cluster/bootstrap/discovery/dns-lookup.ts";
import { describeBackup, readRecoveryFile } from "./read-backup-file.ts";
import { fetchCopy } from "./download-registry-copy.ts";
import {
  queryAgents,
  ELECTION_MS,
  unavailableCopyAt,
  type AgentResponse,
  type QueryTarget,
} from "./query-agents.ts";
import { withResponseTimeout } from "#agent/cluster/bootstrap/attempt/timeouts.ts";
import type { BootstrapDeps } from "#agent/cluster/bootstrap/attempt/dependency-interfaces.ts";
import type { Credentials } from "#agent/ports/credentials.ts";
import type { ReadStoredBackup } from "#agent/ports/registry-backup.ts";
import type { LocalRegistryCopy } from "#agent/ports/registry.ts";
import { StoreDamaged, type ClusterIdentity } from "#agent/ports/cluster-stores.ts";
import type { PeerAddresses } from "#agent/ports/mesh-transport.ts";
import type { BootstrapRequest } from "#shared/cluster/bootstrap/request-types.ts";
import {
  chooseCopy,
  type CopyChoice,
  type CopyInfo,
  type Survey,
  type UnavailableCopy,
  type AgentClusterStatus,
} from "#shared/cluster/bootstrap/recovery-planning.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { epochMs } from "#shared/lib/time.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { isVacant } from "#shared/registry/queries/rehearsal.ts";

const DOWNLOAD_TIMEOUT_MS = 60_000;

export interface RecoverySource {
  readonly choice: CopyChoice;
  readonly state: RegistryState;
  /** The local registry copy; null if this host is not a member or the copy is unreadable. */
  readonly own: LocalRegistryCopy | null;
  /** Addresses of the agents that responded, with or without a registry copy. */
  readonly responders: ReadonlyMap<MemberId, string>;
  readonly unseen: readonly UnavailableCopy[];
  /** Installs the login keys that came with the backup, if any did. */
  readonly restoreLoginKeys?: (() => Promise<void>) | null | undefined;
}

/**
 * Finds the remaining registry copies and chooses one to recover from. Reads the local copy and the named backup, and
 * queries the given addresses and all members that the copies list. Changes nothing. Rejects like `chooseCopy` and
 * `Backups.read`.
 */
export function findRecoverySource(
  deps: BootstrapDeps,
  request: BootstrapRequest,
  signal: AbortSignal,
): Promise<RecoverySource> {
  return new CopyFinder(deps, request, signal).run();
}

class CopyFinder {
  readonly #deps: BootstrapDeps;
  readonly #request: BootstrapRequest;
  readonly #signal: AbortSignal;
  readonly #credentials: Credentials | null;
  /** The contents of each registry copy, or the agent to download it from. */
  readonly #copies = new Map<CopyInfo, RegistryState | PeerAddresses>();
  readonly #witnesses: AgentClusterStatus[] = [];
  readonly #responses = new Map<MemberId, AgentResponse>();
  readonly #unseen: UnavailableCopy[] = [];
  readonly #queried: Set<MemberId>;
  #own: Survey["own"] = null;
  #stored: Awaited<ReturnType<ReadStoredBackup>> | undefined;
  #waitedForElection = false;
  /** The cluster to recover, once it is known. */
  #clusterId: string | null = null;

  constructor(deps: BootstrapDeps, request: BootstrapRequest, signal: AbortSignal) {
    this.#deps = deps;
    this.#request = request;
    this.#signal = signal;
    const { username, password } = request.credentials;
    this.#credentials = username === "" ? null : { username, password };
    this.#queried = new Set([deps.host.peer]);
  }

  async run(): Promise<RecoverySource> {
    const own = await this.#readOwn();
    await this.#readFile();
    const states = [...this.#copies.values()].filter((held) => "members" in held);
    await this.#query([...(await this.#namedAgents()), ...states.flatMap((one) => this.#membersOf(one))]);
    for (;;) {
      this.#signal.throwIfAborted();
      const choice = this.#choose();
      const state = await this.#stateOf(choice.chosen);
      if (state === null) continue; // The download failed; choose another registry copy.
      const more = this.#membersOf(state).filter(({ peer }) => !this.#queried.has(peer));
      if (more.length === 0 && this.#mayElect(state)) {
        await this.#waitForElection();
      } else if (more.length === 0) {
        const responders = new Map([...this.#responses].map(([peer, { where }]) => [peer, where]));
        return {
          choice,
          state,
          own,
          responders,
          unseen: this.#unseen,
          restoreLoginKeys: this.#stored?.restoreLoginKeys,
        };
      } else {
        await this.#query(more);
      }
    }
  }

  /** A rehearsal queries no member: they are the original hosts, which may well be running. */
  #membersOf(state: Readonly<RegistryState>): ReturnType<typeof memberTargets> {
    return this.#request.isRehearsal === true ? [] : memberTargets(state).filter((one) => !isVacant(one));
  }

  #choose(): CopyChoice {
    const { nodes, clusterName } = this.#request;
    const seen = { own: this.#own, witnesses: this.#witnesses, unseen: this.#unseen };
    const named = clusterName === undefined ? {} : { clusterName };
    const stored = this.#stored && {
      lastIncarnation: this.#stored.lastIncarnation,
      warnings: this.#stored.warnings,
      hasLoginKeys: this.#stored.restoreLoginKeys !== null,
    };
    return chooseCopy(
      { ...seen, ...(stored && { stored }), copies: [...this.#copies.keys()] },
      { nodes, ...named },
    );
  }

  /** Reads the local registry copy. Null if it is missing or unusable; the latter is reported in `unseen`. */
  async #readOwn(): Promise<LocalRegistryCopy | null> {
    const { identity, host, log } = this.#deps;
    const cluster = await identity.cluster();
    if (cluster === null) return null;
    const { clusterId, incarnation } = cluster;
    this.#clusterId = clusterId;
    this.#own = { clusterId, incarnation, leader: await this.#hasLeader() };
    try {
      const copy = await this.#deps.runtime.copy();
      if (copy?.state.cluster) {
        this.#copies.set(this.#ownInfo(cluster, copy.state.cluster.name, copy.state), copy.state);
        return copy;
      }
      const cause = "this host had not received the registry yet";
      this.#unseen.push({ address: host.name, cause, denied: false });
    } catch (error) {
      if (!(error instanceof StoreDamaged)) throw error;
      log.warn({ err: error }, "local registry copy is unusable for recovery");
      this.#unseen.push(unavailableCopyAt(host.name, error));
    }
    return null;
  }

  #ownInfo(
    { clusterId, incarnation, lineage }: ClusterIdentity,
    clusterName: string,
    { term, index, at }: RegistryState,
  ): CopyInfo {
    const { host, runtime } = this.#deps;
    const history = lineage === undefined ? {} : { lineage };
    const { ageMs } = runtime.registry.status();
    const from = { source: "store", where: host.name, peer: host.peer } as const;
    return { ...from, clusterId, clusterName, incarnation, ...history, term, index, at, ageMs };
  }

  /** Whether this host has a leader, or gets one within the time of an election. */
  async #hasLeader(): Promise<boolean> {
    const { runtime, clock } = this.#deps;
    const { leader, ageMs } = runtime.registry.status();
    if (leader === null && ageMs !== null && ageMs < ELECTION_MS) {
      await clock.sleep(ELECTION_MS - ageMs, this.#signal);
    }
    return runtime.registry.status().leader !== null;
  }

  async #readFile(): Promise<void> {
    const { backups, readStoredBackup } = this.#deps;
    const { recoveryFilename, recoveryStore, clusterName } = this.#request;
    this.#stored = recoveryStore && (await readStoredBackup?.(recoveryStore, clusterName, this.#signal));
    const file =
      recoveryFilename === undefined
        ? this.#stored && describeBackup(this.#stored)
        : await readRecoveryFile(backups, recoveryFilename, this.#request);
    if (file === undefined) return;
    this.#clusterId ??= file.info.clusterId;
    this.#copies.set(file.info, file.state);
  }

  async #namedAgents(): Promise<QueryTarget[]> {
    const { resolvePeer, lookUp } = this.#deps;
    const { nodes, apiPort } = this.#request;
    const endpoints =
      lookUp === undefined
        ? nodes.map((address) => ({ where: address, address }))
        : (await Promise.all(nodes.map((node) => resolveEndpoints(node, lookUp, this.#signal)))).flat();
    return endpoints.map(({ where, address, ...how }) => ({
      where,
      peer: null,
      find: (signal) => resolvePeer(address, apiPort, signal, how),
    }));
  }

  async #query(targets: readonly QueryTarget[]): Promise<void> {
    const deps = { ...this.#deps, self: this.#deps.host.peer };
    const options = { credentials: this.#credentials, clusterId: this.#clusterId, queried: this.#queried };
    const { responses, unseen } = await queryAgents(deps, targets, options, this.#signal);
    // Mark unresponsive agents as queried too, so that each is tried only once.
    for (const { peer } of targets) if (peer !== null) this.#queried.add(peer);
    for (const response of responses) this.#add(response);
    this.#unseen.push(...unseen);
  }

  /**
   * Returns whether a majority of members responds and may have just started, e.g. after a power outage. Such a cluster
   * is about to elect a leader and is not lost.
   */
  #mayElect({ members }: Readonly<RegistryState>): boolean {
    if (this.#waitedForElection || this.#responses.size === 0) return false;
    const present = [...this.#responses.values()].filter(({ holder }) => members.has(holder.peer));
    const ages = present.map(({ reply }) => reply.age_ms);
    if (this.#own !== null) ages.push(this.#deps.runtime.registry.status().ageMs);
    return ages.includes(null) && 2 * ages.length > members.size;
  }

  /** Waits long enough for an election, then queries all responding agents again for a leader. */
  async #waitForElection(): Promise<void> {
    const { clock, host, runtime } = this.#deps;
    this.#waitedForElection = true;
    await clock.sleep(ELECTION_MS, this.#signal);
    if (this.#own !== null) this.#own = { ...this.#own, leader: runtime.registry.status().leader !== null };
    const targets = [...this.#responses.values()].map(({ where, holder }) => ({
      where,
      peer: holder.peer,
      find: () => Promise.resolve(holder),
    }));
    const options = { credentials: null, clusterId: this.#clusterId, queried: new Set([host.peer]) };
    const deps = { ...this.#deps, self: host.peer };
    const { responses } = await queryAgents(deps, targets, options, this.#signal);
    for (const response of responses) this.#addWitness(response);
  }

  #add(response: AgentResponse): void {
    const { where, holder, reply, head } = response;
    this.#addWitness(response);
    this.#responses.set(holder.peer, response);
    const { cluster_id: clusterId, incarnation, lineage, age_ms: ageMs } = reply;
    if (head === null) return;
    const { cluster_name: clusterName, term, index, at_ms } = head;
    const history = lineage === undefined ? {} : { lineage };
    const from = { source: "agent", where, peer: holder.peer } as const;
    const at = epochMs(at_ms);
    const info = { ...from, clusterId, clusterName, incarnation, ...history, term, index, at, ageMs };
    this.#copies.set(info, holder);
  }

  #addWitness({ where, reply }: AgentResponse): void {
    const { cluster_id: clusterId, incarnation, leader, recovering } = reply;
    this.#witnesses.push({ where, clusterId, incarnation, leader, recovering });
  }

  /**
   * Returns the contents of a registry copy, downloading it if needed. Null if that fails; the copy is then dropped and
   * reported in `unseen`.
   */
  async #stateOf(info: CopyInfo): Promise<RegistryState | null> {
    const held = this.#copies.get(info);
    if (held === undefined || "members" in held) return held ?? null;
    const { host, scram, transport, compression, clock, log } = this.#deps;
    const deps = { self: host.peer, scram, transport, clock, compression };
    const expected = { info, credentials: this.#credentials ?? { username: "", password: "" } };
    try {
      const state = await withResponseTimeout(clock, DOWNLOAD_TIMEOUT_MS, this.#signal, (downloadSignal) =>
        fetchCopy(deps, held, expected, downloadSignal),
      );
      this.#copies.set(info, state);
      return state;
    } catch (error) {
      this.#signal.throwIfAborted();
      log.warn({ where: info.where, err: error }, "failed to download a registry copy");
      this.#copies.delete(info);
      this.#unseen.push(unavailableCopyAt(info.where, error));
      return null;
    }
  }
}

function memberTargets(state: Readonly<RegistryState>): (QueryTarget & { readonly peer: MemberId })[] {
  return membersByUid(state).map(({ peer, name, addr, mesh_addrs }) => ({
    where: `${name} (${addr})`,
    peer,
    find: () => Promise.resolve({ peer, meshAddrs: mesh_addrs }),
  }));
}
