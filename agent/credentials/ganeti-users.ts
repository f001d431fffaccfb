import { hash, timingSafeEqual } from "node:crypto";
import { readFile, stat } from "node:fs/promises";

import type { Credentials, FileUser, FileUsers } from "#agent/ports/credentials.ts";
import type { Log } from "#agent/ports/log.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import { GANETI_USERS_BYTES_MAX } from "#shared/lib/limits.ts";
import { decodeTextFile } from "#shared/lib/decode-text.ts";
import { errorMessage } from "#shared/lib/error-message.ts";

/** The realm that is part of HA1 password hashes (RFC 2617, section 3.2.2.2). */
const REALM = "Ganeti Remote API";

interface UserEntry extends FileUser {
  readonly scheme: "plain" | "ha1";
  readonly secret: string;
}

interface Content {
  /** A fingerprint that changes whenever the Ganeti users file changes. */
  readonly fingerprint: string;
  readonly users: ReadonlyMap<string, UserEntry>;
}

/** The users file of Ganeti's remote API ("Users and passwords"), read again when it has changed. */
export class GanetiUsers implements FileUsers {
  readonly #log: Log;
  readonly #options: { readonly path: string | null };
  #content: Promise<Content> = Promise.resolve({ fingerprint: "", users: new Map() });

  constructor(deps: { readonly log: Log }, options: { readonly path: string | null }) {
    this.#log = deps.log;
    this.#options = options;
  }

  get isEnabled(): boolean {
    return this.#options.path !== null;
  }

  async find({ username, password }: Credentials): Promise<FileUser | null> {
    const user = (await this.#current()).get(username.normalize("NFC"));
    if (user === undefined) return null;
    const presented =
      user.scheme === "plain" ? password.normalize("NFC") : hash("md5", `${username}:${REALM}:${password}`);
    return constantTimeEqual(presented, user.secret) ? { name: user.name, may: user.may } : null;
  }

  async #current(): Promise<Content["users"]> {
    const fingerprint = await this.#fingerprint();
    const cached = await this.#content;
    if (cached.fingerprint === fingerprint) return cached.users;
    this.#content = this.#read(fingerprint);
    return (await this.#content).users;
  }

  async #fingerprint(): Promise<string> {
    try {
      const { ino, size, mtimeNs, ctimeNs } = await stat(this.#options.path ?? "", { bigint: true });
      return [ino, size, mtimeNs, ctimeNs].join(" ");
    } catch (error) {
      return errorCode(error) ?? "unreadable";
    }
  }

  /** Treats an unreadable users file as empty, so that removed users cannot retain access. */
  async #read(fingerprint: string): Promise<Content> {
    const path = this.#options.path ?? "";
    try {
      const bytes = await readFile(path);
      if (bytes.length > GANETI_USERS_BYTES_MAX)
        throw new Error(`larger than ${GANETI_USERS_BYTES_MAX} bytes`);
      const { users, faults } = parseUsers(decodeTextFile(bytes).normalize("NFC"));
      if (faults.length > 0) this.#log.warn({ path, faults }, "ignored invalid lines in the users file");
      this.#log.info({ path, users: users.size }, "loaded the users file");
      return { fingerprint, users };
    } catch (error) {
      this.#log.warn({ path, cause: errorMessage(error) }, "failed to read the users file");
      return { fingerprint, users: new Map() };
    }
  }
}

/** Parses the users file; a user's last line wins. `faults` lists skipped lines without their content. */
function parseUsers(text: string): {
  readonly users: ReadonlyMap<string, UserEntry>;
  readonly faults: readonly string[];
} {
  const users = new Map<string, UserEntry>();
  const faults: string[] = [];
  for (const [index, line] of text.split("\n").entries()) {
    const [name, password, ...options] = line.trim().split(/\s+/);
    if (name === undefined || name === "" || name.startsWith("#")) continue;
    const secret = password === undefined ? "the password is missing" : parseSecret(password);
    if (typeof secret === "string") faults.push(`line ${index + 1}: ${secret}`);
    else users.set(name, { name, may: permissionOf(options.join(" ")), ...secret });
  }
  return { users, faults };
}

/** Parses the password field of a line in the Ganeti users file, or returns an error message. */
function parseSecret(text: string): Pick<UserEntry, "scheme" | "secret"> | string {
  const [, scheme, rest = ""] = /^\{([^}]*)\}(.*)$/s.exec(text) ?? [];
  if (scheme === undefined) {
    return text.startsWith("{")
      ? "a password that begins with { needs {cleartext} before it"
      : { scheme: "plain", secret: text };
  }
  if (scheme.toLowerCase() === "cleartext") return { scheme: "plain", secret: rest };
  if (scheme.toLowerCase() !== "ha1") return "the password scheme is unknown; use {cleartext} or {HA1}";
  if (!/^[0-9a-f]{32}$/i.test(rest)) return "{HA1} must be followed by an MD5 hash of 32 hex digits";
  return { scheme: "ha1", secret: rest.toLowerCase() };
}

function permissionOf(options: string): FileUser["may"] {
  const named = new Set(options.split(/[\s,]+/).map((option) => option.toLowerCase()));
  if (named.has("write")) return "write";
  return named.has("read") ? "ask" : "look";
}

function constantTimeEqual(a: string, b: string): boolean {
  return timingSafeEqual(hash("sha256", a, "buffer"), hash("sha256", b, "buffer"));
}
