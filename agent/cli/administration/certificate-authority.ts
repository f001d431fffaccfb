import { setTimeout as sleep } from "node:timers/promises";

import type { Command } from "commander";

import { callApi, CliError, sendRequest, type Target } from "#agent/cli/client/api-client.ts";
import {
  print,
  targetOf,
  type ConnectionOptions,
  clientCommand,
  defaultCommand,
} from "#agent/cli/command/connection-options.ts";
import { reviewLosses, type ForceOptions } from "#agent/cli/command/confirm-data-loss.ts";
import { readText } from "#agent/cli/command/read-text-file.ts";
import { forcedIf, nativeRequest, type NativeRequest } from "#shared/contract/native-request.ts";

const FILE_BYTES_MAX = 64 * 1024;
/** How long to wait for a new cluster to create its certificate authority. */
const CA_WAIT_MS_MAX = 10_000;
const POLL_INTERVAL_MS = 100;
const REPLACED_MESSAGE =
  "replaced the cluster's CA; distribute the certificate that `muster ca` prints to all clients";
const OVERLAP_HELP =
  "keep using the current CA until `muster ca switch`; `muster ca` prints both certificates";
const OVERLAP_MESSAGE =
  "created the next CA; give all clients both certificates, which `muster ca` now prints, then run `muster ca switch`";
const SWITCHED_MESSAGE = "switched to the next CA; clients that have both certificates need no change";

type ReplaceOptions = ConnectionOptions & { readonly overlap?: true };

export function authorityCommands(program: Command): void {
  const authority = program
    .command("ca")
    .description("manage the CA that issues the agents' TLS certificates");
  const change = async (
    options: ConnectionOptions,
    request: NativeRequest<"DELETE /authority/renewal" | "PATCH /authority">,
    message: string,
  ): Promise<void> => print(options, await sendRequest(await targetOf(options), request), () => message);

  defaultCommand(
    authority,
    "show",
    "print the CA certificate for clients to trust; during a renewal, both",
  ).action(async (options: ConnectionOptions) => {
    const found = await waitForAuthority(await targetOf(options));
    print(options, found, () => (found.certificate ?? "").trimEnd());
  });

  const replace = async (options: ReplaceOptions, body: { certificate?: string; key?: string }) => {
    const target = await targetOf(options);
    const request = nativeRequest(options.overlap ? "POST /authority/renewal" : "PUT /authority", { body });
    await reviewLosses(target, options, { ...request, warns: true });
    print(options, await sendRequest(target, request), () =>
      options.overlap ? OVERLAP_MESSAGE : REPLACED_MESSAGE,
    );
  };

  clientCommand(
    authority,
    "renew",
    "replace the CA with a newly generated one; without --overlap, this cuts off its clients",
  )
    .option("--overlap", OVERLAP_HELP)
    .action((options: ReplaceOptions) => replace(options, {}));

  clientCommand(
    authority,
    "set",
    "replace the CA with your own; without --overlap, this cuts off its clients",
  )
    .argument("<certificate>", "PEM file with the CA certificate and its chain")
    .argument("<key>", "PEM file with the CA's private key; - reads from stdin")
    .option("--overlap", OVERLAP_HELP)
    .action(async (certificateFile: string, keyFile: string, options: ReplaceOptions) => {
      const certificate = await readText(certificateFile, FILE_BYTES_MAX);
      await replace(options, { certificate, key: await readText(keyFile, FILE_BYTES_MAX) });
    });

  clientCommand(authority, "switch", "finish a renewal with an overlap: the next CA issues all certificates")
    .option("--force", "switch even if a secret holds only the current CA")
    .action(async (options: ForceOptions) => {
      const target = await targetOf(options);
      const request = nativeRequest("POST /authority/switch");
      const isAccepted = await reviewLosses(target, options, { ...request, force: options.force });
      print(options, await sendRequest(target, forcedIf(isAccepted, request)), () => SWITCHED_MESSAGE);
    });

  clientCommand(authority, "cancel", "discard the next CA of a renewal with an overlap").action(
    (options: ConnectionOptions) =>
      change(
        options,
        nativeRequest("DELETE /authority/renewal"),
        "canceled the renewal; the current CA stays",
      ),
  );

  clientCommand(
    authority,
    "extend",
    "replace the hosts' certificates from before the cluster had a CA with ones issued by it",
  ).action((options: ConnectionOptions) =>
    change(
      options,
      nativeRequest("PATCH /authority", { body: { for_all: true } }),
      "the CA now issues certificates to all hosts, except those where you installed your own",
    ),
  );
}

export async function waitForAuthority(target: Target) {
  const deadlineMs = performance.now() + CA_WAIT_MS_MAX;
  for (;;) {
    const found = await callApi(target, "GET /authority");
    if (found.certificate !== null) return found;
    if (performance.now() > deadlineMs)
      throw new CliError("the cluster has no CA yet; it is created once at least one agent serves TLS");
    await sleep(POLL_INTERVAL_MS);
  }
}
