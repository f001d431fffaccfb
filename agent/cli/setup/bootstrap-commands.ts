import { Option, type Command } from "commander";

import { CliError, type Credentials, type Target } from "#agent/cli/client/api-client.ts";
import {
  readCredentials,
  print,
  readSecret,
  splitList,
  targetOf,
  wholeNumber,
  fetchAndPrint,
  type ConnectionOptions,
  clientCommand,
} from "#agent/cli/command/connection-options.ts";
import { allowImages, withAllowImagesOption, type AllowImages } from "#agent/cli/images/allow-images.ts";
import { printError, printLine } from "#agent/cli/output/terminal-output.ts";
import { JOIN_TOKEN_PREFIX, type BootstrapStep } from "#shared/contract/bootstrap.ts";

import {
  failureOf,
  outcomeText,
  previewRecovery,
  formatRecoveryPreview,
  readBootstrap,
  runBootstrap,
  formatBootstrapProgress,
  stepText,
  type BootstrapProgress,
  warnAboutStoredBackup,
} from "./bootstrap-client.ts";
import {
  connectToStore,
  joinCommands,
  readKeyFiles,
  storeOf,
  withKeyFileOptions,
  withStoreOptions,
  type StoreOptions,
} from "./recover-from-store.ts";

/** The cluster administrator who authorizes a bootstrap request. `--user` only authenticates the call to the agent. */
export interface AdminOptions {
  readonly admin?: string;
  readonly adminPasswordFile?: string;
}

type BootstrapAuth = Credentials | { readonly token: string };

interface BootstrapOptions extends ConnectionOptions, AdminOptions {
  readonly address?: string;
  readonly uid?: number;
  readonly rackId?: string;
  readonly overrideRackId?: true;
}

const REHEARSAL_NOTE =
  "This is a rehearsal: the backup store is read-only, and workloads stay stopped until you start them by name.";
const UID_MAX = 2 ** 31 - 1;

export function bootstrapCommands(program: Command): void {
  withAdminOptions(clientCommand(program, "create", "create a new cluster on this host"))
    .argument("<name>", "the cluster's name, such as my.cluster")
    .addOption(addressOption())
    .option("--rack-id <rack>", "the rack or zone that this host is in")
    .option("--rack-aware", "require every host in the cluster to specify its rack")
    .action(async (name: string, options: BootstrapOptions & { rackAware?: true }) => {
      const credentials = await credentialsOf(options);
      if (credentials === null) {
        throw new CliError("a cluster needs an administrator; specify --admin and --admin-password-file");
      }
      const policy = options.rackAware === true ? { policy: { rack_aware: true } } : {};
      const body = { cluster: { name }, node: nodeOf(options), ...policy };
      await run(options, "create_cluster", credentials, body);
    });

  withKeyFileOptions(
    withAllowImagesOption(withAdminOptions(clientCommand(program, "join", "join this host to a cluster"))),
  )
    .argument("[token or host...]", "a join token, or cluster members to contact as HOST or HOST:PORT")
    .addOption(addressOption())
    .option("--token-file <file>", "file with a join token; - reads from stdin")
    .option("--uid <n>", "replace the failed host that has this uid", wholeNumber(1, UID_MAX))
    .option("--rack-id <rack>", "the rack or zone that this host is in")
    .option("--override-rack-id", "allow replacing a host that was in another rack")
    .action(
      async (
        args: readonly string[],
        options: BootstrapOptions & AllowImages & StoreOptions & { tokenFile?: string },
      ) => {
        const nodes = args.filter((text) => !text.startsWith(JOIN_TOKEN_PREFIX)).flatMap(splitList);
        const token = await tokenOf(args, options.tokenFile);
        const login = await credentialsOf(options);
        if ((token === null) === (login === null)) {
          throw new CliError(
            "specify either a join token (run `muster token create` on a member), or --admin and --admin-password-file",
          );
        }
        if (token === null && nodes.length === 0)
          throw new CliError("specify the address of a cluster member to join through");
        const keys = await readKeyFiles(options);
        if (options.allowImages) await allowImages(await targetOf(options));
        const auth = token === null ? login : { token };
        await run(options, "join_cluster", auth, { cluster: { nodes }, node: nodeOf(options) });
        if (Object.keys(keys).length > 0)
          await connectToStore(withFallbackCredentials(await targetOf(options), auth), keys, options);
      },
    );

  withStoreOptions(
    withAllowImagesOption(
      withAdminOptions(
        clientCommand(program, "recover", "recover a lost cluster from a copy of its registry"),
      ),
    ),
  )
    .argument("[host...]", "hosts that may have a newer copy of the registry, as HOST or HOST:PORT")
    .option(
      "--file <file>",
      "registry backup on the agent's host: an absolute path, or one relative to `persistent_path`",
    )
    .addOption(addressOption())
    .option("--cluster <name>", "the cluster's name, if the backup store holds several")
    .option("--uid <n>", "uid of the former member that this host replaces", wholeNumber(1, UID_MAX))
    .option("--rack-id <rack>", "the rack or zone that this host is in")
    .option("--override-rack-id", "allow this host to be in a different rack than the former member")
    .option("--rehearsal", "recover a copy that leaves the original cluster and its backup store alone")
    .option("--dry-run", "show the available copies of the registry and what may be lost, and change nothing")
    .action(recover);

  clientCommand(program, "bootstrap", "show the progress of create, join or recover on this host").action(
    fetchAndPrint(readBootstrap, formatBootstrapProgress),
  );
}

