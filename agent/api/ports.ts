import type { BackupHealth } from "#agent/ports/registry-backup.ts";
import type { Bootstrap, Validation, YieldResult } from "#agent/ports/bootstrap.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { DatabaseBackups } from "#agent/ports/database-backups.ts";
import type { EngineCfg, EngineOptionsError, EngineReports } from "#agent/ports/database-engines.ts";
import type { Inventory } from "#agent/ports/inventory.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Logins } from "#agent/ports/database-logins.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { BootstrapAction } from "#shared/cluster/bootstrap/state-machine.ts";
import type { Split } from "#shared/cluster/bootstrap/split-brain.ts";
import type { BootstrapRequest } from "#shared/cluster/bootstrap/request-types.ts";
import type { JobSpec } from "#shared/jobs/job-spec.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { EngineStatus } from "#shared/model/engine-status.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import type { ResponseOf, Command } from "#shared/registry/command-catalog.ts";
import type { Expectation } from "#shared/registry/command-envelope.ts";
import type { Via } from "#shared/registry/records/audit.ts";
import type { Job, JobStatus } from "#shared/registry/records/job.ts";
import type { LoginToken } from "#shared/registry/records/login-token.ts";
import type { Login, PasswordVerifier } from "#shared/registry/records/user.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { DeployScope, UserRole } from "#shared/model/user-roles.ts";

/** The authenticated caller. */
export interface Principal {
  readonly name: string;
  readonly role: UserRole;
  /** The objects of a deployer. */
  readonly deploys?: DeployScope;
  /** Restricts a user to basic reads, excluding routes with `auth: "ask"`. */
  readonly basicReadsOnly?: true;
  /** The user comes from a file on this host, not from the registry. */
  readonly hostOnly?: true;
  /** The login that the caller authenticated with. Absent for callers that need no credentials. */
  readonly login?: Login;
  /** Id of the login token used instead of a password. */
  readonly token?: string;
  /** Id of the browser session used instead of a password. */
  readonly session?: string;
}

export interface ValidToken {
  readonly token: LoginToken;
  readonly principal: Principal;
}

/** The record that a write's If-Match applies to. An empty id means the whole topic. */
export type Target = Pick<Expectation, "topic" | "id">;

/** Options that every write takes from its request: see Registry.submit. */
export interface WriteContext {
  readonly by: Principal;
  /** Request details for the audit log. */
  readonly via?: Via;
  /** The caller's Idempotency-Key header. */
  readonly key?: string;
  /** The record version that the If-Match header requires. */
  readonly expect?: Expectation;
  readonly signal?: AbortSignal;
  /** `dry_run`: skip the write and return what it would lose. `guard`: reject it if it loses data as a side effect. */
  readonly review?: "dry_run" | "guard";
  /** The digest of the dry run that the caller has confirmed. The write is rejected if it would lose something else. */
  readonly acceptedLosses?: string;
  readonly attempt?: WriteAttempt;
}

/** A run of a write's handler on a registry that may be stale; see agent/api/http/stale-refusals.ts. */
export interface WriteAttempt {
  /** Call before anything that must not happen twice. `Commands` does. */
  beforeEffect(): void;
  /** Call before a refusal that is not thrown. It throws if the handler is to run again first. */
  beforeRefusal(): void;
}

interface Committed<C extends Command = Command> {
  readonly index: number;
  readonly result: { readonly ok: true; readonly value: ResponseOf<C["type"]> };
}

