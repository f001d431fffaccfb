/** The workload of the benchmark part `programs`. The unusual duration identifies its processes. */
export const PROGRAMS = { command: ["/bin/sleep", "18001"], count: 100, batch: 25, memoryMb: 32 } as const;

/** Deadline for each step of that benchmark. */
export const STEP_S_MAX = 600;

/** A product that runs `PROGRAMS`, at first on one host. */
export interface ProgramScheduler {
  /** Resolves when the product reports that all programs run this release. */
  deploy(release: number): Promise<unknown>;
  addTwoHosts(): Promise<unknown>;
  /** Resolves when the first host runs no program. */
  drain(): Promise<unknown>;
}
