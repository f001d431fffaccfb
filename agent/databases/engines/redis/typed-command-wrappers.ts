import { ErrorReply } from "redis";

import { CfgRefused } from "#agent/databases/engines/engine-interface.ts";
import { splitAddress } from "#agent/databases/engines/address.ts";
import type { Send } from "./connection.ts";
import { DISCONNECT_CLIENTS, endHold, HOLD_WRITES, pauseWrites } from "./fence-commands.ts";
import { parseInfo, type Info } from "./parse-info.ts";
import type { Options } from "./options.ts";
import { CommandUnavailable } from "./unavailable-command.ts";
import { parseUsers, userCommand, type AclUser } from "./acl-user-definitions.ts";

const NUMERIC_OPTIONS = ["maxmemory-samples", "hz"] as const;

export interface ConfigFilesState {
  /** True while Redis's config or ACL file may lack a runtime change. */
  isDirty: boolean;
}

export interface TemporaryOverride {
  readonly set: readonly string[];
  readonly undo: readonly string[];
}

function falseIfRefused(error: unknown): false {
  if (error instanceof ErrorReply) return false;
  throw error;
}

/** Typed wrappers for the Redis commands that the driver uses. Commands sent in the same tick form one pipeline. */
export class RedisCommands {
  /** The `run_id` of the Redis process. */
  readonly runId: string;
  readonly #send: Send;
  readonly #files: ConfigFilesState;
  #lastInfo: Info | null = null;

  constructor(send: Send, files: ConfigFilesState, runId: string) {
    this.runId = runId;
    this.#send = send;
    this.#files = files;
  }

  async info(): Promise<Info> {
    return (this.#lastInfo = parseInfo((await this.#send(["INFO"])) as string));
  }

  /** `INFO` without a round trip if possible. Only the version, `run_id` and replication source are current. */
  async identity(): Promise<Info> {
    return this.#lastInfo ?? this.info();
  }

  /** Returns the options' current values, omitting options that Redis does not support. */
  async options(names: readonly string[]): Promise<Options> {
    const responses = await Promise.all(names.map((name) => this.#send(["CONFIG", "GET", name])));
    return Object.fromEntries((responses as string[][]).filter(({ length }) => length === 2));
  }

  /**
   * Throws `CfgRefused` if Redis would reject the value. Since 7.0, `CONFIG SET` is atomic across options, so adding an
   * invalid second option validates the first without applying it. Older versions accept only one option and validate
   * nothing here.
   */
  async validateOption(name: string, value: string): Promise<void> {
    const other = NUMERIC_OPTIONS.find((one) => one !== name) ?? NUMERIC_OPTIONS[0];
    try {
      await this.#send(["CONFIG", "SET", name, value, other, "none"]);
    } catch (error) {
      if (!(error instanceof ErrorReply) || error instanceof CommandUnavailable) throw error;
      const [, named, reason] = /argument '([^']+)'\) - (.*)$/.exec(error.message) ?? [];
      if (named === name) throw new CfgRefused(name, reason ?? "Redis rejected the value");
    }
  }

  async setOption(name: string, value: string): Promise<void> {
    try {
      await this.#change(["CONFIG", "SET", name, value]);
    } catch (error) {
      if (!(error instanceof ErrorReply) || error instanceof CommandUnavailable) throw error;
      // Use only Redis's error text after the dash: the rest may quote the option's value, which may be a secret.
      throw new CfgRefused(name, / - (.*)$/.exec(error.message)?.[1] ?? "Redis rejected the value");
    }
  }

  async users(): Promise<readonly AclUser[]> {
    return parseUsers((await this.#send(["ACL", "LIST"])) as string[]);
  }

  async setUser(user: AclUser): Promise<void> {
    await this.#change(userCommand(user));
  }

  /** Replaces a user and closes its connections in one pipeline, so that its clients look up the primary again. */
  async setUserAndDisconnect(user: AclUser): Promise<void> {
    await Promise.all([this.setUser(user), this.disconnect(user.name)]);
  }

  /** Closes a Redis user's connections, except the current one. */
  async disconnect(name: string): Promise<void> {
    await this.#send(["CLIENT", "KILL", "TYPE", "normal", "USER", name]);
  }

  async disconnectWithReplicas(name: string): Promise<void> {
    await this.#send(["CLIENT", "KILL", "USER", name]);
  }

  /** Returns `CLIENT LIST`. */
  async clients(): Promise<string> {
    return (await this.#send(["CLIENT", "LIST"])) as string;
  }

  async closeClient(id: string): Promise<void> {
    await this.#send(["CLIENT", "KILL", "ID", id]);
  }

  /** Adds ACL rules to a user's existing rules. */
  async changeUser(name: string, ...rules: readonly string[]): Promise<void> {
    await this.#change(["ACL", "SETUSER", name, ...rules]);
  }

  async removeUser(name: string): Promise<void> {
    await this.#change(["ACL", "DELUSER", name]);
  }

  /** Sets the replication source. Null stops replication. */
  async replicateFrom(address: string | null): Promise<void> {
    const { host, port } = address === null ? { host: "NO", port: "ONE" } : splitAddress(address);
    await this.#change(["REPLICAOF", host, port]);
    this.#lastInfo = null;
  }

  /** Whether a replica has reached its primary, which has yet to respond to its request to sync. */
  async isInHandshake(): Promise<boolean> {
    return ((await this.#send(["ROLE"])) as unknown[])[3] === "handshake";
  }

  async disconnectPrimary(): Promise<void> {
    await this.#send(["CLIENT", "KILL", "TYPE", "master"]);
  }

  /** Makes a replica give up its current attempt to connect, which repeating its primary's address would not. */
  async reconnectTo(address: string): Promise<void> {
    const { host, port } = splitAddress(address);
    await this.#sendAll([
      ["REPLICAOF", host, "0"],
      ["REPLICAOF", host, port],
    ]);
  }

  /** Gives a primary a new replication id, by making it its own replica for an instant. Replicas resync partially. */
  async renewReplicationId({ host, port }: { readonly host: string; readonly port: number }): Promise<void> {
    await this.#sendAll([
      ["REPLICAOF", host, String(port)],
      ["REPLICAOF", "NO", "ONE"],
    ]);
  }

  /** Starts a background save. Returns false if Redis cannot start one now, for example during another. */
  async dump(): Promise<boolean> {
    return this.#send(["BGSAVE"]).then(() => true, falseIfRefused);
  }

  async rewriteAof(): Promise<void> {
    await this.#send(["BGREWRITEAOF"]);
  }

  /** Closes all connections except replication links and the current connection. */
  async disconnectClients(): Promise<void> {
    await this.#sendAll(DISCONNECT_CLIENTS);
  }

  /** Whether Redis can hold writes, which needs version 6.2 and the permission to pause clients. */
  canHoldWrites(): Promise<boolean> {
    return this.#send(pauseWrites(0)).then(() => true, falseIfRefused);
  }

  /** Tries the commands that only the lease watchdog sends. Returns why one is unavailable, or null. */
  async whyWatchdogIsHindered(): Promise<string | null> {
    try {
      await this.#sendAll([
        ["CLIENT", "ID"],
        ["XREAD", "STREAMS", "muster:probe", "$"],
      ]);
    } catch (error) {
      if (error instanceof CommandUnavailable) return error.message;
      falseIfRefused(error);
    }
    return null;
  }

