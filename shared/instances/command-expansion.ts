import { isSecret, maskedText } from "#shared/lib/mask-secrets.ts";

// Expands an instance's variables in its image's command, with the syntax of systemd.service(5), "Command lines".

/** The variables that describe an instance. One that is not set is empty; all other names stay as they are written. */
const NAME = String.raw`PATH|LANG|LC_ALL|TZ|HOME|PORT|MUSTER_INSTANCE|(?:INSTANCE|DISK|NIC|OSP)_\w+`;
const WHOLE_ARGUMENT = new RegExp(String.raw`^\$(${NAME})$`);
const IN_BRACES = new RegExp(String.raw`\$?\$\{(${NAME})\}`, "g");
const QUOTED = /"([^"]*)"|'([^']*)'|\\(.)/gs;
const WORD = new RegExp(String.raw`(?:${QUOTED.source}|\S)+`, "gs");

const SHELL = /(?:^|\/)(?:r?ba|da|a|z|m?k|t?c|fi)?sh$/;
/** Options with which other programs take code, as in `python3 -c`, `node -e` and `env -S`. */
const CODE_OPTION = /^(?:-[A-Za-z]{0,2}[ceEprS]$|--(?:command|eval|print|split-string)(?:=|$))/;
const CODE_SYNTAX = /[\s;|&<>()'"`]/;

type Command = readonly [string, ...string[]];
/** A null value withholds a variable: references to it stay as they are written. */
type Variables = Readonly<Record<string, string | null>>;

/** Replaces `${NAME}` within an argument, and an argument `$NAME` by the words of its value. Scripts are left alone. */
export function expandCommand(command: Command, variables: Variables): Command {
  const args = command.slice(1).flatMap((arg, at) => {
    if (!isScript(arg, command.slice(0, at + 1))) return expandArgument(arg, variables);
    // A script would run a value as code. A port is only a number, and a script of one word cannot have changed it.
    return /\s/.test(arg) ? arg : arg.replaceAll("${PORT}", (written) => variables["PORT"] ?? written);
  });
  return [command[0], ...args];
}

/** Returns the variables whose values look secret, and which `expandCommand` puts into the process list. */
export function secretsInCommand(command: Command, variables: Variables): readonly string[] {
  const expanded = (values: Variables): string => expandCommand(command, values).join("\0");
  return Object.entries(variables)
    .filter(([name, value]) => value && (isSecret(name.replace(/^OSP_/, "")) || maskedText(value) !== value))
    .map(([name]) => name)
    .filter((name) => expanded(variables) !== expanded({ ...variables, [name]: null }));
}

function expandArgument(arg: string, variables: Variables): readonly string[] {
  const [, whole] = WHOLE_ARGUMENT.exec(arg) ?? [];
  if (whole !== undefined && variables[whole] !== null)
    return (variables[whole]?.match(WORD) ?? []).map((word) => word.replaceAll(QUOTED, "$1$2$3"));
  return [
    arg.replaceAll(IN_BRACES, (written, name: string) => {
      if (written.startsWith("$$")) return written.slice(1);
      return variables[name] === null ? written : (variables[name] ?? "");
    }),
  ];
}

function isScript(arg: string, before: readonly string[]): boolean {
  const previous = before.at(-1) ?? "";
  const takesCode = CODE_OPTION.test(arg) || (CODE_OPTION.test(previous) && !previous.includes("="));
  if (takesCode && CODE_SYNTAX.test(arg)) return true;
  // A shell with the option -c runs its first operand. The shell may follow a wrapper, such as `env` or `nice`.
  const shell = before.findLastIndex((word) => SHELL.test(word));
  const options = shell === -1 ? [] : before.slice(shell + 1);
  return (
    options.some((word) => /^-[A-Za-z]*c/.test(word)) &&
    options.every((word, at) => /^[-+]/.test(word) || /^[-+]\w*o$|^--.*file$/i.test(options[at - 1] ?? ""))
  );
}
