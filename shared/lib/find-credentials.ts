// Finds credentials in URLs, connection strings and command lines. In doubt it finds too much. Every pattern scans a
// run of characters only once, so the time is linear.

/** The start and the end of a credential in a text. */
export type Span = readonly [from: number, to: number];

/** Parts of names whose values are secret: `osparams_secret`, `rapi-password`, `privateKey`, `DB_PASS`, `dbPwd`, `masterauth`. */
const SECRET_NAME =
  /secret|passw|passphrase|(?:^|_|db|user|root|admin|require)pass(?:_|$)|pwd|private|token|credential|verifier|authorization|cookie|(?:api|access|account|master|encryption|signing)_?key|^(?:user_data|rename_command)$|(?:^|_|master|primary)auth$/;
/** Options that only say where a secret is, or that there is none. */
const INDIRECT_OPTION = /^--?no-|[-_.](?:file|path|dir|stdin)$/i;
const SECRET_QUERY_PARAMETER = /^(?:key|sig|.*signature)$/i;
/** The short options with which common clients take a password. For most other programs they mean something else. */
const CLIENT_OPTIONS = [
  [/\b(?:mysql|mariadb|mongo|sshpass)/, /^-p$/],
  [/\b(?:redis|valkey)-(?:cli|benchmark)\b/, /^-a$/],
  [/\bcurl\b/, /^(?:-u|--user)$/],
] as const;
/** A value that only names a variable, such as `${DB_PASSWORD}`. */
const VARIABLE = /^"?\$(?:\{\w+\}|[A-Z_][A-Z\d_]*)"?$/;
/** In these URLs, a user without a password is usually a token. */
const TOKEN_SCHEME = /(?:https?|rediss?|nats)$/i;

const SEPARATOR = / *= *|\\?["'] *: *|: +|[ \t]+(?!\s|--)/y;
/** A quoted value, in the syntax of shells, JSON, libpq or ODBC. One without its closing quote takes the rest. */
const QUOTED = /(?:"(?:[^"\\]|\\.?)*"?|'(?:[^'\\]|\\.?)*'?|\{(?:[^}]|\}\})*\}?)+[^\s;&,}]*/sy;
const VALUES = {
  word: /\S*/y,
  line: /.*/y,
  query: /[^\s&]*/y,
  list: /[^;\n]*/y,
  /** What follows the first `=` can be the rest of an argument, or the start of any connection string. */
  first: /(?:(?![;\s][\w.-]+=).)*/y,
} as const;

export function isSecret(name: string): boolean {
  return SECRET_NAME.test(name.toLowerCase().replaceAll(/[-.]/g, "_"));
}

/** Returns where a text has credentials. The spans may overlap, and come in no order. */
export function findCredentials(text: string): Span[] {
  return [...inUserinfo(text), ...inNamedValues(text)].filter(
    ([from, to]) => from < to && !VARIABLE.test(text.slice(from, to)),
  );
}

/** Like `findCredentials` for each argument of a command. An option's value may be the next argument. */
export function findCredentialsInArguments(command: readonly string[]): Span[][] {
  const isSecretOption = optionTest(command.join(" "));
  return command.map((argument, at) => {
    const option = command[at - 1] ?? "";
    if (/^-[\w.-]+$/.test(option) && isSecretOption(option) && !argument.startsWith("--"))
      return argument === "" || VARIABLE.test(argument) ? [] : [[0, argument.length]];
    return isJoinedOption(argument, isSecretOption) ? [[2, argument.length]] : findCredentials(argument);
  });
}

/** Returns a test of whether an option in this command line takes a secret. */
function optionTest(commandLine: string): (option: string) => boolean {
  const short = CLIENT_OPTIONS.flatMap(([program, option]) => (program.test(commandLine) ? [option] : []));
  return (option) =>
    short.some((one) => one.test(option)) || (isSecret(option) && !INDIRECT_OPTION.test(option));
}

/**
 * Finds the password of `scheme://user:password@host` or `user:password@host`. People do not encode `/`, `@`, `#` and
 * `?` there, so it reaches from the first colon to the last `@`. An image's `name:tag@sha256:…` has none.
 */
function* inUserinfo(text: string): Generator<Span> {
  if (!text.includes("@")) return;
  for (const { 0: word, index } of text.matchAll(/\S+/g)) {
    let [start, scheme] = [index, ""];
    for (const part of word.split("://")) {
      const end = [...part.matchAll(/@(?!sha\d+:)/g)].at(-1)?.index ?? -1;
      const colon = part.indexOf(":");
      if (colon !== -1 && colon < end) yield [start + colon + 1, start + end];
      if (TOKEN_SCHEME.test(scheme)) yield [start, start + (/^[^:/@]+(?=@)/.exec(part)?.[0].length ?? 0)];
      [start, scheme] = [start + part.length + "://".length, part];
    }
  }
}

/** Finds the values of `password=x`, `"password": "x"`, `Authorization: x`, `--password x` and `mysql -px`. */
function* inNamedValues(text: string): Generator<Span> {
  const isSecretOption = optionTest(text);
  const names = /[\w.-]+/g;
  for (let found = names.exec(text); found !== null; found = names.exec(text)) {
    const value = valueAfter(text, found, isSecretOption);
    if (value === null) continue;
    const { from, pattern } = value;
    names.lastIndex = from + (matchAt(QUOTED, text, from) ?? matchAt(pattern, text, from) ?? "").length;
    yield [from, names.lastIndex];
  }
}

/** Returns where the secret value of a name in a text begins, and its syntax. Null if it has none. */
function valueAfter(
  text: string,
  { 0: name, index }: RegExpExecArray,
  isSecretOption: (option: string) => boolean,
): { readonly from: number; readonly pattern: RegExp } | null {
  if (isJoinedOption(name, isSecretOption)) return { from: index + 2, pattern: VALUES.word };
  const before = text.slice(Math.max(0, index - 2), index);
  const [isOption, isQuery] = [name.startsWith("-"), /[?&]$/.test(before)];
  const isSensitive = isOption
    ? isSecretOption(name)
    : isSecret(name) || (isQuery && SECRET_QUERY_PARAMETER.test(name));
  const separator = isSensitive ? matchAt(SEPARATOR, text, index + name.length) : undefined;
  if (separator === undefined) return null;
  const from = index + name.length + separator.length;
  if (separator.trim() === "") return isOption ? { from, pattern: VALUES.word } : null;
  if (separator.includes(":")) return { from, pattern: VALUES.line };
  if (isQuery) return { from, pattern: VALUES.query };
  if (/; ?$/.test(before)) return { from, pattern: VALUES.list };
  return { from, pattern: index === 0 ? VALUES.first : VALUES.word };
}

/** Whether a word is a short option with its secret, as in `-psecret`. */
function isJoinedOption(word: string, isSecretOption: (option: string) => boolean): boolean {
  return word.length > 2 && isSecretOption(word.slice(0, 2));
}

function matchAt(pattern: RegExp, text: string, index: number): string | undefined {
  pattern.lastIndex = index;
  return pattern.exec(text)?.[0];
}
