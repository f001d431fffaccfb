import type { Command } from "commander";

import { JOIN_TOKEN_PREFIX, type BootstrapStep } from "#shared/contract/bootstrap.ts";

import {
  failureOf,
  outcomeText,
  outlineRecovery,
  outlineText,
  readBootstrap,
  runBootstrap,
  standingText,
  stepText,
  type Standing,
} from "./bootstrap.ts";
import { NoAnswer, type Target } from "./client.ts";
import {
  connecting,
  loginOf,
  print,
  readSecret,
  splitList,
  targetOf,
  wholeNumber,
  type Connection,
} from "./connection.ts";
import { say } from "./terminal.ts";

/** The cluster administrator who authorizes a bootstrap request. `--user` only authenticates the call to the agent. */
export interface Administrator {
  readonly admin?: string;
  readonly adminPasswordFile?: string;
}

/** Administrator credentials or a join token that authorize a bootstrap request. */
type Proof = { readonly username: string; readonly password: string } | { readonly token: string };

interface Place {
  readonly uid?: number;
  readonly rackId?: string;
  readonly overrideRackId?: true;
}

const UID_MAX = 2 ** 31 - 1;

/** Registers `create`, `join` and `recover`, and `bootstrap`, which shows their progress. */
export function bootstrapCommands(program: Command): void {
  administered(connecting(program.command("create").description("make a new cluster of this host")))
    .argument("<name>", "the cluster's name, such as my.cluster")
    .option("--rack-id <rack>", "the rack or zone that this host is in")
    .option("--rack-aware", "every host of the cluster has to name its rack")
    .action(async (name: string, options: Connection & Administrator & Place & { rackAware?: true }) => {
      const credentials = await credentialsOf(options);
      if (credentials === null) {
        throw new NoAnswer("a cluster needs an administrator: give --admin and --admin-password-file");
      }
      const policy = options.rackAware === true ? { policy: { rack_aware: true } } : {};
      const body = { cluster: { name }, node: nodeOf(options), ...policy };
      await run(options, "create_cluster", credentials, body);
    });

  administered(connecting(program.command("join").description("bring this host into a cluster")))
    .argument("[token or node...]", "a join token, or members to ask: HOST or HOST:PORT")
    .option("--token-file <file>", "file with a join token; - reads it from the input")
    .option("--uid <n>", "take the place of the failed host with this uid", wholeNumber(1, UID_MAX))
    .option("--rack-id <rack>", "the rack or zone that this host is in")
    .option("--override-rack-id", "take the place of a host in another rack")
    .action(
      async (
        given: readonly string[],
        options: Connection & Administrator & Place & { tokenFile?: string },
      ) => {
        const nodes = given.filter((text) => !text.startsWith(JOIN_TOKEN_PREFIX)).flatMap(splitList);
        const token = await tokenOf(given, options.tokenFile);
        const login = await credentialsOf(options);
        if ((token === null) === (login === null)) {
          throw new NoAnswer(
            "give either a join token (muster token create on a member), or --admin and --admin-password-file",
          );
        }
        if (token === null && nodes.length === 0) throw new NoAnswer("name a member of the cluster to ask");
        const proof = token === null ? login : { token };
        await run(options, "join_cluster", proof, { cluster: { nodes }, node: nodeOf(options) });
      },
    );

  administered(
    connecting(program.command("recover").description("restart a lost cluster from a copy of its registry")),
  )
    .argument("[node...]", "agents that may hold a newer copy: HOST or HOST:PORT")
    .option(
      "--file <file>",
      "a backup on the agent's host: an absolute path, or one below its persistent path",
    )
    .option("--uid <n>", "which node of the cluster this host is", wholeNumber(1, UID_MAX))
    .option("--rack-id <rack>", "the rack or zone that this host is in")
    .option("--override-rack-id", "this host is in another rack than that node was")
    .option("--dry-run", "change nothing; tell which copies there are and what may be lost")
    .action(
      async (
        nodes: readonly string[],
        options: Connection & Administrator & Place & { file?: string; dryRun?: true },
      ) => {
        const credentials = await credentialsOf(options);
        const file = options.file === undefined ? {} : { recovery_filename: options.file };
        const body = { cluster: { nodes: nodes.flatMap(splitList) }, ...file, node: nodeOf(options) };
        if (options.dryRun !== true) return run(options, "recover_cluster", credentials, body);
        const outline = await outlineRecovery(await targetOf(options), withProof(body, credentials));
        print(options, outline, () => outlineText(outline));
      },
    );

  connecting(program.command("bootstrap").description("tell how far this host's bootstrap is")).action(
    async (options: Connection) => {
      const standing = await readBootstrap(await targetOf(options));
      print(options, standing, () => standingText(standing));
    },
  );
}

async function tokenOf(given: readonly string[], file: string | undefined): Promise<string | null> {
  const tokens = given.filter((text) => text.startsWith(JOIN_TOKEN_PREFIX));
  // Strip whitespace: a mail client may have wrapped the token.
  if (file !== undefined) tokens.push((await readSecret(file)).replaceAll(/\s+/g, ""));
  if (tokens.length > 1) throw new NoAnswer("give one join token");
  return tokens[0] ?? null;
}

/** Adds the flags for the administrator credentials that are sent in the request body. */
export function administered(command: Command): Command {
  return command
    .option("--admin <name>", "an administrator of the cluster")
    .option(
      "--admin-password-file <file>",
      "file with the administrator's password; - reads it from the input",
    );
}

export async function credentialsOf({
  admin,
  adminPasswordFile,
}: Administrator): Promise<Extract<Proof, { username: string }> | null> {
  return loginOf(admin, adminPasswordFile, "--admin and --admin-password-file");
}

function nodeOf({ uid, rackId, overrideRackId }: Place): object {
  const identity = {
    ...(uid === undefined ? {} : { uid }),
    ...(rackId === undefined ? {} : { rack_id: rackId }),
    ...(overrideRackId === undefined ? {} : { override_rack_id: true }),
  };
  return { identity };
}

function withProof(body: object, proof: Proof | null): object {
  return proof === null ? body : { ...body, credentials: proof };
}

async function run(
  options: Connection,
  action: Parameters<typeof runBootstrap>[1],
  proof: Proof | null,
  body: object,
): Promise<void> {
  const standing = await follow(options, action, proof, body);
  const failure = failureOf(standing);
  if (failure === null || options.json === true) print(options, standing, () => outcomeText(standing));
  if (failure !== null) throw new NoAnswer(failure);
}

/** Starts a bootstrap and prints its steps until it finishes. */
export async function follow(
  options: Connection,
  action: Parameters<typeof runBootstrap>[1],
  proof: Proof | null,
  body: object,
): Promise<Standing> {
  const tell = (step: BootstrapStep): void => {
    if (options.json !== true) say(stepText(step));
  };
  const target = followable(await targetOf(options), proof);
  return runBootstrap(target, action, withProof(body, proof), tell);
}

/**
 * Uses the bootstrap request's credentials for polling if the target has none. The agent ignores credentials until it
 * is in the cluster, and requires them afterwards.
 */
export function followable(target: Target, proof: Proof | null): Target {
  if (target.credentials !== null || proof === null || !("username" in proof)) return target;
  return { ...target, credentials: proof };
}
