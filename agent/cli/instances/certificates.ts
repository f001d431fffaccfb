import type { Command } from "commander";

import { callApi, CliError, type Target } from "#agent/cli/client/api-client.ts";
import {
  clientCommand,
  defaultCommand,
  print,
  targetOf,
  type ConnectionOptions,
} from "#agent/cli/command/connection-options.ts";
import { formatTime, table } from "#agent/cli/output/format-table.ts";
import type { SiteCertificate } from "#shared/contract/certificates.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";

interface RenewOptions {
  readonly all?: true;
  readonly revoke: boolean;
}

export function certificateCommands(program: Command): void {
  const certificates = program
    .command("certificates")
    .description("show and renew the certificates of sites");

  defaultCommand(certificates, "list", "list each host name's certificate, and why an order fails").action(
    async (options: ConnectionOptions) => {
      const found = await callApi(await targetOf(options), "GET /certificates");
      print(options, found, () =>
        found.certificates.length === 0
          ? "no certificates; a scaling group or an instance with `https` gets one"
          : formatCertificates(found.certificates),
      );
    },
  );

  clientCommand(certificates, "retry", "repeat a failed order as soon as the CA's limits allow")
    .argument("<name>", "host name")
    .action(async (name: string, options: ConnectionOptions) => {
      const found = await callApi(await targetOf(options), "POST /certificates/:name/retry", { name });
      const { next_order_at_ms: at, problem } = found;
      const next =
        at === null ? `waits: ${problem ?? "the leader has yet to act"}` : `is at ${formatTime(at)}`;
      print(options, found, () => escapeControls(`the next order for ${found.name} ${next}`));
    });

  clientCommand(certificates, "renew", "replace a certificate and its key, and revoke the former one")
    .argument("[name]", "host name")
    .option("--all", "replace all certificates, and deactivate and replace the ACME account")
    .option("--no-revoke", "leave the former certificates valid, because no key has leaked")
    .action(async (name: string | undefined, options: ConnectionOptions & RenewOptions) => {
      if ((name === undefined) === (options.all === undefined))
        throw new CliError("give either a host name or --all");
      const [target, body] = [await targetOf(options), { revoke: options.revoke }];
      const requested = await (name === undefined
        ? callApi(target, "POST /certificates/renew", { body })
        : callApi(target, "POST /certificates/:name/renew", { name, body }));
      const subjects = [...(name === undefined ? ["the ACME account"] : []), ...requested.names];
      const text = `requested new keys for ${formatNameList(subjects)}${options.revoke ? "; the former certificates are then revoked" : ""}`;
      print(options, requested, () => `${escapeControls(text)}\n\`muster certificates\` shows the progress`);
    });
}

/** Returns the table of a workload's certificates, if it has any. */
export async function certificatesOfSite(target: Target, site: string): Promise<string[]> {
  const { certificates } = await callApi(target, "GET /certificates");
  const own = certificates.filter(({ sites }) => sites.includes(site));
  return own.length === 0 ? [] : [formatCertificates(own)];
}

function formatCertificates(all: readonly SiteCertificate[]): string {
  const time = (ms: number | null): string => (ms === null ? "-" : formatTime(ms));
  const rows = all.map((one) => [
    one.name,
    one.is_renewing ? `${one.state}, renewing` : one.state,
    time(one.expires_at_ms),
    one.secret === null ? "ACME" : `secret ${one.secret}`,
    time(one.next_order_at_ms),
    formatNameList(one.sites),
  ]);
  const problems = all.flatMap(({ name, problem, warnings }) =>
    [...(problem === null ? [] : [problem]), ...warnings].map((text) => escapeControls(`${name}: ${text}`)),
  );
  const head = ["NAME", "CERTIFICATE", "EXPIRES", "FROM", "NEXT ORDER", "SERVED BY"];
  return [table(head, rows), ...(problems.length > 0 ? ["", ...problems] : [])].join("\n");
}
