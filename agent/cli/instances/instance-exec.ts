import { once } from "node:events";
import { Transform, Writable } from "node:stream";
import { callbackify } from "node:util";

import type { Command } from "commander";

import { callApi, type Target } from "#agent/cli/client/api-client.ts";
import { clientCommand, targetOf, type ConnectionOptions } from "#agent/cli/command/connection-options.ts";
import {
  frameDecoder,
  encodeFrame,
  encodeSize,
  FRAME,
  type TerminalSize,
} from "#shared/contract/exec-frames.ts";

import { relay } from "./instance-console.ts";
import { INSTANCE_HELP } from "./instances-client.ts";

export function execCommand(instances: Command): void {
  clientCommand(instances, "exec", "run a command in a container, and exit with its exit code")
    .argument("<instance>", INSTANCE_HELP)
    .argument("<command...>", "program and arguments, after --")
    .action(async (instance: string, command: readonly string[], options: ConnectionOptions) => {
      const [target, body] = [await targetOf(options), { command, ...terminalOption() }];
      const { session } = await callApi(target, "POST /instances/:instance/exec", { instance, body });
      process.exitCode = await relayCommand(target, session);
    });
}

const size = (): TerminalSize => ({ rows: process.stdout.rows || 24, columns: process.stdout.columns || 80 });

/** A command gets a terminal if this process has one. */
export function terminalOption(): { terminal?: TerminalSize } {
  return process.stdin.isTTY && process.stdout.isTTY ? { terminal: size() } : {};
}

/** Connects this process to a command's session, and returns its exit code. Its output is passed on unfiltered, as with ssh. */
export async function relayCommand(target: Target, session: string): Promise<number> {
  const { stdin, stdout } = process;
  const input = new Transform({
    transform: (data: Buffer, _, done) => done(null, encodeFrame({ type: FRAME.stdin, data })),
  });
  const send = (type: number, data: Uint8Array): void => {
    if (!input.writableEnded) input.push(encodeFrame({ type, data }));
  };
  stdin.once("end", () => input.write(Buffer.alloc(0))).pipe(input, { end: false });
  stdout.on("resize", () => send(FRAME.size, encodeSize(size())));
  let exitCode = 1;
  const leave = (code: number): void => {
    exitCode = code;
    stdin.unpipe(input).destroy();
    input.end();
  };
  process.once("SIGINT", () => leave(130));
  if ("terminal" in terminalOption()) stdin.setRawMode(true);
  try {
    await relay(target, session, { input, output: demultiplexer(leave), escapeByte: null });
  } finally {
    stdin.destroy();
  }
  return exitCode;
}

function demultiplexer(onExit: (code: number) => void): Writable {
  const decode = frameDecoder();
  const write = async (chunk: Buffer): Promise<void> => {
    for (const { type, data } of decode(chunk)) {
      const stream = type === FRAME.stderr ? process.stderr : process.stdout;
      if (type === FRAME.exit) onExit(data[0] ?? 1);
      else if (!stream.write(data)) await once(stream, "drain");
    }
  };
  return new Writable({ write: callbackify((chunk: Buffer, _encoding: string) => write(chunk)) });
}
