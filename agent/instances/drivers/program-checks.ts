import { once } from "node:events";
import type { Socket } from "node:net";
import { fileURLToPath } from "node:url";

import { Type } from "typebox";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { CHECK_SCRIPT } from "#agent/privileged/container-config.ts";
import { expandCommand } from "#shared/instances/command-expansion.ts";
import { CHECK_SOCKET, type CheckConnection, type LaunchSpec } from "./driver-interface.ts";
import { GuestStateFiles } from "./guest/state-files.ts";
import { withheld, withImagePath } from "./program-environment.ts";

const LISTENER = fileURLToPath(new URL("./accept-checks.pl", import.meta.url));
/** The listener is not the program's child, and the program starts even without Perl. */
const BESIDE = '(PERL_BADLANG=0 perl "$1" "$2" "$3" "$4" >/dev/null 2>&1 &); shift 4; exec "$@"';

/** How a running program takes commands. */
const Access = Type.Object({
  /** Holds the socket. */
  directory: Type.String(),
  /** What `expandCommand` used for the program's own command. */
  variables: Type.Record(Type.String(), Type.Union([Type.String(), Type.Null()])),
  /** Set if the program does not see its image at the usual mount point. */
  imageDirectory: Type.Optional(Type.String()),
});

/**
 * Lets health checks run commands beside programs. Each program whose image takes commands gets a listener at its
 * start, so that a check can be added or changed without a restart.
 */
export class ProgramChecks {
  readonly #files: GuestStateFiles<typeof Access>;

  /** @param directory Contains one subdirectory per instance. */
  constructor(directory: string) {
    this.#files = new GuestStateFiles(directory, "checks.json", Access);
  }

  /** Returns what must precede a program's command. */
  async prepare(
    launch: LaunchSpec,
    access: {
      readonly directory: string;
      readonly variables: Record<string, string>;
      readonly imageDirectory?: string;
    },
  ): Promise<readonly string[]> {
    if (launch.takesCommands !== true || launch.program !== undefined) return [];
    const own = withheld({ ...launch.environment, ...launch.secretFiles });
    await this.#files.put(launch.uuid, { ...access, variables: { ...access.variables, ...own } });
    await socketIn(access.directory).remove();
    return [
      "/bin/sh",
      "-c",
      BESIDE,
      "sh",
      LISTENER,
      access.directory,
      String(process.getuid?.()),
      CHECK_SCRIPT,
    ];
  }

  /** Rejects if the program has no listener. The command's variables are expanded like those of the program's own. */
  async connect(uuid: string, [program = "", ...args]: readonly string[]): Promise<CheckConnection> {
    const access = await this.#files.require(uuid);
    const socket: Socket = socketIn(access.directory).connectSync();
    await once(socket, "connect");
    const command = expandCommand([program, ...args], access.variables).map((word) =>
      withImagePath(word, access),
    );
    return { socket, command };
  }

  forget(uuid: string): Promise<void> {
    return this.#files.remove(uuid);
  }
}

const socketIn = (directory: string): WorkloadPath => new WorkloadPath(directory).below(CHECK_SOCKET);
