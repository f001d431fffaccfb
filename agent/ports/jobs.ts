/** The part of a job step that is assigned to this host. */
export interface HostTask {
  /** The job's number, for logs. */
  readonly job: number;
  /** The task's parameters, which describe the state that it must establish. */
  readonly params: Readonly<Record<string, unknown>>;
  /** Fires when the job was canceled, has taken too long, or the agent stops. */
  readonly signal: AbortSignal;
  /** Adds a line to the job log. API callers can read it, so never include secrets. */
  readonly appendLog: (line: string) => void;
}

/** Executes one type of job task on this host. */
export interface TaskHandler {
  /** Name of the task type, as given in the `work` field of a job's `hosts` step. */
  readonly name: string;
  /**
   * Runs the task and returns a small result without secrets for the job's caller. Must be idempotent: after a restart,
   * a lost report or a transient error, it is called again for a partly or fully completed task. Rejects with `AppError`
   * on failure, and promptly on abort. It must pass on the errors of agent/jobs/transient-errors.ts unchanged.
   */
  execute(task: HostTask): Promise<unknown>;
}
