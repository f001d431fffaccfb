import { setTimeout as sleep } from "node:timers/promises";

import { Option, type Command } from "commander";

import { CliError, type Target } from "#agent/cli/client/api-client.ts";
import { reviewLosses } from "#agent/cli/command/confirm-data-loss.ts";
import {
  decimalNumber,
  wholeNumber,
  print,
  readSecret,
  targetOf,
  type ConnectionOptions,
  clientCommand,
} from "#agent/cli/command/connection-options.ts";
import { readOptionChange } from "#agent/cli/command/engine-options.ts";
import { runJob } from "#agent/cli/command/jobs.ts";
import { withNewPasswordOption, type NewPassword } from "#agent/cli/command/read-or-generate-password.ts";
import { lastValues } from "#agent/cli/command/repeated-values.ts";
import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { forcedIf, nativeRequest } from "#shared/contract/native-request.ts";
import { isWarningLine } from "#shared/lib/log-warnings.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";
import { parseSizeMib } from "#shared/lib/parse-size.ts";

import { DATABASE_HELP, fetchDatabaseAccess, isDumpFile, uploadDump } from "./database-client.ts";
import { chosenPassword } from "./database-logins.ts";
import { formatDatabase } from "./format-database.ts";
import { momentOption } from "./parse-moment.ts";
import { formatWithQueries, withSlowestQueries } from "./slowest-queries.ts";

const SETTLE_POLLS_MAX = 20;
const POLL_INTERVAL_MS = 300;

interface Settings {
  readonly replicas?: string;
  readonly memory?: string;
  readonly disk?: string;
  readonly extensions?: string;
  readonly durability?: string;
  readonly port?: string;
  readonly tls?: string;
  readonly sharding?: string;
  readonly weight?: number;
  readonly option?: readonly string[];
}

interface CreateOptions extends Settings, NewPassword {
  readonly engine?: string;
  readonly engineVersion?: number;
  readonly locale?: string;
  readonly from?: string;
  readonly at?: number | "latest";
  readonly fromPasswordFile?: string;
}

interface ChangeOptions extends Settings {
  readonly name?: string;
  readonly readPort?: string;
  readonly backupEvery?: number | "default";
  readonly acceptCollation?: true;
  readonly refuseDirectWrites?: true;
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
  withNewPasswordOption(
    clientCommand(databases, "create", "create a replicated database and show how to connect to it"),
  )
    .argument("<name>", "database name that applications use")
    .option(
      "--engine <engine>",
      "redis, valkey, tarantool or postgres (default: redis; with --sharding, tarantool)",
    )
    .option(
      "--engine-version <major>",
      "PostgreSQL's major version (default: the newest that enough hosts have)",
      wholeNumber(1, 999),
    )
    .option(
      "--replicas <number>",
      "number of replicas including the primary, one per host (default: 3, or fewer until there are three hosts)",
    )
    .option("--memory <size>", "memory limit for the data, such as 512M or 2G")
    .option("--disk <size>", "disk space that each replica of a PostgreSQL reserves (default: 2G)")
    .option("--extensions <names>", "PostgreSQL extensions to create, separated by commas")
    .option(
      "--locale <name>",
      "how a PostgreSQL sorts text, such as en_US.UTF-8 (default: as in --from, else C.UTF-8)",
    )
    .option(
      "--durability <mode>",
      "`fast` acknowledges writes immediately, `safe` only after they are replicated (default: safe; fast for a cache that evicts any key)",
    )
    .option(
      "--port <number>",
      "port on every host that proxies to the primary (default: a free port, only on cluster addresses and loopback)",
    )
    .addOption(tlsOption())
    .addOption(shardingOption())
    .addOption(weightOption())
    .option("--option <name=value>", "set an engine option", collectOption)
    .option(
      "--from <source>",
      "start with the data of a backup, a database's latest backup, a file (RDB or pg_dump), a Redis to follow (redis://HOST:PORT), or a PostgreSQL to copy (postgresql://USER@HOST/DATABASE)",
    )
    .addOption(momentOption())
    .option("--from-password-file <file>", "file with the password for the URL of --from")
    .action(async (name: string, options: ConnectionOptions & CreateOptions) => {
      const target = await targetOf(options);
      const { engine, from = "", fromPasswordFile } = options;
      const settings = buildChangeRequest(options);
      const password = await chosenPassword(options);
      const data = isDumpFile(from)
        ? { from_file: await uploadDump(target, from) }
        : { from: options.from, from_password: fromPasswordFile && (await readSecret(fromPasswordFile)) };
      const creation = nativeRequest("POST /databases", {
        body: {
          ...settings,
          name,
          at: options.at,
          engine,
          version: options.engineVersion,
          locale: options.locale,
          password,
          ...data,
        },
      });
      const { log } = await runJob(target, creation);
      const generated = password === undefined ? ["The database has a new password."] : [];
      const lines = log.map(({ text }) => text);
      const notes = from === "" ? lines.filter(isWarningLine) : [...lines, ...generated];
      const access = await waitUntilSettled(target, name);
      print(options, { ...access, ...(notes.length > 0 && { notes }) }, () => withNotes(notes, access));
    });

