import type { InstanceUsage } from "#agent/ports/instances.ts";
import type { Container } from "#agent/ports/privileged.ts";
import type { ConnectedCard } from "#shared/instances/cards.ts";
import type { MigrationPart } from "#shared/instances/migration.ts";
import type { DiskForm, InstanceKind } from "#shared/model/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

/** What an instance may use. Memory in MiB. */
export interface Limits {
  readonly memory: number;
  readonly vcpus: number;
}

/** What an instance finds on its host. */
export interface Place {
  /** The folder that it works in. */
  readonly home: string;
  readonly disks: readonly { readonly uuid: string; readonly path: string; readonly size: number }[];
  /** Left out: they are raw files. */
  readonly form?: DiskForm;
}

/** What the registry says of an instance. */
export interface Wanted
  extends Limits, Pick<Instance, "uuid" | "name" | "system" | "nics" | "params" | "installed" | "hvparams"> {
  /** Index of the order by which it runs: see Instance. */
  readonly run: number;
  /** Its `nics` on this host. */
  readonly cards: readonly ConnectedCard[];
  /** Its disks have a replica, or may get one: it is started, but waits until it is let go. */
  readonly isMirrored?: true;
}

/** A program that another driver has put together. */
interface Program {
  /** @param port see Up */
  readonly command: (port: number) => readonly [string, ...string[]];
  /** See SystemSetting. */
  readonly user: string | null;
  /** It needs the devices for virtual machines. */
  readonly isMachine?: true;
  /** It runs in there. */
  readonly container?: Container;
}

/** An instance that is to start. */
export interface Launch extends Wanted, Place {
  /** Left out: the one that the settings name for its system. */
  readonly program?: Program;
  /**
   * When its lease ends, in milliseconds since the machine has started: it must not begin later than that, however long its start is held up. Null:
   * it needs none.
   */
  readonly untilMs: number | null;
}

/** An instance that runs. */
export interface Up extends Limits {
  readonly state: "up";
  readonly run: number;
  /** Where it is told to answer; left out: it was told nothing. */
  readonly port?: number;
  /** It is being sent or awaited, or was: it may be standing still. */
  readonly migration?: MigrationPart;
  /** It is no guest, but takes the writes to its replica of that epoch. */
  readonly replicaEpoch?: number;
}

/** How an instance is on this host, whoever has started it. */
export type Seen = { readonly state: "absent" } | Up | Ended;

/** `well`: by itself, and with success. */
export interface Ended {
  readonly state: "ended";
  readonly run: number;
  readonly well: boolean;
  readonly why: string;
  /** Left out: a signal has ended it, or nobody knows. */
  readonly code?: number;
  /** Milliseconds since 1970. Left out: nobody has noted it down. */
  readonly at?: number;
  /** The end of what it has printed. */
  readonly said?: string;
}

/**
 * Runs instances of one kind on this host. They do not depend on the agent: a driver of its next life finds them by what this one has left in the
 * folder of each. Every process that it starts for an instance has MUSTER_INSTANCE, with that folder, among its variables: by that the fence finds it.
 */
export interface Driver extends AsyncDisposable {
  readonly kind: InstanceKind;
  /** Uuids of all that it has anything of. */
  known(): Promise<readonly string[]>;
  see(uuid: string): Promise<Seen>;
  /** Resolves once it runs and would be found again. Rejects with the reason, in words for an operator. It must not run yet. */
  start(launch: Launch): Promise<Up>;
  /** Asks it to end. It takes its time, or does not. */
  ask(uuid: string): Promise<void>;
  /** Ends it by force, with all that it has started. Resolves once nothing of it is left, also when nothing was there. */
  kill(uuid: string): Promise<void>;
  /** The same, and it stays so until it is started anew: that is the reason that is told. */
  end(uuid: string, why: string): Promise<void>;
  /** What its program has written to this host's disks, its own disks among it, which are in that folder. Bytes. */
  taken(uuid: string, folder: string): Promise<number>;
  /** False: what runs keeps the limits that it has until its next start. */
  limit(uuid: string, limits: Limits): Promise<boolean>;
  /** What it knows of those that run. */
  usage(): Promise<readonly InstanceUsage[]>;
  /** Removes what it has noted down of one that does not run. */
  forget(uuid: string): Promise<void>;
  /** The same for good, with what it has printed. */
  remove(uuid: string): Promise<void>;
  /** Puts its system on disks that are new. Left out: they stay empty. */
  install?(wanted: Pick<Wanted, "system">, place: Place, signal: AbortSignal): Promise<void>;
  /**
   * Gives one that runs these disks and cards. Rejects with the reason; it goes on all the same. Left out: they count from its next start.
   */
  adjust?(wanted: Wanted, disks: Instance["disks"], adjusting: Adjusting): Promise<void>;
  /** Lets one go on here whose migration has ended so. */
  conclude?(uuid: string): Promise<void>;
  /** See MachineDriver. */
  drainReplica?(uuid: string): Promise<void>;
}

/** As whom a program runs: the user of a unit, or one by his number. */
export type Owner = { readonly unit: string } | { readonly uid: number };

/** A piece of what a program has printed, and the place after it. */
export interface Printed {
  readonly data: Buffer;
  readonly next: string;
}

/** One that runs programs, also those of other drivers. */
export interface Runner extends Driver {
  /** @param user see SystemSetting */
  ownerOf(of: Pick<Launch, "uuid" | "home">, user: string | null): Promise<Owner>;
  /** @param after a place that it has told; null: a little before the end */
  printed(uuid: string, after: string | null): Promise<Printed>;
}

/** No kind is without one. */
export type Drivers = Readonly<Record<InstanceKind, Driver>>;

/** What the keeper does for a driver that changes the devices of one that runs. */
export interface Adjusting {
  /** Makes the disks on the host what they are to be. */
  readonly makeDisks: () => Promise<Place>;
  /** Comes before a device is taken away, and rejects unless that is what the cluster says now. */
  readonly confirm: () => Promise<void>;
}
