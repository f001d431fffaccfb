// A plan's warnings are lines of its job's log. A manifest's dry run and the CLI repeat them.

const PREFIX = "warning: ";

export function warningLine(text: string): string {
  return `${PREFIX}${text}`;
}

export function isWarningLine(line: string): boolean {
  return line.startsWith(PREFIX);
}

const KILLED = "was killed, because it did not stop within";

export function killMessage(instance: string, afterS: number): string {
  return `${instance} ${KILLED} ${afterS} s; if it needs longer, raise its stop_timeout_s`;
}

/** A host logs such a line while the job runs, so no plan has shown it. */
export function isKillWarning(line: string): boolean {
  return isWarningLine(line) && line.includes(KILLED);
}
