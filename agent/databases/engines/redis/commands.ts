import { ErrorReply } from "redis";

import { CfgRefused } from "#agent/databases/engines/engine.ts";
import { splitAddress } from "./address.ts";
import type { Send } from "./connection.ts";
import { parseInfo } from "./info.ts";
import type { Info } from "./info.ts";
import type { Options } from "./options.ts";
import { parseUsers, userCommand } from "./users.ts";
import type { AclUser } from "./users.ts";

/** Options that are numbers. */
const NUMBERS = ["maxmemory-samples", "hz"] as const;

export interface FilesState {
  /** True while Redis's own files may lack something that was changed. */
  behind: boolean;
}

/** Two commands, the second of which undoes the first. */
export interface Temporary {
  readonly set: readonly string[];
  readonly putBack: readonly string[];
}

/** The commands that the driver needs. */
export class RedisCommands {
  readonly #send: Send;
  readonly #files: FilesState;

  constructor(send: Send, files: FilesState) {
    this.#send = send;
    this.#files = files;
  }

  async info(): Promise<Info> {
    return parseInfo((await this.#send(["INFO"])) as string);
  }

  /** Without those that Redis does not know. */
  async options(names: readonly string[]): Promise<Options> {
    const answers = await Promise.all(names.map((name) => this.#send(["CONFIG", "GET", name])));
    return Object.fromEntries((answers as string[][]).filter(({ length }) => length === 2));
  }

  /**
   * Throws CfgRefused when Redis would not take the value. From 7.0 on it takes several options or none, and has none of them take effect before it knows all:
   * so with one beside it that is wrong, nothing changes. Older ones take one only, and judge nothing.
   */
  async tryOption(name: string, value: string): Promise<void> {
    const other = NUMBERS.find((one) => one !== name) ?? NUMBERS[0];
    try {
      await this.#send(["CONFIG", "SET", name, value, other, "none"]);
    } catch (error) {
      if (!(error instanceof ErrorReply)) throw error;
      const [, named, reason] = /argument '([^']+)'\) - (.*)$/.exec(error.message) ?? [];
      if (named === name) throw new CfgRefused(name, reason ?? "Redis refuses the value");
    }
  }

  async setOption(name: string, value: string): Promise<void> {
    try {
      await this.#change(["CONFIG", "SET", name, value]);
    } catch (error) {
      if (!(error instanceof ErrorReply)) throw error;
      // Only what follows the dash is sure not to quote the value, which may be a secret.
      throw new CfgRefused(name, / - (.*)$/.exec(error.message)?.[1] ?? "Redis refuses the value");
    }
  }

  async users(): Promise<readonly AclUser[]> {
    return parseUsers((await this.#send(["ACL", "LIST"])) as string[]);
  }

  /** In place of one with its name. */
  async setUser(user: AclUser): Promise<void> {
    await this.#change(userCommand(user));
  }

  /** The same, and closes the user's connections in the same pipeline, so that its clients look up the primary again. */
  async setUserAndDisconnect(user: AclUser): Promise<void> {
    await Promise.all([this.setUser(user), this.disconnect(user.name)]);
  }

  /** Closes a user's connections, except this one. */
  async disconnect(name: string): Promise<void> {
    await this.#send(["CLIENT", "KILL", "TYPE", "normal", "USER", name]);
  }

  /** On top of what it has. */
  async changeUser(name: string, ...rules: readonly string[]): Promise<void> {
    await this.#change(["ACL", "SETUSER", name, ...rules]);
  }

  async removeUser(name: string): Promise<void> {
    await this.#change(["ACL", "DELUSER", name]);
  }

  /** Null: from nobody. */
  async replicateFrom(address: string | null): Promise<void> {
    const { host, port } = address === null ? { host: "NO", port: "ONE" } : splitAddress(address);
    await this.#change(["REPLICAOF", host, port]);
  }

  /** Begins to write all data to a file. False: it cannot begin now, as while it writes another one. */
  async dump(): Promise<boolean> {
    return this.#send(["BGSAVE"]).then(
      () => true,
      (error: unknown) => {
        if (error instanceof ErrorReply) return false;
        throw error;
      },
    );
  }

  /** But for replicas, and the connection that this goes over. */
  async endClients(): Promise<void> {
    for (const type of ["normal", "pubsub"])
      await this.#send(["CLIENT", "KILL", "TYPE", type, "SKIPME", "yes"]);
  }

  /**
   * Writes Redis's own files, so that what was changed outlasts a restart of the database.
   *
   * @param asIf in the files, these are in force; in Redis, no client notices them
   */
  async save(asIf: readonly Temporary[] = []): Promise<void> {
    const { aclfile = "" } = await this.options(["aclfile"]);
    const commands = [
      ...asIf.map(({ set }) => set),
      ["CONFIG", "REWRITE"],
      ...(aclfile === "" ? [] : [["ACL", "SAVE"]]),
      ...asIf.map(({ putBack }) => putBack),
    ];
    try {
      const answers = await this.#sendAll([["MULTI"], ...commands, ["EXEC"]]);
      const failed = (answers.at(-1) as unknown[]).find((answer) => answer instanceof Error);
      if (failed !== undefined) throw failed;
    } catch (error) {
      if (!(error instanceof ErrorReply && error.message.startsWith("OOM "))) throw error;
      // A Redis whose memory is full takes no transactions, but what comes in one piece it still does in one go.
      await this.#sendAll(commands);
    }
  }

  #sendAll(commands: readonly (readonly string[])[]): Promise<readonly unknown[]> {
    return Promise.all(commands.map((command) => this.#send(command)));
  }

  async #change(command: readonly string[]): Promise<void> {
    this.#files.behind = true;
    await this.#send(command);
  }
}
