import type { FastifyRequest } from "fastify";

import { parseBasic } from "#agent/api/auth/basic.ts";
import type { LoginTokens } from "#agent/api/auth/login-tokens.ts";
import { SESSION_HEADER, type Sessions } from "#agent/api/auth/sessions.ts";
import type { Verifier } from "#agent/api/auth/verifier.ts";
import { BootstrapDoor } from "#agent/api/bootstrap-door.ts";
import { callerOf, isLocal, type Network, sourceOf } from "#agent/api/callers.ts";
import { hangUpSignal } from "#agent/api/hang-up.ts";
import type { GoodToken, Principal, Queries } from "#agent/api/ports.ts";
import { isForeignPage } from "#agent/api/web-pages.ts";
import type { Credentials, FileUsers } from "#agent/ports/credentials.ts";
import type { Registry, RegistryStatus } from "#agent/ports/registry.ts";
import { isMember } from "#shared/bootstrap/machine.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";
import type { Topic } from "#shared/registry/tables.ts";
import { nameOf } from "#shared/registry/queries/members.ts";

/**
 * What a route declares about who may call it and when, as data; one hook enforces it and no handler checks readiness.
 * A route without a gate is a defect and stops the server from starting.
 */
export interface Gate {
  /**
   * `any`: served always. `member`: only once this agent is in a cluster, else 503.
   */
  readonly before: "any" | "member";
  /**
   * `open`: no credentials, ever. `once_member`: no credentials before this agent is in a cluster (a header that is sent all the
   * same is ignored), valid ones afterwards. `read`: any user. `ask`: any but those who may only look. `write`: a user with the role
   * admin; it becomes `operate`, which admits operators too, on the routes of operators.ts. Before there is a cluster there are no users: these
   * four then admit callers on this host only.
   */
  readonly auth: "open" | "once_member" | "read" | "ask" | "operate" | "write";
  /** `quorum`: a write; refused at once with 503 when this agent knows that it cannot succeed. */
  readonly needs: "quorum" | "nothing";
  /**
   * `bootstrap`: before this agent is in a cluster, only those whom BootstrapDoor lets in; afterwards, as a member
   * can be told to recover its cluster, only administrators. `socket`: only whoever can open the unix socket, at any time: it is about this host alone.
   */
  readonly callers?: "bootstrap" | "socket";
  /**
   * What this allows is not judged again when it is committed. So a caller with a login needs a majority, which says whether they are
   * still who they were: this agent alone may not know yet.
   */
  readonly certain?: true;
  /** What this gives lasts longer than the caller's right to ask for it: not for those whom only a file on this host names. */
  readonly lasting?: true;
  /**
   * With `bootstrap.open_status` a caller on this host that sends no credentials is let in as nobody, once this agent is in a cluster,
   * too: the handler then tells the bare state and nothing else.
   */
  readonly bare?: true;
}

/** Reads of the registry: any user, answered from this agent's own copy, with a majority or without. */
export const READS_REGISTRY: Gate = { before: "member", auth: "read", needs: "nothing" };

/** Changes of the registry, through the log: an administrator, and a majority of the voters. */
export const CHANGES_REGISTRY: Gate = { before: "member", auth: "write", needs: "quorum" };

/** Changes that are more than one command. */
export const CHANGES_CLUSTER: Gate = { ...CHANGES_REGISTRY, certain: true };

/**
 * What of the registry a route's answer is made of, as data beside its gate: a blocking read waits for the next change of
 * that, and the index of its last change is the answer's ETag.
 */
export type Shown =
  | {
      /** All records of these topics. */
      readonly topics: readonly [Topic, ...Topic[]];
      /**
       * The answer also tells what the registry does not version: liveness, hardware, who leads. It has no ETag then, and a
       * blocking read waits for the registry's part alone.
       */
      readonly partly?: true;
    }
  /** One record, whose id is this path parameter. */
  | { readonly record: { readonly topic: Topic; readonly param: string } };

/** Longest wait for the newest state of the users. Milliseconds. */
const CERTAIN_MS_MAX = 5000;

/** RFC 6750, section 2.1. */
const BEARER = /^Bearer +(\S+)$/i;

type Dialect = "redis" | "orchestrator" | "ganeti" | "cinder" | "senlin" | "identity" | "native";

/** Where a token may stand for a password, as OpenStack's clients send it. */
export function takesTokens(dialect: Dialect | undefined): boolean {
  return dialect === "cinder" || dialect === "senlin" || dialect === "identity";
}

declare module "fastify" {
  interface FastifyInstance {
    keeper: GateKeeper;
  }
  interface FastifyContextConfig {
    gate?: Gate;
    shows?: Shown;
    /** Name of the dialect, for error bodies: set by the plugin that registers the route. */
    dialect?: Dialect;
    /** There is nothing at these paths; the route only says so in better words. */
    explains?: true;
  }
}

