import { once } from "node:events";
import { createServer, type AddressInfo } from "node:net";
import { PassThrough, type Readable, type Writable } from "node:stream";

import type { Command } from "commander";

import { callApi, CliError, type Target } from "#agent/cli/client/api-client.ts";
import {
  targetOf,
  wholeNumber,
  type ConnectionOptions,
  clientCommand,
} from "#agent/cli/command/connection-options.ts";
import { printError } from "#agent/cli/output/terminal-output.ts";
import { CONSOLE_INPUT_BYTES_MAX } from "#shared/contract/instances.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";
import { acceptOwnClient } from "./accept-own-client.ts";

/** Ctrl-] detaches from the console, as in telnet and virsh. */
const ESCAPE_BYTE = 0x1d;

export function consoleCommand(instances: Command): void {
  clientCommand(
    instances,
    "console",
    "attach to a VM's serial console, or follow the output of a container or process",
  )
    .argument("<instance>", "instance name, short name or UUID")
    .option(
      "--vnc <port>",
      "serve the VM's screen, instead of the serial console, to one VNC viewer on this port of 127.0.0.1",
      wholeNumber(0, 65_535),
    )
    .action(async (instance: string, options: ConnectionOptions & { readonly vnc?: number }) => {
      const target = await targetOf(options);
      await (options.vnc === undefined
        ? attachSerial(target, instance)
        : proxyVnc(target, instance, options.vnc));
    });
}

/** Attaches to an instance's serial console. Guest output reaches the terminal unfiltered, as with ssh. */
async function attachSerial(target: Target, instance: string): Promise<void> {
  const { session, read_only: isReadOnly } = await open(target, instance, "serial");
  const { stdin, stdout } = process;
  if (isReadOnly) {
    printError(`showing the output of ${instance} (read-only); press Ctrl-C to exit`);
    await relay(target, session, { input: new PassThrough(), output: stdout, escapeByte: null });
    return;
  }
  printError(`connected to the console of ${instance}; press Enter for a prompt, or Ctrl-] to exit`);
  if (stdin.isTTY) stdin.setRawMode(true);
  try {
    await relay(target, session, { input: stdin, output: stdout, escapeByte: ESCAPE_BYTE });
  } finally {
    if (stdin.isTTY) stdin.setRawMode(false);
    stdin.destroy();
    stdout.write("\n");
  }
}

/** Proxies an instance's VNC screen to one viewer on a local port. */
async function proxyVnc(target: Target, instance: string, port: number): Promise<void> {
  // Open and close a session first, to fail before the user starts a VNC viewer.
  const { session: probe } = await open(target, instance, "vnc");
  await callApi(target, "DELETE /consoles/:session", { session: probe });
  const server = createServer({ pauseOnConnect: true }).listen(port, "127.0.0.1");
  await once(server, "listening").catch(() => {
    throw new CliError(`cannot listen on port ${port}; use --vnc 0 to pick a free port`);
  });
  printError(
    `to see the screen of ${instance}, connect a VNC viewer to 127.0.0.1:${(server.address() as AddressInfo).port}`,
  );
  const uids = [0, process.getuid?.() ?? 0, Number(process.env["SUDO_UID"] ?? 0)];
  const viewer = await acceptOwnClient(server, uids, () =>
    printError("refused a viewer that another user runs; start it as the user of this command"),
  );
  try {
    const { session } = await open(target, instance, "vnc");
    await relay(target, session, { input: viewer, output: viewer, escapeByte: null });
  } finally {
    viewer.destroy();
  }
}

function open(target: Target, instance: string, kind: "serial" | "vnc") {
  return callApi(target, "POST /instances/:instance/console", { instance, body: { kind } });
}

interface RelayStreams {
  readonly input: Readable;
  readonly output: Writable;
  /** Input byte that ends the console session, or null for none. */
  readonly escapeByte: number | null;
}

/** Relays console I/O until the input ends. Rejects with `CliError` if the console closes first. */
export async function relay(
  target: Target,
  session: string,
  { input, output, escapeByte }: RelayStreams,
): Promise<void> {
  let hasLeft = false;
  const forwardInput = async (): Promise<void> => {
    for await (const chunk of input.iterator({ destroyOnReturn: false }) as AsyncIterable<Buffer>) {
      const end = escapeByte === null ? -1 : chunk.indexOf(escapeByte);
      const typed = end === -1 ? chunk : chunk.subarray(0, end);
      for (let at = 0; at < typed.length; at += CONSOLE_INPUT_BYTES_MAX)
        await callApi(target, "POST /consoles/:session", {
          session,
          body: { data: typed.toString("base64", at, at + CONSOLE_INPUT_BYTES_MAX) },
        });
      if (end !== -1) break;
    }
    hasLeft = true;
    await callApi(target, "DELETE /consoles/:session", { session });
  };
  const forwardOutput = async (): Promise<void> => {
    for (let from = 0; ;) {
      const { data, next, ended } = await callApi(target, "GET /consoles/:session", {
        session,
        query: { from },
      });
      if (hasLeft) return;
      if (ended !== null) throw new CliError(`the console is closed: ${escapeControls(ended)}`);
      await new Promise((resolve) => output.write(Buffer.from(data, "base64"), resolve));
      from = next;
    }
  };
  await Promise.all([
    forwardInput(),
    forwardOutput().catch((error: unknown) => {
      if (!hasLeft) throw error;
    }),
  ]);
}
