import type { DataTask, GuardRequest, GuardState } from "./messages.ts";

// The guard's decisions. They are pure: guard.ts holds the state, and runs the steps.
//
// A command that changes the server or its files becomes steps in one queue, which run one at a time. The queue, and
// whether the server is promoted, give the guard's mode. A command that the mode does not accept is ignored: the agent
// sees that in the reply's state, and asks again.
//
// The lease does not depend on the queue. From a promotion on, lease-fence.ts enforces it in every mode, and neither a
// renewal nor the fence of a demotion waits for a step.

export type Command = Extract<
  GuardRequest,
  { type: "start" | "begin" | "promote" | "demote" | "restartStandby" | "restartPrimary" }
>;

export type Step =
  | Extract<Command, { type: "start" | "promote" | "restartPrimary" }>
  /** Stops the server, and works on its files. */
  | { readonly type: "task"; readonly task: DataTask; readonly bytes: number; readonly totalBytes: number }
  /** The two halves of a restart as a standby. */
  | { readonly type: "stop" }
  | { readonly type: "startAgain" };

export interface MachineState {
  /** The first step is under way. */
  readonly queue: readonly Step[];
  /** Why the last task failed. */
  readonly failure: GuardState["failure"];
  readonly isExiting: boolean;
}

export const INITIAL_STATE: MachineState = { queue: [], failure: null, isExiting: false };

/** The modes, and the commands that each accepts. */
const ACCEPTED = {
  /** The server is a standby, or does not run. The guard begins in this mode, so no start makes a server writable. */
  standby: ["start", "begin", "promote", "restartStandby", "restartPrimary"],
  /** A task replaces or rewinds the data, so no server may run. Afterwards, the agent asks for a start. */
  working: [],
  /** The standby is being stopped and started. A task may follow, but a promotion needs a fresh look at the server. */
  restartingStandby: ["begin"],
  /** A promotion is queued or under way. The server may become writable at any moment, so it counts as a primary. */
  promoting: ["start", "promote", "demote", "restartPrimary"],
  /** The server is promoted. It stays so while its lease has lapsed, because a renewal continues it. */
  primary: ["start", "promote", "demote", "restartPrimary"],
  /** The primary is being stopped, and started as a primary under the same lease. A demotion overrides that. */
  restartingPrimary: ["demote"],
  /** The primary is fenced, and sessions may still commit until it has stopped. It then starts as a standby. */
  demoting: ["demote"],
  /** The guard has got SIGTERM and fenced the server. Steps that have not begun fail, and the guard exits after them. */
  exiting: ["start", "promote"],
} as const satisfies Record<string, readonly Command["type"][]>;

export type Mode = keyof typeof ACCEPTED;

const has = ({ queue }: MachineState, ...types: Step["type"][]): boolean =>
  queue.some(({ type }) => types.includes(type));

export function isRestarting(state: MachineState): boolean {
  return state.isExiting || has(state, "stop", "startAgain", "restartPrimary");
}

/** @param isPromoted True from a promotion until no session can commit any more. */
export function modeOf(state: MachineState, isPromoted: boolean): Mode {
  if (state.isExiting) return "exiting";
  if (has(state, "task")) return "working";
  if (!isPromoted && !has(state, "promote")) return isRestarting(state) ? "restartingStandby" : "standby";
  if (has(state, "stop")) return "demoting";
  if (isRestarting(state)) return "restartingPrimary";
  return isPromoted ? "primary" : "promoting";
}

export interface Decision {
  readonly state: MachineState;
  /** Whether the server's shutdown must begin at once, ahead of all steps. */
  readonly fences: boolean;
  /** The steps that were added to the queue. */
  readonly added: readonly Step[];
}

export function decide(state: MachineState, isPromoted: boolean, command: Command): Decision {
  const mode = modeOf(state, isPromoted);
  const accepted: readonly Command["type"][] = ACCEPTED[mode];
  if (!accepted.includes(command.type)) return { state, fences: false, added: [] };
  const added = mode === "demoting" ? [] : stepsOf(command);
  const failure = command.type === "begin" ? null : state.failure;
  return {
    state: { ...state, queue: [...state.queue, ...added], failure },
    fences: command.type === "demote" || command.type === "restartStandby",
    added,
  };
}

function stepsOf(command: Command): Step[] {
  switch (command.type) {
    case "start":
    case "promote":
    case "restartPrimary":
      return [command];
    case "begin":
      return [{ type: "task", task: command.task, bytes: 0, totalBytes: 0 }];
    case "demote":
    case "restartStandby":
      return [{ type: "stop" }, { type: "startAgain" }];
  }
}

export type MachineEvent =
  | { readonly type: "progress"; readonly bytes: number; readonly totalBytes: number }
  | { readonly type: "taskFailed"; readonly failure: NonNullable<GuardState["failure"]> }
  | { readonly type: "stepEnded" }
  | { readonly type: "terminated" };

export function after(state: MachineState, event: MachineEvent): MachineState {
  switch (event.type) {
    case "progress": {
      const { bytes, totalBytes } = event;
      const queue = state.queue.map((step) => (step.type === "task" ? { ...step, bytes, totalBytes } : step));
      return { ...state, queue };
    }
    case "taskFailed":
      return { ...state, failure: event.failure };
    case "stepEnded":
      return { ...state, queue: state.queue.slice(1) };
    case "terminated":
      return { ...state, isExiting: true };
  }
}

/** Returns the task that is queued or under way. */
export function taskOf({ queue }: MachineState): GuardState["task"] {
  const step = queue.find((one) => one.type === "task");
  return step === undefined ? null : { type: step.task.type, bytes: step.bytes, totalBytes: step.totalBytes };
}
