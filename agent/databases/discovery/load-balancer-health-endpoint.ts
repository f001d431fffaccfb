import { createServer, type IncomingMessage, type ServerResponse } from "node:http";

import { Loop } from "#agent/lib/clock/loop.ts";
import { withFairScheduling } from "#agent/lib/fair-scheduling/fair-http-scheduling.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { EngineReports } from "#agent/ports/database-engines.ts";
import type { SocketAddress } from "#agent/ports/listen-address.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import {
  checkHealth,
  type HealthResponse,
  type LocalDatabaseStatus,
} from "#shared/databases/load-balancer-health-responses.ts";
import { nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";
import { hostInUrl } from "#shared/lib/host-in-url.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { HEALTH_CONNECTIONS_MAX } from "#shared/lib/limits.ts";
import { EngineKind, ENGINES } from "#shared/model/engine-kinds.ts";
import type { EngineReport, EngineStatus } from "#shared/model/engine-status.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import { findSetByName, advertisedSets } from "#shared/databases/discovery/advertised-sets.ts";
import { DiscoveryListener, type Certificate } from "./tcp-listener.ts";
import { confirmsAtPort } from "#shared/databases/ha/write-quorum.ts";

const POLL_INTERVAL_MS = 500;
const STATUS_TTL_MS = 3000;
/** Polling of databases stops after this long without a health check request from a load balancer. */
const POLL_IDLE_TIMEOUT_MS = 60_000;
const BIND_RETRY_MS = 30_000;
const REQUEST_MS_MAX = 10_000;
const REQUEST_BYTES_MAX = 8192;
/** A client that does not read its response is disconnected after this long. */
const IDLE_MS_MAX = 60_000;

interface Deps {
  readonly registry: Registry;
  readonly membership: Pick<Membership, "isAlive">;
  readonly reports: EngineReports;
  readonly self: MemberId;
  readonly clock: Clock;
  readonly log: Log;
}

/** Serves database health checks to load balancers from a cache, so that busy databases cause no delay. */
export class HealthChecks implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #listener: DiscoveryListener;
  readonly #server = createServer({
    // Older load balancer probes, and probes to an IP address, send no Host header.
    requireHostHeader: false,
    maxHeaderSize: REQUEST_BYTES_MAX,
    requestTimeout: REQUEST_MS_MAX,
    headersTimeout: REQUEST_MS_MAX,
    connectionsCheckingInterval: REQUEST_MS_MAX,
  });
  readonly #stack = new DisposableStack();
  #polls: Loop | null = null;
  #lastRequestMs = -Infinity;
  #lastLagRequestMs = -Infinity;
  #cache: { readonly statuses: readonly EngineStatus[]; readonly atMs: number } = {
    statuses: [],
    atMs: -Infinity,
  };
  readonly #primaryPositions = new Map<string, string>();
  #pendingRefresh: Promise<void> | null = null;

  constructor(deps: Deps, { listen }: { readonly listen: readonly SocketAddress[] }) {
    this.#deps = deps;
    this.#listener = new DiscoveryListener(
      { log: deps.log, serve: (socket) => void this.#server.emit("connection", socket) },
      {
        listen,
        connectionsMax: HEALTH_CONNECTIONS_MAX,
        bindFailureMessage:
          "cannot listen for database health checks; free the port, or set database.health_listen",
      },
    );
  }

  secure(certificate: Certificate): void {
    this.#listener.secure(certificate);
  }

  moveTo(listen: readonly SocketAddress[]): Promise<void> {
    return this.#listener.moveTo(listen);
  }

  async start(): Promise<void> {
    const { clock, registry, log } = this.#deps;
    const onError = (err: unknown): void =>
      log.error({ err }, "failed to update the database health endpoint");
    const polls = new Loop({ clock }, () => this.#poll(), { everyMs: POLL_INTERVAL_MS, onError });
    this.#polls = this.#stack.use(polls).start();
    this.#stack
      .use(new Loop({ clock }, () => this.#listener.open(), { everyMs: BIND_RETRY_MS, onError }))
      .start();
    this.#stack.use(registry.watch(["masters"], () => polls.tick()));
    this.#server.on(
      "request",
      withFairScheduling(clock, (request, response) => void this.#respond(request, response)),
    );
    this.#server.timeout = IDLE_MS_MAX;
    // Node enforces request deadlines only after `listening`, but this HTTP server is only handed connections.
    this.#server.emit("listening");
    await this.#listener.open();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#stack.dispose();
    this.#listener.close();
    this.#server.close();
    await this.#pendingRefresh;
  }

  async #poll(): Promise<void> {
    if (this.#deps.clock.monotonicMs() - this.#lastRequestMs > POLL_IDLE_TIMEOUT_MS)
      this.#polls?.pause(POLL_IDLE_TIMEOUT_MS);
    else await this.#refresh();
  }

  async #respond({ method = "", url = "" }: IncomingMessage, response: ServerResponse): Promise<void> {
    const isRead = method === "GET" || method === "HEAD" || method === "OPTIONS";
    const { status, body } = isRead
      ? await this.#evaluate(url).catch((): HealthResponse => ({
          status: 503,
          body: { error: "the database status is not available yet" },
        }))
      : { status: 405, body: { error: "the method must be GET, HEAD or OPTIONS" } };
    const text = method === "GET" ? `${JSON.stringify(body)}\n` : "";
    response.writeHead(status, {
      "content-type": "application/json",
      "content-length": Buffer.byteLength(text),
      "cache-control": "no-store",
      ...(isRead ? {} : { allow: "GET, HEAD, OPTIONS" }),
    });
    response.end(text);
  }

  async #evaluate(url: string): Promise<HealthResponse> {
    const parsed = URL.parse(url, "http://host");
    if (parsed === null) return { status: 400, body: { error: "the request path is not valid" } };
    const path = parsed.pathname
      .split("/")
      .filter((part) => part !== "")
      .map(decode);
    if (path.at(-1) === "endpoints") return this.#endpoints(path.slice(0, -1));
    const now = this.#deps.clock.monotonicMs();
    this.#lastRequestMs = now;
    if (parsed.searchParams.has("lag")) this.#lastLagRequestMs = now;
    this.#polls?.resume();
    if (now - this.#cache.atMs > STATUS_TTL_MS) await this.#refresh();
    return checkHealth(path, parsed.searchParams, this.#databases());
  }

  /** Returns the primary in the Cartridge discovery format that cartridge-java expects. */
  #endpoints([name, ...more]: readonly string[]): HealthResponse {
    const { registry, membership } = this.#deps;
    const sets = advertisedSets(registry.state, (peer) => membership.isAlive(peer), EngineKind.enum);
    const set = name === undefined ? (sets.length === 1 ? sets[0] : undefined) : findSetByName(sets, name);
    if (set === undefined || more.length > 0)
      return {
        status: 404,
        body: { error: "the path does not name an existing replica set; request /SET/endpoints" },
      };
    const { uuid, host, port } = set.master;
    const uri = `${hostInUrl(host)}:${port}`;
    const endpoints = set.takesWrites ? [[uuid, { uuid, uri, status: "healthy" }]] : [];
    return { status: 200, body: Object.fromEntries(endpoints) as object };
  }

  /** Refreshes the cached database statuses. Concurrent calls share one refresh. Never rejects. */
  #refresh(): Promise<void> {
    this.#pendingRefresh ??= this.#pollAll().finally(() => {
      this.#pendingRefresh = null;
    });
    return this.#pendingRefresh;
  }

  async #pollAll(): Promise<void> {
    const { reports, self, clock } = this.#deps;
    // Poll the primaries first, so that writes made between the two polls do not count as replica lag.
    if (clock.monotonicMs() - this.#lastLagRequestMs <= POLL_IDLE_TIMEOUT_MS) await this.#pollPrimaries();
    const statuses = await reports.of(self).catch(() => []);
    this.#cache = { statuses, atMs: clock.monotonicMs() };
  }

  async #pollPrimaries(): Promise<void> {
    const { registry, reports } = this.#deps;
    const sets = new Set(this.#databases().map(({ replicaset }) => replicaset));
    const primaries = [...registry.state.masters.values()].filter(({ replicaset }) => sets.has(replicaset));
    await Promise.all(
      primaries.map(async ({ replicaset, node, host }) => {
        if (node === null || host === null) return;
        const statuses = await reports.of(host).catch(() => []);
        const position = statuses.find(({ uuid }) => uuid === node)?.report?.position;
        if (position !== undefined) this.#primaryPositions.set(replicaset, position);
      }),
    );
  }

  #databases(): readonly LocalDatabaseStatus[] {
    const { registry, self, clock } = this.#deps;
    const isFresh = clock.monotonicMs() - this.#cache.atMs <= STATUS_TTL_MS;
    const placements = nodeLocationsOf(registry.state);
    const applied = appliedConfiguration(registry.state);
    if (applied === null) return [];
    return applied.replicaSets.flatMap((set) =>
      set.nodes.flatMap(({ uuid, off }): LocalDatabaseStatus[] => {
        const placement = placements.get(uuid);
        if (placement?.peer !== self) return [];
        const { engine, inService } = placement;
        const status = isFresh ? this.#cache.statuses.find((one) => one.uuid === uuid) : undefined;
        const report = status?.report ?? null;
        const names = { replicaset: set.uuid, setName: set.name ?? set.uuid };
        const lag = this.#lagOf(engine, set.uuid, report);
        const flags = { isOff: off, confirmsAtPort: confirmsAtPort(applied, set), inService };
        return [{ uuid, engine, ...names, ...flags, report, lag }];
      }),
    );
  }

  #lagOf(engine: EngineKind, replicaset: string, report: EngineReport | null): number | null {
    const primary = this.#primaryPositions.get(replicaset);
    if (primary === undefined || report === null) return null;
    const { progress } = ENGINES[engine].comparator;
    return Math.max(0, progress(primary) - progress(report.position));
  }
}

function decode(part: string): string {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}
