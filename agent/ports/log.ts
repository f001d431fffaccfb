/** The agent's logger, called like pino's: fields first, then a short constant message. */
export interface Log {
  trace(fields: object, text: string): void;
  debug(fields: object, text: string): void;
  info(fields: object, text: string): void;
  warn(fields: object, text: string): void;
  error(fields: object, text: string): void;
  /** Writes an audit entry, with the message `audit` at level `info`, whatever the minimum level is. */
  audit(fields: object): void;
  child(fields: Record<string, unknown>): Log;
}

/** Selects log lines: those after a previous response's `cursor` or, if it is empty, the last `lines`. */
export type LogRange = { readonly lines: number; readonly cursor: string };
export type LogText = { readonly text: string; readonly cursor: string };

/** This process's most recent log lines, in human-readable form. */
export interface RecentLog {
  read(range: LogRange): LogText;
  /** Resolves when there are log lines after `cursor`, or on abort. */
  waitForMore(cursor: string, signal: AbortSignal): Promise<void>;
}
