import { once } from "node:events";
import { duplexPair, type Duplex } from "node:stream";

import {
  framesOf,
  type StartScript,
  type ToolShells,
} from "#agent/instances/drivers/container/tool-shells.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { VolumeTransferKind } from "#agent/ports/instances.ts";
import { encodeFrame, FRAME } from "#shared/contract/exec-frames.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { errorMessage } from "#shared/lib/error-message.ts";

// Imports and exports volumes as tar archives. Both are untrusted, so tar runs in a container that has only the volume.

const POLL_MS = 100;
const READY_MS_MAX = 60_000;
const CLEANUP_MS_MAX = 600_000;
const TRANSFERS_MAX = 8;
const ERROR_CHARS_MAX = 2000;

export const MOUNT_PATH = "/mnt/volume";
/** An import is unpacked here first, so that an incomplete archive changes nothing. */
const STAGING = ".muster-import";
const FILES = `find . -mindepth 1 -maxdepth 1 ! -name ${STAGING}`;
/** The lock makes a script wait for what an interrupted one has left running. */
const PRELUDE = `exec 9>/run/lock; flock 9; cd ${MOUNT_PATH}`;

const SCRIPTS = {
  // tar exits with 1 if a file has changed while it was read.
  pack: `tar --create --file=- --format=posix --numeric-owner --sparse --anchored --exclude=./${STAGING} . || [ $? = 1 ]`,
  requireEmpty: `[ -z "$(${FILES} -print -quit)" ] || {
    echo "the volume has files; to replace them, repeat with --force (API: force=true)" >&2; exit 1; }`,
  // Only the end of the input says that the client has read all its files.
  unpack: `rm -rf ${STAGING}; mkdir ${STAGING}; chown --reference=. ${STAGING}; chmod --reference=. ${STAGING}
    tar --extract --file=- --numeric-owner --same-owner --same-permissions --warning=no-timestamp --warning=no-unknown-keyword --directory=${STAGING}
    cat >/dev/null; sync --file-system .`,
  swap: `touch --reference=${STAGING} /run/time; rm -rf ${STAGING}/${STAGING}
    ${FILES} -exec rm -rf {} +
    find ${STAGING} -mindepth 1 -maxdepth 1 -exec mv --target-directory=. {} +
    chown --reference=${STAGING} .; chmod --reference=${STAGING} .
    rmdir ${STAGING}; touch --reference=/run/time .; sync --file-system .`,
  discard: `rm -rf ${STAGING}`,
};

/** One volume, for as long as this host may serve it to a transfer. */
export interface TransferSource {
  /** Has the volume served, and returns its device once it is. Throws if it cannot be. */
  attach(): string | null;
  /** Returns why a transfer must end now, or null. */
  whyWithdrawn(): string | null;
  holdUsers(signal: AbortSignal): Promise<Disposable>;
}

interface Deps {
  readonly clock: Clock;
  readonly shells: Pick<ToolShells, "run">;
}

interface Transfer {
  readonly id: string;
  readonly kind: VolumeTransferKind;
  readonly source: TransferSource;
  /** Carries frames from and to the client. */
  readonly client: Duplex;
  readonly stop: AbortController;
}

export class VolumeTransfers implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #running = new Map<Transfer, Promise<void>>();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /** Starts a transfer, and returns the connection for its session. Closing that ends it. */
  open(id: string, kind: VolumeTransferKind, source: TransferSource): Duplex {
    if (this.#running.size >= TRANSFERS_MAX) throw new AppError("overloaded", { what: "the volume's host" });
    if (this.#running.keys().some((one) => one.id === id && (one.kind !== "export" || kind !== "export"))) {
      const reason =
        "another import or export is under way; one that has lost its client ends within a minute";
      throw new AppError("change_refused", { what: "transfer the volume", reason });
    }
    const [[session, client], stop] = [duplexPair(), new AbortController()];
    const transfer = { id, kind, source, client, stop };
    session.once("close", () => stop.abort(new Error("the session was closed")));
    const finish = (code: number, text = ""): void => {
      this.#running.delete(transfer);
      client.write(encodeFrame({ type: FRAME.stderr, data: Buffer.from(text) }));
      client.write(encodeFrame({ type: FRAME.exit, data: Uint8Array.of(code) }));
      client.unpipe().resume();
    };
    client.on("error", (error) => stop.abort(error));
    const ended = this.#run(transfer).then(
      () => finish(0),
      (error: unknown) => finish(1, errorMessage(stop.signal.reason ?? error)),
    );
    this.#running.set(transfer, ended);
    return session;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const { stop } of this.#running.keys())
      stop.abort(new Error("the agent on its host is shutting down"));
    await Promise.all(this.#running.values());
  }

  async #run(transfer: Transfer): Promise<void> {
    const [{ clock, shells }, { kind, source, stop }] = [this.#deps, transfer];
    using _watching = clock.every(POLL_MS, () => {
      const why = source.whyWithdrawn();
      if (why !== null) stop.abort(new Error(why));
    });
    const device = await untilServed(clock, () => source.attach(), stop.signal);
    await shells.run([{ device, path: MOUNT_PATH, isOwn: false, isReadOnly: kind === "export" }], (start) =>
      kind === "export"
        ? runScript(start, SCRIPTS.pack, stop.signal, transfer.client)
        : fill(start, transfer),
    );
  }
}

/** Returns a volume's device once `attach` does. */
export async function untilServed(
  clock: Clock,
  attach: TransferSource["attach"],
  signal: AbortSignal,
): Promise<string> {
  const deadlineMs = clock.monotonicMs() + READY_MS_MAX;
  for (;;) {
    const device = attach();
    if (device !== null) return device;
    if (clock.monotonicMs() > deadlineMs) throw new Error("the volume was not ready within a minute");
    await clock.sleep(POLL_MS, signal);
  }
}

async function fill(start: StartScript, { kind, source, client, stop: { signal } }: Transfer): Promise<void> {
  const guard = kind === "replace" ? "" : SCRIPTS.requireEmpty;
  try {
    await runScript(start, `${guard}\n${SCRIPTS.unpack}`, signal, client);
    using _stopped = await source.holdUsers(signal);
    signal.throwIfAborted();
    // From here on, stopping would leave the volume with neither its old files nor the new ones.
    await runScript(start, `${guard}\n${SCRIPTS.swap}`, AbortSignal.timeout(CLEANUP_MS_MAX));
  } catch (error) {
    // The next import also removes what this leaves.
    await runScript(start, SCRIPTS.discard, AbortSignal.timeout(CLEANUP_MS_MAX)).catch(() => undefined);
    throw error;
  }
}

/** Runs a script, with the client's input and output if there is one. Rejects with its error output if it fails. */
async function runScript(start: StartScript, script: string, signal: AbortSignal, client?: Duplex) {
  const socket = await start(`${PRELUDE}\n${script}`, signal);
  client?.pipe(socket, { end: false });
  let errors = "";
  for await (const frame of framesOf(socket)) {
    if (frame.type === FRAME.stdout) {
      if (client?.write(encodeFrame(frame)) === false) await once(client, "drain", { signal });
    } else if (frame.type === FRAME.stderr) {
      errors = `${errors}${Buffer.from(frame.data).toString()}`.slice(0, ERROR_CHARS_MAX);
    } else if (frame.data[0] !== 0) throw new Error(errors.trim() || `tar exited with ${frame.data[0]}`);
  }
  client?.write(encodeFrame({ type: FRAME.stderr, data: Buffer.from(errors) }));
}
