import { Type, type Static } from "typebox";

import type { Guest, Progress } from "#agent/instances/replication/resync.ts";
import type { BlockRange } from "#shared/instances/block-ranges.ts";
import type { Volume } from "#shared/registry/records/volume.ts";

// What the owner's decisions need of a volume's data path. The simulator replaces these with models.

const size = Type.Integer();
const SESSION = { epoch: Type.Integer(), host: Type.String(), port: Type.Integer(), key: Type.String() };

/** How a host serves its copy. `size` is in MiB, and `host` is the address of the replica. */
export const Setup = Type.Union([
  Type.Object({ mode: Type.Literal("plain"), size }),
  /** With `tracksChanges`, it records what is written, for a replica that has everything before that. */
  Type.Object({ mode: Type.Literal("alone"), size, tracksChanges: Type.Boolean() }),
  Type.Object({ mode: Type.Literal("mirrored"), size, ...SESSION }),
  Type.Object({ mode: Type.Literal("replica"), size, ...SESSION }),
]);
export type Setup = Readonly<Static<typeof Setup>>;
export type ReplicatedSetup = Extract<Setup, { mode: "alone" | "mirrored" }>;

/** Which copy keeps writes from completing. */
export type Fault = "own" | "replica";

/** The processes that serve a copy have failed to start. */
export class StartFailure extends Error {}

/** The processes that serve this host's copy of a volume. They outlive the agent. */
export interface DataPath {
  /** How it was last started or replaced, also if it has ended since. Null once it is stopped. */
  readonly setup: Setup | null;
  /** Finds what an earlier agent has left, and completes a replacement that it has begun. */
  adopt(): Promise<void>;
  isAlive(): boolean;
  /** Whether a container has it mounted. */
  isMounted(): boolean;
  start(volume: Volume, setup: Setup): Promise<void>;
  /** Changes how the device is served, while its users wait. Resolves once no write goes the former way. */
  replace(setup: ReplicatedSetup): Promise<void>;
  /** Kills the processes, and the containers that have it mounted. Writes that are not complete fail. */
  stop(): Promise<void>;
  /** Holds new writes, and waits for the others. Rejects if they do not complete. */
  pause(signal: AbortSignal): Promise<AsyncDisposable>;
  /** Returns the blocks that were written since it began to track changes, or null if it has not. Call while paused. */
  changes(): Promise<BlockRange[] | null>;
  /** Only meaningful while mirrored. */
  fault(): Promise<Fault | null>;
}

/** This host's file of a volume. */
export interface CopyFile {
  /** `blank` has no file system yet. `lost` is missing, damaged, or a replica that was never completed. */
  inspect(volume: Volume): Promise<{ readonly state: "whole" | "blank" | "lost"; readonly usedMib: number }>;
  /** Gives the file its size and, if it is blank or a new named volume's, a file system. */
  prepare(volume: Volume): Promise<void>;
  /** Records this host as the writer. Rejects if the file has seen a later owner than the registry has. */
  claim(volume: Volume): Promise<void>;
  sync(volume: Volume): Promise<void>;
}

interface ReplicaSession {
  readonly port: number;
  /** Resolves once the replica equals this host's copy. `writer` is null if nothing writes to that. */
  catchUp(writer: Guest | null, progress: Progress): Promise<void>;
}

/** Requests to the host of a volume's replica, at the epoch in the record. With a key, it accepts mirrored writes. */
export interface ReplicaLink {
  /** Begins a resync of a replica that is behind. */
  open(volume: Volume, key: string | null, signal: AbortSignal): Promise<ReplicaSession>;
  /** Has a replica that was equal accept writes, and returns its port. */
  resume(volume: Volume, key: string, signal: AbortSignal): Promise<number>;
}
