import { setTimeout as sleep } from "node:timers/promises";

import type { Command } from "commander";

import { DatabaseAccess } from "#shared/contract/databases.ts";
import { parseSizeMib } from "#shared/lib/parse-size.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import { readSetting } from "./engine-options.ts";
import { callAndParse, CliError, parserOf, type Target } from "./api-client.ts";
import { print, targetOf, type ConnectionOptions, clientCommand } from "./connection-options.ts";
import { formatDatabase } from "./format-database.ts";
import { runJob } from "./jobs.ts";
import { forcedIf, reviewLosses } from "./confirm-data-loss.ts";

const PATH = "/muster/v1/databases";
const SETTLE_POLLS_MAX = 20;
const POLL_INTERVAL_MS = 300;
const DATABASE_HELP = "what applications call it, or the uuid of its replica set";
const pathOf = (database: string): string => `${PATH}/sets/${encodeURIComponent(database)}`;

interface CreateOptions {
  readonly engine?: string;
  readonly copies?: string;
  readonly memory?: string;
  readonly promise?: string;
  readonly port?: string;
  readonly from?: string;
}

interface ChangeOptions extends Omit<CreateOptions, "engine" | "from"> {
  readonly name?: string;
  readonly readPort?: string;
  readonly option?: readonly string[];
  readonly newPassword?: true;
  readonly force?: true;
}

interface SwitchoverOptions {
  readonly to?: string;
  readonly force?: true;
}

interface DeleteOptions {
  readonly backup: boolean;
  readonly force?: true;
}

/** Registers the `muster databases` subcommands that act on a whole replica set, addressed by database name. */
export function databaseLifecycleCommands(databases: Command): void {
  clientCommand(databases, "create", "make a replicated database, and tell how to connect to it")
    .argument("<name>", "what applications call it")
    .option("--engine <engine>", "redis, which it is when left out, valkey or tarantool")
    .option("--copies <number>", "on as many hosts; 3, or as many as there are")
    .option("--memory <size>", "what its data may use, such as 512M or 2G")
    .option("--promise <promise>", "fast, or safe: a write is answered once others have it")
    .option("--port <number>", "on which every host leads to it; one that is free when left out")
    .option(
      "--from <backup>",
      "with the data and settings of this backup, or of the newest one of that database",
    )
    .action(async (name: string, options: ConnectionOptions & CreateOptions) => {
      const target = await targetOf(options);
      const { engine, copies, memory, promise, port, from } = options;
      const body = {
        name,
        engine,
        from,
        ...(copies === undefined ? {} : { copies: Number(copies) }),
        ...(memory === undefined ? {} : { memory_mb: mebibytes(memory) }),
        promise,
        ...(port === undefined ? {} : { port: Number(port) }),
      };
      const { log } = await runJob(target, "POST", PATH, body);
      const notes = from === undefined ? [] : [...log.map(({ text }) => text), "The password is new."];
      const access = await waitUntilSettled(target, name);
      print(options, { ...access, ...(notes.length > 0 && { notes }) }, () => withNotes(notes, access));
    });

  clientCommand(databases, "show", "tell who takes the writes of a database, and how to connect")
    .argument("<name>", DATABASE_HELP)
    .action(async (name: string, options: ConnectionOptions) => {
      const access = await fetchDatabaseAccess(await targetOf(options), name);
      print(options, access, () => formatDatabase(access, Date.now()));
    });

  clientCommand(databases, "scale", "give a replicated database more copies, or fewer")
    .argument("<name>", DATABASE_HELP)
    .argument("<copies>", "on as many hosts")
    .option("--force", "also when a staged memory limit evicts data")
    .action(
      async (name: string, copies: string, options: ConnectionOptions & Pick<ChangeOptions, "force">) => {
        const target = await targetOf(options);
        const path = `${pathOf(name)}/scale`;
        const body = { copies: Number(copies) };
        const { force } = options;
        const isAccepted = await reviewLosses(target, options, { method: "POST", path, body, force });
        await runJob(target, "POST", forcedIf(isAccepted, path), body);
        const access = await waitUntilSettled(target, name);
        print(options, access, () => formatDatabase(access, Date.now()));
      },
    );

  clientCommand(databases, "switch", "let another copy of a database take the writes, without losing any")
    .argument("<name>", DATABASE_HELP)
    .option("--to <host>", "the host that has that copy; whichever is best when left out")
    .option("--force", "where nobody takes the writes: go on with what that copy has, and lose what it lacks")
    .action(async (name: string, { to, force, ...options }: ConnectionOptions & SwitchoverOptions) => {
      const target = await targetOf(options);
      const path = `${pathOf(name)}/switch`;
      const body = { to, force };
      await reviewLosses(target, options, { method: "POST", path, body });
      await runJob(target, "POST", path, body);
      const access = await waitUntilSettled(target, name);
      print(options, access, () => formatDatabase(access, Date.now()));
    });

  clientCommand(
    databases,
    "upgrade",
    "restart the copies of a database one by one with the program that is installed now",
  )
    .argument("<name>", DATABASE_HELP)
    .option("--restart", "also those that run the newest one already")
    .action(
      async (name: string, { restart, ...options }: ConnectionOptions & { readonly restart?: true }) => {
        const target = await targetOf(options);
        const path = `${pathOf(name)}/upgrade`;
        const body = { restart };
        await reviewLosses(target, options, { method: "POST", path, body, warns: true });
        const { log } = await runJob(target, "POST", path, body);
        const done =
          log.length === 0
            ? ["all copies run the newest version already"]
            : [...new Set(log.map(({ text }) => text))];
        const access = await waitUntilSettled(target, name);
        print(options, access, () => withNotes(done, access));
      },
    );

  clientCommand(
    databases,
    "change",
    "change a database on all its hosts while it serves, or give one its name",
  )
    .argument("<name>", DATABASE_HELP)
    .argument("[settings...]", "more of what --option takes")
    .option("--name <name>", "what applications call it from now on")
    .option("--memory <size>", "what its data may use, such as 512M or 2G; none: as much as its engine takes")
    .option("--promise <promise>", "fast, or safe: a write is answered once others have it")
    .option("--copies <number>", "on as many hosts")
    .option("--port <number>", "on which every host leads to it")
    .option("--read-port <number>", "on which every host leads to a copy that only reads; none: nowhere")
    .option(
      "--option <name=value>",
      "an option of its engine; NAME= gives it its default again",
      collectOption,
    )
    .option("--new-password", "draw another password for its applications, and tell it")
    .option("--force", "also when the data does not fit in the new memory limit")
    .action(async (name: string, more: readonly string[], options: ConnectionOptions & ChangeOptions) => {
      const body = buildChangeRequest({ ...options, option: [...(options.option ?? []), ...more] });
      if (Object.keys(body).length === 0)
        throw new CliError("nothing is to change; muster databases change --help lists what can be");
      const target = await targetOf(options);
      const { replicaset } = await fetchDatabaseAccess(target, name);
      const path = pathOf(replicaset);
      const { force } = options;
      const isAccepted = await reviewLosses(target, options, { method: "PATCH", path, body, force });
      const { log } = await runJob(target, "PATCH", forcedIf(isAccepted, path), body);
      const access = await waitUntilSettled(target, replicaset);
      const notes = log.map(({ text }) => text);
      print(options, access, () => withNotes(notes, access));
    });

  clientCommand(
    databases,
    "delete",
    "back up the data of a database for the last time, and end it on all its hosts",
  )
    .argument("<name>", DATABASE_HELP)
    .option("--no-backup", "its data goes for good")
    .option("--force", "do it: without this, it is only told what would be done")
    .action(async (name: string, options: ConnectionOptions & DeleteOptions) => {
      const target = await targetOf(options);
      const { nodes, replicaset, copies } = await fetchDatabaseAccess(target, name);
      const hosts = nodes.map(({ host }) => host).join(", ");
      const path = `${pathOf(replicaset)}?backup=${options.backup}`;
      const force = options.force ?? options.yes;
      if (!(await reviewLosses(target, options, { method: "DELETE", path, force })))
        throw new CliError(
          `${name} would end on ${hosts}, and its data would go there${options.backup ? "; a last backup stays" : ""}${copies === null ? "; copies that the settings of their hosts declare go on by themselves, each alone" : ""}; --force does it`,
        );
      const job = await runJob(target, "DELETE", path);
      print(options, job, () => escapeControls(`${name} is deleted on ${hosts}`));
    });
}

