import { TextEncodingError, decodeTextFile } from "./decode-text.ts";

/** Redis commands that the agent or the lease watchdog needs. */
const REQUIRED_COMMANDS = ["ACL", "AUTH", "CLIENT", "CONFIG", "EXEC", "INFO", "MULTI", "REPLICAOF", "XREAD"];

export interface RedisFileContents {
  readonly login_file: { readonly name: string; readonly password: string };
  readonly tls_ca_file: { readonly pem: string };
  readonly tls_cert_file: { readonly pem: string };
  readonly tls_key_file: { readonly pem: string };
  /** Maps standard Redis command names to their renamed forms. */
  readonly renamed_commands_file: ReadonlyMap<string, string>;
}
export type RedisFile = keyof RedisFileContents;

/** One parser per Redis access file. Each returns the content, or an error that never quotes the file. */
const PARSERS: { readonly [File in RedisFile]: (text: string) => RedisFileContents[File] | string } = {
  login_file: (text) => {
    const [, name, password] = /^\s*([^:\s]+):([^\n]+)(?:\n\s*)?$/.exec(text) ?? [];
    if (name === undefined || password === undefined)
      return "must contain LOGIN:PASSWORD (use default:PASSWORD for a `requirepass` password)";
    return { name, password };
  },
  tls_ca_file: parseCertificate,
  tls_cert_file: parseCertificate,
  tls_key_file: (pem) => {
    if (/-----BEGIN ENCRYPTED |^Proc-Type: 4,ENCRYPTED/m.test(pem))
      return "contains a key with a passphrase; use an unencrypted key";
    return /-----BEGIN [A-Z ]*PRIVATE KEY-----/.test(pem) ? { pem } : "contains no private key (PEM)";
  },
  renamed_commands_file: (text) => {
    const lines = text.matchAll(/^[ \t]*rename-command[ \t]+(\S+)[ \t]+(\S+)[ \t]*$/gim);
    const renamed = new Map(
      [...lines].map(([, from = "", to = ""]) => [unquoted(from).toUpperCase(), unquoted(to)] as const),
    );
    if (renamed.size === 0)
      return "has no line `rename-command COMMAND OTHER-NAME`; copy these lines from redis.conf";
    const disabled = REQUIRED_COMMANDS.filter((command) => renamed.get(command) === "");
    return disabled.length === 0
      ? renamed
      : `disables ${disabled.join(", ")}, which the agent needs; rename required commands instead of disabling them`;
  },
};

/** Names of the settings for operator-supplied files that give access to a Redis server. */
export const REDIS_FILES = Object.keys(PARSERS) as readonly RedisFile[];

/** Parses a Redis access file, or returns an error to print after its path. */
export function parseRedisFile<File extends RedisFile>(
  file: File,
  bytes: Uint8Array,
): RedisFileContents[File] | string {
  try {
    return PARSERS[file](decodeTextFile(bytes));
  } catch (error) {
    if (error instanceof TextEncodingError) return error.message;
    throw error;
  }
}

function parseCertificate(pem: string): { readonly pem: string } | string {
  return pem.includes("-----BEGIN CERTIFICATE-----") ? { pem } : "contains no certificate (PEM)";
}

function unquoted(word: string): string {
  return word.replace(/^(["'])(.*)\1$/, "$2");
}