interface RecoverOptions extends BootstrapOptions, AllowImages, StoreOptions {
  readonly file?: string;
  readonly cluster?: string;
  readonly rehearsal?: true;
}

async function recover(nodes: readonly string[], options: RecoverOptions): Promise<void> {
  const credentials = await credentialsOf(options);
  const store = await storeOf(options);
  if (store !== null && options.file !== undefined)
    throw new CliError("specify either --file or a backup store");
  const body = {
    cluster: { nodes: nodes.flatMap(splitList), name: options.cluster },
    recovery_filename: options.file,
    recovery_store: store ?? undefined,
    rehearsal: options.rehearsal,
    node: nodeOf(options),
  };
  if (options.dryRun === true) {
    const outline = await previewRecovery(await targetOf(options), withAuth(body, credentials));
    return print(options, outline, () =>
      [formatRecoveryPreview(outline), ...(options.rehearsal ? [REHEARSAL_NOTE] : [])].join("\n"),
    );
  }
  if (options.allowImages) await allowImages(await targetOf(options));
  if (store !== null) await warnAboutStoredBackup(await targetOf(options), withAuth(body, credentials));
  await run(options, "recover_cluster", credentials, body);
  if (options.rehearsal && options.json !== true) printLine(REHEARSAL_NOTE);
  if (store === null) return;
  const target = withFallbackCredentials(await targetOf(options), credentials);
  await connectToStore(target, store, options);
  if (options.json === true) return;
  const joins = await joinCommands(target, options).catch((error: unknown) => {
    if (!(error instanceof CliError)) throw error;
    printError(`warning: no join tokens were created: ${error.message}`);
    return [];
  });
  if (joins.length > 0)
    printLine(
      `\nRun one of these commands on each of the other hosts within 24 hours:\n\n${joins.join("\n")}`,
    );
  printLine(
    `\n${joins.length > 0 ? "After that, " : ""}\`muster backup restore-lost\` shows the age of each backup, and restores the databases, volumes and disks.`,
  );
}

async function tokenOf(args: readonly string[], file: string | undefined): Promise<string | null> {
  const tokens = args.filter((text) => text.startsWith(JOIN_TOKEN_PREFIX));
  // Strip whitespace: a mail client may have wrapped the token.
  if (file !== undefined) tokens.push((await readSecret(file)).replaceAll(/\s+/g, ""));
  if (tokens.length > 1) throw new CliError("specify only one join token");
  return tokens[0] ?? null;
}

export function addressOption(): Option {
  return new Option("--address <ip>", "this host's address on the network that all hosts share");
}

export function withAdminOptions(command: Command): Command {
  return command
    .option("--admin <name>", "an administrator of the cluster")
    .option("--admin-password-file <file>", "file with the administrator's password; - reads from stdin");
}

export async function credentialsOf({ admin, adminPasswordFile }: AdminOptions): Promise<Credentials | null> {
  return readCredentials(admin, adminPasswordFile, "--admin and --admin-password-file");
}

export function nodeOf({ address, uid, rackId, overrideRackId }: BootstrapOptions): object {
  return { identity: { addr: address, uid, rack_id: rackId, override_rack_id: overrideRackId } };
}

function withAuth(body: object, auth: BootstrapAuth | null): object {
  return auth === null ? body : { ...body, credentials: auth };
}

async function run(
  options: ConnectionOptions,
  action: Parameters<typeof runBootstrap>[1],
  auth: BootstrapAuth | null,
  body: object,
): Promise<void> {
  const status = await runBootstrapWithProgress(options, action, auth, body);
  const failure = failureOf(status);
  if (failure === null || options.json === true) print(options, status, () => outcomeText(status));
  if (failure !== null) throw new CliError(failure);
}

export async function runBootstrapWithProgress(
  options: ConnectionOptions,
  action: Parameters<typeof runBootstrap>[1],
  auth: BootstrapAuth | null,
  body: object,
): Promise<BootstrapProgress> {
  const printStep = (step: BootstrapStep): void => {
    if (options.json !== true) printLine(stepText(step));
  };
  const target = withFallbackCredentials(await targetOf(options), auth);
  return runBootstrap(target, action, withAuth(body, auth), printStep);
}

/**
 * Uses the bootstrap request's credentials for polling if the target has none. The agent ignores credentials until it
 * is in the cluster, and requires them afterwards.
 */
export function withFallbackCredentials(target: Target, auth: BootstrapAuth | null): Target {
  if (target.credentials !== null || auth === null || !("username" in auth)) return target;
  return { ...target, credentials: auth };
}