/** Callers on the unix socket: the file's permissions (0660) have let them in, so they are administrators. */
const LOCAL_ADMIN: Principal = { name: "local", role: "admin" };
/** Callers on a loopback address before there are any users. */
const LOCAL_VIEWER: Principal = { name: "local", role: "viewer" };

/** Enforces gates. Everything it refuses, it refuses before a body is read. */
export class GateKeeper {
  readonly sessions: Sessions;
  readonly #queries: Queries;
  readonly #registry: Pick<Registry, "readBarrier">;
  readonly #verifier: Verifier;
  readonly #tokens: LoginTokens;
  readonly #door: BootstrapDoor;
  readonly #openStatus: boolean;
  readonly #fileUsers: Readonly<Partial<Record<Dialect, FileUsers>>>;

  constructor(
    deps: {
      readonly queries: Queries;
      readonly registry: Pick<Registry, "readBarrier">;
      readonly verifier: Verifier;
      readonly tokens: LoginTokens;
      readonly sessions: Sessions;
      /** Users who are let in beside those of the registry, to one dialect only. */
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
    this.#door = new BootstrapDoor(
      { ownNames: () => namesOf(deps.queries) },
      { allowFrom: options.bootstrapAllowFrom, socketOnly: options.bootstrapSocketOnly ?? false },
    );
    this.#openStatus = options.bootstrapOpenStatus ?? false;
    this.#fileUsers = deps.fileUsers ?? {};
  }

  /** Whether a caller who needs a login sends none. */
  lacksLogin(request: FastifyRequest): boolean {
    const isNeeded = isMember(this.#queries.bootstrap.state) && callerOf(request).kind !== "unix";
    return isNeeded && request.headers.authorization === undefined && !(SESSION_HEADER in request.headers);
  }

  /**
   * Lets a request through and says in `request.principal` who it is; throws or rejects with the AppError that tells why
   * not. Answers at once (no promise) where no password has to be hashed.
   */
  admit(request: FastifyRequest, gate: Gate): void | Promise<void> {
    const member = isMember(this.#queries.bootstrap.state);
    refuseForeignPages(request);
    if (gate.before === "member" && !member) throw new AppError("not_in_cluster", {});
    const who = this.#identify(request, gate, member);
    if (who instanceof Promise) {
      return who.then((principal) => this.#admitAs(principal, request, gate));
    }
    return this.#admitAs(who, request, gate);
  }

  /**
   * For a request that has waited since it was let in: throws what `admit` would say now, when the user was deleted or changed, the token has ended, or this
   * host has left its cluster.
   */
  admitStill(request: FastifyRequest): void {
    const { gate } = request.routeOptions.config;
    if (gate === undefined) return;
    const member = isMember(this.#queries.bootstrap.state);
    if (gate.before === "member" && !member) throw new AppError("not_in_cluster", {});
    const { principal } = request;
    if (!member || principal?.login === undefined) return;
    const { name, login, token, session } = principal;
    if (session !== undefined) return this.#enter(request, gate, this.sessions.stillGood(session));
    this.#enter(
      request,
      gate,
      token === undefined ? this.#verifier.stillGood(name, login) : this.#tokens.stillGood(token),
    );
  }

  /** Who has this name and password, which came in a body. Throws or rejects as `admit` does. */
  logIn(request: FastifyRequest, credentials: Credentials): Principal | Promise<Principal> {
    this.#demandUsers();
    request.claimedUser = credentials.username;
    // The connection is not logged in by that.
    return this.#verifier.check(credentials, {
      source: sourceOf(callerOf(request)),
      connection: {},
      header: "",
    });
  }

  /** What a token stands for that came with this request. Throws or rejects as `admit` does. */
  tokenOf(request: FastifyRequest, text: string): GoodToken | Promise<GoodToken> {
    this.#demandUsers();
    request.claimedUser ??= "";
    return this.#tokens.check(text, sourceOf(callerOf(request)));
  }

  /** After a restart the users are known once the log has been read; "wrong password" would be a lie until then. */
  #demandUsers(): void {
    if (this.#queries.registry.cluster === null) throw this.#quorumLost();
  }

  #admitAs(principal: Principal | null, request: FastifyRequest, gate: Gate): void | Promise<void> {
    this.#enter(request, gate, principal);
    if (gate.certain === true && principal?.login !== undefined) return this.#makeCertain(request);
  }

