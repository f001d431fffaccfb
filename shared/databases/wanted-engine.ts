import type { Position } from "#shared/model/engines.ts";

/** `login:password` taken apart. */
export interface Login {
  readonly name: string;
  readonly password: string;
}

/** Another database of the same replica set. */
export interface Peer {
  readonly uuid: string;
  /** `HOST:PORT`. */
  readonly address: string;
}

/** What a database is to be. Everything is replaced: what is absent here is to be absent there. */
export interface WantedEngine {
  /** What the application logs in as; null for none. */
  readonly user: Login | null;
  /** As whom the databases of a set reach each other; null for none. */
  readonly replUser: Login | null;
  /** The engine's own options, as the operator wrote them. */
  readonly cfg: Readonly<Record<string, unknown>>;
  /** Null: in no replica set, or taken out of replication. It then keeps its data and takes writes. */
  readonly replicaSet: {
    readonly uuid: string;
    /** The one that takes writes. May be this database itself. */
    readonly master: Peer;
    /** All others that replicate, the master among them, without this database. */
    readonly peers: readonly Peer[];
    /** Somebody has had its data before: a master without data must get it from the others, and never begins the set anew. */
    readonly exists?: boolean;
    /** How far its data has to go before the present master takes writes: who has more has writes that are not in the set. Absent: nobody knows. */
    readonly from?: Position;
    /** A write is to be answered once enough others have it. Absent: at once. */
    readonly promise?: "safe";
    /** Redis: the application may write only through the port of the set. See port-users.ts. */
    readonly writesViaPort?: true;
    readonly hasReadPort?: true;
    /** It belongs to the set, but neither replicates nor takes writes. */
    readonly isOff?: boolean;
  } | null;
}
