import { setTimeout as sleep } from "node:timers/promises";

import type { Command } from "commander";

import { Authority } from "#shared/contract/certificate-authority.ts";

import { callAndParse, CliError, parserOf, type Method, type Target } from "./api-client.ts";
import {
  print,
  targetOf,
  type ConnectionOptions,
  clientCommand,
  defaultCommand,
} from "./connection-options.ts";
import { readText } from "./read-text-file.ts";

const FILE_BYTES_MAX = 64 * 1024;
/** How long to wait for a new cluster to create its certificate authority. */
const CA_WAIT_MS_MAX = 10_000;
const POLL_INTERVAL_MS = 100;
const REPLACED_MESSAGE = "the cluster has another authority; give all clients what muster authority prints";

export function authorityCommands(program: Command): void {
  const authority = program.command("authority").description("who issues the certificates of the agents");
  const change = async (
    options: ConnectionOptions,
    method: Method,
    body: object,
    message: string,
  ): Promise<void> =>
    print(options, await requestAuthority(await targetOf(options), method, body), () => message);

  defaultCommand(authority, "show", "print its certificate, for clients to trust").action(
    async (options: ConnectionOptions) => {
      const found = await waitForAuthority(await targetOf(options));
      print(options, found, () => (found.certificate ?? "").trimEnd());
    },
  );

  clientCommand(authority, "renew", "replace it by a new one, which no client trusts yet").action(
    (options: ConnectionOptions) => change(options, "PUT", {}, REPLACED_MESSAGE),
  );

  clientCommand(authority, "set", "replace it by one of your own")
    .argument("<certificate>", "file in PEM, with its chain")
    .argument("<key>", "file in PEM; - reads it from the input")
    .action(async (certificateFile: string, keyFile: string, options: ConnectionOptions) => {
      const certificate = await readText(certificateFile, FILE_BYTES_MAX);
      const key = await readText(keyFile, FILE_BYTES_MAX);
      await change(options, "PUT", { certificate, key }, REPLACED_MESSAGE);
    });

  clientCommand(
    authority,
    "extend",
    "have it replace the certificates that agents before 0.3.0 have made",
  ).action((options: ConnectionOptions) =>
    change(
      options,
      "PATCH",
      { for_all: true },
      "it issues to all hosts, but for those with a certificate of yours",
    ),
  );
}

async function waitForAuthority(target: Target) {
  const deadlineMs = performance.now() + CA_WAIT_MS_MAX;
  for (;;) {
    const found = await requestAuthority(target, "GET");
    if (found.certificate !== null) return found;
    if (performance.now() > deadlineMs)
      throw new CliError(
        "the cluster has no authority yet: it gets one once all agents are 0.3.0 or later, and one speaks TLS",
      );
    await sleep(POLL_INTERVAL_MS);
  }
}

function requestAuthority(target: Target, method: Method, body?: object) {
  return callAndParse(target, method, "/muster/v1/authority", parserOf(Authority), body);
}
