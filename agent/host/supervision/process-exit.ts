import type { UnitExit } from "#agent/ports/privileged.ts";
import { errorMessage } from "#shared/lib/error-message.ts";

export type ProcessExit =
  | UnitExit
  /** The process was not the agent's child, and had no unit. */
  | { readonly type: "unknown" }
  | { readonly type: "not_started"; readonly error: string };

export function describeExit(exit: ProcessExit): string {
  switch (exit.type) {
    case "code":
      return `exited with code ${exit.code}`;
    case "signal":
      return `killed by ${exit.signal}`;
    case "restarted":
      return "its systemd unit was restarted";
    case "unknown":
      return "the process exited";
    case "not_started":
      return exit.error;
  }
}

/** A process has exited before its start was recorded. */
export class ExitedAtOnce extends Error {
  readonly exit: ProcessExit;

  constructor(exit: ProcessExit) {
    super(describeExit(exit));
    this.exit = exit;
  }
}

export function exitOfFailedStart(error: unknown): ProcessExit {
  return error instanceof ExitedAtOnce ? error.exit : { type: "not_started", error: errorMessage(error) };
}