  clientCommand(
    databases,
    "cutover",
    "stop following the Redis that a database was created from, and accept writes",
  )
    .argument("<name>", DATABASE_HELP)
    .option("--force", "do not wait for that Redis's last writes, which are then lost")
    .action(async (name: string, { force, ...options }: ConnectionOptions & Pick<ChangeOptions, "force">) => {
      const target = await targetOf(options);
      const request = nativeRequest("POST /databases/sets/:set/cutover", { set: name, body: { force } });
      await reviewLosses(target, options, { ...request, promptsInDoubt: true });
      const { log } = await runJob(target, request);
      const notes = log.map(({ text }) => text);
      const access = await waitUntilSettled(target, name);
      print(options, { ...access, ...(notes.length > 0 && { notes }) }, () => withNotes(notes, access));
    });

  clientCommand(databases, "show", "show a database's primary, replicas and connection details")
    .argument("<name>", DATABASE_HELP)
    .action(async (name: string, options: ConnectionOptions) => {
      const target = await targetOf(options);
      const access = await withSlowestQueries(target, await fetchDatabaseAccess(target, name));
      print(options, access, () => formatWithQueries(access, Date.now()));
    });

  clientCommand(databases, "scale", "change the number of replicas of a database")
    .argument("<name>", DATABASE_HELP)
    .argument("<replicas>", "number of replicas including the primary, one per host")
    .option("--force", "scale even if that also applies a pending memory limit that evicts data")
    .action(
      async (name: string, replicas: string, options: ConnectionOptions & Pick<ChangeOptions, "force">) => {
        const target = await targetOf(options);
        const request = nativeRequest("POST /databases/sets/:set/scale", {
          set: name,
          body: { replicas: Number(replicas) },
        });
        const isAccepted = await reviewLosses(target, options, { ...request, force: options.force });
        const { log } = await runJob(target, forcedIf(isAccepted, request));
        const access = await waitUntilSettled(target, name);
        print(options, access, () => withNotes(log.map(({ text }) => text).filter(isWarningLine), access));
      },
    );

  clientCommand(databases, "switchover", "promote another replica to primary without losing writes")
    .argument("<name>", DATABASE_HELP)
    .option("--to <host>", "host of the replica to promote (default: the best candidate)")
    .option(
      "--force",
      "if there is no primary, promote the replica anyway and lose the writes that it has not received",
    )
    .action(async (name: string, { to, force, ...options }: ConnectionOptions & SwitchoverOptions) => {
      const target = await targetOf(options);
      const request = nativeRequest("POST /databases/sets/:set/switch", { set: name, body: { to, force } });
      await reviewLosses(target, options, request);
      await runJob(target, request);
      const access = await waitUntilSettled(target, name);
      print(options, access, () => formatDatabase(access, Date.now()));
    });

  clientCommand(
    databases,
    "upgrade",
    "restart a database's replicas one at a time with the installed engine and libraries",
  )
    .argument("<name>", DATABASE_HELP)
    .option("--restart", "also restart replicas that already run the latest installed version")
    .action(
      async (name: string, { restart, ...options }: ConnectionOptions & { readonly restart?: true }) => {
        const target = await targetOf(options);
        const request = nativeRequest("POST /databases/sets/:set/upgrade", { set: name, body: { restart } });
        await reviewLosses(target, options, { ...request, warns: true });
        const { log } = await runJob(target, request);
        const done =
          log.length === 0
            ? ["all replicas already run the latest installed version"]
            : [...new Set(log.map(({ text }) => text))];
        const access = await waitUntilSettled(target, name);
        print(options, access, () => withNotes(done, access));
      },
    );

