/** Structured log, as far as the parts of the agent need it (pino's shape). Fields first, then a short constant text. */
export interface Log {
  trace(fields: object, text: string): void;
  debug(fields: object, text: string): void;
  info(fields: object, text: string): void;
  warn(fields: object, text: string): void;
  error(fields: object, text: string): void;
  child(fields: Record<string, unknown>): Log;
}

/** Which part of a log is wanted. `cursor`: of the answer before, for what has come since; empty: the last `lines`. */
export type LogPart = { readonly lines: number; readonly cursor: string };
export type LogText = { readonly text: string; readonly cursor: string };

/** What this process has logged last, for people to read. */
export interface KeptLog {
  read(part: LogPart): LogText;
  /** Resolves once there is more than that cursor's answer had, or at the signal. */
  beyond(cursor: string, signal: AbortSignal): Promise<void>;
}
