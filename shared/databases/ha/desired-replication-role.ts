import type { MemberId } from "#shared/lib/ids.ts";
import { ROLE_CHANGE_REASON_CHARS_MAX } from "#shared/registry/limits.ts";
import { appliedConfiguration, indexOfVersion } from "#shared/registry/queries/database-config.ts";
import { inClearText, type DecryptLogins } from "#shared/registry/queries/database-login-encryption.ts";
import type { DecryptedNode } from "#shared/registry/records/database-node.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { Peer, DesiredEngineState } from "#shared/databases/desired-state.ts";
import { confirmsAtPort, majorityOf, readyMajorityOf } from "./write-quorum.ts";
import { extraLoginsOf, furtherLoginsOf, loginOf } from "#shared/databases/logins.ts";
import { replicaTrustOf } from "#shared/databases/tls.ts";
import { substituteLoginOf } from "#shared/databases/sharding/vshard-login.ts";
import { shardsOf } from "#shared/registry/queries/sharding.ts";

type State = Readonly<RegistryState>;

/** What the applied configuration requires of a database node. */
export interface Assignment {
  readonly version: number;
  readonly replicaset: string;
  /** The current or most recent primary, which may not accept writes yet. Null if none was ever chosen. */
  readonly master: string | null;
  /** The other serving replicas. */
  readonly others: readonly string[];
  readonly isOff: boolean;
  /** `Readiness.quorum`, which the desired state enforces. */
  readonly quorum?: number;
  /** Set while the replica set follows an external Redis. */
  readonly hasSource?: true;
  /**
   * Returns the node's desired state under the given primary, or null if that primary no longer replicates.
   *
   * @param older Configuration version to take options and logins from, if it is still retained.
   */
  readonly desiredState: (primary: string, older?: number | null) => DesiredEngineState | null;
}

/**
 * Returns a node's replication assignment, or null (leave it alone) if it is in no applied replica set. An `off` node
 * is its own primary, without peers. Errors of `decryptLogins` propagate from `desiredState`.
 */
export function assignmentOf(
  state: State,
  uuid: string,
  decryptLogins: DecryptLogins = inClearText,
): Assignment | null {
  const applied = appliedConfiguration(state);
  if (applied === null) return null;
  const { nodes, setOfNode } = indexOfVersion(applied);
  const [self, set] = [nodes.get(uuid), setOfNode.get(uuid)];
  if (set === undefined || self === undefined) return null;

  const known = state.masters.get(set.uuid);
  const isOff = set.nodes.some((node) => node.uuid === uuid && node.off);
  const peers = set.nodes
    .filter((node) => (isOff ? node.uuid === uuid : !node.off))
    .flatMap((node): Peer[] => {
      const address = nodes.get(node.uuid)?.uri;
      return address === undefined ? [] : [{ uuid: node.uuid, address }];
    });
  return {
    version: applied.version,
    replicaset: set.uuid,
    master: isOff ? uuid : (known?.node ?? known?.former ?? null),
    others: peers.map((peer) => peer.uuid).filter((other) => other !== uuid),
    isOff,
    ...(known?.readiness?.quorum !== undefined && { quorum: known.readiness.quorum }),
    ...(set.source !== undefined && { hasSource: true }),
    desiredState: (uuidOfPrimary, older = null) => {
      const master = peers.find((peer) => peer.uuid === uuidOfPrimary);
      if (master === undefined) return null;
      // Without a write quorum, a new primary is behind only in a switchover, where its predecessor has every write.
      // Another replica may be a recently deposed primary, whose unreplicated writes must not return.
      const hasQuorum = set.promise === "safe";
      const quorum = readyMajorityOf(set, known);
      const inSync = known?.synced?.filter((node) => hasQuorum || node === known.former);
      const before = older === null ? undefined : state.configVersions.get(older);
      const own = decryptLogins(before?.nodes.find((node) => node.uuid === uuid) ?? self);
      const tls = replicaTrustOf(state, set);
      const vshardUser = substituteLoginOf(loginOf(own.user));
      return {
        ...optionsOf(own),
        ...(vshardUser !== null && shardsOf(state).includes(set) && { vshardUser }),
        ...furtherLoginsOf(set, own),
        replicaSet: {
          uuid: set.uuid,
          master,
          peers: peers.filter((peer) => peer.uuid !== uuid),
          exists: isOff || known?.begun === true,
          ...(known?.node === uuidOfPrimary && known.position !== null ? { from: known.position } : {}),
          ...(known?.node === uuidOfPrimary && {
            epoch: { term: known.term, ...(known.began && { at: known.began.at }) },
          }),
          ...(known?.timeline !== undefined && { timeline: known.timeline }),
          ...(known?.node === uuid && inSync !== undefined && { inSync }),
          ...(hasQuorum && { promise: "safe" }),
          ...(hasQuorum && quorum < majorityOf(peers.length) && { quorum }),
          ...(confirmsAtPort(applied, set) && { writesViaPort: true }),
          ...(set.readPort !== undefined && { hasReadPort: true }),
          ...(tls !== null && { tls }),
          ...(set.tls === "required" && { requiresTls: true }),
          ...(set.source !== undefined && {
            source: { address: set.source, login: extraLoginsOf(own).source ?? null },
          }),
          ...(isOff ? { isOff } : {}),
        },
      };
    },
  };
}

