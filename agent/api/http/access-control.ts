import type { FastifyRequest } from "fastify";

import { parseBasic } from "#agent/api/auth/basic-auth-header.ts";
import type { LoginTokens } from "#agent/api/auth/login-tokens.ts";
import { SESSION_HEADER, type Sessions } from "#agent/api/auth/browser-sessions.ts";
import type { PasswordVerifier } from "#agent/api/auth/password-verifier.ts";
import { BootstrapAccess } from "#agent/api/bootstrap-access.ts";
import { callerOf, isLocal, type Network, sourceOf } from "#agent/api/auth/caller-network-origin.ts";
import { disconnectSignal } from "./client-disconnect.ts";
import type { ValidToken, Principal, Queries, Target } from "#agent/api/ports.ts";
import { isCrossSite } from "./browser-requests.ts";
import type { Credentials, FileUsers } from "#agent/ports/credentials.ts";
import type { LocalClients } from "#agent/ports/local-clients.ts";
import type { Registry, RegistryStatus } from "#agent/ports/registry.ts";
import { isMember } from "#shared/cluster/bootstrap/state-machine.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";
import type { Topic } from "#shared/registry/tables.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import type { UserRole } from "#shared/model/user-roles.ts";

/**
 * A route's declarative access requirements. One hook enforces them, so handlers do not check readiness. A route
 * without a gate stops the server from starting.
 */
export interface Gate {
  /** When the route is served. `any`: always. `member`: 503 until this agent is in a cluster. */
  readonly before: "any" | "member";
  /**
   * - `open`: never needs credentials.
   * - `once_member`: ignores credentials until this agent is in a cluster, then requires them.
   * - `read`: viewers, operators and administrators.
   * - `ask`: the same, except restricted ones from a users file.
   * - `operate`: operators and administrators. For running and repairing existing resources; never for a route that
   *   exposes a secret, chooses the program to run, or admits a host or user.
   * - `write`: administrators.
   *
   * Without a cluster there are no users, so `read`, `ask`, `operate` and `write` admit only local callers.
   */
  readonly auth: "open" | "once_member" | "read" | "ask" | "operate" | "write";
  /** Also admits deployers, whom no `auth` includes. The handler must keep to `reachOf` the request. */
  readonly admitsDeployers?: true;
  /** `quorum` marks a write, which fails fast with 503 if it cannot succeed. */
  readonly needs: "quorum" | "nothing";
  /**
   * `bootstrap`: callers that `BootstrapAccess` admits until this agent is in a cluster; then only administrators, since
   * a member can start a recovery. `socket`: unix socket callers only, for host-local routes.
   */
  readonly callers?: "bootstrap" | "socket";
  /**
   * Confirms the login with a quorum first, because the action is not authorized again at commit time and this agent's
   * user records may be stale.
   */
  readonly confirmsLogin?: true;
  /** The route grants access that outlives the caller's, so users from a host-local file are rejected. */
  readonly grantsLastingAccess?: true;
  /**
   * With `bootstrap.open_status`, admits local callers anonymously even after joining a cluster. The handler then
   * returns only the state.
   */
  readonly allowsOpenStatus?: true;
}

const READERS: readonly UserRole[] = ["admin", "operator", "viewer"];

/** The roles that pass a gate once its caller has logged in. On an `open` route, only the unix socket's has. */
const ADMITTED_ROLES: Readonly<Record<Gate["auth"], readonly UserRole[]>> = {
  open: READERS,
  once_member: READERS,
  read: READERS,
  ask: READERS,
  operate: ["admin", "operator"],
  write: ["admin"],
};

/** Registry reads. Served from the local replica, even without quorum. */
export const READS_REGISTRY: Gate = { before: "member", auth: "read", needs: "nothing" };

export const CHANGES_REGISTRY: Gate = { before: "member", auth: "write", needs: "quorum" };

/** Access rule for changes that consist of more than one registry command. */
export const CHANGES_CLUSTER: Gate = { ...CHANGES_REGISTRY, confirmsLogin: true };

/**
 * The registry data behind a route's response. A blocking read waits for it to change, and the index of its last change
 * is the ETag.
 */
export type ResponseSource =
  | {
      /** The response depends on all records of these registry topics. */
      readonly topics: readonly [Topic, ...Topic[]];
      /**
       * The response also has unversioned data (liveness, hardware, leadership). It then has no ETag, and blocking
       * reads wait only for registry changes.
       */
      readonly hasLiveData?: true;
      /** The part of these topics that a write to the same path checks If-Match against, unless it is all of them. */
      readonly target?: (params: Readonly<Record<string, string>>, state: Queries["registry"]) => Target;
    }
  /** The response depends on one registry record, whose id is in this path parameter. */
  | { readonly record: { readonly topic: Topic; readonly param: string } };

