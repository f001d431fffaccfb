import type { BackupHealth } from "#agent/ports/backup.ts";
import type { Bootstrap, Validation, Yielded } from "#agent/ports/bootstrap.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { DatabaseBackups } from "#agent/ports/database-backups.ts";
import type { EngineCfg, EngineFault } from "#agent/ports/engines.ts";
import type { Inventory } from "#agent/ports/inventory.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Logins } from "#agent/ports/logins.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { BootstrapAction } from "#shared/bootstrap/machine.ts";
import type { Split } from "#shared/bootstrap/split.ts";
import type { BootstrapRequest } from "#shared/bootstrap/config.ts";
import type { JobWish } from "#shared/jobs/wish.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { EngineStatus } from "#shared/model/engines.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import type { AnswerOf, Command } from "#shared/registry/commands.ts";
import type { Expectation } from "#shared/registry/envelope.ts";
import type { Via } from "#shared/registry/records/audit.ts";
import type { Job, JobStatus } from "#shared/registry/records/job.ts";
import type { LoginToken } from "#shared/registry/records/login-token.ts";
import type { Login, PasswordVerifier } from "#shared/registry/records/user.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** Who is asking, as the gate found out. */
export interface Principal {
  readonly name: string;
  readonly role: "admin" | "operator" | "viewer";
  /** May only look at what there is, and ask for no more than that. Absent: may ask anything. */
  readonly looksOnly?: true;
  /** Named by a file on this host, and no user of the cluster. */
  readonly hostOnly?: true;
  /** Absent for callers who need none. */
  readonly login?: Login;
  /** Id of the token that they sent in place of a password. */
  readonly token?: string;
  /** Id of the browser's session that they sent in place of a password. */
  readonly session?: string;
}

/** A token that stands for a login and is good, and who has it. */
export interface GoodToken {
  readonly token: LoginToken;
  readonly principal: Principal;
}

/** What the If-Match of a write is about: one record; with an empty id the whole topic. */
export type Target = Pick<Expectation, "topic" | "id">;

/** Options that every write takes from its request: see Registry.submit. */
export interface WriteContext {
  readonly by: Principal;
  /** For the audit. */
  readonly via?: Via;
  /** The caller's Idempotency-Key header. */
  readonly key?: string;
  /** What the caller's If-Match says of the record that it changes. */
  readonly expect?: Expectation;
  readonly signal?: AbortSignal;
  /** `dry_run`: the write is not made, and the request ends with its losses. `guard`: it is refused if it loses data as a side effect. */
  readonly review?: "dry_run" | "guard";
}

/** What a command was answered that took effect. */
interface Committed<C extends Command = Command> {
  readonly index: number;
  readonly result: { readonly ok: true; readonly value: AnswerOf<C["type"]> };
}

/** All that a dialect may change. */
export interface Commands {
  /**
   * Commits one command and answers with what the reducer said, once it is applied on this agent. A refusal is THROWN here as
   * AppError, so that a route is: read, call, translate.
   */
  submit<C extends Command>(command: C, context: WriteContext): Promise<Committed<C>>;
  startBootstrap(action: BootstrapAction, request: BootstrapRequest): Promise<void>;
  /** The rehearsal: see Bootstrap.validate. */
  validateBootstrap(
    action: BootstrapAction,
    request: BootstrapRequest,
    signal: AbortSignal,
  ): Promise<Validation>;
  /** How a password is kept; it costs a slow hash. Rejects with overloaded when too many wait. */
  verifierOf(password: string, context: WriteContext): Promise<PasswordVerifier>;
  /** Makes a join token, whose text is told this once. Rejects as `submit` does. */
  createToken(
    wish: { readonly ttlMs: number; readonly note: string },
    context: WriteContext,
  ): Promise<{ readonly id: string; readonly token: string; readonly expiresAt: EpochMs }>;
  /** Makes a token that stands for the login of `context.by`, whose text is told this once. Rejects as `submit` does. */
  createLoginToken(
    wish: { readonly ttlMs: number; readonly parent?: string },
    context: WriteContext,
  ): Promise<string>;
  /** The same for a script, of any login. */
  issueLoginToken(
    wish: { readonly user: string; readonly login: Login; readonly note: string; readonly ttlMs: number },
    context: WriteContext,
  ): Promise<{ readonly id: string; readonly token: string; readonly expiresAt: number }>;
  /** Hands leadership over and answers who leads now: see Voting.lead. */
  lead(to: MemberId | null): Promise<MemberId>;
  /** Takes this host out of its cluster: see Departure.leave. */
  leave(context: WriteContext & { readonly force: boolean }): Promise<void>;
  /** Takes all hosts of this incarnation out of the cluster: see Departure.giveWay. */
  giveWay(): Promise<Yielded>;
  /** Takes a member out for good: see Departure.remove. */
  removeMember(peer: MemberId, context: WriteContext & { readonly force: boolean }): Promise<void>;
}

