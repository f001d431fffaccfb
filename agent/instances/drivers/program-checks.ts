import { once } from "node:events";
import type { Socket } from "node:net";
import { fileURLToPath } from "node:url";

import { Type, type Static } from "typebox";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { CHECK_SCRIPT, EXEC_SCRIPT } from "#agent/privileged/container-config.ts";
import { expandCommand } from "#shared/instances/command-expansion.ts";
import { CHECK_SOCKET, EXEC_SOCKET, type CheckConnection, type LaunchSpec } from "./driver-interface.ts";
import { pickFields } from "#shared/lib/pick-fields.ts";
import { GuestStateFiles } from "./guest/state-files.ts";
import { withheld, withImagePath } from "./program-environment.ts";

const LISTENER = fileURLToPath(new URL("./accept-checks.pl", import.meta.url));
/** The listener is not the program's child, and the program starts even without Perl. */
const BESIDE = '(PERL_BADLANG=0 perl "$1" "$2" "$3" "$4" >/dev/null 2>&1 &); shift 4; exec "$@"';

/** The listener for a user's command takes the place of the program, whose command it ignores. */
const INSTEAD = 'exec perl "$1" "$2" --for "$3"';

/** How a running program takes commands. */
const Access = Type.Object({
  /** Holds the socket. */
  directory: Type.String(),
  /** What `expandCommand` used for the program's own command. */
  variables: Type.Record(Type.String(), Type.Union([Type.String(), Type.Null()])),
  /** Set if the program does not see its image at the usual mount point. */
  imageDirectory: Type.Optional(Type.String()),
  awaitsCommand: Type.Optional(Type.Literal(true)),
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
    const stored = {
      ...access,
      variables: { ...access.variables, ...own },
      ...pickFields(launch, ["awaitsCommand"]),
    };
    await this.#files.put(launch.uuid, stored);
    await socketOf(stored).remove();
    if (launch.awaitsCommand)
      return ["/bin/sh", "-c", INSTEAD, "sh", EXEC_SCRIPT, access.directory, String(process.getuid?.())];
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
    const socket: Socket = socketOf(access).connectSync();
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

const socketOf = ({ directory, awaitsCommand }: Static<typeof Access>): WorkloadPath =>
  new WorkloadPath(directory).below(awaitsCommand ? EXEC_SOCKET : CHECK_SOCKET);
