// A one-off instance runs one command, at most once. Its metadata says whose it is, and whether its host has started it.

/** The time limit for a standalone instance's `before_release`. A scaling group has its `timeout_s`. */
export const BEFORE_RELEASE_TIMEOUT_S = 3600;
/** How long a one-off instance waits for the databases and addresses that it uses. */
export const REFERENCES_MS_MAX = 300_000;
/** How long a host may fail to start the command, as it does while the cluster has no leader. */
export const START_FAILURE_MS_MAX = 30_000;

/** The metadata key with the name of the group or instance whose release is prepared. */
export const BEFORE_RELEASE_OF = "before_release";
/** The metadata key with the name of the task that runs. */
export const TASK_OF = "muster.task";
/** The metadata key with the name of the scaling group in whose release a user runs a command. */
export const COMMAND_OF = "muster.command_of";
/** The metadata key that the host sets before it starts the command. No host starts it after that. */
export const ONE_OFF_STARTED = "before_release_started";

interface Annotated {
  readonly metadata: Readonly<Record<string, string>>;
}

/** Returns the name of the workload or task that an instance runs for, or undefined if it is no one-off instance. */
export function oneOffOwnerOf({ metadata }: Annotated): string | undefined {
  return metadata[BEFORE_RELEASE_OF] ?? metadata[TASK_OF] ?? metadata[COMMAND_OF];
}

export const awaitsCommand = ({ metadata }: Annotated): boolean => COMMAND_OF in metadata;

/** Whether an instance belongs to a `Run`. */
export const isRun = (instance: Annotated): boolean =>
  TASK_OF in instance.metadata || awaitsCommand(instance);
