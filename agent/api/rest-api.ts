import type { IncomingMessage, ServerResponse } from "node:http";

import type { FastifyInstance } from "fastify";

import { WorkQueue } from "#agent/admission/work-queue.ts";
import { AccessAudit } from "#agent/api/access-audit.ts";
import { LoginTokens } from "#agent/api/auth/login-tokens.ts";
import { Sessions } from "#agent/api/auth/sessions.ts";
import { Verifier } from "#agent/api/auth/verifier.ts";
import { BootstrapWaits } from "#agent/api/bootstrap-waits.ts";
import type { Network } from "#agent/api/callers.ts";
import { DIALECT_SERVERS, serverOf } from "#agent/api/dialect-servers.ts";
import type { DialectOptions, ServerName } from "#agent/api/dialect-servers.ts";
import { GateKeeper } from "#agent/api/gate.ts";
import { History } from "#agent/api/history.ts";
import { ApiJobs } from "#agent/api/jobs.ts";
import { withLossReview } from "#agent/api/loss-review.ts";
import type { NativeDeps } from "#agent/api/native/index.ts";
import { openApiRoutes } from "#agent/api/openapi/routes.ts";
import { Reads } from "#agent/api/reads.ts";
import { pathOf } from "#agent/api/request-log.ts";
import { createServer, urlOf, type Common } from "#agent/api/server.ts";
import type { FileUsers, GuessLimit, Passwords, TokenSecrets } from "#agent/ports/credentials.ts";
import { LARGE_BODIES_MAX } from "#shared/lib/limits.ts";
import { Shares } from "#shared/lib/shares.ts";

// A dialect gets its routes, and a schema its check, when it is first needed: most agents never need most of them. The code of all dialects
// is loaded at the start all the same, because an upgrade replaces the files of an agent that still runs.

declare module "fastify" {
  interface FastifyInstance {
    /** Takes a request for the whole API, not this server's part of it. */
    anyDialect: RestApi["routing"];
  }
}

export interface RestApiDeps extends NativeDeps {
  readonly passwords: Passwords;
  readonly tokens: Pick<TokenSecrets, "fits">;
  /** Of passwords at this API. */
  readonly guesses: GuessLimit;
  /** Users of Ganeti's remote API that this host's configuration names; absent: none. */
  readonly ganetiUsers?: FileUsers;
  /** Sees each server before it gets its routes. */
  readonly onServer?: (app: FastifyInstance) => void;
}

export interface RestApiOptions extends DialectOptions {
  /** Networks, beside this host itself, that may bootstrap this agent before it is in a cluster. */
  readonly bootstrapAllowFrom: readonly Network[];
  /** Whether only callers on the unix socket may. Default: no. */
  readonly bootstrapSocketOnly?: boolean;
  /** Whether callers on this host see the bare state of its bootstrap without a login, also once it is in a cluster. Default: no. */
  readonly bootstrapOpenStatus?: boolean;
}

/** Longest that a login waits for users and passwords that this agent does not know yet; an election takes less. Milliseconds. */
const CATCH_UP_MS_MAX = 3000;

/**
 * The REST API of one agent: every dialect and the native API behind one gate, with the same limits. It listens nowhere by itself; see
 * listeners.ts. Each dialect has a server of its own, which is made when it is first asked: most agents are never asked in most of them, and
 * their routes take time and memory.
 */
export class RestApi {
  readonly #deps: RestApiDeps;
  readonly #options: RestApiOptions;
  readonly #common: Common;
  readonly #jobs: ApiJobs;
  /** Those who keep callers waiting. */
  readonly #waits = new DisposableStack();
  readonly #made = new Map<ServerName, Promise<FastifyInstance>>();
  readonly #ready = new Map<ServerName, FastifyInstance>();

  constructor(deps: RestApiDeps, options: RestApiOptions) {
    this.#deps = deps;
    this.#options = options;
    this.#jobs = this.#waits.use(new ApiJobs({ ...deps, membership: deps.queries.membership }));
    this.#jobs.start();
    const reads = this.#waits.use(new Reads(deps));
    reads.start();
    this.#common = {
      ...deps,
      reads,
      accessAudit: this.#waits.use(new AccessAudit(deps)),
      parsing: new WorkQueue(deps),
      largeBodies: new Shares(LARGE_BODIES_MAX),
      bootstrapWaits: this.#waits.use(new BootstrapWaits(deps)),
      history: new History(deps),
      keeper: gateKeeper(deps, options),
    };
  }

  /** Resolves once these answer at once. Rejects where a route has no gate. */
  async ready(names: readonly ServerName[] = ["native"]): Promise<void> {
    for (const name of names) await this.#server(name);
  }

  readonly routing = (request: IncomingMessage, response: ServerResponse): void => {
    const name = serverOf(pathOf(urlOf(request)));
    const server = this.#ready.get(name);
    if (server !== undefined) return server.routing(request, response);
    this.#server(name).then(
      // Who has hung up may have asked elsewhere since.
      (made) => (response.closed ? undefined : made.routing(request, response)),
      (err: unknown) => {
        this.#deps.log.error({ err, dialect: name }, "a dialect cannot be served");
        response.destroy();
      },
    );
  };

  /** Whoever waits is answered with what is there, and streams end. */
  async close(): Promise<void> {
    this.#waits.dispose();
    await Promise.allSettled(this.#made.values().map(async (made) => (await made).close()));
  }

  #server(name: ServerName): Promise<FastifyInstance> {
    const made = this.#made.get(name) ?? this.#make(name);
    this.#made.set(name, made);
    return made;
  }

  async #make(name: ServerName): Promise<FastifyInstance> {
    const app = createServer(this.#common, (path) => serverOf(path) === name);
    app.decorate("anyDialect", this.routing);
    this.#deps.onServer?.(app);
    void DIALECT_SERVERS[name](
      app,
      { ...this.#deps, ...withLossReview(this.#deps, this.#jobs) },
      this.#options,
    );
    if (name === "native") {
      const names = Object.keys(DIALECT_SERVERS) as ServerName[];
      void app.register(openApiRoutes, { names, routesOf: async (of) => (await this.#server(of)).declared });
    }
    await app.ready();
    this.#ready.set(name, app);
    return app;
  }
}

function gateKeeper(deps: RestApiDeps, options: RestApiOptions): GateKeeper {
  const { queries, registry, clock, passwords, guesses } = deps;
  const catchUp = async (): Promise<void> => {
    await registry.readBarrier({ timeoutMs: CATCH_UP_MS_MAX }).catch(() => undefined);
  };
  const verifier = new Verifier({ clock, passwords, guesses, users: () => registry.state.users, catchUp });
  const leaderAheadMs = (): number => {
    const { leader } = queries.status();
    return (leader === null ? null : queries.membership.view(leader).clockOffsetMs) ?? 0;
  };
  const secrets = deps.tokens;
  const tokens = new LoginTokens({ clock, secrets, guesses, verifier, registry, catchUp, leaderAheadMs });
  const fileUsers = deps.ganetiUsers === undefined ? {} : { ganeti: deps.ganetiUsers };
  const sessions = new Sessions({ clock, verifier }, { agent: queries.agent.peer });
  return new GateKeeper({ queries, registry, verifier, tokens, sessions, fileUsers }, options);
}