/** As long as a write waits for an election. */
const READ_BARRIER_TIMEOUT_MS = 10_000;

/** Matches a Bearer Authorization header (RFC 6750, section 2.1). */
const BEARER = /^Bearer +(\S+)$/i;

type Dialect = "redis" | "orchestrator" | "ganeti" | "cinder" | "senlin" | "identity" | "native";

/** Returns whether the API accepts OpenStack's `X-Auth-Token` instead of a password. */
export function acceptsAuthToken(dialect: Dialect | undefined): boolean {
  return dialect === "cinder" || dialect === "senlin" || dialect === "identity";
}

declare module "fastify" {
  interface FastifyInstance {
    accessControl: AccessControl;
  }
  interface FastifyContextConfig {
    gate?: Gate;
    shows?: ResponseSource;
    /** Name of the dialect, for error bodies: set by the plugin that registers the route. */
    dialect?: Dialect;
    /** Marks a stub route that exists only to return a more helpful error. */
    isErrorStub?: true;
  }
}

/** Unix socket callers are administrators; the socket's file mode (0660) controls access. */
const LOCAL_ADMIN: Principal = { name: "local", role: "admin" };
/** The read-only identity of callers on a loopback address before there are any users. */
const LOCAL_VIEWER: Principal = { name: "local", role: "viewer" };

/** Enforces each route's access requirements before the request body is read. */
export class AccessControl {
  readonly sessions: Sessions;
  readonly #queries: Queries;
  readonly #registry: Pick<Registry, "readBarrier">;
  readonly #verifier: PasswordVerifier;
  readonly #tokens: LoginTokens;
  readonly #bootstrapAccess: BootstrapAccess;
  readonly #options: { readonly bootstrapOpenStatus?: boolean };
  readonly #fileUsers: Readonly<Partial<Record<Dialect, FileUsers>>>;

