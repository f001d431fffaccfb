// A plan's warnings are lines of its job's log. A manifest's dry run and the CLI repeat them.

const PREFIX = "warning: ";

export function warningLine(text: string): string {
  return `${PREFIX}${text}`;
}

export function isWarningLine(line: string): boolean {
  return line.startsWith(PREFIX);
}
