import { DEFAULT_USER, isOpen, portUser, type PortRole } from "#shared/databases/proxy-user-variants.ts";
import type { Login } from "#shared/databases/desired-state.ts";
import {
  CommandReader as ArgumentReader,
  RespProtocolError,
} from "#shared/databases/discovery/resp-command-reader.ts";
import { encode } from "#shared/databases/discovery/resp-encoder.ts";

import { CommandReader, type SentCommand } from "./redis-command-parser.ts";
import { sliceOf, type Filtered, type RequestFilter } from "./request-filter-interface.ts";

/** An incomplete command is buffered up to this size. A longer one cannot be a login and is streamed. */
const LOGIN_BYTES_MAX = 16 * 1024;

const UTF8 = new TextEncoder();

/** The application's login, and the variant of its user that a proxy port uses instead. */
export interface PortLogin {
  readonly login: Login;
  readonly role: PortRole;
  /** Further users that have such a variant. */
  readonly users?: readonly string[] | undefined;
}

/** Replaces the user name in a client's `AUTH` and `HELLO` commands: see shared/databases/proxy-user-variants.ts. Redis still checks the password. */
export class LoginRewriter implements RequestFilter {
  readonly #user: PortLogin;
  readonly #commands = new CommandReader();
  /** The part of an incomplete command that has not been forwarded to Redis. */
  #pending: Uint8Array[] = [];
  /** Bytes received so far of the incomplete Redis command. */
  #size = 0;
  #hasOtherUser = false;
  /** Whether the previous command was CLIENT REPLY, which can suppress the next reply. */
  #maySkipReply = false;

  constructor(user: PortLogin) {
    this.#user = user;
  }

  /** Whether the client has ever tried to log in as a user that has no variant for the port. */
  get hasOtherUser(): boolean {
    return this.#hasOtherUser;
  }

  /** Returns the client's data to send to Redis. Sets `ends` if no more may follow, as its user would be unknown. */
  push(bytes: Uint8Array): Filtered {
    const commands = this.#commands.push(bytes);
    const { pieces, ends } = this.#rewrite(bytes, commands);
    return { pieces, ends, commands };
  }

  #rewrite(bytes: Uint8Array, commands: readonly SentCommand[] | null): Filtered {
    // A login that is not rewritten loses the permission to write at a `safe` port, but would gain it at a read port.
    const isSafe = this.#user.role === "safe";
    // Redis reports the protocol error itself.
    if (commands === null)
      return { pieces: isSafe ? [...this.#pending.splice(0), bytes] : [], ends: !isSafe };
    const pieces: Uint8Array[] = [];
    let [passed, start] = [0, 0];
    const passUpTo = (end: number): void => {
      if (end > passed) pieces.push(...this.#pending.splice(0), sliceOf(bytes, passed, end));
      passed = end;
    };
    for (const { name, subcommand, end } of commands) {
      if (isLogin(name)) {
        passUpTo(start);
        const isWithinLimit = this.#size + end - start <= LOGIN_BYTES_MAX;
        const words = isWithinLimit ? decode([...this.#pending, bytes.subarray(start, end)]) : null;
        if (words === null) return { pieces, ends: true };
        const renamed = this.#rename(name, words);
        if (renamed !== null) {
          pieces.push(UTF8.encode(encode(renamed, 2)));
          this.#pending = [];
          passed = end;
        }
      } else if (name === "reset" && isOpen(this.#user.login)) {
        // RESET returns to the default user, and this client will not log in again. The proxy can do so only where
        // `ReplyBuffer` removes the extra reply.
        passUpTo(end);
        const login = isSafe && !this.#maySkipReply ? implicitLogin(this.#user) : null;
        if (login === null) return { pieces, ends: true };
        pieces.push(login);
      }
      this.#maySkipReply = name === "client" && subcommand === "reply";
      start = end;
      this.#size = 0;
    }
    this.#size += bytes.length - start;
    const next = this.#commands.incompleteName;
    const mayBeLogin = this.#size <= LOGIN_BYTES_MAX && (next === null || isLogin(next));
    passUpTo(mayBeLogin ? start : bytes.length);
    if (passed < bytes.length) this.#pending.push(bytes.subarray(passed));
    return { pieces, ends: false };
  }

  /** Returns the login command with the port's user name, or null to leave it unchanged. */
  #rename(command: "auth" | "hello", sent: readonly string[]): readonly string[] | null {
    const { login, role, users = [] } = this.#user;
    const words = command === "auth" && sent.length === 2 ? sent.toSpliced(1, 0, DEFAULT_USER) : sent;
    // Find the credentials. In HELLO, the syntax is `HELLO version [SETNAME name] AUTH user password`.
    let at = command === "auth" ? 0 : 2;
    while (words[at]?.toLowerCase() === "setname") at += 2;
    const name = words[at]?.toLowerCase() === "auth" ? words[at + 1] : undefined;
    if (name !== undefined && (name === login.name || users.includes(name)))
      return words.with(at + 1, portUser(name, role));
    // Operator-defined users have no port-specific variants.
    this.#hasOtherUser ||= name !== undefined;
    return null;
  }
}

/** The command with which the proxy logs in for an application that sends no login; null: the application sends one. */
export function implicitLogin({ login, role }: PortLogin): Uint8Array | null {
  return isOpen(login) ? UTF8.encode(encode(["AUTH", portUser(login.name, role), ""], 2)) : null;
}

function isLogin(name: string): name is "auth" | "hello" {
  return name === "auth" || name === "hello";
}

function decode(pieces: readonly Uint8Array[]): readonly string[] | null {
  const reader = new ArgumentReader();
  for (const chunk of pieces) reader.push(String.fromCharCode(...chunk));
  try {
    return reader.next();
  } catch (error) {
    if (error instanceof RespProtocolError) return null;
    throw error;
  }
}