  constructor(
    deps: {
      readonly queries: Queries;
      readonly registry: Pick<Registry, "readBarrier">;
      readonly verifier: PasswordVerifier;
      readonly tokens: LoginTokens;
      readonly sessions: Sessions;
      readonly localClients: LocalClients;
      /** Additional users from host-local files, each valid for one API only. */
      readonly fileUsers?: Readonly<Partial<Record<Dialect, FileUsers>>>;
    },
    options: {
      readonly bootstrapAllowFrom: readonly Network[];
      readonly bootstrapSocketOnly?: boolean;
      readonly bootstrapOpenStatus?: boolean;
    },
  ) {
    this.#queries = deps.queries;
    this.#registry = deps.registry;
    this.#verifier = deps.verifier;
    this.#tokens = deps.tokens;
    this.sessions = deps.sessions;
    this.#bootstrapAccess = new BootstrapAccess(
      { ownNames: () => ownHostNames(deps.queries), localClients: deps.localClients },
      { allowFrom: options.bootstrapAllowFrom, socketOnly: options.bootstrapSocketOnly ?? false },
    );
    this.#options = options;
    this.#fileUsers = deps.fileUsers ?? {};
  }

  lacksLogin(request: FastifyRequest): boolean {
    const isNeeded = isMember(this.#queries.bootstrap.state) && callerOf(request).kind !== "unix";
    return isNeeded && request.headers.authorization === undefined && !(SESSION_HEADER in request.headers);
  }

  /**
   * Authenticates and authorizes a request, and sets `request.principal`. Throws or rejects with an `AppError`.
   * Synchronous unless a password must be hashed, a bootstrap's caller identified, or the registry must catch up.
   */
  admit(request: FastifyRequest, gate: Gate): void | Promise<void> {
    const inCluster = isMember(this.#queries.bootstrap.state);
    rejectCrossSiteWrites(request);
    if (gate.before === "member" && !inCluster) throw new AppError("not_in_cluster", {});
    const who = this.#identify(request, gate, inCluster);
    if (who instanceof Promise) {
      return who.then((principal) => this.#admitAs(principal, request, gate));
    }
    return this.#admitAs(who, request, gate);
  }

  /**
   * Rechecks a long-running request. Throws like `admit` if the user was changed or deleted, the token is no longer
   * valid, or this host left its cluster.
   */
  reauthorize(request: FastifyRequest): void {
    const { gate } = request.routeOptions.config;
    if (gate === undefined) return;
    const inCluster = isMember(this.#queries.bootstrap.state);
    if (gate.before === "member" && !inCluster) throw new AppError("not_in_cluster", {});
    const { principal } = request;
    if (!inCluster || principal?.login === undefined) return;
    const { name, login, token, session } = principal;
    if (session !== undefined) return this.#authorize(request, gate, this.sessions.revalidate(session));
    this.#authorize(
      request,
      gate,
      token === undefined ? this.#verifier.revalidate(name, login) : this.#tokens.revalidate(token),
    );
  }

  /** Authenticates credentials from a request body. Throws or rejects like `admit`. */
  logIn(request: FastifyRequest, credentials: Credentials): Principal | Promise<Principal> {
    this.#requireUsers();
    request.claimedUser = credentials.username;
    // Pass a dummy connection so that the login is not cached on the real one.
    return this.#verifier.check(credentials, {
      source: sourceOf(callerOf(request)),
      connection: {},
      header: "",
    });
  }

  /** Validates a token from this request. Throws or rejects like `admit`. */
  tokenOf(request: FastifyRequest, text: string): ValidToken | Promise<ValidToken> {
    this.#requireUsers();
    request.claimedUser ??= "";
    return this.#tokens.check(text, sourceOf(callerOf(request)));
  }

  /** After a restart, users are unknown until the log is replayed; "wrong password" would be misleading. */
  #requireUsers(): void {
    if (this.#queries.registry.cluster === null) throw this.#quorumLost();
  }

  #admitAs(principal: Principal | null, request: FastifyRequest, gate: Gate): void | Promise<void> {
    this.#authorize(request, gate, principal);
    if (gate.confirmsLogin === true && principal?.login !== undefined)
      return this.#catchUpWithQuorum(
        request,
        "your permissions cannot be verified without quorum; send the request through the agent's unix socket on the host",
      );
    // A restarted agent has only its own log until it reaches a leader, and would not find newer objects.
    if (gate.needs === "quorum" && this.#queries.status().ageMs === null)
      return this.#catchUpWithQuorum(request);
  }

  async #catchUpWithQuorum(request: FastifyRequest, whyRefused?: string): Promise<void> {
    const lost = (): AppError => this.#quorumLost(whyRefused);
    if (isWriteUnavailable(this.#queries.status())) throw lost();
    try {
      await this.#registry.readBarrier({
        timeoutMs: READ_BARRIER_TIMEOUT_MS,
        signal: disconnectSignal(request),
      });
    } catch (error) {
      throw isKind(error, "quorum_lost") ? lost() : error;
    }
    this.reauthorize(request);
  }

  #identify(
    request: FastifyRequest,
    gate: Gate,
    inCluster: boolean,
  ): Principal | null | Promise<Principal | null> {
    const caller = callerOf(request);
    if (caller.kind === "unix") return LOCAL_ADMIN;
    if (gate.callers === "socket") {
      const why = "this request is accepted only on the agent's unix socket";
      throw new AppError("forbidden", { needs: "open the unix socket" }, why);
    }
    if (gate.callers === "bootstrap" && !inCluster) return this.#admitToBootstrap(request, gate);
    if (gate.auth === "open" || (gate.auth === "once_member" && !inCluster)) return null;
    if (!inCluster) {
      if (isLocal(caller)) return LOCAL_VIEWER;
      throw new AppError(
        "forbidden",
        { needs: "look at a host outside a cluster" },
        "this host is not in a cluster yet and accepts this request only from local clients",
      );
    }
    if (
      gate.allowsOpenStatus === true &&
      this.#options.bootstrapOpenStatus === true &&
      isLocal(caller) &&
      !("authorization" in request.headers)
    )
      return null;
    return this.#login(request, sourceOf(caller));
  }

  async #admitToBootstrap(request: FastifyRequest, gate: Gate): Promise<Principal | null> {
    await this.#bootstrapAccess.requireAllowed(request);
    // The host may have joined a cluster during the check.
    return isMember(this.#queries.bootstrap.state) ? this.#identify(request, gate, true) : null;
  }

  #login(request: FastifyRequest, source: string): Principal | Promise<Principal> {
    if (SESSION_HEADER in request.headers) return this.sessions.check(request.headers);
    const { authorization: header, "x-auth-token": token } = request.headers;
    const { dialect } = request.routeOptions.config;
    if (header === undefined && typeof token === "string" && acceptsAuthToken(dialect))
      return this.#tokenPrincipal(request, token);
    if (header === undefined) throw new AppError("unauthenticated", {});
    const { socket: connection } = request.raw;
    const isLoaded = this.#queries.registry.cluster !== null;
    const known = isLoaded ? this.#verifier.cachedPrincipal(connection, header) : null;
    if (known !== null) return known;
    const bearer = BEARER.exec(header)?.[1];
    if (bearer !== undefined) return this.#tokenPrincipal(request, bearer, { ofScript: true });
    const credentials = parseBasic(header);
    if (credentials === null) throw new AppError("unauthenticated", {});
    this.#requireUsers();
    const origin = { source, connection, header };
    const users = dialect === undefined ? undefined : this.#fileUsers[dialect];
    return users === undefined || users.isEnabled === false
      ? this.#verifier.check(credentials, origin)
      : this.#verifier.checkWithUsersFile(users, credentials, origin);
  }

  /** OpenStack tokens are valid only in the OpenStack APIs, so they are rejected as bearer tokens. */
  #tokenPrincipal(
    request: FastifyRequest,
    text: string,
    { ofScript = false } = {},
  ): Principal | Promise<Principal> {
    const holder = ({ token, principal }: ValidToken): Principal => {
      if (ofScript && token.note === undefined) throw new AppError("unauthenticated", {});
      return principal;
    };
    const found = this.tokenOf(request, text);
    return found instanceof Promise ? found.then(holder) : holder(found);
  }

  #authorize(request: FastifyRequest, gate: Gate, principal: Principal | null): void {
    if (!isAdmitted(gate, principal)) throw refusalOf(principal);
    if (gate.grantsLastingAccess === true && principal?.hostOnly === true)
      throw new AppError(
        "forbidden",
        { needs: "administer the cluster" },
        "this request requires a cluster administrator (see `muster users`); an account in one host's Ganeti users file is not enough",
      );
    if (gate.auth === "ask" && principal?.basicReadsOnly === true)
      throw new AppError(
        "forbidden",
        { needs: "ask" },
        "this request requires the `read` or `write` option in the Ganeti users file",
      );
    const status = this.#queries.status();
    const { quarantined, halted, diskFull } = status;
    // A quarantined registry may be corrupt, so it serves nothing, not even stale reads.
    if (gate.before === "member" && quarantined) throw this.#quorumLost(halted ?? undefined);
    if (gate.needs === "quorum" && diskFull !== undefined) throw new AppError("disk_full", diskFull);
    if (gate.needs === "quorum" && isWriteUnavailable(status)) throw this.#quorumLost(halted ?? undefined);
    request.principal = principal;
  }

  #quorumLost(why?: string): AppError {
    const { leader, missing } = this.#queries.status();
    const facts = { leader, missing: missing.map((peer) => nameOf(this.#queries.registry, peer)) };
    return new AppError("quorum_lost", facts, why);
  }
}

/** A caller that needed no login counts as a viewer. */
function isAdmitted({ auth, callers, admitsDeployers }: Gate, principal: Principal | null): boolean {
  if (callers === "bootstrap" && principal !== null) return principal.role === "admin";
  const role = principal?.role ?? "viewer";
  return ADMITTED_ROLES[auth].includes(role) || (role === "deployer" && admitsDeployers === true);
}

function refusalOf(principal: Principal | null): AppError {
  return principal?.role === "deployer" ? closedToDeployers() : new AppError("forbidden", { needs: "write" });
}

export function closedToDeployers(): AppError {
  const needs = "do this: a deployer can only release, roll back, restart and inspect its own objects";
  return new AppError("forbidden", { needs });
}

/** Returns whether writes should fail fast. During an election they wait for the new leader instead. */
function isWriteUnavailable({ quorum, electing }: RegistryStatus): boolean {
  return !quorum && !electing;
}

function ownHostNames({ agent, inventory }: Queries): readonly string[] {
  const { hostname } = inventory.current().static.os;
  return [agent.name, hostname, ...agent.apiUrls.map((url) => new URL(url).hostname)];
}

/** CSRF protection: browsers attach cached credentials to cross-site requests, and local ones may need none. */
function rejectCrossSiteWrites({ method, headers }: FastifyRequest): void {
  if (method === "GET" || method === "HEAD" || !isCrossSite(headers)) return;
  throw new AppError("forbidden", { needs: "write" }, "cross-site write requests are not allowed");
}