  /** Fences Redis so that writes wait. See fence-commands.ts. */
  async holdWrites(): Promise<void> {
    await Promise.all(HOLD_WRITES.map((command) => this.#change(command)));
  }

  /** Lets waiting writes proceed, to be executed or rejected. A Redis that cannot hold writes has none. */
  async endHold(lag: string): Promise<void> {
    await this.#sendAll(endHold(lag)).catch(falseIfRefused);
  }

  /**
   * Rewrites Redis's config and ACL files, so that changes survive a restart.
   *
   * @param overrides Settings that go into the files but are never visible to clients.
   */
  async save(overrides: readonly TemporaryOverride[] = []): Promise<void> {
    const { aclfile = "" } = await this.options(["aclfile"]);
    const commands = [
      ...overrides.map(({ set }) => set),
      ["CONFIG", "REWRITE"],
      ...(aclfile === "" ? [] : [["ACL", "SAVE"]]),
      ...overrides.map(({ undo }) => undo),
    ];
    try {
      const responses = await this.#sendAll([["MULTI"], ...commands, ["EXEC"]]);
      const failed = (responses.at(-1) as unknown[]).find((response) => response instanceof Error);
      if (failed !== undefined) throw failed;
    } catch (error) {
      if (!(error instanceof ErrorReply && error.message.startsWith("OOM "))) throw error;
      // Redis rejects transactions when out of memory, but still runs a single pipeline without interleaving.
      await this.#sendAll(commands);
    }
  }

  #sendAll(commands: readonly (readonly string[])[]): Promise<readonly unknown[]> {
    return Promise.all(commands.map((command) => this.#send(command)));
  }

  async #change(command: readonly string[]): Promise<void> {
    this.#files.isDirty = true;
    await this.#send(command);
  }
}
