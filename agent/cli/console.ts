import { once } from "node:events";
import { createServer, type AddressInfo, type Socket } from "node:net";
import { PassThrough, type Readable, type Writable } from "node:stream";

import type { Command } from "commander";

import { checked } from "#shared/contract/check.ts";
import { CONSOLE_INPUT_BYTES_MAX, ConsolePiece, OpenedConsole } from "#shared/contract/instances.ts";
import { visible } from "#shared/lib/visible.ts";

import { demand, NoAnswer, succeed, type Target } from "./client.ts";
import { connecting, targetOf, wholeNumber, type Connection } from "./connection.ts";
import { complain } from "./terminal.ts";

/** Ctrl-] detaches from the console, as in telnet and virsh. */
const LEAVE = 0x1d;

/** Registers `muster instances console`. */
export function consoleCommand(instances: Command): void {
  connecting(
    instances
      .command("console")
      .description("type at the serial port of a virtual machine, or see what another instance prints"),
  )
    .argument("<instance>", "its name, the first part of it, or its uuid")
    .option(
      "--vnc <port>",
      "show its screen instead: to one VNC viewer, at this port of 127.0.0.1",
      wholeNumber(0, 65_535),
    )
    .action(async (instance: string, options: Connection & { readonly vnc?: number }) => {
      const target = await targetOf(options);
      await (options.vnc === undefined ? serial(target, instance) : screen(target, instance, options.vnc));
    });
}

/** Attaches to an instance's serial console. Guest output reaches the terminal unfiltered, as with ssh. */
async function serial(target: Target, instance: string): Promise<void> {
  const { path, isReadOnly } = await open(target, instance, "serial");
  const { stdin, stdout } = process;
  if (isReadOnly) {
    complain(`this is what ${instance} prints; it takes no input, and Ctrl-C leaves`);
    await relay(target, path, { input: new PassThrough(), output: stdout, leave: null });
    return;
  }
  complain(`at the console of ${instance}; press Enter to wake it, and Ctrl-] to leave`);
  if (stdin.isTTY) stdin.setRawMode(true);
  try {
    await relay(target, path, { input: stdin, output: stdout, leave: LEAVE });
  } finally {
    if (stdin.isTTY) stdin.setRawMode(false);
    stdin.destroy();
    stdout.write("\n");
  }
}

/**
 * Proxies an instance's VNC screen to a local port. The port closes after the first connection, so that other local
 * users cannot connect.
 */
async function screen(target: Target, instance: string, port: number): Promise<void> {
  // Open and close a session first, to fail before the user starts a VNC viewer.
  await succeed(target, "DELETE", (await open(target, instance, "vnc")).path);
  const server = createServer({ pauseOnConnect: true }).listen(port, "127.0.0.1");
  await once(server, "listening").catch(() => {
    throw new NoAnswer(`port ${port} cannot be had; with --vnc 0 any is taken`);
  });
  complain(
    `the screen of ${instance} waits for a viewer at 127.0.0.1:${(server.address() as AddressInfo).port}`,
  );
  const [viewer] = (await once(server, "connection")) as [Socket];
  server.close();
  viewer.on("error", () => viewer.destroy());
  try {
    const { path } = await open(target, instance, "vnc");
    await relay(target, path, { input: viewer, output: viewer, leave: null });
  } finally {
    viewer.destroy();
  }
}

async function open(target: Target, instance: string, kind: "serial" | "vnc") {
  const path = `/muster/v1/instances/${encodeURIComponent(instance)}/console`;
  const opened = await demand(target, "POST", path, (body) => checked(OpenedConsole, body), { kind });
  return { path: `/muster/v1/consoles/${opened.session}`, isReadOnly: opened.read_only === true };
}

interface Ends {
  readonly input: Readable;
  readonly output: Writable;
  /** Input byte that ends the console session, or null for none. */
  readonly leave: number | null;
}

/** Relays console I/O until the input ends. Rejects with `NoAnswer` if the console closes first. */
async function relay(target: Target, path: string, { input, output, leave }: Ends): Promise<void> {
  let hasLeft = false;
  const type = async (): Promise<void> => {
    for await (const piece of input.iterator({ destroyOnReturn: false }) as AsyncIterable<Buffer>) {
      const end = leave === null ? -1 : piece.indexOf(leave);
      const typed = end === -1 ? piece : piece.subarray(0, end);
      for (let at = 0; at < typed.length; at += CONSOLE_INPUT_BYTES_MAX)
        await succeed(target, "POST", path, {
          data: typed.toString("base64", at, at + CONSOLE_INPUT_BYTES_MAX),
        });
      if (end !== -1) break;
    }
    hasLeft = true;
    await succeed(target, "DELETE", path);
  };
  const show = async (): Promise<void> => {
    for (let from = 0; ;) {
      const { data, next, ended } = await demand(target, "GET", `${path}?from=${from}`, (body) =>
        checked(ConsolePiece, body),
      );
      if (hasLeft) return;
      if (ended !== null) throw new NoAnswer(`the console is closed: ${visible(ended)}`);
      await new Promise((resolve) => output.write(Buffer.from(data, "base64"), resolve));
      from = next;
    }
  };
  await Promise.all([
    type(),
    show().catch((error: unknown) => {
      if (!hasLeft) throw error;
    }),
  ]);
}