  clientCommand(databases, "change", "change a database's settings or name while it stays online")
    .argument("<name>", DATABASE_HELP)
    .argument("[settings...]", "additional engine options as NAME=VALUE, the same as --option")
    .option("--name <name>", "new database name")
    .option(
      "--memory <size>",
      "memory limit for the data, such as 512M or 2G; `none` uses the engine's default",
    )
    .option("--disk <size>", "disk space that each replica of a PostgreSQL reserves")
    .option("--extensions <names>", "all PostgreSQL extensions to create, separated by commas, or `none`")
    .option(
      "--durability <mode>",
      "`fast` acknowledges writes immediately, `safe` only after they are replicated",
    )
    .option("--replicas <number>", "number of replicas including the primary, one per host")
    .option("--port <number>", "port on all addresses of every host that proxies to the primary")
    .option(
      "--read-port <number>",
      "port on every host that proxies to a read-only replica; `none` disables it",
    )
    .option(
      "--option <name=value>",
      `set an engine option; NAME= resets it to its default, and 'NAME=""' makes it empty`,
      collectOption,
    )
    .addOption(tlsOption())
    .addOption(shardingOption())
    .addOption(weightOption())
    .option(
      "--backup-every <hours>",
      "hours between backups; 0 if it needs none; `default` uses the setting",
      (text) => (text === "default" ? text : wholeNumber(0, 8760)(text.replace(/h$/i, ""))),
    )
    .option("--accept-collation", "record that a PostgreSQL was reindexed after its hosts' collation changed")
    .option("--refuse-direct-writes", "has no effect: every `safe` Redis accepts writes only on its port")
    .option("--new-password", "replace the application's password at once; see also `logins rotate`")
    .option("--force", "apply the change even if it evicts data, or strands or doubles buckets")
    .action(async (name: string, more: readonly string[], options: ConnectionOptions & ChangeOptions) => {
      const body = buildChangeRequest({ ...options, option: [...(options.option ?? []), ...more] });
      if (Object.keys(body).length === 0)
        throw new CliError("no changes were specified; see `muster databases change --help`");
      const target = await targetOf(options);
      const { replicaset } = await fetchDatabaseAccess(target, name);
      const request = nativeRequest("PATCH /databases/sets/:set", { set: replicaset, body });
      const isAccepted = await reviewLosses(target, options, { ...request, force: options.force });
      const { log } = await runJob(target, forcedIf(isAccepted, request));
      const access = await waitUntilSettled(target, replicaset);
      const notes = log.map(({ text }) => text);
      print(options, access, () => withNotes(notes, access));
    });

  clientCommand(databases, "delete", "take a final backup of a database, then delete it from all hosts")
    .argument("<name>", DATABASE_HELP)
    .option("--no-backup", "skip the final backup; the data is lost permanently")
    .option("--force", "confirm the operation without a prompt, even for a shard that holds buckets")
    .action(async (name: string, options: ConnectionOptions & DeleteOptions) => {
      const target = await targetOf(options);
      const { nodes, replicaset, copies: replicas } = await fetchDatabaseAccess(target, name);
      const hosts = nodes.map(({ host }) => host).join(", ");
      const request = nativeRequest("DELETE /databases/sets/:set", {
        set: replicaset,
        query: { backup: options.backup },
      });
      const isAccepted = await reviewLosses(target, options, {
        ...request,
        force: options.force,
      });
      if (!isAccepted && options.yes !== true)
        throw new CliError(
          `this would stop ${name} and delete its data on ${hosts}${options.backup ? "; a final backup would be kept" : ""}${replicas === null ? "; replicas declared in their hosts' settings would keep running standalone" : ""}; use --force to confirm`,
        );
      const job = await runJob(target, forcedIf(isAccepted, request));
      print(options, job, () => escapeControls(`deleted database ${name} on ${hosts}`));
    });
}

function buildChangeRequest(options: ChangeOptions): object {
  const {
    name,
    memory,
    durability,
    replicas,
    port,
    readPort,
    tls,
    option = [],
    newPassword,
    backupEvery,
  } = options;
  const settings = option.map(readOptionChange);
  return {
    ...(name !== undefined && { name }),
    ...(memory !== undefined && { memory_mb: memory === "none" ? null : mebibytes(memory) }),
    ...(options.disk !== undefined && { disk_mb: mebibytes(options.disk) }),
    ...(options.extensions !== undefined && {
      extensions: options.extensions === "none" ? [] : (options.extensions.match(/[^\s,]+/g) ?? []),
    }),
    ...(durability !== undefined && { durability }),
    ...(replicas !== undefined && { replicas: Number(replicas) }),
    ...(port !== undefined && { port: Number(port) }),
    ...(readPort !== undefined && { read_port: readPort === "none" ? null : Number(readPort) }),
    ...(tls !== undefined && { tls }),
    ...(options.sharding !== undefined && { sharding: options.sharding }),
    ...(options.weight !== undefined && { weight: options.weight }),
    ...(backupEvery !== undefined && { backup_interval_h: backupEvery === "default" ? null : backupEvery }),
    ...(settings.length > 0 && { options: lastValues(settings) }),
    ...(options.acceptCollation === true && { accept_collation: true }),
    ...(options.refuseDirectWrites === true && { direct_writes: false }),
    ...(newPassword === true && { new_password: true }),
  };
}

function shardingOption(): Option {
  const help =
    "a Tarantool's role in `muster sharding`: store buckets, or route requests on all its replicas";
  return new Option("--sharding <role>", help).choices(["shard", "router", "none"]);
}

function weightOption(): Option {
  const help = "a shard's share of the buckets, relative to the others (initially 1)";
  return new Option("--weight <number>", help).argParser(decimalNumber);
}

function tlsOption(): Option {
  const help =
    "TLS for Redis or PostgreSQL, from the cluster's CA; `optional` also accepts plaintext clients";
  return new Option("--tls <mode>", help).choices(["required", "optional", "off"]);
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

function mebibytes(text: string): number {
  const size = parseSizeMib(text) ?? 0;
  if (size < 1) throw new CliError(`'${text}' is not a valid size; use a value such as 512M or 2G`);
  return size;
}
