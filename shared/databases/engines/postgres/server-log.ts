// PostgreSQL's log quotes statements and rows, and any session can write to it. So only the messages that explain an
// exit are taken from it, without what they quote.

const START = "starting PostgreSQL";
/** The prefix is the operator's choice. A line that continues a message starts with a tab. */
const MESSAGE = /^(?!\t).*?\b(?<level>[A-Z]{3,9}\d?): {2}(?<text>.*)$/;
const CAUSES = [
  /^[\w ]+ \(PID \d+\) (?:was terminated by signal|exited with exit code [^1]).*/,
  /^could not (?:bind|create|open|read|write|extend|fsync|fdatasync|flush|load|access|map|locate) .*/,
  /^(?:invalid value for|unrecognized configuration) parameter/,
  /^(?:configuration file|data directory|lock file|private key file|requested timeline|recovery aborted) .*/,
  /^(?:invalid page in block|invalid checkpoint record|incorrect checksum|WAL contains references) .*/,
  /^(?:database files are incompatible|out of (?:shared )?memory)/,
];

/** Returns the messages since the last start that may explain why the server or its guard has exited, oldest first. */
export function exitCausesIn(output: string): readonly string[] {
  const lines = output.slice(Math.max(0, output.lastIndexOf(START))).split("\n");
  return lines.flatMap((line) => {
    if (line.startsWith("muster: ")) return line;
    const { level = "", text = "" } = MESSAGE.exec(line)?.groups ?? {};
    if (!["LOG", "FATAL", "PANIC"].includes(level)) return [];
    return CAUSES.flatMap((cause) => cause.exec(text)?.[0].replace(/".*"/, '"…"') ?? []);
  });
}