/**
 * Returns the desired state of a router that is in no replica set; null for other nodes.
 *
 * @param formerSet The replica set that the node has left, if any. Its data then stays read-only.
 */
export function dedicatedRouterOf(
  state: State,
  { uuid, formerSet }: { readonly uuid: string; readonly formerSet: string | undefined },
  decryptLogins: DecryptLogins,
): { readonly version: number; readonly desired: DesiredEngineState } | null {
  const applied = appliedConfiguration(state);
  if (applied?.routers.some((router) => router.uuid === uuid) !== true) return null;
  const { nodes, setOfNode } = indexOfVersion(applied);
  const node = nodes.get(uuid);
  if (node === undefined || setOfNode.has(uuid)) return null;
  const alone = { master: { uuid, address: node.uri }, peers: [], exists: true, isOff: true };
  const replicaSet = formerSet === undefined ? null : { uuid: formerSet, ...alone };
  return { version: applied.version, desired: { ...optionsOf(decryptLogins(node)), replicaSet } };
}

function optionsOf({ user, replUser, cfg }: DecryptedNode): Omit<DesiredEngineState, "replicaSet"> {
  return { user: loginOf(user), replUser: loginOf(replUser), cfg };
}

/** Whether a node holds, or must release, the primary role of its replica set. */
export type PrimaryRole =
  /** The node may accept writes while its agent holds the lease, once its data reaches `position`. */
  | {
      readonly type: "holds";
      readonly replicaset: string;
      readonly term: number;
      readonly position: string | null;
      readonly timeline?: number;
      /** Whether another node could take over as primary. */
      readonly hasOthers: boolean;
      /** Whether any node can have data of this replica set yet. */
      readonly hasBegun: boolean;
      /**
       * Configuration version to record when another node takes over, so that a version naming this node causes no
       * failback. See `Primary`.
       */
      readonly version: number;
      /** Current duration of the primary's lease, if it is longer than the default. */
      readonly leaseMs: number | null;
    }
  /** The node must stop accepting writes and confirm that it has. */
  | { readonly type: "releases"; readonly replicaset: string; readonly term: number }
  | { readonly type: "none" };

export type Held = Extract<PrimaryRole, { type: "holds" }>;
export type SetTerm = Pick<Held, "replicaset" | "term">;

/**
 * Returns the node's primary role. A pending release takes precedence.
 *
 * @param host The calling host. The node has no role on any other host that declares it.
 */
export function primaryRoleOf(state: State, uuid: string, host: MemberId): PrimaryRole {
  const primaries = [...state.masters.values()].filter((primary) => primary.host === host);
  const left = primaries.find(({ node, former, released }) => node === null && former === uuid && !released);
  if (left !== undefined) return { type: "releases", replicaset: left.replicaset, term: left.term };
  const held = primaries.find(({ node }) => node === uuid);
  if (held === undefined) return { type: "none" };
  const { replicaset, term, position, timeline, version, begun: hasBegun = false, leaseMs = null } = held;
  const applied = appliedConfiguration(state);
  const set = applied?.replicaSets.find((one) => one.uuid === replicaset);
  const followed = applied !== null && set?.master === uuid ? applied.version : version;
  const hasOthers = set?.nodes.some((node) => node.uuid !== uuid && !node.off) ?? false;
  const details = { hasOthers, hasBegun, version: followed, leaseMs };
  return {
    type: "holds",
    replicaset,
    term,
    position,
    ...details,
    ...(timeline !== undefined && { timeline }),
  };
}

/** Without `next`, the leader elects the successor. */
export function switchoverCommand(held: Held, next: string | null, reason: string) {
  const { replicaset, term, version } = held;
  return { type: "master.release", replicaset, term, next, version, ...reasonField(reason) } as const;
}

/** The field that puts a change of the primary into its replica set's history. */
export function reasonField(reason: string): { readonly reason?: string } {
  return { reason: reason.slice(0, ROLE_CHANGE_REASON_CHARS_MAX).toWellFormed() };
}