/** This agent, as far as the API tells it. */
export interface AgentInfo {
  readonly peer: MemberId;
  readonly uuid: string;
  readonly name: string;
  readonly softwareVersion: string;
  readonly apiUrls: readonly string[];
  readonly meshAddrs: readonly string[];
}

/** What hosts say of the databases on them. */
interface EngineQueries {
  /** Asks all at once and for a short time; who has not answered then is left out. Never rejects. */
  of(peers: Iterable<MemberId>): Promise<ReadonlyMap<MemberId, readonly EngineStatus[]>>;
  /** Whether databases would take these options: which ones would not, and why. The same way; nothing is changed. */
  faultsOf?(cfgs: ReadonlyMap<MemberId, readonly EngineCfg[]>): Promise<readonly EngineFault[]>;
}

/** All that a dialect may ask. Everything but `engines` is answered from this agent's own copy, without waiting. */
export interface Queries {
  readonly registry: Readonly<RegistryState>;
  readonly bootstrap: Pick<Bootstrap, "state" | "uid" | "steps" | "onChange">;
  readonly inventory: Inventory;
  readonly membership: Membership;
  readonly agent: AgentInfo;
  readonly logins: Pick<Logins, "open" | "seal" | "status">;
  status(): ReturnType<Registry["status"]>;
  /** The other incarnation of this cluster, while one is known to live. */
  split(): Split | null;
  /** Absent: nothing is known of any. */
  readonly engines?: EngineQueries;
  /** Those of databases. Absent: nothing is known of any. */
  readonly databaseBackups?: DatabaseBackups;
  /** Of the registry. Absent: none are made. */
  readonly backups?: BackupHealth;
}

/**
 * Work that is answered with a number at once. Reads are pure and need no port: `listedJobs` and `jobOf` (shared/jobs/listed.ts) on
 * `queries.registry`.
 */
export interface Jobs {
  /**
   * Answers with the job's id, once what could be done at once is done. What the work is refused for stands in the job. Rejects as
   * Commands.submit does, and with overloaded when too many jobs are under way.
   */
  submit(wish: JobWish, context: WriteContext): Promise<number>;
  /**
   * Answers with the status after it: `canceled`, `canceling` while hosts are still at work on the job, or how it had ended before.
   * Rejects with not_found.
   */
  cancel(id: number, context: WriteContext): Promise<JobStatus>;
  /**
   * Answers with the job as soon as `isNews` says so of it, or when it has ended, or after `timeoutMs` (JOB_WAIT_MS_MAX at most) as it is then; null when
   * there is no such job. Nothing is polled. Rejects with overloaded, or with the signal's reason.
   */
  wait(
    id: number,
    isNews: (job: Job) => boolean,
    options: { readonly by: Principal; readonly signal: AbortSignal; readonly timeoutMs?: number },
  ): Promise<Job | null>;
}

/** What the API is built of; given by the composition root. */
export interface ApiDeps {
  readonly commands: Commands;
  readonly queries: Queries;
  readonly registry: Registry;
  readonly bootstrap: Bootstrap;
  readonly clock: Clock;
  readonly log: Log;
}