  async #makeCertain(request: FastifyRequest): Promise<void> {
    const lost = (): AppError =>
      this.#quorumLost(
        "only a majority knows who may do this; without one, ask on the host's own unix socket",
      );
    if (isHopeless(this.#queries.status())) throw lost();
    try {
      await this.#registry.readBarrier({ timeoutMs: CERTAIN_MS_MAX, signal: hangUpSignal(request) });
    } catch (error) {
      throw isKind(error, "quorum_lost") ? lost() : error;
    }
    this.admitStill(request);
  }

  #identify(request: FastifyRequest, gate: Gate, member: boolean): Principal | null | Promise<Principal> {
    const caller = callerOf(request);
    if (caller.kind === "unix") return LOCAL_ADMIN;
    if (gate.callers === "socket") {
      const why = "this is told and taken on the unix socket of the host only";
      throw new AppError("forbidden", { needs: "open the unix socket" }, why);
    }
    if (gate.callers === "bootstrap" && !member) {
      this.#door.refuse(caller, request.headers);
      return null;
    }
    if (gate.auth === "open" || (gate.auth === "once_member" && !member)) return null;
    if (!member) {
      if (isLocal(caller)) return LOCAL_VIEWER;
      throw new AppError(
        "forbidden",
        { needs: "look at a host outside a cluster" },
        "before there is a cluster, this is told to callers on this host itself only",
      );
    }
    if (gate.bare === true && this.#openStatus && isLocal(caller) && !("authorization" in request.headers))
      return null;
    return this.#login(request, sourceOf(caller));
  }

  #login(request: FastifyRequest, source: string): Principal | Promise<Principal> {
    if (SESSION_HEADER in request.headers) return this.sessions.check(request.headers);
    const { authorization: header, "x-auth-token": token } = request.headers;
    const { dialect } = request.routeOptions.config;
    if (header === undefined && typeof token === "string" && takesTokens(dialect))
      return this.#holderOf(request, token);
    if (header === undefined) throw new AppError("unauthenticated", {});
    const { socket: connection } = request.raw;
    const isLoaded = this.#queries.registry.cluster !== null;
    const known = isLoaded ? this.#verifier.recall(connection, header) : null;
    if (known !== null) return known;
    const bearer = BEARER.exec(header)?.[1];
    if (bearer !== undefined) return this.#holderOf(request, bearer, { ofScript: true });
    const credentials = parseBasic(header);
    if (credentials === null) throw new AppError("unauthenticated", {});
    this.#demandUsers();
    const origin = { source, connection, header };
    const users = dialect === undefined ? undefined : this.#fileUsers[dialect];
    return users === undefined
      ? this.#verifier.check(credentials, origin)
      : this.#verifier.checkBeside(users, credentials, origin);
  }

  /** A token of OpenStack's clients counts in those APIs alone, so it is no bearer token. */
  #holderOf(
    request: FastifyRequest,
    text: string,
    { ofScript = false } = {},
  ): Principal | Promise<Principal> {
    const holder = ({ token, principal }: GoodToken): Principal => {
      if (ofScript && token.note === undefined) throw new AppError("unauthenticated", {});
      return principal;
    };
    const found = this.tokenOf(request, text);
    return found instanceof Promise ? found.then(holder) : holder(found);
  }

  #enter(request: FastifyRequest, gate: Gate, principal: Principal | null): void {
    const adminsOnly = gate.auth === "write" || (gate.callers === "bootstrap" && principal !== null);
    if (adminsOnly && principal?.role !== "admin") throw new AppError("forbidden", { needs: "write" });
    if (gate.auth === "operate" && principal?.role !== "admin" && principal?.role !== "operator")
      throw new AppError("forbidden", { needs: "write" });
    if (gate.lasting === true && principal?.hostOnly === true)
      throw new AppError(
        "forbidden",
        { needs: "administer the cluster" },
        "this needs an administrator of the cluster (muster users); a users file of one host is not enough",
      );
    if (gate.auth === "ask" && principal?.looksOnly === true)
      throw new AppError("forbidden", { needs: "ask" });
    const status = this.#queries.status();
    const { quarantined, halted, diskFull } = status;
    // Damaged facts are no answer, not even as old ones.
    if (gate.before === "member" && quarantined) throw this.#quorumLost(halted ?? undefined);
    if (gate.needs === "quorum" && diskFull !== undefined) throw new AppError("disk_full", diskFull);
    if (gate.needs === "quorum" && isHopeless(status)) throw this.#quorumLost(halted ?? undefined);
    request.principal = principal;
  }

  #quorumLost(why?: string): AppError {
    const { leader, missing } = this.#queries.status();
    const facts = { leader, missing: missing.map((peer) => nameOf(this.#queries.registry, peer)) };
    return new AppError("quorum_lost", facts, why);
  }
}

/** Whether no write can succeed soon. One that comes during an election waits for the new leader instead. */
function isHopeless({ quorum, electing }: RegistryStatus): boolean {
  return !quorum && !electing;
}

/** The names by which this host may be called. */
function namesOf({ agent, inventory }: Queries): readonly string[] {
  const { hostname } = inventory.current().static.os;
  return [agent.name, hostname, ...agent.apiUrls.map((url) => new URL(url).hostname)];
}

/**
 * Refuses changes that a browser makes on behalf of another site (it sends along what the user typed before, and on this host needs
 * nothing at all).
 */
function refuseForeignPages({ method, headers }: FastifyRequest): void {
  if (method === "GET" || method === "HEAD" || !isForeignPage(headers)) return;
  throw new AppError("forbidden", { needs: "write" }, "pages of other sites may not change anything here");
}
