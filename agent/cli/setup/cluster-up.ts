import { randomBytes } from "node:crypto";
import { hostname } from "node:os";

import type { Command } from "commander";

import { waitForAuthority } from "#agent/cli/administration/certificate-authority.ts";
import { callApi, CliError, type Credentials, type Target } from "#agent/cli/client/api-client.ts";
import {
  print,
  targetOf,
  wholeNumber,
  type ConnectionOptions,
  clientCommand,
} from "#agent/cli/command/connection-options.ts";
import { allowImages, withAllowImagesOption, type AllowImages } from "#agent/cli/images/allow-images.ts";
import { readStatus } from "#agent/cli/status/agent-status.ts";
import { canonicalAddress } from "#shared/lib/ip-address.ts";
import { areEquivalentNames } from "#shared/lib/name-matching.ts";

import { failureOf, readBootstrap } from "./bootstrap-client.ts";
import {
  addressOption,
  nodeOf,
  withAdminOptions,
  credentialsOf,
  runBootstrapWithProgress,
  withFallbackCredentials,
  type AdminOptions,
} from "./bootstrap-commands.ts";
import { createToken } from "./join-tokens.ts";

/** Limit of `--hosts`: a longer list of printed join commands would not be useful. */
const HOSTS_MAX = 20;

/** Registers `muster up`, which creates a cluster on this host and prints join commands for other hosts. */
export function upCommand(program: Command): void {
  withAllowImagesOption(
    withAdminOptions(clientCommand(program, "up", "create a cluster if needed, and print join commands")),
  )
    .argument("[name]", "the cluster's name, such as my.cluster (default: the hostname)")
    .option("--hosts <n>", "planned number of hosts, including this one", wholeNumber(1, HOSTS_MAX), 3)
    .addOption(addressOption())
    .action(
      async (
        name: string | undefined,
        options: ConnectionOptions & AdminOptions & AllowImages & { hosts: number; address?: string },
      ) => {
        const target = await targetOf(options);
        const given = await credentialsOf(options);
        const admin = given ?? { username: "admin", password: randomBytes(15).toString("base64url") };
        const progress = await readBootstrap(target);
        if (options.allowImages) await allowImages(target);
        const isNew = progress !== null && progress.bootstrap_status.state !== "completed";
        if (isNew) {
          const body = { cluster: { name: name ?? defaultClusterName() }, node: nodeOf(options) };
          const failure = failureOf(await runBootstrapWithProgress(options, "create_cluster", admin, body));
          if (failure !== null) throw new CliError(failure);
        }
        const member = withFallbackCredentials(target, isNew ? admin : given);
        if (!isNew && name !== undefined) await requireClusterName(member, name);
        if (!isNew && options.address !== undefined) await requireAddress(member, options.address);
        const tokens: string[] = [];
        for (let other = 1; other < options.hosts; other += 1) {
          tokens.push((await createToken(member, { note: "muster up" })).token);
        }
        // A failed wait must not keep the generated password from being printed.
        if (isNew) await untilTlsIsReady(member).catch(() => {});
        const generated = isNew && given === null ? admin : null;
        print(options, { is_new: isNew, admin: generated, tokens }, () => upText(generated, tokens, options));
      },
    );
}

/** Waits for a new cluster's CA, so that a script's next command can create a database with TLS. */
async function untilTlsIsReady(target: Target): Promise<void> {
  const { agent } = await readStatus(target);
  if (agent.api_urls.some((url) => url.startsWith("https:"))) await waitForAuthority(target);
}

/**
 * Rejects with `CliError` if the host is already in a cluster with another name. The user would otherwise mistake the
 * printed join commands for those of a new cluster.
 */
async function requireClusterName(target: Target, name: string): Promise<void> {
  const { cluster } = await readStatus(target);
  if (cluster === null || areEquivalentNames(cluster.name, name)) return;
  const hint = "omit the cluster name to get join commands, or run `muster leave` first";
  throw new CliError(`this host is already in cluster ${cluster.name}; ${hint}`);
}

/** Rejects with `CliError` if the host is a member with another address, so that `--address` is never ignored. */
async function requireAddress(target: Target, address: string): Promise<void> {
  const { member } = await callApi(target, "GET /hosts/:name", {
    name: (await readStatus(target)).agent.peer,
  });
  if (member === null || member.addr === canonicalAddress(address)) return;
  throw new CliError(`this host already has the address ${member.addr}; change it with \`muster address\``);
}

function upText(generated: Credentials | null, tokens: readonly string[], options: AllowImages): string {
  const lines =
    generated === null
      ? []
      : [`user ${generated.username}, password ${generated.password} (shown only once)`, ""];
  if (tokens.length > 0) {
    lines.push(
      `Run ${tokens.length === 1 ? "this command on the other host" : "one of these commands on each of the other hosts"} within 24 hours:`,
      "",
    );
  }
  return [
    ...lines,
    ...tokens.map((token) => `sudo muster join ${options.allowImages ? "--allow-images " : ""}${token}`),
  ].join("\n");
}

function defaultClusterName(): string {
  const name = hostname().toLowerCase();
  return /^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?(\.[a-z0-9]([a-z0-9-]*[a-z0-9])?)*$/.test(name) &&
    name.length <= 64
    ? name
    : "muster.local";
}
