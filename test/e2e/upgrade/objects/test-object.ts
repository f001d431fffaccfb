import type { AgentProcess } from "#test/support/fleet/agent-processes.ts";

import type { OldCluster } from "./old-cluster.ts";

type Step = (cluster: OldCluster) => Promise<unknown>;

/**
 * An object in one state, which an upgrade must leave alone. The old release's CLI and API create it, after the
 * earlier objects of its table. Entries use the current names of commands, flags and settings.
 */
export interface TestObject {
  readonly name: string;
  /** The first release that offers the object. It may be the unreleased version. */
  readonly since: string;
  /** The last release in which the object stays in this state. */
  readonly until?: string;
  /** Why this run leaves the object out, such as a missing program. */
  readonly skipReason?: string | null;
  /** Whether the object's files are too large for a golden copy. */
  readonly isLarge?: boolean;
  /** Returns entries for the lists in a host's settings, by environment variable. */
  readonly hostSettings?: (host: AgentProcess, cluster: OldCluster) => Promise<HostLists> | HostLists;
  /** Creates what the object's part of the manifest refers to. */
  readonly prepare?: Step;
  /** The object's part of the cluster's manifest, which is applied before any `create`. */
  readonly manifest?: Readonly<Record<string, object>>;
  /** Creates the object, and waits until it is in its state. */
  readonly create?: Step;
  /** Runs after every `create`, for a state that would disturb the other objects' creation. */
  readonly finish?: Step;
  /** Checks the upgraded cluster for what the comparison cannot see. It runs afterwards, so it may change the object. */
  readonly check?: Step;
  /** Checks the object's data after all hosts of a golden copy have started again. */
  readonly checkData?: Step;
  /** Changes the data in a golden copy, restores each backup that `create` took, and checks the result. */
  readonly restore?: Step;
  /** Checks the object once all upgraded agents have been killed. */
  readonly checkWithoutAgents?: Step;
}

type HostLists = Readonly<Record<string, readonly object[]>>;

export type StepName =
  | "prepare"
  | "create"
  | "finish"
  | "check"
  | "checkData"
  | "restore"
  | "checkWithoutAgents";
