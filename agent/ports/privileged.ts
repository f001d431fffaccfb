/** A folder of the agent's user that a program may write to. */
export interface SharedFolder {
  readonly path: string;
  /** What in it is the program's; left out: all but what the agent itself keeps there. */
  readonly names?: readonly string[];
}

/** What all processes of a unit may use together. Memory in MiB. */
export interface UnitLimits {
  readonly memory: number;
  readonly vcpus: number;
}

/** Where a card leads on its host. */
export interface BridgePort {
  readonly bridge: string;
  readonly vlan: number | null;
}

export interface ContainerCard extends BridgePort {
  /** Of its end on the host, as of a tap device. */
  readonly name: string;
  readonly mac: string;
  /** With the length of its network's prefix. Null: it sees to that itself. */
  readonly address: string | null;
  readonly gateway: string | null;
}

/** What a program is shut into. */
export interface Container {
  readonly runtime: "runc" | "crun";
  readonly hostname: string;
  /** Files with ext4 in them; the first is its root. */
  readonly disks: readonly string[];
  /** Without any it is on its host's network. */
  readonly cards: readonly ContainerCard[];
  /** Without any it has those of its host. */
  readonly nameServers: readonly string[];
  /** When it must not begin any more: seconds since the machine has started. */
  readonly untilS: number | null;
}

/** A program that runs apart from the agent: as a unit of systemd, with a user of its own. */
export interface StartOrder {
  readonly do: "start";
  /** What the unit is called after `muster-`. A `sandbox-…` has no network, and starts in its first directory, which it sees under another path. */
  readonly unit: string;
  readonly command: readonly string[];
  /** Where it starts. */
  readonly workDir: string;
  /** All that it may write, `workDir` among it. The rest of the host is read-only, and what is the agent's cannot be seen. */
  readonly folders: readonly SharedFolder[];
  readonly variables: Readonly<Record<string, string>>;
  /** Left out: as much as there is, but for what an operator has put into a drop-in. */
  readonly limits?: UnitLimits;
  /**
   * What its user may keep on each file system that it can write to, MiB; 0: as much as there is. Refused where one has no quotas for users. Left out: as it
   * was before.
   */
  readonly room?: number;
  /** Whether it may listen on ports below 1024. */
  readonly lowPorts?: boolean;
  /** Whether it may use KVM, and tap devices that are its own. */
  readonly isMachine?: boolean;
  /** Devices of its own volumes, which such a one may open. */
  readonly volumes?: readonly string[];
  /** Command and variables count in there. */
  readonly container?: Container;
}

/** To all processes of a unit; a container is asked to end by its first one. */
interface SignalOrder {
  readonly do: "signal";
  readonly unit: string;
  readonly signal: "SIGTERM" | "SIGKILL";
}

/** What a program that has ended leaves in its folders is the agent's again. One that still runs keeps all, and the answer names its process. */
interface TakeOrder {
  readonly do: "take";
  readonly unit: string;
  readonly folders: readonly SharedFolder[];
  /** Nobody will ask how it has ended: the host has no failed unit for it any more. */
  readonly forget?: boolean;
}

/** How a unit has ended, and what it said. */
interface TellOrder {
  readonly do: "tell";
  readonly unit: string;
  /** The `cursor` of an earlier answer: only what it has said since. Empty, or left out: its last lines. */
  readonly after?: string;
  /** How many last lines; left out: a few. */
  readonly lines?: number;
}

/** What the user of a unit has on the disks of these folders, and in places for temporary files. */
interface WeighOrder {
  readonly do: "weigh";
  readonly unit: string;
  readonly folders: readonly SharedFolder[];
}

/** Gives a unit that runs other limits. */
interface LimitOrder {
  readonly do: "limit";
  readonly unit: string;
  readonly limits: UnitLimits;
}

/** Ends instances with their leases from now on, whatever becomes of the agent. */
interface FenceOrder {
  readonly do: "fence";
  readonly unit: "fence-instances";
  /** It has the file `leases`: see agent/instances/leases.ts. */
  readonly folder: string;
}

/** Asks LVM for its volumes, or changes one of them. */
export interface LvmOrder {
  readonly do: "lvm";
  /** Program and arguments; only a few forms are taken: see agent/privileged/orders.ts. */
  readonly command: readonly string[];
}

/** Looks after the disks of virtual machines in a volume group that root has allowed: see agent/privileged/volume.sh. Sizes in MiB. */
export type VolumeOrder = { readonly do: "volume"; readonly group: string } & (
  | { readonly to: "room" }
  | { readonly to: "list"; readonly instance: string }
  | (Volume & { readonly to: "remove" })
  | (Volume & { readonly to: "make"; readonly size: number })
  | (Volume & { readonly to: "fill" | "dump"; readonly file: string; readonly from: number })
);

/** By uuids. */
interface Volume {
  readonly instance: string;
  readonly disk: string;
}

/** Makes a tap device on a bridge of the host, or removes one. */
export interface TapOrder {
  readonly do: "tap";
  /** Only a few are taken: see agent/privileged/taps.ts. */
  readonly name: string;
  /** Null: it is removed. */
  readonly to: BridgePort | null;
  /** Whose user may open it; left out: the agent's. */
  readonly unit?: string;
}

/**
 * Has one of Ganeti's OS definitions put a system on disks. What its scripts print comes back, and then the answer; they are ended when the agent's side of the
 * connection is.
 */
export interface InstallOrder {
  readonly do: "install";
  /** Of the definition. */
  readonly folder: string;
  /** Empty: it has none. */
  readonly variant: string;
  /** By the names that the definition lists. */
  readonly parameters: Readonly<Record<string, string>>;
  /** Variables that tell of the instance; only a few are taken: see agent/privileged/definitions.ts. */
  readonly facts: Readonly<Record<string, string>>;
  /** Files that the agent's user may write; MiB. Null: the parameters are verified, and no more. */
  readonly disks: readonly { readonly path: string; readonly size: number }[] | null;
  /** Longest that it may take. */
  readonly seconds: number;
}

/** All else that the part of muster with the rights of root does for the agent. */
export type PrivilegedOrder =
  | StartOrder
  | SignalOrder
  | TakeOrder
  | TellOrder
  | WeighOrder
  | LimitOrder
  | FenceOrder
  | TapOrder
  | VolumeOrder
  | LvmOrder;

export interface PrivilegedAnswer {
  /** Why the order was not carried out. */
  readonly error?: string;
  /** Of what was started, or still runs. */
  readonly pid?: number;
  /** In words. */
  readonly ended?: string;
  /** When; milliseconds since 1970. */
  readonly at?: number;
  readonly output?: string;
  /** Where that ends in the journal. */
  readonly cursor?: string;
  /** What was weighed. */
  readonly bytes?: number;
}
