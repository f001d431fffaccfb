/** Field indexes in each entry of the `COMMAND` reply. https://redis.io/docs/latest/commands/command/ */
const [NAME, FLAGS, SUBCOMMANDS] = [0, 2, 9];
/** EXEC runs the queued commands, so it may write although its flags do not show that. */
const EXEC = "exec";
/** Commands that Redis or Valkey accepts while a script runs, when it refuses `COMMAND`. None changes data. */
const ALLOWED_WHILE_BUSY =
  "auth client discard function|kill function|stats hello multi quit reset script select unwatch watch".split(
    " ",
  );

/**
 * Returns a predicate for whether a lowercase command name may change data. Scripts are recognized only by
 * `movablekeys`. Unknown commands count as writes. A subcommand is named like `function|load`.
 *
 * @param commands Redis's reply to `COMMAND`.
 */
export function writeCommandClassifier(commands: unknown): (name: string) => boolean {
  const all = listOf(commands).flatMap((command) => [command, ...listOf(command[SUBCOMMANDS])]);
  const known = new Map(ALLOWED_WHILE_BUSY.map((name) => [name, false]));
  for (const command of all) known.set(nameOf(command), writes(command));
  known.set(EXEC, true);
  return (name) => known.get(name) ?? true;
}

function writes(command: readonly unknown[]): boolean {
  const flags: readonly unknown[] = Array.isArray(command[FLAGS]) ? command[FLAGS] : [];
  const has = (flag: string): boolean => flags.includes(flag);
  return (
    has("write") ||
    (has("movablekeys") && !has("readonly")) ||
    listOf(command[SUBCOMMANDS]).some((subcommand) => writes(subcommand))
  );
}

function nameOf(command: readonly unknown[]): string {
  return String(command[NAME]).toLowerCase();
}

function listOf(value: unknown): readonly (readonly unknown[])[] {
  return Array.isArray(value) ? value.filter((item) => Array.isArray(item)) : [];
}
