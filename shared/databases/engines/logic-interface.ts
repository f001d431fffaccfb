type Options = Readonly<Record<string, unknown>>;

/** An option that an engine reads only at startup, and that a rolling restart applies. */
export interface RestartOption {
  readonly name: string;
  /** Whether no replica may be left with the former value. */
  readonly needsAllReplicas: boolean;
}

/** The pure decisions that differ between engines. Plain facts are traits: see shared/model/engine-kinds.ts. */
export interface EngineLogic {
  /** Returns the memory outside a primary's limit that it may use for a replica that syncs or lags. */
  readonly replicaBufferBytes: (limitBytes: number) => number;
  /** Returns those of the operator's options that a change must apply with a rolling restart. */
  readonly restartOptionsIn: (options?: Options) => readonly RestartOption[];
}