/** The write operations available to API routes. */
export interface Commands {
  /**
   * Commits a command and returns its result once it is applied locally. A rejection is thrown as an `AppError`, so
   * routes need not check the result.
   */
  submit<C extends Command>(command: C, context: WriteContext): Promise<Committed<C>>;
  startBootstrap(action: BootstrapAction, request: BootstrapRequest): Promise<void>;
  /** Dry run of a bootstrap; see `Bootstrap.validate`. */
  validateBootstrap(
    action: BootstrapAction,
    request: BootstrapRequest,
    signal: AbortSignal,
  ): Promise<Validation>;
  /** Derives a password's stored verifier with a slow hash. Rejects with `overloaded` if the queue is full. */
  verifierOf(password: string, context: WriteContext): Promise<PasswordVerifier>;
  /** Creates a join token; its secret is returned only here. Rejects like `submit`. */
  createToken(
    spec: { readonly ttlMs: number; readonly note: string },
    context: WriteContext,
  ): Promise<{ readonly id: string; readonly token: string; readonly expiresAt: EpochMs }>;
  /** Creates a login token for `context.by`; its secret is returned only here. Rejects like `submit`. */
  createLoginToken(
    spec: { readonly ttlMs: number; readonly parent?: string },
    context: WriteContext,
  ): Promise<string>;
  /** Creates a login token for scripts, on behalf of any user. */
  issueLoginToken(
    spec: { readonly user: string; readonly login: Login; readonly note: string; readonly ttlMs: number },
    context: WriteContext,
  ): Promise<{ readonly id: string; readonly token: string; readonly expiresAt: number }>;
  /** Transfers leadership and returns the new leader; see `Voting.lead`. */
  lead(to: MemberId | null): Promise<MemberId>;
  /** Removes this host from its cluster; see `Departure.leave`. */
  leave(context: WriteContext & { readonly force: boolean }): Promise<void>;
  /** Ends a split brain by removing all hosts of this cluster incarnation; see `Departure.yieldIncarnation`. */
  yieldIncarnation(): Promise<YieldResult>;
  /** Removes a member permanently; see `Departure.remove`. */
  removeMember(peer: MemberId, context: WriteContext & { readonly force: boolean }): Promise<void>;
}

export interface AgentInfo {
  readonly peer: MemberId;
  readonly uuid: string;
  readonly name: string;
  readonly softwareVersion: string;
  readonly apiUrls: readonly string[];
  readonly meshAddrs: readonly string[];
}

/** Live queries to hosts about their databases. */
interface EngineQueries extends Pick<EngineReports, "slowestQueries"> {
  /** Queries hosts in parallel with a short timeout, omitting unresponsive ones. Never rejects. */
  of(peers: Iterable<MemberId>): Promise<ReadonlyMap<MemberId, readonly EngineStatus[]>>;
  /** Returns the databases that would reject these options, and why. Changes nothing; times out like `of`. */
  validateOptions?(cfgs: ReadonlyMap<MemberId, readonly EngineCfg[]>): Promise<readonly EngineOptionsError[]>;
}

/**
 * The read operations available to API routes. Except for queries to database hosts, they read local state
 * synchronously.
 */
export interface Queries {
  readonly registry: Readonly<RegistryState>;
  readonly bootstrap: Pick<Bootstrap, "state" | "uid" | "steps" | "onChange">;
  readonly inventory: Inventory;
  readonly membership: Membership;
  readonly agent: AgentInfo;
  readonly logins: Pick<Logins, "open" | "encrypt" | "status" | "cipher" | "awaitKey">;
  status(): ReturnType<Registry["status"]>;
  /** Returns the cluster's other live incarnation during a split brain, otherwise null. */
  split(): Split | null;
  /** Queries hosts about their databases. If absent, no database status is available. */
  readonly engines?: EngineQueries;
  /** Lists the hosts' database backups. If absent, none are listed. */
  readonly databaseBackups?: DatabaseBackups;
  /** Status of the registry backups; absent if none are taken. */
  readonly backups?: BackupHealth;
}

/**
 * Submits and controls asynchronous jobs. To read jobs, use `listedJobs` and `jobOf` (shared/jobs/job-list.ts) on
 * `queries.registry`.
 */
export interface Jobs {
  /**
   * Submits a job and returns its id after its immediate steps have run. Failures of the work are recorded in the job.
   * Rejects like `Commands.submit`, or with `overloaded` if too many jobs are active.
   */
  submit(spec: JobSpec, context: WriteContext): Promise<number>;
  /**
   * Cancels a job. Returns `canceled`, `canceling` while hosts still run its tasks, or a finished job's final status.
   * Rejects with `not_found`.
   */
  cancel(id: number, context: WriteContext): Promise<JobStatus>;
  /**
   * Returns the job once `hasChanged` is true, it ends, or `timeoutMs` passes (at most `JOB_WAIT_MS_MAX`); null if it
   * does not exist. Does not poll. Rejects with `overloaded` or the signal's reason.
   */
  wait(
    id: number,
    hasChanged: (job: Job) => boolean,
    options: { readonly by: Principal; readonly signal: AbortSignal; readonly timeoutMs?: number },
  ): Promise<Job | null>;
}

/** The API's dependencies, supplied by the composition root. */
export interface ApiDeps {
  readonly commands: Commands;
  readonly queries: Queries;
  readonly registry: Registry;
  readonly bootstrap: Bootstrap;
  readonly clock: Clock;
  readonly log: Log;
}
