import { setTimeout as sleep } from "node:timers/promises";

import type { Command } from "commander";

import { Authority } from "#shared/contract/authority.ts";
import { checked } from "#shared/contract/check.ts";

import { demand, NoAnswer, type Method, type Target } from "./client.ts";
import { connecting, print, targetOf, type Connection } from "./connection.ts";
import { readText } from "./text-file.ts";

const FILE_BYTES_MAX = 64 * 1024;
/** How long to wait for a new cluster to create its certificate authority. */
const FIRST_MS_MAX = 10_000;
const ASK_EVERY_MS = 100;
const REPLACED = "the cluster has another authority; give all clients what muster authority prints";

/** Registers `muster authority` and its subcommands. */
export function authorityCommands(program: Command): void {
  const authority = program.command("authority").description("who issues the certificates of the agents");
  const change = async (options: Connection, method: Method, body: object, said: string): Promise<void> =>
    print(options, await ask(await targetOf(options), method, body), () => said);

  connecting(
    authority.command("show", { isDefault: true }).description("print its certificate, for clients to trust"),
  ).action(async (options: Connection) => {
    const found = await untilThere(await targetOf(options));
    print(options, found, () => (found.certificate ?? "").trimEnd());
  });

  connecting(
    authority.command("renew").description("replace it by a new one, which no client trusts yet"),
  ).action((options: Connection) => change(options, "PUT", {}, REPLACED));

  connecting(authority.command("set").description("replace it by one of your own"))
    .argument("<certificate>", "file in PEM, with its chain")
    .argument("<key>", "file in PEM; - reads it from the input")
    .action(async (certificateFile: string, keyFile: string, options: Connection) => {
      const certificate = await readText(certificateFile, FILE_BYTES_MAX);
      await change(options, "PUT", { certificate, key: await readText(keyFile, FILE_BYTES_MAX) }, REPLACED);
    });

  connecting(
    authority
      .command("extend")
      .description("have it replace the certificates that agents before 0.3.0 have made"),
  ).action((options: Connection) =>
    change(
      options,
      "PATCH",
      { for_all: true },
      "it issues to all hosts, but for those with a certificate of yours",
    ),
  );
}

async function untilThere(target: Target) {
  const lateMs = performance.now() + FIRST_MS_MAX;
  for (;;) {
    const found = await ask(target, "GET");
    if (found.certificate !== null) return found;
    if (performance.now() > lateMs)
      throw new NoAnswer(
        "the cluster has no authority yet: it gets one once all agents are 0.3.0 or later, and one speaks TLS",
      );
    await sleep(ASK_EVERY_MS);
  }
}

function ask(target: Target, method: Method, body?: object) {
  return demand(target, method, "/muster/v1/authority", (said) => checked(Authority, said), body);
}
