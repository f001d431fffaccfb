import type { MemberId } from "#shared/lib/ids.ts";
import { appliedConfiguration } from "#shared/registry/queries/configuration.ts";
import { inClearText, type OpenLogins } from "#shared/registry/queries/logins.ts";
import type { OpenNode } from "#shared/registry/records/node.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { confirmsAtPort, PORT_USERS_LEVEL } from "./port-users.ts";
import type { Login, Peer, WantedEngine } from "./wanted-engine.ts";

type State = Readonly<RegistryState>;

/** What the applied configuration wants of a database. */
export interface Assignment {
  readonly version: number;
  /** Of the replica set. */
  readonly replicaset: string;
  /** The one that is to take writes now, or did so last. It may not do so yet. Null: none was chosen so far. */
  readonly master: string | null;
  /**
   * What the database is to be while it follows that node of its set. Null: that node replicates no more.
   *
   * @param older takes options and logins from that version, if it is still known
   */
  readonly following: (master: string, older?: number | null) => WantedEngine | null;
}

/**
 * Null: the node is in no set of the applied configuration, and is left alone. One that is off follows itself, alone.
 *
 * @param open called by `following`, which throws what it throws
 */
export function assignmentOf(state: State, uuid: string, open: OpenLogins = inClearText): Assignment | null {
  const applied = appliedConfiguration(state);
  const set = applied?.replicaSets.find(({ nodes }) => nodes.some((node) => node.uuid === uuid));
  const self = applied?.nodes.find((node) => node.uuid === uuid);
  if (applied === null || set === undefined || self === undefined) return null;

  const known = state.masters.get(set.uuid);
  const isOff = set.nodes.some((node) => node.uuid === uuid && node.off);
  const peers = set.nodes
    .filter((node) => (isOff ? node.uuid === uuid : !node.off))
    .flatMap((node): Peer[] => {
      const address = applied.nodes.find((other) => other.uuid === node.uuid)?.uri;
      return address === undefined ? [] : [{ uuid: node.uuid, address }];
    });
  return {
    version: applied.version,
    replicaset: set.uuid,
    master: isOff ? uuid : (known?.node ?? known?.former ?? null),
    following: (uuidOfMaster, older = null) => {
      const master = peers.find((peer) => peer.uuid === uuidOfMaster);
      if (master === undefined) return null;
      const before = older === null ? undefined : state.configVersions.get(older);
      return {
        ...optionsOf(open(before?.nodes.find((node) => node.uuid === uuid) ?? self)),
        replicaSet: {
          uuid: set.uuid,
          master,
          peers: peers.filter((peer) => peer.uuid !== uuid),
          exists: isOff || known?.begun === true,
          ...(known?.node === uuidOfMaster && known.position !== null ? { from: known.position } : {}),
          ...(set.promise === undefined ? {} : { promise: set.promise }),
          ...(state.level >= PORT_USERS_LEVEL && confirmsAtPort(applied, set) && { writesViaPort: true }),
          ...(state.level >= PORT_USERS_LEVEL && set.readPort !== undefined && { hasReadPort: true }),
          ...(isOff ? { isOff } : {}),
        },
      };
    },
  };
}

function optionsOf({ user, replUser, cfg }: OpenNode): Omit<WantedEngine, "replicaSet"> {
  return { user: loginOf(user), replUser: loginOf(replUser), cfg };
}

/** A password may contain colons, a name may not. */
export function loginOf(text: string | undefined): Login | null {
  if (text === undefined || text === "") return null;
  const [name = ""] = text.split(":", 1);
  return { name, password: text.slice(name.length + 1) };
}

/** What a node has to do for its set, beside following it. */
export type Mastership =
  /** It may take writes while its agent holds the lease, once its data goes that far. */
  | {
      readonly type: "holds";
      readonly replicaset: string;
      readonly term: number;
      readonly position: string | null;
      /** Whether another one could take its place. */
      readonly hasOthers: boolean;
      /** Whether anybody can have data of its set yet. */
      readonly hasBegun: boolean;
      /** The version that is followed when another one takes its place: what names this one is no reason to come back. See Master. */
      readonly version: number;
      /** How long a lease may last now, if longer than usual. Milliseconds. */
      readonly leaseMs: number | null;
    }
  /** It takes writes no more, and has to say so. */
  | { readonly type: "releases"; readonly replicaset: string; readonly term: number }
  | { readonly type: "none" };

/**
 * What is to be released comes first.
 *
 * @param host where the node is asked for: on another one that declares it, it has nothing to do
 */
export function mastershipOf(state: State, uuid: string, host: MemberId): Mastership {
  const masters = [...state.masters.values()].filter((master) => master.host === host);
  const left = masters.find(({ node, former, released }) => node === null && former === uuid && !released);
  if (left !== undefined) return { type: "releases", replicaset: left.replicaset, term: left.term };
  const held = masters.find(({ node }) => node === uuid);
  if (held === undefined) return { type: "none" };
  const { replicaset, term, position, version, begun = false, leaseMs = null } = held;
  const applied = appliedConfiguration(state);
  const set = applied?.replicaSets.find((one) => one.uuid === replicaset);
  const followed = applied !== null && set?.master === uuid ? applied.version : version;
  const hasOthers = set?.nodes.some((node) => node.uuid !== uuid && !node.off) ?? false;
  return {
    type: "holds",
    replicaset,
    term,
    position,
    hasOthers,
    hasBegun: begun,
    version: followed,
    leaseMs,
  };
}
