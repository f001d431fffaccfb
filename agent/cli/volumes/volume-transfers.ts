import { Readable } from "node:stream";

import type { Command } from "commander";

import { callApi, CliError, ResponseError, sendRequest, type Target } from "#agent/cli/client/api-client.ts";
import { reviewLosses, type ForceOptions } from "#agent/cli/command/confirm-data-loss.ts";
import {
  clientCommand,
  print,
  targetOf,
  type ConnectionOptions,
} from "#agent/cli/command/connection-options.ts";
import { bytes } from "#agent/cli/output/format-table.ts";
import { withProgress } from "#agent/cli/output/progress-line.ts";
import { printError } from "#agent/cli/output/terminal-output.ts";
import { encodeFrame, FRAME, frameDecoder } from "#shared/contract/exec-frames.ts";
import { SESSION_INPUT_BYTES_MAX } from "#shared/contract/instances.ts";
import { nativeRequest, type NativeRequest } from "#shared/contract/native-request.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import { archiveReader, archiveWriter, STDIO } from "./local-archives.ts";

export const VOLUME_HELP = "volume name, or INSTANCE:PATH for an instance's own volume";
const SIGNALS = ["SIGINT", "SIGTERM", "SIGHUP"] as const;

export function transferCommands(volumes: Command): void {
  clientCommand(volumes, "import", "fill a volume from a directory or a tar file, and restart its users")
    .argument("<volume>", VOLUME_HELP)
    .argument("<source>", "directory, tar file with or without gzip, or - for standard input")
    .option("--force", "replace all the files that the volume has")
    .action(async (volume: string, source: string, options: ForceOptions) => {
      const [target, read, { force }] = [await targetOf(options), await archiveReader(source), options];
      const request = nativeRequest("POST /volumes/:volume/import", { volume, query: { force } });
      await reviewLosses(target, options, { ...request, force });
      const size = await transfer(target, request, `import into ${volume}`, async (session) => {
        const sending = send(session, read(session.signal));
        // A refusal arrives while the archive is still being sent.
        await Promise.all([sending, Readable.from(receive(session)).toArray()]);
      });
      print(options, { volume, bytes: size }, () => escapeControls(`imported ${bytes(size)} into ${volume}`));
    });

  clientCommand(volumes, "export", "copy a volume's files to a directory or a tar file")
    .argument("<volume>", VOLUME_HELP)
    .argument("<destination>", "new or empty directory, FILE.tar, FILE.tar.gz, or - for standard output")
    .action(async (volume: string, destination: string, options: ConnectionOptions) => {
      const [target, write] = [await targetOf(options), await archiveWriter(destination)];
      const request = nativeRequest("POST /volumes/:volume/export", { volume });
      const size = await transfer(target, request, `export of ${volume}`, (session) =>
        write(receive(session), session.signal),
      );
      const text = escapeControls(`exported ${bytes(size)} from ${volume} to ${destination}`);
      if (destination !== STDIO) print(options, { volume, bytes: size }, () => text);
    });
}

interface Session {
  readonly target: Target;
  readonly session: string;
  /** Aborts when the transfer has ended, or is interrupted. */
  readonly signal: AbortSignal;
  readonly count: (bytes: number) => void;
}

/** Runs `work` in a new session, and returns the size of the archive. Closing the session ends the work on the host. */
async function transfer(
  target: Target,
  request: NativeRequest<`POST /volumes/:volume/${"import" | "export"}`>,
  what: string,
  work: (session: Session) => Promise<void>,
): Promise<number> {
  const [{ session }, stop] = [await sendRequest(target, request), new AbortController()];
  let closing: Promise<unknown> | undefined;
  const close = (reason?: Error): Promise<unknown> => {
    stop.abort(reason);
    return (closing ??= callApi(target, "DELETE /consoles/:session", { session }).catch(() => undefined));
  };
  const interrupt = (): void => void close(new Error("it was interrupted"));
  for (const name of SIGNALS) process.once(name, interrupt);
  let size = 0;
  try {
    await withProgress((report) => {
      const count = (more: number): void => report(`${what}: ${bytes((size += more))}`);
      return work({ target, session, signal: stop.signal, count });
    });
    return size;
  } catch (error) {
    const lines = errorMessage(stop.signal.reason ?? error).split("\n");
    throw new CliError(`the ${escapeControls(what)} failed: ${lines.map(escapeControls).join("; ")}`);
  } finally {
    await close();
    for (const name of SIGNALS) process.off(name, interrupt);
  }
}

/** Sends an archive, and then the end of the input, on which the host puts the files in place. */
async function send(
  { target, session, signal, count }: Session,
  archive: AsyncIterable<Buffer>,
): Promise<void> {
  const post = async (data: Buffer): Promise<void> => {
    signal.throwIfAborted();
    const request = { ...nativeRequest("POST /consoles/:session/bytes", { session }), body: data };
    await sendRequest(target, request).catch((error: unknown) => {
      // The host has waited in vain for tar to read on, and has taken none of these bytes.
      if (error instanceof ResponseError && error.refusal?.code === "overloaded") return post(data);
      throw error;
    });
  };
  let [frames, length] = [[] as Uint8Array[], 0];
  const add = async (data: Uint8Array): Promise<void> => {
    const frame = encodeFrame({ type: FRAME.stdin, data });
    if (length + frame.length > SESSION_INPUT_BYTES_MAX) {
      await post(Buffer.concat(frames));
      [frames, length] = [[], 0];
    }
    frames.push(frame);
    length += frame.length;
    count(data.length);
  };
  const step = SESSION_INPUT_BYTES_MAX / 8;
  for await (const chunk of archive)
    for (let at = 0; at < chunk.length; at += step) await add(chunk.subarray(at, at + step));
  await add(new Uint8Array());
  await post(Buffer.concat(frames));
}

/** Yields a session's output. Rejects unless it ends with the exit code 0. */
async function* receive({ target, session, signal, count }: Session): AsyncGenerator<Uint8Array> {
  const decode = frameDecoder();
  let errors = "";
  for (let from = 0; ;) {
    signal.throwIfAborted();
    const piece = await callApi(target, "GET /consoles/:session", { session, query: { from } });
    if (piece.ended !== null) throw new Error(piece.ended);
    from = piece.next;
    for (const { type, data } of decode(Buffer.from(piece.data, "base64"))) {
      if (type === FRAME.stderr) errors += Buffer.from(data).toString();
      if (type === FRAME.exit) return conclude(data[0], errors.trim());
      if (type !== FRAME.stdout) continue;
      count(data.length);
      yield data;
    }
  }
}

function conclude(exitCode: number | undefined, errors: string): void {
  if (exitCode !== 0) throw new Error(errors);
  for (const line of errors.split("\n").filter(Boolean)) printError(`warning: ${escapeControls(line)}`);
}