function buildChangeRequest(options: ChangeOptions): object {
  const { name, memory, promise, copies, port, readPort, option = [], newPassword } = options;
  const settings = option.map((text) => {
    const [key, value] = readSetting(text, "NAME= gives an option its default again");
    return [key, value === "" ? null : value] as const;
  });
  return {
    ...(name !== undefined && { name }),
    ...(memory !== undefined && { memory_mb: memory === "none" ? null : mebibytes(memory) }),
    ...(promise !== undefined && { promise }),
    ...(copies !== undefined && { copies: Number(copies) }),
    ...(port !== undefined && { port: Number(port) }),
    ...(readPort !== undefined && { read_port: readPort === "none" ? null : Number(readPort) }),
    ...(settings.length > 0 && { options: Object.fromEntries(settings) }),
    ...(newPassword === true && { new_password: true }),
  };
}

function collectOption(text: string, before: readonly string[] = []): readonly string[] {
  return [...before, text];
}

function withNotes(notes: readonly string[], access: DatabaseAccess): string {
  const text = formatDatabase(access, Date.now());
  return notes.length === 0 ? text : [...notes.map(escapeControls), "", text].join("\n");
}

/** Returns the database's status once its replicas follow the primary after a change, or when the polls run out. */
async function waitUntilSettled(target: Target, name: string): Promise<DatabaseAccess> {
  for (let attempt = 1; ; attempt += 1) {
    const access = await fetchDatabaseAccess(target, name);
    const isSettled = access.nodes.every(({ state, error }) => state !== "waits" && error === null);
    if (isSettled || attempt >= SETTLE_POLLS_MAX) return access;
    await sleep(POLL_INTERVAL_MS);
  }
}

export function fetchDatabaseAccess(target: Target, name: string): Promise<DatabaseAccess> {
  return callAndParse(target, "GET", pathOf(name), parserOf(DatabaseAccess));
}

function mebibytes(text: string): number {
  const size = parseSizeMib(text) ?? 0;
  if (size < 1) throw new CliError(`'${text}' is no size such as 512M or 2G`);
  return size;
}
