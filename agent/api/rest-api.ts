import type { IncomingMessage, ServerResponse } from "node:http";

import { WorkQueue } from "#agent/lib/fair-scheduling/work-queue.ts";
import { AccessAudit } from "#agent/api/auth/access-audit.ts";
import { LoginTokens } from "#agent/api/auth/login-tokens.ts";
import { Sessions } from "#agent/api/auth/browser-sessions.ts";
import { PasswordVerifier } from "#agent/api/auth/password-verifier.ts";
import { BootstrapWaiters } from "./bootstrap-long-poll.ts";
import type { Network } from "#agent/api/auth/caller-network-origin.ts";
import { serverOf, type DialectOptions, type ServerName } from "./dialect-servers.ts";
import { AccessControl } from "#agent/api/http/access-control.ts";
import { IndexStamps } from "./qualified-log-indexes.ts";
import { ApiJobs } from "./job-submitter.ts";
import { withLossReview } from "./data-loss-review.ts";
import { buildServer, type ApiServer, type ServerContext } from "./build-server.ts";
import { ReadCoordinator } from "./read-consistency.ts";
import { pathOf } from "#agent/api/http/request-log.ts";
import { urlOf, type SharedServerDeps } from "#agent/api/http/server.ts";
import type { NativeDeps } from "#agent/api/native/native-deps.ts";
import type { FileUsers, LoginThrottle, Passwords, TokenSecrets } from "#agent/ports/credentials.ts";
import type { LocalClients } from "#agent/ports/local-clients.ts";
import { LARGE_BODIES_MAX } from "#shared/lib/limits.ts";
import { FairShareLimiter } from "#shared/lib/fair-share-limiter.ts";

// Routes and validators are built on first use, since most agents need few of them. The code of all APIs is still
// loaded at startup, because an upgrade replaces the files of a running agent.

export interface RestApiDeps extends NativeDeps {
  readonly passwords: Passwords;
  readonly tokens: Pick<TokenSecrets, "matches">;
  readonly loginThrottle: LoginThrottle;
  readonly localClients: LocalClients;
  /** Ganeti API users from this host's configuration, if any. */
  readonly ganetiUsers?: FileUsers;
}

export interface RestApiOptions extends DialectOptions {
  /** Networks, beside this host itself, that may bootstrap this agent before it is in a cluster. */
  readonly bootstrapAllowFrom: readonly Network[];
  /** Whether only unix socket callers may bootstrap. Default: false. */
  readonly bootstrapSocketOnly?: boolean;
  /** Whether local callers can read the bootstrap state anonymously after joining a cluster. Default: false. */
  readonly bootstrapOpenStatus?: boolean;
}

/** How long a login waits for user changes to replicate to this agent; longer than an election. */
const CATCH_UP_MS_MAX = 3000;

/**
 * An agent's REST API: the native and emulated APIs with shared access control and limits. socket-listeners.ts owns the
 * sockets. Each API's server is built on first request, to save time and memory.
 */
export class RestApi {
  readonly #deps: RestApiDeps;
  readonly #options: RestApiOptions;
  readonly #common: SharedServerDeps;
  readonly #jobs: ApiJobs;
  /** Components that hold blocked requests and release them on close. */
  readonly #disposables = new DisposableStack();
  readonly #routeStates = new AsyncDisposableStack();
  readonly #servers = new Map<ServerName, Promise<ApiServer>>();
  readonly #ready = new Map<ServerName, ApiServer>();

  constructor(deps: RestApiDeps, options: RestApiOptions) {
    this.#deps = deps;
    this.#options = options;
    this.#jobs = this.#disposables.use(new ApiJobs({ ...deps, membership: deps.queries.membership }));
    this.#jobs.start();
    const reads = this.#disposables.use(new ReadCoordinator(deps));
    reads.start();
    this.#common = {
      ...deps,
      routeState: (create) => create(this.#routeStates),
      reads,
      accessAudit: this.#disposables.use(new AccessAudit(deps)),
      parsing: new WorkQueue(deps),
      largeBodies: new FairShareLimiter(LARGE_BODIES_MAX),
      bootstrapWaits: this.#disposables.use(new BootstrapWaiters(deps)),
      history: new IndexStamps(deps),
      accessControl: createAccessControl(deps, options),
    };
  }

  /** Builds the named API servers in advance. Rejects if a route declares no access rule (`gate`). */
  async ready(names: readonly ServerName[] = ["native"]): Promise<void> {
    for (const name of names) await this.#server(name);
  }

  readonly routing = (request: IncomingMessage, response: ServerResponse): void => {
    const name = serverOf(pathOf(urlOf(request)));
    const server = this.#ready.get(name);
    if (server !== undefined) return server.routing(request, response);
    this.#server(name).then(
      // Skip a disconnected client's request: it may have been retried elsewhere.
      (instance) => (response.closed ? undefined : instance.routing(request, response)),
      (err: unknown) => {
        this.#deps.log.error({ err, dialect: name }, "failed to build the dialect's server");
        response.destroy();
      },
    );
  };

  /** Has the next request build a server with the routes of the current options. Running requests finish on the old one. */
  rebuild(name: ServerName): void {
    void this.#servers.get(name)?.then(
      () => this.#servers.delete(name) && this.#ready.delete(name),
      () => {},
    );
  }

  /** Closes the API: completes blocked requests with the current state and ends streams. */
  async close(): Promise<void> {
    this.#disposables.dispose();
    // A server that is still being built adds route state.
    await Promise.allSettled(this.#servers.values());
    await this.#routeStates.disposeAsync();
    await Promise.allSettled(this.#servers.values().map(async (instance) => (await instance).close()));
  }

  protected buildServer(name: ServerName, context: ServerContext): Promise<ApiServer> {
    return buildServer(name, context);
  }

  #server(name: ServerName): Promise<ApiServer> {
    const instance = this.#servers.get(name) ?? this.#build(name);
    this.#servers.set(name, instance);
    return instance;
  }

  async #build(name: ServerName): Promise<ApiServer> {
    const server = await this.buildServer(name, {
      common: this.#common,
      deps: { ...this.#deps, ...withLossReview(this.#deps, this.#jobs) },
      options: this.#options,
      anyDialect: this.routing,
      routesOf: async (of) => (await this.#server(of)).declared,
    });
    this.#ready.set(name, server);
    return server;
  }
}

function createAccessControl(deps: RestApiDeps, options: RestApiOptions): AccessControl {
  const { queries, registry, clock, passwords, loginThrottle, localClients } = deps;
  const catchUp = async (): Promise<void> => {
    await registry.readBarrier({ timeoutMs: CATCH_UP_MS_MAX }).catch(() => undefined);
  };
  const verifier = new PasswordVerifier({
    clock,
    passwords,
    loginThrottle,
    users: () => registry.state.users,
    catchUp,
  });
  const leaderAheadMs = (): number => {
    const { leader } = queries.status();
    return (leader === null ? null : queries.membership.view(leader).clockOffsetMs) ?? 0;
  };
  const secrets = deps.tokens;
  const tokens = new LoginTokens({
    clock,
    secrets,
    loginThrottle,
    verifier,
    registry,
    catchUp,
    leaderAheadMs,
  });
  const fileUsers = deps.ganetiUsers === undefined ? {} : { ganeti: deps.ganetiUsers };
  const sessions = new Sessions({ clock, verifier }, { agent: queries.agent.peer });
  return new AccessControl(
    { queries, registry, verifier, tokens, sessions, localClients, fileUsers },
    options,
  );
}
