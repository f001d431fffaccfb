/** Returns the shell command that runs statements in an administrator's session. They must have no single quote. */
export function psqlCommand(cliName: string, ...statements: readonly string[]): string {
  return [`muster databases psql ${cliName}`, ...statements.map((one) => `-c '${one}'`)].join(" ");
}
