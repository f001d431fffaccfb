import { Loop } from "#agent/lib/clock/loop.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import { runTool } from "#agent/lib/run-tool.ts";

export interface NotifySettings {
  /** systemd's notification socket: the path of a Unix datagram socket, or `@name` for an abstract one. */
  readonly socket: string;
  /** systemd kills the service after this long without a keep-alive. Null if the watchdog is disabled. */
  readonly watchdogMs: number | null;
}

/**
 * Reads the notification settings from the environment (sd_notify(3), sd_watchdog_enabled(3)), or returns null if there
 * is no socket. The watchdog is ignored if `WATCHDOG_PID` names another process.
 */
export function notifySettings(
  env: Readonly<Record<string, string | undefined>>,
  pid: number,
): NotifySettings | null {
  const socket = env["NOTIFY_SOCKET"];
  if (socket === undefined || socket === "") return null;
  const usec = Number(env["WATCHDOG_USEC"] ?? "0");
  const isForThisProcess = env["WATCHDOG_PID"] === undefined || Number(env["WATCHDOG_PID"]) === pid;
  return { socket, watchdogMs: isForThisProcess && Number.isFinite(usec) && usec > 0 ? usec / 1000 : null };
}

/** systemd notification variables, which are removed from the environment that child processes inherit. */
export const NOTIFY_VARIABLES: readonly string[] = ["NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"];

/** Timeout of one notification. `systemd-notify` blocks until systemd has read the message. */
const MESSAGE_MS_MAX = 5000;

/**
 * Reports the service's state to systemd. Node cannot send Unix datagrams, so each message spawns `systemd-notify`
 * (docs/internals/DECISIONS.md). Without a socket, all calls are no-ops.
 */
export class Notifier {
  readonly #deps: { readonly log: Log; readonly clock: Clock };
  readonly #settings: NotifySettings | null;
  #queue: Promise<void> = Promise.resolve();
  #watchdog: Disposable | null = null;

  constructor(deps: { readonly log: Log; readonly clock: Clock }, settings: NotifySettings | null) {
    this.#deps = deps;
    this.#settings = settings;
  }

  /**
   * Reports readiness, then sends a watchdog keep-alive every half timeout while `healthy` returns true. A changed
   * `status` is sent along.
   */
  ready(status: () => string, healthy: () => boolean): Promise<void> {
    const watchdogMs = this.#settings?.watchdogMs ?? null;
    let reported = status();
    const { log } = this.#deps;
    const keepAlive = async (): Promise<void> => {
      if (!healthy()) return log.error({}, "agent is unhealthy; skipping the systemd watchdog keep-alive");
      const [before, now] = [reported, status()];
      reported = now;
      await this.#send(["WATCHDOG=1", ...(now === before ? [] : [`STATUS=${now}`])]);
    };
    if (watchdogMs !== null)
      this.#watchdog = new Loop(this.#deps, keepAlive, {
        everyMs: watchdogMs / 2,
        onError: (err) => log.error({ err }, "failed to send the systemd watchdog keep-alive"),
      }).start();
    return this.#send(["READY=1", `STATUS=${reported}`]);
  }

  /**
   * Reports shutdown and stops the watchdog keep-alives, because systemd has a separate stop timeout. `withinMs` extends
   * that timeout.
   */
  stopping(withinMs?: number): Promise<void> {
    this.#watchdog?.[Symbol.dispose]();
    this.#watchdog = null;
    return this.#send([
      "STOPPING=1",
      ...(withinMs === undefined ? [] : [`EXTEND_TIMEOUT_USEC=${withinMs * 1000}`]),
    ]);
  }

  /** Sends notifications sequentially, so that READY is never reordered. Failures are logged, never thrown. */
  #send(variables: readonly string[]): Promise<void> {
    const settings = this.#settings;
    if (settings === null) return Promise.resolve();
    this.#queue = this.#queue.then(() => this.#spawn(settings.socket, variables));
    return this.#queue;
  }

  async #spawn(socket: string, variables: readonly string[]): Promise<void> {
    const error = await send(socket, variables);
    if (error !== null) this.#deps.log.warn({ err: error, variables }, "failed to notify systemd");
  }
}

/** Sets the failure reason shown by `systemctl status`, whose log excerpt ends with systemd's own lines. */
export async function notifyFailure(settings: NotifySettings | null, reason: string): Promise<void> {
  if (settings !== null) await send(settings.socket, [`STATUS=${reason.replaceAll(/\s+/g, " ")}`]);
}

async function send(socket: string, variables: readonly string[]): Promise<Error | null> {
  const options = { env: { NOTIFY_SOCKET: socket }, timeout: MESSAGE_MS_MAX };
  return runTool(["systemd-notify", ...variables], options).then(
    () => null,
    (error: Error) => error,
  );
}
